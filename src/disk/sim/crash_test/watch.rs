//! Watches one run of a closure: counts its crash points, copies the disk at some, and injects the trouble.
//!
//! Invariant: a point has exactly the promises that were made before it. A long run keeps at most
//! `most_points` copies, and names the samples that it has left out. Replay texts name steps and points by
//! their numbers, so what counts as one never changes.

use std::io;

use super::cuts::Span;
use super::history::Trouble;
use super::point::{Place, Point, Promised, Write};
use super::sample::Sample;
use crate::disk::sim::content::PAGE;
use crate::disk::sim::fault::Fate;
use crate::disk::sim::random::{Chance, Digest, scramble};
use crate::disk::sim::{FaultError, Operation, Outcome, SimDisk, State, TraceEntry};

/// After this many failed calls or looks at the free space, a full disk has space again. Otherwise, a program
/// that waits for space would never end.
const MOST_WAITS: u32 = 100;

/// What to do to a run, and what to keep of it.
#[derive(Debug, Clone, Copy)]
pub(super) struct Plan {
    pub(super) seed: u64,
    pub(super) trouble: Option<Trouble>,
    pub(super) sample: Sample,
    pub(super) most_points: usize,
    pub(super) is_replay: bool,
}

/// A call that changes the disk.
#[derive(Debug, Clone)]
pub(super) struct Step {
    pub(super) call: TraceEntry,
    /// How many pages of free space it took.
    pub(super) pages: u64,
    pub(super) write: Option<Span>,
}

/// A disk that the trouble has filled.
#[derive(Debug, Clone, Copy)]
struct Shortage {
    earlier_capacity: Option<u64>,
    is_brief: bool,
    waits: u32,
}

#[derive(Debug, Clone)]
pub(in crate::disk::sim) struct Watch {
    /// Its sample is the one that `points` has in the end.
    pub(super) plan: Plan,
    pub(super) left_out: Vec<Sample>,
    pub(super) points: Vec<Point>,
    /// The number of all crash points, also those outside the sample.
    pub(super) point_count: u64,
    pub(super) steps: Vec<Step>,
    /// The number of calls that only looked at the disk.
    pub(super) reads: u64,
    pub(super) failed_read: Option<TraceEntry>,
    /// A hash of the kinds of all calls. Runs with the same hash have probably run the same code.
    pub(super) operations: Digest,
    /// The `Debug` text of each promise of this run.
    pub(super) promises: Vec<String>,
    pub(super) promised: Promised,
    pages_before_step: u64,
    write_of_step: Option<Span>,
    shortage: Option<Shortage>,
    /// A write that stops early returns its count. Only the next one returns the error.
    error_of_next_write: Option<FaultError>,
}

impl Watch {
    /// Runs `closure`, which uses `disk`. A run after a crash begins with what its program has `promised`.
    pub(super) fn over<T>(
        disk: &SimDisk,
        plan: Plan,
        promised: Promised,
        closure: impl FnOnce() -> T,
    ) -> (Watch, T) {
        let empty = Watch {
            plan,
            left_out: Vec::new(),
            points: Vec::new(),
            point_count: 0,
            steps: Vec::new(),
            reads: 0,
            failed_read: None,
            operations: Digest::new(),
            promises: Vec::new(),
            promised,
            pages_before_step: 0,
            write_of_step: None,
            shortage: None,
            error_of_next_write: None,
        };
        disk.state().watch = Some(Box::new(empty.clone()));
        let result = closure();
        let mut state = disk.state();
        state.watch_point(Place::End);
        (state.watch.take().map_or(empty, |watch| *watch), result)
    }

    /// Whether the call that has just ended is a step, or the read that the trouble has failed.
    pub(in crate::disk::sim) fn keeps(&self, operation: Operation) -> bool {
        operation.is_mutation() || (is_read(operation) && self.is_at_failed_read())
    }

    fn is_at_failed_read(&self) -> bool {
        self.plan.trouble == Some(Trouble::FailedRead { read: self.reads })
    }

