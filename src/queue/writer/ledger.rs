//! The log of a queue, the state that its records give, and the space that they take. All records pass here.
//!
//! Invariant: the state changes only when the log has accepted the record. After a failed append, both are
//! as before.

use std::borrow::Borrow;
use std::io;
use std::sync::Arc;

use super::damage::Damage;
use super::origin::Patience;
use super::plan::{Load, Plan};
use super::reserve::{Admission, Contents, Reserve};
use super::tally::Tally;
use super::warnings::Warnings;
use crate::disk::Disk;
use crate::disk::quota::Quota;
use crate::error::{Error, Result};
use crate::format::queue::{most_segment_bytes, segment_bytes_above};
use crate::log::{Log, Ticket};
use crate::manifest::OffsetRanges;
use crate::queue::settings::Settings;
use crate::queue::stored::losses::Losses;
use crate::queue::stored::read::RunReader;
use crate::queue::stored::record::{self, Event, HEADER_BYTES, Run};
use crate::queue::stored::replay::Replayed;
use crate::queue::stored::state::State;

/// The log gets the reserve in small steps, because another program may take what it does not use.
const LEAST_RELEASE_BYTES: u64 = 16 << 10;

pub(super) struct Ledger {
    pub(super) log: Log,
    pub(super) reserve: Reserve,
    pub(super) tally: Tally,
    pub(super) warnings: Warnings,
    pub(super) wakes: Wakes,
    pub(super) losses: Losses,
    settings: Settings,
    state: State,
    damage: Damage,
    /// That of the last take from the backlog. It keeps a store open.
    reader: Option<RunReader>,
    disk: Arc<dyn Disk>,
}

/// Which waiting calls may succeed now.
#[derive(Debug, Default)]
pub(in crate::queue) struct Wakes {
    pub(in crate::queue) pushers: bool,
}

impl Ledger {
    pub(super) fn new(log: Log, settings: Settings, quota: Arc<Quota>, mut replayed: Replayed) -> Ledger {
        let mut warnings = Warnings::new(log.clone());
        Ledger {
            reserve: Reserve::new(log.clone(), quota, most_segment_bytes(settings.max_bytes())),
            tally: Tally::after(&replayed),
            damage: Damage::after(&mut replayed, &mut warnings),
            warnings,
            wakes: Wakes::default(),
            losses: replayed.losses,
            settings,
            state: replayed.state,
            reader: None,
            disk: log.outer_disk(),
            log,
        }
    }

    pub(super) fn settings(&self) -> Settings {
        self.settings
    }

    pub(super) fn set_settings(&mut self, settings: Settings) {
        self.settings = settings;
    }

    pub(super) fn state(&self) -> &State {
        &self.state
    }

    /// For a change that no record shows, or only a later checkpoint.
    pub(super) fn state_mut(&mut self) -> &mut State {
        &mut self.state
    }

    pub(super) fn damage(&self) -> &Damage {
        &self.damage
    }

    pub(super) fn damage_mut(&mut self) -> &mut Damage {
        &mut self.damage
    }

    /// Takes the jobs in these records out of the state, until a repair.
    pub(super) fn set_missing(&mut self, damaged: &OffsetRanges) -> Result<()> {
        if self.damage.add(&self.log, &mut self.state, damaged, &mut self.warnings)? {
            // A recovery can also give up the record after the damage, which may be the last checkpoint.
            self.tally.demand_checkpoint();
            self.wakes.pushers = true;
        }
        Ok(())
    }

    /// Single takes then read ahead together, as one batch does.
    pub(super) fn reader_for_take(&mut self, run: &Run) -> RunReader {
        RunReader::new(&self.log, run).continuing(self.reader.take())
    }

    pub(super) fn keep_reader(&mut self, reader: RunReader) {
        self.reader = Some(reader).filter(|reader| !reader.is_finished());
    }

    /// When the first job of `run` was pushed. Its take then needs no second read.
    pub(super) fn peek_pushed_millis(&mut self, run: &Run) -> Result<Option<u64>> {
        let mut reader = self.reader_for_take(run);
        let Some(job) = reader.next()? else { return Ok(None) };
        let pushed_millis = job.header.pushed_millis;
        if job.header.id == run.ids.start {
            self.state.backlog.skip_to(job.header.id, job.offset());
            reader.put_back(job);
            self.keep_reader(reader);
        }
        Ok(Some(pushed_millis))
    }

    pub(super) fn truncate_front(&mut self, front: u64) -> Result<()> {
        // A deleted store takes space while it is open.
        self.reader = None;
        self.log.truncate_front(front)
    }

    pub(super) fn disk(&self) -> &dyn Disk {
        self.disk.as_ref()
    }

