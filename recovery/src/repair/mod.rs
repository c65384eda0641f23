//! `plan` shows a repair, `repair` applies it, and `undo` reverts it.
//!
//! The library module `stonelog::internals::repair` plans the repair and moves the files. The commands here
//! read the log and print the plan. With `--apply`, they lock the log, read it, apply the plan, and
//! check the result.
//!
//! Without `--apply`, these commands change nothing. A repair drops or guesses a record only if the
//! operator explicitly lists its offset. This rule forces the operator to read the plan. There is no
//! `--force` flag, because people would type it out of habit.

mod batches;
mod digest;
mod input;
mod outlook;
mod planned;
mod ranges;
mod text;
mod undo;
mod unsearched;
mod words;

use std::ops::Range;
use std::path::{Path, PathBuf};

use stonelog::disk::Disk;
use stonelog::internals::manifest::OffsetRanges;
use stonelog::internals::repair::{self, Basis, Done, Pending, Plan, Session, Survey};
use stonelog::internals::{manifest, names};

use crate::arguments::{Directory, Search};
use crate::exit::{Exit, Failure};
use crate::findings::{self, Finding};
use crate::lock;
use crate::output::{GOOD, Output};
use crate::progress::Progress;

use input::{check_directory, read_whole};
pub(crate) use outlook::Outlook;
pub(crate) use planned::{ActionDocument, RecoveredDocument};
use planned::{Outcome, Planned};
use ranges::{OffsetRange, Offsets};
use text::{Extent, MOST_SHOWN};
pub(crate) use undo::{Arguments as UndoArguments, run as undo};
pub(crate) use unsearched::packed;

const EXAMPLES_PLAN: &str = "\
Examples:
  log-repair plan DIR                       show the plan
  log-repair plan DIR --json > plan.json    save the plan, so that you can review it
  log-repair repair DIR --apply plan.json   apply exactly this plan

This command changes nothing. The exit code is 0 if the log needs no repair, and 4 if the log is damaged.";

const EXAMPLES_REPAIR: &str = "\
Examples:
  log-repair repair DIR                     only show the plan
  log-repair repair DIR --apply             repair the log only if all records can be kept
  log-repair repair DIR --search /backup    also search /backup for missing records
  log-repair repair DIR --apply --accept-loss 120..125
                                            accept the loss of exactly these records
  log-repair repair DIR --apply --accept-guess 17
                                            accept the plan's guess for this record
  log-repair repair DIR --apply plan.json --accept-loss-from plan.json
                                            apply plan.json, and accept the listed losses
  log-repair undo DIR --apply               undo the repair

The repair saves the original files in DIR/repair/. If a repair was interrupted, run the same command again. \
The exit code is 0 if the log needs no repair. It is 1 after a complete repair, and 4 if damage remains.";

/// The options of a plan.
#[derive(Debug, clap::Args)]
pub(crate) struct Choices {
    #[command(flatten)]
    directory: Directory,
    /// Accepts the loss of records A..B (B is not included). Use the exact ranges that the plan
    /// shows. You can repeat this option.
    #[arg(long, value_name = "A..B")]
    accept_loss: Vec<OffsetRange>,
    /// Accepts the loss of the records listed in FILE. FILE contains either a JSON plan or one
    /// range A..B per line.
    #[arg(long, value_name = "FILE")]
    #[arg(value_parser = crate::address::local())]
    accept_loss_from: Option<PathBuf>,
    /// Accepts the plan's guess for the record at OFFSET, such as a corrected bit. A guess can be
    /// wrong, so read its odds first. A range A..B accepts all guesses in it. You can repeat this
    /// option.
    #[arg(long, value_name = "OFFSET")]
    accept_guess: Vec<Offsets>,
    /// Ignores the MANIFEST and builds a new one from the stores. Use this option if the MANIFEST
    /// was restored from an old backup. A damaged MANIFEST is rebuilt even without this option.
    #[arg(long)]
    from_stores: bool,
    #[command(flatten)]
    search: Search,
    /// Prints every step of the plan, even if the plan is long.
    #[arg(long)]
    all: bool,
    /// Prints JSON instead of text.
    #[arg(long)]
    json: bool,
}

/// Shows what a repair would do, and which records would be lost.
#[derive(Debug, clap::Args)]
#[command(after_help = EXAMPLES_PLAN)]
pub(crate) struct PlanArguments {
    #[command(flatten)]
    choices: Choices,
}

