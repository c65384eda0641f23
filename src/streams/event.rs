//! An event as a program gets it.
//!
//! Invariant: an event owns its bytes, and keeps nothing open.
#![expect(clippy::disallowed_types, reason = "only converts times. `Disk::now_nanos` reads the clock")]

use std::fmt;
use std::ops::Deref;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use super::messages::Item;
use crate::format::event::StoredEvent;

/// One event of a stream. It dereferences to its bytes.
#[derive(Clone, PartialEq, Eq)]
pub struct Event {
    stream: String,
    version: u64,
    offset: u64,
    nanos: u64,
    ends_batch: bool,
    data: Vec<u8>,
}

impl Event {
    pub(super) fn of(item: Item<'_>) -> Option<Event> {
        let StoredEvent { nanos, version, stream, data, .. } = StoredEvent::decode(item.record)?;
        let Item { offset, ends_batch, .. } = item;
        Some(Event { stream: stream.to_string(), version, offset, nanos, ends_batch, data: data.to_vec() })
    }

    /// The name of its stream.
    pub fn stream(&self) -> &str {
        &self.stream
    }

    /// Its number in the stream. The first event has version 1.
    pub fn version(&self) -> u64 {
        self.version
    }

    /// Its place in the order of all events.
    pub fn offset(&self) -> u64 {
        self.offset
    }

    /// What the machine's clock showed when the append was accepted.
    pub fn time(&self) -> SystemTime {
        UNIX_EPOCH + Duration::from_nanos(self.nanos)
    }

    /// Whether this is the last event of its append, over all streams.
    pub fn ends_batch(&self) -> bool {
        self.ends_batch
    }
}

impl Deref for Event {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        &self.data
    }
}

impl AsRef<[u8]> for Event {
    fn as_ref(&self) -> &[u8] {
        self
    }
}

impl fmt::Debug for Event {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Event { stream, version, offset, data, .. } = self;
        write!(
            f,
            "Event {{ stream: {stream:?}, version: {version}, offset: {offset}, bytes: {} }}",
            data.len()
        )
    }
}
