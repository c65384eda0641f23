//! Says what this node has of a log, and what it once had. The verdict on a fence comes from such reports.
//!
//! Invariant: a report holds only what is durable, and claims all that the node may have acknowledged. If
//! nothing bounds that, the report is blind.

use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;

use openraft::LogIdOptionExt;
use openraft::entry::RaftEntry;

use crate::files::fence::Fence;
use crate::format::ids::{LogId, Vote, higher};
use crate::format::messages::health::Report;
use crate::heal::inspect::{Found, KnownVoters};
use crate::net::peers::Peers;
use crate::replica::group::Shared;
use crate::replica::storage::store::Store;
use crate::support::io::Io;
use crate::support::lock;

pub(super) async fn report(shared: &Shared, found: &Arc<Found>) -> io::Result<Report> {
    let found = found.clone();
    let peers = shared.peers.clone();
    Io::of(&*shared.config.disk).run(move || read_report(&peers, &found)).await
}

fn read_report(peers: &Peers, found: &Found) -> io::Result<Report> {
    // Read the claims first. Otherwise, a growing log would seem to have lost something.
    let standing = peers.ledger.standing(&found.name);
    let seen = found.witness.seen();
    let state = found.applied.state();
    let applied = state.applied;
    let first_offset = state.first_offset;
    drop(state);

    let committed = seen.committed.max(applied);
    let mut report = Report {
        run: peers.identity.run(),
        vote: seen.vote,
        held: found.held(),
        claimed: seen.last.max(committed).max(standing.floor),
        committed,
        blind: is_blind(found, standing.fence.as_ref()),
        voters: Vec::new(),
        removed: peers.admission.removed(),
        first_offset,
    };
    if found.loss.is_none() {
        report.held = report.held.max(applied);
    }
    let Some(store) = &found.store else { return Ok(report) };
    store.sync()?;
    report.vote = higher(report.vote, store.vote()?);
    report.voters = known_voters(found, store, committed)?;
    if found.loss.is_some() {
        report.claimed = report.claimed.max(unwitnessed_end(store, seen.last, report.vote));
    }
    Ok(report)
}

/// The power cut after which a log needs its journal has also set its witness back.
fn is_blind(found: &Found, fence: Option<&Fence>) -> bool {
    // More damage can hide that the journal is missing. Only a log that opens again has got it back.
    let has_lacked_journal = fence.is_some_and(Fence::is_of_journal);
    let still_lacks_journal = has_lacked_journal && found.store.is_none();
    found.lacks_journal || still_lacks_journal || fence.is_some_and(|fence| fence.blind)
}

/// The highest id that the last lost entry can have, if the files prove more entries than the witness has seen.
/// No entry comes from a leader above the vote.
fn unwitnessed_end(store: &Store, witnessed: Option<LogId>, vote: Option<Vote>) -> Option<LogId> {
    let index = store.rest().next_back()?;
    let leader = *vote?.leader_id();
    (index >= witnessed.next_index()).then(|| LogId::new(leader, index))
}

/// The last committed sets of voters, and those after them.
fn known_voters(found: &Found, store: &Store, committed: Option<LogId>) -> io::Result<Vec<BTreeSet<u64>>> {
    let state = found.applied.state();
    let applied_end = state.end();
    let mut memberships = vec![state.membership.membership().clone()];
    drop(state);

    let mut cache = lock(&found.voters);
    let last = store.end().0;
    if let Some(known) = &*cache
        && (known.applied_end, known.last) == (applied_end, last)
    {
        return Ok(known.sets.clone());
    }
    let mut next = applied_end.max(store.indexes().start);
    while let Some(entry) = store.first_intact(next..last.next_index())? {
        next = entry.index().saturating_add(1);
        let Some(membership) = entry.get_membership() else { continue };
        // A leader changes the members only after the previous change is committed.
        let previous = memberships.pop();
        memberships.clear();
        if entry.index() >= committed.next_index() {
            memberships.extend(previous);
        }
        memberships.push(membership);
    }
    let sets: Vec<_> = memberships.iter().flat_map(|members| members.get_joint_config().clone()).collect();
    *cache = Some(KnownVoters { applied_end, last, sets: sets.clone() });
    Ok(sets)
}
