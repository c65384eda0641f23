//! `dump` prints the records of a log. With `--frames`, it shows how the records are stored.
//!
//! The command opens the log read-only with `DamagePolicy::Serve`. So the output shows exactly what
//! a program could read with that policy. Readable records go to stdout. Unreadable records are
//! reported on stderr, like all other messages.
//!
//! The module `follow` implements the option `--follow`.

#![expect(clippy::disallowed_types, reason = "the time comes from the command line, not from a clock")]

mod bookmark;
mod events;
mod follow;
mod format;
mod frames;
mod selection;
pub(crate) mod value;

use std::io;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use serde::Serialize;
use stonelog::internals::{is_busy, names};
use stonelog::{DamagePolicy, Error, Log, Options};

use crate::arguments::Directory;
use crate::exit::{Exit, Failure};
use crate::output::{self, BAD, ODD, Output, SCHEMA_VERSION, styled};
use crate::progress::Progress;
use crate::read_only::ReadOnlyDisk;
use crate::time::{self, Moment};
use bookmark::Bookmark;
use events::Reading;
use format::{Format, Shown};

/// Prints records.
///
/// This command prints only records that are known to be durable. For each unreadable record, it
/// prints the offset and the reason. The exit code is 4 if any of them is damaged. As in `check`,
/// an offset that a repair or an import has marked as lost is no damage.
#[derive(Debug, clap::Args)]
pub(crate) struct Arguments {
    #[command(flatten)]
    directory: Directory,
    /// The offset of the first record to print.
    #[arg(long, value_name = "OFFSET")]
    from: Option<u64>,
    /// Stops printing before this offset.
    #[arg(long, value_name = "OFFSET")]
    to: Option<u64>,
    /// Prints only records that were written at this time or later. Examples:
    /// `2026-01-31T12:00:00Z`, `'2026-01-31 12:00 +0100'`, `yesterday`, `'2h ago'`, or seconds or
    /// milliseconds since 1970. The default time zone is UTC.
    #[arg(long, value_name = "TIME", value_parser = time::parse, conflicts_with = "frames")]
    since: Option<Moment>,
    /// Prints only records that were written before this time.
    #[arg(long, value_name = "TIME", value_parser = time::parse, conflicts_with = "frames")]
    until: Option<Moment>,
    /// The maximum number of records to print.
    #[arg(long, default_value_t = u64::MAX, hide_default_value = true, value_name = "COUNT")]
    limit: u64,
    /// Prints only the last COUNT records. With --follow, it then waits for new ones.
    #[arg(long, value_name = "COUNT", conflicts_with_all = ["frames", "consumer"])]
    last: Option<u64>,
    /// Prints only the events of this stream.
    #[arg(long, value_name = "NAME", conflicts_with = "frames")]
    stream: Option<String>,
    /// The format of the records.
    #[arg(long, value_enum, default_value_t = Format::Text)]
    format: Format,
    /// Shows the frames in each store. The output is text or JSON. This option works even if stores
    /// are damaged or the MANIFEST is missing.
    #[arg(long, conflicts_with = "follow")]
    frames: bool,
    /// Waits for new records, and prints them. To stop, press Ctrl-C (exit code 32). To stop
    /// automatically, use --limit or --to.
    #[arg(long)]
    follow: bool,
    /// Continues where the consumer NAME stopped, and saves its position in the log. Retention keeps
    /// the records until they are printed. Without --follow, it prints what is new, and exits.
    /// `forget` removes the consumer.
    #[arg(long, value_name = "NAME", conflicts_with_all = ["from", "since", "frames"])]
    consumer: Option<String>,
}

impl Arguments {
    fn offsets(&self) -> Range<u64> {
        self.from.unwrap_or(0)..self.to.unwrap_or(u64::MAX)
    }
}

pub(crate) fn run(arguments: &Arguments, output: &mut Output) -> Result<Exit, Failure> {
    if arguments.frames && !matches!(arguments.format, Format::Text | Format::Json) {
        return Err(Failure::Usage("--frames works only with the formats text and json".to_string()));
    }
    if arguments.format == Format::Raw && output.is_terminal() {
        return Err(Failure::Usage(
            "raw bytes can disturb a terminal. Redirect them to a file, or use --format hex".to_string(),
        ));
    }
    selection::check(arguments)?;
    if arguments.frames { frames::run(arguments, output) } else { records(arguments, output) }
}

// ---- records ----