/// Repairs a log. Intact records become readable again, and keep their offsets.
///
/// Without --apply, this command only shows the plan.
#[derive(Debug, clap::Args)]
#[command(after_help = EXAMPLES_REPAIR)]
pub(crate) struct RepairArguments {
    #[command(flatten)]
    choices: Choices,
    /// Repairs the log. The optional file PLAN contains the output of `plan --json`. If the log has
    /// changed since you created this file, the command rejects the file.
    #[arg(long, value_name = "PLAN", num_args = 0..=1)]
    #[arg(value_parser = crate::address::local())]
    apply: Option<Option<PathBuf>>,
}

pub(crate) fn plan(arguments: &PlanArguments, output: &mut Output) -> Result<Exit, Failure> {
    Task::new("plan", &arguments.choices)?.show(output)
}

pub(crate) fn repair(arguments: &RepairArguments, output: &mut Output) -> Result<Exit, Failure> {
    Task::new("repair", &arguments.choices)?.run(&arguments.apply, output)
}

struct Task<'a> {
    verb: &'static str,
    choices: &'a Choices,
    /// The offset ranges that the operator has accepted as lost.
    accepted: Vec<Range<u64>>,
    /// The digest costs a pass over all files, and only a plan in JSON has one.
    needs_digest: bool,
}

