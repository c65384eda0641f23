//! The index of a segment. For each record, the index contains the position of its frame in the
//! store.
//!
//! [`MemoryIndex`] is the index in memory. [`encode`] and [`IndexHeader`] handle the format of the
//! index file. This module does no I/O. An index entry can be wrong. So the reader checks the
//! ordinal in each frame, and rebuilds the index on a mismatch.
//!
//! A *unit* is a position divided by 8. Every position is a multiple of 8 and is less than 2^35. So
//! the index can store each position as a unit in a `u32`. Unit 0 means "no intact frame". No real
//! frame has unit 0, because a store begins with its head sector.
//!
//! All entries in one index have the same size, so a lookup can compute where an entry is. A lookup
//! needs at most two reads. In most logs, an entry takes at most two bytes.
//!
//! All numbers in the file are little-endian. The file has a header of 64 bytes, and then the body.
//!
//! ```text
//!  0  [u8; 8]  magic "STONEIDX"
//!  8  u32      version: 1
//! 12  u32      form: 1 fixed, 2 blocked, 3 wide
//! 16  u64      segment id
//! 24  u32      the segment's seed (CRC of log uuid and segment id)
//! 28  u32      count of records
//! 32  u64      length of the store, bytes
//! 40  u32      first:  unit of record 0       (form 1, else 0)
//! 44  u32      stride: units between records  (form 1, else 0)
//! 48  u32      CRC-32 of the body
//! 52  [u8; 8]  zeros
//! 60  u32      CRC-32 of the 60 bytes before
//! 64  body     fixed:   empty; record n is at unit first + n * stride
//!              blocked: a u32 base for each block of 64 records, then a u16 for each record
//!                       (its unit minus its base), then zeros up to a multiple of 8
//!              wide:    a u32 unit for each record; only this form can say "no intact frame"
//! ```

mod memory;

use std::fmt;

use crate::support::mutant::{self, Mutant};

pub(crate) use memory::MemoryIndex;

/// The length of an index file's header, in bytes.
pub(crate) const INDEX_HEADER_BYTES: usize = 64;

/// If a record has no intact frame, the index contains this value instead of a position.
pub(crate) const NO_FRAME: u64 = 0;

const MAGIC: [u8; 8] = *b"STONEIDX";
const VERSION: u32 = 1;
const UNIT_BYTES: u64 = 8;
const BLOCK_RECORDS: u32 = 64;

/// Converts a position to a unit (position divided by 8). Returns `None` if the position is
/// unaligned or too large (2^35 or more).
#[inline]
pub(super) fn unit_of(position: u64) -> Option<u32> {
    if position.is_multiple_of(UNIT_BYTES) { u32::try_from(position / UNIT_BYTES).ok() } else { None }
}

/// The inverse of [`unit_of`]. Returns `None` for a record without an intact frame.
#[inline]
pub(super) fn position_of(unit: u32) -> Option<u64> {
    (unit != 0).then_some(u64::from(unit) * UNIT_BYTES)
}

/// The segment to which an index belongs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct IndexIdentity {
    pub(crate) segment_id: u64,
    /// The segment's seed: the CRC of the log's uuid and the segment's id.
    pub(crate) seed: u32,
}

/// The reason why an index file is unusable. The log rebuilds an unusable index from the store.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum IndexDefect {
    /// The file is shorter than a header.
    Short,
    /// The file is not an index.
    Magic,
    /// The header's checksum does not match.
    HeaderCrc,
    /// The index has an unsupported format version.
    Version(u32),
    /// The header's `form` field names an unknown encoding.
    Form(u32),
    /// The header's fields contradict each other.
    Contradiction,
    /// The index belongs to another segment.
    Segment {
        /// The id of the expected segment.
        expected: u64,
        /// The segment id in the header.
        found: u64,
    },
    /// The index belongs to another log.
    Seed {
        /// The segment's seed.
        expected: u32,
        /// The seed in the header.
        found: u32,
    },
    /// The index and the segment have different record counts.
    Count {
        /// The number of records in the segment.
        expected: u32,
        /// The record count in the index header.
        found: u32,
    },
    /// The store's length differs from the value in the index header.
    StoreLength {
        /// The store's length in bytes.
        expected: u64,
        /// The length in the header.
        found: u64,
    },
    /// The body does not have the length that the header specifies.
    BodyLength {
        /// The length of the body according to the header, in bytes.
        expected: u64,
        /// The actual length in bytes.
        found: u64,
    },
    /// The body's checksum does not match.
    BodyCrc,
}

