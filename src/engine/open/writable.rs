//! Opens a log for writing. After a crash, this module also recovers the log.
//!
//! The module `recovery` decides how to recover a log. Invariant: after a recovery, appends and reads
//! start only when the new MANIFEST is durable.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

use super::parts::{Opened, check_first_offset, enter, place, sealed_view};
use super::read_only::as_inspected;
use crate::disk::{self, Disk, OpenMode, random_uuid};
use crate::engine::core::Parts;
use crate::engine::shared::view::View;
use crate::engine::tail::{Active, Gate, Sizes, Tail};
use crate::error::{Error, Result};
use crate::format::event::has_streams;
use crate::format::names;
use crate::manifest::file::{ManifestFile, is_of_queue, lend_reserve};
use crate::manifest::log_directory::{self, durable_directory};
use crate::manifest::{Epoch, Reading, State};
use crate::options::Options;
use crate::recovery::apply::{Applied, apply, make_room, sync_before_sealing};
use crate::recovery::redo::{Fate, PartSource, Redo, WITHOUT_JOURNAL};
use crate::recovery::verdict::Verdict;
use crate::recovery::{self, Depth, Findings, Plan, Planned, Recovery, Thrift, refuse_unfinished};
use crate::segment::store::Store;
use crate::segment::{self, Segment};
use crate::support::mutant::{self, Mutant};

/// Opens a log for reading and writing.
pub(crate) fn open(options: &Options, directory: &Path, source: &dyn PartSource) -> Result<Opened> {
    let no_log = || Error::NoLog { directory: directory.to_path_buf() };
    if options.creates {
        durable_directory(options.disk_to_use().as_ref(), directory)?;
    } else if !recovery::unfinished::exists(options.disk.as_ref(), directory)? {
        return Err(no_log());
    }
    let outside = options.disk.as_ref();
    let (options, directory) = &enter(options, directory)?;
    let disk = options.disk.as_ref();
    if !options.creates && is_without_log(disk, directory)? {
        return Err(no_log());
    }
    let held = log_directory::lock_deferring_id(disk, directory)?;
    if !mutant::on(Mutant::RepairOpenUnrefused) {
        refuse_unfinished(disk, directory)?;
    }
    sync_newest_repair(disk, directory)?;
    // The plan comes from a view, so that a log which is refused stays unchanged.
    let redo = Redo::find(outside, disk, directory, source)?;
    let view = Arc::new(redo.view(options.disk.clone(), directory));
    let findings = recovery::inspect(view.as_ref(), directory, Depth::Opening)?;
    if let Some(state) = findings.manifest.state() {
        check_writer(options, directory, state)?;
    }
    let mut replayed = None;
    let planned = recovery::plan(&findings, options.on_damage).map_err(|error| redo.explain(error))?;
    let (parts, recovery) = match planned {
        Planned::Begin if !options.creates => return Err(no_log()),
        Planned::Begin => begin(options, directory)?,
        // A recovery would remove the link, and so give up the journal's writes.
        Planned::Proceed(_) if redo.fate() == Some(Fate::LacksStore) => {
            let why = "a store is missing, and the shared journal has records of it. Run log-repair plan";
            as_inspected(&Options { disk: view, ..options.clone() }, directory, &findings, why)?
        }
        Planned::Proceed(plan) => {
            redo.replay(disk, directory)?;
            replayed = redo.member();
            recover(options, directory, &findings, *plan)?
        }
        Planned::ReadsOnly(damage) => {
            tracing::error!(%damage, "the number of lost records is unknown, so the log is read-only");
            let why = "acknowledged records are missing, and their number is unknown. To copy the intact records, \
                       use log-repair salvage";
            let why = if redo.fate() == Some(Fate::EndUnknown) { WITHOUT_JOURNAL } else { why };
            as_inspected(&Options { disk: view, ..options.clone() }, directory, &findings, why)?
        }
    };
    held.write_deferred_id();
    // The new MANIFEST has all that the old file has proved.
    parts.manifest.iter().for_each(|manifest| manifest.watermark().create());
    tracing::info!(directory = %directory.display(), %recovery, "opened");
    Ok(Opened { parts, recovery, lock: Some(held), needs_refresh: false, replayed })
}

/// Any other writer would break the versions of streams. And streams would make a queue lose its jobs.
fn check_writer(options: &Options, directory: &Path, state: &State) -> Result<()> {
    let why = match options.serves_streams {
        false if has_streams(&state.meta) => "has streams. Open it as Streams, or read-only",
        true if is_of_queue(state) => {
            "has a queue, not streams. Open it as that, or choose another directory"
        }
        _ => return Ok(()),
    };
    Err(Error::InvalidOption { option: "directory", why: format!("{} {why}", names::shell(directory)) })
}

/// After a kill, the end of a repair may not be durable. A power cut would then resume that repair on a log
/// that has changed since.
fn sync_newest_repair(disk: &dyn Disk, directory: &Path) -> Result<()> {
    let Some(number) = recovery::unfinished::numbers(disk, directory)?.pop() else { return Ok(()) };
    let place = recovery::unfinished::place_of(directory, number);
    match disk::sync_dir(disk, &place) {
        // Another user, such as root, may have made the repair.
        Err(error) if error.kind() == std::io::ErrorKind::PermissionDenied => Ok(()),
        synced => synced.map_err(|error| Error::failed_sync(&place, error)),
    }
}

