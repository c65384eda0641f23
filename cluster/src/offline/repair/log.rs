//! Repairs one log of a node, on an overlay. Placeholders take the places of lost entries. The last
//! new entry holds the resulting state, so that every replay ends with the same state.
//!
//! Invariant: the next offset never goes back. If the end is lost, it goes beyond all records that
//! the lost entries can have held.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::ops::Range;
use std::path::PathBuf;
use std::sync::Arc;

use bytes::Bytes;
use openraft::{EmptyNode, EntryPayload, LogIdOptionExt};
use stonelog::repair::Places;
use stonelog::{Change, Log};

use super::frames::{Cure, cure};
use super::replay::{Gap, Replay};
use super::report::{End, Finding, Outdated};
use crate::config::Config;
use crate::files::sidecar::Sidecar;
use crate::files::witness::{Seen, Witness};
use crate::format::entry::{Entry, MOST_RECORDS};
use crate::format::ids::{LeaderId, LogId, Membership, StoredMembership, Vote, unused_term};
use crate::format::state::State;
use crate::heal::inspect::{Need, Usable, directory, inspect, options, set_aside_states};
use crate::offline::alone::restate;
use crate::offline::kept::{outdated_end, refilled};
use crate::replica::storage::machine::{Files, load};
use crate::replica::storage::store::{intact, read, saved_base, saved_vote, with_marks};
use crate::support::io::{damaged, is_damage};
use crate::support::retention::Retention;
use crate::support::rules::{Rule, broken};

/// An offset that the operator names may be this far beyond the intact records.
const FARTHEST: u64 = 1 << 48;

/// What is known about the end of a log, beside its files.
#[derive(Debug, Clone, Copy)]
pub(super) struct Hints {
    /// The next offset, as the operator has named it.
    pub(super) next_offset: Option<u64>,
    /// `false` for a log that only ever has named values.
    pub(super) has_records: bool,
}

/// A log whose intact entries were all read.
pub(super) struct Examined {
    /// Its disk is an overlay.
    config: Config,
    log: Log,
    files: Files,
    seen: Seen,
    /// The state before the first entry that stays.
    base: State,
    /// Whether `base` lacks the changes of some entries.
    is_base_guessed: bool,
    /// Whether the pieces of compaction differ from what a replay gives.
    is_salvaged: bool,
    has_intact: bool,
    /// The index after the last entry that the log is known to have had.
    end: u64,
    /// Whether it may have had any number of further entries.
    is_blind: bool,
    pub(super) replay: Replay,
    pub(super) finding: Finding,
}

/// Reads the log `key`, and the places in `search` if something is missing.
pub(super) fn examine(config: Config, key: &str, search: &[PathBuf], places: Places) -> io::Result<Examined> {
    let (disk, states, path) = (&config.disk, config.directory.join("state"), directory(&config, key));
    let (files, seen) = (Files::new(disk, &states, key), Witness::open(disk, &states, key)?.seen());
    let mut finding = Finding { key: key.to_string(), ..Finding::default() };
    let mut own = |file: &Sidecar, kind: &str| match load(file) {
        Err(error) if is_damage(&error) => {
            finding.damage.push(format!("Its {kind} is damaged."));
            Ok(State::default())
        }
        state => state,
    };
    let (checkpoint, mut base) = (own(&files.checkpoint, "checkpoint")?, own(&files.snapshot, "snapshot")?);
    let known_end = seen.last.next_index().max(checkpoint.end());
    let cure = cure(disk, &path, places, known_end)?;
    finding.damage.extend(cure.damage.iter().cloned());
    let log = options(&config).open(&path)?;
    let (purged, own_end) = (saved_base(&log)?, base.end());
    let mut state = if checkpoint.end() >= base.end() { checkpoint } else { base.clone() };
    for (spare, is_snapshot) in spare_states(&config, key, search, &log)? {
        if is_snapshot && spare.end() > base.end() {
            base = spare.clone();
        }
        if spare.end() > state.end() {
            state = spare;
        }
    }
    if own_end < purged.map(|(id, _)| id).next_index()
        && !finding.damage.iter().any(|it| it.contains("snapshot"))
    {
        finding.damage.push("Its snapshot is missing or too old.".to_string());
    }
    if seen.vote > saved_vote(&log)? && finding.damage.is_empty() {
        finding.damage.push("It has lost its vote.".to_string());
    }
    let skipped = purged.filter(|(id, _)| id.index() >= base.end());
    skipped.into_iter().for_each(|(id, next_offset)| base.skip(id, next_offset));
    let mut replay = Replay::new(&base, state);
    walk(&log, &cure, &mut replay, &mut finding)?;
    let (has_intact, end) = (replay.next.0 > base.end(), known_end.max(log.offsets().end));
    let (is_base_guessed, is_blind) = (skipped.is_some(), cure.is_open && seen.last.is_none());
    Ok(Examined {
        config,
        log,
        files,
        seen,
        base,
        is_base_guessed,
        is_salvaged: false,
        has_intact,
        end,
        is_blind,
        replay,
        finding,
    })
}

