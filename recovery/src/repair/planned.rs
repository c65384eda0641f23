//! `Planned` combines a repair plan with the log's digest and the accepted losses. This module also
//! defines the JSON output of a plan.

use std::ops::Range;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};
use stonelog::internals::has_streams;
use stonelog::internals::manifest::OffsetRanges;
use stonelog::internals::repair::{Action, Basis, Done, FileAt, How, LossRefused, Plan, Recovered, Survey};
use stonelog::internals::{manifest, names};

use super::batches::{self, Neighbours};
use super::ranges::known_losses;
use super::unsearched::{self, Unsearched};
use super::words;
use crate::exit::Exit;
use crate::lock::Holder;
use crate::output::{self, SCHEMA_VERSION, Span};
use crate::queue::damage::GivenUp;

/// A plan for the log in `directory`.
pub(crate) struct Planned {
    verb: &'static str,
    pub(super) directory: PathBuf,
    pub(super) basis: Basis,
    /// The `--search` options of the command.
    pub(super) searched: String,
    /// Files that may contain missing records.
    pub(super) unsearched: Vec<Unsearched>,
    pub(crate) plan: Plan,
    /// The intact records that may belong to the batches of the lost ones.
    pub(super) neighbours: Vec<Neighbours>,
    pub(super) has_streams: bool,
    /// `None` if the command neither writes nor reads a plan in JSON.
    digest: Option<String>,
    /// The losses that the operator accepts.
    pub(super) accepted: Vec<Range<u64>>,
    /// The guesses that the operator accepts.
    pub(super) accepted_guesses: OffsetRanges,
    /// Whether the log has damage that needs a repair.
    pub(crate) has_damage: bool,
    /// What happened to the log, in one sentence.
    pub(super) cause: String,
    /// The jobs of a queue that this repair does not bring back.
    given_up: Option<GivenUp>,
}

impl Planned {
    pub(crate) fn new(
        verb: &'static str,
        directory: &Path,
        basis: Basis,
        plan: Plan,
        survey: &Survey,
        digest: Option<String>,
        accepted: Vec<Range<u64>>,
    ) -> Planned {
        // The actions below need no repair, because `Log::open` performs them automatically.
        let by_itself = |action: &Action| {
            matches!(
                action,
                Action::Seal { .. }
                    | Action::Copy { .. }
                    | Action::WriteIndex { .. }
                    | Action::TakeOut { .. }
                    | Action::WriteManifest { .. }
            )
        };
        let declared = survey.state().is_some_and(|state| !state.damaged.is_empty());
        let has_damage =
            !plan.loss.is_nothing() || survey.was_damaged || declared || !plan.actions.iter().all(by_itself);
        let has_damage = has_damage
            || plan.recovered.iter().any(words::is_elsewhere)
            || plan.recovered_snapshots().len() > 0;
        // With `--from-stores`, the log counts as damaged only if the plan marks records as lost.
        let has_damage = has_damage && (basis == Basis::Manifest || !plan.loss.is_nothing());
        let cause = words::happened(&plan, survey, basis);
        Planned {
            verb,
            unsearched: unsearched::list(directory, &plan, survey),
            neighbours: batches::neighbours(&plan, survey),
            has_streams: survey.state().is_some_and(|state| has_streams(&state.meta)),
            directory: directory.to_path_buf(),
            basis,
            searched: String::new(),
            plan,
            digest,
            accepted,
            accepted_guesses: OffsetRanges::default(),
            has_damage,
            cause,
            given_up: None,
        }
    }

    /// Warns of offsets for which the operator accepts a guess that the plan does not have.
    pub(super) fn note_accepted_guesses(&mut self, accepted: &OffsetRanges) {
        let recovered = &self.plan.recovered;
        let is_used = |range: &Range<u64>| {
            recovered.iter().any(|it| it.offsets.start < range.end && range.start < it.offsets.end)
        };
        let unused = accepted.iter().filter(|range| !is_used(range));
        let warnings =
            unused.map(|range| format!("the plan needs or has no guess for {}", output::records(&range)));
        self.plan.unknown.extend(warnings);
        self.accepted_guesses = accepted.clone();
    }

    /// Says why the repair has not run, and what would let it run.
    pub(super) fn refusal(&self, refused: &LossRefused) -> String {
        match self.plan.guesses.len() {
            0 => refused.to_string(),
            count => format!(
                "{refused}. To accept the guess for {} instead, use the options that the plan shows",
                output::count(count as u64, "record")
            ),
        }
    }

    /// Adds what a queue has lost for good. An old loss is no news for somebody who looks for no record.
    pub(super) fn note_given_up_jobs(&mut self) {
        let seeks_records = self.has_damage || !self.searched.is_empty();
        self.given_up = GivenUp::find(&self.directory).filter(|given_up| seeks_records || given_up.is_new);
        self.plan.unknown.extend(self.given_up.as_ref().map(GivenUp::sentence));
    }

