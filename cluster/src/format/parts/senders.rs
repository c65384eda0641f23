//! Remembers the last batches of each *sender*: a producer that numbers its own records.
//!
//! Invariant: within one epoch, the log takes a sender's records only in the order of their
//! numbers, and each of them once. All times come from entries, so every replica forgets the same
//! senders. Until an entry brings the first time, a log forgets exactly as one of level 3 does.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use crate::format::codec::{Malformed, Put, Reader, length};

/// Above this number, a log forgets the senders that have been silent for the longest time.
const KEPT_SENDERS: usize = 4096;
/// But it forgets no sender that has written within this time.
const KEPT_MILLIS: u64 = 60 * 60 * 1000;
/// With this many, a log takes no new sender. Each needs at most 104 bytes in a checkpoint.
pub const MOST_SENDERS: usize = 100_000;
/// A sender may repeat any of this many newest batches.
const BATCHES: usize = 5;
/// A log remembers this many [`Overtaken`] batches, of all senders together.
const MOST_OVERTAKEN: usize = 4096;
/// The numbers begin again at 0 after this one.
pub(crate) const LAST_NUMBER: u32 = i32::MAX.cast_unsigned();

/// The place of a batch among those of its sender.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Sequence {
    pub(crate) sender: u64,
    pub(crate) epoch: u32,
    /// The number of the first record.
    pub(crate) first: u32,
}

/// Why a batch cannot follow the earlier ones.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Misfit {
    /// The batch is in the log already, at this offset.
    Repeated(u64),
    OutOfOrder,
    OldEpoch,
    /// The log does not know the sender, and this is not its first batch.
    Stranger,
    /// The sender is new, and the log has [`MOST_SENDERS`].
    Crowded,
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Sender {
    epoch: u32,
    /// The first number, the count and the first offset of each batch. The newest comes last.
    /// A last batch without records says that later batches may be lost.
    batches: VecDeque<(u32, u32, u64)>,
    /// The log's time at the newest batch.
    millis: u64,
}

impl Sender {
    /// The epoch, the number and the time of its last record.
    pub(crate) fn last(&self) -> Option<(u32, u32, u64)> {
        let (first, count, _) = self.batches.back()?;
        Some((self.epoch, first.wrapping_add(*count).wrapping_sub(1) & LAST_NUMBER, self.millis))
    }

    fn last_offset(&self) -> u64 {
        self.batches.back().map_or(0, |(.., offset)| *offset)
    }

    pub(crate) fn note(&mut self, sequence: Sequence, records: u32, offset: u64) {
        if std::mem::replace(&mut self.epoch, sequence.epoch) != sequence.epoch {
            self.batches.clear();
        }
        self.batches.retain(|(_, count, _)| *count > 0);
        self.batches.drain(..self.batches.len().saturating_sub(BATCHES - 1));
        self.batches.push_back((sequence.first, records, offset));
    }
}

/// The last batches that senders gave to an earlier leader. A Java producer goes on with the new leader
/// while it still waits for the old one. So it can repeat such a batch long after the next five, and it
/// would repeat it until its records expire.
///
/// This changes only answers, never an entry. So it is not saved, and replicas may differ in it.
#[derive(Debug, Clone, Default)]
struct Overtaken {
    /// The first offset of the newest leader.
    below: u64,
    /// Each batch with its count and its first offset.
    batches: VecDeque<(Sequence, u32, u64)>,
}

impl PartialEq for Overtaken {
    fn eq(&self, _: &Overtaken) -> bool {
        true
    }
}

impl Eq for Overtaken {}

/// Whether the number `first` is `next`, or comes after it.
fn is_from(first: u32, next: u32) -> bool {
    first.wrapping_sub(next) & LAST_NUMBER < 1 << 30
}

