//! Decides whether a log is damaged, or only has an unfinished write at its end. All functions are
//! pure.
//!
//! The decision depends on two offsets. The *proven end* is the offset after the last record that
//! is proven durable. The *valid end* is the end of the last complete batch before any gap.
//! [`assess`] finds both offsets, and all damage. [`judge`] compares the offsets, using a decision
//! table.
//!
//! Two rules apply to the proofs. First, if several proofs give different offsets, the proven end
//! is the highest one. Second, a frame can serve as a proof only if its offset is known.

use std::ops::Range;
use std::path::Path;

use super::damage::{describe_gap, describe_gaps, end_of_batches};
use super::findings::{SegmentFindings, StoreFindings, UnnamedStore};
use crate::format::frame::HEADER_BYTES;
use crate::format::names;
use crate::format::scan::{Defect, Outcome};
use crate::manifest::{self, Seal, State, snapshots};
use crate::segment::store::{BASE_POSITION, FIRST_FRAME, Origin};
use crate::support::mutant::{self, Mutant};

pub use super::assessment::{Assessment, DamageFound, DamageKind, Placed, Proof, Verdict};
pub use super::damage::{Gap, gaps};

/// Follows each advice to put files back, without the full stop. Half a copy can look like an earlier crash.
pub const COPY_THEN_RENAME: &str = "Copy it beside its place, and rename it when the copy is complete";

/// The result of looking for a segment's store file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum StoreFile {
    /// The file exists, and belongs to this segment.
    Ours,
    /// There is no file, or the file cannot be opened.
    Missing,
    /// The file has no valid head for this segment, so it is damaged. A crash cannot be the cause:
    /// Stonelog syncs the head before it adds the store to the manifest.
    Strange,
}

/// The result of comparing `valid_end` with `proven_end`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Reach {
    /// `valid_end < proven_end`: acknowledged records are missing.
    Short,
    /// `valid_end == proven_end`: all records below `proven_end` are intact, and no complete batch
    /// follows them.
    Exact,
    /// `valid_end > proven_end`: the last intact records are not known to be durable.
    Beyond,
}

impl Reach {
    fn of(valid_end: u64, proven_end: u64) -> Reach {
        match valid_end.cmp(&proven_end) {
            std::cmp::Ordering::Less => Reach::Short,
            std::cmp::Ordering::Equal => Reach::Exact,
            std::cmp::Ordering::Greater => Reach::Beyond,
        }
    }
}

/// Describes the bytes that follow the valid end of the log.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Rest {
    /// There are no bytes, or only zeros.
    Zeros,
    /// At least one byte is not zero.
    Bytes,
    /// The disk cannot read some of the bytes. A read error counts as damage, because a crash
    /// cannot cause it.
    Unreadable,
}

/// The decision table for the `Verdict`. The same table is in docs/internals/RECOVERY.md, and a test checks
/// every row.
pub const fn judge(store: StoreFile, reach: Reach, rest: Rest) -> Verdict {
    match (store, reach, rest) {
        (StoreFile::Missing | StoreFile::Strange, _, _) => Verdict::Damage,
        (StoreFile::Ours, Reach::Short, _) => Verdict::Damage,
        (StoreFile::Ours, Reach::Exact | Reach::Beyond, Rest::Unreadable) => Verdict::Damage,
        (StoreFile::Ours, Reach::Exact | Reach::Beyond, Rest::Zeros) => Verdict::Clean,
        (StoreFile::Ours, Reach::Exact | Reach::Beyond, Rest::Bytes) => Verdict::Tear,
    }
}

