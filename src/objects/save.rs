//! Uploads a backup: first the missing stores, and then the catalog.

use std::collections::BTreeMap;
use std::sync::Arc;

use object_store::path::Path;
use object_store::{ObjectStoreExt, PutMode, PutPayload};

use super::catalog::{Catalog, StoreObject};
use super::{ObjectBackups, failed};
use crate::backup::{Backup, Looks, Part, Trouble, parts};
use crate::disk::{self, DiskFile};
use crate::engine::snapshot::Snapshot;
use crate::error::{Error, Result};
use crate::log::Log;
use crate::mutant::{self, Mutant};
use crate::segment::Place;

/// The chunk size for computing the checksum of a file.
const PIECE_BYTES: u64 = 1 << 20;

/// See [`ObjectBackups::save`].
pub(super) async fn save(
    backups: &ObjectBackups,
    log: &Log,
    on_progress: &mut (dyn FnMut(u64, u64) + Send),
) -> Result<Backup> {
    let place = log.place()?;
    let look = || log.snapshot();
    let mut looks = Looks::begin(&place, &look)?;
    let number = backups.numbers().await?.last().copied().unwrap_or(0);
    let earlier = if number == 0 { None } else { Some(backups.catalog(number).await?) };
    if let Some(why) = earlier.as_ref().and_then(|earlier| unfit(earlier, &looks.snapshot)) {
        return Err(refused(backups, why));
    }
    let upload =
        Upload { backups, place: &place, earlier: earlier.as_ref(), there: backups.list("stores").await? };
    loop {
        match upload.stores(&looks.snapshot, on_progress).await {
            Err(Trouble::Changed { id, what }) => looks.again(id, what)?,
            Err(Trouble::Failed(error)) => return Err(error),
            Ok((stores, backup)) => {
                let state = looks.snapshot.state;
                if earlier.as_ref().is_some_and(|earlier| earlier.state == state) {
                    return Ok(backup);
                }
                let catalog = Catalog { made_millis: place.disk.now_millis(), stores, state };
                upload.catalog(number.saturating_add(1), &catalog).await?;
                tracing::info!(prefix = %backups.prefix, number = number + 1, ?backup, "backed up");
                return Ok(backup);
            }
        }
    }
}

/// If the new backup must be refused, returns the reason. `earlier` is an existing backup. It must
/// not come from another log, or from a diverged copy of this log.
fn unfit(earlier: &Catalog, log: &Snapshot) -> Option<&'static str> {
    if earlier.state.uuid != log.state.uuid {
        Some("there are backups of another log. Choose a new prefix")
    } else if !log.state.history.may_know(earlier.state.history.current().id) {
        Some("it contains backups of a copy of this log with a different history. Choose a new prefix")
    } else {
        None
    }
}

fn refused(backups: &ObjectBackups, why: &str) -> Error {
    Error::BackupRefused { directory: super::file_path(&backups.prefix), why: why.to_string() }
}

struct Upload<'a> {
    backups: &'a ObjectBackups,
    place: &'a Arc<Place>,
    /// The newest backup.
    earlier: Option<&'a Catalog>,
    /// The names and the lengths of the objects that already existed when the upload started.
    there: BTreeMap<String, u64>,
}

