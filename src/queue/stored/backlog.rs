//! The jobs that have never been handed out, as a few runs of ids. All functions are pure.
//!
//! Invariant: runs do not overlap. Their number grows with moved, tracked and cancelled jobs, but not with
//! usual pushes.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::ops::Range;

use super::record::Run;
use super::sorted::Index;

#[derive(Debug, Default)]
pub(crate) struct Backlog {
    /// By the end of their ids, which stays while workers take from the front.
    runs: BTreeMap<u64, Run>,
    /// The offset and the first id of each run.
    offsets: Index,
    jobs: u64,
}

impl Backlog {
    pub(crate) fn jobs(&self) -> u64 {
        self.jobs
    }

    /// The runs, oldest jobs first.
    pub(crate) fn runs(&self) -> impl ExactSizeIterator<Item = &Run> {
        self.runs.values()
    }

    pub(crate) fn run_with(&self, id: u64) -> Option<&Run> {
        self.runs_from(id).next().filter(|run| run.ids.contains(&id))
    }

    /// The runs that have `id` or a later one.
    pub(crate) fn runs_from(&self, id: u64) -> impl Iterator<Item = &Run> {
        self.runs.range(id.saturating_add(1)..).map(|(_, run)| run)
    }

    /// The runs whose offset is below `end`, by that offset.
    pub(crate) fn runs_before(&self, end: u64) -> impl Iterator<Item = &Run> {
        self.offsets.ids_below(end).filter_map(|id| self.run_with(id))
    }

    pub(super) fn first_offset(&self) -> Option<u64> {
        self.offsets.least_value()
    }

    /// Adds jobs that are not in the backlog.
    pub(crate) fn insert(&mut self, mut run: Run) {
        debug_assert!(self.runs_from(run.ids.start).next().is_none_or(|next| run.ids.end <= next.ids.start));
        self.jobs += run.ids.end - run.ids.start;
        if let Entry::Occupied(before) = self.runs.entry(run.ids.start)
            && continues(before.get(), &run)
        {
            let before = before.remove();
            run = Run { ids: before.ids.start..run.ids.end, ..before };
        } else {
            self.offsets.insert((run.offset, run.ids.start));
        }
        self.runs.insert(run.ids.end, run);
    }

    /// Removes those of `ids` that are in the backlog. Returns their number.
    pub(crate) fn remove(&mut self, ids: &Range<u64>) -> u64 {
        let jobs_before = self.jobs;
        let mut from = ids.start;
        while from < ids.end
            && let Some((&end, run)) = self.runs.range_mut(from + 1..).next()
            && run.ids.start < ids.end
        {
            let front = Run { ids: run.ids.start..from, ..*run };
            self.jobs -= end.min(ids.end) - run.ids.start.max(from);
            if front.ids.is_empty() {
                self.offsets.remove((run.offset, run.ids.start));
            }
            if ids.end < end {
                // Each job of a run has an offset of its own.
                run.offset = run.offset.saturating_add(ids.end - run.ids.start);
                run.ids.start = ids.end;
                self.offsets.insert((run.offset, run.ids.start));
            } else {
                self.runs.remove(&end);
            }
            if !front.ids.is_empty() {
                self.runs.insert(front.ids.end, front);
            }
            from = end;
        }
        jobs_before - self.jobs
    }

    /// Notes that the original of the job `id` is not before `offset`, if a run begins with that job.
    pub(crate) fn skip_to(&mut self, id: u64, offset: u64) {
        if let Some((_, run)) = self.runs.range_mut(id + 1..).next()
            && run.ids.start == id
            && !run.are_copies
            && run.offset < offset
        {
            self.offsets.remove((run.offset, id));
            self.offsets.insert((offset, id));
            run.offset = offset;
        }
    }
}

/// Whether a reader of `run` finds the jobs of `next` if it goes on.
fn continues(run: &Run, next: &Run) -> bool {
    let is_adjacent = run.offset.checked_add(run.ids.end - run.ids.start) == Some(next.offset);
    run.ids.end == next.ids.start && run.are_copies == next.are_copies && (is_adjacent || !run.are_copies)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn run(ids: Range<u64>, offset: u64, are_copies: bool) -> Run {
        Run { ids, offset, are_copies }
    }

    #[test]
    fn originals_join_across_other_records_but_copies_do_not() {
        let mut backlog = Backlog::default();
        for next in [run(0..1, 50, true), run(1..2, 51, true), run(2..3, 60, true)] {
            backlog.insert(next);
        }
        backlog.insert(run(3..4, 10, false));
        backlog.insert(run(4..5, 20, false));
        let runs: Vec<Run> = backlog.runs().cloned().collect();
        assert_eq!(runs, [run(0..2, 50, true), run(2..3, 60, true), run(3..5, 10, false)]);
    }

    #[test]
    fn a_removal_keeps_the_offsets_of_the_other_copies() {
        let mut backlog = Backlog::default();
        backlog.insert(run(0..10, 100, true));
        backlog.insert(run(10..20, 5, false));
        backlog.remove(&(3..5));
        backlog.remove(&(8..12));
        let runs: Vec<Run> = backlog.runs().cloned().collect();
        assert_eq!(runs, [run(0..3, 100, true), run(5..8, 105, true), run(12..20, 7, false)]);
        assert_eq!(backlog.jobs(), 14);
        backlog.skip_to(12, 102);
        assert!(backlog.runs_before(105).eq(&[run(0..3, 100, true), run(12..20, 102, false)]));
    }
}
