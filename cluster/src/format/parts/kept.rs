//! The part of the replicated state that says where the survivors of compaction are.
//!
//! A pass appends the survivors again, in `Keep` entries. Each is one *piece*. The pieces of a pass
//! are *pending* until the last one reaches the pass's goal. Then they replace the listed pieces, and
//! all ordinary entries below the goal. Invariant: nothing else changes what readers see. Invariant:
//! a `Keep` is judged without the first offset, because a replica can learn that early.

use std::ops::Range;
use std::sync::Arc;

use crate::format::codec::{Malformed, Put, Reader, length};
use crate::support::compaction::{ActiveSegment, Compaction};
use crate::support::rules::{Rule, broken};

/// The format level from which a log can be compacted.
pub const COMPACTION_LEVEL: u32 = 6;
/// In place of the time at which a tombstone was first kept: the end of the pass that wrote this.
pub(crate) const THIS_PASS: u64 = 0;

/// What one `Keep` entry holds. It stands for the offsets from the end of the piece before it.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Piece {
    /// The index of the entry. `None` if a repair has given it up.
    pub(crate) index: Option<u64>,
    pub(crate) end: u64,
    pub(crate) records: u32,
    pub(crate) bytes: u32,
    /// The highest timestamp.
    pub(crate) highest: Option<i64>,
    /// When the last records of its oldest and of its newest run were appended.
    pub(crate) written: (u64, u64),
    /// The offset of the first tombstone, and when that was first kept.
    pub(crate) tombstone: Option<(u64, u64)>,
}

/// The operation that appends a piece. It is the only one of its entry.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Keep {
    pub(crate) pass: u64,
    /// The end of the piece before.
    pub(crate) from: u64,
    /// Where the pass ends. A later piece may lower it.
    pub(crate) goal: u64,
    /// Whether only the leader's memory kept the goal from being higher.
    pub(crate) has_more: bool,
    /// The leader's time.
    pub(crate) millis: u64,
    /// As in `Operation::Send`.
    pub(crate) latest: Option<i64>,
    /// The number of payloads. See `format::compacted::runs`.
    pub(crate) runs: u32,
    pub(crate) piece: Piece,
}

/// Where a replica's entries begin: an index, and the offset of the next record there.
pub(crate) type Floor = (u64, u64);

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Kept {
    pub(crate) policy: Option<Compaction>,
    /// Names the pass that may append pieces. It rises when a pass ends or is cancelled.
    pub(crate) pass: u64,
    /// The number of finished passes, and the time of the last one.
    pub(crate) passes: u64,
    pub(crate) millis: u64,
    pub(crate) has_more: bool,
    pub(crate) pieces: Arc<[Piece]>,
    pub(crate) pending: Vec<Piece>,
    /// The goal of the pending pieces.
    pub(crate) goal: u64,
    /// The bytes and the records of the entries that no pass has seen, since the policy was set. This is
    /// only for estimates: before level 8, a node stopped counting when the policy ended.
    pub(crate) dirty: (u64, u64),
    /// Set while this state needs entries that the replica does not have. A snapshot ends before the
    /// pass that has replaced them. Only this field, `dirty` and the first offset differ between replicas.
    pub(crate) floor: Option<Floor>,
}

/// The pieces that stand for `offset` or a later one.
pub(crate) fn from_offset(pieces: &[Piece], offset: u64) -> &[Piece] {
    pieces.get(pieces.partition_point(|piece| piece.end <= offset)..).unwrap_or_default()
}

pub(crate) fn end_of(pieces: &[Piece]) -> u64 {
    pieces.last().map_or(0, |last| last.end)
}

pub(crate) fn bytes_of(pieces: &[Piece]) -> u64 {
    pieces.iter().map(|piece| u64::from(piece.bytes)).sum()
}

/// `value * part / whole`, without an overflow.
pub(crate) fn share(value: u64, part: u64, whole: u64) -> u64 {
    u64::try_from(u128::from(value) * u128::from(part) / u128::from(whole.max(1))).unwrap_or(u64::MAX)
}

impl Piece {
    fn lost(end: u64) -> Piece {
        Piece { end, ..Piece::default() }
    }
}

impl Kept {
    /// Whether compaction has ever concerned this log.
    pub(crate) fn is_used(&self) -> bool {
        self.pass > 0 || !self.pending.is_empty() || self.floor.is_some()
    }

    /// The listed pieces stand for the offsets below this one.
    pub(crate) fn end(&self) -> u64 {
        end_of(&self.pieces)
    }