/// Whether `directory` has no trace of a log. Call this before taking the lock, which writes a file.
fn is_without_log(disk: &dyn Disk, directory: &Path) -> Result<bool> {
    let listing = recovery::list(disk, directory)?;
    let has_no_data = listing.proof_of_a_log().is_none() && listing.repairs.is_empty();
    Ok(has_no_data && !listing.manifest && !listing.is_unfinished_backup())
}

/// Creates a new log. Creates the first store only after the first manifest edit is durable.
fn begin(options: &Options, directory: &Path) -> Result<(Box<Parts>, Recovery)> {
    let disk = &options.disk;
    let uuid = random_uuid(disk.as_ref());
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
    Ok((Box::new(parts), recovery))
}

fn sync_and_apply(options: &Options, directory: &Path, plan: &mut Plan, old: &State) -> Result<Applied> {
    if options.repair.is_some() {
        // A repair on a full disk corrects stores in place, and may have been killed before its sync.
        sync_before_sealing(options.disk.as_ref(), directory, plan, old)?;
    }
    apply(&options.disk, directory, plan, old)
}

/// Recovers a log, and creates the engine for this log.
fn recover(
    options: &Options,
    directory: &Path,
    findings: &Findings,
    mut plan: Plan,
) -> Result<(Box<Parts>, Recovery)> {
    let Reading::Whole { state: old, length, .. } = &findings.manifest else {
        return Err(Error::io("opening", directory, None, std::io::ErrorKind::NotFound.into()));
    };
    check_first_offset(options, old)?;
    begin_epoch_of_copy(options, &mut plan);
    if let Some(copy) = plan.copy.as_ref().filter(|_| options.retention.queue_share.is_some()) {
        // Without this space, each recovery of a full queue would cut a segment in two.
        lend_reserve(options.disk.as_ref(), directory, *length, copy.bytes());
    }
    let applied = match sync_and_apply(options, directory, &mut plan, old) {
        Err(error) if error.is_no_space() => {
            tracing::warn!(%error, "the disk is full, so the recovery uses as little space as possible");
            let spare = recovery::plan_with(findings, options.on_damage, Thrift::Sparing)?;
            let Planned::Proceed(sparing) = spare else { return Err(error) };
            plan = *sparing;
            begin_epoch_of_copy(options, &mut plan);
            make_room(&options.disk, directory, &mut plan, old, findings.manifest.watermark())?;
            sync_and_apply(options, directory, &mut plan, old)?
        }
        applied => applied?,
    };
    let Applied { manifest, copied, mut unlinked } = applied;
    if options.saves_space {
        // Their space must be free before any file grows. A queue's size already counts it as free.
        unlinked.clear();
    }
    let state = manifest.state();
    let place = place(options, directory, state.uuid, true);
    let mut view = sealed_view(&place, state);
    let next_offset = plan.recovery.next_offset;
    let epoch = state.history.current().id;
    let is_stranger = is_of_queue(state) && options.retention.queue_share.is_none();
    let gate = if is_stranger { Gate::OfQueue } else { Gate::Open };
    let mut tail = Tail::new(place.clone(), Sizes::of(options), next_offset, epoch, gate);

    if let Some((id, length)) = plan.active {
        let base =
            state.segments.get(&id).and_then(|segment| segment.base).unwrap_or_else(|| state.sealed_end());
        let count = segment::record_count(base, next_offset, length);
        let (store, index) = match copied {
            Some(copied) => (copied.store.with_map_bytes(options.segment_bytes), copied.index),
            None => {
                let disk = options.disk.as_ref();
                let map_bytes = options.segment_bytes;
                let mode = OpenMode::ReadWrite;
                let store = Store::open(disk, directory, &state.uuid, id, mode, length, map_bytes)?;
                let index = segment::reopen_active_index(&place, &store, base, count, length)?;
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
    Ok((Box::new(parts), plan.recovery))
}

/// A restored log and its original both go on. With the same ids, their new stores would have the same
/// names and checksums, so one could pass for the other. Ids must stay small, because a salvage
/// recognises frames without a head by the small id that their checksum yields.
fn ids_to_skip(restored: Epoch) -> u64 {
    const LEAST: u64 = 1 << 10;
    const MOST: u64 = 1 << 15;
    // The lowest bits of this id are not random.
    LEAST + (restored.id >> 16) % (MOST - LEAST)
}

/// Starts a new epoch and skips ids if the log is a backup. The epoch marks the offset where
/// the backup may start to differ from the original log.
fn begin_epoch_of_copy(options: &Options, plan: &mut Plan) {
    if let Some(end) = plan.state.copied.take()
        && !mutant::on(Mutant::BackupEpochKept)
    {
        let epoch = Epoch::of_restored(options.disk.random(), end.min(plan.recovery.next_offset));
        plan.state.history.push(epoch);
        if !mutant::on(Mutant::BackupIdsReused) {
            plan.state.last_id = plan.state.last_id.saturating_add(ids_to_skip(epoch)).min(names::MAX_ID);
        }
    }
}
