//! Reads all intact entries of one log, on an overlay, and decides what its repair costs.
//!
//! Invariant: the next offset never goes back. If the end is lost, it goes beyond all records that
//! the lost entries can have held.

use std::io;
use std::ops::Range;
use std::path::PathBuf;

use bytes::Bytes;
use openraft::LogIdOptionExt;
use stonelog::Log;
use stonelog::internals::OptionsInternals;
use stonelog::internals::recovery::JournalCache;
use stonelog::internals::repair::Places;

use super::frames::{Cure, Guesses, cure};
use super::replay::{Gap, Place, Replay};
use super::report::Finding;
use crate::config::Config;
use crate::files::sidecar::Sidecar;
use crate::files::witness::{Seen, Witness};
use crate::format::entry::{Entry, MOST_RECORDS};
use crate::format::ids::{LeaderId, LogId, Vote, unused_term};
use crate::format::recovery::LostEnd;
use crate::format::state::State;
use crate::heal::aside::set_aside_states;
use crate::heal::inspect::{directory, options};
use crate::offline::kept::{has_uncompared_before, of_earlier_passes, refilled};
use crate::replica::storage::machine::{Files, load};
use crate::replica::storage::store::{intact, read, saved_base, saved_vote};
use crate::support::io::{damaged, is_damage};
use crate::support::retention::Retention;
use crate::support::rules::{Rule, broken};

/// An offset that the operator names may be this far beyond the intact records.
const FARTHEST: u64 = 1 << 48;

/// No journal holds more records. It has 64 MiB, and no codec packs 1,024 numbered records into a byte.
const MOST_JOURNAL_RECORDS: u64 = 1 << 36;

/// What the operator and the program say about a log.
#[derive(Debug, Clone, Copy)]
pub(super) struct Hints {
    /// The next offset, as the operator has named it.
    pub(super) next_offset: Option<u64>,
    /// `false` for a log that only ever has named values.
    pub(super) has_records: bool,
    /// See [`Repair::accepts_old_values`](super::Repair::accepts_old_values).
    pub(super) accepts_old_values: bool,
}

/// A log whose intact entries were all read.
pub(super) struct Examined {
    /// Its disk is an overlay.
    pub(super) config: Config,
    pub(super) log: Log,
    pub(super) files: Files,
    seen: Seen,
    /// The state before the first entry that stays.
    pub(super) base: State,
    /// Whether `base` lacks the changes of some entries.
    pub(super) is_base_guessed: bool,
    /// Whether the pieces of compaction differ from what a replay gives.
    pub(super) are_pieces_salvaged: bool,
    pub(super) has_intact_entries: bool,
    /// The index after the last entry that the log is known to have had.
    known_end: u64,
    /// Whether it may have had any number of further entries.
    is_end_unknown: bool,
    /// See [`Cure::may_exceed_witness`].
    may_exceed_witness: bool,
    pub(super) replay: Replay,
    pub(super) finding: Finding,
}

/// Reads the log `key`, and the places in `search` if something is missing.
pub(super) fn examine(
    config: Config,
    key: &str,
    search: &[PathBuf],
    places: Places,
    journal: &JournalCache,
    guesses: Guesses,
) -> io::Result<Examined> {
    let states = config.directory.join("state");
    let files = Files::new(&config.disk, &states, key);
    let seen = Witness::open(&config.disk, &states, key)?.seen();
    let mut finding = Finding { key: key.to_string(), ..Finding::default() };
    let checkpoint = load_own(&files.checkpoint, "checkpoint", &mut finding)?.unwrap_or_default();
    let snapshot = load_own(&files.snapshot, "snapshot", &mut finding)?;
    let is_snapshot_damaged = snapshot.is_none();
    let snapshot = snapshot.unwrap_or_default();

    // The frames come first, because the log does not open with damaged ones.
    let proven_end = seen.last.next_index().max(checkpoint.end());
    let path = directory(&config, key);
    let cure = cure(&config.disk, &path, places, proven_end, journal, guesses)?;
    finding.guesses.clone_from(&cure.guesses);
    finding.uses_guesses = guesses == Guesses::Accepted;
    finding.damage.extend(cure.damage.iter().cloned());
    finding.lacks_journal = cure.lacks_journal;
    let is_end_unknown = cure.is_end_unknown && seen.last.is_none();
    let log = options(&config).journal_cache(journal).open(&path)?;

    let purged = saved_base(&log)?;
    if snapshot.end() < purged.map(|(id, _)| id).next_index() && !is_snapshot_damaged {
        finding.damage.push("Its snapshot is missing or too old.".to_string());
    }
    if seen.vote > saved_vote(&log)? && finding.damage.is_empty() {
        finding.damage.push("It has lost its vote.".to_string());
    }

    if is_end_unknown {
        finding.damage.push("Nothing proves the end of this log.".to_string());
    }

    let spares = spare_states(&config, key, search, &log)?;
    let (mut base, newest) = best_states(snapshot, checkpoint, spares);
    // No snapshot may cover the deleted entries any more. Their changes are then missing from the base.
    let uncovered = purged.filter(|(id, _)| id.index() >= base.end());
    if let Some((id, next_offset)) = uncovered {
        base.skip(id, next_offset);
    }
    let mut replay = Replay::new(&base, newest);
    walk(&log, &cure, &mut replay, &mut finding)?;
    Ok(Examined {
        is_base_guessed: uncovered.is_some(),
        are_pieces_salvaged: false,
        has_intact_entries: replay.next.index > base.end(),
        known_end: proven_end.max(log.offsets().end),
        is_end_unknown,
        may_exceed_witness: cure.may_exceed_witness,
        config,
        log,
        files,
        seen,
        base,
        replay,
        finding,
    })
}

