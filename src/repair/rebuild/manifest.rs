//! Computes the state of a log from its stores, when the log has no usable MANIFEST. All functions
//! are pure.
//!
//! Each segment ends where the next segment begins. If a store has records beyond the end of its
//! segment, the rebuild ignores them. A record counts as lost only if a later segment or a frame
//! proves that the record existed.
//!
//! The rebuild also uses the intact edits of a damaged MANIFEST. It infers most of the missing
//! edits from the stores. The exceptions are `put_meta` values and some truncations.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use crate::manifest::{Born, Edit, Epoch, History, OffsetRanges, Remains, Seal, SegmentState, State};
use crate::recovery::{SegmentFindings, StoreFindings};
use crate::segment::store::Origin;
use crate::support::mutant::{self, Mutant};

/// The message for a rebuild that knows no named value.
pub(crate) const VALUES_LOST: &str = "all named values (put_meta) and all consumers are lost";

/// The information that can still be read from a damaged MANIFEST.
#[derive(Debug, Clone, Default)]
pub(crate) struct Hints {
    pub(crate) uuid: Option<[u8; 16]>,
    created_millis: Option<u64>,
    first_offset: Option<u64>,
    last_id: u64,
    front: Option<u64>,
    bases: BTreeMap<u64, Option<u64>>,
    born: BTreeMap<u64, Born>,
    seals: BTreeMap<u64, Seal>,
    pub(crate) dropped: BTreeSet<u64>,
    lost: OffsetRanges,
    meta: BTreeMap<String, Vec<u8>>,
    epochs: Vec<Epoch>,
    copied: Option<u64>,
    /// The segments whose first offset a lost truncation may have changed.
    doubted: BTreeSet<u64>,
    /// A segment that had durable records, and its first offset.
    proven_base: Option<(u64, u64)>,
}

impl Hints {
    /// Like [`Hints::of`], with what the file `WATERMARK` adds.
    pub(crate) fn of_remains(remains: Remains) -> Hints {
        let mut hints = Hints::of(remains.edits);
        if remains.lacks_last_batch {
            // That batch may have been a truncation.
            let may_have_moved = |id: &&u64| !hints.seals.contains_key(id) && !hints.born.contains_key(id);
            hints.doubted.extend(hints.bases.keys().filter(may_have_moved));
        }
        hints.proven_base = remains.records.map(|records| (records.store, records.base));
        hints
    }

    /// Builds the hints by applying `edits` in order. Some edits may be missing.
    pub(crate) fn of(edits: impl IntoIterator<Item = Edit>) -> Hints {
        let mut hints = Hints::default();
        for edit in edits {
            match edit {
                Edit::Init { uuid, created_millis, first_offset, last_id } => {
                    hints.uuid = Some(uuid);
                    hints.created_millis = Some(created_millis);
                    hints.first_offset = Some(first_offset);
                    hints.last_id = hints.last_id.max(last_id);
                }
                Edit::Create { id, base, born } => {
                    hints.bases.insert(id, base);
                    hints.born.extend(born.map(|born| (id, born)));
                    hints.last_id = hints.last_id.max(id);
                }
                Edit::Seal { id, seal } => {
                    hints.seals.insert(id, seal);
                }
                Edit::Drop { id, .. } => {
                    hints.dropped.insert(id);
                    hints.bases.remove(&id);
                    hints.seals.remove(&id);
                    hints.born.remove(&id);
                }
                // `reset_to` can lower the log's first offset. So use the offset from the last
                // edit, not the maximum.
                Edit::TruncateFront { offset } => hints.front = Some(offset),
                Edit::Epoch(epoch) => {
                    // An epoch gives the unused segments new first offsets (`State::begin_epoch`).
                    let is_unused = |id: &u64| !hints.seals.contains_key(id) && !hints.born.contains_key(id);
                    hints.bases.iter_mut().filter(|(id, _)| is_unused(id)).for_each(|(_, base)| *base = None);
                    hints.epochs.push(epoch);
                    hints.copied = None;
                }
                Edit::Copied { end } => hints.copied = Some(end),
                Edit::Lost { offsets } => hints.lost.insert(offsets),
                Edit::Meta { key, value: Some(value) } => {
                    hints.meta.insert(key, value);
                }
                Edit::Meta { key, value: None } => {
                    hints.meta.remove(&key);
                }
                // The rebuild does not need `Close` and `Damaged` edits. The stores show where a
                // closed log ends, and the survey finds the damage again.
                Edit::Close(_) | Edit::Damaged { .. } => {}
            }
        }
        hints
    }

