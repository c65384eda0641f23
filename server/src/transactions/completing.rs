//! Carries decisions out: first the markers, and then one change that removes the enlistments.
//!
//! Invariant: each step may be repeated, by any coordinator. The last one never enlarges the registry.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::{BoxFuture, Shared, join_all};
use stonelog_cluster::Change;
use stonelog_cluster::kafka::End;
use tokio::time::{sleep, timeout};

use super::stored::{Enlistment, MarkersEnd, Target, Transaction, Values};
use crate::groups::pending;
use crate::groups::stored::group_key;
use crate::protocol::codes::{self, Answer, Refusal};
use crate::registry::Registry;
use crate::support::system::{Rule, broken, spawn};
use crate::topics::Topics;

/// A request waits this long for the markers.
const PATIENCE: Duration = Duration::from_secs(1);
const BACKOFF: Duration = Duration::from_millis(200);

type Attempt = Shared<BoxFuture<'static, ()>>;

pub struct Completer {
    registry: Registry,
    topics: Arc<Topics>,
    /// By transactional id.
    running: Mutex<BTreeMap<String, Attempt>>,
    /// The last values that this node has queued. Commits complete in another order than their markers have.
    queued_ends: Mutex<BTreeMap<Target, MarkersEnd>>,
}

/// A target whose transaction is decided.
struct Decided<'a> {
    target: &'a Target,
    enlistment: &'a Enlistment,
    marker: End,
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

fn decided_targets(transaction: &Transaction) -> Vec<Decided<'_>> {
    let mut decided = Vec::new();
    for (target, enlistment) in &transaction.enlisted {
        let Some(mut marker) = transaction.marker_for(enlistment) else { continue };
        if broken(Rule::AllPartitionsCommit) && decided.len() == 1 {
            marker.decisions.commits &= !1;
        }
        decided.push(Decided { target, enlistment, marker });
    }
    decided
}

impl Completer {
    pub fn new(registry: Registry, topics: Arc<Topics>) -> Completer {
        Completer { registry, topics, running: Mutex::default(), queued_ends: Mutex::default() }
    }

    /// Begins an attempt in the background, unless one runs.
    pub fn start(self: &Arc<Self>, id: &str) {
        drop(self.attempt(id));
    }

    fn attempt(self: &Arc<Self>, id: &str) -> Attempt {
        let mut running = lock(&self.running);
        let attempt = running.entry(id.to_string()).or_insert_with(|| {
            // A task goes on if the request that waits for it is dropped.
            let task = spawn(self.clone().run_attempt(id.to_string()));
            task.map(drop).boxed().shared()
        });
        attempt.clone()
    }

    async fn run_attempt(self: Arc<Self>, id: String) {
        if let Err(refusal) = self.complete(&id).await {
            tracing::debug!(id, why = refusal.message, "a transaction is not complete yet");
            // While this attempt counts as running, no other begins.
            sleep(BACKOFF).await;
        }
        lock(&self.running).remove(&id);
    }

    /// Returns whether the decision is carried out within a moment.
    pub async fn wait(self: &Arc<Self>, id: &str) -> bool {
        matches!(timeout(PATIENCE, self.until_complete(id)).await, Ok(Ok(())))
    }

    async fn until_complete(self: &Arc<Self>, id: &str) -> Answer<()> {
        while self.registry.transaction(id)?.decision().is_some() {
            self.attempt(id).await;
            // If the task has ended with the runtime, this loop would never yield.
            tokio::task::consume_budget().await;
        }
        Ok(())
    }

    pub async fn complete(&self, id: &str) -> Answer<()> {
        let Some(term) = self.registry.term_in(&self.registry.log) else {
            return Err(Refusal::new(codes::NOT_COORDINATOR, "another node is the coordinator"));
        };
        let transaction = self.registry.transaction(id)?;
        let decided = decided_targets(&transaction);
        if decided.is_empty() {
            return Ok(());
        }
        // All markers come first. Once its enlistment is gone, nothing would send a partition its marker.
        let written = join_all(decided.iter().map(|it| self.write_marker(it.target, it.marker))).await;
        let ends = written.into_iter().collect::<Answer<Vec<_>>>()?;
        // If its condition fails, another attempt has made the same change.
        self.queue_completion(term, id, &decided, ends)?.await?;
        Ok(())
    }

