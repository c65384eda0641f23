//! The index of a segment that is being written. One thread appends entries. At the same time, many
//! threads read entries without a lock.
//!
//! Invariant: a reader finds every record whose ordinal is below `count`.
//!
//! For each frame, the index keeps a *unit*: the frame's position divided by 8. There are three
//! encodings for the units. When the current encoding cannot represent a new record, the index
//! switches to the next encoding in this list:
//!
//! - *Fixed*: used while all frames have the same size. The index keeps only the first unit and the
//!   stride, so it needs no memory per record.
//! - *Narrow*: uses a `u32` for each block of 64 records, and a `u16` for each record.
//! - *Wide*: uses a `u32` for each record. This encoding is needed if a frame is damaged, or if a
//!   block of 64 records is larger than 512 KiB.

mod chunks;

use std::sync::atomic::{AtomicU16, AtomicU32, Ordering};

use super::{NO_FRAME, position_of, unit_of};
use crate::support::sync;
use chunks::Chunks;

/// The initial value of the fields `fixed` and `narrow`. Each field keeps this value until the
/// index switches to the next encoding. No record has the ordinal `u32::MAX`.
const ENDLESS: u32 = u32::MAX;
const BLOCK: usize = super::BLOCK_RECORDS as usize;

/// The index of a segment that is being written.
///
/// Readers need no lock, because existing entries never move in memory.
///
/// A new entry becomes visible when the writer increases `count`. The entry is complete before it
/// becomes visible, and never changes afterwards. So readers can safely use the first `count`
/// entries. Only [`MemoryIndex::truncate`] removes entries.
#[derive(Debug)]
pub(crate) struct MemoryIndex {
    /// The unit (position divided by 8) of the first record in the segment.
    first: AtomicU32,
    /// The distance between the starts of consecutive frames, in 8-byte units (modulo 2^32).
    stride: AtomicU32,
    /// The number of records that use the fixed encoding (`first` and `stride`). The records after
    /// them are indexed in `blocks`.
    fixed: AtomicU32,
    blocks: Chunks<Block, BLOCK>,
    /// The number of records in `blocks`. All later records are in `wide`.
    narrow: AtomicU32,
    wide: Chunks<AtomicU32, 1>,
    /// The total record count. New records become visible when this number increases.
    count: sync::atomic::AtomicU32,
}

/// The units of 64 consecutive records.
#[derive(Debug)]
struct Block {
    /// The position of the block's first record, divided by 8.
    base: AtomicU32,
    /// The distance of each record from `base`, in 8-byte units.
    above: [AtomicU16; BLOCK],
}

impl Default for Block {
    fn default() -> Self {
        Self { base: AtomicU32::new(0), above: [const { AtomicU16::new(0) }; BLOCK] }
    }
}

/// The encoding of one record's position.
enum Kept {
    Fixed,
    Narrow(u32),
    Wide(u32),
}

impl MemoryIndex {
    pub(crate) fn new() -> Self {
        Self {
            first: AtomicU32::new(0),
            stride: AtomicU32::new(0),
            fixed: AtomicU32::new(ENDLESS),
            blocks: Chunks::new(),
            narrow: AtomicU32::new(ENDLESS),
            wide: Chunks::new(),
            count: sync::atomic::AtomicU32::new(0),
        }
    }

    /// Whether the index has room for new frames. `records` is the number of frames, and
    /// `positions` is their byte range.
    #[inline]
    pub(crate) fn has_room(&self, positions: std::ops::Range<u64>, records: usize) -> bool {
        let count = u64::from(self.count.load(Ordering::Relaxed)) + records as u64;
        unit_of(positions.start).and(unit_of(positions.end)).is_some() && u32::try_from(count).is_ok()
    }

