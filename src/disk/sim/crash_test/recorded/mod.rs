//! Crash-tests the recording of a real program, for `log-repair crash-test`.
//!
//! A recording takes the place of the program of a [`CrashTest`](super::CrashTest), and a [`Check`] that of its
//! restart. Invariant: the search injects no fault, because a recording cannot react to one.

mod player;
mod tree;

use std::io;
use std::path::Path;
use std::time::Duration;

pub use player::{Event, Node, SyncScope};
pub use tree::{Bytes, TreeEntry};

use super::attempt::Verdict;
use super::history::Closure;
use super::runner::{Runner, Subject};
use super::search::{Limits, Search};
use crate::disk::sim::SimDisk;
use player::Player;
use tree::tree;

/// The budget of the first pass. A search spreads a budget of runs evenly, but knows no clock. So each pass has a
/// larger budget than the one before, until the time is over.
const FIRST_RUNS: u64 = 512;
const GROWTH: u64 = 8;
/// A complete pass with this budget has tried enough random losses.
const AMPLE_RUNS: u64 = 30_000;

/// Judges the states of a search. It gets some states more than once.
pub trait Check {
    /// Whether these files keep the first `promises` promises.
    fn passes(&self, tree: &[TreeEntry], promises: usize) -> bool;
    /// Whether the search must end now.
    fn is_out_of_time(&self) -> bool;
}

/// How far a search without a failure has come. A greater value has come further.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Coverage {
    /// Whether it has tried each crash point with each loss that is not random.
    pub is_complete: bool,
    /// The crash points that it has tried.
    pub points_tried: u64,
    /// All crash points.
    pub points: u64,
}

/// The last state on which the check has failed. It is the simplest that the search has found.
#[derive(Debug)]
pub struct Counterexample {
    /// The crash, the last calls before it, and what it lost.
    pub story: Vec<String>,
    /// The files that the crash has left.
    pub tree: Vec<TreeEntry>,
}

/// The files that a program found, and what it did to them.
#[derive(Debug)]
pub struct Recording {
    start: SimDisk,
    events: Vec<Event>,
    /// It has played all events.
    end: Player,
}

impl Default for Recording {
    fn default() -> Recording {
        let start = SimDisk::new(0);
        start.state().medium.is_in_crash_test = true;
        Recording { end: Player::new(start.fork()), start, events: Vec::new() }
    }
}

impl Recording {
    /// Adds an event, and returns the file or directory that it has created, if any.
    ///
    /// # Errors
    /// If a real disk would refuse the event, after those before it.
    pub fn push(&mut self, event: Event) -> io::Result<Option<Node>> {
        let created = self.end.play(&event)?;
        self.events.push(event);
        Ok(created)
    }

    /// The number of events.
    pub fn position(&self) -> usize {
        self.events.len()
    }

    /// Adds a promise at an earlier [`position`](Self::position).
    pub fn promise_at(&mut self, position: usize, text: String) {
        self.events.insert(position.min(self.events.len()), Event::Promise(text));
    }

    /// Turns the events so far into the durable state at which the program starts.
    pub fn start_here(&mut self) {
        self.end.disk.state().medium.settle();
        self.start = self.end.disk.fork();
        self.events.clear();
    }

    /// The position after the last event that changes a name or a byte.
    pub fn end_of_changes(&self) -> Option<usize> {
        self.events.iter().rposition(Event::is_change).map(|index| index + 1)
    }

    /// What has this path after the last event.
    pub fn find(&self, path: &str) -> Option<Node> {
        self.end.disk.state().medium.find(Path::new(path)).ok()?.map(Node)
    }

    /// The length of a file after the last event.
    pub fn length(&self, file: Node) -> u64 {
        let medium = &self.end.disk.state().medium;
        file.file_in(medium).and_then(|file| medium.length(file).ok()).unwrap_or(0)
    }

    /// The files before the first event.
    pub fn first_tree(&self) -> Vec<TreeEntry> {
        tree(&self.start)
    }

    /// The files after the last event.
    pub fn last_tree(&self) -> Vec<TreeEntry> {
        tree(&self.end.disk)
    }

    /// Gives `check` the states that a kill or a power cut can leave, in an order that depends only on `seed`.
    ///
    /// # Errors
    /// If the check fails.
    pub fn search(&self, seed: u64, check: &dyn Check) -> Result<Coverage, Counterexample> {
        let subject = Recorded { events: &self.events, check };
        let mut coverage = Coverage::default();
        let mut max_runs = FIRST_RUNS;
        loop {
            let limits = Limits {
                seed,
                max_runs,
                has_faults: false,
                has_power_cuts: true,
                crashes_restarts: false,
                resumes: false,
            };
            let runner = Runner::new(&self.start, seed, Duration::MAX, &subject);
            let report = match Search::new(runner, limits).run() {
                Ok(report) => report,
                Err(failure) => match failure.disk {
                    Some(disk) => return Err(Counterexample { story: failure.story, tree: tree(&disk) }),
                    // The pass has checked no state.
                    None => return Ok(coverage),
                },
            };
            coverage = coverage.max(Coverage {
                is_complete: report.is_complete,
                points_tried: report.points.tried,
                points: report.points.found,
            });
            if check.is_out_of_time() || (report.is_complete && max_runs >= AMPLE_RUNS) {
                return Ok(coverage);
            }
            max_runs = max_runs.saturating_mul(GROWTH);
        }
    }
}

struct Recorded<'a> {
    events: &'a [Event],
    check: &'a dyn Check,
}

impl Subject for Recorded<'_> {
    fn run(&self, closure: Closure, disk: &SimDisk, promises: usize) -> Verdict {
        if closure == Closure::Restart {
            return if self.check.passes(&tree(disk), promises) { Ok(()) } else { Err(String::new()) };
        }
        let mut player = Player::new(disk.clone());
        for event in self.events {
            player.play(event).map_err(|error| error.to_string())?;
        }
        Ok(())
    }

    fn is_out_of_time(&self) -> bool {
        self.check.is_out_of_time()
    }
}
