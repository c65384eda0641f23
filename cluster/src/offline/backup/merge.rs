//! Chooses among the copies that several backups have of a log. All is pure.
//!
//! Invariant: positions are never newer than the records. Each backup has copied its positions before
//! its records. So they come from a backup that is no newer than any backup whose records are taken.

use std::ops::Range;

use crate::format::ids::LogId;
use crate::format::parts::placement::Placement;

/// The copy of a log in one backup.
#[derive(Debug, Clone, Copy)]
pub(super) struct LogCopy {
    /// The place of the backup in the operator's list.
    pub(super) source: usize,
    /// The node that had the copy.
    pub(super) raft: u64,
    /// Its last entry. As in an election, the copy with the highest one has the most committed entries.
    pub(super) last: Option<LogId>,
    pub(super) kind: Kind,
    pub(super) next_offset: u64,
    /// Set if it has not got its last pass: the number of offsets whose compacted records it lacks.
    pub(super) lacking: Option<u64>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    /// The log stood still, or this node voted in it.
    Current,
    /// A move had left it behind.
    Outdated,
    /// It was fenced, damaged or arriving, or only an earlier run has it.
    Partial,
}

fn ending_at(copies: &[LogCopy], last: Option<LogId>) -> Vec<usize> {
    copies.iter().filter(|copy| copy.last == last).map(|copy| copy.source).collect()
}

/// The backups that have the newest copy.
pub(super) fn newest(copies: &[LogCopy]) -> Vec<usize> {
    ending_at(copies, copies.iter().filter_map(|copy| copy.last).max())
}

/// Drops the copies that lack compacted records, except one that is newer than the others and has the most
/// offsets. Returns `Some` if records are lost either way, with the offsets that only a dropped copy has.
pub(super) fn drop_lacking(copies: &mut Vec<LogCopy>) -> Option<Range<u64>> {
    let whole = copies.iter().filter(|copy| copy.lacking.is_none()).max_by_key(|copy| copy.last).copied();
    let is_newer = |copy: &LogCopy| {
        whole.is_none_or(|whole| copy.last > whole.last && copy.next_offset > whole.next_offset)
    };
    let mut newer: Vec<LogCopy> = copies.iter().filter(|copy| copy.lacking.is_some()).copied().collect();
    newer.retain(is_newer);
    copies.retain(|copy| copy.lacking.is_none());

    let end = newer.iter().map(|copy| copy.next_offset).max()?;
    let offsets_it_has = |copy: &LogCopy| copy.next_offset.saturating_sub(copy.lacking.unwrap_or(0));
    // The whole copy comes last, so that it wins a tie.
    let best = newer.into_iter().chain(whole).max_by_key(offsets_it_has)?;
    if best.lacking.is_some() {
        copies.push(best);
    }
    Some(best.next_offset..end)
}

/// Whether one of the copies can stand for the log. A node that the log has left counts only if its
/// copy reaches the end of the last move.
pub(super) fn has_whole(copies: &[LogCopy], placement: Option<&Placement>) -> bool {
    // An outdated copy proves that the log went on without the nodes whose copies are older still.
    let left_at =
        copies.iter().filter(|copy| copy.kind == Kind::Outdated).map(|copy| copy.last).max().flatten();
    let mut current = copies.iter().filter(|copy| copy.kind == Kind::Current && copy.last >= left_at);
    current.any(|copy| placement.is_none_or(|placement| counts(copy, placement)))
}

fn counts(copy: &LogCopy, placement: &Placement) -> bool {
    if placement.is_complete_on(copy.raft) {
        return true;
    }
    match placement.floor {
        Some(floor) => copy.last >= Some(floor),
        // No move has ended, so no node has dropped the log.
        None => placement.holders.contains(&copy.raft),
    }
}

/// The backups with the newest copy of `positions` that is ahead of no other log. `records` has, for
/// each other log, the backups that have its newest copy.
pub(super) fn not_ahead(positions: &[LogCopy], records: &[&[usize]]) -> Vec<usize> {
    let oldest = positions.iter().map(|copy| copy.last).min().flatten();
    // The newest positions that were saved together with the chosen copy of another log.
    let limit = |sources: &&[usize]| {
        let beside = positions.iter().filter(|copy| sources.contains(&copy.source));
        beside.map(|copy| copy.last).max().unwrap_or(oldest)
    };
    match records.iter().map(limit).min() {
        Some(last) => ending_at(positions, last),
        None => newest(positions),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::format::ids::LeaderId;
    use crate::format::parts::placement::Wish;

    fn id(term: u64, index: u64) -> Option<LogId> {
        Some(LogId::new(LeaderId { term, node_id: 1 }, index))
    }

    /// The backup number N is that of the node N.
    fn copies(ends: &[(u64, u64)]) -> Vec<LogCopy> {
        let copy = |(raft, (term, index)): (u8, &(u64, u64))| LogCopy {
            source: raft.into(),
            raft: raft.into(),
            last: id(*term, *index),
            kind: Kind::Current,
            next_offset: *index,
            lacking: None,
        };
        (0..).zip(ends).map(copy).collect()
    }

    #[test]
    fn a_higher_term_beats_a_longer_log() {
        assert_eq!(newest(&copies(&[(4, 20), (5, 10), (5, 9), (5, 10)])), [1, 3]);
    }

    #[test]
    fn a_copy_without_its_last_pass_wins_only_with_more_offsets() {
        let choose = |end, lacking| {
            let mut all = copies(&[(1, 30), (1, end)]);
            all.last_mut().into_iter().for_each(|copy| copy.lacking = Some(lacking));
            (drop_lacking(&mut all), newest(&all))
        };
        assert_eq!(choose(30, 0), (None, vec![0]));
        assert_eq!(choose(50, 5), (Some(50..50), vec![1]));
        assert_eq!(choose(50, 25), (Some(30..50), vec![0]));
    }

    #[test]
    fn a_former_holder_counts_only_from_the_floor_on() {
        let on = |raft, floor| {
            let wish = Wish { factor: 1, is_pinned: false, nodes: vec![raft] };
            Placement { floor, ..Placement::new(wish, 1) }
        };
        let cases = [on(0, id(1, 9)), on(7, id(1, 5)), on(7, id(1, 6)), on(7, None)];
        assert_eq!(cases.map(|it| has_whole(&copies(&[(1, 5)]), Some(&it))), [true, true, false, false]);
        assert!(!has_whole(&[], None));
    }

    #[test]
    fn positions_are_as_old_as_the_oldest_backup_that_is_needed() {
        let positions = copies(&[(1, 10), (1, 20), (1, 30)]);
        assert_eq!(not_ahead(&positions, &[&[0, 1], &[2]]), [1]);
        assert_eq!(not_ahead(&positions, &[&[0], &[2]]), [0]);
        assert_eq!(not_ahead(&positions, &[&[3], &[2]]), [0]);
        assert_eq!(not_ahead(&positions, &[]), [2]);
    }
}
