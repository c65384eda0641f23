//! `import` creates a new log from the output of `dump`.
//!
//! Invariant: the log is whole, or it does not exist. The library's `Importer` marks the directory
//! until the MANIFEST exists, so that no repair can make a log of a part. A failed import removes its files.

mod batches;
mod compressed;
mod formats;
mod json;
mod record;
mod time_field;

use std::io::{self, BufRead, BufReader, IsTerminal, Read};
use std::path::{Path, PathBuf};
use std::time::{Duration, UNIX_EPOCH};

use stonelog::disk::{Disk, OsDisk};
use stonelog::internals::{Imported, Importer, manifest, names};
use stonelog::{Error, Options};

use crate::exit::{Exit, Failure};
use crate::output::{self, GOOD, Output};
use crate::progress::Progress;
use crate::time;
use batches::Batches;
use formats::{Format, Item, Items};

/// The clocks of two machines may differ by this much without a warning.
const CLOCK_ERROR: Duration = Duration::from_secs(60);

const EXAMPLES: &str = "\
Examples:
  log-repair import events.txt new --format lines
  log-repair import audit.jsonl new --format lines --time-field time
  log-repair dump old --format json | grep -v secret | log-repair import - new --format json

If the input is invalid, the command names the line, and creates no log. Named values and consumers are not \
part of a dump.";

/// Creates a new log from a file. This is the inverse of `dump`.
#[derive(Debug, clap::Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct Arguments {
    /// The file with the records, or `-` for standard input.
    #[arg(value_name = "FILE")]
    #[arg(value_parser = crate::address::local())]
    file: PathBuf,
    /// The directory of the new log. It must be empty, or not exist.
    #[arg(value_name = "DIR")]
    #[arg(value_parser = crate::address::local())]
    directory: PathBuf,
    /// The format of FILE.
    #[arg(long, value_enum)]
    format: Format,
    /// Ignores the offsets in JSON, and numbers the records from 0. Without this option, the new log
    /// marks the offsets that the input skips as lost.
    #[arg(long)]
    renumber: bool,
    /// With --format lines: each line is a JSON object, and its field NAME says when it was written.
    /// A nested field is named like `event.time`. The times must not decrease, and one without a
    /// zone is in UTC.
    #[arg(long, value_name = "NAME")]
    time_field: Option<String>,
}

pub(crate) fn run(arguments: &Arguments, output: &mut Output) -> Result<Exit, Failure> {
    let time_field = arguments.time_field.as_deref();
    if time_field.is_some() && arguments.format != Format::Lines {
        return Err(Failure::Usage("--time-field works only with --format lines".to_string()));
    }
    let name = match arguments.file.to_str() {
        Some("-") => "standard input".to_string(),
        _ => names::shell(&arguments.file).to_string(),
    };
    let is_typed = arguments.file == Path::new("-") && io::stdin().is_terminal();
    let progress = Progress::open_ended(output.wants_progress() && !is_typed);
    let items =
        open(&arguments.file, &progress).and_then(|input| Items::new(input, arguments.format, time_field));
    let items = items.map_err(|error| {
        Failure::Said(format!(
            "{name} cannot be read: {error}. The file comes first, and then a new directory"
        ))
    })?;
    let existed = OsDisk.exists(&arguments.directory).unwrap_or(true);
    let mut import = Import {
        arguments,
        name,
        items,
        batches: Batches::default(),
        doubts: Doubts::default(),
        next: 0,
        next_named: None,
    };
    let first = import.next_item()?;
    import.next = match &first {
        Some(Item::Record { offset: Some(offset), .. }) if !arguments.renumber => *offset,
        Some(Item::Unreadable(offsets)) if !arguments.renumber => offsets.start,
        _ => 0,
    };
    let importer =
        Importer::begin(&Options::new(), &arguments.directory, import.next).map_err(|error| match error {
            Error::InvalidOption { option: "directory", why } => Failure::Said(why),
            Error::InvalidOption { why, .. } => import.invalid(why),
            error => error.into(),
        })?;
    let imported = import.all(importer, first).inspect_err(|_| remove(&arguments.directory, existed))?;
    progress.end();
    report(&imported, &import.doubts, &arguments.directory, output)?;
    for remark in [import.batches.remark(), import.items.remark_on_times()].into_iter().flatten() {
        output.remark(&remark);
    }
    Ok(Exit::Clean)
}

