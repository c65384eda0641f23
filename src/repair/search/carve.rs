//! Finds records in raw bytes, for example in a disk image, in concatenated stores, or in a store
//! without its head.
//!
//! A frame's checksum depends on an unknown seed. CRC-32 is reversible, so the search can compute
//! the seed from each candidate frame. Two adjacent candidates count as real frames if they have
//! consecutive ordinals and the same seed. Random bytes pass this test with a probability of 1 in
//! 2^64. A candidate without a neighbour counts only if a nearby frame or head sector has the same
//! seed (see [`LONE_REACH`]).
//!
//! The search tests every eighth byte position, and returns one [`CarvedRun`] for each fragment of
//! a store. The search cannot find a frame that is split between two fragments. It does not search
//! inside the payload of an intact frame. A payload can contain false matches, for example if a
//! user appended a store file as a record.
//!
//! The search uses bounded time and memory, even on malicious input. It hashes at most
//! [`MOST_HASHED`] bytes per input byte, and stops after [`MOST_FOUND`] results.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;

use super::candidates::skippable;
use super::neighbours::{Expected, Neighbours};
use crate::format::frame::{self, HEADER_BYTES, Header, Kind, PayloadChecksum, Seed};
use crate::format::scan::prefix::Prefixes;
use crate::format::scan::window::{Ahead, Window};
use crate::format::scan::{MOST_PREFIXES, PROBE_BYTES, Run, Source, WINDOW_BYTES, leading_zero_words, lone};
use crate::manifest::OffsetRanges;
use crate::segment::store::{self, FIRST_FRAME, Head};

/// The search stops after this many results of one kind. The kinds are frame sequences, heads, base
/// sectors, and manifests.
pub const MOST_FOUND: usize = 1 << 17;
/// A frame is isolated if it has no intact neighbour. The search accepts an isolated frame only if
/// a nearby frame or store head has the same seed. `LONE_REACH` is the maximum distance, in bytes.
pub const LONE_REACH: u64 = 64 << 20;
/// For each input byte, the search hashes at most this many bytes, even if the input is malicious.
pub const MOST_HASHED: u64 = 160;

/// The size of a block of input. Each block gets its own hashing budget.
const BLOCK_BYTES: u64 = 64 << 20;
/// Enough bytes for the largest possible frame and the header of the next frame.
const FRAME_REACH: u64 = (1 << 28) + 64;
/// The maximum number of segments that the search tracks at a time. For each one, the search
/// remembers which frame should come next.
const MOST_ACTIVE: usize = 16;
/// A store of 1 GiB can contain at most this many records. For a larger input file, `carve` raises
/// the limit to match the file size.
const LIKELY_ORDINALS: u64 = 1 << 26;
const SECTOR: usize = 512;
/// One random read takes about as long as hashing this many bytes.
const READ_COST: u64 = 16 << 10;

/// The head sector of a store.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct FoundHead {
    /// The position of the first byte of the sector.
    pub position: u64,
    /// The content of the sector.
    pub head: Head,
}

/// A sector that looks like a base sector. If the search also finds frames with the same seed, the
/// sector is accepted as a real base sector.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct FoundBase {
    /// The position of the sector.
    pub position: u64,
    /// The seed, computed from the sector's checksum.
    pub seed: Seed,
    /// The offset of the first record in the store.
    pub base: u64,
    /// The log's epoch at the time when the store got its first record. `u64::MAX` stands for the
    /// log's first epoch, in a sector that has no epoch.
    pub epoch: u64,
}

/// Frames that have the same seed and follow each other without a gap.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CarvedRun {
    /// The checksum seed that the frames share.
    pub seed: Seed,
    /// The ordinals and positions of the frames. [`Run::broken`] is always `None`.
    pub run: Run,
    /// The frames prove that all records below this watermark were durable. The watermark is
    /// relative to the segment's first offset.
    pub watermark: Option<i64>,
    /// Whether this is one frame whose ordinal no neighbour confirms. It may be of another segment.
    pub is_lone: bool,
}

/// The results of a search.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Carved {
    /// The head sectors of stores, sorted by position.
    pub heads: Vec<FoundHead>,
    /// Base sectors, sorted by position.
    pub bases: Vec<FoundBase>,
    /// The position and the log uuid of each manifest.
    pub manifests: Vec<(u64, [u8; 16])>,
    /// Sequences of consecutive frames, mostly sorted by position.
    pub runs: Vec<CarvedRun>,
    /// Ranges that the disk could not read.
    pub unreadable: Vec<Range<u64>>,
    /// The position where the search reached [`MOST_FOUND`] and stopped. `None` if the search did
    /// not stop early.
    pub stopped_at: Option<u64>,
    /// The number of hashed bytes.
    pub hashed_bytes: u64,
}

