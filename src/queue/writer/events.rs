//! Appends the records of a queue, and applies them to its state. Also gives up the jobs that cannot be read.
//!
//! Invariant: the state changes only when the log has accepted the record. After a failed append, both are
//! as before.

use std::ops::Range;

use super::Writer;
use super::plan::Load;
use super::reserve::Reserve;
use super::warnings::report;
use crate::error::{Error, Result};
use crate::log::Ticket;
use crate::queue::stored::read::{self, RunReader, StoredJob};
use crate::queue::stored::record::{self, Event, HEADER_BYTES, Outcome};
use crate::queue::stored::state::Location;

/// The log gets the reserve in small steps, because another program may take what it does not use.
const LEAST_RELEASE_BYTES: u64 = 16 << 10;

impl Writer {
    /// Appends records, all or none. It does not wait for a sync.
    pub(super) fn append(&mut self, events: &[Event<'_>]) -> Result<Ticket> {
        let mut bytes = Vec::with_capacity(events.iter().map(Event::least_length).sum());
        let mut records = Vec::with_capacity(events.len());
        for event in events {
            let start = bytes.len();
            event.encode_into(&mut bytes);
            records.push(start..bytes.len());
        }
        let slices = records.iter().map(|record| bytes.get(record.clone()).unwrap_or_default());
        let ticket = self.log.submit_batch(slices).wait()?;
        for (event, record) in events.iter().zip(&records) {
            self.note(event, record::stored_bytes(record.len() - HEADER_BYTES));
        }
        self.state.apply_all(events, ticket.offsets().start);
        debug_assert!(self.state.accounted_ids() >= self.state.totals.next_id, "a job has vanished");
        Ok(ticket)
    }

    /// Like [`Writer::append`], for records without which no job could end. They may use the reserve.
    pub(super) fn append_essential(&mut self, events: &[Event<'_>]) -> Result<Ticket> {
        let mut step = LEAST_RELEASE_BYTES.max(self.reserve.segment_bytes() / 8);
        let mut last_resorts = [Reserve::tighten, Reserve::squeeze].into_iter();
        loop {
            match self.append(events) {
                Err(error) if error.is_no_space() => {}
                appended => return appended,
            }
            if self.reserve.release(step)? {
                step = step.saturating_add(step / 2);
                continue;
            }
            let free_space = last_resorts.next().ok_or_else(|| self.reserve.shortfall(self.contents()))?;
            let contents = self.contents();
            free_space(&mut self.reserve, contents).map(Some).or_else(unless_no_space)?;
        }
    }

    /// Like [`Writer::append`], for `bytes` of records that can wait. They leave the reserve whole, as a push does.
    pub(super) fn append_if_room(&mut self, events: &[Event<'_>], bytes: u64) -> Result<Option<Ticket>> {
        if !self.has_room_for(bytes)? {
            return Ok(None);
        }
        self.append(events).map(Some).or_else(unless_no_space)
    }

    pub(super) fn has_room_for(&mut self, bytes: u64) -> Result<bool> {
        let admitted = self.admit(Load { bytes, ..Load::default() });
        Ok(admitted.map(Some).or_else(unless_no_space)? == Some(true))
    }

    /// Counts what a record of `bytes` means for the space, and for the waiting calls.
    fn note(&mut self, event: &Event<'_>, bytes: u64) {
        let useless = match event {
            Event::Job { .. } | Event::Reason { .. } => 0,
            Event::Status(_) | Event::Receipt(_) => bytes,
            Event::End { ids, job_bytes, .. } => {
                self.note_end_of_missing(ids.start);
                self.timers.stop_all(ids);
                self.isolation.stop_all(ids);
                self.wakes.pushers = true;
                bytes + job_bytes
            }
            // Otherwise, the checkpoint after one pass could be the reason for the next.
            Event::Checkpoint { .. } | Event::Part { .. } => 0,
        };
        let useless = useless + self.state.reasons.take_freed_bytes();
        self.tally.count_record(bytes, useless);
        self.checkpoints.count(event, bytes);
    }

    /// Makes it durable that damage may have cost more jobs than were counted.
    pub(in crate::queue) fn note_uncounted_loss(&mut self) -> Result<()> {
        report!(self, error;
            "damage hides whether the queue has lost jobs, and how many. Check the disk. If the queue was \
             restored to a point, restore a whole backup instead");
        self.state.totals.uncounted_losses = self.state.totals.uncounted_losses.saturating_add(1);
        self.checkpoints.is_overdue = true;
        self.checkpoint()?;
        self.log.sync()
    }

    /// Reads the job at `location`, or in a run the first one that is intact. The others are lost.
    pub(super) fn read_or_give_up(&mut self, location: &Location) -> Result<Option<StoredJob>> {
        match location {
            Location::Tracked(tracked) => {
                let job = read::tracked_job(&self.log, tracked)?;
                if job.is_none() {
                    self.give_up(tracked.id..tracked.id + 1)?;
                }
                Ok(job)
            }
            Location::Backlog(run) => self.next_of(&mut RunReader::new(&self.log, run), run.ids.clone()),
        }
    }

    /// Returns `None` if the queue has no such job, or has to give it up.
    pub(super) fn read_by_id(&mut self, id: u64) -> Result<Option<StoredJob>> {
        if let Some(tracked) = self.state.tracked(id) {
            return self.read_or_give_up(&Location::Tracked(tracked));
        }
        let Some(run) = self.state.backlog.run_with(id) else { return Ok(None) };
        let ids = id..run.ids.end;
        let mut reader = RunReader::from_id(&self.log, run, id);
        Ok(self.next_of(&mut reader, ids)?.filter(|job| job.header.id == id))
    }

    /// Returns the next intact job of a run that still has `ids`, and gives up those before it.
    pub(super) fn next_of(&mut self, reader: &mut RunReader, ids: Range<u64>) -> Result<Option<StoredJob>> {
        let job = reader.next()?;
        let first_intact = job.as_ref().map_or(ids.end, |job| job.header.id);
        if ids.start < first_intact {
            self.give_up(ids.start..first_intact)?;
        }
        if let Some(job) = &job {
            self.state.backlog.skip_to(job.header.id, job.offset());
        }
        Ok(job)
    }

    pub(super) fn give_up(&mut self, ids: Range<u64>) -> Result<()> {
        let tracked = self.state.tracked(ids.start).map(|job| job.offset);
        if let Some(offset) = tracked.or_else(|| self.state.backlog.run_with(ids.start).map(|run| run.offset))
        {
            self.seal_if_last_segment_has(offset)?;
        }
        // Their size is unknown.
        self.append_essential(&[Event::End { ids: ids.clone(), outcome: Outcome::Lost, job_bytes: 0 }])
            .map(drop)?;
        // A recovery can also give up the record after the damage, which may be the last checkpoint.
        self.checkpoints.is_overdue = true;
        report!(self, error, ids = tracing::field::debug(&ids);
            "these jobs are damaged, and the queue goes on without them. Check the disk");
        Ok(())
    }

    /// After a crash, a recovery would meet this damaged record, and could give up the new records beside it.
    pub(super) fn seal_if_last_segment_has(&mut self, offset: u64) -> Result<()> {
        let is_in_last = self.log.segments().last().is_some_and(|last| offset >= last.base);
        if is_in_last && self.reserve.bytes() >= self.plan().enough() {
            self.log.seal().map(Some).or_else(unless_no_space)?;
        }
        Ok(())
    }

    /// Notes that `job` has left the backlog, so that the search for the next one begins after it.
    pub(super) fn pass(&mut self, job: &StoredJob) {
        if !job.header.is_copy {
            self.state.backlog.skip_to(job.header.id + 1, job.offset() + 1);
        }
    }

    /// Ends a job that no worker has. Returns the space that it took.
    pub(super) fn end_tracked(&mut self, id: u64, outcome: Outcome) -> Result<u64> {
        let Some(tracked) = self.state.tracked(id) else { return Ok(0) };
        let Some(job) = self.read_or_give_up(&Location::Tracked(tracked))? else { return Ok(0) };
        let job_bytes = job.stored_bytes();
        self.append_essential(&[Event::End { ids: id..id + 1, outcome, job_bytes }]).map(|_| job_bytes)
    }
}

pub(super) fn unless_no_space<T>(error: Error) -> Result<Option<T>> {
    if error.is_no_space() { Ok(None) } else { Err(error) }
}
