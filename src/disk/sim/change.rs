//! A pending change: it is in the cache, but it is not durable yet.
//!
//! Invariant: each directory change is self-contained. For example, a pending rename includes the
//! file's id, so the disk does not have to look up the old name.

use std::ops::Range;
use std::sync::Arc;

use super::content::PAGE;
use super::random::Digest;

/// The id of a directory, and the name of one of its entries.
pub(super) type Name = (u64, Arc<str>);

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Entry {
    File(u64),
    Directory(u64),
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Change {
    /// `image` contains whole sectors. The first sector begins at `position`. `before` is the old
    /// file length, and `length` is the new one.
    Write {
        file: u64,
        position: u64,
        image: Arc<[u8]>,
        length: u64,
        before: u64,
    },
    SetLength {
        file: u64,
        length: u64,
        before: u64,
    },
    Reserve {
        file: u64,
        length: u64,
        before: u64,
    },
    Create {
        parent: Name,
        entry: Entry,
    },
    Rename {
        entry: Entry,
        from: Name,
        to: Name,
        replaced: Option<Entry>,
    },
    Remove {
        entry: Entry,
        from: Name,
    },
}

impl Change {
    /// Whether this change creates, renames, or removes a directory entry.
    pub(super) const fn is_naming(&self) -> bool {
        matches!(self, Self::Create { .. } | Self::Rename { .. } | Self::Remove { .. })
    }

    /// The names that this change adds, removes, or replaces.
    pub(super) fn names(&self) -> impl Iterator<Item = &Name> + Clone {
        let (one, other) = match self {
            Self::Create { parent: name, .. } | Self::Remove { from: name, .. } => (Some(name), None),
            Self::Rename { from, to, .. } => (Some(from), Some(to)),
            Self::Write { .. } | Self::SetLength { .. } | Self::Reserve { .. } => (None, None),
        };
        one.into_iter().chain(other)
    }

    /// If this change is a rename into another directory, returns that directory.
    pub(super) fn moves_into(&self) -> Option<u64> {
        match self {
            Self::Rename { from, to, .. } if from.0 != to.0 => Some(to.0),
            _ => None,
        }
    }

    /// Whether this change moves a directory into another one.
    pub(super) fn moves_directory(&self) -> bool {
        matches!(self, Self::Rename { entry: Entry::Directory(_), .. }) && self.moves_into().is_some()
    }

    /// The empty directory that this change removes or replaces.
    pub(super) const fn removes_directory(&self) -> Option<u64> {
        match self {
            Self::Remove { entry: Entry::Directory(id), .. }
            | Self::Rename { replaced: Some(Entry::Directory(id)), .. } => Some(*id),
            _ => None,
        }
    }

    /// The durable length of the file after this change, if it was `durable` before.
    pub(super) fn length_after(&self, durable: u64) -> u64 {
        match self {
            Self::Write { position, image, length, .. } => {
                durable.max(position.saturating_add(image.len() as u64).min(*length))
            }
            Self::SetLength { length, .. } => *length,
            Self::Reserve { length, .. } => durable.max(*length),
            Self::Create { .. } | Self::Rename { .. } | Self::Remove { .. } => durable,
        }
    }

    /// The bytes that a truncation zeroes before it changes the length: the rest of the new last block.
    pub(super) fn zeroed_tail(&self) -> Option<Range<u64>> {
        let Self::SetLength { length, before, .. } = self else { return None };
        let tail = *length..length.next_multiple_of(PAGE).min(*before);
        (!tail.is_empty()).then_some(tail)
    }

    /// The file whose bytes are changed.
    pub(super) const fn writes_to(&self) -> Option<u64> {
        match self {
            Self::Write { file, .. } | Self::SetLength { file, .. } | Self::Reserve { file, .. } => {
                Some(*file)
            }
            Self::Create { .. } | Self::Rename { .. } | Self::Remove { .. } => None,
        }
    }

    /// The file whose name is added or removed.
    pub(super) const fn names_file(&self) -> Option<u64> {
        match self {
            Self::Create { entry: Entry::File(file), .. }
            | Self::Rename { entry: Entry::File(file), .. }
            | Self::Remove { entry: Entry::File(file), .. } => Some(*file),
            _ => None,
        }
    }

    /// The directory that must be synced to make the change durable.
    pub(super) fn home(&self) -> Option<u64> {
        match self {
            Self::Create { parent: name, .. }
            | Self::Remove { from: name, .. }
            | Self::Rename { to: name, .. } => Some(name.0),
            Self::Write { .. } | Self::SetLength { .. } | Self::Reserve { .. } => None,
        }
    }

    /// Hashes every field that affects a later sync or power loss.
    pub(super) fn digest(&self, digest: &mut Digest) {
        let mut name = |(directory, name): &Name| {
            digest.word(*directory);
            digest.bytes(name.as_bytes());
        };
        match self {
            Self::Create { parent, .. } => name(parent),
            Self::Rename { from, to, .. } => [from, to].into_iter().for_each(name),
            Self::Remove { from, .. } => name(from),
            Self::Write { .. } | Self::SetLength { .. } | Self::Reserve { .. } => {}
        }
        let (kind, subject, at) = match self {
            Self::Write { file, position, .. } => (1, *file, *position),
            Self::SetLength { file, length, .. } => (2, *file, *length),
            Self::Reserve { file, length, .. } => (3, *file, *length),
            Self::Create { entry: Entry::File(file), .. } => (4, *file, 0),
            Self::Create { entry: Entry::Directory(directory), .. } => (5, *directory, 0),
            Self::Rename { entry: Entry::File(id) | Entry::Directory(id), .. } => (6, *id, 0),
            Self::Remove { entry: Entry::File(id) | Entry::Directory(id), .. } => (7, *id, 0),
        };
        [kind, subject, at].into_iter().for_each(|word| digest.word(word));
        if let Self::Write { image, length, .. } = self {
            digest.word(*length);
            digest.bytes(image);
        }
    }
}