    /// Appends the position of the next record's frame. For a damaged record, the position is
    /// [`NO_FRAME`]. Returns the record's ordinal. Only one thread may call this function at a
    /// time.
    ///
    /// If the position is invalid or the index is full, appends nothing and returns `None`.
    #[inline(always)]
    #[must_use = "if a position is not added, all later records get wrong ordinals"]
    pub(crate) fn push(&self, position: u64) -> Option<u32> {
        let unit = unit_of(position)?;
        let ordinal = self.count.load(Ordering::Relaxed);
        let next = ordinal.checked_add(1)?;
        match self.kept(ordinal) {
            Kept::Fixed if unit == self.fixed_unit(ordinal) => {}
            Kept::Fixed => self.leave_fixed(ordinal, unit)?,
            Kept::Narrow(record) => self.push_narrow(record, unit)?,
            Kept::Wide(record) => self.push_wide(record, unit)?,
        }
        // With `Release`, any thread that sees the new count also sees the entry.
        self.count.store(next, Ordering::Release);
        Some(ordinal)
    }

    /// Appends positions that come from another index, so that they fit.
    pub(crate) fn extend(&self, mut positions: &[u64]) {
        while let Some((first, others)) = positions.split_first() {
            if let Some((block, after)) = positions.split_first_chunk()
                && self.push_block(block).is_some()
            {
                positions = after;
            } else {
                let _ = self.push(*first);
                positions = others;
            }
        }
    }

    /// Appends a whole block. Appends nothing unless a block begins here, and can hold the positions.
    fn push_block(&self, positions: &[u64; BLOCK]) -> Option<()> {
        let ordinal = self.count.load(Ordering::Relaxed);
        let Kept::Narrow(record) = self.kept(ordinal) else { return None };
        let (block, 0) = self.blocks.get_or_grow(record)? else { return None };
        let next = ordinal.checked_add(super::BLOCK_RECORDS)?;
        let base = unit_of(*positions.first()?)?;
        for (entry, position) in block.above.iter().zip(positions) {
            let above = unit_of(*position)?.checked_sub(base)?;
            entry.store(above.try_into().ok()?, Ordering::Relaxed);
        }
        block.base.store(base, Ordering::Relaxed);
        self.count.store(next, Ordering::Release);
        Some(())
    }

    /// Handles a record whose position cannot be computed from `first` and `stride`. Record 0
    /// initializes `first`, and record 1 initializes `stride`. For any other record, the index
    /// switches to the narrow encoding.
    #[cold]
    fn leave_fixed(&self, ordinal: u32, unit: u32) -> Option<()> {
        match ordinal {
            0 => self.first.store(unit, Ordering::Relaxed),
            1 => self.stride.store(unit.wrapping_sub(self.fixed_unit(0)), Ordering::Relaxed),
            _ => {
                self.push_narrow(0, unit)?;
                self.fixed.store(ordinal, Ordering::Relaxed);
            }
        }
        Some(())
    }

    #[inline]
    fn push_narrow(&self, record: u32, unit: u32) -> Option<()> {
        let (block, place) = self.blocks.get_or_grow(record)?;
        if place == 0 {
            block.base.store(unit, Ordering::Relaxed);
        }
        let above = unit.checked_sub(block.base.load(Ordering::Relaxed)).map(u16::try_from);
        match (above, block.above.get(place)) {
            (Some(Ok(above)), Some(entry)) => entry.store(above, Ordering::Relaxed),
            _ => {
                self.push_wide(0, unit)?;
                self.narrow.store(record, Ordering::Relaxed);
            }
        }
        Some(())
    }

    #[inline(never)]
    fn push_wide(&self, record: u32, unit: u32) -> Option<()> {
        self.wide.get_or_grow(record)?.0.store(unit, Ordering::Relaxed);
        Some(())
    }

    #[inline]
    fn kept(&self, ordinal: u32) -> Kept {
        let Some(rest) = ordinal.checked_sub(self.fixed.load(Ordering::Relaxed)) else {
            return Kept::Fixed;
        };
        match rest.checked_sub(self.narrow.load(Ordering::Relaxed)) {
            None => Kept::Narrow(rest),
            Some(wide) => Kept::Wide(wide),
        }
    }