    /// Returns the first offset of segment `id`. `written` is the offset in the store's base sector.
    /// That sector takes priority, because a missing edit may have changed the offset in the edits.
    ///
    /// If both lack the offset of segment N, this function uses the end of segment N-1. This
    /// fallback needs two intact edits: the Create edit of N, and the Seal edit of N-1. Without
    /// these edits, there is no proof that segment N begins where the previous store ends. The
    /// previous segment may have been truncated, or a whole store before segment N may be lost. The
    /// fallback would then give wrong offsets to all records in segment N.
    pub(crate) fn base(&self, id: u64, written: Option<u64>) -> Option<u64> {
        let before = || Some(self.seals.get(&id.checked_sub(1)?)?.next_offset);
        written.or_else(|| self.listed_base(id)?.or_else(before))
    }

    /// What the file `WATERMARK`, or else the Create edit, says of segment `id`. `None` if that edit is
    /// lost, or may be outdated.
    fn listed_base(&self, id: u64) -> Option<Option<u64>> {
        match self.proven_base {
            Some((store, base)) if store == id => Some(Some(base)),
            _ => self.bases.get(&id).copied().filter(|_| !self.doubted.contains(&id)),
        }
    }

    /// `epochs` has the epoch in the base sector of each store, by id. If it changes from one store to a
    /// later one, and no edit has the new epoch, a truncation between them is lost. The edits then give no
    /// offset for the segments in between.
    pub(crate) fn doubt_lost_truncations(
        &mut self,
        uuid: &[u8; 16],
        epochs: impl Iterator<Item = (u64, u64)>,
    ) {
        let first_epoch = History::begin(uuid, 0).first().id;
        let mut previous = (0, first_epoch);
        for (id, epoch) in epochs {
            let (previous_id, previous_epoch) = std::mem::replace(&mut previous, (id, epoch));
            let is_known = epoch == first_epoch || self.epochs.iter().any(|known| known.id == epoch);
            if epoch != previous_epoch && !is_known {
                let between = self.bases.range(previous_id..id).map(|(id, _)| *id);
                // A copied store gets its offset together with its records.
                self.doubted.extend(between.filter(|id| !self.born.contains_key(id)));
            }
        }
    }

    /// Whether an intact edit says at which offset the log was created.
    pub(crate) fn knows_origin(&self) -> bool {
        self.first_offset.is_some()
    }

    /// Returns the log's first offset, if an intact edit contains it.
    pub(crate) fn stated_start(&self) -> Option<u64> {
        self.front.or(self.first_offset)
    }

    /// Returns the first segment that an intact edit creates or seals, and that none removes.
    fn first_id(&self) -> Option<u64> {
        self.bases.keys().chain(self.seals.keys()).min().copied()
    }

    /// Whether the log's uuid is missing from the damaged MANIFEST. Without the uuid, the hints are
    /// unusable.
    fn is_empty(&self) -> bool {
        self.uuid.is_none()
    }
}

/// Returns a temporary `State`, which is needed to scan the stores. It lists all segments as
/// unsealed.
pub(crate) fn first_guess(uuid: [u8; 16], hints: &Hints, stores: &BTreeMap<u64, StoreFindings>) -> State {
    let mut segments = BTreeMap::new();
    let known = stores.keys().chain(hints.bases.keys()).filter(|id| !hints.dropped.contains(id));
    for id in known {
        let base = stores.get(id).and_then(StoreFindings::base).or(hints.listed_base(*id).flatten());
        let born = hints.born.get(id).copied();
        segments.insert(*id, SegmentState { base, born, seal: None });
    }
    let created = stores.values().filter_map(StoreFindings::head).map(|head| head.created_millis).min();
    let created = hints.created_millis.or(created).unwrap_or(0);
    let last = stores.keys().next_back().copied().unwrap_or(0).max(hints.last_id);
    let mut state = State::begin(uuid, created, hints.first_offset.unwrap_or(0));
    state.last_id = last;
    state.segments = segments;
    state
}

