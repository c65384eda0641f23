//! Data types for the result of checking a log. An [`Assessment`] says where the log ends, which
//! records were durable, and what is damaged. It lists damage for all segments, but lists intact
//! frames only for unsealed segments. [`verdict`](super::verdict) creates the assessment, and
//! [`plan`](super::plan()) uses it.

use std::ops::Range;

use crate::format::scan::{Defect, Run};

/// The condition of a log.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Verdict {
    /// No record is missing, and the log ends with a complete batch.
    Clean,
    /// The log ends with a torn write: extra bytes follow the last valid record. Nothing proves
    /// that these bytes were acknowledged. Recovery removes them from the log, and reports them.
    Tear,
    /// Acknowledged records are damaged or missing. By default, Stonelog refuses to open the log,
    /// and removes nothing from it.
    Damage,
}

/// Says how recovery knows that the records below `proven_end` were durable.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Proof {
    /// No record is known to be durable, so `proven_end` is the log's first offset.
    Start,
    /// A Seal edit in the manifest.
    Seal {
        /// The id of the sealed segment.
        id: u64,
    },
    /// A Close edit in the manifest.
    Close,
    /// The proof comes from a `Create` edit in the manifest. The edit's `born` field says which
    /// records were already durable.
    Born {
        /// The id of the segment.
        id: u64,
    },
    /// The proof comes from a frame. A frame's header says which records were already durable when
    /// the frame was written.
    Watermark {
        /// The id of the segment.
        id: u64,
        /// The frame's position in its store.
        position: u64,
    },
    /// The proof comes from the file `WATERMARK`.
    WatermarkFile,
    /// The proof comes from the manifest's lists of damaged and lost records. Only acknowledged
    /// records get into these lists.
    Declared,
    /// The manifest lists a snapshot. It was listed after all records below it were durable.
    Snapshot,
    /// The proof comes from an unfinished copy, left by an interrupted recovery. If the copy begins
    /// at offset N, all records below N were already durable.
    LeftoverCopy {
        /// The store's id.
        id: u64,
    },
}

impl Proof {
    /// Describes the proof in words. `end` is the offset after the last record that is proven
    /// durable.
    pub fn describe(&self, end: u64) -> String {
        match self {
            Proof::Start => format!("the log starts at offset {end}"),
            Proof::Seal { id } => format!("the MANIFEST says that segment {id:x} ends at offset {end}"),
            Proof::Close => format!("the log was closed cleanly at offset {end}"),
            Proof::Snapshot => format!("the MANIFEST lists a snapshot of all records below offset {end}"),
            Proof::Born { id } => {
                format!(
                    "the MANIFEST says that all records below offset {end} were durable when segment {id:x} was \
                     created"
                )
            }
            Proof::Watermark { id, position } => format!(
                "the frame at byte {position} of segment {id:x} proves that all records below offset {end} were durable"
            ),
            Proof::WatermarkFile => {
                format!("the file WATERMARK says that all records below offset {end} were durable")
            }
            Proof::Declared => format!(
                "the MANIFEST lists records up to offset {end} as damaged or lost, so these records had been \
                 acknowledged"
            ),
            Proof::LeftoverCopy { id } => format!(
                "store {id:x} was left by an interrupted recovery, and begins at offset {end}. All earlier \
                 records were durable"
            ),
        }
    }
}

/// The assessment of a log: its end, and all damage.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Assessment {
    /// The log's files prove that every record below this offset was durable.
    pub proven_end: u64,
    /// The evidence for `proven_end`.
    pub proof: Proof,
    /// The end of the intact records. Below this offset, no record is missing, and all batches are
    /// complete.
    pub valid_end: u64,
    /// The condition of the whole log.
    pub verdict: Verdict,
    /// An ordered list of the unsealed segments whose first offset is known.
    pub placed: Vec<Placed>,
    /// Unsealed segments that contain data, but whose first offset is unknown.
    pub unplaced: Vec<u64>,
    /// All damage in the log.
    pub damage: Vec<DamageFound>,
    /// `true` if the inspection trusted the `Close` edit, and did not scan for the end of the log.
    pub close_holds: bool,
    /// Whether the number of lost records is known.
    pub loss_is_bounded: bool,
    /// The location of `proven_end`, as `(segment id, file position)`. It is `None` if the record
    /// just before `proven_end` is damaged or missing.
    pub proven_position: Option<(u64, u64)>,
}

/// An unsealed segment whose first offset is known.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Placed {
    /// The id of the segment.
    pub id: u64,
    /// The offset of the segment's first record.
    pub base: u64,
    /// The first offset of the next segment, if it is known. All records of this segment have lower
    /// offsets.
    pub limit: Option<u64>,
    /// If this store also contains the record at offset `limit`, this field is that record's
    /// position. The store's data from this position onwards is ignored, because the next segment
    /// begins at offset `limit`.
    pub limit_position: Option<u64>,
    /// The intact frames, grouped into runs. A run is a sequence of frames without a gap.
    pub runs: Vec<Run>,
    /// The range of non-zero bytes after the last complete batch.
    pub tail: Option<Range<u64>>,
}

/// The kind of damage. In the output of `log-repair`, each kind has a stable error code.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum DamageKind {
    /// The manifest lists a store, but the file does not exist.
    StoreMissing,
    /// A store exists, but cannot be opened.
    StoreUnreadable,
    /// A store is shorter than the manifest says.
    StoreShort,
    /// The head of a store is damaged, or belongs to another store.
    Head,
    /// The store's base sector has an unexpected first offset. The expected offset comes from the
    /// manifest, or from the end of the previous segment.
    Base,
    /// Frames are damaged. The `Defect`, if known, says what is wrong with the first damaged frame.
    Frames(Option<Defect>),
    /// No store contains the records.
    NoStore,
    /// The disk cannot read the bytes.
    Unreadable,
    /// The log was not closed, and its shared journal is missing or damaged.
    Journal,
}

/// A damaged part of a log.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DamageFound {
    /// The kind of damage.
    pub kind: DamageKind,
    /// The id of the segment.
    pub id: u64,
    /// The position of the damage in the store, if known.
    pub position: Option<u64>,
    /// The offsets of the unreadable records, if known.
    pub offsets: Option<Range<u64>>,
    /// A description of the damage.
    pub what: String,
}
