//! Reassembles a frame from fragments. All functions are pure.
//!
//! Each method handles one kind of damage, and tries different ways to combine the fragments. A
//! *trial* checks one combination against the frame's checksum. A wrong combination has a 1 in 2^32
//! chance of passing this check. Invariant: every trial is counted, so that the repair plan can
//! report the risk of a wrong result.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use super::guessing::Effort;
use crate::format::frame::{self, HEADER_LENGTH, PayloadChecksum, Seed, flip};
use crate::format::scan::correct::{LEAST_ODDS, length_of};
use crate::format::scan::prefix::shifted;
use crate::repair::files::places::FileAt;
use crate::repair::search::fragments::{Cursor, EDGE_BYTES, Fragments, SECTOR};
use crate::support::sort;

/// The disk block sizes to try. The most common size comes first.
const BLOCKS: [usize; 8] = [4096, 65536, 32768, 16384, 8192, 2048, 1024, SECTOR];
/// The maximum number of fragment combinations to try for one frame.
const MOST_TRIALS: u64 = (1 << 32) / LEAST_ODDS;
/// Every trial has a small risk of a false checksum match. This constant limits the total risk. If
/// a frame cannot be restored, its trials are added to a counter. When the counter reaches
/// `MOST_FAILED`, each remaining frame gets only `FEW_TRIALS` trials.
const MOST_FAILED: u64 = 4 * MOST_TRIALS;
const FEW_TRIALS: u64 = 2048;
/// The maximum number of start positions to try for one frame.
const MOST_STARTS: usize = 256;
/// The maximum number of start positions to try with the `quick_work` budget.
const QUICK_STARTS: usize = 8;
/// The bounds of the work budget, in bytes. Each possible start of a frame costs a fixed number of
/// trials, so even a few small fragments need the lower bound.
const LEAST_WORK: u64 = 128 << 20;
const MOST_WORK: u64 = 8 << 30;
/// The work for each frame grows with the number of fragments. Above this number, [`Effort::Brief`] gets the
/// least budget.
const MANY_FRAGMENTS: usize = 256;
/// The maximum total size of the reassembled frames, in bytes.
const MOST_BYTES: usize = 64 << 20;

/// A reassembled frame with a valid checksum.
#[derive(Debug, Clone)]
pub(crate) struct Reassembled {
    pub(crate) bytes: Arc<[u8]>,
    /// The file that contains the start of the frame.
    pub(crate) file: FileAt,
    /// The chance of a wrong result is 1 in `odds`.
    pub(crate) odds: u64,
}

/// Reassembles frames. The reassembler limits its running time, its memory use, and the risk of a
/// false checksum match.
pub(crate) struct Reassembler<'a> {
    fragments: &'a Fragments,
    /// How many more bytes the reassembler may hash or copy. This budget limits the running time.
    work: u64,
    /// A separate budget for the fast method `consecutive_files`. So that method can run even after
    /// the `work` budget is used up.
    quick_work: u64,
    failed: u64,
    bytes: usize,
}

impl<'a> Reassembler<'a> {
    pub(crate) fn new(fragments: &'a Fragments, effort: Effort) -> Self {
        let bytes: u64 = fragments.all.iter().map(|it| it.bytes.len() as u64).sum();
        let (work, quick_work) = match effort {
            Effort::Brief if fragments.all.len() > MANY_FRAGMENTS => (LEAST_WORK, bytes << 5),
            Effort::Brief | Effort::Full => ((bytes << 13).clamp(LEAST_WORK, MOST_WORK), bytes << 10),
        };
        Reassembler { fragments, work, quick_work, failed: 0, bytes: 0 }
    }

    /// Whether too many trials have failed. If so, each remaining frame gets only `FEW_TRIALS`.
    pub(crate) fn is_limited(&self) -> bool {
        self.failed >= MOST_FAILED
    }

