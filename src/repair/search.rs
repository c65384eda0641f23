//! Searches all files for missing records. The search looks at the content of the files, not at
//! names and positions.
//!
//! The search reads each file once per frame alignment. Only missing records are kept in memory.
//! One [`Block`] describes any number of consecutive frames.
//!
//! Records of another log have other checksums, so the search does not find them. A copy of this
//! log may contain records that the log never had. The search ignores these records if their epoch
//! differs.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::ops::Range;
use std::path::{Path, PathBuf};

use super::missing::{Lacking, wanted};
use super::places::{FileAt, Listed, Places, Reach};
use super::skipped::{Obstacle, Skipped, packing};
use super::text_mode::{Conversion, first_bytes};
use crate::disk::Disk;
use crate::format::frame::{HEADER_BYTES, Seed};
use crate::manifest::History;
use crate::recovery::each;
use crate::salvage::carve::{self, Carved, FoundBase, Wanted};
use crate::segment::store::{FileSource, Head};

/// The search keeps at most this many results: blocks, heads, and base sectors. Each result needs
/// about 200 bytes.
const MOST_PIECES: usize = 1 << 18;
/// The search lists at most this many skipped files.
const MOST_SKIPPED: usize = 10_000;

/// Frames of one segment that follow each other in a file.
#[derive(Debug, Clone)]
pub(super) struct Block {
    pub(super) file: FileAt,
    pub(super) positions: Range<u64>,
    pub(super) ordinals: Range<u32>,
    /// The position after the last record. A mark (a frame without a record) may follow.
    pub(super) end: u64,
}

/// The search results for one segment.
#[derive(Debug, Clone, Default)]
pub(super) struct Pieces {
    pub(super) blocks: Vec<Block>,
    /// The files and positions at which the search found the store's first sector.
    pub(super) heads: Vec<(FileAt, u64)>,
    /// The files and positions at which the search found the store's second sector.
    pub(super) bases: Vec<(FileAt, u64)>,
    /// The segment's first offset, if the search found the base sector.
    pub(super) base: Option<u64>,
}

impl Pieces {
    fn count(&self) -> usize {
        self.blocks.len() + self.heads.len() + self.bases.len()
    }

    pub(super) fn append(&mut self, mut other: Pieces) {
        self.base = self.base.or(other.base);
        self.blocks.append(&mut other.blocks);
        self.heads.append(&mut other.heads);
        self.bases.append(&mut other.bases);
    }
}

/// The result of a search.
#[derive(Debug, Clone, Default)]
pub(super) struct Found {
    pub(super) pieces: BTreeMap<u64, Pieces>,
    /// Files with records that were appended to a copy of this log, not to the log itself.
    pub(super) forks: BTreeSet<FileAt>,
    pub(super) skipped: BTreeSet<Skipped>,
    /// Whether the search dropped results because of `MOST_PIECES`.
    pub(super) is_cut: bool,
}

impl Found {
    fn append(&mut self, other: Found) {
        let mut count: usize = self.pieces.values().map(Pieces::count).sum();
        for (id, pieces) in other.pieces {
            count += pieces.count();
            if count > MOST_PIECES {
                self.is_cut = true;
                break;
            }
            self.pieces.entry(id).or_default().append(pieces);
        }
        self.forks.extend(other.forks);
        let room = MOST_SKIPPED.saturating_sub(self.skipped.len());
        self.skipped.extend(other.skipped.into_iter().take(room));
        self.is_cut |= other.is_cut;
    }
}

/// Maps each scanned store file to the byte ranges of its intact frames. The search skips these
/// ranges.
pub(super) type Scanned = BTreeMap<FileAt, Vec<Range<u64>>>;

/// Searches for the records that are missing from the stores in `lacking`. `history` contains the
/// epochs of the log, or `None` if some epochs are unknown.
///
/// In a store, frames begin at multiples of 8. But if a file contains only a part of a store, its
/// frames can begin at any position. So the search tries every position `8 * n + shift`, for each
/// `shift` in `shifts`.
pub(super) fn search(
    reach: Reach<'_>,
    lacking: &[Lacking],
    scanned: &Scanned,
    history: Option<&History>,
    shifts: Range<u64>,
) -> Found {
    let seeker = Seeker {
        shifts,
        wanted: wanted(lacking),
        stores: lacking.iter().map(|store| (store.seed.value(), store)).collect(),
        history,
    };
    let mut found = Found::default();
    reach.walk(|files| {
        let results = each(reach.disk.background(), files.len(), |number| match files.get(number) {
            Some(listed) => seeker.look(reach, listed, scanned.get(&listed.file)),
            None => Found::default(),
        });
        results.into_iter().for_each(|result| found.append(result));
    });
    found
}

