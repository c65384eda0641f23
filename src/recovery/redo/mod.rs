//! Gives a log that was not closed the writes that only its shared journal has.
//!
//! `reading` finds the log's part of the journal. `view` shows the stores as if that part were in
//! them, and [`Redo::replay`] really writes it there. All other code sees a log without a journal.
//!
//! Invariant: a log without its journal never looks whole. Its MANIFEST has a link, which counts as
//! damage. Only the view hides the link, and only if the log's part is complete.

mod reading;
mod view;

use std::collections::BTreeMap;
use std::ops::Deref;
use std::path::Path;
use std::sync::Arc;

pub(crate) use reading::{Part, read_parts};

use super::inspect::sectors;
use crate::disk::wrap::AsDisk;
use crate::disk::{self, Disk, Entered, OpenMode};
use crate::error::{Error, Result};
use crate::format::frame::Seed;
use crate::format::names;
use crate::format::redo::Link;
use crate::manifest::link::{self, Linked};
use crate::manifest::{self, Reading};
use crate::segment::store::{BASE_POSITION, Base, encode_base};
use crate::support::mutant::{self, Mutant};
use view::{Hidden, Patch, View};

/// Returns a part that was read before, so that the journal is not read again for each log.
pub(crate) type Cache<'a> = &'a dyn Fn(u64) -> Option<Arc<Part>>;

/// What a log needs from its journal.
#[derive(Debug, Clone)]
pub(crate) struct Redo {
    /// `None` if the log has no link.
    member: Option<u64>,
    hidden: Hidden,
    /// By the id of the store.
    patches: BTreeMap<u64, Patch>,
}

impl Redo {
    /// Reads the part of the log in `directory`. `inside` reaches the log's files, and `outside` the
    /// journal. Changes nothing.
    ///
    /// # Errors
    /// Fails if the system refuses a read. A missing or damaged journal is no error here.
    pub(crate) fn find(
        outside: &dyn Disk,
        inside: &dyn Disk,
        directory: &Path,
        cache: Cache<'_>,
    ) -> Result<Redo> {
        let link = match link::read(inside, directory)? {
            Linked::To(link) => link,
            Linked::No(_) => return Ok(Redo::without_link(Hidden::All)),
            Linked::Unknown => return Ok(Redo::without_link(Hidden::None)),
        };
        let part = match cache(link.member) {
            Some(part) => Some(part),
            None => read_part(outside, directory, &link)?,
        };
        let mut is_complete = part.as_ref().is_some_and(|part| part.is_complete);
        let mut patches = BTreeMap::new();
        if let Some(part) = &part {
            is_complete &= find_stores(inside, directory, &link, part, &mut patches)?;
        }
        // A writer may have closed the log meanwhile, so that the journal has forgotten it. Then the
        // MANIFEST has no link any more, or another one, which the view hides.
        let is_whole = is_complete || mutant::on(Mutant::JournalLossIgnored);
        let hidden = if is_whole { Hidden::All } else { Hidden::AllBut(link.member) };
        Ok(Redo { member: Some(link.member), hidden, patches })
    }

    fn without_link(hidden: Hidden) -> Redo {
        Redo { member: None, hidden, patches: BTreeMap::new() }
    }

    /// The log's number in its journal, if it has a link.
    pub(crate) fn member(&self) -> Option<u64> {
        self.member
    }

    /// Whether the log has a link, and the journal has all of its part.
    pub(crate) fn is_complete(&self) -> bool {
        self.member.is_some() && self.hidden == Hidden::All
    }

    /// Wraps the disk that reaches the log's files.
    pub(crate) fn view<D: Deref<Target: AsDisk>>(&self, inside: D, directory: &Path) -> View<D> {
        View::new(inside, directory, self.hidden, self.patches.clone())
    }

