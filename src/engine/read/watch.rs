//! While followers are waiting, this module polls the files for records that another process has
//! written.
//!
//! A read-only log has one polling thread for all its followers. Invariant: the thread runs as long
//! as any follower waits.
//!
//! Polling is necessary, because OS file notifications do not work on every filesystem. One poll
//! takes only a few microseconds.
//!
//! A log that nobody reads causes no polls. Its open files would keep the space of deleted stores in
//! use. So a background task closes such files, for as long as the log exists.

use std::sync::Arc;
use std::time::Duration;

use crate::disk::{Background, without_signals};
use crate::engine::pool::threads::{self, Task};
use crate::engine::read::{Live, Reads};
use crate::error::{Error, Result};
use crate::support::sync::atomic::Ordering;
use crate::support::sync::{EXPLORED, lock, thread};

/// The shortest polling interval. The interval doubles each time a poll finds no change. When a
/// poll finds a change, the interval is reset to `SHORTEST`.
const SHORTEST: Duration = Duration::from_micros(100);
/// The longest polling interval. At this interval, followers see a new record after 2 ms on
/// average.
const LONGEST: Duration = Duration::from_millis(4);
/// If this many consecutive polls find no waiting follower, the polling thread exits.
const LOOKS_ALONE: u32 = 250;
/// After this many consecutive polls have failed, the followers get the error. An occasional
/// failure is normal, because the writer may change a file during a poll.
const MOST_FAILURES: u32 = 100;
/// The time between two checks for deleted files.
const SWEEP_EVERY: Duration = Duration::from_secs(1);

impl Reads {
    /// Starts the task that closes the files which another process has deleted.
    pub(crate) fn start_sweeping(self: &Arc<Reads>) {
        let Some(live) = &self.live else { return };
        // Under shuttle, every deadline has passed, so the task would never rest.
        if self.shared.background == Background::Inline || EXPLORED {
            return;
        }
        match threads::of_process() {
            Ok(pool) => {
                let sweep = self.in_background(Reads::sweep);
                live.sweeper.get_or_init(|| Task::new(pool, sweep)).demand_within(SWEEP_EVERY);
            }
            Err(error) => tracing::warn!(%error, "a thread that closes deleted files could not be started"),
        }
    }

    /// Whoever drops a closed log waits for `work`, which keeps the directory open.
    fn in_background(self: &Arc<Reads>, work: fn(&Reads)) -> impl Fn() + Send + Sync + use<> {
        let reads = Arc::downgrade(self);
        let users = self.shared.tasks.users.clone();
        move || {
            let Some(_using) = users.enter() else { return };
            reads.upgrade().iter().for_each(|reads| work(reads));
        }
    }

    fn sweep(&self) {
        self.shared.place.disk.close_deleted();
        if let Some(sweeper) = self.live.as_ref().and_then(|live| live.sweeper.get()) {
            sweeper.demand_within(SWEEP_EVERY);
        }
    }

    /// Starts the polling thread, unless it is already running.
    pub(crate) fn watch(self: &Arc<Reads>) -> Result<()> {
        let Some(live) = &self.live else { return Ok(()) };
        if self.shared.background == Background::Inline {
            return self.refresh_following();
        }
        if !live.is_watched.swap(true, Ordering::AcqRel) {
            *lock(&live.trouble) = None;
            let look_on = self.in_background(Reads::look_on);
            let thread = thread::Builder::new().name("stonelog-watch".to_string());
            if let Err(error) = without_signals(|| thread.spawn(look_on)) {
                live.is_watched.store(false, Ordering::Release);
                return Err(Error::no_thread(&self.shared.place.directory, error));
            }
        }
        lock(&live.trouble).clone().map_or(Ok(()), Err)
    }

    fn look_on(&self) {
        let Some(live) = &self.live else { return };
        let (mut pause, mut alone, mut failures) = (SHORTEST, 0, 0);
        while self.goes_on(live, &mut alone) {
            let before = self.shared.durable_end();
            match self.refresh_following() {
                Ok(()) => {
                    failures = 0;
                    *lock(&live.trouble) = None;
                }
                Err(error) => {
                    failures = MOST_FAILURES.min(failures + 1);
                    let is_final = failures >= MOST_FAILURES || matches!(error, Error::Replaced { .. });
                    if is_final && lock(&live.trouble).is_none() {
                        tracing::warn!(%error, "new records from the writer process cannot be read");
                        *lock(&live.trouble) = Some(error);
                        self.shared.wake_followers();
                    }
                }
            }
            pause = if self.shared.durable_end() == before { LONGEST.min(pause * 2) } else { SHORTEST };
            thread::park_timeout(pause);
        }
    }

    /// Returns whether to keep polling. Polling stops after `LOOKS_ALONE` consecutive polls without
    /// a waiting follower. It stops immediately if the log is closed or poisoned.
    fn goes_on(&self, live: &Live, alone: &mut u32) -> bool {
        *alone = if self.shared.followers.is_empty() { *alone + 1 } else { 0 };
        if *alone < LOOKS_ALONE && self.writer.check_over().is_ok() {
            return true;
        }
        live.is_watched.store(false, Ordering::SeqCst);
        // A follower may have registered just before `is_watched` was cleared. That follower saw
        // `is_watched == true`, so it relies on this thread to poll. Check for followers again
        // before exiting.
        !self.shared.followers.is_empty()
            && self.writer.check_over().is_ok()
            && !live.is_watched.swap(true, Ordering::SeqCst)
    }
}
