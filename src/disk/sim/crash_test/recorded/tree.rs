//! Lists the files of one state, so that `log-repair` can write them into a real directory.
//!
//! Invariant: a directory comes before its content.

use std::sync::Arc;

use super::player::{Node, SYMLINK};
use crate::disk::sim::SimDisk;
use crate::disk::sim::change::Entry;
use crate::disk::sim::content::Content;
use crate::disk::sim::crash_test::files::entries;
use crate::disk::sim::random::Digest;

/// One name of a file or a directory.
#[derive(Debug, Clone)]
pub struct TreeEntry {
    /// The path from the root.
    pub path: String,
    /// Hard links have the same one.
    pub node: Node,
    /// The permission bits, unless it is a symbolic link.
    pub mode: u32,
    /// A directory has none.
    pub bytes: Option<Bytes>,
}

impl TreeEntry {
    /// Where it leads, if it is a symbolic link.
    pub fn link_target(&self) -> Option<Vec<u8>> {
        self.bytes.as_ref().filter(|_| self.mode == SYMLINK)?.content.to_vec()
    }
}

/// The content of a file. Most of a large one can be a hole.
#[derive(Debug, Clone)]
pub struct Bytes {
    content: Arc<Content>,
    /// Equal contents have equal hashes.
    pub hash: u64,
}

impl Bytes {
    /// The length of the file.
    pub fn length(&self) -> u64 {
        self.content.length()
    }

    /// Fills `buffer` up to the end of the file, and returns the number of bytes.
    pub fn read_at(&self, buffer: &mut [u8], position: u64) -> usize {
        self.content.read(buffer, position)
    }

    /// The position and the bytes of each page that has anything but zeros.
    pub fn written_pages(&self) -> impl Iterator<Item = (u64, &[u8])> {
        self.content.written_pages()
    }
}

pub(super) fn tree(disk: &SimDisk) -> Vec<TreeEntry> {
    let entries = entries(disk);
    let medium = &disk.state().medium;
    let describe = |(path, entry)| {
        let (mode, bytes) = match entry {
            Entry::Directory(id) => (medium.directory(id).ok()?.mode, None),
            Entry::File(id) => {
                let file = medium.file(id).ok()?;
                let mut digest = Digest::new();
                file.cache.fingerprint(&mut digest);
                (file.mode, Some(Bytes { content: file.cache.clone(), hash: digest.finish() }))
            }
        };
        Some(TreeEntry { path, node: Node(entry), mode, bytes })
    };
    entries.into_iter().filter_map(describe).collect()
}
