//! The calls other than appends and reads: changes, syncs, retention, captures, and closing.
//!
//! Invariant: each call first takes its place in the order of calls, and then asks the component that
//! does the work. [`Core::retain`] and [`Core::close`] leave the first step to their callers.

use std::ops::Range;
use std::sync::Arc;

use crate::change::{Change, Truncation};
use crate::engine::capture::{self, Capture};
use crate::engine::core::Core;
use crate::engine::core::order::Rest;
use crate::engine::core::turns::Delays;
use crate::engine::upkeep::{Replaces, Space};
use crate::engine::values::check_sizes;
use crate::engine::wait::group::{Group, Work};
use crate::engine::write::Counters;
use crate::error::{Error, Result};
use crate::manifest::ConsumerInfo;
use crate::manifest::consumers::owner_of;
use crate::manifest::snapshots::{self, Entry};
use crate::options::retention::Held;
use crate::options::{Durability, MIN_SEGMENT_BYTES};
use crate::position::Position;
use crate::support::mutant::{self, Mutant};

impl Core {
    /// Applies `change` and waits until it is durable. A lazy change does not wait for the disk.
    pub(crate) fn change(&self, change: &Change) -> Result<()> {
        self.await_earlier_calls();
        match change.truncation {
            Some(truncation) => self.changes.truncate(truncation, change),
            None => {
                let group = self.writer.put(change)?;
                if change.lazy { Ok(()) } else { self.changes.wait_for_values(&group) }
            }
        }
    }

    /// Starts `change` without waiting. `explain` can replace the error if the log refuses it.
    pub(crate) fn start(
        &self,
        change: Change,
        explain: impl FnOnce(Error) -> Error + Send + 'static,
    ) -> Result<Rest> {
        if let Some(truncation) = change.truncation {
            let job =
                move |core: &Core| core.changes.truncate(truncation, &change).map(|()| None).map_err(explain);
            return Ok((self.queue_turn(self.delays_of(truncation), job), Work::Turn));
        }
        check_sizes(&change)?;
        let lazy = change.lazy;
        let (group, work) =
            self.in_order(move |core| Ok((core.writer.put(&change).map_err(explain)?, Work::Values)))?;
        group.expect_hearing();
        if !lazy {
            self.demand(work);
        }
        Ok((group, work))
    }

    /// Appends may overtake the removal of old, durable records, because neither affects the other.
    fn delays_of(&self, truncation: Truncation) -> Delays {
        match truncation {
            Truncation::Front(offset)
                if !self.turns.delay_appends() && offset <= self.shared.durable_end() =>
            {
                Delays::Changes
            }
            _ => Delays::Everything,
        }
    }

    /// Syncs all records and values that were added before this call.
    pub(crate) fn sync(&self) -> Result<()> {
        self.await_earlier_calls();
        let synced = match self.request_sync()? {
            (group, Work::Values) => self.changes.wait_for_values(&group),
            (group, _) => self.writer.wait(&group),
        };
        // This call reports the failure, so the next call need not report it again.
        synced.inspect_err(|_| drop(self.values.take_unheard()))?;
        self.save_clock_news();
        Ok(())
    }

    /// See [`Log::flush`](crate::Log::flush).
    pub(crate) fn flush(&self) -> Result<()> {
        // A failed write is rolled back only together with its commit.
        if self.shared.options.durability == Durability::Always {
            return self.sync();
        }
        self.await_turn_to_append();
        if mutant::on(Mutant::FlushUnwritten) { Ok(()) } else { self.writer.flush() }
    }

    /// Starts a sync of all records and values that were added before this call.
    pub(crate) fn start_sync(&self) -> Result<Rest> {
        let (group, work) = self.in_order(Core::request_sync)?;
        if group.outcome().is_none() {
            self.demand(work);
        }
        Ok((group, work))
    }

