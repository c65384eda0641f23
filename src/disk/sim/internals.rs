//! What Stonelog's own tests need of a [`SimDisk`]: digests, traces, moments, and the pace of the clock.
//!
//! Invariant: none of these calls counts as a step of the simulation.

use super::SimDisk;
use super::moment::Moment;
use super::trace::TraceEntry;

/// More methods of [`SimDisk`].
pub trait SimInternals {
    /// Sets how many milliseconds the clock advances each time it is read. The default is 10. A
    /// `tick` of zero stops the clock, so two test runs can produce identical disks.
    fn set_tick_millis(&self, tick: u64);

    /// A hash of the disk's visible content: names, lengths, and bytes. The hash does not show how
    /// much space is used, or which changes are still pending. Right after a power loss, nothing is
    /// pending, so two disks with the same hash are equivalent. But with [`Stale`](super::UnwrittenBytes::Stale) bytes,
    /// the two disks can differ after the next power loss.
    #[must_use]
    fn digest(&self) -> u64;

    /// Like `digest`, but hashes only the durable content, without the pending changes.
    #[must_use]
    fn durable_digest(&self) -> u64;

    /// A hash of the pending changes, in their order. If two disks have the same `digest`,
    /// `durable_digest`, and `pending_digest`, a power loss has the same effect on both.
    #[must_use]
    fn pending_digest(&self) -> u64;

    /// If `on` is `true`, the disk starts to record every step. Otherwise, it stops recording and
    /// deletes the recorded steps.
    fn record_trace(&self, on: bool);

    /// The recorded steps so far.
    #[must_use]
    fn trace(&self) -> Vec<TraceEntry>;

    /// With `true`, the disk saves a copy of itself before every change, and in the middle of every
    /// write. With `false`, the disk stops copying, and deletes the copies.
    fn record_moments(&self, on: bool);

    /// Returns the copies that were made since the last call.
    #[must_use]
    fn take_moments(&self) -> Vec<Moment>;
}

impl SimInternals for SimDisk {
    fn set_tick_millis(&self, tick: u64) {
        self.state().tick_millis = tick;
    }

    fn digest(&self) -> u64 {
        self.state().medium.digest(false)
    }

    fn durable_digest(&self) -> u64 {
        self.state().medium.digest(true)
    }

    fn pending_digest(&self) -> u64 {
        self.state().medium.pending_digest()
    }

    fn record_trace(&self, on: bool) {
        let mut state = self.state();
        state.trace = on.then(|| state.trace.take().unwrap_or_default());
    }

    fn trace(&self) -> Vec<TraceEntry> {
        self.state().trace.clone().unwrap_or_default()
    }

    fn record_moments(&self, on: bool) {
        self.state().moments = on.then(Vec::new);
    }

    fn take_moments(&self) -> Vec<Moment> {
        self.state().moments.as_mut().map(std::mem::take).unwrap_or_default()
    }
}
