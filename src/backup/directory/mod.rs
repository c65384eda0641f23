//! A backup directory. Its top level is an ordinary log: the newest backup. `history/` has the
//! catalog of every backup, and the stores that the top level no longer needs.
//!
//! [`survey`] reads the directory, [`stores`] adds stores, and [`publish`] updates the top level.
//! Invariant: each store has exactly one piece. The file `history/<id>-<number>.store` holds it if
//! that file exists, and `<id>.store` otherwise. So move a store before you reuse its name.

mod publish;
mod stores;
mod survey;

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use super::bytes::{self, Bytes};
use super::folder::Folder;
use super::part::Part;
use super::report::Backup;
use super::vault::{Access, Addition, Found, Location, Needed, Round, Trouble, Vault, damage};
use crate::disk;
use crate::disk::DiskFile;
use crate::error::{Damage, Error, Result};
use crate::format::names;
use crate::manifest::catalog::{self, Catalog, MOST_BYTES, Piece};
use crate::manifest::{self, ConsumerInfo, State};
use crate::options::Options;
use crate::recovery::Listing;
use crate::segment::index::MemoryIndex;
use crate::support::mutant::{self, Mutant};

/// The path of a backup directory.
pub(super) struct DirectoryPath(pub(super) PathBuf);

impl Location for DirectoryPath {
    fn path(&self) -> PathBuf {
        self.0.clone()
    }

    fn canonical_address(&self, options: &Options) -> Result<String> {
        let path = disk::retry_interrupted(|| options.disk.canonical_path(&self.0));
        Ok(path.map_err(|error| Error::io("resolving", &self.0, None, error))?.display().to_string())
    }

    fn open(&self, options: &Options, access: Access) -> Result<Box<dyn Vault>> {
        Ok(Box::new(Directory::open(options, &self.0, access)?))
    }
}

/// The MANIFEST at the top level.
#[derive(Debug, Clone)]
enum Top {
    Absent,
    Damaged(Box<Damage>),
    Whole(Box<State>),
}

/// An open backup directory.
struct Directory {
    /// This field comes first, so that its work ends before the folder's lock is released.
    placing: stores::Placing,
    folder: Folder,
    listing: Listing,
    top: Top,
    /// The highest generation that a MANIFEST in this directory has had.
    generation: u64,
    /// The names and lengths of the files in `history/`.
    history: BTreeMap<String, u64>,
    numbers: Vec<u64>,
    /// The top level as a backup, if no catalog describes it. An older release or a repair wrote
    /// it.
    adopted: Option<(u64, Catalog)>,
    /// The piece of each store at the top level.
    current: BTreeMap<u64, Piece>,
    /// The outside consumers of the newest backup. Others at the top level read the backup itself.
    outside: Vec<ConsumerInfo>,
    round: Round,
    /// Stores that wait under their temporary names, because `current` has their ids.
    replacing: Vec<u64>,
    /// The stores that this run has extended or cut, each with whether it still grows.
    touched: BTreeMap<u64, bool>,
    /// The stores whose indexes this run has written.
    indexed: BTreeSet<u64>,
}

/// The name of a store in `history/`.
fn retired_name(id: u64, number: u64) -> String {
    names::file(id).replacen('.', &format!("-{number:016x}."), 1)
}

fn retired_in(name: &str) -> Option<(u64, u64)> {
    let (id, number) = name.strip_suffix(".store").or(name.strip_suffix(".snapshot"))?.split_once('-')?;
    catalog::number_in(id).zip(catalog::number_in(number))
}

impl Directory {
    fn history_path(&self) -> PathBuf {
        self.folder.path(names::HISTORY)
    }

    fn retired(&self, id: u64, number: u64) -> PathBuf {
        self.history_path().join(retired_name(id, number))
    }

    /// Whether a program has opened the top level for writing. It then is no backup any more.
    fn is_live(&self) -> bool {
        matches!(&self.top, Top::Whole(state) if state.copied.is_none())
    }

    fn stored_catalog(&self, number: u64) -> Result<Found> {
        let path = self.history_path().join(catalog::name(number));
        let Some(file) = bytes::open(self.folder.disk.as_ref(), &path)? else { return Ok(Found::Gone) };
        let mut bytes = Vec::new();
        if !Bytes::of_file(path.clone(), Some(file), MOST_BYTES)?.load(0, MOST_BYTES, &mut bytes)? {
            let found = damage(&path, None, "the disk cannot read the file").advise(catalog::UNRESTORABLE);
            return Ok(Found::Damaged(Box::new(found)));
        }
        Found::decode(&path, &bytes)
    }

    fn remove_from_history(&mut self, names: &[String]) -> Result<u64> {
        let mut freed = 0;
        for name in names {
            self.folder.remove(&self.history_path().join(name))?;
            freed += self.history.remove(name).unwrap_or(0);
        }
        if !names.is_empty() {
            self.folder.sync_dir(&self.history_path())?;
        }
        Ok(freed)
    }
}

impl Vault for Directory {
    fn path(&self) -> &Path {
        &self.folder.directory
    }