/// Returns `None` for a damaged file, and notes that in `finding`.
fn load_own(file: &Sidecar, kind: &str, finding: &mut Finding) -> io::Result<Option<State>> {
    match load(file) {
        Err(error) if is_damage(&error) => {
            finding.damage.push(format!("Its {kind} is damaged."));
            Ok(None)
        }
        loaded => loaded.map(Some),
    }
}

/// A checkpoint or a snapshot from a backup, or from `damaged/`.
struct Spare {
    state: State,
    is_snapshot: bool,
}

/// The spare states that belong to this log's history.
fn spare_states(config: &Config, key: &str, search: &[PathBuf], log: &Log) -> io::Result<Vec<Spare>> {
    let mut files = set_aside_states(config, key)?;
    for place in search {
        let Files { checkpoint, snapshot, .. } = Files::new(&config.disk, &place.join("state"), key);
        files.push((checkpoint, false));
        files.push((snapshot, true));
    }
    let mut spares = Vec::new();
    for (file, is_snapshot) in files {
        // A spare that cannot be read is no help, and no harm.
        let Ok(state) = load(&file) else { continue };
        if let Some(last) = state.applied
            && has_had_entry(log, last)?
        {
            spares.push(Spare { state, is_snapshot });
        }
    }
    Ok(spares)
}

fn has_had_entry(log: &Log, id: LogId) -> io::Result<bool> {
    if let Some((purged, _)) = saved_base(log)?
        && id.index() <= purged.index()
    {
        // A raft id is random, so no other cluster has a leader with it.
        let has_same_leader = id.committed_leader_id().node_id == purged.committed_leader_id().node_id;
        return Ok(id <= purged && has_same_leader);
    }
    if !log.offsets().contains(&id.index()) {
        return Ok(false);
    }
    Ok(intact(read(log, id.index()))?.is_some_and(|entry| entry.log_id == id))
}

/// Returns the newest snapshot, and the newest state of any kind.
fn best_states(mut snapshot: State, checkpoint: State, spares: Vec<Spare>) -> (State, State) {
    let mut newest = if checkpoint.end() >= snapshot.end() { checkpoint } else { snapshot.clone() };
    for Spare { state, is_snapshot } in spares {
        if is_snapshot && state.end() > snapshot.end() {
            snapshot = state.clone();
        }
        if state.end() > newest.end() {
            newest = state;
        }
    }
    (snapshot, newest)
}