    /// Tries to reassemble the frame of record `ordinal`. `seed` is the store's checksum seed.
    /// `near` is a file that contains another part of the store.
    pub(crate) fn frame(&mut self, seed: Seed, ordinal: u32, near: Option<&FileAt>) -> Option<Reassembled> {
        let fragments = self.fragments;
        let starts = fragments.starts.get(&ordinal).filter(|_| self.bytes < MOST_BYTES)?;
        // Other stores can have a frame with the same ordinal. Parts of one store probably have
        // similar file names. So start with the file names closest to `near`.
        let home = fragments.all.partition_point(|it| Some(&it.gap.file) < near);
        let mut starts = starts.clone();
        sort::by_key(&mut starts, |start| start.fragment.abs_diff(home));
        starts.truncate(MOST_STARTS);
        let limit = if self.is_limited() { FEW_TRIALS } else { MOST_TRIALS };
        let share = self.work / 6;
        let mut attempt = Attempt { fragments, seed, ordinal, trials: 0, limit, work: self.quick_work };
        let quick = starts
            .iter()
            .take(QUICK_STARTS)
            .find_map(|it| Some((attempt.consecutive_files(*it)?, it.fragment)));
        self.quick_work = std::mem::replace(&mut attempt.work, share);
        // Start with the methods that try the fewest combinations.
        let methods = [
            Attempt::consecutive_files,
            Attempt::header_across_sectors,
            Attempt::split_header,
            Attempt::split_at_sector,
            Attempt::merged_copies,
            Attempt::regular_insertions,
            Attempt::misplaced_block,
            Attempt::split_anywhere,
            Attempt::flipped_bit,
        ];
        let found = quick.or_else(|| {
            methods.iter().find_map(|method| {
                // A method that does not suit the damage must leave some work to the later ones.
                let held_back = attempt.work / 4;
                attempt.work -= held_back;
                let found =
                    starts.iter().find_map(|start| Some((method(&mut attempt, *start)?, start.fragment)));
                attempt.work += held_back;
                found
            })
        });
        self.work -= share - attempt.work;
        let Some((bytes, fragment)) = found else {
            self.failed += attempt.trials;
            return None;
        };
        self.bytes += bytes.len();
        let file = fragments.all.get(fragment)?.gap.file.clone();
        Some(Reassembled { bytes: bytes.into(), file, odds: (1 << 32) / attempt.trials.max(1) })
    }
}

/// An attempt to reassemble one frame. In the methods below, `start` is a possible start position
/// of the frame.
struct Attempt<'a> {
    fragments: &'a Fragments,
    seed: Seed,
    ordinal: u32,
    trials: u64,
    limit: u64,
    work: u64,
}

