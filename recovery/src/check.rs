//! `check`: reads every byte of a log and reports all damage.
//!
//! A check has two passes. The first pass reads every byte to find damage, and the second predicts
//! whether the log will open. If the log changes during a check, an unfinished write can look like
//! damage. In that case, the command repeats both passes. It reports damage only if two consecutive
//! checks find that damage.

use std::collections::BTreeSet;
use std::io;
use std::ops::Range;
use std::path::Path;

use anstyle::Style;
use serde::Serialize;
use stonelog::disk::Disk;
use stonelog::internals::manifest::{self, OffsetRanges, Reading};
use stonelog::internals::names;
use stonelog::internals::recovery::{Depth, Findings, SegmentFindings, inspect};
use stonelog::internals::scan::Outcome;
use stonelog::repair::{self as library, Places};

use crate::arguments::{Directory, Search};
use crate::exit::{Exit, Failure};
use crate::findings::{self, Certainty, Code, Finding, OrphanStore, Seen, Severity};
use crate::lock::{self, Holder};
use crate::next_opening::NextOpening;
use crate::output::{self, BAD, FAINT, GOOD, ODD, Output, SCHEMA_VERSION, STRONG, Span, styled};
use crate::progress::Progress;
use crate::read_only::ReadOnlyDisk;
use crate::repair::{self, Outlook, RecoveredDocument};
use crate::system;

/// The maximum number of attempts to check a log that keeps changing.
const MOST_LOOKS: usize = 8;

/// Reads every byte of a log and reports all damage. Start here after a crash.
///
/// This command changes nothing and takes no lock. You can check a log while a program uses it.
#[derive(Debug, clap::Args)]
#[command(after_help = codes_help(), after_long_help = codes_help())]
pub(crate) struct Arguments {
    #[command(flatten)]
    directory: Directory,
    #[command(flatten)]
    search: Search,
    /// Prints JSON instead of text.
    #[arg(long)]
    json: bool,
}

const CERTAINTY: &str = "
Each finding has one of these confidence levels:
  certain   the finding is definitely correct
  likely    the finding is probably correct. The report also describes another possible cause
  possible  the finding may be wrong. Run `check` again before you act

";

fn codes_help() -> String {
    let mut text = "Findings (E: damage, exit code 4; W: warning; N: note):\n".to_string();
    for code in Code::ALL {
        text += &format!("  {:<19} {}\n", code.text(), code.meaning());
    }
    text += CERTAINTY;
    text + crate::exit::EXIT_CODES
}

pub(crate) fn run(arguments: &Arguments, output: &mut Output) -> Result<Exit, Failure> {
    let report = look(&arguments.directory.path, &arguments.search, output.wants_progress())?;
    let damaged = report.worst() == Some(Severity::Damage);
    if arguments.json {
        output.document(&report.json())?;
    } else if !output.is_quiet() || damaged {
        report.show(&arguments.search, output)?;
    }
    Ok(Exit::of(damaged))
}

/// The result of a check.
pub(crate) struct Report {
    pub(crate) findings: Findings,
    pub(crate) opening: NextOpening,
    holder: Option<Holder>,
    changed: bool,
    /// Whether a writer has kept the check from reading records that the log still has.
    is_incomplete: bool,
    pub(crate) list: Vec<Finding>,
    pub(crate) lost: OffsetRanges,
    pub(crate) records: u64,
    bytes_read: u64,
    pub(crate) orphans: Vec<OrphanStore>,
    /// A preview of the repair. `None` if the log is intact or in use.
    pub(crate) outlook: Option<Outlook>,
}

