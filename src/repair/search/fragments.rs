//! Collects fragments: the bytes that lie outside the intact frames. A fragment may contain parts
//! of a missing frame.
//!
//! Invariant: the fragments use at most `MOST_BYTES` of memory, even if the searched files are
//! huge.

use std::collections::BTreeMap;
use std::ops::Range;

use crate::disk;
use crate::format::frame::{self, HEADER_LENGTH, Header};
use crate::format::names;
use crate::repair::files::places::{FileAt, Reach};
use crate::support::sort;

pub(crate) const SECTOR: usize = 512;
const MOST_BYTES: u64 = 32 << 20;
const MOST_GAPS: usize = 1 << 14;
/// For a long gap, the repair keeps only the first and the last `EDGE_BYTES` bytes.
pub(crate) const EDGE_BYTES: u64 = 2 << 20;
/// Limits on the number of header candidates: `MOST_HEADERS` in total, and `MOST_PER_ORDINAL` for
/// each ordinal.
const MOST_HEADERS: usize = 1 << 17;
const MOST_PER_ORDINAL: usize = 4096;

/// A byte range without intact frames.
#[derive(Debug, Clone)]
pub(crate) struct Gap {
    pub(crate) file: FileAt,
    pub(crate) bytes: Range<u64>,
    /// The ordinal that is expected at the start of the gap.
    pub(crate) first: Option<u32>,
    /// The ordinal of the frame after the gap.
    pub(crate) next: Option<u32>,
}

impl Gap {
    /// Returns the first and the last `EDGE_BYTES` bytes of this gap, as two new gaps. A gap of at
    /// most `2 * EDGE_BYTES` bytes is returned whole.
    pub(crate) fn edges(self) -> Vec<Gap> {
        let Range { start, end } = self.bytes;
        if end - start <= 2 * EDGE_BYTES {
            return vec![self];
        }
        let head = Gap { bytes: start..start + EDGE_BYTES, next: None, ..self.clone() };
        vec![head, Gap { bytes: end - EDGE_BYTES..end, first: None, ..self }]
    }

    /// The sort key for gaps. Short gaps next to intact frames come first, because they most likely
    /// contain missing frames.
    fn rank(&self) -> (bool, bool, u64) {
        let is_index = self.file.path().to_str().and_then(names::id_of_index).is_some();
        (is_index, self.first.or(self.next).is_none(), self.bytes.end - self.bytes.start)
    }
}

/// If there are too many gaps, keeps only the best ones according to `Gap::rank`.
pub(crate) fn limit(gaps: &mut Vec<Gap>) {
    if gaps.len() > 2 * MOST_GAPS {
        gaps.sort_by_cached_key(Gap::rank);
        gaps.truncate(MOST_GAPS);
    }
}

/// A gap and its bytes.
pub(crate) struct Fragment {
    pub(crate) gap: Gap,
    pub(crate) bytes: Vec<u8>,
}

/// A position relative to the start of a fragment. The position may be outside the fragment.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Cursor {
    pub(crate) fragment: usize,
    pub(crate) at: isize,
}

impl Cursor {
    pub(crate) fn plus(self, bytes: usize) -> Cursor {
        Cursor { at: self.at.saturating_add_unsigned(bytes), ..self }
    }

    pub(crate) fn minus(self, bytes: usize) -> Cursor {
        Cursor { at: self.at.saturating_sub_unsigned(bytes), ..self }
    }
}

/// The fragments of all searched files.
#[derive(Default)]
pub(crate) struct Fragments {
    /// The fragments, sorted by file name and position.
    pub(crate) all: Vec<Fragment>,
    /// Maps each ordinal to the possible start positions of its frame.
    pub(crate) starts: BTreeMap<u32, Vec<Cursor>>,
    /// The ends of the fragments that no intact frame follows, such as the last one of a file.
    pub(crate) open_ends: Vec<Cursor>,
}

impl Fragments {
    /// A gap can contain fragments of missing frames. This function reads the most promising gaps
    /// (see `Gap::rank`). Skips gaps that are unreadable or contain only zeros.
    pub(crate) fn read(reach: Reach<'_>, mut gaps: Vec<Gap>) -> Fragments {
        gaps.sort_by_cached_key(Gap::rank);
        let mut total = 0;
        gaps.retain(|gap| {
            total += gap.bytes.end - gap.bytes.start;
            total <= MOST_BYTES
        });
        sort::by(&mut gaps, |one, other| (&one.file, one.bytes.start).cmp(&(&other.file, other.bytes.start)));
        let mut all = Vec::new();
        for gaps in gaps.chunk_by(|one, other| one.file == other.file) {
            let Some(Ok(file)) = gaps.first().map(|gap| reach.open(&gap.file)) else { continue };
            for gap in gaps {
                let mut bytes = vec![0; usize::try_from(gap.bytes.end - gap.bytes.start).unwrap_or(0)];
                let is_read = disk::read_exact_at(file.as_ref(), &mut bytes, gap.bytes.start).is_ok();
                if is_read && bytes.iter().any(|byte| *byte != 0) {
                    all.push(Fragment { gap: gap.clone(), bytes });
                }
            }
        }
        Fragments::of(all)
    }

