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
use crate::heal::health::LogHealth;
use crate::heal::inspect::{Found, directory, options};
use crate::heal::mender::{Remedy, rescue};
use crate::replica::group::Shared;
use crate::replica::storage::machine::load;
use crate::replica::storage::store::Store;
use crate::support::io::is_damage;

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
    // The first pass starts anywhere. A node that restarts often would never reach the end.
    let kept = store.indexes();
    let anywhere = kept.start + crate::support::runtime::random() % (kept.end - kept.start).max(1);
    // After a mend, the pass goes on where it was. Else lasting damage would restart it for ever.
    let is_urgent = store.was_damaged() && health.repairs().next_mend.is_none();
    let first = if is_urgent { (Instant::now(), 0) } else { (Instant::now() + PAUSE, anywhere) };
    let (mut due, mut from) = health.repairs().next_scrub.filter(|_| !is_urgent).unwrap_or(first);
    let mut is_routine = !is_urgent && health.repairs().next_mend.is_none();
    loop {
        sleep_until(due).await;
        if std::mem::replace(&mut is_routine, true) {
            let mut next = shared.scrub_queue.lock().await;
            sleep_until(next.unwrap_or(due)).await;
            *next = Some(Instant::now() + GAP);
        }
        let (begun, is_whole) = (Instant::now(), from == 0);
        let passed = pass(shared, health, found, store, from).await;
        let rest = if is_whole { (begun.elapsed() * REST).clamp(PAUSE, DAY) } else { Duration::ZERO };
        (due, from) = (Instant::now() + if passed.is_ok() { rest } else { PAUSE }, 0);
        health.repairs().next_scrub = Some((due, from));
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
        let (config, files, running) = (shared.config.clone(), found.clone(), store.clone());
        let log = Arc::new(store.io.run(move || open(&config, &files, &running)).await?);
        let segments = log.segments().into_iter().filter(|segment| segment.end > from && segment.base < end);
        let segments: Vec<SegmentInfo> = segments.take(SEGMENTS).collect();
        let is_last = segments.len() < SEGMENTS;
        for segment in segments {
            let (log, running, length) = (log.clone(), store.clone(), segment.length);
            from = segment.end;
            let read = move || damaged(&log, &segment)?.into_iter().try_for_each(|run| rescue(&running, run));
            store.io.run(read).await?;
            health.repairs().next_scrub = Some((Instant::now(), from));
            sleep(Duration::from_millis(10 + length / (RATE / 1000))).await;
        }
        if is_last {
            // The opening also checks what no record covers, such as the last store's header.
            let (running, last) = (store.clone(), store.indexes().end);
            if log.recovery().verdict == Verdict::Damage && store.holes.count() == 0 {
                store.io.run(move || rescue(&running, last.saturating_sub(1)..last)).await?;
            }
            return Ok(());
        }
    }
}

/// Checks the small files, and opens the log for reading.
fn open(config: &Config, found: &Found, store: &Store) -> io::Result<Log> {
    let purged = store.purged().next_index();
    found.witness.refresh()?;
    load(&found.files.checkpoint)?;
    if load(&found.files.snapshot)?.end() < purged {
        return Err(crate::support::io::damage(format!(
            "{} is missing",
            found.files.snapshot.path().display()
        )));
    }
    match options(config).open_read_only(directory(config, &found.name)) {
        Err(error @ stonelog::Error::NoLog { .. }) => Err(crate::support::io::damage(error.to_string())),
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
        next += match segment.sealed {
            true => (next..kept.end).take_while(|index| log.readable_from(*index) == *index).count(),
            false => log.records(next..kept.end).take_while(Result::is_ok).count(),
        } as u64;
        if next < kept.end {
            let after = log.readable_from(next + 1).min(kept.end);
            runs.push(next..after);
            next = after;
        }
    }
    Ok(runs)
}
