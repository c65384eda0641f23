//! The entry points of a survey. They run it through the log's shared journal, once or twice.
//!
//! Invariant: the survey that a caller gets has used no guess other than those that the caller has accepted.

use std::path::Path;

use super::files::journal_place::JournalPlace;
use super::files::places::Places;
use super::guesses;
use super::rebuild::guessing::{Effort, Guessing};
use super::survey::stages::{Request, survey_in};
use super::survey::{Basis, Survey};
use crate::disk::Disk;
use crate::error::Result;
use crate::manifest::OffsetRanges;
use crate::recovery::SegmentFindings;
use crate::recovery::redo::{Fate, JournalFiles, Redo};
use crate::support::mutant::{self, Mutant};

/// Reads the log in `directory`, and searches the directory recursively for missing records. This
/// function changes no files, and uses no guess.
///
/// # Errors
/// Returns an error if the directory or the MANIFEST cannot be read, if the system refuses a read,
/// or if a newer version of Stonelog wrote one of the files. Returns
/// [`Error::Damaged`](crate::Error::Damaged) if no file contains the log's uuid.
pub fn survey(disk: &dyn Disk, directory: &Path, basis: Basis) -> Result<Survey> {
    survey_with(disk, directory, basis, &Places::default())
}

/// Like [`survey()`], but also searches `places` for missing records.
///
/// # Errors
/// The same errors as [`survey()`].
pub fn survey_with(disk: &dyn Disk, directory: &Path, basis: Basis, places: &Places) -> Result<Survey> {
    survey_accepting(disk, directory, basis, places, &OffsetRanges::default())
}

/// Like [`survey_with()`], but for a check. It reuses the inspection results in `seen`, which must be up to
/// date, so it does not read intact stores again. If hundreds of places are damaged, it may find fewer guesses.
///
/// # Errors
/// The same errors as [`survey()`].
pub fn survey_seen(
    disk: &dyn Disk,
    directory: &Path,
    basis: Basis,
    places: &Places,
    seen: &[SegmentFindings],
) -> Result<Survey> {
    let redo = Redo::find(disk, disk, directory, &JournalFiles)?;
    let accepted = &OffsetRanges::default();
    Ok(*survey_inside(
        &redo,
        disk,
        directory,
        places,
        Request { basis, seen, accepted, effort: Effort::Brief },
    )?)
}

/// Like [`survey_with()`], but uses the guesses for the offsets in `accepted`. A range of `accepted` may
/// also name records that an earlier repair has given up, if it names no others.
///
/// # Errors
/// The same errors as [`survey()`].
pub fn survey_accepting(
    disk: &dyn Disk,
    directory: &Path,
    basis: Basis,
    places: &Places,
    accepted: &OffsetRanges,
) -> Result<Survey> {
    let redo = Redo::find(disk, disk, directory, &JournalFiles)?;
    Ok(*survey_inside(
        &redo,
        disk,
        directory,
        places,
        Request { basis, seen: &[], accepted, effort: Effort::Full },
    )?)
}

/// `inside` reaches the log's files, and `redo` is what its shared journal has.
///
/// A guess can change all that follows from its record, such as the log's end. So if the first pass has used a
/// guess that the caller has not accepted, a second pass does without it.
///
/// The survey is boxed, because each function below would otherwise have copies of it on the stack.
pub(super) fn survey_inside(
    redo: &Redo,
    inside: &dyn Disk,
    directory: &Path,
    places: &Places,
    request: Request<'_>,
) -> Result<Box<Survey>> {
    let with_guesses = one_pass(redo, inside, directory, places, request, &Guessing::All)?;
    let accepted = guesses::accepted_among(&with_guesses.guessed, &with_guesses.mends, request.accepted);
    if accepted == with_guesses.guessed || mutant::on(Mutant::RepairGuessUnasked) {
        return Ok(with_guesses);
    }
    let request = Request { seen: &with_guesses.scanned, ..request };
    let mut survey = one_pass(redo, inside, directory, places, request, &Guessing::Only(accepted))?;
    survey.with_guesses = Some(with_guesses);
    Ok(survey)
}

fn one_pass(
    redo: &Redo,
    inside: &dyn Disk,
    directory: &Path,
    places: &Places,
    request: Request<'_>,
    guessing: &Guessing,
) -> Result<Box<Survey>> {
    let disk = redo.view(inside, directory);
    let search = |places: &Places| {
        places.unless_refused(&disk, directory, |reach| survey_in(reach, request, guessing))
    };
    let mut survey = match redo.lost_stores(directory) {
        None => search(places)?,
        Some((path, lost)) => {
            let journal = JournalPlace { path, bytes: lost.bytes().into() };
            let mut survey = search(&journal.after(places))?;
            journal.copy_into(&mut survey.arranged, places);
            survey.end.last_lost_with_writes = lost.last_id();
            survey.was_damaged = true;
            survey
        }
    };
    // A rebuilt MANIFEST has no link, so its assessment knows nothing of the journal.
    let has_lost_link = redo.fate().is_none() && survey.rebuilt.is_some() && survey.findings.listing.journal;
    if has_lost_link {
        let note = "the link to the log's shared journal is lost, so any number of its newest records can be missing";
        survey.notes.push(note.to_string());
    }
    if has_lost_link || redo.fate() == Some(Fate::EndUnknown) {
        survey.end.lacks_journal = true;
        survey.was_damaged = true;
    }
    survey.notes.extend(redo.cause());
    Ok(survey)
}
