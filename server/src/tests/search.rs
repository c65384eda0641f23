//! The tests of the simulation: many seeds, and a seed for each broken rule.
//!
//! Invariant: a broken rule counts as caught only if the same seed passes without it.

use std::collections::BTreeMap;
use std::time::Duration;

use stonelog_cluster::sim::break_rule;
use tokio::time::Instant;

use super::{Report, is_verbose, simulate};
use crate::support::system::Rule::{self, *};

/// Each step, and what must have gone on at least once when it began.
const OVERLAPS: [(&str, &str); 14] = [
    ("Backup", "a move"),
    ("Backup", "a pass"),
    ("Backup", "an outage"),
    ("Cancel", "a move"),
    ("Configure", "a move"),
    ("Configure", "a pass"),
    ("Configure", "an outage"),
    ("Configure", "a round of backups"),
    ("Delete", "a move"),
    ("Fault(Damage)", "a pass"),
    ("Move", "an outage"),
    ("Rest", "a move"),
    ("repair", "a pass"),
    ("restore", "a move"),
];

/// Each rule, the invariant that fails without it, and the seed at which its search begins. A change of
/// the code can give that seed another history. Then the search takes longer, and prints a new seed.
const RULES: [(Rule, u8, u64); 12] = [
    (OldBrokersForgotten, 7, 0),
    (LostEndsNamed, 1, 12),
    (VotersHoldShares, 2, 0),
    (PartialCopiesSaved, 2, 11),
    (IntactPiecesStay, 2, 0),
    (OlderRulesNamed, 3, 12),
    (LimitsCompared, 4, 0),
    (PartitionsSettleAlone, 4, 0),
    (AdviceCoversLostMajority, 5, 54),
    (VotersMakeMajority, 6, 2071),
    (SurvivorsEndTerms, 7, 120),
    (OffsetsStayBehind, 8, 0),
];

fn variable(name: &str) -> Option<String> {
    std::env::var(name).ok()
}

/// Each run has a thread of its own, so that it inherits nothing.
fn run(seed: u64, broken: Option<Rule>) -> Report {
    let simulated = std::thread::Builder::new().stack_size(64 << 20).spawn(move || {
        break_rule(broken);
        simulate(seed)
    });
    simulated.unwrap().join().unwrap()
}

/// `STONELOG_SERVER_SEEDS` is a list such as `7,20..30`.
fn seeds() -> Vec<std::ops::Range<u64>> {
    let range = |part: &str| match part.split_once("..") {
        Some((first, end)) => first.parse().unwrap()..end.parse().unwrap_or(u64::MAX),
        None => part.parse().map(|seed: u64| seed..seed + 1).unwrap(),
    };
    variable("STONELOG_SERVER_SEEDS").unwrap_or("0..8".to_string()).split(',').map(range).collect()
}

#[test]
fn whole_servers_keep_the_invariants() {
    let broken = variable("STONELOG_SERVER_RULE").map(|name| {
        RULES.into_iter().map(|(rule, ..)| rule).find(|rule| format!("{rule:?}") == name).unwrap()
    });
    let time =
        variable("STONELOG_SERVER_SECONDS").map(|seconds| Duration::from_secs(seconds.parse().unwrap()));
    let (begun, mut overlaps, mut failed, mut count) = (Instant::now(), BTreeMap::new(), Vec::new(), 0);
    for seed in seeds().into_iter().flatten().take_while(|_| time.is_none_or(|time| begun.elapsed() < time)) {
        let report = run(seed, broken);
        if report.verdict.is_err() || is_verbose() {
            let verdict = report.verdict.as_ref().map_or_else(
                |wrong| format!("breaks invariant {}: {}", wrong.invariant, wrong.why),
                |()| "passes".to_string(),
            );
            println!("STONELOG_SERVER_SEEDS={seed}\n{}\nseed {seed} {verdict}\n", report.history);
        }
        failed.extend(report.verdict.is_err().then_some(seed));
        report.overlaps.into_iter().for_each(|pair| *overlaps.entry(pair).or_insert(0) += 1);
        count += 1;
    }
    overlaps
        .iter()
        .for_each(|((step, other), times)| println!("{times} of {count} seeds: {step} within {other}"));
    assert!(failed.is_empty(), "seeds {failed:?} of {count} fail");
    let missing = Vec::from_iter(
        OVERLAPS.iter().filter(|(step, other)| !overlaps.contains_key(&(step.to_string(), other))),
    );
    assert!(count < 1000 || missing.is_empty(), "these never overlapped: {missing:?}");
}

#[test]
fn a_seed_catches_each_broken_rule() {
    let is_full = variable("STONELOG_FULL").is_some_and(|value| value == "1");
    for (rule, invariant, first) in RULES.into_iter().take(if is_full { RULES.len() } else { 1 }) {
        let catches = |seed: &u64| {
            run(*seed, Some(rule)).verdict.is_err_and(|wrong| wrong.invariant == invariant)
                && run(*seed, None).verdict.is_ok()
        };
        let seed = (first..first + if is_full { 3000 } else { 40 }).find(catches);
        println!("{rule:?} is caught by seed {}", seed.unwrap_or_else(|| panic!("no seed catches {rule:?}")));
    }
}

#[test]
fn the_same_seed_gives_the_same_history() {
    assert_eq!(run(1, None), run(1, None));
}
