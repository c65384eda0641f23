//! Polls for a moment before it sleeps. Waking an idle core takes longer than a call that needs no sync.
//!
//! Invariant: polling in vain makes the next waits sleep at once. So an idle queue, a slow disk and a busy
//! machine each waste at most one [`SPIN`] in [`MOST_SKIPPED`] waits.

use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::time::Duration;

use rustix::event::{PollFd, Timespec};
use rustix::io::Result;

use crate::support::sync::deadline::steady_micros;

/// The other side must be able to wake and answer in this time, or neither would ever stay awake.
const SPIN: Duration = Duration::from_micros(80);
/// In such a short wait, an owner lets its clients join a sync. They need the processor for that.
const SHORT_WAIT: Duration = Duration::from_millis(2);
const MOST_SKIPPED: u32 = 256;

/// For the waits of one thread at a time. A race only changes when it sleeps.
#[derive(Debug, Default)]
pub(super) struct Spin {
    is_allowed: AtomicBool,
    /// It grows fourfold when polling is in vain, and falls by one when it is not.
    penalty: AtomicU32,
    /// After this many more waits, it polls again.
    skipped: AtomicU32,
}

impl Spin {
    pub(super) fn allow(&self, is_allowed: bool) {
        self.is_allowed.store(is_allowed, Ordering::Relaxed);
    }

    /// Returns how many of `watched` are ready.
    pub(super) fn poll(&self, watched: &mut [PollFd<'_>], timeout: Duration) -> Result<usize> {
        if timeout <= SHORT_WAIT || !self.is_allowed.load(Ordering::Relaxed) || !self.is_due() {
            return poll(watched, timeout);
        }
        // What is ready at once says nothing about how long the other side takes.
        if let ready @ 1.. = poll(watched, Duration::ZERO)? {
            return Ok(ready);
        }
        let start = steady_micros();
        while Duration::from_micros(steady_micros() - start) < SPIN {
            if let ready @ 1.. = poll(watched, Duration::ZERO)? {
                self.note_success();
                return Ok(ready);
            }
        }
        self.note_failure();
        poll(watched, timeout - SPIN)
    }

    fn is_due(&self) -> bool {
        let skipped = self.skipped.load(Ordering::Relaxed);
        self.skipped.store(skipped.saturating_sub(1), Ordering::Relaxed);
        skipped == 0
    }

    fn note_success(&self) {
        self.penalty.store(self.penalty.load(Ordering::Relaxed).saturating_sub(1), Ordering::Relaxed);
    }

    fn note_failure(&self) {
        let penalty = (self.penalty.load(Ordering::Relaxed) * 4).clamp(1, MOST_SKIPPED);
        self.penalty.store(penalty, Ordering::Relaxed);
        self.skipped.store(penalty, Ordering::Relaxed);
    }
}

fn poll(watched: &mut [PollFd<'_>], timeout: Duration) -> Result<usize> {
    rustix::event::poll(watched, Timespec::try_from(timeout).ok().as_ref())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// How many of 10,000 waits poll, if each `nth` try is in vain.
    fn tries(spin: &Spin, nth: u32) -> u32 {
        let mut tries = 0;
        for _ in (0..10_000).filter(|_| spin.is_due()) {
            tries += 1;
            if tries % nth == 0 { spin.note_failure() } else { spin.note_success() }
        }
        tries
    }

    #[test]
    fn polling_in_vain_becomes_rare_and_comes_back_when_it_pays() {
        let spin = Spin::default();
        assert!(tries(&spin, 1) < 50);
        assert!(tries(&spin, 2) < 100);
        assert!(tries(&spin, 1000) > 9700);
    }
}