/// Searches files for missing records.
struct Seeker<'a> {
    wanted: Wanted,
    /// The stores with missing records, keyed by checksum seed.
    stores: BTreeMap<u32, &'a Lacking>,
    history: Option<&'a History>,
    shifts: Range<u64>,
}

impl Seeker<'_> {
    /// Searches one file, or reports why the file was skipped.
    fn look(&self, reach: Reach<'_>, listed: &Listed, intact: Option<&Vec<Range<u64>>>) -> Found {
        let mut found = Found::default();
        let obstacle = match self.read(reach, listed, intact, &mut found) {
            Ok(format) => format.map(Obstacle::Packed),
            Err(error) => Some(Obstacle::Unreadable(error.to_string())),
        };
        found.skipped.extend(obstacle.map(|obstacle| Skipped { file: listed.file.clone(), obstacle }));
        found
    }

    /// Adds the frames of one file to `found`. For a compressed or encoded file, returns the name
    /// of the format.
    fn read(
        &self,
        reach: Reach<'_>,
        listed: &Listed,
        intact: Option<&Vec<Range<u64>>>,
        found: &mut Found,
    ) -> io::Result<Option<&'static str>> {
        if listed.length < HEADER_BYTES {
            return Ok(None);
        }
        let file = reach.open(&listed.file)?;
        let source = FileSource { file: file.as_ref(), length: file.length()? };
        let first = first_bytes(file.as_ref());
        let is_first_pass = self.shifts.start == 0;
        if is_first_pass && let Some(conversion) = Conversion::of(&first) {
            let at = listed.file.original(conversion);
            if let Ok(file) = reach.open(&at) {
                let original = FileSource { file: file.as_ref(), length: file.length()? };
                self.carve(&at, &original, std::iter::once(0..original.length), found);
            }
        }
        if is_first_pass || self.may_be_shifted(&first, source.length) {
            let gaps = between(intact.map_or(&[], Vec::as_slice), source.length);
            let shifted = |gap: Range<u64>| self.shifts.clone().map(move |shift| gap.start + shift..gap.end);
            self.carve(&listed.file, &source, gaps.into_iter().flat_map(shifted), found);
        }
        Ok(packing(file.as_ref()))
    }

    /// Whether the file may contain unaligned frames. `first` contains the first bytes of the file.
    /// Frames can be unaligned if the file is a fragment of a store, or if bytes were inserted or
    /// deleted. To save time, the search ignores unaligned frames in very large fragments.
    fn may_be_shifted(&self, first: &[u8], length: u64) -> bool {
        const MOST_BYTES: u64 = 256 << 20;
        match Head::parse(first) {
            Some(head) => self.stores.contains_key(&Seed::of_segment(&head.uuid, head.id).value()),
            None => length <= MOST_BYTES && !first.starts_with(b"STONEIDX"),
        }
    }

    fn carve(
        &self,
        file: &FileAt,
        source: &FileSource<'_>,
        ranges: impl Iterator<Item = Range<u64>>,
        found: &mut Found,
    ) {
        // For each segment, the epoch in the most recently found base sector.
        let mut epochs = BTreeMap::new();
        for range in ranges.filter(|range| !range.is_empty()) {
            let mut start = Some(range.start);
            while let Some(from) = start {
                let carved = carve::carve_for(source, from..range.end, &self.wanted);
                // `carve_for` stops after `MOST_FOUND` results, so continue where it stopped.
                start = carved.stopped_at.filter(|stopped| *stopped > from);
                self.add(file, carved, &mut epochs, found);
            }
        }
    }

    fn add(&self, file: &FileAt, carved: Carved, epochs: &mut BTreeMap<u32, u64>, found: &mut Found) {
        let store = |seed: Seed| self.stores.get(&seed.value()).copied();
        let mut all = Found::default();
        let mut bases = carved.bases.into_iter().filter(|base| store(base.seed).is_some()).peekable();
        let note = |base: FoundBase, all: &mut Found, epochs: &mut BTreeMap<u32, u64>| {
            epochs.insert(base.seed.value(), base.epoch);
            if let Some(store) = store(base.seed).filter(|store| self.is_of_this_log(store, Some(base.epoch)))
            {
                let pieces = all.pieces.entry(store.id).or_default();
                pieces.bases.push((file.clone(), base.position));
                pieces.base = Some(base.base);
            }
        };
        for run in carved.runs {
            while let Some(base) = bases.next_if(|base| base.position < run.run.positions.start) {
                note(base, &mut all, epochs);
            }
            let Some(store) = store(run.seed).filter(|_| !run.run.ordinals.is_empty()) else { continue };
            if !self.is_of_this_log(store, epochs.get(&run.seed.value()).copied()) {
                all.forks.insert(file.clone());
                continue;
            }
            let whole = run.run.whole_ordinal == run.run.ordinals.end;
            all.pieces.entry(store.id).or_default().blocks.push(Block {
                file: file.clone(),
                end: if whole { run.run.whole_position } else { run.run.positions.end },
                positions: run.run.positions,
                ordinals: run.run.ordinals,
            });
        }
        bases.for_each(|base| note(base, &mut all, epochs));
        for head in carved.heads {
            let of = store(Seed::of_segment(&head.head.uuid, head.head.id));
            if let Some(store) = of.filter(|store| store.id == head.head.id) {
                all.pieces.entry(store.id).or_default().heads.push((file.clone(), head.position));
            }
        }
        found.append(all);
    }

    /// Whether found records belong to `store`. `epoch` comes from the base sector before the
    /// records. Opening a copy of the log for writing starts a new epoch, which is not in this
    /// log's history.
    fn is_of_this_log(&self, store: &Lacking, epoch: Option<u64>) -> bool {
        match (epoch, store.epoch, self.history) {
            (Some(epoch), Some(own), _) => epoch == own,
            (Some(epoch), None, Some(history)) => history.holds_to(epoch).is_some(),
            _ => true,
        }
    }
}

