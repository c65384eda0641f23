//! Describes the steps of a repair, and the records that will be lost. All functions are pure.
//!
//! An operator reads these descriptions. Each description names the file that the step affects. If
//! a step affects records, its description contains their offsets.

use std::fmt;
use std::ops::Range;

use super::mend::Mend;
use crate::format::names;
use crate::manifest::OffsetRanges;

/// The acknowledged records that a repair cannot restore.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Loss {
    /// The offsets of the lost records.
    pub offsets: OffsetRanges,
    /// `Some(offset)` if the repair cannot tell where the log ended. An unknown number of records
    /// may be lost, starting at `offset`.
    pub open_from: Option<u64>,
    /// Offsets before the start of the repaired log. Either a truncation has removed their records, or
    /// their stores are lost. Only the lost MANIFEST could tell.
    pub before_start: Option<Range<u64>>,
}

impl Loss {
    /// Whether no record is lost.
    pub fn is_nothing(&self) -> bool {
        self.offsets.is_empty() && self.open_from.is_none() && self.before_start.is_none()
    }

    /// Returns the offset ranges that the caller must accept as lost. `end` is the next offset of
    /// the repaired log.
    pub fn ranges(&self, end: u64) -> Vec<Range<u64>> {
        let mut all = self.offsets.clone();
        all.insert(self.before_start.clone().unwrap_or_default());
        if let Some(from) = self.open_from {
            all.insert(from..end);
        }
        let mut ranges: Vec<Range<u64>> = all.iter().collect();
        // Include `from..end` even if it is empty. The repair does not know where the log ended. By
        // accepting this range, the caller confirms that the log ended at `end`.
        ranges.extend(self.open_from.filter(|from| *from == end).map(|from| from..from));
        ranges
    }
}

/// The repair did not run, because it would lose records. To allow the repair, the caller must pass
/// the exact offset ranges of these records.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct LossRefused {
    /// The offset ranges that the caller must accept as lost.
    pub wanted: Vec<Range<u64>>,
    /// The ranges that the caller has accepted.
    pub named: Vec<Range<u64>>,
    /// `Some(offset)` if the repair cannot tell where the log ended. An unknown number of records
    /// may be lost, starting at `offset`. The caller must specify the log's end offset.
    pub open_from: Option<u64>,
}

impl fmt::Display for LossRefused {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        /// The maximum number of ranges in the message.
        const MOST: usize = 20;
        let word = |range: &Range<u64>, option: &str| match self.open_from {
            Some(from) if from == range.start => format!("{option}{from}..B"),
            _ => format!("{option}{}..{}", range.start, range.end),
        };
        let words = |ranges: &[Range<u64>], option: &str| {
            let mut words: Vec<String> = ranges.iter().take(MOST).map(|range| word(range, option)).collect();
            let more = ranges.len().saturating_sub(MOST);
            words.extend((more > 0).then(|| format!("and {more} more")));
            words.join(if option.is_empty() { ", " } else { " " })
        };
        if self.wanted.is_empty() {
            return write!(
                f,
                "you accepted the loss of records {}, but this repair would not lose any records. Nothing was changed. Run \
                 the command again without --accept-loss",
                words(&self.named, "")
            );
        }
        let add = if self.wanted.len() > MOST {
            let open = self.open_from.map(|from| format!("--accept-loss {from}..B ")).unwrap_or_default();
            format!("{open}--accept-loss-from FILE (FILE lists one range per line, or is a JSON plan)")
        } else {
            words(&self.wanted, "--accept-loss ")
        };
        write!(f, "this repair would lose records {}", words(&self.wanted, ""))?;
        match self.named.is_empty() {
            true => write!(f, ", and you have not accepted this loss")?,
            false => write!(f, ", but you accepted the loss of records {}", words(&self.named, ""))?,
        }
        write!(f, ". Nothing was changed. To repair the log and accept the loss, use: {add}")?;
        // Print the placeholder B instead of guessing the end offset. Operators may copy a printed
        // number without checking it.
        self.open_from.map_or(Ok(()), |_| {
            write!(f, ". The end of the log is unknown, so replace B with the last record's offset plus 1")
        })
    }
}

