//! Computes the digest of a log directory. Each repair plan contains this digest. A plan can be
//! applied only if the log still has the same digest.
//!
//! The digest covers the name, length and content of the MANIFEST, WATERMARK, the stores and the
//! indexes. It ignores LOCK, `quarantine/`, `repair/` and unrelated files. A plan may be applied days
//! after it was made, and by a different person. That person needs proof that the log is unchanged. So
//! the digest is a cryptographic hash (BLAKE3).

use std::io;
use std::path::Path;

use stonelog::disk::{self, Disk, DiskFile, OpenMode};
use stonelog::internals::names;

use crate::exit::Failure;

/// The size of the read buffer.
const PIECE_BYTES: usize = 1 << 20;
/// The page size. If a read fails, this module retries it one page at a time.
const PAGE_BYTES: usize = 4096;

/// The digest in hexadecimal.
pub(crate) fn of(disk: &dyn Disk, directory: &Path) -> Result<String, Failure> {
    let failed = |path: &Path, error: io::Error| {
        Failure::Said(format!(
            "{} cannot be read: {error}. Look for disk errors in the system log",
            names::shell(path)
        ))
    };
    let entries =
        disk::retry_interrupted(|| disk.list(directory)).map_err(|error| failed(directory, error))?;
    let mut hasher = blake3::Hasher::new();
    for entry in entries.iter().filter(|entry| !entry.is_directory && counts(&entry.name)) {
        let path = directory.join(&entry.name);
        let file = disk::retry_interrupted(|| disk.open(&path, OpenMode::Read));
        hasher.update(&(entry.name.len() as u64).to_le_bytes());
        hasher.update(entry.name.as_bytes());
        match file {
            Ok(file) => add(&mut hasher, file.as_ref()).map_err(|error| failed(&path, error))?,
            // If a file cannot be opened, the digest includes the error.
            Err(error) => {
                hasher.update(error.kind().to_string().as_bytes());
            }
        }
    }
    Ok(hasher.finalize().to_hex().to_string())
}

fn counts(name: &str) -> bool {
    name == stonelog::internals::manifest::FILE_NAME
        || name == names::WATERMARK
        || names::id_of_store(name).is_some()
        || names::id_of_index(name).is_some()
        || name.ends_with(".index.next")
}

/// Hashes the file's length and its pages. The hash includes the position of each page. Skips
/// all-zero pages, so that a sparse file and its non-sparse copy have the same digest.
fn add(hasher: &mut blake3::Hasher, file: &dyn DiskFile) -> io::Result<()> {
    let length = disk::retry_interrupted(|| file.length())?;
    hasher.update(&length.to_le_bytes());
    // BLAKE3 is fast only for long, aligned input. So the pages have a hash of their own.
    let mut pages = blake3::Hasher::new();
    let mut buffer = vec![0; PIECE_BYTES];
    let mut position = 0;
    while position < length {
        let data = file.next_data(position).unwrap_or(position).max(position);
        position = data - data % PAGE_BYTES as u64;
        let take = usize::try_from(length.saturating_sub(position)).unwrap_or(PIECE_BYTES).min(PIECE_BYTES);
        let piece = buffer.get_mut(..take).unwrap_or_default();
        let is_read = disk::read_exact_at(file, piece, position).is_ok();
        for (page, at) in piece.chunks_mut(PAGE_BYTES).zip((position..).step_by(PAGE_BYTES)) {
            if !is_read && disk::read_exact_at(file, page, at).is_err() {
                hasher.update(&at.to_le_bytes()).update(b"unreadable");
                page.fill(0);
            } else if has_data(page) {
                hasher.update(&at.to_le_bytes());
            }
        }
        add_pages(&mut pages, piece);
        position += take.max(1) as u64;
    }
    hasher.update(pages.finalize().as_bytes());
    Ok(())
}

fn has_data(page: &[u8]) -> bool {
    page.iter().any(|byte| *byte != 0)
}

/// Hashes the pages of `piece` that have data.
fn add_pages(hasher: &mut blake3::Hasher, piece: &[u8]) {
    if piece.chunks(PAGE_BYTES).all(has_data) {
        hasher.update(piece);
        return;
    }
    for page in piece.chunks(PAGE_BYTES).filter(|page| has_data(page)) {
        hasher.update(page);
    }
}
