//! Opens a log. After a crash, this module also recovers the log.
//!
//! This module opens the log's directory once, and accesses all files through the directory's
//! handle. The module `recovery` decides how to recover a log. Invariants: after a recovery,
//! appends and reads start only when the new MANIFEST is durable. In read-only mode, opening a log
//! takes no lock and writes nothing.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use crate::disk::{Disk, DiskLock, OpenMode};
use crate::engine::core::Parts;
use crate::engine::shared::view::View;
use crate::engine::tail::{Active, Gate, Sizes, Tail};
use crate::error::{Error, Result};
use crate::manifest::file::ManifestFile;
use crate::manifest::log_directory::{self, durable_directory};
use crate::manifest::{Epoch, Reading, State};
use crate::options::{DamagePolicy, Options, ReadMode};
use crate::recovery::apply::{Applied, apply, make_room};
use crate::recovery::verdict::Verdict;
use crate::recovery::{self, Depth, Findings, Plan, Planned, Recovery, Thrift, refuse_unfinished};
use crate::segment::store::{FIRST_FRAME, Store};
use crate::segment::{self, Place, SealedEnd, Segment};
use crate::support::mutant::{self, Mutant};
use crate::support::sync::thread;

/// The maximum number of attempts to read the log's files. A retry is needed if another process
/// changes the files during an attempt.
const MOST_ATTEMPTS: usize = 64;

/// An opened log, before its background tasks start.
pub(crate) struct Opened {
    pub(crate) parts: Parts,
    pub(crate) recovery: Recovery,
    pub(crate) lock: Option<Box<dyn DiskLock>>,
}

/// Opens a log for reading and writing.
pub(crate) fn open(options: &Options, directory: &Path) -> Result<Opened> {
    let no_log = || Error::NoLog { directory: directory.to_path_buf() };
    if options.creates {
        durable_directory(options.disk_to_use().as_ref(), directory)?;
    } else if !recovery::unfinished::exists(options.disk.as_ref(), directory)? {
        return Err(no_log());
    }
    let (options, directory) = &enter(options, directory)?;
    let disk = options.disk.as_ref();
    if !options.creates && is_without_log(disk, directory)? {
        return Err(no_log());
    }
    let held = log_directory::lock(disk, directory)?;
    if !mutant::on(Mutant::RepairOpenUnrefused) {
        refuse_unfinished(disk, directory)?;
    }
    let findings = recovery::inspect(disk, directory, Depth::Opening)?;
    let (parts, recovery) = match recovery::plan(&findings, options.on_damage)? {
        Planned::Begin if !options.creates => return Err(no_log()),
        Planned::Begin => begin(options, directory)?,
        Planned::Proceed(plan) => recover(options, directory, &findings, *plan)?,
        Planned::ReadsOnly(damage) => {
            tracing::error!(%damage, "the number of lost records is unknown, so the log is read-only");
            let why = "acknowledged records are missing, and their number is unknown. To copy the intact records, \
                       use log-repair salvage";
            read_only(options, directory, &findings, why)?
        }
    };
    tracing::info!(directory = %directory.display(), %recovery, "opened");
    Ok(Opened { parts, recovery, lock: Some(held) })
}

/// Whether `directory` has no trace of a log. Call this before taking the lock, which writes a file.
fn is_without_log(disk: &dyn Disk, directory: &Path) -> Result<bool> {
    let listing = recovery::list(disk, directory)?;
    let has_no_data = listing.stores.is_empty() && listing.indexes.is_empty() && listing.repairs.is_empty();
    Ok(has_no_data && !listing.manifest && !listing.is_unfinished_backup())
}

/// Opens `directory`, and creates a `Disk` that can access only this directory. Returns a copy of
/// `options` that uses the new `Disk`. Also returns the directory's path on that `Disk`.
fn enter(options: &Options, directory: &Path) -> Result<(Options, PathBuf)> {
    let entered = log_directory::enter(&options.disk_to_use(), directory)?;
    Ok((Options { disk: entered.disk, ..options.clone() }, entered.directory))
}