fn records(arguments: &Arguments, output: &mut Output) -> Result<Exit, Failure> {
    let directory = &arguments.directory.path;
    let log = open(directory)?;
    let reading = Reading::of(&log, arguments)?;
    let mut selection = selection::select(&log, arguments, reading, output)?;
    let open_bookmark = |name: &String| Bookmark::open(directory, name, output.destination());
    let mut bookmark = arguments.consumer.as_ref().map(open_bookmark).transpose()?;
    if let Some(bookmark) = &bookmark {
        selection.offsets.start = bookmark.start(&log, output)?;
        // Otherwise, a fast writer could keep the command from ever ending.
        if !arguments.follow {
            selection.offsets.end = selection.offsets.end.min(log.offsets().end);
        }
    }
    remark_on_snapshot(&log, arguments, output)?;
    let progress = Progress::open_ended(shows_progress(arguments, output));
    let mut printer =
        Printer { output, progress, format: arguments.format, reading, trouble: None, unreadable: 0 };
    if let Some(bookmark) = &mut bookmark {
        printer.consume(&log, &selection, bookmark)?;
    } else if arguments.follow {
        printer.follow(&log, &selection, None)?;
    } else {
        printer.all(&log, &mut selection.offsets, selection.limit)?;
    }
    if !arguments.follow {
        printer.progress.end();
        remark_on_what_is_in_flight(&log, arguments, printer.output);
    }
    printer.flush()?;
    let unreadable = printer.unreadable;
    if unreadable > 0 {
        output.complain(&format!(
            "{} could not be read. To see all damage, run: log-repair check {}",
            output::count(unreadable, "record"),
            names::shell(directory)
        ));
    }
    Ok(Exit::of(unreadable > 0))
}

/// A bar would mingle with the records on a terminal, and also with what the reader of a pipe prints.
fn shows_progress(arguments: &Arguments, output: &Output) -> bool {
    output.wants_progress()
        && output.destination().is_file()
        && !arguments.follow
        && arguments.consumer.is_none()
}

fn open(directory: &Path) -> Result<Log, Failure> {
    let options = Options::new().on_damage(DamagePolicy::Serve).disk(Arc::new(ReadOnlyDisk::of(directory)));
    options.open_read_only(directory).map_err(|error| match error {
        Error::NoLog { .. } => Failure::Said(format!(
            "{0} contains no MANIFEST. If you expected a log here, run: log-repair check {0}",
            names::shell(directory)
        )),
        Error::Damaged(damage) => Failure::Damaged(damage.to_string()),
        Error::Io { ref source, .. } if is_busy(source) => error.into(),
        error => Failure::Said(format!(
            "{error}. To see what the stores contain, run: log-repair dump {} --frames",
            names::shell(directory)
        )),
    })
}

/// Somebody who dumps a log from its start may take the output for the program's whole state.
fn remark_on_snapshot(log: &Log, arguments: &Arguments, output: &mut Output) -> Result<(), Failure> {
    let is_part = arguments.from.is_some_and(|from| from > log.offsets().start)
        || arguments.since.is_some()
        || arguments.last.is_some()
        || arguments.consumer.is_some();
    if let Some(newest) = log.snapshots()?.pop().filter(|_| !is_part) {
        output.remark(&format!(
            "the output omits the snapshot at offset {}. To copy the log with its snapshots, use `log-repair backup`",
            newest.offset
        ));
    }
    Ok(())
}

fn remark_on_what_is_in_flight(log: &Log, arguments: &Arguments, output: &mut Output) {
    let recovery = log.recovery();
    let in_flight = recovery.valid_end.saturating_sub(recovery.next_offset);
    if in_flight > 0 && arguments.offsets().end > recovery.next_offset {
        output.remark(&format!(
            "the output omits {}, starting at offset {}. There is no proof that this data was acknowledged. \
             To see all records, run: log-repair dump {} --frames --from {1}",
            output::count(in_flight, "record"),
            recovery.next_offset,
            names::shell(&arguments.directory.path)
        ));
    }
}

/// If `error` means that the writer has removed the record at `offset`, describes that. Also returns the
/// offset at which the log goes on.
fn truncation(error: &Error, offset: u64) -> Option<(String, u64)> {
    match error {
        Error::OutOfRange { offsets: Range { start, .. }, .. } if offset < *start => {
            Some((format!("records {offset}..{start} were deleted before this command printed them"), *start))
        }
        Error::Truncated { end, .. } => Some((format!("the log was truncated to offset {end}"), *end)),
        _ => None,
    }
}

/// A range of unreadable records that all have the same error.
struct Trouble {
    offsets: Range<u64>,
    lost: bool,
    file: Option<PathBuf>,
    what: String,
}

struct Printer<'a> {
    output: &'a mut Output,
    progress: Progress,
    format: Format,
    reading: Reading<'a>,
    trouble: Option<Trouble>,
    unreadable: u64,
}