/// Checks the log in `directory`. If records may be missing, looks for them in `directory` and in
/// the `--search` paths.
pub(crate) fn look(directory: &Path, search: &Search, progress: bool) -> Result<Report, Failure> {
    repair::refuse_unfinished(&ReadOnlyDisk::of(directory), directory)?;
    library::refuse_occupied(&ReadOnlyDisk::of(directory), directory)?;
    let progress = Progress::of_directory(directory, 1, progress);
    let places = search.places(&progress)?;
    let disk = progress.read_only_disk(directory);
    let holder = lock::holder(directory);
    let mut before: Vec<Finding> = Vec::new();
    let mut looks = 0;
    let mut report = loop {
        looks += 1;
        progress.begin();
        let mut report = look_once(directory, &disk, holder, (search, &places))?;
        if report.is_incomplete && looks == MOST_LOOKS {
            return Err(stonelog::Error::Busy { path: directory.to_path_buf() }.into());
        }
        let damage = report.list.iter().filter(|finding| finding.is_damage());
        let moved: Vec<&Finding> =
            damage.clone().filter(|new| !before.iter().any(|old| old.is(new))).collect();
        // If a writer has the log open, newly found damage may be just an unfinished write. So
        // repeat the check, even if `report.changed` is false.
        if !report.is_incomplete && (!report.is_advisory() || moved.is_empty()) {
            break report;
        }
        if looks == MOST_LOOKS {
            // The log changed during every check, so unfinished writes can look like damage. Keep
            // only the damage that the previous check also found.
            report.list.retain(|finding| !finding.is_damage() || before.iter().any(|old| old.is(finding)));
            report.lost = findings::unreadable(&report.list);
            report.opening = NextOpening::Unknown;
            break report;
        }
        before = damage.cloned().collect();
    };
    let bytes_read = disk.bytes_read();
    let is_damaged = report.list.iter().any(|finding| finding.is_damage() && finding.code != Code::Snapshot);
    // Even an undamaged log can lack its newest records, because it may be an outdated copy. Other
    // files may contain those records.
    let has_other_files = !report.findings.listing.strange.is_empty() || !places.is_empty();
    let may_go_on = has_other_files
        || report.has(Code::TailStray)
        || report.has(Code::Unnamed)
        || report.has(Code::Quarantine)
        || (report.has(Code::Unclean) && report.list.len() > 1);
    if (is_damaged || may_go_on) && !report.is_advisory() {
        progress.search();
        report.outlook = Outlook::of(&disk, directory, &places, &report.findings.segments);
        report.replace_notes(report.outlook.iter().flat_map(|it| it.other_logs.clone()).collect());
    }
    if !is_damaged && let Some(outlook) = report.outlook.take() {
        // If the log was closed cleanly, `Log::open` does not search for records after a gap.
        let end = report.opening.recovery().filter(|_| !report.has(Code::Unclean)).map(|it| it.next_offset);
        let later = outlook.later_records(directory, end);
        report.replace_notes(outlook.archives(directory));
        // A writer whose lock does not show may have appended those records during the search.
        report.changed = !later.is_empty()
            && state_of(&inspect(&disk, directory, Depth::Opening)?) != state_of(&report.findings);
        if !later.is_empty() && !report.changed {
            report.list.retain(|finding| !matches!(finding.code, Code::TailTorn | Code::Unclean));
            report.list.splice(..0, later);
            (report.lost, report.outlook) = (findings::unreadable(&report.list), Some(outlook));
        }
    }
    report.list.extend(findings::missing_jobs(directory, &report.lost));
    report.list.extend(findings::foreign_records(directory));
    report.list.sort_by_key(|finding| finding.code.severity());
    progress.end();
    disk.refuse_busy()?;
    Ok(Report { bytes_read, ..report })
}

