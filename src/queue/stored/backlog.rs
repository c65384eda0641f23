//! The jobs that have never been handed out, as a few runs of ids. All functions are pure.
//!
//! Invariant: runs do not overlap. Their number grows when jobs are moved, but not when they are pushed.

use std::collections::BTreeMap;
use std::ops::Range;

use super::record::Run;

#[derive(Debug, Default)]
pub(crate) struct Backlog {
    /// By their first id.
    runs: BTreeMap<u64, Run>,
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

    /// Adds jobs that are not in the backlog.
    pub(crate) fn insert(&mut self, run: Run) {
        self.jobs += run.ids.end - run.ids.start;
        match self.runs.range_mut(..run.ids.end).next_back() {
            Some((_, before)) if continues(before, &run) => before.ids.end = run.ids.end,
            before => {
                debug_assert!(before.is_none_or(|(_, before)| before.ids.end <= run.ids.start));
                self.runs.insert(run.ids.start, run);
            }
        }
    }

    /// Removes those of `ids` that are in the backlog.
    pub(crate) fn remove(&mut self, ids: &Range<u64>) {
        while let Some(run) = self.take_last_with(ids) {
            if run.ids.start < ids.start {
                self.keep(Run { ids: run.ids.start..ids.start, ..run });
            }
            if ids.end < run.ids.end {
                let passed = if run.are_copies { ids.end - run.ids.start } else { 0 };
                self.keep(Run {
                    ids: ids.end..run.ids.end,
                    offset: run.offset.saturating_add(passed),
                    ..run
                });
            }
        }
    }

    fn take_last_with(&mut self, ids: &Range<u64>) -> Option<Run> {
        let (&first, _) =
            self.runs.range(..ids.end).next_back().filter(|(_, run)| run.ids.end > ids.start)?;
        let run = self.runs.remove(&first)?;
        self.jobs -= run.ids.end - run.ids.start;
        Some(run)
    }

    fn keep(&mut self, run: Run) {
        self.jobs += run.ids.end - run.ids.start;
        self.runs.insert(run.ids.start, run);
    }

    /// Notes that the original of the job `id` is not before `offset`, if a run begins with that job.
    pub(crate) fn skip_to(&mut self, id: u64, offset: u64) {
        if let Some(run) = self.runs.get_mut(&id).filter(|run| !run.are_copies) {
            run.offset = run.offset.max(offset);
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
        assert_eq!(runs, [run(0..3, 100, true), run(5..8, 105, true), run(12..20, 5, false)]);
        assert_eq!(backlog.jobs(), 14);
    }
}
