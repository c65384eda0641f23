//! Checks that the tests for repairs catch every mutant. A mutant is a deliberate bug in the code
//! for repairs.

use testkit::mutants::{self, Suite};

#[test]
#[ignore = "starts a process for each mutant; .ci/deep runs it"]
fn every_mutant_is_caught() {
    mutants::every_mutant_is_caught(Suite::Repair);
}
