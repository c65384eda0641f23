//! Reads committed records from this node, also those that a transaction hides.
//!
//! Invariant: a read skips only what compaction has removed. If the log restarts meanwhile, for example
//! to mend its files, the read goes on afterwards.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;

use crate::api::log::ReplicatedLog;
use crate::api::reads::record::{Record, each_kept, each_record, record};
use crate::format::entry::Entry;
use crate::format::messages::inquiry::Query;
use crate::replica::compaction::view::View;
use crate::replica::group::Group;
use crate::replica::storage::machine::Progress;
use crate::replica::storage::store::Store;
use crate::support::error::{Error, Result};
use crate::support::io::damaged;

impl ReplicatedLog {
    pub(crate) async fn read_here(&self, offset: u64) -> Result<Record> {
        self.read_with(Some(offset), move |store, now| {
            if offset < now.compacted {
                return survivor(store, now, offset);
            }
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
        self.latest().await?;
        self.read(offset).await
    }

    /// Like [`ReplicatedLog::read_many`], whatever transactions make of the records.
    pub(crate) async fn read_uncommitted(&self, offset: u64, bytes: usize) -> Result<Vec<Record>> {
        self.anywhere(Query::Records { offset, bytes: bytes as u64 }, || self.read_many_here(offset, bytes))
            .await
    }

    pub(crate) async fn read_many_here(&self, offset: u64, bytes: usize) -> Result<Vec<Record>> {
        self.read_with(Some(offset), move |store, now| many(store, now, offset, bytes)).await
    }

    /// Like [`ReplicatedLog::caught_up`], but also waits until this node has all survivors of compaction.
    pub(crate) async fn readable(&self) -> Result<(Arc<Group>, View)> {
        loop {
            let (group, now) = self.caught_up().await?;
            let view = group.applied.view(now);
            if !view.is_partial {
                return Ok((group, view));
            }
            self.host().logs.reach(self.key(), self.deadline(), |now| !now.is_partial).await?;
        }
    }

    /// Runs `work`. Fails if it needs the record at an offset that the log does not have.
    pub(crate) async fn read_with<T, W>(&self, needed: Option<u64>, work: W) -> Result<T>
    where
        T: Send + 'static,
        W: Fn(&Store, &View) -> io::Result<T> + Copy + Send + 'static,
    {
        let out_of_range = |offset, now: Progress| Error::OutOfRange {
            offset,
            first: now.first_offset,
            next: now.next_offset,
        };
        let deadline = self.deadline();
        loop {
            let (group, view) = self.readable().await?;
            let now = *view;
            if let Some(offset) = needed.filter(|offset| !now.offsets().contains(offset)) {
                return Err(out_of_range(offset, now));
            }
            // Entries in memory need no thread that may block.
            if needed
                .is_some_and(|offset| offset >= now.compacted && group.store.recent_with(offset).is_some())
                && let Ok(read) = work(&group.store, &view)
            {
                return Ok(read);
            }
            let front = group.store.indexes().start;
            let read = group.read(deadline, move |store| work(store, &view)).await;
            let later = *group.applied.progress().borrow();
            let has_passed = later.pass != now.pass;
            let error = match read {
                // A search does not notice that the purge after a pass has taken its first entries.
                Ok(_) if needed.is_none() && has_passed && group.store.offsets().start > now.front() => {
                    continue;
                }
                Ok(read) => return Ok(read),
                Err(error) => error,
            };
            if let Some(offset) = needed.filter(|offset| *offset < later.first_offset) {
                return Err(out_of_range(offset, later));
            }
            // A truncation may have removed an entry that a search has tried.
            let has_moved =
                has_passed || later.first_offset != now.first_offset || group.store.indexes().start != front;
            if !(has_moved || group.store.holes.is_stopped()) || Instant::now() >= deadline {
                return Err(failed("reading a record", error));
            }
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    }
}

pub(crate) fn missing(offset: u64) -> io::Error {
    damaged(format!("the record at offset {offset} is missing"))
}

/// The error of a read, which may come from [`refuse_lost`].
pub(crate) fn failed(action: &'static str, error: io::Error) -> Error {
    error.downcast().unwrap_or_else(Error::io(action))
}

/// Fails if `entry` is the placeholder for the record at `offset`. Looks at the entries below `end`.
pub(crate) fn refuse_lost(store: &Store, entry: &Entry, offset: u64, end: u64) -> io::Result<()> {
    if !entry.is_lost() || !entry.offsets().contains(&offset) {
        return Ok(());
    }
    let next = (entry.log_id.index() + 1..end).map_while(|index| store.peek(index).ok());
    let last = next.take_while(|next| next.is_lost() && next.records() > 0).last();
    Err(io::Error::other(Error::Lost { offsets: offset..last.as_ref().unwrap_or(entry).offsets().end }))
}

fn survivor(store: &Store, now: &View, offset: u64) -> io::Result<Record> {
    let mut first = None;
    let take = |run| each_kept(run, offset, |record| first.replace(record).is_some()).map_err(damaged);
    now.read(store, offset, 0, take)?;
    match first {
        Some(record) if record.offset == offset => Ok(record),
        next => Err(io::Error::other(Error::Compacted {
            offsets: offset..next.map_or(now.compacted, |it| it.offset),
        })),
    }
}

/// Reads survivors of compaction, as [`ReplicatedLog::read_many`] does. If there are none from `offset`
/// on, returns the offset at which the ordinary entries go on.
pub(crate) fn survivors(
    store: &Store,
    now: &View,
    offset: u64,
    bytes: usize,
) -> io::Result<Result<Vec<Record>, u64>> {
    let (mut records, mut taken) = (Vec::new(), 0);
    let mut is_wanted = |record: Record| {
        taken += record.size();
        let fits = taken <= bytes || records.is_empty();
        records.extend(fits.then_some(record));
        fits
    };
    let next =
        now.read(store, offset, bytes, |run| each_kept(run, offset, &mut is_wanted).map_err(damaged))?;
    Ok(next.map_or(Ok(records), Err))
}

fn many(store: &Store, now: &View, offset: u64, bytes: usize) -> io::Result<Vec<Record>> {
    let (offset, end) = match survivors(store, now, offset, bytes)? {
        Ok(records) => return Ok(records),
        Err(offset) => (offset, now.end),
    };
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
            // Many more of these may follow. A search gets past them sooner.
            Some(Ok(following)) if following.is_keep() && !records.is_empty() => break,
            Some(Ok(following)) if !following.is_lost() || following.records() == 0 => entry = following,
            _ if records.is_empty() => return Err(missing(offset)),
            _ => break,
        }
    }
    store.note_landmark(&entry);
    Ok(records)
}