impl fmt::Display for IndexDefect {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            IndexDefect::Short => f.write_str("the index is shorter than its header"),
            IndexDefect::Magic => f.write_str("the file is not an index"),
            IndexDefect::HeaderCrc => f.write_str("the checksum of the index header does not match"),
            IndexDefect::Version(version) => {
                write!(f, "the index has version {version}, which this program does not know")
            }
            IndexDefect::Form(form) => {
                write!(f, "the index has encoding {form}, which this program does not know")
            }
            IndexDefect::Contradiction => f.write_str("the values in the index header do not fit together"),
            IndexDefect::Segment { expected, found } => {
                write!(f, "the index belongs to segment {found}, not {expected}")
            }
            IndexDefect::Seed { expected, found } => {
                write!(f, "the index belongs to another log (seed {found:08x}, not {expected:08x})")
            }
            IndexDefect::Count { expected, found } => {
                write!(f, "the index has {found} records, but the segment has {expected}")
            }
            IndexDefect::StoreLength { expected, found } => {
                write!(f, "the index belongs to a store of {found} bytes, not {expected}")
            }
            IndexDefect::BodyLength { expected, found } => {
                write!(f, "the index body has {found} bytes instead of {expected}")
            }
            IndexDefect::BodyCrc => f.write_str("the index entries have a wrong checksum"),
        }
    }
}

impl std::error::Error for IndexDefect {}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Form {
    Fixed,
    Blocked,
    Wide,
}

impl Form {
    fn number(self) -> u32 {
        match self {
            Self::Fixed => 1,
            Self::Blocked => 2,
            Self::Wide => 3,
        }
    }

    fn from_number(number: u32) -> Result<Self, IndexDefect> {
        match number {
            1 => Ok(Self::Fixed),
            2 => Ok(Self::Blocked),
            3 => Ok(Self::Wide),
            _ => Err(IndexDefect::Form(number)),
        }
    }

    /// The length of the body in bytes. This computation cannot overflow.
    fn body_bytes(self, count: u32) -> u64 {
        match self {
            Self::Fixed => 0,
            Self::Blocked => (bases_bytes(count) + 2 * u64::from(count)).next_multiple_of(8),
            Self::Wide => 4 * u64::from(count),
        }
    }
}

/// Returns the size in bytes of the base table in `Form::Blocked`. The table has one `u32` for each
/// block of 64 records.
#[inline]
fn bases_bytes(count: u32) -> u64 {
    4 * u64::from(count.div_ceil(BLOCK_RECORDS))
}

/// Encodes an index file. Chooses the `Form` that gives the smallest file.
///
/// `positions` should yield the positions of all `count` records, in order. Pass [`NO_FRAME`] for a
/// damaged record. Missing or invalid positions are encoded as `NO_FRAME` too.
///
/// To save memory, the function does not collect `positions`. It begins again for each form that it
/// tries.
pub(crate) fn encode(
    identity: &IndexIdentity,
    store_length: u64,
    positions: impl Iterator<Item = u64> + Clone,
    count: u32,
) -> Vec<u8> {
    let units = positions.map(|position| unit_of(position).filter(|_| position < store_length).unwrap_or(0));
    let spacing = even_spacing(units.clone().chain(std::iter::repeat(0)).take(count as usize));
    let (form, mut file) = match spacing {
        Some(_) => (Form::Fixed, blank_file(Form::Fixed, count)),
        None => match blocked_file(units.clone(), count) {
            Some(file) => (Form::Blocked, file),
            None => (Form::Wide, wide_file(units, count)),
        },
    };
    let (first, stride) = spacing.unwrap_or((0, 0));
    let header = IndexHeader {
        form,
        segment_id: identity.segment_id,
        seed: identity.seed,
        count,
        store_length,
        first,
        stride,
        body_crc: crc32fast::hash(file.get(INDEX_HEADER_BYTES..).unwrap_or(&[])),
    };
    for (place, byte) in file.iter_mut().zip(header.to_bytes()) {
        *place = byte;
    }
    file
}

/// Returns the first unit and the stride, if all records have a frame and are evenly spaced.
fn even_spacing(mut units: impl Iterator<Item = u32>) -> Option<(u32, u32)> {
    let Some(first) = units.next() else { return Some((0, 0)) };
    if first == 0 {
        return None;
    }
    let Some(second) = units.next() else { return Some((first, 0)) };
    let stride = second.checked_sub(first).filter(|stride| *stride > 0)?;
    units.try_fold(second, |previous, unit| previous.checked_add(stride).filter(|next| *next == unit))?;
    Some((first, stride))
}