    fn request_sync(&self) -> Result<Rest> {
        self.shared.check_poison()?;
        let rest = match self.values.request_sync() {
            Some(group) => (group, Work::Values),
            None => (self.writer.records_to_sync()?.unwrap_or_else(Group::settled), Work::Commit),
        };
        // Check last. A failure before this line is in `unheard`, and a later one fails the group.
        self.values.take_unheard()?;
        Ok(rest)
    }

    /// Waits until all earlier calls have taken effect, and until their named values are stored.
    /// Their errors go to their own callers, or to the next `sync`.
    pub(crate) fn await_earlier_values(&self) {
        self.await_earlier_calls();
        if let Some(group) = self.values.last_group() {
            let _ = self.changes.wait_for_values(&group);
        }
    }

    /// Takes a capture. If this process is the log's writer, the capture contains all records
    /// appended before this call.
    pub(crate) fn capture(&self) -> Result<Capture> {
        self.await_earlier_values();
        if self.reads.is_live() {
            capture::beside_writer(&self.shared, &self.reads)
        } else {
            capture::of_writer(&self.shared, &self.upkeep)
        }
    }

    /// Waits for the result of `group`. If no other thread does `work`, the caller does it.
    pub(crate) fn wait_for(&self, work: Work, group: &Arc<Group>) -> Result<()> {
        match work {
            Work::Commit => self.writer.wait(group),
            Work::Values => self.changes.wait_for_values(group),
            Work::Turn | Work::UnderWay => self.wait_for_turn(group),
        }
    }

    /// See [`SnapshotWriter::commit`](crate::SnapshotWriter::commit).
    pub(crate) fn publish_snapshot(&self, entry: Entry, replaces: Replaces, damaged: &[u64]) -> Result<()> {
        self.await_earlier_calls();
        self.changes.publish_snapshot(entry, replaces, damaged)
    }

    /// Returns an error if the log has passed `offset`, so that no snapshot can be installed there.
    pub(crate) fn check_install(&self, offset: u64) -> Result<()> {
        self.upkeep.check_install(offset, None)
    }

    /// See `Changes::await_running`.
    pub(crate) fn await_running_change(&self) {
        self.changes.await_running();
    }

    /// See [`Log::seal`](crate::Log::seal).
    pub(crate) fn seal(&self) -> Result<()> {
        self.await_earlier_calls();
        self.upkeep.seal_active(&mut *self.upkeep.changing()?)
    }

    /// See `Log::declare_damaged`.
    pub(crate) fn declare_damaged(&self, offsets: Range<u64>) -> Result<()> {
        self.await_earlier_calls();
        self.upkeep.declare_damaged(offsets)
    }

    /// Returns when each segment before the active one has its durable Seal.
    pub(crate) fn await_seals(&self) -> Result<()> {
        if self.writer.tail().rolled().is_empty() {
            return Ok(());
        }
        self.upkeep.seal_rolled(&mut *self.upkeep.changing()?)
    }

    /// Frees the space of the records that were removed before the log was opened.
    pub(crate) fn reclaim(&self) -> Result<()> {
        self.upkeep.reclaim_all()
    }

    /// Returns an error if a consumer with a file of its own must not commit `position`.
    pub(crate) fn check_commit(&self, position: Position) -> Result<()> {
        self.await_earlier_calls();
        let end = if self.reads.is_live() { self.reads.end_for(position)? } else { self.writer.tail().end() };
        self.writer.check_commit(position, end)
    }

    /// Whether the log gives a meaning to this named value. The key alone does not decide that.
    pub(crate) fn is_own_value(&self, key: &str, value: &[u8]) -> bool {
        owner_of(key, value).is_some()
            || snapshots::is_list(key, value)
            || self.writer.is_clock_value(key, value)
    }

