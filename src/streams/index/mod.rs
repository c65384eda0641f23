//! The index from a stream's name and version to an offset. It is derived from the log, and can be deleted.
//!
//! The newest events are in a table in memory. A full table is *frozen*, and a job writes it into a run. Other
//! jobs merge the runs. Whatever no run covers is read from the log again, one table at a time.
//!
//! Invariants: it answers only while it covers all accepted records. A run covers only durable ones.

mod encoding;
mod folder;
mod jobs;
mod layer;
mod layers;
mod merge;
mod run;
mod table;

use std::sync::Arc;
use std::time::Duration;

use crate::error::{Error, Result};
use crate::format::event::StoredEvent;
use crate::log::Log;
use crate::support::mutant::{self, Mutant};
use folder::Folder;
use jobs::{Job, first_to_merge};
use layer::Layer;
pub(super) use layer::{Attempt, Entry, Obstacle};
pub(super) use layers::Layers;
use run::Run;
use table::{Table, TableSize};

/// With this many, appends wait for a run, and fail if it cannot be written.
const MOST_FROZEN: usize = 16;
/// A call fails, and merging ends, after this many runs that were damaged or could not be written.
pub(super) const MOST_SETBACKS: u32 = 32;
/// How often the owner looks whether a job has ended.
pub(super) const JOB_PAUSE: Duration = Duration::from_millis(5);

pub(super) struct Index {
    layers: Layers,
    log: Log,
    folder: Arc<Folder>,
    table_size: TableSize,
    flush: Option<Job>,
    merge: Option<Job>,
    /// After a failure, it starts no work until a table is full or a call needs it.
    is_stalled: bool,
    /// A merge that has failed is tried again after the next new run.
    may_merge: bool,
    /// How many merges have met a damaged run.
    wrong_merges: u32,
}

impl Index {
    pub(super) fn open(log: &Log, segment_bytes: u64) -> Result<Index> {
        let folder = Folder::of(log)?;
        let start = log.offsets().start;
        let runs = folder.load(log, start)?;
        let table_size = TableSize::for_segments_of(segment_bytes);
        let active = Table::empty_at(runs.last().map_or(start, |run| run.span().end), table_size);
        Ok(Index {
            layers: Layers { runs, frozen: Vec::new(), active },
            log: log.clone(),
            folder: Arc::new(folder),
            table_size,
            flush: None,
            merge: None,
            is_stalled: false,
            may_merge: true,
            wrong_merges: 0,
        })
    }

    fn end(&self) -> u64 {
        self.layers.active.span().end
    }

    fn is_behind(&self) -> bool {
        self.end() < self.log.next_offset()
    }

    pub(super) fn is_full(&self) -> bool {
        self.layers.frozen.len() >= MOST_FROZEN && !mutant::on(Mutant::StreamsMemoryUnbounded)
    }

    pub(super) fn layers(&self) -> Attempt<&Layers> {
        if self.is_behind() && !mutant::on(Mutant::StreamsAnswersBehind) {
            return Err(Obstacle::Behind);
        }
        Ok(&self.layers)
    }

    /// Adds the log's next record.
    pub(super) fn push(&mut self, event: &StoredEvent<'_>) {
        let active = &mut self.layers.active;
        active.push(event);
        if active.has_reached(self.table_size) {
            let next = Table::empty_at(active.span().end, self.table_size);
            self.layers.frozen.push(Arc::new(std::mem::replace(active, next)));
            self.is_stalled = false;
        }
    }

    /// Drops the layer that has `offset`, and all newer ones.
    pub(super) fn forget_from(&mut self, offset: u64, cause: &Error) {
        tracing::warn!(%cause, directory = %self.log.directory().display(), offset,
            "the index of the streams is built again from the log");
        self.flush = None;
        self.merge = None;
        let Layers { runs, frozen, active } = &mut self.layers;
        let start = frozen.first().map_or(active.span(), |table| table.span()).start;
        let wrong = runs.split_off(runs.partition_point(|run| run.span().end <= offset));
        frozen.clear();
        *active = Table::empty_at(wrong.first().map_or(start, |run| run.span().start), self.table_size);
        self.discard(wrong);
    }

    /// Deleting a large file takes long.
    fn discard(&self, runs: Vec<Arc<Run>>) {
        let folder = self.folder.clone();
        if let Ok(engine) = self.log.engine() {
            engine.run_in_background(move || runs.into_iter().for_each(|run| folder.discard(run)));
        }
    }

