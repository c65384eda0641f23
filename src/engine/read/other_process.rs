//! Reads the files of a log while another process writes to these files.
//!
//! Invariant: the MANIFEST decides which segments belong to the log. When the writer starts to use
//! a spare segment, the segment's first offset is not in the MANIFEST yet. This module reads that
//! offset from the segment's store. The segment is accepted only if it begins where the previous
//! segment ends.
//!
//! After each commit, the writer adds a frame as proof that the commit is durable. This frame is
//! either a mark or a new record. So this module detects commits by looking for new frames. If the
//! writer crashes, that proof may be missing for the last records. Crash recovery copies these
//! records into a new store, and replaces the MANIFEST.

use std::ops::Range;
use std::sync::Arc;

use crate::engine::shared::view::View;
use crate::error::{Error, Result};
use crate::manifest::{self, Born, Close, Ending, Reading, Seal, State};
use crate::segment::other_process::{self, Growing};
use crate::segment::store::Store;
use crate::segment::{Place, SealedEnd, Segment};
use crate::support::mutant::{self, Mutant};

/// The state of the log's files at the last refresh.
pub(crate) struct Files {
    pub(crate) state: State,
    generation: u64,
    length: u64,
    /// `None` if the MANIFEST changed again while it was read.
    ending: Option<Ending>,
    /// Whether a store of `state` was deleted before this process could open it. The named values can
    /// then be newer than the records.
    pub(crate) lacks_a_store: bool,
    /// Readers have seen the records below this offset, so they are durable.
    shown_end: u64,
    /// The unsealed segments that have records, in order.
    growing: Vec<Growing>,
    /// The next segment, which has no records yet.
    spare: Option<Arc<Store>>,
}

impl Files {
    /// Returns `true` if the MANIFEST has not changed since this process read it.
    pub(crate) fn is_current(&self, place: &Place) -> Result<bool> {
        Ok(self.ending.is_some() && self.ending == ending(place, self.generation, self.length)?)
    }

    /// Reads the MANIFEST. Reuses the unsealed segments in `before`, so that their frames are not
    /// read twice.
    pub(crate) fn read(place: &Place, before: Option<Files>) -> Result<Files> {
        let failed = |source| Error::io("following", &place.directory, None, source);
        let (state, generation, length) =
            match manifest::read_beside_writer(place.disk.as_ref(), &place.directory)? {
                Reading::Whole { state, generation, length, .. } => (state, generation, length),
                Reading::Damaged(damage) => return Err(damage.into()),
                Reading::Absent => return Err(failed(std::io::ErrorKind::NotFound.into())),
            };
        if state.uuid != place.uuid {
            return Err(Error::Replaced { directory: place.directory.clone() });
        }
        let ending = ending(place, generation, length)?;
        // A new epoch gives an unused segment another base. After a restore into this directory, the same
        // ids even name other files.
        let before = before.filter(|before| before.state.history == state.history);
        let mut growing = before.map_or_else(Vec::new, |files| files.growing);
        // In a closed log, no segment grows.
        let grows = |id: u64| {
            state.closed.is_none() && state.segments.get(&id).is_some_and(|segment| segment.seal.is_none())
        };
        growing.retain(|growing| grows(growing.segment.id));
        Ok(Files {
            state,
            generation,
            length,
            ending,
            lacks_a_store: false,
            shown_end: 0,
            growing,
            spare: None,
        })
    }

    /// Keeps the proof of the records that `view` shows up to `end`. The opening may have had it from
    /// the file `WATERMARK`, which a refresh does not use.
    pub(crate) fn keep_proof_of(&mut self, view: &View, end: u64) {
        if self.state.history != *view.history {
            return;
        }
        self.shown_end = end;
        let is_unsealed = |range: &Range<u64>| range.start >= self.state.sealed_end() && range.end == end;
        if let Some(damaged_end) = view.damaged.iter().last().filter(is_unsealed) {
            self.state.damaged.insert(damaged_end);
        }
    }