/// Opens a log for reading only.
pub(crate) fn open_read_only(options: &Options, directory: &Path) -> Result<Opened> {
    let no_log = || Error::NoLog { directory: directory.to_path_buf() };
    let is_missing = |error: &Error, directory: &Path| {
        matches!(error, Error::Io { path, source, .. }
            if path == directory && source.kind() == std::io::ErrorKind::NotFound)
    };
    let entered = enter(options, directory)
        .map_err(|error| if is_missing(&error, directory) { no_log() } else { error });
    let (options, directory) = &entered?;
    for _ in 0..MOST_ATTEMPTS {
        match try_read_only(options, directory) {
            Err(error) if is_missing(&error, directory) => return Err(no_log()),
            // Retry, because the writer may have deleted the file after this process read the
            // MANIFEST. If the current MANIFEST still lists the missing file, the next attempt
            // reports damage.
            Err(Error::Io { source, .. }) if source.kind() == std::io::ErrorKind::NotFound => {
                thread::yield_now();
            }
            outcome => return outcome,
        }
    }
    Err(Error::Busy { path: directory.to_path_buf() })
}

fn try_read_only(options: &Options, directory: &Path) -> Result<Opened> {
    let findings = settled_findings(options.disk.as_ref(), directory);
    // While this process was reading the files, a new repair may have moved them. So check for a
    // repair after reading, not before.
    if !mutant::on(Mutant::RepairOpenUnrefused) {
        refuse_unfinished(options.disk.as_ref(), directory)?;
    }
    let findings = findings?;
    let (Reading::Whole { state, .. }, Some(assessment)) = (&findings.manifest, &findings.assessment) else {
        // The log is either damaged or missing. If it is damaged, `plan` returns the error.
        recovery::plan(&findings, options.on_damage)?;
        return Err(Error::io("opening", directory, None, std::io::ErrorKind::NotFound.into()));
    };
    if let Some(damage) = recovery::lost_edit(&findings, state) {
        return Err(damage.into());
    }
    if options.on_damage == DamagePolicy::Refuse
        && let Some(damage) = recovery::standing_damage(&findings, state, assessment)
    {
        return Err(damage.into());
    }
    recovery::check_end(&findings, assessment.proven_end.max(state.front))?;
    let (mut parts, recovery) = read_only(options, directory, &findings, "it was opened read-only")?;
    parts.is_live = true;
    Ok(Opened { parts, recovery, lock: None })
}

fn place(options: &Options, directory: &Path, uuid: [u8; 16], writable: bool) -> Arc<Place> {
    Arc::new(Place {
        disk: options.disk.clone(),
        directory: directory.to_path_buf(),
        uuid,
        writable,
        use_maps: writable && options.read_mode == ReadMode::Mapped,
    })
}

/// Creates a new log. Creates the first store only after the first manifest edit is durable.
fn begin(options: &Options, directory: &Path) -> Result<(Parts, Recovery)> {
    let disk = &options.disk;
    let mut uuid = [0; 16];
    let (low, high) = uuid.split_at_mut(8);
    low.copy_from_slice(&disk.random().to_le_bytes());
    high.copy_from_slice(&disk.random().to_le_bytes());
    let first = options.first_offset.unwrap_or(0);
    let state = State::begin(uuid, disk.now_millis(), first);
    let manifest =
        ManifestFile::create(disk.clone(), directory, state, 1).map_err(|failure| failure.into_error())?;
    let place = place(options, directory, uuid, true);
    let history = manifest.state().history.clone();
    let tail = Tail::new(place.clone(), Sizes::of(options), first, history.current().id, Gate::Open);
    let view = View::empty(first, &history);
    let parts = Parts {
        place,
        options: options.clone(),
        manifest: Some(manifest),
        tail,
        view,
        values: BTreeMap::new(),
        unlinked: Vec::new(),
        is_live: false,
    };
    let recovery = Recovery {
        begun: true,
        clean: true,
        verdict: Verdict::Clean,
        proven_end: first,
        proof: format!("the log starts at offset {first}"),
        valid_end: first,
        next_offset: first,
        scanned_bytes: 0,
        copied: first..first,
        cut: Vec::new(),
        removed: Vec::new(),
        quarantined: Vec::new(),
        damaged: Vec::new(),
    };
    Ok((parts, recovery))
}