/// A store, and the offsets of its records.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Place {
    pub(crate) id: u64,
    pub(crate) base: u64,
    /// The offset after the last complete batch in the store.
    end: u64,
    /// The end offset of the segment. The value comes from the Seal edit, or from the start of the
    /// next segment. `None` if both are missing.
    limit: Option<u64>,
    /// The frames of the segment prove that all records below this offset were durable.
    proven: u64,
    /// The offset at which the segment must be sealed. The caller converts this offset to a file
    /// position.
    pub(crate) seal: Option<u64>,
}

/// Describes which offsets each store contains.
#[derive(Debug, Clone, Default)]
pub(crate) struct Settled {
    pub(crate) places: Vec<Place>,
    /// Segments that are no longer part of the log, because their records were replaced or
    /// truncated.
    pub(crate) superseded: Vec<u64>,
    /// Segments that contain records, but whose first offset is unknown.
    pub(crate) unplaced: Vec<u64>,
    /// The stores whose last records overlap a later segment. Each pair contains the store's id and
    /// the offset where the overlap begins.
    pub(crate) cut_back: Vec<(u64, u64)>,
    /// All records below this offset were durable.
    pub(crate) proven_end: u64,
    /// The epoch in the base sector of the last non-empty store.
    epoch: Option<u64>,
}

impl Settled {
    /// Finds segment `id` by binary search. `places` is sorted by id.
    fn place(&self, id: u64) -> Option<&Place> {
        self.places.get(self.places.binary_search_by_key(&id, |place| place.id).ok()?)
    }

    /// The first offset of the segment that follows segment `id`.
    pub(crate) fn next_base(&self, id: u64) -> Option<u64> {
        Some(self.places.get(self.places.partition_point(|place| place.id <= id))?.base)
    }

    /// Ignores any partial copy left by an interrupted recovery. A partial copy is not in the
    /// MANIFEST, and ends earlier than the original store. But even a partial copy proves that all
    /// records before its first offset were durable.
    fn leave_out_unfinished_copies(&mut self, hints: &Hints, segments: &[SegmentFindings]) {
        let segment = |id: u64| segments.get(segments.binary_search_by_key(&id, |segment| segment.id).ok()?);
        let reaches = |place: &Place, from: u64| {
            let runs =
                segment(place.id).and_then(|s| s.scan.as_ref()).map_or(&[][..], |scan| scan.runs.as_slice());
            let offset = |ordinal: u32| place.base.saturating_add(u64::from(ordinal));
            let run =
                runs.iter().find(|r| offset(r.ordinals.start) <= from && from < offset(r.whole_ordinal));
            run.map_or(0, |run| offset(run.whole_ordinal))
        };
        let is_copy = |place: &Place| {
            let head = segment(place.id).and_then(|segment| segment.store.head());
            // If any record in a copied store is proven durable, do not discard that store. The
            // durable record shows that the copy was completed and added to the log.
            head.is_some_and(|head| head.origin == Origin::Copy)
                && !hints.bases.contains_key(&place.id)
                && place.proven <= place.base
        };
        let unfinished: Vec<u64> = self
            .places
            .iter()
            .filter(|copy| is_copy(copy))
            .filter(|copy| {
                let before = self.places.iter().filter(|place| place.id < copy.id);
                before.map(|place| reaches(place, copy.base)).any(|end| end > copy.end)
            })
            .map(|copy| copy.id)
            .collect();
        for id in unfinished {
            let Some(at) = self.places.iter().position(|place| place.id == id) else { continue };
            let copy = self.places.remove(at);
            self.superseded.push(id);
            if let Some(place) = self.places.iter_mut().rfind(|place| place.id < id) {
                place.proven = place.proven.max(copy.base);
            }
        }
    }

    /// Whether a store in `unplaced` comes before all stores in `places`.
    fn unplaced_before(&self) -> bool {
        let first = self.places.first().map(|place| place.id);
        self.unplaced.first().is_some_and(|id| first.is_none_or(|first| *id < first))
    }

    /// Whether a store in `unplaced` comes after all stores in `places`. If so, the end of the log
    /// is unknown.
    pub(crate) fn unplaced_behind(&self) -> bool {
        let last = self.places.last().map(|place| place.id);
        self.unplaced.last().is_some_and(|id| last.is_none_or(|last| *id > last))
    }
}