    /// Reads new frames from all unsealed segments. Returns `true` if it added a segment to
    /// `growing`.
    ///
    /// A segment above `last_id` has only records that the caller has not asked for. If its store is
    /// gone already, reading ends there. A new attempt could lose the same race for ever.
    pub(crate) fn read_records(&mut self, place: &Arc<Place>, last_id: u64) -> Result<bool> {
        if self.state.closed.is_some() {
            return Ok(false);
        }
        let known = self.growing.len();
        let was_empty = self.growing.first().is_none_or(Growing::is_empty);
        for growing in &mut self.growing {
            growing.read_more()?;
        }
        let last = self.growing.last().map_or(0, |last| last.segment.id);
        let unsealed: Vec<u64> = self.state.unsealed().map(|(id, _)| id).filter(|id| *id > last).collect();
        for id in unsealed {
            match self.begin_reading(place, id) {
                Ok(true) => {}
                Ok(false) => break,
                Err(error) if error.is_not_found() && id > last_id => {
                    self.do_without(id);
                    break;
                }
                Err(error) => return Err(error),
            }
        }
        if was_empty {
            self.forget_later_epoch(place)?;
        }
        Ok(self.growing.len() > known)
    }

    /// A reset gives an unused segment another base. If that has happened since the MANIFEST was read, its
    /// first records would get wrong offsets. So leave them to the next refresh.
    fn forget_later_epoch(&mut self, place: &Place) -> Result<()> {
        let Some(first) = self.growing.first().filter(|first| !first.is_empty()) else { return Ok(()) };
        if first.has_other_base()? && !self.is_current(place)? {
            self.growing.clear();
            self.ending = None;
        }
        Ok(())
    }

    /// Adds segment `id` to `growing`. Returns `false` if the segment has no records yet.
    fn begin_reading(&mut self, place: &Arc<Place>, id: u64) -> Result<bool> {
        let segment = self.state.segments.get(&id).cloned().unwrap_or_default();
        let store = match self.spare.take().filter(|spare| spare.id() == id) {
            Some(store) => store,
            None => other_process::open_store(place, id)?,
        };
        let base = match segment.base {
            Some(base) => Some(base),
            // A segment normally begins where the previous segment ends. A different start
            // offset means that the log was truncated. In that case, ignore the segment until
            // its first offset appears in the MANIFEST.
            None => {
                let end = read_end(&self.growing, &self.state);
                // If all earlier segments are sealed, the MANIFEST says where this one begins.
                let if_damaged = self.growing.is_empty().then_some(end);
                let base = other_process::base_of(&store, if_damaged)?;
                if let Some(previous) = self.growing.last_mut().filter(|_| base > Some(end)) {
                    // The writer fills a segment before it begins the next one. So the records in
                    // between are there now, and stopping here would hide all later ones too.
                    previous.read_more()?;
                }
                base.filter(|base| *base == read_end(&self.growing, &self.state))
            }
        };
        let Some(base) = base else {
            self.spare = Some(store);
            return Ok(false);
        };
        let known = segment.born.map(|born| (born.durable_end, born.length));
        let mut growing = Growing::new(place, store, base, known)?;
        if segment.base.is_none() && !self.growing.is_empty() && !mutant::on(Mutant::BaseTakenAsProof) {
            // The writer begins a segment before it has synced the previous one.
            growing.durable_end = self.state.sealed_end();
        }
        growing.read_more()?;
        self.growing.push(growing);
        Ok(true)
    }

    /// Goes on without the store of segment `id`, until the next refresh reads the MANIFEST again.
    fn do_without(&mut self, id: u64) {
        self.ending = None;
        self.lacks_a_store = true;
        // A copy can hold records that readers know already, and these must not seem truncated. A read
        // of one finds the store missing, and then refreshes.
        if let Some(copy) = self.state.segments.get_mut(&id)
            && let Some(Born { durable_end, length }) = copy.born
        {
            copy.seal = Some(Seal { next_offset: durable_end, length, first_millis: 0, last_millis: 0 });
        }
    }

