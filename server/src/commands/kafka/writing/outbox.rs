//! The records that wait to be stored, by partition. Each has the number of its line or job. All is pure.
//!
//! Invariant: a batch that may be stored is sent again unchanged, so that its partition knows it. Only a
//! refusal splits it. The first part keeps its sequence number, so the partition stores just one of the two.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use stonelog_cluster::kafka::OwnedRecord;

use super::packing::{Batch, Compression, Packer, is_before, size_of};
use crate::support::limits::REQUEST_BYTES;

pub const RECORD_BYTES: usize = REQUEST_BYTES - (1 << 20);

#[derive(Default)]
pub struct Outbox {
    partitions: BTreeMap<i32, Waiting>,
    /// The records that may be stored, under sequence numbers that are given up.
    abandoned: BTreeSet<u64>,
    /// The numbers of the records that the cluster has confirmed.
    pub stored: Vec<u64>,
    /// The records that can never be stored, each with the reason.
    pub refused: Vec<(u64, String)>,
    /// The lowest timestamp that was added.
    pub oldest_millis: Option<i64>,
    /// A record with an earlier timestamp gets the time of sending.
    pub cutoff_millis: Option<i64>,
}

#[derive(Default)]
struct Waiting {
    records: VecDeque<OwnedRecord>,
    numbers: VecDeque<u64>,
    /// The most records of one batch, after a refusal. It grows only as records leave, so the traffic stays
    /// linear however many are refused.
    most: Option<usize>,
    /// The length of the last batch, while it has no clear answer.
    unanswered: Option<usize>,
    /// This many of the first records may be stored under the partition's next sequence number.
    in_doubt: usize,
    /// Whether the first record goes alone and uncompressed, because the topic has refused it compressed.
    is_first_plain: bool,
}

impl Outbox {
    pub fn add(&mut self, partition: i32, number: u64, record: OwnedRecord) -> Result<(), String> {
        if record.bytes() > RECORD_BYTES || size_of(&record) > REQUEST_BYTES - 1024 {
            return Err(format!("a record can have at most {RECORD_BYTES} bytes"));
        }
        let timestamp = record.timestamp.filter(|millis| *millis >= 0);
        self.oldest_millis = self.oldest_millis.into_iter().chain(timestamp).min();
        let waiting = self.partitions.entry(partition).or_default();
        waiting.records.push_back(record);
        waiting.numbers.push_back(number);
        Ok(())
    }

    /// One batch for each partition, oldest first, as far as they fit into the round. The first always does.
    pub fn next_batches(
        &mut self,
        round_bytes: usize,
        batch_bytes: usize,
        packer_of: impl Fn(i32) -> Packer,
    ) -> BTreeMap<i32, Batch> {
        let mut partitions =
            Vec::from_iter(self.partitions.iter_mut().filter(|(_, it)| !it.records.is_empty()));
        partitions.sort_by_key(|(_, waiting)| waiting.numbers.front().copied());
        let mut batches = BTreeMap::new();
        let mut bytes = 0;
        for (partition, waiting) in partitions {
            let batch = waiting.next_batch(&packer_of(*partition), round_bytes.min(batch_bytes));
            bytes += batch.size;
            if bytes > round_bytes && !batches.is_empty() {
                break;
            }
            batches.insert(*partition, batch);
        }
        batches
    }

    /// No other batch can have the same sequence number now, so this ends each doubt.
    pub fn note_stored(&mut self, partition: i32, count: usize) {
        let waiting = self.partitions.entry(partition).or_default();
        waiting.unanswered = None;
        waiting.in_doubt = 0;
        waiting.is_first_plain = false;
        waiting.most = waiting.most.map(|most| most + count);
        waiting.records.drain(..count);
        for number in waiting.numbers.drain(..count) {
            self.abandoned.remove(&number);
            self.stored.push(number);
        }
    }

    pub fn note_doubt(&mut self, partition: i32, count: usize) {
        let waiting = self.partitions.entry(partition).or_default();
        waiting.unanswered = Some(count);
        waiting.in_doubt = waiting.in_doubt.max(count);
    }

    /// Halves a batch that the topic has refused.
    pub fn split(&mut self, partition: i32, count: usize) {
        let waiting = self.partitions.entry(partition).or_default();
        waiting.unanswered = None;
        waiting.most = Some(count / 2);
    }

    /// Kafka's `max.decompressed.message.bytes` limits a record only if its batch is compressed.
    pub fn send_first_plain(&mut self, partition: i32) {
        let waiting = self.partitions.entry(partition).or_default();
        waiting.unanswered = None;
        waiting.is_first_plain = true;
    }

    /// Removes the first records, because the topic refuses each of them.
    pub fn refuse(&mut self, partition: i32, count: usize, why: &str) {
        self.abandon_doubt(partition);
        let waiting = self.partitions.entry(partition).or_default();
        let why = match std::mem::take(&mut waiting.is_first_plain) {
            true => &format!("{why}. It was refused compressed too, so check max.decompressed.message.bytes"),
            false => why,
        };
        waiting.most = Some(2 * count);
        waiting.records.drain(..count);
        for number in waiting.numbers.drain(..count) {
            let why = match self.abandoned.contains(&number) {
                true => format!("{why}. It may be stored, because an earlier attempt got no answer"),
                false => why.to_string(),
            };
            self.refused.push((number, why));
        }
    }

    /// No answer can tell any more whether the records in doubt are stored.
    pub fn abandon_doubt(&mut self, partition: i32) {
        let waiting = self.partitions.entry(partition).or_default();
        self.abandoned.extend(waiting.numbers.iter().take(waiting.in_doubt));
        waiting.unanswered = None;
        waiting.in_doubt = 0;
    }

    /// Removes the records from this number on, unless they are in doubt.
    pub fn cut_from(&mut self, first: u64) {
        for waiting in self.partitions.values_mut() {
            let kept = waiting.numbers.partition_point(|number| *number < first).max(waiting.in_doubt);
            waiting.records.truncate(kept);
            waiting.numbers.truncate(kept);
        }
    }

    pub fn first_waiting(&self) -> Option<u64> {
        self.partitions.values().filter_map(|waiting| waiting.numbers.front().copied()).min()
    }

    /// The first record whose timestamp is before `millis`.
    pub fn first_before(&self, millis: i64) -> Option<u64> {
        let all = self.partitions.values().flat_map(|waiting| waiting.numbers.iter().zip(&waiting.records));
        all.filter(|(_, record)| is_before(record, millis)).map(|(number, _)| *number).min()
    }

    pub fn has_doubt_in(&self, partition: i32) -> bool {
        self.partitions.get(&partition).is_some_and(|waiting| waiting.in_doubt > 0)
    }

    pub fn has_doubt(&self) -> bool {
        self.partitions.values().any(|waiting| waiting.in_doubt > 0)
    }

    /// The records that are not confirmed, and yet may be stored.
    pub fn uncertain(&self) -> BTreeSet<u64> {
        let in_doubt = self.partitions.values().flat_map(|it| it.numbers.iter().take(it.in_doubt));
        in_doubt.chain(&self.abandoned).copied().collect()
    }
}

impl Waiting {
    fn next_batch(&mut self, packer: &Packer, most_bytes: usize) -> Batch {
        let records = &*self.records.make_contiguous();
        let first = |count: usize| records.get(..count).unwrap_or(records);
        match self.unanswered {
            _ if self.is_first_plain => Packer { compression: Compression::None, ..*packer }.pack(first(1)),
            Some(count) => packer.pack(first(count)),
            None => packer.fill(first(self.most.unwrap_or(usize::MAX).max(1)), most_bytes),
        }
    }
}
