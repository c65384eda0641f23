//! Copies snapshots into a vault, and out of it.
//!
//! A vault stores a snapshot like a store with one piece, under the snapshot's id. Invariant: every
//! byte is checked before it enters or leaves, and a MANIFEST lists only snapshots that were copied.

use std::path::Path;

use super::bytes::Bytes;
use super::folder::Folder;
use super::part::Part;
use super::source::Origin;
use super::vault::Vault;
use crate::error::{Damage, Result};
use crate::manifest::catalog::Piece;
use crate::manifest::snapshot_file::{self, Stored, file_length};
use crate::manifest::snapshots::Entry;

impl Stored for Bytes {
    fn path(&self) -> &Path {
        &self.path
    }

    fn fetch(&self, position: u64, length: usize, buffer: &mut Vec<u8>) -> Result<()> {
        if !self.load(position, length as u64, buffer)? {
            buffer.clear();
        }
        Ok(())
    }
}

/// Describes the file of a snapshot to a vault.
pub(super) fn part_of_snapshot(uuid: [u8; 16], entry: &Entry) -> Part {
    Part { uuid, id: entry.id, base: entry.offset, end: entry.offset, length: file_length(entry) }
}

/// Returns the log's file of a snapshot with its checksum, or the damage in it.
pub(super) fn original(origin: &Origin<'_>, entry: &Entry) -> Result<Result<(Bytes, u32), Damage>> {
    let place = origin.place();
    let bytes = origin.bytes(&part_of_snapshot(place.uuid, entry))?;
    let checksum = bytes.checksum()?;
    Ok(match snapshot_file::damage_in(&bytes, &place.uuid, entry)? {
        Some(damage) => Err(damage),
        // A vault compares the checksum with what it stores, so a wrong one is harmless.
        None => Ok((bytes, checksum.unwrap_or(0))),
    })
}

/// Copies a snapshot into a restored log. Returns the damage instead, if it has any.
pub(super) fn restore(
    vault: &dyn Vault,
    folder: &Folder,
    (uuid, entry): (&[u8; 16], &Entry),
    pieces: &[Piece],
) -> Result<Option<Damage>> {
    let (stored, temporary) =
        (vault.open(entry.id, pieces)?.slice(0..file_length(entry)), folder.temporary(entry.id));
    let (file, _) = folder.write_new(&temporary, &stored, &mut |_| {})?;
    let copy = Bytes::at(folder.disk.as_ref(), temporary.clone(), u64::MAX)?;
    if let Some(damage) = snapshot_file::damage_in(&copy, uuid, entry)? {
        folder.remove(&temporary)?;
        return Ok(Some(Damage { directory: vault.path().into(), file: stored.path, ..damage }));
    }
    folder.sync_file(file.as_ref(), &temporary)?;
    folder.rename(&temporary, &folder.store(entry.id))?;
    Ok(None)
}