/// Recovers a log, and creates the engine for this log.
fn recover(
    options: &Options,
    directory: &Path,
    findings: &Findings,
    mut plan: Plan,
) -> Result<(Parts, Recovery)> {
    let Reading::Whole { state: old, .. } = &findings.manifest else {
        return Err(Error::io("opening", directory, None, std::io::ErrorKind::NotFound.into()));
    };
    check_first_offset(options, old)?;
    begin_epoch_of_copy(options, &mut plan);
    let applied = match apply(&options.disk, directory, &mut plan, old) {
        Err(error) if error.is_no_space() => {
            tracing::warn!(%error, "the disk is full, so the recovery uses as little space as possible");
            let spare = recovery::plan_with(findings, options.on_damage, Thrift::Sparing)?;
            let Planned::Proceed(sparing) = spare else { return Err(error) };
            plan = *sparing;
            begin_epoch_of_copy(options, &mut plan);
            make_room(&options.disk, directory, &mut plan, old)?;
            apply(&options.disk, directory, &mut plan, old)?
        }
        applied => applied?,
    };
    let Applied { manifest, copied, unlinked } = applied;
    let state = manifest.state();
    let place = place(options, directory, state.uuid, true);
    let mut view = sealed_view(&place, state);
    let next_offset = plan.recovery.next_offset;
    let epoch = state.history.current().id;
    let mut tail = Tail::new(place.clone(), Sizes::of(options), next_offset, epoch, Gate::Open);

    if let Some((id, length)) = plan.active {
        let base =
            state.segments.get(&id).and_then(|segment| segment.base).unwrap_or_else(|| state.sealed_end());
        let count = segment::record_count(base, next_offset, length);
        let (store, index) = match copied {
            Some(copied) => (copied.store.with_map_bytes(options.segment_bytes), copied.index),
            None => {
                let (disk, map_bytes) = (options.disk.as_ref(), options.segment_bytes);
                let mode = OpenMode::ReadWrite;
                let store = Store::open(disk, directory, &state.uuid, id, mode, length, map_bytes)?;
                let index = segment::reopen_active_index(&place, &store, base, count, length);
                (store, index)
            }
        };
        let store = Arc::new(store);
        let active = Segment::with_memory_index(place.clone(), base, store.clone(), index, None);
        let active = Arc::new(active);
        view.segments.push(active.clone());
        let held = active.memory_index().map_or(0, |index| index.len());
        let end = base.saturating_add(u64::from(held));
        tail.reopen(Active { segment: active, store, position: length }, end);
    }
    let values = state.meta.clone();
    let parts = Parts {
        place,
        options: options.clone(),
        manifest: Some(manifest),
        tail,
        view,
        values,
        unlinked,
        is_live: false,
    };
    Ok((parts, plan.recovery))
}

/// Starts a new epoch if the log is a backup. The epoch marks the offset where the backup may start
/// to differ from the original log.
fn begin_epoch_of_copy(options: &Options, plan: &mut Plan) {
    if let Some(end) = plan.state.copied.take()
        && !mutant::on(Mutant::BackupEpochKept)
    {
        let epoch = Epoch::of_restored(options.disk.random(), end.min(plan.recovery.next_offset));
        plan.state.history.push(epoch);
    }
}

fn check_first_offset(options: &Options, state: &State) -> Result<()> {
    match options.first_offset {
        Some(first) if first != state.first_offset => Err(Error::InvalidOption {
            option: "first_offset",
            why: format!("this log was created with first offset {}, not {first}", state.first_offset),
        }),
        _ => Ok(()),
    }
}

fn sealed_view(place: &Arc<Place>, state: &State) -> View {
    let mut segments = Vec::new();
    let mut predecessor_end = state.front;
    for (id, segment, seal) in state.sealed() {
        let base = segment.base.unwrap_or(predecessor_end);
        let end = SealedEnd { next_offset: seal.next_offset, length: seal.length };
        segments.push(Arc::new(
            Segment::sealed(place.clone(), id, base, end, None)
                .with_times(seal.first_millis, seal.last_millis),
        ));
        predecessor_end = seal.next_offset;
    }
    let (damaged, lost) = (state.damaged.clone(), state.lost.clone());
    View { segments, front: state.front, damaged, lost, history: Arc::new(state.history.clone()) }
}