    fn is_remote(&self) -> bool {
        false
    }

    fn numbers(&self) -> &[u64] {
        &self.numbers
    }

    fn catalog(&self, number: u64) -> Result<Found> {
        match &self.adopted {
            Some((adopted, catalog)) if *adopted == number => Ok(Found::Backup(Box::new(catalog.clone()))),
            _ => self.stored_catalog(number),
        }
    }

    fn open(&self, id: u64, pieces: &[Piece]) -> Result<Bytes> {
        let (disk, top) = (self.folder.disk.as_ref(), self.folder.store(id));
        let [piece] = pieces else { return Ok(Bytes::empty(top)) };
        // Open the top level first. A run may move the store to the history at any time.
        let at_top = bytes::open(disk, &top)?;
        let retired = self.retired(id, piece.number);
        let is_at_top = self.current.get(&id).is_none_or(|current| current.number == piece.number);
        match bytes::open(disk, &retired)? {
            None if is_at_top && (at_top.is_some() || self.current.contains_key(&id)) => {
                Bytes::of_file(top, at_top, piece.length)
            }
            file => Bytes::of_file(retired, file, piece.length),
        }
    }

    fn index(&self, part: &Part) -> Option<MemoryIndex> {
        self.folder.read_index(part)
    }

    fn has(&self, part: &Part, _: &[Piece]) -> bool {
        self.listing.stores.get(&part.id).is_some_and(|length| *length >= part.length)
    }

    fn damage(&self) -> Option<Damage> {
        let what = match &self.top {
            Top::Damaged(damage) => &damage.what,
            Top::Absent if !self.listing.is_unfinished_backup() => "the file is missing",
            Top::Absent | Top::Whole(_) => return None,
        };
        let advice = "The backups can be restored, but the directory does not open as a log";
        Some(damage(&self.folder.path(manifest::FILE_NAME), None, what).advise(advice))
    }

    fn settle(&mut self, newest: Option<&(u64, Catalog)>) -> Result<()> {
        newest.filter(|_| !self.is_live()).map_or(Ok(()), |(number, catalog)| self.catch_up(*number, catalog))
    }

    fn begin(&mut self, state: &State, round: Round) -> Result<()> {
        self.round = round;
        if self.is_live() { Ok(()) } else { self.announce(state) }
    }

    fn put(
        &mut self,
        addition: &Addition<'_>,
        report: &mut Backup,
        on_bytes: &mut dyn FnMut(u64),
    ) -> Result<Vec<Piece>, Trouble> {
        let piece = match addition.kept {
            [kept] => self.extend(addition, *kept, report, on_bytes)?,
            _ => self.add(addition, report, on_bytes)?,
        };
        Ok(vec![piece])
    }

    fn keep(
        &mut self,
        part: &Part,
        original: &dyn Fn() -> Result<Option<Arc<dyn DiskFile>>>,
        report: &mut Backup,
    ) -> Result<()> {
        let may_unlink = !self.round.links && !self.round.is_quick;
        match if may_unlink { self.unlink(part, original)? } else { None } {
            Some(bytes) => report.copied(bytes),
            None => report.kept_files += 1,
        }
        Ok(())
    }

    fn commit(&mut self, catalog: &mut Catalog, is_new: bool, report: &mut Backup) -> Result<(), Trouble> {
        if !self.is_live() {
            self.finish(catalog, is_new, report)?;
        }
        report.history_bytes = self.history.values().sum();
        Ok(())
    }

    fn discard(&mut self, number: u64, catalog: &Catalog, newest: &Catalog) -> Result<()> {
        self.remove_from_history(&[catalog::name(number)])?;
        let kept = self.round.kept.filter(|_| !mutant::on(Mutant::BackupRoundKept)).unwrap_or(u64::MAX);
        let is_unneeded = |(id, number): &(u64, u64)| {
            *number > kept && newest.pieces(*id).iter().all(|piece| piece.number != *number)
        };
        let pieces = catalog.stores.iter().filter_map(|(id, pieces)| Some((*id, pieces.first()?.number)));
        let names: Vec<String> =
            pieces.filter(is_unneeded).map(|(id, number)| retired_name(id, number)).collect();
        self.remove_from_history(&names).map(drop)
    }

    /// The directory's lock already keeps other runs out.
    fn claim(&mut self, _: u64) -> Result<(), Trouble> {
        Ok(())
    }

    fn remove(&mut self, numbers: &[u64], needed: &Needed) -> Result<u64> {
        let catalogs: Vec<String> = numbers.iter().map(|number| catalog::name(*number)).collect();
        let freed = self.remove_from_history(&catalogs)?;
        let is_unneeded =
            |name: &&String| retired_in(name).is_some_and(|(id, number)| !needed.has(id, number));
        let stores: Vec<String> = self.history.keys().filter(is_unneeded).cloned().collect();
        Ok(freed + self.remove_from_history(&stores)?)
    }

    fn heal(&mut self, id: u64, piece: Piece, bytes: &Bytes, checksum: u32) -> Result<(), Trouble> {
        self.rewrite(id, piece, bytes, checksum)
    }
}
