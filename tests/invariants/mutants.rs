//! Checks that the tests in `tests/invariants` catch every mutant. A mutant is a deliberate bug in
//! the log's engine.

use testkit::mutants::{self, Suite};

#[test]
#[ignore = "starts a process for each mutant; .ci/deep runs it"]
fn every_mutant_is_caught() {
    mutants::every_mutant_is_caught(Suite::Invariants);
}

#[test]
fn each_sync_has_a_test_or_a_reason() {
    let proofs = testkit::syncs::proofs();
    assert!(proofs.len() > 80, "the search of the sources found only {} syncs", proofs.len());
}
