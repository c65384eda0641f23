//! Tools for the directory of a stopped node.
//!
//! [`dump`] shows the records of a log. Use [`positions`] and [`start_alone`] if a majority of the
//! nodes is permanently lost. Invariant: `start_alone` never removes an intact entry. It adds
//! entries to make this node the cluster's only member.
//!
//! The leader appends a new batch of operations only after the previous batch is committed and
//! applied. So if a batch is in the log, all earlier records are committed.

mod backup;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::path::Path;
use std::sync::Arc;

use openraft::entry::RaftEntry;
use openraft::{EmptyNode, EntryPayload, LogIdOptionExt};
use stonelog::Options;
use stonelog::disk::{Disk, LockAttempt, retry_interrupted};

use crate::api::record::{Record, records};
use crate::config::Config;
use crate::files::identity::Identity;
use crate::files::ledger::Ledger;
use crate::files::sidecar::Sidecar;
use crate::format::entry::{Batch, Entry};
use crate::format::ids::{LeaderId, LogId, Membership, Vote};
use crate::format::names;
use crate::format::operation::Operation;
use crate::format::payloads::Payloads;
use crate::format::state::{CATALOGUE, State};
use crate::heal::inspect::{Found, Need, Usable, accept_loss, inspect};
use crate::replica::store::{Store, intact};
use crate::support::error::{Error, Result};
use crate::support::io::damaged;

pub use crate::files::logs::logs;
pub use crate::offline::backup::{backup, backups, force_backup, restore};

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
}

/// The end position of a log, according to one node's data directory.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Position {
    /// The log's name.
    pub log: String,
    /// The Raft term of the log's last entry. Run `start_alone` on the surviving node with the
    /// highest term, even if another node has more entries.
    pub term: u64,
    /// The Raft index of the log's last entry. If several nodes share the highest term, run
    /// `start_alone` on the one with the highest index.
    pub entry: u64,
    /// According to the node's files, all records below this offset are committed.
    pub committed_offset: u64,
    /// The offset after the log's last record.
    pub next_offset: u64,
}

fn state(disk: &Arc<dyn Disk>, directory: &Path, log: &str) -> std::io::Result<State> {
    let file = Sidecar::new(disk.clone(), &directory.join("state"), format!("{log}.checkpoint"));
    match file.load()? {
        Some(bytes) => State::decode(bytes).map_err(damaged),
        None => Ok(State::default()),
    }
}

