//! The parent process: starts a process for each phase of each measurement, and collects the
//! results.
//!
//! The measured libraries take turns (A B C A B C). If the machine becomes slower for some time,
//! this affects all libraries. The filesystem is synced before each measurement. Each measurement
//! gets a new directory. If a measurement fails, only one cell of the table has no result.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use indicatif::{ProgressBar, ProgressStyle};

use crate::audit;
use crate::child::{Failure, start};
use crate::level::Level;
use crate::machine::Machine;
use crate::payload::Expected;
use crate::report::{Cell, Report};
use crate::subject::Kind;
use crate::subjects;
use crate::task::Outcome;
use crate::workload::{Preparation, Workload};
use crate::workloads;

/// The settings of a run.
pub struct Settings {
    pub command: String,
    pub quick: bool,
    pub only: Vec<String>,
    pub subjects: Vec<String>,
    pub rounds: usize,
    /// The directory in which the measurements create their own directories.
    pub directory: PathBuf,
    /// The time limit for one process.
    pub patience: Duration,
}

/// The progress of one measured library in a workload.
struct Turn {
    subject: String,
    is_limit: bool,
    directory: PathBuf,
    /// The result of preparing the log for this library.
    prepared: Option<Outcome>,
    cell: Cell,
}

struct Runner<'a> {
    settings: &'a Settings,
    base: &'a Path,
    progress: ProgressBar,
    /// The duration of each preparation.
    preparations: BTreeMap<(String, String), f64>,
}

/// Runs all requested measurements.
pub fn run(settings: &Settings) -> Result<Report> {
    std::fs::create_dir_all(&settings.directory)?;
    let base = tempfile::Builder::new().prefix("peers-").tempdir_in(&settings.directory)?;
    let kinds = chosen_subjects(subjects::all(), &settings.subjects)?;
    let workloads = chosen_workloads(settings)?;
    let levels: Vec<Level> = workloads.iter().filter_map(|workload| workload.level()).collect();
    let subjects = audit::run(&kinds, &levels, None, base.path())?;
    let style = ProgressStyle::with_template("{elapsed_precise} {bar:30} {pos}/{len} {msg}")?;
    let turns = |workload: &dyn Workload| {
        (workload.rounds(settings.rounds) * (taking_part(workload, &kinds).count() + workload.limits().len()))
            as u64
    };
    let progress =
        ProgressBar::new(workloads.iter().map(|workload| turns(&**workload)).sum()).with_style(style);
    let mut runner = Runner { settings, base: base.path(), progress, preparations: BTreeMap::new() };
    let mut cells = Vec::new();
    for workload in &workloads {
        // Without a terminal, print one line for each workload.
        if runner.progress.is_hidden() {
            eprintln!("{}", workload.name());
        }
        cells.extend(runner.workload(&**workload, &kinds)?);
    }
    runner.progress.finish_and_clear();
    Ok(Report {
        commands: vec![settings.command.clone()],
        machine: Machine::of(base.path())?,
        quick: settings.quick,
        subjects,
        cells,
    })
}

