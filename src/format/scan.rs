//! The scanner searches raw bytes for frames. Stonelog uses the scanner to open a log, to check a
//! log, and to rebuild an index.
//!
//! The scanner reads one frame after another. After a gap, the scanner searches for the next frame.
//! The scanner only reports frames and gaps. `recovery::verdict` decides whether a gap is damage.
//! Invariant: the scanner's time and memory are bounded, even for a malicious file.
//!
//! The frames after a gap help to distinguish a crash from damage. A crash can destroy only
//! unacknowledged records. Suppose that record 5 is missing, but a later frame says that record 5
//! was already durable. A crash cannot explain that gap, so the file is damaged.
//!
//! The scanner usually checks a payload by hashing it. But a malicious file can contain many fake
//! frames that overlap. Hashing all of them would take quadratic time. So the scanner has a budget:
//! in a file of n bytes, it may hash n bytes of invalid frames. When the budget is spent, the
//! scanner switches to prefix checksums (see the `prefix` module).

pub(crate) mod correct;
pub(crate) mod lone;
pub(crate) mod prefix;
pub(crate) mod window;

use std::io;
use std::ops::Range;

use crate::format::frame::{self, HEADER_BYTES, Header, PayloadChecksum, PayloadHasher, Seed};
use crate::support::mutant::{self, Mutant};
use prefix::Prefixes;
use window::{Ahead, Window};

/// The scanner reads this many bytes at once.
pub const WINDOW_BYTES: usize = 1 << 20;
/// A run is a sequence of frames without a gap. The scanner reports at most this many runs per
/// file. Records beyond this limit cannot be read.
pub const MOST_RUNS: usize = 1 << 16;
/// The scanner keeps at most this many prefix checksums in memory (16 MiB).
pub const MOST_PREFIXES: u64 = 1 << 22;

/// The number of bytes that the scanner reads to check a single position.
pub(crate) const PROBE_BYTES: usize = 64 << 10;

/// A disk misplaces whole sectors of this size.
const SECTOR_BYTES: u64 = 512;

/// A source of bytes for the scanner, for example a file.
pub trait Source {
    /// The number of bytes.
    fn length(&self) -> u64;

    /// Fills `buffer` with the bytes that start at `position`.
    ///
    /// Returns an error if the disk cannot read the bytes. The scanner then reports these bytes as
    /// unreadable, and continues.
    fn read(&self, position: u64, buffer: &mut [u8]) -> io::Result<()>;

    /// Like [`read`](Self::read), with two hints: the bytes are probably zeros, and the caller
    /// needs them only once.
    ///
    /// # Errors
    /// The same errors as [`read`](Self::read).
    fn read_zeros(&self, position: u64, buffer: &mut [u8]) -> io::Result<()> {
        self.read(position, buffer)
    }

    /// Skips bytes that are known to be zero, starting at `position`. Returns the new position.
    fn next_data(&self, position: u64) -> u64 {
        position
    }
}

impl Source for [u8] {
    fn length(&self) -> u64 {
        self.len() as u64
    }

    fn read(&self, position: u64, buffer: &mut [u8]) -> io::Result<()> {
        let bytes = usize::try_from(position)
            .ok()
            .and_then(|start| self.get(start..start.checked_add(buffer.len())?))
            .ok_or(io::ErrorKind::UnexpectedEof)?;
        buffer.copy_from_slice(bytes);
        Ok(())
    }
}

/// The part of a file to scan.
#[derive(Debug, Clone)]
pub struct Extent {
    /// The file's checksum seed.
    pub seed: Seed,
    /// The position of the first frame.
    pub start: u64,
    /// The position where the scan ends. It is at most the length of the file.
    pub end: u64,
    /// The offset of the first record in the file, if known. The scanner rejects a frame whose
    /// `lag` is larger than its offset (`base + ordinal`).
    pub base: Option<u64>,
    /// The scan stops before the record with this ordinal, because that record belongs to a later
    /// file. `None` if there is no such limit.
    pub ordinal_end: Option<u32>,
}

