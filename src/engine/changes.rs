//! Applies a `Change`, which updates named values and can truncate the log.
//!
//! Concurrent callers share one write to the manifest, and one sync. One caller, the leader, writes
//! the changes of all callers. Invariant: a named value becomes durable only after all earlier
//! records are durable.
//!
//! Lock order: `values_stage`, `manifest`, all other locks.

use std::sync::Arc;

use crate::change::{Change, Truncation};
use crate::disk::Background;
use crate::engine::shared::Shared;
use crate::engine::upkeep::{Replaces, Upkeep};
use crate::engine::values::{Batch, Values};
use crate::engine::wait::commit_delay::Arrivals;
use crate::engine::wait::group::Group;
use crate::engine::wait::wait_or_lead;
use crate::engine::wait::wakes::{Holding, ManifestGuard};
use crate::engine::write::Writer;
use crate::error::Result;
use crate::manifest::Edit;
use crate::manifest::snapshots::Entry;
use crate::support::mutant::{self, Mutant};
use crate::support::sync::{Mutex, MutexGuard, TryLockError, lock};

/// The writer of named values and truncations.
pub(crate) struct Changes {
    shared: Arc<Shared>,
    values: Arc<Values>,
    writer: Arc<Writer>,
    upkeep: Arc<Upkeep>,
    /// A thread holds this lock while it writes named values. A thread must take this lock before
    /// it locks the manifest.
    values_stage: Mutex<()>,
    /// The threads that wait until values are durable.
    arrivals: Arrivals,
}

impl Changes {
    pub(crate) fn new(
        shared: &Arc<Shared>,
        values: &Arc<Values>,
        writer: &Arc<Writer>,
        upkeep: &Arc<Upkeep>,
    ) -> Changes {
        Changes {
            shared: shared.clone(),
            values: values.clone(),
            writer: writer.clone(),
            upkeep: upkeep.clone(),
            values_stage: Mutex::default(),
            arrivals: Arrivals::default(),
        }
    }

    /// Truncates the log. Writes one batch to the manifest, with the truncation and all queued
    /// changes to named values.
    pub(crate) fn truncate(&self, truncation: Truncation, change: &Change) -> Result<()> {
        let writing = self.write_values();
        let allowed = self.upkeep.changing().and_then(|manifest| {
            self.upkeep.check_truncation(truncation)?;
            self.writer.put(&self.upkeep.withdrawing(truncation, change))?;
            Ok(manifest)
        });
        match allowed {
            Ok(mut manifest) => {
                let outcome = self.store_truncation(&mut manifest, truncation);
                drop(manifest);
                self.finish_truncation(writing, outcome)
            }
            Err(error) => {
                writing.release();
                Err(error)
            }
        }
    }

    /// Lists a finished snapshot. The same batch removes the records that it replaces.
    pub(crate) fn publish_snapshot(&self, entry: Entry, replaces: Replaces, damaged: &[u64]) -> Result<()> {
        let writing = self.write_values();
        let stored = self.upkeep.changing().and_then(|mut manifest| {
            let mut store = |outside| {
                let publication =
                    self.upkeep.prepare_snapshot(&mut manifest, entry, replaces, outside, damaged)?;
                self.writer.put(&publication.change)?;
                let outcome = self
                    .take_values(&mut manifest)
                    .and_then(|values| self.upkeep.store_snapshot(&mut manifest, &publication, values));
                Ok((outcome, publication.replaced))
            };
            if replaces == Replaces::Nothing {
                store(Vec::new())
            } else {
                self.upkeep.outside().while_deleting(store)
            }
        });
        let published = match stored {
            Ok((outcome, replaced)) => self.finish_truncation(writing, outcome).map(|()| replaced),
            Err(error) => {
                writing.release();
                Err(error)
            }
        };
        match &published {
            Ok(replaced) => self.upkeep.remove_snapshots(replaced),
            // If the log is poisoned, the edit may have reached the disk.
            Err(_) if self.shared.check_poison().is_ok() => self.upkeep.remove_snapshots(&[entry.id]),
            Err(_) => {}
        }
        published.map(drop)
    }

    /// Waits until a change that another thread is storing shows its named values.
    pub(crate) fn await_running(&self) {
        self.write_values().release();
    }

    /// Takes the queued values, and makes the records before them durable.
    fn take_values(&self, manifest: &mut ManifestGuard<'_>) -> Result<Vec<Edit>> {
        let Batch { edits: mut values, needs_sync } = self.values.take();
        if mutant::on(Mutant::ValuesApart) {
            self.upkeep.edit(manifest, std::mem::take(&mut values))?;
        }
        let records = if needs_sync { self.writer.sync_for_batch() } else { Ok(()) };
        records.map(|()| values)
    }

