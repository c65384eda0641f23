//! The command `repair`: decides whether a plan may be applied, and finishes or undoes earlier ones.
//!
//! Invariant: without `--apply`, and after every refusal, the directory is as it was.

use std::collections::BTreeMap;
use std::io;
use std::ops::Range;
use std::path::Path;
use std::sync::Arc;

use stonelog::disk::{Disk, retry_interrupted};

use super::options::{RepairOptions, RepairReport, check_local};
use super::output::Output;
use super::terms::{Plain, Terms};
use super::text;
use crate::files::recovered;
use crate::files::unfinished::{self, Phase};
use crate::format::recovery::RecoveryReport;
use crate::offline::alone::StartAlone;
use crate::offline::journal;
use crate::offline::lock::Stopped;
use crate::offline::owner::Owner;
use crate::offline::progress::Progress;
use crate::offline::repair::Repair;
use crate::offline::repair::exchange::Exchange;
use crate::offline::repair::frames::Guesses;
use crate::offline::repair::report::Diagnosis;
use crate::support::error::Error;
use crate::support::io::shell;
use crate::support::runtime::print_error;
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
    let mut command = Command::new(disk, options, &Plain);
    let code = command.run(&Arc::default()).map_err(Error::io("repairing a node"))?;
    let Command { text, lost, .. } = command;
    Ok(RepairReport { is_damaged: code == DAMAGE, is_changed: code == CORRECTED, lost, text })
}

fn end_at_ctrl_c() {
    std::thread::spawn(|| {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_io().build();
        // Without this handler, Ctrl-C still ends the process, only with another exit code.
        if runtime.and_then(|runtime| runtime.block_on(tokio::signal::ctrl_c())).is_ok() {
            print_error("Cancelled. You can run the command again.\n");
            std::process::exit(CANCELLED);
        }
    });
}

/// Runs [`repair`] as a command, and returns its exit code. Ctrl-C ends the process.
pub fn repair_command(
    disk: &Arc<dyn Disk>,
    options: &RepairOptions,
    terms: &dyn Terms,
    mut output: Output,
) -> u8 {
    if !is_simulated() {
        end_at_ctrl_c();
    }
    let mut command = Command::new(disk, options, terms);
    let ended = check_paths(options).and_then(|()| Progress::show(|progress| command.run(progress)));
    output.say(&command.text);
    output.add(command.report, command.has_changed);
    match ended {
        Ok(code) => {
            output.finish("repair", code, None);
            code
        }
        Err(error) => {
            output.finish("repair", FAILED, Some(&error.to_string()));
            print_error(&text::wrap("", &format!("{}: {error}", terms.program())));
            FAILED
        }
    }
}

fn check_paths(options: &RepairOptions) -> io::Result<()> {
    for path in options.search.iter().chain([&options.directory]) {
        check_local(path).map_err(io::Error::other)?;
    }
    Ok(())
}

/// Most functions return an exit code.
struct Command<'a> {
    disk: &'a Arc<dyn Disk>,
    options: &'a RepairOptions,
    terms: &'a dyn Terms,
    text: String,
    /// See [`RepairReport::lost`].
    lost: BTreeMap<String, Vec<Range<u64>>>,
    report: RecoveryReport,
    has_changed: bool,
}

fn unchanged(error: io::Error) -> io::Error {
    io::Error::new(error.kind(), format!("{error}. Nothing was changed"))
}

impl<'a> Command<'a> {
    fn new(disk: &'a Arc<dyn Disk>, options: &'a RepairOptions, terms: &'a dyn Terms) -> Command<'a> {
        Command {
            disk,
            options,
            terms,
            text: String::new(),
            lost: BTreeMap::new(),
            report: RecoveryReport::default(),
            has_changed: false,
        }
    }

    fn directory(&self) -> &'a Path {
        &self.options.directory
    }

    fn say(&mut self, sentences: &str) {
        self.text += &text::wrap("", sentences);
    }

    /// Says `sentences`, and then the command with these options.
    fn advise(&mut self, sentences: &str, options: &RepairOptions) {
        self.say(sentences);
        self.text += &format!("    {}\n", text::command(options, self.terms));
    }

    fn advise_undo(&mut self, sentences: &str) {
        self.advise(
            sentences,
            &RepairOptions { undo: true, apply: true, ..RepairOptions::new(self.directory()) },
        );
    }

    fn is_start_alone_due(&self) -> bool {
        unfinished::start_alone(self.disk, self.directory()).is_whole()
    }