/// Inspects a log. Another process may be writing to the log at the same time. Retries if the
/// MANIFEST changes during the inspection. Reports damage only if a second inspection finds it too.
fn settled_findings(disk: &dyn Disk, directory: &Path) -> Result<Findings> {
    let mut before: Option<(u64, u64, u64)> = None;
    for _ in 0..MOST_ATTEMPTS {
        let findings = recovery::inspect(disk, directory, Depth::Opening)?;
        let Reading::Whole { state, generation, length, .. } = &findings.manifest else {
            return Ok(findings);
        };
        let unchanged = match crate::manifest::read(disk, directory)? {
            Reading::Whole { generation: now, length: end, .. } => (now, end) == (*generation, *length),
            _ => false,
        };
        let Some(assessment) = &findings.assessment else { return Ok(findings) };
        // A frame looks damaged while the writer is still writing it. So report damage only if two
        // consecutive inspections give the same result.
        let seen = (*generation, assessment.valid_end, assessment.proven_end);
        let damaged =
            assessment.verdict == Verdict::Damage || recovery::lost_edit(&findings, state).is_some();
        if unchanged && (!damaged || before == Some(seen)) {
            return Ok(findings);
        }
        before = Some(seen);
        thread::yield_now();
    }
    Err(Error::Busy { path: directory.to_path_buf() })
}

/// Creates the engine for a read-only log. Writes nothing to the disk.
fn read_only(
    options: &Options,
    directory: &Path,
    findings: &Findings,
    why: &'static str,
) -> Result<(Parts, Recovery)> {
    let (Reading::Whole { state, .. }, Some(assessment)) = (&findings.manifest, &findings.assessment) else {
        return Err(Error::io("opening", directory, None, std::io::ErrorKind::NotFound.into()));
    };
    check_first_offset(options, state)?;
    let place = place(options, directory, state.uuid, false);
    let mut view = sealed_view(&place, state);
    let end = assessment.proven_end.max(state.front);
    let in_flight = assessment.valid_end.saturating_sub(end);
    let unscanned = state.closed.filter(|_| assessment.placed.is_empty());
    let disk = options.disk.as_ref();
    let mut add = |id: u64, base: u64, limit: u64, length: u64| -> Result<()> {
        let store = Store::open(disk, directory, &state.uuid, id, OpenMode::Read, length, 0)?;
        let count = segment::record_count(base, limit, store.published());
        let index = segment::reopen_active_index(&place, &store, base, count, length);
        let segment = Segment::with_memory_index(place.clone(), base, Arc::new(store), index, None);
        view.segments.push(Arc::new(segment));
        Ok(())
    };
    if let (Some(close), Some((id, segment))) = (unscanned, state.unsealed().next()) {
        let found = findings.segments.iter().find(|found| found.id == id);
        let known = segment.base.or_else(|| found.and_then(|found| found.base));
        let there = found.is_some_and(|found| found.store.length().is_some());
        if there && close.length > FIRST_FRAME {
            add(id, known.unwrap_or_else(|| state.sealed_end()), end, close.length)?;
        }
    }
    for placed in assessment.placed.iter().filter(|placed| placed.base < end) {
        // The writer may resize the file at any time. So take the length from the scan, not from
        // the file.
        let length = placed.runs.last().map_or(FIRST_FRAME, |run| run.records_end());
        add(placed.id, placed.base, placed.limit.unwrap_or(end).min(end), length)?;
    }
    for lost in assessment.damage.iter().filter_map(|found| found.offsets.clone()) {
        if lost.start >= state.sealed_end() {
            view.damaged.insert(lost.start.max(state.front)..lost.end);
        }
    }
    let recovery = Recovery {
        begun: false,
        clean: state.closed.is_some(),
        verdict: assessment.verdict,
        proven_end: assessment.proven_end,
        proof: assessment.proof.describe(assessment.proven_end),
        valid_end: assessment.valid_end,
        next_offset: end,
        scanned_bytes: findings.scanned_bytes(),
        copied: end..end,
        cut: Vec::new(),
        removed: Vec::new(),
        quarantined: Vec::new(),
        damaged: view.damaged.iter().collect(),
    };
    tracing::debug!(directory = %directory.display(), end, in_flight, "opened read-only");
    let epoch = state.history.current().id;
    let tail = Tail::new(place.clone(), Sizes::of(options), end, epoch, Gate::ReadOnly(why));
    let (options, values) = (options.clone(), state.meta.clone());
    let parts =
        Parts { place, options, manifest: None, tail, view, values, unlinked: Vec::new(), is_live: false };
    Ok((parts, recovery))
}
