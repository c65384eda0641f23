//! Finds out from the files of a log where its survivors of compaction are. The node may be running.
//!
//! Invariant: a piece is valid even if its entry is not committed, because a pass reads only committed
//! records. So the replay here may go to the end of the files.

use std::collections::BTreeMap;
use std::io;

use bytes::Bytes;
use openraft::EntryPayload;
use stonelog::Log;

use crate::format::entry::Entry;
use crate::format::ids::LogId;
use crate::format::operation::Operation;
use crate::format::parts::kept::{Floor, Keep, Piece, end_of};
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

/// The piece of compaction in an entry, with the entry's index.
pub(super) fn piece_in(entry: &Entry) -> Option<Keep> {
    let (true, EntryPayload::Normal(payload)) = (entry.is_keep(), &entry.payload) else { return None };
    let Operation::Keep(keep) = payload.operations().ok()?.pop()? else { return None };
    Some(Keep { piece: Piece { index: Some(entry.log_id.index()), ..keep.piece }, ..*keep })
}

/// Fills the lost ones of `pieces` from the `intact` ones, of which the oldest comes first.
///
/// A replay drops a pass whose last piece is lost, although the entries before that pass are deleted.
/// A piece of any pass will do, because it lacks only records that a later one replaces.
pub(super) fn refilled(pieces: &[Piece], intact: &[Keep]) -> Vec<Piece> {
    let mut filled: Vec<Piece> = Vec::new();
    for piece in pieces {
        while end_of(&filled) < piece.end {
            let next = end_of(&filled);
            filled.push(piece.index.map(|_| *piece).unwrap_or_else(|| {
                let newest = intact.iter().rev().find(|keep| (keep.from..keep.piece.end).contains(&next));
                let starts = intact.iter().map(|keep| keep.from).filter(|from| *from > next);
                newest.map_or(Piece { end: starts.fold(piece.end, u64::min), ..*piece }, |keep| keep.piece)
            }));
        }
    }
    filled
}

/// The end of the last of `pieces` that comes from an earlier pass than one after it.
///
/// Such a piece can have a record that the later pass has dropped, together with its tombstone. And no pass
/// drops it again, because passes compare survivors only with new records.
pub(super) fn outdated_end(pieces: &[Piece], intact: &[Keep]) -> Option<u64> {
    let passes = BTreeMap::from_iter(intact.iter().map(|keep| (keep.piece.index, keep.pass)));
    let mut newest = 0;
    pieces.iter().rev().find_map(|piece| {
        let pass = *passes.get(&piece.index)?;
        newest = newest.max(pass);
        (pass < newest).then_some(piece.end)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_piece_is_outdated_only_before_one_of_a_later_pass() {
        let keep = |pass, index, from, end| {
            let piece = Piece { index: Some(index), end, ..Piece::default() };
            Keep { pass, from, piece, ..Keep::default() }
        };
        let all = [keep(1, 1, 0, 10), keep(1, 2, 10, 20), keep(2, 3, 0, 10), keep(2, 4, 10, 30)];
        for (lost, expected) in [(&[][..], None), (&[3], Some(10)), (&[4], None), (&[1, 3], None)] {
            let mut intact = all.to_vec();
            intact.retain(|keep| lost.iter().all(|index| keep.piece.index != Some(*index)));
            let pieces = refilled(&[Piece { end: 30, ..Piece::default() }], &intact);
            assert_eq!(outdated_end(&pieces, &intact), expected, "without {lost:?}");
        }
    }
}
