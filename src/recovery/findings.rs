//! The results of inspecting a log directory, as plain data. The results are only facts.
//! [`verdict`](super::verdict) and [`plan`](super::plan()) decide what these facts mean.

use std::collections::BTreeMap;
use std::ops::Range;
use std::path::PathBuf;

use super::assessment::Assessment;
use crate::format::frame::Seed;
use crate::format::names;
use crate::format::scan::Outcome;
use crate::manifest::{Reading, SegmentState, State};
use crate::segment::store::{self, Head};
use crate::support::mutant::{self, Mutant};

/// The names of the files in a log directory.
#[derive(Debug, Clone, Default)]
pub struct Listing {
    /// Whether the directory exists.
    pub exists: bool,
    /// Whether there is a MANIFEST.
    pub manifest: bool,
    /// Whether there is a file `JOURNAL`.
    pub journal: bool,
    /// Whether there is a file `WATERMARK` that belongs to the log.
    pub watermark: bool,
    /// Whether that file is intact, although there is no MANIFEST.
    pub(crate) is_watermark_orphaned: bool,
    /// The lengths of the stores in bytes, by segment id.
    pub stores: BTreeMap<u64, u64>,
    /// The lengths of the indexes in bytes, by segment id.
    pub indexes: BTreeMap<u64, u64>,
    /// The ids of the snapshot files, and their lengths.
    pub snapshots: BTreeMap<u64, u64>,
    /// Temporary files that remain after a crash.
    pub temporary: Vec<String>,
    /// Files that Stonelog does not recognise. It ignores them.
    pub strange: Vec<String>,
    /// Files in `quarantine/`.
    pub quarantined: Vec<String>,
    /// The names in `repair/`. There is one directory for each repair.
    pub repairs: Vec<String>,
}

impl Listing {
    /// Names a file that Stonelog writes only after a log's first MANIFEST is durable.
    pub fn proof_of_a_log(&self) -> Option<String> {
        let stores = self.stores.keys().map(|id| names::store(*id));
        let indexes = self.indexes.keys().map(|id| names::index(*id));
        let snapshots = self.snapshots.keys().map(|id| names::file(*id));
        let snapshots = snapshots.filter(|_| !mutant::on(Mutant::SnapshotProvesNoLog));
        let watermark = self.is_watermark_orphaned.then(|| names::WATERMARK.to_string());
        stores.chain(indexes).chain(snapshots).chain(watermark).next()
    }

    /// Whether the first backup into this directory is unfinished. In that case, the directory has
    /// no MANIFEST yet.
    pub fn is_unfinished_backup(&self) -> bool {
        !self.manifest && self.temporary.iter().any(|name| name == names::UNFINISHED_BACKUP)
    }

    /// Whether the stores are only the first part of an import or a salvage.
    pub(crate) fn is_unfinished_import(&self) -> bool {
        !self.manifest && self.temporary.iter().any(|name| name == names::UNFINISHED_IMPORT)
    }
}

/// The facts about a store file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum StoreFindings {
    /// The manifest lists the store, but the file does not exist.
    Missing,
    /// The store could not be opened.
    Unreadable {
        /// The error message.
        why: String,
    },
    /// The store exists, but was not read.
    Listed {
        /// The length in bytes.
        length: u64,
    },
    /// The store exists, and its first two sectors were read.
    Present {
        /// The length in bytes.
        length: u64,
        /// The first sector of the store, if this sector is intact.
        head: Option<Head>,
        /// The offset of the store's first record, if the store's base sector is intact.
        base: Option<u64>,
        /// The epoch of the store's first records. `None` if the base sector is not intact.
        epoch: Option<u64>,
    },
}

impl StoreFindings {
    /// Parses the first two sectors of a store, without needing a manifest. `length` is the file
    /// size. `uuid` and `id` identify the expected log and segment.
    pub fn of_sectors(length: u64, sectors: &[u8], uuid: &[u8; 16], id: u64) -> StoreFindings {
        let base = usize::try_from(store::BASE_POSITION)
            .ok()
            .and_then(|start| sectors.get(start..))
            .and_then(|sector| store::parse_base(sector, Seed::of_segment(uuid, id)));
        let (base, epoch) = base.map(|base| (base.offset, store::epoch_in(uuid, base.epoch))).unzip();
        StoreFindings::Present { length, head: Head::parse(sectors), base, epoch }
    }

    /// Returns the file size, or `None` if the file is missing or unreadable.
    pub fn length(&self) -> Option<u64> {
        match self {
            StoreFindings::Listed { length } | StoreFindings::Present { length, .. } => Some(*length),
            StoreFindings::Missing | StoreFindings::Unreadable { .. } => None,
        }
    }