/// Assesses the segments that are in `state`.
pub fn assess(state: &State, segments: &[SegmentFindings], unnamed: &[UnnamedStore]) -> Assessment {
    let mut walk = Walk::new(state);
    let unsealed: Vec<&SegmentFindings> = segments.iter().filter(|s| s.state.seal.is_none()).collect();
    unsealed.iter().for_each(|segment| walk.step(segment));
    let (proven_end, proof) = prove(state, &unsealed, &walk.placed, unnamed);

    let Walk { placed, unplaced, damage: found, .. } = walk;
    let damage_of_unsealed = [found, check_close(state, &unsealed)].concat();
    // The `Close` edit contains the log's end offset, so there is no need to scan the frames.
    let unscanned = unsealed.iter().all(|segment| segment.scan.is_none());
    let trusted_close = state.closed.filter(|_| unscanned && damage_of_unsealed.is_empty());
    let stated_end = trusted_close.map_or(0, |close| close.next_offset);
    // A gap in durable records is no tear. If `truncate_front` has removed them, it is no damage either.
    let is_gap_removed = walk.valid_end < proven_end && proven_end <= state.front;
    let scanned_end = if is_gap_removed { end_of_batches(&placed, proven_end) } else { walk.valid_end };
    let valid_end = scanned_end.max(state.front).max(stated_end);
    // A snapshot can lie inside a batch, where no segment should end. So it counts only as a proof
    // that records are missing.
    let (proven_end, proof) = match snapshots::listed(state).last().map(|newest| newest.offset) {
        Some(offset) if offset > valid_end.max(proven_end) && !mutant::on(Mutant::SnapshotNoProof) => {
            (offset, Proof::Snapshot)
        }
        _ => (proven_end, proof),
    };

    // Recovery keeps the intact records after damage. A lone one may not be ours, but it may also have been
    // acknowledged. So it counts as damaged, and its offset is not reused.
    let is_last_lone = valid_end < proven_end && is_lone_at(proven_end, &placed, &unsealed);
    let proven_end = proven_end.saturating_add(is_last_lone.into());

    let reach = Reach::of(valid_end, proven_end);
    let mut damage = [check_sealed(state, segments), damage_of_unsealed].concat();
    if reach == Reach::Short {
        damage.extend(describe_gaps(&placed, &unsealed, valid_end..proven_end, state));
    }
    damage.extend(unsealed.iter().filter_map(|segment| unreadable_bytes(segment)));
    let lost_journal = check_journal(state);
    let may_hide_the_end = |segment: &&SegmentFindings| {
        ends_unreadable(segment) && placed.iter().all(|later| later.id <= segment.id)
    };
    let is_end_hidden = unsealed.iter().any(may_hide_the_end);
    let loss_is_bounded = walk.loss_is_bounded && lost_journal.is_none() && !is_end_hidden;
    damage.extend(lost_journal);
    let verdicts = unsealed.iter().map(|segment| judge(store_file(state, segment), reach, rest_of(segment)));
    let nothing_is_wrong = damage.is_empty() && reach != Reach::Short;
    let verdict = if nothing_is_wrong { worst(verdicts) } else { Verdict::Damage };
    Assessment {
        proven_end,
        proof,
        valid_end,
        verdict,
        placed,
        unplaced,
        damage,
        close_holds: trusted_close.is_some(),
        // A `Close` edit says where the log ended. So recovery can count the lost records even if
        // their stores are missing.
        loss_is_bounded: state.closed.is_some() || loss_is_bounded,
        proven_position: None,
    }
}

fn is_lone_at(offset: u64, placed: &[Placed], unsealed: &[&SegmentFindings]) -> bool {
    let Some(place) = placed.iter().rfind(|place| place.base <= offset) else { return false };
    let scan =
        unsealed.iter().find(|segment| segment.id == place.id).and_then(|segment| segment.scan.as_ref());
    scan.is_some_and(|scan| scan.lone.iter().any(|ordinal| u64::from(*ordinal) == offset - place.base))
}

/// Checks all unsealed segments in order, and finds the valid end of the log.
struct Walk<'a> {
    state: &'a State,
    placed: Vec<Placed>,
    unplaced: Vec<u64>,
    damage: Vec<DamageFound>,
    valid_end: u64,
    /// `true` until the first gap is found. Records that a repair marked as lost do not count as a
    /// gap.
    gapless: bool,
    loss_is_bounded: bool,
}