    fn run(&mut self, progress: &Arc<Progress>) -> io::Result<u8> {
        for place in &self.options.search {
            if !retry_interrupted(|| self.disk.exists(place)).unwrap_or(false) {
                return Err(io::Error::other(format!("{} does not exist. Check --search", shell(place))));
            }
        }
        let owner = Owner::of(self.directory());
        let stopped = Stopped::for_repair(self.disk, self.directory(), self.options.apply)?;
        let ended = self.run_locked(&stopped, progress);
        // The exchange keeps the owner of its files. But the lock and `start_alone` create some too.
        let given_back = if self.options.apply { owner.give_back() } else { Ok(()) };
        let code = ended?;
        given_back?;
        Ok(code)
    }

    fn run_locked(&mut self, stopped: &Stopped, progress: &Arc<Progress>) -> io::Result<u8> {
        if self.options.undo {
            return self.undo();
        }
        let code = match self.interrupted()? {
            Some((exchange, phase)) => self.resume(&exchange, phase)?,
            None => self.examine(progress)?,
        };
        if code == DAMAGE || !self.options.apply {
            return Ok(code);
        }
        if self.options.start_alone || self.is_start_alone_due() {
            self.start_alone(stopped, progress)?;
            return Ok(CORRECTED);
        }
        self.terms.assess(self.directory(), &mut self.report);
        self.text += &text::conclusion(&self.report, self.terms);
        Ok(code)
    }

    /// The moves of a finished repair matter only to an undo, so their list may be damaged.
    fn interrupted(&self) -> io::Result<Option<(Exchange, Phase)>> {
        match unfinished::repair(&**self.disk, self.directory())? {
            Some(_) => Exchange::newest(self.disk, self.directory()),
            None => Ok(None),
        }
    }

    fn resume(&mut self, exchange: &Exchange, phase: Phase) -> io::Result<u8> {
        if phase == Phase::Undoing {
            self.advise_undo("An undo was interrupted. To finish it, run:");
            return Ok(DAMAGE);
        }
        if !self.options.apply {
            let finish = RepairOptions { apply: true, ..self.options.clone() };
            self.advise("A repair was interrupted. Add --undo to take it back. To finish it, run:", &finish);
            return Ok(DAMAGE);
        }
        exchange.finish()?;
        self.say("The interrupted repair is finished.");
        let code = self.repaired(exchange);
        // The first run may have ended before it printed anything.
        self.report = recovered::load(self.disk, self.directory())?.unwrap_or_default();
        Ok(code)
    }

    fn start_alone(&mut self, stopped: &Stopped, progress: &Arc<Progress>) -> io::Result<()> {
        let command =
            StartAlone { disk: self.disk, directory: self.directory(), lost: &self.options.lost, progress };
        let mut report = command.run_locked(stopped).map_err(io::Error::other)?.report;
        self.has_changed = true;
        self.terms.assess(self.directory(), &mut report);
        self.text += "\n";
        self.text += &text::new_cluster(&report, self.terms);
        self.text += &text::conclusion(&report, self.terms);
        self.report.merge(report);
        Ok(())
    }

    /// Makes a plan, and applies it if the options allow that.
    fn examine(&mut self, progress: &Arc<Progress>) -> io::Result<u8> {
        let options = self.options;
        let terms = self.terms;
        let repair = Repair {
            disk: self.disk,
            directory: &options.directory,
            search: &options.search,
            next_offsets: &options.next_offset.iter().cloned().collect(),
            accepts_old_values: options.accept_old_values,
            guesses: if options.accept_guess { Guesses::Accepted } else { Guesses::Refused },
            has_records: &|log| terms.has_records(log),
            leaves_cluster: options.start_alone,
            lost: &options.lost,
            progress,
            journal: journal::cache(self.disk, &options.directory)?,
        };
        let mut exchange = match options.apply {
            true => Some(Exchange::begin(self.disk, self.directory())?),
            false => None,
        };
        let examined = repair.run(exchange.as_mut());
        let will_apply =
            examined.as_ref().is_ok_and(|diagnosis| !diagnosis.is_clean() && self.allows(diagnosis));
        if !will_apply && let Some(refused) = exchange.take() {
            // The next repair removes what stays. The node never reads it.
            let _ = refused.discard();
        }
        let diagnosis = examined.map_err(unchanged)?;
        self.note(&diagnosis);
        match exchange {
            Some(exchange) => self.commit(&exchange),
            None => Ok(self.propose(&diagnosis)),
        }
    }

    fn note(&mut self, diagnosis: &Diagnosis) {
        self.text += &text::diagnosis(diagnosis, self.terms);
        self.report = diagnosis.report();
        for (name, log) in &self.report.logs {
            let offsets = log.given_up();
            if !offsets.is_empty() {
                self.lost.insert(name.clone(), offsets);
            }
        }
    }

