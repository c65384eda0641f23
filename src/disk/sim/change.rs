//! A pending change: it is in the cache, but it is not durable yet.
//!
//! Invariant: each directory change is self-contained. For example, a pending rename includes the
//! file's id, so the disk does not have to look up the old name.

use std::sync::Arc;

use super::random::Digest;

/// The id of a directory, and the name of one of its entries.
pub(super) type Name = (u64, Arc<str>);

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Entry {
    File(u64),
    Directory(u64),
}

#[derive(Debug, Clone)]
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
        file: u64,
        from: Name,
        to: Name,
    },
    Remove {
        file: u64,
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
            | Self::Rename { file, .. }
            | Self::Remove { file, .. } => Some(*file),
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
            Self::Rename { file, .. } => (6, *file, 0),
            Self::Remove { file, .. } => (7, *file, 0),
        };
        [kind, subject, at].into_iter().for_each(|word| digest.word(word));
        if let Self::Write { image, length, .. } = self {
            digest.word(*length);
            digest.bytes(image);
        }
    }
}
