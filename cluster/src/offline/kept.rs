//! Finds out from the files of a log where its survivors of compaction are. The node may be running.
//!
//! Invariant: a piece is valid even if its entry is not committed, because a pass reads only committed
//! records. So the replay here may go to the end of the files.

use std::collections::BTreeMap;
use std::io;
use std::ops::Range;

use bytes::Bytes;
use openraft::EntryPayload;
use stonelog::Log;

use crate::format::entry::Entry;
use crate::format::ids::LogId;
use crate::format::operation::Operation;
use crate::format::parts::kept::{Floor, Keep, Piece, end_of, from_offset};
use crate::format::state::State;
use crate::replica::storage::store::saved_base;

/// The state after all intact entries, and the place where the entries begin. Skips an entry that
/// it cannot apply, like a damaged one.
pub(super) fn replay_intact(log: &Log, snapshot: State, checkpoint: State) -> (State, Floor) {
    let mut floor = (snapshot.end(), snapshot.next_offset);
    // If the log's own note is damaged, the snapshot is the best that is known.
    if let Ok(Some((purged, next_offset))) = saved_base(log) {
        floor = floor.max((purged.index().saturating_add(1), next_offset));
    }
    let mut state = State::newer(snapshot, checkpoint);
    let mut index = state.end().max(log.offsets().start);
    let end = log.offsets().end;
    while index < end {
        let after_failure = apply_until_failure(log, index..end, &mut state).saturating_add(1);
        index = log.readable_from(after_failure).max(after_failure);
    }
    (state, floor)
}

/// Returns the index of the first entry that was not applied.
fn apply_until_failure(log: &Log, indexes: Range<u64>, state: &mut State) -> u64 {
    let mut index = indexes.start;
    for record in log.records(indexes).map_while(Result::ok) {
        let Ok(entry) = Entry::decode(index, Bytes::from_owner(record)) else { break };
        if index > state.end() {
            state.skip(LogId::new(*entry.log_id.committed_leader_id(), index - 1), entry.first_offset);
        }
        if state.apply(&entry).is_err() {
            break;
        }
        index += 1;
    }
    index
}

/// Whether the log has dropped entries, but has not yet got the pass that replaces them.
pub(super) fn is_partial(
    snapshot: Option<Bytes>,
    checkpoint: Option<Bytes>,
    open: impl FnOnce() -> io::Result<Log>,
) -> io::Result<bool> {
    // A state that cannot be decoded shows nothing. A restore reports it.
    let decode = |bytes: Option<Bytes>| bytes.and_then(|bytes| State::decode(bytes).ok()).unwrap_or_default();
    let snapshot = decode(snapshot);
    if snapshot.kept.floor.is_none() {
        return Ok(false);
    }
    let (state, _) = replay_intact(&open()?, snapshot, decode(checkpoint));
    Ok(state.kept.floor.is_some())
}

/// The piece of compaction in an entry, with the entry's index.
pub(super) fn piece_in(entry: &Entry) -> Option<Keep> {
    if !entry.is_keep() {
        return None;
    }
    let EntryPayload::Normal(payload) = &entry.payload else { return None };
    let Operation::Keep(mut keep) = payload.operations().ok()?.pop()? else { return None };
    keep.piece.index = Some(entry.log_id.index());
    Some(*keep)
}

/// Fills the lost ones of `pieces` from the `intact` ones, of which the oldest comes first.
///
/// A replay drops a pass whose last piece is lost, although the entries before that pass are deleted.
/// A piece of any pass will do, because it lacks only records that a later one replaces.
pub(super) fn refilled(pieces: &[Piece], intact: &[Keep]) -> Vec<Piece> {
    let mut filled: Vec<Piece> = Vec::new();
    for piece in pieces {
        while end_of(&filled) < piece.end {
            let next = match piece.index {
                Some(_) => *piece,
                None => substitute(piece, end_of(&filled), intact),
            };
            debug_assert!(next.end > end_of(&filled), "each piece must cover more offsets");
            filled.push(next);
        }
    }
    filled
}

/// What stands for a `lost` piece from the offset `from` on.
fn substitute(lost: &Piece, from: u64, intact: &[Keep]) -> Piece {
    let newest = intact.iter().rev().find(|keep| (keep.from..keep.piece.end).contains(&from));
    if let Some(keep) = newest {
        return keep.piece;
    }
    // The offsets stay lost, up to the next intact piece.
    let later_starts = intact.iter().map(|keep| keep.from).filter(|start| *start > from);
    Piece { end: later_starts.fold(lost.end, u64::min), ..*lost }
}

/// Those of `pieces` that come from an earlier pass than one after them. The last one comes first.
///
/// Such a piece can have a record that the later pass has dropped, together with its tombstone. And no pass
/// drops it again, because passes compare survivors only with new records.
pub(super) fn of_earlier_passes(pieces: &[Piece], intact: &[Keep]) -> Vec<Piece> {
    let passes = BTreeMap::from_iter(intact.iter().map(|keep| (keep.piece.index, keep.pass)));
    let mut newest_pass = 0;
    let mut outdated = Vec::new();
    for piece in pieces.iter().rev() {
        let Some(pass) = passes.get(&piece.index).copied() else { continue };
        if pass < newest_pass {
            outdated.push(*piece);
        }
        newest_pass = newest_pass.max(pass);
    }
    outdated
}

/// Whether a record before the `lost` offsets stays, although no pass has compared it with all of them. One of
/// them may have been its tombstone.
pub(super) fn has_uncompared_before(state: &State, intact: &[Keep], lost: &Range<u64>) -> bool {
    if lost.start > state.first_offset.max(state.kept.end()) {
        return true;
    }
    let goals = BTreeMap::from_iter(intact.iter().map(|keep| (keep.piece.index, keep.goal)));
    let earlier = from_offset(&state.kept.pieces, state.first_offset).iter();
    let mut earlier = earlier.filter(|piece| piece.end <= lost.start && piece.records > 0);
    earlier.any(|piece| goals.get(&piece.index).is_none_or(|goal| *goal < lost.end))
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
            let outdated = of_earlier_passes(&pieces, &intact);
            assert_eq!(outdated.first().map(|piece| piece.end), expected, "without {lost:?}");
        }
    }

    #[test]
    fn a_loss_can_hide_a_deletion_only_beyond_the_goal_of_an_earlier_piece() {
        let piece = Piece { index: Some(1), end: 10, records: 1, ..Piece::default() };
        let mut state = State::default();
        state.kept.pieces = vec![piece, Piece { end: 20, ..Piece::default() }].into();
        let of_pass_to = |goal| [Keep { goal, piece, ..Keep::default() }];
        assert!(!has_uncompared_before(&state, &of_pass_to(20), &(10..20)));
        assert!(has_uncompared_before(&state, &of_pass_to(10), &(10..20)));
        assert!(has_uncompared_before(&state, &of_pass_to(20), &(10..21)));
        state.first_offset = 20;
        assert!(!has_uncompared_before(&state, &of_pass_to(20), &(20..21)));
        assert!(has_uncompared_before(&state, &of_pass_to(20), &(21..22)));
    }
}
