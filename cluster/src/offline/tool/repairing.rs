//! The command `repair`: decides whether a plan may be applied, and finishes or undoes earlier ones.
//!
//! Invariant: without `--apply`, and after every refusal, the directory is as it was.

use std::io::{self, Write};
use std::path::Path;
use std::sync::Arc;

use stonelog::disk::{Disk, retry_interrupted};

use super::options::{RepairOptions, RepairReport, check_local};
use super::text::{self, Plain, Terms};
use crate::files::unfinished::{self, Phase};
use crate::offline::alone;
use crate::offline::lock::Stopped;
use crate::offline::progress::Progress;
use crate::offline::repair::Repair;
use crate::offline::repair::journal::Journal;
use crate::offline::repair::report::Report;
use crate::support::error::Error;
use crate::support::io::shell;
use crate::support::runtime::{print, print_error};
use crate::support::seed::is_simulated;

/// For the help text.
pub const EXIT_CODES: &str = "\
Exit codes of repair, as in log-repair:
   0  nothing is damaged
   1  the directory was repaired, or a repair was undone
   4  there is damage, or a repair is unfinished
   8  the command could not run. The message says why
  16  usage error
  32  cancelled";

const CLEAN: u8 = 0;
const CORRECTED: u8 = 1;
const DAMAGE: u8 = 4;
const FAILED: u8 = 8;
/// The arguments are wrong.
pub const USAGE: u8 = 16;
const CANCELLED: i32 = 32;

/// Checks every log in the directory of a stopped node, and repairs the damage. A repair keeps every
/// intact record at its offset, and never lets an offset be used twice. Reading a record that it has
/// given up returns [`Error::Lost`]. All files change together. After a crash, repeat the call.
///
/// If the repair needs an option that is not set, nothing changes, and the report says so.
///
/// # Errors
/// Returns [`Error::Io`] if the node is running, if an option does not fit the directory, or if a
/// file cannot be read or written.
pub fn repair(disk: &Arc<dyn Disk>, options: &RepairOptions) -> Result<RepairReport, Error> {
    let mut command = Command { disk, options, terms: &Plain, report: RepairReport::default() };
    let code = command.run(&Arc::default()).map_err(Error::io("repairing a node"))?;
    Ok(RepairReport { is_damaged: code == DAMAGE, is_changed: code == CORRECTED, ..command.report })
}

fn end_at_ctrl_c() {
    std::thread::spawn(|| {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_io().build();
        if runtime.and_then(|runtime| runtime.block_on(tokio::signal::ctrl_c())).is_ok() {
            let _ = writeln!(io::stderr(), "Cancelled. You can run the command again.");
            std::process::exit(CANCELLED);
        }
    });
}

/// Runs [`repair`] as a command, and returns its exit code. Ctrl-C ends the process.
pub fn repair_command(disk: &Arc<dyn Disk>, options: &RepairOptions, terms: &dyn Terms) -> u8 {
    if !is_simulated() {
        end_at_ctrl_c();
    }
    let mut command = Command { disk, options, terms, report: RepairReport::default() };
    let local = options.search.iter().chain([&options.directory]).try_for_each(|path| check_local(path));
    let ended =
        local.map_err(io::Error::other).and_then(|()| Progress::show(|progress| command.run(progress)));
    // A closed pipe must not hide what has happened to the directory.
    let _ = print(&command.report.text);
    ended.unwrap_or_else(|error| {
        print_error(&text::wrap("", &format!("{}: {error}", terms.program())));
        FAILED
    })
}

struct Command<'a> {
    disk: &'a Arc<dyn Disk>,
    options: &'a RepairOptions,
    terms: &'a dyn Terms,
    report: RepairReport,
}

fn unchanged(error: io::Error) -> io::Error {
    io::Error::new(error.kind(), format!("{error}. Nothing was changed"))
}

