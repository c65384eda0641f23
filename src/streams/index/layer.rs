//! What the parts of the index have in common, whether they are in memory or in a file.
//!
//! A *layer* indexes the events in one range of offsets. Invariant: an event hides all earlier events of its
//! stream that have the same version or a higher one. Versions repeat only after a repair or an import, and with
//! this rule they follow from the log alone, wherever the layers begin.

use crate::error::Error;

/// Where one event of a stream is.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(in crate::streams) struct Entry {
    pub(in crate::streams) version: u64,
    pub(in crate::streams) offset: u64,
}

/// What a layer covers.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Span {
    pub(super) start: u64,
    pub(super) end: u64,
    pub(super) events: u64,
    /// No fewer than the different names.
    pub(super) names: u64,
    /// Tells the last event from one that another history of the log has at that offset.
    pub(super) stamp: u64,
    /// The last record that was damaged when it was indexed.
    pub(super) unreadable: Option<u64>,
}

impl Span {
    pub(super) fn empty_at(offset: u64) -> Span {
        Span { start: offset, end: offset, ..Span::default() }
    }

    pub(super) fn followed_by(self, next: Span) -> Span {
        assert_eq!(self.end, next.start, "a layer would claim events that it lacks");
        Span {
            start: self.start,
            events: self.events + next.events,
            names: self.names + next.names,
            unreadable: next.unreadable.or(self.unreadable),
            ..next
        }
    }
}

/// Why the index has no answer.
#[derive(Debug)]
pub(in crate::streams) enum Obstacle {
    /// It must first catch up with the log, or write a run.
    Behind,
    /// The layer that has this offset must be built again.
    Wrong {
        offset: u64,
        cause: Error,
    },
    Failed(Error),
}

impl From<Error> for Obstacle {
    fn from(error: Error) -> Obstacle {
        Obstacle::Failed(error)
    }
}

pub(in crate::streams) type Attempt<T> = Result<T, Obstacle>;

pub(super) trait Layer: Send + Sync {
    fn span(&self) -> Span;

    /// With `false`, it has no event of the name with this hash.
    fn may_have(&self, hash: u64) -> bool;

    /// Finds the last group of `name` that begins at or below `version`, or else the next group.
    fn seek(&self, name: &[u8], version: u64) -> Attempt<Box<dyn Cursor + '_>>;
}

/// Stands at a *group*: some entries of one stream, at least one. Groups are sorted by name and version.
pub(super) trait Cursor {
    /// `None` after the last group.
    fn name(&self) -> Option<&[u8]>;

    fn entries(&self) -> &[Entry];

    fn advance(&mut self) -> Attempt<()>;

    /// The entries of the group, if it belongs to `name`.
    fn entries_of(&self, name: &[u8]) -> &[Entry] {
        if self.name() == Some(name) { self.entries() } else { &[] }
    }
}

/// The first of `entries`, up to `version`.
pub(super) fn below(entries: &[Entry], version: u64) -> &[Entry] {
    entries.split_at(entries.partition_point(|entry| entry.version < version)).0
}