/// The checkpoints and snapshots in backups and in `damaged/` that belong to this log's history.
fn spare_states(config: &Config, key: &str, search: &[PathBuf], log: &Log) -> io::Result<Vec<(State, bool)>> {
    let mut files = set_aside_states(config, key)?;
    for place in search {
        let Files { checkpoint, snapshot, .. } = Files::new(&config.disk, &place.join("state"), key);
        files.extend([(checkpoint, false), (snapshot, true)]);
    }
    let (purged, mut states) = (saved_base(log)?.map(|(id, _)| id), Vec::new());
    for (file, is_snapshot) in files {
        let Ok(state @ State { applied: Some(id), .. }) = load(&file) else { continue };
        // A raft id is random, so no other cluster has a leader with it.
        let fits = match purged.filter(|purged| id.index() <= purged.index()) {
            Some(purged) => {
                id <= purged && id.committed_leader_id().node_id == purged.committed_leader_id().node_id
            }
            None if !log.offsets().contains(&id.index()) => false,
            None => intact(read(log, id.index()))?.is_some_and(|entry| entry.log_id == id),
        };
        states.extend(fits.then_some((state, is_snapshot)));
    }
    Ok(states)
}

/// Passes every intact entry after the base to `replay`.
fn walk(log: &Log, cure: &Cure, replay: &mut Replay, finding: &mut Finding) -> io::Result<()> {
    let (mut index, end) = (replay.next.0.max(log.offsets().start), log.offsets().end);
    let mut records = log.records(index.min(end)..end);
    while let Some(record) = records.next() {
        match record.map_err(io::Error::from) {
            Ok(record) => {
                let entry = Entry::decode(index, Bytes::from_owner(record)).map_err(damaged)?;
                replay.take(&entry).map_err(damaged)?;
                if cure.recovered.iter().any(|indexes| indexes.contains(&index)) {
                    join(&mut finding.recovered, entry.offsets());
                }
                index += 1;
            }
            Err(error) if is_damage(&error) => {
                index = log.readable_from(index + 1).clamp(index + 1, end);
                records = log.records(index..end);
            }
            Err(error) => return Err(error),
        }
    }
    Ok(())
}

/// Gives up the pieces of compaction that are lost, or that the log has never got. Returns whether that
/// may have changed `state`.
fn salvage(state: &mut State, base: &State, gaps: &[Gap], millis: u64) -> bool {
    state.first_offset = state.first_offset.max(base.first_offset).min(state.next_offset);
    let floor = (base.end(), base.next_offset);
    let lacks = state.kept.lacks(state.first_offset, floor);
    if lacks {
        state.kept.salvage(floor, millis);
    }
    if !gaps.is_empty() {
        state.kept.give_up(|index| gaps.iter().any(|gap| gap.indexes.contains(&index)));
    }
    state.kept.floor = None;
    lacks || !gaps.is_empty()
}

fn join(ranges: &mut Vec<Range<u64>>, next: Range<u64>) {
    match ranges.last_mut() {
        _ if next.is_empty() => {}
        Some(last) if last.end == next.start => last.end = next.end,
        _ => ranges.push(next),
    }
}