    fn trouble_of_this_step(&self) -> Option<Trouble> {
        self.plan.trouble.filter(|trouble| trouble.step() == Some(self.steps.len() + 1))
    }

    fn is_before_trouble(&self) -> bool {
        match self.plan.trouble {
            None => false,
            Some(Trouble::FailedRead { read }) => self.reads < read,
            Some(trouble) => Some(self.steps.len()) < trouble.step(),
        }
    }

    /// Counts a crash point. Returns its number if the sample has it. The run without the trouble has the points
    /// before the trouble.
    fn next_point(&mut self, is_end: bool) -> Option<u64> {
        if self.is_before_trouble() {
            return None;
        }
        let number = self.point_count;
        self.point_count += 1;
        let is_wanted = match self.plan.sample {
            Sample::End => is_end,
            sample => sample.contains(number, self.plan.seed),
        };
        is_wanted.then_some(number)
    }

    fn keep(&mut self, point: Point) {
        self.points.push(point);
        while self.points.len() > self.plan.most_points {
            let Some([kept, left_out]) = self.plan.sample.halve() else { return };
            self.plan.sample = kept;
            self.left_out.push(left_out);
            self.points.retain(|point| kept.contains(point.number, self.plan.seed));
        }
    }

    /// Returns how many bytes the trouble lets this write have, if it cuts the write.
    fn cut_by_trouble(&mut self, span: Span) -> io::Result<Option<usize>> {
        if let Some(error) = self.error_of_next_write.take() {
            return Err(error.to_error());
        }
        let Some(Trouble::FailedStep { written, error, .. }) = self.trouble_of_this_step() else {
            return Ok(None);
        };
        let count = span.cuts_by_fault(error).at_most(written);
        if count == 0 {
            return Err(error.to_error());
        }
        self.error_of_next_write = Some(error);
        Ok(Some(count))
    }
}

pub(super) const fn is_sync(operation: Operation) -> bool {
    matches!(operation, Operation::Sync | Operation::SyncDir)
}

pub(super) const fn adds_name(operation: Operation) -> bool {
    matches!(operation, Operation::Create | Operation::CreateDir | Operation::Link)
}

/// A failed confirmation is a failed sync, which the search tries already.
const fn is_read(operation: Operation) -> bool {
    !operation.is_mutation() && !matches!(operation, Operation::ConfirmSync)
}

/// The simulated disk calls these. Without a watch, they do nothing.
impl State {
    /// Returns the fate of the call, if the trouble decides it.
    pub(in crate::disk::sim) fn watch_before_call(&mut self, operation: Operation) -> Option<Fate> {
        let watch = self.watch.as_mut()?;
        watch.operations.word(operation as u64);
        if is_read(operation) {
            watch.reads += 1;
            return watch.is_at_failed_read().then_some(Fate::Fail(FaultError::Io));
        }
        if operation.is_mutation() { self.watch_before_step(operation) } else { None }
    }

    fn watch_before_step(&mut self, operation: Operation) -> Option<Fate> {
        self.watch_point(Place::BeforeStep);
        let watch = self.watch.as_mut()?;
        watch.pages_before_step = self.medium.used_pages();
        match watch.trouble_of_this_step()? {
            Trouble::FailedSync { .. } => is_sync(operation).then_some(Fate::Fail(FaultError::Io)),
            Trouble::FullDisk { free_pages, is_brief, .. } => {
                let pages = watch.pages_before_step.saturating_add(free_pages);
                let earlier_capacity = self.medium.capacity.replace(pages.saturating_mul(PAGE));
                watch.shortage = Some(Shortage { earlier_capacity, is_brief, waits: 0 });
                // Names take no space in the simulation, but they do on a real disk.
                adds_name(operation).then_some(Fate::Fail(FaultError::StorageFull))
            }
            // `watch_write` fails a write, because only it knows where the write lies.
            Trouble::FailedStep { error, .. } => (operation != Operation::Write).then_some(Fate::Fail(error)),
            Trouble::FailedRead { .. } => None,
        }
    }