fn blank_file(form: Form, count: u32) -> Vec<u8> {
    vec![0; INDEX_HEADER_BYTES + usize::try_from(form.body_bytes(count)).unwrap_or(0)]
}

/// Returns the file without its header, or `None` if `Form::Blocked` is impossible or not the smallest.
fn blocked_file(mut units: impl Iterator<Item = u32>, count: u32) -> Option<Vec<u8>> {
    const BLOCK: usize = BLOCK_RECORDS as usize;
    // With very few records, the padding makes this form the larger one.
    if Form::Blocked.body_bytes(count) > Form::Wide.body_bytes(count) {
        return None;
    }
    let mut file = blank_file(Form::Blocked, count);
    let body = file.get_mut(INDEX_HEADER_BYTES..)?;
    let (bases, entries) = body.split_at_mut_checked(usize::try_from(bases_bytes(count)).ok()?)?;
    let entries = entries.as_chunks_mut::<2>().0.get_mut(..count as usize)?;
    for (base, entries) in bases.as_chunks_mut::<4>().0.iter_mut().zip(entries.chunks_mut(BLOCK)) {
        let mut block = [0; BLOCK];
        let block = block.get_mut(..entries.len())?;
        block.fill_with(|| units.next().unwrap_or(0));
        let lowest = block.iter().copied().min().filter(|unit| *unit != 0)?;
        *base = lowest.to_le_bytes();
        for (entry, unit) in entries.iter_mut().zip(block) {
            *entry = u16::try_from(*unit - lowest).ok()?.to_le_bytes();
        }
    }
    Some(file)
}

/// Returns the file without its header.
fn wide_file(units: impl Iterator<Item = u32>, count: u32) -> Vec<u8> {
    let mut file = blank_file(Form::Wide, count);
    let body = file.get_mut(INDEX_HEADER_BYTES..).unwrap_or_default();
    for (entry, unit) in body.as_chunks_mut::<4>().0.iter_mut().zip(units) {
        *entry = unit.to_le_bytes();
    }
    file
}

/// Where to find a record's unit (its position divided by 8).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Location {
    /// The value is the record's unit, computed from the index header.
    Unit(u64),
    /// The value is a byte position in the body. The record's unit is stored there as a `u32`.
    Entry(u64),
    /// `base` and `above` are byte positions in the body. To get the unit, read a `u32` at position
    /// `base` and a `u16` at position `above`, and add them.
    Sum { base: u64, above: u64 },
}

/// The header of an index file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct IndexHeader {
    form: Form,
    segment_id: u64,
    seed: u32,
    count: u32,
    store_length: u64,
    first: u32,
    stride: u32,
    body_crc: u32,
}

impl IndexHeader {
    /// Parses the header at the start of `bytes`. Ignores everything after the first
    /// [`INDEX_HEADER_BYTES`] bytes.
    ///
    /// # Errors
    /// Fails if the header is invalid. To check that the index belongs to the segment, use
    /// [`IndexHeader::matches`].
    pub(crate) fn parse(bytes: &[u8]) -> Result<Self, IndexDefect> {
        let bytes = bytes.first_chunk::<INDEX_HEADER_BYTES>().ok_or(IndexDefect::Short)?;
        let mut rest = bytes.as_slice();
        if take::<8>(&mut rest)? != MAGIC {
            return Err(IndexDefect::Magic);
        }
        let version = take_u32(&mut rest)?;
        let form = take_u32(&mut rest)?;
        let segment_id = take_u64(&mut rest)?;
        let seed = take_u32(&mut rest)?;
        let count = take_u32(&mut rest)?;
        let store_length = take_u64(&mut rest)?;
        let first = take_u32(&mut rest)?;
        let stride = take_u32(&mut rest)?;
        let body_crc = take_u32(&mut rest)?;
        let reserved = take_u64(&mut rest)?;
        let covered = bytes.split_last_chunk::<4>().map_or(&[][..], |(covered, _)| covered);
        if take_u32(&mut rest)? != crc32fast::hash(covered) {
            return Err(IndexDefect::HeaderCrc);
        }
        if version != VERSION {
            return Err(IndexDefect::Version(version));
        }
        let form = Form::from_number(form)?;
        let header = Self { form, segment_id, seed, count, store_length, first, stride, body_crc };
        if reserved != 0 || !header.is_consistent() {
            return Err(IndexDefect::Contradiction);
        }
        Ok(header)
    }

    /// Whether the header's fields are consistent with each other.
    fn is_consistent(&self) -> bool {
        match (self.form, self.count.checked_sub(1)) {
            (Form::Fixed, Some(last)) => {
                let last_in_store = self.position_of(self.fixed_unit(last)).is_some();
                self.first != 0 && (self.stride == 0) == (last == 0) && last_in_store
            }
            (Form::Fixed, None) | (Form::Blocked | Form::Wide, _) => self.first == 0 && self.stride == 0,
        }
    }