impl<'a> Walk<'a> {
    fn new(state: &'a State) -> Walk<'a> {
        Walk {
            state,
            placed: Vec::new(),
            unplaced: Vec::new(),
            damage: Vec::new(),
            valid_end: after_lost(state, state.sealed_end()),
            gapless: true,
            loss_is_bounded: true,
        }
    }

    fn step(&mut self, segment: &SegmentFindings) {
        let is_ours = store_file(self.state, segment) == StoreFile::Ours;
        self.check_sectors(segment, is_ours);
        let holds_frames = segment.has_frames();
        if !is_ours && !holds_frames {
            // The store is missing or unusable, so its record count is unknown.
            (self.gapless, self.loss_is_bounded) = (false, false);
        }
        let Some(scan) = &segment.scan else {
            // The records that this store lacks are not those of the previous one.
            if let (Some(previous), Some(proven)) = (self.placed.last_mut(), &segment.proven) {
                previous.limit = Some(proven.start);
            }
            return;
        };
        match segment.base {
            Some(base) => self.place(segment.id, base, scan),
            None if scan.tail.is_some() || holds_frames => self.leave_unplaced(segment.id, scan),
            None => {}
        }
    }

    /// Reports damage if the store file is missing, or has no valid head for this segment. Also
    /// reports a base sector that contradicts the manifest.
    fn check_sectors(&mut self, segment: &SegmentFindings, is_ours: bool) {
        let damage =
            |kind, position, what| DamageFound { kind, id: segment.id, position, offsets: None, what };
        if !is_ours {
            let (kind, what) = (kind_of_file(&segment.store), describe_file(&segment.store));
            self.damage.push(damage(kind, None, what.to_string()));
        }
        let of_manifest = segment.state.base.map(|base| (manifest::FILE_NAME, base));
        let of_watermark = segment.proven.as_ref().map(|proven| (names::WATERMARK, proven.start));
        if let (Some((file, known)), Some(written)) = (of_manifest.or(of_watermark), segment.store.base())
            && known != written
        {
            let what =
                format!("the store says that its first offset is {written}, but the {file} says {known}");
            self.damage.push(damage(DamageKind::Base, Some(BASE_POSITION), what));
        }
    }

    /// Notes a store whose records have no known offsets. A crash can cause that, but only until the
    /// store's first sync.
    fn leave_unplaced(&mut self, id: u64, scan: &Outcome) {
        self.unplaced.push(id);
        if scan.watermark.is_some_and(|mark| mark.relative > 0) {
            let (kind, position, what) = (DamageKind::Base, Some(BASE_POSITION), UNPLACED.to_string());
            self.damage.push(DamageFound { kind, id, position, offsets: None, what });
            self.loss_is_bounded = false;
        }
    }

    /// Adds a segment that starts at offset `base`. Advances `valid_end` past each intact batch,
    /// and stops at the first gap.
    fn place(&mut self, id: u64, base: u64, scan: &Outcome) {
        if base > self.valid_end && base <= self.state.front {
            // The gap before this segment is not damage: `truncate_front` removed those records.
            (self.valid_end, self.gapless) = (base, true);
        }
        // A gap before this segment has a known size, because it ends at `base`.
        self.loss_is_bounded |= base > self.valid_end;
        if let Some(previous) = self.placed.last_mut() {
            previous.limit = Some(base);
        }
        if base < self.valid_end {
            let what = format!(
                "the segment begins at offset {base}, but the previous segment ends at offset {}",
                self.valid_end
            );
            let (kind, position, offsets) = (DamageKind::Base, None, None);
            self.damage.push(DamageFound { kind, id, position, offsets, what });
        }
        self.gapless &= base == self.valid_end;
        if self.gapless
            && let Some(chain) = scan.chain()
        {
            let end = base.saturating_add(u64::from(chain.whole_ordinal));
            self.valid_end = after_lost(self.state, end);
        }
        let (runs, tail) = (scan.runs.clone(), scan.tail.clone());
        self.placed.push(Placed { id, base, limit: None, limit_position: None, runs, tail });
    }
}

/// If `offset` is in a range that a repair marked as lost, returns the end of that range. Otherwise
/// returns `offset`. Recovery skips lost ranges, so that it does not report them as damage again.
fn after_lost(state: &State, offset: u64) -> u64 {
    state.lost.end_of(offset).filter(|_| !mutant::on(Mutant::RepairLostMissed)).unwrap_or(offset)
}

/// Returns the proven end and its proof. All records below the proven end were durable.
fn prove(
    state: &State,
    unsealed: &[&SegmentFindings],
    placed: &[Placed],
    unnamed: &[UnnamedStore],
) -> (u64, Proof) {
    let mut best = match state.sealed().last() {
        Some((id, _, _)) => (state.sealed_end(), Proof::Seal { id }),
        None => (state.sealed_end(), Proof::Start),
    };
    let mut raise = |end: u64, proof: Proof| {
        if end > best.0 {
            best = (end, proof);
        }
    };
    // A range in `state.damaged` or `state.lost` proves that its records existed. For the log's
    // last records, that range may be the only proof.
    for range in [&state.damaged, &state.lost].into_iter().filter_map(|ranges| ranges.iter().last()) {
        raise(range.end, Proof::Declared);
    }
    for segment in unsealed {
        if let Some(born) = segment.state.born {
            raise(born.durable_end, Proof::Born { id: segment.id });
        }
        let place = placed.binary_search_by_key(&segment.id, |place| place.id).ok();
        if let Some(place) = place.and_then(|at| placed.get(at))
            && let Some(mark) = segment.scan.as_ref().and_then(|scan| scan.watermark)
            && let Some(end) = place.base.checked_add_signed(mark.relative)
            && !mutant::on(Mutant::WatermarksIgnored)
        {
            raise(end, Proof::Watermark { id: segment.id, position: mark.position });
        }
    }
    if let Some(close) = state.closed {
        raise(close.next_offset, Proof::Close);
    }
    for proven in unsealed.iter().filter_map(|segment| segment.proven.as_ref()) {
        raise(proven.end, Proof::WatermarkFile);
    }
    for store in unnamed.iter().filter(|store| store.id > state.last_id) {
        if let (Some(head), Some(base)) = (store.head, store.base)
            && head.origin == Origin::Copy
            && head.uuid == state.uuid
            && !mutant::on(Mutant::CopyProofForgotten)
        {
            raise(base, Proof::LeftoverCopy { id: store.id });
        }
    }
    best
}

/// Checks that `length` and `next_offset` in the Close edit are plausible. For example, the active
/// segment's records must fit into `length` bytes.
fn check_close(state: &State, unsealed: &[&SegmentFindings]) -> Vec<DamageFound> {
    let Some(close) = state.closed.filter(|close| close.length > 0) else { return Vec::new() };
    let Some(active) = unsealed.first() else { return Vec::new() };
    let base = active.base.unwrap_or(state.sealed_end());
    let what = if holds_too_many(Some(base), close.next_offset, close.length) {
        "the last entry of the MANIFEST lists more records than the store can contain"
    } else if close.length < FIRST_FRAME || close.next_offset < base {
        "according to the last entry of the MANIFEST, the store ends before its first record"
    } else {
        return Vec::new();
    };
    let (kind, id, what) = (DamageKind::StoreShort, active.id, what.to_string());
    vec![DamageFound { kind, id, position: None, offsets: None, what }]
}

/// A link is visible only if its journal could not be read: see [`redo`](super::redo).
fn check_journal(state: &State) -> Option<DamageFound> {
    let link = state.journal.as_ref().filter(|_| state.closed.is_none())?;
    let what = format!(
        "the log was not closed, and its journal {} is missing, damaged or another one. So any number of its \
         newest records can be missing. If the log or the journal was moved, put it back. {COPY_THEN_RENAME}",
        names::shell(Path::new(&link.path))
    );
    Some(DamageFound { kind: DamageKind::Journal, id: state.last_id, position: None, offsets: None, what })
}

/// Reports the first unreadable byte range of an unsealed store.
fn unreadable_bytes(segment: &SegmentFindings) -> Option<DamageFound> {
    if rest_of(segment) != Rest::Unreadable {
        return None;
    }
    let range = segment.scan.as_ref().and_then(|scan| scan.unreadable.first());
    Some(DamageFound {
        kind: DamageKind::Unreadable,
        id: segment.id,
        position: range.map(|range| range.start),
        offsets: None,
        what: UNREADABLE.to_string(),
    })
}

/// Whether bytes that the disk cannot read come after the last intact frame, and no zeros before them. They
/// can have any number of acknowledged records.
fn ends_unreadable(segment: &SegmentFindings) -> bool {
    let Some(scan) = &segment.scan else { return false };
    let end = scan.runs.last().map_or(FIRST_FRAME, |run| run.positions.end);
    // The bytes between can be the first part of a record.
    scan.unreadable.iter().any(|range| range.end > end && (range.start <= end || scan.tail.is_some()))
}

const UNPLACED: &str = "the store has acknowledged records, but their offsets are unknown. Its bytes 512..1024 \
                        are damaged, and the other files do not prove where it begins";
const UNREADABLE: &str = "the disk cannot read these bytes";

fn worst(verdicts: impl Iterator<Item = Verdict>) -> Verdict {
    verdicts.fold(Verdict::Clean, |worst, verdict| match (worst, verdict) {
        (Verdict::Damage, _) | (_, Verdict::Damage) => Verdict::Damage,
        (Verdict::Tear, _) | (_, Verdict::Tear) => Verdict::Tear,
        (Verdict::Clean, Verdict::Clean) => Verdict::Clean,
    })
}

fn store_file(state: &State, segment: &SegmentFindings) -> StoreFile {
    match &segment.store {
        StoreFindings::Missing | StoreFindings::Unreadable { .. } => StoreFile::Missing,
        StoreFindings::Listed { .. } => StoreFile::Ours,
        // A file shorter than `FIRST_FRAME` bytes is damaged. Stonelog adds a store to the MANIFEST
        // only after the file has reached that length.
        StoreFindings::Present { length, .. } if *length < FIRST_FRAME => StoreFile::Strange,
        StoreFindings::Present { head: Some(head), .. }
            if head.uuid == state.uuid && head.id == segment.id =>
        {
            StoreFile::Ours
        }
        StoreFindings::Present { .. } => StoreFile::Strange,
    }
}

fn describe_file(store: &StoreFindings) -> &'static str {
    match store {
        StoreFindings::Missing => "the MANIFEST lists this store, but the file is missing",
        StoreFindings::Unreadable { .. } => "the store cannot be opened",
        StoreFindings::Present { length, .. } if *length < FIRST_FRAME => "the store is too short",
        StoreFindings::Present { head: Some(_), .. } => "the store belongs to another segment or another log",
        StoreFindings::Present { head: None, .. } => "the first 512 bytes of the store are damaged",
        StoreFindings::Listed { .. } => "the store is there",
    }
}

