//! Reads and writes the two places in which a log names its shared journal: the head of the MANIFEST,
//! and the file `JOURNAL`. Either one is enough to find the journal.
//!
//! Invariant: the file exists before the MANIFEST has the link, and goes after it. So it counts only if
//! the head of the MANIFEST is lost.

use std::path::Path;

use super::head::{FORMAT_VERSION, Head, LINKED_VERSION, SECTOR};
use super::reading::FILE_NAME;
use crate::disk::{self, Disk, OpenMode};
use crate::error::{Error, Result};
use crate::format::names;
use crate::format::redo::Link;

/// What the files of a log say about a journal.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Linked {
    /// The log may need this journal.
    To(Link),
    /// The log with this uuid needs none.
    No([u8; 16]),
    /// Neither file can tell.
    Unknown,
}

/// # Errors
/// Fails if the system refuses a read.
pub(crate) fn read(disk: &dyn Disk, directory: &Path) -> Result<Linked> {
    let sector = first_sector(disk, &directory.join(FILE_NAME))?;
    if let Some(link) = Head::link_in(&sector) {
        return Ok(Linked::To(link));
    }
    if let Some(head) = Head::parse(&sector).filter(Head::is_unlinked) {
        return Ok(Linked::No(head.uuid));
    }
    let copy = first_sector(disk, &directory.join(names::JOURNAL))?;
    Ok(Link::decode(&copy).map_or(Linked::Unknown, Linked::To))
}

/// Empty if the file is missing or unreadable.
fn first_sector(disk: &dyn Disk, path: &Path) -> Result<Vec<u8>> {
    let mut sector = vec![0; SECTOR];
    let opened = disk::retry_interrupted(|| disk.open(path, OpenMode::Read));
    match opened.and_then(|file| disk::read_up_to(file.as_ref(), &mut sector, 0)) {
        Ok(_) => Ok(sector),
        Err(error) if disk::is_refusal(&error) => Err(Error::io("opening", path, None, error)),
        Err(_) => Ok(Vec::new()),
    }
}

/// Whether the file `JOURNAL`, which has `length` bytes, is the log's. Before logs had one, a program
/// could keep a file of its own under that name.
pub(crate) fn is_copy(disk: &dyn Disk, directory: &Path, length: u64) -> bool {
    let is_ours = |sector: Vec<u8>| Link::may_begin(&sector);
    length <= SECTOR as u64 && first_sector(disk, &directory.join(names::JOURNAL)).map_or(true, is_ours)
}

/// Writes the file `JOURNAL`. The caller must sync the directory.
pub(super) fn write_copy(disk: &dyn Disk, directory: &Path, link: &Link) -> Result<()> {
    let path = directory.join(names::JOURNAL);
    let bytes = link.encode();
    let failed = |error| Error::io_or_no_space("writing", &path, bytes.len() as u64, error);
    // This fails if the program has a file with that name. The log then shares no commits.
    let file = disk::retry_interrupted(|| disk.open(&path, OpenMode::CreateNew)).map_err(failed)?;
    if let Err(error) = disk::write_all_at(file.as_ref(), &bytes, 0) {
        remove_copy(disk, directory);
        return Err(failed(error));
    }
    disk::sync_file(disk, file.as_ref()).map_err(|error| Error::failed_sync(&path, error))
}

/// Deletes the file `JOURNAL`. One that stays does no harm, and the next opening deletes it.
pub(super) fn remove_copy(disk: &dyn Disk, directory: &Path) {
    if let Err(error) = disk::remove_if_present(disk, &directory.join(names::JOURNAL)) {
        tracing::debug!(%error, directory = %directory.display(), "the file JOURNAL could not be deleted");
    }
}

/// Whether `start`, the first bytes of a MANIFEST, may have a link.
pub(crate) fn may_be_linked(start: &[u8]) -> bool {
    start.get(8..12) == Some(&LINKED_VERSION.to_le_bytes())
}

/// Returns the link in a head sector, and the same sector without it.
pub(crate) fn split_off(sector: &[u8]) -> Option<(Link, Vec<u8>)> {
    let link = Head::link_in(sector)?;
    let head = Head { version: FORMAT_VERSION, ..Head::parse(sector)? };
    Some((link, head.encode(None)))
}
