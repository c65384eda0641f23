//! Appends entries to a log of a stopped node, as a leader would.
//!
//! Invariant: such a log never meets its old cluster again. That may have other entries at these indexes.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use openraft::entry::RaftEntry;
use openraft::{EmptyNode, EntryPayload, LogIdOptionExt};

use crate::config::Config;
use crate::files::identity::Identity;
use crate::files::logs::logs;
use crate::format::entry::{Batch, Entry, Payload};
use crate::format::ids::{LeaderId, LogId, Membership, Vote, unused_term};
use crate::format::names;
use crate::format::operation::{LEVEL, Operation};
use crate::format::parts::placement::Spread;
use crate::format::parts::restating::Part;
use crate::format::parts::values::in_entries;
use crate::format::payloads::Payloads;
use crate::format::state::{CATALOGUE, Catalogue, State};
use crate::heal::inspect::{Found, Need, Usable, inspect};
use crate::heal::loss::accept_loss;
use crate::offline::share::has_files;
use crate::replica::storage::machine::Files;
use crate::replica::storage::store::Store;
use crate::support::io::{damage, damaged};
use crate::support::rules::{Rule, broken};
use crate::support::seed::small_in_tests;

/// What [`take_over`] has found in a log.
#[derive(Default)]
pub(super) struct TakenOver {
    /// As it was in the old cluster. Empty, unless the log is the catalogue.
    pub(super) catalogue: Catalogue,
    /// The keys of the logs that have files, but that the catalogue did not list.
    pub(super) unlisted: Vec<String>,
    pub(super) has_lost_end: bool,
    /// The offsets whose survivors of compaction this node had not got yet.
    pub(super) lost: Vec<Range<u64>>,
}

pub(super) fn open(config: &Config, key: &str) -> io::Result<(Found, Arc<Store>)> {
    let found = inspect(config, key, false, Usable::ALL)?;
    let Some(store) = found.store.clone() else {
        return Err(damage(found.loss.unwrap_or_default()));
    };
    Ok((found, store))
}