fn kind_of_file(store: &StoreFindings) -> DamageKind {
    match store {
        StoreFindings::Missing => DamageKind::StoreMissing,
        StoreFindings::Unreadable { .. } => DamageKind::StoreUnreadable,
        StoreFindings::Present { .. } | StoreFindings::Listed { .. } => DamageKind::Head,
    }
}

fn rest_of(segment: &SegmentFindings) -> Rest {
    match &segment.scan {
        Some(scan) if !scan.unreadable.is_empty() => Rest::Unreadable,
        Some(scan) if scan.broken.is_some_and(|broken| broken.defect == Defect::Unreadable) => {
            Rest::Unreadable
        }
        Some(scan) if scan.tail.is_some() => Rest::Bytes,
        _ => Rest::Zeros,
    }
}

/// Checks the sealed segments.
///
/// Reports a store that is missing, or is shorter than the MANIFEST says. Individual records are
/// checked only with `Depth::Everything`. `Log::open` does not use that depth, so it does not scan
/// sealed segments.
fn check_sealed(state: &State, segments: &[SegmentFindings]) -> Vec<DamageFound> {
    let mut damage = Vec::new();
    for segment in segments {
        let Some(seal) = segment.state.seal else { continue };
        let base = segment.base.unwrap_or(state.front).max(state.front);
        let records = (base < seal.next_offset).then_some(base..seal.next_offset);
        if records.as_ref().is_some_and(|records| state.lost.covers(records)) {
            continue;
        }
        damage.extend(check_sealed_file(state, segment, &seal, records));
        let (Some(scan), Some(base)) = (&segment.scan, segment.base) else { continue };
        for gap in gaps(base, &scan.confirmed_runs(), base..seal.next_offset) {
            if gap.offsets.end <= state.front || state.lost.covers(&gap.offsets) {
                continue;
            }
            let (kind, what) = describe_gap(scan.broken, &gap);
            // Truncated records are not missing.
            let offsets = Some(gap.offsets.start.max(state.front)..gap.offsets.end);
            damage.push(DamageFound { kind, id: segment.id, position: Some(gap.position), offsets, what });
        }
        if let Some(range) = scan.unreadable.first() {
            let (kind, what) = (DamageKind::Unreadable, UNREADABLE.to_string());
            damage.push(DamageFound {
                kind,
                id: segment.id,
                position: Some(range.start),
                offsets: None,
                what,
            });
        }
    }
    damage
}

