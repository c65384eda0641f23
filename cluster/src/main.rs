//! `stonelog-cluster`: tools for the data directory of a node. One of the tools restarts a cluster
//! that has lost the majority of its nodes.

use std::io::{self, BufWriter, Write};
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::sync::{Arc, LazyLock};

use clap::error::ErrorKind;
use clap::{Args, Parser};
use stonelog::disk::{Disk, OsDisk};
use stonelog_cluster::offline::RepairOptions;
use stonelog_cluster::offline::tool::{self, Done, Mode, Output, Plain, RestoreOptions};

static VERSION: LazyLock<String> = LazyLock::new(|| {
    let commit = stonelog_commit::commit!().map(|id| format!("commit {id}, ")).unwrap_or_default();
    let level = stonelog_cluster::kafka::HIGHEST_LEVEL;
    format!("{} ({commit}format level {level})", env!("CARGO_PKG_VERSION"))
});

/// Tools for the data directory of a node in a Stonelog cluster
#[derive(Parser)]
#[command(name = "stonelog-cluster", version = VERSION.as_str(), max_term_width = 100)]
enum Command {
    /// Prints the offset, state and bytes of each record of a log
    Dump {
        #[command(flatten)]
        data: Data,
        /// The name of the log
        log: String,
    },
    /// Shows where each log of a stopped node ends
    Positions(Data),
    /// Copies a data directory, even while the node runs. A later run copies only what is new
    Backup {
        #[command(flatten)]
        data: Data,
        /// The directory for the backups of this node
        backup: PathBuf,
        /// Goes on although some logs are only on other nodes
        #[arg(long)]
        share: bool,
        /// Goes on although the node is behind its backup
        #[arg(long)]
        force: bool,
    },
    /// Lists the backups of a node
    History {
        /// The directory with the backups
        backup: PathBuf,
    },
    /// Copies a backup to a new directory, or merges the backups of several nodes there
    Restore(Restore),
    /// Makes a stopped node the only member of a new cluster. Use this only if a majority of the nodes is
    /// lost for ever
    StartAlone {
        #[command(flatten)]
        data: Data,
        #[command(flatten)]
        recovery: Recovery,
    },
    /// Lets a stopped node trust a copied directory. Use this only if the node has not run since the copy
    AcceptMove(Data),
    /// Checks all logs of a stopped node, and shows a plan for their repair
    Repair(Repair),
}

#[derive(Args)]
struct Data {
    /// The data directory of a node
    #[arg(value_name = "DIR")]
    directory: PathBuf,
}

#[derive(Args)]
struct Recovery {
    /// Gives up these logs if there is no whole copy. Separate their names with commas
    #[arg(long, value_name = "LOG", value_delimiter = ',')]
    lost: Vec<String>,
    /// Prints the report as JSON
    #[arg(long)]
    json: bool,
}

#[derive(Args)]
#[command(override_usage = "stonelog-cluster restore [OPTIONS] BACKUP DIR [NUMBER]
       stonelog-cluster restore [OPTIONS] BACKUP [NUMBER] BACKUP [NUMBER]... --to DIR")]
struct Restore {
    /// The directories with the backups, one for each node. A NUMBER that `history` shows chooses another
    /// backup than the newest
    #[arg(required = true, value_name = "BACKUP")]
    words: Vec<PathBuf>,
    /// The new data directory
    #[arg(long, value_name = "DIR")]
    to: Option<PathBuf>,
    /// Only checks that the backups have every log
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    recovery: Recovery,
}

impl Restore {
    fn options(self) -> Result<RestoreOptions, clap::Error> {
        let is_number = |word: &Path| word.to_str().is_some_and(|text| text.parse::<u64>().is_ok());
        let (from, to) = match (&self.words[..], &self.to) {
            (from, Some(to)) => (from.to_vec(), to),
            ([from, to], None) => (vec![from.clone()], to),
            ([from, to, number], None) if is_number(number) => (vec![from.clone(), number.clone()], to),
            _ => {
                let why = "give BACKUP DIR [NUMBER], or name the new data directory with --to\n";
                return Err(clap::Error::raw(ErrorKind::WrongNumberOfValues, why));
            }
        };
        let from = tool::sources(from);
        Ok(RestoreOptions { from, to: to.clone(), lost: self.recovery.lost, is_dry_run: self.dry_run })
    }
}

