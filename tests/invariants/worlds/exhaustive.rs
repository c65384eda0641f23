//! Tries every short sequence of operations. Each sequence crashes at every step, with every
//! possible loss. Then the recovery crashes, and the next recovery crashes too.
//!
//! There are three searches. The first search has the longest sequences, with one crash. The second
//! search has shorter sequences, and the recovery crashes too. The third search has the shortest
//! sequences, with two crashed recoveries. The first two also run with a shared journal.
//!
//! Without `STONELOG_FULL=1`, each search ends after a thousand states.
//!
//! `STONELOG_DEEP=1` makes all sequences one operation longer. Then the third search ends after
//! `STONELOG_STATES` distinct states, by default ten million. `STONELOG_SEED` controls the timing
//! of background work.

use std::io::Write;

use stonelog::Durability;
use stonelog::disk::sim::Capabilities;
use testkit::exhaustive::{PRELUDES, search, search_flushes};
use testkit::explore::Reach;
use testkit::op::Op;
use testkit::property::size;
use testkit::run::{Setup, Writes};

fn number(name: &str) -> Option<u64> {
    std::env::var(name).ok().and_then(|text| text.parse().ok())
}

fn is_deep() -> bool {
    number("STONELOG_DEEP") == Some(1)
}

fn explore(has_journal: bool, length: usize, recoveries: u8, preludes: &[&[Op]]) {
    let most_states = match (is_deep(), recoveries) {
        (true, 2) => number("STONELOG_STATES").unwrap_or(10_000_000),
        (true, _) => u64::MAX,
        (false, _) => size(1_000, u64::MAX),
    };
    let reach = Reach { recoveries, every_loss: is_deep(), most_states };
    let (search, sequences) =
        search(number("STONELOG_SEED").unwrap_or(1), has_journal, preludes, length, reach)
            .unwrap_or_else(|why| panic!("{why}"));
    let [moments, tried, distinct, crashed] = search.counts.read();
    // These counts are the result of the test. So print them even if the test harness captures the
    // output.
    let _ = writeln!(
        std::io::stderr(),
        "worlds: {sequences} sequences (up to {length} operations behind {} preludes), crashed at {moments} \
         moments, recoveries crashed {recoveries} deep at {crashed} moments: {tried} crash states tried, \
         {distinct} distinct{}",
        preludes.len(),
        if search.has_ended() { " (ended there)" } else { "" },
    );
    assert!(distinct >= size(1_000, 5_000), "{distinct}");
}

#[test]
fn every_short_sequence() {
    explore(false, size(1, 2) + usize::from(is_deep()), 0, &PRELUDES);
}

#[test]
fn every_recovery_crashed() {
    explore(false, usize::from(is_deep()), 1, &PRELUDES);
}

#[test]
fn every_short_sequence_with_a_journal() {
    explore(true, 1 + usize::from(is_deep()), 0, &PRELUDES[1..]);
}

#[test]
fn every_replay_crashed() {
    explore(true, usize::from(is_deep()), 1, &PRELUDES[1..]);
}

#[test]
fn every_recovery_survives_two_nested_crashes() {
    explore(false, usize::from(is_deep()), 2, if is_deep() { &PRELUDES } else { &PRELUDES[3..4] });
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

/// A small search ends early, so it begins with logs in use.
fn explore_flushes(writes: Writes, has_journal: bool, length: usize, recoveries: u8) {
    let setup = Setup {
        seed: number("STONELOG_SEED").unwrap_or(1),
        durability: Durability::Manual,
        writes,
        segment_bytes: 4096,
        capabilities: Capabilities::default(),
        has_journal,
    };
    let reach = Reach { recoveries, every_loss: is_deep(), most_states: size(1_000, u64::MAX) };
    let preludes = &[&[SMALL_APPENDS][..], size(&PRELUDES[1..], &PRELUDES)].concat();
    let (search, sequences) = search_flushes(&[setup], preludes, length + usize::from(is_deep()), reach)
        .unwrap_or_else(|why| panic!("{why}"));
    let [_, tried, distinct, _] = search.counts.read();
    let _ = writeln!(
        std::io::stderr(),
        "worlds: {writes:?}, {sequences} sequences: {tried} crash states tried, {distinct} distinct"
    );
    assert!(distinct >= 1_000, "{distinct}");
}

#[test]
fn every_short_sequence_that_writes_through() {
    explore_flushes(Writes::Through, false, size(1, 2), 0);
}

#[test]
fn every_short_sequence_that_writes_through_with_a_journal() {
    explore_flushes(Writes::Through, true, 1, 0);
}

/// Among these states are a kill, a restart, and a power cut at each step of that restart.
#[test]
fn every_recovery_of_written_records_crashed() {
    explore_flushes(Writes::Through, false, 0, 1);
}

#[test]
fn every_short_sequence_that_copies() {
    explore_flushes(Writes::Mapped, false, size(1, 2), 0);
}

#[test]
fn every_recovery_of_copied_records_crashed() {
    explore_flushes(Writes::Mapped, false, 0, 1);
}
