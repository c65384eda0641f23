//! The files and the intact records that a salvage has found. To save memory, this module keeps
//! only the positions of the records, not their payloads.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::ops::Range;
use std::path::PathBuf;
use std::sync::Arc;

use stonelog::disk::{self, Disk, DiskFile, OpenMode};
use stonelog::internals::frame::{ALIGNMENT, Seed};
use stonelog::internals::manifest::State;
use stonelog::internals::scan::{Run, Source};
use stonelog::internals::store::Origin;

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
pub(super) struct Piece {
    /// The index of the file in [`Found::files`].
    pub(super) file: usize,
    pub(super) seed: Seed,
    pub(super) run: Run,
}

impl Piece {
    pub(super) fn records(&self) -> u64 {
        u64::from(self.run.ordinals.end - self.run.ordinals.start)
    }
}

/// The recovered data of one segment.
#[derive(Debug, Clone, Default)]
pub(super) struct Segment {
    pub(super) origin: Option<Origin>,
    /// The first offset of the segment, according to its base sector. The set has several values
    /// only if copies of that sector disagree.
    pub(super) bases: BTreeSet<u64>,
    pub(super) pieces: Vec<Piece>,
    /// The highest watermark in the segment's frames, relative to the segment's first offset. A
    /// watermark proves that all records below it were durable.
    pub(super) watermark: Option<i64>,
    /// The number of records, if the segment looks complete. A complete segment has no gap and no
    /// unfinished batch. Only zeros follow its last frame.
    pub(super) whole_end: Option<u32>,
}

/// Records of another log, or of an unknown segment.
#[derive(Debug, Clone)]
pub(super) struct Loose {
    pub(super) piece: Piece,
    /// The uuid of the log and the id of the segment, if known.
    pub(super) of: Option<([u8; 16], u64)>,
}

/// A store in `quarantine/`.
#[derive(Debug, Clone)]
pub(super) struct Quarantined {
    pub(super) file: String,
    pub(super) records: u64,
    pub(super) offsets: Option<Range<u64>>,
}

/// Whether the MANIFEST can be used.
#[derive(Debug, Clone)]
pub(super) enum Manifest {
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

    pub(super) fn word(&self) -> &'static str {
        match self {
            Manifest::Whole(_) => "whole",
            Manifest::Unusable { word, .. } => word,
        }
    }
}

/// Everything that a salvage has found.
#[derive(Debug)]
pub(super) struct Found {
    pub(super) manifest: Manifest,
    pub(super) files: Vec<SourceFile>,
    pub(super) uuid: Option<[u8; 16]>,
    pub(super) created_millis: Option<u64>,
    pub(super) segments: BTreeMap<u64, Segment>,
    /// Whether the original ids of the segments are known. If not, the segments get new ids in the
    /// order of their offsets.
    pub(super) ids_are_known: bool,
    pub(super) loose: Vec<Loose>,
    pub(super) quarantined: Vec<Quarantined>,
    /// The unreadable bytes, as pairs of (index into `files`, byte range).
    pub(super) unreadable: Vec<(usize, Range<u64>)>,
    /// Messages about what the salvage could not determine.
    pub(super) unknown: Vec<String>,
    /// Other remarks.
    pub(super) notes: Vec<String>,
}

impl Found {
    pub(super) fn new(manifest: Manifest) -> Found {
        Found {
            manifest,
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

    /// Adds a file. Returns its index.
    pub(super) fn add_file(&mut self, path: PathBuf, name: String) -> usize {
        self.files.push(SourceFile { path, name });
        self.files.len() - 1
    }

    pub(super) fn name(&self, file: usize) -> &str {
        self.files.get(file).map_or("", |file| file.name.as_str())
    }
}
