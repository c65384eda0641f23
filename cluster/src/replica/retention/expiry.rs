//! Finds the records that exceed the retention limits.
//!
//! The leader checks the retention limits every few seconds, and whenever a log with a size limit
//! has grown by a segment. To delete expired records on all nodes, the leader's proposer task appends
//! an ordinary `TruncateFront` entry. Invariant: the proposer waits until all existing entries are
//! applied, and only then reads the consumers' positions and the limits. So it sees every position and
//! limit that was committed before the truncation.

use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use stonelog::SegmentInfo;
use stonelog::internals::store::FIRST_FRAME;
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout_at};

use crate::config::Config;
use crate::files::clock::Moment;
use crate::format::compacted::runs::Run;
use crate::format::parts::kept::{Kept, Piece, bytes_of, from_offset};
use crate::format::state::State;
use crate::replica::compaction::compactor::Compactor;
use crate::replica::compaction::schedule::dirty_bytes;
use crate::replica::compaction::view::entry_of;
use crate::replica::retention::copies::Copies;
use crate::replica::retention::duties::compact_bytes;
use crate::replica::storage::arrivals::Arrivals;
use crate::replica::storage::growth::segment_for;
use crate::replica::storage::machine::{Applied, Progress};
use crate::replica::storage::store::Store;
use crate::support::compaction::millis;
use crate::support::io::{Io, damaged, is_damage};
use crate::support::lock;
use crate::support::retention::{Limits, Retention};
use crate::support::rules::{Rule, broken};
use crate::support::runtime::spawn_in;
use crate::support::seed::small_in_tests;

/// The pause between two retention checks.
fn check_interval() -> Duration {
    // Each audit of the server's simulation waits for one check.
    Duration::from_millis(if cfg!(test) { 100 } else { small_in_tests(1000, 5000) })
}

/// The records that exceed the limits.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Expired {
    /// All records below this offset have expired because of `max_bytes`, `max_age`, or
    /// `max_records`.
    usual: u64,
    /// Retention can delete expired records below this offset, even if a consumer still needs them.
    held: u64,
    /// The log's own limits at the time of the check.
    under: Option<Retention>,
}

impl Expired {
    /// Returns the first offset that retention must keep in `state`.
    pub(crate) fn end_in(self, state: &State) -> u64 {
        if state.retention == self.under { self.end(state.consumers.values().copied()) } else { 0 }
    }

    /// Returns the first offset that retention must keep. `positions` contains the position of each
    /// consumer.
    fn end(self, positions: impl IntoIterator<Item = u64>) -> u64 {
        match positions.into_iter().min() {
            Some(lowest) => self.usual.min(lowest.max(self.held)),
            None => self.usual,
        }
    }
}

/// A segment of the leader's log.
#[derive(Debug, Clone, Copy)]
struct Segment {
    /// The Raft index of the segment's last entry, plus 1.
    end: u64,
    bytes: u64,
    /// Whether the segment is sealed. Only sealed segments can be deleted.
    complete: bool,
}

/// Returns the index of the first entry to keep. `most` is the log's size limit in bytes. If the
/// log is larger, its oldest segments expire. Unsealed segments are always kept.
fn first_within(most: u64, segments: &[Segment]) -> u64 {
    let mut bytes: u64 = segments.iter().map(|segment| segment.bytes).sum();
    let mut first = 0;
    for segment in segments {
        if bytes <= most || !segment.complete {
            break;
        }
        first = segment.end;
        bytes -= segment.bytes;
    }
    first
}

/// Like [`first_within`], but the segments that stay still have at least `least` bytes.
fn first_keeping(least: u64, segments: &[Segment]) -> u64 {
    let mut bytes: u64 = segments.iter().map(|segment| segment.bytes).sum();
    let expired = segments.iter().take_while(|segment| {
        bytes -= segment.bytes;
        segment.complete && bytes >= least
    });
    expired.last().map_or(0, |segment| segment.end)
}

/// The size of the entries from `index` on. Of a segment that may also have earlier entries, even purged ones,
/// the least size counts nothing, and any other all.
fn bytes_from(index: u64, segments: &[Segment], is_least: bool) -> u64 {
    let mut bytes = 0;
    let mut start = 0;
    for segment in segments {
        if start >= index || segment.end > index && !is_least {
            bytes += segment.bytes.saturating_sub(FIRST_FRAME);
        }
        start = segment.end;
    }
    bytes
}