    /// Returns where the markers end now. A deleted partition needs none, and gives `None`.
    async fn write_marker(&self, target: &Target, marker: End) -> Answer<Option<MarkersEnd>> {
        let Target::Partition(name, partition) = target else {
            // A group has no log. Its value only shows that it takes part in transactions.
            return Ok(Some(MarkersEnd::default()));
        };
        // This node has applied the decision, so it knows each topic that was enlisted.
        let Some(topic) = self.topics.known(name)?.filter(|topic| topic.has(*partition)) else {
            return Ok(None);
        };
        let log = self.topics.partition(name, *partition).await?;
        let offset = log.end_transaction(marker).await?;
        Ok(Some(MarkersEnd { topic_id: topic.id, offset: offset + 1 }))
    }

    /// Removes the enlistments, and settles the last offsets. The lock keeps each [`MarkersEnd`] from going back.
    fn queue_completion(
        &self,
        term: u64,
        id: &str,
        decided: &[Decided<'_>],
        ends: Vec<Option<MarkersEnd>>,
    ) -> Answer<impl Future<Output = stonelog_cluster::Result<bool>> + use<>> {
        debug_assert_eq!(decided.len(), ends.len(), "each target has its marker");
        let mut queued_ends = lock(&self.queued_ends);
        let mut change = Change::default().as_leader(term);
        for (Decided { target, enlistment, marker }, end) in decided.iter().zip(ends) {
            let is_commit = marker.decisions.is_commit();
            let key = target.enlisted_key(id);
            change = change.only_if(&key, Some(enlistment.encode())).set(key, None);
            if let Target::Group(group) = target {
                // An older coordinator and a recovery leave all offsets to this step.
                change = pending::settle(&self.registry, change, group, &enlistment.owner(), is_commit)?;
            }
            if is_commit && let Some(end) = end {
                let highest = self.highest_end(target, end, queued_ends.get(*target))?;
                debug_assert!(highest.offset >= end.offset, "a recovery would not miss this marker");
                queued_ends.insert((*target).clone(), highest);
                change = change.set(target.markers_end_key(), Some(highest.encode()));
            }
        }
        Ok(self.registry.log.change(change))
    }

    fn highest_end(
        &self,
        target: &Target,
        new: MarkersEnd,
        queued: Option<&MarkersEnd>,
    ) -> Answer<MarkersEnd> {
        // A value that cannot be read is replaced.
        let stored = self.registry.value(&target.markers_end_key())?;
        let stored = stored.and_then(|bytes| MarkersEnd::decode(&bytes).ok());
        // The values of a deleted topic with the same name do not count.
        let earlier = stored.iter().chain(queued).filter(|other| other.topic_id == new.topic_id);
        let offset = earlier.map(|other| other.offset).fold(new.offset, u64::max);
        Ok(MarkersEnd { offset, ..new })
    }

    /// Removes what commits have left of deleted topics and groups.
    pub async fn forget_deleted(&self) -> Answer<()> {
        for (target, end) in self.registry.markers_ends()? {
            let exists = match &target {
                Target::Partition(name, _) => {
                    self.topics.known(name)?.is_some_and(|topic| topic.id == end.topic_id)
                }
                Target::Group(group) => self.registry.value(&group_key(group))?.is_some(),
            };
            if exists {
                continue;
            }
            lock(&self.queued_ends).remove(&target);
            let key = target.markers_end_key();
            let removal = Change::default().only_if(&key, Some(end.encode())).set(key, None);
            self.registry.log.change(removal).await?;
        }
        Ok(())
    }
}
