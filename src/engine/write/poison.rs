//! Ends the work of a log after a fatal error, and passes the lead from one commit to the next.
//!
//! Invariant: after the log is poisoned, no append is acknowledged.

use crate::engine::wait::wakes::Wakes;
use crate::engine::write::Writer;
use crate::engine::write::unsynced::WriteStage;
use crate::error::{Error, Result};
use crate::manifest::file::Failure;
use crate::options::Durability;
use crate::support::sync::lock;

impl Writer {
    /// Returns an error if the log is poisoned or fully closed. In both cases, no more records will
    /// become durable.
    pub(crate) fn check_over(&self) -> Result<()> {
        self.shared.check_poison()?;
        let tail = lock(&self.tail);
        // While the log closes, it still commits its remaining records. Return `Closed` only after
        // these records are durable.
        let is_whole = !self.shared.is_writer || tail.next_offset() == self.shared.durable_end();
        if tail.is_closed() && is_whole {
            return Err(Error::Closed);
        }
        Ok(())
    }

    /// Poisons the log, and remembers the first fatal error. All pending appends fail, and so do
    /// all future ones. The caller must hold the `write_stage` lock.
    pub(super) fn poison(&self, stage: &mut WriteStage, error: Error, wakes: &mut Wakes) -> Error {
        tracing::error!(directory = %self.shared.place.directory.display(), %error, "the log is poisoned");
        let cause = self.shared.remember_poison(&error);
        self.shared.metrics.poisoned();
        stage.close_window();
        let mut groups = std::mem::take(&mut stage.written_groups);
        groups.push(lock(&self.tail).give_up());
        let poisoned = Error::Poisoned { cause };
        groups.extend(self.values.give_up(&poisoned));
        wakes.settle(groups, &Err(poisoned));
        wakes.add(self.shared.followers.all());
        error
    }

    /// Poisons the log after an error outside of a commit, for example a failed write to the
    /// manifest.
    pub(crate) fn poison_all(&self, error: Error) -> Error {
        let mut wakes = self.shared.wakes();
        let error = {
            let _sync = lock(&self.sync_stage);
            let mut stage = lock(&self.write_stage);
            self.poison(&mut stage, error, &mut wakes)
        };
        // Wake a waiting thread, if any, to lead the next commit.
        self.hand_over();
        error
    }

    /// If there are records to commit, wakes the thread that will run the next commit.
    pub(super) fn hand_over(&self) {
        let (group, pending) = {
            let tail = lock(&self.tail);
            (tail.group().clone(), tail.has_pending())
        };
        if let Some(leader) = group.next_leader() {
            leader.wake();
        } else if pending && self.shared.options.durability == Durability::Always {
            self.commit_in_background();
        }
    }

    /// Handles a failed manifest change. Poisons the log if the state on disk is unknown. Returns
    /// the error for the caller.
    pub(crate) fn failed(&self, failure: Failure) -> Error {
        match failure {
            Failure::Refused(error) => error,
            Failure::Unknown(error) => self.poison_all(error),
        }
    }
}
