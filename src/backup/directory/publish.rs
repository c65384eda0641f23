//! Commits a catalog, and makes the top level of a backup directory show it.
//!
//! The order is: stores, catalog, MANIFEST, and last the moves to `history/`. Each step is durable
//! before the next begins. Invariant: after a crash at any step, [`Directory::catch_up`] finishes
//! the work from the catalogs alone.

use std::collections::BTreeMap;

use super::survey::is_same;
use super::{Directory, Top, retired_name};
use crate::backup::bytes::Bytes;
use crate::backup::folder::Marker;
use crate::backup::part::{Part, part_of, parts, within, without};
use crate::backup::report::Backup;
use crate::backup::vault::Found;
use crate::disk;
use crate::error::{Error, Result};
use crate::format::names;
use crate::format::scan::Source;
use crate::manifest::catalog::{self, Catalog};
use crate::manifest::outside::Outside;
use crate::manifest::{self, State};
use crate::segment::index::MemoryIndex;
use crate::support::mutant::{self, Mutant};
use crate::support::sort;

/// The temporary name of a catalog in `history/`.
const NEXT_CATALOG: &str = "catalog.next";

impl Directory {
    /// Makes the top level show backup `number`, which is the newest one.
    pub(super) fn catch_up(&mut self, number: u64, newest: &Catalog) -> Result<()> {
        if self.adopted.is_some() && !self.history.contains_key(&catalog::name(number)) {
            // The adopted state differs from the MANIFEST only if that has unsealed segments.
            self.write_catalog(number, newest)?;
        }
        let is_retired = |(id, number): &(u64, u64)| self.history.contains_key(&retired_name(*id, *number));
        let moved: Vec<(u64, u64)> =
            self.current.iter().map(|(id, it)| (*id, it.number)).filter(is_retired).collect();
        let is_shown = matches!(&self.top, Top::Whole(top) if is_same(&newest.state, top));
        // A run has stopped while it replaced stores. Its own stores belong to no catalog.
        for &(id, number) in &moved {
            self.folder.remove(&self.folder.store(id))?;
            self.folder.rename(&self.retired(id, number), &self.folder.store(id))?;
            self.history.remove(&retired_name(id, number));
        }
        // Even if nothing has moved, a killed run may not have synced the name of its MANIFEST. Until
        // that is durable, the marker and the old stores must stay.
        self.folder.sync_dir(&self.folder.directory)?;
        if !is_shown || !moved.is_empty() {
            // The interrupted run may not have synced the catalog's name.
            self.folder.sync_dir(&self.history_path())?;
            self.write_manifest(&newest.state)?;
            self.listing = self.folder.list()?;
        }
        self.retire(&newest.state, &BTreeMap::new()).map(drop)
    }

    /// Prepares the directory for files that its MANIFEST does not list yet.
    pub(super) fn announce(&mut self, log: &State) -> Result<()> {
        match &self.top {
            _ if mutant::on(Mutant::BackupUnannounced) => Ok(()),
            // A store with a reserved id is not part of the log, so a reader ignores it.
            Top::Whole(top) if log.segments.keys().any(|id| *id > top.last_id) => {
                self.write_manifest(&State { last_id: log.last_id, ..(**top).clone() })
            }
            Top::Whole(_) => Ok(()),
            Top::Absent | Top::Damaged(_) => self.folder.mark(Marker { uuid: log.uuid, is_restore: false }),
        }
    }

    /// See [`Vault::commit`](crate::backup::vault::Vault::commit).
    pub(super) fn finish(&mut self, catalog: &mut Catalog, is_new: bool, report: &mut Backup) -> Result<()> {
        self.placing.wait()?;
        self.replace_stores(&catalog.state)?;
        self.complete_indexes(&catalog.state, report)?;
        if is_new || report.copied_files > 0 {
            self.folder.sync_dir(&self.folder.directory)?;
        }
        let before = sort::into_map(self.current.iter().map(|(id, piece)| (*id, piece.number)));
        if is_new {
            catalog.generation = self.generation.saturating_add(1);
            self.write_catalog(self.round.number, catalog)?;
            self.write_manifest(&catalog.state)?;
        }
        // After the MANIFEST, so that no consumer is ever ahead of the records.
        Outside::of(self.folder.disk.as_ref(), &self.folder.directory)
            .replace(&self.outside, &catalog.outside)?;
        // The backup is complete. If one of the following steps fails, the next run repeats it.
        if let Err(error) = self.clear_up(&catalog.state, &before) {
            tracing::warn!(%error, "old files could not be moved out of the backup yet");
        }
        Ok(())
    }

    fn clear_up(&mut self, state: &State, before: &BTreeMap<u64, u64>) -> Result<()> {
        self.listing = self.folder.list()?;
        let left_over = self.retire(state, before)?;
        self.folder.tidy(&self.listing, state, &left_over)
    }

    /// Gives the waiting stores their names. Meanwhile no MANIFEST fits the stores, so the
    /// directory is marked as unfinished.
    fn replace_stores(&mut self, state: &State) -> Result<()> {
        if self.replacing.is_empty() {
            return Ok(());
        }
        self.folder.mark(Marker { uuid: state.uuid, is_restore: false })?;
        self.folder.remove(&self.folder.path(manifest::FILE_NAME))?;
        self.folder.sync_dir(&self.folder.directory)?;
        let replacing = std::mem::take(&mut self.replacing);
        let old: Vec<(u64, u64)> =
            replacing.iter().filter_map(|id| Some((*id, self.current.get(id)?.number))).collect();
        self.move_to_history(&old)?;
        for id in replacing {
            self.folder.remove(&self.folder.path(&names::index(id)))?;
            self.folder.rename(&self.folder.temporary(id), &self.folder.store(id))?;
        }
        Ok(())
    }

