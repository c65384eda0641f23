//! The part of the replicated state that says which transactions are open in a log, and which were aborted.
//!
//! Invariant: an aborted transaction stays listed while a reader can meet its records. Invariant: every
//! batch of a transaction has its own [`Begin`], so no lost entry can turn the others into plain records.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use crate::format::codec::{Malformed, Put, Reader, length};
pub use crate::format::parts::aborted::Aborted;
use crate::format::parts::aborted::AbortedList;
use crate::support::rules::{Rule, broken};
use crate::support::seed::small_in_tests;

/// The format level from which a log takes transactions.
pub const TRANSACTIONS_LEVEL: u32 = 9;

/// A log remembers the last markers of at least this many producers.
fn kept_markers() -> usize {
    small_in_tests(8, 4096)
}

/// How the last 64 transactions of a producer have ended. After a loss, any copy of this can tell.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Decisions {
    /// The serial number of the newest one. The first transaction has the number 1.
    pub serial: u64,
    /// A bit for each commit. The lowest bit is that of the newest transaction.
    pub commits: u64,
}

impl Decisions {
    /// Adds the next transaction.
    pub fn then(self, is_commit: bool) -> Decisions {
        Decisions { serial: self.serial.saturating_add(1), commits: self.commits << 1 | u64::from(is_commit) }
    }

    /// Whether the transaction with this number was committed, if that is known.
    pub fn of(self, serial: u64) -> Option<bool> {
        Some(self.commits.checked_shr(self.serial.checked_sub(serial)?.try_into().ok()?)? & 1 == 1)
    }

    /// Whether the newest transaction was committed.
    pub fn is_commit(self) -> bool {
        self.commits & 1 == 1
    }
}

/// Proof that the coordinator will end a transaction in this log.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Enlisted {
    /// The serial number of the transaction.
    pub serial: u64,
    /// The log's next offset, from before the transaction was seen to be undecided.
    pub since: u64,
}

/// Says that the next batch of the entry belongs to a transaction.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Begin {
    pub(crate) producer: u64,
    pub(crate) epoch: u32,
    pub(crate) serial: u64,
    /// Those of the producer's last marker in this log, in case a repair gives that marker up.
    pub(crate) earlier: Decisions,
}

/// Ends a transaction. In an entry, its marker follows.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct End {
    /// The producer's id.
    pub producer: u64,
    /// The epoch for the marker.
    pub epoch: u32,
    /// The newest one is that of this transaction.
    pub decisions: Decisions,
    /// The place of a commit among all commits of the cluster, or 0.
    pub commit_number: u64,
}

/// A transaction that has records in a log, and no marker yet.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Open {
    /// The epoch of its batches.
    pub epoch: u32,
    /// Its serial number.
    pub serial: u64,
    /// The offset of its first record.
    pub first: u64,
}

/// What a log knows of the transactions of one producer.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Participant {
    /// Its open transaction.
    pub open: Option<Open>,
    /// Its last marker, or the default.
    pub ended: End,
    /// The offset after that marker, or 0.
    pub marked: u64,
}

impl Participant {
    /// Returns an earlier transaction that was still open. Only a lost entry leaves one.
    pub(crate) fn begin(&mut self, Begin { epoch, serial, .. }: Begin, offset: u64) -> Option<Open> {
        let earlier = self.open.take_if(|open| open.serial != serial);
        self.open.get_or_insert(Open { epoch, serial, first: offset });
        earlier
    }

    /// Returns the transaction that was open.
    pub(crate) fn end(&mut self, end: End, offset: u64) -> Option<Open> {
        (self.ended, self.marked) = (end, offset.saturating_add(1));
        self.open.take()
    }

    /// Whether the log is past the transaction with this number.
    pub fn has_ended(&self, serial: u64) -> bool {
        self.open.map_or(self.ended.decisions.serial >= serial, |open| open.serial > serial)
    }
}

/// How the transactions within some offsets have ended.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Outcomes {
    /// Earlier records are deleted or compacted. Later ones are undecided, or nobody has asked for them.
    pub(crate) offsets: Range<u64>,
    /// Sorted by producer and offset.
    pub(crate) aborted: Vec<Aborted>,
}

impl Outcomes {
    /// Whether a record of a transaction is committed, if that is known.
    pub(crate) fn of(&self, producer: u64, offset: u64) -> Option<bool> {
        let place = self.aborted.partition_point(|other| (other.producer, other.last) < (producer, offset));
        let covers = |next: &Aborted| next.producer == producer && next.first <= offset;
        self.offsets.contains(&offset).then(|| !self.aborted.get(place).is_some_and(covers))
    }
}

/// The transactions of one log.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Transactions {
    producers: BTreeMap<u64, Participant>,
    /// The first offset of each open transaction.
    firsts: BTreeSet<u64>,
    /// Markers below this offset may be forgotten.
    forgotten: u64,
    /// The highest [`End::commit_number`].
    commit_number: u64,
    pub(crate) aborted: AbortedList,
    /// No aborted transaction has spanned more offsets. This limits a search.
    longest: u64,
}

impl Transactions {
    /// Each producer that has an open transaction, or a recent marker.
    pub fn producers(&self) -> &BTreeMap<u64, Participant> {
        &self.producers
    }

    /// The highest [`End::commit_number`] that the log has got.
    pub fn commit_number(&self) -> u64 {
        self.commit_number
    }

    pub(crate) fn first_open(&self) -> Option<u64> {
        self.firsts.first().copied()
    }