/// Checks the store file of a sealed segment: its existence, its length, and its head. `records`
/// gives the offsets that the file should contain.
fn check_sealed_file(
    state: &State,
    segment: &SegmentFindings,
    seal: &Seal,
    records: Option<Range<u64>>,
) -> Option<DamageFound> {
    let described = || describe_file(&segment.store).to_string();
    let (kind, position, offsets, what) = match segment.store.length() {
        None => (kind_of_file(&segment.store), None, records, described()),
        Some(length) if length < seal.length => {
            let what = format!("the store has only {length} of its {} bytes", seal.length);
            // If the store was not scanned, report all its records as affected. Otherwise, a
            // separate check reports exactly which records are missing.
            let records = records.filter(|_| segment.scan.is_none());
            (DamageKind::StoreShort, Some(length), records, what)
        }
        Some(_) if claims_too_much(state, segment.base, seal, records.as_ref()) => {
            let what = "the MANIFEST lists more records than the store can contain".to_string();
            (DamageKind::StoreShort, None, records, what)
        }
        Some(_) if store_file(state, segment) == StoreFile::Strange => {
            (DamageKind::Head, Some(0), None, described())
        }
        Some(_) => return None,
    };
    Some(DamageFound { kind, id: segment.id, position, offsets, what })
}