    fn to_bytes(self) -> Vec<u8> {
        let mut bytes = Vec::with_capacity(INDEX_HEADER_BYTES);
        bytes.extend_from_slice(&MAGIC);
        bytes.extend_from_slice(&VERSION.to_le_bytes());
        bytes.extend_from_slice(&self.form.number().to_le_bytes());
        bytes.extend_from_slice(&self.segment_id.to_le_bytes());
        bytes.extend_from_slice(&self.seed.to_le_bytes());
        bytes.extend_from_slice(&self.count.to_le_bytes());
        bytes.extend_from_slice(&self.store_length.to_le_bytes());
        bytes.extend_from_slice(&self.first.to_le_bytes());
        bytes.extend_from_slice(&self.stride.to_le_bytes());
        bytes.extend_from_slice(&self.body_crc.to_le_bytes());
        bytes.extend_from_slice(&[0; 8]);
        let crc = crc32fast::hash(&bytes);
        bytes.extend_from_slice(&crc.to_le_bytes());
        bytes
    }

    /// Checks that the index belongs to the given segment. The expected values `count` and
    /// `store_length` must come from the MANIFEST.
    ///
    /// # Errors
    /// Returns an error for the first header field that does not have the expected value.
    pub(crate) fn matches(
        &self,
        segment_id: u64,
        seed: u32,
        count: u32,
        store_length: u64,
    ) -> Result<(), IndexDefect> {
        if self.segment_id != segment_id {
            return Err(IndexDefect::Segment { expected: segment_id, found: self.segment_id });
        }
        if self.seed != seed {
            return Err(IndexDefect::Seed { expected: seed, found: self.seed });
        }
        if self.count != count {
            return Err(IndexDefect::Count { expected: count, found: self.count });
        }
        if self.store_length != store_length {
            return Err(IndexDefect::StoreLength { expected: store_length, found: self.store_length });
        }
        Ok(())
    }

    #[inline]
    pub(crate) fn count(&self) -> u32 {
        self.count
    }

    /// The expected length of the whole file in bytes. The caller must reject a file of any other
    /// length.
    pub(crate) fn file_bytes(&self) -> u64 {
        INDEX_HEADER_BYTES as u64 + self.body_bytes()
    }

    pub(crate) fn body_bytes(&self) -> u64 {
        self.form.body_bytes(self.count)
    }

    /// Starts an incremental check of the index file's body. Call [`BodyCheck::update`] with each
    /// chunk, in order.
    pub(crate) fn check_body(&self) -> BodyCheck {
        let expected = self.body_bytes();
        BodyCheck { expected, found: 0, crc: self.body_crc, hasher: crc32fast::Hasher::new() }
    }

    /// Checks a whole body.
    ///
    /// # Errors
    /// Returns `BodyLength` if the body has the wrong length, and `BodyCrc` if it has the wrong
    /// checksum.
    #[cfg(test)]
    pub(crate) fn verify_body(&self, body: &[u8]) -> Result<(), IndexDefect> {
        let mut check = self.check_body();
        check.update(body);
        check.finish()
    }

    /// Returns the position of a record's frame. `body` contains the bytes of the index file after
    /// the header.
    ///
    /// Returns `None` for an out-of-range ordinal, a damaged record, or an invalid index entry.
    #[inline]
    pub(crate) fn lookup_in(&self, body: &[u8], ordinal: u32) -> Option<u64> {
        let unit = match self.location_of(ordinal)? {
            Location::Unit(unit) => unit,
            Location::Entry(at) => u64::from(u32::from_le_bytes(*entry_at(body, at)?)),
            Location::Sum { base, above } => {
                let base = u32::from_le_bytes(*entry_at(body, base)?);
                let above = u16::from_le_bytes(*entry_at(body, above)?);
                u64::from(base) + u64::from(above)
            }
        };
        self.position_of(unit)
    }

