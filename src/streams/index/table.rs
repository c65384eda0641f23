//! The layer of the newest events, in memory.
//!
//! Invariant: the versions of each stream ascend.

use std::collections::{BTreeMap, btree_map};
use std::ops::Bound;

use super::encoding::Filter;
use super::layer::{Attempt, Cursor, Entry, Layer, Span, below};
use crate::format::event::StoredEvent;
use crate::format::fields::stable_hash;

/// When a table is full. An opening has to read about that much of the log.
#[derive(Debug, Clone, Copy)]
pub(super) struct TableSize {
    pub(super) events: u64,
    record_bytes: u64,
}

impl TableSize {
    pub(super) fn for_segments_of(bytes: u64) -> TableSize {
        let bytes = bytes.min(64 << 20);
        TableSize { events: bytes / 2048, record_bytes: bytes / 4 }
    }
}

pub(super) struct Table {
    streams: BTreeMap<Box<[u8]>, Vec<Entry>>,
    /// It is much smaller than `streams`, so it stays in the processor's cache.
    filter: Filter,
    span: Span,
    /// The size of its records, which an opening has to read.
    record_bytes: u64,
}

/// See [`Span::stamp`]. A repeated append has the same id, but another time.
pub(super) fn stamp_of(event: &StoredEvent<'_>) -> u64 {
    event.append_id ^ event.nanos
}

impl Table {
    pub(super) fn empty_at(offset: u64, size: TableSize) -> Table {
        let filter = Filter::for_names(usize::try_from(size.events).unwrap_or(0));
        Table { streams: BTreeMap::new(), filter, span: Span::empty_at(offset), record_bytes: 0 }
    }

    pub(super) fn has_reached(&self, size: TableSize) -> bool {
        self.span.events >= size.events || self.record_bytes >= size.record_bytes
    }

    /// Adds the log's next record.
    pub(super) fn push(&mut self, event: &StoredEvent<'_>) {
        let entry = Entry { version: event.version, offset: self.span.end };
        let name = event.stream.as_bytes();
        let hash = stable_hash(name);
        if self.filter.may_have(hash)
            && let Some(entries) = self.streams.get_mut(name)
        {
            if entries.last().is_some_and(|last| last.version >= entry.version) {
                entries.truncate(below(entries, entry.version).len());
            }
            entries.push(entry);
        } else {
            self.streams.insert(name.into(), vec![entry]);
            self.filter.insert(hash);
            self.span.names += 1;
        }
        self.span.end += 1;
        self.span.events += 1;
        self.span.stamp = stamp_of(event);
        self.record_bytes += event.record_bytes() as u64;
    }

    /// Passes records that belong to no stream.
    pub(super) fn skip_to(&mut self, offset: u64) {
        self.span.end = offset;
    }

    /// Passes a record that may belong to any stream.
    pub(super) fn skip_unreadable(&mut self) {
        self.span.unreadable = Some(self.span.end);
        self.span.end += 1;
    }
}

impl Layer for Table {
    fn span(&self) -> Span {
        self.span
    }

    fn may_have(&self, hash: u64) -> bool {
        self.filter.may_have(hash)
    }

    fn seek(&self, name: &[u8], _version: u64) -> Attempt<Box<dyn Cursor + '_>> {
        let mut rest = self.streams.range::<[u8], _>((Bound::Included(name), Bound::Unbounded));
        let group = rest.next().map(as_group);
        Ok(Box::new(TableCursor { group, rest }))
    }
}

type Group<'a> = (&'a [u8], &'a [Entry]);

fn as_group<'a>((name, entries): (&'a impl AsRef<[u8]>, &'a impl AsRef<[Entry]>)) -> Group<'a> {
    (name.as_ref(), entries.as_ref())
}

/// Each stream is one group.
struct TableCursor<'a> {
    group: Option<Group<'a>>,
    rest: btree_map::Range<'a, Box<[u8]>, Vec<Entry>>,
}

impl Cursor for TableCursor<'_> {
    fn name(&self) -> Option<&[u8]> {
        self.group.map(|(name, _)| name)
    }

    fn entries(&self) -> &[Entry] {
        self.group.map_or(&[], |(_, entries)| entries)
    }

    fn advance(&mut self) -> Attempt<()> {
        self.group = self.rest.next().map(as_group);
        Ok(())
    }
}
