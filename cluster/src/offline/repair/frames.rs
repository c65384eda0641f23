//! The first half of a log's repair: what `log-repair` does, without knowledge of entries. It
//! searches for missing frames, and rebuilds a MANIFEST.
//!
//! Invariant: this works on an overlay. So it may give up frames before the operator has agreed. But
//! it uses a guess, such as a corrected bit, only if the operator has accepted guesses.

use std::io;
use std::ops::Range;
use std::path::Path;
use std::sync::Arc;

use stonelog::disk::{Disk, OpenMode, read_up_to};
use stonelog::internals::names;
use stonelog::internals::recovery::JournalCache;
use stonelog::internals::repair::{Action, Basis, Cause, Places, Plan, Recovered, Session, Survey, plan};

use crate::support::io::shell;

/// What the frames of a log needed.
#[derive(Debug, Default)]
pub(crate) struct Cure {
    /// What was wrong, for the operator. Empty if the log's own start would have done.
    pub(super) damage: Vec<String>,
    /// The indexes of the entries that are intact again.
    pub(super) recovered: Vec<Range<u64>>,
    /// The entries that can only be guessed, each in a sentence for the operator.
    pub(super) guesses: Vec<String>,
    /// Whether the files do not show where the log ended.
    pub(super) is_end_unknown: bool,
    /// Whether the node's journal may have had more entries, and has lost them.
    pub(super) lacks_journal: bool,
    /// Whether the log has used the journal, and has lost its end. The witness may then be behind too.
    pub(super) may_exceed_witness: bool,
}

/// Whether the operator lets a repair use its guesses.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Guesses {
    Refused,
    Accepted,
}

impl Guesses {
    fn choose(self, survey: &Survey) -> &Survey {
        match self {
            Guesses::Refused => survey,
            Guesses::Accepted => survey.with_all_guesses(),
        }
    }
}

/// Makes the log in `directory` fit to be opened. Other files prove that it had the entries below
/// `known_end`.
pub(crate) fn cure(
    disk: &Arc<dyn Disk>,
    directory: &Path,
    places: Places,
    known_end: u64,
    journal: &JournalCache,
    guesses: Guesses,
) -> io::Result<Cure> {
    if !disk.exists(directory)? {
        disk.create_dir(directory)?;
    }
    free_lock(&**disk, directory)?;
    let files: Vec<_> = disk.list(directory)?.into_iter().filter(|file| !file.is_directory).collect();
    let has_store = files.iter().any(|file| file.name.ends_with(".store") && file.length > 0);
    let surveyed = Session::lock_with(disk.clone(), directory, places).and_then(|session| {
        let session = session.journal_cache(journal);
        let survey = session.survey(Basis::Manifest)?;
        let plan = choose(guesses.choose(&survey), known_end)?;
        Ok((plan, survey, session))
    });
    let (plan, survey, session) = match surveyed {
        Err(stonelog::Error::RepairRefused { .. } | stonelog::Error::Damaged(_)) if !has_store => {
            // No record is left to save, so the log begins anew.
            for file in &files {
                disk.remove(&directory.join(&file.name))?;
            }
            let damage = vec!["Its files are missing.".to_string()];
            return Ok(Cure { damage, is_end_unknown: true, ..Cure::default() });
        }
        Err(error @ (stonelog::Error::RepairRefused { .. } | stonelog::Error::Damaged(_))) => {
            return Err(io::Error::other(format!(
                "{error}. Add --search with a backup. To give up all its records, move {} away",
                shell(directory)
            )));
        }
        surveyed => surveyed?,
    };
    let survey = guesses.choose(&survey);
    let damage = describe(survey, &plan);
    if !damage.is_empty() && !plan.is_nothing() {
        session.apply(&plan, &plan.to_accept())?;
    }
    let recovered = plan.recovered.iter().map(|recovered| recovered.offsets.clone()).collect();
    // Without the MANIFEST, a store that is cut off or gone looks like the end of the log.
    let is_end_unknown = plan.loss.open_from.is_some() || survey.rebuilt.is_some();
    let has_lost_last_store =
        survey.findings.listing.journal && survey.may_lack_records_at_its_end() && survey.rebuilt.is_none();
    let may_exceed_witness = survey.lacks_journal() || has_lost_last_store;
    let used = plan.recovered.iter().filter(|recovered| recovered.how.is_guess());
    // What looks like a guess in a log without damage is a torn write.
    let guesses = used.chain(&plan.guesses).filter(|_| !damage.is_empty()).map(describe_guess).collect();
    Ok(Cure {
        damage,
        recovered,
        guesses,
        is_end_unknown,
        lacks_journal: survey.lacks_journal(),
        may_exceed_witness,
    })
}

