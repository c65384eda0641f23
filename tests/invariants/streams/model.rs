//! The events of a log as a plain list, and the answers that follow from it.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use stonelog::disk::sim::SimDisk;
use stonelog::internals::StoredEvent;
use stonelog::{Error, Event, Streams};
use testkit::dice::Dice;
use testkit::{DIRECTORY, common};

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Stored {
    pub stream: String,
    pub version: u64,
    pub data: Vec<u8>,
}

impl Stored {
    pub fn of(event: &Event) -> Stored {
        Stored { stream: event.stream().into(), version: event.version(), data: event.to_vec() }
    }
}

#[derive(Debug, Clone, Default)]
pub struct Model {
    /// By their offsets. A lost one is absent.
    pub events: BTreeMap<u64, Stored>,
    pub end: u64,
    pub damaged: BTreeSet<u64>,
}

impl Model {
    /// Reads the records of an intact log, without an index. Checks that no version is missing or twice there.
    pub fn of_log(disk: &SimDisk) -> Model {
        let log = common::options(disk).open_read_only(DIRECTORY).unwrap();
        let mut model = Model::default();
        for record in log.records(..).map(Result::unwrap) {
            let event = StoredEvent::decode(&record).unwrap();
            assert_eq!(event.version, model.version(event.stream) + 1, "{event:?}");
            model.push(event.stream, event.data);
        }
        model
    }

    pub fn push(&mut self, stream: &str, data: &[u8]) {
        let event = Stored { stream: stream.into(), version: self.version(stream) + 1, data: data.into() };
        self.events.insert(self.end, event);
        self.end += 1;
    }

    pub fn version(&self, stream: &str) -> u64 {
        self.events.values().rfind(|event| event.stream == stream).map_or(0, |event| event.version)
    }

    pub fn names(&self) -> BTreeSet<&str> {
        self.events.values().map(|event| event.stream.as_str()).collect()
    }

    /// Whether a damaged record comes after the last intact event of the stream.
    pub fn may_be_in_doubt(&self, stream: &str) -> bool {
        let is_known =
            |(offset, event): &(&u64, &Stored)| event.stream == stream && !self.damaged.contains(offset);
        self.damaged.last() > self.events.iter().rfind(is_known).map(|(offset, _)| offset)
    }

    /// Asks all kinds of questions.
    pub fn check(&self, streams: &Streams, dice: &mut Dice) {
        for stream in self.names().into_iter().chain(["absent"]) {
            match streams.version(stream) {
                Err(Error::Damaged(_)) if self.may_be_in_doubt(stream) => {}
                version => assert_eq!(version.unwrap(), self.version(stream), "{stream}"),
            }
            let start = dice.roll(self.version(stream) + 2);
            for versions in [0..u64::MAX, start..start + dice.roll(50)] {
                self.check_read(streams, stream, versions, dice.one_in(2));
            }
            self.check_names(streams, &stream[..stream.len().min(dice.roll(3) as usize)]);
        }
        let start = dice.roll(self.end + 2);
        for offsets in [0..u64::MAX, start..start + dice.roll(50)] {
            self.check_read_all(streams, offsets, dice.one_in(2));
        }
    }

    fn check_read(&self, streams: &Streams, stream: &str, versions: Range<u64>, is_backwards: bool) {
        let read = in_order(streams.read(stream, versions.clone()), is_backwards);
        if matches!(read[..], [Err(Error::Damaged(_))]) && self.may_be_in_doubt(stream) {
            return;
        }
        let is_wanted =
            |(_, event): &(&u64, &Stored)| event.stream == stream && versions.contains(&event.version);
        let intact =
            self.events.iter().filter(is_wanted).filter(|(offset, _)| !self.damaged.contains(offset));
        let found = read.iter().flatten().map(|event| (event.offset(), Stored::of(event)));
        assert_eq!(Vec::from_iter(found), Vec::from_iter(intact.map(|(offset, it)| (*offset, it.clone()))));

        // Each missing version must have an error in its place.
        let mut next = versions.start.max(1);
        let mut has_error = false;
        for item in &read {
            match item {
                Ok(event) => {
                    assert_eq!(std::mem::take(&mut has_error), event.version() > next, "{read:?}");
                    next = event.version() + 1;
                }
                Err(Error::Damaged(_)) if !self.damaged.is_empty() => has_error = true,
                Err(Error::LostEvents { versions, .. }) => {
                    let is_there = |it: &Stored| it.stream == stream && versions.contains(&it.version);
                    assert!(!self.events.values().any(is_there), "{read:?}");
                    has_error = true;
                }
                Err(error) => panic!("{error}"),
            }
        }
        assert_eq!(has_error, next < versions.end.min(self.version(stream) + 1), "{stream}: {read:?}");
    }

    fn check_names(&self, streams: &Streams, prefix: &str) {
        let expected = Vec::from_iter(self.names().into_iter().filter(|name| name.starts_with(prefix)));
        match streams.names(prefix).collect::<stonelog::Result<Vec<_>>>() {
            Err(Error::Damaged(_)) if !self.damaged.is_empty() => {}
            names => assert_eq!(names.unwrap(), expected),
        }
    }

    fn check_read_all(&self, streams: &Streams, offsets: Range<u64>, is_backwards: bool) {
        let read = in_order(streams.read_all(offsets.clone()), is_backwards);
        let offsets = offsets.start..offsets.end.min(self.end);
        assert_eq!(read.len(), offsets.clone().count());
        for (offset, item) in offsets.zip(read) {
            match (item, self.events.get(&offset)) {
                (Err(Error::Damaged(_)), _) if self.damaged.contains(&offset) => {}
                (Err(Error::Lost { offset: lost }), None) => assert_eq!(lost, offset),
                (Ok(event), Some(stored)) => {
                    assert_eq!((event.offset(), &Stored::of(&event)), (offset, stored))
                }
                wrong => panic!("offset {offset}: {wrong:?}"),
            }
        }
    }
}

fn in_order(events: stonelog::Events, is_backwards: bool) -> Vec<stonelog::Result<Event>> {
    if !is_backwards {
        return events.collect();
    }
    let mut read: Vec<_> = events.rev().collect();
    read.reverse();
    read
}
