//! Prepares and seals segments, and closes the log.
//!
//! Invariant: a segment is sealed only after all its records are durable.

use std::sync::Arc;

use crate::disk;
use crate::engine::tail::{MOST_ROLLED, Rolled};
use crate::engine::upkeep::{Guard, Upkeep};
use crate::error::{Error, Result};
use crate::manifest::file::{Failure, ManifestFile};
use crate::manifest::{Close, Edit, Seal};
use crate::segment::store::{self, FIRST_RESERVE, Head, Origin, Store};
use crate::segment::{SealedEnd, Segment};
use crate::support::mutant::{self, Mutant};
use crate::support::sync::atomic::Ordering;

/// A log that was opened on a full disk creates its file `WATERMARK` once so many bytes are free. With
/// fewer, the space is worth more to the work that frees the disk.
const ROOM_FOR_WATERMARK: u64 = 128 << 10;

impl Upkeep {
    /// Seals full segments, creates spare segments, and reserves disk space. The log does this work
    /// in advance, so that `append` does not have to wait. Writes all manifest edits in one batch.
    /// A blocked `append` also calls this function. The argument `needed` is then the required
    /// number of spare segments.
    ///
    /// # Errors
    /// Returns [`Error::NoSpace`] if the disk has no room for the required spare segments.
    pub(crate) fn keep(&self, needed: Option<usize>) -> Result<()> {
        let mut manifest = self.changing()?;
        if needed.is_some_and(|needed| self.writer.tail().has_spares(needed)) {
            return Ok(());
        }
        manifest.restock();
        let free_bytes = self.shared.place.disk.free_space(&self.shared.place.directory).ok().flatten();
        free_bytes.into_iter().for_each(|free_bytes| self.fit_to_disk(&mut manifest, free_bytes, needed));
        if free_bytes.is_none_or(|free_bytes| free_bytes >= ROOM_FOR_WATERMARK) {
            manifest.watermark().create();
        }
        self.reserve_ahead();
        let mut edits = Vec::new();
        let sealed = self.plan_seals(needed.is_some(), &mut edits)?;
        let prepared = self.prepare(&manifest, needed.unwrap_or(0), &mut edits);
        if !edits.is_empty() {
            self.edit(&mut manifest, edits)?;
        }
        self.finish_seals(sealed);
        let (stores, shortage) = prepared.map_err(|failure| self.writer.failed(failure))?;
        let spares = {
            let mut tail = self.writer.tail();
            tail.add_spares(stores);
            tail.set_ballast(manifest.has_ballast());
            tail.spares().len()
        };
        match shortage {
            Some(error) if spares < needed.unwrap_or(0) => Err(error),
            _ if needed.is_some() && !manifest.has_ballast() => Err(manifest.shortage()),
            Some(error) if needed.is_none() => Err(error),
            _ => Ok(()),
        }
    }

    fn fit_to_disk(&self, manifest: &mut ManifestFile, free_bytes: u64, needed: Option<usize>) {
        // A queue plans its segments and its ballast by itself.
        if self.shared.options.retention.queue_share.is_some() {
            self.writer.tail().fit_steps_to_disk(free_bytes);
            return;
        }
        let free_bytes = manifest.regrow_ballast(free_bytes);
        let missing = {
            let mut tail = self.writer.tail();
            tail.fit_to_disk(free_bytes);
            needed.unwrap_or(0).saturating_sub(tail.spares().len()) as u64
        };
        // The ballast may have taken the space of the last segment. An empty log has nothing else to free.
        let is_drained = self.shared.offsets().start > 0 && self.shared.view().segments.is_empty();
        if is_drained && free_bytes < missing * FIRST_RESERVE.min(self.shared.options.segment_bytes) {
            manifest.shrink_ballast();
        }
    }

    /// Reserves space after the last record. Ignores errors. If the disk is full, `append` will
    /// report the error when it needs the space.
    fn reserve_ahead(&self) {
        let lacking = self.writer.tail().lacks_ahead();
        if let Some(space) = lacking {
            let _ = space.store.reserve(space.end, space.most);
        }
    }

    /// Returns the spare segments that have more space than a recovery needs.
    pub(crate) fn large_spares(&self) -> Vec<Arc<Store>> {
        let tail = self.writer.tail();
        tail.spares().iter().filter(|spare| tail.shrunk_size(spare).is_some()).cloned().collect()
    }

    /// Frees the space in spare segments that a recovery does not need.
    pub(crate) fn shrink_spares(&self, _manifest: &Guard<'_>) {
        for spare in self.large_spares() {
            let decide = |lower: &dyn Fn(u64)| {
                // Under this lock, no append can count on the space that goes.
                let mut tail = self.writer.tail();
                tail.forget_leeway();
                tail.shrunk_size(&spare).into_iter().for_each(lower);
            };
            self.writer.cut_space(&spare, || spare.shrink(decide));
        }
    }

