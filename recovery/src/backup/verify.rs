//! `verify`: reads every backup, and heals damage from the log.
//!
//! Invariant: without `--heal-from`, the command changes nothing.

use std::path::PathBuf;

use serde::Serialize;
use stonelog::internals::names;
use stonelog::{Damage, Verified};

use super::report::span;
use super::{Place, failed, open_source, with_bar};
use crate::exit::{Exit, Failure};
use crate::output::{self, BAD, GOOD, Output, SCHEMA_VERSION, Span};

const EXAMPLES: &str = "\
Examples:
  log-repair verify s3://bucket/orders
  log-repair verify s3://bucket/orders --heal-from /var/lib/orders

The exit code is 0 if every backup can be restored, 1 if all damage was healed, and 4 if damage remains.";

/// Reads every record and snapshot of every backup, to prove that they can be restored.
#[derive(Debug, clap::Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct Arguments {
    #[command(flatten)]
    place: Place,
    /// Heals damaged files of the backups from the log in DIR. The log is not changed.
    #[arg(long, value_name = "DIR")]
    #[arg(value_parser = crate::address::local())]
    heal_from: Option<PathBuf>,
    /// Prints JSON instead of text.
    #[arg(long)]
    json: bool,
}

pub(crate) fn run(arguments: &Arguments, output: &mut Output) -> Result<Exit, Failure> {
    let place = &arguments.place.path;
    let (backups, progress) = with_bar(place, output)?;
    let log = arguments.heal_from.as_deref().map(open_source).transpose()?;
    let verified = backups.verify(log.as_ref()).map_err(|error| failed("verify", place, error))?;
    progress.end();
    let Verified { backups, bytes, healed, damage, .. } = &verified;
    let exit =
        if damage.is_empty() && !healed.is_empty() { Exit::Corrected } else { Exit::of(!damage.is_empty()) };
    if arguments.json {
        let [healed, damage] = [healed, damage].map(|all| all.iter().map(Finding::of).collect());
        let (backups, bytes, exit_code) = (*backups, *bytes, exit.code());
        output.document(&Document {
            schema_version: SCHEMA_VERSION,
            exit_code,
            backups,
            bytes,
            healed,
            damage,
        })?;
        return Ok(exit);
    }
    if output.is_quiet() && exit == Exit::Clean {
        return Ok(exit);
    }
    let read = format!("Read {}, {}.", output::count(*backups, "backup"), output::bytes(*bytes));
    match exit {
        Exit::Damage => output.paragraph(BAD, &format!("Damaged. {read}"))?,
        _ => output.paragraph(GOOD, &format!("Every backup can be restored. {read}"))?,
    }
    for (style, label, all) in [(GOOD, "healed", healed), (BAD, "damage", damage)] {
        all.iter()
            .try_for_each(|damage| output.field(style, label, &output::visible(&damage.to_string())))?;
    }
    // A missing snapshot is no damage of a file, and its text has its own advice.
    if damage.iter().any(|damage| damage.file != damage.directory) {
        let next = match log {
            None => format!(
                "to heal it from the log, run: log-repair verify {} --heal-from DIR",
                names::shell(place)
            ),
            Some(_) => {
                "the log no longer has these bytes. Make a new backup, and prune the damaged ones. `restore \
                        --force` gets their intact records"
                    .to_string()
            }
        };
        output.field(BAD, "next", &next)?;
    }
    Ok(exit)
}

#[derive(Serialize)]
struct Document {
    schema_version: u32,
    exit_code: u8,
    backups: u64,
    bytes: u64,
    healed: Vec<Finding>,
    damage: Vec<Finding>,
}

#[derive(Serialize)]
struct Finding {
    file: String,
    offsets: Option<Span>,
    what: String,
}

impl Finding {
    fn of(damage: &Damage) -> Finding {
        let file = damage.file.display().to_string();
        Finding { file, offsets: damage.offsets.as_ref().map(span), what: damage.what.clone() }
    }
}
