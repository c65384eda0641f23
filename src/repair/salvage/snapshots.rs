//! Copies the snapshots of a damaged log into the salvaged log.
//!
//! Invariant: the salvaged log lists a snapshot only if every byte of it was intact.

use std::ops::Range;
use std::path::{Path, PathBuf};

use super::found::Found;
use super::importer::Importer;
use crate::disk::Disk;
use crate::error::{Error, Result};
use crate::manifest::snapshot_file::File;
use crate::manifest::snapshots::{self, Entry};
use crate::recovery;
use crate::repair::passes::survey;
use crate::repair::survey::Basis;

/// The snapshots that belong to the records of a source.
#[derive(Debug, Default)]
pub(super) struct Snapshots {
    directory: PathBuf,
    uuid: [u8; 16],
    entries: Vec<Entry>,
}

impl Snapshots {
    /// Without a MANIFEST, takes the snapshots that a repair would list.
    pub(super) fn of(disk: &dyn Disk, directory: &Path, found: &mut Found) -> Result<Snapshots> {
        let mut state = found.manifest.state().cloned();
        if state.is_none() && !recovery::list(disk, directory)?.snapshots.is_empty() {
            let rebuilt = match survey(disk, directory, Basis::Manifest) {
                Err(error) if error.is_busy_file() => return Err(error),
                rebuilt => rebuilt.ok(),
            };
            state = rebuilt.and_then(|it| it.state().cloned()).filter(|it| Some(it.uuid) == found.uuid);
            if state.as_ref().is_none_or(|state| snapshots::listed(state).is_empty()) {
                found.unknown.push("no snapshot is copied, because none is known to fit the records".into());
            }
        }
        let (uuid, entries) = state.map(|it| (it.uuid, snapshots::listed(&it))).unwrap_or_default();
        Ok(Snapshots { directory: directory.to_path_buf(), uuid, entries })
    }

    pub(super) fn newest_offset(&self) -> Option<u64> {
        self.entries.last().map(|newest| newest.offset)
    }

    /// Copies the snapshots that lie within `offsets`. Returns a message for each damaged one.
    pub(super) fn copy(
        &self,
        disk: &dyn Disk,
        offsets: &Range<u64>,
        to: &mut Importer,
    ) -> Result<Vec<String>> {
        let mut failed = Vec::new();
        for entry in self.entries.iter().filter(|it| (offsets.start..=offsets.end).contains(&it.offset)) {
            let copied = match File::open(disk, &self.directory, entry.id) {
                Ok(file) => to.copy_snapshot(&file, &self.uuid, entry),
                Err(error) => {
                    failed.push(error.to_string());
                    continue;
                }
            };
            match copied {
                Err(Error::Damaged(damage)) => failed.push(format!("{}, so it is not copied", damage.what)),
                Err(error @ Error::UnsupportedVersion { .. }) => failed.push(error.to_string()),
                copied => copied?,
            }
        }
        Ok(failed)
    }
}