impl<'a> Task<'a> {
    fn new(verb: &'static str, choices: &'a Choices) -> Result<Task<'a>, Failure> {
        let mut accepted: Vec<Range<u64>> = choices.accept_loss.iter().map(|range| range.0.clone()).collect();
        if let Some(path) = &choices.accept_loss_from {
            accepted.extend(ranges::named_by(path)?);
        }
        Ok(Task { verb, choices, accepted, needs_digest: choices.json })
    }

    fn run(mut self, apply: &Option<Option<PathBuf>>, output: &mut Output) -> Result<Exit, Failure> {
        self.needs_digest |= matches!(apply, Some(Some(_)));
        match apply {
            None => self.show(output),
            Some(plan) => self.apply(plan.as_deref(), output),
        }
    }

    fn directory(&self) -> &Path {
        &self.choices.directory.path
    }

    fn basis(&self) -> Basis {
        if self.choices.from_stores { Basis::Stores } else { Basis::Manifest }
    }

    fn accepted_guesses(&self) -> OffsetRanges {
        let mut accepted = OffsetRanges::default();
        for offsets in &self.choices.accept_guess {
            accepted.insert(offsets.0.clone());
        }
        accepted
    }

    /// The maximum number of list items to print.
    fn most_shown(&self) -> usize {
        if self.choices.all { usize::MAX } else { MOST_SHOWN }
    }

    fn extent(&self) -> Extent {
        Extent { most: self.most_shown(), steps: self.choices.all }
    }

    fn progress(&self, output: &Output) -> Progress {
        // The plan needs one pass over all files (three passes with `--from-stores`). Hashing the
        // files for the digest needs one more pass.
        let passes = if self.choices.from_stores { 3 } else { 1 } + u64::from(self.needs_digest);
        Progress::of_directory(self.directory(), passes, output.wants_progress())
    }

    /// Prints the plan.
    fn show(&self, output: &mut Output) -> Result<Exit, Failure> {
        let progress = self.progress(output);
        let disk = progress.read_only_disk(self.directory());
        check_directory(&disk, self.directory())?;
        refuse_unfinished(&disk, self.directory())?;
        let places = self.choices.search.places(&progress)?;
        repair::refuse_occupied(&disk, self.directory())?;
        let survey = repair::survey_accepting(
            &disk,
            self.directory(),
            self.basis(),
            &places,
            &self.accepted_guesses(),
        );
        let is_unknown = match &survey {
            Ok(survey) => survey.state().is_none(),
            Err(error) => matches!(error, stonelog::Error::Damaged(_)),
        };
        if is_unknown && !self.choices.json {
            progress.end();
            let plan = format!(
                "log-repair plan {}{}",
                names::shell(self.directory()),
                self.choices.search.options()
            );
            if unsearched::advise(&packed(&disk, self.directory()), &plan, output)? {
                return Ok(Exit::Damage);
            }
        }
        let in_use = lock::holder(self.directory());
        let planned = self.planned(&disk, &survey?)?;
        disk.refuse_busy()?;
        progress.end();
        let exit = Exit::of(planned.has_damage || planned.lacks_jobs() || !planned.unsearched.is_empty());
        if self.choices.json {
            output.document(&planned.document(in_use, None, exit))?;
        } else if exit == Exit::Damage || !planned.plan.beyond.is_empty() || !output.is_quiet() {
            text::plan(&planned, in_use, self.extent(), output)?;
        }
        Ok(exit)
    }

    /// If the end of the log is unknown, the end of the highest accepted range sets it. But a range
    /// that lies among the known records says nothing about the end.
    fn stated_end(&self, survey: &Survey) -> Option<u64> {
        let highest = self.accepted.iter().max_by_key(|range| (range.end, range.start))?;
        let asked_from = repair::plan(survey, None).ok().and_then(|plan| plan.asks_from());
        let is_known_loss = asked_from.is_some_and(|from| highest.start < from && highest.end <= from);
        (!is_known_loss).then_some(highest.end)
    }

    fn planned(&self, disk: &dyn Disk, survey: &Survey) -> Result<Planned, Failure> {
        let plan = repair::plan(survey, self.stated_end(survey))?;
        let mut planned = self.planned_as(plan, disk, survey)?;
        if planned.plan.recovered_snapshots().len() == 0
            && let Some(why) = lost_snapshot(disk, survey)?
        {
            // The plan for a crashed log has steps too, but the next opening takes them by itself.
            if !planned.has_damage {
                return Err(Failure::Left(why));
            }
            planned.plan.unknown.push(why);
        }
        Ok(planned)
    }

    fn planned_as(&self, plan: Plan, disk: &dyn Disk, survey: &Survey) -> Result<Planned, Failure> {
        let digest = self.needs_digest.then(|| digest::of(disk, self.directory())).transpose()?;
        let accepted = self.accepted.clone();
        let mut planned =
            Planned::new(self.verb, self.directory(), self.basis(), plan, survey, digest, accepted);
        planned.searched = self.choices.search.options();
        planned.note_accepted_guesses(&self.accepted_guesses());
        planned.note_given_up_jobs();
        Ok(planned)
    }

    /// Repairs the log. `wanted` is an optional plan file. If that plan is outdated, this function
    /// fails and changes nothing.
    fn apply(&self, wanted: Option<&Path>, output: &mut Output) -> Result<Exit, Failure> {
        let progress = self.progress(output);
        let disk = progress.disk();
        check_directory(disk.as_ref(), self.directory())?;
        let places = self.choices.search.places(&progress)?;
        let mut session = Session::lock_with(disk.clone(), self.directory(), places)?;
        match session.pending()? {
            Some(Pending::Repair { .. }) => {
                let done = session.resume()?;
                return self.report(&session, &progress, None, &done, output);
            }
            Some(pending @ Pending::Undo { .. }) => return Err(interrupted(self.directory(), pending)),
            None => {}
        }
        let reading = progress.read_only_disk(self.directory());
        session.accept_guesses(self.accepted_guesses());
        let planned = self.planned(&reading, &session.survey(self.basis())?)?;
        // The check after the repair must see the log as everybody else does.
        session.accept_guesses(OffsetRanges::default());
        reading.refuse_busy()?;
        progress.end();
        if let Some(path) = wanted {
            check_fresh(&planned, path, self.directory())?;
        }
        let refused = planned.plan.accepts(&self.accepted).err();
        if planned.plan.is_nothing() || refused.is_some() {
            let exit = Exit::of(refused.is_some() || planned.lacks_jobs());
            if self.choices.json {
                output.document(&planned.document(None, None, exit))?;
            } else if exit == Exit::Damage || !output.is_quiet() {
                text::plan(&planned, None, self.extent(), output)?;
            }
            return refused.map_or(Ok(exit), |refused| Err(Failure::Left(planned.refusal(&refused))));
        }
        if !self.choices.json && !output.is_quiet() {
            text::summary(&planned, self.extent(), output)?;
            output.flush()?;
        }
        progress.search();
        progress.begin();
        let done = session.apply(&planned.plan, &self.accepted)?;
        self.report(&session, &progress, Some(&planned), &done, output)
    }

    /// Checks the repaired log and prints the result.
    fn report(
        &self,
        session: &Session,
        progress: &Progress,
        planned: Option<&Planned>,
        done: &Done,
        output: &mut Output,
    ) -> Result<Exit, Failure> {
        let after = session.survey(Basis::Manifest)?;
        let left = repair::plan(&after, None)?;
        let lost_snapshot = lost_snapshot(&progress.read_only_disk(self.directory()), &after)?;
        progress.end();
        lost_snapshot.iter().for_each(|why| output.remark(why));
        let exit = if left.is_nothing() && lost_snapshot.is_none() { Exit::Corrected } else { Exit::Damage };
        if self.choices.json {
            let outcome = Some(Outcome::of(done, &left));
            match planned {
                Some(planned) => output.document(&planned.document(None, outcome, exit))?,
                None => {
                    let planned =
                        self.planned_as(left, &progress.read_only_disk(self.directory()), &after)?;
                    output.document(&planned.document(None, outcome, exit))?;
                }
            }
            return Ok(exit);
        }
        if output.is_quiet() && exit == Exit::Corrected {
            return Ok(exit);
        }
        match planned {
            Some(_) => output.line("")?,
            None => output.paragraph(GOOD, "The interrupted repair was finished.")?,
        }
        let lost = planned.map_or(0, |it| it.plan.to_mark().map(|range| range.end - range.start).sum());
        text::result(self.directory(), lost, &left, done, self.most_shown(), output)?;
        Ok(exit)
    }
}

