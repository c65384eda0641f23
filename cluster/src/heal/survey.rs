//! A fenced node asks the other voters how far a log came.
//!
//! Invariant: a verdict needs two rounds that show the same runs and the same voters. Otherwise, a
//! voter could answer, lose its own data, and learn too little from a third node.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use futures_util::future::join_all;

use crate::format::ids::{LogId, Vote};
use crate::format::messages::health::{Question, Told};
use crate::heal::inspect::Found;
use crate::heal::report::report;
use crate::heal::verdict::{Own, Reports, Verdict, decide, donor, voters};
use crate::replica::group::Shared;
use crate::support::io::commands;

/// Why a node stays fenced. Each text says what the operator can do.
#[derive(Debug)]
pub(crate) enum Held {
    Waiting(String),
    Gone(String),
}

/// How a fenced node gets its entries back.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Way {
    /// It saves the vote, and a leader sends the entries up to the floor.
    Rejoin { vote: Option<Vote>, floor: Option<LogId> },
    /// It copies the entries up to `last` from a node that is no voter, and then asks again.
    Refill { donor: u64, last: LogId },
}

/// The answers to one round of questions.
struct Round {
    reports: Reports,
    /// Why some nodes gave no report, by raft id.
    failures: BTreeMap<u64, String>,
    /// The sets of voters that may be in force.
    sets: Vec<BTreeSet<u64>>,
}

impl Round {
    fn voters(&self) -> impl Iterator<Item = u64> {
        self.sets.iter().flatten().copied()
    }

    fn run_of(&self, raft: u64) -> Option<u64> {
        self.reports.get(&raft).map(|report| report.run)
    }

    /// Whether the voters are the same, and none of them has restarted.
    fn confirms(&self, earlier: &Round) -> bool {
        self.sets == earlier.sets && self.voters().all(|raft| self.run_of(raft) == earlier.run_of(raft))
    }
}

/// Asks the other nodes. `fallback` names the voters if no node knows them.
pub(crate) async fn survey(
    shared: &Shared,
    found: &Arc<Found>,
    fallback: &BTreeSet<u64>,
) -> Result<Way, Held> {
    let is_copy = shared.peers.ledger.standing(&found.name).fence.is_some_and(|fence| fence.is_of_copy());
    let own = Own {
        id: shared.peers.raft(),
        is_cut: found.loss.is_some(),
        remembers: found.witness.seen().vote.is_some() && !shared.config.strict && !is_copy,
        end: found.store.as_ref().map_or(0, |store| store.indexes().end),
    };
    let held_for = |why: String| Held::Waiting(if is_copy { or_accept_move(shared, &why) } else { why });
    let mut asked = shared.map.others(&found.name, &shared.peers);
    let mut earlier = None;
    loop {
        let round = ask(shared, found, &asked, fallback).await?;
        let is_confirmed = earlier.as_ref().is_some_and(|earlier| round.confirms(earlier));
        let held = match decide(own, &round.reports, &round.sets) {
            Verdict::Wait(silent) => return Err(held_for(waiting(shared, &silent, &round))),
            _ if !is_confirmed => {
                // A learner may be the only node that knows the voters, or that has the entries.
                asked = round.voters().chain(round.reports.keys().copied()).collect();
                earlier = Some(round);
                continue;
            }
            Verdict::Rejoin { vote, floor } => return Ok(Way::Rejoin { vote, floor }),
            Verdict::Stranded(removed) => held_for(stranded(shared, &removed)),
            Verdict::Gone(held) => Held::Gone(gone(shared, found, held)),
        };
        return match donor(own, &round.reports, &round.sets) {
            Some((donor, last)) => Ok(Way::Refill { donor, last }),
            None => Err(held),
        };
    }
}

async fn ask(
    shared: &Shared,
    found: &Arc<Found>,
    nodes: &BTreeSet<u64>,
    fallback: &BTreeSet<u64>,
) -> Result<Round, Held> {
    let peers = &shared.peers;
    let ours = report(shared, found).await.map_err(|error| Held::Waiting(error.to_string()))?;
    let mut reports = Reports::from([(peers.raft(), ours)]);
    let mut failures = BTreeMap::new();
    let others = nodes.iter().copied().filter(|raft| *raft != peers.raft());
    let ask = |raft: u64| async move { (raft, peers.links.ask(raft, &found.name, Question::Report).await) };
    for (raft, told) in join_all(others.map(ask)).await {
        match told {
            Ok(Told::Report(report)) => _ = reports.insert(raft, *report),
            // Any other answer counts as silence.
            Ok(_) => {}
            Err(why) => _ = failures.insert(raft, why),
        }
    }
    let sets = voters(&reports, fallback);
    Ok(Round { reports, failures, sets })
}

fn waiting(shared: &Shared, silent: &BTreeSet<u64>, round: &Round) -> String {
    let name = |raft: &u64| match round.failures.get(raft) {
        Some(why) => why.clone(),
        None => shared.peers.addresses.name(*raft),
    };
    format!(
        "It waits for an answer from every other voter, and has none from {}. Start that node. If it is gone \
         for good, replace it, or use start-alone if no majority is left",
        silent.iter().map(name).collect::<Vec<_>>().join(" and ")
    )
}

fn or_accept_move(shared: &Shared, advice: &str) -> String {
    let command = commands("accept-move", &shared.config.directory, "");
    format!(
        "{advice}. If this node has not run since its directory was copied, you can stop it, and run {command}"
    )
}

fn stranded(shared: &Shared, removed: &BTreeSet<u64>) -> String {
    format!(
        "It may have acknowledged entries that only the former {} has. That node was removed, but is \
         still a voter of this log. Unless the other voters are a majority, start it with its old \
         directory, or accept the loss with start-alone",
        removed.iter().map(|raft| shared.peers.addresses.name(*raft)).collect::<Vec<_>>().join(" or ")
    )
}

const PUT_BACK: &str = "If you have the lost files, copy them beside their place, stop the node, rename them, and \
                        start it";

fn gone(shared: &Shared, found: &Found, held: Option<LogId>) -> String {
    let is_alone = shared.map.others(&found.name, &shared.peers).is_empty();
    // On a sole node, `start-alone` would give the lost offsets to new records.
    let repair = commands("repair", &shared.config.directory, "");
    let last_resort = match (is_alone, found.lacks_journal) {
        (true, true) => format!("To give the entries up, stop the node, and run {repair}"),
        (true, false) => format!("Stop the node, and run {repair}"),
        (false, _) => "To accept the loss, use start-alone".to_string(),
    };
    let advice = match is_alone && found.missing.is_none() {
        true => last_resort,
        false => format!("{PUT_BACK}. {last_resort}"),
    };
    if found.lacks_journal {
        return format!("The newest entries may have no other copy. {advice}");
    }
    let first = held.map_or(0, |held| held.index().saturating_add(1));
    format!("No voter has the entries from {first} on, but some of them may have been acknowledged. {advice}")
}
