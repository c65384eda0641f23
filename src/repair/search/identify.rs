//! Identifies the log in a directory, and locates the log's MANIFEST and stores.
//!
//! A file may have been renamed, or moved to a subdirectory. So this module identifies files only
//! by their content. It never uses another log's MANIFEST, even if both logs have the same segment
//! ids.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use super::misplaced::{self, StrayManifest, Strays, Wanted};
use super::renamed;
use super::uuid::Traces;
use crate::disk::{Disk, OpenMode};
use crate::error::{Damage, Error, Result};
use crate::format::names;
use crate::manifest::{self, Reading, State, snapshot_file};
use crate::recovery::{Listing, sectors};
use crate::repair::files::converted::{Conversion, first_bytes};
use crate::repair::files::corrected_view::Misnamed;
use crate::repair::files::places::Reach;
use crate::segment::store::Head;

/// What the repair knows about a log before it scans the stores.
#[derive(Debug, Clone)]
pub(crate) struct Known {
    /// The MANIFEST at its usual path, or an intact MANIFEST from another path.
    pub(crate) reading: Reading,
    /// The path of a damaged MANIFEST. If there is no intact MANIFEST, the repair uses the intact
    /// edits of the damaged one. The path is relative to the log's directory.
    pub(crate) entries_in: Option<String>,
    /// If the log's MANIFEST was renamed or moved, this field contains its new path.
    pub(crate) found_in: Option<String>,
    /// The log's uuid. `None` if no file contains the uuid.
    pub(crate) uuid: Option<[u8; 16]>,
    /// Whether the log's own MANIFEST or a file with a store's name confirms `uuid`. Also true if no
    /// file has such a name.
    pub(crate) is_confirmed: bool,
    /// The stores that were renamed, or moved to a subdirectory.
    pub(crate) misnamed: Misnamed,
    /// Whether the active store was found in a subdirectory. A store in a subdirectory may be an
    /// outdated copy.
    pub(crate) may_be_old: bool,
    /// Whether the search has found that the MANIFEST is outdated.
    pub(crate) is_outdated: bool,
}

impl Known {
    /// Like [`Known::by_heads`]. If no file begins with the log's uuid, searches inside the files.
    pub(crate) fn of(reach: Reach<'_>, listing: &Listing) -> Result<Known> {
        let Reach { disk, directory, .. } = reach;
        let reading = if listing.exists { manifest::read(disk, directory)? } else { Reading::Absent };
        let mut known = Known::by_heads(disk, directory, listing, Some(reading))?;
        // This directory may have no stores, while a subdirectory contains a log. In that case, the
        // caller probably passed the log's parent directory by mistake.
        let has_log_below = || misplaced::look(disk, directory).stores.iter().any(|stray| stray.is_in_log);
        if known.uuid.is_none() && !(listing.stores.is_empty() && has_log_below()) {
            known.uuid = Traces::of(reach).uuid();
        }
        Ok(known)
    }

    /// Identifies the log by reading the first bytes of each file. Includes the files in
    /// subdirectories. `own` is the MANIFEST at its usual path, or `None` to ignore that file.
    pub(crate) fn by_heads(
        disk: &dyn Disk,
        directory: &Path,
        listing: &Listing,
        own: Option<Reading>,
    ) -> Result<Known> {
        let looker = Looker { disk, directory, listing };
        let mut known = Known {
            entries_in: own.is_some().then(|| manifest::FILE_NAME.to_string()),
            reading: own.unwrap_or(Reading::Absent),
            found_in: None,
            uuid: None,
            is_confirmed: listing.stores.is_empty(),
            misnamed: Misnamed::new(),
            may_be_old: false,
            is_outdated: false,
        };
        let is_complete = whole(&known.reading)
            .is_some_and(|state| state.segments.keys().all(|id| listing.stores.contains_key(id)));
        let strays = match is_complete && listing.strange.is_empty() {
            true => Strays::default(),
            false => misplaced::look(disk, directory),
        };
        if let Some(state) = whole(&known.reading) {
            let names = looker.arrange(&strays, &state.uuid, Some(state))?;
            if state.segments.is_empty() || !looker.is_foreign(&state.uuid, &names)? {
                (known.uuid, known.is_confirmed) = (Some(state.uuid), true);
                return Ok(known.with(names));
            }
            known.reading = Reading::Damaged(looker.damage("it belongs to another log"));
            known.entries_in = None;
        }
        looker.without_manifest(&strays, known)
    }

