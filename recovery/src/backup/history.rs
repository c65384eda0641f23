//! `history` lists backups, and `prune` deletes some.
//!
//! Invariants: without `--apply`, `prune` only prints. It deletes a pinned backup only if the
//! operator names its number.

use std::io;
use std::ops::RangeInclusive;
use std::time::Duration;

use serde::Serialize;
use stonelog::BackupInfo;
use stonelog::disk::{Disk, OsDisk};
use stonelog::internals::names;

use super::report::span;
use super::{Place, failed};
use crate::exit::{Exit, Failure};
use crate::output::{self, Alignment, GOOD, Output, SCHEMA_VERSION, Span};
use crate::{address, time};

const HISTORY_EXAMPLES: &str = "\
Examples:
  log-repair history /mnt/backup/orders
  log-repair restore /mnt/backup/orders /var/lib/orders --backup 17

The last column says to which offsets `restore --offset` gives the program's state. In a range, only the \
offsets between two batches work. For any other, `restore` names the nearest ones that do.

This command reads the catalogs, and two records. To read all, use `log-repair verify`.";

const PRUNE_EXAMPLES: &str = "\
Examples:
  log-repair prune s3://bucket/orders --older-than 30d            only show the backups
  log-repair prune s3://bucket/orders --older-than 30d --apply    delete them
  log-repair prune /mnt/backup/orders --backup 17 --apply

The newest backup always stays. A pinned backup is deleted only with --backup.";

/// Lists the backups in a directory or in object storage.
#[derive(Debug, clap::Args)]
#[command(after_help = HISTORY_EXAMPLES)]
pub(crate) struct HistoryArguments {
    #[command(flatten)]
    place: Place,
    /// Prints JSON instead of text.
    #[arg(long)]
    json: bool,
}

/// Deletes earlier backups, and all files that only they need.
///
/// Without --apply, this command only shows what it would delete.
#[derive(Debug, clap::Args)]
#[command(after_help = PRUNE_EXAMPLES)]
#[command(group = clap::ArgGroup::new("which").args(["older_than", "backup"]).required(true).multiple(true))]
pub(crate) struct PruneArguments {
    #[command(flatten)]
    place: Place,
    /// Deletes the backups that a later backup replaced more than AGE ago, such as 30d.
    #[arg(long, value_name = "AGE", value_parser = time::parse_age)]
    older_than: Option<Duration>,
    /// Deletes the backup with this number. You can repeat this option.
    #[arg(long, value_name = "NUMBER")]
    backup: Vec<u64>,
    /// Deletes the backups. This cannot be undone.
    #[arg(long)]
    apply: bool,
    /// Prints JSON instead of text.
    #[arg(long)]
    json: bool,
}

pub(crate) fn history(arguments: &HistoryArguments, output: &mut Output) -> Result<Exit, Failure> {
    let place = &arguments.place.path;
    let all = address::backups(place)?.list().map_err(|error| failed("list the backups", place, error))?;
    if arguments.json {
        output.document(&Document::of("history", &all, None))?;
    } else {
        table(&all, output)?;
    }
    Ok(Exit::of(all.iter().any(|backup| backup.damage.is_some())))
}

