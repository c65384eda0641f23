//! Applies an automatic repair on a full disk. The program can free space, but only with an open log.
//!
//! Invariant: until the repair's journal exists, no record is given up, and no evidence of a loss goes. A
//! correction in place can remove such evidence, so the MANIFEST lists the missing records first. So the
//! report is complete after a crash at any step.

use std::ops::Range;
use std::path::Path;

use super::sparing::{Overwrite, take_savings};
use super::{lacks_space, reports};
use crate::disk::quota::BLOCK_BYTES;
use crate::disk::{self, Disk, OpenMode};
use crate::error::{Error, Result};
use crate::format::names;
use crate::manifest::file::{Failure, ManifestFile, remove_if_present};
use crate::manifest::{self, OffsetRanges, Reading};
use crate::repair::apply::session::Session;
use crate::repair::apply::stage::{first_sectors, read_what_can_be_read, sync_dir};
use crate::repair::files::corrected_view::View;
use crate::repair::files::places::Places;
use crate::repair::files::zeros::end_of_data;
use crate::repair::plan::Plan;
use crate::repair::survey::Survey;
use crate::support::mutant::{self, Mutant};

const PIECE_BYTES: u32 = 1 << 20;

/// Applies `plan`, and frees space for it. What has the least value goes first.
pub(super) fn apply(session: &Session, survey: &Survey, mut plan: Plan) -> Result<()> {
    let (disk, directory) = session.directory();
    let savings = take_savings(&mut plan, survey);
    for (id, needed) in savings.needed_lengths {
        cut_zeros(disk, &directory.join(names::store(id)), needed)?;
    }
    let with_room = |plan: &mut Plan, step: &dyn Fn(&mut Plan) -> Result<()>| {
        let outcome = step(plan);
        if !lacks_space(&outcome) {
            return outcome;
        }
        delete(session, plan, &savings.derived)?;
        step(plan)
    };
    if !savings.overwrites.is_empty() && !mutant::on(Mutant::RepairDamageUnlisted) {
        with_room(&mut plan, &|plan| list_damage(session, plan, &savings.missing))?;
    }
    for overwrite in &savings.overwrites {
        with_room(&mut plan, &|_| grow(disk, directory, overwrite))?;
        write_in_place(disk, directory, &plan, overwrite)?;
    }
    let apply = |plan: &Plan| session.apply(plan, &plan.to_accept()).map(drop);
    let mut outcome = with_room(&mut plan, &|plan| apply(plan));
    // The records that the repair has restored from such stores are durable by now.
    if lacks_space(&outcome) && !savings.copies && !savings.dropped.is_empty() {
        delete(session, &mut plan, &savings.dropped)?;
        outcome = apply(&plan);
    }
    if lacks_space(&outcome) && !savings.copies && reports::give_way(disk, directory)? {
        outcome = apply(&plan);
    }
    outcome
}

/// Deletes `files` durably, so that `plan` need not move them aside.
fn delete(session: &Session, plan: &mut Plan, files: &[String]) -> Result<()> {
    let (disk, directory) = session.directory();
    files.iter().try_for_each(|name| remove_if_present(disk, &directory.join(name)))?;
    plan.take_out.retain(|name| !files.contains(name));
    sync_dir(disk, directory)
}

/// Writes a MANIFEST that lists the `missing` records as damaged. After a crash, they could otherwise pass
/// for a torn write, or lie in a sealed store that no opening reads.
fn list_damage(session: &Session, plan: &mut Plan, missing: &OffsetRanges) -> Result<()> {
    let (disk, directory) = session.directory();
    let Reading::Whole { mut state, generation, watermark, .. } = manifest::read(disk, directory)? else {
        return Ok(());
    };
    if missing.iter().all(|offsets| state.damaged.covers(&offsets)) {
        return Ok(());
    }
    missing.iter().for_each(|offsets| state.damaged.insert(offsets));
    let generation = generation.saturating_add(1);
    ManifestFile::create_unrecovered(session.shared_disk(), directory, state, generation, watermark)
        .map_err(Failure::into_error)?;
    plan.generation = generation.saturating_add(1);
    Ok(())
}