/// The records to search for, keyed by their segment's seed. Normally, the search accepts a frame
/// only near other data of the same store. This restriction does not apply to the wanted records.
#[derive(Debug, Clone, Default)]
pub struct Wanted {
    ordinals: BTreeMap<u32, OffsetRanges>,
    /// The range from the lowest to the highest ordinal in `ordinals`.
    all: Range<u32>,
    /// The highest `start` of all ranges in `ordinals`.
    highest_start: u32,
}

impl Wanted {
    /// Marks the records with these `ordinals` as wanted. `seed` identifies their segment.
    pub fn add(&mut self, seed: Seed, ordinals: Range<u32>) {
        if ordinals.is_empty() {
            return;
        }
        self.all = match self.all.is_empty() {
            true => ordinals.clone(),
            false => self.all.start.min(ordinals.start)..self.all.end.max(ordinals.end),
        };
        self.highest_start = self.highest_start.max(ordinals.start);
        self.ordinals.entry(seed.value()).or_default().insert(ordinals.start.into()..ordinals.end.into());
    }

    /// Whether the list of wanted records is empty.
    pub fn is_empty(&self) -> bool {
        self.ordinals.is_empty()
    }

    fn has(&self, seed: Seed, ordinal: u32) -> bool {
        let ranges = self.ordinals.get(&seed.value());
        ranges.is_some_and(|ranges| ranges.contains(ordinal.into()))
    }
}

/// Searches `source` for frames, within the given byte range. Tries every position
/// `range.start + 8 * n`.
pub fn carve(source: &(impl Source + ?Sized), range: Range<u64>) -> Carved {
    let most_ordinals = LIKELY_ORDINALS.max(source.length() / HEADER_BYTES);
    let mut carved = search(source, range, &Wanted::default(), frame::ALIGNMENT, most_ordinals);
    let neighbours = neighbours_in(&carved);
    carved.runs.retain(|found| !neighbours.claim(found.seed, &found.run));
    carved
}

/// Returns the records that the heads and frames of `carved` expect beside themselves.
///
/// A frame with a damaged ordinal and a lone frame beside it each make the other look damaged. A third
/// frame that nothing puts in doubt can settle that.
pub(super) fn neighbours_in(carved: &Carved) -> Neighbours {
    let of_all = neighbours_of(carved, &Neighbours::default());
    let of_undoubted = neighbours_of(carved, &of_all);
    neighbours_of(carved, &of_undoubted)
}

/// Like [`neighbours_in`], but without the expectations of the frames that `doubts` claims.
fn neighbours_of(carved: &Carved, doubts: &Neighbours) -> Neighbours {
    let mut neighbours = Neighbours::default();
    for found in &carved.heads {
        let seed = Seed::of_segment(&found.head.uuid, found.head.id);
        neighbours.expect_from(found.position.saturating_add(FIRST_FRAME), Expected { seed, ordinal: 0 });
    }
    for CarvedRun { seed, run, .. } in carved.runs.iter().filter(|it| !doubts.claim(it.seed, &it.run)) {
        neighbours.expect_from(run.positions.end, Expected { seed: *seed, ordinal: run.ordinals.end });
        if let Some(ordinal) = run.ordinals.start.checked_sub(1) {
            neighbours.expect_until(run.positions.start, Expected { seed: *seed, ordinal });
        }
    }
    neighbours
}

/// Like [`carve`], but tries every byte position. Finds the records in `wanted` even if no other
/// frame is nearby. Hostile input can make this search eight times slower than [`carve`].
///
/// Unlike [`carve`], it also returns a lone frame that a damaged ordinal has made valid for another
/// segment, because the frames that reveal this can lie outside `range`.
pub fn carve_for(source: &(impl Source + ?Sized), range: Range<u64>, wanted: &Wanted) -> Carved {
    search(source, range, wanted, 1, LIKELY_ORDINALS + u64::from(wanted.highest_start))
}