    /// A new policy cancels the pass of the old one.
    pub(crate) fn set_policy(&mut self, policy: Option<Compaction>) {
        if std::mem::replace(&mut self.policy, policy) != policy {
            self.cancel();
        }
    }

    pub(crate) fn cancel(&mut self) {
        (self.pass, self.pending, self.goal) = (self.pass.saturating_add(1), Vec::new(), 0);
    }

    /// Counts an entry with new records.
    pub(crate) fn count(&mut self, bytes: usize, records: u32) {
        let (all_bytes, all_records) = self.dirty;
        self.dirty = (all_bytes.saturating_add(bytes as u64), all_records.saturating_add(records.into()));
    }

    /// Applies the entry at `index`. Returns `false` if it does not continue the current pass.
    pub(crate) fn take(&mut self, keep: &Keep, index: u64, next_offset: u64) -> bool {
        // A pass or a piece can be missing only in a repair, which walks past lost entries.
        if keep.pass > self.pass {
            (self.pass, self.pending) = (keep.pass, Vec::new());
        }
        // A higher goal could keep a tombstone whose key an earlier piece has kept too.
        let is_open = self.pending.is_empty() || broken(Rule::GoalOnlyFalls);
        let highest = if is_open { next_offset } else { self.goal };
        let fits = keep.pass == self.pass
            && (end_of(&self.pending)..=keep.piece.end).contains(&keep.from)
            && (self.end().max(keep.piece.end)..=highest).contains(&keep.goal);
        if !fits {
            return false;
        }
        self.pending.extend((keep.from > end_of(&self.pending)).then(|| Piece::lost(keep.from)));
        self.pending.push(Piece { index: Some(index), ..keep.piece });
        self.goal = keep.goal;
        if keep.piece.end == keep.goal {
            let left = self.dirty.1.min(next_offset.saturating_sub(keep.goal));
            self.dirty = (share(self.dirty.0, left, self.dirty.1), left);
            self.pieces = std::mem::take(&mut self.pending).into();
            (self.passes, self.millis) = (self.passes.saturating_add(1), keep.millis);
            self.has_more = keep.has_more;
            self.cancel();
        }
        true
    }

    /// The lowest index of a piece that has records from the offset `first` on, or will have them.
    pub(crate) fn needed(&self, first: u64) -> u64 {
        let all = from_offset(&self.pieces, first).iter().chain(from_offset(&self.pending, first));
        let index = all.filter_map(|piece| piece.index).min();
        index.filter(|_| !broken(Rule::PiecesStay)).unwrap_or(u64::MAX)
    }

    /// Whether a read from the offset `first` on needs an entry below `floor`.
    pub(crate) fn lacks(&self, first: u64, (index, offset): Floor) -> bool {
        let is_gone = |piece: &Piece| piece.index.is_some_and(|own| own < index);
        first.max(self.end()) < offset || from_offset(&self.pieces, first).iter().any(is_gone)
    }

    /// Makes the best of a replica that will never get the entries that it [lacks](Kept::lacks).
    pub(crate) fn salvage(&mut self, floor: Floor, millis: u64) {
        let rest = from_offset(&self.pieces, end_of(&self.pending));
        let mut pieces = [&self.pending, rest].concat();
        pieces.extend((end_of(&pieces) < floor.1).then(|| Piece::lost(floor.1)));
        (self.pieces, self.millis, self.floor) = (pieces.into(), millis, None);
        self.give_up(|index| index < floor.0);
    }

    /// Marks the pieces whose entry `is_lost`, and cancels the pass.
    pub(crate) fn give_up(&mut self, is_lost: impl Fn(u64) -> bool) {
        let judge = |it: &Piece| if it.index.is_some_and(&is_lost) { Piece::lost(it.end) } else { *it };
        self.pieces = self.pieces.iter().map(judge).collect();
        self.cancel();
    }

    /// The offsets of the lost pieces, from `first` on.
    pub(crate) fn lost(&self, first: u64) -> Vec<Range<u64>> {
        let (mut lost, mut start) = (Vec::<Range<u64>>::new(), first);
        for piece in from_offset(&self.pieces, first) {
            match lost.last_mut() {
                _ if piece.index.is_some() => {}
                Some(last) if last.end == start => last.end = piece.end,
                _ => lost.push(start..piece.end),
            }
            start = piece.end;
        }
        lost
    }

    pub(crate) fn encode(&self, bytes: &mut Vec<u8>) {
        put_policy(bytes, self.policy);
        for number in [self.pass, self.passes, self.millis, self.goal, self.dirty.0, self.dirty.1] {
            bytes.put_u64(number);
        }
        bytes.put_u8(self.has_more.into());
        put_pair(bytes, self.floor);
        for pieces in [&self.pieces[..], &self.pending] {
            bytes.put_u32(length(pieces.len()));
            pieces.iter().for_each(|piece| piece.encode(bytes));
        }
    }

