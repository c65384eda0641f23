//! Group commit: writes encoded records, syncs them, and wakes the threads that wait.
//!
//! One waiting thread becomes the leader. The leader writes the records, syncs the stores, and
//! updates `durable_end`. It holds the `sync_stage` lock during all three steps, so commits never
//! overlap. Concurrent syncs of the same records are unsafe: one can report success although the
//! other fails.
//!
//! Invariants: a record counts as durable only after every changed store was synced successfully, or
//! a shared journal has synced all its new bytes. A sync covers only the records that were written before
//! the sync started. After a failed sync of a store, the log acknowledges no more records.
//!
//! The leader is normally a caller's thread, not a background thread. This saves two context
//! switches per record. If no caller is waiting, a background thread writes the records. See
//! docs/internals/DECISIONS.md.

use std::sync::Arc;

use crate::disk::{Background, Hold};
use crate::engine::tail::{Buffers, Chunk, Tail, Taken};
use crate::engine::wait::group::Group;
use crate::engine::wait::wakes::Wakes;
use crate::engine::wait::{commit_delay, wait_or_lead};
use crate::engine::write::Writer;
use crate::engine::write::leader::Leader;
use crate::engine::write::member::{LARGEST_SHARED_BYTES, Member};
use crate::engine::write::unsynced::{Unsynced, WriteStage};
use crate::error::{Error, Result};
use crate::format::frame::{self, Header, Kind, Lag, PayloadChecksum};
use crate::manifest::file::Failure;
use crate::manifest::watermark::Durable;
use crate::options::Durability;
use crate::segment::store::Store;
use crate::support::metrics::Timer;
use crate::support::mutant::{self, Mutant};
use crate::support::sync::atomic::Ordering;
use crate::support::sync::{MutexGuard, TryLockError, lock};

/// A commit whose records are written, but not durable yet.
pub(super) struct Written {
    dirty: Vec<Arc<Store>>,
    /// Keeps the stores open into which records were copied.
    _holds: Vec<Hold>,
    /// The records for the shared journal. Empty if the commit syncs its own stores.
    copies: Vec<Vec<u8>>,
    /// How many of `written_groups` wait for this commit.
    groups: usize,
    end: u64,
    /// The records in the last of those stores.
    records: Option<Durable>,
    arrivals: commit_delay::Taken,
    syncing: Timer,
}

impl Written {
    pub(super) fn records(&self) -> impl Iterator<Item = &[u8]> {
        self.copies.iter().map(Vec::as_slice)
    }
}

impl Writer {
    /// If an earlier write panicked, this function poisons the log. It returns an error for any
    /// poisoned log.
    fn check_whole(&self, stage: &mut WriteStage, wakes: &mut Wakes) -> Result<()> {
        if std::mem::take(&mut stage.writing) && !mutant::on(Mutant::PanicUnnoticed) {
            let error = self.shared.panicked();
            self.poison(stage, error, wakes);
        }
        self.shared.check_poison()
    }

    /// Waits for the commit of `group`. If there is no leader, the calling thread runs the commit
    /// itself.
    pub(crate) fn wait(&self, group: &Arc<Group>) -> Result<()> {
        if self.shared.options.is_journal {
            group.wake_in_pairs();
        }
        wait_or_lead(self.shared.background, group, Some(&self.arrivals), || self.try_lead())
    }

    /// Runs a commit on this thread. Returns `false` if another thread is already running a commit.
    fn try_lead(&self) -> bool {
        let Some(leader) = self.try_become_leader() else { return false };
        // Ignore the result here: each waiting thread reads it from its `Group`.
        let _ = self.lead(leader);
        true
    }