    /// Appends records, all or none. It does not wait for a sync.
    pub(super) fn append(&mut self, events: &[Event<'_>]) -> Result<Ticket> {
        self.append_each(events.iter(), Patience::WaitsForDisk)
    }

    /// Like [`Ledger::append`]. It goes through `events` several times.
    pub(super) fn append_each<'a>(
        &mut self,
        events: impl Iterator<Item: Borrow<Event<'a>>> + Clone,
        patience: Patience,
    ) -> Result<Ticket> {
        let mut bytes = Vec::with_capacity(events.clone().map(|event| event.borrow().least_length()).sum());
        let mut lengths = Vec::with_capacity(events.size_hint().0);
        events.clone().for_each(|event| {
            let start = bytes.len();
            event.borrow().encode_into(&mut bytes);
            lengths.push(bytes.len() - start);
        });
        let mut rest = bytes.as_slice();
        let records = lengths.iter().map(|length| rest.split_off(..*length).unwrap_or_default());
        let ticket = match patience {
            Patience::WaitsForDisk => self.log.submit_blocking(None, records)?,
            Patience::None => self.log.try_submit_batch(records)?,
        };
        for (event, length) in events.clone().zip(lengths) {
            self.note(event.borrow(), record::stored_bytes(length - HEADER_BYTES));
        }
        self.state.apply_all(events, ticket.offsets().start);
        debug_assert!(self.state.accounted_ids() >= self.state.totals.next_id, "a job has vanished");
        Ok(ticket)
    }

    /// Like [`Ledger::append`], for records without which no job could end. They may use the reserve.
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

    /// Like [`Ledger::append`], for `bytes` of records that can wait. They leave the reserve whole, as a push does.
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
            Event::End { ids, outcome, job_bytes } => {
                self.damage.note_end(ids, *outcome, &mut self.state.totals);
                self.wakes.pushers = true;
                bytes + job_bytes
            }
            // Otherwise, the checkpoint after one pass could be the reason for the next.
            Event::Checkpoint { .. } | Event::Part { .. } => 0,
        };
        let useless = useless + self.state.reasons.take_freed_bytes();
        self.tally.count_record(bytes, useless);
        self.tally.count_for_checkpoint(bytes, matches!(event, Event::Part { .. }));
    }

    pub(super) fn now_millis(&self) -> u64 {
        self.disk.now_millis()
    }

    pub(super) fn steady_millis(&self) -> u64 {
        self.disk.steady_millis()
    }

    pub(super) fn room_to_track(&self) -> u64 {
        self.settings.most_tracked().saturating_sub(self.state.tracked_jobs())
    }

    pub(super) fn contents(&self) -> Contents {
        let totals = &self.state.totals;
        let load = Load {
            jobs: self.state.jobs(),
            bytes: totals.job_bytes.saturating_add(self.state.reasons.bytes()),
            largest_bytes: totals.largest_bytes.into(),
        };
        // The header and the frame of a part, and the item that names it.
        const HEADERS: usize = 3;
        let items = HEADERS + self.state.receipts.all().len() + usize::from(self.state.settings.is_some());
        let least_bytes = self.reserve.least_segment_bytes();
        Contents {
            load,
            receipt_bytes: (items * HEADER_BYTES) as u64,
            wanted_segment_bytes: segment_bytes_above(
                least_bytes,
                self.settings.max_bytes(),
                totals.job_bytes,
            ),
        }
    }

    pub(super) fn plan(&self) -> Plan {
        self.reserve.plan(self.contents())
    }

    /// The reserve pays for each receipt, so this can make room for a push.
    pub(super) fn forget_receipt(&mut self, client: u32, slot: u8) {
        self.wakes.pushers |= self.state.receipts.forget(client, slot);
    }

    /// A call looks at the reserve again after this many small records.
    pub(super) fn records_in_a_step(&self) -> u64 {
        self.plan().step_bytes() / record::stored_bytes(0)
    }

    /// Makes the reserve whole for more records. Returns `false` if the queue's size has no room for both.
    pub(super) fn admit(&mut self, pushed: Load) -> Result<bool> {
        self.admit_deferring(pushed, 0)
    }

    /// See [`Reserve::admit`](super::reserve::Reserve::admit).
    pub(super) fn admit_deferring(&mut self, pushed: Load, deferred_bytes: u64) -> Result<bool> {
        let admission = self.reserve.admit(self.contents(), pushed, deferred_bytes)?;
        if admission == Admission::Barely {
            self.tally.demand_look();
        }
        Ok(admission != Admission::Refused)
    }

    /// See [`Reserve::lend`](super::reserve::Reserve::lend).
    pub(super) fn lend_reserve(&mut self, create: &mut dyn FnMut() -> io::Result<()>) -> io::Result<()> {
        self.reserve.lend(self.contents(), create)
    }
}

pub(super) fn unless_no_space<T>(error: Error) -> Result<Option<T>> {
    if error.is_no_space() { Ok(None) } else { Err(error) }
}