fn look_once(
    directory: &Path,
    disk: &ReadOnlyDisk,
    holder: Option<Holder>,
    search: (&Search, &Places),
) -> Result<Report, Failure> {
    let findings = inspect(disk, directory, Depth::Everything)?;
    if !findings.listing.exists {
        let path = names::shell(directory);
        return Err(Failure::Said(format!(
            "the directory {path} does not exist. Choose the directory that contains MANIFEST"
        )));
    }
    let strays = findings::strays(disk, &findings);
    if matches!(findings.manifest, Reading::Absent) && findings.listing.stores.is_empty() && strays.is_empty()
    {
        elsewhere(disk, &findings, search)?;
    }
    if is_no_log(&findings) && strays.is_empty() {
        return Err(Failure::Said(format!(
            "{0} contains no log. Choose the directory that contains MANIFEST. To search a disk image or \
             renamed stores for records, run: log-repair salvage {0} --carve --out DEST",
            names::shell(directory)
        )));
    }
    let snapshots = findings::damaged_snapshots(disk, &findings)?;
    let second = inspect(disk, directory, Depth::Opening)?;
    let changed = state_of(&findings) != state_of(&second);
    let opening = NextOpening::of(&second);
    let orphans = match findings.manifest {
        Reading::Whole { .. } => Vec::new(),
        Reading::Absent | Reading::Damaged(_) => findings::scan_orphans(disk, &findings),
    };
    let seen =
        Seen { findings: &findings, strays: &strays, orphans: &orphans, opening: &opening, holder, changed };
    let mut list = findings::list(&seen);
    // A writer deletes a snapshot when it has replaced it.
    let is_listed = |finding: &Finding| {
        let Reading::Whole { state, .. } = &second.manifest else { return true };
        manifest::snapshots::listed(state).iter().any(|entry| Some(names::file(entry.id)) == finding.file)
    };
    list.extend(snapshots.into_iter().filter(is_listed));
    if changed {
        list.retain(|finding| !is_work_of_a_writer(finding, &second));
    }
    list.sort_by_key(|finding| finding.code.severity());
    let lost = findings::unreadable(&list);
    let records =
        intact(&findings).saturating_add(orphans.iter().filter_map(|l| l.scan.as_ref()).map(in_runs).sum());
    let outlook = None;
    let is_incomplete = changed && has_skipped_records(&findings, &second);
    Ok(Report {
        opening,
        holder,
        changed,
        is_incomplete,
        list,
        lost,
        records,
        bytes_read: 0,
        orphans,
        outlook,
        findings,
    })
}

/// Whether a store only seemed to be missing, because a writer created or dropped it during the check.
fn is_work_of_a_writer(finding: &Finding, later: &Findings) -> bool {
    let is_still_missing =
        |segment: &SegmentFindings| Some(segment.id) == finding.segment && segment.store.length().is_none();
    finding.code == Code::SegmentMissing && !later.segments.iter().any(is_still_missing)
}

/// Whether a store was gone during the first pass, although the log may still have its records, or those
/// behind it. Retention deletes stores all the time, and is no reason to begin again.
fn has_skipped_records(first: &Findings, later: &Findings) -> bool {
    let (Reading::Whole { state: before, .. }, Reading::Whole { state: after, .. }) =
        (&first.manifest, &later.manifest)
    else {
        return false;
    };
    let is_missing = |segment: &&SegmentFindings| segment.store.length().is_none();
    let lost: BTreeSet<u64> = later.segments.iter().filter(is_missing).map(|segment| segment.id).collect();
    // A recovery or a truncation moves records into a new store.
    let has_new_copy =
        after.segments.iter().any(|(id, segment)| *id > before.last_id && segment.born.is_some());
    let has_vanished = |segment: &&SegmentFindings| match segment.store.length() {
        // The writer has created this store after the check began, so only copied records in it are older.
        None if after.segments.contains_key(&segment.id) && segment.state.born.is_none() => false,
        None => !lost.contains(&segment.id),
        // The store was still there when the pass read its head.
        Some(_) => segment.scan.is_none() && !after.segments.contains_key(&segment.id),
    };
    first.segments.iter().filter(has_vanished).any(|gone| {
        // Without a seal, nothing says where the later stores begin.
        let affected = gone.id..=if gone.state.seal.is_some() { gone.id } else { before.last_id };
        has_new_copy || after.segments.keys().any(|id| affected.contains(id))
    })
}

