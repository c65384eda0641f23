//! The operations of a run that have several steps, or checks of their own.

use std::io::Write;

use stonelog::Durability;
use stonelog::internals::LogInternals;

use super::{Observer, Running, Trouble, Writes, same, share};
use crate::model::Model;
use crate::op::Op;

impl Running<'_> {
    /// Notes what an append that has returned promises, also for the submitted records before it.
    pub(super) fn note_append(&self, model: &mut Model) {
        if self.setup.durability == Durability::Always {
            model.acknowledged = model.end();
        }
        if self.setup.writes != Writes::Buffered {
            model.flushed = model.end();
        }
    }

    pub(super) fn flush(&mut self, model: &mut Model, observer: &mut Observer<'_>) -> Result<(), Trouble> {
        if self.setup.durability == Durability::Always {
            return self.step(Op::Sync, model, observer);
        }
        let flushed = self.log.flush();
        self.tell(model, observer)?;
        flushed?;
        model.flushed = model.end();
        Ok(())
    }

    pub(super) fn snapshot(
        &mut self,
        eighths: u8,
        truncates: bool,
        model: &mut Model,
        observer: &mut Observer<'_>,
    ) -> Result<(), Trouble> {
        self.step(Op::Sync, model, observer)?;
        let (offset, bytes) =
            (share(self.log.offsets(), eighths).max(model.snapshots.lowest()), model.content(700));
        model.snapshots.begin(offset, bytes.clone());
        model.front_under_way = truncates.then_some(offset);
        let saved = self.log.save_snapshot(offset).and_then(|mut snapshot| {
            // A commit reports the error of a write.
            let _ = snapshot.write_all(&bytes);
            if truncates { snapshot.commit_and_truncate() } else { snapshot.commit() }
        });
        self.tell(model, observer)?;
        saved?;
        model.snapshots.acknowledge();
        model.front = model.front_under_way.take().unwrap_or(model.front);
        Ok(())
    }

    pub(super) fn install(&mut self, model: &mut Model, observer: &mut Observer<'_>) -> Result<(), Trouble> {
        let (offset, bytes, before) = (model.end() + 5, model.content(700), model.snapshots.clone());
        model.save(self.log.position(self.log.durable_end()));
        model.snapshots.begin_install(offset, bytes.clone());
        model.reset_under_way = Some(offset);
        let installed = self.log.install_snapshot(offset).and_then(|mut snapshot| {
            let _ = snapshot.write_all(&bytes);
            snapshot.commit()
        });
        self.tell(model, observer)?;
        if installed.is_err() && !self.disk.has_crashed() && !self.is_poisoned() {
            model.snapshots = before;
        }
        installed?;
        (model.reset_under_way, model.front) = (None, offset);
        model.restart(offset);
        model.cut(offset);
        model.snapshots.acknowledge();
        self.tickets.clear();
        Ok(self.values_settled(model)?)
    }

    pub(super) fn seal(&mut self, model: &mut Model, observer: &mut Observer<'_>) -> Result<(), Trouble> {
        let sealed = self.log.seal();
        self.tell(model, observer)?;
        sealed?;
        model.acknowledged = model.end();
        let unsealed =
            self.log.segments().into_iter().find(|segment| !segment.sealed && segment.base < segment.end);
        Ok(same("seal", unsealed, None)?)
    }

    pub(super) fn small_disk(
        &mut self,
        pages: u8,
        model: &mut Model,
        observer: &mut Observer<'_>,
    ) -> Result<(), Trouble> {
        /// Enough for a MANIFEST, a few spare segments, and one record.
        const LEAST_PAGES: u8 = 120;
        const APPEND: Op = Op::Append(60_000);
        self.heal();
        self.step(Op::Fill(LEAST_PAGES.saturating_add(pages)), model, observer)?;
        let is_full = |outcome| match outcome {
            Err(Trouble::Refused(error)) if error.is_no_space() => Ok(true),
            outcome => outcome.map(|()| false),
        };
        while !is_full(self.step(APPEND, model, observer))? {}
        self.reconcile(model)?;
        // A reader keeps the file of its last record open.
        self.follower = self.log.follow(self.log.durable_end());
        for op in [Op::TruncateFront(8), APPEND] {
            if is_full(self.step(op, model, observer))? {
                return Err(format!("G10: {op} finds no space, although no record is needed").into());
            }
        }
        Ok(())
    }
}
