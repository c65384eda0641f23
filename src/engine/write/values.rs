//! Orders named values behind records.
//!
//! Invariant: a named value becomes durable only after all earlier records are durable.

use std::sync::Arc;

use crate::change::Change;
use crate::engine::wait::group::Group;
use crate::engine::write::Writer;
use crate::error::{Error, Result};
use crate::position::{Misfit, Position};
use crate::support::mutant::{self, Mutant};
use crate::support::sync::lock;

impl Writer {
    /// Queues a change of named values.
    pub(crate) fn put(&self, change: &Change) -> Result<Arc<Group>> {
        self.values.push(change, || {
            let end = self.end_if_open()?;
            let value =
                change.values.first().filter(|_| change.is_commit).and_then(|(_, value)| value.as_deref());
            value
                .map(Position::from_bytes)
                .transpose()?
                .map_or(Ok(()), |position| self.check_commit(position, end))?;
            Ok(end.offset)
        })
    }

    /// Returns an error if a log that ends at `end` never had `position`. A position of another epoch
    /// may come from before a truncation or a restore. Holds and `resume` deal with that.
    pub(crate) fn check_commit(&self, position: Position, end: Position) -> Result<()> {
        if mutant::on(Mutant::CommitUnchecked) {
            return Ok(());
        }
        if position.uuid != end.uuid {
            return Err(Error::PositionMismatch { position, why: Misfit::OtherLog });
        }
        if position.epoch == end.epoch && position.offset > end.offset {
            return Err(Error::out_of_range(position.offset, self.shared.offsets()));
        }
        Ok(())
    }

    /// Returns an error if the log does not accept changes, for example because it is closed or
    /// poisoned.
    fn end_if_open(&self) -> Result<Position> {
        let tail = lock(&self.tail);
        tail.check_gate()?;
        self.shared.check_poison()?;
        Ok(tail.end())
    }

    /// Makes all earlier records durable.
    fn sync_records(&self) -> Result<()> {
        match self.records_to_sync()? {
            Some(group) => self.wait(&group),
            None => Ok(()),
        }
    }

    /// Syncs the records before a batch of values is written. Fails if a rollback has removed some
    /// of these records.
    pub(crate) fn sync_for_batch(&self) -> Result<()> {
        self.sync_records()?;
        // A rollback removes the records first, and then discards the batch. It holds `write_stage`
        // for both steps. So wait for that lock before the check.
        drop(lock(&self.write_stage));
        self.values.check_batch()
    }

    /// Returns the `Group` of the next commit, or `None` if all records are durable.
    pub(crate) fn records_to_sync(&self) -> Result<Option<Arc<Group>>> {
        let tail = lock(&self.tail);
        // Hold the `tail` lock during `check_poison`. Otherwise, another thread could poison the
        // log between the check and the call to `tail.group()`. The returned group would never get
        // a result, so the caller would wait forever.
        self.shared.check_poison()?;
        Ok((tail.next_offset() != self.shared.durable_end()).then(|| tail.group().clone()))
    }
}