/// Handles a directory that has no MANIFEST and no stores. Searches the directory recursively for
/// data from a log. If there is any, returns an error that tells the user which command to run.
fn elsewhere(
    disk: &dyn Disk,
    findings: &Findings,
    (search, places): (&Search, &Places),
) -> Result<(), Failure> {
    let directory = &findings.directory;
    let shown = names::shell(directory);
    if let Some(stray) = library::strays(disk, directory).iter().find(|stray| stray.is_in_log) {
        let log = directory.join(&stray.path);
        let log = names::shell(log.parent().unwrap_or(directory));
        return Err(Failure::Said(format!(
            "{shown} contains no log, but a subdirectory does. To check the log in the subdirectory, run: \
             log-repair check {log}"
        )));
    }
    let traces = library::traces(disk, directory, places);
    match &traces.file {
        Some(file) if traces.uuid().is_some() => Err(Failure::Damaged(format!(
            "{shown} contains no MANIFEST and no store, but {} contains parts of a log. To see what a repair \
             would do, run: log-repair plan {shown}{}",
            names::shell(file),
            search.options()
        ))),
        None if repair::packed(disk, directory).is_empty() => Ok(()),
        None => Err(Failure::Damaged(format!(
            "{shown} contains no MANIFEST and no store, but it contains compressed files. To see how to unpack \
             them, run: log-repair plan {shown}"
        ))),
        Some(file) => Err(Failure::Damaged(format!(
            "{shown} contains no MANIFEST and no store, but {} contains parts of a log. To copy the records into \
             a new log, run: log-repair salvage {shown} --carve --out DEST",
            names::shell(&directory.join(file))
        ))),
    }
}

/// The log's state during one of the two passes of `check`. If the two states differ, the log
/// changed during the check. If the log is closed, the second pass does not read the stores. So the
/// variant `Closed` holds only the MANIFEST's generation and length.
#[derive(PartialEq, Eq)]
enum State {
    NoManifest(Vec<u64>),
    Closed {
        manifest: (u64, u64),
        stores: Vec<u64>,
    },
    Open {
        manifest: (u64, u64),
        ends: Option<(u64, u64)>,
        stores: Vec<u64>,
        unnamed: Vec<u64>,
        runs: Vec<Range<u32>>,
    },
}

fn state_of(findings: &Findings) -> State {
    // A writer can create one store and delete another, so their number shows too little.
    let stores = findings.listing.stores.keys().copied().collect();
    match &findings.manifest {
        Reading::Whole { generation, length, state, .. } if state.closed.is_some() => {
            State::Closed { manifest: (*generation, *length), stores }
        }
        Reading::Whole { generation, length, .. } => {
            let ends = findings.assessment.as_ref().map(|a| (a.valid_end, a.proven_end));
            // Include the stores that the MANIFEST does not list. A running program may have
            // created them after the MANIFEST was read.
            let unnamed = findings.unnamed.iter().filter(|store| store.has_frames).map(|store| store.id);
            // A scan that a writer overtakes sees a gap, although it may end at the same record.
            let unsealed = findings.segments.iter().filter(|segment| segment.state.seal.is_none());
            let runs = unsealed.filter_map(|segment| segment.scan.as_ref()).flat_map(|scan| &scan.runs);
            let runs = runs.map(|run| run.ordinals.clone()).collect();
            State::Open { manifest: (*generation, *length), ends, stores, unnamed: unnamed.collect(), runs }
        }
        Reading::Absent | Reading::Damaged(_) => State::NoManifest(stores),
    }
}

/// Whether the directory contains no Stonelog files.
fn is_no_log(findings: &Findings) -> bool {
    let listing = &findings.listing;
    let lock = system::disk().exists(&findings.directory.join(names::LOCK)).unwrap_or(false);
    matches!(findings.manifest, Reading::Absent)
        && listing.proof_of_a_log().is_none()
        && listing.temporary.is_empty()
        && listing.quarantined.is_empty()
        && !lock
}