    /// Returns the positions of up to `count` records, beginning with the ordinal `start`. Needs at
    /// most two reads. `start` must be a multiple of 64. If a record has no intact frame, its
    /// position is [`NO_FRAME`]. `read(buffer, position)` must fill `buffer` from the index file.
    ///
    /// # Errors
    /// Returns the errors of `read`.
    pub(crate) fn positions_with<E>(
        &self,
        start: u32,
        count: u32,
        positions: &mut Vec<u64>,
        mut read: impl FnMut(&mut [u8], u64) -> Result<(), E>,
    ) -> Result<(), E> {
        const BODY: u64 = INDEX_HEADER_BYTES as u64;
        let count = count.min(self.count.saturating_sub(start));
        let position_of = |unit: u64| self.position_of(unit).unwrap_or(NO_FRAME);
        positions.clear();
        match self.form {
            Form::Fixed => positions.extend(
                (start..start.saturating_add(count)).map(|ordinal| position_of(self.fixed_unit(ordinal))),
            ),
            Form::Wide => {
                let mut units = vec![0; 4 * count as usize];
                read(&mut units, BODY + 4 * u64::from(start))?;
                let units = units.as_chunks::<4>().0.iter().map(|unit| u32::from_le_bytes(*unit));
                positions.extend(units.map(|unit| position_of(u64::from(unit))));
            }
            Form::Blocked => {
                let mut bases = vec![0; 4 * count.div_ceil(BLOCK_RECORDS) as usize];
                read(&mut bases, BODY + 4 * u64::from(start / BLOCK_RECORDS))?;
                let mut above = vec![0; 2 * count as usize];
                read(&mut above, BODY + bases_bytes(self.count) + 2 * u64::from(start))?;
                let blocks = above.chunks(2 * BLOCK_RECORDS as usize);
                for (base, block) in bases.as_chunks::<4>().0.iter().zip(blocks) {
                    let base = u64::from(u32::from_le_bytes(*base));
                    let above = block.as_chunks::<2>().0.iter().map(|unit| u16::from_le_bytes(*unit));
                    positions.extend(above.map(|above| position_of(base + u64::from(above))));
                }
            }
        }
        Ok(())
    }

    #[inline]
    fn location_of(&self, ordinal: u32) -> Option<Location> {
        if ordinal >= self.count {
            return None;
        }
        Some(match self.form {
            Form::Fixed => Location::Unit(self.fixed_unit(ordinal)),
            Form::Blocked => Location::Sum {
                base: 4 * u64::from(ordinal / BLOCK_RECORDS),
                above: bases_bytes(self.count) + 2 * u64::from(ordinal),
            },
            Form::Wide => Location::Entry(4 * u64::from(ordinal)),
        })
    }

    /// Computes a record's unit (position divided by 8) for `Form::Fixed`. The result cannot
    /// overflow, because `first`, `ordinal`, and `stride` are all below 2^32.
    #[inline]
    fn fixed_unit(&self, ordinal: u32) -> u64 {
        u64::from(self.first) + u64::from(ordinal) * u64::from(self.stride)
    }

    #[inline]
    fn position_of(&self, unit: u64) -> Option<u64> {
        position_of(u32::try_from(unit).ok()?).filter(|position| *position < self.store_length)
    }
}

/// Checks the body of an index file incrementally.
#[derive(Debug)]
pub(crate) struct BodyCheck {
    expected: u64,
    found: u64,
    crc: u32,
    hasher: crc32fast::Hasher,
}

impl BodyCheck {
    /// Adds the next chunk of the body to the check.
    pub(crate) fn update(&mut self, piece: &[u8]) {
        self.found = self.found.saturating_add(piece.len() as u64);
        self.hasher.update(piece);
    }

    /// Returns the result of the check. Call this function after the last `update`.
    ///
    /// # Errors
    /// Returns `BodyLength` if the body has the wrong length, and `BodyCrc` if it has the wrong
    /// checksum.
    pub(crate) fn finish(self) -> Result<(), IndexDefect> {
        if self.found != self.expected {
            return Err(IndexDefect::BodyLength { expected: self.expected, found: self.found });
        }
        if self.hasher.finalize() != self.crc && !mutant::on(Mutant::IndexUnchecked) {
            return Err(IndexDefect::BodyCrc);
        }
        Ok(())
    }
}

/// Returns `body[at..at + N]`.
#[inline]
fn entry_at<const N: usize>(body: &[u8], at: u64) -> Option<&[u8; N]> {
    body.get(usize::try_from(at).ok()?..)?.first_chunk()
}

fn take<const N: usize>(rest: &mut &[u8]) -> Result<[u8; N], IndexDefect> {
    let (taken, left) = rest.split_first_chunk::<N>().ok_or(IndexDefect::Short)?;
    *rest = left;
    Ok(*taken)
}

fn take_u32(rest: &mut &[u8]) -> Result<u32, IndexDefect> {
    take(rest).map(u32::from_le_bytes)
}

fn take_u64(rest: &mut &[u8]) -> Result<u64, IndexDefect> {
    take(rest).map(u64::from_le_bytes)
}

#[cfg(test)]
mod tests;