/// Searches `directory` recursively for a file with a Stonelog record or header. This function is
/// for a directory without a MANIFEST and without stores.
pub fn traces(disk: &dyn Disk, directory: &Path) -> Option<PathBuf> {
    /// The search reads files in chunks of this size, so that it can stop soon after the first
    /// result.
    const PIECE_BYTES: u64 = 64 << 20;
    let places = Places::default();
    let reach = Reach { disk, directory, places: &places };
    let has_traces = |listed: &Listed| {
        let Ok(file) = reach.open(&listed.file) else { return false };
        let Ok(length) = file.length() else { return false };
        let source = FileSource { file: file.as_ref(), length };
        let mut starts = (0..length).step_by(usize::try_from(PIECE_BYTES).unwrap_or(usize::MAX));
        starts.any(|start| {
            let found = carve::carve(&source, start..start.saturating_add(PIECE_BYTES));
            !(found.heads.is_empty() && found.manifests.is_empty() && found.runs.is_empty())
        })
    };
    let mut found = None;
    reach.walk(|files| {
        if found.is_none() {
            found = files.into_iter().find(has_traces);
        }
    });
    found.map(|listed| listed.file.path().to_path_buf())
}

/// Returns the byte ranges of a file outside `intact`. The caller must sort `intact`.
fn between(intact: &[Range<u64>], length: u64) -> Vec<Range<u64>> {
    let mut ranges = Vec::new();
    let mut next = 0;
    for range in intact {
        ranges.extend((next < range.start).then_some(next..range.start));
        next = next.max(range.end);
    }
    ranges.extend((next < length).then_some(next..length));
    ranges
}

/// Lists the compressed files in `directory` and its subdirectories.
pub fn packed_files(disk: &dyn Disk, directory: &Path) -> Vec<Skipped> {
    let reach = Reach { disk, directory, places: &Places::default() };
    let packed = |Listed { file, .. }| {
        let format = packing(reach.open(&file).ok()?.as_ref())?;
        Some(Skipped { file, obstacle: Obstacle::Packed(format) })
    };
    let mut all = Vec::new();
    reach.walk(|files| all.extend(files.into_iter().filter_map(packed).take(MOST_SKIPPED - all.len())));
    all
}
