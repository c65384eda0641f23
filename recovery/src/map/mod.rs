//! `map`: draws a log, in the terminal or as a web page.
//!
//! `check` finds the damage. [`bars`] computes the state of every byte. [`terminal`] and [`page`]
//! draw the map. The `map` command writes only one file: the web page. It refuses to save the page
//! in the log's directory.

mod bars;
mod extra;
mod frames;
mod page;
mod terminal;

use std::io::Write;
use std::path::{Path, PathBuf};

use serde::Serialize;
use stonelog::disk::{self, Disk, OpenMode, OsDisk};
use stonelog::internals::manifest::{self, Reading};
use stonelog::internals::names;

use self::bars::{Bar, State};
use self::extra::Extra;
use self::page::PlannedAction;
use crate::arguments::{Directory, Search};
use crate::check::{self, JsonFinding, OutlookDocument, Report};
use crate::exit::{Exit, Failure};
use crate::findings::Severity;
use crate::output::{self, Output, SCHEMA_VERSION, Span};
use crate::read_only::ReadOnlyDisk;
use crate::repair::ActionDocument;

const EXAMPLES: &str = "\
Examples:
  log-repair map DIR
  log-repair map DIR --all | less
  log-repair map DIR --html map.html     then open map.html in a browser

The map shows each segment as a bar of cells. All bars have the same scale. One damaged byte is enough to mark a cell as damaged.
The exit code is 4 if there is damage.";

/// Draws a map that shows where the log is damaged.
///
/// This command reads every byte, like `check`, and changes nothing.
#[derive(Debug, clap::Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct Arguments {
    #[command(flatten)]
    directory: Directory,
    #[command(flatten)]
    search: Search,
    /// Writes a web page with the map and all findings. The page works offline. If FILE is `-`, the
    /// page goes to stdout.
    #[arg(long, value_name = "FILE", conflicts_with_all = ["json", "all", "width", "ascii"])]
    #[arg(value_parser = crate::address::local())]
    html: Option<PathBuf>,
    /// Shows every segment. By default, if there are many segments, the map groups the undamaged
    /// ones to save space.
    #[arg(long)]
    all: bool,
    /// The width in characters. The default is the terminal width, or 100 if that width is unknown.
    #[arg(long, value_name = "COLUMNS", value_parser = clap::value_parser!(u16).range(40..=1000))]
    width: Option<u16>,
    /// Draws with ASCII characters only.
    #[arg(long)]
    ascii: bool,
    /// Prints JSON instead of text. The JSON lists every segment.
    #[arg(long)]
    json: bool,
}

pub(crate) fn run(arguments: &Arguments, output: &mut Output) -> Result<Exit, Failure> {
    let directory = &arguments.directory.path;
    let stdout = arguments.html.as_deref() == Some(Path::new("-"));
    if let Some(file) = arguments.html.as_ref().filter(|_| !stdout) {
        refuse_inside(directory, file)?;
    }
    let report = check::look(directory, &arguments.search, output.wants_progress())?;
    let disk = ReadOnlyDisk::of(directory);
    let extra = Extra::of(&disk, &report.findings);
    disk.refuse_busy()?;
    let bars = bars::bars(&report, &extra);
    let map = Map { report: &report, bars: &bars };
    let exit = Exit::of(report.worst() == Some(Severity::Damage));
    let says_nothing = output.is_quiet() && exit == Exit::Clean;
    if let Some(file) = &arguments.html {
        let page = page::render(&map, &disk, &planned(&report, &disk, directory));
        if stdout {
            output.raw().write_all(page.as_bytes())?;
            return Ok(exit);
        }
        save(file, page.as_bytes())?;
        if says_nothing {
            return Ok(exit);
        }
        output.line(report.headline())?;
        let bytes = output::bytes(page.len() as u64);
        output.line(format_args!("The map is in {} ({bytes}). Open it in a browser.", names::shell(file)))?;
    } else if arguments.json {
        output.document(&map.json(exit))?;
    } else if !says_nothing {
        let width = match arguments.width {
            Some(width) => usize::from(width),
            None => output.width().unwrap_or(100),
        };
        terminal::draw(&map, &terminal::Style { width, all: arguments.all, ascii: arguments.ascii }, output)?;
    }
    Ok(exit)
}

/// The steps of a repair. If no repair is needed or possible, the list is empty and the findings say why.
fn planned(report: &Report, disk: &ReadOnlyDisk, directory: &Path) -> Vec<PlannedAction> {
    use stonelog::internals::repair::{self, Action, Basis};
    // The next opening cleans up after a crash by itself.
    if report.worst() != Some(Severity::Damage) {
        return Vec::new();
    }
    let actions = match &report.outlook {
        Some(outlook) => outlook.plan.actions.clone(),
        None => {
            let survey = repair::survey(disk, directory, Basis::Manifest);
            survey.and_then(|survey| repair::plan(&survey, None)).map_or(Vec::new(), |plan| plan.actions)
        }
    };
    let shown = actions.iter().map(|action| {
        let document = ActionDocument::of(action);
        let (position, why) = match action {
            Action::Seal { length, .. } => {
                (Some(*length), "the segment's intact records end at this position")
            }
            Action::RewriteStore { .. } => (Some(0), "its records are intact"),
            Action::DeclareLost { .. } => (None, "no intact copy was found"),
            Action::RebuildManifest { found_in: Some(_), .. } => (None, "it describes this log"),
            Action::RebuildManifest { .. } => (None, "the stores contain enough information"),
            Action::Copy { .. } => (None, "the records may not be on disk yet"),
            Action::Drop { why, .. } | Action::TakeOut { why, .. } => (None, *why),
            Action::WriteIndex { .. } => (None, "the index is missing or outdated"),
            Action::WriteManifest { .. } => (None, "it describes the repaired log"),
        };
        PlannedAction {
            what: document.what,
            why: why.to_string(),
            file: document.file,
            segment: document.segment,
            position,
            position_end: None,
            loses: match action {
                Action::DeclareLost { offsets, .. } => Some(output::Span::from(offsets)),
                _ => None,
            },
        }
    });
    shown.collect()
}

