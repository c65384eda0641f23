//! Writes a repaired log to its overlay. Placeholders take the places of the lost entries.
//!
//! Invariant: the last new entries hold the resulting state, so that every replay ends with the same state.

use std::io;

use openraft::EntryPayload;
use stonelog::internals::OptionsInternals;
use stonelog::{Change, Log};

use super::examine::Examined;
use super::replay::Gap;
use crate::config::Config;
use crate::format::entry::{Entry, Payload};
use crate::format::ids::{LeaderId, LogId, Membership, StoredMembership, Vote};
use crate::format::state::State;
use crate::heal::inspect::{Need, Usable, directory, inspect, options};
use crate::offline::takeover::{restate, sole_membership};
use crate::replica::storage::store::with_marks;
use crate::support::io::damaged;

/// One append takes this many entries.
const BATCH: usize = 4096;

/// `leader` becomes the only member of the log.
pub(super) fn rewrite(mut examined: Examined, leader: LeaderId) -> io::Result<()> {
    let membership = sole_membership(leader.node_id)?;
    let differs_from_replay =
        examined.is_base_guessed || examined.are_pieces_salvaged || !examined.replay.gaps.is_empty();
    move_base_past_lost_front(&mut examined, &membership);
    let Examined { config, log, files, base, has_intact_entries, replay, finding, .. } = examined;

    let front =
        if has_intact_entries { Change::truncate_front(base.end()) } else { Change::reset_to(base.end()) };
    let purged = base.applied.map(|id| (id, base.next_offset));
    log.change(with_marks(front, purged, &Vote::new_committed(leader.term, leader.node_id)))?;

    let mut state = replay.state;
    fit_to_base(&mut state, &base, finding.is_compacted);
    let (within, mut appended): (Vec<_>, Vec<_>) =
        placeholders(&replay.gaps)?.into_iter().partition(|entry| entry.log_id.index() < log.offsets().end);
    appended.push(next_entry(&mut state, leader, EntryPayload::Membership(membership))?);
    if differs_from_replay {
        for payload in restate(&state) {
            appended.push(next_entry(&mut state, leader, payload)?);
        }
    }
    append(&log, &appended)?;

    // The library mends only a closed log.
    log.close()?;
    let encoded: Vec<_> = within.iter().map(|entry| (entry.log_id.index(), entry.encode())).collect();
    options(&config).mend(directory(&config, &finding.key), &encoded)?;
    match base.applied {
        Some(_) => files.snapshot.save(&base.encode())?,
        None => files.snapshot.remove()?,
    }
    files.checkpoint.save(&state.encode())?;
    check_it_starts(&config, &finding.key, &within)
}

/// No store can take a placeholder for the lost entries before the first segment.
fn move_base_past_lost_front(examined: &mut Examined, membership: &Membership) {
    let Examined { log, base, replay, .. } = examined;
    let first_stored = log.segments().first().map_or(0, |first| first.base).max(log.offsets().start);
    if examined.has_intact_entries
        && let Some(gap) = replay.gaps.first_mut()
        && gap.indexes.start < first_stored
    {
        gap.indexes.start = first_stored.min(gap.indexes.end);
        if gap.indexes.is_empty() {
            gap.offsets.start = gap.offsets.end;
        }
        base.skip(LogId::new(gap.leader, gap.indexes.start - 1), gap.offsets.start);
        examined.is_base_guessed = true;
    }
    if !examined.is_base_guessed {
        return;
    }
    // The records of deleted entries are gone, unless a pass has copied them to later ones.
    base.first_offset = match examined.finding.is_compacted {
        true => base.next_offset.min(replay.state.first_offset),
        false => base.next_offset,
    };
    base.begin_at(Some((base.end(), base.next_offset)));
    base.membership = StoredMembership::new(base.applied, membership.clone());
}

/// Makes sure that `state` needs no entry before `base`.
fn fit_to_base(state: &mut State, base: &State, is_compacted: bool) {
    let floor = (base.end(), base.next_offset);
    if !is_compacted {
        state.first_offset = state.first_offset.max(base.next_offset);
    } else if state.kept.lacks(state.first_offset, floor) {
        state.kept.salvage(floor, state.kept.millis);
    }
}

fn placeholders(gaps: &[Gap]) -> io::Result<Vec<Entry>> {
    let mut all = Vec::new();
    for gap in gaps {
        all.extend(gap.placeholders().map_err(damaged)?);
    }
    Ok(all)
}

/// Makes the entry that follows `state`, and applies it.
fn next_entry(state: &mut State, leader: LeaderId, payload: Payload) -> io::Result<Entry> {
    let entry = Entry { log_id: LogId::new(leader, state.end()), first_offset: state.next_offset, payload };
    state.apply(&entry).map_err(damaged)?;
    Ok(entry)
}

fn append(log: &Log, entries: &[Entry]) -> io::Result<()> {
    for batch in entries.chunks(BATCH) {
        let first = batch.first().map_or(0, |first| first.log_id.index());
        log.append_at(first, batch.iter().map(Entry::encode))?;
    }
    Ok(())
}

/// Opens the repaired log as a node does, which also brings its witness up to date.
fn check_it_starts(config: &Config, key: &str, placeholders: &[Entry]) -> io::Result<()> {
    let wrong = |why: &str| io::Error::other(format!("the repaired log would not start: {why}"));
    let found = inspect(config, key, true, Usable::ALL)?;
    if let Some(loss) = &found.loss {
        return Err(wrong(loss));
    }
    let store = found.store.clone().ok_or_else(|| wrong("it does not open"))?;
    if found.align(&store)? != Need::Nothing {
        return Err(wrong("its snapshot does not fit"));
    }
    for entry in placeholders {
        store.peek(entry.log_id.index())?;
    }
    store.close()
}
