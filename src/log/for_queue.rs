//! What a queue, streams, and the owner of a shared log, need of the engine beyond the public calls.
//!
//! Invariant: this is their only way to `Core`. So a change of the engine need look no further than here.

use std::sync::Arc;
use std::time::Duration;

use super::Log;
use crate::disk::Disk;
use crate::engine::{Core, Task, pool_of_process};
use crate::error::{Error, Result};
use crate::manifest::outside::Outside;

/// The engine of a log that this process has opened.
#[derive(Clone, Copy)]
pub(crate) struct Engine<'a> {
    core: &'a Core,
}

/// What one place of backups holds.
#[derive(Debug)]
pub(crate) struct BackupHold {
    pub(crate) name: String,
    /// The first record that the backups lack.
    pub(crate) unsaved: u64,
    pub(crate) most_bytes: u64,
}

/// Rings once, unless it is dropped first.
pub(crate) struct Alarm {
    _task: Arc<Task>,
}

impl Log {
    /// Fails in a forked child, which must not touch any lock.
    pub(crate) fn engine(&self) -> Result<Engine<'_>> {
        Ok(Engine { core: self.core()? })
    }

    /// The end of [`Log::offsets`], whose start costs much more to read.
    pub(crate) fn next_offset(&self) -> u64 {
        self.handle.core.shared.ends.next()
    }
}

/// The log's state and files.
impl<'a> Engine<'a> {
    /// Returns an error if the log is read-only, closed or poisoned.
    pub(crate) fn check_writable(self) -> Result<()> {
        self.core.check_writable()
    }

    /// Whether a read-only log shows only the records before a store that its writer has deleted.
    pub(crate) fn lacks_a_store(self) -> bool {
        self.core.reads.lacks_a_store()
    }

    /// Whether a read-only log hides its writer's last records, because nothing proves them durable.
    pub(crate) fn has_unproven_records(self) -> bool {
        self.core.reads.has_unproven_records()
    }

    /// Makes a read-only log show those records too, as far as their batches are complete.
    pub(crate) fn show_written_records(self) -> Result<()> {
        self.core.reads.show_written_records()
    }

    pub(crate) fn is_poisoned(self) -> bool {
        matches!(self.core.check_over(), Err(Error::Poisoned { .. }))
    }

    /// Hands the buffered records to the system, without a sync.
    pub(crate) fn flush(self) -> Result<()> {
        self.core.flush()
    }

    /// It reaches only the log's own directory, also after that is renamed.
    pub(crate) fn disk(self) -> &'a dyn Disk {
        self.core.shared.place.disk.as_ref()
    }

    /// The same, for a job that may outlive the log.
    pub(crate) fn shared_disk(self) -> Arc<dyn Disk> {
        self.core.shared.place.disk.clone()
    }

    /// The holds of the backups whose next record the log still has.
    pub(crate) fn holds_of_backups(self) -> Result<Vec<BackupHold>> {
        let place = &self.core.shared.place;
        let view = self.core.shared.view();
        let mut holds = Vec::new();
        for (consumer, most_bytes) in Outside::of(self.disk(), &place.directory).holds_of_backups()? {
            // After a gap, no point before the next backup can be restored, so the rest is not worth its space.
            if consumer.position.is_some_and(|saved| saved.offset() < view.front) {
                continue;
            }
            let unsaved = view.unseen_from(place, consumer.position);
            holds.push(BackupHold { name: consumer.name, unsaved, most_bytes });
        }
        Ok(holds)
    }

    /// Logs and counts a failure that no caller gets.
    pub(crate) fn upkeep_failed(self, work: &'static str, error: &Error) {
        self.core.shared.upkeep_failed(work, error);
    }

    /// The error for the callers of work that has panicked.
    pub(crate) fn panicked(self) -> Error {
        self.core.shared.panicked()
    }
}

/// The space on the disk.
impl Engine<'_> {
    /// The space that is set aside beside the log's own.
    pub(crate) fn reserve_bytes(self) -> Result<u64> {
        self.core.reserve_bytes()
    }

    /// Sets `bytes` aside, and returns them.
    pub(crate) fn set_reserve(self, bytes: u64) -> Result<u64> {
        self.core.set_reserve(bytes)
    }

    /// The space that the log takes for its next MANIFEST, before any reserve.
    pub(crate) fn missing_ballast(self) -> Result<u64> {
        self.core.missing_ballast()
    }

    /// With a `step`, the log reserves nothing ahead. Its files grow by that much, and it commits after that much.
    pub(crate) fn set_tight(self, step: Option<u64>) {
        self.core.set_tight(step);
    }

    /// Frees the space of prepared segments that a recovery does not need.
    pub(crate) fn shrink_spares(self) -> Result<()> {
        self.core.shrink_spares()
    }

    /// Deletes the files of removed segments now.
    pub(crate) fn remove_files(self) {
        self.core.remove_files();
    }
}

/// The background threads. One that runs such a job counts as a user of the log.
impl Engine<'_> {
    pub(crate) fn run_in_background(self, job: impl FnOnce() + Send + 'static) {
        self.core.shared.tasks.run_as_user(job);
    }

    pub(crate) fn alarm(self, time: Duration, ring: impl Fn() + Send + Sync + 'static) -> Result<Alarm> {
        let directory = &self.core.shared.place.directory;
        let failed = |error| Error::no_thread(directory, error);
        let users = self.core.shared.tasks.users.clone();
        let task = Task::new(pool_of_process().map_err(failed)?, move || {
            let _using = users.enter();
            ring();
        });
        task.demand_within(time);
        Ok(Alarm { _task: task })
    }

    /// Waits until no background thread uses the log.
    pub(crate) fn end_background(self) {
        self.core.shared.tasks.users.end();
    }
}
