//! Polls the files for new records from another process, on behalf of waiting followers.
//!
//! Each read-only log with followers has one polling thread. Invariant: while a follower waits, a
//! thread checks the files.
//!
//! The log does not use the file notifications of the operating system, because they do not work on
//! all filesystems. A check takes only a few microseconds.

use std::sync::Arc;
use std::time::Duration;

use crate::disk::Background;
use crate::engine::core::{Core, lock};
use crate::engine::other_process::Live;
use crate::error::{Error, Result};
use crate::sync::atomic::Ordering;
use crate::sync::thread;

/// The pause after a check that found a change. After each check without a change, the pause
/// doubles.
const SHORTEST: Duration = Duration::from_micros(100);
/// The longest pause between two checks. With this pause, followers see a new record after 2 ms on
/// average.
const LONGEST: Duration = Duration::from_millis(4);
/// The thread ends after this many consecutive checks without a waiting follower.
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

    /// Returns whether the thread must check again. The thread ends if no follower waits, or if no
    /// more records can become durable.
    fn goes_on(&self, live: &Live, alone: &mut u32) -> bool {
        *alone = if self.followers.is_empty() { *alone + 1 } else { 0 };
        if *alone < LOOKS_ALONE && self.check_over().is_ok() {
            return true;
        }
        live.is_watched.store(false, Ordering::SeqCst);
        // Check the list again, because a new follower may have registered just now. That follower
        // found `is_watched` set, so it relies on this thread.
        !self.followers.is_empty()
            && self.check_over().is_ok()
            && !live.is_watched.swap(true, Ordering::SeqCst)
    }
}
