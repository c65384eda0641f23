//! Rebuilds a damaged store from its intact frames and from frames found elsewhere.
//!
//! The repair restores the frames in order, because the end of one frame gives the position of the
//! next. It looks for each frame at its expected position, and in the results of the `search`
//! module. Only if it finds no intact frame, and may guess that record, does it try the guesses of
//! `one_frame`.
//!
//! Invariant: every frame in the result has a valid checksum, and each guess is noted as one.

mod one_frame;

use std::cmp::Ordering;
use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use super::guessing::Guessing;
use super::join_fragments::Reassembled;
use crate::disk::DiskFile;
use crate::format::frame::{ALIGNMENT, HEADER_BYTES};
use crate::manifest::OffsetRanges;
use crate::repair::files::corrected_view::{From, Patch, Patched};
use crate::repair::files::places::{FileAt, Reach};
use crate::repair::search::block::Block;
use crate::repair::search::frames::Pieces;
use crate::repair::search::missing::Lacking;
use crate::segment::store::{BASE_POSITION, FIRST_FRAME, FileSource};
use crate::support::sort;

/// The maximum number of source files for restoring one store. The repair keeps all of them open at
/// the same time.
const MOST_FILES: usize = 128;
/// The number of used bytes in the head sector and in the base sector. See docs/FORMAT.md.
const HEAD_FIELD_BYTES: u64 = 52;
const BASE_FIELD_BYTES: u64 = 28;

/// The way in which records were restored.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum How {
    /// The whole store was found under this path, relative to the log's directory.
    Moved(String),
    /// The search found the records. The fields say where they begin: `(file, position)`.
    Found(FileAt, u64),
    /// The records are intact, and still at their original position. The first scan missed them
    /// because of out-of-order frames earlier in the file.
    Hidden,
    /// A frame was rebuilt from two halves, one of which was misplaced.
    Joined {
        /// The file with the misplaced half.
        file: FileAt,
        /// The position of that half.
        position: u64,
        /// The chance of a wrong result is 1 in `odds`.
        odds: u64,
    },
    /// The frame is intact, but nothing confirms that it belongs to this segment. The field says where the
    /// search found it: `(file, position)`. It is `None` for a frame in the store itself.
    Lone(Option<(FileAt, u64)>),
    /// A frame was reassembled from fragments.
    Reassembled {
        /// The file that contains the start of the frame.
        file: FileAt,
        /// The chance of a wrong result is 1 in `odds`.
        odds: u64,
    },
    /// One flipped bit was corrected.
    Corrected {
        /// The position of the corrected byte in the store.
        position: u64,
        /// The chance of a wrong correction is 1 in `odds`. A correction can be wrong because
        /// damage to several bits can look like one flipped bit. The risk grows with the frame's
        /// length.
        odds: u64,
    },
}

impl How {
    /// Whether the record can be wrong although its checksum matches. A repair needs consent to use it.
    pub fn is_guess(&self) -> bool {
        match self {
            How::Moved(_) | How::Found(..) | How::Hidden => false,
            How::Joined { .. } | How::Lone(_) | How::Reassembled { .. } | How::Corrected { .. } => true,
        }
    }

    /// The chance that a guess is wrong is 1 in this number. For a lone frame, that chance is unknown.
    pub fn odds(&self) -> Option<u64> {
        match self {
            How::Joined { odds, .. } | How::Reassembled { odds, .. } | How::Corrected { odds, .. } => {
                Some(*odds)
            }
            How::Moved(_) | How::Found(..) | How::Hidden | How::Lone(_) => None,
        }
    }
}

/// A range of restored records.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Back {
    /// The ordinals of the records.
    pub ordinals: Range<u32>,
    /// The way in which the records were restored.
    pub how: How,
}

impl Back {
    /// Only a file directly in the log's directory counts as the store itself, or as a piece of it.
    pub(crate) fn may_be_from_copy(&self) -> bool {
        match &self.how {
            How::Found(file, _)
            | How::Joined { file, .. }
            | How::Lone(Some((file, _)))
            | How::Reassembled { file, .. } => file.within().is_none_or(|path| path.components().count() > 1),
            How::Moved(path) => path.contains('/'),
            How::Hidden | How::Lone(None) | How::Corrected { .. } => false,
        }
    }
}