impl Printer<'_> {
    /// Prints up to `limit` records from the offset range `at`. Advances `at.start` to the next
    /// offset to read. Returns the number of printed records.
    fn all(&mut self, log: &Log, at: &mut Range<u64>, limit: u64) -> Result<u64, Failure> {
        // Skip truncated records.
        at.start = at.start.max(log.offsets().start);
        // A truncation makes the log show newer records too. Printing those might never end.
        at.end = at.end.min(log.offsets().end);
        self.progress.count_records(at.end.saturating_sub(at.start).min(limit));
        let mut reader = log.reader(at.start);
        let mut shown = 0u64;
        while shown < limit && reader.offset() < at.end {
            let offset = reader.offset();
            let error = match reader.next() {
                Ok(None) => break,
                Ok(Some(record)) => {
                    self.tell_trouble()?;
                    if self.reading.wants(&record) {
                        let time = record.time();
                        let ends_batch = record.ends_batch();
                        let event = self.reading.event(&record);
                        self.record(&Shown { offset, bytes: record.bytes(), time, ends_batch, event })?;
                        shown += 1;
                    }
                    self.progress.record();
                    at.start = reader.offset();
                    continue;
                }
                Err(error) => error,
            };
            if let Some((what, next)) = truncation(&error, offset) {
                self.tell_trouble()?;
                // After `truncate_back`, the offsets from `next` on belong to newer records.
                if next <= offset || next >= at.end {
                    self.progress.suspend(|| self.output.remark(&what));
                    break;
                }
                let remark = format!("{what}. Printing continues at offset {next}");
                self.progress.suspend(|| self.output.remark(&remark));
                reader = log.reader(next);
                at.start = next;
                continue;
            }
            if reader.offset() == offset {
                // The reader did not advance, so the error affects the whole log, not just one
                // record. Stop here.
                self.tell_trouble()?;
                return Err(error.into());
            }
            self.note(offset, &error)?;
            // Jump to the next readable record. A huge number of records may be missing, so trying
            // each offset could be too slow.
            let next = log.readable_from(reader.offset()).min(at.end);
            if next > reader.offset() {
                self.stretch(next);
                reader = log.reader(next);
            }
            at.start = reader.offset();
        }
        Ok(shown)
    }

    /// Flushes all buffered output.
    fn flush(&mut self) -> io::Result<()> {
        self.tell_trouble()?;
        self.output.flush()
    }

    fn note(&mut self, offset: u64, error: &Error) -> io::Result<()> {
        let (lost, file, what) = match error {
            Error::Lost { .. } => (true, None, "an earlier repair could not recover the data".to_string()),
            Error::Damaged(damage) => (false, Some(damage.file.clone()), damage.what.clone()),
            Error::Io { path, source, .. } => {
                (false, Some(path.clone()), format!("the disk cannot read it: {source}"))
            }
            other => (false, None, other.to_string()),
        };
        self.unreadable = self.unreadable.saturating_add(u64::from(!lost));
        match &mut self.trouble {
            Some(before) if (before.lost, &before.file, &before.what) == (lost, &file, &what) => {
                before.offsets.end = offset.saturating_add(1);
            }
            _ => {
                self.tell_trouble()?;
                self.trouble = Some(Trouble { offsets: offset..offset.saturating_add(1), lost, file, what });
            }
        }
        Ok(())
    }

    /// Extends the current range of unreadable records up to `end`.
    fn stretch(&mut self, end: u64) {
        if let Some(trouble) = &mut self.trouble {
            let more = end.saturating_sub(trouble.offsets.end);
            trouble.offsets.end = trouble.offsets.end.max(end);
            self.unreadable = self.unreadable.saturating_add(if trouble.lost { 0 } else { more });
        }
    }

    fn tell_trouble(&mut self) -> io::Result<()> {
        let Some(trouble) = self.trouble.take() else { return Ok(()) };
        let file = trouble.file.as_ref().map(|file| format!(" ({})", names::shell(file))).unwrap_or_default();
        let state = if trouble.lost { "lost" } else { "damaged" };
        match self.format {
            Format::Json => self.output.json_line(&JsonTrouble {
                v: SCHEMA_VERSION,
                offset: trouble.offsets.start,
                end: trouble.offsets.end,
                state,
                what: &trouble.what,
                file: trouble.file.map(|file| file.display().to_string()),
            }),
            Format::Hex => {
                let style = if trouble.lost { ODD } else { BAD };
                let line =
                    format!("# {}: {state}: {}{file}", output::records(&trouble.offsets), trouble.what);
                self.output.line(styled(style, line))
            }
            Format::Text | Format::Lines | Format::Raw => {
                // Flush the buffered records before printing the message. Otherwise, a terminal
                // would show the message (stderr) before those records (stdout).
                self.flush()?;
                let complaint =
                    format!("{}: {state}: {}{file}", output::records(&trouble.offsets), trouble.what);
                self.progress.suspend(|| self.output.complain(&complaint));
                Ok(())
            }
        }
    }

    fn record(&mut self, record: &Shown<'_>) -> Result<(), Failure> {
        if self.format == Format::Lines && record.data().contains(&b'\n') {
            self.flush()?;
            return Err(Failure::Said(format!(
                "record {} contains a newline, so it does not fit on one line. Use --format json",
                record.offset
            )));
        }
        Ok(record.print(self.format, self.output)?)
    }
}

#[derive(Serialize)]
struct JsonTrouble<'a> {
    v: u32,
    offset: u64,
    end: u64,
    state: &'static str,
    what: &'a str,
    file: Option<String>,
}
