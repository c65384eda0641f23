//! Handles a directory that seems to contain no log.
//!
//! Invariant: if parts of a log are left anywhere in the directory, the error names the command that
//! reads them.

use stonelog::disk::Disk;
use stonelog::internals::manifest::Reading;
use stonelog::internals::names;
use stonelog::internals::recovery::Findings;
use stonelog::internals::repair::{self as library, Places};

use crate::arguments::Search;
use crate::exit::Failure;
use crate::{repair, system};

/// Whether the directory contains no Stonelog files.
pub(super) fn is_no_log(findings: &Findings) -> bool {
    let listing = &findings.listing;
    let lock = system::disk().exists(&findings.directory.join(names::LOCK)).unwrap_or(false);
    matches!(findings.manifest, Reading::Absent)
        && listing.proof_of_a_log().is_none()
        && listing.temporary.is_empty()
        && listing.quarantined.is_empty()
        && !lock
}

/// Handles a directory that has no MANIFEST and no stores. Searches the directory recursively for
/// data from a log. If there is any, returns an error that tells the user which command to run.
pub(super) fn elsewhere(
    disk: &dyn Disk,
    findings: &Findings,
    (search, places): (&Search, &Places),
) -> Result<(), Failure> {
    let directory = &findings.directory;
    let shown = names::shell(directory);
    if let Some(stray) = library::strays(disk, directory).iter().find(|stray| stray.is_in_log) {
        let log = directory.join(&stray.path);
        let log = names::shell(log.parent().unwrap_or(directory));
        return Err(Failure::Said(format!(
            "{shown} contains no log, but a subdirectory does. To check the log in the subdirectory, run: \
             log-repair check {log}"
        )));
    }
    let traces = library::traces(disk, directory, places);
    match &traces.file {
        Some(file) if traces.uuid().is_some() => Err(Failure::Damaged(format!(
            "{shown} contains no MANIFEST and no store, but {} contains parts of a log. To see what a repair \
             would do, run: log-repair plan {shown}{}",
            names::shell(file),
            search.options()
        ))),
        None if repair::packed(disk, directory).is_empty() => Ok(()),
        None => Err(Failure::Damaged(format!(
            "{shown} contains no MANIFEST and no store, but it contains compressed files. To see how to unpack \
             them, run: log-repair plan {shown}"
        ))),
        Some(file) => Err(Failure::Damaged(format!(
            "{shown} contains no MANIFEST and no store, but {} contains parts of a log. To copy the records into \
             a new log, run: log-repair salvage {shown} --carve --out DEST",
            names::shell(&directory.join(file))
        ))),
    }
}