impl Command<'_> {
    fn directory(&self) -> &Path {
        &self.options.directory
    }

    fn say(&mut self, sentences: &str) {
        self.report.text += &text::wrap("", sentences);
    }

    /// Says `sentences`, and then the command with these options.
    fn advise(&mut self, sentences: &str, options: &RepairOptions) {
        self.say(sentences);
        self.report.text += &format!("    {}\n", text::command(options, self.terms));
    }

    fn run(&mut self, progress: &Arc<Progress>) -> io::Result<u8> {
        let RepairOptions { directory, apply, undo, search, .. } = self.options;
        if let Some(place) =
            search.iter().find(|it| !retry_interrupted(|| self.disk.exists(it)).unwrap_or(false))
        {
            return Err(io::Error::other(format!("{} does not exist. Check --search", shell(place))));
        }
        let stopped = Stopped::for_repair(self.disk, directory, *apply)?;
        let newest = Journal::newest(self.disk, directory);
        // The journal of a finished repair matters only to an undo.
        let newest =
            if *undo || unfinished::repair(&**self.disk, directory)?.is_some() { newest? } else { None };
        let code = match newest {
            newest if *undo => return self.undo(newest),
            Some((_, Phase::Undoing)) => {
                let undo = RepairOptions { undo: true, apply: true, ..RepairOptions::new(directory) };
                self.advise("An undo was interrupted. To finish it, run:", &undo);
                DAMAGE
            }
            Some((journal, _)) if *apply => {
                journal.finish()?;
                self.say("The interrupted repair is finished.");
                self.repaired(&journal)
            }
            Some(_) => {
                let finish = RepairOptions { apply: true, ..self.options.clone() };
                self.advise(
                    "A repair was interrupted. Add --undo to take it back. To finish it, run:",
                    &finish,
                );
                DAMAGE
            }
            None => self.examine(progress)?,
        };
        let is_due = self.options.start_alone || unfinished::start_alone(self.disk, directory).is_whole();
        if code != DAMAGE && *apply && is_due {
            let positions = alone::run_locked(self.disk, directory, &stopped, &self.options.lost, progress)
                .map_err(io::Error::other)?;
            self.report.text += &format!("\n{}", text::alone(&positions, self.terms));
            return Ok(CORRECTED);
        }
        Ok(code)
    }

    fn examine(&mut self, progress: &Arc<Progress>) -> io::Result<u8> {
        let (options, terms) = (self.options, self.terms);
        let repair = Repair {
            disk: self.disk,
            directory: &options.directory,
            search: &options.search,
            next_offsets: &options.next_offset.iter().cloned().collect(),
            has_records: &|log| terms.has_records(log),
            leaves_cluster: options.start_alone,
            lost: &options.lost,
            progress,
        };
        let mut journal = options.apply.then(|| Journal::begin(self.disk, self.directory())).transpose()?;
        let report = repair.run(journal.as_mut());
        let is_allowed = report.as_ref().is_ok_and(|report| !report.is_clean() && self.allows(report));
        if let Some(refused) = journal.take_if(|_| !is_allowed) {
            let _ = refused.discard();
        }
        let report = report.map_err(unchanged)?;
        self.report.text += &text::report(&report, terms);
        let lost =
            report.findings.iter().map(|finding| (text::name(&finding.key).to_string(), finding.given_up()));
        self.report.lost = lost.filter(|(_, offsets)| !offsets.is_empty()).collect();
        let Some(journal) = journal else { return Ok(self.propose(&report)) };
        journal.commit().map_err(|error| match unfinished::repair(&**self.disk, self.directory()) {
            Ok(None) => unchanged(error),
            _ => io::Error::other(format!("{error}. The repair is unfinished. Run the command again")),
        })?;
        Ok(self.repaired(&journal))
    }

    fn allows(&self, report: &Report) -> bool {
        (self.options.accept_loss || !report.loses())
            && (self.options.start_alone || !report.has_peers)
            && report.endless().next().is_none()
    }

    /// Says which command would apply the plan.
    fn propose(&mut self, report: &Report) -> u8 {
        if report.is_clean() {
            return CLEAN;
        }
        self.say("Nothing was changed.");
        if report.has_peers && report.is_share && !self.options.start_alone {
            self.say(
                "This node holds only some logs of its cluster. Start all nodes, and it heals from their \
                 copies. Afterwards, this command can repair a log that is only on this node. If no node \
                 has a good copy of another log, stop all nodes, run `backup --share` on each, and \
                 `restore` those backups together. Then repair the new directory.",
            );
            return DAMAGE;
        }
        if report.has_peers && !self.options.start_alone {
            self.say(
                "This node has peers. Start them and this node, and it heals from their copies. Repair it \
                 only if no node has a copy. Then stop all nodes: this one becomes a new cluster, and the \
                 others join it with empty directories.",
            );
        }
        if report.loses() && self.options.search.is_empty() {
            self.say("If you have a backup, add --search BACKUP. It may have what is lost.");
        }
        let start_alone = self.options.start_alone || report.has_peers;
        let next =
            RepairOptions { apply: true, accept_loss: report.loses(), start_alone, ..self.options.clone() };
        self.advise(
            if report.loses() { "To repair, and accept the loss, run:" } else { "To repair, run:" },
            &next,
        );
        if report.endless().next().is_some() {
            let flags: Vec<_> =
                report.endless().map(|key| format!("--next-offset {}=N", text::name(key))).collect();
            self.say(&format!(
                "Add {}. Choose an N above every offset that a client has seen.",
                flags.join(" ")
            ));
        }
        DAMAGE
    }

    fn repaired(&mut self, journal: &Journal) -> u8 {
        let old = shell(&journal.old());
        self.say(&format!("Repaired. The old files are in {old}. Delete them when you no longer need them."));
        if !unfinished::start_alone(self.disk, self.directory()).is_whole() {
            let undo = RepairOptions { undo: true, apply: true, ..RepairOptions::new(self.directory()) };
            self.advise("You can start the node now. Until then, this command undoes the repair:", &undo);
        }
        CORRECTED
    }

    fn undo(&mut self, newest: Option<(Journal, Phase)>) -> io::Result<u8> {
        let none = || io::Error::other(format!("{} has no repair to undo", shell(self.directory())));
        let (journal, phase) = newest.ok_or_else(none)?;
        if phase == Phase::Done {
            journal.check_unused().map_err(unchanged)?;
        }
        if !self.options.apply {
            let sentences =
                format!("An undo brings back the files in {}. To do that, run:", shell(&journal.old()));
            self.advise(&sentences, &RepairOptions { apply: true, ..self.options.clone() });
            return Ok(if phase == Phase::Done { CLEAN } else { DAMAGE });
        }
        journal.undo(phase)?;
        self.say("The repair is undone. All files are as they were before it.");
        Ok(CORRECTED)
    }
}
