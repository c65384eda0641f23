//! The decisions about a member that is not open, as three tables. All functions are pure.
//!
//! [`coverage`] says what the journal proves. [`fate`] says what that means for the log: each opening,
//! check, repair and backup asks it. [`need`] says whether a checkpoint may free the member's part.
//!
//! Invariant: unknown is not gone. Only proof makes a log whole, and only proof frees a part.

use std::ops::RangeInclusive;

use crate::format::redo::{Join, Mark};

/// How much of what a log's stores can lack is in its part.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum Coverage {
    Complete,
    /// Writes may be missing, but none after this place. `None` if the member had not written yet.
    GapsBefore(Option<Mark>),
    /// Any number of writes may be missing. This is also the coverage of a member without a Join.
    #[default]
    Unknown,
}

/// `join` is the member's newest one. `intact` reaches from the journal's last gap to its end, and is
/// `None` if nothing proves that end.
pub(super) fn coverage(join: &Join, intact: Option<&RangeInclusive<u64>>) -> Coverage {
    match (intact, join.progress) {
        (None, _) => Coverage::Unknown,
        (Some(intact), _) if join.is_complete && intact.contains(&join.since) => Coverage::Complete,
        (Some(intact), Some(progress)) if intact.contains(&progress.as_of) => {
            Coverage::GapsBefore(progress.end)
        }
        (Some(_), _) => Coverage::Unknown,
    }
}

/// What the log's own files show, with its part laid over them.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Stores {
    /// Each store that needs a write is in its place. The frames were not read, or cannot be judged.
    InPlace,
    /// Such a store is not in its place. The MANIFEST lists it, and so shows the damage.
    Lost,
    /// Such a store is not in its place, and only the journal knows of it.
    Unlisted,
    /// The frames have no gap below `valid_end`, and prove that the log has reached `proven_end`.
    Read { valid_end: u64, proven_end: u64 },
}

/// What damage to the journal has done to a log.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Fate {
    Unharmed,
    /// The log lacks records, and its frames show which. It is damaged like a log without a journal.
    HasGaps,
    /// The journal has lost nothing, but a store for its writes is gone. A repair saves those writes.
    LacksStore,
    /// Any number of its newest records can be missing.
    EndUnknown,
}

pub(super) fn fate(coverage: Coverage, stores: Stores) -> Fate {
    match (coverage, stores) {
        (Coverage::Complete, Stores::Lost) => Fate::LacksStore,
        (Coverage::Unknown, _) | (_, Stores::Lost | Stores::Unlisted) => Fate::EndUnknown,
        (Coverage::Complete | Coverage::GapsBefore(None), _) => Fate::Unharmed,
        (Coverage::GapsBefore(Some(_)), Stores::InPlace) => Fate::EndUnknown,
        (Coverage::GapsBefore(Some(end)), Stores::Read { valid_end, proven_end }) => match end.offset() {
            end if end <= valid_end => Fate::Unharmed,
            end if end <= proven_end => Fate::HasGaps,
            _ => Fate::EndUnknown,
        },
    }
}

/// What a checkpoint finds where the member's Join leads.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Directory {
    /// No Join is left, or the files there cannot tell.
    Unknown,
    /// The log still names this member.
    Linked,
    /// The log durably names it no more, because it was recovered or repaired.
    Unlinked,
    /// There is no log, or another one.
    Gone,
}

/// Whether a part must stay.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Need {
    Yes,
    No,
    /// A log that was moved away may come back. But deleted logs must not fill the disk.
    WhileThereIsRoom,
}

pub(crate) fn need(directory: Directory) -> Need {
    match directory {
        Directory::Unknown | Directory::Linked => Need::Yes,
        Directory::Unlinked => Need::No,
        Directory::Gone => Need::WhileThereIsRoom,
    }
}