/// The number of intact records that are part of the log.
fn intact(findings: &Findings) -> u64 {
    let (Reading::Whole { state, .. }, Some(assessment)) = (&findings.manifest, &findings.assessment) else {
        return 0;
    };
    let end = assessment.valid_end.max(assessment.proven_end);
    let mut records = 0u64;
    for segment in &findings.segments {
        let (Some(scan), Some(base)) = (&segment.scan, segment.base) else { continue };
        let limit = segment.state.seal.map_or(end, |seal| seal.next_offset);
        for run in &scan.runs {
            let offsets = base.saturating_add(u64::from(run.ordinals.start)).max(state.front)
                ..base.saturating_add(u64::from(run.ordinals.end)).min(limit);
            records += offsets.end.saturating_sub(offsets.start);
        }
    }
    records
}

fn in_runs(outcome: &Outcome) -> u64 {
    outcome.runs.iter().map(|run| u64::from(run.ordinals.end - run.ordinals.start)).sum()
}

impl Report {
    pub(crate) fn worst(&self) -> Option<Severity> {
        self.list.first().map(|finding| finding.code.severity())
    }

    /// Adds `notes` to the report. Each note replaces any generic `Code::Strange` finding for its
    /// file.
    fn replace_notes(&mut self, notes: Vec<Finding>) {
        let files: BTreeSet<_> =
            notes.iter().filter_map(|note| note.file.as_deref()).map(Path::new).collect();
        let is_covered = |file: &str| Path::new(file).ancestors().any(|path| files.contains(path));
        self.list.retain(|old| {
            !matches!(old.code, Code::Strange | Code::Unnamed) || !old.file.as_deref().is_some_and(is_covered)
        });
        self.list.extend(notes);
        self.list.sort_by_key(|finding| finding.code.severity());
    }

    fn has(&self, code: Code) -> bool {
        self.list.iter().any(|finding| finding.code == code)
    }

    fn count(&self, severity: Severity) -> usize {
        self.list.iter().filter(|finding| finding.code.severity() == severity).count()
    }

    pub(crate) fn is_advisory(&self) -> bool {
        self.holder.is_some() || self.changed
    }