    /// Creates stores for new segments, and syncs the directory. For each store, adds an edit to
    /// `edits`. The caller must write these edits to the manifest. If the disk becomes full,
    /// returns the stores created so far, together with the `NoSpace` error.
    fn prepare(
        &self,
        manifest: &ManifestFile,
        needed: usize,
        edits: &mut Vec<Edit>,
    ) -> Result<(Vec<Arc<Store>>, Option<Error>), Failure> {
        let (wanted, reserve, mut base) = {
            let tail = self.writer.tail();
            let (wanted, reserve) = tail.wants_spares(needed);
            // Usually, a segment begins where the previous segment ends. After a reset, there is no
            // previous segment, so the `Create` edit must contain the segment's first offset.
            let base = (tail.active().is_none() && tail.spares().is_empty()).then_some(tail.next_offset());
            (wanted, reserve, base)
        };
        let mut stores: Vec<Arc<Store>> = Vec::new();
        let mut shortage = None;
        for number in 0..wanted {
            let id = manifest.state().last_id.saturating_add(1 + number as u64);
            match self.new_store(id, reserve) {
                Ok(store) => stores.push(store),
                Err(error) if error.is_no_space() => {
                    shortage = Some(error);
                    break;
                }
                Err(error) => return Err(Failure::before_any_change(error)),
            }
        }
        if !stores.is_empty() {
            self.sync_directory()?;
        }
        edits.extend(stores.iter().map(|store| Edit::Create {
            id: store.id(),
            base: base.take(),
            born: None,
        }));
        Ok((stores, shortage))
    }

    /// Creates a store that is not in the manifest yet. The caller must sync the directory.
    fn new_store(&self, id: u64, reserve: u64) -> Result<Arc<Store>> {
        let disk = self.shared.place.disk.as_ref();
        Store::clear_place(disk, &self.shared.place.directory, id)?;
        let head = Head {
            version: store::FORMAT_VERSION,
            origin: Origin::Roll,
            uuid: self.shared.place.uuid,
            id,
            created_millis: disk.now_millis(),
        };
        let directory = &self.shared.place.directory;
        let small = reserve.min(FIRST_RESERVE);
        let store = Store::create(disk, directory, head, reserve).or_else(|error| {
            if error.is_no_space() && small < reserve {
                Store::create(disk, directory, head, small)
            } else {
                Err(error)
            }
        })?;
        Ok(Arc::new(store.with_map_bytes(self.shared.options.segment_bytes)))
    }

    #[track_caller]
    pub(super) fn sync_directory(&self) -> Result<(), Failure> {
        let directory = &self.shared.place.directory;
        disk::sync_dir(self.shared.place.disk.as_ref(), directory)
            .map_err(|error| Failure::Unknown(Error::failed_sync(directory, error)))
    }

    /// See [`Log::seal`](crate::Log::seal).
    pub(crate) fn seal_active(&self, manifest: &mut ManifestFile) -> Result<()> {
        // A failed write can be rolled back only while its segment is active.
        self.writer.commit_now()?;
        {
            let mut tail = self.writer.tail();
            let end = tail.next_offset();
            tail.retire(end);
        }
        self.shared.tasks.keep.demand();
        self.seal_rolled(manifest)
    }

    /// Seals all full segments, from the first to the last.
    pub(crate) fn seal_rolled(&self, manifest: &mut ManifestFile) -> Result<()> {
        self.writer.commit_now()?;
        let mut edits = Vec::new();
        let sealed = self.plan_seals(false, &mut edits)?;
        if !edits.is_empty() {
            self.edit(manifest, edits)?;
        }
        self.finish_seals(sealed);
        Ok(())
    }

    /// Prepares to seal the segments that are full and durable. For each one, writes its index and
    /// adds an `Edit::Seal` to `edits`. `urgent` means that an append is waiting for a new segment.
    fn plan_seals(&self, urgent: bool, edits: &mut Vec<Edit>) -> Result<Vec<(Rolled, Seal)>> {
        let rolled: Vec<Rolled> = self.writer.tail().rolled().iter().cloned().collect();
        if urgent
            && rolled.len() >= MOST_ROLLED
            && rolled.first().is_some_and(|first| self.shared.durable_end() < first.end)
        {
            self.writer.commit_now()?;
        }
        let durable_end = self.shared.durable_end();
        let mut sealed = Vec::new();
        for rolled in rolled.into_iter().take_while(|rolled| rolled.end <= durable_end) {
            let seal = seal_of(&rolled, times_of(&rolled));
            self.write_index_of(&rolled.segment, seal, true)
                .map_err(|failure| self.writer.failed(failure))?;
            edits.push(Edit::Seal { id: rolled.segment.id, seal });
            sealed.push((rolled, seal));
        }
        Ok(sealed)
    }