/// A store that was rebuilt from several parts.
#[derive(Debug, Clone)]
pub(crate) struct Assembled {
    pub(crate) patched: Patched,
    pub(crate) back: Vec<Back>,
    /// Whether the restored store is known to be complete.
    pub(crate) is_whole: bool,
}

/// An open file that is used to restore a store.
pub(crate) struct Opened {
    at: FileAt,
    file: Arc<dyn DiskFile>,
    length: u64,
}

impl Opened {
    pub(crate) fn source(&self) -> FileSource<'_> {
        FileSource { file: self.file.as_ref(), length: self.length }
    }
}

/// A file that contains a store's bytes, possibly shifted. For example, if `shift` is 512, byte 0
/// of the store is byte 512 of the file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Stream {
    pub(crate) file: usize,
    pub(crate) shift: i64,
}

/// The store's own file. Its bytes are not shifted.
const OWN: Stream = Stream { file: 0, shift: 0 };

impl Stream {
    /// Creates a `Stream` with the shift `at - position`. `at` is a position in `file`, and
    /// `position` is the matching position in the store.
    fn of(file: usize, position: u64, at: u64) -> Stream {
        Stream { file, shift: at.cast_signed().wrapping_sub(position.cast_signed()) }
    }

    /// Converts a position in the original store to a position in `self.file`, by adding `shift`.
    pub(crate) fn at(self, position: u64) -> Option<u64> {
        position.checked_add_signed(self.shift)
    }
}

/// A sequence of consecutive frames in one of the `files`.
struct Part {
    file: usize,
    block: Block,
    /// Whether the initial scan of the store found these records.
    is_known: bool,
}

/// Restores a store in which records are missing. `own` is the store's existing file, if any.
/// Returns `None` if no record can be restored.
pub(crate) fn assemble(
    reach: Reach<'_>,
    own: Option<&FileAt>,
    lacking: &Lacking,
    pieces: &Pieces,
    frames: &BTreeMap<u32, Reassembled>,
    guessing: &Guessing,
) -> Option<Assembled> {
    let new = || Assembler::new(reach, own, lacking, pieces, frames, guessing);
    let mut assembler = new()?;
    assembler.run();
    // The store must not exceed its expected length, because scans stop there. But a misplaced disk
    // block can make the assembler overestimate a gap. If the store is too long, assemble it again
    // with the shortest possible gaps.
    if lacking.length.is_some_and(|length| assembler.position > length) {
        assembler = Assembler { is_shifted: true, ..new()? };
        assembler.run();
    }
    assembler.finish(pieces)
}

/// What ends at the assembler's position.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Before {
    /// A record that ends in the assembler's current stream.
    RecordInStream,
    /// The store's base sector, or a reassembled record. So the position is right, but the stream is a guess.
    StartOrReassembled,
    /// Missing records, so even the position is a guess.
    Gap,
}

struct Assembler<'a> {
    /// The reassembled frames, keyed by ordinal.
    frames: &'a BTreeMap<u32, Reassembled>,
    guessing: &'a Guessing,
    lacking: &'a Lacking,
    /// The open files. If `has_own` is true, `files[0]` is the store's own file.
    files: Vec<Opened>,
    has_own: bool,
    /// Whether bytes were inserted into the store's own file, or deleted from it.
    is_shifted: bool,
    /// The parts, sorted by their first ordinals.
    parts: Vec<Part>,
    /// The frames of [`Pieces::doubted`], and the lone ones that the search has found, by their ordinals.
    doubted: BTreeMap<u32, Vec<Part>>,
    /// The positions in the store's own file at which a scan could accept a frame.
    own_frames: OffsetRanges,
    /// The parts that contain record `ordinal`, as indexes into `parts`.
    active: Vec<usize>,
    /// How many elements of `parts` begin at or before `ordinal`.
    seen: usize,
    position: u64,
    ordinal: u32,
    /// The file from which the last record was taken.
    stream: Stream,
    before: Before,
    records: u64,
    has_gap: bool,
    patches: Vec<Patch>,
    back: Vec<Back>,
}

