//! Reads entries: the newest from memory, and older ones through a `Follower`, which does not block.
//!
//! Invariant: a read returns the entries of one moment. If a truncation or a purge begins during a
//! read from the disk, the read starts again.

use std::future::poll_fn;
use std::io;
use std::ops::{Bound, Range, RangeBounds};
use std::pin::pin;
use std::task::Poll;

use serde::de::DeserializeOwned;
use stonelog::{Error, Follower, Record};

use crate::encoding::Encoding;
use crate::shared::Shared;
use crate::tail::Plan;

/// A read for replication ends with the entry that reaches this size.
pub(crate) const MESSAGE_BYTES: usize = 1 << 20;

/// A backward scan fetches about this much at once, and keeps at most twice as much.
const WINDOW_BYTES: u64 = 4 << 20;

/// The entries that a read has so far.
struct Collected<T> {
    entries: Vec<T>,
    next: u64,
    room: usize,
}

impl<T: DeserializeOwned> Collected<T> {
    fn push<E: Encoding>(&mut self, shared: &Shared<E>, bytes: &[u8]) -> io::Result<()> {
        self.entries.push(shared.decode(format_args!("entry {}", self.next), bytes)?);
        self.next += 1;
        self.room = self.room.saturating_sub(bytes.len());
        Ok(())
    }

    /// Adds entries while there is room.
    fn extend<E: Encoding>(&mut self, shared: &Shared<E>, entries: &[impl AsRef<[u8]>]) -> io::Result<()> {
        for entry in entries {
            if self.room == 0 {
                break;
            }
            self.push(shared, entry.as_ref())?;
        }
        Ok(())
    }
}

pub(crate) fn bounds(range: &impl RangeBounds<u64>) -> Range<u64> {
    let start = match range.start_bound() {
        Bound::Included(start) => *start,
        Bound::Excluded(start) => start.saturating_add(1),
        Bound::Unbounded => 0,
    };
    let end = match range.end_bound() {
        Bound::Included(end) => end.saturating_add(1),
        Bound::Excluded(end) => *end,
        Bound::Unbounded => u64::MAX,
    };
    start..end
}

/// Returns the entries that exist in `wanted`, up to the first that reaches `most_bytes`.
/// `kept` is the cursor that the caller keeps between its reads.
pub(crate) async fn entries<T: DeserializeOwned, E: Encoding>(
    shared: &Shared<E>,
    kept: &mut Option<Cursor>,
    wanted: Range<u64>,
    most_bytes: usize,
) -> io::Result<Vec<T>> {
    loop {
        let plan = shared.tail().plan(&wanted);
        shared.tail().evict(shared.log.durable_end());
        let mut read = Collected { entries: Vec::new(), next: plan.on_disk.start, room: most_bytes };
        let outcome = read_from_disk(shared, kept, &plan, &mut read).await;
        if !plan.on_disk.is_empty() && shared.tail().removals() != plan.removals {
            continue;
        }
        outcome?;
        read.extend(shared, &plan.in_memory)?;
        return Ok(read.entries);
    }
}

async fn read_from_disk<T: DeserializeOwned, E: Encoding>(
    shared: &Shared<E>,
    kept: &mut Option<Cursor>,
    plan: &Plan,
    read: &mut Collected<T>,
) -> io::Result<()> {
    let last = kept.take().filter(|cursor| cursor.removals == plan.removals);
    let wanted = plan.on_disk.clone();
    if wanted.is_empty() {
        return Ok(());
    }
    let mut cursor = match last {
        Some(cursor) if cursor.follower.offset() == wanted.start => Cursor::at(cursor.follower, plan),
        Some(mut cursor) if cursor.start == wanted.end => match cursor.take_earlier(&wanted) {
            Some(records) => {
                *kept = Some(cursor);
                return read.extend(shared, &records);
            }
            None => Cursor::with_earlier(shared, plan, cursor.fetched).await,
        },
        _ => Cursor::at(shared.log.follow(wanted.start), plan),
    };
    while read.next < wanted.end && read.room > 0 {
        let record = cursor.fetch(shared, plan).await.map_err(|error| shared.failed(error))?;
        read.push(shared, &record)?;
    }
    *kept = Some(cursor);
    Ok(())
}

/// What the last read from the disk has left for a read directly after it, or directly before it.
///
/// At its start, openraft reads all unapplied entries backwards, 64 at a time. A new follower prefetches
/// a mebibyte, so one follower must serve many of those reads.
pub(crate) struct Cursor {
    /// It has already prefetched its next records.
    follower: Follower,
    /// The first index of the last read.
    start: u64,
    /// The records directly before `start`.
    earlier: Vec<Record>,
    fetched: Fetched,
    /// The cursor holds while the tail's `removals` has this value.
    removals: u64,
}

/// The records that a cursor has fetched for its last read, and the memory that they need.
#[derive(Clone, Copy, Default)]
struct Fetched {
    records: u64,
    bytes: u64,
}

impl Fetched {
    /// How many earlier records to fetch for reads of `step` entries. The number grows with each fetch,
    /// so a short scan wastes little.
    fn next_window(self, step: u64) -> u64 {
        let fitting = self.records.saturating_mul(WINDOW_BYTES) / self.bytes.max(1);
        let window = fitting.min(self.records.saturating_mul(4));
        window - window % step
    }
}

impl Cursor {
    /// `follower` must be at the plan's first entry, or be moved there.
    fn at(follower: Follower, plan: &Plan) -> Cursor {
        let fetched = Fetched::default();
        Cursor { follower, start: plan.on_disk.start, earlier: Vec::new(), fetched, removals: plan.removals }
    }

    /// Returns a cursor at the plan's first entry, which has the records before that entry.
    async fn with_earlier<E: Encoding>(shared: &Shared<E>, plan: &Plan, last: Fetched) -> Cursor {
        let Range { start, end } = plan.on_disk;
        let first = start.saturating_sub(last.next_window(end - start)).max(plan.first_index);
        let mut cursor = Cursor::at(shared.log.follow(first), plan);
        for _ in first..start {
            match cursor.fetch(shared, plan).await {
                Ok(record) if cursor.fetched.bytes <= 2 * WINDOW_BYTES => cursor.earlier.push(record),
                // Nobody has asked for these records, so their damage or their size must not matter.
                _ => return Cursor::at(shared.log.follow(start), plan),
            }
        }
        cursor
    }

    /// Returns the records of `wanted`, which ends at `start`, if the cursor has them all.
    fn take_earlier(&mut self, wanted: &Range<u64>) -> Option<Vec<Record>> {
        let count = usize::try_from(wanted.end - wanted.start).ok()?;
        let kept = self.earlier.len().checked_sub(count)?;
        self.start = wanted.start;
        Some(self.earlier.split_off(kept))
    }

    async fn fetch<E: Encoding>(&mut self, shared: &Shared<E>, plan: &Plan) -> Result<Record, Error> {
        let record = next_record(shared, &mut self.follower, plan).await?;
        self.fetched.records += 1;
        self.fetched.bytes += (record.len() + size_of::<Record>()) as u64;
        Ok(record)
    }
}

async fn next_record<E: Encoding>(
    shared: &Shared<E>,
    follower: &mut Follower,
    plan: &Plan,
) -> Result<Record, Error> {
    let mut next = pin!(follower.next());
    let next = poll_fn(|context| match next.as_mut().poll(context) {
        // After a truncation, the follower could wait for an entry that never comes.
        Poll::Pending if shared.tail().removals() != plan.removals => Poll::Ready(None),
        polled => polled,
    });
    next.await.unwrap_or(Err(Error::Closed))
}
