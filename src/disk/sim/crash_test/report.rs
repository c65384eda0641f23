//! What a crash test that has passed says about itself.
//!
//! Invariant: a search that has left something out says so.

use std::fmt;

/// How far a [`CrashTest`](super::CrashTest) has come. Its `Display` has the details.
#[derive(Debug, Clone, Default)]
#[non_exhaustive]
pub struct CrashReport {
    /// The number of distinct states on which the restart has passed.
    pub states: u64,
    /// Whether the search has ended before its budget did.
    pub is_complete: bool,
    pub(super) extent: Extent,
    pub(super) points: Progress,
    pub(super) faults: Progress,
    pub(super) restarts: Progress,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum Extent {
    #[default]
    Search,
    /// A search whose program made other calls from run to run.
    Unrepeatable,
    Replay,
}

#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Progress {
    pub(super) found: u64,
    pub(super) tried: u64,
}

impl fmt::Display for Progress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.tried != self.found {
            write!(f, "{} of ", self.tried)?;
        }
        write!(f, "{}", self.found)
    }
}

impl fmt::Display for CrashReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.extent == Extent::Replay {
            return f.write_str("The replayed state passed. Remove `replay` to try all other states.");
        }
        let CrashReport { states, points, faults, restarts, .. } = self;
        write!(
            f,
            "{states} states passed: {points} crash points, {faults} faults, {restarts} crashed restarts."
        )?;
        if self.extent == Extent::Unrepeatable {
            f.write_str("\nThe program makes other calls from run to run, so some states were missed.")
        } else if self.is_complete {
            Ok(())
        } else {
            f.write_str("\nThe budget ended the search. For more, raise `max_runs`, or change the `seed`.")
        }
    }
}
