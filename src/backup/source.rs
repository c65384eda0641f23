//! The log that a run copies, as one capture.
//!
//! The log changes while a run reads it. So the run opens the files ahead of the copy, and can
//! still read them after the log has deleted them. Invariant: a missing or unreadable record counts
//! as damage only if a newer capture still lists it.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::sync::Arc;

use super::bytes::{self, Bytes};
use super::join::with_lowered;
use super::part::{Part, part_of};
use super::vault::{MOST_ATTEMPTS, Trouble};
use crate::disk::{self, DiskFile, OsDisk};
use crate::engine::{Capture, Core};
use crate::error::{Error, Result};
use crate::format::names;
use crate::manifest::outside::{Outside, ToBackUp};
use crate::manifest::{self, ConsumerInfo, Reading, snapshots};
use crate::segment::Place;
use crate::support::mutant::{self, Mutant};

/// See the module's documentation.
pub(super) struct Origin<'a> {
    core: &'a Core,
    pub(super) capture: Capture,
    /// The consumers in other processes.
    pub(super) outside: Vec<ConsumerInfo>,
    /// Why `outside` lacks a consumer.
    pub(super) outside_failure: Option<Error>,
    ahead: RefCell<Ahead>,
}

/// The files that are open ahead of the copy, by id.
struct Ahead {
    files: BTreeMap<u64, Held>,
    most: usize,
    /// The stores with lower ids were opened, or are not needed.
    next: u64,
}

/// A file that the pool of handles must not close.
struct Held(Arc<dyn DiskFile>);

impl Drop for Held {
    fn drop(&mut self) {
        self.0.release();
    }
}

impl<'a> Origin<'a> {
    pub(super) fn look(core: &'a Core) -> Result<Origin<'a>> {
        let place = &core.shared.place;
        let mut capture = core.capture()?;
        let mut found = ToBackUp::default();
        for _ in 0..MOST_ATTEMPTS {
            // A position from before the capture could lie below its front.
            found = Outside::of(place.disk.as_ref(), &place.directory).to_back_up()?;
            let history = capture.state.history.clone();
            let mut positions = found.consumers.iter().filter_map(|consumer| consumer.position);
            if positions.all(|position| history.holds_to(position.epoch).is_some()) {
                break;
            }
            // A consumer may have committed after a truncation that the capture lacks.
            capture = core.capture()?;
            if capture.state.history == history {
                break;
            }
        }
        let ToBackUp { consumers: mut outside, failure: outside_failure } = found;
        outside.retain(|_| !mutant::on(Mutant::BackupOutsideForgotten));
        for consumer in &mut outside {
            *consumer = with_lowered(consumer, &capture.state);
        }
        // A writer needs handles for its own work.
        let most = OsDisk::allowed_open_files() / if core.reads.is_live() { 2 } else { 4 };
        let most = if mutant::on(Mutant::BackupUnopened) { 0 } else { most };
        let ahead = RefCell::new(Ahead { files: BTreeMap::new(), most, next: 0 });
        Ok(Origin { core, capture, outside, outside_failure, ahead })
    }

    /// Takes a new capture. The files that it still lists stay open.
    pub(super) fn again(self) -> Result<Origin<'a>> {
        let (mut new, Ahead { mut files, most, .. }) = (Origin::look(self.core)?, self.ahead.into_inner());
        files.retain(|id, _| snapshots::has_file(&new.capture.state, *id));
        new.ahead = RefCell::new(Ahead { files, most, next: 0 });
        Ok(new)
    }

