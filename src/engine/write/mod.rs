//! Takes records from the tail to the disk.
//!
//! [`Writer`] owns the locks `sync_stage`, `write_stage` and `tail`, which a thread takes in this
//! order. Invariant: only this folder writes or syncs new records, and only this folder poisons the
//! log.

pub(super) mod accept;
pub(super) mod ages;
mod clock;
mod clock_jumps;
mod clock_marks;
mod commit;
mod copy;
mod early_records;
mod flush;
mod leader;
pub(super) mod member;
mod poison;
mod proof;
pub(super) mod together;
pub(super) mod unsynced;
mod values;
mod window;

use std::sync::Arc;

use crate::engine::shared::Shared;
use crate::engine::tail::Tail;
use crate::engine::values::Values;
use crate::engine::wait::commit_delay::Arrivals;
use crate::manifest::watermark_file::WatermarkFile;
use crate::support::mutant::{self, Mutant};
use crate::support::sync::{Mutex, MutexGuard, lock};

use ages::{Ages, ClockNews};
use member::Member;
use unsynced::WriteStage;
use window::Windows;

/// The counters for `Log::stats`. They are `std` atomics, even in `shuttle` tests, because they do
/// not affect the log's behavior.
#[derive(Default)]
pub(crate) struct Counters {
    pub(crate) written_bytes: std::sync::atomic::AtomicU64,
    pub(crate) writes: std::sync::atomic::AtomicU64,
    pub(crate) fsyncs: std::sync::atomic::AtomicU64,
    pub(crate) commits: std::sync::atomic::AtomicU64,
}

/// See the module's documentation.
pub(crate) struct Writer {
    shared: Arc<Shared>,
    /// A failed write discards the named values that were queued after its records.
    values: Arc<Values>,
    /// The leader of a commit holds this lock.
    sync_stage: Mutex<()>,
    /// The threads that wait for commits.
    arrivals: Arrivals,
    write_stage: Mutex<WriteStage>,
    tail: Mutex<Tail>,
    /// The ages of records whose timestamps are wrong.
    ages: Mutex<Ages>,
    clock_news: ClockNews,
    /// Whether the log writes through, or a flush has had something to write.
    has_flushed: std::sync::atomic::AtomicBool,
    sync_every_bytes: u64,
    counters: Counters,
    /// `None` if the log has no shared journal.
    member: Option<Member>,
    /// `None` if the log is read-only.
    watermark: Option<Arc<WatermarkFile>>,
}

impl Writer {
    pub(crate) fn new(
        shared: &Arc<Shared>,
        values: &Arc<Values>,
        tail: Tail,
        member: Option<Member>,
        watermark: Option<Arc<WatermarkFile>>,
    ) -> Writer {
        let ages = Ages::load(values, &shared.view().history, tail.next_offset());
        Writer {
            shared: shared.clone(),
            values: values.clone(),
            sync_stage: Mutex::default(),
            arrivals: if shared.options.is_journal { Arrivals::of_journal() } else { Arrivals::default() },
            write_stage: Mutex::new(WriteStage::new(Windows::of(shared, member.is_some()))),
            tail: Mutex::new(tail),
            ages: Mutex::new(ages),
            clock_news: ClockNews::default(),
            has_flushed: shared.options.write_through.into(),
            sync_every_bytes: shared.options.sync_every_bytes(),
            counters: Counters::default(),
            member,
            watermark,
        }
    }

    /// Locks the tail. The caller must do no I/O while it holds this lock.
    pub(crate) fn tail(&self) -> MutexGuard<'_, Tail> {
        lock(&self.tail)
    }

    pub(crate) fn counters(&self) -> &Counters {
        &self.counters
    }

    pub(crate) fn clock_news(&self) -> &ClockNews {
        &self.clock_news
    }

    pub(crate) fn member(&self) -> Option<&Member> {
        self.member.as_ref()
    }

    /// Waits for a running commit, and then for a running write.
    pub(crate) fn await_idle(&self) {
        drop(lock(&self.sync_stage));
        drop(lock(&self.write_stage));
    }

    /// Closes the store of the last write, if it is among `dropped`. An open file keeps its space.
    pub(crate) fn forget_stores(&self, dropped: &[u64]) {
        lock(&self.write_stage).mark_place.take_if(|(store, ..)| dropped.contains(&store.id()));
    }

    /// Hides the records at or after `end` from readers. This function decreases the end offsets
    /// before it calls `truncations.note`. With this order, a reader that notices the truncation
    /// also sees the decreased offsets.
    pub(crate) fn readers_leave(&self, end: u64) {
        self.shared.ends.lower_written_and_next(end);
        if !mutant::on(Mutant::DurableEndKept) {
            self.shared.ends.lower_durable(end);
        }
        self.shared.truncations.note(end);
        lock(&self.ages).cut_back(end);
    }
}