/// Computes the offset range of each store.
pub(crate) fn settle(hints: &Hints, segments: &[SegmentFindings]) -> Settled {
    let mut settled = Settled::default();
    for (number, segment) in segments.iter().enumerate() {
        let runs = segment.scan.as_ref().map_or(&[][..], |scan| scan.runs.as_slice());
        let hinted = hints.seals.get(&segment.id);
        let Some(base) = hints.base(segment.id, segment.base).or_else(|| guess(segments, number)) else {
            if !runs.is_empty() {
                settled.unplaced.push(segment.id);
            }
            continue;
        };
        settled.epoch = segment.store.epoch().filter(|_| !runs.is_empty()).or(settled.epoch);
        let whole = runs.last().map_or(0, |run| run.whole_ordinal);
        let mark = segment.scan.as_ref().and_then(|scan| scan.watermark);
        let attested = mark.and_then(|mark| base.checked_add_signed(mark.relative)).unwrap_or(0);
        let is_copy = segment.store.head().is_some_and(|head| head.origin == Origin::Copy);
        let copied = if is_copy { base } else { 0 };
        let born = segment.state.born.map_or(0, |born| born.durable_end);
        settled.places.push(Place {
            id: segment.id,
            base,
            end: base.saturating_add(u64::from(whole)),
            // Ignore a backup's `Seal` edit if the store has more records than the edit says. The
            // segment was sealed only in the backup, and kept growing in the original log.
            limit: hinted.map(|seal| seal.next_offset).filter(|end| {
                let is_current =
                    hints.epochs.last().is_none_or(|epoch| segment.store.epoch() == Some(epoch.id));
                !(is_current && hints.copied == Some(*end) && base.saturating_add(u64::from(whole)) > *end)
            }),
            proven: attested.max(copied).max(born).max(hinted.map_or(0, |seal| seal.next_offset)),
            seal: None,
        });
    }
    settled.leave_out_unfinished_copies(hints, segments);
    // Each segment ends where the next segment begins. Ignore any records that a store has beyond
    // that offset.
    let mut next: Option<u64> = None;
    for place in settled.places.iter_mut().rev() {
        place.limit = match (place.limit, next) {
            (Some(limit), Some(next)) => Some(limit.min(next)),
            (limit, next) => limit.or(next),
        };
        next = Some(next.map_or(place.base, |next| next.min(place.base)));
    }
    let (kept, superseded): (Vec<Place>, Vec<Place>) =
        settled.places.into_iter().partition(|place| place.limit.is_none_or(|limit| place.base < limit));
    settled.places = kept;
    settled.superseded.extend(superseded.into_iter().map(|place| place.id));
    // Compute `proven`: all records below this offset were durable. Cap each segment's `proven`
    // value at the segment's end (`limit`). Leftover records beyond `limit` show that the log was
    // truncated at `limit`. That truncation synced all records below `limit`, so `proven` is at
    // least `limit`.
    let mut proven = 0;
    for place in &settled.places {
        let limit = place.limit.unwrap_or(u64::MAX);
        proven = proven.max(place.proven.min(limit));
        if place.end > limit {
            proven = proven.max(limit);
            settled.cut_back.push((place.id, limit));
        }
    }
    settled.proven_end = proven;
    let mut all_sealed = true;
    for place in &mut settled.places {
        place.seal = place.limit.filter(|limit| all_sealed && *limit <= proven);
        all_sealed = place.seal.is_some();
    }
    settled
}

/// A deliberate bug for a mutation test: guesses that a segment begins where the previous store
/// ends.
fn guess(segments: &[SegmentFindings], place: usize) -> Option<u64> {
    let before = segments.get(place.checked_sub(1)?).filter(|_| mutant::on(Mutant::RepairBaseGuessed))?;
    let whole = before.scan.as_ref()?.runs.last()?.whole_ordinal;
    before.base.map(|base| base.saturating_add(u64::from(whole)))
}

/// If the first store begins after the log's stated start, and nothing shows that there was an earlier
/// store, returns its first offset. The edit of a truncation has then probably been lost.
fn assumed_start(hints: &Hints, settled: &Settled) -> Option<u64> {
    // `places` omits every store whose first offset is unknown, for example a missing store.
    let lacks_first_store = hints.first_id().is_some_and(|id| settled.place(id).is_none());
    if lacks_first_store || settled.unplaced_before() {
        return None;
    }
    let first = settled.places.first()?.base;
    (first > hints.stated_start().unwrap_or(0)).then_some(first)
}

