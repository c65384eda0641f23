//! The recording of a real program, and the states that its crashes can leave, for `log-repair crash-test`.
//!
//! The tool decides which of them to try. Invariant: there is no fault, because a recording cannot react to one.

mod playback;
mod player;
mod tree;

use std::io;
use std::path::Path;

pub use playback::{Crash, CrashPoint, Lost, LostKind, Model, Playback};
pub use player::{Event, Node, SyncScope};
pub use tree::{Bytes, TreeEntry};

use crate::disk::sim::SimDisk;
use player::{Player, SYMLINK};
use tree::tree;

/// The files that a program found, and what it did to them.
#[derive(Debug)]
pub struct Recording {
    start: SimDisk,
    events: Vec<Event>,
    /// It has played all events.
    end: Player,
}

impl Default for Recording {
    fn default() -> Recording {
        let start = SimDisk::new(0);
        start.state().medium.is_in_crash_test = true;
        Recording { end: Player::new(start.fork()), start, events: Vec::new() }
    }
}

impl Recording {
    /// Adds an event, and returns the file or directory that it has created, if any.
    ///
    /// # Errors
    /// If a real disk would refuse the event, after those before it.
    pub fn push(&mut self, event: Event) -> io::Result<Option<Node>> {
        let created = self.end.play(&event)?;
        self.events.push(event);
        Ok(created)
    }

    /// All events since the start.
    pub fn events(&self) -> &[Event] {
        &self.events
    }

    /// A recording with the same start, and no event.
    #[must_use]
    pub fn rewound(&self) -> Recording {
        Recording { start: self.start.fork(), events: Vec::new(), end: Player::new(self.start.fork()) }
    }

    /// Turns the events so far into the durable state at which the program starts.
    pub fn start_here(&mut self) {
        self.end.disk.state().medium.settle();
        self.start = self.end.disk.fork();
        self.events.clear();
    }

    /// The position after the last event that changes a name or a byte.
    pub fn end_of_changes(&self) -> Option<usize> {
        self.events.iter().rposition(Event::is_change).map(|index| index + 1)
    }

    /// What has this path after the last event.
    pub fn find(&self, path: &str) -> Option<Node> {
        self.end.disk.state().medium.find(Path::new(path)).ok()?.map(Node)
    }

    /// The length of a file after the last event.
    pub fn length(&self, file: Node) -> u64 {
        let medium = &self.end.disk.state().medium;
        file.file_in(medium).and_then(|file| medium.length(file).ok()).unwrap_or(0)
    }

    /// Where `node` leads, if it is a symbolic link.
    pub fn link_target(&self, node: Node) -> Option<Vec<u8>> {
        let medium = &self.end.disk.state().medium;
        let file = medium.file(node.file_in(medium)?).ok()?;
        if file.mode == SYMLINK { file.cache.to_vec() } else { None }
    }

    /// The files before the first event.
    pub fn first_tree(&self) -> Vec<TreeEntry> {
        tree(&self.start)
    }

    /// The files after the last event.
    pub fn last_tree(&self) -> Vec<TreeEntry> {
        tree(&self.end.disk)
    }

    /// Begins to play the events. `seed` decides how writes are torn.
    pub fn play(&self, model: Model, seed: u64) -> Playback<'_> {
        Playback::new(&self.start, &self.events, model, seed)
    }
}
