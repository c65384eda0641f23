//! The commands `backup` and `restore`. A backup can be in a directory or in object storage. The
//! Stonelog library does the actual copying.
//!
//! Neither command changes the source, so both work even while a program uses the source log. If a
//! command is interrupted, run it again to finish the copy.

#[cfg(feature = "object-store")]
mod objects;

use std::io;
use std::path::{Path, PathBuf};

use serde::Serialize;
use stonelog::internals::names;
use stonelog::{Backup, Options};

use crate::arguments::Directory;
use crate::exit::{Exit, Failure};
use crate::output::{self, GOOD, Output, SCHEMA_VERSION};
use crate::progress::Progress;

const BACKUP_EXAMPLES: &str = "\
Examples:
  log-repair backup /var/lib/orders /mnt/backup/orders
  log-repair check /mnt/backup/orders
  log-repair backup /var/lib/orders s3://bucket/orders

The first run copies everything. Run the same command again to add new records. If a backup is interrupted, the \
earlier backup can still be used.

If the backup is on the log's filesystem, it uses hard links for complete segments. These links need no extra space. Hard links do not protect against disk failure, so also keep a backup on another disk.";

const RESTORE_EXAMPLES: &str = "\
Examples:
  log-repair restore /mnt/backup/orders /var/lib/orders
  log-repair restore /mnt/backup/orders /var/lib/orders --offset 5000

With --offset 5000, the log ends with record 4999. --offset does not affect named values: they come from the backup unchanged.

The backup is not changed. DIR must be new or empty. Before you restore, stop the program and move the old log away.";

/// Copies a log to a backup directory, even while a program uses the log.
///
/// The backup is a consistent snapshot, and is itself a normal log. You can open it in a program,
/// or pass it to any other log-repair command.
#[derive(Debug, clap::Args)]
#[command(after_help = BACKUP_EXAMPLES)]
pub(crate) struct BackupArguments {
    #[command(flatten)]
    directory: Directory,
    /// The destination: a new directory, an earlier backup of the same log, or an object storage
    /// URL such as s3://bucket/orders.
    #[arg(value_name = "TO")]
    to: PathBuf,
    /// Prints JSON instead of text.
    #[arg(long)]
    json: bool,
}

/// Restores a log from a backup.
///
/// Records that were appended after the backup are not restored. In the restored log, new records
/// follow the backup's last record.
#[derive(Debug, clap::Args)]
#[command(after_help = RESTORE_EXAMPLES)]
pub(crate) struct RestoreArguments {
    /// The backup: a directory or an object storage URL.
    #[arg(value_name = "FROM")]
    from: PathBuf,
    /// A new directory for the log.
    #[arg(value_name = "DIR")]
    to: PathBuf,
    /// Restores only the records before this offset. The next appended record gets this offset.
    #[arg(long, value_name = "OFFSET")]
    offset: Option<u64>,
    /// Prints JSON instead of text.
    #[arg(long)]
    json: bool,
}

pub(crate) fn backup(arguments: &BackupArguments, output: &mut Output) -> Result<Exit, Failure> {
    let (from, to) = (arguments.directory.path.as_path(), arguments.to.as_path());
    let made =
        if is_address(to) { objects::backup(from, to, output)? } else { copy(from, to, None, output)? };
    let done = Done { verb: "backup", from, to, made };
    done.report(arguments.json, output)
}

pub(crate) fn restore(arguments: &RestoreArguments, output: &mut Output) -> Result<Exit, Failure> {
    let (from, to, end) = (arguments.from.as_path(), arguments.to.as_path(), arguments.offset);
    let made = if is_address(from) {
        objects::restore(from, to, end, output)?
    } else {
        copy(from, to, end, output)?
    };
    let done = Done { verb: "restore", from, to, made };
    done.report(arguments.json, output)
}

/// Whether `place` is an object storage URL, not a directory.
fn is_address(place: &Path) -> bool {
    place.to_str().is_some_and(|text| text.contains("://"))
}

/// Without the feature `object-store`, the commands support only directories.
#[cfg(not(feature = "object-store"))]
mod objects {
    use std::path::Path;

    use stonelog::Backup;

    use crate::exit::Failure;
    use crate::output::Output;

    const HOW: &str = "this log-repair was built without object storage. To build it with S3, run: \
                       cargo install --path recovery --features s3";

    pub(super) fn backup(_: &Path, _: &Path, _: &Output) -> Result<Backup, Failure> {
        Err(Failure::Said(HOW.to_string()))
    }

    pub(super) fn restore(_: &Path, _: &Path, _: Option<u64>, _: &Output) -> Result<Backup, Failure> {
        Err(Failure::Said(HOW.to_string()))
    }
}

fn copy(from: &Path, to: &Path, end: Option<u64>, output: &Output) -> Result<Backup, Failure> {
    let log = Options::new().open_read_only(from)?;
    let progress = Progress::of_bytes(!output.is_quiet());
    Ok(log.backup_with(to, end, |done, total| progress.reached(done, total))?)
}

/// The result of a `backup` or a `restore`.
struct Done<'a> {
    verb: &'static str,
    from: &'a Path,
    to: &'a Path,
    made: Backup,
}

impl Done<'_> {
    fn report(&self, json: bool, output: &mut Output) -> Result<Exit, Failure> {
        if json {
            output.document(&self.document())?;
        } else if !output.is_quiet() {
            self.show(output)?;
        }
        Ok(Exit::Clean)
    }

    fn show(&self, output: &mut Output) -> io::Result<()> {
        let Backup { offsets, .. } = &self.made;
        let (count, to) = (offsets.end.saturating_sub(offsets.start), names::shell(self.to));
        let what = if self.verb == "backup" { "The backup in" } else { "The log in" };
        let contains = match count {
            0 => format!("no records. The next record gets offset {}", offsets.end),
            _ => format!("{}, offsets {}..{}", output::count(count, "record"), offsets.start, offsets.end),
        };
        output.paragraph(GOOD, &format!("{what} {to} contains {contains}."))?;
        let files =
            |number: u64, bytes: u64| format!("{}, {}", output::count(number, "file"), output::bytes(bytes));
        let made = &self.made;
        let lines = [
            ("copied", made.copied_files, files(made.copied_files, made.copied_bytes)),
            ("linked", made.linked_files, files(made.linked_files, made.linked_bytes)),
            ("kept", made.kept_files, output::count(made.kept_files, "file")),
        ];
        let mut lines = lines.iter().filter(|(_, number, _)| *number > 0);
        lines.try_for_each(|(label, _, files)| output.line(format_args!("  {label:7} {files}")))
    }

    fn document(&self) -> Document {
        let Backup { offsets, linked_files, linked_bytes, copied_files, copied_bytes, kept_files, .. } =
            &self.made;
        Document {
            schema_version: SCHEMA_VERSION,
            verb: self.verb,
            from: self.from.display().to_string(),
            to: self.to.display().to_string(),
            offsets: output::Span { start: offsets.start, end: offsets.end },
            linked_files: *linked_files,
            linked_bytes: *linked_bytes,
            copied_files: *copied_files,
            copied_bytes: *copied_bytes,
            kept_files: *kept_files,
        }
    }
}

#[derive(Serialize)]
struct Document {
    schema_version: u32,
    verb: &'static str,
    from: String,
    to: String,
    offsets: output::Span,
    linked_files: u64,
    linked_bytes: u64,
    copied_files: u64,
    copied_bytes: u64,
    kept_files: u64,
}