    /// Stores a truncation together with all queued values.
    fn store_truncation(&self, manifest: &mut ManifestGuard<'_>, truncation: Truncation) -> Result<()> {
        self.take_values(manifest).and_then(|values| match truncation {
            Truncation::Front(offset) => self.upkeep.truncate_front(manifest, offset, values),
            Truncation::Back(end) => self.upkeep.truncate_back(manifest, end, values),
            Truncation::Reset(offset) => self.upkeep.reset_to(manifest, offset, values),
        })
    }

    fn finish_truncation(&self, writing: Writing<'_>, outcome: Result<()>) -> Result<()> {
        writing.finish(&outcome);
        // Wake the followers: they may be waiting for records that the truncation removed.
        self.shared.wake_followers();
        outcome
    }

    /// Waits until the values of `group` are durable, or the write fails. If there is no leader,
    /// the calling thread writes the values itself.
    pub(crate) fn wait_for_values(&self, group: &Arc<Group>) -> Result<()> {
        wait_or_lead(self.shared.background, group, Some(&self.arrivals), || self.try_to_lead_values())
    }

    fn try_to_lead_values(&self) -> bool {
        let stage = match self.values_stage.try_lock() {
            Ok(stage) => stage,
            Err(TryLockError::Poisoned(poisoned)) => poisoned.into_inner(),
            Err(TryLockError::WouldBlock) => return false,
        };
        self.store_values(stage);
        true
    }

    /// Writes the queued values for async callers. These callers must not block, so they cannot
    /// write the values themselves.
    pub(crate) fn store_waiting_values(&self) {
        self.store_values(lock(&self.values_stage));
    }

    /// Asks the background task to write queued values.
    pub(crate) fn demand_values(&self) {
        if self.shared.background == Background::Inline {
            self.store_waiting_values();
        } else {
            self.shared.tasks.values.demand();
        }
    }

    /// Writes all queued values in one batch.
    fn store_values(&self, stage: MutexGuard<'_, ()>) {
        let writing =
            Writing { changes: self, stage: Some(stage), done: false, _holding: self.shared.holders.hold() };
        let edits = self.values.take().edits;
        let arrivals = self.arrivals.take();
        let records =
            if mutant::on(Mutant::ValueBeforeRecords) { Ok(()) } else { self.writer.sync_for_batch() };
        let stored = records.and_then(|()| {
            if edits.is_empty() { Ok(()) } else { self.upkeep.edit(&mut *self.upkeep.changing()?, edits) }
        });
        self.arrivals.finish(&arrivals);
        // Report the result to the waiting threads through their `Group`.
        writing.finish(&stored);
    }

    /// Takes the exclusive lock for writing values. Blocks while another thread holds it.
    fn write_values(&self) -> Writing<'_> {
        Writing {
            changes: self,
            stage: Some(lock(&self.values_stage)),
            done: false,
            _holding: self.shared.holders.hold(),
        }
    }

    /// See [`Log::close`](crate::Log::close).
    pub(crate) fn close(&self) -> Result<()> {
        if !self.shared.is_writer {
            self.writer.tail().close();
            return Ok(());
        }
        let writing = self.write_values();
        let mut manifest = self.upkeep.manifest()?;
        // The clock may have jumped since the last write.
        self.writer.review_clock();
        self.writer.queue_ages();
        // Reject new appends from now on, even if closing fails.
        self.writer.tail().close();
        let mut values = self.values.take().edits;
        if mutant::on(Mutant::LazyForgotten) {
            values.clear();
        }
        let outcome = self.upkeep.close_with(&mut manifest, values);
        drop(manifest);
        writing.finish(&outcome);
        outcome.and_then(|()| self.values.take_unheard())
    }
}

/// A thread holds this lock guard while it writes named values. A panic could leave the manifest in
/// an unknown state, so the guard poisons the log on panic.
struct Writing<'a> {
    changes: &'a Changes,
    stage: Option<MutexGuard<'a, ()>>,
    done: bool,
    _holding: Holding<'a>,
}

impl Writing<'_> {
    /// Publishes the written values on success, or discards them on failure. Wakes the waiting
    /// callers in both cases.
    fn finish(self, outcome: &Result<()>) {
        let mut wakes = self.changes.shared.wakes();
        let groups = self.changes.values.finish(outcome);
        self.changes.upkeep.report_consumers();
        wakes.settle(groups, outcome);
        self.release();
    }

    /// Lets the next thread write values.
    fn release(mut self) {
        self.done = true;
        self.stage = None;
        // If another thread started to wait during the write, wake it to write the next batch.
        if let Some(leader) = self.changes.values.group().next_leader()
            && !mutant::on(Mutant::LeaderUnwoken)
        {
            leader.wake();
        }
    }
}

impl Drop for Writing<'_> {
    fn drop(&mut self) {
        if !self.done {
            let error = self.changes.shared.panicked();
            self.changes.writer.poison_all(error);
        }
    }
}
