//! The report of a recovery. A program can read its fields, or print it for an operator.

use std::fmt;
use std::ops::Range;

use super::assessment::Verdict;

/// A byte range that recovery dropped from the log. The bytes were not erased from the file.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct CutTail {
    /// The name of the file that contained the bytes.
    pub file: String,
    /// The range of positions in that file.
    pub positions: Range<u64>,
    /// Whether the file was moved to `quarantine/`. If `false`, the file is still in the log's
    /// directory.
    pub quarantined: bool,
}

/// What Stonelog found and did when it opened the log. See [`Log::recovery`](crate::Log::recovery).
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Recovery {
    /// Whether Stonelog created a new log, because the directory had none.
    pub begun: bool,
    /// Whether the log was closed cleanly after its last use. If `true`, opening the log needed no
    /// scan.
    pub clean: bool,
    /// The condition of the log.
    pub verdict: Verdict,
    /// The log's files prove that every record below this offset was durable.
    pub proven_end: u64,
    /// A description of the proof for `proven_end`.
    pub proof: String,
    /// The end of the intact records. Below this offset, no record is missing, and all batches are
    /// complete.
    pub valid_end: u64,
    /// The offset that the next record gets.
    pub next_offset: u64,
    /// The number of bytes that were scanned for frames.
    pub scanned_bytes: u64,
    /// Records that were intact, but not known to be durable. Recovery copied them into a new
    /// segment to make them durable.
    pub copied: Range<u64>,
    /// The byte ranges that recovery dropped from the log. There was no proof that their data was
    /// acknowledged.
    pub cut: Vec<CutTail>,
    /// The files that recovery deleted. They are leftovers of interrupted operations, or files that
    /// were replaced by a copy.
    pub removed: Vec<String>,
    /// Files that were moved to `quarantine/`.
    pub quarantined: Vec<String>,
    /// Records that cannot be read.
    pub damaged: Vec<Range<u64>>,
}

impl Recovery {
    /// Replaces the ends that a writer has outdated, after a refresh has found that the log ends at `end`.
    pub(crate) fn refreshed(&mut self, end: u64) {
        self.proven_end = end;
        self.proof =
            format!("the running writer has proven that all records below offset {end} were durable");
        self.valid_end = end;
        self.next_offset = end;
        self.copied = end..end;
    }
}

impl fmt::Display for Recovery {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.begun {
            return write!(f, "a new log, which begins at offset {}", self.next_offset);
        }
        if self.clean {
            write!(f, "closed cleanly at offset {}", self.next_offset)?;
        } else {
            write!(
                f,
                "the log was not closed; {} bytes scanned; {} ({}); intact records reach offset {}",
                self.scanned_bytes,
                self.proof,
                match self.verdict {
                    Verdict::Clean => "no damage",
                    Verdict::Tear => "the last write was interrupted",
                    Verdict::Damage => "DAMAGE",
                },
                self.valid_end,
            )?;
        }
        if !self.copied.is_empty() {
            write!(
                f,
                "; records {}..{} copied to a new segment and synced",
                self.copied.start, self.copied.end
            )?;
        }
        for cut in &self.cut {
            write!(
                f,
                "; {} bytes at byte {} of {} removed from the log, but kept {}",
                cut.positions.end - cut.positions.start,
                cut.positions.start,
                cut.file,
                if cut.quarantined { "in quarantine/" } else { "in the file" }
            )?;
        }
        for range in &self.damaged {
            write!(f, "; records {}..{} are damaged and cannot be read", range.start, range.end)?;
        }
        write!(f, "; next offset {}", self.next_offset)
    }
}
