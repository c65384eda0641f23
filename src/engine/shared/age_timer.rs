//! The timer that applies `max_age` while nobody calls the log.
//!
//! Invariant: the timer fires once for each start, a whole period later. Starting it again meanwhile
//! changes nothing, so it fires at most once in a period.

use std::sync::atomic::{AtomicU64, Ordering};

use crate::disk::Background;
use crate::engine::shared::Shared;
use crate::support::sync::EXPLORED;

const STOPPED: u64 = u64::MAX;

/// For a disk without threads: when the timer fires, by the boot clock.
pub(super) struct InlineTimer(AtomicU64);

impl Default for InlineTimer {
    fn default() -> InlineTimer {
        InlineTimer(AtomicU64::new(STOPPED))
    }
}

impl Shared {
    /// Does nothing if the timer runs already, or if the log has no `max_age`.
    pub(crate) fn start_age_timer(&self) {
        let Some(period) = self.options.retention.age_period() else { return };
        match self.background {
            Background::Inline if self.inline_timer.0.load(Ordering::Relaxed) == STOPPED => {
                let period = period.as_millis().try_into().unwrap_or(u64::MAX);
                let due = self.options.disk.boot_millis().saturating_add(period);
                self.inline_timer.0.store(due, Ordering::Relaxed);
            }
            // Under shuttle, every deadline has passed, so the task would never rest.
            Background::Threads if !EXPLORED => self.tasks.expire.demand_within(period),
            _ => {}
        }
    }

    /// For a disk without threads: stops the timer if it is due, and returns whether it was.
    pub(crate) fn take_due_age_timer(&self) -> bool {
        let due = self.inline_timer.0.load(Ordering::Relaxed);
        let is_due = due != STOPPED && due <= self.options.disk.boot_millis();
        is_due && self.inline_timer.0.swap(STOPPED, Ordering::Relaxed) != STOPPED
    }
}
