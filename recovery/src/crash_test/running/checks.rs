//! Runs the check on the states of a search, on all cores.
//!
//! Each worker walks through the same states in the same order, and checks those that no other worker has
//! claimed. Invariant: a claimed state is checked to its end before the search returns, or the search fails.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::fs::{self, File};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::path::PathBuf;
use std::process::Command;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Mutex, OnceLock, PoisonError};
use std::thread;
use std::time::{Duration, Instant};

use stonelog::internals::recorded::{Check, Counterexample, Coverage, Recording, TreeEntry};

use super::child::{self, Ending, Limits};
use super::files::{LargeFiles, lock_programs, remove_tree, write_promises, write_tree_reusing};
use super::{Scratch, failed};
use crate::cancel::Delay;
use crate::crash_test::Arguments;
use crate::crash_test::report::Refusal;
use crate::progress::Progress;

const MOST_OUTPUT_BYTES: u64 = 64 << 20;
/// For how long the search looks for a simpler crash after a failure.
const SIMPLIFYING: Duration = Duration::from_secs(10);

pub(in crate::crash_test) struct Checks<'a> {
    arguments: &'a Arguments,
    scratch: &'a Scratch,
    promises: &'a [Vec<u8>],
    signal: &'a Delay,
    /// It numbers the directories.
    runs: AtomicU64,
}

pub(in crate::crash_test) struct Searched {
    pub(in crate::crash_test) states: u64,
    pub(in crate::crash_test) time: Duration,
    pub(in crate::crash_test) result: Result<Coverage, FailedState>,
}

pub(in crate::crash_test) struct FailedState {
    pub(super) counterexample: Counterexample,
    pub(super) refusal: Refusal,
    pub(super) promises: usize,
}

/// The directory of a worker's last check.
#[derive(Default)]
struct Leftovers {
    directory: Option<PathBuf>,
    large_files: LargeFiles,
}

impl<'a> Checks<'a> {
    pub(in crate::crash_test) fn new(
        arguments: &'a Arguments,
        scratch: &'a Scratch,
        promises: &'a [Vec<u8>],
        signal: &'a Delay,
    ) -> Checks<'a> {
        Checks { arguments, scratch, promises, signal, runs: AtomicU64::new(0) }
    }

    /// Checks `tree` with all promises. Returns `None` if it passes.
    pub(in crate::crash_test) fn run_once(&self, tree: &[TreeEntry]) -> Result<Option<Refusal>, String> {
        self.run(tree, self.promises.len(), &mut Leftovers::default())
    }

    fn run(
        &self,
        tree: &[TreeEntry],
        promises: usize,
        last: &mut Leftovers,
    ) -> Result<Option<Refusal>, String> {
        let home = self.scratch.0.join(format!("check-{}", self.runs.fetch_add(1, Ordering::Relaxed)));
        let [directory, input, output] = ["state", "promises", "output"].map(|name| home.join(name));
        fs::create_dir(&home).map_err(|error| failed("create", &home, &error))?;
        last.large_files = write_tree_reusing(tree, &directory, std::mem::take(&mut last.large_files))?;
        if let Some(earlier) = last.directory.replace(home) {
            // A process that is dying can still add a file. The end of the command tries again.
            let _ = remove_tree(&earlier);
        }
        write_promises(self.promises.iter().take(promises), &input)?;

        let Checks { arguments, signal, .. } = self;
        let limits =
            Limits { timeout: arguments.timeout, files: &[&output], most_bytes: MOST_OUTPUT_BYTES, signal };
        let start = || {
            let output = File::create_new(&output)?;
            let mut command = Command::new("sh");
            command.arg("-c").arg(&arguments.check);
            command.stdin(File::open(&input)?).stdout(output.try_clone()?).stderr(output);
            let _no_program_is_written = lock_programs();
            child::spawn(&mut command, &directory)
        };
        match start().and_then(|check| child::wait(check, &limits)) {
            Ok(Ending::Exited(0)) => Ok(None),
            Ok(Ending::Cancelled) => Err("cancelled".to_string()),
            Ok(ending) => Ok(Some(Refusal { how: ending.describe(), output: child::tail(&output) })),
            Err(error) => Err(format!("cannot run the check with sh: {error}")),
        }
    }

    pub(in crate::crash_test) fn search(
        &self,
        recording: &Recording,
        progress: &Progress,
    ) -> Result<Searched, String> {
        let shared = Shared {
            checks: self,
            progress,
            started: Instant::now(),
            claimed: Mutex::default(),
            first_failure: OnceLock::new(),
            error: OnceLock::new(),
        };
        let results: Vec<_> = thread::scope(|scope| {
            let cores = thread::available_parallelism().map_or(1, usize::from);
            let workers: Vec<_> = (0..cores).map(|_| scope.spawn(|| shared.work(recording))).collect();
            let join = |worker: thread::ScopedJoinHandle<'_, _>| worker.join().ok();
            workers.into_iter().map(join).collect::<Option<_>>().ok_or("the search has panicked")
        })?;
        if let Some(error) = shared.error.get() {
            return Err(error.clone());
        }
        let coverages: Result<Vec<Coverage>, FailedState> = results.into_iter().flatten().collect();
        let result = coverages.map(|all| all.into_iter().max().unwrap_or_default());
        assert_eq!(result.is_err(), shared.first_failure.get().is_some(), "a failed check fails the search");
        Ok(Searched { states: shared.states(), time: shared.started.elapsed(), result })
    }
}