/// Returns an error if `file` is inside the log's directory. Saving the web page there could
/// overwrite one of the log's files.
fn refuse_inside(directory: &Path, file: &Path) -> Result<(), Failure> {
    let parent = match file.parent() {
        Some(parent) if parent.as_os_str().is_empty() => Path::new("."),
        Some(parent) => parent,
        None => Path::new("."),
    };
    if let (Ok(log), Ok(parent)) = (directory.canonicalize(), parent.canonicalize())
        && parent.starts_with(&log)
    {
        return Err(Failure::Usage(format!(
            "{} is in the log's directory. Choose a file in another directory",
            names::shell(file)
        )));
    }
    Ok(())
}

/// Writes a temporary file, and then renames it to `path`. If `path` is a link, the rename replaces
/// only the link. The file that the link pointed to stays unchanged.
fn save(path: &Path, bytes: &[u8]) -> Result<(), Failure> {
    let said = |error: std::io::Error| {
        Failure::Said(format!("writing {} failed: {error}. Choose another file", names::shell(path)))
    };
    if path.symlink_metadata().is_ok_and(|status| !status.is_file() && !status.is_symlink()) {
        return Err(said(std::io::Error::other("it exists and is not a regular file")));
    }
    let mut name = path.file_name().unwrap_or_default().to_os_string();
    name.push(format!(".{}.new", OsDisk.process_id()));
    let new = path.with_file_name(name);
    let file = OsDisk.open(&new, OpenMode::CreateNew).map_err(said)?;
    let saved = disk::write_all_at(file.as_ref(), bytes, 0).and_then(|()| OsDisk.rename(&new, path));
    saved.map_err(|error| {
        let _ = OsDisk.remove(&new);
        said(error)
    })
}

/// The data that the map shows.
struct Map<'a> {
    report: &'a Report,
    bars: &'a [Bar],
}

impl Map<'_> {
    /// Returns the log's offset range, or `None` if the MANIFEST is not intact.
    fn offsets(&self) -> Option<Span> {
        let Reading::Whole { state, .. } = &self.report.findings.manifest else { return None };
        let assessment = self.report.findings.assessment.as_ref()?;
        let end = assessment.valid_end.max(assessment.proven_end).max(state.front);
        Some(Span { start: state.front, end })
    }

    /// Counts the bytes for each `State`, such as `Clean` or `Damaged`. Omits states whose total is
    /// 0.
    fn totals(&self) -> Vec<Total> {
        let total = |state: State| {
            let spans = self.bars.iter().flat_map(|bar| &bar.spans).filter(|span| span.state == state);
            Total { state, bytes: spans.map(|span| span.end - span.start).fold(0, u64::saturating_add) }
        };
        State::ALL.into_iter().rev().map(total).filter(|total| total.bytes > 0).collect()
    }

    fn bytes(&self) -> u64 {
        self.bars.iter().filter_map(|bar| bar.file_bytes).fold(0, u64::saturating_add)
    }

    fn manifest(&self) -> JsonManifest {
        let bad = self.report.list.iter().any(|finding| {
            finding.code.severity() == Severity::Damage
                && finding.file.as_deref() == Some(manifest::FILE_NAME)
        });
        match &self.report.findings.manifest {
            Reading::Absent => {
                JsonManifest { state: "missing", generation: None, entries: None, bytes: None }
            }
            Reading::Damaged(_) => {
                JsonManifest { state: "damaged", generation: None, entries: None, bytes: None }
            }
            Reading::Whole { generation, edits, length, .. } => JsonManifest {
                state: if bad { "damaged" } else { "clean" },
                generation: Some(*generation),
                entries: Some(*edits),
                bytes: Some(*length),
            },
        }
    }

    fn json(&self, exit: Exit) -> Json<'_> {
        Json {
            schema_version: SCHEMA_VERSION,
            verb: "map",
            directory: self.report.findings.directory.display().to_string(),
            verdict: self.report.verdict(),
            headline: self.report.headline(),
            advisory: self.report.is_advisory(),
            exit_code: exit.code(),
            offsets: self.offsets(),
            records_intact: self.report.records,
            bytes: self.bytes(),
            manifest: self.manifest(),
            totals: self.totals(),
            segments: self.bars,
            repair: self.report.outlook.as_ref().map(OutlookDocument::of),
            findings: self.report.list.iter().map(|finding| self.report.json_finding(finding)).collect(),
        }
    }
}

#[derive(Serialize)]
struct Total {
    state: State,
    bytes: u64,
}

#[derive(Serialize)]
struct JsonManifest {
    state: &'static str,
    generation: Option<u64>,
    entries: Option<u32>,
    bytes: Option<u64>,
}

#[derive(Serialize)]
struct Json<'a> {
    schema_version: u32,
    verb: &'static str,
    directory: String,
    verdict: &'static str,
    headline: String,
    advisory: bool,
    exit_code: u8,
    offsets: Option<Span>,
    records_intact: u64,
    bytes: u64,
    manifest: JsonManifest,
    totals: Vec<Total>,
    segments: &'a [Bar],
    repair: Option<OutlookDocument<'a>>,
    findings: Vec<JsonFinding<'a>>,
}
