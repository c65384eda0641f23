//! Prints the result of a `backup` or a `restore`, as text or as JSON.
//!
//! Invariant: warnings about missing records go to stderr, even with `--quiet` and `--json`.

use std::io;
use std::ops::Range;
use std::path::Path;

use serde::Serialize;
use stonelog::Backup;
use stonelog::internals::names;

use crate::exit::Failure;
use crate::output::{self, GOOD, Output, SCHEMA_VERSION, Span};

/// A consumer of a restored log.
#[derive(Debug, Clone, Serialize)]
pub(super) struct Consumer {
    pub(super) name: String,
    /// The offset of its next record.
    pub(super) offset: u64,
    pub(super) outside: bool,
    /// The error that `Log::resume` returns for its position. The original log returned it too.
    pub(super) resume_error: Option<&'static str>,
}

impl Consumer {
    fn text(&self) -> String {
        let Consumer { name, offset, .. } = self;
        let kind = if self.outside { "outside consumer" } else { "consumer" };
        match self.resume_error {
            None => format!("{kind} {name:?} continues at offset {offset}"),
            Some(error) => format!(
                "{kind} {name:?} gets {error} from resume, because the log had removed its records. Its next \
                 record has offset {offset}"
            ),
        }
    }
}

/// The result of a `backup` or a `restore`.
pub(super) struct Done<'a> {
    pub(super) verb: &'static str,
    pub(super) from: &'a Path,
    pub(super) to: &'a Path,
    pub(super) made: Backup,
    /// The number of records in the copy, which is lower than that of its offsets if some are lost.
    pub(super) records: u64,
    pub(super) consumers: Vec<Consumer>,
    /// Whether to warn about a missing snapshot. Shipping does that only once.
    pub(super) tells_snapshot: bool,
}

pub(super) fn span(offsets: &Range<u64>) -> Span {
    Span { start: offsets.start, end: offsets.end }
}

impl Done<'_> {
    pub(super) fn report(&self, json: bool, output: &mut Output) -> Result<(), Failure> {
        if json {
            output.document(&self.document())?;
        } else if !output.is_quiet() {
            self.show(output)?;
        }
        output.flush()?;
        self.warn(output);
        Ok(())
    }

    pub(super) fn warn(&self, output: &mut Output) {
        let Backup { missed, skipped, offsets, .. } = &self.made;
        if !missed.is_empty() {
            let advice = match self.verb {
                "backup" => "Back up more often, add --hold, or keep records longer",
                _ => "The restored log ends before them",
            };
            let records = output::records(missed);
            output.complain(&format!("the log deleted {records} before a backup copied them. {advice}"));
        }
        if self.made.lacks_snapshot && self.tells_snapshot {
            let (copy, advice) = match self.verb {
                "backup" => ("backup", "Let the program save a snapshot"),
                _ => ("restored log", "To find a point with a snapshot, run `log-repair history`"),
            };
            output.complain(&format!(
                "the {copy} begins at offset {}, and has no snapshot of the earlier records. A program cannot load \
                 its state from it. {advice}",
                offsets.start
            ));
        }
        if self.made.may_lack_jobs {
            output.complain(&format!(
                "the restored queue lacks all jobs whose records were before offset {}. To find a point with all \
                 jobs, run `log-repair history`",
                offsets.start
            ));
        }
        for damage in &self.made.healed {
            let file = names::shell(&damage.file);
            output
                .complain(&format!("{file} was damaged, and has been healed from the log. Check that disk"));
        }
        for number in skipped {
            output
                .complain(&format!("the catalog of backup {number} is damaged, so that backup was skipped"));
        }
    }

    fn show(&self, output: &mut Output) -> io::Result<()> {
        let (made, offsets) = (&self.made, &self.made.offsets);
        let (count, to) = (self.records, names::shell(self.to));
        let what = if self.verb == "backup" { "The backup in" } else { "The log in" };
        let contains = match count {
            0 => format!("no records. The next record gets offset {}", offsets.end),
            _ => format!("{}, offsets {}..{}", output::count(count, "record"), offsets.start, offsets.end),
        };
        output.paragraph(GOOD, &format!("{what} {to} contains {contains}."))?;
        let files =
            |number: u64, bytes: u64| format!("{}, {}", output::count(number, "file"), output::bytes(bytes));
        let lines = [
            ("copied", made.copied_files, files(made.copied_files, made.copied_bytes)),
            ("linked", made.linked_files, files(made.linked_files, made.linked_bytes)),
            ("kept", made.kept_files, output::count(made.kept_files, "file")),
        ];
        let mut line =
            |label: &str, text: &str| output.item(anstyle::Style::new(), &format!("  {label:7} "), text);
        lines
            .iter()
            .filter(|(_, number, _)| *number > 0)
            .try_for_each(|(label, _, files)| line(label, files))?;
        line("number", &made.number.to_string())?;
        for offsets in &made.preserved {
            line(
                "saved",
                &format!("{}: lost in the log, but intact in the backup", output::records(offsets)),
            )?;
        }
        let Some(values) = &made.values_from else {
            return line("history", &output::bytes(made.history_bytes));
        };
        line(
            "values",
            &format!("from backup {}, which ends at offset {}", values.number, values.offsets.end),
        )?;
        self.consumers.iter().try_for_each(|consumer| line("", &consumer.text()))
    }

    pub(super) fn document(&self) -> Document {
        let made = &self.made;
        let values = made.values_from.as_ref();
        Document {
            schema_version: SCHEMA_VERSION,
            verb: self.verb,
            from: self.from.display().to_string(),
            to: self.to.display().to_string(),
            offsets: span(&made.offsets),
            linked_files: made.linked_files,
            linked_bytes: made.linked_bytes,
            copied_files: made.copied_files,
            copied_bytes: made.copied_bytes,
            kept_files: made.kept_files,
            number: made.number,
            history_bytes: made.history_bytes,
            missed: Some(&made.missed).filter(|missed| !missed.is_empty()).map(span),
            preserved: made.preserved.iter().map(span).collect(),
            skipped: made.skipped.clone(),
            values_from: values.map(|values| Values { number: values.number, end: values.offsets.end }),
            newer_values: made.has_newer_values,
            lacks_snapshot: made.lacks_snapshot,
            consumers: self.consumers.clone(),
        }
    }
}

#[derive(Serialize)]
pub(super) struct Document {
    schema_version: u32,
    verb: &'static str,
    from: String,
    to: String,
    offsets: Span,
    linked_files: u64,
    linked_bytes: u64,
    copied_files: u64,
    copied_bytes: u64,
    kept_files: u64,
    number: u64,
    history_bytes: u64,
    missed: Option<Span>,
    preserved: Vec<Span>,
    skipped: Vec<u64>,
    values_from: Option<Values>,
    newer_values: bool,
    lacks_snapshot: bool,
    consumers: Vec<Consumer>,
}

#[derive(Serialize)]
struct Values {
    number: u64,
    end: u64,
}
