//! These tests check that the simulation detects bugs. Each test breaks one consistency rule on
//! purpose, and expects at least one simulation run to fail.

use super::faults::Fault::{self, *};
use super::{Plan, simulate};
use crate::rules::{Rule, break_rule};

/// Runs the simulation with different seeds until a run fails.
fn assert_caught(rule: Rule, faults: &'static [Fault]) {
    let plan = Plan { nodes: 3, faults, rounds: 8, truncate: rule == Rule::SnapshotBeforeKept };
    for number in 0..200 {
        break_rule(Some(rule));
        let outcome = simulate(number, plan);
        break_rule(None);
        if let Err(why) = outcome {
            println!("{rule:?}: {}", why.lines().next().unwrap_or_default());
            return;
        }
    }
    panic!("no run failed although {rule:?} was broken");
}

#[test]
fn a_vote_without_its_sync_is_caught() {
    assert_caught(Rule::VoteSynced, &[Deposed]);
}

#[test]
fn a_leader_that_counts_its_unflushed_tail_is_caught() {
    assert_caught(Rule::FlushedOnly, &[PowerCut, Blackout, OneWay]);
}

#[test]
fn a_leader_that_resumes_its_term_is_caught() {
    assert_caught(Rule::NewTermAfterStart, &[PowerCut, Blackout]);
}

#[test]
fn a_leader_that_appends_too_early_is_caught() {
    assert_caught(Rule::SettledLeader, &[PowerCut, Kill, OneWay]);
}

#[test]
fn a_retry_with_another_number_is_caught() {
    assert_caught(Rule::SameNumber, &[Kill, Lossy]);
}

#[test]
fn a_snapshot_that_covers_kept_records_is_caught() {
    assert_caught(Rule::SnapshotBeforeKept, &[LostDisk, Leave]);
}