/// The measured libraries with these names. If `names` is empty, returns all libraries.
pub fn chosen_subjects(all: Vec<&'static dyn Kind>, names: &[String]) -> Result<Vec<&'static dyn Kind>> {
    for name in names {
        let known: Vec<_> = all.iter().map(|kind| kind.name()).collect();
        ensure!(
            known.contains(&name.as_str()),
            "no subject is called {name}; there are: {}",
            known.join(", ")
        );
    }
    Ok(all
        .into_iter()
        .filter(|kind| names.is_empty() || names.iter().any(|name| name == kind.name()))
        .collect())
}

/// The workloads with the chosen names or prefixes. If the user chose none, returns all workloads.
fn chosen_workloads(settings: &Settings) -> Result<Vec<Box<dyn Workload>>> {
    let all = workloads::all();
    let names: Vec<_> = all.iter().map(|workload| workload.name().to_string()).collect();
    for only in &settings.only {
        let known = names.iter().any(|name| name.starts_with(only));
        ensure!(known, "no workload begins with {only}; there are: {}", names.join(", "));
    }
    let is_meant = |only: &String, name: &str| {
        if names.contains(only) { name == only } else { name.starts_with(only.as_str()) }
    };
    let is_chosen = |workload: &dyn Workload| match settings.only.as_slice() {
        [] => workload.is_quick() || !settings.quick,
        only => only.iter().any(|only| is_meant(only, workload.name())),
    };
    Ok(all.into_iter().filter(|workload| is_chosen(&**workload)).collect())
}

/// The measured libraries that run `workload`. This keeps the levels apart.
fn taking_part(
    workload: &dyn Workload,
    kinds: &[&'static dyn Kind],
) -> impl Iterator<Item = &'static dyn Kind> {
    let at_level =
        kinds.iter().copied().filter(|kind| workload.level().is_none_or(|level| kind.offers_level(level)));
    at_level.filter(|kind| kind.variant().is_none() || kind.variant() == workload.variant())
}

impl Runner<'_> {
    fn workload(&mut self, workload: &dyn Workload, kinds: &[&'static dyn Kind]) -> Result<Vec<Cell>> {
        let names = taking_part(workload, kinds).map(|kind| (kind.name().to_string(), false));
        let limits = workload.limits().into_iter().map(|limit| (limit.name().to_string(), true));
        let mut turns: Vec<Turn> =
            names.chain(limits).map(|(name, is_limit)| self.turn(workload, name, is_limit)).collect();
        let rounds = workload.rounds(self.settings.rounds);
        match workload.preparation() {
            Preparation::OnceAlone => {
                for turn in &mut turns {
                    for _ in 0..rounds {
                        self.round(workload, turn)?;
                    }
                    remove(turn)?;
                }
            }
            preparation => {
                for _ in 0..rounds {
                    for turn in &mut turns {
                        self.round(workload, turn)?;
                        if preparation != Preparation::Once {
                            remove(turn)?;
                        }
                    }
                }
                turns.iter_mut().try_for_each(remove)?;
            }
        }
        Ok(turns.into_iter().map(|turn| turn.cell).collect())
    }

    fn turn(&self, workload: &dyn Workload, subject: String, is_limit: bool) -> Turn {
        let plain: String =
            subject.chars().map(|c| if c.is_ascii_alphanumeric() { c } else { '-' }).collect();
        Turn {
            directory: self.base.join(format!("{}-{plain}", workload.name())),
            prepared: None,
            cell: Cell {
                workload: workload.name().to_string(),
                level: workload.level(),
                subject: subject.clone(),
                is_limit,
                rounds: Vec::new(),
                failure: None,
            },
            subject,
            is_limit,
        }
    }

    /// Runs one round with one library. Prepares the log if necessary, measures, and then checks
    /// the log. If an earlier round has failed, does nothing.
    fn round(&mut self, workload: &dyn Workload, turn: &mut Turn) -> Result<()> {
        let round = turn.cell.rounds.len() + 1;
        self.progress.set_message(format!("{} {} round {round}", workload.name(), turn.subject));
        if turn.cell.failure.is_none() {
            std::fs::create_dir_all(&turn.directory)?;
            match self.steps(workload, turn) {
                Ok(outcome) => turn.cell.rounds.push(outcome.metrics),
                Err(failure) => turn.cell.failure = Some(failure),
            }
            if turn.cell.failure.is_some() {
                remove(turn)?;
            }
        }
        self.progress.inc(1);
        Ok(())
    }

    fn steps(&mut self, workload: &dyn Workload, turn: &mut Turn) -> Result<Outcome, Failure> {
        if workload.preparation() != Preparation::Nothing && turn.prepared.is_none() {
            turn.prepared = Some(self.prepare(workload, turn)?);
        }
        let (metrics, expected) = match &turn.prepared {
            Some(prepared) => (prepared.metrics.clone(), prepared.expected.clone()),
            None => Default::default(),
        };
        self.settle()?;
        let mut outcome = self.child("measure", workload, turn, expected.as_ref())?;
        if !turn.is_limit {
            let verified = self.child("verify", workload, turn, outcome.expected.as_ref());
            let verified = verified.map_err(|failure| match failure {
                Failure::Failed(why) => Failure::Failed(format!("verification: {why}")),
                other => other,
            })?;
            outcome.metrics.extend(verified.metrics);
        }
        outcome.metrics.extend(metrics);
        Ok(outcome)
    }

    fn prepare(&mut self, workload: &dyn Workload, turn: &Turn) -> Result<Outcome, Failure> {
        if let Some((smaller, factor)) = workload.grows_from()
            && let Some(seconds) = self.preparations.get(&(smaller, turn.subject.clone()))
            && seconds * factor > self.settings.patience.as_secs_f64()
        {
            return Err(Failure::TimedOut { seconds: self.settings.patience.as_secs_f64() });
        }
        let start = Instant::now();
        let prepared = self.child("prepare", workload, turn, None);
        // If the preparation failed, also skip this library in the larger workloads.
        let seconds = if prepared.is_ok() { start.elapsed().as_secs_f64() } else { f64::INFINITY };
        self.preparations.insert((workload.name().to_string(), turn.subject.clone()), seconds);
        prepared
    }

    /// Syncs the filesystem, so that earlier writes do not slow down the next measurement.
    fn settle(&self) -> Result<(), Failure> {
        let synced = std::fs::File::open(self.base).and_then(|file| Ok(rustix::fs::syncfs(file)?));
        synced.map_err(|error| Failure::Failed(format!("syncfs: {error}")))
    }

    fn child(
        &self,
        phase: &str,
        workload: &dyn Workload,
        turn: &Turn,
        expected: Option<&Expected>,
    ) -> Result<Outcome, Failure> {
        let mut arguments =
            vec!["one", "--phase", phase, "--workload", workload.name(), "--subject", &turn.subject];
        if let Some(level) = workload.level() {
            arguments.extend(["--level", level.argument()]);
        }
        if self.settings.quick {
            arguments.push("--quick");
        }
        let expected =
            expected.map(serde_json::to_string).transpose().map_err(|error| failed(error.into()))?;
        if let Some(expected) = &expected {
            arguments.extend(["--expected", expected]);
        }
        start(&arguments, &turn.directory, self.settings.patience).unwrap_or_else(|error| Err(failed(error)))
    }
}

fn failed(error: anyhow::Error) -> Failure {
    Failure::Failed(format!("{error:#}"))
}

fn remove(turn: &mut Turn) -> Result<()> {
    turn.prepared = None;
    match std::fs::remove_dir_all(&turn.directory) {
        Err(error) if error.kind() != std::io::ErrorKind::NotFound => Err(error.into()),
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn names_in(name: &str) -> Vec<&'static str> {
        let workload = workloads::all().into_iter().find(|workload| workload.name() == name).unwrap();
        taking_part(&*workload, &subjects::all()).map(|kind| kind.name()).collect()
    }

    #[test]
    fn a_peer_takes_part_only_at_its_own_levels() {
        let rows_of = |peer| {
            let rows = ["durable-1", "through-128", "buffered-128", "scan-128"].into_iter();
            rows.filter(|row| names_in(row).contains(&peer)).collect::<Vec<_>>()
        };
        assert_eq!(rows_of("commitlog"), ["through-128", "scan-128"]);
        assert_eq!(rows_of("okaywal"), ["durable-1", "scan-128"]);
        assert_eq!(rows_of("redb"), ["durable-1", "buffered-128", "scan-128"]);
    }
}