fn search(
    source: &(impl Source + ?Sized),
    range: Range<u64>,
    wanted: &Wanted,
    step: u64,
    most_ordinals: u64,
) -> Carved {
    let end = range.end.min(source.length());
    let mut carver = Carver {
        window: Window::new(source, end, WINDOW_BYTES, Ahead::Yes),
        probe: Window::new(source, end, PROBE_BYTES, Ahead::No),
        start: range.start,
        end,
        step,
        guessed: 0,
        most_ordinals: most_ordinals.min(u64::from(u32::MAX)),
        active: VecDeque::new(),
        looked_to: range.start,
        credit: 0,
        block_end: range.start,
        prefixes: None,
        wanted,
        found: Carved::default(),
    };
    carver.run();
    carver.found.unreadable = std::mem::take(&mut carver.window.unreadable);
    note_lone_frames(source, range.start, &mut carver.found);
    carver.found
}

/// `start` is the position at which the search began.
fn note_lone_frames(source: &(impl Source + ?Sized), start: u64, carved: &mut Carved) {
    let Carved { runs, bases, .. } = carved;
    let mut surroundings = lone::Surroundings::new(source, start);
    for CarvedRun { seed, run, is_lone, .. } in runs {
        let base = bases.binary_search_by_key(&run.positions.start, |base| base.position + SECTOR as u64);
        let base = base.ok().and_then(|number| bases.get(number));
        let begins_store = run.ordinals.start == 0 && base.is_some_and(|base| base.seed == *seed);
        *is_lone = surroundings.is_lone(run) && !begins_store;
    }
}

/// Describes the next expected frame of a segment: its seed, its ordinal, and its earliest
/// position.
#[derive(Debug, Clone, Copy)]
struct Active {
    seed: Seed,
    next: u32,
    position: u64,
}

struct Carver<'a, S: Source + ?Sized> {
    /// The window for sequential reads. This window only moves forward.
    window: Window<'a, S>,
    /// A second window for random reads, so that `window` stays in place.
    probe: Window<'a, S>,
    start: u64,
    end: u64,
    /// The distance between two positions that the search tries.
    step: u64,
    /// The work spent on unlikely candidates, in hashed bytes. A random read counts as `READ_COST`
    /// bytes. `may_guess` limits this number.
    guessed: u64,
    most_ordinals: u64,
    active: VecDeque<Active>,
    /// All bytes before this position were already searched.
    looked_to: u64,
    /// The remaining hashing budget for this block, in bytes. Only invalid frames consume the
    /// budget. When the budget reaches 0, the search switches to precomputed prefix checksums.
    credit: u64,
    block_end: u64,
    prefixes: Option<Prefixes>,
    wanted: &'a Wanted,
    found: Carved,
}

