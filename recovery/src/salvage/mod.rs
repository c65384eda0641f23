//! `salvage`: copies every intact record of a damaged log into a new log.
//!
//! The library finds the records and writes the new logs. This module checks the paths, and
//! [`report`] prints the result.

mod report;

use std::path::{Path, PathBuf};
use std::str::FromStr;

use stonelog::Options;
use stonelog::disk::{self, OpenMode};
use stonelog::internals::names;
use stonelog::internals::salvage::{Salvage, Wishes};

use self::report::Report;
use crate::exit::{Exit, Failure};
use crate::lock;
use crate::output::Output;
use crate::progress::Progress;
use crate::system;

// Keep each paragraph on one line, because `clap` wraps the text to the terminal width.
const HELP: &str = "\
SRC is the directory of a log. A salvage works even without the MANIFEST, indexes and file headers. The command copies every intact record into a new log in DEST. The records keep their offsets, and intact snapshots are copied too. Reading a missing record returns Error::Lost. Records that \
were removed from the log are not copied. But if the MANIFEST is missing, records removed by truncation may reappear in the new log. Without the MANIFEST, the log's named values are lost.

With --carve, SRC can be any file or directory, such as a disk image, concatenated stores, or the output of an undelete tool. The command scans SRC for bytes that look like records. It cannot find a record that is split into pieces. It can also miss a single record that is surrounded by unrelated data. The `repair` command does not have these two limitations. With --carve, no snapshot is copied.

If the offset of a record is unknown, the record is copied to a second log, in the directory DEST-unplaced. This log is called the unplaced log. The file DEST-unplaced.jsonl lists where each \
record was found.

If a salvage is interrupted, the new log is unusable because it has no MANIFEST. Delete DEST and run the command again.

Exit codes:
   0  every record is in the new log
   4  records may be missing from the new log. The report says why
   8  the command could not run. The message says why
  16  usage error
  32  cancelled";

/// Copies every intact record into a new log. The source is not changed.
#[derive(Debug, clap::Args)]
#[command(after_help = HELP, after_long_help = HELP)]
pub(crate) struct Arguments {
    /// The directory of a log. With --carve, SRC can be any file or directory.
    #[arg(value_name = "SRC")]
    #[arg(value_parser = crate::address::local())]
    source: PathBuf,
    /// The directory for the new log. The directory must be new or empty.
    #[arg(long, value_name = "DEST")]
    #[arg(value_parser = crate::address::local())]
    out: PathBuf,
    /// Scans every byte of SRC to find records. Ignores file names and the MANIFEST.
    #[arg(long)]
    carve: bool,
    /// Also copies records that were replaced, marked as lost, or removed by a truncation. If two
    /// records have the same offset, only the newer record is copied.
    #[arg(long)]
    include_removed: bool,
    /// Also copies records from batches that were only partly written.
    #[arg(long)]
    include_unfinished: bool,
    /// Guesses the first offset of a segment. The guess is based on a neighbouring segment. A guess
    /// is needed when neither the segment's header nor the MANIFEST has it. The guess is wrong if
    /// records are missing between the two segments. Also believes the offset of a record whose
    /// neighbours are both destroyed.
    #[arg(long)]
    guess_offsets: bool,
    /// If SRC contains several logs, this option selects the log to copy. The default is the log
    /// with the most records.
    #[arg(long, value_name = "UUID")]
    uuid: Option<Uuid>,
    /// Prints JSON instead of text.
    #[arg(long)]
    json: bool,
}

/// The uuid of a log, parsed from the command line.
#[derive(Debug, Clone, Copy)]
struct Uuid([u8; 16]);

impl FromStr for Uuid {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Uuid, &'static str> {
        let digits: String = text.chars().filter(|letter| *letter != '-').collect();
        hex::FromHex::from_hex(digits).map(Uuid).map_err(|_| "not 32 hexadecimal digits")
    }
}

pub(crate) fn run(arguments: &Arguments, output: &mut Output) -> Result<Exit, Failure> {
    check_paths(arguments)?;
    // A program can open or close the log during the salvage.
    let is_locked = || !arguments.carve && lock::holder(&arguments.source).is_some();
    let was_locked = is_locked();
    let in_use = || was_locked || is_locked();
    copy(arguments, &in_use, output).map_err(|failure| match failure {
        Failure::Said(why) if in_use() => {
            Failure::Said(format!("{why}. The source log is in use, so first stop its program"))
        }
        failure => failure,
    })
}

