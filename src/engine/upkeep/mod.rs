//! Changes the list of segments: prepares, seals, truncates and deletes them.
//!
//! [`Upkeep`] owns the manifest and its lock.
//!
//! Invariants: a new file and its directory entry must be durable before the manifest lists the
//! file. Before deleting a file, the log removes it from the manifest and syncs the manifest. If a
//! manifest operation fails halfway, the log is poisoned.

mod age;
mod holds;
mod leftovers;
mod lifecycle;
mod link;
mod reclaim;
mod removal;
mod retain;
mod snapshots;
mod truncate;

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use crate::disk::DiskFile;
use crate::engine::shared::Shared;
use crate::engine::values::Values;
use crate::engine::wait::wakes::ManifestGuard;
use crate::engine::write::Writer;
use crate::error::{Error, Result};
use crate::manifest::file::{Failure, ManifestFile};
use crate::manifest::{ConsumerInfo, Edit, State};
use crate::support::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use crate::support::sync::{Mutex, lock};

use leftovers::Leftovers;
use removal::Removal;
pub(super) use retain::Space;
pub(crate) use snapshots::Replaces;

/// The pause before the log tries again to delete a file that another program has open.
const RETRY_AFTER: Duration = Duration::from_secs(1);

type Guard<'a> = ManifestGuard<'a>;

/// See the module's documentation.
pub(crate) struct Upkeep {
    shared: Arc<Shared>,
    /// Consumers keep their positions and holds here.
    values: Arc<Values>,
    writer: Arc<Writer>,
    /// `None` if the log is read-only.
    manifest: Option<Mutex<ManifestFile>>,
    removal: Removal,
    /// Whether more records may have expired. If so, retention needs to run again.
    may_expire: AtomicBool,
    /// The result of the last retention check: all records below this offset have expired.
    expired_end: AtomicU64,
    /// The consumers in other processes, as they were last read.
    outside: Mutex<Vec<ConsumerInfo>>,
    leftovers: Mutex<Leftovers>,
}

impl Upkeep {
    pub(crate) fn new(
        shared: &Arc<Shared>,
        values: &Arc<Values>,
        writer: &Arc<Writer>,
        manifest: Option<ManifestFile>,
        unlinked: Vec<Arc<dyn DiskFile>>,
    ) -> Upkeep {
        let removal = Removal::default();
        removal.add_unlinked(unlinked);
        Upkeep {
            shared: shared.clone(),
            values: values.clone(),
            writer: writer.clone(),
            manifest: manifest.map(Mutex::new),
            removal,
            may_expire: AtomicBool::new(shared.options.retention.usual.any()),
            expired_end: AtomicU64::new(0),
            outside: Mutex::default(),
            leftovers: Mutex::new(Leftovers::Unknown),
        }
    }

    /// Whether there are files to delete, segments to seal, or records that may have expired.
    pub(crate) fn has_work(&self) -> bool {
        self.removal.is_waiting()
            || !self.writer.tail().rolled().is_empty()
            || (self.shared.is_writer && self.may_expire())
    }

    pub(crate) fn may_expire(&self) -> bool {
        self.may_expire.load(Ordering::Acquire)
    }

    /// Deletes the files of dropped segments.
    pub(crate) fn remove_files(&self) {
        self.removal.remove_all(&self.shared.place);
        self.shared.metrics.upkeep_failed(self.removal.take_failures());
        if self.removal.is_waiting() {
            self.shared.tasks.keep.demand_within(RETRY_AFTER);
        }
    }

    /// See [`Removal::finished`].
    pub(crate) fn deletions(&self) -> u64 {
        self.removal.finished()
    }

    /// See [`Removal::free_space`].
    pub(crate) fn free_space(&self, before: u64) -> bool {
        self.removal.free_space(&self.shared.place, before)
    }