impl Examined {
    /// Decides where the log ends, and completes the finding. Returns the leader of the new entries.
    pub(super) fn settle(&mut self, own: u64, hints: Hints) -> io::Result<LeaderId> {
        let votes =
            [self.seen.vote, saved_vote(&self.log)?].into_iter().flatten().map(|vote| vote.leader_id().term);
        let terms = votes.chain(self.seen.last.map(|id| id.committed_leader_id().term));
        let seen = terms.fold(self.replay.term, u64::max);
        let term = unused_term(&self.finding.key, seen, self.config.disk.now_millis());
        let leader = LeaderId { term, node_id: own };
        let (index, offset) = self.replay.next.max((self.replay.state.end(), self.replay.state.next_offset));
        let lost = self.end.saturating_sub(index);
        let is_open = lost > 0 || self.is_blind;
        let next = self.next_offset(offset, is_open.then_some(lost), hints)?;
        let needed = (next - offset).div_ceil(u32::MAX.into()).max(is_open.into());
        self.replay.reach(index + lost.max(needed), next, leader).map_err(damaged)?;

        let (Replay { gaps, pieces, state, doubt, .. }, finding) = (&mut self.replay, &mut self.finding);
        if offset == 0 && !state.values.is_empty() {
            // Only a log without readable offsets drops its old entries by itself.
            state.first_offset = next;
        }
        finding.is_compacted = state.kept.is_used() || self.base.kept.is_used();
        if finding.is_compacted {
            self.is_salvaged = salvage(state, &self.base, gaps, self.config.disk.now_millis());
            if self.is_salvaged && !broken(Rule::IntactPiecesStay) {
                state.kept.pieces = refilled(&state.kept.pieces, pieces).into();
                finding.uncompacted =
                    outdated_end(&state.kept.pieces, pieces).filter(|end| *end > state.first_offset);
            }
            finding.lost.extend(state.kept.lost(state.first_offset).into_iter().filter(|_| self.is_salvaged));
        } else if self.is_base_guessed && !gaps.is_empty() && doubt.is_some() && hints.has_records {
            finding.unexplained = Some(state.first_offset..self.base.next_offset).filter(|it| !it.is_empty());
        }
        let front = state.first_offset.max(state.kept.end());
        for gap in gaps.iter() {
            join(&mut finding.lost, gap.offsets.start.max(front)..gap.offsets.end.min(offset));
        }
        if finding.damage.is_empty() && (!gaps.is_empty() || doubt.is_some() || self.is_salvaged) {
            finding.damage.push("Some of its entries are missing.".to_string());
        }
        if let Some(doubt) = doubt {
            finding.outdated = Some(Outdated {
                values: doubt.outdated_values(state),
                consumers: doubt.outdated_consumers(state),
                assumed: doubt.assumed.iter().cloned().collect(),
                failed: doubt.failed.iter().cloned().collect(),
                stops_retention: hints.has_records,
            });
            // A lost entry may have lifted the limits.
            state.retention = hints.has_records.then(Retention::new).or(state.retention);
            state.kept.set_policy(None);
        }
        Ok(leader)
    }

    /// The intact records end at `offset`. `lost` counts the entries after them, if the end is lost.
    fn next_offset(&mut self, offset: u64, lost: Option<u64>, hints: Hints) -> io::Result<u64> {
        let refused = |why: String| Err(io::Error::new(io::ErrorKind::InvalidInput, why));
        let (next, end) = match (lost, hints.next_offset) {
            (None, Some(named)) if named != offset => {
                return refused(format!("its next offset is {offset}, for certain. Leave --next-offset out"));
            }
            (None, _) => return Ok(offset),
            (_, Some(named)) if !(offset..=offset.saturating_add(FARTHEST)).contains(&named) => {
                return refused(format!(
                    "{named} cannot be its next offset. It has had the records below {offset}"
                ));
            }
            (_, Some(named)) => (named, End::Named(offset..named)),
            _ if !hints.has_records => return Ok(offset),
            _ if self.is_blind => (offset, End::Unknown(offset)),
            (Some(lost), None) => {
                let next = offset.saturating_add(lost.saturating_mul(MOST_RECORDS));
                (next, End::Skipped(offset..next))
            }
        };
        self.finding.end = Some(end);
        Ok(next)
    }