impl Attempt<'_> {
    /// Subtracts the cost of `trials` and `bytes` from this attempt's budget. Returns `None` if the
    /// budget is too small.
    fn spend(&mut self, trials: usize, bytes: usize) -> Option<()> {
        self.work = self.work.checked_sub((bytes + 128 * (trials + 1)) as u64)?;
        self.trials = Some(self.trials + trials as u64).filter(|trials| *trials <= self.limit)?;
        Some(())
    }

    /// Reads the header at the start of `bytes`, and returns the frame size without padding.
    /// Returns `None` if the header does not belong to record `self.ordinal`.
    fn size(&self, bytes: &[u8]) -> Option<usize> {
        let header = frame::decode_header(bytes.first_chunk()?)?;
        let fits =
            header.kind.is_record() && header.ordinal == self.ordinal && header.frame_bytes() <= EDGE_BYTES;
        fits.then_some(HEADER_LENGTH + header.length as usize)
    }

    /// Copies the damaged frame at `start`, without padding.
    fn damaged(&mut self, start: Cursor) -> Option<Vec<u8>> {
        let size = self.size(self.fragments.rest(start))?;
        self.spend(0, size)?;
        Some(self.fragments.copy(start, size))
    }

    /// Verifies the frame's checksum, and returns the frame with padding added. Every reassembled
    /// frame must pass this check.
    fn verify(&mut self, mut bytes: Vec<u8>) -> Option<Vec<u8>> {
        bytes.resize(self.size(&bytes)?, 0);
        self.spend(1, bytes.len())?;
        let (header, payload) = bytes.split_first_chunk()?;
        frame::verifies(header, PayloadChecksum::of(payload), self.seed).then_some(())?;
        bytes.resize(bytes.len().next_multiple_of(8), 0);
        Some(bytes)
    }

    /// Returns possible start positions of the frame. To get them, subtracts the padded frame size
    /// from each possible end position.
    fn endings(&mut self, size: usize) -> Vec<Cursor> {
        let fragments = self.fragments;
        if self.spend(0, 16 * fragments.all.len()).is_none() {
            return Vec::new();
        }
        let next = self.ordinal.checked_add(1).and_then(|next| fragments.starts.get(&next));
        // Also try the end of each file, because the last frame of a sealed store ends there.
        let ends = next.into_iter().flatten().chain(&fragments.open_ends);
        ends.map(|end| end.minus(size.next_multiple_of(8))).collect()
    }

    /// Handles a store that was split into several files, for example by the `split` command.
    fn consecutive_files(&mut self, start: Cursor) -> Option<Vec<u8>> {
        let fragments = self.fragments;
        let later = || (start.fragment + 1..fragments.all.len()).map(|fragment| Cursor { fragment, at: 0 });
        let joined = |length: usize| {
            let mut bytes = Vec::with_capacity(length);
            for rest in std::iter::once(start).chain(later()).map(|at| fragments.rest(at)) {
                bytes.extend_from_slice(rest.get(..length - bytes.len()).unwrap_or(rest));
                if bytes.len() == length {
                    break;
                }
            }
            bytes
        };
        let size = self.size(&joined(HEADER_LENGTH))?;
        self.spend(0, 8 * size)?;
        self.verify(joined(size))
    }

    /// Handles a header that spans two sectors. One of the two sectors is at the wrong position.
    fn header_across_sectors(&mut self, start: Cursor) -> Option<Vec<u8>> {
        let (fragments, second) = (self.fragments, start.plus(8));
        let has_ordinal = fragments.rest(second).starts_with(&self.ordinal.to_le_bytes());
        (has_ordinal && fragments.to_boundary(second, SECTOR) == 0).then_some(())?;
        for boundary in fragments.sectors() {
            self.spend(0, 0)?;
            let header = [fragments.copy(boundary.minus(8), 8), fragments.copy(second, 8)].concat();
            let Some(size) = self.size(&header) else { continue };
            for block in BLOCKS.into_iter().filter(|block| 8 + block < size).chain([size - 8]) {
                self.spend(0, size)?;
                let mut bytes = fragments.copy(boundary.minus(8), size);
                bytes.get_mut(8..8 + block)?.copy_from_slice(&fragments.copy(second, block));
                if let Some(frame) = self.verify(bytes) {
                    return Some(frame);
                }
            }
        }
        None
    }

    /// Handles a frame that was split inside its header.
    fn split_header(&mut self, start: Cursor) -> Option<Vec<u8>> {
        let fragments = self.fragments;
        let header = fragments.copy(start, HEADER_LENGTH);
        let mut others = self.endings(HEADER_LENGTH + length_of(header.first_chunk()?) as usize);
        others.extend(fragments.starts.get(&self.ordinal)?);
        // Look for the frame's second part in two more places. Inserted data may have shifted that
        // part by 1 to 128 bytes. Or that part may be at the start of another file.
        others.extend((1..=128).map(|inserted| start.plus(inserted)));
        let kept = fragments.rest(start).len();
        others.extend(fragments.cursors().take_while(|_| kept <= HEADER_LENGTH).map(|at| at.minus(kept)));
        for other in others {
            self.spend(0, 1024)?;
            let mut joined = fragments.copy(other, HEADER_LENGTH);
            for (at, byte) in header.iter().enumerate() {
                let is_new = std::mem::replace(joined.get_mut(at)?, *byte) != *byte;
                // Skip this split point if `joined` equals `header`. `split_at_sector` and
                // `split_anywhere` handle that case.
                let Some(size) = self.size(&joined).filter(|_| is_new && joined != header) else { continue };
                self.spend(0, size)?;
                let payload = fragments.copy(other.plus(HEADER_LENGTH), size - HEADER_LENGTH);
                if let Some(frame) = self.verify([joined.clone(), payload].concat()) {
                    return Some(frame);
                }
            }
        }
        None
    }

    /// Handles a frame that was split at a sector boundary, or at the end of a file.
    fn split_at_sector(&mut self, start: Cursor) -> Option<Vec<u8>> {
        let (fragments, first) = (self.fragments, self.damaged(start)?);
        let kept = fragments.rest(start).len();
        let files = fragments.cursors().take_while(|_| kept < first.len()).map(|at| (at.minus(kept), 0));
        let endings = self.endings(first.len()).into_iter().map(|other| (other, first.len()));
        endings.chain(files).filter(|(other, _)| *other != start).find_map(|(other, until)| {
            let sectors = |at| (fragments.to_boundary(at, SECTOR)..until).step_by(SECTOR);
            let cuts = sort::into_set(sectors(start).chain(sectors(other)).chain([kept]));
            self.join(&first, other, cuts.into_iter().take_while(|cut| *cut <= kept))
        })
    }

    /// Handles a frame that was split at an arbitrary position.
    fn split_anywhere(&mut self, start: Cursor) -> Option<Vec<u8>> {
        let first = self.damaged(start)?;
        let kept = self.fragments.rest(start).len().min(first.len());
        let next = self.fragments.starts.get(&self.ordinal.checked_add(1)?);
        let is_near = |other: &Cursor| other.fragment == start.fragment;
        let is_followed = |other: &Cursor| {
            next.is_some_and(|next| next.contains(&other.plus(first.len().next_multiple_of(8))))
        };
        let mut others = self.endings(first.len());
        // If the next frame is at its expected position, this frame was not split. It was
        // overwritten, so there is nothing to join.
        others.retain(|other| {
            *other != start && !is_followed(&start) && (is_near(other) || is_followed(other))
        });
        sort::by_key(&mut others, |other| other.fragment.abs_diff(start.fragment));
        others.into_iter().find_map(|other| self.join(&first, other, 0..=kept))
    }

    /// Tries each split point in `cuts`. The bytes before the split point come from `first`, and
    /// the rest comes from `other`. The caller must pass `cuts` in ascending order.
    fn join(&mut self, first: &[u8], other: Cursor, cuts: impl Iterator<Item = usize>) -> Option<Vec<u8>> {
        self.spend(0, 3 * first.len())?;
        let possible = HEADER_LENGTH.max(other.at.min(0).unsigned_abs())..first.len();
        let mut splice = Splice::new(first, self.fragments.copy(other, first.len()))?;
        for cut in cuts.filter(|cut| possible.contains(cut)) {
            self.spend(1, 0)?;
            splice.advance(cut)?;
            if splice.matches(0, self.seed) {
                return self.verify(splice.bytes);
            }
        }
        None
    }

    /// Handles a frame in which one disk block has moved to another position or file.
    fn misplaced_block(&mut self, start: Cursor) -> Option<Vec<u8>> {
        let first = self.damaged(start)?;
        let next = self.fragments.starts.get(&self.ordinal.checked_add(1)?).into_iter().flatten();
        let mut others: Vec<Cursor> = next.map(|end| end.minus(first.len().next_multiple_of(8))).collect();
        let phase = |at: Cursor| self.fragments.to_boundary(at, SECTOR);
        others.retain(|other| *other != start && phase(*other) == phase(start));
        others.insert(0, start);
        // Use at most a quarter of the allowed trials. Leave the rest for the other reassembly
        // methods.
        let limit = self.limit;
        self.limit /= 4;
        let found = BLOCKS.into_iter().find_map(|block| {
            others.iter().find_map(|other| self.replace_block(&first, start, *other, block))
        });
        self.limit = limit;
        found
    }

    /// Builds the frame from three parts. The start comes from `first`, and the end comes from
    /// `other`. The middle part is one disk block. This function searches all fragments for that
    /// block.
    fn replace_block(&mut self, first: &[u8], start: Cursor, other: Cursor, block: usize) -> Option<Vec<u8>> {
        let fragments = self.fragments;
        let cuts = (fragments.to_boundary(start, block)..first.len()).step_by(block);
        self.spend(0, 4 * first.len())?;
        let mut splice = Splice::new(first, fragments.copy(other, first.len()))?;
        let mut blocks = BTreeMap::new();
        let mut length = 0;
        for cut in cuts.filter(|cut| (HEADER_LENGTH..=fragments.rest(start).len()).contains(cut)) {
            let range = cut..first.len().min(cut + block);
            if length != range.len() {
                length = range.len();
                let aligned =
                    fragments.cursors().map(|at| fragments.rest(at.plus(fragments.to_boundary(at, block))));
                let all: Vec<&[u8]> =
                    aligned.flat_map(|bytes| bytes.chunks(block)).filter_map(|it| it.get(..length)).collect();
                self.spend(0, all.len() * (length + 64) + 16 * fragments.all.len())?;
                blocks = self.by_checksum(all);
            }
            self.spend(blocks.len(), 0)?;
            splice.advance(cut)?;
            let old = crc32fast::hash(splice.bytes.get(range.clone())?);
            let after = u32::try_from(first.len() - range.end).ok()?;
            if let Some((_, bytes)) =
                blocks.iter().find(|(new, _)| splice.matches(shifted(old ^ *new, after), self.seed))
            {
                splice.bytes.get_mut(range)?.copy_from_slice(bytes);
                return self.verify(splice.bytes);
            }
        }
        None
    }

    /// Returns the first block of each checksum. Stops when there are too many to try.
    fn by_checksum<'b>(&self, blocks: Vec<&'b [u8]>) -> BTreeMap<u32, &'b [u8]> {
        let mut distinct = BTreeMap::new();
        for bytes in blocks {
            distinct.entry(crc32fast::hash(bytes)).or_insert(bytes);
            if self.trials + distinct.len() as u64 > self.limit {
                break;
            }
        }
        distinct
    }

    /// Combines sectors from several copies of the store. This works if the copies are damaged in
    /// different sectors.
    fn merged_copies(&mut self, start: Cursor) -> Option<Vec<u8>> {
        const MOST_COPIES: usize = 8;
        const MOST_COMBINATIONS: usize = 1 << 12;
        let (fragments, first) = (self.fragments, self.damaged(start)?);
        let (position, size) = (fragments.position(start), first.len());
        self.spend(0, 16 * fragments.all.len())?;
        let same_position = fragments.cursors().filter_map(|at| {
            Some(at.plus(usize::try_from(position.checked_sub(fragments.position(at))?).ok()?))
        });
        let others = same_position.chain(fragments.starts.get(&self.ordinal)?.iter().copied());
        let mut copies = vec![first];
        for other in sort::into_set(others.filter(|other| !fragments.rest(*other).is_empty())) {
            self.spend(0, size)?;
            let (copy, first) = (fragments.copy(other, size), copies.first()?);
            let is_related =
                copy.chunks(16).zip(first.chunks(16)).any(|(a, b)| a == b && a.iter().any(|byte| *byte != 0));
            if is_related && copies.len() < MOST_COPIES && !copies.contains(&copy) {
                copies.push(copy);
            }
        }
        if copies.len() > 2
            && let Some(frame) = self.verify(majority(&copies))
        {
            return Some(frame);
        }
        let choices = choices(&copies, fragments.to_boundary(start, SECTOR));
        let combinations = choices.iter().fold(1, |all: usize, (_, copies)| all.saturating_mul(copies.len()));
        (0..combinations.min(MOST_COMBINATIONS)).find_map(|mut number| {
            self.spend(0, size)?;
            let mut bytes = Vec::with_capacity(size);
            for (range, options) in &choices {
                let copy = copies.get(*options.get(number.checked_rem(options.len())?)?)?;
                bytes.extend_from_slice(copy.get(range.clone())?);
                number /= options.len();
            }
            self.verify(bytes)
        })
    }

    /// Handles a store in which extra bytes were inserted at regular intervals. For example,
    /// database pages, HTTP chunks, and 520-byte sectors all add their own headers to the data.
    fn regular_insertions(&mut self, start: Cursor) -> Option<Vec<u8>> {
        self.remove_insertions(start, false).or_else(|| self.remove_insertions(start, true))
    }

    fn remove_insertions(&mut self, start: Cursor, is_thorough: bool) -> Option<Vec<u8>> {
        const MOST_INSERTED: usize = 256;
        let rest = self.fragments.rest(start);
        let size = self.size(rest)?;
        let others = self.endings(size).into_iter().filter(|other| other.fragment == start.fragment);
        let extra = others.filter_map(|other| usize::try_from(other.at - start.at).ok()).min()?;
        for inserted in (1..=MOST_INSERTED.min(extra)).filter(|inserted| extra.is_multiple_of(*inserted)) {
            let count = extra / inserted;
            for page in (9..=16).flat_map(|power| [1 << power, (1 << power) - inserted]) {
                // Assume that extra bytes were inserted at `cut`, and then again every `page`
                // bytes. Try only the values of `cut` that put exactly `count` insertions inside
                // the frame.
                let last = size.next_multiple_of(8).saturating_sub((count - 1).saturating_mul(page));
                let cuts = last.saturating_sub(page).max(HEADER_LENGTH)..=last.min(page);
                // Pages are usually aligned to the start of the file, so try the aligned values of
                // `cut` first.
                let period = (page + inserted) as u64;
                let boundary = usize::try_from(period - self.fragments.position(start) % period).ok()?;
                let usual = [boundary.saturating_sub(inserted), boundary]
                    .into_iter()
                    .filter(|cut| cuts.contains(cut));
                // `split_anywhere` finds a single insertion faster.
                for cut in usual.chain(cuts.clone().take_while(|_| count > 1 && is_thorough)) {
                    self.spend(0, size / 4)?;
                    let (head, pages) = rest.get(..size + extra)?.split_at_checked(cut)?;
                    let pages = pages.chunks(inserted + page).filter_map(|page| page.get(inserted..));
                    if let Some(frame) =
                        self.verify(std::iter::once(head).chain(pages).collect::<Vec<_>>().concat())
                    {
                        return Some(frame);
                    }
                }
            }
        }
        None
    }

    /// Corrects a single flipped bit. Works even if the previous frame is damaged or missing.
    fn flipped_bit(&mut self, start: Cursor) -> Option<Vec<u8>> {
        let mut bytes = self.damaged(start)?;
        self.spend(8 * bytes.len(), 0)?;
        let (header, payload) = bytes.split_first_chunk()?;
        let flip = flip::flipped_bit(header, PayloadChecksum::of(payload), self.seed)?;
        *bytes.get_mut(usize::try_from(flip.byte).ok()?)? ^= flip.mask;
        self.verify(bytes)
    }
}