impl Upload<'_> {
    /// Uploads the stores of a snapshot. Returns the list of all stores in the snapshot.
    async fn stores(
        &self,
        snapshot: &Snapshot,
        on_progress: &mut (dyn FnMut(u64, u64) + Send),
    ) -> Result<(BTreeMap<u64, StoreObject>, Backup), Trouble> {
        let total = snapshot.state.sealed().map(|(_, _, seal)| seal.length).sum();
        let mut backup = Backup { offsets: snapshot.offsets(), ..Backup::default() };
        let (mut stores, mut done) = (BTreeMap::new(), 0);
        on_progress(done, total);
        for part in parts(self.place, &snapshot.state) {
            let length = part.sealed.length;
            let store = match self.known(&part, snapshot) {
                Some(store) => store,
                None => self.inspect(&part)?,
            };
            let name = store.name(part.id);
            if self.there.get(&name) == Some(&length) {
                backup.kept_files += 1;
            } else {
                let path = self.backups.store_path(&name);
                self.store(&part, store, &path, &mut |bytes| on_progress(done + bytes, total)).await?;
                backup.copied_files += 1;
                backup.copied_bytes += length;
            }
            stores.insert(part.id, store);
            done += length;
            on_progress(done, total);
        }
        Ok((stores, backup))
    }

    /// Searches the newest backup for the store that `part` describes. Returns `None` if the backup
    /// does not contain the store, or if the store may have changed since the backup.
    fn known(&self, part: &Part<'_>, snapshot: &Snapshot) -> Option<StoreObject> {
        let earlier = self.earlier?;
        let same_to = snapshot.state.history.holds_to(earlier.state.history.current().id)?;
        let durable_end = earlier.state.copied?.min(same_to);
        let store = earlier.stores.get(&part.id).filter(|store| store.length == part.sealed.length)?;
        (part.sealed.next_offset <= durable_end).then_some(*store)
    }

    /// Reads a store, and checks every record in it.
    fn inspect(&self, part: &Part<'_>) -> Result<StoreObject, Trouble> {
        let file = part.open()?;
        let mut hasher = crc32fast::Hasher::new();
        let length = part.sealed.length;
        let mut position = 0;
        while position < length {
            let piece = read(part, file.as_ref(), position, PIECE_BYTES)?;
            hasher.update(&piece);
            position += piece.len() as u64;
        }
        part.check()?;
        Ok(StoreObject { length, checksum: hasher.finalize() })
    }

    /// Uploads one store. The object is visible only after the upload is complete.
    async fn store(
        &self,
        part: &Part<'_>,
        store: StoreObject,
        path: &Path,
        on_bytes: &mut (dyn FnMut(u64) + Send),
    ) -> Result<(), Trouble> {
        let file = part.open()?;
        let changed = || Trouble::Changed { id: part.id, what: "it changed while it was read" };
        let (target, most) = (&self.backups.store, self.backups.part_bytes);
        if store.length <= most {
            let bytes = read(part, file.as_ref(), 0, store.length)?;
            if crc32fast::hash(&bytes) != store.checksum {
                return Err(changed());
            }
            let put = target.put(path, bytes.into()).await;
            return Ok(put.map(drop).map_err(|error| failed("uploading", path, error))?);
        }
        let upload = target.put_multipart(path).await;
        let mut upload = upload.map_err(|error| failed("uploading", path, error))?;
        let sent = async {
            let (mut hasher, mut position) = (crc32fast::Hasher::new(), 0);
            while position < store.length {
                let piece = read(part, file.as_ref(), position, most.min(store.length - position))?;
                hasher.update(&piece);
                position += piece.len() as u64;
                let put = upload.put_part(piece.into()).await;
                put.map_err(|error| failed("uploading", path, error))?;
                on_bytes(position);
            }
            if hasher.finalize() != store.checksum {
                return Err(changed());
            }
            let completed = upload.complete().await;
            Ok(completed.map(drop).map_err(|error| failed("uploading", path, error))?)
        }
        .await;
        if sent.is_err() {
            // Abort the upload, so that S3 deletes the uploaded parts. If the abort fails, the
            // parts stay until an S3 lifecycle rule removes them.
            let _ = upload.abort().await;
        }
        sent
    }

    /// Uploads the catalog. Returns an error if another process has already uploaded a catalog for
    /// backup `number`.
    async fn catalog(&self, number: u64, catalog: &Catalog) -> Result<()> {
        let (backups, path) = (self.backups, self.backups.catalog_path(number));
        let bytes = catalog.encode()?;
        let payload = PutPayload::from(bytes.clone());
        let mode = if mutant::on(Mutant::ObjectReplaced) { PutMode::Overwrite } else { PutMode::Create };
        match backups.store.put_opts(&path, payload, mode.into()).await {
            Ok(_) => Ok(()),
            // The object storage client retries an upload if the response is lost. The existing
            // object may come from the client's first attempt. So if that object equals `bytes`,
            // the upload has succeeded.
            Err(object_store::Error::AlreadyExists { .. })
                if backups.small_object(&path).await.is_ok_and(|there| there == bytes) =>
            {
                Ok(())
            }
            Err(object_store::Error::AlreadyExists { .. }) => {
                Err(refused(backups, "another process made a backup at the same time. Try again"))
            }
            Err(error) => Err(failed("uploading", &path, error)),
        }
    }
}

/// Reads from a store. `most` is the maximum number of bytes. Stops at the end of the store.
fn read(part: &Part<'_>, file: &dyn DiskFile, position: u64, most: u64) -> Result<Vec<u8>> {
    let length = most.min(part.sealed.length.saturating_sub(position));
    let mut bytes = vec![0; usize::try_from(length).unwrap_or(0)];
    disk::read_exact_at(file, &mut bytes, position)
        .map_err(|error| Error::io("reading", &part.store(), Some(position), error))?;
    Ok(bytes)
}