#[expect(clippy::disallowed_types, reason = "the input can be a pipe, and `Disk` reads only regular files")]
fn open(file: &Path, progress: &Progress) -> io::Result<Box<dyn BufRead>> {
    let (input, length): (Box<dyn Read>, _) = match file.to_str() {
        Some("-") => (Box::new(io::stdin().lock()), None),
        _ => {
            let file = std::fs::File::open(file)?;
            let metadata = file.metadata()?;
            (Box::new(file), metadata.is_file().then_some(metadata.len()))
        }
    };
    Ok(Box::new(BufReader::with_capacity(64 << 10, progress.reader(input, length))))
}

struct Import<'a> {
    arguments: &'a Arguments,
    /// The input's name in messages.
    name: String,
    items: Items<'a>,
    batches: Batches,
    doubts: Doubts,
    /// The offset after the last item.
    next: u64,
    /// The same offset as the input counts, if it names its offsets.
    next_named: Option<u64>,
}

/// What the operator may not have intended.
#[derive(Default)]
struct Doubts {
    carriage_returns: u64,
    has_byte_order_mark: bool,
    /// The number of records whose time lies before that of an earlier record.
    early: u64,
    latest_nanos: u64,
}

impl Import<'_> {
    fn invalid(&self, why: impl std::fmt::Display) -> Failure {
        Failure::Said(format!("{}, {}: {why}. No log was created", self.name, self.items.place()))
    }

    fn next_item(&mut self) -> Result<Option<Item>, Failure> {
        self.items.next().map_err(|error| self.invalid(error))
    }

    fn all(&mut self, mut importer: Importer, mut item: Option<Item>) -> Result<Imported, Failure> {
        if self.arguments.format != Format::Json && self.arguments.time_field.is_none() {
            importer.written_at(OsDisk.now_nanos());
        }
        while let Some(next) = item {
            match next {
                Item::Unreadable(offsets) => {
                    self.offset(Some(offsets.start))?;
                    self.gap()?;
                    self.next_named = Some(offsets.end);
                    if !self.arguments.renumber {
                        self.next = offsets.end;
                    }
                }
                Item::Record { offset: named, nanos, ends_batch, bytes } => {
                    let offset = self.offset(named)?;
                    self.note_batch(named, bytes.len(), ends_batch)?;
                    self.doubt(offset, nanos, &bytes);
                    nanos.into_iter().for_each(|nanos| importer.written_at(nanos));
                    importer.push(offset, ends_batch, &bytes).map_err(|error| match error {
                        Error::InvalidOption { why, .. } => self.invalid(why),
                        Error::TooLarge { .. } => self.invalid(error),
                        error => error.into(),
                    })?;
                    self.next = offset + 1;
                }
            }
            item = self.next_item()?;
        }
        self.batches
            .finish()
            .map_err(|why| Failure::Said(format!("{}: {why}. No log was created", self.name)))?;
        Ok(importer.finish(self.next)?)
    }

    /// Notes a record whose offset in the input is `named`.
    fn note_batch(&mut self, named: Option<u64>, length: usize, ends_batch: bool) -> Result<(), Failure> {
        if named.zip(self.next_named).is_some_and(|(named, expected)| named != expected) {
            self.gap()?;
        }
        self.next_named = named.or(self.next_named).map(|offset| offset.saturating_add(1));
        self.batches.record(self.items.number(), length, ends_batch).map_err(|why| self.invalid(why))
    }

    /// Notes that the input lacks records here.
    fn gap(&mut self) -> Result<(), Failure> {
        if self.arguments.renumber {
            return self.batches.close_gap().map_err(|why| self.invalid(why));
        }
        self.batches.keep_gap();
        Ok(())
    }

    /// The offset of the next item. `named` is its offset in the input.
    fn offset(&self, named: Option<u64>) -> Result<u64, Failure> {
        match named.filter(|_| !self.arguments.renumber) {
            Some(offset) if offset < self.next => Err(self.invalid(format!(
                "offset {offset} comes after offset {}, but offsets must rise. To ignore them, use --renumber",
                self.next - 1
            ))),
            named => Ok(named.unwrap_or(self.next)),
        }
    }

    fn doubt(&mut self, offset: u64, nanos: Option<u64>, bytes: &[u8]) {
        let doubts = &mut self.doubts;
        if self.arguments.format == Format::Lines {
            doubts.carriage_returns += u64::from(bytes.ends_with(b"\r"));
            doubts.has_byte_order_mark |=
                offset == 0 && matches!(bytes, [0xef, 0xbb, 0xbf, ..] | [0xff, 0xfe, ..] | [0xfe, 0xff, ..]);
        }
        doubts.early += u64::from(nanos.is_some_and(|nanos| nanos < doubts.latest_nanos));
        doubts.latest_nanos = doubts.latest_nanos.max(nanos.unwrap_or(0));
    }
}