    /// See [`Log::remove_snapshots`](crate::Log::remove_snapshots).
    pub(crate) fn remove_snapshots(self: &Arc<Core>) -> Result<()> {
        self.await_earlier_calls();
        let list = self.values.latest(snapshots::KEY).filter(|list| snapshots::is_list(snapshots::KEY, list));
        let Some(list) = list else { return self.check_writable() };
        let entries = snapshots::valid(Some(&list), &self.shared.view().history);
        self.change(&Change::values().only_if(snapshots::KEY, Some(&list)).remove(snapshots::KEY))?;
        self.upkeep.remove_snapshots(&Vec::from_iter(entries.iter().map(|entry| entry.id)));
        Ok(())
    }

    /// Refuses a change of the program that would remove one of the log's own named values, or replace it
    /// with something else.
    pub(crate) fn spare_own_values(&self, change: &Change) -> Result<()> {
        // All keys of the log have a slash, so most changes need no lookup.
        for (key, new) in change.values.iter().filter(|(key, _)| key.contains('/')) {
            let is_own = |value: &[u8]| self.is_own_value(key, value);
            if self.values.latest(key).as_deref().is_some_and(is_own) && !new.as_deref().is_some_and(is_own) {
                let why = format!(
                    "the log keeps a consumer, its snapshots or the age of records in the named value {key:?}, so \
                     nothing was changed. Leave this key as it is. Consumers and snapshots have their own \
                     methods for removal"
                );
                return Err(Error::InvalidOption { option: "values", why });
            }
        }
        Ok(())
    }

    /// See [`Log::shrink_to_fit`](crate::Log::shrink_to_fit).
    pub(crate) fn shrink_to_fit(self: &Arc<Core>) {
        self.writer.free_buffers();
        if self.shared.options.saves_space && !self.upkeep.large_spares().is_empty() {
            let core = self.clone();
            // Nobody waits for the outcome, because unused space does no harm.
            self.run_job(move || core.upkeep.changing().map(|manifest| core.upkeep.shrink_spares(&manifest)));
        }
    }

    /// For a queue: frees the space of prepared segments that a recovery does not need.
    pub(crate) fn shrink_spares(&self) -> Result<()> {
        self.upkeep.changing().map(|manifest| self.upkeep.shrink_spares(&manifest))
    }

    /// For a queue: see `Tail::set_tight`.
    pub(crate) fn set_tight(&self, step: Option<u64>) {
        self.writer.tail().set_tight(step);
    }

    /// For a queue: the space that the log takes for its next MANIFEST, before any reserve.
    pub(crate) fn missing_ballast(&self) -> Result<u64> {
        Ok(self.upkeep.changing()?.missing_ballast())
    }

    /// Deletes the files of removed segments now.
    pub(crate) fn remove_files(&self) {
        self.upkeep.remove_files();
    }

    /// For a queue: the space that is set aside beside the log's own.
    pub(crate) fn reserve_bytes(&self) -> Result<u64> {
        Ok(self.upkeep.changing()?.reserve_bytes())
    }

    /// For a queue: sets `bytes` aside, and returns them.
    pub(crate) fn set_reserve(&self, bytes: u64) -> Result<u64> {
        self.upkeep.changing()?.set_reserve(bytes).map(|()| bytes)
    }

    /// See [`Log::limit_segments`](crate::Log::limit_segments).
    pub(crate) fn limit_segments(&self, bytes: u64) {
        let bytes = bytes.max(MIN_SEGMENT_BYTES).min(self.shared.options.segment_bytes);
        self.writer.tail().set_segment_bytes(bytes);
    }

    /// Returns an error if the log is poisoned.
    pub(crate) fn check_poison(&self) -> Result<()> {
        self.shared.check_poison()
    }

    /// Returns an error if the log is read-only, closed or poisoned.
    pub(crate) fn check_writable(&self) -> Result<()> {
        self.writer.tail().check_gate()?;
        self.shared.check_poison()
    }

