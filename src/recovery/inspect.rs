//! Reads a log directory, without changing it.
//!
//! An inspection takes no lock, so it works while the log is in use. It writes nothing, so it works
//! on a read-only disk. It uses `pread` instead of memory maps, so a failing disk cannot crash the
//! process. If a store is unreadable, the inspection reports the store and continues.
//!
//! [`Depth`] decides how much the inspection reads. Opening a cleanly closed log needs no scan.
//! Opening a log after a crash needs a scan of all unsealed segments.

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;

use super::findings::{Findings, Listing, SegmentFindings, StoreFindings, UnnamedStore};
use super::lost_truncation::is_end_in_doubt;
use super::offsets::{self, List};
use super::{parallel, verdict};
use crate::disk::{self, Disk, DiskFile, OpenMode};
use crate::error::{Error, Result};
use crate::format::frame::{self, HEADER_BYTES, HEADER_LENGTH, PayloadChecksum, Seed};
use crate::format::names;
use crate::format::scan::{self, Extent, Outcome, Run};
use crate::manifest::{self, Close, Reading, State, Tail, Watermark, watermark};
use crate::segment::store::{self, FIRST_FRAME, FileSource, Head};
use crate::segment::{IndexCheck, index_matches, record_count, unless_refused};

/// How much of the log is read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Depth {
    /// Read only what is necessary to open the log. If the log was not closed, read all unsealed
    /// segments.
    Opening,
    /// Read every frame of every segment, and every index.
    Everything,
}

/// Inspects the log in `directory`.
///
/// Up to eight threads scan the segments. The result is the same for any number of threads. Each
/// thread needs about 1.5 MiB of memory, plus up to 16 MiB for a malicious file (see
/// `format::scan`). The size of the result grows with the number of *runs*
/// (sequences of intact frames). An intact segment has one run, and a damaged segment has at most
/// [`MOST_RUNS`](crate::format::scan::MOST_RUNS).
///
/// # Errors
/// Fails if the directory or the manifest cannot be read. Also fails if a newer version of Stonelog
/// wrote the manifest. Damaged or missing files are reported in the `Findings`, not as errors.
pub fn inspect(disk: &dyn Disk, directory: &Path, depth: Depth) -> Result<Findings> {
    let listing = list(disk, directory)?;
    let manifest = if listing.exists { manifest::read(disk, directory)? } else { Reading::Absent };
    inspect_as(disk, directory, listing, manifest, depth)
}

/// Inspects the log in `directory`, but uses the argument `manifest` instead of the MANIFEST file.
///
/// # Errors
/// Fails if any store was written by a newer version of Stonelog. Also fails if the store of record
/// `proven_end - 1` cannot be opened.
pub(crate) fn inspect_as(
    disk: &dyn Disk,
    directory: &Path,
    listing: Listing,
    manifest: Reading,
    depth: Depth,
) -> Result<Findings> {
    inspect_again(disk, directory, listing, manifest, depth, &Before::default())
}

/// The results of an earlier inspection of the same files. The next inspection reuses these
/// results, and scans only changed segments.
#[derive(Debug, Default)]
pub(crate) struct Before<'a> {
    /// The earlier results for each segment.
    pub(crate) segments: &'a [SegmentFindings],
    /// The segments whose store files have changed after the earlier inspection.
    pub(crate) changed: BTreeSet<u64>,
}

impl Before<'_> {
    /// Returns the earlier findings for `segment` if they are still valid.
    fn scan(&self, segment: &SegmentFindings, next_base: Option<u64>) -> Option<&SegmentFindings> {
        let number = self.segments.binary_search_by_key(&segment.id, |before| before.id).ok()?;
        let before = self.segments.get(number).filter(|_| !self.changed.contains(&segment.id))?;
        let next = self.segments.get(number + 1).and_then(|next| next.base);
        let is_same = before.scan.is_some()
            && (&before.state, before.base) == (&segment.state, segment.base)
            && (segment.state.seal.is_some() || next == next_base);
        is_same.then_some(before)
    }
}

/// Like [`inspect_as`], but reuses the results of an earlier inspection.
pub(crate) fn inspect_again(
    disk: &dyn Disk,
    directory: &Path,
    listing: Listing,
    manifest: Reading,
    depth: Depth,
    before: &Before<'_>,
) -> Result<Findings> {
    inspect_list(disk, directory, listing, (manifest, List::Manifest), depth, before)
}