/// Returns the offsets below `front` for which nothing proves that the program has removed them, or
/// that the log never had them. `old_front` comes from a MANIFEST that is whole, but is not used.
pub(crate) fn unproven_removal(
    hints: &Hints,
    settled: &Settled,
    old_front: Option<u64>,
    front: u64,
) -> Option<Range<u64>> {
    let has_first_segment = settled.places.first().is_some_and(|place| place.id == 1);
    let proven_front = hints.stated_start().max(old_front).unwrap_or(0);
    (!has_first_segment && proven_front < front).then_some(proven_front..front)
}

/// Computes the state from the stores and from the intact edits. For each segment that must be
/// sealed, `seals` gives the end offset and the length in bytes.
pub(crate) fn state(guess: &State, hints: &Hints, settled: &Settled, seals: &BTreeMap<u64, Seal>) -> State {
    let mut state = State::begin(guess.uuid, guess.created_millis, guess.first_offset);
    state.last_id = guess.last_id;
    let gone: BTreeSet<u64> = settled.superseded.iter().chain(&settled.unplaced).copied().collect();
    let last_sealed = settled.places.iter().rfind(|place| place.seal.is_some()).map(|place| place.id);
    for (id, segment) in guess.segments.iter().filter(|(id, _)| !gone.contains(id)) {
        let place = settled.place(*id);
        let base = place.map(|place| place.base).or(segment.base);
        // Remove an unused segment if a sealed segment follows it. Sealed segments must come before
        // all unsealed segments.
        let sealed_later = last_sealed.is_some_and(|last| last > *id);
        if place.is_none_or(|place| place.seal.is_none()) && sealed_later {
            continue;
        }
        let seal = place.and_then(|place| place.seal).and_then(|_| seals.get(id).copied());
        state.segments.insert(*id, SegmentState { base, born: segment.born, seal });
    }
    state.front = assumed_start(hints, settled).or(hints.stated_start()).unwrap_or(0);
    // Keep the invariant `first_offset <= front`, even if the edits contradict each other.
    if hints.first_offset.is_none() || state.first_offset > state.front {
        state.first_offset = state.front;
    }
    state.lost = hints.lost.clone();
    state.lost.remove(0..state.front);
    state.meta = hints.meta.clone();
    state.copied =
        hints.copied.filter(|end| settled.places.iter().all(|it| it.limit.unwrap_or(it.end) <= *end));
    // The stores contain the latest epoch's id, but not the offset of the truncation that started
    // it. So assume the worst case: a truncation back to the log's first offset, `state.front`. As
    // a result, a `Position` from an older epoch is invalid if its offset exceeds `state.front`.
    let of_store = settled.epoch.filter(|id| !hints.epochs.iter().any(|epoch| epoch.id == *id));
    let current = of_store.filter(|id| *id != state.history.current().id);
    if let Some(id) = current.or(hints.epochs.last().map(|epoch| epoch.id)) {
        state.history.push(Epoch { id, start: state.front });
    }
    state
}

