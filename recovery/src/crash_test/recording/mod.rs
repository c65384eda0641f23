//! Turns the output of strace into the events of a [`Recording`]. Nothing here touches a file.
//!
//! `strace` parses the text, `processes` follows descriptors, `places` resolves paths, and `interpreter` knows
//! what each call does. Invariant: any text gives a recording or an error, within a bounded amount of memory.

mod interpreter;
mod places;
mod processes;
mod strace;

use std::collections::BTreeSet;
use std::path::PathBuf;

use stonelog::internals::recorded::Recording;

pub(super) use interpreter::{MOST_FILE_BYTES, TRACED_CALLS, interpret};
pub(super) use places::{Exclusions, Surroundings};

/// What a program has done.
pub(super) struct Recorded {
    pub(super) recording: Recording,
    /// The lines of its output, without their line breaks.
    pub(super) promises: Vec<Vec<u8>>,
    pub(super) printed_bytes: u64,
    /// Whether it has several, and has made them all at once, or after its last change.
    pub(super) are_promises_late: bool,
    pub(super) changed_outside: BTreeSet<PathBuf>,
}

/// For fuzzing: interprets `trace` as the recording of a program in `/d`, whose output is `/out`.
pub(crate) fn try_on_any_text(trace: &[u8]) -> Result<Recording, String> {
    let surroundings = Surroundings {
        directory: "/d".into(),
        stdout: "/out".into(),
        exclusions: Exclusions(glob::Pattern::new("*-shm").into_iter().collect()),
        umask: 0o22,
    };
    interpret(trace, &surroundings, Recording::default()).map(|recorded| recorded.recording)
}