    /// Opens the snapshots, and the stores from the id `first` on. If the log has already deleted
    /// one of them, takes a new capture.
    pub(super) fn opened(mut self, first: u64) -> Result<Origin<'a>> {
        for _ in 0..MOST_ATTEMPTS {
            let listed = snapshots::listed(&self.capture.state);
            let missing = self.open(listed.iter().map(|entry| entry.id)).or(self.open_from(first));
            let Some(id) = missing else { break };
            if self.still_has(id)? {
                break;
            }
            self = self.again()?;
        }
        Ok(self)
    }

    /// Closes the stores below the id `first`, and opens later ones. Returns the id of a missing
    /// one.
    pub(super) fn open_from(&self, first: u64) -> Option<u64> {
        let mut ahead = self.ahead.borrow_mut();
        ahead.files = ahead.files.split_off(&first);
        ahead.next = ahead.next.max(first);
        let ids = self.capture.state.segments.range(ahead.next..).map(|(id, _)| *id);
        drop(ahead);
        self.open(ids)
    }

    fn open(&self, ids: impl Iterator<Item = u64>) -> Option<u64> {
        let (ahead, place, mut missing) = (&mut *self.ahead.borrow_mut(), self.place(), None);
        for id in ids {
            if ahead.files.len() >= ahead.most {
                break;
            }
            if !names::is_snapshot(id) {
                ahead.next = id.saturating_add(1);
            }
            if ahead.files.contains_key(&id) {
                continue;
            }
            match bytes::open(place.disk.as_ref(), &place.path(&names::file(id))) {
                Ok(Some(file)) if file.hold().is_ok() => _ = ahead.files.insert(id, Held(file)),
                Ok(_) => missing = missing.or(Some(id)),
                // The process may be out of handles, and the copy needs some too. If the cause is
                // another one, the copy reports it when it opens the file.
                Err(_) => {
                    ahead.most = ahead.files.len() / 2;
                    while ahead.files.len() > ahead.most {
                        ahead.next = ahead.files.pop_last().map_or(0, |(id, _)| id).min(ahead.next);
                    }
                }
            }
        }
        missing
    }

    /// Whether the log lists this store or snapshot now.
    pub(super) fn still_has(&self, id: u64) -> Result<bool> {
        Ok(snapshots::has_file(&self.core.capture()?.state, id))
    }

    /// Whether a restore has made the log, and no program has opened it for writing since.
    pub(super) fn is_unopened_restore(&self) -> Result<bool> {
        let place = self.place();
        let reading = manifest::read(place.disk.as_ref(), &place.directory)?;
        let is_copy = matches!(reading, Reading::Whole { state, .. } if state.copied.is_some());
        // A backup directory is an unopened copy too.
        let history = place.path(names::HISTORY);
        let is_backup = disk::retry_interrupted(|| place.disk.exists(&history))
            .map_err(|error| Error::io("looking for", &history, None, error))?;
        Ok(is_copy && !is_backup)
    }

    pub(super) fn place(&self) -> &'a Place {
        &self.core.shared.place
    }

    /// Opens a store or a snapshot. Returns `None` if it is missing.
    pub(super) fn file(&self, part: &Part) -> Result<Option<Arc<dyn DiskFile>>> {
        match self.ahead.borrow().files.get(&part.id) {
            Some(Held(file)) => Ok(Some(file.clone())),
            None => bytes::open(self.place().disk.as_ref(), &self.place().path(&names::file(part.id))),
        }
    }

    pub(super) fn bytes(&self, part: &Part) -> Result<Bytes> {
        self.bytes_in(part, self.file(part)?)
    }

    pub(super) fn bytes_in(&self, part: &Part, file: Option<Arc<dyn DiskFile>>) -> Result<Bytes> {
        Bytes::of_file(self.place().path(&names::file(part.id)), file, part.length)
    }

    /// Finds out why the record at `offset` cannot be read. Returns `Ok` if the cause is damage.
    pub(super) fn explain(&self, part: &Part, offset: u64) -> Result<(), Trouble> {
        let (then, now) = (&self.capture.state, Origin::look(self.core)?.capture.state);
        let end = self.capture.offsets().end;
        if now.history.holds_to(then.history.current().id).is_none_or(|valid_end| valid_end < end) {
            return Err(Trouble::Changed);
        }
        match part_of(&now, part.id) {
            None if mutant::on(Mutant::BackupExpiryIsDamage) => Ok(()),
            // The values of this capture describe its front, so the run cannot just begin later.
            None => Err(Trouble::Changed),
            // The writer may replace records that were not durable yet.
            Some(now) if now != *part && (now.end < part.end || Some(offset) >= then.copied) => {
                Err(Trouble::Changed)
            }
            Some(_) => Ok(()),
        }
    }
}
