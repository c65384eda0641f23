//! Checks that the tests in `tests/invariants` catch every mutant. A mutant is a deliberate bug in
//! the log's engine.

use testkit::mutants::{self, Suite};

#[test]
#[ignore = "starts a process for each mutant; .ci/deep runs it"]
fn every_mutant_is_caught() {
    mutants::every_mutant_is_caught(Suite::Invariants);
}