/// For each byte position, chooses the most frequent value among `copies`.
fn majority(copies: &[Vec<u8>]) -> Vec<u8> {
    let values = |at: usize| copies.iter().filter_map(move |copy| copy.get(at).copied());
    (0..)
        .map_while(|at| values(at).max_by_key(|value| values(at).filter(|other| other == value).count()))
        .collect()
}

/// Splits a frame into byte ranges. Returns each range with the indexes of the copies that may be
/// intact there. `boundary` is the first sector boundary in the frame.
fn choices(copies: &[Vec<u8>], boundary: usize) -> Vec<(Range<usize>, Vec<usize>)> {
    // Rescue tools fill unreadable sectors with zeros or with a short pattern.
    let is_filler = |bytes: &[u8]| {
        (1..=32.min(bytes.len() / 4))
            .any(|period| bytes.get(period..).is_some_and(|rest| bytes.starts_with(rest)))
    };
    let size = copies.first().map_or(0, Vec::len);
    let mut all: Vec<(Range<usize>, Vec<usize>)> = Vec::new();
    for end in (boundary..size).step_by(SECTOR).chain([size]) {
        let start = all.last().map_or(0, |(range, _)| range.end);
        let sector =
            |copy: usize| copies.get(copy).and_then(|bytes| bytes.get(start..end)).unwrap_or_default();
        let mut options: Vec<usize> = (0..copies.len())
            .filter(|copy| (0..*copy).all(|earlier| sector(earlier) != sector(*copy)))
            .collect();
        if options.iter().any(|copy| !is_filler(sector(*copy))) {
            options.retain(|copy| !is_filler(sector(*copy)));
        }
        match all.last_mut() {
            Some((range, last)) if *last == options => range.end = end,
            _ => all.push((start..end, options)),
        }
    }
    all
}

