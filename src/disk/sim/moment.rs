//! Copies the disk before each change during a test.
//!
//! Invariant: each copy shows what a crash at that moment would leave on the disk. So a test needs
//! only one run to check all possible crashes.

use super::{SimDisk, State};

/// A copy of the disk at one point of a test. See [`record_moments`](super::internals::SimInternals::record_moments).
#[derive(Debug, Clone)]
pub struct Moment {
    /// The copy of the disk. The copy has no open handles.
    pub disk: SimDisk,
    /// The sequence number of the next change, counted from 1. If `mid_write` is set, it is the
    /// sequence number of the write in progress.
    pub mutation: u64,
    /// Whether the disk was copied in the middle of a write.
    pub mid_write: bool,
}

impl State {
    /// Saves a copy of the disk. Call this function just before a change.
    pub(super) fn note_moment(&mut self) {
        let mutation = self.mutations + 1;
        self.keep_moment(mutation, false, |_| {});
    }

    /// Saves a copy of the disk. Only a prefix of `bytes` is written to the copy. The prefix length
    /// is random.
    pub(super) fn note_mid_write(&mut self, file: u64, bytes: &[u8], position: u64) {
        let mutation = self.mutations;
        self.keep_moment(mutation, true, |state| {
            let count = state.chance.below_length(bytes.len().saturating_add(1));
            // Ignore the result: this write affects only the copy. The caller gets the result of
            // the real write.
            drop(state.medium.write(file, bytes.get(..count).unwrap_or(bytes), position));
        });
    }

    pub(super) fn keep_moment(&mut self, mutation: u64, mid_write: bool, change: impl FnOnce(&mut State)) {
        let Some(mut moments) = self.moments.take() else { return };
        moments.push(Moment { disk: self.fork(change), mutation, mid_write });
        self.moments = Some(moments);
    }
}