/// Passes every intact entry after the base to `replay`.
fn walk(log: &Log, cure: &Cure, replay: &mut Replay, finding: &mut Finding) -> io::Result<()> {
    let end = log.offsets().end;
    let mut index = replay.next.index.max(log.offsets().start);
    let mut records = log.records(index.min(end)..end);
    while let Some(record) = records.next() {
        match record.map_err(io::Error::from) {
            Ok(record) => {
                let entry = Entry::decode(index, Bytes::from_owner(record)).map_err(damaged)?;
                replay.take(&entry).map_err(damaged)?;
                if cure.recovered.iter().any(|indexes| indexes.contains(&index)) {
                    append_range(&mut finding.recovered, entry.offsets());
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

fn append_range(ranges: &mut Vec<Range<u64>>, next: Range<u64>) {
    if next.is_empty() {
        return;
    }
    match ranges.last_mut() {
        Some(last) if last.end == next.start => last.end = next.end,
        _ => ranges.push(next),
    }
}

/// Gives up the pieces of compaction that are lost, or that the log has never got. Returns whether that
/// may have changed `state`.
fn give_up_lost_pieces(state: &mut State, base: &State, gaps: &[Gap], now_millis: u64) -> bool {
    state.first_offset = state.first_offset.max(base.first_offset).min(state.next_offset);
    let floor = (base.end(), base.next_offset);
    let lacks_pieces = state.kept.lacks(state.first_offset, floor);
    if lacks_pieces {
        state.kept.salvage(floor, now_millis);
    }
    if !gaps.is_empty() {
        state.kept.give_up(|index| gaps.iter().any(|gap| gap.indexes.contains(&index)));
    }
    state.kept.floor = None;
    lacks_pieces || !gaps.is_empty()
}

impl Examined {
    pub(super) fn last_vote(&self) -> io::Result<Option<Vote>> {
        let votes = [self.seen.vote, saved_vote(&self.log)?].into_iter().flatten();
        Ok(votes.max_by_key(|vote| vote.leader_id().term))
    }

    /// Decides where the log ends, and completes the finding. Returns the leader of the new entries.
    pub(super) fn settle(&mut self, own: u64, hints: Hints) -> io::Result<LeaderId> {
        let leader = LeaderId { term: self.new_term()?, node_id: own };
        self.finding.has_records = hints.has_records;
        let intact_end = self.settle_end(leader, hints)?;

        self.finding.is_compacted = self.replay.state.kept.is_used() || self.base.kept.is_used();
        if self.finding.is_compacted {
            self.settle_pieces(hints);
        } else {
            self.note_possible_compaction();
        }
        self.note_gaps(intact_end);
        self.finding.may_lose_deletion = self.finding.is_compacted && self.may_lose_deletion();
        self.note_doubt();
        Ok(leader)
    }

    /// A term above all that this node has seen.
    fn new_term(&self) -> io::Result<u64> {
        let voted = self.last_vote()?.map_or(0, |vote| vote.leader_id().term);
        let witnessed = self.seen.last.map_or(0, |last| last.committed_leader_id().term);
        let highest = self.replay.term.max(voted).max(witnessed);
        Ok(unused_term(&self.finding.key, highest, self.config.disk.now_millis()))
    }

    /// Makes a gap of the lost end, if there is one. Returns the offset after the intact records.
    fn settle_end(&mut self, leader: LeaderId, hints: Hints) -> io::Result<u64> {
        // A checkpoint can be later than the last intact entry.
        let intact = self.replay.next.max(Place::after(&self.replay.state));
        let lost_entries = self.known_end.saturating_sub(intact.index);
        let is_end_lost = lost_entries > 0 || self.is_end_unknown || self.may_exceed_witness;
        let next_offset = if is_end_lost {
            self.choose_next_offset(intact.offset, lost_entries, hints)?
        } else {
            confirm_next_offset(intact.offset, hints)?
        };
        debug_assert!(next_offset >= intact.offset, "the next offset never goes back");

        // One placeholder owns at most `u32::MAX` offsets. Even without offsets, a lost end needs one.
        let needed_entries = (next_offset - intact.offset).div_ceil(u32::MAX.into()).max(is_end_lost.into());
        let end = Place { index: intact.index + lost_entries.max(needed_entries), offset: next_offset };
        self.replay.reach(end, leader).map_err(damaged)?;
        if intact.offset == 0 && !self.replay.state.values.is_empty() {
            // Only a log without readable offsets drops its old entries by itself.
            self.replay.state.first_offset = next_offset;
        }
        Ok(intact.offset)
    }

    /// The end is lost. The intact records end at `offset`.
    fn choose_next_offset(&mut self, offset: u64, lost_entries: u64, hints: Hints) -> io::Result<u64> {
        if let Some(named) = hints.next_offset {
            if !(offset..=offset.saturating_add(FARTHEST)).contains(&named) {
                let why = format!("{named} cannot be its next offset. It has had the records below {offset}");
                return Err(io::Error::new(io::ErrorKind::InvalidInput, why));
            }
            self.finding.loss.lost_end = Some(LostEnd::Named(offset..named));
            return Ok(named);
        }
        if !hints.has_records {
            return Ok(offset);
        }
        if self.is_end_unknown {
            self.finding.loss.lost_end = Some(LostEnd::Unknown(offset));
            return Ok(offset);
        }
        let in_journal = if self.may_exceed_witness { MOST_JOURNAL_RECORDS } else { 0 };
        let beyond_all =
            offset.saturating_add(lost_entries.saturating_mul(MOST_RECORDS)).saturating_add(in_journal);
        self.finding.loss.lost_end = Some(LostEnd::Skipped(offset..beyond_all));
        Ok(beyond_all)
    }

    /// Decides which pieces of compaction the log lists.
    fn settle_pieces(&mut self, hints: Hints) {
        let Replay { state, gaps, pieces: intact, .. } = &mut self.replay;
        self.are_pieces_salvaged =
            give_up_lost_pieces(state, &self.base, gaps, self.config.disk.now_millis());
        if !self.are_pieces_salvaged {
            return;
        }
        if broken(Rule::IntactPiecesStay) {
            intact.clear();
        }
        state.kept.pieces = refilled(&state.kept.pieces, intact).into();

        let mut outdated = of_earlier_passes(&state.kept.pieces, intact);
        outdated.retain(|piece| piece.end > state.first_offset);
        if hints.accepts_old_values {
            self.finding.loss.old_values_below = outdated.iter().map(|piece| piece.end).max();
        } else {
            self.finding.has_unused_pass = !outdated.is_empty();
            state.kept.give_up(|index| outdated.iter().any(|piece| piece.index == Some(index)));
        }
        if broken(Rule::OldValuesNamed) {
            self.finding.loss.old_values_below = None;
        }
        self.finding.loss.lost = state.kept.lost(state.first_offset);
    }

    /// The log has deleted its first entries, and nothing shows why. The lost entries may have been a pass.
    fn note_possible_compaction(&mut self) {
        let Replay { state, gaps, doubt, .. } = &self.replay;
        let dropped = state.first_offset..self.base.next_offset;
        let is_unexplained = self.is_base_guessed && !gaps.is_empty() && doubt.is_some();
        if is_unexplained && self.finding.has_records && !dropped.is_empty() {
            self.finding.loss.lost_if_compacted = Some(dropped);
        }
    }

    /// The offsets from `intact_end` on belong to the lost end.
    fn note_gaps(&mut self, intact_end: u64) {
        let Replay { state, gaps, doubt, .. } = &self.replay;
        // A lost entry costs no record that was deleted, or that a pass has copied.
        let needed_from = state.first_offset.max(state.kept.end());
        for gap in gaps {
            let lost = gap.offsets.start.max(needed_from)..gap.offsets.end.min(intact_end);
            append_range(&mut self.finding.loss.lost, lost);
        }
        let lacks_entries = !gaps.is_empty() || doubt.is_some() || self.are_pieces_salvaged;
        if lacks_entries && self.finding.damage.is_empty() {
            self.finding.damage.push("Some of its entries are missing.".to_string());
        }
    }

    /// Whether a lost record may have deleted or replaced one that stays.
    fn may_lose_deletion(&self) -> bool {
        let loss = &self.finding.loss;
        let lost_end = loss.lost_end.as_ref().map(|end| match end {
            LostEnd::Skipped(offsets) | LostEnd::Named(offsets) => offsets.clone(),
            LostEnd::Unknown(start) => *start..u64::MAX,
        });
        let mut lost = loss.lost.iter().chain(&lost_end).filter(|offsets| !offsets.is_empty());
        lost.any(|offsets| has_uncompared_before(&self.replay.state, &self.replay.pieces, offsets))
    }

    fn note_doubt(&mut self) {
        let Replay { state, doubt: Some(doubt), .. } = &mut self.replay else { return };
        self.finding.loss.state_in_doubt = Some(doubt.about(state));
        // A lost entry may have lifted the limits. So nothing is deleted until the program sets them again.
        if self.finding.has_records {
            state.retention = Some(Retention::new());
        }
        state.kept.set_policy(None);
    }
}

/// The end is intact, at `offset`.
fn confirm_next_offset(offset: u64, hints: Hints) -> io::Result<u64> {
    if hints.next_offset.is_some_and(|named| named != offset) {
        let why = format!("its next offset is {offset}, for certain. Leave --next-offset out");
        return Err(io::Error::new(io::ErrorKind::InvalidInput, why));
    }
    Ok(offset)
}
