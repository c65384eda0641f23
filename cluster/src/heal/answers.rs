//! Answers the questions of a damaged node, from this node's files.
//!
//! No answer needs a running Raft. Raft reads entries when it starts, so three damaged nodes would
//! otherwise wait for each other. Invariant: an entry is handed out only if it is provably the one
//! that the asking node lost. Another entry can have the same index.

use std::io;
use std::ops::Range;
use std::sync::Arc;

use openraft::LogIdOptionExt;
use openraft::entry::RaftEntry;

use crate::files::fence::Fence;
use crate::files::ledger::Standing;
use crate::format::entry::Entry;
use crate::format::ids::{LogId, Vote};
use crate::format::messages::health::{Question, Told};
use crate::format::parts::kept::COMPACTION_LEVEL;
use crate::heal::inspect::Found;
use crate::heal::remains;
use crate::heal::report::report;
use crate::replica::group::Shared;
use crate::replica::storage::machine::{load, replay};
use crate::replica::storage::raft::PIECE_BYTES;
use crate::replica::storage::store::{Store, intact};
use crate::support::io::{Io, is_damage};
use crate::support::rules::{Rule, broken};

/// The entries that another node has lost.
struct Wanted {
    indexes: Range<u64>,
    /// A later entry of that node's log.
    anchor: LogId,
    /// That node knows that its entries below this index are committed.
    committed: u64,
}

/// Whether this node's log has the anchor.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Anchor {
    Shared,
    Absent,
    Damaged,
}

/// Answers a question of the node `member` about the log `found`.
pub(crate) async fn answer(
    shared: &Shared,
    found: Arc<Found>,
    member: u64,
    question: Question,
) -> io::Result<Told> {
    let io = Io::of(&*shared.config.disk);
    let standing = shared.peers.ledger.standing(&found.name);
    let level = shared.peers.level();
    match question {
        Question::Report => Ok(Told::Report(Box::new(report(shared, &found).await?))),
        Question::Entries { start, end, anchor, committed } => {
            let config = shared.config.clone();
            let wanted = Wanted { indexes: start..end, anchor, committed };
            let look = move || match entries(&found, &standing, &wanted, level) {
                Ok(told) => Ok(told),
                Err(error) => remains::entries(&config, &found, start..end, anchor, error).map(Told::Entries),
            };
            io.run(look).await
        }
        Question::Snapshot { end } => io.run(move || snapshot(&found, end, level)).await,
        Question::Lost { vote, entry } => {
            if is_news(&found, &standing, vote, entry) {
                let index = entry.index();
                let why = format!(
                    "log {} has lost entry {index}, which it acknowledged to node {member}",
                    found.name
                );
                // The witness did not notice, so the other logs may have gone back too.
                shared.peers.ledger.fence_all(Fence::new(why).blind_if(true));
            }
            shared.peers.identity.save_ledger().await?;
            Ok(Told::Noted)
        }
        Question::Announce(_) => Err(io::Error::other("a generation belongs to no log")),
    }
}

/// Whether a leader's claim shows a loss that this node does not know of.
fn is_news(found: &Found, standing: &Standing, vote: Vote, entry: LogId) -> bool {
    let is_missing = standing.floor.max(found.held()) < Some(entry);
    // A later leader may have removed the entry.
    let is_latest_leader = found.witness.seen().vote <= Some(vote);
    standing.fence.is_none() && is_missing && is_latest_leader
}

fn store_of(found: &Found) -> io::Result<&Store> {
    found.store.as_deref().ok_or_else(|| io::Error::other("its copy of the log is lost"))
}

fn entries(found: &Found, standing: &Standing, wanted: &Wanted, level: u32) -> io::Result<Told> {
    let store = store_of(found)?;
    if wanted.indexes.start < store.indexes().start {
        return snapshot(found, store.indexes().start, level);
    }
    let cuts = found.witness.cuts();
    let anchor = find_anchor(store, wanted.anchor)?;
    // The entries of a log that has lost data may be older than its commit position.
    let committed = found.witness.committed().filter(|_| standing.fence.is_none());
    let mut entries = match store.entries(wanted.indexes.clone(), PIECE_BYTES) {
        Err(error) if is_damage(&error) => Vec::new(),
        entries => entries?,
    };
    if cuts != found.witness.cuts() || anchor != find_anchor(store, wanted.anchor)? {
        return Err(io::Error::other("its log is changing"));
    }

    entries.truncate(count_proven(&entries, wanted, anchor, committed));
    if !entries.is_empty() {
        return Ok(Told::Entries(entries));
    }
    // This answer can make the other node cut its log, so only a whole log gives it.
    let is_whole = *standing == Standing::default() && found.loss.is_none();
    if anchor == Anchor::Absent && is_whole {
        return Ok(Told::Lacking);
    }
    Err(io::Error::other("its copy is damaged too"))
}

fn find_anchor(store: &Store, anchor: LogId) -> io::Result<Anchor> {
    if anchor.index() >= store.end().0.next_index() {
        return Ok(Anchor::Absent);
    }
    Ok(match intact(store.entry(anchor.index()))? {
        Some(entry) if entry.log_id == anchor => Anchor::Shared,
        Some(_) => Anchor::Absent,
        None => Anchor::Damaged,
    })
}

/// How many of `entries` are provably the wanted ones. Two logs with one entry in common are equal up to it,
/// and a leader writes each index once.
fn count_proven(entries: &[Entry], wanted: &Wanted, anchor: Anchor, committed: Option<LogId>) -> usize {
    if broken(Rule::SameEntry) {
        return entries.len();
    }
    if anchor == Anchor::Shared {
        return entries.len();
    }
    let committed_on_both = wanted.committed.min(committed.next_index());
    let is_common = |entry: &Entry| entry.precedes(wanted.anchor) || entry.index() < committed_on_both;
    entries.iter().rposition(is_common).map_or(0, |last| last + 1)
}

/// Returns this node's snapshot. If it ends below the index `end`, extends a copy of it.
fn snapshot(found: &Found, end: u64, level: u32) -> io::Result<Told> {
    let mut state = load(&found.files.snapshot)?;
    let can_extend = found.loss.is_none() && end <= found.witness.committed().next_index();
    if state.end() < end && can_extend {
        let truncated = found.applied.state().first_offset;
        replay(store_of(found)?, &mut state, end, truncated)?;
        // This node does not know yet why the records are gone, and an older one cannot be told that.
        if state.kept.floor.is_some() && level < COMPACTION_LEVEL {
            return Err(io::Error::other("it has not applied the truncation yet"));
        }
    }
    if state.end() < end {
        return Err(io::Error::other("it has no such snapshot"));
    }
    Ok(Told::Snapshot(state.encode().into()))
}
