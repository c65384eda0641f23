//! The files and the intact records that a salvage has found. To save memory, this module keeps
//! only the positions of the records, not their payloads.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use crate::disk::{self, Disk, DiskFile, OpenMode};
use crate::format::frame::{ALIGNMENT, Seed};
use crate::format::scan::{Outcome, Run, Source, Watermark};
use crate::manifest::{self, SegmentState, State};
use crate::recovery::{SegmentFindings, StoreFindings};
use crate::repair::rebuild::manifest::Hints;
use crate::repair::search::carve::{Carved, CarvedRun};
use crate::segment::store::Head;
use crate::support::sort;

/// A file that a salvage reads.
#[derive(Debug, Clone)]
pub(super) struct SourceFile {
    pub(super) path: PathBuf,
    /// The name in reports.
    pub(super) name: String,
}

impl SourceFile {
    pub(super) fn open(&self, disk: &dyn Disk) -> io::Result<OpenFile> {
        let file = disk::retry_interrupted(|| disk.open(&self.path, OpenMode::Read))?;
        let file_length = disk::retry_interrupted(|| file.length())?;
        Ok(OpenFile { file, file_length })
    }
}

/// An open file. `read` pads the file's data with zeros, up to a multiple of `ALIGNMENT`. So the
/// last record is readable even if its padding is missing from the file.
pub(super) struct OpenFile {
    file: Arc<dyn DiskFile>,
    file_length: u64,
}

impl Source for OpenFile {
    fn length(&self) -> u64 {
        self.file_length.next_multiple_of(ALIGNMENT)
    }

    fn next_data(&self, position: u64) -> u64 {
        // `read` pads the end of the file with zeros. Treat this padding as data, not as a hole.
        if position >= self.file_length {
            position
        } else {
            self.file.next_data(position).unwrap_or(position)
        }
    }

    fn read(&self, position: u64, buffer: &mut [u8]) -> io::Result<()> {
        let there = usize::try_from(self.file_length.saturating_sub(position)).unwrap_or(usize::MAX);
        let (held, after) = buffer.split_at_mut(there.min(buffer.len()));
        if after.len() as u64 >= ALIGNMENT {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        after.fill(0);
        disk::read_exact_at(self.file.as_ref(), held, position)
    }
}

/// Consecutive intact frames in a file.
#[derive(Debug, Clone)]
pub struct Piece {
    /// The number of the file, for [`Found::name`].
    pub file: usize,
    /// The checksum seed of the frames.
    pub seed: Seed,
    /// The ordinals and positions of the frames.
    pub run: Run,
    /// Whether this is one frame whose ordinal no neighbour confirms. It may be of another segment.
    pub(super) is_lone: bool,
}

impl Piece {
    /// One piece for each run that contains a record.
    pub(super) fn all(file: usize, seed: Seed, scan: &Outcome) -> Vec<Piece> {
        let runs = scan.runs.iter().filter(|run| !run.ordinals.is_empty());
        runs.map(|run| Piece { file, seed, run: run.clone(), is_lone: scan.is_lone(run) }).collect()
    }

    pub(super) fn carved(file: usize, carved: &CarvedRun) -> Piece {
        Piece { file, seed: carved.seed, run: carved.run.clone(), is_lone: carved.is_lone }
    }

    pub(super) fn records(&self) -> u64 {
        u64::from(self.run.ordinals.end - self.run.ordinals.start)
    }
}

/// The recovered data of one segment. The data can come from several files.
#[derive(Debug, Clone, Default)]
pub(super) struct Segment {
    pub(super) head: Option<Head>,
    /// The first offset of the segment, according to its base sector. The set has several values
    /// only if copies of that sector disagree.
    pub(super) bases: BTreeSet<u64>,
    /// The epoch in the base sector.
    pub(super) epoch: Option<u64>,
    pub(super) pieces: Vec<Piece>,
    /// The highest watermark in the segment's frames, relative to the segment's first offset. A
    /// watermark proves that all records below it were durable.
    pub(super) watermark: Option<i64>,
    /// Whether a store of this segment has no gap, and only zeros after its last complete batch.
    pub(super) looks_complete: bool,
}

impl Segment {
    /// Adds consecutive frames, and the base sectors that have their seed.
    pub(super) fn add_carved(&mut self, file: usize, carved: &Carved, run: &CarvedRun) {
        self.bases.extend(carved.bases.iter().filter(|base| base.seed == run.seed).map(|base| base.base));
        self.watermark = self.watermark.max(run.watermark);
        self.pieces.push(Piece::carved(file, run));
    }

    /// The offset in the base sector, if all copies of that sector agree.
    pub(super) fn base(&self) -> Option<u64> {
        self.bases.first().copied().filter(|_| self.bases.len() == 1)
    }

    /// The ordinal after the last record.
    pub(super) fn end(&self) -> u32 {
        self.pieces.iter().map(|piece| piece.run.ordinals.end).max().unwrap_or(0)
    }