/// A valid frame.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Frame {
    /// The position of the frame's header.
    pub position: u64,
    /// The header of the frame.
    pub header: Header,
    /// The defect that caused the gap directly before this frame. `None` if there is no gap.
    pub gap: Option<Defect>,
}

/// Intact frames that follow each other without a gap.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Run {
    /// The ordinals of the records.
    pub ordinals: Range<u32>,
    /// The range from the start of the first frame to the end of the last frame.
    pub positions: Range<u64>,
    /// The ordinal of the first record that ends a batch.
    pub first_batch_end: Option<u32>,
    /// The first ordinal after the last complete batch.
    pub whole_ordinal: u32,
    /// The position after the last complete batch.
    pub whole_position: u64,
    /// Why the run ends. `None` if the run reaches `Extent::ordinal_end`.
    pub broken: Option<Defect>,
}

impl Run {
    /// Whether this `Run` ends inside a batch.
    pub fn has_unfinished_batch(&self) -> bool {
        self.whole_ordinal != self.ordinals.end
    }

    /// The position after the last record. A mark after a complete batch does not count.
    pub(crate) fn records_end(&self) -> u64 {
        if self.has_unfinished_batch() { self.positions.end } else { self.whole_position }
    }
}

/// A frame's header can say: "all records below offset N were already durable". The watermark is
/// the highest N in the file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Watermark {
    /// The watermark minus the offset of the file's first record. For example, if the watermark is
    /// 98 and the first record has offset 100, the value is -2.
    pub relative: i64,
    /// The position of the frame that the watermark comes from.
    pub position: u64,
}

/// The result of a scan.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Outcome {
    /// The runs of intact frames, in order. The first run may start after a gap.
    pub runs: Vec<Run>,
    /// The ordinals of the runs that are lone frames, in order. No neighbour confirms the ordinal of such
    /// a frame, so it may be a damaged frame of another segment.
    pub lone: Vec<u32>,
    /// The highest [`Watermark`] in the intact frames.
    pub watermark: Option<Watermark>,
    /// Where and why the first `Run` ends. `None` if the scan reaches `Extent::ordinal_end` without
    /// a gap.
    pub broken: Option<Broken>,
    /// The range of non-zero bytes that follow the first `Run`. If the run ends with an incomplete
    /// batch, the range includes that batch.
    pub tail: Option<Range<u64>>,
    /// Ranges that the disk could not read.
    pub unreadable: Vec<Range<u64>>,
    /// The number of bytes that the scanner hashed. For files up to 64 MiB, this number grows
    /// linearly with the number of scanned bytes.
    pub hashed_bytes: u64,
}

/// A position at which a frame is missing.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Broken {
    /// The position where the frame should begin.
    pub position: u64,
    /// The defect at this position.
    pub defect: Defect,
}

/// The reason why the expected frame is missing.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Defect {
    /// The scanner found zeros, or reached the end of the file. Both cases are normal after the
    /// last frame.
    Nothing,
    /// The bytes are not a frame header.
    NoHeader,
    /// The frame's length field points past the end of the file.
    LengthBeyondEnd,
    /// The checksum does not match the bytes.
    Checksum,
    /// The frame is intact, but has the wrong ordinal.
    WrongOrdinal,
    /// The disk cannot read the bytes.
    Unreadable,
}

impl Defect {
    /// The defect in words.
    pub const fn describe(self) -> &'static str {
        match self {
            Defect::Nothing => "there are zeros where a record should be",
            Defect::NoHeader => "the header of the record is damaged",
            Defect::LengthBeyondEnd => "the record is longer than the rest of the file",
            Defect::Checksum => "checksum mismatch",
            Defect::WrongOrdinal => "the record here is not the expected one",
            Defect::Unreadable => "the disk cannot read these bytes",
        }
    }
}

