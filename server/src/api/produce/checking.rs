//! Judges the batches of one request, each alone and by the rules of its topic.
//!
//! A batch first gets little memory, and more only if it needs it. Invariant: no memory is held for a
//! whole request. So a request waits for no other one, and others go on between its batches.

use bytes::Bytes;
use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use stonelog_cluster::kafka::{
    self, Appended, Batch, Claims, Codec, Enlisted, Invalid, MOST_UNPACKED, Rules,
};
use stonelog_cluster::{Error, ReplicatedLog};

use crate::broker::{Broker, Share};
use crate::protocol::codes::{self, Answer, Refusal};
use crate::protocol::messages::BatchIndexAndErrorMessage;
use crate::support::system::{now_millis, spawn, spawn_blocking};
use crate::topics::configs::BatchRules;

/// Reading more at a time would keep Raft's tasks from their thread.
const QUICK_BYTES: usize = 2 << 20;
/// Decompressing this much takes about as long.
const QUICK_UNPACKED: usize = 256 << 10;
/// The limit for the first attempt on another thread. Few batches exceed it.
const USUAL_UNPACKED: usize = 4 << 20;
/// An answer names at most this many records.
const MOST_RECORD_ERRORS: usize = 10_000;
const NO_KEY: &str = "a record in a compacted topic needs a key";

/// Why a batch is refused, and which records are at fault.
pub struct Rejection {
    pub refusal: Refusal,
    pub record_errors: Vec<BatchIndexAndErrorMessage>,
}

impl From<Refusal> for Rejection {
    fn from(refusal: Refusal) -> Rejection {
        Rejection { refusal, record_errors: Vec::new() }
    }
}

/// A valid batch. It has a share if it takes more memory than its request has paid for.
pub struct Checked(Batch, Option<Share>);

pub struct Checker<'a> {
    broker: &'a Broker,
    /// The work since this task has last given way, in bytes.
    work: usize,
    record_errors: usize,
}

impl Checker<'_> {
    pub fn new(broker: &Broker) -> Checker<'_> {
        Checker { broker, work: 0, record_errors: 0 }
    }

    pub async fn check(&mut self, topic: &str, bytes: &Bytes) -> Result<Checked, Rejection> {
        let rules = rules_of(self.broker.topics.batch_rules(topic)?);
        let codec = Claims::of(bytes).ok().and_then(|claims| claims.codec);
        let is_plain = codec == Some(Codec::Uncompressed);
        let (outcome, share) = match self.quickly(bytes, codec, &rules).await {
            Some(outcome) => (outcome, None),
            None => self.slowly(bytes, &rules).await.map(|(outcome, share)| (outcome, Some(share)))?,
        };
        let batch = outcome.map_err(|invalid| self.reject(invalid, &rules))?;
        // For older members, the leader decompresses the batch again.
        let is_inflated = !is_plain && self.broker.node.level() < kafka::LEVEL;
        let more = if is_inflated { batch.unpacked() } else { batch.bytes().saturating_sub(bytes.len()) };
        let share = match share {
            _ if more == 0 => None,
            Some(mut share) => {
                share.shrink_to(more);
                Some(share)
            }
            None => Some(self.broker.inflated.take(more).await),
        };
        Ok(Checked(batch, share))
    }

    /// Checks on this thread. `None` if that would take too long.
    async fn quickly(
        &mut self,
        bytes: &Bytes,
        codec: Option<Codec>,
        rules: &Rules,
    ) -> Option<Result<Batch, Invalid>> {
        let (most_unpacked, work) = match codec {
            _ if rules.codec.is_some() && rules.codec != codec => return None,
            Some(Codec::Uncompressed) if bytes.len() <= QUICK_BYTES => (MOST_UNPACKED, bytes.len()),
            _ if bytes.len() <= QUICK_UNPACKED / 4 => (QUICK_UNPACKED, QUICK_BYTES / 4),
            _ => return None,
        };
        self.work += work;
        if self.work > QUICK_BYTES {
            self.work = work;
            tokio::task::yield_now().await;
        }
        Some(Batch::check(bytes, &Rules { most_unpacked, ..rules.clone() })).filter(|it| !needs_more(it))
    }

    /// Checks on another thread, with memory from the shared budget.
    async fn slowly(&self, bytes: &Bytes, rules: &Rules) -> Answer<(Result<Batch, Invalid>, Share)> {
        let mut most_unpacked = if bytes.len() < USUAL_UNPACKED / 2 { USUAL_UNPACKED } else { MOST_UNPACKED };
        loop {
            let share = self.broker.inflated.take(3 * most_unpacked).await;
            let (bytes, rules) = (bytes.clone(), Rules { most_unpacked, ..rules.clone() });
            let checked = spawn_blocking(move || (Batch::check(&bytes, &rules), share)).await;
            match checked.map_err(|_| Error::Closed)? {
                (outcome, _) if needs_more(&outcome) && most_unpacked < MOST_UNPACKED => {
                    most_unpacked = MOST_UNPACKED;
                }
                checked => return Ok(checked),
            }
        }
    }

    fn reject(&mut self, invalid: Invalid, rules: &Rules) -> Rejection {
        let refusal = refusal_of(&invalid);
        let records: Vec<_> = match invalid {
            Invalid::Timestamps(records) => records.into_iter().map(|(at, time)| (at, Some(time))).collect(),
            Invalid::Keys(records) => records.into_iter().map(|at| (at, None)).collect(),
            _ => return refusal.into(),
        };
        let describe = |(batch_index, time)| {
            let why = match time {
                None => NO_KEY.to_string(),
                Some(time) if rules.timestamps.contains(&time) || rules.is_log_append_time => {
                    "only the server may set the timestamp type LogAppendTime".to_string()
                }
                Some(time) => format!("the timestamp {time} is not within {:?}", rules.timestamps),
            };
            BatchIndexAndErrorMessage { batch_index, batch_index_error_message: Some(why) }
        };
        let record_errors: Vec<_> =
            records.into_iter().take(MOST_RECORD_ERRORS - self.record_errors).map(describe).collect();
        self.record_errors += record_errors.len();
        Rejection { refusal, record_errors }
    }
}

