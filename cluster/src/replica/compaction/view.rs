//! What a reader sees of a log at one moment, and the reads of its compacted part.
//!
//! Invariant: a read never skips a piece. A damaged one is an error, and so is a lost one.

use std::io;
use std::ops::Deref;
use std::sync::Arc;

use crate::format::compacted::runs::Run;
use crate::format::entry::Entry;
use crate::format::parts::kept::{Piece, from_offset};
use crate::replica::storage::machine::{Applied, Progress};
use crate::replica::storage::store::Store;
use crate::support::error::Error;
use crate::support::io::damaged;
use crate::support::rules::{Rule, broken};

/// The progress of a log, with the pieces that belong to it.
#[derive(Debug, Clone)]
pub(crate) struct View {
    now: Progress,
    pieces: Option<Arc<[Piece]>>,
}

impl Deref for View {
    type Target = Progress;

    fn deref(&self) -> &Progress {
        &self.now
    }
}

impl Applied {
    /// The view of `now`, or a later one.
    pub(crate) fn view(&self, now: Progress) -> View {
        if now.compacted <= now.first_offset {
            return View { now, pieces: None };
        }
        let state = self.state();
        View { now: Progress::of(&state), pieces: Some(state.kept.pieces.clone()) }
    }
}

/// The entry of a piece. `None` if a repair has given it up.
pub(crate) fn entry_of(store: &Store, piece: &Piece) -> io::Result<Option<Entry>> {
    match piece.index.map(|index| store.entry(index)).transpose()? {
        Some(entry) if entry.is_keep() => Ok(Some(entry)),
        Some(entry) if !entry.is_lost() => Err(damaged(format!("entry {} holds no survivors", entry.log_id))),
        _ => Ok(None),
    }
}

impl View {
    /// The pieces that stand for `offset` or a later one.
    pub(crate) fn pieces(&self, offset: u64) -> &[Piece] {
        from_offset(self.pieces.as_deref().unwrap_or_default(), offset)
    }

    /// Passes runs that end after `offset` to `take`, until it returns `false` or the next piece would
    /// exceed `bytes`. If there is no such run, returns the offset at which ordinary entries go on.
    pub(crate) fn read(
        &self,
        store: &Store,
        offset: u64,
        bytes: usize,
        mut take: impl FnMut(Run) -> io::Result<bool>,
    ) -> io::Result<Option<u64>> {
        let lost = |end| io::Error::other(Error::Lost { offsets: offset..end });
        let (mut taken, mut end) = (0, 0);
        for piece in self.pieces(offset).iter().filter(|piece| piece.records > 0 || piece.index.is_none()) {
            if taken > 0 && taken + piece.bytes as usize > bytes {
                break;
            }
            let entry = match entry_of(store, piece) {
                // The next read begins there.
                Err(_) | Ok(None) if taken > 0 => break,
                entry => entry?.ok_or_else(|| lost(piece.end))?,
            };
            for run in
                Run::all_of(&entry).map_err(damaged)?.into_iter().filter(|run| run.offsets.end > offset)
            {
                // A repair can list pieces of two passes, which overlap. The next read skips what this has.
                if run.offsets.start < end && !broken(Rule::SurvivorsReadOnce) {
                    return Ok(None);
                }
                end = run.offsets.end;
                taken += run.bytes().max(1);
                if !take(run)? {
                    return Ok(None);
                }
            }
        }
        match offset.max(self.compacted) {
            _ if taken > 0 => Ok(None),
            // A pass always keeps the last record, so only a repair leaves a gap at the end.
            next if next > offset && next >= self.next_offset => Err(lost(next)),
            next => Ok(Some(next)),
        }
    }
}
