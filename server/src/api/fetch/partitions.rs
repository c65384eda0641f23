//! The partitions that a consumer fetches, and which of them can have news for it.
//!
//! They outlive a fetch, so that the next one need not look at an idle partition. Invariant: each
//! partition is *due*, or is in the running fetch, or is at its end and watched.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{AbortHandle, Abortable, BoxFuture};
use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt, StreamExt};
use tokio::time::Instant;

use super::reads::{Offsets, Source};
use crate::protocol::codes::Answer;
use crate::protocol::messages::{FetchPartition, FetchTopic, ForgottenTopic};
use crate::protocol::wire::Uuid;

/// No watch tells that this node is cut off from the others. So all partitions are due this often.
const CHECK: Duration = Duration::from_millis(500);
/// With at most this many partitions, all are always due.
const FEW: usize = 4;
/// The memory for a partition and its watch, without the name of its topic.
const PARTITION_BYTES: usize = 768;

/// A topic, as requests name it.
#[derive(PartialEq, Eq, Hash)]
pub struct Name {
    pub topic: String,
    pub id: Option<Uuid>,
}

#[derive(Clone, PartialEq, Eq, Hash)]
pub struct Key {
    pub index: i32,
    pub name: Arc<Name>,
}

struct Partition {
    wanted: FetchPartition,
    /// The partition with the lowest rank is read first.
    rank: u64,
    /// The offsets in its last answer, unless that was an error.
    told: Option<Offsets>,
    is_due: bool,
    watch: Option<AbortHandle>,
}

impl Drop for Partition {
    fn drop(&mut self) {
        self.watch.iter().for_each(AbortHandle::abort);
    }
}

#[derive(Default)]
pub struct Partitions {
    all: HashMap<Key, Partition>,
    /// It can also have keys that are forgotten.
    due: Vec<Key>,
    watches: FuturesUnordered<Abortable<BoxFuture<'static, Key>>>,
    next_rank: u64,
    checked: Option<Instant>,
    /// That of the last fetch. With another one, an idle partition can have records.
    isolation: i8,
    bytes: usize,
}

fn cost(key: &Key) -> usize {
    PARTITION_BYTES + key.name.topic.len()
}

impl Partitions {
    pub fn len(&self) -> usize {
        self.all.len()
    }

    /// About the memory that this takes.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// Makes `topics` the only partitions, and returns them in their order. A repeated partition has
    /// its first place, and its last values.
    pub fn replace(&mut self, topics: &[FetchTopic]) -> Vec<Key> {
        let (first, mut order) = (self.next_rank, Vec::with_capacity(self.all.len()));
        for (key, wanted) in each(topics) {
            if self.put(&key, wanted, first) {
                order.push(key);
            }
        }
        if order.len() < self.all.len() {
            self.all.retain(|_, partition| partition.rank >= first);
            self.tidy();
        }
        order
    }

    /// Adds or changes the partitions in `topics`, and then removes those in `forgotten`.
    pub fn change(&mut self, topics: &[FetchTopic], forgotten: &[ForgottenTopic]) {
        each(topics).for_each(|(key, wanted)| _ = self.put(&key, wanted, 0));
        for ForgottenTopic { topic, topic_id, partitions } in forgotten {
            let name = Arc::new(Name { topic: topic.clone(), id: *topic_id });
            partitions
                .iter()
                .for_each(|index| drop(self.all.remove(&Key { index: *index, name: name.clone() })));
        }
        if !forgotten.is_empty() {
            self.tidy();
        }
    }

    fn tidy(&mut self) {
        self.all.shrink_to(2 * self.all.len());
        self.bytes = self.all.keys().map(cost).sum();
    }

    /// Returns whether the partition has got the last rank. It does if it is new, or below `least_rank`.
    fn put(&mut self, key: &Key, wanted: &FetchPartition, least_rank: u64) -> bool {
        let rank = self.next_rank;
        self.next_rank += 1;
        let Some(known) = self.all.get_mut(key) else {
            let new = Partition { wanted: wanted.clone(), rank, told: None, is_due: true, watch: None };
            self.all.insert(key.clone(), new);
            self.due.push(key.clone());
            self.bytes += cost(key);
            return true;
        };
        let place = |it: &FetchPartition| (it.fetch_offset, it.current_leader_epoch);
        if place(&known.wanted) != place(wanted) && !std::mem::replace(&mut known.is_due, true) {
            self.due.push(key.clone());
        }
        known.wanted = wanted.clone();
        if known.rank < least_rank {
            known.rank = rank;
        }
        known.rank == rank
    }

