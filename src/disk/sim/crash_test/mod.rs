//! Crash tests for the programs of users.
//!
//! `watch` copies the disk at the crash points of one run. `search` decides which runs to make, and checks
//! each state with the user's restart. A `history` names one state, and `explanation` describes it.
//!
//! Invariant: a test that passes has checked at least one state, with a program that changed the simulated
//! disk and a restart that looked at it.

mod attempt;
mod explanation;
mod failure;
mod files;
mod history;
mod report;
mod runner;
mod sample;
mod search;
mod watch;

use std::error::Error;
use std::sync::{Arc, Mutex, PoisonError};

pub use failure::CrashFailure;
pub use report::CrashReport;
pub(super) use watch::Watch;

use super::SimDisk;
use attempt::attempt;
use runner::{Program, Runner};
use search::{Limits, Search};

/// The default of [`CrashTest::max_runs`].
const MAX_RUNS: u64 = 10_000;

/// Crashes a program at each step in each way, and runs its restart on each state.
///
/// ```
/// use stonelog::disk::sim::CrashTest;
///
/// CrashTest::new().run(
///     |disk, promises| {
///         let log = disk.options().open("/orders")?;
///         promises.push(log.append("paid 42")?);
///         Ok(())
///     },
///     |disk, promised| {
///         let log = disk.options().open("/orders")?;
///         assert!(promised.iter().all(|offset| log.offsets().contains(offset)));
///         Ok(())
///     },
/// );
/// ```
///
/// The first closure is the *program*. It notes in [`Promises`] what it has told the outside world. The
/// second is the *restart*. It recovers and checks, and gets the promises from before the crash. It fails
/// the test with an error or a panic. docs/library/CRASH-TESTS.md is the introduction.
///
/// # What it tries
///
/// - A *step* is a call that changes the disk. The program crashes before each step, in the middle of each
///   write, before each promise, and after its end.
/// - Each crash is a kill, and a power cut with each kind of [`Loss`](super::Loss).
/// - The program runs again with a failure of each sync, and with a disk that is full at each step that
///   needs space. The space returns after the first call that it failed, or else after the hundredth. An
///   error or a panic of the program is then one more crash.
/// - The restart is crashed like the program, and runs again. It meets no fault. So a check that changes the
///   disk, such as taking the jobs of a queue, must work on a [`fork`](SimDisk::fork).
///
/// Equal states run once. Two states are equal if their files, their unsynced changes, and the `Debug` text
/// of their promises are equal.
///
/// Both closures run many times, and should make the same calls each time. With threads, the real clock or
/// the order of a `HashMap`, each failure is still real, but the search can miss states, and a replay can
/// differ. Shared queues and an [`Appender`](crate::Appender) start a thread, and are refused.
///
/// The first test installs a panic hook, which keeps the panics of the two closures off the terminal. Other
/// panics go to the earlier hook.
#[derive(Debug, Clone)]
#[must_use = "a test does nothing until you call `run`"]
pub struct CrashTest {
    limits: Limits,
    disk: Option<SimDisk>,
    replay: Option<String>,
}

impl Default for CrashTest {
    fn default() -> CrashTest {
        CrashTest::new()
    }
}

impl CrashTest {
    /// A test with all kinds of crashes and faults, on an empty disk.
    pub fn new() -> CrashTest {
        let limits = Limits { seed: 0, max_runs: MAX_RUNS, has_faults: true, has_power_cuts: true };
        CrashTest { limits, disk: None, replay: None }
    }

    /// Sets the budget: about how often the two closures run in all. The default is 10,000. A search that
    /// needs more takes an even sample of the steps, of the faults, and of the restarts.
    pub fn max_runs(mut self, runs: u64) -> CrashTest {
        self.limits.max_runs = runs;
        self
    }

    /// Sets the seed that chooses the sample, how writes are torn, and when a log does its background work.
    /// The default is 0.
    pub fn seed(mut self, seed: u64) -> CrashTest {
        self.limits.seed = seed;
        self
    }

    /// With `false`, no sync fails, and the disk is never full.
    pub fn faults(mut self, faults: bool) -> CrashTest {
        self.limits.has_faults = faults;
        self
    }

