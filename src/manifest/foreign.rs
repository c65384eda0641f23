//! Tells another program's `LOCK` and `MANIFEST.next` from what a crash of Stonelog leaves.
//!
//! Taking the lock overwrites the first file, and a new MANIFEST replaces the second. Invariant:
//! this module only reads, and runs before the lock is taken.

use std::io::ErrorKind;
use std::path::Path;

use super::file;
use super::head::{HEAD_BYTES, MAGIC, SECTOR};
use super::reading::{self, FILE_NAME, NEXT_NAME, Reading};
use super::state::State;
use crate::disk::{self, DirectoryEntry, Disk, OpenMode};
use crate::error::{Error, Result};
use crate::format::names;
use crate::support::mutant::{self, Mutant};

/// The length of the largest process id, with its line break.
const MOST_LOCK_BYTES: u64 = 11;

/// Returns an error if a writer in `directory` would overwrite a file of another program.
pub(crate) fn refuse_foreign(disk: &dyn Disk, directory: &Path) -> Result<()> {
    let start_of = |name: &str| first_sector(disk, &directory.join(name));
    // The usual case needs no listing, which is slow for a large log.
    if start_of(FILE_NAME).is_ok_and(|start| start.starts_with(&MAGIC)) {
        return Ok(());
    }
    let entries = disk::retry_interrupted(|| disk.list(directory))
        .map_err(|error| Error::io("listing", directory, None, error))?;
    if entries.iter().any(is_only_ours) || mutant::on(Mutant::ForeignOverwritten) {
        return Ok(());
    }
    let has_bytes = |name: &str| entries.iter().find(|entry| entry.name == name && entry.length > 0);
    if entries.iter().any(|entry| entry.name == FILE_NAME) {
        // Without a valid head, this is an empty log with damage, or another program's MANIFEST. Only
        // the head is certain without the lock, because a writer may be adding an edit.
        let has_copies =
            entries.iter().any(|entry| [names::REPAIR, names::HISTORY].contains(&entry.name.as_str()));
        return match reading::read(disk, directory)? {
            Reading::Damaged(damage) if damage.position.unwrap_or(0) == 0 && !has_copies => {
                Err(damage.into())
            }
            _ => Ok(()),
        };
    }
    if let Some(lock) = has_bytes(names::LOCK)
        && (lock.length > MOST_LOCK_BYTES || is_a_word(&start_of(names::LOCK)?))
    {
        return Err(refusal(directory, names::LOCK));
    }
    // After a power cut, some filesystems show stale bytes in a new file. Only its length tells then.
    let usual_length = file::encode(directory, &State::begin([0; 16], 0, 0), 1)?.reserved;
    if let Some(next) = has_bytes(NEXT_NAME)
        && ![usual_length, file::SMALL_FIRST_BYTES].contains(&next.length)
        && !is_part_of_a_head(&start_of(NEXT_NAME)?)
    {
        return Err(refusal(directory, NEXT_NAME));
    }
    Ok(())
}

/// Whether the unreadable MANIFEST in `directory` was Stonelog's, if no other file can tell.
pub(crate) fn was_our_manifest(disk: &dyn Disk, directory: &Path) -> Result<bool> {
    let next = directory.join(NEXT_NAME);
    let has_ballast = disk::retry_interrupted(|| disk.exists(&next))
        .map_err(|error| Error::io("looking for", &next, None, error))?;
    Ok(has_ballast || is_part_of_a_head(&first_sector(disk, &directory.join(FILE_NAME))?))
}

/// Whether only Stonelog creates a file of this name.
fn is_only_ours(entry: &DirectoryEntry) -> bool {
    let markers = [names::UNFINISHED_BACKUP, names::UNFINISHED_IMPORT];
    let id = names::id_of_store(&entry.name).or(names::id_of_snapshot(&entry.name));
    id.is_some() || markers.contains(&entry.name.as_str())
}

/// Older releases and custom disks write the process id before a MANIFEST exists. A power cut can leave
/// zeros or stale bytes in its place, but hardly a word. The stale bytes of our own files begin with
/// `STONE`.
fn is_a_word(bytes: &[u8]) -> bool {
    let are_letters =
        |run: &[u8]| run.iter().all(u8::is_ascii_lowercase) || run.iter().all(u8::is_ascii_uppercase);
    bytes.iter().all(|byte| byte.is_ascii_graphic() || byte.is_ascii_whitespace())
        && bytes.windows(3).any(are_letters)
        && !bytes.starts_with(b"STO")
}

/// Whether `sector` is the head of a MANIFEST, in which any byte may still be zero.
fn is_part_of_a_head(sector: &[u8]) -> bool {
    sector.starts_with(&MAGIC)
        || sector.iter().zip(MAGIC).all(|(byte, magic)| [0, magic].contains(byte))
            && sector.iter().skip(HEAD_BYTES).all(|byte| *byte == 0)
}

fn first_sector(disk: &dyn Disk, path: &Path) -> Result<Vec<u8>> {
    let mut sector = vec![0; SECTOR];
    let file = disk::retry_interrupted(|| disk.open(path, OpenMode::Read));
    match file.and_then(|file| disk::read_up_to(file.as_ref(), &mut sector, 0)) {
        Ok(count) => sector.truncate(count),
        // A listed file can vanish while another process creates the log. Then the lock decides.
        Err(error) if error.kind() == ErrorKind::NotFound => sector.clear(),
        Err(error) => return Err(Error::failed_read(path, None, error)),
    }
    Ok(sector)
}

fn refusal(directory: &Path, name: &str) -> Error {
    let why = format!(
        "{} is not a file of Stonelog, and a log would overwrite it. Nothing was changed. Choose another \
         directory, or move that file away",
        names::shell(&directory.join(name))
    );
    Error::InvalidOption { option: "directory", why }
}