    #[inline]
    fn fixed_unit(&self, ordinal: u32) -> u32 {
        let stride = self.stride.load(Ordering::Relaxed);
        self.first.load(Ordering::Relaxed).wrapping_add(ordinal.wrapping_mul(stride))
    }

    /// Returns the position of a record's frame. Returns `None` if there is no such record, or if
    /// the record is damaged.
    ///
    /// If [`MemoryIndex::truncate`] removes the record during this call, the position may be wrong.
    /// The reader detects a wrong position by checking the frame's ordinal. Truncation never
    /// affects lookups of the remaining records.
    #[inline]
    pub(crate) fn get(&self, ordinal: u32) -> Option<u64> {
        if ordinal >= self.len() {
            return None;
        }
        let unit = match self.kept(ordinal) {
            Kept::Fixed => self.fixed_unit(ordinal),
            Kept::Narrow(record) => {
                let (block, place) = self.blocks.get(record)?;
                let above = block.above.get(place)?.load(Ordering::Relaxed);
                block.base.load(Ordering::Relaxed).wrapping_add(u32::from(above))
            }
            Kept::Wide(record) => self.wide.get(record)?.0.load(Ordering::Relaxed),
        };
        position_of(unit)
    }

    #[inline]
    pub(crate) fn len(&self) -> u32 {
        self.count.load(Ordering::Acquire)
    }

    /// Removes the records whose ordinal is `count` or higher. The log calls this function after a
    /// failed write. Only the writer thread may call it. The index reuses the memory of the removed
    /// entries for new records.
    pub(crate) fn truncate(&self, count: u32) {
        if count >= self.count.load(Ordering::Relaxed) {
            return;
        }
        // Switch back to the narrow or fixed encoding if the remaining records allow it.
        let rest = count.saturating_sub(self.fixed.load(Ordering::Relaxed));
        if rest <= self.narrow.load(Ordering::Relaxed) {
            self.narrow.store(ENDLESS, Ordering::Relaxed);
        }
        if rest == 0 {
            self.fixed.store(ENDLESS, Ordering::Relaxed);
        }
        self.count.store(count, Ordering::Release);
    }

    /// Returns the positions of the first `count` records, for [`encode`](super::encode). The
    /// position of a damaged or missing record is [`NO_FRAME`].
    pub(crate) fn positions(&self, count: u32) -> impl Iterator<Item = u64> + Clone {
        Positions { index: self, ordinals: 0..count, base: 0, rest_of_block: &[] }
    }

    /// Returns the base of the block with this record, and its visible entries after that record.
    fn block_after(&self, ordinal: u32) -> Option<(u32, &[AtomicU16])> {
        let visible = self.len().checked_sub(ordinal)?;
        let Kept::Narrow(record) = self.kept(ordinal) else { return None };
        let narrow = self.narrow.load(Ordering::Relaxed).checked_sub(record)?;
        let (block, place) = self.blocks.get(record)?;
        let end = BLOCK.min(place.saturating_add(visible.min(narrow) as usize));
        Some((block.base.load(Ordering::Relaxed), block.above.get(place + 1..end)?))
    }
}

/// See [`MemoryIndex::positions`]. It looks each block up only once.
#[derive(Clone)]
struct Positions<'a> {
    index: &'a MemoryIndex,
    ordinals: std::ops::Range<u32>,
    base: u32,
    rest_of_block: &'a [AtomicU16],
}

impl Iterator for Positions<'_> {
    type Item = u64;

    #[inline(always)]
    fn next(&mut self) -> Option<u64> {
        let ordinal = self.ordinals.next()?;
        let position = match self.rest_of_block.split_off_first() {
            Some(above) => position_of(self.base.wrapping_add(above.load(Ordering::Relaxed).into())),
            None => {
                (self.base, self.rest_of_block) = self.index.block_after(ordinal).unwrap_or_default();
                self.index.get(ordinal)
            }
        };
        Some(position.unwrap_or(NO_FRAME))
    }
}

#[cfg(test)]
mod tests;
