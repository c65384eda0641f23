//! Turns the output of strace into the events of a [`Recording`]. Nothing here touches a file.
//!
//! `strace` parses the text, `processes` follows descriptors, `maps` follows memory, `places` sorts paths, and
//! `interpreter` knows what each call does. Invariant: any text gives a recording or an error, within a bounded
//! amount of memory.

mod interpreter;
mod maps;
mod places;
mod processes;
mod strace;

use std::collections::BTreeSet;
use std::path::PathBuf;

use stonelog::internals::recorded::{Event, Recording};

pub(super) use interpreter::{MOST_FILE_BYTES, TRACED_CALLS, interpret};
pub(super) use places::{Exclusions, Mounts, Surroundings};
pub(super) use strace::DELAYED;

/// What a program has done.
pub(super) struct Recorded {
    pub(super) recording: Recording,
    /// The lines of its output, without their line breaks.
    pub(super) promises: Vec<Vec<u8>>,
    pub(super) printed_bytes: u64,
    pub(super) changed_outside: BTreeSet<PathBuf>,
    /// The syncs that a promise had no extra time to overtake.
    pub(super) undelayed_syncs: u64,
    /// Whether appends to one file have overlapped in time.
    pub(super) has_races: bool,
}

impl Recorded {
    /// Whether there are several promises, and all came at once, or after the last change.
    pub(super) fn are_promises_late(&self) -> bool {
        let events = self.recording.events();
        let is_promise = |event: &Event| matches!(event, Event::Promise);
        let first = events.iter().position(is_promise);
        let first_burst =
            events.iter().skip(first.unwrap_or(0)).take_while(|event| is_promise(event)).count();
        let count = self.promises.len();
        count > 1 && (first_burst == count || first >= self.recording.end_of_changes())
    }
}

/// For fuzzing: interprets `trace` as the recording of a program in `/d`, whose output is `/out`.
pub(crate) fn try_on_any_text(trace: &[u8]) -> Result<Recording, String> {
    let surroundings = Surroundings {
        directory: "/d".into(),
        stdout: "/out".into(),
        exclusions: Exclusions(glob::Pattern::new("*-shm").into_iter().collect()),
        umask: 0o22,
        mounts: Mounts::parse(b"1 0 8:1 / / rw\n2 1 0:5 / /dev rw", "/d".as_ref()),
    };
    interpret(trace, &surroundings, Recording::default(), &|_, _, _| false).map(|recorded| recorded.recording)
}