    /// Does a short piece of work. `is_needed` says that a call waits.
    pub(super) fn tend(&mut self, is_needed: bool) -> Result<()> {
        if self.is_stalled && !is_needed {
            self.finish_merge();
            return Ok(());
        }
        let tended = self.finish_flush().and_then(|()| self.catch_up()).and_then(|()| self.start_jobs());
        self.is_stalled = tended.is_err();
        tended.inspect_err(|error| {
            tracing::warn!(%error, directory = %self.log.directory().display(),
                "the index of the streams cannot be brought up to date");
        })
    }

    /// When [`Index::tend`] has more to do.
    pub(super) fn pause(&self) -> Duration {
        let has_work = !self.is_stalled && !self.layers.frozen.is_empty();
        if !self.is_stalled && self.is_behind() && !self.is_full() {
            Duration::ZERO
        } else if has_work || self.merge.is_some() {
            JOB_PAUSE
        } else {
            Duration::MAX
        }
    }

    /// Reads at most one table from the log.
    fn catch_up(&mut self) -> Result<()> {
        if !self.is_behind() || self.is_full() {
            return Ok(());
        }
        // Readers see only durable records.
        if self.log.durable_end() < self.log.next_offset() {
            self.log.sync()?;
        }
        let frozen = self.layers.frozen.len();
        let mut reader = self.log.reader(self.end());
        for _ in 0..self.table_size.events {
            match reader.next() {
                Ok(None) => break,
                Ok(Some(record)) => match StoredEvent::decode(&record) {
                    Some(event) => self.push(&event),
                    None => self.layers.active.skip_to(record.offset() + 1),
                },
                Err(Error::Lost { offset }) => {
                    let gap = self.folder.lost.iter().find(|lost| lost.contains(&offset));
                    self.layers.active.skip_to(gap.map_or(offset + 1, |gap| gap.end));
                    reader = self.log.reader(self.end());
                }
                Err(error) if error.is_about_one_record() => self.layers.active.skip_unreadable(),
                Err(error) => return Err(error),
            }
            assert_eq!(reader.offset(), self.end(), "the next event would get a wrong offset");
            if self.layers.frozen.len() > frozen {
                break;
            }
        }
        Ok(())
    }

    fn start_jobs(&mut self) -> Result<()> {
        self.finish_merge();
        let Layers { runs, frozen, .. } = &self.layers;
        let durable = frozen.partition_point(|table| table.span().end <= self.log.durable_end());
        if self.flush.is_none() && durable > 0 {
            self.flush = Some(Job::start(&self.log, &self.folder, frozen, 0..durable)?);
        }
        if self.merge.is_none() && self.wrong_merges < MOST_SETBACKS && std::mem::take(&mut self.may_merge) {
            let events: Vec<u64> = runs.iter().map(|run| run.span().events).collect();
            if let Some(first) = first_to_merge(&events) {
                self.merge = Some(Job::start(&self.log, &self.folder, runs, first..runs.len())?);
            }
        }
        Ok(())
    }

    fn finish_flush(&mut self) -> Result<()> {
        let Some(outcome) = self.flush.as_ref().and_then(Job::outcome) else { return Ok(()) };
        let sources = self.flush.take().map(|job| job.sources.clone()).unwrap_or_default();
        match outcome {
            Ok(run) => {
                self.layers.frozen.drain(sources);
                self.layers.runs.push(Arc::new(run));
                self.may_merge = true;
                Ok(())
            }
            Err(Obstacle::Failed(error) | Obstacle::Wrong { cause: error, .. }) => Err(error),
            Err(Obstacle::Behind) => Ok(()),
        }
    }

    fn finish_merge(&mut self) {
        let Some(outcome) = self.merge.as_ref().and_then(Job::outcome) else { return };
        let sources = self.merge.take().map(|job| job.sources.clone()).unwrap_or_default();
        match outcome {
            Ok(run) => {
                let replaced = self.layers.runs.splice(sources, [Arc::new(run)]).collect();
                self.discard(replaced);
                self.may_merge = true;
            }
            Err(Obstacle::Wrong { offset, cause }) => {
                self.forget_from(offset, &cause);
                self.wrong_merges += 1;
            }
            Err(Obstacle::Failed(error)) => {
                tracing::warn!(%error, directory = %self.log.directory().display(),
                    "the runs of the index could not be merged, so reads get slower");
            }
            Err(Obstacle::Behind) => {}
        }
    }

    /// Lets short jobs end, and cancels the others.
    pub(super) fn close(&mut self) {
        self.flush.iter().chain(&self.merge).for_each(Job::wait_if_quick);
        self.finish_merge();
        self.flush = None;
        self.merge = None;
    }
}
