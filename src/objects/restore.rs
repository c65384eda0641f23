//! Downloads a backup into a new log directory.
//!
//! A restore first writes the "unfinished" marker file, then the stores, and finally the MANIFEST.
//! So an interrupted restore never looks like a complete log. A second attempt reuses the stores
//! that are already downloaded.

use std::path::Path as FilePath;

use object_store::ObjectStoreExt;
use object_store::path::Path;

use super::catalog::{Catalog, StoreObject};
use super::{ObjectBackups, damage, failed};
use crate::backup::{Backup, Part, Target, Trouble, parts};
use crate::disk::{self, OpenMode};
use crate::engine::snapshot::Snapshot;
use crate::error::{Error, Result};
use crate::manifest::file::remove_if_present;
use crate::mutant::{self, Mutant};

/// See [`ObjectBackups::restore`].
pub(super) async fn restore(
    backups: &ObjectBackups,
    directory: &FilePath,
    end: Option<u64>,
    on_progress: &mut (dyn FnMut(u64, u64) + Send),
) -> Result<Backup> {
    let Catalog { stores, state, .. } = choose(backups, end).await?;
    let mut snapshot = Snapshot::of_backup(state);
    let mut target = Target::open(&backups.options.disk_to_use(), directory, &snapshot.state)?;
    target.begin_restore()?;
    let wanted =
        || parts(&target.place, &snapshot.state).filter(|part| end.is_none_or(|end| part.base < end));
    let total = wanted().map(|part| part.sealed.length).sum();
    let (mut backup, mut done) = (Backup::default(), 0);
    on_progress(done, total);
    for part in wanted() {
        let store = stores
            .get(&part.id)
            .ok_or_else(|| Error::internal(directory, "the backup does not list one of its stores"))?;
        if is_there(&part, *store)? {
            backup.kept_files += 1;
        } else {
            let path = backups.store_path(&store.name(part.id));
            let mut on_bytes = |bytes| on_progress(done + bytes, total);
            download(backups, &path, &part, *store, &mut on_bytes).await?;
            accept(&part, &path)?;
            backup.copied_files += 1;
            backup.copied_bytes += store.length;
        }
        done += store.length;
        on_progress(done, total);
    }
    if let Some(end) = end {
        snapshot.cut(&target.place, end)?;
    }
    for part in parts(&target.place, &snapshot.state) {
        part.complete_index().map_err(|trouble| broken(trouble, &part))?;
    }
    target.finish(&snapshot.state)?;
    backup.offsets = snapshot.offsets();
    tracing::info!(directory = %directory.display(), ?backup, "restored");
    Ok(backup)
}

/// Returns the newest backup. If `end` is set, returns the newest backup that contains the records
/// up to `end`.
async fn choose(backups: &ObjectBackups, end: Option<u64>) -> Result<Catalog> {
    let mut newest = None;
    for number in backups.numbers().await?.into_iter().rev() {
        let catalog = backups.catalog(number).await?;
        let offsets = catalog.offsets();
        if end.is_none_or(|end| offsets.contains(&end) || end == offsets.end) {
            return Ok(catalog);
        }
        newest.get_or_insert(offsets);
    }
    match (newest, end) {
        (Some(offsets), Some(offset)) => Err(Error::OutOfRange { offset, offsets }),
        _ => Err(Error::NoLog { directory: super::file_path(&backups.prefix) }),
    }
}

/// Whether an interrupted restore has already downloaded this store.
fn is_there(part: &Part<'_>, store: StoreObject) -> Result<bool> {
    let path = part.store();
    let failed = |error| Error::io("reading", &path, None, error);
    let file = match disk::retry_interrupted(|| part.place.disk.open(&path, OpenMode::Read)) {
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(false),
        opened => opened.map_err(failed)?,
    };
    let (mut hasher, mut position, mut buffer) = (crc32fast::Hasher::new(), 0, vec![0; 1 << 20]);
    loop {
        let count = disk::read_up_to(file.as_ref(), &mut buffer, position).map_err(failed)?;
        hasher.update(buffer.get(..count).unwrap_or_default());
        position += count as u64;
        if count == 0 || position > store.length {
            return Ok(position == store.length && hasher.finalize() == store.checksum);
        }
    }
}

/// Downloads a store into a file with a temporary name. Then checks and syncs this file.
async fn download(
    backups: &ObjectBackups,
    path: &Path,
    part: &Part<'_>,
    store: StoreObject,
    on_bytes: &mut (dyn FnMut(u64) + Send),
) -> Result<()> {
    let (disk, temporary) = (part.place.disk.as_ref(), part.temporary());
    let no_space = |error| Error::io_or_no_space("writing", &temporary, store.length, error);
    remove_if_present(disk, &temporary)?;
    let file = disk::retry_interrupted(|| disk.open(&temporary, OpenMode::CreateNew)).map_err(no_space)?;
    disk::retry_interrupted(|| file.reserve(store.length)).map_err(no_space)?;
    let (mut hasher, mut position) = (crc32fast::Hasher::new(), 0);
    while position < store.length {
        let end = store.length.min(position + backups.part_bytes);
        let bytes = backups.store.get_range(path, position..end).await;
        let bytes = bytes.map_err(|error| failed("downloading", path, error))?;
        if bytes.len() as u64 != end - position {
            return Err(damage(path, format!("it is shorter than {} bytes", store.length)));
        }
        hasher.update(&bytes);
        disk::write_all_at(file.as_ref(), &bytes, position).map_err(no_space)?;
        position = end;
        on_bytes(position);
    }
    if hasher.finalize() != store.checksum && !mutant::on(Mutant::ObjectUnchecked) {
        return Err(damage(path, "its checksum does not match".to_string()));
    }
    disk::sync_file(disk, file.as_ref()).map_err(|error| Error::failed_sync(&temporary, error))
}

/// Checks every record of a downloaded store, and adds the store to the log.
fn accept(part: &Part<'_>, path: &Path) -> Result<()> {
    match part.accept() {
        Err(Trouble::Changed { what, .. }) => Err(damage(path, what.to_string())),
        Err(Trouble::Failed(error)) => Err(error),
        Ok(_) => Ok(()),
    }
}

fn broken(trouble: Trouble, part: &Part<'_>) -> Error {
    match trouble {
        Trouble::Changed { id, what } => crate::backup::damage(part.place, id, what),
        Trouble::Failed(error) => error,
    }
}
