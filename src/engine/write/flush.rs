//! Hands records to the kernel without a sync, so that they survive the end of the process.
//!
//! Other processes learn of a sync from its mark, or from the next frame. A flush during the sync
//! takes the mark's place, and its frame names the sync before. Invariant: if no write follows such
//! a flush, the log syncs once more, and so leaves a mark. A flush can meet that sync too. Its frame
//! then names the first sync, so a third one follows only if the second has acknowledged records.

use std::sync::atomic::Ordering;
use std::time::Duration;

use crate::disk::Background;
use crate::engine::write::Writer;
use crate::engine::write::unsynced::WriteStage;
use crate::error::Result;
use crate::support::mutant::{self, Mutant};
use crate::support::sync::lock;

/// How long the log waits for a write that makes the extra sync unnecessary.
const PAUSE: Duration = Duration::from_millis(50);

impl Writer {
    /// Returns when the kernel has all records that had an offset before this call.
    pub(crate) fn flush(&self) -> Result<()> {
        let end = self.shared.ends.next();
        if !self.shared.is_writer || self.shared.ends.written() >= end {
            return self.shared.check_poison();
        }
        self.has_flushed.store(true, Ordering::Relaxed);
        if mutant::on(Mutant::FlushUnbounded) {
            return self.write_only(|_| true).map(drop);
        }
        let written = self.write_bounded(|tail| tail.pending_bytes() > 0);
        // The write's own error can be `NoSpace`, which would tell the caller to try again.
        written.or_else(|error| self.shared.check_poison().and(Err(error)))
    }

    /// Call this when a commit has ended.
    pub(super) fn note_missing_mark(&self, stage: &mut WriteStage) {
        stage.owes_mark = !stage.dirty.is_empty()
            && self.has_flushed.load(Ordering::Relaxed)
            && !mutant::on(Mutant::MarkStaysMissing);
        match self.shared.background {
            _ if !stage.owes_mark => {}
            Background::Threads => self.shared.tasks.write.demand_within(PAUSE),
            Background::Inline => self.shared.tasks.write.demand(),
        }
    }

    /// Asks for a commit if no frame shows the last one.
    pub(crate) fn make_up_for_mark(&self) {
        if !self.has_flushed.load(Ordering::Relaxed) {
            return;
        }
        let mut stage = lock(&self.write_stage);
        if std::mem::take(&mut stage.owes_mark) {
            stage.is_make_up_due = true;
            self.shared.tasks.commit.demand();
        }
    }

    /// Whether [`Writer::make_up_for_mark`] has asked for the commit that begins now.
    pub(super) fn take_make_up(&self) -> bool {
        self.has_flushed.load(Ordering::Relaxed)
            && std::mem::take(&mut lock(&self.write_stage).is_make_up_due)
    }
}
