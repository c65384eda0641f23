//! Crash tests for the programs of users.
//!
//! `watch` copies the disk at the crash points of one run. `point`, `cuts` and `troubles` say which crashes
//! and faults are possible there. `search` decides which of them to try, and `runner` runs a `Subject` on each.
//! Only this file knows that the subject is two closures. A `history` names one state, and `explanation`
//! describes it. `recorded` has the same crash points for the recording of a real program.
//!
//! Invariant: a test that passes has checked at least one state, with a program that changed the simulated
//! disk and a restart that looked at it.

mod attempt;
mod cuts;
mod endless;
mod explanation;
mod failure;
mod files;
mod history;
mod point;
pub mod recorded;
mod report;
mod runner;
mod sample;
mod search;
mod tasks;
mod troubles;
mod watch;

use std::cell::RefCell;
use std::error::Error;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

pub(super) use endless::{CallLimit, stop_endless_run};
pub use failure::CrashFailure;
pub use report::CrashReport;
pub(super) use watch::Watch;

use super::SimDisk;
use attempt::{Verdict, attempt};
use history::{Closure, History};
use runner::{Runner, Subject};
use search::{Limits, Search};

/// The default of [`CrashTest::max_runs`].
const MAX_RUNS: u64 = 10_000;
/// The default of [`CrashTest::timeout`].
const TIMEOUT: Duration = Duration::from_secs(20);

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
/// - A *step* is a call that changes the disk. The program crashes before each step, inside each write, before
///   each promise, and after its end.
/// - Each crash is a kill, and a power cut with each kind of [`Loss`](super::Loss). A kill stops a write only
///   at the end of a page of 4096 bytes. A power cut keeps each sector whole, but can tear a truncation.
/// - The program runs again for each of its calls, and that call fails. A write that extends a file can stop
///   at any byte before it fails, and an overwrite at the end of a sector.
/// - It also runs with a disk that is full from each step that needs space. The space returns after the first
///   call that it failed, or else after the hundredth. After any fault, an error or a panic of the program is
///   one more crash.
/// - The restart meets the same crashes and faults, and then runs again without any. Only that run is judged.
///   So a check that changes the disk, such as taking the jobs of a queue, must work on a
///   [`fork`](SimDisk::fork).
/// - With [`resume`](Self::resume), the program runs again after the restart, and is crashed again.
///
/// The search tries the first and the last place at which each write can stop. If it ends before its budget, it
/// goes on with other places and other random losses, as long as those give new states, for up to 50,000 runs.
///
/// Equal states run once. Two states are equal if their files, their unsynced changes, and the `Debug` text
/// of their promises are equal.
///
/// Both closures run many times, and should make the same calls each time. With threads, the real clock or
/// the order of a `HashMap`, each failure is still real, but the search can miss states, and a replay can
/// differ. Shared queues, streams and an [`Appender`](crate::Appender) start a thread, and are refused.
///
/// The first test installs a panic hook, which keeps the panics of the two closures off the terminal. Other
/// panics go to the earlier hook.
#[derive(Debug, Clone)]
#[must_use = "a test does nothing until you call `run`"]
pub struct CrashTest {
    limits: Limits,
    disk: Option<SimDisk>,
    replay: Option<String>,
    timeout: Duration,
}

impl Default for CrashTest {
    fn default() -> CrashTest {
        CrashTest::new()
    }
}

impl CrashTest {
    /// A test with all kinds of crashes and faults, on an empty disk.
    pub fn new() -> CrashTest {
        let limits = Limits {
            seed: 0,
            max_runs: MAX_RUNS,
            has_faults: true,
            has_power_cuts: true,
            crashes_restarts: true,
            resumes: false,
        };
        CrashTest { limits, disk: None, replay: None, timeout: TIMEOUT }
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

    /// With `false`, no call fails, and the disk is never full.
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

    /// With `true`, the program runs a second time after the restart, on the disk that the restart has left.
    /// It meets crashes and faults again, and the next restart gets the promises of both runs. The program must
    /// be able to go on from the files that it finds. The default is `false`.
    pub fn resume(mut self, resume: bool) -> CrashTest {
        self.limits.resumes = resume;
        self
    }

    /// Sets after how long one run of a closure counts as an endless loop. The default is 20 seconds. Ten times
    /// the duration of the longest run so far is added, and the program has no limit without a crash or a fault.
    ///
    /// Such a run cannot be stopped. So the test prints its state, and **ends the process** with status 101.
    /// [`Duration::MAX`] turns that off. A loop that calls the disk fails earlier, like any other restart.
    pub fn timeout(mut self, timeout: Duration) -> CrashTest {
        self.timeout = timeout;
        self
    }

    /// Starts each run of the program on a copy of this disk, with its files and its
    /// [`Capabilities`](super::Capabilities). Use it for a set-up that the test need not crash.
    pub fn disk(mut self, disk: &SimDisk) -> CrashTest {
        self.disk = Some(disk.fork());
        self
    }

    /// Checks only one state. A failure prints this text, which includes its seed unless that is 0. The program
    /// and the disk must be the same. Panics go to the usual hook, so `RUST_BACKTRACE` works.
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
        // The search does not know `T`. So it is compiled once, with the library's optimisation.
        self.search(&Closures {
            program: &program,
            restart: &restart,
            promises: RefCell::default(),
            is_quiet,
        })
    }

    fn search(&self, subject: &dyn Subject) -> Result<CrashReport, CrashFailure> {
        let Some(text) = &self.replay else { return self.search_with(self.limits.seed, subject).run() };
        let history = History::parse(text).ok_or_else(|| CrashFailure::no_history(text))?;
        self.search_with(history.seed.unwrap_or(self.limits.seed), subject).replay(history, text)
    }

    fn search_with<'a>(&self, seed: u64, subject: &'a dyn Subject) -> Search<'a> {
        let start = self.disk.clone().unwrap_or_else(|| SimDisk::new(seed));
        Search::new(Runner::new(&start, seed, self.timeout, subject), Limits { seed, ..self.limits })
    }
}

type UserClosure<'a, P> = &'a dyn Fn(&SimDisk, &P) -> Result<(), Box<dyn Error>>;

struct Closures<'a, T> {
    program: UserClosure<'a, Promises<T>>,
    restart: UserClosure<'a, [T]>,
    /// Each run of the program gets a new list, because a thread of an earlier run may still have the old one.
    promises: RefCell<Arc<Mutex<Vec<T>>>>,
    is_quiet: bool,
}

impl<T> Subject for Closures<'_, T> {
    fn run(&self, closure: Closure, disk: &SimDisk, promises: usize) -> Verdict {
        let list = self.promises.borrow().clone();
        let mut values = list.lock().unwrap_or_else(PoisonError::into_inner);
        if closure == Closure::Restart {
            let promised = values.get(..promises).unwrap_or(&values);
            return attempt(self.is_quiet, &|| (self.restart)(disk, promised));
        }
        let kept = values.drain(..).take(promises).collect();
        drop(values);
        let promises = Promises { disk: disk.clone(), values: Arc::new(Mutex::new(kept)) };
        self.promises.replace(promises.values.clone());
        attempt(self.is_quiet, &|| (self.program)(disk, &promises))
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