pub(crate) fn prune(arguments: &PruneArguments, output: &mut Output) -> Result<Exit, Failure> {
    let (place, named) = (&arguments.place.path, &arguments.backup);
    let (backups, failed) = (address::backups(place)?, |error| failed("prune", place, error));
    let mut chosen = backups.list().map_err(failed)?;
    let newest = chosen.iter().rfind(|backup| backup.damage.is_none()).map(|backup| backup.number);
    let is_refused =
        |number: &&u64| newest == Some(**number) || chosen.iter().all(|it| it.number != **number);
    if let Some(number) = named.iter().find(is_refused) {
        let why = if newest == Some(*number) {
            "is the newest intact backup, so it must stay"
        } else {
            "does not exist"
        };
        return Err(Failure::Said(format!(
            "cannot prune: backup {number} {why}. To see the backups, run: log-repair history {}",
            names::shell(place)
        )));
    }
    let age = arguments.older_than.and_then(|age| u64::try_from(age.as_millis()).ok());
    let oldest = age.map_or(0, |age| OsDisk.now_millis().saturating_sub(age));
    let is_old = |it: &BackupInfo| {
        !it.is_pinned && it.replaced_millis.is_some_and(|millis| (1..oldest).contains(&millis))
    };
    chosen.retain(|backup| named.contains(&backup.number) || is_old(backup));
    let numbers: Vec<u64> = chosen.iter().map(|backup| backup.number).collect();
    let freed = arguments.apply.then(|| backups.prune(&numbers)).transpose().map_err(failed)?;
    if arguments.json {
        output.document(&Document::of("prune", &chosen, freed))?;
    } else if freed.is_none() || !output.is_quiet() {
        table(&chosen, output)?;
        let count = output::count(numbers.len() as u64, "backup");
        let text = match freed {
            Some(freed) => format!("Deleted {count}, and freed {}.", output::bytes(freed)),
            None if chosen.is_empty() => "No backup is that old.".to_string(),
            None => format!("Nothing was deleted. To delete {count}, add --apply."),
        };
        output.paragraph(GOOD, &text)?;
    }
    Ok(Exit::Clean)
}

fn table(backups: &[BackupInfo], output: &mut Output) -> io::Result<()> {
    if backups.is_empty() {
        return Ok(());
    }
    output.table(Alignment::Left, ["number", "made", "offsets", "restores to", ""], backups.iter().map(row))
}

fn row(backup: &BackupInfo) -> [String; 5] {
    let made = if backup.made_millis == 0 { "unknown".to_string() } else { output::time(backup.made_millis) };
    let (offsets, restores_to) = match backup.damage {
        Some(_) => ("unknown".to_string(), "unknown: the catalog is damaged".to_string()),
        None => (format!("{:?}", backup.offsets), restorable(backup)),
    };
    let pinned = if backup.is_pinned { "pinned" } else { "" };
    [backup.number.to_string(), made, offsets, restores_to, pinned.to_string()]
}

/// The values of `restore --offset` that work with this backup.
fn restorable(backup: &BackupInfo) -> String {
    let text = |ends: &RangeInclusive<u64>| match (ends.start(), ends.end()) {
        (first, last) if first == last => first.to_string(),
        (first, last) => format!("batch boundaries from {first} to {last}"),
    };
    let all: Vec<String> = backup.restorable.iter().map(text).collect();
    if all.is_empty() { "none: no snapshot".to_string() } else { all.join(", ") }
}

#[derive(Serialize)]
struct Ends {
    first: u64,
    last: u64,
}

#[derive(Serialize)]
struct Document {
    schema_version: u32,
    verb: &'static str,
    backups: Vec<Row>,
    freed_bytes: Option<u64>,
}

#[derive(Serialize)]
struct Row {
    number: u64,
    offsets: Option<Span>,
    restorable: Vec<Ends>,
    made_millis: Option<u64>,
    age_seconds: Option<u64>,
    pinned: bool,
    damage: Option<String>,
}

impl Document {
    fn of(verb: &'static str, backups: &[BackupInfo], freed_bytes: Option<u64>) -> Document {
        let now = OsDisk.now_millis();
        let row = |backup: &BackupInfo| {
            let made_millis = Some(backup.made_millis).filter(|millis| *millis > 0);
            Row {
                number: backup.number,
                offsets: backup.damage.is_none().then(|| span(&backup.offsets)),
                restorable: backup
                    .restorable
                    .iter()
                    .map(|it| Ends { first: *it.start(), last: *it.end() })
                    .collect(),
                made_millis,
                age_seconds: made_millis.map(|millis| now.saturating_sub(millis) / 1000),
                pinned: backup.is_pinned,
                damage: backup.damage.as_ref().map(ToString::to_string),
            }
        };
        Document {
            schema_version: SCHEMA_VERSION,
            verb,
            backups: backups.iter().map(row).collect(),
            freed_bytes,
        }
    }
}