    /// The result in one word.
    pub(crate) fn verdict(&self) -> &'static str {
        if self.worst() == Some(Severity::Damage) {
            "damaged"
        } else if self.has(Code::TailTorn) {
            "torn"
        } else if self.has(Code::Unfinished) {
            "empty"
        } else {
            "clean"
        }
    }

    /// The result in one sentence.
    pub(crate) fn headline(&self) -> String {
        let lost: u64 = self.lost.iter().map(|range| range.end - range.start).sum();
        let line = match (self.verdict(), lost) {
            ("damaged", 0) if self.has(Code::Manifest) || self.has(Code::ManifestMissing) => {
                "Damaged: no record can be read until the MANIFEST is repaired".to_string()
            }
            ("damaged", 0) if self.has(Code::ManifestEdit) => {
                "Damaged: the MANIFEST is outdated, so the log cannot be opened".to_string()
            }
            ("damaged", _) if self.has(Code::Journal) => {
                "Damaged: the log's shared journal is missing or damaged. If it was moved, put it back"
                    .to_string()
            }
            ("damaged", 0) if !self.loss_is_known() => {
                "Damaged: a store is missing or unreadable. The number of lost records is unknown".to_string()
            }
            ("damaged", 0) if self.has(Code::Snapshot) => {
                "Damaged: the snapshot cannot be read, but every record can".to_string()
            }
            ("damaged", 0) if self.has(Code::QueueJobs) => {
                "Damaged: the queue lacks jobs, but every record can be read".to_string()
            }
            ("damaged", 0) => "Damaged: some bytes are wrong, but every record can be read".to_string(),
            ("damaged", _) => {
                let records = output::count(lost, "record");
                format!("Damaged: {records} cannot be read ({})", offsets(&self.lost))
            }
            ("torn", _) => {
                "No damage: a crash interrupted the last write, but no acknowledged record is missing"
                    .to_string()
            }
            ("empty", _) => "No log yet: a crash interrupted its creation".to_string(),
            _ if self.count(Severity::Warning) > 0 => {
                format!("No damage, {}", output::count(self.count(Severity::Warning) as u64, "warning"))
            }
            _ => "No damage".to_string(),
        };
        if self.is_advisory() { format!("{line} (advisory: in use)") } else { line }
    }

    /// Whether the number of lost records is known. The number is unknown if an active store is
    /// missing after an unclean shutdown.
    fn loss_is_known(&self) -> bool {
        let (Reading::Whole { state, .. }, Some(assessment)) =
            (&self.findings.manifest, &self.findings.assessment)
        else {
            return true;
        };
        let gone = |segment: &SegmentFindings| {
            segment.scan.as_ref().is_none_or(|scan| scan.runs.is_empty())
                && self.list.iter().any(|finding| {
                    let whole = matches!(finding.code, Code::Head | Code::Unreadable | Code::SegmentMissing);
                    whole && finding.segment == Some(segment.id) && finding.offsets.is_none()
                })
        };
        let unsealed = self.findings.segments.iter().filter(|segment| segment.state.seal.is_none());
        state.closed.is_some() || (assessment.loss_is_bounded && !unsealed.into_iter().any(gone))
    }

    fn show(&self, search: &Search, output: &mut Output) -> io::Result<()> {
        let style = match self.worst() {
            Some(Severity::Damage) => BAD,
            Some(Severity::Warning) => ODD,
            _ => GOOD,
        };
        output.line(styled(style, self.headline()))?;
        if let Some(outlook) = &self.outlook {
            output.paragraph(Style::new(), &outlook.cause)?;
            output.paragraph(Style::new(), &outlook.sentence())?;
        }
        // Suggest `log-repair plan` once at the end, instead of after every finding.
        let is_damaged = self.worst() == Some(Severity::Damage);
        let see_the_plan = findings::see_the_plan(&self.findings.directory);
        for finding in &self.list {
            output.line("")?;
            let next = finding.next.strip_suffix(&format!(". Then {see_the_plan}"));
            let next = Some(next.unwrap_or(&finding.next));
            let next = next
                .filter(|next| (*next != see_the_plan || !is_damaged) && *next != findings::NOTHING_TO_DO);
            let found = finding.offsets.as_ref().zip(self.outlook.as_ref());
            let found = found.map_or(Vec::new(), |(offsets, outlook)| outlook.found(offsets));
            show_finding(output, finding, &found, next)?;
        }
        output.line("")?;
        let is_of_log = |finding: &Finding| !matches!(finding.code, Code::Snapshot | Code::QueueJobs);
        if self.list.iter().any(|finding| finding.is_damage() && is_of_log(finding)) {
            output.paragraph(Style::new(), &self.next_opening())?;
            output.line("")?;
            output.line("To see what a repair would do, run:")?;
            let directory = names::shell(&self.findings.directory);
            output.command(&format!("log-repair plan {directory}{}", search.options()))?;
            output.line("")?;
        }
        let summary = format!(
            "Checked {}, {}, {}: {}, {}, {}.",
            output::count((self.findings.segments.len() + self.orphans.len()) as u64, "segment"),
            output::count(self.records, "intact record"),
            output::bytes(self.bytes_read),
            output::count(self.count(Severity::Damage) as u64, "error"),
            output::count(self.count(Severity::Warning) as u64, "warning"),
            output::count(self.count(Severity::Note) as u64, "note"),
        );
        output.line(styled(FAINT, summary))
    }

    /// Describes in one sentence what will happen when the log is opened.
    pub(crate) fn next_opening(&self) -> String {
        let damaged = self.worst() == Some(Severity::Damage);
        if self.has(Code::TailMoved) {
            return "Do not start the program now: new records could reuse the offsets of these records."
                .to_string();
        }
        if damaged && matches!(self.opening, NextOpening::Opens(_)) {
            return "A program can still open the log, because Stonelog does not read the damaged bytes at startup."
                .to_string();
        }
        if damaged && matches!(self.opening, NextOpening::Begins) {
            return "Do not start the program now: it would create a new, empty log here.".to_string();
        }
        output::capital(&self.opening.describe()) + "."
    }

    fn json(&self) -> Json<'_> {
        Json {
            schema_version: SCHEMA_VERSION,
            verb: "check",
            directory: self.findings.directory.display().to_string(),
            verdict: self.verdict(),
            headline: self.headline(),
            advisory: self.is_advisory(),
            in_use_by: self.holder.map(|holder| InUseBy { pid: holder.pid }),
            exit_code: Exit::of(self.worst() == Some(Severity::Damage)).code(),
            next_opening: self.opening.word(),
            unreadable: self.lost.iter().map(|range| Span::from(&range)).collect(),
            repair: self.outlook.as_ref().map(OutlookDocument::of),
            findings: self.list.iter().map(|finding| self.json_finding(finding)).collect(),
            summary: Summary {
                segments: self.findings.segments.len() + self.orphans.len(),
                records_intact: self.records,
                records_unreadable: self.lost.iter().map(|range| range.end - range.start).sum(),
                bytes_read: self.bytes_read,
                errors: self.count(Severity::Damage),
                warnings: self.count(Severity::Warning),
                notes: self.count(Severity::Note),
            },
        }
    }

    pub(crate) fn json_finding<'a>(&self, finding: &'a Finding) -> JsonFinding<'a> {
        json_finding(&self.findings.directory, finding)
    }
}