    fn allows(&self, diagnosis: &Diagnosis) -> bool {
        (self.options.accept_loss || !diagnosis.loses())
            && (self.options.accept_old_values || !diagnosis.may_lose_deletion())
            && (self.options.start_alone || !diagnosis.has_peers)
            && diagnosis.with_unknown_end().is_empty()
    }

    fn commit(&mut self, exchange: &Exchange) -> io::Result<u8> {
        let Err(error) = exchange.commit() else { return Ok(self.repaired(exchange)) };
        match unfinished::repair(&**self.disk, self.directory()) {
            Ok(None) => Err(unchanged(error)),
            _ => Err(io::Error::other(format!("{error}. The repair is unfinished. Run the command again"))),
        }
    }

    /// Says which command would apply the plan.
    fn propose(&mut self, diagnosis: &Diagnosis) -> u8 {
        if diagnosis.is_clean() {
            return CLEAN;
        }
        self.say("Nothing was changed.");
        if diagnosis.findings.iter().any(|finding| finding.lacks_journal) {
            self.say(&format!("{}.", journal::advice(self.directory())));
        }
        if diagnosis.has_peers && diagnosis.is_share && !self.options.start_alone {
            self.say(
                "This node holds only some logs of its cluster. Start all nodes, and it heals from their \
                 copies. Afterwards, this command can repair a log that is only on this node. If no node \
                 has a good copy of another log, stop all nodes, run `backup --share` on each, and \
                 `restore` those backups together. Then repair the new directory.",
            );
            return DAMAGE;
        }
        if diagnosis.has_peers && !self.options.start_alone {
            self.say(
                "This node has peers. Start them and this node, and it heals from their copies. Repair it \
                 only if no node has a copy. Then stop all nodes: this one becomes a new cluster, and the \
                 others join it with empty directories.",
            );
        }
        self.propose_other_plans(diagnosis);
        let next = RepairOptions {
            apply: true,
            accept_loss: diagnosis.loses(),
            accept_old_values: self.options.accept_old_values || diagnosis.may_lose_deletion(),
            start_alone: self.options.start_alone || diagnosis.has_peers,
            ..self.options.clone()
        };
        let words = match (next.accept_loss, next.accept_old_values) {
            (true, true) => "To repair, and accept the loss, and that deleted keys can come back, run:",
            (true, false) => "To repair, and accept the loss, run:",
            (false, _) => "To repair, run:",
        };
        self.advise(words, &next);
        let flags: Vec<_> =
            diagnosis.with_unknown_end().iter().map(|log| format!("--next-offset {log}=N")).collect();
        if !flags.is_empty() {
            self.say(&format!(
                "Add {}. Choose an N above every offset that a client has seen.",
                flags.join(" ")
            ));
        }
        DAMAGE
    }

    /// Names the options with which the repair would give up less.
    fn propose_other_plans(&mut self, diagnosis: &Diagnosis) {
        if diagnosis.loses() && self.options.search.is_empty() {
            self.say("If you have a backup, add --search BACKUP. It may have what is lost.");
        }
        let plan = RepairOptions { accept_loss: false, apply: false, ..self.options.clone() };
        if !plan.accept_guess && diagnosis.findings.iter().any(|finding| !finding.guesses.is_empty()) {
            let guessing = RepairOptions { accept_guess: true, ..plan.clone() };
            self.advise("To see the plan that uses the guesses, run:", &guessing);
        }
        if diagnosis.findings.iter().any(|finding| finding.has_unused_pass) {
            let older = RepairOptions { accept_old_values: true, ..plan };
            self.advise("To see the plan that uses the earlier pass of compaction, run:", &older);
        }
    }

    fn repaired(&mut self, exchange: &Exchange) -> u8 {
        self.has_changed = true;
        let old = shell(&exchange.old());
        self.say(&format!("Repaired. The old files are in {old}. Delete them when you no longer need them."));
        if !self.is_start_alone_due() {
            self.advise_undo("You can start the node now. Until then, this command undoes the repair:");
        }
        CORRECTED
    }

    fn undo(&mut self) -> io::Result<u8> {
        let Some((exchange, phase)) = Exchange::newest(self.disk, self.directory())? else {
            return Err(io::Error::other(format!("{} has no repair to undo", shell(self.directory()))));
        };
        if phase == Phase::Done {
            exchange.check_unused().map_err(unchanged)?;
        }
        if !self.options.apply {
            let sentences =
                format!("An undo brings back the files in {}. To do that, run:", shell(&exchange.old()));
            self.advise(&sentences, &RepairOptions { apply: true, ..self.options.clone() });
            return Ok(if phase == Phase::Done { CLEAN } else { DAMAGE });
        }
        exchange.undo(phase)?;
        self.has_changed = true;
        self.say("The repair is undone. All files are as they were before it.");
        Ok(CORRECTED)
    }
}