    /// Writes the log's part into its stores, and syncs them. The caller must have the log's lock.
    ///
    /// It also writes the bytes that a store seems to have. After a failed sync, the page cache can
    /// show bytes that the disk lacks.
    pub(crate) fn replay(&self, inside: &dyn Disk, directory: &Path) -> Result<()> {
        for (id, patch) in &self.patches {
            let path = directory.join(names::store(*id));
            let file = disk::retry_interrupted(|| inside.open(&path, OpenMode::ReadWrite))
                .map_err(|error| Error::io("opening", &path, None, error))?;
            for (position, bytes) in patch.writes.iter() {
                disk::write_all_at(file.as_ref(), bytes, *position)
                    .map_err(|error| Error::io_or_no_space("writing", &path, bytes.len() as u64, error))?;
            }
            if !mutant::on(Mutant::ReplayUnsynced) {
                disk::sync_file(inside, file.as_ref()).map_err(|error| Error::failed_sync(&path, error))?;
            }
        }
        Ok(())
    }
}

/// Makes `log` show the records that only its journal has. `outside` must reach that journal.
///
/// # Errors
/// Fails if the system refuses a read.
pub fn through_journal(outside: &dyn Disk, log: &Entered) -> Result<Entered> {
    let redo = Redo::find(outside, log.disk.as_ref(), &log.directory, &|_| None)?;
    let disk = Arc::new(redo.view(log.disk.clone(), &log.directory));
    Ok(Entered { disk, directory: log.directory.clone() })
}

/// Writes into the stores of a log what its journal has for them. No program may have the log open.
///
/// # Errors
/// Fails if the system refuses a read, or if a store cannot be written.
pub fn replay_journal(disk: &dyn Disk, directory: &Path) -> Result<()> {
    Redo::find(disk, disk, directory, &|_| None)?.replay(disk, directory)
}

fn read_part(outside: &dyn Disk, directory: &Path, link: &Link) -> Result<Option<Arc<Part>>> {
    // The two differ if `directory` has a symbolic link. The writer may have used either way to the log.
    for journal in [link.target(directory), directory.join(&link.path)] {
        let mut parts = read_parts(outside, &journal, &[link.member])?;
        if let Some(part) = parts.remove(&link.member) {
            return Ok(Some(Arc::new(part)));
        }
    }
    Ok(None)
}

/// Adds a patch for each store that needs writes of `part`. Returns `false` if such a store is not in its
/// place. A repair may find it elsewhere, but then without these writes.
fn find_stores(
    disk: &dyn Disk,
    directory: &Path,
    link: &Link,
    part: &Part,
    patches: &mut BTreeMap<u64, Patch>,
) -> Result<bool> {
    let mut misplaced = Vec::new();
    let mut without_base = Vec::new();
    for (id, writes) in &part.stores {
        let store = sectors(disk, directory, *id, (&link.uuid, *id))?;
        let is_anothers = store.head().is_some_and(|head| head.uuid != link.uuid || head.id != *id);
        if store.length().is_none() || is_anothers {
            misplaced.push(*id);
            continue;
        }
        if store.base().is_none() {
            without_base.extend(part.bases.get_key_value(id));
        }
        let path = directory.join(names::store(*id));
        let identity = disk::retry_interrupted(|| disk.open(&path, OpenMode::Read)?.identity());
        patches.insert(*id, Patch { identity: identity.ok().flatten(), writes: writes.clone() });
    }
    // The MANIFEST comes last, so that it knows of each store that a writer has deleted meanwhile.
    if let Reading::Whole { state, .. } = manifest::read_beside_writer(disk, directory)? {
        // The log syncs a store before it seals or drops it. An id above `last_id` shows a lost edit.
        let is_unsealed = |id: &u64| state.segments.get(id).is_some_and(|segment| segment.seal.is_none());
        let is_needed = |id: &u64| is_unsealed(id) || *id > state.last_id;
        patches.retain(|id, _| is_needed(id));
        misplaced.retain(is_needed);
        for (id, offset) in without_base {
            let base = Base { offset: *offset, epoch: state.history.current().id };
            if let Some(patch) = patches.get_mut(id) {
                add_base_sector(patch, base, Seed::of_segment(&link.uuid, *id));
            }
        }
    }
    Ok(misplaced.is_empty())
}

/// A store without a base sector is taken to begin where the one before it ends. In an older copy of the log,
/// that one can be short, so the journal's records would get wrong offsets.
fn add_base_sector(patch: &mut Patch, base: Base, seed: Seed) {
    if !mutant::on(Mutant::JournalBaseUnused) {
        let writes = Arc::make_mut(&mut patch.writes);
        writes.entry(BASE_POSITION).or_insert_with(|| encode_base(base, seed).to_vec());
    }
}
