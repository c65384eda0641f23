//! Reads a log and makes the report of a check.
//!
//! A check has two passes. The first pass reads every byte to find damage, and the second predicts
//! whether the log will open. If the log changes during a check, an unfinished write can look like
//! damage. In that case, the command repeats both passes. It reports damage only if two consecutive
//! checks find that damage.

use std::path::Path;

use stonelog::internals::manifest::{self, Reading};
use stonelog::internals::names;
use stonelog::internals::recovery::{Depth, Findings, inspect};
use stonelog::internals::repair::{self as library, Places};
use stonelog::internals::scan::Outcome;

use super::changes::{has_skipped_records, is_edited, is_work_of_a_writer, state_of};
use super::no_log::{elsewhere, is_no_log};
use super::report::Report;
use crate::arguments::Search;
use crate::exit::Failure;
use crate::findings::{self, Code, Finding, Seen};
use crate::lock::{self, Holder};
use crate::next_opening::NextOpening;
use crate::progress::Progress;
use crate::read_only::ReadOnlyDisk;
use crate::repair::{self, Outlook};

/// The maximum number of attempts to check a log that keeps changing.
const MOST_LOOKS: usize = 8;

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
    let is_of_records = |finding: &Finding| !matches!(finding.code, Code::Snapshot | Code::SnapshotCutOff);
    let is_damaged = report.list.iter().any(|finding| finding.is_damage() && is_of_records(finding));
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
    // A writer can open a closed log during the second pass. It then edits the MANIFEST before any store.
    let last_manifest = manifest::read(&ReadOnlyDisk::of(directory), directory)?;
    let changed = state_of(&findings) != state_of(&second) || is_edited(&second.manifest, &last_manifest);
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