    /// Writes the repaired log to the overlay, with `leader` as its only member.
    pub(super) fn rewrite(mut self, leader: LeaderId) -> io::Result<()> {
        let nodes = BTreeMap::from([(leader.node_id, EmptyNode {})]);
        let alone =
            Membership::new(vec![BTreeSet::from([leader.node_id])], nodes).map_err(io::Error::other)?;
        let must_restate = self.is_base_guessed || self.is_salvaged || !self.replay.gaps.is_empty();
        self.cut_front(&alone);
        let Examined { config, log, files, base, replay: Replay { gaps, mut state, .. }, finding, .. } = self;
        let front =
            if self.has_intact { Change::truncate_front(base.end()) } else { Change::reset_to(base.end()) };
        let vote = Vote::new_committed(leader.term, leader.node_id);
        log.change(with_marks(front, base.applied.map(|id| (id, base.next_offset)), &vote))?;

        let placeholders: Result<Vec<_>, _> = gaps.iter().map(Gap::placeholders).collect();
        let (within, mut appended): (Vec<Entry>, Vec<Entry>) = placeholders
            .map_err(damaged)?
            .into_iter()
            .flatten()
            .partition(|it| it.log_id.index() < log.offsets().end);
        if !finding.is_compacted {
            state.first_offset = state.first_offset.max(base.next_offset);
        } else if state.kept.lacks(state.first_offset, (base.end(), base.next_offset)) {
            state.kept.salvage((base.end(), base.next_offset), state.kept.millis);
        }
        let mut append = |state: &mut State, payload| {
            let entry =
                Entry { log_id: LogId::new(leader, state.end()), first_offset: state.next_offset, payload };
            state.apply(&entry).map(|_| appended.push(entry)).map_err(damaged)
        };
        append(&mut state, EntryPayload::Membership(alone))?;
        if must_restate {
            let payload = restate(&state);
            append(&mut state, payload)?;
        }
        for entries in appended.chunks(4096) {
            let first = entries.first().map_or(0, |first| first.log_id.index());
            log.append_at(first, entries.iter().map(Entry::encode))?;
        }
        log.close()?;
        let copies: Vec<_> = within.iter().map(|entry| (entry.log_id.index(), entry.encode())).collect();
        options(&config).mend(directory(&config, &finding.key), &copies)?;
        match base.applied {
            Some(_) => files.snapshot.save(&base.encode())?,
            None => files.snapshot.remove()?,
        }
        files.checkpoint.save(&state.encode())?;
        check(&config, &finding.key, &within)
    }

    /// Moves the base past the lost entries before the first segment. No store can take a placeholder
    /// for them.
    fn cut_front(&mut self, alone: &Membership) {
        let first = self.log.segments().first().map_or(0, |first| first.base).max(self.log.offsets().start);
        if let Some(gap) =
            self.replay.gaps.first_mut().filter(|gap| self.has_intact && gap.indexes.start < first)
        {
            gap.indexes.start = first.min(gap.indexes.end);
            if gap.indexes.is_empty() {
                gap.offsets.start = gap.offsets.end;
            }
            self.base.skip(LogId::new(gap.leader, gap.indexes.start - 1), gap.offsets.start);
            self.is_base_guessed = true;
        }
        if self.is_base_guessed {
            let truncated = if self.finding.is_compacted { self.replay.state.first_offset } else { u64::MAX };
            self.base.first_offset = self.base.next_offset.min(truncated);
            self.base.begin_at(Some((self.base.end(), self.base.next_offset)));
            self.base.membership = StoredMembership::new(self.base.applied, alone.clone());
        }
    }
}

/// Opens the repaired log as a node does, which also brings its witness up to date.
fn check(config: &Config, key: &str, placeholders: &[Entry]) -> io::Result<()> {
    let found = inspect(config, key, true, Usable::ALL)?;
    let wrong = |why: &str| io::Error::other(format!("the repaired log would not start: {why}"));
    let store: Arc<_> = match (&found.store, &found.loss) {
        (Some(store), None) => store.clone(),
        (_, loss) => return Err(wrong(loss.as_deref().unwrap_or_default())),
    };
    if found.align(&store)? != Need::Nothing {
        return Err(wrong("its snapshot does not fit"));
    }
    placeholders.iter().try_for_each(|entry| store.peek(entry.log_id.index()).map(drop))?;
    store.close()
}
