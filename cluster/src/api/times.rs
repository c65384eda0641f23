//! Finds a committed record by its timestamp. `replica::times` chooses the entries to read.
//!
//! Invariant: a deleted record is never found, but counts for the summary of its entry.

use std::io;
use std::ops::ControlFlow;

use crate::api::log::ReplicatedLog;
use crate::api::record::{Part, Record, each_part, each_record};
use crate::format::entry::Entry;
use crate::replica::machine::Progress;
use crate::replica::store::Store;
use crate::support::error::Result;
use crate::support::io::damaged;

impl ReplicatedLog {
    /// Finds the first record whose [timestamp](Record::timestamp) is `timestamp` or later.
    ///
    /// If a record with such a timestamp was deleted, the first search after a start of the node
    /// reads all records before the one that it finds. Later searches read a few MiB.
    ///
    /// # Errors
    /// See [`ReplicatedLog::read_latest`].
    pub async fn find_by_time(&self, timestamp: i64) -> Result<Option<Record>> {
        let latest = self.up_to_date().await?.0.applied.state().latest;
        if latest < Some(timestamp) {
            return Ok(None);
        }
        self.read_with(None, move |store, now| by_time(store, now, timestamp)).await
    }

    /// Finds the record with the highest [timestamp](Record::timestamp), or the first of several.
    ///
    /// # Errors
    /// See [`ReplicatedLog::read_latest`].
    pub async fn find_newest(&self) -> Result<Option<Record>> {
        let Some(latest) = self.up_to_date().await?.0.applied.state().latest else { return Ok(None) };
        self.read_with(None, move |store, now| match by_time(store, now, latest)? {
            None => highest_kept(store, now)?.map_or(Ok(None), |time| by_time(store, now, time)),
            found => Ok(found),
        })
        .await
    }
}

fn by_time(store: &Store, now: Progress, time: i64) -> io::Result<Option<Record>> {
    if now.offsets().is_empty() {
        return Ok(None);
    }
    store.search_time(store.find(now.first_offset, now.end)?..now.end, time, |entry| {
        let (highest, mut found) = (highest(entry)?, None);
        if highest >= Some(time) {
            let look = |record: Record| {
                found = Some(record).filter(|record| record.timestamp() >= Some(time));
                found.is_none()
            };
            each_record(entry, now.first_offset, look).map_err(damaged)?;
        }
        Ok(found.map_or(ControlFlow::Continue(highest), ControlFlow::Break))
    })
}

/// The highest timestamp of the records that are not deleted.
fn highest_kept(store: &Store, now: Progress) -> io::Result<Option<i64>> {
    if now.offsets().is_empty() {
        return Ok(None);
    }
    let (first, mut in_first) = (store.entry_with(now.first_offset, now.end)?, None);
    let look = |record: Record| {
        in_first = in_first.max(record.timestamp());
        true
    };
    each_record(&first, now.first_offset, look).map_err(damaged)?;
    Ok(in_first.max(store.highest_time(first.log_id.index() + 1..now.end, highest)?))
}

/// The highest timestamp in an entry. This inflates no producer's batch.
fn highest(entry: &Entry) -> io::Result<Option<i64>> {
    let mut highest = None;
    let look = |part| {
        highest = highest.max(match part {
            Part::Record(record) => record.timestamp(),
            Part::Batch(batch) => batch.highest,
        });
        true
    };
    each_part(entry, 0, look).map_err(damaged)?;
    Ok(highest)
}
