//! Decides which thread of a client reads the answers. All functions are pure.
//!
//! Usually the background thread does, and wakes the caller. A program that makes one blocking call after the
//! other reads its answers itself, which spares a thread switch for each.
//!
//! Invariant: while a call is unanswered, a caller reads, or the background thread watches for answers.

/// Each change of the reader wakes the background thread, so a mix of calls must not cause one each time.
const LEAST_LONE_CALLS: u32 = 3;

/// What the background thread watches the connection for.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum Watch {
    #[default]
    Answers,
    /// So it greets a new owner at once, also while the program makes no call.
    End,
    /// The caller is about to read what has woken it.
    Nothing,
}

#[derive(Default)]
pub(super) struct Reading {
    /// How many blocking calls in a row had no other call beside them.
    lone_calls: u32,
    pub(super) is_by_caller: bool,
    pub(super) watch: Watch,
}

impl Reading {
    /// Returns whether this caller reads.
    pub(super) fn note_call(&mut self, is_lone: bool) -> bool {
        self.lone_calls = if is_lone { self.lone_calls.saturating_add(1) } else { 0 };
        let reads = self.lone_calls >= LEAST_LONE_CALLS && !self.is_by_caller;
        self.is_by_caller |= reads;
        reads
    }

    pub(super) fn note_disconnection(&mut self) {
        self.lone_calls = 0;
        self.is_by_caller = false;
    }

    pub(super) fn note_pause(&mut self) {
        self.lone_calls = 0;
    }

    /// `awaits_frames` says that a call or the `Hello` is unanswered.
    pub(super) fn needed_watch(&self, awaits_frames: bool) -> Watch {
        let expects_caller = self.lone_calls >= LEAST_LONE_CALLS && !awaits_frames;
        if self.is_by_caller || expects_caller { Watch::End } else { Watch::Answers }
    }
}
