//! Shortens a journal: syncs the stores of its open members, sets the parts of the others aside, and
//! then removes the records that nobody needs.
//!
//! Invariant: a write leaves the journal's log only after its store is synced, or after `PARTS` has it.
//! The one exception is a log whose directory is gone. It counts as damaged if it ever comes back.

use std::collections::BTreeSet;

use super::members::{Members, Open};
use super::room;
use crate::disk::{self, Disk};
use crate::error::{Error, Result};
use crate::format::redo::{Link, summary};
use crate::log::Log;
use crate::log::internals::LogInternals;
use crate::manifest::link::{self, Linked};
use crate::recovery;
use crate::recovery::redo::{self, Directory, Need, Wanted, parts_file};
use crate::segment::Place;
use crate::support::mutant::{self, Mutant};
use crate::support::sync::{Mutex, lock};

/// What one checkpoint uses. Only one runs at a time.
pub(super) struct Checkpoint<'a> {
    pub(super) log: &'a Log,
    pub(super) place: &'a Place,
    /// Reaches the logs of the members.
    pub(super) outside: &'a dyn Disk,
    pub(super) members: &'a Mutex<Members>,
    /// The members in `PARTS`. `None` until this run has written that file.
    pub(super) set_aside: &'a mut Option<BTreeSet<u64>>,
    pub(super) room_for_gone_logs: u64,
    pub(super) block_bytes: usize,
}

impl Checkpoint<'_> {
    /// Returns the bytes that it has appended.
    pub(super) fn run(mut self) -> Result<u64> {
        // With the cut between two segments, the truncation has nothing to copy.
        self.log.seal()?;
        let last_sealed = self.log.segments().into_iter().rfind(|segment| segment.sealed);
        let cut = last_sealed.map_or(0, |segment| segment.end).max(self.log.offsets().start);

        self.sync_members()?;
        let joins = lock(self.members).summary(self.log.durable_end());
        let records = summary::twice(&joins, self.block_bytes);
        self.log.append_batch(&records)?;
        self.free_parts();
        self.set_parts_aside()?;

        self.assert_is_unneeded(cut);
        self.log.truncate_front(cut)?;
        Ok(room::bytes_of(&records))
    }

    fn assert_is_unneeded(&self, cut: u64) {
        let members = lock(self.members);
        assert!(!members.need_records_below(cut), "a store with writes below the cut is not synced");
        let is_aside = |member| self.set_aside.as_ref().is_some_and(|all| all.contains(member));
        assert!(members.crashed().keys().all(is_aside), "a part below the cut is not in PARTS");
    }

    /// Afterwards, no open member needs a record that was durable before this call.
    pub(super) fn sync_members(&self) -> Result<()> {
        // A store is in its backlog before the journal has its bytes. So the offset comes first.
        let covered = self.log.durable_end();
        let open: Vec<Open> = lock(self.members).open().cloned().collect();
        let mut failed = Vec::new();
        // One at a time, the syncs leave the disk to the commits.
        for Open { link, backlog, .. } in open {
            if mutant::on(Mutant::JournalCutUnsynced) {
                lock(self.members).note_synced(link.member, covered);
                continue;
            }
            match backlog.sync() {
                Ok(()) => lock(self.members).note_synced(link.member, covered),
                Err(error) => {
                    tracing::debug!(log = link.path, %error, "the journal cannot sync the stores of a log");
                    failed.push(link.member);
                }
            }
        }
        // A log that was closed meanwhile has left.
        let left_open: BTreeSet<u64> = lock(self.members).open().map(|open| open.link.member).collect();
        failed.retain(|member| left_open.contains(member));
        self.read_final_parts(&failed)
    }

    fn read_final_parts(&self, failed: &[u64]) -> Result<()> {
        if failed.is_empty() {
            return Ok(());
        }
        let mut contents = redo::read(self.place.disk.as_ref(), &self.place.directory, Wanted::Only(failed))?;
        for member in failed {
            let part = contents.parts.remove(member).unwrap_or_default();
            lock(self.members).note_crashed(*member, part);
        }
        Ok(())
    }

    /// Forgets the crashed members whose parts nobody needs.
    fn free_parts(&self) {
        let crashed = lock(self.members).crashed().clone();
        let mut room = self.room_for_gone_logs;
        for (member, part) in crashed {
            let bytes = part.bytes() + part.link.as_ref().map_or(0, |link| link.encode().len() as u64);
            match redo::need(self.directory_of(part.link.as_ref())) {
                Need::Yes => {}
                Need::No => lock(self.members).release(member),
                Need::WhileThereIsRoom if bytes <= room => room -= bytes,
                Need::WhileThereIsRoom => {
                    tracing::warn!(
                        log = part.link.as_ref().map(|link| link.path.as_str()),
                        bytes,
                        "the journal forgets a log that is gone since a crash. If the log comes back, it \
                         needs a repair"
                    );
                    lock(self.members).release(member);
                }
            }
        }
    }

    fn directory_of(&self, link: Option<&Link>) -> Directory {
        if link.is_none() && mutant::on(Mutant::UnknownTakenForGone) {
            return Directory::Gone;
        }
        let Some(link) = link else { return Directory::Unknown };
        self.look_at(link).unwrap_or_else(|error| {
            tracing::debug!(log = link.path, %error, "the journal cannot tell whether a log needs it");
            Directory::Unknown
        })
    }

    fn look_at(&self, link: &Link) -> Result<Directory> {
        let directory = link.target(&self.place.directory);
        match link::read(self.outside, &directory)? {
            Linked::To(now) if now.member == link.member => Ok(Directory::Linked),
            Linked::To(Link { uuid, .. }) | Linked::No(uuid) if uuid == link.uuid => {
                // Until its directory is synced, a power cut can bring back the MANIFEST with the link.
                disk::sync_dir(self.outside, &directory)
                    .map_err(|error| Error::failed_sync(&directory, error))?;
                Ok(Directory::Unlinked)
            }
            Linked::To(_) | Linked::No(_) => Ok(Directory::Gone),
            Linked::Unknown => {
                let has_stores = !recovery::list(self.outside, &directory)?.stores.is_empty();
                // If the journal is not in its place either, both may have moved together.
                let has_moved = !recovery::unfinished::exists(self.outside, &self.place.directory)?;
                Ok(if has_stores || has_moved { Directory::Unknown } else { Directory::Gone })
            }
        }
    }

    fn set_parts_aside(&mut self) -> Result<()> {
        let mut parts = lock(self.members).crashed().clone();
        let members: BTreeSet<u64> = parts.keys().copied().collect();
        if self.set_aside.as_ref() == Some(&members) {
            return Ok(());
        }
        if mutant::on(Mutant::PartNotCarried) {
            parts.clear();
        }
        *self.set_aside = None;
        parts_file::replace(self.place.disk.as_ref(), &self.place.directory, &parts)?;
        *self.set_aside = Some(members);

        let bytes: u64 = parts.values().map(|part| part.bytes()).sum();
        if bytes > 8 * self.room_for_gone_logs {
            tracing::warn!(directory = %self.place.directory.display(), bytes,
                "the journal keeps the records of logs that were not opened since a crash. Open each log once");
        }
        Ok(())
    }
}
