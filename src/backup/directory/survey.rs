//! Opens a backup directory, and decides whether a run may write to it.
//!
//! Invariant: a refused directory is left as it was. A run accepts only a directory in which every
//! store belongs to a backup.

use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;

use super::{Directory, Top, retired_name};
use crate::backup::folder::{Folder, foreign_file, segment_file};
use crate::backup::vault::{Access, Found, MOST_ATTEMPTS};
use crate::disk;
use crate::error::{Error, Result};
use crate::format::names;
use crate::manifest::catalog::{self, Catalog, Piece};
use crate::manifest::outside::Outside;
use crate::manifest::{self, Reading, State};
use crate::options::{DamagePolicy, Options};
use crate::recovery::refuse_unfinished;
use crate::support::sort;

/// The time between two attempts of a prune or a heal to get the lock.
const LOCK_PAUSE: Duration = Duration::from_millis(130);

impl Directory {
    pub(super) fn open(options: &Options, path: &Path, access: Access) -> Result<Directory> {
        let disk = options.disk_to_use();
        let folder = Folder::open(&disk, path)?;
        if let Access::Save { uuid, from } = access {
            // An unmounted disk looks like a new directory. Shipping must not start again there.
            let history = path.join(names::HISTORY);
            if from > 0 && !disk::retry_interrupted(|| disk.exists(&history)).unwrap_or(false) {
                return Err(Error::io("opening", &history, None, std::io::ErrorKind::NotFound.into()));
            }
            // Taking the lock creates a file, so first look at a directory that has none.
            if let Some(folder) = folder
                && !folder.exists(&folder.path(names::LOCK))?
            {
                Directory::read(folder)?.admit(&uuid)?;
            }
            let mut directory = Directory::read(Folder::create(&disk, path)?)?;
            directory.admit(&uuid)?;
            if matches!(directory.top, Top::Whole(_)) {
                directory.folder.write_deferred_id();
            }
            return directory.adopt(options).map(|()| directory);
        }
        let no_log = || Error::NoLog { directory: path.to_path_buf() };
        let mut directory = Directory::read(folder.ok_or_else(no_log)?)?;
        match &directory.top {
            _ if !directory.numbers.is_empty() => {}
            Top::Whole(_) => {}
            // Opening the directory as a log gives the most exact error.
            Top::Absent | Top::Damaged(_) => return options.clone().open_read_only(path).and(Err(no_log())),
        }
        if access == Access::Change {
            // Shipping holds the lock for a moment in every round.
            let mut attempts = 1..MOST_ATTEMPTS;
            while let Err(error) = directory.folder.lock() {
                attempts.next().filter(|_| matches!(error, Error::Locked { .. })).ok_or(error)?;
                crate::support::sync::thread::sleep(LOCK_PAUSE);
            }
            directory = Directory::read(directory.folder)?;
            if let Some(why) = directory.unknown_store()?.filter(|_| !matches!(directory.top, Top::Whole(_)))
            {
                let why = format!("cannot change {}: {why}", names::shell(path));
                return Err(Error::BackupRefused { directory: directory.folder.directory, why });
            }
        }
        directory.adopt(options).map(|()| directory)
    }

    fn read(folder: Folder) -> Result<Directory> {
        let disk = folder.disk.as_ref();
        refuse_unfinished(disk, &folder.directory)?;
        // Read the MANIFEST first. A run writes the catalog before it, so the catalog is then
        // listed.
        let (top, generation) = match manifest::read(disk, &folder.directory)? {
            Reading::Absent => (Top::Absent, 0),
            Reading::Damaged(damage) => (Top::Damaged(Box::new(damage)), 0),
            Reading::Whole { state, generation, .. } => (Top::Whole(Box::new(state)), generation),
        };
        let (listing, path) = (folder.list()?, folder.path(names::HISTORY));
        let entries = match disk::retry_interrupted(|| disk.list(&path)) {
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => Vec::new(),
            entries => entries.map_err(|error| Error::io("listing", &path, None, error))?,
        };
        let history: BTreeMap<String, u64> =
            sort::into_map(entries.into_iter().map(|entry| (entry.name, entry.length)));
        let numbers = history.keys().filter_map(|name| catalog::number_in(name)).collect();
        let (placing, adopted, current, outside, round, replacing, touched, indexed) = Default::default();
        Ok(Directory {
            placing,
            folder,
            listing,
            top,
            generation,
            history,
            numbers,
            adopted,
            current,
            outside,
            round,
            replacing,
            touched,
            indexed,
        })
    }

