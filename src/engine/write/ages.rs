//! Keeps what the log knows about the age of records whose timestamps are wrong.
//!
//! [`ClockMarks`] make records older, and [`EarlyRecords`] and [`ClockJumps`] make them younger.
//! All three are named values.
//!
//! Invariant: retention uses only a time that this module has seen first. Otherwise, a clock that is
//! set in between would expire young records.

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use crate::change::Change;
use crate::engine::values::Values;
use crate::engine::wait::group::Group;
use crate::engine::write::Writer;
use crate::engine::write::clock_jumps::{self, ClockJumps, Clocks, JumpWatch, least_jump};
use crate::engine::write::clock_marks::{self, ClockMarks};
use crate::engine::write::early_records::{self, EarlyRecords};
use crate::engine::write::unsynced::WriteStage;
use crate::manifest::History;
use crate::options::retention::nanos_of;
use crate::support::mutant::{self, Mutant};
use crate::support::sync::lock;

/// See the module's documentation.
pub(super) struct Ages {
    marks: ClockMarks,
    early: EarlyRecords,
    jumps: ClockJumps,
    /// `None` until the log first reads the clock.
    watch: Option<JumpWatch>,
}

impl Ages {
    /// Reads the named values of a log that ends at `end`.
    pub(super) fn load(values: &Values, history: &History, end: u64) -> Ages {
        let marks = values.get(clock_marks::KEY).and_then(|bytes| ClockMarks::decode(&bytes, history));
        let early = values.get(early_records::KEY).and_then(|bytes| EarlyRecords::decode(&bytes, history));
        let early = early.filter(|_| !mutant::on(Mutant::EarlyRecordsForgotten));
        let jumps = values.get(clock_jumps::KEY).and_then(|bytes| ClockJumps::decode(&bytes, history));
        let jumps = jumps.filter(|_| !mutant::on(Mutant::JumpForgotten));
        let mut ages = Ages {
            marks: marks.unwrap_or_default(),
            early: early.unwrap_or_default(),
            jumps: jumps.unwrap_or_default(),
            watch: None,
        };
        ages.cut_back(end);
        ages
    }

    /// Forgets the records from `end` on, because new records will reuse their offsets.
    pub(super) fn cut_back(&mut self, end: u64) {
        self.marks.cut_back(end);
        self.early.cut_back(end);
        self.jumps.cut_back(end);
    }

    /// Returns by how much the clock has jumped since the last call, if that counts.
    fn find_jump(&mut self, clocks: Clocks, last: u64, age: u64) -> Option<i128> {
        // If the log has seen the clock go back, timestamps in the future do not show that it is too early.
        let latest = self.early.latest(last).min(self.jumps.last_seen().unwrap_or(u64::MAX));
        let watch = self.watch.get_or_insert_with(|| JumpWatch::new(clocks));
        watch.observe(clocks, latest, least_jump(age)).filter(|_| !mutant::on(Mutant::JumpUnnoticed))
    }
}

/// Counts the findings about the clock whose loss could cost records, and those that are stored.
#[derive(Default)]
pub(crate) struct ClockNews {
    found: AtomicU64,
    stored: AtomicU64,
}

impl ClockNews {
    /// Calls `store`, unless all findings are stored. They count as stored only when it has returned, so
    /// a second caller does not return before that.
    #[inline]
    pub(crate) fn store_with(&self, store: impl FnOnce()) {
        let found = self.found.load(Ordering::Acquire);
        if found > self.stored.load(Ordering::Acquire) {
            store();
            self.stored.fetch_max(found, Ordering::AcqRel);
        }
    }
}

/// One reading of the clock, and the marks and jumps that are valid with it.
#[derive(Default)]
pub(crate) struct ClockReading {
    pub(crate) nanos: u64,
    marks: ClockMarks,
    jumps: ClockJumps,
}

impl ClockReading {
    /// Returns the offset below which all records are really older than `nanos`. `stamped_before`
    /// gives the offset below which they look older than a time.
    pub(crate) fn older_than(&self, nanos: u64, stamped_before: impl FnMut(u64) -> u64) -> u64 {
        self.jumps.older_than(nanos, stamped_before).max(self.marks.older_than(nanos))
    }
}

impl Writer {
    fn age_limit(&self) -> Option<u64> {
        let retention = &self.shared.options.retention;
        retention.usual.age.or(retention.held.age).map(nanos_of)
    }