/// Converts a finding to its JSON form.
pub(crate) fn json_finding<'a>(directory: &Path, finding: &'a Finding) -> JsonFinding<'a> {
    JsonFinding {
        code: finding.code.text(),
        severity: finding.code.severity(),
        file: findings::path(directory, finding).map(|path| path.display().to_string()),
        segment: finding.segment,
        position: finding.position,
        position_end: finding.position_end,
        offsets: finding.offsets.as_ref().map(Span::from),
        what: &finding.what,
        effect: finding.effect(),
        sure: finding.sure,
        because: finding.because,
        proof: finding.proof.as_deref(),
        next: &finding.next,
    }
}

/// Converts offsets to text. A long list is shortened.
fn offsets(ranges: &OffsetRanges) -> String {
    const MOST: usize = 5;
    let word = |range: Range<u64>| match range.end - range.start {
        1 => range.start.to_string(),
        _ => format!("{}..{}", range.start, range.end),
    };
    let mut words: Vec<String> = ranges.iter().take(MOST).map(word).collect();
    words.extend((ranges.iter().count() > MOST).then(|| "...".to_string()));
    let one = words.len() == 1 && ranges.iter().all(|range| range.end - range.start == 1);
    format!("{} {}", if one { "offset" } else { "offsets" }, words.join(", "))
}

fn show_finding(
    output: &mut Output,
    finding: &Finding,
    found: &[String],
    next: Option<&str>,
) -> io::Result<()> {
    /// The maximum number of `repair:` lines per finding. `log-repair plan --all` lists all
    /// recoverable records.
    const MOST_FOUND: usize = 5;
    let style = match finding.code.severity() {
        Severity::Damage => BAD,
        Severity::Warning => ODD,
        Severity::Note => STRONG,
    };
    let mut place: Vec<String> = Vec::new();
    place.extend(finding.file.clone());
    place.extend(finding.offsets.as_ref().map(output::records));
    place.extend(match (finding.position, finding.position_end) {
        (Some(start), Some(end)) => Some(format!("bytes {start}..{end}")),
        (Some(start), None) => Some(format!("byte {start}")),
        (None, _) => None,
    });
    output.line(format!("{}  {}", styled(style, finding.code.text()), place.join(", ")).trim_end())?;
    let plain = Style::new();
    let label = if finding.code.severity() == Severity::Note { "  note" } else { "  problem" };
    output.field(plain, label, &finding.what)?;
    output.field(plain, "  effect", &finding.effect())?;
    if let Some(proof) = &finding.proof {
        output.field(plain, "  evidence", proof)?;
    }
    for text in found.iter().take(MOST_FOUND) {
        output.field(GOOD, "  repair", text)?;
    }
    let certainty = match finding.sure {
        Certainty::Certain => format!("certain, because {}", finding.because),
        other => format!("{}. {}", other.word(), output::capital(finding.because)),
    };
    output.field(plain, "  confidence", &certainty)?;
    next.map_or(Ok(()), |next| output.field(plain, "  to do", next))
}

