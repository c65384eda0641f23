//! Tests G1 to G4 and G6 to G8. Tries every short sequence of operations, with a crash at every
//! step. The modules try longer sequences, and crash the recovery too.

mod clocks;
mod exhaustive;
mod random;
mod replay;

use testkit::exhaustive::{PRELUDES, jobs, run_jobs};
use testkit::explore::Reach;

#[test]
fn every_single_operation() {
    let jobs = jobs(false, &PRELUDES[1..2], 1);
    run_jobs(&jobs, Reach::deep(0)).unwrap_or_else(|why| panic!("{why}"));
}