/// Describes an unusable snapshot that the program cannot do without. Only a backup can help.
fn lost_snapshot(disk: &dyn Disk, survey: &Survey) -> Result<Option<String>, Failure> {
    let newest = findings::damaged_snapshots(disk, &survey.findings)?.pop();
    Ok(newest.filter(Finding::is_damage).map(|finding| {
        if finding.code == findings::Code::SnapshotCutOff {
            return format!("{}. No repair can undo that, so {}", finding.what, finding.next);
        }
        let file = finding.file.unwrap_or_default();
        format!("the snapshot {file} is damaged, and no repair can rebuild it. The search found no intact copy. To take one from a backup, add --search BACKUP")
    }))
}

/// Returns an error if a repair, an undo, a backup or an import is unfinished.
pub(crate) fn refuse_unfinished(disk: &dyn Disk, directory: &Path) -> Result<(), Failure> {
    let exists = |name: &str| disk.exists(&directory.join(name)).unwrap_or(false);
    if exists(names::UNFINISHED_BACKUP) && !exists(manifest::FILE_NAME) {
        return Err(stonelog::Error::BackupUnfinished { directory: directory.to_path_buf() }.into());
    }
    if exists(names::UNFINISHED_IMPORT) && !exists(manifest::FILE_NAME) {
        return Err(Failure::Left(names::unfinished_import(directory)));
    }
    repair::pending(disk, directory)?.map_or(Ok(()), |pending| Err(interrupted(directory, pending)))
}

/// Creates the error for an unfinished repair or undo. The message says how to finish the
/// operation.
fn interrupted(directory: &Path, pending: Pending) -> Failure {
    let directory = names::shell(directory);
    Failure::Left(match pending {
        Pending::Repair { number } => format!(
            "repair {number} of {directory} was interrupted. No data is lost. To undo the repair, use `log-repair \
             undo`. To finish the repair, run: log-repair repair {directory} --apply"
        ),
        Pending::Undo { number } => format!(
            "the undo of repair {number} of {directory} was interrupted. No data is lost. To finish the undo, run: \
             log-repair undo {directory} --apply"
        ),
    })
}

/// Returns an error if the log has changed since the plan file was written.
fn check_fresh(planned: &Planned, path: &Path, directory: &Path) -> Result<(), Failure> {
    let shown = names::shell(path);
    let unreadable = |error: String| {
        Failure::Said(format!(
            "the plan {shown} cannot be read: {error}. To write a plan, run: log-repair plan {} --json",
            names::shell(directory)
        ))
    };
    let bytes = read_whole(path).map_err(|error| unreadable(error.to_string()))?;
    let file = serde_json::from_slice(&bytes).map_err(|error| unreadable(error.to_string()))?;
    planned.check_fresh(&file).map_err(|why| {
        Failure::Left(format!(
            "the plan {shown} is outdated: {why}. Nothing was changed. To make a new plan, run: log-repair plan \
             {} --json",
            names::shell(directory)
        ))
    })
}
