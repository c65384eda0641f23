//! Gives consumers records, and lets them wait for more. `sessions` and `partitions` know which
//! partitions can have news, and `reads` reads those.
//!
//! Invariant: a waiting fetch keeps what it has read, and looks again only at a partition that changed.

mod partitions;
mod reads;
mod sessions;

use std::collections::HashMap;
use std::time::Duration;

use bytes::Bytes;
use futures_util::FutureExt;
use stonelog_cluster::kafka::Aborted;
use tokio::time::{Instant, sleep_until};

use super::Caller;
use super::epoch_ends::{check_lead, read_code};
use crate::broker::NO_EPOCH;
use crate::protocol::codes::{self, Answer};
use crate::protocol::messages::*;
use crate::protocol::wire::Records;
use crate::security::rights::Operation;
use crate::support::limits::SLOW_CLIENT;
use partitions::{Key, Partitions};
use reads::{Offsets, Reads, Source};
pub use sessions::Sessions;

/// The version from which a client knows zstd.
const ZSTD_VERSION: i16 = 10;
/// The version from which a client knows `STORAGE_ERROR`.
const STORAGE_ERROR_VERSION: i16 = 6;
/// A client that pauses longer between its fetches gains nothing if the node reads ahead.
const SHORT_PAUSE: Duration = Duration::from_millis(250);

/// The offsets of a partition, its records, and the aborted transactions among them.
type Found = Answer<(Offsets, Vec<Bytes>, Vec<Aborted>)>;

/// A running fetch.
struct Fetch<'a> {
    caller: &'a Caller<'a>,
    partitions: &'a mut Partitions,
    reads: Reads<'a>,
    /// The partitions that it has looked at.
    sources: HashMap<Key, Answer<Source>>,
}

pub async fn fetch(caller: &Caller<'_>, request: FetchRequest) -> FetchResponse {
    let wait = Duration::from_millis(request.max_wait_ms.try_into().unwrap_or(0)).min(SLOW_CLIENT);
    let (broker, version, begun) = (caller.broker, caller.header.version, Instant::now());
    let (deadline, mut idle) = (begun + wait, Duration::ZERO);
    let (mut session, all) = match caller.sessions.begin(broker, &request, version) {
        Ok(begun) => begun,
        Err(error_code) => return FetchResponse { error_code, ..Default::default() },
    };
    let reads = Reads::new(broker, &request, version >= ZSTD_VERSION, deadline);
    let is_quick = session.answered.is_some_and(|answered| answered.elapsed() < SHORT_PAUSE);
    let mut fetch = Fetch { caller, partitions: &mut session.partitions, reads, sources: HashMap::new() };
    for key in fetch.partitions.take_due(request.isolation_level) {
        fetch.look(key).await;
    }
    if !fetch.reads.is_enough() && fetch.partitions.len() > 0 && Instant::now() < deadline {
        idle = fetch.wait_for_more(deadline).await;
    }
    let mut responses: Vec<FetchableTopicResponse> = Vec::new();
    for (Key { index, name }, found) in fetch.finish(all, is_quick) {
        let answer = answer(index, found, request.isolation_level, version);
        match responses.last_mut().filter(|last| last.topic_id == name.id && last.topic == name.topic) {
            Some(last) => last.partitions.push(answer),
            None => responses.push(FetchableTopicResponse {
                topic: name.topic.clone(),
                topic_id: name.id,
                partitions: vec![answer],
            }),
        }
    }
    let session_id = session.id;
    session.answered = Some(Instant::now());
    caller.sessions.keep(session);
    broker.fetch_seconds.record(begun.elapsed().saturating_sub(idle));
    FetchResponse { responses, session_id, ..Default::default() }
}

