//! Keeps what the log knows about the age of records whose timestamps are wrong.
//!
//! [`ClockMarks`] make records older, and [`EarlyRecords`] make them younger. Both are named values.
//! Invariant: retention uses only a time that this module has seen first. Otherwise, a clock that is
//! set in between would expire young records.

use std::ops::Range;
use std::sync::Arc;

use crate::change::Change;
use crate::engine::values::Values;
use crate::engine::wait::group::Group;
use crate::engine::write::Writer;
use crate::engine::write::clock::nanos_of;
use crate::engine::write::clock_marks::{self, ClockMarks};
use crate::engine::write::early_records::{self, EarlyRecords};
use crate::engine::write::unsynced::WriteStage;
use crate::manifest::History;
use crate::support::mutant::{self, Mutant};
use crate::support::sync::lock;

/// See the module's documentation.
pub(super) struct Ages {
    marks: ClockMarks,
    early: EarlyRecords,
}

impl Ages {
    /// Reads the named values of a log that ends at `end`.
    pub(super) fn load(values: &Values, history: &History, end: u64) -> Ages {
        let marks = values.get(clock_marks::KEY).and_then(|bytes| ClockMarks::decode(&bytes, history));
        let early = values.get(early_records::KEY).and_then(|bytes| EarlyRecords::decode(&bytes, history));
        let early = early.filter(|_| !mutant::on(Mutant::EarlyRecordsForgotten));
        let mut ages = Ages { marks: marks.unwrap_or_default(), early: early.unwrap_or_default() };
        ages.cut_back(end);
        ages
    }

    /// Forgets the records from `end` on, because new records will reuse their offsets.
    pub(super) fn cut_back(&mut self, end: u64) {
        self.marks.cut_back(end);
        self.early.cut_back(end);
    }
}

/// One reading of the clock, and the marks that are valid with it.
#[derive(Default)]
pub(crate) struct ClockReading {
    pub(crate) nanos: u64,
    marks: ClockMarks,
}

impl ClockReading {
    /// Returns the offset below which the marks show that all records are older than `nanos`.
    pub(crate) fn marked_older_than(&self, nanos: u64) -> u64 {
        self.marks.older_than(nanos)
    }
}

impl Writer {
    fn age_limit(&self) -> Option<u64> {
        let retention = &self.shared.options.retention;
        retention.usual.age.or(retention.held.age).map(nanos_of)
    }

    /// Takes note of the clock. `last` is the timestamp of the newest record. Returns whether the
    /// early records have changed.
    ///
    /// Marks exist only while a record's time is further ahead than the age limit. So the marks of a
    /// clock that was wrongly behind disappear when somebody corrects that clock.
    pub(super) fn observe_clock(&self, stage: &mut WriteStage, now: u64, last: u64) -> bool {
        let Some(age) = self.age_limit() else { return false };
        let written = self.shared.view().front..self.shared.ends.written();
        let Ages { marks, early } = &mut *lock(&self.ages);
        let before = early.clone();
        marks.cut_front(written.start);
        early.cut_front(written.start);
        early.observe(now, last, written.clone());
        let latest = if mutant::on(Mutant::EarlyRecordsStay) { last } else { early.latest(last) };
        if latest > now.saturating_add(age) {
            marks.note(self.shared.ends.next(), now, age);
            marks.cut_front(written.start);
        } else {
            *marks = ClockMarks::default();
        }
        stage.usual_from = if early.is_clock_behind() { u64::MAX } else { latest };
        *early != before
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
        ClockReading { nanos, marks: lock(&self.ages).marks.clone() }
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

    /// Queues both named values, as far as they have changed. Returns whether it queued any. The
    /// caller must hold the manifest's lock, so that the offsets and the epoch belong together.
    pub(crate) fn queue_ages(&self) -> bool {
        let marks = lock(&self.ages).marks.encode(self.shared.view().history.current().id);
        let queued = [self.queue_clock_value(clock_marks::KEY, marks), self.queue_early_records()];
        queued.iter().any(Option::is_some)
    }

    /// Like [`Writer::queue_ages`], for the one value whose loss could cost records.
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
            _ => false,
        }
    }
}
