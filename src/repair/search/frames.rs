//! Searches all files for missing records. The search identifies records by their content, not by
//! the file name or the position in the file.
//!
//! The search reads each file once. It keeps only the positions of the records, not their bytes.
//! A sequence of consecutive frames needs only one [`Block`].
//!
//! The search ignores records of other logs, because their checksums are invalid for this log.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::Path;

use super::block::Block;
use super::carve::{self, Carved, FoundBase, Wanted};
use super::fragments::{self, Gap};
use super::missing::{Lacking, wanted};
use super::neighbours::{Expected, Neighbours};
use super::skipped::{Obstacle, Skipped, packing};
use crate::disk::Disk;
use crate::format::frame::Seed;
use crate::format::names;
use crate::format::scan::Run;
use crate::manifest::State;
use crate::recovery::each;
use crate::repair::files::converted::{Conversion, first_bytes};
use crate::repair::files::places::{FileAt, Places, Reach};
use crate::segment::store::{FIRST_FRAME, FileSource, epoch_in};
use crate::support::sort;

/// The search keeps at most this many results: blocks, heads, and base sectors. Each result needs
/// about 200 bytes.
const MOST_PIECES: usize = 1 << 18;
/// The search lists at most this many skipped files.
const MOST_SKIPPED: usize = 10_000;
/// The search can find files of several logs. It lists at most this many of those logs.
pub(crate) const MOST_LOGS: usize = 16;
/// The search ignores segment ids that are too high to be real. The limit is the log's last id plus
/// this number.
pub(crate) const MOST_NEW_IDS: u64 = 1 << 20;

/// The search results for one segment.
#[derive(Debug, Clone, Default)]
pub(crate) struct Pieces {
    pub(crate) blocks: Vec<Block>,
    /// Lone frames that a neighbour claims: see [`Neighbours`]. Only their position can prove them right.
    pub(crate) doubted: Vec<Block>,
    /// The files and positions at which the search found the store's first sector.
    pub(crate) heads: Vec<(FileAt, u64)>,
    /// The files and positions at which the search found the store's second sector.
    pub(crate) bases: Vec<(FileAt, FoundBase)>,
}

impl Pieces {
    fn count(&self) -> usize {
        self.blocks.len() + self.doubted.len() + self.heads.len() + self.bases.len()
    }

    /// Filters the search results by epoch, with the predicate `is_kept`. Returns the files in
    /// which the removed frames were found.
    pub(crate) fn keep_epochs(&mut self, is_kept: impl Fn(u64) -> bool) -> Vec<FileAt> {
        self.bases.retain(|(_, base)| is_kept(base.epoch));
        self.doubted.retain(|block| block.epoch.is_none_or(&is_kept));
        let others = self.blocks.extract_if(.., |block| !block.epoch.is_none_or(&is_kept));
        others.map(|block| block.file).collect()
    }

    /// If `is_removed(file)` is `true`, discards everything that the search found in that file.
    /// Returns the files in which the removed frames were found.
    pub(crate) fn remove_files(&mut self, is_removed: impl Fn(&FileAt) -> bool) -> Vec<FileAt> {
        self.heads.retain(|(file, _)| !is_removed(file));
        self.bases.retain(|(file, _)| !is_removed(file));
        self.doubted.retain(|block| !is_removed(&block.file));
        self.blocks.extract_if(.., |block| is_removed(&block.file)).map(|block| block.file).collect()
    }

    fn append(&mut self, mut other: Pieces) {
        self.blocks.append(&mut other.blocks);
        self.doubted.append(&mut other.doubted);
        self.heads.append(&mut other.heads);
        self.bases.append(&mut other.bases);
    }
}

/// The result of a search.
#[derive(Debug, Clone, Default)]
pub(crate) struct Found {
    pub(crate) pieces: BTreeMap<u64, Pieces>,
    /// Files from a fork of this log. A fork is a copy of the log that later received different
    /// records.
    pub(crate) forks: BTreeSet<FileAt>,
    /// The lone frames that a scan has accepted, although the frames beside them show that they belong to
    /// another segment. Each is given by its file and its position.
    pub(crate) foreign: BTreeSet<(FileAt, u64)>,
    pub(crate) skipped: BTreeSet<Skipped>,
    /// Whether the search dropped results because of `MOST_PIECES`.
    pub(crate) is_cut: bool,
    pub(crate) gaps: Vec<Gap>,
    /// Other logs that the search found in this log's directory. Maps each log's uuid to a file
    /// with one of its stores.
    pub(crate) other_logs: BTreeMap<[u8; 16], FileAt>,
    /// The location of this log's MANIFEST inside an archive or a disk image, as `(file,
    /// position)`.
    pub(crate) manifest: Option<(FileAt, u64)>,
    /// The total number of blocks, heads, and base sectors in `pieces`.
    count: usize,
}