    fn with(self, names: Names) -> Known {
        let is_confirmed = self.is_confirmed || !names.held.is_empty();
        Known { misnamed: names.misnamed, may_be_old: names.may_be_old, is_confirmed, ..self }
    }
}

fn whole(reading: &Reading) -> Option<&State> {
    match reading {
        Reading::Whole { state, .. } => Some(state),
        Reading::Absent | Reading::Damaged(_) => None,
    }
}

struct Looker<'a> {
    disk: &'a dyn Disk,
    directory: &'a Path,
    listing: &'a Listing,
}

/// The result of looking for a log's stores.
struct Names {
    misnamed: Misnamed,
    /// The ids of the stores found in the log's directory itself, not in a subdirectory.
    held: BTreeSet<u64>,
    may_be_old: bool,
}

impl Looker<'_> {
    /// Looks for a MANIFEST that was renamed or moved. If the search fails, identifies the log from
    /// its stores alone.
    fn without_manifest(&self, strays: &Strays, mut known: Known) -> Result<Known> {
        let at_its_place = self.entries(known.entries_in.as_deref())?;
        known.uuid = match at_its_place.uuid {
            Some(uuid) => Some(uuid),
            None => self.identity(strays)?,
        };
        let fits = |found: &&StrayManifest| known.uuid.is_none_or(|uuid| uuid == found.uuid);
        let mut best = (at_its_place.generation.unwrap_or(0), at_its_place.edits.len());
        let mut found_in = None;
        for found in strays.manifests.iter().filter(fits) {
            // Ignore files that cannot be read, and files from a newer version of Stonelog.
            let Ok(entries) = self.entries(Some(&found.path)) else { continue };
            let rank = (entries.generation.unwrap_or(0), entries.edits.len());
            if rank > best {
                (best, found_in) = (rank, Some(found));
            }
        }
        if let Some(found) = found_in {
            known.uuid = Some(found.uuid);
            known.entries_in = Some(found.path.clone());
            if let Some((reading, names)) = self.complete(strays, found)? {
                known.reading = reading;
                known.found_in = Some(found.path.clone());
                return Ok(known.with(names));
            }
        }
        if known.uuid.is_none() {
            known.uuid = self.uuid_of_snapshots()?;
        }
        let Some(uuid) = known.uuid else { return Ok(known) };
        let names = self.arrange(strays, &uuid, None)?;
        if at_its_place.uuid.is_some() && self.is_foreign(&uuid, &names)? {
            return self.without_manifest(strays, Known { entries_in: None, ..known });
        }
        Ok(known.with(names))
    }

    /// Whether a MANIFEST of the log `uuid` is in the directory of another log. `names` lists the
    /// stores that were found for this MANIFEST.
    fn is_foreign(&self, uuid: &[u8; 16], names: &Names) -> Result<bool> {
        let has_none = names.held.is_empty() && names.misnamed.is_empty();
        Ok(has_none && self.identity(&Strays::default())?.is_some_and(|owner| owner != *uuid))
    }

    /// Reads the MANIFEST at `found.path`. Returns `None` if it is damaged, or if one of its stores
    /// is missing.
    fn complete(&self, strays: &Strays, found: &StrayManifest) -> Result<Option<(Reading, Names)>> {
        // Ignore files that cannot be read, and files from a newer version of Stonelog.
        let Ok(reading) = manifest::read_from(self.disk, self.directory, &found.path) else {
            return Ok(None);
        };
        let Some(state) = whole(&reading) else { return Ok(None) };
        let names = self.arrange(strays, &found.uuid, Some(state))?;
        let has_store = |id: &u64| self.listing.stores.contains_key(id) || names.misnamed.contains_key(id);
        Ok(state.segments.keys().all(has_store).then_some((reading, names)))
    }

    fn entries(&self, name: Option<&str>) -> Result<manifest::Remains> {
        name.map_or(Ok(manifest::Remains::default()), |name| {
            manifest::remains_of(self.disk, self.directory, name)
        })
    }

    /// Finds the stores of the log `uuid`. `state` is `None` if the log has no usable MANIFEST.
    fn arrange(&self, strays: &Strays, uuid: &[u8; 16], state: Option<&State>) -> Result<Names> {
        let listing = self.listing;
        let mut ids: BTreeSet<u64> = listing.stores.keys().chain(listing.indexes.keys()).copied().collect();
        ids.extend(state.iter().flat_map(|state| state.segments.keys()));
        let (mut misnamed, held) = renamed::find(self.disk, self.directory, listing, uuid, &ids)?;
        let wanted = state.map(|state| {
            let is_missing = |id: &u64| !held.contains(id) && !listing.stores.contains_key(id);
            Wanted {
                missing: state.segments.keys().copied().filter(is_missing).collect(),
                history: &state.history,
            }
        });
        let chosen = misplaced::choose(&strays.stores, uuid, wanted.as_ref(), &held);
        // If the active store was found in a subdirectory, it may be an old copy without the newest
        // records. So the repair cannot tell where the log ended.
        let is_active = |id: &u64| {
            state.is_some_and(|state| {
                state.closed.is_none() && state.segments.get(id).is_some_and(|segment| segment.seal.is_none())
            })
        };
        let may_be_old = chosen.iter().any(|(id, stray)| stray.is_below() && is_active(id));
        misnamed.extend(chosen.into_iter().map(|(id, stray)| (id, stray.path.clone())));
        Ok(Names { misnamed, held, may_be_old })
    }

    fn identity(&self, strays: &Strays) -> Result<Option<[u8; 16]>> {
        identity(self.disk, self.directory, self.listing, strays)
    }

    /// A snapshot can have replaced every store. Chooses no uuid if the snapshots disagree.
    fn uuid_of_snapshots(&self) -> Result<Option<[u8; 16]>> {
        let mut uuids = BTreeSet::new();
        for id in self.listing.snapshots.keys() {
            let file = snapshot_file::File::open(self.disk, self.directory, *id)?;
            uuids.extend(snapshot_file::uuid_of(&file)?);
        }
        Ok(uuids.first().copied().filter(|_| uuids.len() == 1))
    }

    fn damage(&self, what: &str) -> Damage {
        Damage::of(self.directory, &self.directory.join(manifest::FILE_NAME), what)
    }
}

