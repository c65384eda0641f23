//! Finds out from the files of a log where its survivors of compaction are. The node may be running.
//!
//! Invariant: a piece is valid even if its entry is not committed, because a pass reads only committed
//! records. So the replay here may go to the end of the files.

use std::io;

use bytes::Bytes;
use openraft::EntryPayload;
use stonelog::Log;

use crate::format::entry::Entry;
use crate::format::ids::LogId;
use crate::format::operation::Operation;
use crate::format::parts::kept::{Floor, Piece, end_of};
use crate::format::state::State;
use crate::replica::storage::store::saved_base;

/// The state after all intact entries, and the place where the entries begin. Skips an entry that
/// it cannot apply, like a damaged one.
pub(super) fn newest(log: &Log, snapshot: State, checkpoint: State) -> (State, Floor) {
    let purged = saved_base(log).ok().flatten().map(|(id, offset)| (id.index().saturating_add(1), offset));
    let floor = purged.unwrap_or_default().max((snapshot.end(), snapshot.next_offset));
    let mut state = State::newer(snapshot, checkpoint);
    let (mut index, end) = (state.end().max(log.offsets().start), log.offsets().end);
    while index < end {
        for record in log.records(index..end).map_while(Result::ok) {
            let Ok(entry) = Entry::decode(index, Bytes::from_owner(record)) else { break };
            if index > state.end() {
                state.skip(LogId::new(*entry.log_id.committed_leader_id(), index - 1), entry.first_offset);
            }
            if state.apply(&entry).is_err() {
                break;
            }
            index += 1;
        }
        index = log.readable_from(index.saturating_add(1)).max(index.saturating_add(1));
    }
    (state, floor)
}

/// Whether the log has dropped entries, but has not yet got the pass that replaces them.
pub(super) fn is_partial(
    snapshot: Option<Bytes>,
    checkpoint: Option<Bytes>,
    open: impl FnOnce() -> io::Result<Log>,
) -> io::Result<bool> {
    let decode = |bytes: Option<Bytes>| bytes.and_then(|bytes| State::decode(bytes).ok()).unwrap_or_default();
    let snapshot = decode(snapshot);
    Ok(snapshot.kept.floor.is_some() && newest(&open()?, snapshot, decode(checkpoint)).0.kept.floor.is_some())
}

/// The piece of compaction in an entry, and the offset at which it begins.
pub(super) fn piece_in(entry: &Entry) -> Option<(u64, Piece)> {
    let (true, EntryPayload::Normal(payload)) = (entry.is_keep(), &entry.payload) else { return None };
    let Operation::Keep(keep) = payload.operations().ok()?.pop()? else { return None };
    Some((keep.from, Piece { index: Some(entry.log_id.index()), ..keep.piece }))
}

/// Fills the lost ones of `pieces` from the `intact` ones, of which the oldest comes first.
///
/// A replay drops a pass whose last piece is lost, although the entries before that pass are deleted.
/// A piece of any pass will do, because it lacks only records that a later one replaces.
pub(super) fn refilled(pieces: &[Piece], intact: &[(u64, Piece)]) -> Vec<Piece> {
    let mut filled: Vec<Piece> = Vec::new();
    for piece in pieces {
        while end_of(&filled) < piece.end {
            let next = end_of(&filled);
            filled.push(piece.index.map(|_| *piece).unwrap_or_else(|| {
                let newest = intact.iter().rev().find(|(from, other)| (*from..other.end).contains(&next));
                let starts = intact.iter().map(|(from, _)| *from).filter(|from| *from > next);
                newest.map_or(Piece { end: starts.fold(piece.end, u64::min), ..*piece }, |(_, other)| *other)
            }));
        }
    }
    filled
}
