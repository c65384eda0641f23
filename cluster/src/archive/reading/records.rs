//! Copies the records of archived logs into the logs of a running cluster.
//!
//! Invariant: the n-th valid record gets the offset n, and the sequence number n. So a second run goes on
//! where the first has ended, and two runs at once write nothing twice. It checks what the first has written.

use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::ops::Range;
use std::sync::atomic::{AtomicU64, Ordering};

use futures_util::TryStreamExt;

use super::index::Archive;
use super::point::Point;
use super::replay::{Stream, stream_of};
use crate::api::log::ReplicatedLog;
use crate::api::messages::Messages;
use crate::api::reads::committed::Fate;
use crate::api::reads::record::{Record, each_kept, each_record};
use crate::format::codec::Malformed;
use crate::format::compacted::runs::Run;
use crate::format::entry::Entry;
use crate::format::parts::kept::from_offset;
use crate::format::parts::senders::LAST_NUMBER;
use crate::format::parts::transactions::{Decisions, End, Outcomes};
use crate::format::state::{Outcome, State};
use crate::support::io::damaged;
use crate::support::rules::{Rule, broken};
use crate::support::seed::small_in_tests;

/// The batches of all logs together.
const BUFFER_BYTES: usize = 16 << 20;

/// Picks the valid records of one log from its entries, in the order of their offsets. The survivors of
/// compaction have the lowest offsets but later entries, so that can take several passes over the archive.
struct Picker {
    /// The index and the end offset of each entry with survivors that is still due.
    survivors: VecDeque<(u64, u64)>,
    /// The first offset that is still due of the survivors, and of the other records.
    from: u64,
    front: u64,
    /// The entries that are still due for the other records.
    others: Range<u64>,
    outcomes: Outcomes,
}

impl Picker {
    fn new(mut state: State, first: u64, is_committed: &dyn Fn(u64, u64) -> bool) -> Picker {
        for (producer, known) in state.transactions.producers().clone() {
            if let Some(open) = known.open {
                let decisions =
                    Decisions { serial: open.serial, commits: is_committed(producer, open.serial).into() };
                state.transactions.end(End { producer, decisions, ..End::default() }, state.next_offset);
            }
        }
        let (from, pieces) = (state.first_offset, from_offset(&state.kept.pieces, state.first_offset).iter());
        let survivors = pieces.filter_map(|piece| Some((piece.index?, piece.end))).collect();
        let (front, outcomes) = (from.max(state.kept.end()), state.outcomes(0..u64::MAX));
        Picker { survivors, from, front, others: first..state.end(), outcomes }
    }

    /// The entries for the next pass.
    fn due(&self) -> Range<u64> {
        let last = self.survivors.iter().map(|(index, _)| *index).max();
        self.survivors
            .front()
            .zip(last)
            .map_or(self.others.clone(), |((first, _), last)| *first..last.saturating_add(1))
    }

    fn pick(&mut self, entry: &Entry) -> Result<Vec<Record>, Malformed> {
        let (index, mut records) = (entry.log_id.index(), Vec::new());
        while let Some((_, end)) = self.survivors.front().copied().filter(|(due, _)| *due == index) {
            for run in Run::all_of(entry)? {
                each_kept(run, self.from, |record| {
                    records.extend((record.offset < end && !record.is_marker()).then_some(record));
                    true
                })?;
            }
            self.from = end;
            self.survivors.pop_front();
        }
        if self.survivors.is_empty() && index == self.others.start && self.others.next().is_some() {
            each_record(entry, self.front, |record| {
                let fate = Fate::of(&record, &self.outcomes);
                let is_valid =
                    fate == Fate::Valid || fate == Fate::Aborted && broken(Rule::CopiesSkipAborted);
                records.extend(is_valid.then_some(record));
                true
            })?;
        }
        Ok(records)
    }
}

struct Target {
    log: ReplicatedLog,
    producer: u64,
    /// The number of records that the log has, and of those that were picked.
    written: u64,
    picked: u64,
    batch: Messages,
    /// The offsets of an earlier run that are still to be read, and those of its records that are read.
    unread: Range<u64>,
    earlier: VecDeque<Record>,
}

impl Target {
    async fn open(log: ReplicatedLog, producer: u64) -> io::Result<Target> {
        let unread = log.latest().await.map_err(io::Error::other)?;
        let batch = Messages::default();
        Ok(Target { log, producer, written: unread.end, picked: 0, batch, unread, earlier: VecDeque::new() })
    }