    /// According to the files, all records below this offset are durable.
    pub(crate) fn durable_end(&self) -> u64 {
        let state = &self.state;
        if let Some(close) = state.closed {
            return close.next_offset.max(state.front);
        }
        let read = read_end(&self.growing, state);
        if mutant::on(Mutant::UnprovenFollowed) {
            return read.max(state.front);
        }
        let born = state.unsealed().filter_map(|(_, segment)| Some(segment.born?.durable_end));
        let proven = self.growing.iter().map(|growing| growing.durable_end).chain(born);
        let proven = proven.fold(state.sealed_end().max(self.shown_end), u64::max).min(read);
        let proven = state.damaged.end_of(proven).filter(|end| *end == self.shown_end).unwrap_or(proven);
        // A repair may have marked the last records as lost. Move the durable end past them.
        state.lost.end_of(proven).unwrap_or(proven).max(state.front)
    }

    /// Whether records follow that no frame proves to be durable.
    pub(crate) fn has_unproven_records(&self) -> bool {
        self.growing.last().is_some_and(|last| last.end() > self.durable_end())
    }

    /// Counts each complete batch as durable, as crash recovery would.
    pub(crate) fn trust_written_records(&mut self) {
        for growing in &mut self.growing {
            growing.durable_end = growing.durable_end.max(growing.written_end().0);
        }
    }

    /// The unsealed segments that have records, in order.
    pub(crate) fn growing(&self) -> &[Growing] {
        &self.growing
    }

    /// Marks the records below `end` as durable, so that readers see them.
    pub(crate) fn prove(&mut self, end: u64) -> Result<()> {
        self.growing.iter_mut().try_for_each(|growing| growing.prove(end))
    }

    /// Returns the segments for readers. Reuses unchanged segments from the old list (`before`).
    pub(crate) fn segments(&self, place: &Arc<Place>, before: &[Arc<Segment>]) -> Vec<Arc<Segment>> {
        let state = &self.state;
        let sealed = state.sealed().map(|(id, segment, seal)| (id, segment.base, seal));
        // A closed log has no `Seal` for its active segment, so build one from the `Close` edit.
        let last = state.closed.filter(|close| close.length > 0).and_then(|close| {
            let (id, segment) = state.unsealed().next()?;
            let Close { next_offset, length } = close;
            Some((id, segment.base, Seal { next_offset, length, first_millis: 0, last_millis: 0 }))
        });
        let mut segments = Vec::new();
        let mut end = state.front;
        for (id, base, seal) in sealed.chain(last) {
            let sealed = SealedEnd { next_offset: seal.next_offset, length: seal.length };
            let base = base.unwrap_or(end);
            end = sealed.next_offset;
            let known = before.iter().find(|known| known.id == id);
            if let Some(known) = known.filter(|known| known.sealed == Some(sealed)) {
                segments.push(known.clone());
                continue;
            }
            // Reuse the store that is already open. It stays readable even if the writer deletes
            // the file.
            let store = known.filter(|known| known.memory_index().is_some());
            let store = store.and_then(|known| known.store().ok()).cloned();
            store.iter().for_each(|store| store.publish(sealed.length));
            let segment = Segment::sealed(place.clone(), id, base, sealed, store);
            segments.push(Arc::new(segment.with_times(seal.first_millis, seal.last_millis)));
        }
        segments.extend(self.growing.iter().map(|growing| growing.segment.clone()));
        segments
    }
}

fn ending(place: &Place, generation: u64, length: u64) -> Result<Option<Ending>> {
    manifest::ending_if_unchanged(place.disk.as_ref(), &place.directory, (place.uuid, generation), length)
}

/// The offset after the last record that was read.
fn read_end(growing: &[Growing], state: &State) -> u64 {
    growing.last().map_or(state.sealed_end(), Growing::end)
}
