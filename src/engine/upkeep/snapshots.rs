//! Changes the list of snapshots, in the same manifest edit as a truncation.
//!
//! Invariants: a snapshot is listed only after its name is durable. Its file is deleted only after
//! a newer snapshot is listed, so a MANIFEST that was put back from an older copy destroys none.

use std::sync::Arc;

use crate::change::{Change, Truncation};
use crate::engine::upkeep::{Guard, Upkeep};
use crate::error::{Error, Result};
use crate::format::names;
use crate::manifest::file::remove_if_present;
use crate::manifest::snapshots::{self, Entry, KEY};
use crate::manifest::{ConsumerInfo, Edit, Epoch, snapshot_file};
use crate::options::MAX_OFFSET;
use crate::position::{Misfit, Position};
use crate::recovery;
use crate::support::mutant::{self, Mutant};

/// The records that go when a snapshot is committed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Replaces {
    Nothing,
    /// The records below the snapshot, as far as no consumer holds them.
    EarlierRecords,
    /// All records. The log restarts at the snapshot, in the snapshot's epoch.
    WholeLog,
}

/// What publishes a snapshot.
pub(crate) struct Publication {
    /// Sets the list.
    pub(crate) change: Change,
    entry: Entry,
    replaces: Replaces,
    /// The log's first offset afterwards.
    front: u64,
    /// The lowest hold, and its consumer.
    hold: Option<(u64, String)>,
    /// The snapshots whose files the log no longer needs afterwards.
    pub(crate) replaced: Vec<u64>,
}

impl Upkeep {
    /// The durable snapshots, oldest first.
    pub(super) fn snapshots(&self) -> Vec<Entry> {
        snapshots::valid(self.values.get(KEY).as_deref(), &self.shared.view().history)
    }

    /// The offset from which the newest snapshot holds records. `None` if it is cut off from them already.
    ///
    /// A commit releases the manifest's lock before its list counts as durable, and it may have failed.
    /// So both lists count.
    pub(super) fn snapshot_hold(&self) -> Option<u64> {
        let view = self.shared.view();
        let newest = |list: Option<Vec<u8>>| snapshots::valid(list.as_deref(), &view.history).pop();
        let entries = [self.values.latest(KEY), self.values.get(KEY)].into_iter().filter_map(newest);
        let lowest = entries.map(|entry| entry.offset).filter(|offset| *offset >= view.front).min();
        lowest.filter(|_| !mutant::on(Mutant::SnapshotHoldsNothing))
    }

    /// Returns `change`, and makes it withdraw the snapshots that its truncation invalidates.
    pub(crate) fn withdrawing(&self, truncation: Truncation, change: &Change) -> Change {
        let listed = self.values.latest(KEY).as_deref().and_then(snapshots::decode).unwrap_or_default();
        let history = Arc::clone(&self.shared.view().history);
        let stays = |entry: &&Entry| match truncation {
            Truncation::Front(_) => true,
            Truncation::Back(end) => entry.offset <= end && entry.fits(&history),
            Truncation::Reset(_) => false,
        };
        let kept: Vec<Entry> = listed.iter().filter(stays).copied().collect();
        if kept == listed || mutant::on(Mutant::SnapshotKept) {
            return change.clone();
        }
        change.clone().put(KEY, snapshots::encode(&kept))
    }