/// Reserves the space for the records that a store gets back at its end.
fn grow(disk: &dyn Disk, directory: &Path, overwrite: &Overwrite) -> Result<()> {
    let Some(length) = overwrite.grown_length else { return Ok(()) };
    let path = directory.join(names::store(overwrite.mend.id));
    disk::retry_interrupted(|| disk.open(&path, OpenMode::ReadWrite)?.reserve(length))
        .map_err(|error| Error::io_or_no_space("reserving space in", &path, length, error))
}

/// Frees the reserved space of a store, which has only zeros. The first `needed` bytes stay.
fn cut_zeros(disk: &dyn Disk, path: &Path, needed: u64) -> Result<()> {
    let failed = |error| Error::io("shortening", path, None, error);
    let file = disk::retry_interrupted(|| disk.open(path, OpenMode::ReadWrite)).map_err(failed)?;
    let length = disk::retry_interrupted(|| file.length()).map_err(failed)?;
    let kept = end_of_data(file.as_ref(), needed..length).next_multiple_of(BLOCK_BYTES);
    if kept >= length {
        return Ok(());
    }
    disk::retry_interrupted(|| file.set_length(kept)).map_err(failed)?;
    disk::sync_file(disk, file.as_ref()).map_err(|error| Error::failed_sync(path, error))
}

/// Splits `range` into buffers of zeros, each with its position.
fn pieces(range: Range<u64>) -> impl Iterator<Item = (u64, Vec<u8>)> {
    range.clone().step_by(PIECE_BYTES as usize).map(move |position| {
        let length = u32::try_from(range.end - position).unwrap_or(PIECE_BYTES).min(PIECE_BYTES);
        (position, vec![0; length as usize])
    })
}

fn write_in_place(disk: &dyn Disk, directory: &Path, plan: &Plan, overwrite: &Overwrite) -> Result<()> {
    let path = directory.join(names::store(overwrite.mend.id));
    let places = Places::default();
    let view = View::new(disk, directory, &places, &plan.arranged);
    let open = |disk: &dyn Disk, mode| {
        disk::retry_interrupted(|| disk.open(&path, mode))
            .map_err(|error| Error::io("opening", &path, None, error))
    };
    let corrected = open(&view, OpenMode::Read)?;
    let file = open(disk, OpenMode::ReadWrite)?;
    let first = first_sectors(&plan.state, &overwrite.mend);
    // The zeros come first, because a correction may lie in the same bytes.
    for (position, zeros) in overwrite.zeros.iter().cloned().flat_map(pieces) {
        if let Err(error) = disk::write_all_at(file.as_ref(), &zeros, position) {
            tracing::warn!(%error, file = %path.display(), position, "a record stays unreadable");
        }
    }
    for (position, mut piece) in overwrite.positions.iter().flat_map(pieces) {
        if let Err(error) = disk::read_exact_at(corrected.as_ref(), &mut piece, position) {
            let failed = |error| Error::failed_read(&path, Some(position), error);
            // Zeros may replace only the bytes that the survey could not read either.
            if disk::is_refusal(&error) || position > 0 || overwrite.mend.unreadable.is_empty() {
                return Err(failed(error));
            }
            read_what_can_be_read(corrected.as_ref(), &mut piece, position, &overwrite.mend)
                .map_err(failed)?;
        }
        let rest = usize::try_from(position).ok().and_then(|position| first.get(position..));
        piece.iter_mut().zip(rest.unwrap_or_default()).for_each(|(byte, right)| *byte = *right);
        disk::write_all_at(file.as_ref(), &piece, position)
            .map_err(|error| Error::io_or_no_space("writing", &path, piece.len() as u64, error))?;
    }
    disk::sync_file(disk, file.as_ref()).map_err(|error| Error::failed_sync(&path, error))
}
