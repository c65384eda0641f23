//! Turns records into a batch, compressed or not, and finds out how many fit into one. All is pure.
//!
//! Invariant: a batch of several records never exceeds its limit, however well or badly they compress.

use std::borrow::Cow;

use bytes::Bytes;
use stonelog_cluster::kafka::{Codec, OwnedRecord, Producer, compress_batch, encode_batch};

/// What a batch adds to a request, and what a record or a header adds to a batch, at most.
const BATCH_OVERHEAD: usize = 80;
const RECORD_OVERHEAD: usize = 32;
const HEADER_OVERHEAD: usize = 8;
/// The part of `BATCH_OVERHEAD` that is outside the batch.
const PARTITION_OVERHEAD: usize = 19;
/// The broker and each consumer decompress a batch as a whole, so this limits their memory.
pub const MOST_PLAIN_BYTES: usize = 4 << 20;
/// How often a batch is compressed again, to come closer to its limit.
const MOST_GUESSES: usize = 4;

/// The names are those of Kafka's `compression.type` for producers.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, clap::ValueEnum)]
pub enum Compression {
    #[default]
    None,
    Gzip,
    Snappy,
    Lz4,
    Zstd,
}

impl Compression {
    fn codec(self) -> Option<Codec> {
        match self {
            Compression::None => None,
            Compression::Gzip => Some(Codec::Gzip),
            Compression::Snappy => Some(Codec::Snappy),
            Compression::Lz4 => Some(Codec::Lz4),
            Compression::Zstd => Some(Codec::Zstd),
        }
    }
}

pub struct Batch {
    pub encoded: Bytes,
    pub records: usize,
    /// An upper bound of its bytes on the wire.
    pub size: usize,
    pub is_compressed: bool,
}

/// All that the next batch of a partition has besides its records.
#[derive(Clone, Copy)]
pub struct Packer {
    pub compression: Compression,
    pub producer: Producer,
    pub sequence: i32,
    /// A record without a timestamp gets the time of each attempt, so it does not age during an outage.
    pub now_millis: i64,
    /// So does a record whose timestamp is before this one.
    pub cutoff_millis: Option<i64>,
}

impl Packer {
    /// The batch stays uncompressed if compression would not make it smaller.
    pub fn pack(&self, records: &[OwnedRecord]) -> Batch {
        let plain = encode_batch(&self.with_timestamps(records), self.producer, self.sequence);
        let Some(codec) = self.compression.codec() else {
            let size = BATCH_OVERHEAD + records.iter().map(size_of).sum::<usize>();
            return Batch { encoded: plain, records: records.len(), size, is_compressed: false };
        };
        let compressed = compress_batch(&plain, codec).filter(|it| it.len() < plain.len());
        let is_compressed = compressed.is_some();
        let encoded = compressed.unwrap_or(plain);
        Batch { size: PARTITION_OVERHEAD + encoded.len(), encoded, records: records.len(), is_compressed }
    }

    /// Packs about as many of the first records as fit into `most_bytes`, and at least one.
    ///
    /// Only compressing shows how many fit. So it starts with those that fit uncompressed, and guesses from
    /// their ratio.
    pub fn fill(&self, records: &[OwnedRecord], most_bytes: usize) -> Batch {
        let mut best = self.pack(first_within(records, most_bytes));
        if self.compression == Compression::None {
            return best;
        }
        let aim = most_bytes - most_bytes / 16;
        let enough = most_bytes - most_bytes / 8;
        let mut too_many = usize::MAX;
        for _ in 0..MOST_GUESSES {
            let by_ratio = best.records.saturating_mul(aim) / best.size;
            let guess = if by_ratio < too_many { by_ratio } else { best.records.midpoint(too_many) };
            let tried = first_within(records.get(..guess).unwrap_or(records), MOST_PLAIN_BYTES);
            if best.size >= enough || tried.len() <= best.records {
                break;
            }
            match self.pack(tried) {
                batch if batch.size <= most_bytes => best = batch,
                batch => too_many = batch.records,
            }
        }
        best
    }

    fn with_timestamps<'a>(&self, records: &'a [OwnedRecord]) -> Cow<'a, [OwnedRecord]> {
        let keeps_time = |record: &OwnedRecord| {
            record.timestamp.is_some() && !self.cutoff_millis.is_some_and(|cutoff| is_before(record, cutoff))
        };
        if records.iter().all(keeps_time) {
            return records.into();
        }
        let with_time = |record: &OwnedRecord| {
            let timestamp = if keeps_time(record) { record.timestamp } else { Some(self.now_millis) };
            OwnedRecord { timestamp, ..record.clone() }
        };
        records.iter().map(with_time).collect()
    }
}

/// A negative timestamp means that the record has none.
pub fn is_before(record: &OwnedRecord, millis: i64) -> bool {
    record.timestamp.is_some_and(|timestamp| (0..millis).contains(&timestamp))
}

/// The most bytes that a record adds to an uncompressed batch.
pub fn size_of(record: &OwnedRecord) -> usize {
    record.bytes() + RECORD_OVERHEAD + HEADER_OVERHEAD * record.headers.len()
}

/// The first records that fit into an uncompressed batch of `most_bytes`, and at least one.
fn first_within(records: &[OwnedRecord], most_bytes: usize) -> &[OwnedRecord] {
    let mut bytes = BATCH_OVERHEAD;
    let fitting = records.iter().take_while(|record| {
        bytes += size_of(record);
        bytes <= most_bytes
    });
    records.get(..fitting.count().max(1)).unwrap_or_default()
}