    /// With `false`, each crash is a kill. Use it for a program that promises no more than
    /// [`write_through`](crate::Options::write_through) does.
    pub fn power_cuts(mut self, power_cuts: bool) -> CrashTest {
        self.limits.has_power_cuts = power_cuts;
        self
    }

    /// Starts each run of the program on a copy of this disk, with its files and its
    /// [`Capabilities`](super::Capabilities). Use it for a set-up that the test need not crash.
    pub fn disk(mut self, disk: &SimDisk) -> CrashTest {
        self.disk = Some(disk.fork());
        self
    }

    /// Checks only one state. A failure prints this text. The program, the disk and the seed must be the same.
    /// Panics go to the usual hook, so `RUST_BACKTRACE` works.
    pub fn replay(mut self, state: &str) -> CrashTest {
        self.replay = Some(state.to_string());
        self
    }

    /// Runs the test, and prints its report.
    ///
    /// # Panics
    /// With the text of the [`CrashFailure`]. Inside `proptest!`, that shrinks the input.
    #[track_caller]
    #[allow(clippy::panic, reason = "this is how a test fails")]
    pub fn run<T: std::fmt::Debug>(
        &self,
        program: impl Fn(&SimDisk, &Promises<T>) -> Result<(), Box<dyn Error>>,
        restart: impl Fn(&SimDisk, &[T]) -> Result<(), Box<dyn Error>>,
    ) -> CrashReport {
        match self.try_run(program, restart) {
            Ok(report) => {
                println!("{report}");
                report
            }
            Err(failure) => panic!("{failure}"),
        }
    }

    /// Like [`run`](Self::run), but prints nothing, and returns the failure.
    ///
    /// # Errors
    /// If a restart fails, or if the program fails without a fault. Also if the test has proven nothing: the
    /// program did not change the simulated disk, or no restart looked at it.
    pub fn try_run<T: std::fmt::Debug>(
        &self,
        program: impl Fn(&SimDisk, &Promises<T>) -> Result<(), Box<dyn Error>>,
        restart: impl Fn(&SimDisk, &[T]) -> Result<(), Box<dyn Error>>,
    ) -> Result<CrashReport, CrashFailure> {
        let is_quiet = self.replay.is_none();
        let restart = &restart;
        // The search does not know `T`. So it is compiled once, with the library's optimisation.
        self.search(&|disk| {
            let promises = Promises { disk: disk.clone(), values: Arc::default() };
            let outcome = attempt(is_quiet, &|| program(disk, &promises));
            let values = promises.values;
            let restart = move |disk: &SimDisk, count: usize| {
                let values = values.lock().unwrap_or_else(PoisonError::into_inner);
                attempt(is_quiet, &|| restart(disk, values.get(..count).unwrap_or(&values)))
            };
            (outcome, Box::new(restart))
        })
    }

    fn search<'a>(&self, program: &'a Program<'a>) -> Result<CrashReport, CrashFailure> {
        let start = self.disk.clone().unwrap_or_else(|| SimDisk::new(self.limits.seed));
        let search = Search::new(Runner::new(&start, self.limits.seed, program), self.limits);
        match &self.replay {
            Some(state) => search.replay(state),
            None => search.run(),
        }
    }
}

/// What a program in a [`CrashTest`] has told the outside world, such as "order 42 is paid". A clone refers
/// to the same list.
#[derive(Debug)]
pub struct Promises<T> {
    disk: SimDisk,
    values: Arc<Mutex<Vec<T>>>,
}

impl<T: std::fmt::Debug> Promises<T> {
    /// Notes a promise. The restart gets it after each later crash.
    ///
    /// A program can also note what it is about to do. The restart then knows which changes may have happened.
    pub fn push(&self, promise: T) {
        let text = format!("{promise:?}");
        // The lock keeps both lists in the same order.
        let mut values = self.values.lock().unwrap_or_else(PoisonError::into_inner);
        values.push(promise);
        self.disk.state().watch_promise(text);
    }
}

impl<T> Clone for Promises<T> {
    fn clone(&self) -> Promises<T> {
        Promises { disk: self.disk.clone(), values: self.values.clone() }
    }
}
