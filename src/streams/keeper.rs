//! Runs the calls that need the index: appends, versions, names, and reads of one stream.
//!
//! Invariants: an append is checked against all accepted events, and a read shows only durable ones. No answer
//! that an unreadable record could change is ever given.

use std::collections::BTreeMap;
use std::ops::Range;

use super::index::{Attempt, Entry, Index, Obstacle};
use super::messages::{Append, Item, LARGEST_PAGE, PageWriter, Window};
use crate::error::{Damage, Error, Result};
use crate::format::event::StoredEvent;
use crate::format::fields::Encoder;
use crate::log::{Log, Record};
use crate::options::Options;
use crate::support::mutant::{self, Mutant};

pub(super) struct Keeper {
    pub(super) index: Index,
    pub(super) log: Log,
    max_event_bytes: u32,
}

impl Keeper {
    pub(super) fn new(log: Log, options: &Options) -> Result<Keeper> {
        let index = Index::open(&log, options.segment_bytes)?;
        Ok(Keeper { index, log, max_event_bytes: options.max_record_bytes })
    }

    /// Fails if a record after `known` could not be indexed, or any record without `known`.
    fn check_certain(&self, known: Option<Entry>) -> Attempt<()> {
        let is_later = |offset: &u64| known.is_none_or(|known| known.offset < *offset);
        let unreadable = self.index.layers()?.unreadable().filter(is_later);
        let Some(offset) = unreadable.filter(|_| !mutant::on(Mutant::StreamsDamageIgnored)) else {
            return Ok(());
        };
        self.log.read(offset)?;
        // The disk had only a passing fault.
        Err(self.wrong_index(offset))
    }

    fn wrong_index(&self, offset: u64) -> Obstacle {
        let what = format!("the index of the streams does not agree with record {offset}");
        let directory = self.log.directory();
        Obstacle::Wrong { offset, cause: Damage::of(directory, directory, what).into() }
    }

    /// The newest accepted event. For a stream without events, it has version 0.
    pub(super) fn last(&self, stream: &str) -> Attempt<Entry> {
        let last = self.index.layers()?.last(stream.as_bytes())?;
        self.check_certain(last)?;
        Ok(last.unwrap_or_default())
    }

    /// The inner error is about this event alone.
    fn read_event(&self, stream: &str, entry: Entry) -> Attempt<Result<Record>> {
        if entry.offset >= self.log.durable_end() {
            self.log.sync()?;
        }
        let is_it = |event: StoredEvent<'_>| event.stream == stream && event.version == entry.version;
        match self.log.read(entry.offset) {
            Ok(record) if StoredEvent::decode(&record).is_some_and(is_it) => Ok(Ok(record)),
            Ok(_) | Err(Error::OutOfRange { .. }) => Err(self.wrong_index(0)),
            Err(error) if error.is_about_one_record() => Ok(Err(error)),
            Err(error) => Err(error.into()),
        }
    }

    /// The error for versions that no event has, below the version of their stream.
    fn hole(&self, stream: &str, versions: Range<u64>) -> Attempt<Error> {
        match self.check_certain(None) {
            Ok(()) => Ok(Error::LostEvents { stream: stream.to_string(), versions }),
            Err(Obstacle::Failed(error)) if error.is_about_one_record() => Ok(error),
            Err(obstacle) => Err(obstacle),
        }
    }

    /// The offsets of an append that an earlier owner has stored.
    pub(super) fn find(&self, append: &Append<'_>) -> Attempt<Option<Range<u64>>> {
        let Some(witness) = append.witness() else { return Ok(None) };
        if self.last(witness.stream)?.version < witness.version {
            return Ok(None);
        }
        let versions = witness.version..witness.version + 1;
        let [entry] = *self.index.layers()?.entries(witness.stream.as_bytes(), versions.clone())? else {
            return Err(self.hole(witness.stream, versions)?.into());
        };
        let record = self.read_event(witness.stream, entry)??;
        let has_id = StoredEvent::decode(&record).is_some_and(|event| event.append_id == append.id);
        let start = entry.offset.saturating_sub(witness.place);
        Ok((has_id || mutant::on(Mutant::StreamsIdUnchecked)).then(|| start..start + append.events()))
    }

