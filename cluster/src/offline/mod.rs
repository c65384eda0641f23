//! Tools for the directory of a stopped node.
//!
//! [`dump`] shows the records of a log. Use [`positions`] and [`start_alone`] if a majority of the
//! nodes is permanently lost. [`repair`] mends a node that has no peer to heal from.
//!
//! The leader appends a new batch of operations only after the previous batch is committed and
//! applied. So if a batch is in the log, all earlier records are committed.

mod alone;
pub(crate) mod backup;
mod kept;
mod lock;
mod overlay;
mod progress;
mod repair;
pub(crate) mod share;
#[doc(hidden)]
pub mod tool;

use std::collections::VecDeque;
use std::path::Path;
use std::sync::Arc;

use openraft::EntryPayload;
use openraft::entry::RaftEntry;
use stonelog::disk::Disk;
use stonelog::{Log, Options};

use crate::api::reads::committed::Fate;
use crate::api::reads::record::{Record, each_kept, records};
use crate::files::sidecar::Sidecar;
use crate::format::compacted::runs::Run;
use crate::format::entry::Entry;
use crate::format::names;
use crate::format::parts::kept::{Piece, from_offset};
use crate::format::state::State;
use crate::replica::storage::store::read;
use crate::support::error::{Error, Result};
use crate::support::io::damaged;

pub use crate::files::logs::logs;
pub use crate::offline::alone::{Position, positions, start_alone};
pub use crate::offline::backup::{backup, backup_share, backups, force_backup, restore, restore_shares};
pub use crate::offline::tool::{RepairOptions, RepairReport, repair};

/// A record from the data directory of a node.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct DumpedRecord {
    /// The record.
    pub record: Record,
    /// Whether the node's own files prove that the record is committed. After a crash, this field
    /// is `false` for the records in the last Raft entry. Only the other nodes know whether those
    /// records are committed.
    pub committed: bool,
    #[doc(hidden)]
    pub fate: Fate,
}

fn state(disk: &Arc<dyn Disk>, directory: &Path, log: &str, kind: &str) -> std::io::Result<State> {
    let file = Sidecar::new(disk.clone(), &directory.join("state"), format!("{log}.{kind}"));
    match file.load()? {
        Some(bytes) => State::decode(bytes).map_err(damaged),
        None => Ok(State::default()),
    }
}

/// Reads the records of a log from a node's data directory. The node may be running. Skips the
/// records that compaction has removed.
///
/// # Errors
/// Returns [`Error::Io`] if the log cannot be read. If the node has not yet got all survivors of
/// compaction, the first item is an error.
pub fn dump(
    disk: Arc<dyn Disk>,
    directory: impl AsRef<Path>,
    log: &str,
) -> Result<impl Iterator<Item = Result<DumpedRecord>>> {
    let failed = Error::io("reading a log");
    let directory = directory.as_ref();
    let log = &names::newest(logs(&disk, directory)?, log).unwrap_or(log.to_string());
    let checkpoint = state(&disk, directory, log, "checkpoint").map_err(&failed)?;
    let (committed, mut first) = (checkpoint.end(), checkpoint.first_offset);
    // Without a snapshot, the entries still show where the survivors are.
    let snapshot = state(&disk, directory, log, "snapshot").unwrap_or_default();
    let files = Options::new().disk(disk).open_read_only(directory.join("logs").join(log));
    let files = files.map_err(std::io::Error::from).map_err(&failed)?;
    let (mut newest, floor) = kept::newest(&files, snapshot, checkpoint);
    let mut lacking = None;
    // The outcomes of truncated transactions are forgotten.
    if !newest.transactions.producers().is_empty() {
        first = newest.first_offset;
    }
    if newest.kept.is_used() {
        first = newest.first_offset;
        if newest.kept.lacks(first, floor) {
            newest.kept.salvage(floor, 0);
            let why =
                format!("this node has not yet got the compacted records {:?}", newest.kept.lost(first));
            lacking = Some(Err(failed(std::io::Error::other(why))));
        }
    }
    let entries = files.records(..).map(|record| {
        let record = record?;
        Entry::decode(record.offset(), bytes::Bytes::from_owner(record)).map_err(damaged)
    });
    let (pieces, front) = (from_offset(&newest.kept.pieces, first).to_vec(), first.max(newest.kept.end()));
    let survivors = pieces.into_iter().flat_map(move |piece| {
        let records = survivors(&files, &piece, std::mem::replace(&mut first, piece.end));
        records.map_or_else(|error| vec![Err(failed(error))], |all| all.into_iter().map(Ok).collect())
    });
    let records = Dump { entries, committed, last: None, ready: VecDeque::new() };
    let records = records.filter(move |record| record.as_ref().map_or(true, |it| it.record.offset >= front));
    let outcomes = newest.outcomes(0..u64::MAX);
    let judge =
        move |dumped: DumpedRecord| DumpedRecord { fate: Fate::of(&dumped.record, &outcomes), ..dumped };
    Ok(lacking.into_iter().chain(survivors).chain(records).map(move |dumped| dumped.map(&judge)))
}

/// The records of a piece, from the offset `from` on.
fn survivors(files: &Log, piece: &Piece, from: u64) -> std::io::Result<Vec<DumpedRecord>> {
    let (entry, mut records) = (piece.index.map(|index| read(files, index)).transpose()?, Vec::new());
    for run in entry.as_ref().map(Run::all_of).transpose().map_err(damaged)?.into_iter().flatten() {
        let take = |record| {
            records.push(DumpedRecord { record, committed: true, fate: Fate::Valid });
            true
        };
        each_kept(run, from, take).map_err(damaged)?;
    }
    Ok(records)
}

/// Returns the records of a log in order. The iterator reads one entry ahead: the next entry can
/// prove that the current entry is committed.
struct Dump<I> {
    entries: I,
    /// According to the checkpoint, all entries below this index are committed.
    committed: u64,
    last: Option<Entry>,
    ready: VecDeque<Result<DumpedRecord>>,
}

impl<I: Iterator<Item = std::io::Result<Entry>>> Dump<I> {
    /// Moves the records from `self.last` to `self.ready`.
    fn release(&mut self, committed: bool) {
        let Some(last) = self.last.take() else { return };
        let committed = committed || last.index() < self.committed;
        match records(&last) {
            Ok(records) => {
                self.ready.extend(
                    records
                        .into_iter()
                        .map(|record| Ok(DumpedRecord { record, committed, fate: Fate::Valid })),
                );
            }
            Err(error) => self.ready.push_back(Err(Error::io("reading a log")(damaged(error)))),
        }
    }
}

impl<I: Iterator<Item = std::io::Result<Entry>>> Iterator for Dump<I> {
    type Item = Result<DumpedRecord>;

    fn next(&mut self) -> Option<Result<DumpedRecord>> {
        loop {
            if let Some(record) = self.ready.pop_front() {
                return Some(record);
            }
            match self.entries.next() {
                Some(Ok(entry)) if matches!(entry.payload, EntryPayload::Normal(_)) => {
                    self.release(true);
                    self.last = Some(entry);
                }
                Some(Ok(_)) => {}
                Some(Err(error)) => {
                    self.release(false);
                    self.ready.push_back(Err(Error::io("reading a log")(error)));
                }
                None => {
                    self.release(false);
                    return self.ready.pop_front();
                }
            }
        }
    }
}