/// Reads the records of a log from a node's data directory. The node may be running.
///
/// # Errors
/// Returns [`Error::Io`] if the log cannot be read.
pub fn dump(
    disk: Arc<dyn Disk>,
    directory: impl AsRef<Path>,
    log: &str,
) -> Result<impl Iterator<Item = Result<DumpedRecord>>> {
    let failed = Error::io("reading a log");
    let directory = directory.as_ref();
    let log = &names::newest(logs(&disk, directory)?, log).unwrap_or(log.to_string());
    let state = state(&disk, directory, log).map_err(&failed)?;
    let committed = state.applied.map_or(0, |applied| applied.index().saturating_add(1));
    let files = Options::new().disk(disk).open_read_only(directory.join("logs").join(log));
    let files = files.map_err(std::io::Error::from).map_err(&failed)?;
    let entries = files.records(..).map(|record| {
        let record = record?;
        Entry::decode(record.offset(), bytes::Bytes::from_owner(record)).map_err(damaged)
    });
    let records = Dump { entries, committed, last: None, ready: VecDeque::new() };
    Ok(records.filter(move |record| {
        record.as_ref().map_or(true, |dumped| dumped.record.offset >= state.first_offset)
    }))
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
                self.ready.extend(records.into_iter().map(|record| Ok(DumpedRecord { record, committed })));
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

fn open(config: &Config, log: &str) -> std::io::Result<(Found, Arc<Store>)> {
    let found = inspect(config, log, false, Usable::ALL)?;
    let Some(store) = found.store.clone() else {
        let why = found.loss.unwrap_or_default();
        return Err(damaged(format!(
            "{why}. Repair log {log} with log-repair, or take it from another node"
        )));
    };
    Ok((found, store))
}

/// Finds the end of each log in the data directory of a stopped node. To find the node with the
/// newest records, compare the results of all surviving nodes.
///
/// # Errors
/// Returns [`Error::Io`] if a log cannot be opened, for example because the node is running.
pub fn positions(disk: &Arc<dyn Disk>, directory: impl AsRef<Path>) -> Result<Vec<Position>> {
    let directory = directory.as_ref();
    let config = Config::new(directory).disk(disk.clone());
    let position = |log: String| {
        let (found, store) = open(&config, &log)?;
        let (last, next_offset) = store.end();
        let mut committed_offset = found.applied.state().next_offset.min(next_offset);
        for index in (store.indexes().start..last.next_index()).rev() {
            let Some(entry) = intact(store.peek(index))? else { continue };
            if matches!(entry.payload, EntryPayload::Normal(_)) {
                committed_offset = committed_offset.max(entry.first_offset);
                break;
            }
        }
        store.close()?;
        let (term, entry) = last.map_or((0, 0), |last| (last.committed_leader_id().term, last.index()));
        Ok(Position { log, term, entry, committed_offset, next_offset })
    };
    let logs = logs(disk, directory)?;
    logs.into_iter().map(position).collect::<std::io::Result<_>>().map_err(Error::io("opening a log"))
}

/// Makes a stopped node the only member of a new cluster. The node keeps all its records. The other
/// nodes of the old cluster cannot join with their old data. Start them with empty directories.
///
/// The new cluster contains only the records that this node has received. Any records from
/// [`Position::next_offset`] onwards are lost, even if the old cluster acknowledged them. The new
/// cluster may also contain records that were never acknowledged. Those records are at or after
/// [`Position::committed_offset`].
///
/// A log that is fenced, or whose end is damaged, continues after its last intact record.
///
/// If a crash interrupts this call, repeat the call.
///
/// # Errors
/// Returns [`Error::Config`] if the node is running, or if `directory` is not a data directory.
/// Returns [`Error::Io`] if a file cannot be read or written.
pub fn start_alone(disk: &Arc<dyn Disk>, directory: impl AsRef<Path>) -> Result<Vec<Position>> {
    let directory = directory.as_ref();
    let failed = Error::io("making the node the only member");
    let lock = retry_interrupted(|| disk.lock(&directory.join("LOCK"))).map_err(&failed)?;
    let LockAttempt::Acquired(_lock) = lock else {
        return Err(Error::Config(format!(
            "a node is running in {}. Stop the node first",
            directory.display()
        )));
    };
    let file = Identity::file(disk.clone(), directory);
    let bytes = file.load().map_err(&failed)?;
    let bytes = bytes.ok_or_else(|| {
        Error::Config(format!("{} does not contain the data of a node", directory.display()))
    })?;
    let mut identity = Identity::decode(bytes).map_err(damaged).map_err(&failed)?;
    let old = identity.raft;
    // The other nodes of the old cluster might come back online. Choose a new Raft id and cluster
    // id, so that those nodes cannot connect to this node.
    identity.raft = disk.random().max(1);
    identity.cluster = Some(u128::from(disk.random()) << 64 | u128::from(disk.random()));
    identity.founding = 0;
    identity.peers = BTreeMap::new();
    let config = Config::new(directory).disk(disk.clone());
    // A log whose directory is lost begins anew.
    let mut all = take_over(&config, CATALOGUE, &identity, old).map_err(&failed)?;
    all.extend(logs(disk, directory)?.into_iter().filter(|log| log != CATALOGUE));
    for log in all {
        take_over(&config, &log, &identity, old).map_err(&failed)?;
    }
    Ledger::clear(disk, directory).map_err(&failed)?;
    file.save(&identity.encode()).map_err(&failed)?;
    positions(disk, directory)
}

/// Appends Raft entries to `log`, so that this node becomes the log's only member. For the
/// catalogue, returns the names of the logs.
fn take_over(config: &Config, log: &str, identity: &Identity, old: u64) -> std::io::Result<BTreeSet<String>> {
    let (lost, _) = open(config, log)?;
    let seen = lost.witness.seen();
    accept_loss(config, &lost, old, None)?;
    let (found, store) = open(config, log)?;
    if found.align(&store)? != Need::Nothing {
        let file = found.files.snapshot.path();
        return Err(damaged(format!(
            "{} is missing or does not fit the log. Take it from another node",
            file.display()
        )));
    }
    let (last, _) = store.end();
    // The new term must lie above everything that this node has seen.
    let terms = [last, seen.last].into_iter().flatten().map(|id| id.committed_leader_id().term);
    let term = terms.chain(store.vote()?.map(|vote| vote.leader_id().term)).max().unwrap_or_default();
    let leader = LeaderId { term: term.saturating_add(1), node_id: identity.raft };
    let mut next = last.next_index();
    let mut entry = |payload| {
        next = next.saturating_add(1);
        Entry::new(LogId::new(leader, next - 1), payload)
    };
    let mut names = BTreeSet::new();
    let members = BTreeSet::from([identity.raft]);
    let nodes = BTreeMap::from([(identity.raft, EmptyNode {})]);
    let membership = Membership::new(vec![members], nodes).map_err(std::io::Error::other)?;
    let mut entries = vec![entry(EntryPayload::Membership(membership))];
    if log == CATALOGUE {
        let catalogue = everything(&found, &store)?.catalogue;
        names.extend(catalogue.logs.keys().cloned());
        let mut batch = Batch::default();
        batch.push(&Operation::Found { size: 1 }, Payloads::default());
        for (member, known) in &catalogue.members {
            if *member == identity.member {
                let join = Operation::Join {
                    member: *member,
                    raft: identity.raft,
                    address: known.address.clone(),
                    level: known.level,
                    replaces: Some(if known.raft == old { old } else { known.raft }),
                };
                batch.push(&join, Payloads::default());
            }
        }
        for member in
            catalogue.members.iter().filter(|(id, _)| **id != identity.member).map(|(_, member)| member)
        {
            batch.push(&Operation::Leave { raft: member.raft }, Payloads::default());
        }
        entries.push(entry(EntryPayload::Normal(batch.finish())));
    }
    store.add(entries, &Vote::new_committed(leader.term, leader.node_id))?;
    store.close()?;
    Ok(names)
}

/// Returns the catalogue's state with all entries applied, including uncommitted entries.
fn everything(found: &Found, store: &Store) -> std::io::Result<State> {
    let mut state = found.applied.state().clone();
    for index in state.end()..store.indexes().end {
        state.apply(&store.entry(index)?).map_err(damaged)?;
    }
    Ok(state)
}
