//! Reads a log's files slowly in the background, so that damage is healed while good copies exist.
//!
//! Invariant: the scrub opens the files afresh. The running log would go on reading a deleted or
//! replaced file through its old handle.

use std::io;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use openraft::LogIdOptionExt;
use stonelog::{Log, SegmentInfo, Verdict};
use tokio::time::{Instant, sleep, sleep_until};

use crate::config::Config;
use crate::format::state::CATALOGUE;
use crate::heal::health::{LogHealth, NextScrub};
use crate::heal::holes::mender::{Remedy, rescue};
use crate::heal::inspect::{Found, directory, options};
use crate::replica::group::Shared;
use crate::replica::storage::machine::load;
use crate::replica::storage::store::Store;
use crate::support::io::{damage, is_damage};
use crate::support::runtime::random;

/// The bytes per second that a node scrubs, for all its logs together.
const RATE: u64 = 16 << 20;
/// The shortest pause between two passes over a log.
const PAUSE: Duration = Duration::from_secs(if cfg!(test) { 3 } else { 10 });
/// The shortest pause between two routine passes of a node, whichever logs they concern.
const GAP: Duration = Duration::from_millis(if cfg!(test) { 200 } else { 1000 });
/// The pause after a pass is this many times as long as the pass, but at most a day.
const REST: u32 = 20;
const DAY: Duration = Duration::from_secs(24 * 60 * 60);
/// The scrub opens the files again after this many segments. An open file keeps its disk space.
const SEGMENTS: usize = 16;

/// Scrubs the log again and again. Returns if a small file or the MANIFEST is damaged.
pub(crate) async fn scrub(
    shared: &Shared,
    health: &LogHealth,
    found: &Arc<Found>,
    store: &Arc<Store>,
) -> Remedy {
    let was_mended = health.repairs().next_mend.is_some();
    // After a mend, the pass goes on where it was. Else lasting damage would restart it for ever.
    let is_urgent = store.was_damaged() && !was_mended;
    let mut next = first_pass(health, store, is_urgent);
    let mut is_routine = !is_urgent && !was_mended;
    loop {
        sleep_until(next.due).await;
        if is_routine {
            wait_for_turn(shared).await;
        }
        is_routine = true;

        let begun = Instant::now();
        let passed = pass(shared, health, found, store, next.from).await;
        let rest = match passed {
            Err(_) => PAUSE,
            Ok(()) if next.from == 0 => (begun.elapsed() * REST).clamp(PAUSE, DAY),
            // The front is still unread.
            Ok(()) => Duration::ZERO,
        };
        next = NextScrub { due: Instant::now() + rest, from: 0 };
        health.repairs().next_scrub = Some(next);
        match passed {
            Err(error) if is_damage(&error) => {
                tracing::warn!(name: "stonelog.cluster.damage",
                    log = found.name, %error, "the scrub found a damaged file");
                return Remedy::Reopen;
            }
            Err(error) => tracing::warn!(log = found.name, %error, "the scrub could not read the log"),
            Ok(()) => {}
        }
    }
}

fn first_pass(health: &LogHealth, store: &Store, is_urgent: bool) -> NextScrub {
    // A node that restarts often would never reach the end, if it always began at the front.
    let kept = store.indexes();
    let anywhere = kept.start + random() % (kept.end - kept.start).max(1);
    if is_urgent {
        return NextScrub { due: Instant::now(), from: 0 };
    }
    health.repairs().next_scrub.unwrap_or(NextScrub { due: Instant::now() + PAUSE, from: anywhere })
}

async fn wait_for_turn(shared: &Shared) {
    let mut turn = shared.scrub_queue.lock().await;
    if let Some(time) = *turn {
        sleep_until(time).await;
    }
    *turn = Some(Instant::now() + GAP);
}

async fn pass(
    shared: &Shared,
    health: &LogHealth,
    found: &Arc<Found>,
    store: &Arc<Store>,
    mut from: u64,
) -> io::Result<()> {
    if found.name == CATALOGUE && shared.peers.identity.mend_files().await? {
        health.healed(CATALOGUE, "the files `node` and `ledger` were written again");
    }
    let end = store.indexes().end;
    loop {
        let _turn = shared.scrubbing.lock().await;
        let config = shared.config.clone();
        let files = found.clone();
        let running = store.clone();
        let log = Arc::new(store.io.run(move || open(&config, &files, &running)).await?);
        let unread = log.segments().into_iter().filter(|segment| segment.end > from && segment.base < end);
        let segments: Vec<SegmentInfo> = unread.take(SEGMENTS).collect();
        let is_last = segments.len() < SEGMENTS;
        for segment in segments {
            let pause = Duration::from_millis(10 + segment.length / (RATE / 1000));
            from = segment.end;
            check_segment(log.clone(), store, segment).await?;
            health.repairs().next_scrub = Some(NextScrub { due: Instant::now(), from });
            sleep(pause).await;
        }
        if is_last {
            return check_opening(&log, store).await;
        }
    }
}

async fn check_segment(log: Arc<Log>, store: &Arc<Store>, segment: SegmentInfo) -> io::Result<()> {
    let running = store.clone();
    let check = move || {
        for run in damaged(&log, &segment)? {
            rescue(&running, run)?;
        }
        Ok(())
    };
    store.io.run(check).await
}

/// The opening also checks what no record covers, such as the last store's header. Mending the last entry
/// replaces that.
async fn check_opening(log: &Log, store: &Arc<Store>) -> io::Result<()> {
    if log.recovery().verdict != Verdict::Damage || store.holes.count() > 0 {
        return Ok(());
    }
    let running = store.clone();
    let end = store.indexes().end;
    store.io.run(move || rescue(&running, end.saturating_sub(1)..end)).await
}

/// Checks the small files, and opens the log for reading.
fn open(config: &Config, found: &Found, store: &Store) -> io::Result<Log> {
    let purged = store.purged().next_index();
    found.witness.refresh()?;
    load(&found.files.checkpoint)?;
    if load(&found.files.snapshot)?.end() < purged {
        return Err(damage(format!("{} is missing", found.files.snapshot.path().display())));
    }
    match options(config).open_read_only(directory(config, &found.name)) {
        Err(error @ stonelog::Error::NoLog { .. }) => Err(damage(error.to_string())),
        log => Ok(log?),
    }
}

/// The indexes of the entries that are damaged in a segment.
fn damaged(log: &Log, segment: &SegmentInfo) -> io::Result<Vec<Range<u64>>> {
    let kept = segment.base.max(log.offsets().start)..segment.end;
    let mut runs = Vec::new();
    if segment.sealed {
        for damage in log.scrub().starting_at(kept.start).ending_at(kept.end).max_rate(0) {
            // Mending any entry of a segment also replaces the header.
            runs.push(damage?.offsets.unwrap_or(kept.start..kept.start.saturating_add(1)));
        }
    }
    // A scrub leaves out the last segment, and the records that a repair has given up.
    let mut next = kept.start;
    while next < kept.end {
        let readable = match segment.sealed {
            true => (next..kept.end).take_while(|index| log.readable_from(*index) == *index).count(),
            false => log.records(next..kept.end).take_while(Result::is_ok).count(),
        };
        next += readable as u64;
        if next < kept.end {
            let after = log.readable_from(next + 1).min(kept.end);
            runs.push(next..after);
            next = after;
        }
    }
    Ok(runs)
}
