//! Plays the events of a recording on a simulated disk.
//!
//! Threads overlap, so a sync is two events. Invariant: it covers only the changes that were made before it
//! began, and they become durable only when it ends.

use std::collections::BTreeMap;
use std::io;
use std::path::Path;
use std::sync::Arc;

use crate::disk::Disk;
use crate::disk::sim::change::{Change, Entry};
use crate::disk::sim::medium::Medium;
use crate::disk::sim::{Call, Done, Operation, SimDisk, State};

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
    Promise(String),
}

impl Event {
    pub(super) const fn is_change(&self) -> bool {
        !matches!(
            self,
            Self::CreateUnnamedFile
                | Self::SetMode { .. }
                | Self::BeginSync { .. }
                | Self::EndSync { .. }
                | Self::Promise(_)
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
        let pending = self.disk.pending();
        let new_id = self.disk.state().medium.next_id;
        self.perform(event)?;
        let medium = &self.disk.state().medium;
        for changes in self.late_changes.values_mut() {
            changes.extend_from_slice(medium.pending.get(pending..).unwrap_or_default());
        }
        Ok(match event {
            Event::CreateFile(_) | Event::CreateUnnamedFile => Some(Node(Entry::File(new_id))),
            Event::CreateDir(_) => Some(Node(Entry::Directory(new_id))),
            _ => None,
        })
    }

    fn perform(&mut self, event: &Event) -> io::Result<()> {
        let on = |operation, path| Call::on(operation, Path::new(path));
        match event {
            Event::CreateFile(path) => self.step(&on(Operation::Create, path), |state| {
                state.medium.create_file(path.as_ref()).map(drop)
            }),
            Event::CreateUnnamedFile => create_unnamed(&mut self.disk.state().medium),
            Event::CreateDir(path) => self.disk.create_dir(path.as_ref()),
            Event::Rename { from, to } => self.disk.rename(from.as_ref(), to.as_ref()),
            Event::Link { file, from, to } => {
                self.step(&Call { to: Some(to.as_ref()), ..on(Operation::Link, from) }, |state| {
                    let file = file.file_in(&state.medium).ok_or(io::ErrorKind::NotFound)?;
                    state.medium.link_file(file, to.as_ref())
                })
            }
            Event::Remove(path) => self.disk.remove(path.as_ref()),
            Event::RemoveDir(path) => self.disk.remove_dir(path.as_ref()),
            Event::Write { file, path, position, bytes } => {
                let call =
                    Call { position: *position, length: bytes.len() as u64, ..on(Operation::Write, path) };
                self.step(&call, |state| write(state, *file, bytes, *position))
            }
            Event::SetLength { file, path, length } => {
                self.step(&Call { length: *length, ..on(Operation::SetLength, path) }, |state| {
                    let Some(file) = file.file_in(&state.medium) else { return Ok(()) };
                    state.medium.set_length(file, *length)
                })
            }
            Event::SetMode { node, mode } => {
                set_mode(&mut self.disk.state().medium, *node, *mode);
                Ok(())
            }
            Event::BeginSync { thread } => {
                self.late_changes.insert(*thread, Vec::new());
                Ok(())
            }
            Event::EndSync { thread, scope, path } => self.end_sync(*thread, *scope, path),
            Event::Promise(text) => {
                self.disk.state().watch_promise(text.clone());
                Ok(())
            }
        }
    }

    fn end_sync(&mut self, thread: u32, scope: SyncScope, path: &str) -> io::Result<()> {
        let late = self.late_changes.remove(&thread).unwrap_or_default();
        let is_directory = matches!(scope, SyncScope::Node(Node(Entry::Directory(_))));
        let operation = if is_directory { Operation::SyncDir } else { Operation::Sync };
        self.step(&Call::on(operation, Path::new(path)), |state| {
            let covered = covered(&state.medium.pending, scope, late);
            state.medium.persist_marked(covered);
            Ok(())
        })
    }

    fn step(&self, call: &Call<'_>, body: impl FnOnce(&mut State) -> io::Result<()>) -> io::Result<()> {
        self.disk.step(None, call, |state, _| body(state).map(|()| Done::counting((), call.length)))
    }
}

fn create_unnamed(medium: &mut Medium) -> io::Result<()> {
    let id = medium.next_id;
    medium.next_id += 1;
    medium.files.insert(id, Arc::default());
    // Only a handle keeps it until it gets a name.
    medium.opened(id)
}

fn write(state: &mut State, file: Node, bytes: &[u8], position: u64) -> io::Result<()> {
    let Some(file) = file.file_in(&state.medium) else { return Ok(()) };
    state.watch_write(file, bytes, position)?;
    let count = state.medium.write(file, bytes, position)?;
    if count == bytes.len() { Ok(()) } else { Err(io::ErrorKind::StorageFull.into()) }
}

/// It does nothing to a node that the disk has forgotten.
fn set_mode(medium: &mut Medium, node: Node, mode: u32) {
    let stored = match node.0 {
        Entry::File(id) => medium.file_mut(id).map(|file| &mut file.mode),
        Entry::Directory(id) => medium.directory_mut(id).map(|directory| &mut directory.mode),
    };
    if let Ok(stored) = stored {
        *stored = mode;
    }
}

/// Marks the `pending` changes that a sync makes durable. The `late` ones were made while it ran.
fn covered(pending: &[Change], scope: SyncScope, mut late: Vec<Change>) -> Vec<bool> {
    let mut marks = vec![false; pending.len()];
    // The sectors of the writes that are marked so far.
    let mut sectors: Option<(u64, u64)> = None;
    for (change, mark) in pending.iter().zip(&mut marks).rev() {
        if let Some(index) = late.iter().rposition(|other| other == change) {
            late.truncate(index);
            continue;
        }
        *mark = match (scope, change) {
            (SyncScope::All, _) => true,
            (SyncScope::Node(Node(Entry::Directory(id))), _) => change.home() == Some(id),
            (SyncScope::Node(node) | SyncScope::LastWrite(node), _)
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