    /// Takes note of the clock. `last` is the timestamp of the newest record. Returns whether that adds
    /// to the [`ClockNews`].
    ///
    /// Marks exist only while a record's time is further ahead than the age limit. So the marks of a
    /// clock that was wrongly behind disappear when somebody corrects that clock.
    pub(super) fn observe_clock(&self, stage: &mut WriteStage, now: u64, last: u64) -> bool {
        let Some(age) = self.age_limit() else {
            stage.jumped_from = u64::MAX;
            return false;
        };
        let clocks = Clocks { wall_nanos: now, boot_millis: self.shared.options.disk.boot_millis() };
        let written = self.shared.view().front..self.shared.ends.written();
        let ages = &mut *lock(&self.ages);
        let before = ages.early.clone();
        ages.marks.cut_front(written.start);
        ages.early.cut_front(written.start);
        ages.jumps.cut_front(written.start);
        let jump = ages.find_jump(clocks, last, age).filter(|_| !written.is_empty());
        let Ages { marks, early, jumps, .. } = ages;
        if let Some(jump) = jump {
            self.warn_of_jump(jump);
            jumps.note(jump, now, written.end, last);
            *marks = ClockMarks::default();
        }
        early.observe(now, last, written.clone());
        let latest = if mutant::on(Mutant::EarlyRecordsStay) { last } else { early.latest(last) };
        // A jump that was taken back while the log was closed has left a time in the future too.
        if latest.max(jumps.last_seen().unwrap_or(0)) > now.saturating_add(age) {
            marks.note(self.shared.ends.next(), now, age);
            marks.cut_front(written.start);
        } else {
            *marks = ClockMarks::default();
        }
        stage.usual_from = if early.is_clock_behind() { u64::MAX } else { latest.max(now) };
        stage.jumped_from = now.saturating_add(least_jump(age));
        stage.usual_until = stage.usual_until.min(stage.jumped_from);
        let is_news = jump.is_some() || *early != before;
        self.clock_news.found.fetch_add(is_news.into(), Ordering::AcqRel);
        is_news
    }

    /// The next write warns of a jump backwards.
    fn warn_of_jump(&self, jump: i128) {
        if jump > 0 {
            tracing::warn!(directory = %self.shared.place.directory.display(), seconds = jump / 1_000_000_000,
                "the clock jumped ahead. Retention does not count that time in the age of the earlier records");
        }
    }

    /// Reads the clock for retention. The caller must hold the manifest's lock.
    pub(crate) fn review_clock(&self) -> ClockReading {
        if self.age_limit().is_none() {
            return ClockReading::default();
        }
        let mut stage = lock(&self.write_stage);
        let last = stage.last_nanos.unwrap_or_else(|| self.last_time());
        let nanos = self.shared.options.disk.now_nanos();
        self.observe_clock(&mut stage, nanos, last);
        let ages = lock(&self.ages);
        ClockReading { nanos, marks: ages.marks.clone(), jumps: ages.jumps.clone() }
    }

    /// Returns the end of those among the `stamped` records that are really older than `limit`.
    /// `last` is the timestamp of the last one.
    pub(crate) fn without_early(&self, stamped: Range<u64>, last: u64, limit: u64, now: u64) -> u64 {
        if mutant::on(Mutant::EarlyRecordsExpire) {
            return stamped.end;
        }
        let mut stage = lock(&self.write_stage);
        let early = &mut lock(&self.ages).early;
        // A crash may have come before the span was stored, or an older release wrote the records.
        early.note_timestamp(stamped.clone(), last, now);
        stage.usual_from = early.latest(stage.usual_from);
        early.first_since(limit).map_or(stamped.end, |first| first.min(stamped.end))
    }

    /// Queues the named values, as far as they have changed. Returns whether it queued any. The
    /// caller must hold the manifest's lock, so that the offsets and the epoch belong together.
    pub(crate) fn queue_ages(&self) -> bool {
        let epoch = self.shared.view().history.current().id;
        let marks = lock(&self.ages).marks.encode(epoch);
        let jumps = lock(&self.ages).jumps.encode(epoch);
        let queued = [
            self.queue_clock_value(clock_marks::KEY, marks),
            self.queue_clock_value(clock_jumps::KEY, jumps),
            self.queue_early_records(),
        ];
        queued.iter().any(Option::is_some)
    }

    /// Like [`Writer::queue_ages`], for the one value that an opening must store.
    pub(crate) fn queue_early_records(&self) -> Option<Arc<Group>> {
        let early = lock(&self.ages).early.encode(self.shared.view().history.current().id);
        self.queue_clock_value(early_records::KEY, early)
    }

    fn queue_clock_value(&self, key: &str, new: Option<Vec<u8>>) -> Option<Arc<Group>> {
        let old = self.values.latest(key);
        if old == new || old.as_ref().is_some_and(|old| !self.is_clock_value(key, old)) {
            return None;
        }
        let change = Change::values().only_if(key, old.as_deref());
        let queued = self.put(&match new {
            Some(new) => change.put(key, new),
            None => change.remove(key),
        });
        queued.inspect_err(|error| self.shared.upkeep_failed("saving the age of records", error)).ok()
    }

    /// Whether a named value is one in which the log keeps the ages of records.
    pub(crate) fn is_clock_value(&self, key: &str, value: &[u8]) -> bool {
        match key {
            clock_marks::KEY => ClockMarks::decode(value, &self.shared.view().history).is_some(),
            early_records::KEY => EarlyRecords::decode(value, &self.shared.view().history).is_some(),
            clock_jumps::KEY => ClockJumps::decode(value, &self.shared.view().history).is_some(),
            _ => false,
        }
    }
}
