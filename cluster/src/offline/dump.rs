//! Reads the records of a log from the files of a node. The node may be running.
//!
//! Invariant: a record counts as committed only if the node's own files prove that.

use std::collections::VecDeque;
use std::io;
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use openraft::EntryPayload;
use openraft::entry::RaftEntry;
use stonelog::disk::Disk;
use stonelog::{Log, Options};

use crate::api::reads::committed::Fate;
use crate::api::reads::record::{Record, each_kept, records};
use crate::files::logs::logs;
use crate::format::compacted::runs::Run;
use crate::format::entry::Entry;
use crate::format::names;
use crate::format::parts::kept::{Floor, Piece, from_offset};
use crate::format::state::State;
use crate::offline::kept::replay_intact;
use crate::replica::storage::machine::{Files, load};
use crate::replica::storage::store::read;
use crate::support::error::{Error, Result};
use crate::support::io::damaged;

/// A record from the data directory of a node.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct DumpedRecord {
    /// The record.
    pub record: Record,
    /// Whether the node's own files prove that the record is committed. After a crash, this field
    /// is `false` for the records in the last Raft entry. Only the other nodes know whether those
    /// records are committed. It is also `false` for a record that an open Kafka transaction holds back.
    pub committed: bool,
    #[doc(hidden)]
    pub fate: Fate,
}

fn failed(error: io::Error) -> Error {
    Error::io("reading a log")(error)
}

/// Reads the records of a log from a node's data directory. The node may be running. Skips the
/// records that compaction has removed, and those that are [hidden](Error::Hidden).
///
/// # Errors
/// Returns [`Error::Io`] if the log cannot be read. If the node has not yet got all survivors of
/// compaction, the first item is an error.
pub fn dump(
    disk: Arc<dyn Disk>,
    directory: impl AsRef<Path>,
    log: &str,
) -> Result<impl Iterator<Item = Result<DumpedRecord>>> {
    let shown = |dumped: DumpedRecord| match dumped.fate {
        Fate::Valid => Some(dumped),
        Fate::Unstable => Some(DumpedRecord { committed: false, ..dumped }),
        Fate::Aborted | Fate::Marker(_) => None,
    };
    Ok(dump_with_fates(disk, directory, log)?.filter_map(move |item| item.map(shown).transpose()))
}

/// Like [`dump`], but hides nothing. It is for the command, which prints the fate of each record.
///
/// # Errors
/// See there.
pub fn dump_with_fates(
    disk: Arc<dyn Disk>,
    directory: impl AsRef<Path>,
    log: &str,
) -> Result<impl Iterator<Item = Result<DumpedRecord>>> {
    let directory = directory.as_ref();
    let key = names::newest(logs(&disk, directory)?, log).unwrap_or(log.to_string());
    let files = Files::new(&disk, &directory.join("state"), &key);
    let checkpoint = load(&files.checkpoint).map_err(failed)?;
    // Without a snapshot, the entries still show where the survivors are.
    let snapshot = load(&files.snapshot).unwrap_or_default();
    let opened = Options::new().disk(disk).open_read_only(directory.join("logs").join(&key));
    let log = opened.map_err(|error| failed(error.into()))?;

    let committed_end = checkpoint.end();
    let mut first_offset = checkpoint.first_offset;
    let (mut state, floor) = replay_intact(&log, snapshot, checkpoint);
    // The state forgets the outcomes and the survivors of truncated records, so those cannot be shown.
    if !state.transactions.producers().is_empty() || state.kept.is_used() {
        first_offset = state.first_offset;
    }
    let refusal = give_up_lacking(&mut state, floor).err();

    let entries = log.records(..).map(|record| {
        let record = record?;
        Entry::decode(record.offset(), Bytes::from_owner(record)).map_err(damaged)
    });
    let uncompacted_from = first_offset.max(state.kept.end());
    let uncompacted = Uncompacted { entries, committed_end, last: None, ready: VecDeque::new() }
        .filter(move |item| item.as_ref().map_or(true, |dumped| dumped.record.offset >= uncompacted_from));
    let survivors = survivors(log, from_offset(&state.kept.pieces, first_offset).to_vec(), first_offset);

    let outcomes = state.outcomes(0..u64::MAX);
    let with_fate =
        move |dumped: DumpedRecord| DumpedRecord { fate: Fate::of(&dumped.record, &outcomes), ..dumped };
    let all = refusal.map(Err).into_iter().chain(survivors).chain(uncompacted);
    Ok(all.map(move |item| item.map(&with_fate)))
}

/// Drops the pieces of compaction that the node has not got from `state`. The error names them.
fn give_up_lacking(state: &mut State, floor: Floor) -> Result<()> {
    if !state.kept.is_used() || !state.kept.lacks(state.first_offset, floor) {
        return Ok(());
    }
    state.kept.salvage(floor, 0);
    let lacking = state.kept.lost(state.first_offset);
    Err(failed(io::Error::other(format!("this node has not yet got the compacted records {lacking:?}"))))
}

/// The records in `pieces`, from the offset `from` on.
fn survivors(log: Log, pieces: Vec<Piece>, mut from: u64) -> impl Iterator<Item = Result<DumpedRecord>> {
    pieces.into_iter().flat_map(move |piece| {
        let records = records_of_piece(&log, &piece, from);
        // After a repair, the entry of the next piece can begin before the end of this one.
        from = piece.end;
        match records {
            Ok(records) => records.into_iter().map(Ok).collect(),
            Err(error) => vec![Err(failed(error))],
        }
    })
}

fn records_of_piece(log: &Log, piece: &Piece, from: u64) -> io::Result<Vec<DumpedRecord>> {
    let Some(index) = piece.index else { return Ok(Vec::new()) };
    let entry = read(log, index)?;
    let mut records = Vec::new();
    for run in Run::all_of(&entry).map_err(damaged)? {
        let take = |record| {
            records.push(DumpedRecord { record, committed: true, fate: Fate::Valid });
            true
        };
        each_kept(run, from, take).map_err(damaged)?;
    }
    Ok(records)
}

/// Returns the records of ordinary entries in order. The iterator reads one entry ahead: the next entry
/// can prove that the current entry is committed.
struct Uncompacted<I> {
    entries: I,
    /// According to the checkpoint, all entries below this index are committed.
    committed_end: u64,
    last: Option<Entry>,
    ready: VecDeque<Result<DumpedRecord>>,
}

impl<I> Uncompacted<I> {
    /// Moves the records from `self.last` to `self.ready`.
    fn release(&mut self, has_successor: bool) {
        let Some(last) = self.last.take() else { return };
        let committed = has_successor || last.index() < self.committed_end;
        match records(&last) {
            Ok(records) => {
                for record in records {
                    self.ready.push_back(Ok(DumpedRecord { record, committed, fate: Fate::Valid }));
                }
            }
            Err(error) => self.ready.push_back(Err(failed(damaged(error)))),
        }
    }
}

impl<I: Iterator<Item = io::Result<Entry>>> Iterator for Uncompacted<I> {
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
                // Raft appends its own entries without waiting, so they prove nothing.
                Some(Ok(_)) => {}
                Some(Err(error)) => {
                    self.release(false);
                    self.ready.push_back(Err(failed(error)));
                }
                None => {
                    self.release(false);
                    return self.ready.pop_front();
                }
            }
        }
    }
}
