//! Why a node takes no part in a log.
//!
//! The ledger stores the reason of a fence only as text, and nodes report it to each other as text. So this
//! module finds the cause in that text. Invariant: the words below never change.

/// A reason begins with this if the log lacks its journal.
pub(crate) const OF_JOURNAL: &str = "the journal ";
/// One of these follows the journal's path if it has been away.
pub(crate) const JOURNAL_IS_MISSING: &str = " is missing. If it was moved, put it back";
pub(crate) const JOURNAL_IS_BACK: &str = " is back, but its copy may be unfinished";
/// The whole reason, if nothing else is wrong.
const OF_COPY: &str = "the data directory is a copy, which may be old";

/// The state of a journal that has been away from its place.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum AbsentJournal {
    /// It is still away.
    Missing,
    /// It is back, but its copy may be unfinished.
    Back,
}

impl AbsentJournal {
    /// `text` is the reason of a fence, or a message that includes one.
    pub fn named_in(text: &str) -> Option<AbsentJournal> {
        if text.contains(JOURNAL_IS_BACK) {
            Some(AbsentJournal::Back)
        } else if text.contains(JOURNAL_IS_MISSING) {
            Some(AbsentJournal::Missing)
        } else {
            None
        }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Cause {
    AbsentJournal,
    /// The journal is in its place, but cannot restore the end of the log.
    UnfitJournal,
    /// Only this one is a mere suspicion, which an operator can dismiss.
    Copy,
    Other,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Fence {
    why: String,
    cause: Cause,
    /// Whether the witness went back together with the log, so that it says nothing about the loss.
    pub(crate) blind: bool,
}

impl Fence {
    /// A new fence gets its cause in the same way as a stored one, so a restart cannot change it.
    pub(crate) fn new(why: String) -> Fence {
        let cause = if AbsentJournal::named_in(&why).is_some() {
            Cause::AbsentJournal
        } else if why.starts_with(OF_JOURNAL) {
            Cause::UnfitJournal
        } else if why == OF_COPY {
            Cause::Copy
        } else {
            Cause::Other
        };
        Fence { why, cause, blind: false }
    }

    pub(crate) fn of_copy() -> Fence {
        Fence::new(OF_COPY.to_string())
    }

    pub(crate) fn blind_if(self, blind: bool) -> Fence {
        Fence { blind, ..self }
    }

    pub(crate) fn why(&self) -> &str {
        &self.why
    }

    pub(crate) fn is_of_journal(&self) -> bool {
        matches!(self.cause, Cause::AbsentJournal | Cause::UnfitJournal)
    }

    pub(crate) fn is_of_copy(&self) -> bool {
        self.cause == Cause::Copy
    }

    pub(super) fn has_missed_journal(&self) -> bool {
        self.cause == Cause::AbsentJournal
    }

    /// Keeps this reason, unless it is a mere suspicion, or only the other one casts doubt on the witness.
    pub(super) fn merged_with(self, other: Option<Fence>) -> Fence {
        let Some(other) = other else { return self };
        if self.is_of_copy() {
            return other;
        }
        let blind = self.blind || other.blind;
        if other.is_of_journal() && !self.is_of_journal() && !blind { other } else { self.blind_if(blind) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_reasons_that_releases_have_stored_keep_their_meaning() {
        let missing = "the journal /n/journal is missing. If it was moved, put it back";
        let back =
            "the journal /n/journal is back, but its copy may be unfinished. At this start, x was missing";
        for (why, cause, journal) in [
            (missing, Cause::AbsentJournal, Some(AbsentJournal::Missing)),
            (back, Cause::AbsentJournal, Some(AbsentJournal::Back)),
            (
                "the journal /n/journal cannot replace the store x, which is missing",
                Cause::UnfitJournal,
                None,
            ),
            ("the data directory is a copy, which may be old", Cause::Copy, None),
            ("the store /n/logs/the journal /x is missing", Cause::Other, None),
        ] {
            assert_eq!(Fence::new(why.to_string()).cause, cause, "{why}");
            assert_eq!(
                AbsentJournal::named_in(&format!("the log is fenced, because {why}.")),
                journal,
                "{why}"
            );
        }
    }
}
