//! Gives each record a timestamp.
//!
//! Records that are written together share one timestamp, which is stored in the first record's
//! frame. Invariant: timestamps never decrease, so a binary search can find a record by its
//! timestamp. If the clock jumps backwards, new records reuse the last timestamp until the clock
//! reaches that time again.

use crate::engine::write::Writer;
use crate::engine::write::early_records::YEAR_2000_NANOS;
use crate::engine::write::unsynced::WriteStage;
use crate::support::mutant::{self, Mutant};

/// If the clock jumps backwards by more than this value, the log emits one warning.
const SMALL_STEP_NANOS: u64 = 1_000_000_000;

impl Writer {
    /// Returns the timestamp for the current write, at which the clock shows `now`.
    #[inline]
    pub(super) fn time_of_write(&self, stage: &mut WriteStage, now: u64) -> u64 {
        let is_usual = |last: u64| now >= last.max(stage.usual_from) && now < stage.usual_until;
        if stage.last_nanos.is_some_and(is_usual) {
            stage.last_nanos = Some(now);
            return now;
        }
        self.time_after_check(stage, now)
    }

    #[inline(never)]
    fn time_after_check(&self, stage: &mut WriteStage, now: u64) -> u64 {
        // Use the cached timestamp if there is one. Otherwise, read the timestamp from the files.
        let last = stage.last_nanos.unwrap_or_else(|| self.last_time());
        if now.saturating_add(SMALL_STEP_NANOS) < last && !std::mem::replace(&mut stage.is_behind, true) {
            let seconds = (last - now) / 1_000_000_000;
            tracing::warn!(directory = %self.shared.place.directory.display(), seconds,
                "the clock went back. Until the clock catches up, new records reuse the last record's \
                 time");
        }
        let was_set = last < YEAR_2000_NANOS && now >= YEAR_2000_NANOS;
        let is_expected = (last.max(stage.usual_from)..stage.jumped_from).contains(&now);
        let is_unusual = !is_expected || was_set || stage.last_nanos.is_none();
        if is_unusual && self.observe_clock(stage, now, last) {
            // This thread must not lock the manifest.
            self.shared.tasks.keep.demand();
        }
        stage.is_behind &= now < last;
        let time = if mutant::on(Mutant::TimeGoesBack) { now } else { now.max(last) };
        stage.last_nanos = Some(time);
        stage.usual_until = if stage.is_behind || time < YEAR_2000_NANOS { 0 } else { stage.jumped_from };
        time
    }

    /// Returns the time when the last record was written, or 0 if the time is unknown.
    pub(super) fn last_time(&self) -> u64 {
        let Some(last) = self.shared.ends.written().checked_sub(1) else { return 0 };
        let view = self.shared.view();
        match view.written_at(last, self.shared.options.verify_reads) {
            Ok(time) => time.unwrap_or(0),
            Err(error) => {
                tracing::debug!(%error, "the time of the last record is unknown");
                0
            }
        }
    }
}
