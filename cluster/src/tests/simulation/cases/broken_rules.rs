//! These tests check that the simulation detects bugs. Each test breaks one consistency rule on
//! purpose, and expects at least one simulation run to fail.

use std::panic::{AssertUnwindSafe, catch_unwind};

use crate::support::rules::{Rule, break_rule};
use crate::tests::simulation::faults::Fault::{self, *};
use crate::tests::simulation::{PLAN, Plan, seeded, simulate};
use crate::tests::sized;

/// Runs the simulation with different seeds until a run fails.
fn assert_caught(rule: Rule, plan: Plan) {
    for number in 0..200 {
        break_rule(Some(rule));
        let outcome = simulate(number, plan);
        break_rule(None);
        if let Err(why) = outcome {
            println!("{rule:?}: {}", why.lines().next().unwrap_or_default());
            // Otherwise, the failure proves nothing about the rule.
            simulate(number, plan).unwrap();
            return;
        }
    }
    panic!("no run failed although {rule:?} was broken");
}

/// Runs a scenario. A full run also checks that the scenario fails if `rule` is broken.
pub(super) fn needs(rule: Rule, seed: u64, scenario: impl AsyncFn()) {
    seeded(seed, scenario());
    if sized(false, true) {
        let fails = |seed: &u64| {
            break_rule(Some(rule));
            let outcome = catch_unwind(AssertUnwindSafe(|| seeded(*seed, scenario())));
            break_rule(None);
            outcome.is_err()
        };
        // Some scenarios reach their situation only with some seeds, and any change of timing shifts those.
        match (seed..seed + 30).find(fails) {
            Some(other) if other != seed => seeded(other, scenario()),
            Some(_) => {}
            None => panic!("the scenario passes although {rule:?} is broken"),
        }
    }
}

#[test]
fn each_broken_rule_of_consensus_is_caught() {
    let rules: [(Rule, &[Fault]); 5] = [
        (Rule::SameNumber, &[Kill, Lossy]),
        (Rule::VoteSynced, &[Deposed]),
        (Rule::FlushedOnly, &[PowerCut, Blackout, OneWay]),
        (Rule::SettledLeader, &[PowerCut, Kill, OneWay]),
        (Rule::SnapshotBeforeKept, &[LostDisk, Leave]),
    ];
    for (rule, faults) in rules.into_iter().take(sized(1, usize::MAX)) {
        assert_caught(
            rule,
            Plan { faults, rounds: sized(2, 8), truncate: rule == Rule::SnapshotBeforeKept, ..PLAN },
        );
    }
}

#[test]
fn each_broken_rule_of_healing_is_caught() {
    let rules: [(Rule, &[Fault]); 8] = [
        (Rule::WitnessCompared, &[CutTail]),
        (Rule::Generations, &[OlderCopy]),
        (Rule::CopiesFenced, &[CopiedDirectory]),
        (Rule::AskAllVoters, &[LostDirectory]),
        (Rule::Floor, &[CutTail]),
        (Rule::VoteAdopted, &[ForgottenVote]),
        (Rule::MajorityLossStops, &[CutTail]),
        (Rule::SameEntry, &[WrongCopy]),
    ];
    for (rule, faults) in rules.into_iter().take(sized(1, usize::MAX)) {
        assert_caught(rule, Plan { faults, rounds: 1, beyond: rule == Rule::MajorityLossStops, ..PLAN });
    }
}

#[test]
fn the_model_of_compaction_catches_broken_rules() {
    for rule in [Rule::SurvivorsOutliveSnapshot, Rule::PiecesStay].into_iter().take(sized(1, 2)) {
        assert_caught(rule, Plan { faults: &[LostDisk], rounds: sized(1, 3), compacts: true, ..PLAN });
    }
}
