//! Reads committed records from this node: one, or many.
//!
//! Invariant: a read never skips a record. If the log restarts meanwhile, for example to mend its
//! files, the read goes on afterwards.

use std::io;
use std::time::Duration;

use tokio::time::Instant;

use crate::api::log::ReplicatedLog;
use crate::api::record::{Record, each_record, record};
use crate::format::entry::Entry;
use crate::replica::machine::Progress;
use crate::replica::store::Store;
use crate::support::error::{Error, Result};
use crate::support::io::damaged;

impl ReplicatedLog {
    /// Reads the committed record at `offset` from this node's disk. If the record is damaged
    /// there, fetches it from another node.
    ///
    /// # Errors
    /// Returns [`Error::OutOfRange`] if there is no record at `offset`, and [`Error::Lost`] if a
    /// repair has given it up. Returns [`Error::Io`] if the record cannot be read. For other errors,
    /// see [`ReplicatedLog::offsets`].
    pub async fn read(&self, offset: u64) -> Result<Record> {
        self.read_with(Some(offset), move |store, now| {
            let entry = store.entry_with(offset, now.end)?;
            refuse_lost(store, &entry, offset, now.end)?;
            let record = record(&entry, offset).map_err(damaged)?;
            record.ok_or_else(|| missing(offset))
        })
        .await
    }

    /// Like [`ReplicatedLog::read`], but linearizable. The read waits until this node has all
    /// records that the cluster acknowledged before this call.
    ///
    /// # Errors
    /// Returns [`Error::TimedOut`] if no leader answers. For other errors, see
    /// [`ReplicatedLog::read`].
    pub async fn read_latest(&self, offset: u64) -> Result<Record> {
        self.up_to_date().await?;
        self.read(offset).await
    }

    /// Reads the record at `offset`, and as many of the next ones as fit into about `bytes`. Each
    /// record counts with its attributes, and with 32 bytes more.
    ///
    /// # Errors
    /// See [`ReplicatedLog::read`].
    pub async fn read_many(&self, offset: u64, bytes: usize) -> Result<Vec<Record>> {
        self.read_with(Some(offset), move |store, now| many(store, offset, now.end, bytes)).await
    }

    /// Runs `work`. Fails if it needs the record at an offset that the log does not have.
    pub(super) async fn read_with<T, W>(&self, needed: Option<u64>, work: W) -> Result<T>
    where
        T: Send + 'static,
        W: Fn(&Store, Progress) -> io::Result<T> + Copy + Send + 'static,
    {
        let out_of_range = |offset, now: Progress| Error::OutOfRange {
            offset,
            first: now.first_offset,
            next: now.next_offset,
        };
        let deadline = self.deadline();
        loop {
            let (group, now) = self.caught_up().await?;
            if let Some(offset) = needed.filter(|offset| !now.offsets().contains(offset)) {
                return Err(out_of_range(offset, now));
            }
            // Entries in memory need no thread that may block.
            if needed.is_some_and(|offset| group.store.recent_with(offset).is_some())
                && let Ok(read) = work(&group.store, now)
            {
                return Ok(read);
            }
            let front = group.store.indexes().start;
            let error = match group.read(deadline, move |store| work(store, now)).await {
                Ok(read) => return Ok(read),
                Err(error) => error,
            };
            let later = *group.applied.progress().borrow();
            if let Some(offset) = needed.filter(|offset| *offset < later.first_offset) {
                return Err(out_of_range(offset, later));
            }
            // A truncation may have removed an entry that a search has tried.
            let has_moved = later.first_offset != now.first_offset || group.store.indexes().start != front;
            if !(has_moved || group.store.holes.is_stopped()) || Instant::now() >= deadline {
                return Err(failed("reading a record", error));
            }
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    }
}

pub(super) fn missing(offset: u64) -> io::Error {
    damaged(format!("the record at offset {offset} is missing"))
}

/// The error of a read, which may come from [`refuse_lost`].
pub(super) fn failed(action: &'static str, error: io::Error) -> Error {
    error.downcast().unwrap_or_else(Error::io(action))
}

/// Fails if `entry` is the placeholder for the record at `offset`. Looks at the entries below `end`.
pub(super) fn refuse_lost(store: &Store, entry: &Entry, offset: u64, end: u64) -> io::Result<()> {
    if !entry.is_lost() || !entry.offsets().contains(&offset) {
        return Ok(());
    }
    let next = (entry.log_id.index() + 1..end).map_while(|index| store.peek(index).ok());
    let last = next.take_while(|next| next.is_lost() && next.records() > 0).last();
    Err(io::Error::other(Error::Lost { offsets: offset..last.as_ref().unwrap_or(entry).offsets().end }))
}

/// Reads records from the entries below the index `end`.
fn many(store: &Store, offset: u64, end: u64, bytes: usize) -> io::Result<Vec<Record>> {
    let (mut entry, mut records, mut taken) = (store.entry_with(offset, end)?, Vec::new(), 0);
    refuse_lost(store, &entry, offset, end)?;
    loop {
        let next = offset + records.len() as u64;
        let is_wanted = |record: Record| {
            taken += record.size();
            let fits = taken <= bytes || records.is_empty();
            records.extend(fits.then_some(record));
            fits
        };
        if entry.first_offset > next {
            return Err(missing(next));
        }
        each_record(&entry, next, is_wanted).map_err(damaged)?;
        let index = entry.log_id.index() + 1;
        // If the next entry is damaged or lost, the next read begins there.
        match (taken < bytes && index < end).then(|| store.entry(index)) {
            Some(Ok(following)) if !following.is_lost() || following.records() == 0 => entry = following,
            _ if records.is_empty() => return Err(missing(offset)),
            _ => break,
        }
    }
    store.note_landmark(&entry);
    Ok(records)
}