/// Renames a `LOCK` that has no process id in it. It may be a misnamed store, so the search must see it.
fn free_lock(disk: &dyn Disk, directory: &Path) -> io::Result<()> {
    let entries = disk.list(directory)?;
    if !entries.iter().any(|entry| entry.name == "LOCK" && !entry.is_directory) {
        return Ok(());
    }
    let mut start = [0; 64];
    let length = read_up_to(&*disk.open(&directory.join("LOCK"), OpenMode::Read)?, &mut start, 0)?;
    if length < start.len() && start.is_ascii() {
        return Ok(());
    }
    let mut free = "LOCK.found".to_string();
    while entries.iter().any(|entry| entry.name == free) {
        free.push('_');
    }
    disk.rename(&directory.join("LOCK"), &directory.join(free))
}

/// Makes a plan that keeps every intact entry which may have been acknowledged.
fn choose(survey: &Survey, known_end: u64) -> stonelog::Result<Plan> {
    let usual = plan(survey, None)?;
    if usual.loss.open_from.is_none() && usual.offsets.end >= known_end {
        return Ok(usual);
    }
    let ends = usual.beyond.iter().map(|range| range.end).chain(usual.loss.open_from);
    let intact_end = ends.fold(usual.offsets.end, u64::max);
    // The files may have no room for all known entries. The caller appends the rest.
    plan(survey, Some(intact_end.max(known_end))).or_else(|_| plan(survey, Some(intact_end)))
}

fn describe(survey: &Survey, plan: &Plan) -> Vec<String> {
    let mut damage = Vec::new();
    if survey.rebuilt.is_some() {
        damage.push("Its MANIFEST is missing or damaged, and is built again.".to_string());
    }
    if survey.lacks_journal() {
        damage.push(
            "The node's journal is missing or damaged, and may have had its newest entries.".to_string(),
        );
    }
    let is_declared = survey.state().is_some_and(|state| !state.damaged.is_empty());
    // A start does the same after any crash.
    let is_routine = |action: &Action| match action {
        Action::RewriteStore { mend } => mend.unsynced && !survey.mends.iter().any(|it| it.id == mend.id),
        action => !matches!(action, Action::Drop { .. } | Action::DeclareLost { .. }),
    };
    let has_loss =
        !plan.loss.offsets.is_empty() || (plan.loss.open_from.is_some() && !survey.lacks_journal());
    let is_hit = is_declared || has_loss || !plan.actions.iter().all(is_routine);
    if is_hit || (survey.was_damaged && damage.is_empty()) {
        damage.push("A store is damaged or missing.".to_string());
    }
    damage.extend(missing_stores(plan));
    if plan.has_unplaced {
        damage.push("Some intact entries have no known place. They stay in the old files.".to_string());
    }
    damage
}

fn describe_guess(guess: &Recovered) -> String {
    let chance = guess.how.odds().map_or("unknown".to_string(), |odds| format!("1 in {odds}"));
    format!("entry {}: the chance of a wrong guess is {chance}", guess.offsets.start)
}

fn missing_stores(plan: &Plan) -> Option<String> {
    let mut ids = plan.causes.iter().filter_map(|cause| match cause {
        Cause::Missing { id } => Some(*id),
        _ => None,
    });
    let first = names::store(ids.next()?);
    Some(match ids.count() {
        0 => format!("The file {first} is missing."),
        more => format!("The file {first} and {more} more are missing."),
    })
}