    /// Whether the log would know if it had got a marker from `offset` on.
    pub(crate) fn remembers(&self, offset: u64) -> bool {
        offset >= self.forgotten
    }

    /// Whether older members can take one more transaction, after `new` others. Each reserves the place for
    /// its abort.
    pub(crate) fn has_room(&self, new: usize) -> bool {
        self.aborted.has_room(self.firsts.len() + new + 1)
    }

    pub(crate) fn begin(&mut self, begin: Begin, offset: u64) {
        let known = self.producers.entry(begin.producer).or_default();
        let earlier = known.begin(begin, offset);
        self.firsts.extend(known.open.map(|open| open.first));
        if let Some(open) = earlier {
            self.close(begin.producer, open, begin.earlier, (offset.saturating_sub(1), false));
        }
    }

    pub(crate) fn end(&mut self, end: End, offset: u64) {
        if let Some(open) = self.producers.entry(end.producer).or_default().end(end, offset) {
            self.close(end.producer, open, end.decisions, (offset, !end.decisions.is_commit()));
        }
        self.commit_number = self.commit_number.max(end.commit_number);
        if self.producers.len() > self.firsts.len() + 2 * kept_markers() {
            let idle = self.producers.values().filter(|known| known.open.is_none());
            let marked: BTreeSet<u64> = idle.map(|known| known.marked).collect();
            self.forgotten = marked.into_iter().nth_back(kept_markers()).unwrap_or(self.forgotten);
            self.producers.retain(|_, known| known.open.is_some() || known.marked > self.forgotten);
        }
    }

    fn close(&mut self, producer: u64, open: Open, decisions: Decisions, (last, has_marker): (u64, bool)) {
        self.firsts.remove(&open.first);
        if decisions.of(open.serial) != Some(true) && !broken(Rule::AbortsListed) {
            self.longest = self.longest.max(last.saturating_sub(open.first));
            self.aborted.push(Aborted { producer, first: open.first, last, has_marker });
        }
    }

    /// All transactions within `offsets` must have ended, and none may be trimmed.
    pub(crate) fn outcomes(&self, offsets: Range<u64>) -> Outcomes {
        let later = self.aborted.since(offsets.start);
        let near = later.take_while(|aborted| aborted.last < offsets.end.saturating_add(self.longest));
        let mut aborted: Vec<Aborted> = near.filter(|aborted| aborted.first < offsets.end).collect();
        aborted.sort_unstable_by_key(|aborted| (aborted.producer, aborted.last));
        Outcomes { offsets, aborted }
    }

    pub(crate) fn encode(&self, bytes: &mut Vec<u8>) {
        [self.forgotten, self.commit_number, self.longest]
            .into_iter()
            .for_each(|number| bytes.put_u64(number));
        bytes.put_u32(length(self.producers.len()));
        for (producer, Participant { open, ended, marked }) in &self.producers {
            bytes.put_u64(*producer);
            ended.encode(bytes);
            bytes.put_u64(*marked);
            bytes.put_option(open.map(|open| open.first));
            if let Some(open) = open {
                bytes.put_u32(open.epoch);
                bytes.put_u64(open.serial);
            }
        }
        self.aborted.encode(bytes);
    }

    pub(crate) fn decode(reader: &mut Reader) -> Result<Transactions, Malformed> {
        let (forgotten, commit_number, longest) = (reader.u64()?, reader.u64()?, reader.u64()?);
        let mut producers = BTreeMap::new();
        for _ in 0..reader.count(53)? {
            let (producer, ended, marked) = (reader.u64()?, End::decode(reader)?, reader.u64()?);
            let first = reader.option()?;
            let open = first.map(|first| Ok(Open { epoch: reader.u32()?, serial: reader.u64()?, first }));
            producers.insert(producer, Participant { open: open.transpose()?, ended, marked });
        }
        let firsts = producers.values().filter_map(|known| Some(known.open?.first)).collect();
        let aborted = AbortedList::decode(reader)?;
        Ok(Transactions { producers, firsts, forgotten, commit_number, aborted, longest })
    }
}

impl Begin {
    pub(crate) fn encode(&self, bytes: &mut Vec<u8>) {
        bytes.put_u64(self.producer);
        bytes.put_u32(self.epoch);
        [self.serial, self.earlier.serial, self.earlier.commits].into_iter().for_each(|it| bytes.put_u64(it));
    }

    pub(crate) fn decode(reader: &mut Reader) -> Result<Begin, Malformed> {
        let (producer, epoch, serial) = (reader.u64()?, reader.u32()?, reader.u64()?);
        Ok(Begin { producer, epoch, serial, earlier: decisions(reader)? })
    }
}

impl End {
    pub(crate) fn encode(&self, bytes: &mut Vec<u8>) {
        let Decisions { serial, commits } = self.decisions;
        bytes.put_u64(self.producer);
        bytes.put_u32(self.epoch);
        [serial, commits, self.commit_number].into_iter().for_each(|number| bytes.put_u64(number));
    }

    pub(crate) fn decode(reader: &mut Reader) -> Result<End, Malformed> {
        let (producer, epoch) = (reader.u64()?, reader.u32()?);
        Ok(End { producer, epoch, decisions: decisions(reader)?, commit_number: reader.u64()? })
    }
}

fn decisions(reader: &mut Reader) -> Result<Decisions, Malformed> {
    Ok(Decisions { serial: reader.u64()?, commits: reader.u64()? })
}