impl<'a> Assembler<'a> {
    fn new(
        reach: Reach<'_>,
        own: Option<&FileAt>,
        lacking: &'a Lacking,
        pieces: &Pieces,
        frames: &'a BTreeMap<u32, Reassembled>,
        guessing: &'a Guessing,
    ) -> Option<Assembler<'a>> {
        let open = |at: &FileAt| {
            let file = reach.open(at).ok()?;
            let length = file.length().ok()?;
            Some(Opened { at: at.clone(), file, length })
        };
        let is_own = |block: &Block| Some(&block.file) == own;
        // Use the store's existing file (`own`) only if it contains the head or a frame of this
        // segment.
        let has_own = !lacking.runs.is_empty() || lacking.has_head || pieces.blocks.iter().any(is_own);
        let mut files: Vec<Opened> = own.filter(|_| has_own).and_then(open).into_iter().collect();
        let has_own = !files.is_empty();
        let mut parts = Vec::new();
        if let Some(own) = own.filter(|_| has_own) {
            parts.extend(lacking.runs.iter().map(|run| Part {
                file: 0,
                block: Block::of(own, run, None),
                is_known: true,
            }));
        }
        let mut part_of = |block: &Block| {
            let file = match files.iter().position(|file| file.at == block.file) {
                Some(file) => file,
                None if files.len() < MOST_FILES => {
                    files.push(open(&block.file)?);
                    files.len() - 1
                }
                None => return None,
            };
            Some(Part { file, block: block.clone(), is_known: false })
        };
        parts.extend(pieces.blocks.iter().filter(|block| !block.is_lone).filter_map(&mut part_of));
        let mut doubted: BTreeMap<u32, Vec<Part>> = BTreeMap::new();
        let lone = pieces.blocks.iter().filter(|block| block.is_lone);
        for part in lone.chain(&pieces.doubted).filter_map(part_of) {
            doubted.entry(part.block.ordinals.start).or_default().push(part);
        }
        parts.retain(|part| !part.block.ordinals.is_empty());
        sort::by_key(&mut parts, |part| (part.block.ordinals.start, part.file, part.block.positions.start));
        let is_shifted =
            parts.iter().filter(|part| has_own && part.file == 0).any(|Part { block, .. }| {
                !block.positions.start.is_multiple_of(ALIGNMENT)
                    || lacking.length.is_some_and(|end| block.end > end)
            });
        let lone = doubted.values().flatten().filter(|part| part.block.is_lone);
        let own_parts = parts.iter().chain(lone).filter(|part| has_own && part.file == 0);
        let foreign = lacking.foreign.iter().map(|run| &run.positions);
        let mut own_frames = OffsetRanges::default();
        for positions in own_parts.map(|part| &part.block.positions).chain(foreign) {
            own_frames.insert(positions.clone());
        }
        Some(Assembler {
            is_shifted,
            own_frames,
            frames,
            guessing,
            lacking,
            files,
            has_own,
            parts,
            doubted,
            active: Vec::new(),
            seen: 0,
            position: FIRST_FRAME,
            ordinal: 0,
            stream: OWN,
            before: Before::StartOrReassembled,
            records: 0,
            has_gap: false,
            patches: Vec::new(),
            back: Vec::new(),
        })
    }

    fn run(&mut self) {
        while self.lacking.count.is_none_or(|count| self.ordinal < count) {
            self.activate();
            let is_restored =
                self.replace_misplaced_frame() || self.take() || self.take_doubted() || self.guess();
            if !is_restored && !self.skip() {
                break;
            }
        }
    }

    fn activate(&mut self) {
        while let Some(part) =
            self.parts.get(self.seen).filter(|part| part.block.ordinals.start <= self.ordinal)
        {
            debug_assert!(!part.block.ordinals.is_empty());
            self.active.push(self.seen);
            self.seen += 1;
        }
        let (parts, ordinal) = (&self.parts, self.ordinal);
        self.active.retain(|part| parts.get(*part).is_some_and(|part| part.block.ordinals.end > ordinal));
    }

    fn is_own(&self, stream: Stream) -> bool {
        self.has_own && stream == OWN
    }

    /// Returns the byte position of record `ordinal` in the file that contains `part`.
    fn locate(&self, part: &Part, ordinal: u32) -> Option<u64> {
        let block = &part.block;
        if ordinal == block.ordinals.end {
            return Some(block.end);
        }
        block.locate(&self.files.get(part.file)?.source(), ordinal)
    }

    /// Adds the next intact records to the restored store. Prefers records in the store's own file.
    fn take(&mut self) -> bool {
        let candidates = self.active.iter().filter_map(|number| {
            let part = self.parts.get(*number)?;
            let stream = Stream::of(part.file, self.position, self.locate(part, self.ordinal)?);
            Some((part, stream))
        });
        let best = candidates.max_by_key(|(part, stream)| {
            (self.is_own(*stream), *stream == self.stream, part.block.ordinals.end)
        });
        let Some((part, stream)) = best else { return false };
        let mut end = part.block.ordinals.end;
        if !self.is_own(stream) {
            // Switch back to the store's own file at its next intact frame.
            let mut inside = self.parts.iter().skip(self.seen).take_while(|it| it.block.ordinals.start < end);
            let next = inside.find(|part| part.file == 0 && self.has_own);
            end = next.map_or(end, |next| next.block.ordinals.start);
        }
        let end = end.min(self.lacking.count.unwrap_or(end));
        let (Some(from), Some(until)) = (stream.at(self.position), self.locate(part, end)) else {
            return false;
        };
        let (file, ordinals) = (part.block.file.clone(), self.ordinal..end);
        let next = self.position.saturating_add(until.saturating_sub(from));
        let is_known = part.is_known;
        self.patch(self.position..next, stream, 0);
        if !is_known {
            let how = if self.is_own(stream) { How::Hidden } else { How::Found(file, from) };
            self.note(ordinals.clone(), how);
        }
        self.advance(next, ordinals.end, stream);
        true
    }

    fn advance(&mut self, position: u64, ordinal: u32, stream: Stream) {
        self.records += u64::from(ordinal.saturating_sub(self.ordinal));
        (self.position, self.ordinal, self.stream) = (position, ordinal, stream);
        self.before = Before::RecordInStream;
    }

    /// Adds a patch, or extends the last patch.
    fn patch(&mut self, at: Range<u64>, stream: Stream, flip: u8) {
        let from = match self.files.get(stream.file).zip(stream.at(at.start)) {
            _ if self.is_own(stream) => From::Own,
            Some((file, position)) => From::File(file.at.clone(), position),
            None => return,
        };
        if let (From::File(file, position), Some(last)) = (&from, self.patches.last_mut())
            && let From::File(before, start) = &last.from
            && before == file
            && last.at.end == at.start
            && start.saturating_add(at.start - last.at.start) == *position
            && (last.flip, flip) == (0, 0)
        {
            last.at.end = at.end;
            return;
        }
        self.patches.push(Patch { at, from, flip });
    }

    fn note(&mut self, ordinals: Range<u32>, how: How) {
        if let (How::Found(file, _), Some(last)) = (&how, self.back.last_mut())
            && matches!(&last.how, How::Found(before, _) if before == file)
            && last.ordinals.end == ordinals.start
        {
            last.ordinals.end = ordinals.end;
            return;
        }
        self.back.push(Back { ordinals, how });
    }

    /// Skips missing records, and continues with the next record that was found.
    fn skip(&mut self) -> bool {
        let intact = self.parts.get(self.seen).map(|next| next.block.ordinals.start);
        let reassembled = self.frames.range(self.ordinal..).next().map(|(ordinal, _)| *ordinal);
        let doubted = self.doubted.range(self.ordinal.saturating_add(1)..).map(|(ordinal, _)| *ordinal);
        let lone = doubted
            .take_while(|it| intact.is_none_or(|intact| *it < intact))
            .find(|it| self.lone_guess(*it).is_some());
        let Some(first) = intact.into_iter().chain(reassembled).chain(lone).min() else { return false };
        let candidates = || {
            let parts =
                self.parts.iter().skip(self.seen).take_while(|part| part.block.ordinals.start == first);
            parts.chain(self.lone_guess(first))
        };
        let lost = u64::from(first - self.ordinal);
        let least = self.position.saturating_add(lost * HEADER_BYTES);
        let in_place =
            candidates().find(|part| part.file == 0 && self.has_own && part.block.positions.start >= least);
        // Take the gap's size from the file that supplied the previous frames. The size is correct
        // if that file is a full copy of the store.
        let like_before = || {
            let part = candidates().find(|part| part.file == self.stream.file)?;
            part.block.positions.start.checked_add_signed(self.stream.shift.checked_neg()?)
        };
        let position = in_place.map(|part| part.block.positions.start);
        let position = position.or_else(|| like_before().filter(|position| *position >= least));
        // If bytes were inserted or deleted, the frames have shifted and `position` is unreliable.
        // In that case, use `least`, the lowest possible position.
        let position =
            position.filter(|at| !self.is_shifted && at.is_multiple_of(ALIGNMENT)).unwrap_or(least);
        // Fill the gap with zeros, to erase any misplaced frames. A scan could accept those frames,
        // and then miss the frames after the gap.
        if self.is_shifted || self.own_frames.count_in(&(self.position..position)) > 0 {
            self.patches.push(Patch { at: self.position..position, from: From::Zeros, flip: 0 });
        }
        (self.position, self.ordinal, self.has_gap) = (position, first, true);
        self.before = Before::Gap;
        true
    }

    fn finish(mut self, pieces: &Pieces) -> Option<Assembled> {
        let before = self.lacking.runs.iter().map(|run| u64::from(run.ordinals.end - run.ordinals.start));
        let gains_base = !self.lacking.has_base && !pieces.bases.is_empty();
        let has_foreign = !self.lacking.foreign.is_empty();
        let is_better = match self.records.cmp(&before.sum()) {
            Ordering::Greater => true,
            Ordering::Equal => has_foreign || (self.records > 0 && gains_base && self.lacking.base.is_none()),
            Ordering::Less => false,
        };
        if !is_better {
            return None;
        }
        let own_length = self.files.first().filter(|_| self.has_own).map_or(0, |own| own.length);
        // Replace the bytes after `self.position` with zeros. These bytes may be misplaced disk
        // blocks from another store.
        let is_moved =
            self.patches.iter().any(|patch| matches!(patch.from, From::File(..) | From::Memory(_)));
        if self.has_own && self.position < own_length && (is_moved || has_foreign) {
            self.patches.push(Patch { at: self.position..own_length, from: From::Zeros, flip: 0 });
        }
        self.patches.retain(|patch| patch.from != From::Own || patch.flip != 0);
        let base = pieces.bases.first().map(|(file, base)| (file.clone(), base.position));
        let sectors = [
            (self.lacking.has_head, pieces.heads.first().cloned(), 0..BASE_POSITION),
            (self.lacking.has_base, base, BASE_POSITION..FIRST_FRAME),
        ];
        let sectors = sectors.into_iter().filter(|(is_there, ..)| !is_there);
        let sectors = sectors.filter_map(|(_, copy, at)| {
            let (file, position) = copy?;
            // Copy only the fields at the start of the sector, because `file` may not contain the
            // whole sector.
            let end = at.start + if at.start == 0 { HEAD_FIELD_BYTES } else { BASE_FIELD_BYTES };
            let fields = Patch { at: at.start..end, from: From::File(file, position), flip: 0 };
            Some([fields, Patch { at: end..at.end, from: From::Zeros, flip: 0 }])
        });
        let patches = sectors.flatten().chain(self.patches).filter(|patch| !patch.at.is_empty()).collect();
        let length = own_length.max(self.position).max(self.lacking.length.unwrap_or(0));
        let is_whole = !self.has_gap && self.lacking.count.is_some_and(|count| self.ordinal >= count);
        Some(Assembled {
            patched: Patched { has_own: self.has_own, length, patches },
            back: self.back,
            is_whole,
        })
    }
}