/// The size of a segment that may go whole, in a log with a limit of `most` bytes.
fn usual_segment(most: u64, config: &Config) -> u64 {
    // One large entry makes a small segment coarse too. Only Kafka's rule keeps that entry in any case.
    if config.keeps_max_bytes && !broken(Rule::RetentionSplitsRestoredSegments) {
        return segment_for(most).min(config.segment_bytes);
    }
    segment_for(most)
}

/// One comparison of a log with its limits. Its functions block.
struct Check {
    store: Arc<Store>,
    config: Arc<Config>,
    kept: Kept,
    now: Progress,
    /// Without a clock, no record is too old.
    clock: Option<Moment>,
    arrivals: Arrivals,
    copies: Copies,
}

impl Check {
    fn pieces(&self) -> &[Piece] {
        from_offset(&self.kept.pieces, self.now.first_offset)
    }

    /// The offset of the oldest record that has not expired.
    fn first_to_keep(&mut self, limits: &Limits) -> io::Result<u64> {
        let mut index = 0;
        let mut offset = limits.records.map_or(0, |most| self.now.next_offset.saturating_sub(most));
        if let Some(mut most) = limits.bytes {
            most = if broken(Rule::RetentionKeepsSize) { 1 } else { most };
            let (segments, has_copies) = self.without_copies(most)?;
            // The survivors are the oldest records, wherever their entries are.
            offset = offset.max(self.first_survivor(most, &segments)?);
            if offset.max(self.now.first_offset) >= self.now.compacted {
                index = self.first_entry(most, &segments, has_copies)?;
            }
        }
        if let (Some(mut age), Some(clock)) = (limits.age, &self.clock) {
            age = if broken(Rule::RetentionWaitsForAge) { age / 10 } else { age };
            let time = clock.before(millis(age)).unwrap_or(0);
            index = index.max(self.store.written_since(Duration::from_millis(time))?);
            offset = offset.max(first_written_since(&self.store, self.pieces(), time)?);
            offset = offset.max(self.arrivals.older_than(age).offset);
        }
        // The records of a damaged entry stay, until the next intact entry expires too.
        Ok(self.store.offset_at(index, self.now)?.max(offset))
    }

    fn first(&self, most: u64, segments: &[Segment]) -> u64 {
        if self.config.keeps_max_bytes { first_keeping(most, segments) } else { first_within(most, segments) }
    }

    /// The segments without the pieces of compaction, and whether they have any.
    fn without_copies(&mut self, most: u64) -> io::Result<(Vec<Segment>, bool)> {
        let all = self.store.segments();
        // With a policy, the first pass may have begun since the state was read.
        let mut may_have_copies = self.kept.policy.is_some() || self.kept.is_used();
        may_have_copies &= !broken(Rule::RetentionSkipsCopies);
        let is_near_limit = all.iter().map(|it| it.length).sum::<u64>() + bytes_of(self.pieces()) > most;
        if may_have_copies && is_near_limit {
            self.copies.count(&self.store, &all)?;
        }
        let segment = |it: &SegmentInfo| Segment {
            end: it.end,
            bytes: self.copies.other_bytes_in(it).unwrap_or(it.length),
            complete: it.sealed,
        };
        Ok((all.iter().map(segment).collect(), all.iter().any(|it| self.copies.other_bytes_in(it).is_some())))
    }

    /// The offset of the first survivor that a limit of `most` bytes keeps.
    fn first_survivor(&self, most: u64, segments: &[Segment]) -> io::Result<u64> {
        if self.pieces().is_empty() {
            return Ok(0);
        }
        let unseen = self.store.find(self.now.front(), self.now.end)?;
        let stored = bytes_from(unseen, segments, self.config.keeps_max_bytes);
        let stored = if broken(Rule::RetentionMeasuresRecords) { u64::MAX } else { stored };
        // The estimate takes each record for an average one, so it can be far too high.
        let bytes = dirty_bytes(&self.store, &self.kept, self.now.next_offset - self.now.front()).min(stored);
        let piece = |piece: &Piece| Segment { end: piece.end, bytes: piece.bytes.into(), complete: true };
        let all = self.pieces().iter().map(piece).chain([Segment { end: 0, bytes, complete: false }]);
        Ok(self.first(most, &all.collect::<Vec<_>>()))
    }

