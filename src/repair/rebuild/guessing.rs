//! Says which records one pass of a survey may guess.
//!
//! Invariant: whatever tries candidates against a checksum asks [`Guessing::allows`] first.

use std::collections::BTreeSet;

/// Records, each given by the id of its segment and by its ordinal. A guess can come before its offset is known.
pub(crate) type RecordIds = BTreeSet<(u64, u32)>;

/// The records that one pass of a survey may guess.
#[derive(Debug, Clone)]
pub(crate) enum Guessing {
    /// This pass finds out which guesses there are.
    All,
    Only(RecordIds),
}

/// How much time a survey may spend on its guesses.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Effort {
    /// For a plan, which must offer every guess that can be found.
    Full,
    /// For a check, which only counts the guesses. Among many damaged places, it may miss some.
    Brief,
}

impl Guessing {
    pub(crate) fn allows(&self, id: u64, ordinal: u32) -> bool {
        match self {
            Guessing::All => true,
            Guessing::Only(records) => records.contains(&(id, ordinal)),
        }
    }

    pub(crate) fn allows_nothing(&self) -> bool {
        matches!(self, Guessing::Only(records) if records.is_empty())
    }
}
