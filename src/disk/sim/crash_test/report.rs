//! What a crash test that has passed says about itself.
//!
//! Invariant: a search that has left something out says so.

use std::collections::BTreeSet;
use std::fmt;

/// How far a [`CrashTest`](super::CrashTest) has come. Its `Display` has the details.
#[derive(Debug, Clone, Default)]
#[non_exhaustive]
pub struct CrashReport {
    /// The number of distinct states on which the restart has passed.
    pub states: u64,
    /// Whether the search has ended before its budget did: it has tried each crash point and each fault. What
    /// was left of the budget went into more samples, which do not count here.
    pub is_complete: bool,
    pub(super) extent: Extent,
    pub(super) points: Progress,
    pub(super) faults: Progress,
    pub(super) restarts: Progress,
    pub(super) resumes: Progress,
    /// Those of restarts, and of resumed programs.
    pub(super) later_faults: Progress,
    pub(super) sampled: BTreeSet<Sampled>,
    pub(super) further_seeds: u64,
}

/// What even a complete search only samples.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Sampled {
    Cuts,
    Losses,
    LaterFaults,
}

impl Sampled {
    const fn name(self) -> &'static str {
        match self {
            Sampled::Cuts => "cuts inside writes",
            Sampled::Losses => "partial losses",
            Sampled::LaterFaults => "faults after a crash",
        }
    }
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
        let CrashReport { resumes, later_faults, further_seeds, .. } = self;
        if resumes.found > 0 {
            write!(f, "\nAfter a crash: {resumes} resumed programs, {later_faults} faults.")?;
        } else if later_faults.found > 0 {
            write!(f, "\nAfter a crash: {later_faults} faults.")?;
        }
        if !self.sampled.is_empty() {
            let names: Vec<&str> = self.sampled.iter().map(|sampled| sampled.name()).collect();
            write!(f, "\nOnly sampled, with {further_seeds} further seeds: {}.", names.join(", "))?;
        }
        if self.extent == Extent::Unrepeatable {
            f.write_str("\nThe program makes other calls from run to run, so some states were missed.")
        } else if self.is_complete {
            Ok(())
        } else {
            f.write_str("\nThe budget ended the search. For more, raise `max_runs`, or change the `seed`.")
        }
    }
}
