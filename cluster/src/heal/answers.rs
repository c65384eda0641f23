//! Answers the questions of a damaged node, from this node's files.
//!
//! No answer needs a running Raft. Raft reads entries when it starts, so three damaged nodes would
//! otherwise wait for each other. Invariant: an entry is handed out only if it is provably the one
//! that the asking node lost. Another entry can have the same index.

use std::collections::BTreeSet;
use std::io;
use std::ops::Range;
use std::sync::{Arc, PoisonError};

use openraft::LogIdOptionExt;
use openraft::entry::RaftEntry;

use crate::files::ledger::{Fence, Standing};
use crate::format::ids::{LogId, Vote, higher};
use crate::format::messages::health::{Question, Report, Told};
use crate::format::parts::kept::COMPACTION_LEVEL;
use crate::heal::inspect::Found;
use crate::heal::remains;
use crate::replica::group::Shared;
use crate::replica::storage::machine::{load, replay};
use crate::replica::storage::raft::PIECE_BYTES;
use crate::replica::storage::store::{Store, intact};
use crate::support::io::{Io, is_damage};
use crate::support::rules::{Rule, broken};

/// Answers a question of the node `member` about the log `found`.
pub(crate) async fn answer(
    shared: &Shared,
    found: Arc<Found>,
    member: u64,
    question: Question,
) -> io::Result<Told> {
    let (io, standing) = (Io::of(&*shared.config.disk), shared.peers.ledger.standing(&found.name));
    let level = shared.peers.level();
    match question {
        Question::Report => Ok(Told::Report(Box::new(report(shared, &found).await?))),
        Question::Entries { start, end, anchor, committed } => {
            let config = shared.config.clone();
            io.run(move || {
                entries(&found, &standing, start..end, anchor, committed, level).or_else(|error| {
                    remains::entries(&config, &found, start..end, anchor, error).map(Told::Entries)
                })
            })
            .await
        }
        Question::Snapshot { end } => io.run(move || snapshot(&found, end, level)).await,
        Question::Lost { vote, entry } => {
            if is_news(&found, &standing, vote, entry) {
                // The witness did not notice, so the other logs may have gone back too.
                let why = format!(
                    "log {} has lost entry {}, which it acknowledged to node {member}",
                    found.name,
                    entry.index()
                );
                shared.peers.ledger.fence_all(Fence { why, blind: true });
            }
            shared.peers.identity.save_ledger().await.map(|_| Told::Noted)
        }
        Question::Announce(_) => Err(io::Error::other("a generation belongs to no log")),
    }
}

/// Whether a leader's claim shows a loss that this node does not know of. A later leader may have
/// removed the entry.
fn is_news(found: &Found, standing: &Standing, vote: Vote, entry: LogId) -> bool {
    let (held, voted) = (found.held(), found.witness.seen().vote);
    standing.fence.is_none() && standing.floor.max(held) < Some(entry) && voted <= Some(vote)
}

/// Says what this node has of a log, and what it once had.
pub(crate) async fn report(shared: &Shared, found: &Arc<Found>) -> io::Result<Report> {
    let (found, peers) = (found.clone(), shared.peers.clone());
    let reported = Io::of(&*shared.config.disk).run(move || {
        // Read the claims first. Otherwise, a growing log would seem to have lost something.
        let (standing, seen) = (peers.ledger.standing(&found.name), found.witness.seen());
        let (applied, first_offset) = {
            let state = found.applied.state();
            (state.applied, state.first_offset)
        };
        let committed = seen.committed.max(applied);
        let held = found.held().max(applied.filter(|_| found.loss.is_none()));
        let (mut vote, mut voters) = (seen.vote, Vec::new());
        if let Some(store) = &found.store {
            store.sync()?;
            vote = higher(vote, store.vote()?);
            voters = known_voters(&found, store, committed)?;
        }
        let claimed = seen.last.max(committed).max(standing.floor);
        let blind = standing.fence.is_some_and(|fence| fence.blind);
        let (run, removed) = (peers.identity.run(), peers.admission.removed());
        Ok(Report { run, vote, held, claimed, committed, blind, voters, removed, first_offset })
    });
    reported.await
}