    /// Returns the offsets. They are not durable yet.
    pub(super) fn append(&mut self, append: &Append<'_>) -> Attempt<Range<u64>> {
        let most_bytes = append.check(self.max_event_bytes)?;
        self.index.layers()?;
        if self.index.is_full() {
            return Err(Obstacle::Behind);
        }
        let events = self.number(append)?;
        let mut buffer = Encoder(Vec::with_capacity(most_bytes));
        events.iter().for_each(|event| event.encode_into(&mut buffer));
        let mut rest = buffer.0.as_slice();
        let records = events.iter().filter_map(|event| rest.split_off(..event.record_bytes()));
        // The sync at the end of the round reports what a dropped ticket would have.
        let offsets = self.log.submit_blocking(None, records)?.offsets();
        events.iter().for_each(|event| self.index.push(event));
        Ok(offsets)
    }

    /// Checks the expected versions, and gives each event its own.
    fn number<'a>(&self, append: &Append<'a>) -> Attempt<Vec<StoredEvent<'a>>> {
        let nanos = self.log.engine()?.disk().now_nanos();
        let mut versions = BTreeMap::new();
        let mut events = Vec::new();
        for part in &append.parts {
            let stream = part.stream;
            let mut version = match versions.get(stream) {
                Some(version) => *version,
                None => self.last(stream)?.version,
            };
            if let Some(expected) = part.expected.filter(|expected| *expected != version)
                && !mutant::on(Mutant::StreamsVersionUnchecked)
            {
                return Err(Error::UnexpectedVersion { stream: stream.to_string(), expected, version }.into());
            }
            for data in &part.events {
                version += 1;
                events.push(StoredEvent { append_id: append.id, nanos, version, stream, data });
            }
            versions.insert(stream, version);
        }
        Ok(events)
    }

    pub(super) fn names(&self, prefix: &str, start: &str) -> Attempt<Vec<Vec<u8>>> {
        self.check_certain(None)?;
        self.index.layers()?.names(prefix.as_bytes(), start.as_bytes(), LARGEST_PAGE as usize)
    }

    /// The part of `versions` up to the stream's version.
    fn existing(&self, stream: &str, versions: &Range<u64>) -> Attempt<Range<u64>> {
        let last = self.index.layers()?.last(stream.as_bytes())?;
        let end = last.map_or(1, |last| last.version.saturating_add(1));
        if versions.end > end {
            self.check_certain(last)?;
        }
        // The caller learns of the end, also if this page does not reach it.
        if last.is_some_and(|last| last.offset >= self.log.durable_end()) {
            self.log.sync()?;
        }
        let start = versions.start.max(1);
        Ok(start..versions.end.min(end).max(start))
    }

    pub(super) fn read(&self, stream: &str, window: &Window) -> Attempt<Vec<u8>> {
        let mut rest = self.existing(stream, &window.range)?;
        let count = (rest.end - rest.start).min(window.most.into());
        let versions =
            if window.is_backwards { rest.end - count..rest.end } else { rest.start..rest.start + count };
        let entries = self.index.layers()?.entries(stream.as_bytes(), versions.clone())?;
        let mut pieces = with_holes(&entries, versions);
        if window.is_backwards {
            pieces.reverse();
        }
        let mut page = PageWriter::new(window.most);
        for (versions, entry) in pieces {
            match entry.map(|entry| self.read_event(stream, entry)).transpose()? {
                Some(Ok(record)) => page.add(&item_of(&record)),
                Some(Err(error)) => page.add_error(&error),
                None => page.add_error(&self.hole(stream, versions.clone())?),
            }
            rest = if window.is_backwards { rest.start..versions.start } else { versions.end..rest.end };
            if page.is_full() {
                break;
            }
        }
        Ok(page.finish(&rest, self.log.position(0).epoch()))
    }
}

pub(super) fn item_of(record: &Record) -> Item<'_> {
    Item { offset: record.offset(), ends_batch: record.ends_batch(), record }
}

/// Divides `versions` into those of the entries, and the holes between them.
fn with_holes(entries: &[Entry], versions: Range<u64>) -> Vec<(Range<u64>, Option<Entry>)> {
    let mut pieces = Vec::with_capacity(entries.len());
    let mut next = versions.start;
    for entry in entries {
        if next < entry.version {
            pieces.push((next..entry.version, None));
        }
        next = entry.version.saturating_add(1);
        pieces.push((entry.version..next, Some(*entry)));
    }
    if next < versions.end {
        pieces.push((next..versions.end, None));
    }
    pieces
}