#[derive(Args)]
#[command(after_help = tool::EXIT_CODES)]
struct Repair {
    #[command(flatten)]
    data: Data,
    /// Repairs the directory
    #[arg(long)]
    apply: bool,
    /// Gives up what cannot be found
    #[arg(long)]
    accept_loss: bool,
    /// Lets deleted keys and older values come back in a compacted log
    #[arg(long)]
    accept_old_values: bool,
    /// Uses the guesses that the plan lists, such as a corrected bit. A guess can be wrong
    #[arg(long)]
    accept_guess: bool,
    /// Also looks in this backup. You can repeat this
    #[arg(long, value_name = "BACKUP")]
    search: Vec<PathBuf>,
    /// Names the next offset of a log whose end is lost
    #[arg(long, value_name = "LOG=N", value_parser = tool::next_offset)]
    next_offset: Vec<(String, u64)>,
    /// Also begins a new cluster. A log with other copies needs this, and so does --lost
    #[arg(long)]
    start_alone: bool,
    /// Takes the last repair back
    #[arg(long)]
    undo: bool,
    #[command(flatten)]
    recovery: Recovery,
}

impl Repair {
    fn options(self) -> RepairOptions {
        let mut options = RepairOptions::new(self.data.directory);
        options.apply = self.apply;
        options.accept_loss = self.accept_loss;
        options.accept_old_values = self.accept_old_values;
        options.accept_guess = self.accept_guess;
        options.search = self.search;
        options.next_offset = self.next_offset;
        options.start_alone = self.start_alone;
        options.undo = self.undo;
        options.lost = self.recovery.lost;
        options
    }
}

fn main() -> ExitCode {
    match Command::try_parse() {
        Ok(command) => run(command),
        // `repair` has the exit codes of `log-repair`, in which clap's 2 would mean something else.
        Err(error) if error.use_stderr() && std::env::args_os().nth(1).is_some_and(|it| it == "repair") => {
            let _ = error.print();
            tool::USAGE.into()
        }
        Err(error) => error.exit(),
    }
}

fn run(command: Command) -> ExitCode {
    let disk: Arc<dyn Disk> = Arc::new(OsDisk);
    let done = match command {
        Command::Dump { data, log } => dump(disk, &data.directory, &log),
        Command::Positions(data) => tool::positions(&disk, &data.directory),
        Command::Backup { data, backup, share, force } => {
            let mode = Mode { is_forced: force, is_share: share };
            tool::backup(&disk, &data.directory, &backup, mode, &Plain)
        }
        Command::History { backup } => tool::history(&disk, &backup),
        Command::Restore(restore) => {
            let is_json = restore.recovery.json;
            let options = restore.options().unwrap_or_else(|error| error.exit());
            recover("restore", is_json, |output| tool::restore(&disk, &options, &Plain, output))
        }
        Command::StartAlone { data, recovery } => recover("start-alone", recovery.json, |output| {
            tool::start_alone(&disk, &data.directory, &recovery.lost, &Plain, output)
        }),
        Command::AcceptMove(data) => tool::accept_move(&disk, &data.directory),
        Command::Repair(repair) => {
            let output = Output::new(repair.recovery.json);
            return tool::repair_command(&disk, &repair.options(), &Plain, output).into();
        }
    };
    match done {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            let _ = writeln!(io::stderr(), "stonelog-cluster: {error}");
            ExitCode::FAILURE
        }
    }
}

/// Runs a command that has a report. The JSON is printed after a failure too.
fn recover(verb: &str, is_json: bool, command: impl FnOnce(&mut Output) -> Done) -> Done {
    let mut output = Output::new(is_json);
    let done = command(&mut output);
    let error = done.as_ref().err().map(ToString::to_string);
    output.finish(verb, done.is_err().into(), error.as_deref());
    done
}

fn dump(disk: Arc<dyn Disk>, directory: &Path, log: &str) -> Done {
    tool::check_local(directory)?;
    let mut output = BufWriter::new(io::stdout().lock());
    for dumped in tool::dump_with_fates(disk, directory, log)? {
        let dumped = dumped?;
        let state = if dumped.committed { "committed" } else { "unproven" };
        let record = dumped.record;
        write!(output, "{} {state} {}", record.offset, record.bytes.escape_ascii())?;
        // A tab separates the attributes. Within the bytes, tabs are escaped.
        record.timestamp().map_or(Ok(()), |millis| write!(output, "\ttime={millis}"))?;
        record.key().map_or(Ok(()), |key| write!(output, "\tkey={}", key.escape_ascii()))?;
        for (name, value) in record.headers() {
            write!(output, "\theader={}", name.escape_ascii())?;
            value.map_or(Ok(()), |value| write!(output, "={}", value.escape_ascii()))?;
        }
        dumped.fate.word().map_or(Ok(()), |word| write!(output, "\ttransaction={word}"))?;
        writeln!(output, "{}", if record.value().is_none() { "\tnull" } else { "" })?;
    }
    output.flush()?;
    Ok(())
}