impl Found {
    fn append(&mut self, other: Found) {
        for (id, pieces) in other.pieces {
            self.count += pieces.count();
            if self.count > MOST_PIECES {
                self.is_cut = true;
                break;
            }
            self.pieces.entry(id).or_default().append(pieces);
        }
        self.other_logs.extend(other.other_logs.into_iter().take(MOST_LOGS - self.other_logs.len()));
        self.foreign.extend(other.foreign);
        self.gaps.extend(other.gaps);
        fragments::limit(&mut self.gaps);
        self.manifest = self.manifest.take().or(other.manifest);
        let room = MOST_SKIPPED.saturating_sub(self.skipped.len());
        self.skipped.extend(other.skipped.into_iter().take(room));
        self.is_cut |= other.is_cut;
    }
}

/// The intact frames of a store that has been scanned. The search skips these frames.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Intact<'a> {
    pub(crate) seed: Seed,
    pub(crate) runs: &'a [Run],
}

impl Intact<'_> {
    /// The positions of the frames just before and after `gap`, if `neighbours` claim them.
    fn claimed_beside(self, gap: &Gap, neighbours: &Neighbours) -> Vec<u64> {
        let after = self.runs.partition_point(|run| run.positions.start < gap.bytes.end);
        let beside = self.runs.iter().skip(after.saturating_sub(1)).take(2);
        beside.filter(|run| neighbours.claim(self.seed, run)).map(|run| run.positions.start).collect()
    }
}

/// The scanned stores, by their files.
pub(crate) type Scanned<'a> = BTreeMap<FileAt, Intact<'a>>;

/// Searches for parts of the log's stores. A frame far from other parts of its store is found only
/// if the store is in `lacking`.
pub(crate) fn search(reach: Reach<'_>, lacking: &[Lacking], scanned: &Scanned<'_>, state: &State) -> Found {
    /// The number of files per batch. The search keeps all results of a batch in memory. It applies
    /// the limit `MOST_PIECES` only after each batch.
    const BATCH: usize = 64;
    let ids = sort::into_map(lacking.iter().map(|store| (store.seed.value(), store.id)));
    let seeker = Seeker { reach, wanted: wanted(lacking), ids, state };
    let mut found = Found::default();
    reach.walk(|files| {
        for files in files.chunks(BATCH) {
            let results = each(reach.disk.background(), files.len(), |number| {
                files.get(number).map(|file| seeker.look(file, scanned.get(file).copied()))
            });
            results.into_iter().flatten().for_each(|result| found.append(result));
        }
    });
    found
}

/// Searches files for missing records.
struct Seeker<'a> {
    reach: Reach<'a>,
    wanted: Wanted,
    /// Maps checksum seeds to store ids. Contains only the stores with missing records.
    ids: BTreeMap<u32, u64>,
    state: &'a State,
}

