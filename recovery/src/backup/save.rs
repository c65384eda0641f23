//! `backup`: one run, or continuous shipping with `--follow`.
//!
//! Invariant: shipping reports each new error once, and goes on. It ends only if another round
//! cannot help.

use std::ops::ControlFlow;
use std::path::PathBuf;
use std::time::Duration;

use bytesize::{ParseOptions, UnitSystem};
use stonelog::internals::manifest::OffsetRanges;
use stonelog::internals::names;
use stonelog::{Backup, Backups, Log, Verdict};

use super::report::Done;
use super::{open_source, with_bar};
use crate::arguments::Directory;
use crate::cancel::Delay;
use crate::exit::{Exit, Failure};
use crate::output::Output;
use crate::progress::Progress;
use crate::time;

const EXAMPLES: &str = "\
Examples:
  log-repair backup /var/lib/orders /mnt/backup/orders
  log-repair backup /var/lib/orders s3://bucket/orders --follow
  log-repair history /mnt/backup/orders

The first run copies everything. Later runs add the new records, and keep the earlier backups in a history. An \
interrupted run harms no backup. If the log is damaged, the run saves all intact records and exits with 4.";

/// The time from the start of one round of shipping to the start of the next.
const ROUND: Duration = Duration::from_secs(1);

/// Copies a log to a backup directory or to object storage, even while a program uses the log.
///
/// The backup is a consistent snapshot. A backup directory is itself a normal log: the newest
/// backup. You can pass it to any other log-repair command.
#[derive(Debug, clap::Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct Arguments {
    #[command(flatten)]
    directory: Directory,
    /// The destination: a new directory, an earlier backup of the same log, or an object storage
    /// URL such as s3://bucket/orders.
    #[arg(value_name = "TO")]
    to: PathBuf,
    /// Keeps running, and sends the new records every second. Goes on after an outage of TO.
    /// After Ctrl-C or SIGTERM, sends the last records and stops.
    #[arg(long)]
    follow: bool,
    /// Makes the log keep up to SIZE of records that TO lacks, such as 1GiB. This needs write
    /// access to DIR. The hold stays until you remove it with `log-repair forget`.
    #[arg(long, value_name = "SIZE", value_parser = parse_size)]
    hold: Option<u64>,
    /// How long an earlier backup stays after it was replaced, such as 30d or forever. The default
    /// is 7d for a directory, and forever for object storage.
    #[arg(long, value_name = "AGE", value_parser = time::parse_age)]
    keep: Option<Duration>,
    /// Goes on although the log is behind the newest backup, or differs from it. That backup stays
    /// in the history until you prune it by number.
    #[arg(long)]
    force: bool,
    /// Uses hard links for complete segments, if TO is on the log's filesystem. They need no space,
    /// but one bad block then damages both copies.
    #[arg(long)]
    link: bool,
    /// Prints JSON instead of text. With --follow, prints one line for each new backup.
    #[arg(long)]
    json: bool,
}

/// Parses a number of bytes, such as `4096`, `500MB` or `1GiB`. `1G` means `1GiB`.
fn parse_size(text: &str) -> Result<u64, &'static str> {
    let size = ParseOptions::default().short_units(UnitSystem::Iec).parse(text);
    size.map(|size| size.as_u64()).map_err(|_| "expected a number of bytes, such as 4096, 500MB or 1GiB")
}

pub(crate) fn run(arguments: &Arguments, output: &mut Output) -> Result<Exit, Failure> {
    let (backups, progress) = with_bar(&arguments.to, output)?;
    let mut backups = backups.force(arguments.force).hard_links(arguments.link);
    if let Some(keep) = arguments.keep {
        backups = backups.keep(keep);
    }
    if let Some(bytes) = arguments.hold {
        backups = backups.hold(bytes);
    }
    let log = open_source(&arguments.directory.path)?;
    // A run reads only what the backup lacks, so it may not meet the damage that opening has found.
    let damage = (log.recovery().verdict == Verdict::Damage).then(|| {
        let from = names::shell(&arguments.directory.path);
        format!("the log is damaged, so only its intact records are saved. To see the damage, run: log-repair check {from}")
    });
    if arguments.follow {
        damage.iter().for_each(|damage| output.complain(damage));
        return follow(arguments, &backups, &log, &progress, output);
    }
    let made = backups.save(&log)?;
    progress.end();
    done(arguments, &log, made).report(arguments.json, output)?;
    damage.map_or(Ok(Exit::Clean), |damage| Err(Failure::Damaged(damage)))
}

fn done<'a>(arguments: &'a Arguments, log: &Log, made: Backup) -> Done<'a> {
    let (from, to) = (&arguments.directory.path, &arguments.to);
    let mut lost = OffsetRanges::default();
    log.lost_offsets().into_iter().for_each(|offsets| lost.insert(offsets));
    made.preserved.iter().for_each(|offsets| lost.remove(offsets.clone()));
    let records = lost.count_others_in(&made.offsets);
    Done { verb: "backup", from, to, made, records, consumers: Vec::new(), tells_snapshot: true }
}

fn follow(
    arguments: &Arguments,
    backups: &Backups,
    log: &Log,
    progress: &Progress,
    output: &mut Output,
) -> Result<Exit, Failure> {
    let (mut newest, mut trouble, mut lacked_snapshot) = (None, None, false);
    let mut on_round = |round: stonelog::Result<Backup>| {
        progress.end();
        let made = match round {
            Ok(made) => made,
            Err(error) => {
                // The text of a lasting error can change in every round, so compare only its kind.
                let kind = std::mem::discriminant(&error);
                if trouble.replace(kind) != Some(kind) {
                    output.complain(&format!("trying again every second: {error}"));
                }
                return Ok(());
            }
        };
        if trouble.take().is_some() {
            output.remark(&format!("the backup is up to date again, at offset {}", made.offsets.end));
        }
        let before = newest.replace(made.number);
        let tells_snapshot = !std::mem::replace(&mut lacked_snapshot, made.lacks_snapshot);
        let done = Done { tells_snapshot, ..done(arguments, log, made) };
        match before {
            Some(before) if before == done.made.number => {}
            _ if arguments.json => {
                output.json_line(&done.document())?;
                done.warn(output);
            }
            None => done.report(false, output)?,
            Some(_) => done.warn(output),
        }
        Ok(output.flush()?)
    };
    let (mut outcome, mut is_last, delay) = (Ok(()), false, Delay::begin());
    backups.follow(log, ROUND, |round| {
        outcome = match round {
            Err(error) if is_last => Err(error.into()),
            round => on_round(round),
        };
        // The signal may have come after this round's capture, so one more round follows.
        let goes_on = outcome.is_ok() && !std::mem::replace(&mut is_last, delay.is_cancelled());
        if goes_on { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
    })?;
    outcome.map(|()| Exit::Cancelled)
}

#[cfg(test)]
mod tests {
    use super::parse_size;

    #[test]
    fn sizes_have_binary_or_decimal_units() {
        let sizes = ["4096", "7B", "500MB", "1GiB", "2 g", "1kb", "1.5G"].map(|text| parse_size(text).ok());
        assert_eq!(sizes, [4096, 7, 500_000_000, 1 << 30, 2 << 30, 1000, 3 << 29].map(Some));
        for text in ["", "GiB", "1,5G", "-1", "1ib", "1x", "1é"] {
            assert!(parse_size(text).is_err(), "{text}");
        }
    }
}
