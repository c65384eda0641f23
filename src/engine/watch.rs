//! Polls the files for new records from another process, on behalf of waiting followers.
//!
//! A read-only log has one polling thread for all its followers. Invariant: the thread runs as long
//! as any follower waits.
//!
//! The log polls because OS file notifications do not work on every filesystem. One poll takes only
//! a few microseconds.

use std::sync::Arc;
use std::time::Duration;

use crate::disk::Background;
use crate::engine::core::{Core, lock};
use crate::engine::other_process::Live;
use crate::error::{Error, Result};
use crate::sync::atomic::Ordering;
use crate::sync::thread;

/// The shortest polling interval. The interval doubles each time a poll finds nothing new. A change
/// resets the interval to this value.
const SHORTEST: Duration = Duration::from_micros(100);
/// The longest polling interval. At this interval, followers see a new record after 2 ms on
/// average.
const LONGEST: Duration = Duration::from_millis(4);
/// The polling thread exits if this many polls in a row find no waiting follower.
const LOOKS_ALONE: u32 = 250;
/// If this many checks in a row fail, the followers get the error. A single failure is ignored,
/// because a concurrent file change can cause it.
const MOST_FAILURES: u32 = 100;

impl Core {
    /// Starts the polling thread, unless it is already running.
    pub(crate) fn watch(self: &Arc<Core>) -> Result<()> {
        let Some(live) = &self.live else { return Ok(()) };
        if self.background == Background::Inline {
            return self.refresh();
        }
        if !live.is_watched.swap(true, Ordering::AcqRel) {
            *lock(&live.trouble) = None;
            let core = self.clone();
            let thread = thread::Builder::new().name("stonelog-watch".to_string());
            if let Err(error) = thread.spawn(move || core.look_on()) {
                live.is_watched.store(false, Ordering::Release);
                return Err(Error::io("starting a thread for", &self.place.directory, None, error));
            }
        }
        lock(&live.trouble).clone().map_or(Ok(()), Err)
    }

    fn look_on(&self) {
        let Some(live) = &self.live else { return };
        let (mut pause, mut alone, mut failures) = (SHORTEST, 0, 0);
        while self.goes_on(live, &mut alone) {
            let before = self.durable_end();
            match self.refresh() {
                Ok(()) => {
                    failures = 0;
                    *lock(&live.trouble) = None;
                }
                Err(error) => {
                    failures += 1;
                    if failures == MOST_FAILURES {
                        tracing::warn!(%error, "new records of the writing process cannot be read");
                        *lock(&live.trouble) = Some(error);
                        self.wake_followers();
                    }
                }
            }
            pause = if self.durable_end() == before { LONGEST.min(pause * 2) } else { SHORTEST };
            thread::park_timeout(pause);
        }
    }

    /// Returns whether to keep polling. Polling stops after `LOOKS_ALONE` polls without a waiting
    /// follower. It stops at once when the log can get no more durable records.
    fn goes_on(&self, live: &Live, alone: &mut u32) -> bool {
        *alone = if self.followers.is_empty() { *alone + 1 } else { 0 };
        if *alone < LOOKS_ALONE && self.check_over().is_ok() {
            return true;
        }
        live.is_watched.store(false, Ordering::SeqCst);
        // Check for followers again, because one may have registered just before `is_watched` was
        // cleared. That follower did not start a polling thread, so this thread must keep running.
        !self.followers.is_empty()
            && self.check_over().is_ok()
            && !live.is_watched.swap(true, Ordering::SeqCst)
    }
}