    /// See [`Log::consumers`](crate::Log::consumers).
    pub(crate) fn consumers(&self) -> Result<Vec<ConsumerInfo>> {
        self.upkeep.note_outside(self.upkeep.outside().all()?);
        self.upkeep.report_consumers();
        Ok(self.upkeep.consumers())
    }

    /// See [`Log::retain`](crate::Log::retain).
    pub(crate) fn retain(&self) -> Result<Range<u64>> {
        let removed = self.upkeep.retain(Space::Available, || self.changes.demand_values());
        self.save_clock_news();
        removed
    }

    /// Deletes what has expired, with its files. Starts the timer again if more can expire. A failure is
    /// only logged, because the timer tries again.
    pub(crate) fn apply_max_age(&self) {
        if self.check_writable().is_err() {
            return;
        }
        if let Err(error) = self.retain() {
            self.shared.upkeep_failed("deleting expired records", &error);
        }
        if let Err(error) = self.upkeep.expire_leftovers() {
            self.shared.upkeep_failed("deleting expired files in quarantine/ and repair/", &error);
        }
        self.upkeep.remove_files();
        if self.upkeep.needs_age_timer() {
            self.shared.start_age_timer();
        }
    }

    /// If the clock is behind, makes that durable before the first append. A failure is only logged, unless it
    /// poisons the log: a full disk must not keep the log from opening.
    pub(crate) fn check_clock(&self) -> Result<()> {
        let Ok(manifest) = self.upkeep.changing() else { return Ok(()) };
        self.writer.review_clock();
        let queued = self.writer.queue_early_records();
        drop(manifest);
        if let Some(Err(error)) = queued.map(|group| self.changes.wait_for_values(&group)) {
            self.shared.upkeep_failed("saving the age of records", &error);
        }
        self.shared.check_poison()
    }

    /// Stores what the log has found out about the clock. A restart without it could delete young records.
    #[inline]
    pub(super) fn save_clock_news(&self) {
        self.writer.clock_news().store_with(|| self.save_ages());
    }

    /// After a failure, the next retention tries again.
    #[cold]
    fn save_ages(&self) {
        // A log that takes no changes has nowhere to store them.
        let Ok(manifest) = self.upkeep.changing() else { return };
        self.writer.queue_ages();
        drop(manifest);
        if let Some(Err(error)) = self.values.last_group().map(|group| self.changes.wait_for_values(&group)) {
            self.shared.upkeep_failed("saving the age of records", &error);
        }
    }

    /// Runs retention if it is due, and deletes the files of dropped segments. A failure is only logged,
    /// because a log that cannot shrink should still take records.
    pub(super) fn delete_expired(&self) {
        let seals = self.writer.tail().unretained_seals();
        if (seals.is_some() || self.upkeep.may_expire())
            && let Err(error) = self.retain()
        {
            self.shared.upkeep_failed("deleting expired records", &error);
        }
        self.upkeep.remove_files();
        if let Some(seals) = seals {
            self.writer.tail().note_retained(seals);
        }
    }

    /// See [`Log::close`](crate::Log::close). Afterwards, no thread changes the log's files, even
    /// if closing has failed.
    pub(crate) fn close(&self) -> Result<()> {
        let outcome = self.changes.close();
        self.upkeep.end_work();
        outcome
    }

    /// Returns an error if no more records will become durable.
    pub(crate) fn check_over(&self) -> Result<()> {
        self.writer.check_over()
    }

    /// See [`Stats::expired_after_snapshot`](crate::Stats::expired_after_snapshot).
    pub(crate) fn expired_after_snapshot(&self) -> u64 {
        self.upkeep.expired_after_snapshot()
    }

    /// Returns the counters, the numbers of appended records and payload bytes, and the holds.
    pub(crate) fn counts(&self) -> (&Counters, (u64, u64), Vec<Held>) {
        let accepted = self.writer.tail().accepted();
        (self.writer.counters(), accepted, self.upkeep.held())
    }
}
