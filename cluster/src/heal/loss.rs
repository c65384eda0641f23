//! Gives up what a log has lost, and keeps its intact front. All calls block.
//!
//! Invariant: the fence and the floor are saved before, because this removes the evidence of the loss. The
//! front is a prefix of the old log, so Raft treats it like the log of any follower that lags.

use std::io;
use std::sync::Arc;

use stonelog::internals::recovery::abandon_journal;

use crate::config::Config;
use crate::files::witness::Seen;
use crate::format::ids::{LogId, Vote, higher};
use crate::heal::aside::{set_aside_log, set_aside_state};
use crate::heal::inspect::{Found, directory, open_store};
use crate::replica::storage::machine::load;
use crate::replica::storage::store::{Store, intact};
use crate::support::io::is_damage;

/// Also saves `vote`. Afterwards, the files agree with each other. `own` is this node's raft id.
pub(crate) fn accept_loss(config: &Config, found: &Found, own: u64, vote: Option<Vote>) -> io::Result<()> {
    let store = match keep_front(config, found)? {
        Some(store) => store,
        None => begin_empty(config, found)?,
    };
    save_highest_vote(&store, own, vote)?;

    let checkpoint = load(&found.files.checkpoint)?.applied;
    let has_checkpoint = checkpoint.is_some_and(|id| has(&store, id));
    if found.loss.is_some() && !has_checkpoint {
        set_aside_state(config, &found.files.checkpoint)?;
    }

    assert!(store.rest().is_empty(), "the witness goes back only after the files are cut");
    let committed = found.witness.seen().committed.filter(|id| has(&store, *id));
    found.witness.reset(Seen { vote: store.vote()?, last: store.end().0, committed })?;
    store.close()
}

/// Cuts the log after its last intact entry. Returns `None` if the files are too damaged for that.
fn keep_front(config: &Config, found: &Found) -> io::Result<Option<Arc<Store>>> {
    let store = match &found.store {
        Some(store) => Some(store.clone()),
        None if found.lacks_journal => open_without_journal(config, found)?,
        None => None,
    };
    let Some(store) = store else { return Ok(None) };
    assert!(found.loss.is_some() || store.rest().is_empty(), "only a loss cuts a log");
    match store.cut_rest() {
        Ok(()) => Ok(Some(store)),
        Err(error) if is_damage(&error) => {
            // These files move aside next, however they were closed.
            let _ = store.close_files();
            Ok(None)
        }
        Err(error) => Err(error),
    }
}

fn open_without_journal(config: &Config, found: &Found) -> io::Result<Option<Arc<Store>>> {
    assert!(found.loss.is_some(), "a whole log keeps its journal");
    let abandoned = abandon_journal(&config.disk, &directory(config, &found.name)).map_err(io::Error::from);
    match abandoned.and_then(|()| open_store(config, &found.name, &found.witness)) {
        Ok(store) => Ok(Some(store)),
        Err(error) if is_damage(&error) => Ok(None),
        Err(error) => Err(error),
    }
}

fn begin_empty(config: &Config, found: &Found) -> io::Result<Arc<Store>> {
    assert!(found.loss.is_some(), "a whole log keeps its files");
    set_aside_log(config, &found.name)?;
    open_store(config, &found.name, &found.witness)
}

fn save_highest_vote(store: &Store, own: u64, of_others: Option<Vote>) -> io::Result<()> {
    let remembered = higher(store.vote()?, store.witness.seen().vote);
    let Some(vote) = higher(remembered, of_others) else { return Ok(()) };
    let leader = *vote.leader_id();
    if leader.node_id == own {
        // This node may have led that term, but it must not go on leading it.
        return store.put_vote(Vote::new(leader.term, own));
    }
    store.put_vote(vote)
}

/// An entry that cannot be read counts as missing, whatever the reason is.
fn has(store: &Store, id: LogId) -> bool {
    matches!(intact(store.peek(id.index())), Ok(Some(entry)) if entry.log_id == id)
}