/// The last committed sets of voters, and those after them.
fn known_voters(found: &Found, store: &Store, committed: Option<LogId>) -> io::Result<Vec<BTreeSet<u64>>> {
    let (mut next, mut memberships) = {
        let state = found.applied.state();
        (state.end(), vec![state.membership.membership().clone()])
    };
    let mut known = found.voters.lock().unwrap_or_else(PoisonError::into_inner);
    let key = (next, store.end().0);
    if let Some((_, voters)) = known.as_ref().filter(|(then, _)| *then == key) {
        return Ok(voters.clone());
    }
    next = next.max(store.indexes().start);
    while let Some(first) = store.first_intact(next..key.1.next_index())? {
        next = first.index().saturating_add(1);
        if let Some(membership) = first.get_membership() {
            // A leader changes the members only after the previous change is committed.
            let is_committed = first.index() < committed.next_index();
            memberships.drain(..memberships.len() - usize::from(!is_committed));
            memberships.push(membership);
        }
    }
    let voters: Vec<_> = memberships.iter().flat_map(|members| members.get_joint_config().clone()).collect();
    *known = Some((key, voters.clone()));
    Ok(voters)
}

fn open_store(found: &Found) -> io::Result<&Store> {
    found.store.as_deref().ok_or_else(|| io::Error::other("its copy of the log is lost"))
}

fn entries(
    found: &Found,
    standing: &Standing,
    range: Range<u64>,
    anchor: LogId,
    committed: u64,
    level: u32,
) -> io::Result<Told> {
    let store = open_store(found)?;
    if range.start < store.indexes().start {
        return snapshot(found, store.indexes().start, level);
    }
    // `None` if the entry is damaged here too.
    let has_anchor = || match anchor.index() < store.end().0.next_index() {
        true => intact(store.entry(anchor.index())).map(|entry| entry.map(|entry| entry.log_id == anchor)),
        false => Ok(Some(false)),
    };
    let (cuts, had_anchor) = (found.witness.cuts(), has_anchor()?);
    // The entries of a log that has lost data may be older than its commit position.
    let ours = if standing.fence.is_some() { 0 } else { found.witness.committed().next_index() };
    let mut entries = match store.entries(range, PIECE_BYTES) {
        Err(error) if is_damage(&error) => Vec::new(),
        entries => entries?,
    };
    if cuts != found.witness.cuts() || had_anchor != has_anchor()? {
        return Err(io::Error::other("its log is changing"));
    }
    // Two logs with one entry in common are equal up to it, and a leader writes each index once.
    let same = entries.iter().rposition(|entry| {
        had_anchor == Some(true)
            || entry.precedes(anchor)
            || entry.index() < committed.min(ours)
            || broken(Rule::SameEntry)
    });
    entries.truncate(same.map_or(0, |last| last + 1));
    match had_anchor {
        _ if !entries.is_empty() => Ok(Told::Entries(entries)),
        Some(false) if *standing == Standing::default() && found.loss.is_none() => Ok(Told::Lacking),
        _ => Err(io::Error::other("its copy is damaged too")),
    }
}

/// Returns this node's snapshot. If it ends below the index `end`, extends a copy of it.
fn snapshot(found: &Found, end: u64, level: u32) -> io::Result<Told> {
    let mut state = load(&found.files.snapshot)?;
    if state.end() < end && found.loss.is_none() && end <= found.witness.committed().next_index() {
        let truncated = found.applied.state().first_offset;
        replay(open_store(found)?, &mut state, end, truncated)?;
        // This node does not know yet why the records are gone, and an older one cannot be told that.
        if state.kept.floor.is_some() && level < COMPACTION_LEVEL {
            return Err(io::Error::other("it has not applied the truncation yet"));
        }
    }
    match state.end() >= end {
        true => Ok(Told::Snapshot(state.encode().into())),
        false => Err(io::Error::other("it has no such snapshot")),
    }
}