    /// Returns what an inspection would find if all pieces were in one store. The byte positions
    /// and lengths in the result have no meaning, and the first offset is not decided yet.
    pub(super) fn findings(&self, id: u64, state: SegmentState) -> SegmentFindings {
        let mut runs: Vec<Run> = self.pieces.iter().map(|piece| piece.run.clone()).collect();
        sort::by_key(&mut runs, |run| (run.ordinals.start, run.ordinals.end));
        runs.dedup_by(|run, before| run.ordinals.end <= before.ordinals.end);
        let watermark = self.watermark.map(|relative| Watermark { relative, position: 0 });
        let tail = (!self.looks_complete).then_some(0..0);
        let scan = Some(Outcome { runs, watermark, tail, ..Outcome::default() });
        let store =
            StoreFindings::Present { length: 0, head: self.head, base: self.base(), epoch: self.epoch };
        SegmentFindings {
            id,
            state,
            base: None,
            store,
            proven: None,
            scan,
            scanned_bytes: 0,
            index_defect: None,
        }
    }
}

/// Records of another log, or of an unknown segment.
#[derive(Debug, Clone)]
pub struct Loose {
    /// The frames.
    pub piece: Piece,
    /// The uuid of the log and the id of the segment, if known.
    pub of: Option<([u8; 16], u64)>,
}

/// A store in `quarantine/`.
#[derive(Debug, Clone)]
pub struct Quarantined {
    /// The path of the store, relative to the log's directory.
    pub file: String,
    /// The number of intact records.
    pub records: u64,
    /// The offsets that the records had, if known.
    pub offsets: Option<Range<u64>>,
}

/// Whether the MANIFEST can be used.
#[derive(Debug, Clone)]
pub enum Manifest {
    /// The MANIFEST is intact.
    Whole(Box<State>),
    /// The MANIFEST cannot be used.
    Unusable {
        /// The reason, as one word.
        word: &'static str,
        /// The reason, as a sentence.
        why: String,
    },
}

impl Manifest {
    pub(super) fn state(&self) -> Option<&State> {
        match self {
            Manifest::Whole(state) => Some(state),
            Manifest::Unusable { .. } => None,
        }
    }
}

/// Everything that a salvage has found.
#[derive(Debug)]
pub struct Found {
    /// The MANIFEST of the source.
    pub manifest: Manifest,
    /// Whether an intact MANIFEST may have lost a truncation, which would change the offsets of a store.
    pub(super) is_end_in_doubt: bool,
    /// The file `WATERMARK`, if it counts beside an intact MANIFEST.
    pub(super) watermark: Option<manifest::Watermark>,
    /// The intact edits, if the MANIFEST cannot be used.
    pub(super) hints: Hints,
    pub(super) files: Vec<SourceFile>,
    /// The uuid of the log, if known.
    pub uuid: Option<[u8; 16]>,
    pub(super) created_millis: Option<u64>,
    pub(super) segments: BTreeMap<u64, Segment>,
    /// Whether the original ids of the segments are known. If not, the segments get new ids in the
    /// order of their offsets.
    pub(super) ids_are_known: bool,
    pub(super) loose: Vec<Loose>,
    /// The stores that a recovery has removed from the log.
    pub quarantined: Vec<Quarantined>,
    /// The unreadable bytes, as pairs of (number of the file, byte range).
    pub unreadable: Vec<(usize, Range<u64>)>,
    /// Messages about what the salvage could not determine.
    pub unknown: Vec<String>,
    /// Other remarks.
    pub notes: Vec<String>,
}

impl Found {
    pub(super) fn new(manifest: Manifest) -> Found {
        Found {
            manifest,
            is_end_in_doubt: false,
            watermark: None,
            hints: Hints::default(),
            files: Vec::new(),
            uuid: None,
            created_millis: None,
            segments: BTreeMap::new(),
            ids_are_known: true,
            loose: Vec::new(),
            quarantined: Vec::new(),
            unreadable: Vec::new(),
            unknown: Vec::new(),
            notes: Vec::new(),
        }
    }

    /// Describes segment `id` as an inspection does, even if nothing of it was found.
    pub(super) fn describe(&self, id: u64, state: SegmentState) -> SegmentFindings {
        let proven = self.watermark.and_then(|it| it.records_of(id, &state));
        SegmentFindings { proven, ..self.segments.get(&id).cloned().unwrap_or_default().findings(id, state) }
    }

    /// Adds a file. Returns its number.
    pub(super) fn add_file(&mut self, file: SourceFile) -> usize {
        self.files.push(file);
        self.files.len() - 1
    }

    /// The name of a file in reports.
    pub fn name(&self, file: usize) -> &str {
        self.files.get(file).map_or("", |file| file.name.as_str())
    }

    /// The path of the first file that the salvage has read.
    pub fn first_path(&self) -> Option<&Path> {
        self.files.first().map(|file| file.path.as_path())
    }

    /// Computes a segment id from a checksum seed and the log's uuid. If the seed belongs to
    /// another log, the computed id is usually huge. So this function rejects huge ids.
    pub(super) fn segment_of(&self, seed: Seed) -> Option<u64> {
        let named = self.manifest.state().map_or(0, |state| state.last_id);
        let highest = self.segments.last_key_value().map_or(0, |(id, _)| *id).max(named);
        seed.segment_id(&self.uuid?).filter(|id| (1..=highest.saturating_mul(4).max(1 << 16)).contains(id))
    }
}