    /// Checks a finished snapshot, and gives its file a durable name. `outside` has the
    /// consumers of other processes. `damaged` names snapshots that are not worth keeping.
    pub(crate) fn prepare_snapshot(
        &self,
        manifest: &mut Guard<'_>,
        entry: Entry,
        replaces: Replaces,
        outside: Vec<ConsumerInfo>,
        damaged: &[u64],
    ) -> Result<Publication> {
        let (old, mut front) = (self.values.latest(KEY), self.shared.view().front);
        let mut entries = snapshots::valid(old.as_deref(), &manifest.state().history);
        entries.retain(|listed| !damaged.contains(&listed.id));
        if old.as_ref().is_some_and(|old| !snapshots::is_list(KEY, old)) {
            let why = format!("the key {KEY:?} holds a value of the program. Move that value to another key");
            return Err(Error::InvalidOption { option: "snapshot", why });
        }
        let hold = self.holds_with(outside).into_iter().min();
        if replaces == Replaces::WholeLog {
            self.check_install(entry.offset, hold.as_ref())?;
            entries.clear();
        } else {
            self.check_snapshot(&entry, entries.last().map_or(0, |newest| newest.offset).max(front))?;
        }
        if replaces == Replaces::EarlierRecords {
            front = hold.as_ref().map_or(entry.offset, |(held, _)| entry.offset.min(*held));
        }
        entries.retain(|listed| listed.offset >= front);
        entries = entries.pop().into_iter().chain([entry]).collect();

        let (disk, directory) = (self.shared.place.disk.as_ref(), &self.shared.place.directory);
        let files = recovery::list(disk, directory)?.snapshots.into_keys();
        let replaced: Vec<u64> = files.filter(|id| entries.iter().all(|kept| kept.id != *id)).collect();
        if mutant::on(Mutant::SnapshotRemovedEarly) {
            self.remove_snapshots(&replaced);
        }
        snapshot_file::place(disk, directory, entry.id)?;
        self.sync_directory().map_err(|failure| self.writer.failed(failure))?;
        let change = Change::values().only_if(KEY, old.as_deref());
        Ok(Publication {
            change: change.put(KEY, snapshots::encode(&entries)),
            entry,
            replaces,
            front,
            hold,
            replaced,
        })
    }

    /// Removes the records that a snapshot replaces, in the same step as `edits`, which list it.
    pub(crate) fn store_snapshot(
        &self,
        manifest: &mut Guard<'_>,
        publication: &Publication,
        edits: Vec<Edit>,
    ) -> Result<()> {
        let Publication { entry, replaces, front, hold, .. } = publication;
        if *replaces != Replaces::WholeLog {
            return self.truncate_front(manifest, *front, edits);
        }
        let epoch = Epoch { id: entry.epoch, start: entry.offset };
        // Another thread may have appended since the first check.
        let check = || self.check_install(entry.offset, hold.as_ref());
        if mutant::on(Mutant::InstallApart) {
            return self
                .restart(manifest, epoch, Vec::new(), check)
                .and_then(|()| self.edit(manifest, edits));
        }
        self.restart(manifest, epoch, edits, check)
    }

    /// Returns an error unless a snapshot at `offset` may replace all records.
    pub(crate) fn check_install(&self, offset: u64, hold: Option<&(u64, String)>) -> Result<()> {
        let end = self.shared.ends.next();
        let refused = |why| Err(Error::InvalidOption { option: "install_snapshot", why });
        match hold.cloned().filter(|_| !mutant::on(Mutant::InstallPastHold)) {
            _ if offset > MAX_OFFSET => {
                refused(format!("{offset} is beyond the largest offset, {MAX_OFFSET}"))
            }
            _ if offset < end => refused(format!(
                "the log ends at {end}, after the snapshot at {offset}. Nothing was changed. To keep the later \
                 records, use save_snapshot. To give them up, call truncate_back first"
            )),
            Some((position, consumer)) if position < end => {
                Err(Error::HeldBack { offset, consumer, position })
            }
            _ => Ok(()),
        }
    }

    /// No snapshot may lie below `lowest`.
    fn check_snapshot(&self, entry: &Entry, lowest: u64) -> Result<()> {
        let (view, uuid) = (self.shared.view(), self.shared.place.uuid);
        let position = Position { uuid, epoch: entry.epoch, offset: entry.offset };
        let fits: Result<(), Misfit> = view.history.check(&uuid, position, view.front);
        if let Err(why) =
            fits.or_else(|why| if mutant::on(Mutant::SnapshotStale) { Ok(()) } else { Err(why) })
        {
            return Err(Error::PositionMismatch { position, why });
        }
        if entry.offset < lowest {
            return Err(Error::out_of_range(entry.offset, lowest..self.shared.durable_end()));
        }
        Ok(())
    }

    /// Deletes the files of snapshots. If that fails, the next snapshot tries again.
    pub(crate) fn remove_snapshots(&self, ids: &[u64]) {
        for id in ids {
            let path = self.shared.place.path(&names::file(*id));
            if let Err(error) = remove_if_present(self.shared.place.disk.as_ref(), &path) {
                self.shared.upkeep_failed("deleting an old snapshot", &error);
            }
        }
    }
}