    pub(super) fn try_become_leader(&self) -> Option<Leader<'_>> {
        match self.sync_stage.try_lock() {
            Ok(sync) => Some(self.leader_with(sync)),
            Err(TryLockError::Poisoned(poisoned)) => Some(self.leader_with(poisoned.into_inner())),
            Err(TryLockError::WouldBlock) => None,
        }
    }

    fn leader_with<'a>(&'a self, sync: MutexGuard<'a, ()>) -> Leader<'a> {
        Leader::new(self, (!mutant::on(Mutant::FsyncErrorSplit)).then_some(sync))
    }

    /// Commits all records that are already encoded.
    pub(crate) fn commit_now(&self) -> Result<()> {
        self.lead(self.leader_with(lock(&self.sync_stage)))
    }

    /// The commit of the background task. Its error reaches the waiting threads through their `Group`,
    /// and later calls through the poisoned log.
    pub(crate) fn commit_if_needed(&self) {
        let is_make_up = self.take_make_up();
        if self.has_uncommitted() {
            let mut leader = self.leader_with(lock(&self.sync_stage));
            leader.is_make_up = is_make_up;
            let _ = self.lead(leader);
        }
    }

    fn lead(&self, leader: Leader<'_>) -> Result<()> {
        // After a panic, the leader must give up its lock before anybody is woken. So it is declared last.
        let mut wakes = self.shared.wakes();
        let leader = leader;
        let outcome = self.write_for_commit(&leader, &mut wakes).and_then(|written| {
            let records: Vec<&[u8]> = written.records().collect();
            let is_in_journal =
                !records.is_empty() && self.member().is_some_and(|it| it.journal().append(&records));
            self.finish_commit(&leader, &written, is_in_journal, &mut wakes)
        });
        leader.done();
        self.hand_over();
        drop(wakes);
        outcome
    }

    /// The first half of a commit: writes the encoded records, and decides how they become durable.
    pub(super) fn write_for_commit(&self, _leader: &Leader<'_>, wakes: &mut Wakes) -> Result<Written> {
        let mut stage = lock(&self.write_stage);
        if let Err(error) = self.check_whole(&mut stage, wakes) {
            let mut groups = std::mem::take(&mut stage.written_groups);
            groups.push(lock(&self.tail).give_up());
            wakes.settle(groups, &Err(error.clone()));
            return Err(error);
        }
        let taken = lock(&self.tail).take(true, &mut stage.emptied);
        let arrivals = self.arrivals.take();
        let end = self.write_out(&mut stage, taken, wakes)?;
        let copies = self.copies_to_share(&mut stage);
        if copies.is_empty() {
            stage.zero_ahead();
        }
        let closed = stage.close_window();
        stage.syncing_bytes = std::mem::take(&mut stage.unsynced_bytes);
        // Leave the groups in `stage` until the sync ends. If this thread panics, `poison`
        // reports the error to all groups in `stage`.
        let groups = stage.written_groups.len();
        let dirty = std::mem::take(&mut stage.dirty);
        let records = stage.written_records(end);
        // Appends need not wait while the map is removed.
        drop(stage);
        drop(closed.window);
        if mutant::on(Mutant::WatermarkEarly) {
            self.prove_synced(records);
        }
        let syncing = Timer::start();
        Ok(Written { dirty, _holds: closed.holds, copies, groups, end, records, arrivals, syncing })
    }

    /// Returns the records for the shared journal, or none if this commit syncs its own stores.
    fn copies_to_share(&self, stage: &mut WriteStage) -> Vec<Vec<u8>> {
        let Some(member) = self.member().filter(|_| !stage.dirty.is_empty()) else { return Vec::new() };
        let copies = stage.take_copies();
        let is_shared = member.shares(&stage.dirty, stage.unsynced_bytes, copies.is_some());
        if member.wants_link() {
            self.shared.tasks.keep.demand();
        }
        copies.filter(|_| is_shared).unwrap_or_default()
    }

    /// The second half of a commit: syncs all changed stores, unless the journal has their new bytes, and
    /// publishes the durable end. Poisons the log after a failed sync.
    pub(super) fn finish_commit(
        &self,
        leader: &Leader<'_>,
        written: &Written,
        is_in_journal: bool,
        wakes: &mut Wakes,
    ) -> Result<()> {
        let Written { dirty, copies, groups, end, records, arrivals, syncing, .. } = written;
        let is_shared = is_in_journal && !copies.is_empty();
        let skipped = match dirty.len() {
            all if is_shared => all,
            all if mutant::on(Mutant::AckBeforeFsync) => all,
            all if mutant::on(Mutant::EarlierStoreUnsynced) => all.saturating_sub(1),
            _ => 0,
        };
        let disk = self.shared.place.disk.as_ref();
        let synced = dirty.iter().skip(skipped).try_for_each(|store| self.sync_store(store));
        let durable = synced.and_then(|()| dirty.last().map_or(Ok(()), |store| store.check_named(disk)));
        if let Err(error) = durable {
            let mut stage = lock(&self.write_stage);
            return Err(self.poison(&mut stage, error, wakes));
        }
        if !dirty.is_empty() {
            if is_shared {
                self.prove_shared(*records)
            } else {
                self.prove_synced(*records)
            }
            self.arrivals.finish(arrivals);
            self.counters.commits.fetch_add(1, Ordering::Relaxed);
            let before = self.shared.ends.swap_durable(*end);
            self.shared.metrics.committed(before..*end, syncing, self.shared.ends.next_relaxed());
            if !mutant::on(Mutant::FollowersUnwoken) {
                wakes.add(self.shared.followers.reached(*end));
            }
        }
        let mut stage = lock(&self.write_stage);
        stage.syncing_bytes = 0;
        let groups = stage.written_groups.len().min(*groups);
        // A ticket or a waiting caller shares its group.
        let has_acknowledged = stage.written_groups.iter().take(groups).any(|it| Arc::strong_count(it) > 1);
        wakes.settle(stage.written_groups.drain(..groups), &Ok(()));
        self.leave_mark(&stage, *end);
        if has_acknowledged || !leader.is_make_up {
            self.note_missing_mark(&mut stage);
        }
        Ok(())
    }

    #[track_caller]
    fn sync_store(&self, store: &Store) -> Result<()> {
        self.counters.fsyncs.fetch_add(1, Ordering::Relaxed);
        // The caller's location does not reach into the closure.
        if mutant::skips_sync() {
            return Ok(());
        }
        self.without_other_syncs(|| store.sync_file(self.shared.place.disk.as_ref()))
    }

    /// `sync_stage` does not keep a shared journal from syncing the log's stores.
    fn without_other_syncs(&self, sync: impl FnOnce() -> Result<()>) -> Result<()> {
        match self.member() {
            Some(member) => member.backlog.alone(sync),
            None => sync(),
        }
    }

    /// Truncates a sealed store to free its unused preallocated space, and then syncs the store.
    /// Does nothing if only a little space is unused.
    pub(crate) fn trim(&self, store: &Store, end: u64) {
        const WORTH: u64 = 512;
        if store.reserved().saturating_sub(end) <= end / WORTH {
            return;
        }
        self.cut_space(store, || store.trim(end));
    }

    /// Runs `cut`, which frees space of `store`, and then syncs the store. Without the sync, a power
    /// cut could take back space that something else has used since.
    pub(crate) fn cut_space(&self, store: &Store, cut: impl FnOnce() -> Result<()>) {
        let mut wakes = self.shared.wakes();
        {
            let leader = Leader::new(self, Some(lock(&self.sync_stage)));
            if self.shared.check_poison().is_ok() {
                match cut() {
                    Ok(()) => {
                        if let Err(error) = self.sync_store(store) {
                            self.poison(&mut lock(&self.write_stage), error, &mut wakes);
                        }
                    }
                    Err(error) => self.shared.upkeep_failed("freeing reserved space", &error),
                }
            }
            leader.done();
        }
        // Wake a waiting thread, if any, to lead the next commit.
        self.hand_over();
    }

    /// Writes encoded records without a sync. Returns the offset after the last written record.
    fn write_out(&self, stage: &mut WriteStage, taken: Taken, wakes: &mut Wakes) -> Result<u64> {
        stage.written_groups.extend(taken.group);
        stage.writing = true;
        let holds = taken.holds;
        let mut unwritten = taken.chunks;
        let chunks = unwritten.len();
        let time = if chunks > 0 { self.begin_write(stage) } else { 0 };
        for (index, mut chunk) in unwritten.drain(..).enumerate() {
            let durable_end = (index + 1 == chunks).then(|| self.shared.durable_end());
            if finish_frames(&mut chunk, time, durable_end).is_none() {
                let error = Error::internal(chunk.store.path(), "a buffered frame is incomplete");
                stage.writing = false;
                return Err(self.poison(stage, error, wakes));
            }
            let failed = self.write_chunk(stage, &chunk).err();
            self.counters.written_bytes.fetch_add(chunk.bytes.len() as u64, Ordering::Relaxed);
            if let Some(error) = failed {
                stage.writing = false;
                return Err(self.write_failed(stage, &chunk, chunks == 1, error, wakes));
            }
            chunk.segment.touch(time);
            chunk.store.publish(chunk.end_position());
            stage.note_write(&chunk, self.member());
            if chunk.bytes.capacity() <= self.shared.options.largest_kept_buffer() {
                stage.emptied.keep(chunk.bytes);
            }
            stage.emptied.keep_frames(chunk.timed);
        }
        stage.writing = false;
        self.shared.ends.set_written(taken.end);
        self.shared.metrics.written(taken.accepted, taken.end, self.shared.durable_end());
        stage.emptied.keep_lists(unwritten, holds);
        Ok(taken.end)
    }

    /// Reads the clock, and returns the timestamp of the write.
    fn begin_write(&self, stage: &mut WriteStage) -> u64 {
        let now = self.shared.options.disk.now_nanos();
        stage.windows.iter_mut().for_each(|windows| windows.note_time(now));
        self.time_of_write(stage, now)
    }

    fn write_chunk(&self, stage: &mut WriteStage, chunk: &Chunk) -> Result<()> {
        if let Some(windows) = &mut stage.windows {
            windows.count(chunk.bytes.len() as u64);
            if let Some(window) = windows.for_chunk(chunk, || lock(&self.tail).segment_bytes()) {
                return chunk.store.copy(&mut window.map, [&chunk.bytes], chunk.position);
            }
        }
        self.counters.writes.fetch_add(1, Ordering::Relaxed);
        chunk.store.write(&chunk.bytes, chunk.position)
    }

    /// Tries to roll back a failed write. The rollback overwrites the records with zeros, and lets
    /// new records reuse their offsets. A rollback is possible only before the affected `append`
    /// calls return. If a rollback is impossible, this function poisons the log.
    fn write_failed(
        &self,
        stage: &mut WriteStage,
        chunk: &Chunk,
        alone: bool,
        error: Error,
        wakes: &mut Wakes,
    ) -> Error {
        // A rollback has three conditions. The mode must be `Durability::Always`, where `append`
        // returns only after the sync. The failed write must affect only the active segment.
        // Everything before the failed write must already be synced.
        let cuts_group_only = |tail: &Tail| {
            self.shared.options.durability == Durability::Always
                && alone
                && stage.dirty.is_empty()
                && tail.is_active(&chunk.store)
        };
        // Check `cuts_group_only` both before and after `cut`. `cut` runs without the `tail` lock,
        // so another thread can start a new segment between the two checks.
        let disk = self.shared.place.disk.as_ref();
        let is_cut = cuts_group_only(&lock(&self.tail))
            && self.without_other_syncs(|| chunk.store.cut(disk, chunk.position, chunk.bytes.len())).is_ok();
        let mut tail = lock(&self.tail);
        if !is_cut || !cuts_group_only(&tail) {
            drop(tail);
            return self.poison(stage, error, wakes);
        }
        let waiting = match tail.rewind(chunk) {
            Ok(group) => group,
            Err(error) => {
                drop(tail);
                return self.poison(stage, error, wakes);
            }
        };
        tracing::warn!(file = %chunk.store.path().display(), %error,
            "a write failed, and its records were removed from the log");
        let mut groups = std::mem::take(&mut stage.written_groups);
        groups.push(waiting);
        self.shared.ends.set_next(tail.next_offset());
        // Report the rollback as a truncation, because readers may already have seen the removed
        // records.
        let end = tail.next_offset();
        self.shared.truncations.note(end);
        // Do this under the `tail` lock. A `sync` that no longer sees the records sees the error.
        groups.iter().for_each(|group| self.values.watch_failure(group, &error));
        drop(tail);
        lock(&self.ages).cut_back(end);
        // Discard the later changes to named values too, because they may depend on the removed
        // records.
        groups.extend(self.values.roll_back(end, &error));
        wakes.settle(groups, &Err(error.clone()));
        error
    }

    /// Writes a mark after the last record, without a sync. A mark is an empty frame that means
    /// "all records before this frame are durable". Marks are read during crash recovery, and by
    /// followers in other processes. The next frame overwrites the mark.
    fn leave_mark(&self, stage: &WriteStage, end: u64) {
        let Some((store, position, ordinal)) = &stage.mark_place else { return };
        if !stage.dirty.is_empty() || self.shared.durable_end() != end {
            return;
        }
        // The mark is unnecessary if another commit follows at once. The frame headers of that
        // commit will show that the records below `end` are durable.
        if self.shared.options.durability == Durability::Always && lock(&self.tail).has_pending() {
            return;
        }
        if position.saturating_add(frame::HEADER_BYTES) > store.reserved() {
            return;
        }
        let header = Header { kind: Kind::Mark, timed: false, length: 0, ordinal: *ordinal, lag: Lag::ZERO };
        let bytes = frame::encode_header(&header, PayloadChecksum::of(b""), store.seed());
        // The mark is only a hint, so an error does not matter.
        if let Err(error) = store.write_hint(&bytes, *position) {
            tracing::debug!(%error, "no mark could be written after the last record");
        }
    }

    /// Flushes the buffers to make room for a batch of size `bytes`. With [`Durability::Always`],
    /// commits the records too.
    pub(crate) fn relieve(&self, bytes: u64) -> Result<()> {
        if self.shared.options.durability == Durability::Always {
            return self.commit_now();
        }
        self.write_bounded(|tail| tail.is_full(bytes))
    }

    /// Starts writing the buffered frames. Call it when the buffers have reached
    /// `WRITE_EVERY_BYTES`. If `large` is false, a background task writes the frames. If `large` is
    /// true, the calling thread writes them, unless another thread is already writing.
    pub(crate) fn write_piece(&self, large: bool) -> Result<()> {
        if !large {
            self.shared.tasks.write.demand();
            return Ok(());
        }
        match self.write_stage.try_lock() {
            Ok(stage) => drop(stage),
            Err(_) => return Ok(()),
        }
        self.write_ahead()
    }

    /// Writes encoded records if the buffers have reached `WRITE_EVERY_BYTES`, or if the log writes
    /// through.
    pub(crate) fn write_ahead(&self) -> Result<()> {
        if self.shared.options.write_through {
            return self.flush();
        }
        self.write_bounded(Tail::has_piece)
    }

    /// Like [`Writer::write_only`], but commits if too many bytes are unsynced.
    pub(super) fn write_bounded(&self, wanted: impl FnOnce(&Tail) -> bool) -> Result<()> {
        self.keep_bound(self.write_if(wanted)?)
    }

    /// Writes the encoded records without a sync, but only if `wanted` returns `true`. `wanted`
    /// runs under the `write_stage` lock. Returns the number of unsynced bytes.
    pub(crate) fn write_only(&self, wanted: impl FnOnce(&Tail) -> bool) -> Result<u64> {
        Ok(self.write_if(wanted)?.all)
    }

    #[inline]
    pub(super) fn keep_bound(&self, unsynced: Unsynced) -> Result<()> {
        if unsynced.all > self.shared.options.max_unsynced_bytes { self.commit_now() } else { Ok(()) }
    }

    #[inline]
    pub(super) fn sync_soon_if_due(&self, unsynced: Unsynced) {
        if unsynced.waiting >= self.sync_every_bytes {
            self.shared.tasks.commit.demand();
        }
    }

    fn write_if(&self, wanted: impl FnOnce(&Tail) -> bool) -> Result<Unsynced> {
        let mut wakes = self.shared.wakes();
        let leader = Leader::new(self, None);
        let outcome = {
            let mut stage = lock(&self.write_stage);
            self.check_whole(&mut stage, &mut wakes).and_then(|()| {
                let mut tail = lock(&self.tail);
                if wanted(&tail) {
                    let taken = tail.take(false, &mut stage.emptied);
                    drop(tail);
                    self.write_out(&mut stage, taken, &mut wakes)?;
                }
                Ok(stage.unsynced())
            })
        };
        leader.done();
        drop(wakes);
        outcome.inspect(|unsynced| self.sync_soon_if_due(*unsynced))
    }

    /// Frees the empty buffers. Those of a write that is under way stay.
    pub(crate) fn free_buffers(&self) {
        if let Ok(mut stage) = self.write_stage.try_lock() {
            stage.emptied = Buffers::default();
        }
        lock(&self.tail).free_buffers();
    }

    /// Whether a commit is needed: either some records are not durable yet, or a caller is waiting
    /// for a commit.
    pub(crate) fn has_uncommitted(&self) -> bool {
        {
            let tail = lock(&self.tail);
            if tail.has_pending() || tail.group().is_awaited() {
                return true;
            }
        }
        !lock(&self.write_stage).dirty.is_empty()
    }

    /// Asks the background task for a commit.
    pub(crate) fn demand_commit(&self) {
        if self.shared.background == Background::Inline {
            // Ignore the error here, because waiting callers get it from their group.
            let _ = self.commit_now();
        } else {
            self.commit_in_background();
        }
    }

    /// A log whose last commit was shared joins the next round of its journal.
    #[inline]
    pub(crate) fn commit_in_background(&self) {
        match &self.shared.tasks.commit_together {
            Some(demand) if self.member().is_some_and(Member::is_sharing) => demand(),
            _ => self.shared.tasks.commit.demand(),
        }
    }

    /// Whether the next commit is small enough for a shared journal, as things stand.
    pub(super) fn has_small_commit(&self) -> bool {
        // A thread that has this lock is writing a large piece.
        let Ok(stage) = self.write_stage.try_lock() else { return false };
        stage.unsynced_bytes + lock(&self.tail).pending_bytes() <= LARGEST_SHARED_BYTES
    }

    /// Writes all buffered records without a sync, and then runs `change`. During this call, no
    /// other thread can encode, write, or sync records. `change` may remove records, and must sync
    /// the remaining records with [`Writer::sync_written`]. If `change` succeeds, all waiting
    /// `append` calls return `Ok`. They return `Ok` even for records that `change` removed.
    ///
    /// The caller must hold the manifest lock. New `append` calls block on that lock while this
    /// function runs. If an error leaves the files in an unknown state, this function poisons the
    /// log.
    pub(crate) fn while_written<T>(
        &self,
        change: impl FnOnce(&mut WriteStage) -> Result<T, Failure>,
    ) -> Result<T> {
        let mut wakes = self.shared.wakes();
        lock(&self.tail).set_paused(true);
        let leader = Leader::new(self, Some(lock(&self.sync_stage)));
        let mut stage = lock(&self.write_stage);
        let written = self.check_whole(&mut stage, &mut wakes).and_then(|()| {
            let taken = lock(&self.tail).take(true, &mut stage.emptied);
            self.write_out(&mut stage, taken, &mut wakes)
        });
        // `change` may shorten or delete the store, and syncs it otherwise.
        stage.windows.iter_mut().for_each(|windows| windows.open = None);
        // Keep the tail unlocked during `change`, so that `submit` never blocks on disk I/O.
        let outcome = written.map_err(Failure::Refused).and_then(|_| change(&mut stage));
        if outcome.is_ok() {
            stage.close_window();
            stage.dirty.clear();
            stage.take_copies();
            stage.unsynced_bytes = 0;
            stage.mark_place = None;
            // The log may now end with a different record, so clear the cached timestamp.
            stage.last_nanos = None;
            wakes.settle(stage.written_groups.drain(..), &Ok(()));
        }
        lock(&self.tail).set_paused(false);
        drop(stage);
        leader.done();
        drop(wakes);
        let outcome = outcome.map_err(|failure| self.failed(failure));
        if outcome.is_err() {
            // Normally, the callback `change` syncs the records. After an error, they may still be
            // unsynced, so sync them here.
            let _ = self.commit_now();
        }
        // Wake a waiting thread, if any, to lead the next commit.
        self.hand_over();
        outcome
    }

    /// Syncs the dirty stores that match the predicate `kept`.
    #[track_caller]
    pub(crate) fn sync_written(
        &self,
        stage: &WriteStage,
        kept: impl Fn(&Store) -> bool,
    ) -> Result<(), Failure> {
        for store in stage.dirty.iter().filter(|store| kept(store)) {
            self.sync_store(store).map_err(Failure::Unknown)?;
        }
        Ok(())
    }
}

/// Writes the timestamp into the frames of `chunk`. If `durable_end` is set, also stores it in the
/// last frame. Returns `None` if a frame lies outside the chunk's buffer.
fn finish_frames(chunk: &mut Chunk, nanos: u64, durable_end: Option<u64>) -> Option<()> {
    let seed = chunk.store.seed();
    for timed in chunk.timed.drain(..) {
        let bytes = chunk.bytes.get_mut(timed.at..)?;
        let checksum = frame::set_time(bytes, &timed.header, timed.checksum, nanos, seed)?;
        if let Some(last) = chunk.last.as_mut().filter(|last| last.at == timed.at) {
            last.checksum = checksum;
        }
    }
    // The checksum covers the timestamp. So update the last frame's header only after the
    // timestamps are set.
    if let (Some(last), Some(durable_end)) = (&chunk.last, durable_end) {
        let offset = chunk.segment.base + u64::from(last.header.ordinal);
        let header = frame::Header { lag: frame::Lag::between(offset, durable_end), ..last.header };
        *chunk.bytes.get_mut(last.at..)?.first_chunk_mut()? =
            frame::encode_header(&header, last.checksum, seed);
    }
    Some(())
}