    /// The partitions that a new fetch must look at, in their order.
    pub fn take_due(&mut self, isolation: i8) -> Vec<Key> {
        if std::mem::replace(&mut self.isolation, isolation) != isolation {
            self.checked = None;
        }
        let mut due = std::mem::take(&mut self.due);
        while let Some(key) = self.changed().now_or_never() {
            due.push(key);
        }
        if self.all.len() <= FEW || self.checked.is_none_or(|checked| checked.elapsed() >= CHECK) {
            (due, self.checked) = (self.all.keys().cloned().collect(), Some(Instant::now()));
        }
        let ranked = |key| {
            let partition = self.all.get_mut(&key)?;
            partition.is_due = false;
            Some((partition.rank, key))
        };
        let mut due: Vec<_> = due.into_iter().filter_map(ranked).collect();
        due.sort_unstable_by_key(|(rank, _)| *rank);
        due.dedup_by_key(|(rank, _)| *rank);
        due.into_iter().map(|(_, key)| key).collect()
    }

    pub fn wanted(&self, key: &Key) -> FetchPartition {
        self.all.get(key).map(|partition| partition.wanted.clone()).unwrap_or_default()
    }

    pub fn rank(&self, key: &Key) -> Option<u64> {
        self.all.get(key).map(|partition| partition.rank)
    }

    /// The offsets of a partition that has no news.
    pub fn told(&self, key: &Key) -> Option<Offsets> {
        self.all.get(key)?.told
    }

    /// Lets [`Partitions::changed`] return the partition when it differs from `source`.
    pub fn watch(&mut self, key: &Key, source: &Source) {
        // An earlier watch has seen the same offsets, or has been woken already.
        let Some(watch @ None) = self.all.get_mut(key).map(|partition| &mut partition.watch) else { return };
        let (key, (handle, registration)) = (key.clone(), AbortHandle::new_pair());
        self.watches.push(Abortable::new(source.changed().map(move |()| key).boxed(), registration));
        *watch = Some(handle);
    }

    /// Waits until a watched partition has changed. The caller must look at it.
    pub async fn changed(&mut self) -> Key {
        // tokio must not hide a change because the task has run for long.
        while let Some(woken) = tokio::task::unconstrained(self.watches.next()).await {
            if let Some((partition, key)) = woken.ok().and_then(|key| Some((self.all.get_mut(&key)?, key))) {
                partition.watch = None;
                return key;
            }
        }
        std::future::pending().await
    }

    /// Notes what the fetch answers for a partition. Returns whether that is news for the client.
    /// With `takes_turns`, a partition that has records goes behind all others.
    pub fn settle(&mut self, key: &Key, source: &Answer<Source>, takes_turns: bool) -> bool {
        let (source, rank) = (source.as_ref().ok(), self.next_rank);
        let idle = source.filter(|source| source.is_idle());
        idle.into_iter().for_each(|source| self.watch(key, source));
        let Some(partition) = self.all.get_mut(key) else { return false };
        if idle.is_none() && !std::mem::replace(&mut partition.is_due, true) {
            self.due.push(key.clone());
        }
        let has_records = source.is_some_and(Source::has_records);
        if has_records && takes_turns {
            (partition.rank, self.next_rank) = (rank, rank + 1);
        }
        let before = std::mem::replace(&mut partition.told, source.map(|source| source.offsets));
        has_records || source.is_none() || before != partition.told
    }
}

fn each(topics: &[FetchTopic]) -> impl Iterator<Item = (Key, &FetchPartition)> {
    topics.iter().flat_map(|FetchTopic { topic, topic_id, partitions }| {
        let name = Arc::new(Name { topic: topic.clone(), id: *topic_id });
        partitions.iter().map(move |wanted| (Key { index: wanted.partition, name: name.clone() }, wanted))
    })
}