    /// Locks the manifest. `None` if the log is read-only.
    fn lock_manifest(&self) -> Option<ManifestGuard<'_>> {
        Some(self.shared.holders.guard(lock(self.manifest.as_ref()?)))
    }

    /// Locks the manifest. Returns an error if the log is read-only.
    pub(crate) fn manifest(&self) -> Result<Guard<'_>> {
        match self.lock_manifest() {
            Some(manifest) => Ok(manifest),
            None => {
                self.writer.tail().check_gate()?;
                Err(Error::ReadOnly { why: "it was opened read-only" })
            }
        }
    }

    /// Locks the manifest for a change. Returns an error if the log is poisoned or closed.
    pub(crate) fn changing(&self) -> Result<Guard<'_>> {
        let manifest = self.manifest()?;
        self.shared.check_poison()?;
        self.writer.tail().check_gate()?;
        Ok(manifest)
    }

    /// Appends edits to the manifest. If the disk is full, this function deletes the files of
    /// dropped segments and retries.
    fn append_edits(&self, manifest: &mut ManifestFile, edits: Vec<Edit>) -> Result<(), Failure> {
        self.sync_backlog_before(&edits)?;
        let begins_epoch = edits.iter().any(|edit| matches!(edit, Edit::Epoch(_)));
        let bases = if begins_epoch { unsealed_bases(manifest.state()) } else { Vec::new() };
        let before = self.removal.finished();
        match manifest.append(edits.clone()) {
            Err(Failure::Refused(error))
                if error.is_no_space() && self.removal.free_space(&self.shared.place, before) =>
            {
                manifest.append(edits)?;
            }
            outcome => outcome?,
        }
        // If these edits were lost, the old offset of an unused store would count again. So even after a
        // power cut, something must show that loss.
        let segments = &manifest.state().segments;
        if bases.iter().any(|(id, base)| segments.get(id).is_some_and(|now| now.base != Some(*base))) {
            manifest.watermark().sync_file().map_err(Failure::Unknown)?;
        }
        Ok(())
    }

    /// Appends edits to the manifest. Poisons the log if the outcome of the write is unknown.
    pub(crate) fn edit(&self, manifest: &mut ManifestFile, edits: Vec<Edit>) -> Result<()> {
        let appended = self.append_edits(manifest, edits);
        // Call `keep_ballast` even after an error. A failed edit may have consumed the disk space
        // that was reserved for the manifest.
        self.keep_ballast(manifest);
        self.writer.tail().set_ballast(manifest.has_ballast());
        appended.map_err(|failure| self.writer.failed(failure))?;
        Ok(())
    }

    /// Stores that these durable records are damaged, and serves them no more.
    pub(crate) fn declare_damaged(&self, offsets: Range<u64>) -> Result<()> {
        let mut manifest = self.changing()?;
        assert!(!offsets.is_empty() && offsets.end <= self.shared.durable_end(), "no such records");
        self.edit(&mut manifest, vec![Edit::Damaged { offsets: offsets.clone() }])?;
        self.shared.change_view(|view| {
            let mut view = view.clone();
            view.damaged.insert(offsets.clone());
            view
        });
        Ok(())
    }

    /// Recreates the *ballast* if it is missing. The ballast is disk space that is reserved for
    /// writing a new manifest. With that space, `Log::open` works even on a full disk. To free
    /// space for the ballast, this function deletes the files of dropped segments.
    fn keep_ballast(&self, manifest: &mut ManifestFile) {
        if !manifest.has_ballast() && self.removal.remove_all(&self.shared.place) {
            manifest.restock();
        }
    }

    /// Waits until no thread is changing the log's files. The log must already be closed. After
    /// this function returns, another process may open the log.
    ///
    /// To wait for other threads, this function briefly takes the log's locks. It does not wait for
    /// the background tasks, because that could deadlock. A task can call the application's
    /// `Waker`, which might block until this function returns.
    pub(crate) fn end_work(&self) {
        let watermark = self.lock_manifest().map(|manifest| manifest.watermark().clone());
        self.writer.await_idle();
        if let Some(member) = self.writer.member() {
            member.end();
        }
        watermark.iter().for_each(|watermark| watermark.end());
        self.removal.end();
    }
}

/// The ids and the first offsets of the unsealed segments, as far as `state` has those offsets.
fn unsealed_bases(state: &State) -> Vec<(u64, u64)> {
    state.unsealed().filter_map(|(id, segment)| Some((id, segment.base?))).collect()
}