impl Outcome {
    /// Returns the `Run` that starts with the first record of the file. Returns `None` if this
    /// record is not intact.
    pub fn chain(&self) -> Option<&Run> {
        self.runs.first().filter(|run| run.ordinals.start == 0)
    }

    /// Whether `run`, which is one of [`Outcome::runs`], is a lone frame.
    pub fn is_lone(&self, run: &Run) -> bool {
        run.ordinals.len() == 1 && self.lone.binary_search(&run.ordinals.start).is_ok()
    }

    /// The runs without the lone frames.
    pub(crate) fn confirmed_runs(&self) -> Vec<Run> {
        self.runs.iter().filter(|run| !self.is_lone(run)).cloned().collect()
    }
}

/// Scans `extent` of `source`. Calls `sink` for every intact frame, in the order of their
/// positions.
pub fn scan(source: &(impl Source + ?Sized), extent: &Extent, mut sink: impl FnMut(Frame)) -> Outcome {
    let end = extent.end.min(source.length());
    let mut outcome = Scanner::new(source, Extent { end, ..extent.clone() }, WINDOW_BYTES).run(&mut sink);
    outcome.lone = lone::in_store(source, &Extent { end, ..extent.clone() }, &outcome);
    outcome
}

/// Checks one frame, and returns its header.
///
/// # Errors
/// If the frame is invalid, the `Defect` says why.
pub fn frame_at(
    source: &(impl Source + ?Sized),
    seed: Seed,
    position: u64,
    end: u64,
) -> Result<Header, Defect> {
    let end = end.min(source.length());
    let mut window = Window::new(source, end, PROBE_BYTES, Ahead::No);
    let header = window.header(position)?;
    window.verify(position, &header, seed)?;
    Ok(header)
}

/// Scans a file that is still growing. The frame at `extent.start` must have the given `ordinal`.
/// The scan stops at the first missing or invalid frame, and returns the highest watermark found.
pub(crate) fn follow(
    source: &(impl Source + ?Sized),
    extent: &Extent,
    ordinal: u32,
    mut sink: impl FnMut(Frame),
) -> Option<Watermark> {
    let end = extent.end.min(source.length());
    let mut scanner = Scanner::new(source, Extent { end, ..extent.clone() }, PROBE_BYTES);
    let mut watermark = None;
    scanner.walk(extent.start, ordinal, None, &mut watermark, &mut sink);
    watermark
}

struct Scanner<'a, S: Source + ?Sized> {
    extent: Extent,
    /// The window for sequential reads. This window only moves forward.
    window: Window<'a, S>,
    /// A second window for random access, so that `window` does not have to move.
    probe: Window<'a, S>,
    /// The file contains only zeros from this position on, so the search for frames stops here.
    zeros_from: u64,
    /// The remaining budget for hashing invalid frames, in bytes. When `credit` reaches 0, the
    /// scanner switches to prefix checksums.
    credit: u64,
    prefixes: Option<Prefixes>,
    hashed_bytes: u64,
    hasher: PayloadHasher,
}