    /// The archive can have more by now, and its records need not begin with those of the earlier run.
    async fn compare(&mut self, record: &Record, batch_bytes: usize) -> io::Result<()> {
        if self.earlier.is_empty() && self.unread.contains(&self.picked) {
            self.earlier =
                self.log.read_uncommitted(self.picked, batch_bytes).await.map_err(io::Error::other)?.into();
            self.unread.start = self.earlier.back().map_or(self.unread.end, |last| last.offset + 1);
        }
        // Compaction may have removed this one from the copy.
        let Some(copy) = self.earlier.front().filter(|copy| copy.offset == self.picked) else {
            return Ok(());
        };
        let has_same_time = record.timestamp().is_none() || copy.timestamp() == record.timestamp();
        if copy.key() != record.key() || copy.value() != record.value() || !has_same_time {
            return Err(self.foreign());
        }
        self.earlier.pop_front();
        Ok(())
    }

    async fn push(&mut self, record: &Record, batch_bytes: usize) -> io::Result<()> {
        self.compare(record, batch_bytes).await?;
        if self.batch.bytes() + record.size() > batch_bytes {
            self.flush().await?;
        }
        if self.picked >= self.written {
            self.batch.push(
                record.timestamp(),
                record.key(),
                record.value(),
                &Vec::from_iter(record.headers()),
            );
        }
        self.picked += 1;
        Ok(())
    }

    async fn flush(&mut self) -> io::Result<()> {
        if self.picked <= self.written {
            return Ok(());
        }
        let (log, first) = (&self.log, u32::try_from(self.written & u64::from(LAST_NUMBER)).unwrap_or(0));
        let proposed =
            std::mem::take(&mut self.batch).numbered(self.producer, 0, first).compressed().propose();
        match log.host().router.submit(log.key(), proposed, log.deadline()).await.map_err(io::Error::other)? {
            Outcome::Written(offset) if offset == self.written => self.written = self.picked,
            Outcome::Refused(why) => return Err(io::Error::other(why)),
            _ => return Err(self.foreign()),
        }
        Ok(())
    }

    fn foreign(&self) -> io::Error {
        let name = self.log.name();
        io::Error::other(format!(
            "{name} has other records: another producer has written to it, or the archive has changed since \
             the first run. Delete that topic, and begin again"
        ))
    }
}

impl Archive {
    /// Copies each named log to its target, which must be empty or from an earlier call with the same
    /// `producer`. `is_committed` gets the producer and the serial number of a transaction without a
    /// marker. `copied` counts the records.
    ///
    /// # Errors
    /// Fails if the bucket or the cluster does, and at damage.
    pub async fn copy_records(
        &self,
        point: &Point,
        (targets, producer): (BTreeMap<String, ReplicatedLog>, u64),
        is_committed: &(dyn Fn(u64, u64) -> bool + Sync),
        copied: &AtomicU64,
    ) -> io::Result<()> {
        let mut states = self.states(point, targets.keys().map(String::as_str).collect()).await?;
        let mut copies = BTreeMap::new();
        for (name, log) in targets {
            let (Some(state), Some(plan)) = (states.remove(&name), point.logs.get(&name)) else { continue };
            let picker = Picker::new(state, plan.base.piece.first, is_committed);
            copies.insert(stream_of(&plan.base.piece), (picker, Target::open(log, producer).await?));
        }
        let mut before = None;
        while copies.values().any(|(picker, _)| !picker.due().is_empty()) {
            let due: BTreeMap<_, _> =
                copies.iter().map(|(stream, (picker, _))| (stream.clone(), picker.due())).collect();
            let survivors: usize = copies.values().map(|(picker, _)| picker.survivors.len()).sum();
            if before.replace((survivors, due.clone())) == before {
                return Err(damaged("the archive lacks entries of the topic"));
            }
            self.pass(due, &mut copies, copied).await?;
        }
        for (_, target) in copies.values_mut() {
            target.flush().await?;
            if target.written > target.picked {
                return Err(target.foreign());
            }
        }
        Ok(())
    }

    async fn pass(
        &self,
        due: BTreeMap<Stream, Range<u64>>,
        copies: &mut BTreeMap<Stream, (Picker, Target)>,
        copied: &AtomicU64,
    ) -> io::Result<()> {
        let batch_bytes = (BUFFER_BYTES / copies.len().max(1)).min(small_in_tests(256, 512 << 10));
        let mut downloads = self.entries(due);
        while let Some(download) = downloads.try_next().await? {
            for (piece, content) in download.pieces {
                let Some((picker, target)) = copies.get_mut(&stream_of(&piece)) else { continue };
                for entry in piece.entries(content).map_err(damaged)? {
                    for record in picker.pick(&entry).map_err(damaged)? {
                        target.push(&record, batch_bytes).await?;
                        copied.fetch_add(1, Ordering::Relaxed);
                    }
                    tokio::task::consume_budget().await;
                }
            }
        }
        Ok(())
    }
}
