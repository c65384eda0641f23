//! Makes a stopped node the only member of a new cluster, and shows where its logs end.
//!
//! Invariants: `start_alone` never removes an intact entry. It first rehearses every log on an
//! overlay. Then it marks the directory, so that no node starts on some changed logs. It gives up a
//! placed log only if the operator names it as lost.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::ops::Range;
use std::path::Path;
use std::sync::Arc;

use openraft::entry::RaftEntry;
use openraft::{EmptyNode, EntryPayload, LogIdOptionExt};
use stonelog::disk::Disk;

use crate::config::Config;
use crate::files::identity::Identity;
use crate::files::ledger::Ledger;
use crate::files::logs::logs;
use crate::files::recovered::Recovered;
use crate::files::unfinished;
use crate::format::entry::{Batch, Entry, Payload};
use crate::format::ids::{LeaderId, LogId, Membership, Vote, unused_term};
use crate::format::names;
use crate::format::operation::{LEVEL, Operation};
use crate::format::parts::placement::Spread;
use crate::format::payloads::Payloads;
use crate::format::state::{CATALOGUE, Catalogue, State};
use crate::heal::inspect::{Found, Need, Usable, accept_loss, inspect};
use crate::offline::lock::Stopped;
use crate::offline::overlay::Overlay;
use crate::offline::progress::Progress;
use crate::offline::share::{has_files, is_named, lacking, read_catalogue, refusal_to_leave, unless_damaged};
use crate::replica::storage::store::{Store, intact};
use crate::support::error::{Error, Result};
use crate::support::io::{commands, damage, damaged, is_damage};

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
    /// The offsets whose survivors of compaction this node had not got yet. Only [`start_alone`] fills
    /// this list, and gives them up.
    pub given_up: Vec<Range<u64>>,
}

fn open(config: &Config, log: &str) -> io::Result<(Found, Arc<Store>)> {
    let found = inspect(config, log, false, Usable::ALL)?;
    let Some(store) = found.store.clone() else {
        return Err(damage(found.loss.unwrap_or_default()));
    };
    Ok((found, store))
}

/// Finds the end of each log in the data directory of a stopped node. To find the node with the
/// newest records, compare the results of all surviving nodes. Leaves out a placed log of which the
/// node has no whole copy.
///
/// # Errors
/// Returns [`Error::Io`] if a log cannot be opened, for example because the node is running.
pub fn positions(disk: &Arc<dyn Disk>, directory: impl AsRef<Path>) -> Result<Vec<Position>> {
    let directory = directory.as_ref();
    let (config, absent) = (Config::new(directory).disk(disk.clone()), absent(disk, directory)?);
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
        Ok(Position { log, term, entry, committed_offset, next_offset, given_up: Vec::new() })
    };
    let known = read_catalogue(disk, directory, State::default()).map_err(Error::io("opening a log"))?;
    let counts = |log: &String| !absent.contains(log) && !names::is_deleted(&known.catalogue.deletions, log);
    let logs = logs(disk, directory)?.into_iter().filter(counts);
    logs.map(position).collect::<io::Result<_>>().map_err(Error::io("opening a log"))
}

