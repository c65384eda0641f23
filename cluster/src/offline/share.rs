//! Finds out from the files of a node which logs it holds as a whole: its *share*.
//!
//! Invariant: the files of a placed log prove nothing. They can be a copy that was still arriving,
//! or one that was about to go. The catalogue can tell, but during a move only the log's own members can.

use std::collections::BTreeSet;
use std::io;
use std::path::Path;
use std::sync::Arc;

use stonelog::disk::{Disk, retry_interrupted};
use stonelog::{DamagePolicy, Log, Options};

use crate::files::ledger::{Ledger, Standing};
use crate::files::unfinished;
use crate::format::names;
use crate::format::parts::placement::Placement;
use crate::format::state::{CATALOGUE, Catalogue, State};
use crate::offline::kept::replay_intact;
use crate::replica::storage::machine::{Files, load};
use crate::replica::storage::store::read;
use crate::support::io::is_damage;
use crate::support::rules::{Rule, broken};

/// Opens the entries in `path` for reading. Their node may be running.
pub(crate) fn open_entries(disk: &Arc<dyn Disk>, path: &Path) -> stonelog::Result<Log> {
    reading(disk).open_read_only(path)
}

/// The options of [`open_entries`].
pub(super) fn reading(disk: &Arc<dyn Disk>) -> Options {
    Options::new().disk(disk.clone()).on_damage(DamagePolicy::Serve)
}

/// A node's catalogue after all intact entries. The node may be running.
pub(super) fn read_catalogue(disk: &Arc<dyn Disk>, directory: &Path) -> io::Result<Catalogue> {
    Ok(read_state(disk, directory, CATALOGUE)?.catalogue)
}

/// The state of a log after all intact entries. A damaged file counts as a missing one.
pub(super) fn read_state(disk: &Arc<dyn Disk>, directory: &Path, key: &str) -> io::Result<State> {
    update_state(disk, directory, key, State::default())
}

/// Like [`read_state`], but applies only the entries after `known`, if the log continues that state.
pub(super) fn update_state(
    disk: &Arc<dyn Disk>,
    directory: &Path,
    key: &str,
    known: State,
) -> io::Result<State> {
    let entries = match open_entries(disk, &directory.join("logs").join(key)) {
        Err(stonelog::Error::NoLog { .. }) => None,
        opened => unless_damaged(opened.map_err(io::Error::from))?,
    };
    if let Some(entries) = &entries
        && let Some(last) = known.applied
        && read(entries, last.index()).is_ok_and(|entry| entry.log_id == last)
    {
        return Ok(replay_intact(entries, State::default(), known).0);
    }
    let files = Files::new(disk, &directory.join("state"), key);
    let snapshot = unless_damaged(load(&files.snapshot))?.unwrap_or_default();
    let checkpoint = unless_damaged(load(&files.checkpoint))?.unwrap_or_default();
    Ok(match &entries {
        Some(entries) => replay_intact(entries, snapshot, checkpoint).0,
        None => State::newer(snapshot, checkpoint),
    })
}

pub(super) fn unless_damaged<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(error) if is_damage(&error) => Ok(None),
        result => result.map(Some),
    }
}

/// Whether the node `raft` must have a whole copy of the log.
pub(super) fn is_in_share(catalogue: &Catalogue, key: &str, raft: u64) -> bool {
    catalogue.placements.get(key).is_none_or(|placement| placement.is_complete_on(raft))
}

/// The placement of a log, if it moves.
pub(super) fn moving<'a>(catalogue: &'a Catalogue, key: &str) -> Option<&'a Placement> {
    if broken(Rule::VotersHoldShares) {
        return None;
    }
    let placement = catalogue.placements.get(key)?;
    placement.before.is_some().then_some(placement)
}

/// Whether the copy with this `state`, on the node `raft`, is one of those that a moving log relies on.
pub(super) fn is_current(placement: &Placement, state: &State, raft: u64) -> bool {
    // A copy that arrives also passes through the members from before the last move.
    if state.applied < placement.floor || state.membership.log_id().is_none() {
        return placement.is_complete_on(raft);
    }
    placement.holders.contains(&raft) && state.membership.voter_ids().any(|voter| voter == raft)
}