    fn of(all: Vec<Fragment>) -> Fragments {
        let fragments = Fragments { all, ..Fragments::default() };
        let edges = fragments.cursors().zip(&fragments.all).flat_map(|(start, it)| {
            [it.gap.first.zip(Some(start)), it.gap.next.zip(Some(start.plus(it.bytes.len())))]
        });
        let headers = fragments.cursors().flat_map(|start| fragments.headers(start));
        // Find headers that cross a sector boundary. Frames are aligned to 8 bytes, so the boundary
        // is always in the middle of the 16-byte header. The second sector then starts with the
        // ordinal field.
        let halves = fragments.sectors().filter_map(|sector| match fragments.rest(sector).first_chunk()? {
            [a, b, c, 0, _, _, 0, 0] if a | b | c != 0 => {
                Some((u32::from_le_bytes([*a, *b, *c, 0]), sector.minus(8)))
            }
            _ => None,
        });
        let mut starts: BTreeMap<u32, Vec<Cursor>> = BTreeMap::new();
        for (ordinal, cursor) in edges.flatten().chain(headers).chain(halves).take(MOST_HEADERS) {
            let cursors = starts.entry(ordinal).or_default();
            if cursors.len() < MOST_PER_ORDINAL && !cursors.contains(&cursor) {
                cursors.push(cursor);
            }
        }
        let open = fragments.cursors().zip(&fragments.all).filter(|(_, it)| it.gap.next.is_none());
        let open_ends = open.map(|(start, it)| start.plus(it.bytes.len())).collect();
        Fragments { starts, open_ends, ..fragments }
    }

    /// Searches one fragment for possible frame headers. A header at the end of the fragment may
    /// continue in the next fragment.
    fn headers(&self, start: Cursor) -> impl Iterator<Item = (u32, Cursor)> {
        let (bytes, next) = (self.rest(start), Cursor { fragment: start.fragment + 1, at: 0 });
        let tail = bytes.get(bytes.len().saturating_sub(HEADER_LENGTH)..).unwrap_or_default();
        let seam = [tail, &self.copy(next, HEADER_LENGTH)].concat();
        (0..bytes.len()).filter_map(move |at| {
            let header = match bytes.get(at..)? {
                rest if rest.len() >= HEADER_LENGTH => plausible(rest),
                rest => plausible(seam.get(tail.len() - rest.len()..)?),
            };
            Some((header?.ordinal, start.plus(at)))
        })
    }

    /// Every sector boundary in the fragments.
    pub(crate) fn sectors(&self) -> impl Iterator<Item = Cursor> {
        self.cursors().flat_map(|start| {
            (self.to_boundary(start, SECTOR)..=self.rest(start).len())
                .step_by(SECTOR)
                .map(move |at| start.plus(at))
        })
    }

    /// The bytes from `cursor` to the end of its fragment.
    pub(crate) fn rest(&self, cursor: Cursor) -> &[u8] {
        let rest = || self.all.get(cursor.fragment)?.bytes.get(usize::try_from(cursor.at).ok()?..);
        rest().unwrap_or_default()
    }

    /// Copies `length` bytes, starting at `cursor`. Uses zeros for any bytes outside the fragment.
    pub(crate) fn copy(&self, cursor: Cursor, length: usize) -> Vec<u8> {
        let mut bytes = vec![0; cursor.at.min(0).unsigned_abs().min(length)];
        let rest = self.rest(cursor.plus(bytes.len()));
        bytes.extend_from_slice(rest.get(..length - bytes.len()).unwrap_or(rest));
        bytes.resize(length, 0);
        bytes
    }

    /// Converts `cursor` to a file position. If `cursor` points before the start of the file, the
    /// result wraps around to a large `u64`.
    pub(crate) fn position(&self, cursor: Cursor) -> u64 {
        let start = self.all.get(cursor.fragment).map_or(0, |it| it.gap.bytes.start);
        start.wrapping_add_signed(cursor.at as i64)
    }

    /// Returns the number of bytes from `cursor` to the next block boundary in the file. `block` is
    /// the block size.
    pub(crate) fn to_boundary(&self, cursor: Cursor, block: usize) -> usize {
        usize::try_from(self.position(cursor).wrapping_neg() % block as u64).unwrap_or(0)
    }

    /// The start of each fragment.
    pub(crate) fn cursors(&self) -> impl Iterator<Item = Cursor> + use<> {
        (0..self.all.len()).map(|fragment| Cursor { fragment, at: 0 })
    }
}

/// Decodes a header. Returns `None` if the values are implausible, for example if the frame is
/// larger than `EDGE_BYTES`.
fn plausible(bytes: &[u8]) -> Option<Header> {
    let header = frame::decode_header(bytes.first_chunk()?)?;
    let is_small = header.ordinal.max(header.lag.records().unwrap_or(0)) < 1 << 24;
    (is_small && header.frame_bytes() <= EDGE_BYTES && !bytes.starts_with(&[0; 4])).then_some(header)
}
