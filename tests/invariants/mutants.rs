//! Checks that the tests in `tests/invariants` catch every mutant. A mutant is a deliberate bug in
//! the log's engine.

use crate::support::mutants::{self, Suite};

#[test]
fn every_mutant_is_caught() {
    mutants::every_mutant_is_caught(Suite::Invariants);
}