impl Seeker<'_> {
    /// Searches one file, or reports why the file was skipped.
    fn look(&self, file: &FileAt, intact: Option<Intact<'_>>) -> Found {
        let mut found = Found::default();
        let obstacle = match self.read(file, intact, &mut found) {
            Ok(obstacle) => obstacle,
            Err(error) => Some(Obstacle::Unreadable(error.to_string())),
        };
        found.skipped.extend(obstacle.map(|obstacle| Skipped { file: file.clone(), obstacle }));
        found
    }

    /// Adds the frames of one file to `found`. If the file is compressed or encoded, the returned
    /// `Obstacle` names its format.
    fn read(
        &self,
        at: &FileAt,
        intact: Option<Intact<'_>>,
        found: &mut Found,
    ) -> io::Result<Option<Obstacle>> {
        let file = self.reach.open(at)?;
        let source = FileSource { file: file.as_ref(), length: file.length()? };
        if at.conversion.is_none()
            && let Some(conversion) = Conversion::of(&first_bytes(file.as_ref()))
        {
            // Try to undo the conversion. Ignore errors, because the search of the raw bytes can
            // still succeed.
            let _ = self.read(&at.original(conversion), None, found);
        }
        // Maps each segment id to an epoch. The epoch comes from the last base sector that the
        // search found for that segment.
        let mut epochs = BTreeMap::new();
        let whole = Gap { file: at.clone(), bytes: 0..source.length, first: None, next: None };
        for mut gap in between(whole, intact.iter().flat_map(|intact| intact.runs)) {
            while !gap.bytes.is_empty() {
                let mut carved = carve::carve_for(&source, gap.bytes.clone(), &self.wanted);
                sort::by_key(&mut carved.runs, |found| found.run.positions.start);
                // `carve_for` stops after `MOST_FOUND` results, so continue where it stopped.
                let end = carved.stopped_at.filter(|end| *end > gap.bytes.start).unwrap_or(gap.bytes.end);
                let searched = Gap { bytes: gap.bytes.start..end, ..gap.clone() };
                let neighbours = neighbours_in(&gap, intact, &carved);
                let foreign = intact.into_iter().flat_map(|intact| intact.claimed_beside(&gap, &neighbours));
                found.foreign.extend(foreign.map(|position| (at.clone(), position)));
                found.append(self.results(searched, &carved, &neighbours, &mut epochs));
                gap.bytes.start = end;
            }
        }
        Ok(packing(file.as_ref()))
    }

    /// Converts `seed` to a segment id. Returns `None` if the id is implausibly high for this log.
    fn id(&self, seed: Seed) -> Option<u64> {
        let State { uuid, last_id, .. } = self.state;
        let is_possible = |id: &u64| *last_id == 0 || *id < last_id.saturating_add(MOST_NEW_IDS);
        self.ids.get(&seed.value()).copied().or_else(|| seed.segment_id(uuid).filter(is_possible))
    }

    fn results(
        &self,
        searched: Gap,
        carved: &Carved,
        neighbours: &Neighbours,
        epochs: &mut BTreeMap<u64, u64>,
    ) -> Found {
        let (file, mut all) = (searched.file.clone(), Found::default());
        let own = |base: &FoundBase| FoundBase { epoch: epoch_in(&self.state.uuid, base.epoch), ..*base };
        let bases = carved.bases.iter().filter_map(|base| Some((self.id(base.seed)?, own(base))));
        let mut ahead = bases.clone().peekable();
        for found in carved.runs.iter().filter(|found| !found.run.ordinals.is_empty()) {
            while let Some((id, base)) = ahead.next_if(|(_, base)| base.position < found.run.positions.start)
            {
                epochs.insert(id, base.epoch);
            }
            let Some(id) = self.id(found.seed) else { continue };
            let mut block = Block::of(&file, &found.run, epochs.get(&id).copied());
            if !neighbours.claim(found.seed, &found.run) {
                block.is_lone = found.is_lone;
                all.pieces.entry(id).or_default().blocks.push(block);
            } else if self.ids.contains_key(&found.seed.value()) {
                all.pieces.entry(id).or_default().doubted.push(block);
            }
        }
        epochs.extend(ahead.map(|(id, base)| (id, base.epoch)));
        bases.for_each(|(id, base)| all.pieces.entry(id).or_default().bases.push((file.clone(), base)));
        for found in carved.heads.iter().filter(|found| found.head.uuid == self.state.uuid) {
            if self.id(Seed::of_segment(&found.head.uuid, found.head.id)) == Some(found.head.id) {
                all.pieces.entry(found.head.id).or_default().heads.push((file.clone(), found.position));
            }
        }
        if file.within().is_some_and(|path| !path.starts_with(names::REPAIR)) {
            let others =
                carved.heads.iter().map(|found| found.head.uuid).filter(|uuid| *uuid != self.state.uuid);
            all.other_logs = sort::into_map(others.map(|uuid| (uuid, file.clone())));
        }
        let manifest = carved.manifests.iter().rfind(|(at, uuid)| *at > 0 && *uuid == self.state.uuid);
        all.manifest = manifest.map(|(at, _)| (file, *at));
        let gaps = between(searched, carved.runs.iter().map(|found| &found.run)).into_iter();
        let is_head =
            |gap: &Gap| gap.bytes == (0..FIRST_FRAME) && !carved.heads.is_empty() && !carved.bases.is_empty();
        all.gaps = gaps.filter(|gap| !is_head(gap)).flat_map(Gap::edges).collect();
        all
    }
}

/// Returns the records that are expected in `gap`, by the frames in it and by the `intact` ones around it.
fn neighbours_in(gap: &Gap, intact: Option<Intact<'_>>, carved: &Carved) -> Neighbours {
    let mut neighbours = carve::neighbours_in(carved);
    let Some(Intact { seed, .. }) = intact else { return neighbours };
    if let Some(ordinal) = gap.first {
        neighbours.expect_from(gap.bytes.start, Expected { seed, ordinal });
    }
    if let Some(ordinal) = gap.next.and_then(|next| next.checked_sub(1)) {
        neighbours.expect_until(gap.bytes.end, Expected { seed, ordinal });
    }
    neighbours
}

/// Subtracts the byte ranges of `runs` from the gap `rest`. Returns the remaining gaps. The runs
/// must be sorted by position.
fn between<'a>(mut rest: Gap, runs: impl Iterator<Item = &'a Run>) -> Vec<Gap> {
    let mut gaps = Vec::new();
    for run in runs.filter(|run| !run.positions.is_empty()) {
        gaps.push(Gap {
            bytes: rest.bytes.start..run.positions.start,
            next: Some(run.ordinals.start),
            ..rest.clone()
        });
        (rest.bytes.start, rest.first) = (rest.bytes.start.max(run.positions.end), Some(run.ordinals.end));
    }
    gaps.push(rest);
    gaps.retain(|gap| !gap.bytes.is_empty());
    gaps
}

/// Lists the compressed files in `directory` and its subdirectories.
pub fn packed_files(disk: &dyn Disk, directory: &Path) -> Vec<Skipped> {
    let reach = Reach { disk, directory, places: &Places::default() };
    let packed = |file| {
        let obstacle = packing(reach.open(&file).ok()?.as_ref())?;
        Some(Skipped { file, obstacle })
    };
    let mut all = Vec::new();
    reach.walk(|files| all.extend(files.into_iter().filter_map(packed).take(MOST_SKIPPED - all.len())));
    all
}