    /// The index of the first ordinary entry that a limit of `most` bytes keeps.
    fn first_entry(&self, most: u64, segments: &[Segment], has_copies: bool) -> io::Result<u64> {
        // A segment from before the limit, or from a restore, can be far too large to go whole, or to
        // stay. The size in the files is the right measure only if no entry belongs to compaction.
        let is_coarse = segments.iter().any(|segment| segment.bytes / 2 > usual_segment(most, &self.config));
        if is_coarse && !has_copies {
            let index = self.store.newest_within(most)?.saturating_sub(self.config.keeps_max_bytes.into());
            // A pass that has begun meanwhile is not counted yet. The next check does that.
            let has_grown = self.store.indexes().end > segments.last().map_or(0, |last| last.end);
            return Ok(if has_grown && self.kept.policy.is_some() { 0 } else { index });
        }
        Ok(self.first(most, segments))
    }
}

/// The offset below which all survivors in `pieces` were first appended before `time`.
fn first_written_since(store: &Store, pieces: &[Piece], time: u64) -> io::Result<u64> {
    let mut offset = 0;
    for piece in pieces.iter().filter(|_| !broken(Rule::SurvivorsExpire)) {
        if piece.written.1 < time {
            offset = piece.end;
            continue;
        }
        let entry = match (piece.written.0 < time).then(|| entry_of(store, piece)) {
            Some(Err(error)) if is_damage(&error) => None,
            entry => entry.transpose()?.flatten(),
        };
        let runs = entry.as_ref().map(Run::all_of).transpose().map_err(damaged)?.unwrap_or_default();
        return Ok(runs
            .iter()
            .take_while(|run| run.written.1 < time)
            .last()
            .map_or(offset, |run| run.offsets.end));
    }
    Ok(offset)
}

/// The size to which retention or compaction limits a log.
fn size_limit(state: &State, config: &Config) -> Option<u64> {
    let (has_only_values, kept) = (state.next_offset == 0 && !state.values.is_empty(), &state.kept);
    let retained = state.retention.unwrap_or(config.retention).usual.bytes;
    let compacted =
        kept.policy.map(|_| (bytes_of(&kept.pieces) + bytes_of(&kept.pending)).saturating_add(kept.dirty.0));
    has_only_values.then(|| compact_bytes(state)).or(retained.into_iter().chain(compacted).min())
}

/// Waits for the next check, and keeps the size of segments in step with the limits. New options of
/// compaction end the wait, because whoever sets them often needs the space.
async fn pause(config: &Config, applied: &Applied, store: &Store) {
    let lag = applied
        .state()
        .kept
        .policy
        .map_or(check_interval(), |policy| Duration::from_millis(policy.max_lag_millis));
    let (end, before) =
        (Instant::now() + lag.clamp(check_interval() / 10, check_interval()), store.growth.bytes());
    loop {
        let segment = size_limit(&applied.state(), config).map_or(u64::MAX, segment_for);
        store.growth.limit_segments(segment);
        if store.growth.bytes() - before >= segment {
            return;
        }
        tokio::select! {
            biased;
            () = applied.new_policy.notified() => return,
            grown = timeout_at(end, store.growth.grown()) => if grown.is_err() { return },
        }
    }
}