    fn complete_indexes(&mut self, state: &State, report: &mut Backup) -> Result<()> {
        for part in parts(state).filter(|part| !self.indexed.contains(&part.id)) {
            let is_growing = self.touched.get(&part.id).copied();
            if self.round.is_passing {
                // An index costs a scan of the store. Do not repeat that in every round.
                if is_growing == Some(true) {
                    self.folder.remove(&self.folder.path(&names::index(part.id)))?;
                    continue;
                }
                let is_last = state.segments.keys().next_back() == Some(&part.id);
                if is_growing.is_none() && (is_last || self.listing.indexes.contains_key(&part.id)) {
                    continue;
                }
            }
            if self.folder.has_index(&part) {
                report.kept_files += 1;
                continue;
            }
            if let Some(index) = self.new_index(&part, state)? {
                report.copied(self.folder.write_index(&part, &index)?);
            }
        }
        Ok(())
    }

    /// Returns the index for a store at the top level, unless that store is damaged.
    fn new_index(&self, part: &Part, state: &State) -> Result<Option<MemoryIndex>> {
        if let Top::Whole(top) = &self.top
            && let Some(before) = part_of(top, part.id)
            && before.is_like(part)
            && before.length < part.length
            && let Some(index) = self.folder.extended_index(&before, part)?
        {
            return Ok(Some(index));
        }
        let copy = self.folder.read(part, self.folder.store(part.id))?;
        let missing = within(&copy.missing(), &(state.front..u64::MAX));
        // An index with unexpected gaps would be wrong after the store is healed.
        let is_expected = without(without(missing, &state.lost), &state.damaged).is_empty();
        Ok(is_expected.then_some(copy.index))
    }

    fn write_catalog(&mut self, number: u64, catalog: &Catalog) -> Result<()> {
        let history = self.history_path();
        if self.history.is_empty() {
            match disk::retry_interrupted(|| self.folder.disk.create_dir(&history)) {
                Err(error) if error.kind() != std::io::ErrorKind::AlreadyExists => {
                    return Err(Error::io_or_no_space("creating", &history, 4096, error));
                }
                _ => self.folder.sync_dir(&self.folder.directory)?,
            }
        }
        let (temporary, path) = (history.join(NEXT_CATALOG), history.join(catalog::name(number)));
        let mut bytes = Bytes::default();
        bytes.push_literal(catalog.encode(&path)?);
        let (file, _) = self.folder.write_new(&temporary, &bytes, &mut |_| {})?;
        self.folder.sync_file(file.as_ref(), &temporary)?;
        self.folder.rename(&temporary, &path)?;
        self.history.insert(catalog::name(number), bytes.length());
        self.folder.sync_dir(&history)
    }

    fn write_manifest(&mut self, state: &State) -> Result<()> {
        self.generation = self.generation.saturating_add(1);
        self.folder.write_manifest(state, self.generation)?;
        self.top = Top::Whole(Box::new(state.clone()));
        Ok(())
    }

    /// Moves the stores that `state` does not list, but an earlier backup does, to the history.
    /// `known` gives the piece numbers of some of them. Returns the stores that no backup names.
    fn retire(&mut self, state: &State, known: &BTreeMap<u64, u64>) -> Result<Vec<u64>> {
        let unlisted = self.listing.stores.keys().filter(|id| !manifest::snapshots::has_file(state, **id));
        let mut owners: BTreeMap<u64, Option<u64>> =
            sort::into_map(unlisted.map(|id| (*id, known.get(id).copied())));
        let mut unreadable = None;
        for number in self.numbers.iter().rev() {
            if owners.values().all(Option::is_some) {
                break;
            }
            match self.stored_catalog(*number)? {
                Found::Backup(catalog) => {
                    owners.iter_mut().filter(|(_, owner)| owner.is_none()).for_each(|(id, owner)| {
                        *owner = catalog.pieces(*id).first().map(|piece| piece.number);
                    })
                }
                Found::Damaged(_) => _ = unreadable.get_or_insert(*number),
                Found::Claim | Found::Gone => {}
            }
        }
        let (mut moved, mut left_over) = (Vec::new(), Vec::new());
        for (id, owner) in owners {
            let is_free = |number: &u64| !self.history.contains_key(&retired_name(id, *number));
            // A damaged catalog may name the store.
            match owner.filter(is_free).or(unreadable.filter(is_free)) {
                Some(number) if !mutant::on(Mutant::BackupUnretired) => moved.push((id, number)),
                _ => left_over.push(id),
            }
        }
        self.move_to_history(&moved)?;
        Ok(left_over)
    }

    /// Moves stores from the top level. Each is given as its id and the number of its piece.
    fn move_to_history(&mut self, stores: &[(u64, u64)]) -> Result<()> {
        for (id, number) in stores {
            // A damaged backup may lack the file.
            let Some(length) = self.listing.stores.remove(id) else { continue };
            self.folder.rename(&self.folder.store(*id), &self.retired(*id, *number))?;
            self.history.insert(retired_name(*id, *number), length);
        }
        if !stores.is_empty() {
            self.folder.sync_dir(&self.history_path())?;
            // No crash needs this sync: see `disk::sync_dir` on the source of a move.
            self.folder.sync_dir(&self.folder.directory)?;
        }
        Ok(())
    }
}