/// One step of a repair.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Action {
    /// Build a new MANIFEST from the stores, or from a MANIFEST that was renamed or moved.
    RebuildManifest {
        /// The defect of the old MANIFEST.
        why: Unusable,
        /// The path of the MANIFEST that was found, relative to the log's directory.
        found_in: Option<String>,
    },
    /// Rewrite a store. The new store has a correct head and a correct base sector. Unreadable
    /// bytes become zeros.
    RewriteStore {
        /// The changes to the store.
        mend: Mend,
    },
    /// End a segment after its last intact record.
    Seal {
        /// The id of the segment.
        id: u64,
        /// The offset after the segment's last record.
        next_offset: u64,
        /// The position after the segment's last frame.
        length: u64,
    },
    /// Make records durable by copying them into a new store.
    Copy {
        /// The id of the new segment.
        id: u64,
        /// The offsets of the records.
        offsets: Range<u64>,
        /// The segments from which the records are copied.
        from: Vec<u64>,
    },
    /// Remove a segment that has no intact record.
    Drop {
        /// The id of the segment.
        id: u64,
        /// The reason.
        why: &'static str,
    },
    /// Mark records as lost. Reading a lost record returns `Error::Lost`.
    DeclareLost {
        /// The offsets of the records.
        offsets: Range<u64>,
        /// The segment that contained the records, if it is known.
        segment: Option<u64>,
    },
    /// Rebuild an index.
    WriteIndex {
        /// The id of the segment.
        id: u64,
    },
    /// Move a file into `repair/`. No new file takes its place, except that an intact copy replaces
    /// a snapshot.
    TakeOut {
        /// The name of the file.
        name: String,
        /// The reason.
        why: &'static str,
    },
    /// Write a new MANIFEST with the results of the preceding steps. This MANIFEST marks the log as
    /// cleanly closed.
    WriteManifest {
        /// The generation of the new MANIFEST.
        generation: u64,
        /// The offset that the next record gets.
        next_offset: u64,
    },
}

impl fmt::Display for Action {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Action::RebuildManifest { found_in: None, .. } => {
                write!(f, "build a new MANIFEST from the stores")
            }
            Action::RebuildManifest { found_in: Some(path), .. } => {
                write!(f, "build a new MANIFEST from {path}")
            }
            Action::RewriteStore { mend } => {
                let mut what = Vec::new();
                what.extend(mend.misnamed.as_ref().map(|path| format!("the content of {path}")));
                what.extend(mend.unsynced.then(|| "data that may not be on disk yet".to_string()));
                what.extend((!mend.back.is_empty()).then(|| "the recovered records".to_string()));
                what.extend(mend.head_gone.then(|| "a new header".to_string()));
                what.extend(mend.base_gone.then(|| format!("its first offset, {}", mend.base)));
                if !mend.unreadable.is_empty() {
                    let bytes: u64 = mend.unreadable.iter().map(|range| range.end - range.start).sum();
                    what.push(format!("zeros for {bytes} unreadable bytes"));
                }
                write!(f, "write {} again, with {}", names::store(mend.id), what.join(" and "))
            }
            Action::Seal { id, next_offset, length } => {
                write!(f, "set the end of {} to offset {next_offset} (byte {length})", names::store(*id))
            }
            Action::Copy { id, offsets, from } => {
                let from: Vec<String> = from.iter().map(|id| names::store(*id)).collect();
                write!(
                    f,
                    "copy records {}..{} from {} into {}",
                    offsets.start,
                    offsets.end,
                    from.join(", "),
                    names::store(*id)
                )
            }
            Action::Drop { id, why } => write!(f, "remove segment {id:x}: {why}"),
            Action::DeclareLost { offsets, segment } => {
                match offsets.end - offsets.start {
                    1 => write!(f, "give up record {}", offsets.start)?,
                    _ => write!(f, "give up records {}..{}", offsets.start, offsets.end)?,
                }
                segment.map_or(Ok(()), |id| write!(f, " ({})", names::store(id)))
            }
            Action::WriteIndex { id } => write!(f, "write {} again from its store", names::index(*id)),
            Action::TakeOut { name, why } if names::id_of_snapshot(name).is_some() => {
                write!(f, "replace {name} with an intact copy: {why}")
            }
            Action::TakeOut { name, why } => write!(f, "remove {name} from the log: {why}"),
            Action::WriteManifest { generation, next_offset } => {
                write!(
                    f,
                    "write a new MANIFEST (generation {generation}). The next record gets offset {next_offset}"
                )
            }
        }
    }
}

/// Why a repair does not use the log's own MANIFEST.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Unusable {
    /// There is none.
    Missing,
    /// It was renamed or moved.
    Elsewhere,
    /// It lacks its latest entries.
    Outdated,
    /// The caller has asked for [`Basis::Stores`](super::Basis::Stores).
    Ignored,
    /// It has the damage that the text describes.
    Damaged(String),
}

impl fmt::Display for Unusable {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Unusable::Missing => "it is missing",
            Unusable::Elsewhere => "it is in another place",
            Unusable::Outdated => "it is outdated: its latest entries are missing",
            Unusable::Ignored => "it is ignored, as requested",
            Unusable::Damaged(what) => what,
        })
    }
}
