//! Plays the events of a recording on a simulated disk.
//!
//! Threads overlap, so a sync is two events. Invariant: it covers only the changes that were made before it
//! began, and they become durable only when it ends.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;

use crate::disk::sim::SimDisk;
use crate::disk::sim::change::{Change, Entry};
use crate::disk::sim::medium::Medium;

/// A symbolic link is a file with this mode, whose bytes are its target.
pub(super) const SYMLINK: u32 = 0o120_777;

/// A file or a directory. Like an inode, it stays the same when its name changes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Node(pub(super) Entry);

impl Node {
    /// Otherwise, it is a file.
    pub const fn is_directory(self) -> bool {
        matches!(self.0, Entry::Directory(_))
    }

    /// The disk forgets a file as soon as no crash can bring it back, even if the program still writes to it.
    pub(super) fn file_in(self, medium: &Medium) -> Option<u64> {
        match self.0 {
            Entry::File(id) if medium.files.contains_key(&id) => Some(id),
            _ => None,
        }
    }
}

/// What a sync makes durable.
#[derive(Debug, Clone, Copy)]
pub enum SyncScope {
    /// The bytes of a file, or the names in a directory.
    Node(Node),
    /// The bytes of a file, as with `fdatasync`.
    Data(Node),
    /// The newest write to a file, as with `O_SYNC`.
    LastWrite(Node),
    /// All files and directories.
    All,
}

/// One thing that a program has done. Beside a [`Node`], a path is only for the story of a failure.
#[derive(Debug)]
#[allow(missing_docs, reason = "they are named after system calls")]
pub enum Event {
    CreateFile(String),
    /// As with `O_TMPFILE`.
    CreateUnnamedFile,
    CreateDir(String),
    /// Its target is durable with its name.
    CreateSymlink {
        path: String,
        target: Vec<u8>,
    },
    Rename {
        from: String,
        to: String,
    },
    Link {
        file: Node,
        from: String,
        to: String,
    },
    Remove(String),
    RemoveDir(String),
    Write {
        file: Node,
        path: String,
        position: u64,
        bytes: Vec<u8>,
    },
    SetLength {
        file: Node,
        path: String,
        length: u64,
    },
    /// It is durable at once.
    SetMode {
        node: Node,
        mode: u32,
    },
    BeginSync {
        thread: u32,
    },
    EndSync {
        thread: u32,
        scope: SyncScope,
        path: String,
    },
    /// The first byte of a line of output.
    Promise,
}

impl Event {
    /// Whether it changes a name or a byte.
    pub const fn is_change(&self) -> bool {
        !matches!(
            self,
            Self::CreateUnnamedFile
                | Self::SetMode { .. }
                | Self::BeginSync { .. }
                | Self::EndSync { .. }
                | Self::Promise
        )
    }
}

#[derive(Debug)]
pub(super) struct Player {
    pub(super) disk: SimDisk,
    /// For each thread that is in a sync, the changes since that began.
    late_changes: BTreeMap<u32, Vec<Change>>,
}

impl Player {
    pub(super) const fn new(disk: SimDisk) -> Player {
        Player { disk, late_changes: BTreeMap::new() }
    }

    /// Returns what the event has created.
    pub(super) fn play(&mut self, event: &Event) -> io::Result<Option<Node>> {
        let medium = &mut self.disk.state().medium;
        let pending = medium.pending();
        let new_id = medium.next_id;
        match event {
            Event::BeginSync { thread } => {
                self.late_changes.insert(*thread, Vec::new());
            }
            Event::EndSync { thread, scope, .. } => {
                let late = self.late_changes.remove(thread).unwrap_or_default();
                medium.persist_marked(covered(medium, *scope, late));
            }
            _ => perform(medium, event)?,
        }
        for changes in self.late_changes.values_mut() {
            changes.extend_from_slice(medium.pending.get(pending..).unwrap_or_default());
        }
        Ok(match event {
            Event::CreateFile(_) | Event::CreateUnnamedFile | Event::CreateSymlink { .. } => {
                Some(Node(Entry::File(new_id)))
            }
            Event::CreateDir(_) => Some(Node(Entry::Directory(new_id))),
            _ => None,
        })
    }
}