    /// Whether `check` reports jobs that a queue lacks, although its log is whole.
    pub(super) fn lacks_jobs(&self) -> bool {
        self.given_up.as_ref().is_some_and(|given_up| given_up.is_new)
    }

    /// Returns an error if the log has changed since the plan was written to a file.
    pub(crate) fn check_fresh(&self, file: &PlanFile) -> Result<(), String> {
        if file.schema_version != SCHEMA_VERSION {
            return Err(format!("the file has version {} of the plan format", file.schema_version));
        }
        if Some(&file.digest) != self.digest.as_ref() {
            return Err("the log has changed since the plan was made".to_string());
        }
        if file.from_stores != (self.basis == Basis::Stores) {
            return Err("the plan was made with a different --from-stores option".to_string());
        }
        let now: Vec<String> = self.plan.actions.iter().map(ToString::to_string).collect();
        if file.actions.iter().map(|action| &action.what).ne(&now) {
            return Err(
                "the repair steps have changed, for example because of different --accept-loss or --accept-guess options"
                    .to_string(),
            );
        }
        Ok(())
    }

    /// The plan in one sentence.
    pub(super) fn headline(&self) -> String {
        match &self.given_up {
            Some(given_up) => format!("{}; {}", self.for_records(), given_up.clause()),
            None => self.for_records(),
        }
    }

    fn for_records(&self) -> String {
        let lost = self.plan.loss.offsets.count();
        let left_out: u64 = self.plan.beyond.iter().map(|range| range.end - range.start).sum();
        let back: u64 = self.plan.recovered.iter().map(|it| it.offsets.end - it.offsets.start).sum();
        match () {
            () if self.plan.is_nothing() => "No repair is needed".to_string(),
            () if !self.unsearched.is_empty() => {
                format!(
                    "The plan is incomplete: {} could not be searched",
                    output::count(self.unsearched.len() as u64, "file")
                )
            }
            () if self.plan.loss.open_from.is_some() => {
                "Repair plan: the end of the log is unknown, so records may be lost".to_string()
            }
            () if lost > 0 && !self.plan.guesses.is_empty() => {
                format!(
                    "Repair plan: {} will be lost, unless you accept a guess",
                    output::count(lost, "record")
                )
            }
            () if lost > 0 => format!("Repair plan: {} will be lost", output::count(lost, "record")),
            () if self.plan.loss.before_start.is_some() => {
                "Repair plan: the start of the log is unknown, so records may be lost".to_string()
            }
            () if self.plan.has_unplaced => {
                "Repair plan: records with unknown offsets will be left out".to_string()
            }
            () if self.has_damage || self.basis == Basis::Stores => {
                "Repair plan: no record will be lost".to_string()
            }
            () if back > 0 => {
                let records = output::count(back, "record");
                format!("A repair is optional: it recovers {records} that the log would otherwise leave out")
            }
            () if left_out > 0 => {
                let records = output::count(left_out, "intact record");
                format!("Opening the log will drop {records}, but no acknowledged record will be lost")
            }
            () => "No repair is needed: Stonelog recovers the log when a program opens it".to_string(),
        }
    }

    pub(crate) fn document(
        &self,
        in_use: Option<Holder>,
        outcome: Option<Outcome>,
        exit: Exit,
    ) -> Document<'_> {
        Document {
            schema_version: SCHEMA_VERSION,
            verb: self.verb,
            directory: self.directory.display().to_string(),
            cause: &self.cause,
            headline: self.headline(),
            exit_code: exit.code(),
            advisory: in_use.is_some(),
            from_stores: self.basis == Basis::Stores,
            digest: self.digest.as_deref(),
            actions: self.plan.actions.iter().map(ActionDocument::of).collect(),
            lost: self.plan.loss.offsets.iter().map(|range| Span::from(&range)).collect(),
            lost_from: self.plan.loss.open_from,
            incomplete_batches: &self.neighbours,
            recovered: self.plan.recovered.iter().map(RecoveredDocument::of).collect(),
            guesses: self.plan.guesses.iter().map(RecoveredDocument::of).collect(),
            to_accept: known_losses(&self.plan).iter().map(Span::from).collect(),
            left_out: self.plan.beyond.iter().map(Span::from).collect(),
            not_searched: &self.unsearched,
            not_known: &self.plan.unknown,
            offsets: Span::from(&self.plan.offsets),
            done: outcome,
        }
    }
}

/// What a repair did.
#[derive(Serialize)]
pub(crate) struct Outcome {
    repair: u64,
    kept: String,
    moved_out: Vec<String>,
    put_in: Vec<String>,
    left: Vec<String>,
}

