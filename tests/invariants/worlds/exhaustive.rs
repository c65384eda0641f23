//! Tries every short sequence of operations. Each sequence crashes at every step, with every
//! possible loss. Then the recovery crashes, and the next recovery crashes too.
//!
//! There are three searches. The first search has the longest sequences, with one crash. The second
//! search has shorter sequences, and the recovery crashes too. The third search has the shortest
//! sequences, with two crashed recoveries. The first two also run with a shared journal.
//!
//! Each sequence is a numbered job. `cargo test` runs the first jobs, up to a thousand states. A
//! random seed runs the job with its number, among sequences that are one or two operations longer.

use stonelog::Durability;
use stonelog::disk::sim::Capabilities;
use testkit::exhaustive::{Job, PRELUDES, flushing_jobs, jobs, run_job, run_jobs};
use testkit::explore::Reach;
use testkit::op::Op;
use testkit::run::{Setup, Writes};
use testkit::search;

const FIXED_STATES: u64 = 1000;

/// After the first crash, `recoveries` recoveries in a row crash too. `jobs` returns the sequences
/// up to a given length.
fn explore(recoveries: u8, jobs: impl Fn(usize) -> Vec<Job>) {
    let length = usize::from(recoveries == 0);
    if search::has_fixed_seeds() {
        let reach = Reach { most_states: FIXED_STATES, ..Reach::deep(recoveries) };
        let explored = run_jobs(&jobs(length), reach).unwrap_or_else(|why| panic!("{why}"));
        assert!(explored.has_ended(), "the jobs have fewer than {FIXED_STATES} states");
        return;
    }
    let usual = jobs(length + 1);
    let longer = jobs(length + 2);
    search::seeds([], |seed| {
        let jobs = search::depth(seed, &usual, &longer);
        run_job(jobs, seed, recoveries).unwrap_or_else(|why| panic!("{why}"));
    });
}

#[test]
fn every_short_sequence() {
    explore(0, |length| jobs(false, &PRELUDES, length));
}

#[test]
fn every_recovery_crashed() {
    explore(1, |length| jobs(false, &PRELUDES, length));
}

#[test]
fn every_short_sequence_with_a_journal() {
    explore(0, |length| jobs(true, &PRELUDES[1..], length));
}

#[test]
fn every_replay_crashed() {
    explore(1, |length| jobs(true, &PRELUDES[1..], length));
}

#[test]
fn every_recovery_survives_two_nested_crashes() {
    // The fixed jobs end early, so they begin with a log that was killed.
    let preludes = [&PRELUDES[3..], &PRELUDES[..3]].concat();
    explore(2, |length| jobs(false, &preludes, length));
}

/// Most of these records go straight into a map, if the log has one.
const SMALL_APPENDS: &[Op] = &[
    Op::Append(30),
    Op::Append(600),
    Op::Sync,
    Op::Append(9),
    Op::Append(0),
    Op::Submit(20),
    Op::Append(40),
];

/// The fixed jobs end early, so they begin with logs in use.
fn explore_flushes(writes: Writes, has_journal: bool, recoveries: u8) {
    let setup = Setup {
        seed: 1,
        durability: Durability::Manual,
        writes,
        segment_bytes: 4096,
        capabilities: Capabilities::default(),
        has_journal,
    };
    let preludes = [&[SMALL_APPENDS][..], &PRELUDES[1..], &PRELUDES[..1]].concat();
    explore(recoveries, |length| flushing_jobs(setup, &preludes, length));
}

#[test]
fn every_short_sequence_that_writes_through() {
    explore_flushes(Writes::Through, false, 0);
}

#[test]
fn every_short_sequence_that_writes_through_with_a_journal() {
    explore_flushes(Writes::Through, true, 0);
}

/// Among these states are a kill, a restart, and a power cut at each step of that restart.
#[test]
fn every_recovery_of_written_records_crashed() {
    explore_flushes(Writes::Through, false, 1);
}

#[test]
fn every_short_sequence_that_copies() {
    explore_flushes(Writes::Mapped, false, 0);
}

#[test]
fn every_recovery_of_copied_records_crashed() {
    explore_flushes(Writes::Mapped, false, 1);
}