/// Inspects a log without a usable MANIFEST. `state` lists the stores that the caller has found.
pub(crate) fn inspect_files(
    disk: &dyn Disk,
    directory: &Path,
    listing: Listing,
    state: State,
    depth: Depth,
) -> Result<Findings> {
    let manifest = Reading::of_state(state, 0);
    inspect_list(disk, directory, listing, (manifest, List::Files), depth, &Before::default())
}

fn inspect_list(
    disk: &dyn Disk,
    directory: &Path,
    listing: Listing,
    (manifest, list): (Reading, List),
    depth: Depth,
    before: &Before<'_>,
) -> Result<Findings> {
    let mut findings = Findings {
        directory: directory.to_path_buf(),
        listing,
        manifest,
        segments: Vec::new(),
        unnamed: Vec::new(),
        assessment: None,
    };
    let Reading::Whole { state, tail, .. } = &findings.manifest else {
        findings.unnamed =
            findings.listing.stores.iter().map(|(id, length)| unlooked(*id, *length)).collect();
        return Ok(findings);
    };
    let watermark = findings.manifest.watermark();
    let inspector =
        Inspector { disk, directory, state, watermark, listing: &findings.listing, depth, before };
    let segments = inspector.segments(list, *tail != Tail::Clean)?;
    let unnamed = inspector.unnamed()?;
    let mut assessment = verdict::assess(state, &segments, &unnamed);
    find_positions(disk, directory, &mut assessment)?;
    findings.segments = segments;
    findings.unnamed = unnamed;
    findings.assessment = Some(assessment);
    Ok(findings)
}

/// Lists a log directory. If the directory does not exist, the list is empty.
pub(crate) fn list(disk: &dyn Disk, directory: &Path) -> Result<Listing> {
    let mut listing = Listing::default();
    let entries = match disk::retry_interrupted(|| disk.list(directory)) {
        Ok(entries) => entries,
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(listing),
        Err(error) => return Err(Error::io("listing", directory, None, error)),
    };
    listing.exists = true;
    for entry in entries {
        let name = entry.name.as_str();
        if entry.is_directory && name == names::HISTORY && is_history(disk, directory) {
            continue;
        }
        if entry.is_directory
            && name == names::CONSUMERS
            && manifest::outside::Outside::of(disk, directory).is_ours()
        {
            continue;
        }
        if entry.is_directory && name == names::SHARING && is_of_clients(disk, directory) {
            continue;
        }
        if entry.is_directory && name == names::STREAMS && has_only_runs(disk, directory) {
            continue;
        }
        if entry.is_directory && name != names::QUARANTINE && name != names::REPAIR {
            listing.strange.push(entry.name);
            continue;
        }
        if let Some(id) = names::id_of_store(name) {
            listing.stores.insert(id, entry.length);
        } else if let Some(id) = names::id_of_index(name) {
            listing.indexes.insert(id, entry.length);
        } else if let Some(id) = names::id_of_snapshot(name) {
            listing.snapshots.insert(id, entry.length);
        } else if name == manifest::NEXT_NAME || names::is_temporary(name) {
            listing.temporary.push(entry.name);
        } else if name == names::QUARANTINE && entry.is_directory {
            let inside = disk::retry_interrupted(|| disk.list(&directory.join(names::QUARANTINE)));
            listing.quarantined = inside.unwrap_or_default().into_iter().map(|inner| inner.name).collect();
        } else if name == names::REPAIR && entry.is_directory {
            let inside = disk::retry_interrupted(|| disk.list(&directory.join(names::REPAIR)));
            let (repairs, files): (Vec<_>, Vec<_>) = inside
                .unwrap_or_default()
                .into_iter()
                .partition(|inner| inner.is_directory || inner.name.parse::<u64>().is_ok());
            listing.repairs = repairs.into_iter().map(|inner| inner.name).collect();
            let strange = files.into_iter().filter(|file| names::id_of_store(&file.name).is_some());
            listing.strange.extend(strange.map(|file| format!("{name}/{}", file.name)));
        } else if name == manifest::FILE_NAME {
            listing.manifest = true;
        } else if name == names::JOURNAL && manifest::link::is_copy(disk, directory, entry.length) {
            listing.journal = true;
        } else if name == names::WATERMARK && watermark::is_ours(disk, directory, entry.length) {
            listing.watermark = true;
        } else if name != names::LOCK {
            listing.strange.push(entry.name);
        }
    }
    listing.is_watermark_orphaned =
        listing.watermark && !listing.manifest && watermark::read(disk, directory)?.is_some();
    Ok(listing)
}

