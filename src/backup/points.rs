//! Decides which backups can give the program's state at an offset.
//!
//! The front, the named values, the consumers and the snapshots describe the records that are gone.
//! So a restore takes all four from one backup, and only adds records from later ones. All
//! functions are pure. Invariant: two backups are joined only if no record between them is missing
//! or replaced.

use std::ops::Range;

use super::kind::Kind;
use crate::manifest::catalog::Catalog;
use crate::manifest::snapshots::{self, Entry};
use crate::manifest::{History, OffsetRanges, State};
use crate::support::mutant::{self, Mutant};

/// What the choice of a restore point needs to know about a backup.
#[derive(Debug, Clone)]
pub(super) struct Outline {
    pub(super) number: u64,
    pub(super) offsets: Range<u64>,
    durable_end: u64,
    /// See [`first_end`].
    first_end: Option<u64>,
    uuid: [u8; 16],
    since: u64,
    history: History,
}

impl Outline {
    pub(super) fn of(number: u64, catalog: &Catalog, kind: Kind) -> Outline {
        Outline {
            number,
            offsets: catalog.offsets(),
            durable_end: catalog.durable_end(),
            first_end: first_end(catalog, kind),
            uuid: catalog.state.uuid,
            since: catalog.since,
            history: catalog.state.history.clone(),
        }
    }

    /// The offset below which the records of `older` are also those of this backup's log.
    fn valid_end(&self, older: &Outline) -> Option<u64> {
        self.history.holds_to(older.history.current().id).filter(|_| self.uuid == older.uuid)
    }
}

/// The snapshots whose files the backup has. Release 0.1.0 copied only their list.
pub(super) fn stored_snapshots(catalog: &Catalog) -> Vec<Entry> {
    let is_stored = |entry: &Entry| catalog.stores.contains_key(&entry.id);
    snapshots::listed(&catalog.state).into_iter().filter(is_stored).collect()
}

/// Returns the lowest end for which the front and the values of this backup give the program's state.
pub(super) fn first_end(catalog: &Catalog, kind: Kind) -> Option<u64> {
    match kind {
        // A queue copies its jobs to the end before it deletes their records. No catalog says where
        // those copies end, so an earlier end may lack both records of a job.
        Kind::Queue if catalog.state.front > 0 && !mutant::on(Mutant::QueueRestoredLate) => {
            Some(catalog.offsets().end)
        }
        Kind::Queue | Kind::Plain => first_with_state(catalog),
    }
}

/// Like [`first_end`], for a plain log. `None` means that the log saved snapshots, but none of them
/// reaches its first record.
pub(super) fn first_with_state(catalog: &Catalog) -> Option<u64> {
    first_with(&catalog.state, &stored_snapshots(catalog))
}

/// Like [`first_with_state`], for a log with the snapshots `entries`.
pub(super) fn first_with(state: &State, entries: &[Entry]) -> Option<u64> {
    let has_saved =
        state.meta.get(snapshots::KEY).is_some_and(|list| snapshots::is_list(snapshots::KEY, list));
    if !has_saved || state.front <= state.first_offset || mutant::on(Mutant::RestoreWithoutSnapshot) {
        return Some(state.front);
    }
    entries.iter().map(|entry| entry.offset).find(|offset| *offset >= state.front)
}

/// How an older backup relates to a [`Chain`].
pub(super) enum Link {
    /// Its records connect to the chain. It gives the state for a restore to any of these ends.
    Joins(Range<u64>),
    Apart,
    /// Neither it nor any older backup connects.
    Broken,
}

/// Follows the records of one backup back through the older backups.
pub(super) struct Chain {
    top: Outline,
    /// The last backup of the same history that the chain has seen.
    newer: Outline,
    /// The chain has every record from this offset on.
    pub(super) front: u64,
}

impl Chain {
    pub(super) fn of(top: &Outline) -> Chain {
        Chain { top: top.clone(), newer: top.clone(), front: top.offsets.start }
    }

    /// Offers the next older backup. The first one must be the top itself.
    pub(super) fn link(&mut self, older: &Outline) -> Link {
        let valid_end = match self.top.valid_end(older) {
            _ if mutant::on(Mutant::RestoreAcrossHistories) => u64::MAX,
            Some(valid_end) => valid_end,
            None => return Link::Apart,
        };
        let newer = std::mem::replace(&mut self.newer, older.clone());
        // Catalogs of version 2 do not name a forced run. It shows if the log became shorter.
        let has_shrunk =
            newer.valid_end(older).is_some_and(|end| newer.offsets.end < end.min(older.durable_end));
        let is_forced = older.since != self.top.since || has_shrunk;
        if is_forced && !mutant::on(Mutant::RestoreAcrossForce) {
            return Link::Broken;
        }
        if !mutant::on(Mutant::RestoreAcrossGap) {
            if older.offsets.end < self.front {
                return Link::Broken;
            }
            // A crash may have replaced records that were not durable. And only a record from
            // before a new epoch proves that `reset_to` did not begin that epoch.
            if older.durable_end < self.front || valid_end <= self.front {
                return Link::Apart;
            }
        }
        self.front = self.front.min(older.offsets.start);
        // Values that describe truncated records may only stand in for the time before those.
        let last = if valid_end >= older.offsets.end { u64::MAX } else { valid_end };
        Link::Joins(older.first_end.map_or(0..0, |first| first..last.saturating_add(1)))
    }
}

/// Returns the ends to which the last of `backups` can be restored, unless that cuts a batch. They are sorted
/// by number.
pub(super) fn restorable(backups: &[Outline]) -> OffsetRanges {
    let mut found = OffsetRanges::default();
    let Some(top) = backups.last() else { return found };
    let (mut chain, all) = (Chain::of(top), top.offsets.start..top.offsets.end.saturating_add(1));
    for older in backups.iter().rev() {
        match chain.link(older) {
            Link::Joins(ends) => found.insert(super::part::overlap(&ends, &all)),
            Link::Apart => {}
            Link::Broken => break,
        }
        if found.covers(&all) {
            break;
        }
    }
    found
}

/// A restore that works.
#[derive(Debug, Clone, Copy)]
pub(super) struct Point {
    pub(super) number: u64,
    pub(super) end: u64,
}

/// The points on both sides of an offset.
pub(super) struct Nearest {
    pub(super) below: Option<Point>,
    pub(super) above: Option<Point>,
}

/// Returns the last point at or below `end`, and the first one above it. Where several backups have
/// a record, only the newest counts.
pub(super) fn nearest(mut backups: &[Outline], end: u64) -> Nearest {
    let (mut below, mut above): (Option<Point>, Option<Point>) = (None, None);
    let mut taken = OffsetRanges::default();
    while let Some((Outline { number, offsets, .. }, older)) = backups.split_last() {
        for ends in super::part::without(restorable(backups), &taken).iter() {
            let (lower, higher) = (end.min(ends.end - 1), end.saturating_add(1).max(ends.start));
            if ends.contains(&lower) && below.is_none_or(|it| it.end < lower) {
                below = Some(Point { number: *number, end: lower });
            }
            if ends.contains(&higher) && above.is_none_or(|it| it.end > higher) {
                above = Some(Point { number: *number, end: higher });
            }
        }
        taken.insert(offsets.start.saturating_add(1)..offsets.end.saturating_add(1));
        backups = older;
    }
    Nearest { below, above }
}
