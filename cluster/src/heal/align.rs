//! Makes a log begin right after its snapshot, as openraft expects. All calls block.
//!
//! Invariant: the entries after a snapshot go only if they provably belong to another history.

use std::io;

use openraft::LogIdOptionExt;

use crate::files::witness::Seen;
use crate::format::ids::LogId;
use crate::heal::inspect::{Found, Need};
use crate::replica::storage::store::Store;

/// How the log's entries relate to its snapshot.
enum Sequel {
    /// They continue it.
    Same,
    /// They end before it, or a deposed leader wrote them.
    Other,
    /// The entries that could tell are damaged.
    Unknown,
}

impl Found {
    /// Also brings the witness up to date. That would erase the evidence of a loss, so the log must have none.
    pub(crate) fn align(&self, store: &Store) -> io::Result<Need> {
        let start = store.purged().next_index();
        let covered = self.snapshot.map(|(id, _)| id);
        if covered.next_index() < start {
            return Ok(Need::Snapshot(start));
        }
        if let Some((id, next_offset)) = self.snapshot
            && id.index() >= start
        {
            match self.sequel_of(id, store)? {
                Sequel::Same => store.begin_after(id, next_offset, true)?,
                Sequel::Other => store.begin_after(id, next_offset, false)?,
                Sequel::Unknown => return Ok(Need::Cut(id.index())),
            }
        }

        let last = store.end().0;
        let witnessed = self.witness.seen().committed.filter(|id| id.index() < last.next_index());
        let committed = witnessed.max(self.applied.state().applied);
        self.witness.reset(Seen { vote: store.vote()?, last, committed })?;
        Ok(Need::Nothing)
    }

    fn sequel_of(&self, covered: LogId, store: &Store) -> io::Result<Sequel> {
        let last = store.end().0;
        if last.next_index() <= covered.index() || last < Some(covered) {
            return Ok(Sequel::Other);
        }
        // All committed entries belong to one history.
        let applied = self.applied.state().applied;
        if applied > Some(covered) || self.witness.seen().committed >= Some(covered) {
            return Ok(Sequel::Same);
        }
        let next = store.first_intact(covered.index()..last.next_index())?;
        Ok(match next.map(|entry| entry.log_id) {
            Some(next) if next.committed_leader_id() == covered.committed_leader_id() => Sequel::Same,
            Some(next) if next.index() == covered.index() => Sequel::Other,
            _ => Sequel::Unknown,
        })
    }
}
