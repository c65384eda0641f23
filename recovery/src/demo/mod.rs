//! `demo`: makes a small log with one kind of damage, for practice and for the documentation.
//!
//! This command writes only into an empty or new directory, so it never damages an existing log.
//! With the same kind and the same seed, the command writes the same bytes on every machine.

mod builder;
mod disk;
mod kinds;

use std::path::{Path, PathBuf};

use serde::Serialize;
use stonelog::disk::{Disk, OsDisk};
use stonelog::internals::names;

use self::builder::{Builder, Change};
use self::kinds::Kind;
use crate::exit::{Exit, Failure};
use crate::output::{self, Alignment, BAD, FAINT, Output, SCHEMA_VERSION, STRONG, styled};

const EXAMPLES: &str = "\
Examples:
  log-repair demo --list
  log-repair demo /tmp/practice flipped-byte
  log-repair check /tmp/practice

DIR must be new or empty. The same KIND and seed always make the same log.";

/// Creates a small damaged log for practice.
///
/// The output describes the damage, and suggests commands to try.
#[derive(Debug, clap::Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct Arguments {
    /// The directory for the log. The directory must be new or empty.
    #[arg(value_name = "DIR", required_unless_present = "list")]
    #[arg(value_parser = crate::address::local())]
    directory: Option<PathBuf>,
    /// The kind of damage. To see all kinds, use --list.
    #[arg(value_name = "KIND", value_enum, required_unless_present = "list", hide_possible_values = true)]
    kind: Option<Kind>,
    /// Lists the kinds of damage.
    #[arg(long)]
    list: bool,
    /// The seed for the log's uuid and other random values.
    #[arg(long, default_value_t = 1, value_name = "NUMBER")]
    seed: u64,
    /// Prints JSON instead of text.
    #[arg(long)]
    json: bool,
}

pub(crate) fn run(arguments: &Arguments, output: &mut Output) -> Result<Exit, Failure> {
    let (Some(directory), Some(kind), false) = (&arguments.directory, arguments.kind, arguments.list) else {
        return list(arguments, output);
    };
    let shown = names::shell(directory);
    match OsDisk.list(directory) {
        Ok(entries) if entries.is_empty() => {}
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => {}
        Ok(entries) => {
            return Err(Failure::Said(format!(
                "{shown} is not empty: it contains {}. Choose a new directory",
                output::count(entries.len() as u64, "file")
            )));
        }
        Err(error) => {
            return Err(Failure::Said(format!("{shown} cannot be read: {error}. Choose another directory")));
        }
    }
    let mut builder = Builder::new(directory, arguments.seed);
    kind.make(&mut builder)?;
    let next = next(kind, &builder);
    let json = Json {
        schema_version: SCHEMA_VERSION,
        verb: "demo",
        directory: directory.display().to_string(),
        kind: kind.name(),
        about: kind.about(),
        seed: arguments.seed,
        records: builder.records(),
        segments: builder.segments()?,
        closed: builder.is_closed(),
        damage: builder.changes(),
        codes: kind.codes(),
        next,
    };
    if arguments.json {
        output.document(&json)?;
    } else if !output.is_quiet() {
        show(&json, output)?;
    }
    Ok(Exit::Clean)
}

fn list(arguments: &Arguments, output: &mut Output) -> Result<Exit, Failure> {
    if arguments.json {
        let kinds =
            Kind::all().map(|kind| JsonKind { kind: kind.name(), about: kind.about(), codes: kind.codes() });
        let json = JsonList { schema_version: SCHEMA_VERSION, verb: "demo", kinds: kinds.collect() };
        output.document(&json)?;
        return Ok(Exit::Clean);
    }
    let rows = Kind::all().map(|kind| [kind.name(), kind.about()].map(String::from));
    output.table(Alignment::Left, ["KIND", "DAMAGE"], rows)?;
    output.line("")?;
    output.line("To make a practice log, run: log-repair demo DIR KIND")?;
    Ok(Exit::Clean)
}

/// Commands to try on the new log.
fn next(kind: Kind, builder: &Builder) -> Vec<String> {
    let path = names::shell(builder.directory());
    let mut next = vec![format!("log-repair check {path}"), format!("log-repair map {path}")];
    let place = builder.changes().iter().find_map(|change| match (change.offset, change.position) {
        (Some(offset), _) => Some(offset.to_string()),
        (None, Some(position)) => Some(format!("{}:{position}", change.file)),
        (None, None) => None,
    });
    if kind.is_explained() {
        next.extend(place.map(|place| format!("log-repair explain {path} {place}")));
    }
    next
}

fn show(json: &Json<'_>, output: &mut Output) -> std::io::Result<()> {
    let end = if json.closed { "closed cleanly" } else { "not closed (simulated crash)" };
    let directory = names::shell(Path::new(&json.directory));
    let (records, segments) = (json.records, json.segments as u64);
    output.line(format_args!(
        "Made a log in {directory}: {} in {}, {end}.",
        output::count(records, "record"),
        output::count(segments, "segment"),
    ))?;
    output.line(format_args!("{}: {}", styled(STRONG, json.kind), json.about))?;
    for change in json.damage {
        let place = match (change.position, change.position_end) {
            (Some(start), Some(end)) => format!(", bytes {start}..{end}"),
            (Some(start), None) => format!(", byte {start}"),
            (None, _) => String::new(),
        };
        output.item(BAD, "  x ", &format!("{}{place}: {}", change.file, change.what))?;
    }
    output.line("")?;
    output.line("Commands to try:")?;
    json.next.iter().try_for_each(|command| output.command(command))?;
    output.line(styled(FAINT, "Delete the directory when you no longer need it."))
}

#[derive(Serialize)]
struct Json<'a> {
    schema_version: u32,
    verb: &'static str,
    directory: String,
    kind: &'static str,
    about: &'static str,
    seed: u64,
    records: u64,
    segments: usize,
    closed: bool,
    damage: &'a [Change],
    codes: &'static [&'static str],
    next: Vec<String>,
}

#[derive(Serialize)]
struct JsonList {
    schema_version: u32,
    verb: &'static str,
    kinds: Vec<JsonKind>,
}

#[derive(Serialize)]
struct JsonKind {
    kind: &'static str,
    about: &'static str,
    codes: &'static [&'static str],
}