    pub(crate) fn decode(reader: &mut Reader) -> Result<Kept, Malformed> {
        let pieces = |reader: &mut Reader| {
            let all = (0..reader.count(35)?).map(|_| Piece::decode(reader)).collect::<Result<Vec<_>, _>>()?;
            all.is_sorted_by_key(|piece| piece.end).then_some(all).ok_or(Malformed("list of pieces"))
        };
        Ok(Kept {
            policy: policy(reader)?,
            pass: reader.u64()?,
            passes: reader.u64()?,
            millis: reader.u64()?,
            goal: reader.u64()?,
            dirty: (reader.u64()?, reader.u64()?),
            has_more: reader.flag()?,
            floor: pair(reader)?,
            pieces: pieces(reader)?.into(),
            pending: pieces(reader)?,
        })
    }
}

impl Piece {
    fn encode(&self, bytes: &mut Vec<u8>) {
        bytes.put_option(self.index);
        bytes.put_u64(self.end);
        bytes.put_u32(self.records);
        bytes.put_u32(self.bytes);
        bytes.put_option(self.highest.map(i64::cast_unsigned));
        bytes.put_u64(self.written.0);
        bytes.put_u64(self.written.1);
        put_pair(bytes, self.tombstone);
    }

    fn decode(reader: &mut Reader) -> Result<Piece, Malformed> {
        Ok(Piece {
            index: reader.option()?,
            end: reader.u64()?,
            records: reader.u32()?,
            bytes: reader.u32()?,
            highest: reader.option()?.map(u64::cast_signed),
            written: (reader.u64()?, reader.u64()?),
            tombstone: pair(reader)?,
        })
    }
}

impl Keep {
    pub(crate) fn encode(&self, bytes: &mut Vec<u8>) {
        [self.pass, self.from, self.goal, self.millis].into_iter().for_each(|number| bytes.put_u64(number));
        bytes.put_u8(self.has_more.into());
        bytes.put_option(self.latest.map(i64::cast_unsigned));
        bytes.put_u32(self.runs);
        self.piece.encode(bytes);
    }

    pub(crate) fn decode(reader: &mut Reader) -> Result<Keep, Malformed> {
        Ok(Keep {
            pass: reader.u64()?,
            from: reader.u64()?,
            goal: reader.u64()?,
            millis: reader.u64()?,
            has_more: reader.flag()?,
            latest: reader.option()?.map(u64::cast_signed),
            runs: reader.u32()?,
            piece: Piece::decode(reader)?,
        })
    }
}

fn put_pair(bytes: &mut Vec<u8>, pair: Option<(u64, u64)>) {
    bytes.put_option(pair.map(|(first, _)| first));
    pair.into_iter().for_each(|(_, second)| bytes.put_u64(second));
}

fn pair(reader: &mut Reader) -> Result<Option<(u64, u64)>, Malformed> {
    reader.option()?.map(|first| Ok((first, reader.u64()?))).transpose()
}

/// The format level that a node needs to read this policy.
pub(crate) fn level_of(policy: Option<Compaction>) -> u32 {
    policy.and_then(ActiveSegment::of).map_or(COMPACTION_LEVEL, |_| ActiveSegment::LEVEL)
}

pub(crate) fn put_policy(bytes: &mut Vec<u8>, policy: Option<Compaction>) {
    let Some(policy) = policy else { return bytes.put_u8(0) };
    bytes.put_u8(if policy.active.is_some() { 2 } else { 1 });
    bytes.put_u64(policy.tombstone_millis);
    bytes.put_u64(policy.min_lag_millis);
    bytes.put_u64(policy.max_lag_millis);
    bytes.put_u32(policy.ratio);
    if let Some(active) = policy.active {
        bytes.put_u64(active.millis);
        bytes.put_u64(active.bytes);
    }
}

pub(crate) fn policy(reader: &mut Reader) -> Result<Option<Compaction>, Malformed> {
    let has_active = match reader.u8()? {
        0 => return Ok(None),
        form @ (1 | 2) => form == 2,
        _ => return Err(Malformed("policy of compaction")),
    };
    Ok(Some(Compaction {
        tombstone_millis: reader.u64()?,
        min_lag_millis: reader.u64()?,
        max_lag_millis: reader.u64()?,
        ratio: reader.u32()?,
        active: if has_active {
            Some(ActiveSegment { millis: reader.u64()?, bytes: reader.u64()? })
        } else {
            None
        },
    }))
}