/// Removes the files of a failed import. The directory was empty when the import locked it.
fn remove(directory: &Path, existed: bool) {
    let Ok(entries) = OsDisk.list(directory) else { return };
    // With a MANIFEST, the log is whole, or belongs to a program that came after the import.
    if entries.iter().any(|entry| entry.name == manifest::FILE_NAME) {
        return;
    }
    let is_ours = |name: &str| {
        name == names::LOCK
            || name.starts_with(manifest::FILE_NAME)
            || name.contains(".store")
            || name.contains(".index")
    };
    // The marker stays as long as any store does.
    let mut ours = entries.iter().filter(|entry| is_ours(&entry.name));
    if ours.all(|entry| OsDisk.remove(&directory.join(&entry.name)).is_ok())
        && OsDisk.sync_dir(directory).is_ok()
    {
        let _ = OsDisk.remove(&directory.join(names::UNFINISHED_IMPORT));
    }
    if !existed {
        let _ = OsDisk.remove_dir(directory);
    }
}

fn report(imported: &Imported, doubts: &Doubts, directory: &Path, output: &mut Output) -> io::Result<()> {
    if !output.is_quiet() {
        let (records, offsets) = (output::count(imported.records, "record"), &imported.offsets);
        output.paragraph(
            GOOD,
            &format!("Imported {records} into {}: offsets {offsets:?}", names::shell(directory)),
        )?;
        output.flush()?;
    }
    let lost: u64 = imported.lost.iter().map(|range| range.end - range.start).sum();
    if let Some(first) = imported.lost.first() {
        output.remark(&format!(
            "the input has no record for {}, starting at offset {}. Reading one returns Error::Lost. For a log \
             without gaps, import with --renumber",
            output::count(lost, "offset"),
            first.start
        ));
    }
    if doubts.has_byte_order_mark {
        output.remark(
            "the first record begins with a byte order mark. If that is wrong, save the file as plain UTF-8",
        );
    }
    if doubts.carriage_returns > 0 {
        output.remark(&format!(
            "a carriage return ends {}. If that is wrong, save the file with Unix line ends",
            output::count(doubts.carriage_returns, "record")
        ));
    }
    let latest = UNIX_EPOCH + Duration::from_nanos(doubts.latest_nanos);
    if latest > time::now() + CLOCK_ERROR {
        output.remark(&format!(
            "the input has times in the future, up to {}. Until then, new records get that time too, and max_age \
             does not delete them. If that is wrong, correct the times, and import again",
            time::exact(latest).unwrap_or_default()
        ));
    }
    if doubts.early > 0 {
        output.remark(&format!(
            "times in a log never decrease, so {} got the time of an earlier record",
            output::count(doubts.early, "record")
        ));
    }
    Ok(())
}
