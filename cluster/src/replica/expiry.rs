//! Finds the records that exceed the retention limits.
//!
//! The leader checks the retention limits every few seconds, and whenever a log with a size limit
//! has grown by a segment. To delete expired records on all nodes, the leader's proposer task appends
//! an ordinary `TruncateFront` entry. Invariant: the proposer waits until all existing entries are
//! applied, and only then reads the consumers' positions and the limits. So it sees every position and
//! limit that was committed before the truncation.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::mpsc;
use tokio::time::{Instant, timeout_at};

use crate::config::Config;
use crate::format::state::State;
use crate::replica::duties::compact_bytes;
use crate::replica::growth::segment_for;
use crate::replica::machine::{Applied, Progress, Raft};
use crate::replica::store::{Store, intact};
use crate::support::io::Io;
use crate::support::retention::{Limits, Retention};

/// The pause between two retention checks.
const PAUSE: Duration = if cfg!(test) { Duration::from_millis(100) } else { Duration::from_secs(5) };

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

/// The offset of the oldest record that has not expired.
fn first_to_keep(limits: &Limits, store: &Store, config: &Config, now: Progress) -> io::Result<u64> {
    let clock = Duration::from_nanos(config.disk.now_nanos());
    let by_bytes = match limits.bytes {
        Some(most) => {
            let segments = store.segments().into_iter().map(|segment| Segment {
                end: segment.end,
                bytes: segment.length,
                complete: segment.sealed,
            });
            let first = if config.keeps_max_bytes { first_keeping } else { first_within };
            first(most, &segments.collect::<Vec<_>>())
        }
        None => 0,
    };
    let by_age = match limits.age {
        Some(age) => store.written_since(clock.saturating_sub(age))?,
        None => 0,
    };
    let by_records = limits.records.map_or(0, |most| now.next_offset.saturating_sub(most));
    // `by_bytes` and `by_age` are Raft indexes, and may point to an uncommitted entry. In that
    // case, use the offset after the last applied record.
    let first = match by_bytes.max(by_age) {
        index if index >= now.end => now.next_offset,
        index if index <= store.indexes().start => now.first_offset,
        // The records of a damaged entry stay, until the next intact entry expires too.
        index => match intact(store.entry(index))? {
            Some(entry) => entry.first_offset,
            None => now.first_offset,
        },
    };
    Ok(first.max(by_records))
}

/// The size to which retention or compaction limits a log.
fn size_limit(state: &State, config: &Config) -> Option<u64> {
    let has_only_values = state.next_offset == 0 && !state.values.is_empty();
    let retained = state.retention.unwrap_or(config.retention).usual.bytes;
    has_only_values.then(|| compact_bytes(state)).or(retained)
}

/// Waits for the next check, and keeps the size of segments in step with the limits.
async fn pause(config: &Config, applied: &Applied, store: &Store) {
    let (end, before) = (Instant::now() + PAUSE, store.growth.bytes());
    loop {
        let segment = size_limit(&applied.state(), config).map_or(u64::MAX, segment_for);
        store.growth.limit_segments(segment);
        if store.growth.bytes() - before >= segment || timeout_at(end, store.growth.grown()).await.is_err() {
            return;
        }
    }
}

/// Tells the proposer which records have expired. Only the leader does this work.
pub(crate) async fn watch(
    config: Arc<Config>,
    raft: Raft,
    applied: Arc<Applied>,
    store: Arc<Store>,
    proposer: mpsc::Sender<Expired>,
) {
    let io = Io::of(&*config.disk);
    loop {
        pause(&config, &applied, &store).await;
        let under = applied.state().retention;
        let Retention { usual, held } = under.unwrap_or(config.retention);
        if usual == Limits::default() || raft.as_leader().is_err() {
            continue;
        }
        let now = *applied.progress().borrow();
        let (store, config) = (store.clone(), config.clone());
        let compared = io.run(move || {
            let usual = first_to_keep(&usual, &store, &config, now)?;
            Ok(Expired { usual, held: first_to_keep(&held, &store, &config, now)?, under })
        });
        match compared.await {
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
