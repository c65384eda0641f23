//! The records that wait to be stored, by partition. Each has the number of its line or job. All is pure.
//!
//! Invariant: a batch that may be stored is sent again unchanged, so that its partition knows it.

use std::collections::{BTreeMap, VecDeque};

use stonelog_cluster::kafka::OwnedRecord;

use crate::support::limits::REQUEST_BYTES;

pub const RECORD_BYTES: usize = REQUEST_BYTES - (1 << 20);
/// It stays below the usual `max.message.bytes`.
const BATCH_BYTES: usize = 1_000_000;
/// What a batch adds to a request, and what a record or a header adds to a batch, at most.
const BATCH_OVERHEAD: usize = 80;
const RECORD_OVERHEAD: usize = 32;
const HEADER_OVERHEAD: usize = 8;

#[derive(Default)]
pub struct Outbox {
    partitions: BTreeMap<i32, Waiting>,
    /// The numbers of the records that the cluster has confirmed.
    pub stored: Vec<u64>,
}

#[derive(Default)]
struct Waiting {
    records: VecDeque<OwnedRecord>,
    numbers: VecDeque<u64>,
    /// The most records of one batch, after the topic has refused a larger one.
    most: Option<usize>,
    /// This many of the first records were sent as one batch, and may be stored.
    in_doubt: usize,
}

fn size_of(record: &OwnedRecord) -> usize {
    record.bytes() + RECORD_OVERHEAD + HEADER_OVERHEAD * record.headers.len()
}

impl Outbox {
    /// The numbers must rise.
    pub fn add(&mut self, partition: i32, number: u64, record: OwnedRecord) -> Result<(), String> {
        if record.bytes() > RECORD_BYTES || size_of(&record) > REQUEST_BYTES - 1024 {
            return Err(format!("a record can have at most {RECORD_BYTES} bytes"));
        }
        let waiting = self.partitions.entry(partition).or_default();
        waiting.records.push_back(record);
        waiting.numbers.push_back(number);
        Ok(())
    }

    /// The first records of each partition, as far as they fit into `most_bytes`. The first batch always does.
    pub fn next_batches(&mut self, most_bytes: usize) -> Vec<(i32, &[OwnedRecord])> {
        let mut batches = Vec::new();
        let mut bytes = 0;
        for (partition, waiting) in self.partitions.iter_mut().filter(|(_, it)| !it.records.is_empty()) {
            let records = waiting.next_batch(most_bytes.min(BATCH_BYTES));
            bytes += BATCH_OVERHEAD + records.iter().map(size_of).sum::<usize>();
            if bytes > most_bytes && !batches.is_empty() {
                break;
            }
            batches.push((*partition, records));
        }
        batches
    }

    pub fn note_stored(&mut self, partition: i32, count: usize) {
        let waiting = self.partitions.entry(partition).or_default();
        waiting.in_doubt = 0;
        waiting.records.drain(..count);
        self.stored.extend(waiting.numbers.drain(..count));
    }

    pub fn note_doubt(&mut self, partition: i32, count: usize) {
        self.partitions.entry(partition).or_default().in_doubt = count;
    }

    /// Halves a batch that the topic has refused. If it has one record, removes that, and returns its number.
    pub fn note_refusal(&mut self, partition: i32, count: usize) -> Option<u64> {
        let waiting = self.partitions.get_mut(&partition)?;
        waiting.in_doubt = 0;
        if count > 1 {
            waiting.most = Some(count / 2);
            return None;
        }
        waiting.most = None;
        waiting.records.pop_front();
        waiting.numbers.pop_front()
    }

    /// Removes the records with higher numbers, unless they may be stored.
    pub fn cut_after(&mut self, last: u64) {
        for waiting in self.partitions.values_mut() {
            let kept = waiting.numbers.partition_point(|number| *number <= last).max(waiting.in_doubt);
            waiting.records.truncate(kept);
            waiting.numbers.truncate(kept);
        }
    }

    pub fn first_waiting(&self) -> Option<u64> {
        self.partitions.values().filter_map(|waiting| waiting.numbers.front().copied()).min()
    }

    pub fn in_doubt(&self) -> Vec<u64> {
        self.partitions.values().flat_map(|it| it.numbers.iter().take(it.in_doubt).copied()).collect()
    }
}

impl Waiting {
    fn next_batch(&mut self, most_bytes: usize) -> &[OwnedRecord] {
        let mut bytes = BATCH_OVERHEAD;
        let fitting = self.records.iter().take(self.most.unwrap_or(usize::MAX)).take_while(|record| {
            bytes += size_of(record);
            bytes <= most_bytes
        });
        let count = if self.in_doubt > 0 { self.in_doubt } else { fitting.count().max(1) };
        self.records.make_contiguous().get(..count).unwrap_or_default()
    }
}
