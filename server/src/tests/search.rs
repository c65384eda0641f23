//! The tests of the simulation: many seeds, and a seed for each broken rule.
//!
//! Invariant: a broken rule counts as caught only if the same seed passes without it.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, mpsc};
use std::time::Duration;

use tokio::time::Instant;

use super::steps::OVERLAPS;
use super::world::Within;
use super::{Report, at_random, is_verbose, simulate};
use crate::support::system::Rule::{self, *};

/// Beside [`OVERLAPS`], these commands must meet the files of something that went on.
const RECOVERIES: [(&str, Within); 2] = [("repair", Within::Pass), ("restore", Within::Move)];

/// Each rule, the invariant that fails without it, and the seed that is tried first. A change of
/// the code can give that seed another history. Then the search takes longer, and prints a new seed.
const RULES: [(Rule, u8, u64); 20] = [
    (OldBrokersForgotten, 7, 2),
    (LostEndsNamed, 1, 10_001),
    (PartialCopiesSaved, 2, 41),
    (IntactPiecesStay, 2, 158),
    (OlderRulesNamed, 3, 149),
    (PartitionsSettleAlone, 4, 59),
    (AdviceCoversLostMajority, 5, 4),
    (VotersMakeMajority, 6, 343),
    (SurvivorsEndTerms, 7, 2),
    (OffsetsStayBehind, 8, 10_032),
    (AbortsListed, 9, 0),
    (OpenIsUnstable, 9, 1),
    (AbortedNeverWins, 9, 1),
    (TransactionsDeduplicate, 1, 10_002),
    (AllPartitionsCommit, 9, 0),
    (ZombiesFenced, 9, 0),
    (AbortDropsOffsets, 9, 3),
    (TimeoutsAbort, 5, 10_010),
    (TornTransactionsNamed, 9, 1),
    (CopiesSkipAborted, 10, 10_013),
];

/// The odd seeds above this one have an archive.
const FIRST_ARCHIVED: u64 = 10_000;

fn variable(name: &str) -> Option<String> {
    std::env::var(name).ok()
}

fn run(seed: u64, broken: &[Rule]) -> Report {
    match seed > FIRST_ARCHIVED && seed % 2 == 1 {
        true => simulate(seed, broken, |world| Box::pin(at_random(world, true))),
        false => simulate(seed, broken, |world| Box::pin(at_random(world, false))),
    }
}

/// `STONELOG_SERVER_SEEDS` is a list such as `7,20..30`.
fn seeds() -> Vec<std::ops::Range<u64>> {
    let range = |part: &str| match part.split_once("..") {
        Some((first, end)) => first.parse().unwrap()..end.parse().unwrap_or(u64::MAX),
        None => part.parse().map(|seed: u64| seed..seed + 1).unwrap(),
    };
    variable("STONELOG_SERVER_SEEDS")
        .unwrap_or("0..8,10000..10008".to_string())
        .split(',')
        .map(range)
        .collect()
}

/// Runs the seeds on all cores, or on `STONELOG_SERVER_JOBS`.
#[allow(clippy::disallowed_methods, reason = "these threads are outside the simulation")]
fn run_all(broken: &[Rule], end: Option<Instant>) -> mpsc::Receiver<(u64, Report)> {
    let (seeds, (sender, reports)) = (Arc::new(Mutex::new(seeds().into_iter().flatten())), mpsc::channel());
    let jobs = variable("STONELOG_SERVER_JOBS").map(|jobs| jobs.parse().unwrap());
    for _ in 0..jobs.unwrap_or(std::thread::available_parallelism().unwrap().get()) {
        let (seeds, sender, broken) = (seeds.clone(), sender.clone(), broken.to_vec());
        let next =
            move || seeds.lock().unwrap().next().filter(|_| end.is_none_or(|end| Instant::now() < end));
        std::thread::spawn(move || {
            std::iter::from_fn(next).try_for_each(|seed| sender.send((seed, run(seed, &broken))))
        });
    }
    reports
}

#[test]
fn whole_servers_keep_the_invariants() {
    let named = |name: &str| RULES.iter().find(|(rule, ..)| format!("{rule:?}") == name).unwrap().0;
    let broken =
        Vec::from_iter(variable("STONELOG_SERVER_RULE").iter().flat_map(|all| all.split(',')).map(named));
    let time =
        variable("STONELOG_SERVER_SECONDS").map(|seconds| Duration::from_secs(seconds.parse().unwrap()));
    let (begun, mut overlaps, mut failed, mut count) = (Instant::now(), BTreeMap::new(), Vec::new(), 0);
    for (seed, report) in run_all(&broken, time.map(|time| begun + time)) {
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
        .for_each(|((step, other), times)| println!("{times} of {count} seeds: {step} within {other:?}"));
    println!("{count} seeds in {} s", begun.elapsed().as_secs());
    assert!(failed.is_empty(), "seeds {failed:?} of {count} fail");
    let steps =
        OVERLAPS.iter().flat_map(|(within, all)| all.iter().map(|step| (format!("{step:?}"), *within)));
    let mut missing =
        Vec::from_iter(steps.chain(RECOVERIES.map(|(name, within)| (name.to_string(), within))));
    missing.retain(|pair| !overlaps.contains_key(pair));
    assert!(count < 1000 || missing.is_empty(), "these never overlapped: {missing:?}");
}

fn catches(seed: u64, rule: Rule, invariant: u8) -> bool {
    let wrong = run(seed, &[rule]).verdict.err().filter(|wrong| wrong.invariant == invariant);
    let caught = wrong.filter(|_| run(seed, &[]).verdict.is_ok());
    caught.inspect(|wrong| println!("{rule:?} is caught by seed {seed}: {}", wrong.why)).is_some()
}

#[test]
fn a_seed_catches_each_broken_rule() {
    let is_full = variable("STONELOG_FULL").is_some_and(|value| value == "1");
    let mut left = RULES[..if is_full { RULES.len() } else { 1 }].to_vec();
    left.retain(|(rule, invariant, seed)| !catches(*seed, *rule, *invariant));
    for seed in (0..if is_full { 5000 } else { 40 }).flat_map(|seed| [seed, FIRST_ARCHIVED + seed]) {
        // Most seeds catch nothing, and one run with all rules broken shows that.
        let rules = Vec::from_iter(left.iter().map(|(rule, ..)| *rule));
        if let Some(Err(wrong)) = (!left.is_empty()).then(|| run(seed, &rules).verdict) {
            left.retain(|(rule, invariant, _)| {
                *invariant != wrong.invariant || !catches(seed, *rule, *invariant)
            });
        }
    }
    assert!(left.is_empty(), "no seed catches {left:?}");
}

#[test]
fn the_same_seed_gives_the_same_history() {
    assert_eq!(run(10_001, &[]), run(10_001, &[]));
}