/// Whether the `Seal` edit claims more records than can fit into `seal.length` bytes. Damaged,
/// lost, and truncated records are not counted, because the store does not have to contain them.
fn claims_too_much(state: &State, base: Option<u64>, seal: &Seal, records: Option<&Range<u64>>) -> bool {
    holds_too_many(base, seal.next_offset, seal.length)
        && records.is_some_and(|records| {
            let kept = (records.end - records.start).saturating_sub(state.lost.count_in(records));
            !state.damaged.covers(records) && kept > most_records(seal.length)
        })
}

/// Whether a store of `length` bytes is too small for the records `base..end`.
fn holds_too_many(base: Option<u64>, end: u64, length: u64) -> bool {
    base.is_some_and(|base| end.saturating_sub(base) > most_records(length))
}

fn most_records(length: u64) -> u64 {
    length.saturating_sub(FIRST_FRAME) / HEADER_BYTES
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Checks every row of the table in docs/internals/RECOVERY.md (guarantee G5).
    #[test]
    fn the_decision_table_row_by_row() {
        use Reach::{Beyond, Exact, Short};
        use Rest::{Bytes, Unreadable, Zeros};
        use StoreFile::{Missing, Ours, Strange};
        use Verdict::{Clean, Damage, Tear};
        let table = [
            (Ours, Exact, Zeros, Clean),
            (Ours, Exact, Bytes, Tear),
            (Ours, Exact, Unreadable, Damage),
            (Ours, Beyond, Zeros, Clean),
            (Ours, Beyond, Bytes, Tear),
            (Ours, Beyond, Unreadable, Damage),
            (Ours, Short, Zeros, Damage),
            (Ours, Short, Bytes, Damage),
            (Ours, Short, Unreadable, Damage),
            (Missing, Exact, Zeros, Damage),
            (Missing, Exact, Bytes, Damage),
            (Missing, Exact, Unreadable, Damage),
            (Missing, Beyond, Zeros, Damage),
            (Missing, Beyond, Bytes, Damage),
            (Missing, Beyond, Unreadable, Damage),
            (Missing, Short, Zeros, Damage),
            (Missing, Short, Bytes, Damage),
            (Missing, Short, Unreadable, Damage),
            (Strange, Exact, Zeros, Damage),
            (Strange, Exact, Bytes, Damage),
            (Strange, Exact, Unreadable, Damage),
            (Strange, Beyond, Zeros, Damage),
            (Strange, Beyond, Bytes, Damage),
            (Strange, Beyond, Unreadable, Damage),
            (Strange, Short, Zeros, Damage),
            (Strange, Short, Bytes, Damage),
            (Strange, Short, Unreadable, Damage),
        ];
        for (store, reach, rest, verdict) in table {
            assert_eq!(judge(store, reach, rest), verdict, "{store:?} {reach:?} {rest:?}");
        }
        let rows: std::collections::BTreeSet<String> =
            table.iter().map(|(a, b, c, _)| format!("{a:?}{b:?}{c:?}")).collect();
        assert_eq!(rows.len(), 27, "a row is missing");
    }
}
