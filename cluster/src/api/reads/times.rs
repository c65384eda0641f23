//! Finds a committed record by its timestamp. `replica::storage::times` chooses the entries to read.
//!
//! Invariant: a deleted record is never found, but counts for the summary of its entry.

use std::io;
use std::ops::ControlFlow;

use crate::api::log::ReplicatedLog;
use crate::api::reads::record::{Part, Record, each_kept, each_kept_part, each_part, each_record};
use crate::format::compacted::runs::Run;
use crate::format::entry::Entry;
use crate::format::messages::inquiry::Query;
use crate::format::parts::kept::Piece;
use crate::replica::compaction::view::{View, entry_of};
use crate::replica::storage::store::Store;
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
        self.anywhere(Query::ByTime(timestamp), || self.find_by_time_here(timestamp)).await
    }

    pub(crate) async fn find_by_time_here(&self, timestamp: i64) -> Result<Option<Record>> {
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
        self.anywhere(Query::Newest, || self.find_newest_here()).await
    }

    pub(crate) async fn find_newest_here(&self) -> Result<Option<Record>> {
        let Some(latest) = self.up_to_date().await?.0.applied.state().latest else { return Ok(None) };
        self.read_with(None, move |store, now| match by_time(store, now, latest)? {
            None => highest_kept(store, now)?.map_or(Ok(None), |time| by_time(store, now, time)),
            found => Ok(found),
        })
        .await
    }
}

/// The runs of a piece that have records from the offset `first` on.
fn runs(store: &Store, piece: &Piece, first: u64) -> io::Result<impl Iterator<Item = Run>> {
    let runs = entry_of(store, piece)?.as_ref().map(Run::all_of).transpose().map_err(damaged)?;
    Ok(runs.into_iter().flatten().filter(move |run| run.offsets.end > first))
}

fn survivor_by_time(store: &Store, now: &View, time: i64) -> io::Result<Option<Record>> {
    for piece in now.pieces(now.first_offset).iter().filter(|piece| piece.highest >= Some(time)) {
        for run in runs(store, piece, now.first_offset)? {
            let (is_early, mut found) = (|part| highest_of(part) < Some(time), None);
            if each_kept_part(run.clone(), 0, is_early).map_err(damaged)? {
                continue;
            }
            let look = |record: Record| {
                found = Some(record).filter(|record| record.timestamp() >= Some(time));
                found.is_none()
            };
            if !each_kept(run, now.first_offset, look).map_err(damaged)? {
                return Ok(found);
            }
        }
    }
    Ok(None)
}

fn by_time(store: &Store, now: &View, time: i64) -> io::Result<Option<Record>> {
    let survivor = survivor_by_time(store, now, time)?;
    if survivor.is_some() || now.front() >= now.next_offset {
        return Ok(survivor);
    }
    store.search_time(store.find(now.front(), now.end)?..now.end, time, |entry| {
        let (highest, mut found) = (highest(entry)?, None);
        if highest >= Some(time) {
            let look = |record: Record| {
                found = Some(record).filter(|record| record.timestamp() >= Some(time));
                found.is_none()
            };
            each_record(entry, now.front(), look).map_err(damaged)?;
        }
        Ok(found.map_or(ControlFlow::Continue(highest), ControlFlow::Break))
    })
}

/// The highest timestamp of the records that are not deleted.
fn highest_kept(store: &Store, now: &View) -> io::Result<Option<i64>> {
    let (pieces, mut so_far) = (now.pieces(now.first_offset), None);
    let mut look = |record: Record| {
        so_far = so_far.max(record.timestamp());
        true
    };
    // Only the first piece and the first entry can have deleted records.
    if let Some(first) = pieces.first() {
        for run in runs(store, first, now.first_offset)? {
            each_kept(run, now.first_offset, &mut look).map_err(damaged)?;
        }
    }
    let mut later = pieces.iter().skip(1).filter_map(|piece| piece.highest).max();
    if now.front() < now.next_offset {
        let first = store.entry_with(now.front(), now.end)?;
        each_record(&first, now.front(), look).map_err(damaged)?;
        later = later.max(store.highest_time(first.log_id.index() + 1..now.end, highest)?);
    }
    Ok(so_far.max(later))
}

fn highest_of(part: Part) -> Option<i64> {
    match part {
        Part::Record(record) => record.timestamp(),
        Part::Batch(batch) => batch.highest,
    }
}

/// The highest timestamp in an entry. This inflates no producer's batch.
fn highest(entry: &Entry) -> io::Result<Option<i64>> {
    let mut highest = None;
    let look = |part| {
        highest = highest.max(highest_of(part));
        true
    };
    each_part(entry, 0, look).map_err(damaged)?;
    Ok(highest)
}
