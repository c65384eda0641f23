//! Runs the check on states, on all cores if it can share the machine.
//!
//! Invariant: when a call returns, no process of a check is left. So a check that runs alone is really alone.

use std::collections::BTreeSet;
use std::fs;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::thread;
use std::time::Duration;

use stonelog::internals::recorded::TreeEntry;

use super::files::{LargeFiles, remove_tree, write_promises, write_tree_reusing};
use super::shell::{self, Ran};
use super::{Scratch, failed, orphans};
use crate::cancel::Delay;
use crate::crash_test::report::{Refusal, Solitude};

/// `None` if the check has passed.
pub(in crate::crash_test) type Verdict = Option<Refusal>;

/// The files that a crash has left, and the number of promises before it.
pub(in crate::crash_test) struct State {
    pub(in crate::crash_test) tree: Vec<TreeEntry>,
    pub(in crate::crash_test) promises: usize,
}

pub(in crate::crash_test) struct Checks<'a> {
    runner: Runner<'a>,
    /// One for each core.
    workers: Vec<Leftovers>,
}

struct Runner<'a> {
    command: shell::Command<'a>,
    scratch: &'a Scratch,
    promises: &'a [Vec<u8>],
    solitude: Option<Solitude>,
    /// It numbers the directories.
    runs: AtomicU64,
}

/// The directory of a worker's last check.
#[derive(Default)]
struct Leftovers {
    directory: Option<PathBuf>,
    large_files: LargeFiles,
}

impl<'a> Checks<'a> {
    pub(in crate::crash_test) fn new(
        text: &'a str,
        timeout: Duration,
        scratch: &'a Scratch,
        promises: &'a [Vec<u8>],
        signal: &'a Delay,
    ) -> Checks<'a> {
        let command = shell::Command { text, timeout, signal };
        let cores = thread::available_parallelism().map_or(1, usize::from);
        Checks {
            runner: Runner { command, scratch, promises, solitude: None, runs: AtomicU64::new(0) },
            workers: (0..cores).map(|_| Leftovers::default()).collect(),
        }
    }

    pub(in crate::crash_test) const fn solitude(&self) -> Option<Solitude> {
        self.runner.solitude
    }

    /// From now on, one check runs at a time.
    pub(in crate::crash_test) fn isolate(&mut self, reason: Solitude) {
        self.runner.solitude.get_or_insert(reason);
        self.workers.truncate(1);
    }

    /// From now on, each check runs where the program has run, which is a directory in `scratch`.
    pub(in crate::crash_test) fn pin(&mut self, scratch: &'a Scratch) {
        self.runner.scratch = scratch;
        self.runner.solitude = Some(Solitude::AbsolutePath);
        self.workers = vec![Leftovers::default()];
    }

    /// How many checks run at once.
    pub(in crate::crash_test) const fn width(&self) -> usize {
        self.workers.len()
    }

    pub(in crate::crash_test) fn run_alone(&mut self, state: &State) -> Result<Verdict, String> {
        let leftovers = self.workers.first_mut().ok_or("there is no core for the check")?;
        let ran = self.runner.run(state, leftovers);
        let survivors = orphans::kill_all();
        let Ran { refusal, group } = ran?;
        // The next check could ask that daemon, and so pass on another state than its own.
        if refusal.is_none() && !survivors.is_subset(&BTreeSet::from([group])) {
            self.isolate(Solitude::Daemon);
        }
        Ok(refusal)
    }

    /// Returns the verdicts of the first states. No check begins after one has failed.
    pub(in crate::crash_test) fn run_some(&mut self, states: &[&State]) -> Result<Vec<Verdict>, String> {
        if let (1, Some(first)) = (self.width(), states.first()) {
            return Ok(vec![self.run_alone(first)?]);
        }
        let runner = &self.runner;
        let next = AtomicUsize::new(0);
        let has_failed = AtomicBool::new(false);
        let work = |leftovers: &mut Leftovers| {
            let mut results = Vec::new();
            while !has_failed.load(Ordering::SeqCst) {
                let index = next.fetch_add(1, Ordering::SeqCst);
                let Some(state) = states.get(index) else { break };
                let result = runner.run(state, leftovers).map(|ran| ran.refusal);
                has_failed.fetch_or(!matches!(result, Ok(None)), Ordering::SeqCst);
                results.push((index, result));
            }
            results
        };
        let results: Option<Vec<_>> = thread::scope(|scope| {
            let threads: Vec<_> = self.workers.iter_mut().map(|it| scope.spawn(|| work(it))).collect();
            threads.into_iter().map(|thread| thread.join().ok()).collect()
        });
        orphans::kill_all();
        let mut results: Vec<_> = results.ok_or("the search has panicked")?.into_iter().flatten().collect();
        results.sort_by_key(|(index, _)| *index);
        results.into_iter().map(|(_, result)| result).collect()
    }
}

impl Runner<'_> {
    fn run(&self, state: &State, last: &mut Leftovers) -> Result<Ran, String> {
        let home = self.scratch.0.join(format!("check-{}", self.runs.fetch_add(1, Ordering::Relaxed)));
        let [directory, input, output] = ["state", "promises", "output"].map(|name| home.join(name));
        fs::create_dir(&home).map_err(|error| failed("create", &home, &error))?;
        last.large_files =
            write_tree_reusing(&state.tree, &directory, std::mem::take(&mut last.large_files))?;
        if let Some(earlier) = last.directory.replace(home) {
            // A process that is dying can still add a file. The end of the command tries again.
            let _ = remove_tree(&earlier);
        }
        write_promises(self.promises.iter().take(state.promises), &input)?;
        if self.solitude != Some(Solitude::AbsolutePath) {
            return self.command.run(&directory, &input, &output);
        }
        let pinned = self.scratch.directory();
        fs::rename(&directory, &pinned).map_err(|error| failed("create", &pinned, &error))?;
        let ran = self.command.run(&pinned, &input, &output);
        // A daemon of this check must not create that path again.
        orphans::kill_all();
        // The check may have removed its directory. If anything else is wrong, the next rename fails.
        let _ = fs::rename(&pinned, &directory);
        ran
    }
}
