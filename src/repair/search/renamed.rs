//! Finds stores that have the wrong segment id in their file name.
//!
//! Checksums depend on the segment id, so they prove which segment a file contains. This module
//! reads the id from the store's head, and verifies it with the base sector's checksum. If that
//! fails, it uses the checksums of the frames. If a segment already has a correctly named store,
//! misnamed copies are ignored.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use crate::disk::{self, Disk, OpenMode};
use crate::error::Result;
use crate::format::frame::Seed;
use crate::format::names;
use crate::format::scan::{self, Extent};
use crate::recovery::{Listing, sectors};
use crate::repair::files::corrected_view::Misnamed;
use crate::segment::store::{FIRST_FRAME, FileSource};

/// To find out which segment a file contains, scan at most this many bytes.
const LOOK_BYTES: u64 = 1 << 20;
/// The maximum number of (file, segment id) pairs to test.
const MOST_TRIES: usize = 4096;

/// Finds stores that have the wrong segment id in their file name. `uuid` identifies the log, and
/// `ids` lists its known segments. Returns the misnamed stores. Also returns the ids of all
/// segments that were found.
pub(crate) fn find(
    disk: &dyn Disk,
    directory: &Path,
    listing: &Listing,
    uuid: &[u8; 16],
    ids: &BTreeSet<u64>,
) -> Result<(Misnamed, BTreeSet<u64>)> {
    // Maps the id in each file name to the store's real segment id.
    let mut holds: BTreeMap<u64, u64> = BTreeMap::new();
    let mut nameless = Vec::new();
    for (name, length) in &listing.stores {
        let found = sectors(disk, directory, *name, (uuid, *name))?;
        let head = found.head().filter(|head| head.uuid == *uuid);
        let by_head = match head {
            Some(head) if head.id == *name => true,
            // The head and the file name have different segment ids. Trust the id in the head only
            // if a checksum confirms it.
            Some(head) => {
                let own = sectors(disk, directory, *name, (uuid, head.id))?;
                own.base().is_some() || has_frames(disk, directory, *name, *length, uuid, head.id)
            }
            None => false,
        };
        match head.filter(|_| by_head) {
            Some(head) => {
                holds.insert(*name, head.id);
            }
            // If the head is damaged or wrong, check whether the frames match the segment id in the
            // file name.
            None if has_frames(disk, directory, *name, *length, uuid, *name) => {
                holds.insert(*name, *name);
            }
            None => nameless.push((*name, *length)),
        }
    }
    let mut held: BTreeSet<u64> = holds.values().copied().collect();
    let wanted: Vec<u64> = ids.iter().copied().filter(|id| !held.contains(id)).collect();
    if nameless.len().saturating_mul(wanted.len()) <= MOST_TRIES {
        for (name, length) in nameless {
            let whose = wanted.iter().find(|id| has_frames(disk, directory, name, length, uuid, **id));
            holds.extend(whose.map(|id| (name, *id)));
            held.extend(whose);
        }
    }
    let mut misnamed = Misnamed::new();
    for (name, id) in &holds {
        if name != id && holds.get(id) != Some(id) {
            misnamed.entry(*id).or_insert_with(|| names::store(*name));
        }
    }
    Ok((misnamed, held))
}

/// Whether the first `LOOK_BYTES` of a store file contain a record of segment `id`. `name` is the
/// number in the file's name, and may differ from `id`.
fn has_frames(disk: &dyn Disk, directory: &Path, name: u64, length: u64, uuid: &[u8; 16], id: u64) -> bool {
    let path = directory.join(names::store(name));
    let Ok(file) = disk::retry_interrupted(|| disk.open(&path, OpenMode::Read)) else { return false };
    let extent = Extent {
        seed: Seed::of_segment(uuid, id),
        start: FIRST_FRAME,
        end: length.min(LOOK_BYTES),
        base: None,
        ordinal_end: None,
    };
    let outcome = scan::scan(&FileSource { file: file.as_ref(), length }, &extent, |_| {});
    outcome.runs.iter().any(|run| !run.ordinals.is_empty())
}
