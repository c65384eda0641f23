//! Lists the files of a simulated disk, and says in words what a power cut takes from each.
//!
//! Invariant: nothing here counts as a step, or changes the disk.

use std::collections::BTreeMap;
use std::path::Path;

use super::history::Ending;
use super::point::fates;
use crate::disk::sim::SimDisk;
use crate::disk::sim::change::{Change, Entry, Name};
use crate::disk::sim::loss::Keep;

/// Each file and directory, with its path from the root. A directory comes before its content.
pub(super) fn entries(disk: &SimDisk) -> Vec<(String, Entry)> {
    let medium = &disk.state().medium;
    let mut found = Vec::new();
    let mut prefixes = vec![String::new()];
    while let Some(prefix) = prefixes.pop() {
        // Both calls fail only for a name that does not exist.
        for listed in medium.list(Path::new(&prefix)).unwrap_or_default() {
            let path = format!("{prefix}{}", listed.name);
            let Ok(Some(entry)) = medium.find(Path::new(&path)) else { continue };
            if listed.is_directory {
                prefixes.push(format!("{path}/"));
            }
            found.push((path, entry));
        }
    }
    found
}

/// The changes that `ending` takes, by the path of their file.
pub(super) fn lost_changes(disk: &SimDisk, ending: Ending) -> BTreeMap<String, Vec<String>> {
    let paths = Paths::of(disk);
    let pending = disk.state().medium.pending.clone();
    let mut lost: BTreeMap<String, Vec<String>> = BTreeMap::new();
    for (change, keep) in pending.iter().zip(fates(disk, ending)) {
        let whole = paths.describe(change);
        let what = match keep {
            Keep::Whole => continue,
            Keep::No => whole,
            Keep::Sectors { .. } | Keep::Gap { .. } => format!("sectors of {whole}"),
            Keep::ZeroedTail => format!("{whole}, which has left zeros after the new length"),
        };
        let path = paths.of_change(change).unwrap_or_else(|| "(a deleted file)".to_string());
        lost.entry(path).or_default().push(what);
    }
    lost
}

pub(super) struct Paths(BTreeMap<Entry, String>);

impl Paths {
    pub(super) fn of(disk: &SimDisk) -> Paths {
        Paths(entries(disk).into_iter().map(|(path, entry)| (entry, path)).collect())
    }

    fn of_name(&self, (directory, name): &Name) -> String {
        // Only the root has no path.
        self.0
            .get(&Entry::Directory(*directory))
            .map_or_else(|| name.to_string(), |path| format!("{path}/{name}"))
    }

    /// The bytes of a deleted file have no path.
    pub(super) fn of_change(&self, change: &Change) -> Option<String> {
        match change {
            Change::Create { parent: name, .. }
            | Change::Rename { to: name, .. }
            | Change::Remove { from: name, .. } => Some(self.of_name(name)),
            Change::Write { file, .. } | Change::SetLength { file, .. } | Change::Reserve { file, .. } => {
                self.0.get(&Entry::File(*file)).cloned()
            }
        }
    }

    fn describe(&self, change: &Change) -> String {
        match change {
            Change::Write { position, image, length, .. } => {
                let end = position.saturating_add(image.len() as u64).min(*length);
                format!("a write within bytes {position}..{end}")
            }
            Change::SetLength { length, before, .. } => {
                format!("the change of its length from {before} to {length}")
            }
            Change::Reserve { length, .. } => format!("the reservation of {length} bytes"),
            Change::Create { .. } => "its creation, because its directory was not synced".to_string(),
            Change::Rename { from, .. } => format!("the rename from {}", self.of_name(from)),
            Change::Remove { .. } => "its removal".to_string(),
        }
    }
}
