//! The file `recovered`. It has the [`RecoveryReport`] of all recoveries since the node has last run. So
//! the program learns that its logs may no longer agree with each other.
//!
//! Invariant: a tool only adds to the file. Only the program removes it.

use std::io;
use std::path::Path;
use std::sync::Arc;

use stonelog::disk::Disk;

use crate::files::sidecar::Sidecar;
use crate::format::recovery::RecoveryReport;
use crate::support::io::{damaged, is_damage};

fn file(disk: &Arc<dyn Disk>, directory: &Path) -> Sidecar {
    Sidecar::new(disk.clone(), directory, "recovered".to_string()).with_copy()
}

/// Returns `None` if there was no recovery.
pub(crate) fn load(disk: &Arc<dyn Disk>, directory: &Path) -> io::Result<Option<RecoveryReport>> {
    match file(disk, directory).load() {
        Ok(None) => Ok(None),
        Ok(Some(bytes)) => RecoveryReport::decode(bytes).map(Some).map_err(damaged),
        // Even a damaged file shows that there was a recovery.
        Err(error) if is_damage(&error) => Ok(Some(RecoveryReport::default())),
        Err(error) => Err(error),
    }
}

pub(crate) fn add(disk: &Arc<dyn Disk>, directory: &Path, report: &RecoveryReport) -> io::Result<()> {
    let mut all = load(disk, directory)?.unwrap_or_default();
    all.merge(report.clone());
    file(disk, directory).save(&all.encode()?)
}

pub(crate) fn remove(disk: &Arc<dyn Disk>, directory: &Path) -> io::Result<()> {
    file(disk, directory).remove()
}