/// The keys of the logs that [`positions`] leaves out.
pub(super) fn absent(disk: &Arc<dyn Disk>, directory: &Path) -> Result<BTreeSet<String>> {
    let find = || {
        let catalogue = read_catalogue(disk, directory, State::default())?.catalogue;
        let bytes = unless_damaged(Identity::file(disk.clone(), directory).load())?.flatten();
        let identity = bytes.map(Identity::decode).transpose().map_err(damaged)?;
        lacking(disk, directory, &catalogue, identity.map_or(0, |identity| identity.raft))
    };
    find().map_err(Error::io("opening a log"))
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
/// The call first checks all logs, and changes nothing if one of them could not start. If a crash or
/// a full disk interrupts it later, the node does not start until you repeat the call.
///
/// # Errors
/// Returns [`Error::Config`] if the node is running, or if `directory` is not a data directory.
/// Returns [`Error::Refused`] if the node has no whole copy of a placed log. Then merge the shares of
/// all surviving nodes with [`restore_shares`](crate::offline::restore_shares). Returns [`Error::Io`]
/// if a file cannot be read or written.
pub fn start_alone(disk: &Arc<dyn Disk>, directory: impl AsRef<Path>) -> Result<Vec<Position>> {
    run(disk, directory.as_ref(), &[], &Arc::default())
}

const ACTION: &str = "making the node the only member";

/// `lost` names the logs that the operator gives up.
pub(super) fn run(
    disk: &Arc<dyn Disk>,
    directory: &Path,
    lost: &[String],
    progress: &Arc<Progress>,
) -> Result<Vec<Position>> {
    load_identity(disk, directory)?;
    let stopped = Stopped::lock(disk, directory).map_err(|error| match error.kind() {
        io::ErrorKind::InvalidInput => Error::Config(error.to_string()),
        _ => Error::io(ACTION)(error),
    })?;
    run_locked(disk, directory, &stopped, lost, progress)
}

fn load_identity(disk: &Arc<dyn Disk>, directory: &Path) -> Result<Identity> {
    let bytes = Identity::file(disk.clone(), directory).load().map_err(Error::io(ACTION))?;
    let bytes = bytes.ok_or_else(|| {
        Error::Config(format!("{} does not contain the data of a node", directory.display()))
    })?;
    Identity::decode(bytes).map_err(damaged).map_err(Error::io(ACTION))
}

pub(super) fn run_locked(
    disk: &Arc<dyn Disk>,
    directory: &Path,
    _stopped: &Stopped,
    lost: &[String],
    progress: &Arc<Progress>,
) -> Result<Vec<Position>> {
    let failed = Error::io(ACTION);
    unfinished::refuse_repair(&**disk, directory).map_err(&failed)?;
    let mut identity = load_identity(disk, directory)?;
    let (old, flags) = (identity.raft, if identity.peers.is_empty() { "" } else { " --start-alone" });
    // The other nodes of the old cluster might come back online. Choose a new Raft id and cluster
    // id, so that those nodes cannot connect to this node.
    identity.raft = disk.random().max(1);
    identity.cluster = Some(u128::from(disk.random()) << 64 | u128::from(disk.random()));
    identity.founding = 0;
    identity.peers = BTreeMap::new();
    let rehearse = |log: &str| {
        let overlay = Overlay::new(disk, directory, progress);
        let taken = take_over(&Config::new(directory).disk(overlay.clone()), log, &identity, old);
        overlay.check_reads().and(taken).map_err(|error| {
            let repair = commands("repair", directory, flags);
            let advice = if is_damage(&error) { format!(". Run {repair}") } else { String::new() };
            failed(io::Error::new(error.kind(), format!("log {log}: {error}. Nothing was changed{advice}")))
        })
    };
    let catalogue = rehearse(CATALOGUE)?.catalogue;
    if let Some(why) = refusal_to_leave(&lacking(disk, directory, &catalogue, old).map_err(&failed)?, lost) {
        return Err(Error::Refused(format!("{why}. Nothing was changed")));
    }
    // A log whose directory is lost begins anew.
    let all: BTreeSet<String> = catalogue.logs.keys().cloned().chain([CATALOGUE.to_string()]).collect();
    let (mut cut, mut given_up) = (Vec::new(), BTreeMap::new());
    for (done, log) in all.iter().enumerate() {
        progress.begin("checking", log, done, all.len());
        let taken = rehearse(log)?;
        let is_cut = taken.was_cut || !taken.lost.is_empty() || is_named(lost, log);
        cut.extend(is_cut.then(|| (names::split(log).0.to_string(), Vec::new())));
        given_up.insert(log.clone(), taken.lost);
    }
    let (config, marker) =
        (Config::new(directory).disk(disk.clone()), unfinished::start_alone(disk, directory));
    marker.save(&[]).map_err(&failed)?;
    let change = || {
        Recovered::add_behind(disk, directory, cut)?;
        for (done, log) in all.iter().enumerate() {
            progress.begin("changing", log, done, all.len());
            take_over(&config, log, &identity, old)?;
        }
        Ledger::trust(disk, directory, all.into_iter().collect())?;
        Identity::file(disk.clone(), directory).save(&identity.encode())?;
        marker.remove()
    };
    change().map_err(|error| {
        failed(io::Error::new(
            error.kind(),
            format!("{error}. The node does not start until you repeat the command"),
        ))
    })?;
    let complete = |it: Position| Position { given_up: given_up.remove(&it.log).unwrap_or_default(), ..it };
    Ok(positions(disk, directory)?.into_iter().map(complete).collect())
}

/// What [`take_over`] has found in a log.
struct Taken {
    /// Empty, unless the log is the catalogue.
    catalogue: Catalogue,
    /// Whether the log had lost its end.
    was_cut: bool,
    /// See [`Position::given_up`].
    lost: Vec<Range<u64>>,
}

/// Appends Raft entries to `log`, so that this node becomes the log's only member.
fn take_over(config: &Config, log: &str, identity: &Identity, old: u64) -> io::Result<Taken> {
    let (lost, _) = open(config, log)?;
    let seen = lost.witness.seen();
    accept_loss(config, &lost, old, None)?;
    let (store, mut state) = open_at_end(config, log)?;
    let is_amended = log == CATALOGUE && list_unknown(config, &mut state.catalogue, identity.raft)?;
    let catalogue = state.catalogue.clone();
    let (last, _) = store.end();
    // The new term must lie above everything that this node has seen.
    let terms = [last, seen.last].into_iter().flatten().map(|id| id.committed_leader_id().term);
    let term = terms.chain(store.vote()?.map(|vote| vote.leader_id().term)).max().unwrap_or_default();
    let leader = LeaderId { term: unused_term(log, term, config.disk.now_millis()), node_id: identity.raft };
    let mut next = last.next_index();
    let mut entry = |payload| {
        next = next.saturating_add(1);
        Entry::new(LogId::new(leader, next - 1), payload)
    };
    let members = BTreeSet::from([identity.raft]);
    let nodes = BTreeMap::from([(identity.raft, EmptyNode {})]);
    let membership = Membership::new(vec![members], nodes).map_err(io::Error::other)?;
    let mut entries = vec![entry(EntryPayload::Membership(membership))];
    if log == CATALOGUE {
        entries.extend(is_amended.then(|| entry(restate(&state))));
        entries.push(entry(refound(&catalogue, identity)));
    }
    let mut given_up = Vec::new();
    if let Some(floor) = state.kept.floor {
        state.kept.salvage(floor, config.disk.now_millis());
        given_up = state.kept.lost(state.first_offset);
        entries.push(entry(restate(&state)));
    }
    store.add(entries, &Vote::new_committed(leader.term, leader.node_id))?;
    store.close()?;
    Ok(Taken { catalogue, was_cut: lost.loss.is_some(), lost: given_up })
}

/// Adds the logs that have files to a catalogue that has lost their creation. Returns whether there are any.
fn list_unknown(config: &Config, catalogue: &mut Catalogue, raft: u64) -> io::Result<bool> {
    let mut is_changed = false;
    for key in logs(&config.disk, &config.directory).map_err(io::Error::other)? {
        let is_known = catalogue.logs.contains_key(&key) || names::is_deleted(&catalogue.deletions, &key);
        if key == CATALOGUE || is_known || !has_files(&config.disk, &config.directory, &key)? {
            continue;
        }
        // The key shows how often its name was deleted.
        if let (name, deletions @ 1..) = names::split(&key) {
            catalogue.perform(Operation::Delete { log: catalogue.key(name) });
            Arc::make_mut(&mut catalogue.deletions).insert(name.to_string(), deletions);
        }
        Arc::make_mut(&mut catalogue.logs).insert(key, BTreeSet::from([raft]));
        is_changed = true;
    }
    Ok(is_changed)
}

/// The content of the entry that makes this node the catalogue's only member, with all logs.
fn refound(catalogue: &Catalogue, identity: &Identity) -> Payload {
    let (mut batch, known) = (Batch::default(), catalogue.members.get(&identity.member));
    let mut push = |operation| batch.push(&operation, Payloads::default());
    push(Operation::Found { size: 1 });
    // A node that was removed announces its address when it starts.
    push(Operation::Join {
        member: identity.member,
        raft: identity.raft,
        address: known.map(|known| known.address.clone()).unwrap_or_default(),
        level: known.map_or(LEVEL, |known| known.level),
        replaces: known.map(|known| known.raft),
    });
    for (_, other) in catalogue.members.iter().filter(|(id, _)| **id != identity.member) {
        push(Operation::Leave { raft: other.raft });
    }
    if !catalogue.placements.is_empty() {
        push(Operation::Spread(Box::new(Spread::Gather { raft: identity.raft })));
    }
    EntryPayload::Normal(batch.finish())
}

/// Appends an entry that gives each named value the result of `change`, if there is one. The log must
/// never meet its old cluster again.
pub(super) fn change_values(
    config: &Config,
    log: &str,
    change: impl Fn(&str, &[u8]) -> Option<Vec<u8>>,
) -> io::Result<()> {
    let (store, state) = open_at_end(config, log)?;
    let changed = |(name, value): (&String, &Vec<u8>)| Some((name.clone(), Some(change(name, value)?)));
    let changes: Vec<_> = state.values.starting_with("").filter_map(changed).collect();
    if let Some(leader) = state.applied.filter(|_| !changes.is_empty()).map(|id| *id.committed_leader_id()) {
        let (mut batch, id) = (Batch::default(), LogId::new(leader, state.end()));
        let vote = store.vote()?.unwrap_or(Vote::new(leader.term, leader.node_id));
        batch.push(&Operation::Put { conditions: Vec::new(), changes }, Payloads::default());
        store.add(vec![Entry::new(id, EntryPayload::Normal(batch.finish()))], &vote)?;
    }
    store.close()
}

/// The content of an entry that sets `state`.
pub(super) fn restate(state: &State) -> Payload {
    let mut batch = Batch::default();
    batch.push(&Operation::Restate { state: state.encode().into() }, Payloads::default());
    EntryPayload::Normal(batch.finish())
}

/// Opens a log, and returns its state with all entries applied, including uncommitted entries.
fn open_at_end(config: &Config, log: &str) -> io::Result<(Arc<Store>, State)> {
    let (found, store) = open(config, log)?;
    if found.align(&store)? != Need::Nothing {
        let file = found.files.snapshot.path();
        return Err(damage(format!("{} is missing or does not fit the log", file.display())));
    }
    // A log does not start without the entries after its checkpoint.
    let mut state = found.applied.state().clone();
    for index in state.end()..store.indexes().end {
        state.apply(&store.entry(index)?).map_err(damaged)?;
    }
    Ok((store, state))
}