    /// Returns the bytes that the trouble lets through.
    pub(in crate::disk::sim) fn watch_write<'b>(
        &mut self,
        file: u64,
        bytes: &'b [u8],
        position: u64,
    ) -> io::Result<&'b [u8]> {
        let span = self.span(file, bytes, position);
        let Some((watch, span)) = self.watch.as_mut().zip(span) else { return Ok(bytes) };
        if let Some(count) = watch.cut_by_trouble(span)? {
            return Ok(bytes.get(..count).unwrap_or(bytes));
        }
        self.watch_inside_step(file, bytes, span);
        Ok(bytes)
    }

    pub(in crate::disk::sim) fn watch_copy(&mut self, file: u64, bytes: &[u8], position: u64) {
        if let Some(span) = self.span(file, bytes, position) {
            self.watch_inside_step(file, bytes, Span { is_copy: true, ..span });
        }
    }

    fn span(&self, file: u64, bytes: &[u8], position: u64) -> Option<Span> {
        self.watch.as_ref()?;
        let file_length = self.medium.length(file).ok()?;
        Some(Span {
            position,
            length: bytes.len() as u64,
            file_length,
            sector: self.medium.sector(),
            is_copy: false,
        })
    }

    fn watch_inside_step(&mut self, file: u64, bytes: &[u8], span: Span) {
        let Some(watch) = &mut self.watch else { return };
        watch.write_of_step = Some(span);
        let Some(number) = watch.next_point(false) else { return };
        let write = Write { file, bytes: bytes.into(), span, is_replayed: watch.plan.is_replay };
        self.keep_point(number, Place::InsideStep(write));
    }

    /// Notes a call that the watch [`keeps`](Watch::keeps).
    pub(in crate::disk::sim) fn watch_call(&mut self, call: TraceEntry) {
        let Some(watch) = &mut self.watch else { return };
        if !call.operation.is_mutation() {
            watch.failed_read = Some(call);
            return;
        }
        let lacked_space = call.outcome == Outcome::Failed(io::ErrorKind::StorageFull);
        let pages = self.medium.used_pages().saturating_sub(watch.pages_before_step);
        let write = watch.write_of_step.take();
        watch.steps.push(Step { call, pages, write });
        if !lacked_space {
            return;
        }
        if let Some(shortage) = watch.shortage.take_if(|shortage| shortage.is_brief) {
            self.medium.capacity = shortage.earlier_capacity;
        }
        self.watch_wait_for_space();
    }

    pub(in crate::disk::sim) fn watch_wait_for_space(&mut self) {
        let Some(watch) = &mut self.watch else { return };
        let Some(shortage) = &mut watch.shortage else { return };
        shortage.waits += 1;
        if shortage.waits == MOST_WAITS {
            self.medium.capacity = shortage.earlier_capacity;
            watch.shortage = None;
        }
    }

    pub(super) fn watch_promise(&mut self, text: String) {
        self.watch_point(Place::BeforePromise);
        let Some(watch) = &mut self.watch else { return };
        let mut digest = Digest::new();
        digest.word(watch.promised.digest);
        digest.bytes(text.as_bytes());
        watch.promised = Promised { count: watch.promised.count + 1, digest: digest.finish() };
        watch.promises.push(text);
    }

    fn watch_point(&mut self, place: Place) {
        let Some(watch) = &mut self.watch else { return };
        if let Some(number) = watch.next_point(matches!(place, Place::End)) {
            self.keep_point(number, place);
        }
    }

    fn keep_point(&mut self, number: u64, place: Place) {
        let Some(mut watch) = self.watch.take() else { return };
        let disk = self.fork_for_point(watch.plan.seed, number);
        watch.keep(Point { number, place, steps: watch.steps.len(), promised: watch.promised, disk });
        self.watch = Some(watch);
    }

    pub(super) fn fork_for_point(&mut self, seed: u64, number: u64) -> SimDisk {
        self.fork(|copy| {
            // Otherwise, each point of a loop would tear its write in the same way.
            copy.medium.salt = scramble(copy.medium.salt ^ seed ^ scramble(number + 1));
            copy.chance = Chance::new(copy.medium.salt);
        })
    }
}
