//! Compares Stonelog with other libraries (its peers) and with the limits of the machine. See
//! README.md. This file reads the command line.

mod audit;
mod child;
mod device;
mod level;
mod limits;
mod machine;
mod one;
mod payload;
mod plot;
mod queues;
mod report;
mod run;
mod subject;
mod subjects;
mod table;
mod targets;
mod task;
mod workload;
mod workloads;

use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Context, Result};
use clap::{Args, Parser, Subcommand};

use crate::level::Level;
use crate::report::Report;
use crate::run::Settings;

#[derive(Parser)]
#[command(about)]
struct Cli {
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    /// Measures everything and prints the table and the targets.
    Table(TableArguments),
    /// Measures what each setting of each peer survives, and fails if its adapter declares another level.
    Audit(AuditArguments),
    /// Measures Stonelog's queue beside other queues.
    Queues(queues::Arguments),
    /// Measures the bytes written for a record, and the wake-ups of an idle log.
    Device(device::Arguments),
    /// Prints the table of earlier runs on one machine from their JSON files.
    Render {
        #[arg(required = true)]
        files: Vec<PathBuf>,
        /// Also draws the plot.
        #[arg(long)]
        svg: Option<PathBuf>,
    },
    #[command(hide = true)]
    One(one::One),
}

#[derive(Args)]
struct AuditArguments {
    /// Only these subjects, separated by commas.
    #[arg(long, value_delimiter = ',')]
    subjects: Vec<String>,
    #[arg(long, default_value_os_t = std::env::temp_dir())]
    directory: PathBuf,
    /// Uses the setting of this level for all levels, to show that the audit can fail.
    #[arg(long, hide = true)]
    open_at: Option<Level>,
}

#[derive(Args)]
struct TableArguments {
    /// Uses small sizes and one round, to show that everything works. The numbers are rough.
    #[arg(long)]
    quick: bool,
    /// The workloads to run, as a comma-separated list of names or name prefixes.
    #[arg(long, value_delimiter = ',')]
    only: Vec<String>,
    /// Only these subjects, separated by commas.
    #[arg(long, value_delimiter = ',')]
    subjects: Vec<String>,
    /// The number of rounds (3, or 1 with --quick).
    #[arg(long)]
    rounds: Option<usize>,
    /// The directory for the logs. Put it on the disk that you want to measure.
    #[arg(long, default_value_os_t = std::env::temp_dir())]
    directory: PathBuf,
    /// The time limit for each process, in seconds.
    #[arg(long, default_value_t = 40)]
    patience: u64,
    /// Writes all results to this JSON file.
    #[arg(long)]
    json: Option<PathBuf>,
    /// Draws the plot into this file.
    #[arg(long)]
    svg: Option<PathBuf>,
}

fn main() -> ExitCode {
    match run() {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) if error.is::<subject::Unsupported>() => ExitCode::from(child::EXIT_UNSUPPORTED as u8),
        Err(error) => {
            eprintln!("{error:#}");
            ExitCode::FAILURE
        }
    }
}

fn run() -> Result<()> {
    match Cli::parse().command {
        Command::Table(arguments) => table_command(&arguments),
        Command::Audit(arguments) => audit_command(&arguments),
        Command::Render { files, svg } => show(&load(&files)?, svg.as_deref()),
        Command::Queues(arguments) => queues::run(&arguments),
        Command::Device(arguments) => device::run(&arguments),
        Command::One(one) => one::run(&one),
    }
}

fn table_command(arguments: &TableArguments) -> Result<()> {
    let report = run::run(&Settings {
        command: command_line(),
        quick: arguments.quick,
        only: arguments.only.clone(),
        subjects: arguments.subjects.clone(),
        rounds: arguments.rounds.unwrap_or(if arguments.quick { 1 } else { 3 }),
        directory: arguments.directory.clone(),
        patience: Duration::from_secs(arguments.patience),
    })?;
    if let Some(path) = &arguments.json {
        std::fs::write(path, serde_json::to_string_pretty(&report)?)?;
    }
    show(&report, arguments.svg.as_deref())
}

fn show(report: &Report, svg: Option<&Path>) -> Result<()> {
    print!("{}", table::render(report));
    print!("{}", targets::render(report));
    if let Some(path) = svg {
        plot::save(report, path)?;
    }
    Ok(())
}

fn audit_command(arguments: &AuditArguments) -> Result<()> {
    std::fs::create_dir_all(&arguments.directory)?;
    let kinds = run::chosen_subjects([subjects::all(), queues::kinds()].concat(), &arguments.subjects)?;
    let abouts = audit::run(&kinds, &Level::ALL, arguments.open_at, &arguments.directory)?;
    print!("{}", table::render_audits(&abouts));
    Ok(())
}

fn load(files: &[PathBuf]) -> Result<Report> {
    let mut reports = files.iter().map(|file| -> Result<Report> {
        let text = std::fs::read_to_string(file).with_context(|| file.display().to_string())?;
        serde_json::from_str(&text).with_context(|| file.display().to_string())
    });
    let mut all = reports.next().context("name a JSON file")??;
    for report in reports {
        all.join(report?)?;
    }
    Ok(all)
}

/// The command as a user would type it. It contains no paths of this machine.
fn command_line() -> String {
    let mut arguments = std::env::args().skip(1).peekable();
    let mut words = vec!["peers".to_string()];
    while let Some(argument) = arguments.next() {
        match argument.as_str() {
            "--directory" => {
                arguments.next();
                words.push("--directory DIR".to_string());
            }
            with_value if with_value.starts_with("--directory=") => words.push("--directory DIR".to_string()),
            _ => words.push(argument),
        }
    }
    words.join(" ")
}