/// What the workers of a search share.
struct Shared<'a> {
    checks: &'a Checks<'a>,
    progress: &'a Progress,
    started: Instant,
    /// The hash of each state that a worker has begun to check.
    claimed: Mutex<BTreeSet<u64>>,
    first_failure: OnceLock<Instant>,
    /// Why a check could not run.
    error: OnceLock<String>,
}

impl Shared<'_> {
    fn work(&self, recording: &Recording) -> Option<Result<Coverage, FailedState>> {
        let worker = Worker { shared: self, leftovers: RefCell::default(), last_failure: RefCell::default() };
        let counterexample = match recording.search(self.checks.arguments.seed, &worker) {
            Ok(coverage) => return Some(Ok(coverage)),
            Err(counterexample) => counterexample,
        };
        let (refusal, promises) = worker.last_failure.into_inner()?;
        Some(Err(FailedState { counterexample, refusal, promises }))
    }

    fn states(&self) -> u64 {
        self.claimed.lock().unwrap_or_else(PoisonError::into_inner).len() as u64
    }

    /// Whether nobody has claimed this state before.
    fn claim(&self, tree: &[TreeEntry], promises: usize) -> bool {
        let mut hasher = DefaultHasher::new();
        promises.hash(&mut hasher);
        for entry in tree {
            (&entry.path, entry.mode, entry.bytes.as_ref().map(|bytes| bytes.hash)).hash(&mut hasher);
        }
        let mut claimed = self.claimed.lock().unwrap_or_else(PoisonError::into_inner);
        self.progress.searched(claimed.len(), self.started.elapsed());
        claimed.insert(hasher.finish())
    }
}

struct Worker<'a> {
    shared: &'a Shared<'a>,
    leftovers: RefCell<Leftovers>,
    /// With its number of promises.
    last_failure: RefCell<Option<(Refusal, usize)>>,
}

impl Check for Worker<'_> {
    fn passes(&self, tree: &[TreeEntry], promises: usize) -> bool {
        let shared = self.shared;
        // After its own failure, a worker looks for a simpler crash, and needs each answer itself.
        let is_simplifying = self.last_failure.borrow().is_some();
        let is_wanted = match shared.first_failure.get() {
            Some(time) => is_simplifying && time.elapsed() < SIMPLIFYING,
            None => shared.claim(tree, promises),
        };
        if !is_wanted || shared.error.get().is_some() {
            return true;
        }
        match shared.checks.run(tree, promises, &mut self.leftovers.borrow_mut()) {
            Ok(Some(refusal)) if is_simplifying || shared.first_failure.set(Instant::now()).is_ok() => {
                self.last_failure.replace(Some((refusal, promises)));
                false
            }
            Ok(_) => true,
            Err(error) => {
                shared.error.get_or_init(|| error);
                true
            }
        }
    }

    fn is_out_of_time(&self) -> bool {
        let Shared { checks, started, first_failure, error, .. } = self.shared;
        let has_ended =
            first_failure.get().is_some() || error.get().is_some() || checks.signal.is_cancelled();
        // Even the smallest budget checks a state.
        has_ended || (started.elapsed() >= checks.arguments.budget && self.shared.states() > 0)
    }
}