impl Outcome {
    pub(crate) fn of(done: &Done, left: &Plan) -> Outcome {
        Outcome {
            repair: done.number,
            kept: done.kept.display().to_string(),
            moved_out: done.moved_out.clone(),
            put_in: done.put_in.clone(),
            left: left.actions.iter().map(ToString::to_string).collect(),
        }
    }
}

#[derive(Serialize)]
pub(crate) struct Document<'a> {
    schema_version: u32,
    verb: &'static str,
    directory: String,
    cause: &'a str,
    headline: String,
    exit_code: u8,
    advisory: bool,
    from_stores: bool,
    digest: Option<&'a str>,
    actions: Vec<ActionDocument>,
    lost: Vec<Span>,
    lost_from: Option<u64>,
    incomplete_batches: &'a [Neighbours],
    recovered: Vec<RecoveredDocument>,
    guesses: Vec<RecoveredDocument>,
    to_accept: Vec<Span>,
    left_out: Vec<Span>,
    #[serde(skip_serializing_if = "<[_]>::is_empty")]
    not_searched: &'a [Unsearched],
    not_known: &'a [String],
    offsets: Span,
    done: Option<Outcome>,
}

/// Records that the repair restores.
#[derive(Serialize)]
pub(crate) struct RecoveredDocument {
    offsets: Span,
    segment: u64,
    how: &'static str,
    /// The file in which the records were found.
    file: Option<String>,
    /// The position of the records in `file`. If the repair corrects a flipped bit, this field is
    /// the position of the corrected byte in the store.
    position: Option<u64>,
    /// The risk that a guess is wrong: 1000 means 1 in 1000.
    odds: Option<u64>,
    what: String,
}

impl RecoveredDocument {
    pub(crate) fn of(recovered: &Recovered) -> RecoveredDocument {
        let shown = |file: &FileAt| Some(file.path().display().to_string());
        let (how, file, position) = match &recovered.how {
            How::Moved(path) => ("moved", Some(path.clone()), None),
            How::Found(file, position) => ("found", shown(file), Some(*position)),
            How::Hidden => ("hidden", None, None),
            How::Joined { file, position, .. } => ("joined", shown(file), Some(*position)),
            How::Reassembled { file, .. } => ("joined", shown(file), None),
            How::Lone(Some((file, position))) => ("lone", shown(file), Some(*position)),
            How::Lone(None) => ("lone", None, None),
            How::Corrected { position, .. } => ("corrected", None, Some(*position)),
        };
        let odds = recovered.how.odds();
        let (offsets, what) = (Span::from(&recovered.offsets), words::comes_back(recovered));
        RecoveredDocument { offsets, segment: recovered.id, how, file, position, odds, what }
    }
}

/// The fields that `check_fresh` reads from a plan file.
#[derive(Deserialize)]
pub(crate) struct PlanFile {
    schema_version: u32,
    digest: String,
    from_stores: bool,
    actions: Vec<PlannedAction>,
}

#[derive(Deserialize)]
struct PlannedAction {
    what: String,
}

#[derive(Serialize)]
pub(crate) struct ActionDocument {
    /// The kind of step.
    action: &'static str,
    pub(crate) what: String,
    pub(crate) file: Option<String>,
    pub(crate) segment: Option<u64>,
    offsets: Option<Span>,
}

impl ActionDocument {
    pub(crate) fn of(action: &Action) -> ActionDocument {
        let (word, file, segment, offsets) = match action {
            Action::RebuildManifest { .. } => {
                ("rebuild-manifest", Some(manifest::FILE_NAME.to_string()), None, None)
            }
            Action::RewriteStore { mend } => {
                ("rewrite-store", Some(names::store(mend.id)), Some(mend.id), None)
            }
            Action::Seal { id, .. } => ("end-segment", Some(names::store(*id)), Some(*id), None),
            Action::Copy { id, offsets, .. } => {
                ("copy-records", Some(names::store(*id)), Some(*id), Some(offsets))
            }
            Action::Drop { id, .. } => ("remove-segment", Some(names::store(*id)), Some(*id), None),
            Action::DeclareLost { offsets, segment } => {
                ("give-up", segment.map(names::store), *segment, Some(offsets))
            }
            Action::WriteIndex { id } => ("write-index", Some(names::index(*id)), Some(*id), None),
            Action::TakeOut { name, .. } if names::id_of_snapshot(name).is_some() => {
                ("replace-snapshot", Some(name.clone()), None, None)
            }
            Action::TakeOut { name, .. } => {
                ("remove-file", Some(name.clone()), names::id_of_store(name), None)
            }
            Action::WriteManifest { .. } => {
                ("write-manifest", Some(manifest::FILE_NAME.to_string()), None, None)
            }
        };
        ActionDocument {
            action: word,
            what: action.to_string(),
            file,
            segment,
            offsets: offsets.map(Span::from),
        }
    }
}