/// Finds the uuid of the log. If the store files disagree, the most frequent uuid wins. Store files
/// with wrong names are counted too.
fn identity(
    disk: &dyn Disk,
    directory: &Path,
    listing: &Listing,
    strays: &Strays,
) -> Result<Option<[u8; 16]>> {
    let mut heads = Vec::new();
    for id in listing.stores.keys() {
        let found = sectors(disk, directory, *id, (&[0; 16], *id))?;
        let head = found.head().copied().or_else(|| head_of_text_copy(disk, directory, *id));
        heads.extend(head.map(|head| (*id, head)));
    }
    let others = strays.stores.iter().filter(|stray| !stray.is_in_log);
    Ok(uuid_of_stores(heads).or_else(|| uuid_of_stores(others.map(|stray| (stray.head.id, stray.head)))))
}

/// Returns the uuid that most stores have in their heads. Each head comes with the segment id in
/// the name of its file.
pub fn uuid_of_stores(heads: impl IntoIterator<Item = (u64, Head)>) -> Option<[u8; 16]> {
    let mut votes: BTreeMap<[u8; 16], usize> = BTreeMap::new();
    for (name, head) in heads {
        // A store with the correct file name gets extra weight. This weight decides the result if
        // two uuids have equally many stores.
        *votes.entry(head.uuid).or_default() += if head.id == name { 3 } else { 2 };
    }
    votes.into_iter().max_by_key(|(_, votes)| *votes).map(|(uuid, _)| uuid)
}

fn head_of_text_copy(disk: &dyn Disk, directory: &Path, id: u64) -> Option<Head> {
    let first = first_bytes(disk.open(&directory.join(names::store(id)), OpenMode::Read).ok()?.as_ref());
    Head::parse(&Conversion::of(&first)?.undo(&first))
}

pub(crate) fn no_identity(directory: &Path) -> Error {
    let advice = format!(
        "To copy the records into a new log, run: log-repair salvage {} --carve --out DEST",
        names::shell(directory)
    );
    let manifest = directory.join(manifest::FILE_NAME);
    Damage::of(directory, &manifest, "the uuid of the log is unknown").advise(&advice).into()
}
