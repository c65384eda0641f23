//! Opens the log of a journal, repairs it if it must, and finds the members of earlier runs.
//!
//! Invariant: a repair can make the log look whole. So `PARTS` has each part, with its doubts, before a
//! repair that loses anything.

use std::path::Path;

use super::members::Members;
use crate::disk::Disk;
use crate::error::{Error, Result};
use crate::format::redo::Record;
use crate::log::Log;
use crate::options::{AutoRepair, DamagePolicy, Options};
use crate::recovery::redo::{self, Contents, Coverage, Wanted, parts_file};
use crate::repair::automatic;
use crate::support::mutant::{self, Mutant};
use crate::support::sync::{Mutex, lock};

pub(super) struct Opened {
    pub(super) log: Log,
    /// Whether the table has something that the next opening would not find again.
    pub(super) needs_checkpoint: bool,
}

/// Adds the members that it finds to `members`.
pub(super) fn open(options: &Options, directory: &Path, members: &Mutex<Members>) -> Result<Opened> {
    refuse_other_log(options, directory)?;
    // Recovery cuts off a last commit with a gap, whose other records may have been acknowledged. So this
    // reading comes first. If it fails, the opening or the second reading reports why.
    let before = redo::read(options.disk.as_ref(), directory, Wanted::All).ok();
    let log = open_or_repair(options, directory, members)?;
    let report = log.repaired()?;
    let place = log.core()?.shared.place.clone();

    // Another process may have had the journal in between.
    let is_current = |before: &Contents| before.valid_end == Some((place.uuid, log.offsets().end));
    let mut contents = match before {
        Some(before) if report.is_none() && is_current(&before) => before,
        _ => redo::read(place.disk.as_ref(), &place.directory, Wanted::All)?,
    };
    if report.as_ref().is_some_and(|report| !report.is_lossless()) {
        distrust_log(&mut contents);
    }
    let needs_checkpoint = report.is_some() || contents.has_leftovers;
    warn_of_parts_without_link(&contents, &place.directory);
    lock(members).add_parts(contents.parts);
    Ok(Opened { log, needs_checkpoint })
}

fn open_or_repair(options: &Options, directory: &Path, members: &Mutex<Members>) -> Result<Log> {
    match options.clone().open(directory) {
        Err(Error::Damaged(_) | Error::RepairUnfinished { .. }) => {}
        opened => return opened,
    }
    let set_aside = |disk: &dyn Disk, directory: &Path| {
        if mutant::on(Mutant::JournalDoubtForgotten) {
            return Ok(());
        }
        let contents = redo::read(disk, directory, Wanted::All)?;
        lock(members).add_parts(contents.parts);
        let parts = lock(members).crashed().clone();
        parts_file::replace(disk, directory, &parts)
    };
    automatic::repair_with(&options.clone().auto_repair(AutoRepair::AcceptLoss), directory, &set_aside)?;
    options.clone().open(directory)
}

/// The repair may have found Joins that no reader saw, in a log whose end it has guessed.
fn distrust_log(contents: &mut Contents) {
    for (member, part) in &mut contents.parts {
        if !contents.set_aside.contains(member) {
            part.coverage = Coverage::Unknown;
        }
    }
}

fn warn_of_parts_without_link(contents: &Contents, directory: &Path) {
    let parts = contents.parts.values().filter(|part| part.link.is_none());
    let bytes: u64 = parts.map(redo::Part::bytes).sum();
    if bytes > 0 {
        tracing::warn!(file = %directory.join(parts_file::NAME).display(), bytes,
            "the journal keeps records of logs whose names damage has taken. Once you have repaired and \
             opened all its logs, stop the program and delete this file");
    }
}

/// A journal deletes its records. So it must never take over a log with those of a program.
fn refuse_other_log(options: &Options, directory: &Path) -> Result<()> {
    // Whatever keeps the log from being read is for the opening to report, or to repair.
    let reading = options.clone().on_damage(DamagePolicy::Serve).open_read_only(directory);
    let Ok(log) = reading else { return Ok(()) };
    let first = log.read(log.readable_from(log.offsets().start));
    let has_other_records = first.is_ok_and(|record| Record::decode(&record).is_none());
    if has_other_records || !log.meta_keys("")?.iter().all(|key| key.starts_with("retention/clock")) {
        let why =
            format!("{} contains a log that is no journal. Choose another directory", directory.display());
        return Err(Error::InvalidOption { option: "journal", why });
    }
    Ok(())
}