impl Fetch<'_> {
    /// Adds what a partition has.
    async fn look(&mut self, key: Key) {
        let (broker, wanted) = (self.caller.broker, self.partitions.wanted(&key));
        let mut source = match self.sources.remove(&key) {
            Some(source) => source,
            None => open(self.caller, &key, &wanted).await,
        };
        if let Ok(Source { log, .. }) = &source
            && let Err(refusal) = check_lead(broker, log, wanted.current_leader_epoch.max(NO_EPOCH)).await
        {
            self.reads.fail(&mut source, refusal);
        } else {
            self.reads.read(&mut source).await;
        }
        if let (Ok(source), false) = (&source, self.reads.is_enough()) {
            self.partitions.watch(&key, source);
        }
        self.sources.insert(key, source);
    }

    /// Returns the time in which no partition had news.
    async fn wait_for_more(&mut self, end: Instant) -> Duration {
        let mut idle = Duration::ZERO;
        loop {
            let since = Instant::now();
            let changed = match self.reads.is_enough() {
                // Partitions often grow together.
                true => self.partitions.changed().now_or_never(),
                false => tokio::select! {
                    biased;
                    () = sleep_until(end) => None,
                    () = self.caller.broker.fetched.needed(), if self.reads.holds_memory() => None,
                    key = self.partitions.changed() => Some(key),
                },
            };
            idle += since.elapsed();
            let Some(key) = changed else { return idle };
            self.look(key).await;
        }
    }

    /// What the answer says: about `all` partitions, or else about those with news.
    fn finish(self, all: Option<Vec<Key>>, is_quick: bool) -> Vec<(Key, Found)> {
        let Fetch { partitions, reads, sources, .. } = self;
        metrics::counter!("stonelogd_fetched_bytes_total").increment(reads.bytes() as u64);
        let mut sources: Vec<_> = sources.into_iter().collect();
        sources.sort_by_cached_key(|(key, _)| partitions.rank(key));
        if is_quick && reads.is_large() {
            // In a session, the partitions that have had their turn go last.
            let mut next: Vec<_> = sources.iter().filter_map(|(_, source)| source.as_ref().ok()).collect();
            next.sort_by_key(|source| all.is_none() && source.has_records());
            reads.read_ahead(next.into_iter());
        }
        sources.retain(|(key, source)| partitions.settle(key, source, all.is_none()) || all.is_some());
        if let Some(source) = sources.iter_mut().find_map(|(_, source)| source.as_mut().ok()) {
            source.chunks.extend(reads.into_lease());
        }
        let found = |(key, source): (Key, Answer<Source>)| {
            (key, source.map(|it| (it.offsets, it.chunks, it.aborted)))
        };
        let mut looked = sources.into_iter().map(found).peekable();
        let Some(all) = all else { return looked.collect() };
        let idle = |key: Key| {
            let offsets = partitions.told(&key).unwrap_or_default();
            (key, Ok((offsets, Vec::new(), Vec::new())))
        };
        all.into_iter()
            .map(|key| looked.next_if(|(next, _)| *next == key).unwrap_or_else(|| idle(key)))
            .collect()
    }
}

async fn open(caller: &Caller<'_>, key: &Key, wanted: &FetchPartition) -> Answer<Source> {
    let topics = &caller.broker.topics;
    let name = topics.name_of(&key.name.topic, key.name.id).await?;
    caller.on_topic(Operation::Read, &name)?;
    Ok(Source::new(topics.led(&name, key.index).await?, wanted))
}

fn answer(index: i32, found: Found, isolation: i8, version: i16) -> FetchablePartitionResponse {
    let error_code = match read_code(&found) {
        codes::STORAGE_ERROR if version < STORAGE_ERROR_VERSION => codes::NOT_LEADER_OR_FOLLOWER,
        code => code,
    };
    let unopened =
        [codes::UNKNOWN_TOPIC_OR_PARTITION, codes::UNKNOWN_TOPIC_ID, codes::TOPIC_AUTHORIZATION_FAILED];
    let has_list = unopened.contains(&error_code) || (found.is_ok() && isolation == READ_COMMITTED);
    let [start, stable, end] =
        found.as_ref().map_or([-1; 3], |(it, ..)| [it.start, it.stable, it.end].map(u64::cast_signed));
    let (_, chunks, mut aborted) = found.unwrap_or_default();
    aborted.sort_unstable_by_key(|aborted| aborted.first);
    let aborted = aborted.iter().map(|it| AbortedTransaction {
        producer_id: it.producer.cast_signed(),
        first_offset: it.first.cast_signed(),
    });
    FetchablePartitionResponse {
        partition_index: index,
        error_code,
        high_watermark: end,
        last_stable_offset: stable,
        log_start_offset: start,
        aborted_transactions: has_list.then(|| aborted.collect()),
        records: Records(chunks),
        ..Default::default()
    }
}