/// Tells the proposer which records have expired, and starts the compactor. Only the leader does this
/// work.
pub(crate) async fn watch(compactor: Compactor, proposer: mpsc::Sender<Expired>) {
    let Compactor { config, raft, applied, store, .. } = &compactor;
    let (io, mut pass) = (Io::of(&*config.disk), JoinSet::new());
    let mut counted = None::<(u64, Copies)>;
    loop {
        pause(config, applied, store).await;
        compactor.note_arrivals();
        compactor.save_jumps().await;
        if !config.may_clean.load(Ordering::Acquire) {
            continue;
        }
        let (under, compacts) = {
            let state = applied.state();
            (state.retention, state.kept.policy.is_some())
        };
        pass.try_join_next();
        if compacts && pass.is_empty() {
            spawn_in(&mut pass, compactor.clone().tend());
        }
        let Retention { usual, held } = under.unwrap_or(config.retention);
        let leader = raft.as_leader().ok().map(|leader| *leader.leader_id());
        let Some(leader) = leader.filter(|_| usual != Limits::default()) else { continue };
        let (now, kept) = {
            let state = applied.state();
            (Progress::of(&state), state.kept.clone())
        };
        // The time is read first, so that a jump before the comparison cannot count.
        let moment = compactor.clock.read();
        let clock = compactor.is_clock_agreed().then_some(moment);
        let copies = counted.take().filter(|(term, _)| *term == leader.term).unwrap_or_default().1;
        let arrivals = lock(&compactor.arrivals).clone();
        let mut check = Box::new(Check {
            store: store.clone(),
            config: config.clone(),
            kept,
            now,
            clock,
            arrivals,
            copies,
        });
        let compared = io.run(move || {
            let expired =
                Expired { usual: check.first_to_keep(&usual)?, held: check.first_to_keep(&held)?, under };
            Ok((expired, check.copies))
        });
        let compared = compared.await.map(|(expired, copies)| {
            counted = Some((leader.term, copies));
            expired
        });
        match compared {
            Ok(expired) if expired.usual > now.first_offset => {
                if proposer.send(expired).await.is_err() {
                    return;
                }
            }
            Ok(_) => {}
            Err(error) => {
                tracing::warn!(%error, "the search for expired records failed, so they are not removed yet")
            }
        }
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "tests")]
mod tests {
    use super::*;

    #[test]
    fn consumers_delay_expiry_up_to_the_max_held_limits() {
        for usual in 0..5 {
            for held in 0..5 {
                let expired = Expired { usual, held, under: None };
                assert_eq!(expired.end([]), usual);
                for (one, other) in (0..5).flat_map(|one| (0..5).map(move |other| (one, other))) {
                    let end = expired.end([one, other]);
                    for record in 0..5 {
                        let is_held = record >= one || record >= other;
                        let deleted = record < usual && (!is_held || record < held);
                        assert_eq!(record < end, deleted, "{expired:?}, consumers at {one} and {other}");
                    }
                }
            }
        }
    }

    #[test]
    fn a_check_under_limits_that_have_changed_deletes_nothing() {
        let (short, mut state) = (Some(Retention::new().max_records(1)), State::default());
        let expired = Expired { usual: 9, held: 0, under: short };
        state.retention = short;
        assert_eq!(expired.end_in(&state), 9);
        state.retention = Some(Retention::new().max_records(100));
        assert_eq!(expired.end_in(&state), 0);
    }

    #[test]
    fn kafkas_rule_keeps_at_least_the_limit() {
        let segments = [(10, 64, true), (20, 64, true), (30, 64, false), (40, 1, false)]
            .map(|(end, bytes, complete)| Segment { end, bytes, complete });
        let firsts = [0, 65, 66, 129, 130].map(|least| first_keeping(least, &segments));
        assert_eq!(firsts, [20, 20, 10, 10, 0]);
    }

    #[test]
    fn the_records_that_a_pass_has_seen_do_not_count_twice() {
        let segments = [(10, 5000), (20, 300), (30, 20), (40, 1)].map(|(end, bytes)| Segment {
            end,
            bytes: FIRST_FRAME + bytes,
            complete: true,
        });
        let sizes = |index| [true, false].map(|is_least| bytes_from(index, &segments, is_least));
        assert_eq!([sizes(0), sizes(15), sizes(20), sizes(40)], [[5321; 2], [21, 321], [21; 2], [0; 2]]);
    }

    #[test]
    fn no_more_segments_are_deleted_than_the_limit_needs() {
        // Each case has four segments of 0 to 2 bytes. `complete` is the number of sealed segments.
        for case in 0..81_u64 {
            for complete in 0..=4 {
                let segment = |place: u64| Segment {
                    end: (place + 1) * 10,
                    bytes: case / 3_u64.pow(u32::try_from(place).unwrap()) % 3,
                    complete: place < complete,
                };
                let segments: Vec<Segment> = (0..4).map(segment).collect();
                for most in 0..=8 {
                    let left = |first: u64| -> u64 {
                        segments
                            .iter()
                            .filter(|segment| segment.end > first)
                            .map(|segment| segment.bytes)
                            .sum()
                    };
                    let expected = (0..=complete).map(|count| count * 10).find(|first| left(*first) <= most);
                    let expected = expected.unwrap_or(complete * 10);
                    assert_eq!(first_within(most, &segments), expected, "{segments:?}, at most {most}");
                }
            }
        }
    }
}