impl<'a, S: Source + ?Sized> Scanner<'a, S> {
    /// `extent.end` must not exceed the length of `source`.
    fn new(source: &'a S, extent: Extent, window_bytes: usize) -> Scanner<'a, S> {
        let end = extent.end;
        Scanner {
            extent,
            window: Window::new(source, end, window_bytes, Ahead::Yes),
            probe: Window::new(source, end, PROBE_BYTES, Ahead::No),
            zeros_from: end,
            credit: end,
            prefixes: None,
            hashed_bytes: 0,
            hasher: PayloadHasher::new(),
        }
    }

    fn run(&mut self, sink: &mut impl FnMut(Frame)) -> Outcome {
        let mut outcome = Outcome::default();
        let mut position = self.extent.start;
        let mut ordinal = 0u32;
        let mut gap = None;
        loop {
            let mut run = self.walk(position, ordinal, gap, &mut outcome.watermark, sink);
            let (next_position, next_ordinal) = (run.positions.end, run.ordinals.end);
            let ended = self.extent.ordinal_end.is_some_and(|end| next_ordinal >= end);
            if !ended {
                gap = Some(self.defect_at(next_position, next_ordinal));
                run.broken = gap;
            }
            let first = outcome.runs.is_empty() && outcome.broken.is_none();
            let rest_from = if run.has_unfinished_batch() { run.whole_position } else { next_position };
            if (!run.ordinals.is_empty() || !run.positions.is_empty()) && outcome.runs.len() < MOST_RUNS {
                outcome.runs.push(run);
            }
            if ended {
                break;
            }
            if first {
                outcome.broken = gap.map(|defect| Broken { position: next_position, defect });
                outcome.tail = self.nonzero(rest_from);
                // Skip the trailing zeros only if all reads succeeded. After a failed read,
                // `window` contains zeros where the file may contain data.
                if self.window.unreadable.is_empty() {
                    self.zeros_from = outcome.tail.as_ref().map_or(next_position, |tail| tail.end);
                }
            }
            let found = self.search(next_position, next_ordinal);
            match found.filter(|_| !mutant::on(Mutant::SearchOmitted)) {
                Some((found, header)) => (position, ordinal) = (found, header.ordinal),
                None => break,
            }
        }
        outcome.unreadable = std::mem::take(&mut self.window.unreadable);
        outcome.hashed_bytes = self.hashed_bytes;
        outcome
    }

    /// Reads intact frames with consecutive ordinals.
    fn walk(
        &mut self,
        start: u64,
        ordinal: u32,
        mut gap: Option<Defect>,
        watermark: &mut Option<Watermark>,
        sink: &mut impl FnMut(Frame),
    ) -> Run {
        let mut run = Run {
            ordinals: ordinal..ordinal,
            positions: start..start,
            first_batch_end: None,
            whole_ordinal: ordinal,
            whole_position: start,
            broken: None,
        };
        while self.extent.ordinal_end.is_none_or(|end| run.ordinals.end < end) {
            let position = run.positions.end;
            let header = match self.next_in_memory(position, run.ordinals.end) {
                Some(header) => header,
                None => {
                    let Ok(header) = self.window.header(position) else { break };
                    if header.ordinal != run.ordinals.end
                        || !self.plausible(&header)
                        || self.verify(position, &header).is_err()
                    {
                        break;
                    }
                    header
                }
            };
            let frame = Frame { position, header, gap: gap.take() };
            sink(frame);
            note_watermark(watermark, frame);
            run.positions.end = position + header.frame_bytes();
            if header.kind.is_record() {
                let Some(next) = run.ordinals.end.checked_add(1) else { break };
                run.ordinals.end = next;
            }
            let ends_batch = header.kind == frame::Kind::Record;
            if ends_batch || (header.kind.is_record() && mutant::on(Mutant::BatchEndUnchecked)) {
                run.first_batch_end.get_or_insert(header.ordinal);
                run.whole_ordinal = run.ordinals.end;
                run.whole_position = run.positions.end;
            }
        }
        run
    }

    /// The fast path for checking the frame of record `ordinal`. It handles only intact frames that
    /// are completely in memory. If the result is `None`, the caller uses the slow path.
    #[inline]
    fn next_in_memory(&mut self, position: u64, ordinal: u32) -> Option<Header> {
        let (bytes, header, payload) = self.window.held_frame(position)?;
        if header.ordinal != ordinal || !self.plausible(&header) || self.prefixes.is_some() {
            return None;
        }
        self.hashed_bytes += header.frame_bytes();
        if !frame::verifies(bytes, self.hasher.of(payload), self.extent.seed) {
            self.charge(&header);
            return None;
        }
        Some(header)
    }

    #[inline]
    fn plausible(&self, header: &Header) -> bool {
        match (self.extent.base, header.lag.records()) {
            (Some(base), Some(lag)) => u64::from(lag) <= base.saturating_add(u64::from(header.ordinal)),
            _ => true,
        }
    }

    fn defect_at(&mut self, position: u64, ordinal: u32) -> Defect {
        let unreadable = &self.window.unreadable;
        let near = unreadable.partition_point(|range| range.end <= position);
        if unreadable.get(near).is_some_and(|range| range.start <= position) {
            return Defect::Unreadable;
        }
        match self.window.header(position) {
            Err(defect) => defect,
            Ok(header) => match self.verify(position, &header) {
                Ok(()) if header.ordinal != ordinal => Defect::WrongOrdinal,
                Ok(()) => Defect::NoHeader,
                Err(defect) => defect,
            },
        }
    }

    /// Finds the next intact frame after the position `gap`. The frame of record `ordinal` should
    /// be at `gap`, but is missing or damaged.
    fn search(&mut self, gap: u64, ordinal: u32) -> Option<(u64, Header)> {
        // Try a shortcut: use the broken frame's length field to jump to the next frame. If that
        // field is damaged, the jump could skip intact frames. So use the shortcut only if it leads
        // to the frame of record `ordinal + 1`.
        if let Some(next) = ordinal.checked_add(1)
            && let Ok(broken) = self.window.header(gap)
        {
            let guess = gap.saturating_add(broken.frame_bytes());
            let window = if self.window.holds(guess) { &mut self.window } else { &mut self.probe };
            if let Ok(header) = window.header(guess)
                && header.ordinal == next
                && self.can_stand(guess, &header, gap, ordinal)
                && self.verify(guess, &header).is_ok()
            {
                return Some((guess, header));
            }
        }
        let mut position = gap.checked_add(frame::ALIGNMENT)?;
        // A header must start before `zeros_from`. But it may extend past `zeros_from`, because a
        // valid header can end with zeros.
        while position < self.zeros_from && position.checked_add(HEADER_BYTES)? <= self.extent.end {
            let bytes = self.window.bytes_from(position)?;
            // Skip zeros. The first 8 bytes of a frame are never all zeros, because they include
            // the non-zero `kind` field.
            let zeros = leading_zero_words(bytes);
            if zeros > 0 {
                let all = zeros * 8 == bytes.len();
                position = position.checked_add(zeros as u64 * frame::ALIGNMENT)?;
                if all {
                    position = self.window.skip_hole(position);
                }
                continue;
            }
            if let Ok(header) = self.window.header(position)
                && self.can_stand(position, &header, gap, ordinal)
                && self.verify(position, &header).is_ok()
            {
                return Some((position, header));
            }
            position = position.checked_add(frame::ALIGNMENT)?;
        }
        None
    }

    /// Whether `header` is plausible for the first frame after a gap. For example, the gap must be
    /// large enough for all missing records. The gap covers the byte range `gap..position`.
    /// `ordinal` identifies the first missing record.
    fn can_stand(&self, position: u64, header: &Header, gap: u64, ordinal: u32) -> bool {
        let most_lost = position.saturating_sub(gap) / HEADER_BYTES;
        header.ordinal.checked_sub(ordinal).is_some_and(|lost| u64::from(lost) <= most_lost)
            && self.extent.ordinal_end.is_none_or(|end| header.ordinal < end)
            && self.plausible(header)
    }

    /// Verifies the checksum of the frame at `position`. The caller must already have checked that
    /// the frame ends within the file.
    #[inline]
    fn verify(&mut self, position: u64, header: &Header) -> Result<(), Defect> {
        if self.prefixes.is_some() {
            return self.verify_by_prefixes(position, header);
        }
        self.hashed_bytes += header.frame_bytes();
        let window = if self.window.holds(position) { &mut self.window } else { &mut self.probe };
        window.verify(position, header, self.extent.seed).inspect_err(|_| self.charge(header))
    }

    /// Subtracts the size of an invalid frame from `credit`. When `credit` reaches 0, the scanner
    /// switches to `verify_by_prefixes`.
    #[cold]
    fn charge(&mut self, header: &Header) {
        self.credit = self.credit.saturating_sub(header.frame_bytes());
        if self.credit == 0 {
            self.prefixes = Prefixes::build(&mut self.probe, 0..self.extent.end);
            self.hashed_bytes += self.extent.end;
        }
    }

    /// Verifies a frame by using the precomputed checksums in `self.prefixes`. The cost does not
    /// depend on the frame's length.
    fn verify_by_prefixes(&mut self, position: u64, header: &Header) -> Result<(), Defect> {
        let start = position.saturating_add(HEADER_BYTES);
        let end = start.saturating_add(u64::from(header.length));
        let checked = (|| {
            let prefixes = self.prefixes.as_ref()?;
            let payload = prefixes.between(&mut self.window, &mut self.probe, start, header.length)?;
            self.hashed_bytes += prefixes.cost(start, end) + HEADER_BYTES;
            let payload = PayloadChecksum::from_value(payload);
            let window = if self.window.holds(position) { &mut self.window } else { &mut self.probe };
            Some(frame::verifies(&window.header_bytes(position)?, payload, self.extent.seed))
        })();
        match checked {
            Some(true) => Ok(()),
            Some(false) => Err(Defect::Checksum),
            None => Err(Defect::LengthBeyondEnd),
        }
    }

    /// Returns the smallest range that contains all non-zero bytes. The search starts at `from`.
    fn nonzero(&mut self, from: u64) -> Option<Range<u64>> {
        let mut found: Option<Range<u64>> = None;
        let mut position = from;
        while position < self.extent.end {
            let bytes = self.window.bytes_from(position)?;
            let length = bytes.len() as u64;
            let zeros = leading_zero_words(bytes) * 8 == bytes.len();
            if !zeros
                && let Some(first) = bytes.iter().position(|byte| *byte != 0)
                && let Some(last) = bytes.iter().rposition(|byte| *byte != 0)
            {
                let start = found.as_ref().map_or(position + first as u64, |range| range.start);
                found = Some(start..position + last as u64 + 1);
            }
            // If one read returns only zeros, the next read probably returns zeros too.
            self.window.expects_zeros = zeros;
            position += length;
            if zeros {
                position = self.window.skip_hole(position);
            }
        }
        self.window.expects_zeros = false;
        found
    }
}

fn note_watermark(best: &mut Option<Watermark>, frame: Frame) {
    let nothing = if mutant::on(Mutant::NoLagTakenAsProof) { Some(0) } else { None };
    let Some(lag) = frame.header.lag.records().or(nothing) else { return };
    let relative = i64::from(frame.header.ordinal) - i64::from(lag);
    if best.is_none_or(|best| relative > best.relative) {
        *best = Some(Watermark { relative, position: frame.position });
    }
}

pub(crate) fn leading_zero_words(bytes: &[u8]) -> usize {
    bytes.as_chunks::<8>().0.iter().take_while(|word| **word == [0; 8]).count()
}

/// Returns the position after the last record in `ordinals`. The frame of the record
/// `ordinals.start` must be at `position`. This function reads only headers. A scan must already
/// have verified the frames.
pub fn locate(source: &(impl Source + ?Sized), position: u64, ordinals: Range<u32>) -> Option<u64> {
    let mut window = Window::new(source, source.length(), WINDOW_BYTES, Ahead::Yes);
    let (mut position, mut next, mut after) = (position, ordinals.start, position);
    while next < ordinals.end {
        let header = window.header(position).ok().filter(|header| header.ordinal == next)?;
        position = position.checked_add(header.frame_bytes())?;
        if header.kind.is_record() {
            next = next.checked_add(1)?;
            after = position;
        }
    }
    Some(after)
}