    /// Returns an error unless the directory is empty, or belongs to backups.
    fn admit(&self, uuid: &[u8; 16]) -> Result<()> {
        let why = match &self.top {
            _ if self.is_live() => {
                Some("it contains a log, or a backup that was opened for writing".to_string())
            }
            Top::Whole(_) => None,
            Top::Damaged(damage) if self.numbers.is_empty() => return Err(Error::Damaged(damage.clone())),
            _ if !self.numbers.is_empty() => self.unknown_store()?,
            _ => match self.folder.marker()? {
                Some(marker) if marker.uuid == *uuid => None,
                Some(_) => Some("it contains an unfinished backup of another log".to_string()),
                None if self.listing.is_unfinished_backup() => None,
                None => segment_file(&self.listing)
                    .or(foreign_file(&self.listing).map(str::to_string))
                    .map(|file| format!("it is not empty: it contains {file}")),
            },
        };
        why.map_or(Ok(()), |why| {
            Err(Error::save_refused(&self.folder.directory, &format!("{why}. Choose a new directory")))
        })
    }

    /// Without a MANIFEST, only the stores can show that a program has written to the backup.
    fn unknown_store(&self) -> Result<Option<String>> {
        if self.listing.is_unfinished_backup() {
            return Ok(None);
        }
        let last_id =
            self.newest_stored()?.and_then(|newest| newest.state.segments.keys().next_back().copied());
        let unknown = self
            .listing
            .stores
            .keys()
            .rfind(|id| !names::is_snapshot(**id))
            .filter(|id| Some(**id) > last_id);
        Ok(unknown.map(|id| format!("its MANIFEST is unusable, and no backup names {}", names::store(*id))))
    }

    fn newest_stored(&self) -> Result<Option<Catalog>> {
        for number in self.numbers.iter().rev() {
            match self.stored_catalog(*number)? {
                Found::Backup(catalog) => return Ok(Some(*catalog)),
                // Shipping has just replaced this catalog, and the list is outdated.
                Found::Gone => return Err(Error::Busy { path: self.folder.directory.clone() }),
                Found::Damaged(_) | Found::Claim => {}
            }
        }
        Ok(None)
    }

    /// Finds the backup at the top level. Describes it with a new catalog if it has none.
    fn adopt(&mut self, options: &Options) -> Result<()> {
        let stored = self.newest_stored()?;
        let first_pieces = |catalog: &Catalog| {
            sort::into_map(catalog.stores.iter().filter_map(|(id, pieces)| Some((*id, *pieces.first()?))))
        };
        self.current = stored.as_ref().map(first_pieces).unwrap_or_default();
        self.outside = stored.as_ref().map(|stored| stored.outside.clone()).unwrap_or_default();
        let is_newer = stored.as_ref().is_none_or(|stored| stored.generation <= self.generation);
        self.generation = self.generation.max(stored.as_ref().map_or(0, |stored| stored.generation));
        let Top::Whole(top) = &self.top else { return Ok(()) };
        if !is_newer || stored.as_ref().is_some_and(|stored| is_same(&stored.state, top)) {
            return Ok(());
        }
        let state = match top.copied.is_some() && top.closed.is_some() && top.unsealed().next().is_none() {
            true => (**top).clone(),
            false => {
                let log =
                    options.clone().on_damage(DamagePolicy::Serve).open_read_only(&self.folder.directory)?;
                log.core()?.capture()?.state
            }
        };
        // A live log is its own source, so its files have the consumers.
        let outside = match self.is_live() {
            true => Outside::of(self.folder.disk.as_ref(), &self.folder.directory).to_back_up()?.consumers,
            false => self.outside.clone(),
        };
        let number = self.numbers.last().map_or(1, |last| last.saturating_add(1));
        let snapshots = manifest::snapshots::listed(&state).into_iter().map(|entry| (entry.id, 0));
        let snapshots = snapshots.filter(|(id, _)| self.listing.stores.contains_key(id));
        let files = state.sealed().map(|(id, _, seal)| (id, seal.length)).chain(snapshots);
        let stores = files.map(|(id, length)| (id, vec![self.adopted_piece(id, length, number)]));
        let catalog = Catalog {
            made_millis: state
                .sealed()
                .map(|(_, _, seal)| seal.last_millis)
                .chain(stored.as_ref().map(|it| it.made_millis))
                .max()
                .unwrap_or(0),
            since: stored.as_ref().map_or(0, |stored| stored.since),
            outside,
            pinned: stored.map(|stored| stored.pinned).unwrap_or_default(),
            stores: sort::into_map(stores),
            generation: self.generation,
            state,
        };
        self.current = first_pieces(&catalog);
        self.numbers.push(number);
        self.adopted = Some((number, catalog));
        Ok(())
    }

    /// Describes a store at the top level. Earlier backups may name the same file.
    fn adopted_piece(&self, id: u64, length: u64, number: u64) -> Piece {
        let known =
            self.current.get(&id).filter(|it| !self.history.contains_key(&retired_name(id, it.number)));
        let file_length = self.listing.stores.get(&id).copied().unwrap_or(0);
        Piece {
            number: known.map_or(number, |known| known.number),
            length: length.max(file_length),
            checksum: None,
        }
    }
}

/// Whether the MANIFEST `top` shows the backup `stored`. A run may have reserved more ids in it.
pub(super) fn is_same(stored: &State, top: &State) -> bool {
    *stored == State { last_id: stored.last_id, ..top.clone() }
}