#[derive(Serialize)]
struct Json<'a> {
    schema_version: u32,
    verb: &'static str,
    directory: String,
    verdict: &'static str,
    headline: String,
    advisory: bool,
    in_use_by: Option<InUseBy>,
    exit_code: u8,
    next_opening: &'static str,
    unreadable: Vec<Span>,
    repair: Option<OutlookDocument<'a>>,
    findings: Vec<JsonFinding<'a>>,
    summary: Summary,
}

/// What a repair could do.
#[derive(Serialize)]
pub(crate) struct OutlookDocument<'a> {
    cause: &'a str,
    headline: String,
    recovered: Vec<RecoveredDocument>,
    lost: Vec<Span>,
    end_is_known: bool,
}

impl OutlookDocument<'_> {
    pub(crate) fn of(outlook: &Outlook) -> OutlookDocument<'_> {
        OutlookDocument::of_some(outlook, usize::MAX)
    }

    /// Creates the JSON document. `most` is the maximum length of each list.
    pub(crate) fn of_some(outlook: &Outlook, most: usize) -> OutlookDocument<'_> {
        OutlookDocument {
            cause: &outlook.cause,
            headline: outlook.sentence(),
            recovered: outlook.plan.recovered.iter().take(most).map(RecoveredDocument::of).collect(),
            lost: outlook.plan.loss.offsets.iter().take(most).map(|range| Span::from(&range)).collect(),
            end_is_known: outlook.plan.loss.open_from.is_none(),
        }
    }
}

#[derive(Serialize)]
struct InUseBy {
    pid: Option<u32>,
}

#[derive(Serialize)]
pub(crate) struct JsonFinding<'a> {
    code: &'static str,
    severity: Severity,
    file: Option<String>,
    segment: Option<u64>,
    position: Option<u64>,
    position_end: Option<u64>,
    offsets: Option<Span>,
    what: &'a str,
    effect: String,
    sure: Certainty,
    because: &'static str,
    proof: Option<&'a str>,
    next: &'a str,
}

#[derive(Serialize)]
struct Summary {
    segments: usize,
    records_intact: u64,
    records_unreadable: u64,
    bytes_read: u64,
    errors: usize,
    warnings: usize,
    notes: usize,
}

#[cfg(test)]
#[allow(clippy::disallowed_methods, reason = "the test removes a real file")]
mod tests {
    use super::*;

    #[test]
    fn a_store_is_missing_only_if_a_later_look_misses_it_too() {
        let home = tempfile::tempdir().unwrap();
        let log = stonelog::Log::open(home.path()).unwrap();
        log.append("record").unwrap();
        log.close().unwrap();
        let look = || look(home.path(), &Search::default(), false).ok().unwrap();
        let with_store = look();
        std::fs::remove_file(home.path().join("0000000000000001.store")).unwrap();
        let without_store = look();
        let missing = without_store.list.iter().find(|finding| finding.code == Code::SegmentMissing).unwrap();
        assert!(is_work_of_a_writer(missing, &with_store.findings));
        assert!(!is_work_of_a_writer(missing, &without_store.findings));
    }
}