/// Like [`is_in_share`], but asks the files of a moving log.
pub(super) fn has_current(
    disk: &Arc<dyn Disk>,
    directory: &Path,
    catalogue: &Catalogue,
    key: &str,
    raft: u64,
) -> io::Result<bool> {
    if let Some(placement) = moving(catalogue, key)
        && has_files(disk, directory, key)?
    {
        let state = read_state(disk, directory, key)?;
        return Ok(is_current(placement, &state, raft));
    }
    Ok(is_in_share(catalogue, key, raft))
}

/// Whether the node `raft` has joined after this unplaced log began, and has not caught up with it yet.
pub(super) fn is_joining(
    disk: &Arc<dyn Disk>,
    directory: &Path,
    catalogue: &Catalogue,
    key: &str,
    raft: u64,
) -> io::Result<bool> {
    let is_founder = catalogue.logs.get(key).is_some_and(|first| first.contains(&raft));
    if is_founder || catalogue.placements.contains_key(key) || catalogue.gone.contains(&raft) {
        return Ok(false);
    }
    if key == CATALOGUE {
        return Ok(!catalogue.is_member(raft));
    }
    let is_voter = |state: State| state.membership.voter_ids().any(|voter| voter == raft);
    // The checkpoint spares most replays.
    let files = Files::new(disk, &directory.join("state"), key);
    if unless_damaged(load(&files.checkpoint))?.is_some_and(is_voter) {
        return Ok(false);
    }
    Ok(!is_voter(read_state(disk, directory, key)?))
}

pub(crate) fn has_files(disk: &Arc<dyn Disk>, directory: &Path, key: &str) -> io::Result<bool> {
    match retry_interrupted(|| disk.list(&directory.join("logs").join(key))) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(false),
        files => Ok(files?.iter().any(|file| file.name == "MANIFEST" || file.name.ends_with(".store"))),
    }
}

/// The keys of the placed logs of which the stopped node `raft` has no whole copy.
///
/// A directory with the mark of `start_alone` lacks none. The tool that set the mark has collected
/// the logs, or the operator has given them up.
pub(super) fn lacking(
    disk: &Arc<dyn Disk>,
    directory: &Path,
    catalogue: &Catalogue,
    raft: u64,
) -> io::Result<BTreeSet<String>> {
    let mut keys = BTreeSet::new();
    if catalogue.placements.is_empty() || unfinished::start_alone(disk, directory).is_whole() {
        return Ok(keys);
    }
    let ledger = Ledger::load(disk, directory, 0, false)?;
    for (key, placement) in catalogue.placements.iter() {
        let is_whole = has_current(disk, directory, catalogue, key, raft)?
            && is_trusted(&ledger, key, placement)
            && has_files(disk, directory, key)?;
        if !is_whole {
            keys.insert(key.clone());
        }
    }
    Ok(keys)
}

/// Whether the ledger knows of nothing that speaks against the node's copy.
fn is_trusted(ledger: &Ledger, key: &str, placement: &Placement) -> bool {
    if !ledger.is_whole() {
        return true;
    }
    // The only copy of a log is the best one, even after a loss.
    let is_only_copy = placement.holders.len() == 1;
    ledger.lists(key) && (is_only_copy || ledger.standing(key) == Standing::default())
}

/// Whether the operator has named the log `key` as lost.
pub(super) fn is_named(lost: &[String], key: &str) -> bool {
    lost.iter().any(|name| name == names::split(key).0)
}

/// The names of those `keys` that the operator has not named as `lost`, as a text. `None` if there
/// are none.
pub(super) fn unnamed<'a>(keys: impl IntoIterator<Item = &'a String>, lost: &[String]) -> Option<String> {
    let left = keys.into_iter().filter(|key| !is_named(lost, key));
    let names: Vec<String> = left.map(|key| names::split(key).0.escape_debug().to_string()).collect();
    (!names.is_empty()).then(|| names.join(", "))
}

/// Says why a node that lacks these logs must not begin a new cluster.
pub(super) fn refusal_to_leave(lacking: &BTreeSet<String>, lost: &[String]) -> Option<String> {
    Some(format!(
        "this node has no whole copy of these logs: {}. To keep them, stop all surviving nodes, run \
         `backup --share` on each, and `restore` those backups together. To give a log up, add --lost LOG. \
         It then keeps what this node has, or begins empty",
        unnamed(lacking, lost)?
    ))
}