/// Combines parts of two copies of the same frame. The bytes before `cut` come from `first`, and
/// the rest from the other copy. `cut` can move forward.
///
/// Moving `cut` changes some bytes of the frame. CRC-32 is linear, so the checksum can be updated
/// from the changed bytes alone.
struct Splice<'a> {
    first: &'a [u8],
    bytes: Vec<u8>,
    cut: usize,
    checksum: u32,
}

impl<'a> Splice<'a> {
    /// Takes the header from `first`, and the payload from `bytes`.
    fn new(first: &'a [u8], mut bytes: Vec<u8>) -> Option<Self> {
        let (header, payload) = bytes.split_first_chunk_mut::<HEADER_LENGTH>()?;
        *header = *first.first_chunk()?;
        Some(Splice { checksum: crc32fast::hash(payload), first, bytes, cut: HEADER_LENGTH })
    }

    fn advance(&mut self, cut: usize) -> Option<()> {
        let (old, new) = (self.bytes.get_mut(self.cut..cut)?, self.first.get(self.cut..cut)?);
        let after = u32::try_from(self.first.len() - cut).ok()?;
        self.checksum ^= shifted(crc32fast::hash(old) ^ crc32fast::hash(new), after);
        old.copy_from_slice(new);
        self.cut = cut;
        Some(())
    }

    /// Verifies the frame, using `self.checksum ^ difference` as the payload checksum.
    fn matches(&self, difference: u32, seed: Seed) -> bool {
        let payload = PayloadChecksum::from_value(self.checksum ^ difference);
        self.first.first_chunk().is_some_and(|header| frame::verifies(header, payload, seed))
    }
}
