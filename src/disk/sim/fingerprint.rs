//! Hashes the state of a disk, so that a search checks equal crash states once.
//!
//! Invariant: in a fingerprint, the durable bytes count even if nothing is pending. After a failed sync, they
//! differ from the bytes in the cache.

use std::sync::Arc;

use super::SimDisk;
use super::change::Entry;
use super::content::Content;
use super::medium::{Medium, ROOT};
use super::random::Digest;

type DigestFile = fn(&Content, &mut Digest);

/// A hash of all that decides what the files contain now, and after any crash.
pub fn fingerprint(disk: &SimDisk) -> u64 {
    let medium = &disk.state().medium;
    let visible = medium.digest_with(false, Content::fingerprint);
    let durable = if medium.is_settled() { visible } else { medium.digest_with(true, Content::fingerprint) };
    let mut digest = Digest::new();
    digest.word(visible);
    digest.word(durable);
    digest.word(medium.pending_digest());
    digest.finish()
}

impl Medium {
    pub(super) fn pending_digest(&self) -> u64 {
        let mut digest = Digest::new();
        self.pending.iter().for_each(|change| change.digest(&mut digest));
        digest.finish()
    }

    /// Hashes all names and bytes. If `durable` is true, hashes the durable state instead of the
    /// cached state.
    pub(super) fn digest(&self, durable: bool) -> u64 {
        self.digest_with(durable, Content::digest)
    }

    fn digest_with(&self, durable: bool, of_file: DigestFile) -> u64 {
        let mut digest = Digest::new();
        self.digest_directory(ROOT, durable, of_file, &mut digest);
        digest.finish()
    }

    /// Whether the cache and the device certainly hold the same, as they do right after a power loss.
    fn is_settled(&self) -> bool {
        self.pending.is_empty() && self.files.values().all(|file| Arc::ptr_eq(&file.cache, &file.durable))
    }

    fn digest_directory(&self, directory: u64, durable: bool, of_file: DigestFile, digest: &mut Digest) {
        // This recursion ends, because each directory has only one name.
        let Some(directory) = self.directories.get(&directory) else { return };
        let entries = if durable { &directory.durable } else { &directory.cache };
        digest.word(entries.len() as u64);
        for (name, entry) in entries {
            digest.bytes(name.as_bytes());
            match entry {
                Entry::Directory(id) => {
                    digest.word(1);
                    self.digest_directory(*id, durable, of_file, digest);
                }
                Entry::File(file) => {
                    digest.word(2);
                    if let Some(file) = self.files.get(file) {
                        let content = if durable { &file.durable } else { &file.cache };
                        of_file(content, digest);
                    }
                }
            }
        }
    }
}
