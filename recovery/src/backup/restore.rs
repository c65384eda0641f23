//! `restore`: makes a new log from a backup.
//!
//! Invariant: if the restored log is not the whole newest backup, the output says so. It also says
//! where the named values come from, and where each consumer continues.

use std::path::PathBuf;
use std::time::UNIX_EPOCH;

use stonelog::disk::OsDisk;
use stonelog::internals::manifest::outside::Outside;
use stonelog::internals::manifest::{self, Reading, State, snapshots};
use stonelog::internals::names;
use stonelog::{ConsumerInfo, RestorePoint};

use super::report::{Consumer, Done};
use super::{failed, with_bar};
use crate::address::is_address;
use crate::exit::{Exit, Failure};
use crate::output::{self, Output};
use crate::time;

const EXAMPLES: &str = "\
Examples:
  log-repair restore /mnt/backup/orders /var/lib/orders
  log-repair restore /mnt/backup/orders /var/lib/orders --offset 5000
  log-repair restore /mnt/backup/orders /var/lib/orders --time '2h ago'
  log-repair restore s3://bucket/orders /var/lib/orders --backup 17
  log-repair restore /var/lib/orders.old /var/lib/orders --offset 5000

With --offset 5000, the log ends with record 4999, which must end its batch. The first offset, the named values, \
the consumers and the snapshots come from the newest backup at or before that point. If a point does not work, \
the command names the nearest ones that do.

FROM is not changed. DIR must be new or empty. Before you restore, stop the program and move the old log away.";

/// Restores a log from a backup.
///
/// Records that were appended after the backup are not restored. In the restored log, new records
/// follow the backup's last record.
#[derive(Debug, clap::Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct Arguments {
    /// The backup: a directory or an object storage URL. It can also be a log whose program has stopped.
    #[arg(value_name = "FROM")]
    from: PathBuf,
    /// A new directory for the log.
    #[arg(value_name = "DIR")]
    to: PathBuf,
    /// Restores the backup with this number. `log-repair history` lists the numbers.
    #[arg(long, value_name = "NUMBER")]
    backup: Option<u64>,
    /// Restores only the records before this offset. The next appended record gets this offset.
    #[arg(long, value_name = "OFFSET")]
    offset: Option<u64>,
    /// Restores the records that the log had at this time, such as 2026-01-31T12:00:00Z or '2h
    /// ago'.
    #[arg(long, value_name = "TIME", value_parser = time::parse, conflicts_with = "offset")]
    time: Option<time::Moment>,
    /// Restores the records that exist, even if the backups lack the program's state at that point,
    /// or if that point is inside a batch.
    #[arg(long)]
    records_only: bool,
    /// Goes on after damage in the backup, and restores all intact records.
    #[arg(long)]
    force: bool,
    /// Prints JSON instead of text.
    #[arg(long)]
    json: bool,
}

pub(crate) fn run(arguments: &Arguments, output: &mut Output) -> Result<Exit, Failure> {
    let Arguments { from, to, .. } = arguments;
    if is_address(to) {
        let why = "cannot restore to a URL. The backup comes first, and then a new directory";
        return Err(Failure::Said(why.to_string()));
    }
    let point = arguments.backup.map_or(RestorePoint::newest(), RestorePoint::backup);
    let point = arguments.offset.map_or(point, |end| point.offset(end));
    let time = arguments.time.as_ref().map(|time| time.take("--time", output));
    let point = time.map_or(point, |time| point.time(time));
    let point = if arguments.records_only { point.records_only() } else { point };
    let (backups, progress) = with_bar(from, output)?;
    let made =
        backups.force(arguments.force).restore(to, point).map_err(|error| failed("restore", from, error))?;
    progress.end();
    let exit = Exit::of(!made.skipped.is_empty() || made.lacks_snapshot && !arguments.records_only);
    let Reading::Whole { state, .. } = manifest::read(&OsDisk, to)? else {
        return Err(Failure::Damaged(format!(
            "the MANIFEST in {} changed after the restore",
            names::shell(to)
        )));
    };
    let mut all = manifest::consumers_in(&state.meta);
    all.extend(Outside::of(&OsDisk, to).all()?);
    let has_values = !all.is_empty() || state.meta.iter().any(|(key, value)| !snapshots::is_list(key, value));
    let consumers = all.into_iter().map(|it| consumer(&state, it)).collect();
    let records = state.lost.count_others_in(&made.offsets);
    let done = Done { verb: "restore", from, to, made, records, consumers, tells_snapshot: true };
    done.report(arguments.json, output)?;
    let Some(values) = &done.made.values_from else { return Ok(exit) };
    let (number, made) = (values.number, output::time(values.made_millis));
    let millis = time.and_then(|time| time.duration_since(UNIX_EPOCH).ok()).map(|time| time.as_millis());
    if done.made.has_newer_values && has_values {
        output.complain(&format!(
            "the named values and the consumers are newer than the restored point. They are from backup {number}, \
             which ends at offset {}. They may describe records that were not restored",
            values.offsets.end
        ));
    } else if values.replaced_millis.is_none() && millis > Some(values.made_millis.into()) {
        output.remark(&format!(
            "backup {number} is from {made}. Records from after that time are not restored"
        ));
    }
    Ok(exit)
}

/// Says what `Log::resume` does with the position of a consumer of the restored log.
fn consumer(state: &State, consumer: ConsumerInfo) -> Consumer {
    let ConsumerInfo { name, position, is_outside, .. } = consumer;
    let resume_error =
        position.and_then(|position| match state.history.check(&state.uuid, position, state.front) {
            Err(_) => Some("PositionMismatch"),
            Ok(()) => (position.offset() < state.front).then_some("OutOfRange"),
        });
    let offset = state.history.unseen_from(&state.uuid, position, state.front);
    Consumer { name, offset, outside: is_outside, resume_error }
}
