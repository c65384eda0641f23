//! A fenced node asks the other voters how far a log came.
//!
//! Invariant: a verdict needs two rounds that show the same runs and the same voters. Otherwise, a
//! voter could answer, lose its own data, and learn too little from a third node.

use std::collections::BTreeSet;
use std::sync::Arc;

use futures_util::future::join_all;

use crate::format::ids::{LogId, Vote};
use crate::format::messages::health::{Question, Told};
use crate::heal::answers::report;
use crate::heal::inspect::Found;
use crate::heal::verdict::{Own, Reports, Verdict, decide, donor, voters};
use crate::replica::group::Shared;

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

/// Asks the other nodes. `fallback` names the voters if no node knows them.
pub(crate) async fn survey(
    shared: &Shared,
    found: &Arc<Found>,
    fallback: &BTreeSet<u64>,
) -> Result<Way, Held> {
    let own = Own {
        id: shared.peers.raft(),
        is_cut: found.loss.is_some(),
        remembers: found.witness.seen().vote.is_some() && !shared.config.strict,
        end: found.store.as_ref().map_or(0, |store| store.indexes().end),
    };
    let (mut before, mut asked) = (None, shared.map.others(&found.name, &shared.peers));
    loop {
        let ours = report(shared, found).await.map_err(|error| Held::Waiting(error.to_string()))?;
        let mut reports = Reports::from([(own.id, ours)]);
        let failures = ask(shared, found, &asked, &mut reports).await;
        let sets = voters(&reports, fallback);
        let all: BTreeSet<u64> = sets.iter().flatten().copied().collect();
        let runs: Vec<Option<u64>> = all.iter().map(|raft| Some(reports.get(raft)?.run)).collect();
        // A learner may be the only node that knows the voters, or that has the entries.
        asked = all.into_iter().chain(reports.keys().copied()).collect();
        let now = Some((sets.clone(), runs));
        let held = match decide(own, &reports, &sets) {
            Verdict::Wait(silent) => return Err(Held::Waiting(waiting(shared, &silent, &failures))),
            _ if before != now => {
                before = now;
                continue;
            }
            Verdict::Rejoin { vote, floor } => return Ok(Way::Rejoin { vote, floor }),
            Verdict::Stranded(removed) => Held::Waiting(stranded(shared, &removed)),
            Verdict::Gone(held) => Held::Gone(gone(shared, &found.name, held)),
        };
        return donor(own, &reports, &sets).map(|(donor, last)| Way::Refill { donor, last }).ok_or(held);
    }
}

/// Adds the reports of `nodes`. Returns why some of them gave none.
async fn ask(
    shared: &Shared,
    found: &Found,
    nodes: &BTreeSet<u64>,
    reports: &mut Reports,
) -> Vec<(u64, String)> {
    let (peers, mut failures) = (&shared.peers, Vec::new());
    let ask = |raft: u64| async move { (raft, peers.links.ask(raft, &found.name, Question::Report).await) };
    for (raft, told) in join_all(nodes.iter().copied().filter(|raft| *raft != peers.raft()).map(ask)).await {
        match told {
            Ok(Told::Report(report)) => drop(reports.insert(raft, *report)),
            Ok(_) => {}
            Err(why) => failures.push((raft, why)),
        }
    }
    failures
}

fn waiting(shared: &Shared, silent: &BTreeSet<u64>, failures: &[(u64, String)]) -> String {
    let name = |raft: &u64| {
        let failure = failures.iter().find(|(failed, _)| failed == raft);
        failure.map_or_else(|| shared.peers.addresses.name(*raft), |(_, why)| why.clone())
    };
    format!(
        "It waits for an answer from every other voter, and has none from {}. Start that node. If it is gone \
         for good, replace it, or use start-alone if no majority is left",
        silent.iter().map(name).collect::<Vec<_>>().join(" and ")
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

fn gone(shared: &Shared, key: &str, held: Option<LogId>) -> String {
    // `start-alone` would give the lost offsets to new records.
    let advice = if shared.map.others(key, &shared.peers).is_empty() {
        let data = shared.config.directory.display();
        format!("Stop the node, and run `stonelogd repair --data {data}` or `stonelog-cluster repair {data}`")
    } else {
        "Bring the lost files back, or accept the loss with start-alone".to_string()
    };
    format!(
        "No voter has the entries from {} on, but some of them may have been acknowledged. {advice}",
        held.map_or(0, |held| held.index().saturating_add(1))
    )
}