fn needs_more(outcome: &Result<Batch, Invalid>) -> bool {
    matches!(outcome, Err(Invalid::TooLargeUnpacked))
}

impl Checked {
    /// Queues the batch at once.
    pub fn send(
        self,
        log: &ReplicatedLog,
        resumes: bool,
        enlisted: Option<Enlisted>,
    ) -> BoxFuture<'static, Answer<Appended>> {
        let sent = enlisted
            .into_iter()
            .fold(self.0, Batch::within)
            .send(log, resumes)
            .map(|outcome| outcome.map_err(Refusal::from));
        let Some(share) = self.1 else { return sent.boxed() };
        // The next batch of the request may need this share, so it must not wait for the answer.
        let task = spawn(sent.inspect(move |_| drop(share)));
        let unknown = |_| Err(Refusal::new(codes::REQUEST_TIMED_OUT, "the server is stopping"));
        task.map(move |outcome| outcome.unwrap_or_else(unknown)).boxed()
    }
}

fn rules_of(topic: BatchRules) -> Rules {
    let now = now_millis();
    let earliest = topic.timestamp_before_max_ms.map_or(i64::MIN, |most| now.saturating_sub(most));
    let latest = topic.timestamp_after_max_ms.map_or(i64::MAX, |most| now.saturating_add(most));
    Rules {
        most_bytes: topic.max_message_bytes.unwrap_or(usize::MAX),
        most_unpacked: MOST_UNPACKED,
        timestamps: earliest..=latest,
        is_log_append_time: topic.is_log_append_time,
        codec: topic.compression,
        needs_keys: topic.is_compacted,
    }
}

/// Of these codes, clients retry only `CORRUPT_MESSAGE`.
pub fn refusal_of(invalid: &Invalid) -> Refusal {
    let (code, why) = match invalid {
        Invalid::Corrupt(why) => (codes::CORRUPT_MESSAGE, why.to_string()),
        Invalid::Malformed(why) => (codes::INVALID_RECORD, format!("malformed {why}")),
        Invalid::TooLarge(bytes) => (
            codes::MESSAGE_TOO_LARGE,
            format!("the batch has {bytes} bytes, which is above max.message.bytes"),
        ),
        Invalid::TooLargeUnpacked => (
            codes::MESSAGE_TOO_LARGE,
            format!("a batch may have {} MiB after decompression. Split it", MOST_UNPACKED >> 20),
        ),
        Invalid::UnknownCodec => {
            (codes::UNSUPPORTED_COMPRESSION_TYPE, "use gzip, snappy, lz4 or zstd".into())
        }
        Invalid::Keys(_) => (codes::INVALID_RECORD, NO_KEY.into()),
        Invalid::Timestamps(_) => (
            codes::INVALID_TIMESTAMP,
            "a record has a timestamp that the topic does not allow. See message.timestamp.*".into(),
        ),
    };
    Refusal::new(code, why)
}