/// Opens a log, and returns its state with all entries applied, including uncommitted entries.
fn open_at_end(config: &Config, key: &str) -> io::Result<(Arc<Store>, State)> {
    let (found, store) = open(config, key)?;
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

/// Makes the node with `identity` the only member of the log. `old_raft` was its id so far.
pub(super) fn take_over(
    config: &Config,
    key: &str,
    identity: &Identity,
    old_raft: u64,
) -> io::Result<TakenOver> {
    let (found, _) = open(config, key)?;
    // Accepting the loss lowers the witness, so this comes first.
    let last_seen = found.witness.seen().last;
    accept_loss(config, &found, old_raft, None)?;
    let (store, mut state) = open_at_end(config, key)?;
    let mut taken = TakenOver { has_lost_end: found.loss.is_some(), ..TakenOver::default() };

    let mut payloads = vec![EntryPayload::Membership(sole_membership(identity.raft)?)];
    if key == CATALOGUE {
        taken.unlisted = add_unlisted(config, &mut state.catalogue, identity.raft)?;
        if !taken.unlisted.is_empty() {
            payloads.extend(restate(&state));
        }
        payloads.push(found_cluster(&state.catalogue, identity));
        taken.catalogue = state.catalogue.clone();
    }
    if let Some(floor) = state.kept.floor {
        // The rest of the last pass will never come.
        state.kept.salvage(floor, config.disk.now_millis());
        taken.lost = state.kept.lost(state.first_offset);
        payloads.extend(restate(&state));
    }

    let term = unused_term(key, highest_term(&store, last_seen)?, config.disk.now_millis());
    let leader = LeaderId { term, node_id: identity.raft };
    let indexes = store.end().0.next_index()..;
    let entries =
        indexes.zip(payloads).map(|(index, payload)| Entry::new(LogId::new(leader, index), payload));
    store.add(entries.collect(), &Vote::new_committed(leader.term, leader.node_id))?;
    store.close()?;

    if key == CATALOGUE && !broken(Rule::OldPeersForgotten) {
        save_checkpoint_at_end(config, key)?;
    }
    Ok(taken)
}

/// A node takes its first peers from the catalogue's checkpoint. An older one would list the old cluster.
fn save_checkpoint_at_end(config: &Config, key: &str) -> io::Result<()> {
    let (store, state) = open_at_end(config, key)?;
    store.close()?;
    // The only voter has all entries, so all are committed.
    debug_assert_eq!(state.membership.voter_ids().count(), 1);
    let files = Files::new(&config.disk, &config.directory.join("state"), key);
    files.checkpoint.save(&state.encode())
}

/// The highest term that this node has seen in the log.
fn highest_term(store: &Store, last_seen: Option<LogId>) -> io::Result<u64> {
    let term_of = |id: Option<LogId>| id.map_or(0, |id| id.committed_leader_id().term);
    let voted = store.vote()?.map_or(0, |vote| vote.leader_id().term);
    Ok(term_of(store.end().0).max(term_of(last_seen)).max(voted))
}

pub(super) fn sole_membership(raft: u64) -> io::Result<Membership> {
    let voters = BTreeSet::from([raft]);
    let nodes = BTreeMap::from([(raft, EmptyNode {})]);
    Membership::new(vec![voters], nodes).map_err(io::Error::other)
}

/// Adds the logs that have files to a catalogue that has lost their creation. Returns their keys.
fn add_unlisted(config: &Config, catalogue: &mut Catalogue, raft: u64) -> io::Result<Vec<String>> {
    let mut added = Vec::new();
    for key in logs(&config.disk, &config.directory).map_err(io::Error::other)? {
        let is_known = catalogue.logs.contains_key(&key) || names::is_deleted(&catalogue.deletions, &key);
        if key == CATALOGUE || is_known || !has_files(&config.disk, &config.directory, &key)? {
            continue;
        }
        // The key shows how often its name was deleted. The catalogue may still list a predecessor.
        let (name, deletions) = names::split(&key);
        if deletions > 0 {
            catalogue.perform(Operation::Delete { log: catalogue.key(name) });
            Arc::make_mut(&mut catalogue.deletions).insert(name.to_string(), deletions);
        }
        Arc::make_mut(&mut catalogue.logs).insert(key.clone(), BTreeSet::from([raft]));
        added.push(key);
    }
    Ok(added)
}

/// The content of the entry that makes this node the catalogue's only member, with all logs.
fn found_cluster(catalogue: &Catalogue, identity: &Identity) -> Payload {
    let known = catalogue.members.get(&identity.member);
    let join = Operation::Join {
        member: identity.member,
        raft: identity.raft,
        // A node that was removed announces its address when it starts.
        address: known.map(|known| known.address.clone()).unwrap_or_default(),
        level: known.map_or(LEVEL, |known| known.level),
        replaces: known.map(|known| known.raft),
    };
    let mut operations = vec![Operation::Found { size: 1 }, join];
    for (id, other) in &catalogue.members {
        if *id != identity.member {
            operations.push(Operation::Leave { raft: other.raft });
        }
    }
    if !catalogue.placements.is_empty() {
        operations.push(Operation::Spread(Box::new(Spread::Gather { raft: identity.raft })));
    }
    batch_of(&operations)
}

/// The contents of the entries that set `state`.
pub(super) fn restate(state: &State) -> Vec<Payload> {
    let bytes = Bytes::from(state.encode());
    if !state.is_large() {
        return vec![batch_of(&[Operation::Restate { state: bytes }])];
    }
    let parts = Part::all_of(&bytes, small_in_tests(500, 4 << 20));
    parts.into_iter().map(|part| batch_of(&[Operation::RestatePart(Box::new(part))])).collect()
}

fn batch_of(operations: &[Operation]) -> Payload {
    let mut batch = Batch::default();
    for operation in operations {
        batch.push(operation, Payloads::default());
    }
    EntryPayload::Normal(batch.finish())
}

/// Appends entries that give each named value the result of `change`, if there is one.
pub(super) fn change_values(
    config: &Config,
    key: &str,
    change: impl Fn(&str, &[u8]) -> Option<Vec<u8>>,
) -> io::Result<()> {
    let (store, state) = open_at_end(config, key)?;
    let Some(last) = state.applied else { return store.close() };
    let leader = *last.committed_leader_id();
    let vote = store.vote()?.unwrap_or(Vote::new(leader.term, leader.node_id));
    let all = state.values.starting_with("");
    let changes = all.filter_map(|(name, value)| change(&name, &value).map(|new| (name, Some(new))));
    for (index, changes) in (state.end()..).zip(in_entries(changes)) {
        let payload = batch_of(&[Operation::Put { conditions: Vec::new(), changes }]);
        store.add(vec![Entry::new(LogId::new(leader, index), payload)], &vote)?;
    }
    store.close()
}