/// Whether the directory `sharing` holds no data. A user who may only read the log cannot look into it.
fn is_of_clients(disk: &dyn Disk, directory: &Path) -> bool {
    let inside = disk::retry_interrupted(|| disk.list(&directory.join(names::SHARING)));
    inside.unwrap_or_default().iter().all(|entry| !entry.is_directory && entry.length == 0)
}

/// Whether the directory `streams` holds only the index, which checks itself.
fn has_only_runs(disk: &dyn Disk, directory: &Path) -> bool {
    let inside = disk::retry_interrupted(|| disk.list(&directory.join(names::STREAMS)));
    inside.unwrap_or_default().iter().all(|entry| names::id_of_run(&entry.name).is_some())
}

/// Whether the directory `history` belongs to backups, and not to the user.
pub(crate) fn is_history(disk: &dyn Disk, directory: &Path) -> bool {
    let Ok(entries) = disk::retry_interrupted(|| disk.list(&directory.join(names::HISTORY))) else {
        return false;
    };
    entries.iter().any(|entry| manifest::catalog::number_in(&entry.name).is_some())
}

/// The size of a sector in bytes. A store begins with two sectors: the head and the base sector.
const SECTOR: usize = 512;
const SECTORS: usize = 2 * SECTOR;

fn unlooked(id: u64, length: u64) -> UnnamedStore {
    UnnamedStore { id, length, head: None, base: None, has_frames: false, in_service: false }
}

struct Inspector<'a> {
    disk: &'a dyn Disk,
    directory: &'a Path,
    state: &'a State,
    watermark: Option<Watermark>,
    listing: &'a Listing,
    depth: Depth,
    before: &'a Before<'a>,
}