fn perform(medium: &mut Medium, event: &Event) -> io::Result<()> {
    match event {
        Event::CreateFile(path) => medium.create_file(path.as_ref()).map(drop),
        Event::CreateUnnamedFile => create_unnamed(medium),
        Event::CreateDir(path) => medium.create_dir(path.as_ref()),
        Event::CreateSymlink { path, target } => {
            let file = medium.create_file(path.as_ref())?;
            medium.file_mut(file)?.mode = SYMLINK;
            medium.change_at_rest(file, |content| content.write(0, target))
        }
        Event::Rename { from, to } => medium.rename(from.as_ref(), to.as_ref()),
        Event::Link { file, to, .. } => {
            medium.link_file(file.file_in(medium).ok_or(io::ErrorKind::NotFound)?, to.as_ref())
        }
        Event::Remove(path) => medium.remove(path.as_ref()),
        Event::RemoveDir(path) => medium.remove_dir(path.as_ref()),
        Event::Write { file, position, bytes, .. } => write(medium, *file, bytes, *position),
        Event::SetLength { file, length, .. } => match file.file_in(medium) {
            Some(file) => medium.set_length(file, *length),
            None => Ok(()),
        },
        Event::SetMode { node, mode } => {
            set_mode(medium, *node, *mode);
            Ok(())
        }
        Event::BeginSync { .. } | Event::EndSync { .. } | Event::Promise => Ok(()),
    }
}

fn create_unnamed(medium: &mut Medium) -> io::Result<()> {
    let id = medium.next_id;
    medium.next_id += 1;
    medium.files.insert(id, Arc::default());
    // Only a handle keeps it until it gets a name.
    medium.opened(id)
}

fn write(medium: &mut Medium, file: Node, bytes: &[u8], position: u64) -> io::Result<()> {
    let Some(file) = file.file_in(medium) else { return Ok(()) };
    let count = medium.write(file, bytes, position)?;
    if count == bytes.len() { Ok(()) } else { Err(io::ErrorKind::StorageFull.into()) }
}

/// It does nothing to a symbolic link, or to a node that the disk has forgotten.
fn set_mode(medium: &mut Medium, node: Node, mode: u32) {
    let stored = match node.0 {
        Entry::File(id) => medium.file_mut(id).map(|file| &mut file.mode),
        Entry::Directory(id) => medium.directory_mut(id).map(|directory| &mut directory.mode),
    };
    if let Ok(stored) = stored
        && *stored != SYMLINK
    {
        *stored = mode;
    }
}

/// Marks the pending changes that a sync makes durable. The `late` ones were made while it ran.
fn covered(medium: &Medium, scope: SyncScope, mut late: Vec<Change>) -> Vec<bool> {
    let pending = &medium.pending;
    let own_name = own_name(medium, scope);
    let mut marks = vec![false; pending.len()];
    // The sectors of the writes that are marked so far.
    let mut sectors: Option<(u64, u64)> = None;
    for (index, (change, mark)) in pending.iter().zip(&mut marks).enumerate().rev() {
        if let Some(earlier) = late.iter().rposition(|other| other == change) {
            late.truncate(earlier);
            continue;
        }
        *mark = match (scope, change) {
            (SyncScope::All, _) => true,
            _ if own_name.contains(&index) => true,
            (
                SyncScope::Node(Node(Entry::Directory(id))) | SyncScope::Data(Node(Entry::Directory(id))),
                _,
            ) => change.home() == Some(id),
            (SyncScope::Node(node) | SyncScope::Data(node) | SyncScope::LastWrite(node), _)
                if change.writes_to().map(Entry::File) != Some(node.0) =>
            {
                false
            }
            // An older write to the same sectors must not stay pending, or it would undo the newer one.
            (SyncScope::LastWrite(_), Change::Write { position, image, .. }) => {
                let after = position + image.len() as u64;
                let (start, end) = sectors.unwrap_or((*position, after));
                let overlaps = *position < end && start < after;
                if overlaps {
                    sectors = Some((start.min(*position), end.max(after)));
                }
                overlaps
            }
            // Nor may a write from before a truncation, which would bring its bytes back.
            (SyncScope::LastWrite(_), Change::SetLength { length, before, .. }) if length < before => {
                sectors = Some((0, u64::MAX));
                true
            }
            _ => true,
        };
    }
    marks
}

/// The pending changes of the synced node's own name that this filesystem makes durable with it. A sync of
/// only the data needs the file to exist, but no later name of it.
fn own_name(medium: &Medium, scope: SyncScope) -> Vec<usize> {
    let (node, most) = match scope {
        _ if !medium.capabilities.file_sync_persists_entry => return Vec::new(),
        SyncScope::All => return Vec::new(),
        SyncScope::Node(node) => (node, usize::MAX),
        SyncScope::Data(node) | SyncScope::LastWrite(node) => {
            let file = node.file_in(medium).and_then(|file| medium.file(file).ok());
            (node, usize::from(file.is_some_and(|file| file.durable_names == 0)))
        }
    };
    let gives_name = |(index, change): (usize, &Change)| match change {
        Change::Create { entry, .. } | Change::Rename { entry, .. } if *entry == node.0 => Some(index),
        _ => None,
    };
    medium.pending.iter().enumerate().filter_map(gives_name).take(most).collect()
}