/// Returns messages that tell the operator which information was lost with the MANIFEST.
pub(crate) fn unknown(hints: &Hints, settled: &Settled) -> Vec<String> {
    let mut unknown = Vec::new();
    let assumption = assumed_start(hints, settled).map(|start| {
        format!(
            "the repaired log begins at offset {start}. The repair assumes that all earlier records were \
             removed by truncation"
        )
    });
    if hints.is_empty() {
        unknown.push(
            "the newest records may be missing. Without the MANIFEST, the repair cannot check where the log ended"
                .to_string(),
        );
        unknown.push(VALUES_LOST.to_string());
        unknown.push(
            "records removed by truncation may reappear at the start or the end of the log".to_string(),
        );
        unknown.extend(assumption);
        unknown.push("this plan may also list old losses from an earlier repair".to_string());
    } else {
        unknown.push(
            "recent changes to named values (key-value pairs set with `put_meta`) may be lost".to_string(),
        );
        unknown.push(
            "records removed by a recent truncation may reappear at the start or the end of the log"
                .to_string(),
        );
        unknown.extend(assumption);
    }
    for (id, end) in &settled.cut_back {
        unknown.push(format!(
            "the repair leaves out the records of segment {id:x} from offset {end} on. Newer records have the \
             same offsets"
        ));
    }
    unknown
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::format::scan::{Outcome, Run, Watermark};
    use crate::segment::store::{FORMAT_VERSION, Head};

    fn segment(id: u64, base: Option<u64>, records: u32, durable: Option<i64>) -> SegmentFindings {
        let head =
            Head { version: FORMAT_VERSION, origin: Origin::Roll, uuid: [7; 16], id, created_millis: 5 };
        let run = Run {
            ordinals: 0..records,
            positions: 1024..2048,
            first_batch_end: None,
            whole_ordinal: records,
            whole_position: 2048,
            broken: None,
        };
        let scan = Outcome {
            runs: if records > 0 { vec![run] } else { Vec::new() },
            watermark: durable.map(|relative| Watermark { relative, position: 1024 }),
            ..Outcome::default()
        };
        SegmentFindings {
            id,
            state: SegmentState { base, ..SegmentState::default() },
            base,
            store: StoreFindings::Present { length: 4096, head: Some(head), base, epoch: None },
            scan: Some(scan),
            proven: None,
            scanned_bytes: 0,
            index_defect: None,
        }
    }

    fn seals(settled: &Settled) -> Vec<(u64, u64, Option<u64>)> {
        settled.places.iter().map(|place| (place.id, place.base, place.seal)).collect()
    }

    #[test]
    fn a_store_ends_where_the_next_begins_if_that_is_proven() {
        let stores = [
            segment(1, Some(0), 10, Some(9)),
            segment(2, Some(10), 10, Some(5)),
            segment(3, Some(20), 4, None),
        ];
        let settled = settle(&Hints::default(), &stores);
        // The second store ends at offset 20, but only the records below 15 are proven durable.
        // A store can be sealed only if all its records are proven durable. So the store stays
        // unsealed, and the recovery determines its end.
        assert_eq!(seals(&settled), [(1, 0, Some(10)), (2, 10, None), (3, 20, None)]);
    }

    #[test]
    fn a_later_store_with_a_lower_base_replaces_records() {
        let stores = [segment(1, Some(0), 10, Some(9)), segment(3, Some(6), 2, None)];
        let settled = settle(&Hints::default(), &stores);
        assert_eq!(seals(&settled), [(1, 0, Some(6)), (3, 6, None)]);
        assert_eq!(settled.cut_back, [(1, 6)]);
        let replaced = [segment(1, Some(0), 10, Some(9)), segment(3, Some(0), 2, None)];
        let settled = settle(&Hints::default(), &replaced);
        assert_eq!((settled.superseded.as_slice(), seals(&settled)), (&[1][..], vec![(3, 0, None)]));
    }

    #[test]
    fn only_manifest_entries_restore_a_lost_base() {
        let stores = [segment(1, Some(0), 10, Some(9)), segment(2, None, 3, Some(1))];
        assert_eq!(settle(&Hints::default(), &stores).unplaced, [2]);
        let seal = Seal { next_offset: 8, length: 1900, first_millis: 0, last_millis: 0 };
        let edits = [Edit::Seal { id: 1, seal }, Edit::Create { id: 2, base: None, born: None }];
        let settled = settle(&Hints::of(edits), &stores);
        assert_eq!(seals(&settled), [(1, 0, Some(8)), (2, 8, None)]);
    }

    #[test]
    fn intact_entries_count() {
        let seal = Seal { next_offset: 8, length: 1900, first_millis: 0, last_millis: 0 };
        let hints = Hints::of([
            Edit::Init { uuid: [7; 16], created_millis: 3, first_offset: 0, last_id: 4 },
            Edit::Create { id: 1, base: Some(0), born: None },
            Edit::Seal { id: 1, seal },
            Edit::Create { id: 2, base: None, born: None },
            Edit::Drop { id: 2, quarantine: false },
            Edit::TruncateFront { offset: 4 },
            Edit::Meta { key: "vote".to_string(), value: Some(b"7".to_vec()) },
        ]);
        let stores = BTreeMap::from([
            (1, segment(1, Some(0), 10, None).store),
            (2, segment(2, Some(8), 2, None).store),
        ]);
        let guess = first_guess([7; 16], &hints, &stores);
        assert_eq!(guess.segments.keys().copied().collect::<Vec<_>>(), [1]);
        let settled = settle(&hints, &[segment(1, Some(0), 10, None)]);
        assert_eq!(seals(&settled), [(1, 0, Some(8))]);
        let state = state(&guess, &hints, &settled, &BTreeMap::from([(1, seal)]));
        assert_eq!((state.front, state.last_id, state.created_millis), (4, 4, 3));
        assert_eq!(state.segments[&1].seal, Some(seal));
        assert_eq!(state.meta["vote"], b"7");
    }
}