impl Inspector<'_> {
    /// Scans the listed segments, and finds their first offsets. `is_torn` says that the MANIFEST's last
    /// edit is unreadable.
    fn segments(&self, mut list: List, is_torn: bool) -> Result<Vec<SegmentFindings>> {
        let mut segments = self.named()?;
        // A scan ends where the next segment begins, so it needs the stored offsets first.
        offsets::assign(list, &mut segments);
        self.scan_all(&mut segments)?;
        self.look_for_bases(&mut segments)?;
        if list == List::Manifest
            && is_end_in_doubt(self.disk, self.directory, (self.state, is_torn), &segments)?
        {
            list = List::ManifestInDoubt;
            self.scan_without_offsets(&mut segments)?;
        }
        offsets::assign(list, &mut segments);
        Ok(segments)
    }

    /// Scans each store again whose listed offset is in doubt. A scan that relies on this offset stops at
    /// the next segment's, so its count of records would always seem to confirm it.
    fn scan_without_offsets(&self, segments: &mut [SegmentFindings]) -> Result<()> {
        for segment in segments.iter_mut().filter(|segment| segment.depends_on_last_edit()) {
            segment.base = None;
            if let Some(scanned) = self.scan_one(segment, None)? {
                segment.scan = Some(scanned.outcome);
            }
        }
        Ok(())
    }

    fn named(&self) -> Result<Vec<SegmentFindings>> {
        let mut segments = Vec::new();
        for (id, state) in &self.state.segments {
            let look = self.depth == Depth::Everything || state.seal.is_none();
            let store = match self.listing.stores.get(id) {
                None => StoreFindings::Missing,
                Some(length) if !look => StoreFindings::Listed { length: *length },
                Some(_) => self.sectors(*id)?,
            };
            segments.push(SegmentFindings {
                id: *id,
                state: state.clone(),
                base: None,
                store,
                proven: self.watermark.and_then(|it| it.records_of(*id, state)),
                scan: None,
                scanned_bytes: 0,
                index_defect: None,
            });
        }
        Ok(segments)
    }

    /// Reads the head and the base sector of a store.
    fn sectors(&self, id: u64) -> Result<StoreFindings> {
        sectors(self.disk, self.directory, id, (&self.state.uuid, id))
    }

    /// Opens a store. Returns `None` if the file is missing or unreadable. Exception: returns an
    /// error if the OS refuses access, for example with "permission denied". In that case, the
    /// store may still contain intact, acknowledged records, so recovery must not skip it.
    fn open(&self, id: u64) -> Result<Option<(Arc<dyn DiskFile>, u64)>> {
        match open(self.disk, self.directory, id) {
            Err(error) if disk::is_refusal(&error) => {
                Err(Error::io("opening", &self.directory.join(names::store(id)), None, error))
            }
            opened => Ok(opened.ok()),
        }
    }

    /// Like `open`, but any error counts if the store has opened before. The findings then show no
    /// damage, so a store without a scan would look empty, and recovery would drop its records.
    fn reopen(&self, segment: &SegmentFindings) -> Result<Option<(Arc<dyn DiskFile>, u64)>> {
        if segment.store.length().is_none() {
            return self.open(segment.id);
        }
        match open(self.disk, self.directory, segment.id) {
            Ok(opened) => Ok(Some(opened)),
            // Another process has removed the store.
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(None),
            Err(error) => {
                Err(Error::io("opening", &self.directory.join(names::store(segment.id)), None, error))
            }
        }
    }

    /// Scans an open store. Fails if the OS refuses a read.
    fn scan_store(
        &self,
        id: u64,
        source: &FileSource<'_>,
        extent: &Extent,
        each: impl FnMut(scan::Frame),
    ) -> Result<Outcome> {
        unless_refused(source, |source| scan::scan(source, extent, each))
            .map_err(|error| refused(self.directory, id, error))
    }

    fn seed(&self, id: u64) -> Seed {
        Seed::of_segment(&self.state.uuid, id)
    }

    fn scan_all(&self, segments: &mut [SegmentFindings]) -> Result<()> {
        let bases: Vec<Option<u64>> = segments.iter().map(|segment| segment.base).collect();
        let trust_the_close = self.trusts_the_close(segments)?;
        let wanted: Vec<(&mut SegmentFindings, Option<u64>)> = segments
            .iter_mut()
            .enumerate()
            .filter(|(_, segment)| self.wants_scan(segment, trust_the_close))
            .map(|(index, segment)| {
                let next_base = match segment.state.seal {
                    Some(seal) => Some(seal.next_offset),
                    None => bases.get(index + 1).copied().flatten(),
                };
                (segment, next_base)
            })
            .filter_map(|(segment, next_base)| {
                let Some(before) = self.before.scan(segment, next_base) else {
                    return Some((segment, next_base));
                };
                segment.scan.clone_from(&before.scan);
                segment.scanned_bytes = before.scanned_bytes;
                segment.index_defect.clone_from(&before.index_defect);
                None
            })
            .collect();
        let scans = parallel::each(self.disk.background(), wanted.len(), |number| {
            wanted.get(number).map_or(Ok(None), |(segment, next_base)| self.scan_one(segment, *next_base))
        });
        for ((segment, _), scan) in wanted.into_iter().zip(scans) {
            let Some(Scanned { outcome, bytes, index_defect }) = scan? else { continue };
            segment.scan = Some(outcome);
            segment.scanned_bytes = bytes;
            segment.index_defect = index_defect;
        }
        Ok(())
    }

    /// Rereads the base sector of each unsealed store that has frames without one. A concurrent
    /// writer may have written the sector just after the inspection read it. Without this retry, the
    /// inspection would wrongly report the sector as damaged.
    fn look_for_bases(&self, segments: &mut [SegmentFindings]) -> Result<()> {
        for segment in segments.iter_mut().filter(|segment| segment.depends_on_last_edit()) {
            let store = self.sectors(segment.id)?;
            if store.base().is_some() {
                segment.store = store;
            }
        }
        Ok(())
    }

    /// Scans the frames of a segment. Stops before `next_base`, the first offset of the next
    /// segment (if known). Returns `None` if the segment's store cannot be opened.
    fn scan_one(&self, segment: &SegmentFindings, next_base: Option<u64>) -> Result<Option<Scanned>> {
        let ordinal_end = match (segment.base, next_base) {
            (Some(base), Some(next)) => u32::try_from(next.saturating_sub(base)).ok(),
            _ => None,
        };
        let Some((file, length)) = self.reopen(segment)? else { return Ok(None) };
        let extent = Extent {
            seed: self.seed(segment.id),
            start: FIRST_FRAME,
            end: segment.state.seal.map_or(length, |seal| seal.length.min(length)),
            base: segment.base,
            ordinal_end,
        };
        let source = FileSource { file: file.as_ref(), length };
        let seal = segment.state.seal.filter(|_| self.depth == Depth::Everything);
        let mut index = seal.map(|seal| {
            let count = segment.base.map_or(0, |base| record_count(base, seal.next_offset, seal.length));
            IndexCheck::begin(self.disk, self.directory, &self.state.uuid, segment.id, count, seal.length)
        });
        let mut outcome = self.scan_store(segment.id, &source, &extent, |frame| {
            if let Some(index) = index.as_mut().filter(|_| frame.header.kind.is_record()) {
                index.record(frame.header.ordinal, frame.position);
            }
        })?;
        let bytes = scanned(&outcome, &extent);
        let index_defect = index.map_or(Ok(None), IndexCheck::defect).map_err(|error| {
            Error::failed_read(&self.directory.join(names::index(segment.id)), None, error)
        })?;
        // An index that has each frame at its position confirms the lone ones.
        if seal.is_some() && index_defect.is_none() {
            outcome.lone.clear();
        }
        if self.ends_as_closed(segment, &outcome) {
            outcome.lone.pop();
        }
        Ok(Some(Scanned { outcome, bytes, index_defect }))
    }

    /// Whether the store ends with a lone frame that the `Close` edit confirms.
    fn ends_as_closed(&self, segment: &SegmentFindings, scan: &Outcome) -> bool {
        let last = scan.runs.last().filter(|run| scan.is_lone(run));
        let (Some(close), Some(base), Some(last)) = (self.state.closed, segment.base, last) else {
            return false;
        };
        last.positions.end == close.length
            && base.checked_add(last.ordinals.end.into()) == Some(close.next_offset)
    }

    fn wants_scan(&self, segment: &SegmentFindings, trust_the_close: bool) -> bool {
        self.depth == Depth::Everything || (segment.state.seal.is_none() && !trust_the_close)
    }

    /// Whether the files agree with the manifest's `Close` edit. For example, returns `false` if a
    /// store is missing, or is shorter than the manifest says.
    fn trusts_the_close(&self, segments: &[SegmentFindings]) -> Result<bool> {
        let Some(close) = self.state.closed else { return Ok(false) };
        // `close.length` must be a valid frame position, because the log will write its next frame
        // there.
        if close.length != 0 && (close.length < FIRST_FRAME || !close.length.is_multiple_of(8)) {
            return Ok(false);
        }
        let mut active = true;
        for segment in segments {
            let length = segment.store.length();
            let as_closed = match segment.state.seal {
                Some(seal) => length.is_some_and(|length| length >= seal.length),
                None => {
                    let wanted = if std::mem::take(&mut active) { close.length } else { 0 };
                    let ours = |head: &Head| head.uuid == self.state.uuid && head.id == segment.id;
                    segment.store.head().is_some_and(ours)
                        // Only a store with frames has a base sector. So if the `Close` edit says
                        // that the store is empty, the store must have no base sector.
                        && (wanted > 0 || segment.store.base().is_none())
                        && length.is_some_and(|length| length >= wanted)
                        && !(wanted > 0 && self.has_later_record(segment, close)?)
                        && !(wanted > 0 && self.is_close_length_wrong(segment, close)?)
                }
            };
            if !as_closed {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Whether the store has a valid record beyond `close.length`. If such a record exists,
    /// somebody replaced the MANIFEST with an old copy.
    fn has_later_record(&self, segment: &SegmentFindings, close: Close) -> Result<bool> {
        let base = segment.base.unwrap_or_else(|| self.state.sealed_end());
        let next = close.next_offset.checked_sub(base).and_then(|ordinal| u32::try_from(ordinal).ok());
        let (Some(next), Some((file, length))) = (next, self.reopen(segment)?) else { return Ok(false) };
        let mut head = [0; HEADER_LENGTH];
        let can_read =
            |buffer: &mut [u8], position| match disk::read_exact_at(file.as_ref(), buffer, position) {
                Err(error) if disk::is_refusal(&error) => Err(refused(self.directory, segment.id, error)),
                read => Ok(read.is_ok()),
            };
        if !can_read(&mut head, close.length)? {
            return Ok(false);
        }
        let header = frame::decode_header(&head);
        let fits = |header: &frame::Header| {
            let end = close.length.saturating_add(header.frame_bytes());
            header.kind.is_record() && header.ordinal == next && end <= length
        };
        let Some(header) = header.filter(fits) else { return Ok(false) };
        let mut payload = vec![0; header.length as usize];
        Ok(can_read(&mut payload, close.length.saturating_add(HEADER_BYTES))?
            && frame::verifies(&head, PayloadChecksum::of(&payload), self.seed(segment.id)))
    }

    /// Whether the intact records show that `close.length` is wrong. An append at a wrong position
    /// would overwrite a record, or leave a gap.
    fn is_close_length_wrong(&self, segment: &SegmentFindings, close: Close) -> Result<bool> {
        // A full inspection scans every store anyway.
        if self.depth == Depth::Everything {
            return Ok(false);
        }
        let base = segment.base.unwrap_or_else(|| self.state.sealed_end());
        let Ok(count) = u32::try_from(close.next_offset.saturating_sub(base)) else { return Ok(true) };
        // Closing a log also saves the length in the index. So the scan below is rarely needed.
        if index_matches(self.disk, self.directory, &self.state.uuid, segment.id, count, close.length) {
            return Ok(false);
        }
        let Some((file, length)) = self.reopen(segment)? else { return Ok(false) };
        let seed = self.seed(segment.id);
        let extent =
            Extent { seed, start: FIRST_FRAME, end: length, base: Some(base), ordinal_end: Some(count) };
        let mut is_wrong = count == 0 && close.length != FIRST_FRAME;
        self.scan_store(segment.id, &FileSource { file: file.as_ref(), length }, &extent, |frame| {
            if frame.header.kind.is_record() {
                let end = frame.header.positions(frame.position).end;
                let is_last = Some(frame.header.ordinal) == count.checked_sub(1);
                is_wrong |= if is_last { end != close.length } else { end > close.length };
            }
        })?;
        Ok(is_wrong)
    }

    fn unnamed(&self) -> Result<Vec<UnnamedStore>> {
        let mut unnamed = Vec::new();
        for (id, length) in &self.listing.stores {
            if self.state.segments.contains_key(id) {
                continue;
            }
            let mut found = unlooked(*id, *length);
            let is_above_all = *id > self.state.last_id;
            if let StoreFindings::Present { head, base, .. } = self.sectors(*id)? {
                found.head = head;
                found.base = base.filter(|_| is_above_all);
            }
            if is_above_all {
                (found.has_frames, found.in_service) = self.frames(*id)?;
            }
            unnamed.push(found);
        }
        Ok(unnamed)
    }

    /// Returns `(has_frames, in_service)` for a store. See `UnnamedStore` for their meaning.
    fn frames(&self, id: u64) -> Result<(bool, bool)> {
        let Some((file, length)) = self.open(id)? else { return Ok((true, true)) };
        let extent =
            Extent { seed: self.seed(id), start: FIRST_FRAME, end: length, base: None, ordinal_end: None };
        let outcome = self.scan_store(id, &FileSource { file: file.as_ref(), length }, &extent, |_| {})?;
        Ok((!outcome.runs.is_empty(), outcome.watermark.is_some_and(|mark| mark.relative > 0)))
    }
}

/// Reads frames to compute `assessment.proven_position`, and the `limit_position` of each store. A
/// store needs a `limit_position` only if its offsets overlap with the next segment.
pub(crate) fn find_positions(
    disk: &dyn Disk,
    directory: &Path,
    assessment: &mut verdict::Assessment,
) -> Result<()> {
    assessment.proven_position = proven_position(disk, directory, assessment)?;
    for place in &mut assessment.placed {
        let ordinal = place.limit.and_then(|limit| limit.checked_sub(place.base));
        let ordinal = ordinal.and_then(|ordinal| u32::try_from(ordinal).ok());
        // `limit_position` is needed only if the record at `limit` is intact.
        let across = |ordinal: &u32| place.runs.iter().any(|run| run.ordinals.contains(ordinal));
        if let Some(ordinal) = ordinal.filter(|ordinal| *ordinal > 0).filter(across) {
            place.limit_position = position_after(disk, directory, place.id, &place.runs, ordinal)?;
        }
    }
    Ok(())
}

/// Returns the location of `proven_end`, as `(segment id, file position)`. Returns `None` if the
/// record just before `proven_end` is damaged or missing.
fn proven_position(
    disk: &dyn Disk,
    directory: &Path,
    assessment: &verdict::Assessment,
) -> Result<Option<(u64, u64)>> {
    let proven = assessment.proven_end;
    for place in assessment.placed.iter().rev() {
        let Some(ordinal) = proven.checked_sub(place.base).and_then(|o| u32::try_from(o).ok()) else {
            continue;
        };
        if ordinal == 0 {
            continue;
        }
        let position = position_after(disk, directory, place.id, &place.runs, ordinal)?;
        return Ok(position.map(|position| (place.id, position)));
    }
    Ok(None)
}

/// Returns the position after record `ordinal - 1` in segment `id`. Returns `None` if this record
/// is not intact.
pub(crate) fn position_after(
    disk: &dyn Disk,
    directory: &Path,
    id: u64,
    runs: &[Run],
    ordinal: u32,
) -> Result<Option<u64>> {
    let holds = |run: &&Run| run.ordinals.start < ordinal && ordinal <= run.ordinals.end;
    let Some(run) = runs.iter().find(holds) else { return Ok(None) };
    if ordinal == run.whole_ordinal {
        return Ok(Some(run.whole_position));
    }
    let path = directory.join(names::store(id));
    let failed = |error| Error::io("opening", &path, None, error);
    let file = match disk::retry_interrupted(|| disk.open(&path, OpenMode::Read)) {
        // Another process removed the store after the scan. The caller will inspect the log again.
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(None),
        file => file.map_err(failed)?,
    };
    let length = disk::retry_interrupted(|| file.length()).map_err(failed)?;
    let source = FileSource { file: file.as_ref(), length };
    unless_refused(&source, |source| scan::locate(source, run.positions.start, run.ordinals.start..ordinal))
        .map_err(|error| refused(directory, id, error))
}

fn refused(directory: &Path, id: u64, error: std::io::Error) -> Error {
    Error::failed_read(&directory.join(names::store(id)), None, error)
}

fn open(disk: &dyn Disk, directory: &Path, id: u64) -> std::io::Result<(Arc<dyn DiskFile>, u64)> {
    let path = directory.join(names::store(id));
    let file = disk::retry_interrupted(|| disk.open(&path, OpenMode::Read))?;
    let length = disk::retry_interrupted(|| file.length())?;
    Ok((file, length))
}

/// Reads the head and the base sector of store `id`, which should belong to this log and segment.
///
/// # Errors
/// Returns an error if a newer version of Stonelog wrote the store.
pub(crate) fn sectors(
    disk: &dyn Disk,
    directory: &Path,
    id: u64,
    (uuid, segment): (&[u8; 16], u64),
) -> Result<StoreFindings> {
    let (file, length) = match open(disk, directory, id) {
        Ok(opened) => opened,
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(StoreFindings::Missing),
        // The OS refused to open the file, for example with "permission denied". The file may be
        // intact, so return an error instead of reporting damage.
        Err(error) if disk::is_refusal(&error) => {
            return Err(Error::io("opening", &directory.join(names::store(id)), None, error));
        }
        Err(error) => return Ok(StoreFindings::Unreadable { why: error.to_string() }),
    };
    let mut bytes = vec![0; SECTORS];
    match disk::read_up_to(file.as_ref(), &mut bytes, 0) {
        Ok(got) => bytes.truncate(got),
        Err(error) if disk::is_refusal(&error) => return Err(refused(directory, id, error)),
        // Reading both sectors together failed. Read them one at a time, because one of them may
        // still be readable. Treat an unreadable sector as damaged.
        Err(_) => {
            for (sector, at) in bytes.chunks_mut(SECTOR).zip((0u64..).step_by(SECTOR)) {
                match disk::read_exact_at(file.as_ref(), sector, at) {
                    Err(error) if disk::is_refusal(&error) => return Err(refused(directory, id, error)),
                    Err(_) => sector.fill(0),
                    Ok(()) => {}
                }
            }
        }
    }
    let head = Head::parse(&bytes);
    if let Some(version) = head.map(|head| head.version).filter(|version| *version != store::FORMAT_VERSION) {
        return Err(Error::UnsupportedVersion {
            path: directory.join(names::store(id)),
            version,
            supported: store::FORMAT_VERSION,
        });
    }
    Ok(StoreFindings::of_sectors(length, &bytes, uuid, segment))
}

/// The result of scanning one segment.
struct Scanned {
    outcome: Outcome,
    bytes: u64,
    index_defect: Option<String>,
}

fn scanned(outcome: &Outcome, extent: &Extent) -> u64 {
    let whole = extent.end.saturating_sub(extent.start);
    match (&outcome.broken, outcome.chain()) {
        (None, Some(chain)) => chain.positions.end.saturating_sub(extent.start).min(whole),
        _ => whole,
    }
}