impl<S: Source + ?Sized> Carver<'_, S> {
    fn run(&mut self) {
        let mut position = self.start;
        while position.checked_add(HEADER_BYTES).is_some_and(|end| end <= self.end) {
            if position >= self.block_end {
                self.block_end = position.saturating_add(BLOCK_BYTES);
                self.credit = BLOCK_BYTES.min(self.end - position);
                self.prefixes = None;
            }
            // Make sure that `window` contains the whole header at `position`.
            self.window.header_bytes(position);
            let Some(bytes) = self.window.bytes_from(position) else { break };
            let limit = u8::try_from(self.most_ordinals.div_ceil(1 << 24)).unwrap_or(u8::MAX);
            let skipped = skippable(bytes, limit) as u64;
            if skipped > 0 {
                let is_hole = bytes.len() == WINDOW_BYTES && leading_zero_words(bytes) == WINDOW_BYTES / 8;
                // Do not skip the last `HEADER_BYTES` of the hole, because those zeros could be the
                // start of a header.
                let data = if is_hole { self.window.skip_hole(position) - position } else { 0 };
                position += skipped.max(data.saturating_sub(HEADER_BYTES)).next_multiple_of(self.step);
                continue;
            }
            if self.is_full() {
                self.found.stopped_at = Some(position);
                break;
            }
            position = self.look(position);
        }
    }

    fn is_full(&self) -> bool {
        let found = &self.found;
        [found.heads.len(), found.bases.len(), found.manifests.len(), found.runs.len()]
            .iter()
            .any(|count| *count >= MOST_FOUND)
    }

    /// Searches one position. Returns the next position to search.
    fn look(&mut self, position: u64) -> u64 {
        let next = position + self.step;
        let Some(bytes) = self.window.header_bytes(position) else { return next };
        if bytes.starts_with(b"STON") && self.look_for_sector(position) {
            return position + SECTOR as u64;
        }
        let Some(header) = frame::decode_header(&bytes) else { return next };
        let after = position.saturating_add(header.frame_bytes());
        if !header.kind.is_record() || after > self.end || !self.is_likely(&header) {
            return next;
        }
        match self.prove(position, &bytes, &header, after) {
            Some(seed) => self.follow(position, header.ordinal, seed),
            None => next,
        }
    }

    /// Checks `position` for a head, a base sector, or the start of a MANIFEST. Adds any match to
    /// the results. Returns `true` if the sector is a head. The caller then skips the sector.
    fn look_for_sector(&mut self, position: u64) -> bool {
        let length = (SECTOR as u64).min(self.end - position);
        let Some(sector) = self.window.bytes(position, usize::try_from(length).unwrap_or(SECTOR)) else {
            return false;
        };
        if let Some(head) = Head::parse(sector) {
            let seed = Seed::of_segment(&head.uuid, head.id);
            self.found.heads.push(FoundHead { position, head });
            self.expect(Active { seed, next: 0, position: position.saturating_add(FIRST_FRAME) });
            return true;
        }
        if let Some((base, seed)) = store::parse_base_unseeded(sector) {
            self.found.bases.push(FoundBase { position, seed, base: base.offset, epoch: base.epoch });
        } else if sector.starts_with(b"STONEMAN")
            && let Some(uuid) = sector.get(16..).and_then(|rest| rest.first_chunk::<16>())
        {
            self.found.manifests.push((position, *uuid));
        }
        false
    }

    /// Whether the header's ordinal and lag are plausible: both must be below `most_ordinals`. Most
    /// random bytes fail this check.
    fn is_likely(&self, header: &Header) -> bool {
        u64::from(header.ordinal) < self.most_ordinals
            && header.lag.records().is_none_or(|lag| u64::from(lag) < self.most_ordinals)
    }

    /// Returns the seed of a candidate frame, or `None` if nothing confirms the seed. To confirm
    /// the seed, this function looks for it in the next frame, `self.active`, and `self.wanted`.
    fn prove(
        &mut self,
        position: u64,
        bytes: &[u8; frame::HEADER_LENGTH],
        header: &Header,
        after: u64,
    ) -> Option<Seed> {
        self.active.retain(|active| active.position.saturating_add(LONE_REACH) > position);
        let is_aligned = |start: u64| position.abs_diff(start).is_multiple_of(frame::ALIGNMENT);
        let expected =
            self.active.iter().any(|it| is_aligned(it.position) && it.may_have(header.ordinal, position));
        // A header is suspicious if two fields are huge: `length`, and either `ordinal` or `lag`.
        // Huge values are typical of random bytes.
        let is_odd = header.length.min(header.ordinal.max(header.lag.records().unwrap_or(0))) >= 1 << 20;
        // In a byte-by-byte search, a length of 16 MiB or more is suspicious. In a binary file, a
        // misaligned read of a small integer often gives a huge length.
        let longest = if self.step == 1 { 1 << 24 } else { u32::MAX };
        let is_likely = expected || (is_aligned(self.start) && !is_odd && header.length < longest);
        if !is_likely && !self.window.holds(after) && !self.may_guess(position, READ_COST) {
            return None;
        }
        let window = if self.window.holds(after) { &mut self.window } else { &mut self.probe };
        let neighbour =
            window.header(after).ok().filter(|next| Some(next.ordinal) == header.ordinal.checked_add(1));
        let is_guess = !(expected || (is_likely && neighbour.is_some_and(|next| next.length < longest)));
        let hashed = header.frame_bytes() + neighbour.map_or(0, |next| next.frame_bytes());
        let is_useful = neighbour.is_some() || (!is_odd && self.wanted.all.contains(&header.ordinal));
        if is_guess && !(is_useful && self.may_guess(position, hashed)) {
            return None;
        }
        let seed = Seed::of_frame(bytes, self.payload(position, header)?);
        if self.wanted.has(seed, header.ordinal)
            || self
                .active
                .iter()
                .any(|active| active.seed == seed && active.may_have(header.ordinal, position))
        {
            return Some(seed);
        }
        if let Some(next) = neighbour {
            let window = if self.window.holds(after) { &mut self.window } else { &mut self.probe };
            let bytes = window.header_bytes(after)?;
            if Seed::of_frame(&bytes, self.payload(after, &next)?) == seed {
                return Some(seed);
            }
        }
        if !is_guess {
            self.charge(position, hashed);
        }
        None
    }

    /// Whether the search has enough budget to check an unlikely candidate. The search needs a
    /// budget, because binary files contain millions of false candidates. The budget grows with the
    /// number of bytes searched.
    fn may_guess(&mut self, position: u64, cost: u64) -> bool {
        const FREE: u64 = 512;
        let advance = (self.end - self.start).saturating_mul(64).min(FRAME_REACH);
        let left = ((position - self.start) / 8).saturating_add(advance).saturating_sub(self.guessed);
        // Give one candidate at most a quarter of the remaining budget. Otherwise, a single long
        // candidate could use up the whole budget.
        let is_allowed = cost <= left / 4;
        self.guessed += if is_allowed { cost } else { 0 };
        is_allowed || cost <= FREE
    }

    /// Returns the payload checksum of the frame at `position`. The frame must not extend past the
    /// end of the input.
    fn payload(&mut self, position: u64, header: &Header) -> Option<PayloadChecksum> {
        let start = position.checked_add(HEADER_BYTES)?;
        let length = u64::from(header.length);
        if let Some(prefixes) = &self.prefixes
            && let Some(checksum) = prefixes.between(&mut self.window, &mut self.probe, start, header.length)
        {
            self.found.hashed_bytes += prefixes.cost(start, start + length);
            return Some(PayloadChecksum::from_value(checksum));
        }
        self.found.hashed_bytes += length;
        let window = if self.window.holds_all(start, length) { &mut self.window } else { &mut self.probe };
        window.checksum(start, length)
    }

    /// Subtracts `bytes` from the hashing budget, `credit`. Call this function when a candidate is
    /// not a real frame.
    fn charge(&mut self, position: u64, bytes: u64) {
        self.credit = self.credit.saturating_sub(bytes);
        if self.credit == 0 && self.prefixes.is_none() {
            // A frame that starts in this block can end in a later block.
            let end = self.block_end.saturating_add(2 * FRAME_REACH).min(self.end);
            self.found.hashed_bytes += end - position;
            self.prefixes = Prefixes::build(&mut self.probe, position..end);
        }
    }

    /// Reads consecutive frames with `seed`, and returns the position after them. Call this
    /// function only after `prove` has accepted the frame at `position`.
    fn follow(&mut self, position: u64, ordinal: u32, seed: Seed) -> u64 {
        let is_new = !self.active.iter().any(|active| active.seed == seed);
        // If the segment is in `wanted`, skip `look_back`. `look_back` finds frames that were
        // skipped while their seed was unknown. The seeds in `wanted` were always known.
        if is_new && ordinal > 0 && !self.wanted.ordinals.contains_key(&seed.value()) {
            self.look_back(position, ordinal, seed);
        }
        let found = self.walk(position, ordinal, seed, self.end);
        let (end, next) = (found.run.positions.end.max(position + frame::ALIGNMENT), found.run.ordinals.end);
        self.found.runs.push(found);
        self.expect(Active { seed, next, position: end });
        self.looked_to = end;
        end
    }

    fn expect(&mut self, active: Active) {
        self.active.retain(|other| other.seed != active.seed);
        self.active.truncate(MOST_ACTIVE - 1);
        self.active.push_front(active);
    }

    /// Reads frames up to the position `end`. Stops early at a frame with another seed or a
    /// non-consecutive ordinal.
    fn walk(&mut self, start: u64, ordinal: u32, seed: Seed, end: u64) -> CarvedRun {
        let mut run = Run {
            ordinals: ordinal..ordinal,
            positions: start..start,
            first_batch_end: None,
            whole_ordinal: ordinal,
            whole_position: start,
            broken: None,
        };
        let mut watermark: Option<i64> = None;
        loop {
            let position = run.positions.end;
            let Some(header) = self.next_frame(position, run.ordinals.end, seed, end) else { break };
            let after = position.saturating_add(header.frame_bytes());
            if let Some(lag) = header.lag.records() {
                watermark = watermark.max(Some(i64::from(header.ordinal) - i64::from(lag)));
            }
            run.positions.end = after;
            if header.kind.is_record() {
                let Some(next) = run.ordinals.end.checked_add(1) else { break };
                run.ordinals.end = next;
            }
            if header.kind == Kind::Record {
                run.first_batch_end.get_or_insert(header.ordinal);
                (run.whole_ordinal, run.whole_position) = (run.ordinals.end, after);
            }
        }
        CarvedRun { seed, run, watermark, is_lone: false }
    }

    /// Returns the header at `position` if the frame is valid, has the given `ordinal`, and does
    /// not extend past `end`.
    fn next_frame(&mut self, position: u64, ordinal: u32, seed: Seed, end: u64) -> Option<Header> {
        let fits = |header: &Header| header.ordinal == ordinal && header.positions(position).end <= end;
        let (bytes, header, payload) = match self.window.held_frame(position) {
            // Most frames are short and already in memory.
            Some((bytes, header, payload)) if fits(&header) && payload.len() <= SECTOR => {
                self.found.hashed_bytes += payload.len() as u64;
                (*bytes, header, PayloadChecksum::of(payload))
            }
            _ => {
                let header = self.window.header(position).ok().filter(fits)?;
                (self.window.header_bytes(position)?, header, self.payload_ahead(position, &header)?)
            }
        };
        if !frame::verifies(&bytes, payload, seed) {
            self.charge(position, header.frame_bytes());
            return None;
        }
        Some(header)
    }

    /// Like [`Carver::payload`], but also moves `window` forward to the frame.
    fn payload_ahead(&mut self, position: u64, header: &Header) -> Option<PayloadChecksum> {
        let whole = header.frame_bytes();
        if self.prefixes.is_none() && whole <= WINDOW_BYTES as u64 {
            self.window.bytes(position, usize::try_from(whole).ok()?)?;
        }
        self.payload(position, header)
    }

    /// Rescans the bytes before position `first`, to find isolated frames. The forward search
    /// skipped them, because `seed` was not confirmed yet.
    fn look_back(&mut self, first: u64, ordinal: u32, seed: Seed) {
        let mut position = self.looked_to.max(first.saturating_sub(LONE_REACH));
        position += (first - position) % frame::ALIGNMENT;
        let mut next = 0;
        while position.checked_add(HEADER_BYTES).is_some_and(|end| end <= first) {
            let length = (PROBE_BYTES as u64).min(first - position);
            if !self.probe.holds(position) {
                // `probe` does not read ahead, so request a whole chunk.
                let Ok(length) = usize::try_from(length) else { return };
                if self.probe.bytes(position, length).is_none() {
                    return;
                }
            }
            let Ok(header) = self.probe.header(position) else {
                position += frame::ALIGNMENT;
                continue;
            };
            let after = position.saturating_add(header.frame_bytes());
            let fits = header.kind.is_record()
                && after <= first
                && header.ordinal >= next
                && header.ordinal < ordinal
                && u64::from(ordinal - header.ordinal) <= (first - position) / HEADER_BYTES;
            let bytes = if fits { self.probe.header_bytes(position) } else { None };
            let payload = bytes.and_then(|bytes| Some((bytes, self.payload(position, &header)?)));
            match payload {
                Some((bytes, payload)) if Seed::of_frame(&bytes, payload) == seed => {
                    let found = self.walk(position, header.ordinal, seed, first);
                    next = found.run.ordinals.end;
                    position = found.run.positions.end.max(position + frame::ALIGNMENT);
                    self.found.runs.push(found);
                }
                Some(_) => {
                    self.charge(position, header.frame_bytes());
                    position += frame::ALIGNMENT;
                }
                None => position += frame::ALIGNMENT,
            }
        }
    }
}

impl Active {
    /// Whether the record with this `ordinal` could start at `position`. The records
    /// `self.next..ordinal` must fit between `self.position` and `position`. Each record needs at
    /// least 16 bytes.
    fn may_have(&self, ordinal: u32, position: u64) -> bool {
        let room = position.checked_sub(self.position).map(|bytes| bytes / HEADER_BYTES);
        match (ordinal.checked_sub(self.next), room) {
            (Some(missed), Some(room)) => u64::from(missed) <= room && room <= LONE_REACH / HEADER_BYTES,
            _ => false,
        }
    }
}

// Checking one position takes four prefix lookups. To stay within `MOST_HASHED`, each lookup must
// hash fewer than 256 bytes. So the prefix checksums must be at most 256 bytes apart.
const _: () = assert!((BLOCK_BYTES + 2 * FRAME_REACH).div_ceil(MOST_PREFIXES).next_power_of_two() <= 256);
