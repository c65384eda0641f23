//! Reads the first record of a store without a MANIFEST, to tell what kind of log it belongs to.
//!
//! Invariant: only a record with a valid checksum is returned. Errors are left to an opening, which explains them.

use std::path::Path;

use super::store::{FIRST_FRAME, Head, Payload, SECTOR, Store};
use crate::disk::{self, Disk, OpenMode};
use crate::format::names;

pub(crate) fn first_record(disk: &dyn Disk, directory: &Path, id: u64) -> Option<Payload> {
    let path = directory.join(names::store(id));
    let file = disk::retry_interrupted(|| disk.open(&path, OpenMode::Read)).ok()?;
    let mut sector = [0; SECTOR];
    disk::read_exact_at(file.as_ref(), &mut sector, 0).ok()?;
    let head = Head::parse(&sector)?;
    let store = Store::open(disk, directory, &head.uuid, id, OpenMode::Read, u64::MAX, 0).ok()?;
    Some(store.read_buffered(FIRST_FRAME, 0, Some(store.seed()), None).ok()?.payload)
}
