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

use crate::store::{LogStore, Shared};
use crate::tail::Plan;

/// A read for replication ends with the entry that reaches this size.
pub(crate) const MESSAGE_BYTES: usize = 1 << 20;

/// The entries that a read has so far.
struct Collected<E> {
    entries: Vec<E>,
    next: u64,
    room: usize,
}

impl<E: DeserializeOwned> Collected<E> {
    fn push(&mut self, shared: &Shared, bytes: &[u8]) -> io::Result<()> {
        self.entries.push(shared.decode(format_args!("entry {}", self.next), bytes)?);
        self.next += 1;
        self.room = self.room.saturating_sub(bytes.len());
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

impl<C> LogStore<C> {
    /// Returns the entries that exist in `wanted`, up to the first that reaches `most_bytes`.
    pub(crate) async fn read<E: DeserializeOwned>(
        &mut self,
        wanted: Range<u64>,
        most_bytes: usize,
    ) -> io::Result<Vec<E>> {
        loop {
            let plan = self.shared.tail().plan(&wanted);
            self.shared.tail().evict(self.shared.log.durable_end());
            let mut read = Collected { entries: Vec::new(), next: plan.on_disk.start, room: most_bytes };
            let outcome = self.read_from_disk(&plan, &mut read).await;
            if !plan.on_disk.is_empty() && self.shared.tail().removals() != plan.removals {
                continue;
            }
            outcome?;
            for entry in &plan.in_memory {
                if read.room == 0 {
                    break;
                }
                read.push(&self.shared, entry)?;
            }
            return Ok(read.entries);
        }
    }

    pub(crate) async fn last_entry<E: DeserializeOwned>(&mut self) -> io::Result<Option<E>> {
        let end = self.shared.check()?.end;
        Ok(self.read(end.saturating_sub(1)..end, usize::MAX).await?.pop())
    }

    async fn read_from_disk<E: DeserializeOwned>(
        &mut self,
        plan: &Plan,
        read: &mut Collected<E>,
    ) -> io::Result<()> {
        let cursor = self.cursor.take();
        if plan.on_disk.is_empty() {
            return Ok(());
        }
        // The last follower has already fetched the next records.
        let mut follower = match cursor {
            Some((follower, removals)) if removals == plan.removals && follower.offset() == read.next => {
                follower
            }
            _ => self.shared.log.follow(read.next),
        };
        while read.next < plan.on_disk.end && read.room > 0 {
            let record = next_record(&self.shared, &mut follower, plan).await;
            read.push(&self.shared, &record.map_err(|error| self.shared.failed(error))?)?;
        }
        self.cursor = Some((follower, plan.removals));
        Ok(())
    }
}

async fn next_record(shared: &Shared, follower: &mut Follower, plan: &Plan) -> Result<Record, Error> {
    let mut next = pin!(follower.next());
    let next = poll_fn(|context| match next.as_mut().poll(context) {
        // After a truncation, the follower could wait for an entry that never comes.
        Poll::Pending if shared.tail().removals() != plan.removals => Poll::Ready(None),
        polled => polled,
    });
    next.await.unwrap_or(Err(Error::Closed))
}