    /// Returns the offset of the store's first record, if the store's base sector is intact.
    pub fn base(&self) -> Option<u64> {
        match self {
            StoreFindings::Present { base, .. } => *base,
            _ => None,
        }
    }

    /// Returns the epoch of the store's first records, or `None` if the base sector is not intact.
    pub fn epoch(&self) -> Option<u64> {
        match self {
            StoreFindings::Present { epoch, .. } => *epoch,
            _ => None,
        }
    }

    /// Returns the head, if it is intact.
    pub fn head(&self) -> Option<&Head> {
        match self {
            StoreFindings::Present { head, .. } => head.as_ref(),
            _ => None,
        }
    }
}

/// The facts about a segment that is in the manifest.
#[derive(Debug, Clone)]
pub struct SegmentFindings {
    /// The id of the segment.
    pub id: u64,
    /// The segment's state in the manifest.
    pub state: SegmentState,
    /// The offset of the segment's first record, if it is known. Use this, and not the offsets in
    /// `state` and `store`, which are only the evidence for it.
    pub base: Option<u64>,
    /// The store file.
    pub store: StoreFindings,
    /// The segment's durable records according to the file `WATERMARK`, which names one unsealed segment.
    pub proven: Option<Range<u64>>,
    /// The result of scanning the frames, if the store was scanned.
    pub scan: Option<Outcome>,
    /// The number of scanned bytes.
    pub scanned_bytes: u64,
    /// A description of the defect in the index. `None` if the index is intact or was not checked.
    pub index_defect: Option<String>,
}

impl SegmentFindings {
    /// Whether the store has an intact frame.
    pub(crate) fn has_frames(&self) -> bool {
        self.scan.as_ref().is_some_and(|scan| !scan.runs.is_empty())
    }

    /// Whether the segment may have been empty at the MANIFEST's last edit. A truncation gives such a
    /// segment a new first offset, so its listed base is right only if no edit is lost.
    fn may_have_moved(&self) -> bool {
        self.state.seal.is_none() && self.state.born.is_none()
    }

    /// Whether the store was begun after a truncation that `state` lacks.
    pub(crate) fn follows_lost_truncation(&self, state: &State) -> bool {
        let has_unknown_epoch = self.store.epoch().is_some_and(|epoch| !state.history.may_know(epoch));
        state.closed.is_none() && self.may_have_moved() && has_unknown_epoch
    }

    /// Whether the store has lost its base sector, so that its offsets depend on the MANIFEST's last edit.
    pub(crate) fn depends_on_last_edit(&self) -> bool {
        self.may_have_moved() && self.has_frames() && self.store.base().is_none() && self.proven.is_none()
    }
}

/// A store that is not in the manifest.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct UnnamedStore {
    /// The segment id in the name of the file.
    pub id: u64,
    /// The length in bytes.
    pub length: u64,
    /// The first sector of the store, if this sector is intact.
    pub head: Option<Head>,
    /// The offset of the store's first record, if the store's base sector is intact. The base
    /// sector is read only if `id` is higher than the manifest's last id.
    pub base: Option<u64>,
    /// Whether the store contains a valid frame that belongs to this log. The inspection looks for
    /// frames only if `id` is higher than the manifest's last id.
    pub has_frames: bool,
    /// Whether the log has used this store. `true` if a frame marks one of the store's records as
    /// durable. That frame proves that the log had already added the store to the manifest. This
    /// field is computed only if `id` is above the manifest's `last_id`.
    pub in_service: bool,
}

/// Everything that an inspection found.
#[derive(Debug, Clone)]
pub struct Findings {
    /// The log directory.
    pub directory: PathBuf,
    /// The names in the directory.
    pub listing: Listing,
    /// The manifest.
    pub manifest: Reading,
    /// The segments that are in the manifest, in order.
    pub segments: Vec<SegmentFindings>,
    /// The stores that are not in the manifest.
    pub unnamed: Vec<UnnamedStore>,
    /// The assessment, if the manifest is intact.
    pub assessment: Option<Assessment>,
}

impl Findings {
    /// Returns the path of a segment's store.
    pub fn store_path(&self, id: u64) -> PathBuf {
        self.directory.join(crate::format::names::store(id))
    }

    pub(crate) fn segment(&self, id: u64) -> Option<&SegmentFindings> {
        self.segments.get(self.segments.binary_search_by_key(&id, |segment| segment.id).ok()?)
    }

    /// Returns the total number of scanned bytes.
    pub fn scanned_bytes(&self) -> u64 {
        self.segments.iter().map(|segment| segment.scanned_bytes).sum()
    }
}