fn copy(arguments: &Arguments, in_use: &dyn Fn() -> bool, output: &mut Output) -> Result<Exit, Failure> {
    let (source, destination) = (arguments.source.as_path(), arguments.out.as_path());
    let progress = Progress::open_ended(output.wants_progress());
    let disk = progress.read_only_disk(source);
    let wishes = Wishes {
        carve: arguments.carve,
        uuid: arguments.uuid.map(|uuid| uuid.0),
        include_removed: arguments.include_removed,
        include_unfinished: arguments.include_unfinished,
        guess_offsets: arguments.guess_offsets,
    };
    let salvage = Salvage::survey(&disk, source, wishes)?;
    progress.count_records(salvage.records());
    let (options, on_record) = (options_like(salvage.found.first_path()), || progress.record());
    let written = salvage.has_log().then(|| salvage.write_log(&disk, &options, destination, &on_record));
    let written = written.transpose().map_err(|error| explain(error.into(), destination))?;
    let (directory, list) = unplaced_paths(destination);
    let unplaced = (!salvage.placement.unplaced.is_empty()).then(|| {
        let unplaced = salvage.write_unplaced(&disk, &options, &directory, &on_record)?;
        save(&list, &report::unplaced_lines(&salvage, &unplaced)?).map(|()| unplaced)
    });
    let unplaced = unplaced.transpose().map_err(|failure| explain(failure, &directory))?;
    progress.end();
    let report =
        Report::of(arguments, &salvage, written.as_ref(), unplaced.as_ref(), in_use(), disk.bytes_read());
    let complete = report.is_complete();
    if arguments.json {
        output.document(&report)?;
    } else if !complete || !output.is_quiet() {
        report.show(output)?;
    }
    Ok(Exit::of(!complete))
}

/// The options for a new log. The new files get the same permissions as `source`, so private
/// records stay private.
#[cfg_attr(windows, allow(unused_variables, reason = "Windows has no file modes"))]
fn options_like(source: Option<&Path>) -> Options {
    let options = Options::new().disk(system::disk());
    #[cfg(unix)]
    if let Some(status) = source.and_then(|path| path.metadata().ok()).filter(|status| status.is_file()) {
        return options.file_mode(std::os::unix::fs::MetadataExt::mode(&status));
    }
    options
}

/// Returns the paths `DEST-unplaced` and `DEST-unplaced.jsonl`.
fn unplaced_paths(destination: &Path) -> (PathBuf, PathBuf) {
    let with = |suffix: &str| {
        let mut name = destination.file_name().unwrap_or_default().to_os_string();
        name.push(suffix);
        destination.with_file_name(name)
    };
    (with("-unplaced"), with("-unplaced.jsonl"))
}

fn save(path: &Path, bytes: &[u8]) -> Result<(), Failure> {
    disk::retry_interrupted(|| system::disk().open(path, OpenMode::CreateNew))
        .and_then(|file| disk::write_all_at(file.as_ref(), bytes, 0).and_then(|()| file.sync()))
        .map_err(|error| Failure::Said(format!("{} cannot be written: {error}", names::shell(path))))
}

/// Extends an error message with the advice to delete the unfinished new log.
fn explain(failure: Failure, made: &Path) -> Failure {
    match failure {
        Failure::Said(why) | Failure::Damaged(why) => {
            let began = system::disk()
                .list(made)
                .is_ok_and(|entries| entries.iter().any(|e| e.name.ends_with(".store")));
            let next = if began {
                format!(". {} is unfinished. Delete it before you try again", names::shell(made))
            } else {
                String::new()
            };
            Failure::Said(format!("{why}{next}"))
        }
        other => other,
    }
}

/// Checks the paths before anything is read.
fn check_paths(arguments: &Arguments) -> Result<(), Failure> {
    let (source, destination) = (&arguments.source, &arguments.out);
    let said = |words: String| Err(Failure::Said(words));
    if !system::disk().exists(source).unwrap_or(false) {
        return said(format!("{} does not exist. Choose the log's directory", names::shell(source)));
    }
    let real = source.canonicalize().unwrap_or_else(|_| source.clone());
    if real.metadata().is_ok_and(|status| !status.is_dir()) && !arguments.carve {
        return said(format!(
            "{} is not a directory. To search a file for records, add --carve",
            names::shell(source)
        ));
    }
    let (unplaced, list) = unplaced_paths(destination);
    for path in [destination, &unplaced] {
        let mut there = path.as_path();
        let place = loop {
            match there.canonicalize() {
                Ok(real) => break Some(real),
                Err(_) => match there.parent() {
                    Some(parent) if parent.as_os_str().is_empty() => there = Path::new("."),
                    Some(parent) => there = parent,
                    None => break None,
                },
            }
        };
        if real.is_dir() && place.is_some_and(|place| place.starts_with(&real)) {
            return said(format!(
                "{} is inside the source {}. A salvage must not change the source. Choose another DEST",
                names::shell(path),
                names::shell(source)
            ));
        }
        let entries = system::disk().list(path).unwrap_or_default();
        if let Some(entry) = entries.iter().find(|entry| entry.name != stonelog::internals::names::LOCK) {
            return said(format!(
                "{} is not empty: it contains {}. Choose a new directory",
                names::shell(path),
                entry.name
            ));
        }
    }
    if list.exists() {
        return said(format!(
            "{} exists already. Choose another DEST, or delete the file",
            names::shell(&list)
        ));
    }
    Ok(())
}
