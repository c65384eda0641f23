//! The search: many random stories. One that fails is printed, shrunk, and printed again.
//!
//! Invariant: a printed story gives the same history as the run that has printed it.

mod plan;
mod saved;
mod shrink;

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::{Mutex, mpsc};
use std::time::Duration;

use tokio::time::Instant;

use super::steps::overlaps::{self, Overlap};
use super::story::{Setup, Story};
use super::{Report, Variant, is_verbose, replay, simulate, tell};
use crate::support::system::Rule;
use plan::Planner;
use shrink::shrink;

/// A search of this many seeds must have all overlaps.
const SEEDS_FOR_OVERLAPS: usize = 1000;
/// Shrinking takes minutes, and more failures mostly have the same cause.
const MOST_SHRUNK: usize = 3;

fn variable(name: &str) -> Option<String> {
    std::env::var(format!("STONELOG_SERVER_{name}")).ok()
}

/// Runs the random story of a seed.
fn explore(seed: u64, variant: &Variant) -> Report {
    let (setup, mut planner) = Planner::new(seed);
    simulate(seed, &setup.clone(), variant, move |world| {
        Box::pin(async move { tell(world, &setup, |world| planner.next(world)).await })
    })
}

/// What the variables ask for.
struct Search {
    seeds: Vec<Range<u64>>,
    /// With this, the seeds only change the timing.
    story: Option<Story>,
    variant: Variant,
    end: Option<Instant>,
}

impl Search {
    fn of_variables() -> Search {
        let story = variable("STORY").map(|path| {
            let text = std::fs::read_to_string(&path).map_err(|error| error.to_string());
            text.and_then(|text| Story::parse(&text)).unwrap_or_else(|why| panic!("{path}: {why}"))
        });
        let usual = story.as_ref().map_or("0..2".to_string(), |story| story.seed.to_string());
        let range = |part: &str| match part.split_once("..") {
            Some((first, end)) => first.parse().unwrap()..end.parse().unwrap_or(u64::MAX),
            None => part.parse().map(|seed: u64| seed..seed + 1).unwrap(),
        };
        let rule = |name: &str| {
            let rule = saved::RULES.iter().find(|rule| format!("{rule:?}") == name);
            *rule.unwrap_or_else(|| panic!("{name} is none of {:?}", saved::RULES))
        };
        let broken = variable("RULE").iter().flat_map(|names| names.split(',')).map(rule).collect();
        Search {
            seeds: variable("SEEDS").unwrap_or(usual).split(',').map(range).collect(),
            story,
            variant: Variant { broken, ..Variant::default() },
            end: variable("SECONDS").map(|time| Instant::now() + Duration::from_secs(time.parse().unwrap())),
        }
    }

    fn run_one(&self, seed: u64) -> Report {
        match &self.story {
            Some(story) => replay(&Story { seed, ..story.clone() }, &self.variant),
            None => explore(seed, &self.variant),
        }
    }

    /// Runs the seeds on all cores.
    fn run(&self, take: impl FnMut(Report)) {
        let cores = std::thread::available_parallelism().unwrap().get();
        let seeds = Mutex::new(self.seeds.iter().cloned().flatten());
        let next =
            || seeds.lock().unwrap().next().filter(|_| self.end.is_none_or(|end| Instant::now() < end));
        let (sender, reports) = mpsc::channel();
        std::thread::scope(|scope| {
            for _ in 0..variable("JOBS").map_or(cores, |jobs| jobs.parse().unwrap()) {
                let sender = sender.clone();
                scope.spawn(move || {
                    std::iter::from_fn(next).for_each(|seed| sender.send(self.run_one(seed)).unwrap())
                });
            }
            drop(sender);
            reports.into_iter().for_each(take);
        });
    }
}

fn print(report: &Report) {
    let verdict = match &report.verdict {
        Ok(()) => "passes".to_string(),
        Err(wrong) => format!("breaks invariant {}: {}", wrong.invariant, wrong.why),
    };
    println!("{}\n\nThis story, of seed {}, {verdict}\n{}", report.history, report.story.seed, report.story);
}

#[test]
fn whole_servers_keep_the_invariants() {
    let search = Search::of_variables();
    let begun = Instant::now();
    let mut count = 0;
    let mut failures = Vec::new();
    let mut met = BTreeMap::<Overlap, usize>::new();
    search.run(|report| {
        count += 1;
        for overlap in &report.overlaps {
            *met.entry(*overlap).or_default() += 1;
        }
        if report.verdict.is_err() || is_verbose() {
            print(&report);
        }
        if let Err(violation) = report.verdict {
            failures.push((report.story, violation.invariant));
        }
    });
    for ((action, within), times) in &met {
        println!("{times} of {count} seeds: {action:?} within {within:?}");
    }
    println!("{count} seeds in {} s", begun.elapsed().as_secs());

    let most_shrunk = variable("SHRINK").map_or(MOST_SHRUNK, |most| most.parse().unwrap());
    for (story, invariant) in failures.iter().take(most_shrunk) {
        println!("Shrinking the story of seed {}:", story.seed);
        print(&replay(&shrink(story.clone(), &search.variant, *invariant), &search.variant));
    }
    let failed_seeds: Vec<u64> = failures.iter().map(|(story, _)| story.seed).collect();
    let mut missing = overlaps::required();
    missing.retain(|overlap| count >= SEEDS_FOR_OVERLAPS && !met.contains_key(overlap));
    assert!(
        failed_seeds.is_empty() && missing.is_empty(),
        "of {count} seeds, these fail: {failed_seeds:?}. These overlaps never happened: {missing:?}"
    );
}

#[test]
fn a_printed_story_gives_the_same_history() {
    let first = explore(3, &Variant::default());
    let printed = Story::parse(&first.story.to_string()).unwrap();
    assert_eq!(replay(&printed, &Variant::default()), first);
}

#[test]
fn the_extra_message_changes_the_timing() {
    let story = Story { setup: Setup { nodes: 2, ..Setup::default() }, ..Story::default() };
    let changed = Variant { has_extra_message: true, ..Variant::default() };
    assert_ne!(replay(&story, &changed).history, replay(&story, &Variant::default()).history);
}

#[test]
#[ignore = "takes minutes; .ci/deep simulation runs it"]
fn a_random_failure_shrinks_to_a_few_steps() {
    let variant = Variant::breaking(Rule::LostEndsNamed);
    let mut reports = (0..200).map(|seed| explore(seed, &variant));
    let long =
        reports.find(|report| report.verdict.as_ref().is_err_and(|it| it.invariant == 1)).unwrap().story;
    let short = shrink(long.clone(), &variant, 1);
    assert!(short.steps.len() <= 8 && short.steps.len() < long.steps.len(), "{long}{short}");
    assert_eq!(replay(&short, &variant).verdict.map_err(|violation| violation.invariant), Err(1));
}

#[test]
fn a_restored_moment_gets_the_topics_that_were_declared_after_it() {
    let text = r#"(
        seed: 1001,
        setup: (nodes: 1, archive: Some((interval_millis: 1000, keep_millis: 20000))),
        steps: [Declare(topic: "a", partitions: 2, cleanup: (compacts: true)), Rewind],
    )"#;
    let report = replay(&Story::parse(text).unwrap(), &Variant::default());
    assert_eq!(report.verdict, Ok(()), "{}", report.history);
    assert!(report.history.contains("a trial of the moment"), "{}", report.history);
}