/// Checks whether a batch may be appended now. `known` is what the log remembers of its sender.
pub(crate) fn misfit(known: Option<&Sender>, sequence: Sequence, records: u32) -> Option<Misfit> {
    let Some(known) = known else { return (sequence.first != 0).then_some(Misfit::Stranger) };
    if sequence.epoch < known.epoch {
        return Some(Misfit::OldEpoch);
    }
    let batches = known.batches.iter().filter(|_| sequence.epoch == known.epoch);
    let next =
        batches.clone().next_back().map_or(0, |(first, count, _)| first.wrapping_add(*count) & LAST_NUMBER);
    let may_skip = known.batches.back().is_some_and(|(_, count, _)| *count == 0);
    let is_ahead = sequence.epoch > known.epoch || is_from(sequence.first, next);
    match batches.clone().find(|(first, count, _)| (*first, *count) == (sequence.first, records)) {
        Some((.., offset)) => Some(Misfit::Repeated(*offset)),
        None => (sequence.first != next && !(may_skip && is_ahead)).then_some(Misfit::OutOfOrder),
    }
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Senders {
    all: BTreeMap<u64, Sender>,
    /// The last offset and the id of each sender.
    by_age: BTreeSet<(u64, u64)>,
    /// The time of the last `Operation::Clock`.
    millis: Option<u64>,
    overtaken: Overtaken,
}

impl Senders {
    pub(crate) fn get(&self, sender: u64) -> Option<&Sender> {
        self.all.get(&sender)
    }

    pub(crate) fn ids(&self) -> impl Iterator<Item = u64> {
        self.all.keys().copied()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.all.is_empty()
    }

    pub(crate) fn has_times(&self) -> bool {
        self.millis.is_some()
    }

    /// Notes that another leader writes the records from `offset` on.
    pub(crate) fn change_leader(&mut self, offset: u64) {
        self.overtaken.below = offset;
    }

    /// The offset of a batch that is in the log, although it may not be among the last five.
    pub(crate) fn find(&self, sequence: Sequence, records: u32) -> Option<u64> {
        let known = self.get(sequence.sender).filter(|known| known.epoch == sequence.epoch)?;
        if let Some(Misfit::Repeated(offset)) = misfit(Some(known), sequence, records) {
            return Some(offset);
        }
        let is_old = known.batches.front().is_some_and(|(oldest, ..)| !is_from(sequence.first, *oldest));
        let same = self.overtaken.batches.iter().rfind(|it| (it.0, it.1) == (sequence, records));
        same.filter(|_| is_old).map(|(.., offset)| *offset)
    }

    pub(crate) fn note(&mut self, sequence: Sequence, records: u32, offset: u64) {
        let sender = self.all.entry(sequence.sender).or_default();
        let Overtaken { below, batches } = &mut self.overtaken;
        let leaving = sender.batches.iter().take(sender.batches.len().saturating_sub(BATCHES - 1));
        for (first, count, offset) in leaving.filter(|(.., offset)| offset < below) {
            batches.drain(..batches.len().saturating_sub(MOST_OVERTAKEN - 1));
            batches.push_back((Sequence { first: *first, epoch: sender.epoch, ..sequence }, *count, *offset));
        }
        self.by_age.remove(&(sender.last_offset(), sequence.sender));
        self.by_age.insert((offset, sequence.sender));
        sender.note(sequence, records, offset);
        match self.millis {
            Some(millis) => sender.millis = millis,
            None => self.forget(usize::from(self.all.len() > KEPT_SENDERS)),
        }
    }

    /// Sets the log's time, and forgets the senders that have expired. `open` is the first offset of the
    /// open transactions. No sender expires that has written since.
    pub(crate) fn set_time(&mut self, millis: u64, open: Option<u64>) {
        if self.millis.replace(millis).is_none() {
            self.all.values_mut().for_each(|sender| sender.millis = millis);
        }
        self.forget(self.expired(millis, open).count());
    }

    /// Whether one more sender fits at the time `millis`, after `new` others.
    pub(crate) fn has_room(&self, new: usize, millis: u64, open: Option<u64>) -> bool {
        let excess = (self.all.len() + new).checked_sub(MOST_SENDERS);
        excess.is_none_or(|excess| self.expired(millis, open).nth(excess).is_some())
    }

    /// The senders that count for [`MOST_SENDERS`] at the time `millis`, unless they are few.
    pub(crate) fn count_recent(&self, millis: u64) -> Option<usize> {
        let count = self.all.len() - self.expired(millis, None).count();
        (count > KEPT_SENDERS).then_some(count)
    }

    /// The oldest senders, while they may be forgotten. A time far in the future has expired too.
    /// Otherwise one leader with a wrong clock could fill the log with senders for ever.
    fn expired(&self, millis: u64, open: Option<u64>) -> impl Iterator<Item = &Sender> {
        let oldest = self.by_age.iter().take(self.all.len().saturating_sub(KEPT_SENDERS));
        let oldest = oldest.take_while(move |(last, _)| open.is_none_or(|open| *last < open));
        let oldest = oldest.filter_map(|(_, id)| self.all.get(id));
        oldest.take_while(move |sender| sender.millis.abs_diff(millis) > KEPT_MILLIS)
    }

    fn forget(&mut self, count: usize) {
        for _ in 0..count {
            self.by_age.pop_first().and_then(|(_, id)| self.all.remove(&id));
        }
    }

    /// Lets each sender skip forward once, because its newest batches may be lost.
    pub(crate) fn allow_skip(&mut self) {
        for sender in self.all.values_mut() {
            if let Some((first, count @ 1.., offset)) = sender.batches.back().copied() {
                sender.batches.push_back((first.wrapping_add(count) & LAST_NUMBER, 0, offset));
            }
        }
    }

    pub(crate) fn encode(&self, bytes: &mut Vec<u8>) {
        bytes.put_u32(length(self.all.len()));
        for (id, sender) in &self.all {
            bytes.put_u64(*id);
            bytes.put_u32(sender.epoch);
            bytes.put_u32(length(sender.batches.len()));
            for (first, count, offset) in &sender.batches {
                bytes.put_u32(*first);
                bytes.put_u32(*count);
                bytes.put_u64(*offset);
            }
        }
    }

    pub(crate) fn decode(reader: &mut Reader) -> Result<Senders, Malformed> {
        let mut senders = Senders::default();
        for _ in 0..reader.count(16)? {
            let (id, epoch) = (reader.u64()?, reader.u32()?);
            let batches = (0..reader.count(16)?).map(|_| Ok((reader.u32()?, reader.u32()?, reader.u64()?)));
            senders.all.insert(id, Sender { epoch, batches: batches.collect::<Result<_, _>>()?, millis: 0 });
        }
        senders.by_age = senders.all.iter().map(|(id, sender)| (sender.last_offset(), *id)).collect();
        Ok(senders)
    }

    pub(crate) fn encode_times(&self, bytes: &mut Vec<u8>) {
        bytes.put_u64(self.millis.unwrap_or_default());
        self.all.values().for_each(|sender| bytes.put_u64(sender.millis));
    }

    pub(crate) fn decode_times(&mut self, reader: &mut Reader) -> Result<(), Malformed> {
        self.millis = Some(reader.u64()?);
        self.all.values_mut().try_for_each(|sender| reader.u64().map(|millis| sender.millis = millis))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_batch_fits_only_directly_after_the_last_one() {
        let at = |epoch, first| Sequence { sender: 7, epoch, first };
        let mut senders = Senders::default();
        assert_eq!([0, 2].map(|first| misfit(None, at(1, first), 2)), [None, Some(Misfit::Stranger)]);
        (0..6).for_each(|batch| senders.note(at(1, batch * 2), 2, 100 + u64::from(batch)));
        let cases = [
            (at(1, 12), 9, None),
            (at(1, 14), 2, Some(Misfit::OutOfOrder)),
            (at(1, 2), 2, Some(Misfit::Repeated(101))),
            (at(1, 2), 3, Some(Misfit::OutOfOrder)),
            (at(1, 0), 2, Some(Misfit::OutOfOrder)),
            (at(0, 12), 2, Some(Misfit::OldEpoch)),
            (at(2, 0), 2, None),
            (at(2, 10), 2, Some(Misfit::OutOfOrder)),
        ];
        for (sequence, records, expected) in cases {
            assert_eq!(misfit(senders.get(7), sequence, records), expected, "{sequence:?}");
        }
        senders.note(at(1, LAST_NUMBER - 1), 3, 200);
        assert_eq!(misfit(senders.get(7), at(1, 1), 1), None);
    }

    #[test]
    fn the_last_batches_of_an_earlier_leader_stay_known() {
        let (at, mut senders) = (|first| Sequence { sender: 7, epoch: 0, first }, Senders::default());
        for first in 0..40 {
            if first == 10 {
                senders.change_leader(110);
            }
            senders.note(at(first), 1, 100 + u64::from(first));
        }
        let found: Vec<_> = (0..50).filter_map(|first| senders.find(at(first), 1)).collect();
        assert_eq!(found, [105, 106, 107, 108, 109, 135, 136, 137, 138, 139]);
        assert_eq!(senders.find(at(5), 2), None);
        // The numbers have almost come round, so 5 is a gap.
        (0..5).for_each(|step| senders.note(at(LAST_NUMBER - 9 + step), 1, 200));
        assert_eq!(senders.find(at(5), 1), None);
    }

    #[test]
    fn after_a_loss_a_sender_may_skip_forward_once() {
        let (at, mut senders) = (|first| Sequence { sender: 7, epoch: 0, first }, Senders::default());
        senders.note(at(10), 2, 100);
        senders.allow_skip();
        let fits = |senders: &Senders, first| misfit(senders.get(7), at(first), 2);
        let expected = [Some(Misfit::OutOfOrder), Some(Misfit::Repeated(100)), None, None];
        assert_eq!([4, 10, 12, 50].map(|first| fits(&senders, first)), expected);
        senders.note(at(50), 2, 140);
        assert_eq!([52, 90].map(|first| fits(&senders, first)), [None, Some(Misfit::OutOfOrder)]);
    }

    #[test]
    fn the_sender_that_was_silent_longest_is_forgotten() {
        let mut senders = Senders::default();
        for (offset, sender) in (0..).zip((0..KEPT_SENDERS as u64).chain([0, 9000])) {
            senders.note(Sequence { sender, epoch: 0, first: 0 }, 1, offset);
        }
        assert_eq!([0, 1, 2, 9000].map(|id| senders.get(id).is_some()), [true, false, true, true]);
    }

    #[test]
    fn with_times_a_sender_stays_for_an_hour_or_until_the_clock_is_corrected() {
        let (mut senders, start) = (Senders::default(), 9 * KEPT_MILLIS);
        let write = |senders: &mut Senders, ids: std::ops::Range<u64>| {
            ids.for_each(|sender| senders.note(Sequence { sender, epoch: 0, first: 0 }, 1, sender));
        };
        write(&mut senders, 0..10);
        senders.set_time(start, None);
        write(&mut senders, 10..20);
        senders.set_time(start + 5, None);
        write(&mut senders, 20..5000);
        let left = |millis| {
            let mut senders = senders.clone();
            senders.set_time(millis, None);
            (senders.all.len(), senders.by_age.first().map(|(_, id)| *id))
        };
        let hour = start + KEPT_MILLIS;
        let expected = [(5000, 0), (4980, 20), (4096, 904), (4096, 904)].map(|(len, id)| (len, Some(id)));
        assert_eq!([hour, hour + 1, hour + 6, 0].map(left), expected);
        senders.set_time(hour + 6, Some(7));
        assert_eq!(senders.ids().next(), Some(7), "its transaction may be open");
    }
}
