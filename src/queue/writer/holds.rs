//! Keeps the records that a backup with a hold has not copied yet, so that each point can be restored.
//!
//! Only the jobs of the first segment move. So while that is held, no job moves twice. Invariant: a hold never
//! makes a call fail. Whatever needs the space deletes held segments too, and warns.

use super::ledger::Ledger;
use super::warnings::{Topic, report};
use crate::error::Result;
use crate::log::{BackupHold, SegmentInfo};

/// The hold of one place of backups.
#[derive(Debug)]
pub(super) struct Hold {
    name: String,
    /// The first record that the backups lack.
    unsaved: u64,
    /// The records from here on fit into the hold's size.
    within_size: u64,
}

impl Hold {
    fn first_held(&self) -> u64 {
        self.unsaved.max(self.within_size)
    }
}

/// The holds of all backups, as they are now.
#[derive(Debug)]
pub(super) enum Holds {
    Known(Vec<Hold>),
    /// Their files cannot be read now, so they may hold anything.
    Unknown,
}

impl Holds {
    /// The segments that end at or before this offset are not held.
    pub(super) fn first_held(&self) -> u64 {
        match self {
            Holds::Known(holds) => holds.iter().map(Hold::first_held).min().unwrap_or(u64::MAX),
            Holds::Unknown => 0,
        }
    }
}

pub(super) fn current(ledger: &mut Ledger) -> Holds {
    read(ledger).map(Holds::Known).unwrap_or_else(|error| {
        ledger.warnings.failed_upkeep("reading the holds of backups", &error);
        Holds::Unknown
    })
}

fn read(ledger: &Ledger) -> Result<Vec<Hold>> {
    let with_size = |BackupHold { name, unsaved, most_bytes }| Hold {
        name,
        unsaved,
        within_size: first_within(&ledger.log.segments(), most_bytes),
    };
    Ok(ledger.log.engine()?.holds_of_backups()?.into_iter().map(with_size).collect())
}

/// Warns if the records before `front`, which are now deleted, had some that a backup lacks.
pub(super) fn warn_if_broken(ledger: &mut Ledger, holds: &Holds, front: u64) {
    let Holds::Known(holds) = holds else { return };
    let Some(hold) = holds.iter().find(|hold| hold.unsaved < front) else { return };
    if !ledger.warnings.begin_pause(Topic::Holds) {
        return;
    }
    let name = hold.name.as_str();
    let offsets = tracing::field::debug(hold.unsaved..front);
    if front <= hold.within_size {
        report!(ledger.warnings, warn, hold = name, offsets = &offsets;
            "the queue deletes records that a backup lacks, because they exceed the size of its hold. No \
             job is lost, but no point before the next backup can be restored. Back up more often, or \
             raise the hold's size");
    } else {
        report!(ledger.warnings, warn, hold = name, offsets = &offsets;
            "the queue deletes records that a backup holds, because it needs their space. No job is lost, \
             but no point before the next backup can be restored. Back up more often, raise max_bytes, or \
             free some disk space");
    }
}

/// The first offset of the newest segments that have at most `most_bytes`. The last one is always among them.
fn first_within(segments: &[SegmentInfo], most_bytes: u64) -> u64 {
    let mut bytes = 0u64;
    for (age, segment) in segments.iter().rev().enumerate() {
        bytes = bytes.saturating_add(segment.length);
        if age > 0 && bytes > most_bytes {
            return segment.end;
        }
    }
    0
}
