//! Finds stores and MANIFESTs that have wrong names or are in subdirectories.
//!
//! This module identifies a store by its head, which contains the log's uuid and the segment id.
//! Files of other logs are never used. A store with a damaged head cannot be identified here. But
//! the [search](super::frames) can still find its records.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use crate::disk::{self, Disk, OpenMode, SECTOR_BYTES};
use crate::format::names;
use crate::manifest::{self, History};
use crate::recovery::{StoreFindings, is_history};
use crate::segment::store::{FIRST_FRAME, Head};
use crate::support::sort;

/// The maximum depth of subdirectories that are searched.
const MOST_DEPTH: usize = 8;
/// The maximum number of files that are read. Without this limit, a directory with many unrelated
/// files would make the search slow.
const MOST_FILES: usize = 100_000;

/// A store that was renamed, or moved to a subdirectory.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Stray {
    /// The path of the file, relative to the log's directory.
    pub path: String,
    /// The file's length in bytes.
    pub length: u64,
    /// The first sector of the store.
    pub head: Head,
    /// The epoch in which the store's first records were written, or `None` if the store has no
    /// intact base sector.
    pub epoch: Option<u64>,
    /// Whether the file's directory also contains a MANIFEST. If so, the directory may be a backup
    /// of the log.
    pub is_in_log: bool,
}

impl Stray {
    /// Whether the file is in a subdirectory of the log's directory.
    pub fn is_below(&self) -> bool {
        self.path.contains('/')
    }
}

/// A MANIFEST that was renamed, or moved to a subdirectory.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct StrayManifest {
    pub(crate) path: String,
    pub(crate) uuid: [u8; 16],
}

/// The stores and MANIFESTs that were renamed or moved. Both lists are sorted by path.
#[derive(Debug, Clone, Default)]
pub(crate) struct Strays {
    pub(crate) stores: Vec<Stray>,
    pub(crate) manifests: Vec<StrayManifest>,
}

/// Finds the renamed stores in `directory`, and all stores in its subdirectories. The result is
/// sorted by path.
///
/// Skips `quarantine/` and `repair/`, because the files in these directories were removed from the
/// log on purpose. The same holds for a backup's `history/`. Also skips directories and files that
/// cannot be read.
pub fn strays(disk: &dyn Disk, directory: &Path) -> Vec<Stray> {
    look(disk, directory).stores
}

/// Like [`strays`], but also finds MANIFESTs.
pub(crate) fn look(disk: &dyn Disk, directory: &Path) -> Strays {
    let mut found = Strays::default();
    let mut files = 0;
    let mut left = vec![(String::new(), 0)];
    while let Some((inside, depth)) = left.pop() {
        let Ok(entries) = disk::retry_interrupted(|| disk.list(&directory.join(&inside))) else { continue };
        let claims = |name: &str| [manifest::FILE_NAME, names::UNFINISHED_IMPORT].contains(&name);
        let is_in_log = depth > 0 && entries.iter().any(|entry| claims(&entry.name));
        for entry in entries {
            let path =
                if inside.is_empty() { entry.name.clone() } else { format!("{inside}/{}", entry.name) };
            if depth == 0 && (is_at_its_place(&path) || path == names::HISTORY && is_history(disk, directory))
            {
                continue;
            }
            if entry.is_directory {
                left.extend((depth < MOST_DEPTH).then_some((path, depth + 1)));
                continue;
            }
            files += 1;
            if files > MOST_FILES {
                return sorted(found);
            }
            add(disk, directory, path, entry.length, is_in_log, &mut found);
        }
    }
    sorted(found)
}

fn is_at_its_place(name: &str) -> bool {
    names::id_of_store(name).or(names::id_of_snapshot(name)).is_some()
        || [manifest::FILE_NAME, manifest::NEXT_NAME, names::WATERMARK, names::QUARANTINE, names::REPAIR]
            .contains(&name)
}

fn sorted(mut found: Strays) -> Strays {
    sort::by(&mut found.stores, |one, other| one.path.cmp(&other.path));
    sort::by(&mut found.manifests, |one, other| one.path.cmp(&other.path));
    found
}

/// Adds a file to `found` if the file starts with a store header or a MANIFEST header.
fn add(disk: &dyn Disk, directory: &Path, path: String, length: u64, is_in_log: bool, found: &mut Strays) {
    let Ok(file) = disk::retry_interrupted(|| disk.open(&directory.join(&path), OpenMode::Read)) else {
        return;
    };
    let mut bytes = vec![0; usize::try_from(FIRST_FRAME).unwrap_or(0)];
    let Ok(got) = disk::read_up_to(file.as_ref(), &mut bytes, 0) else { return };
    if (got as u64) < SECTOR_BYTES {
        return;
    }
    if let Some(uuid) = manifest::uuid_of(&bytes) {
        found.manifests.push(StrayManifest { path, uuid });
    } else if let Some(head) = Head::parse(&bytes).filter(|head| head.id <= names::MAX_ID) {
        let epoch = StoreFindings::of_sectors(length, &bytes, &head.uuid, head.id).epoch();
        found.stores.push(Stray { path, length, head, epoch, is_in_log });
    }
}

/// The stores to search for, according to the MANIFEST.
pub(crate) struct Wanted<'a> {
    /// The segments that are listed in the MANIFEST but have no store.
    pub(crate) missing: BTreeSet<u64>,
    pub(crate) history: &'a History,
}

impl Wanted<'_> {
    /// Whether `stray` is one of the log's missing stores. Returns `false` if `stray` has an epoch
    /// that is not in `history`.
    fn is(&self, stray: &Stray) -> bool {
        let is_of_this_log = stray.epoch.is_none_or(|epoch| self.history.holds_to(epoch).is_some());
        is_of_this_log && self.missing.contains(&stray.head.id)
    }
}

/// Chooses a file for each missing segment of the log `uuid`. If there are several copies, chooses
/// the longest one, which is normally the newest.
///
/// `held` lists the segments that already have a store.
///
/// Two extra rules apply if there is no MANIFEST (`wanted` is `None`). First, a store from a
/// subdirectory may be outdated, so it must not become the newest segment. The store's id must be
/// below the highest id in `held`. Second, if a subdirectory contains a complete log, its stores
/// are ignored. The user may have passed that log's parent directory by mistake.
pub(crate) fn choose<'a>(
    strays: &'a [Stray],
    uuid: &[u8; 16],
    wanted: Option<&Wanted<'_>>,
    held: &BTreeSet<u64>,
) -> BTreeMap<u64, &'a Stray> {
    let last = held.last().copied();
    let mut chosen: BTreeMap<u64, &Stray> = BTreeMap::new();
    for stray in strays.iter().filter(|stray| stray.head.uuid == *uuid) {
        let id = stray.head.id;
        let is_wanted = match wanted {
            Some(wanted) => wanted.is(stray) && !held.contains(&id),
            None => {
                let fits = !stray.is_below() || last.is_none_or(|last| id < last);
                fits && !stray.is_in_log && !held.contains(&id)
            }
        };
        if is_wanted && chosen.get(&id).is_none_or(|other| other.length < stray.length) {
            chosen.insert(id, stray);
        }
    }
    chosen
}