    /// Switches the sealed segments from their in-memory indexes to their index files. The `Seal`
    /// edits must already be durable.
    fn finish_seals(&self, sealed: Vec<(Rolled, Seal)>) {
        for (rolled, seal) in sealed {
            match self.sealed_segment(&rolled.segment, seal) {
                Ok(segment) => self.replace_segment(&segment),
                // The segment stays readable, because its index is still in memory.
                Err(error) => self.shared.upkeep_failed("opening a sealed segment", &error),
            }
            if let Ok(store) = rolled.segment.store() {
                self.writer.trim(store, seal.length);
            }
            self.writer.tail().pop_rolled();
            self.may_expire.store(self.shared.options.retention.usual.any(), Ordering::Release);
            tracing::debug!(segment = rolled.segment.id, next_offset = seal.next_offset, "sealed");
        }
    }

    /// Writes a segment's index. Ignores most errors, because the index can be rebuilt from the
    /// store. Returns only sync errors, because a failed sync can mean that other files have lost
    /// data too.
    pub(super) fn write_index_of(&self, segment: &Segment, seal: Seal, durable: bool) -> Result<(), Failure> {
        let count = u32::try_from(seal.next_offset.saturating_sub(segment.base)).unwrap_or(u32::MAX);
        match segment.write_index(count, seal.length, durable) {
            Err(error) if error.is_failed_sync() => return Err(Failure::Unknown(error)),
            // The log builds a new index when necessary.
            Err(error) => self.shared.upkeep_failed("writing an index", &error),
            Ok(()) => {}
        }
        Ok(())
    }

    pub(super) fn sealed_segment(&self, segment: &Segment, seal: Seal) -> Result<Arc<Segment>> {
        let end = SealedEnd { next_offset: seal.next_offset, length: seal.length };
        let store = segment.store()?.clone();
        let sealed = Segment::sealed(self.shared.place.clone(), segment.id, segment.base, end, Some(store));
        Ok(Arc::new(sealed.with_times(seal.first_millis, seal.last_millis)))
    }

    fn replace_segment(&self, fresh: &Arc<Segment>) {
        self.shared.change_view(|view| {
            let mut view = view.clone();
            for segment in &mut view.segments {
                if segment.id == fresh.id {
                    *segment = fresh.clone();
                }
            }
            view
        });
    }

    /// Commits all records, seals the full segments, and writes `edits` together with a Close edit.
    pub(crate) fn close_with(&self, manifest: &mut Guard<'_>, mut edits: Vec<Edit>) -> Result<()> {
        let early = mutant::on(Mutant::CloseBeforeCommit)
            || (mutant::on(Mutant::CloseWhenPoisoned) && self.shared.check_poison().is_err());
        if early {
            let tail = self.writer.tail();
            let length = tail.active().map_or(0, |active| active.position);
            let close = Close { length, next_offset: tail.next_offset() };
            drop(tail);
            return self.edit(manifest, vec![Edit::Close(close)]);
        }
        self.shared.check_poison()?;
        self.seal_rolled(manifest)?;
        // A commit on another thread may have failed, and removed records that the values depend
        // on.
        self.values.check_batch()?;
        let (next_offset, active, spares) = self.writer.while_written(|stage| {
            // No crash needs this sync: the gate is closed, so the commit above has left nothing. But
            // `while_written` acknowledges whatever it finds.
            self.writer.sync_written(stage, |_| true)?;
            let mut tail = self.writer.tail();
            self.shared.ends.set_durable(tail.next_offset());
            let spares = tail.take_spares();
            Ok((tail.next_offset(), tail.take_active(), spares))
        })?;
        let length = active.as_ref().map_or(0, |active| active.position);
        if let Some(active) = &active {
            let seal = Seal { next_offset, length, first_millis: 0, last_millis: 0 };
            let written =
                self.write_index_of(&active.segment, seal, true).and_then(|()| self.sync_directory());
            written.map_err(|failure| self.writer.failed(failure))?;
        }
        edits.extend(spares.iter().map(|id| Edit::Drop { id: *id, quarantine: false }));
        edits.push(Edit::Close(Close { length, next_offset }));
        self.edit_last(manifest, edits)?;
        self.shared.place.remove_files(&spares);
        self.removal.remove_all(&self.shared.place);
        // Free the reserved space that was not used. Ignore an error, because unused space does no
        // harm.
        if let Some(active) = &active
            && let Err(error) = active.store.trim(length)
        {
            self.shared.upkeep_failed("freeing reserved space", &error);
        }
        tracing::info!(directory = %self.shared.place.directory.display(), next_offset, "closed");
        Ok(())
    }
}

/// Returns the first and the last timestamp of a full segment.
pub(super) fn times_of(rolled: &Rolled) -> (u64, u64) {
    let count = rolled.end.saturating_sub(rolled.segment.base);
    rolled.segment.time_range(u32::try_from(count).unwrap_or(u32::MAX))
}

/// Builds the `Seal` for a full segment.
pub(super) fn seal_of(rolled: &Rolled, (first_millis, last_millis): (u64, u64)) -> Seal {
    Seal { next_offset: rolled.end, length: rolled.length, first_millis, last_millis }
}
