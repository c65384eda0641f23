//! Carries decisions out: first the markers, and then one change that publishes the offsets.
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

use super::stored::{MARKED, Marked, Target, Values};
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

pub struct Finisher {
    registry: Registry,
    topics: Arc<Topics>,
    /// By transactional id.
    running: Mutex<BTreeMap<String, Attempt>>,
    /// The last values that this node has queued. Commits complete in another order than their markers have.
    marked: Mutex<BTreeMap<Target, Marked>>,
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Finisher {
    pub fn new(registry: Registry, topics: Arc<Topics>) -> Finisher {
        Finisher { registry, topics, running: Mutex::default(), marked: Mutex::default() }
    }

    /// Begins an attempt, unless one runs. It goes on if nobody waits for it.
    pub fn start(self: &Arc<Self>, id: &str) -> Attempt {
        let (this, own) = (self.clone(), id.to_string());
        let attempt = async move {
            if let Err(refusal) = this.finish(&own).await {
                tracing::debug!(id = own, why = refusal.message, "a transaction is not complete yet");
                sleep(BACKOFF).await;
            }
            lock(&this.running).remove(&own);
        };
        lock(&self.running)
            .entry(id.to_string())
            .or_insert_with(|| spawn(attempt).map(drop).boxed().shared())
            .clone()
    }

    /// Returns whether the decision is carried out soon.
    pub async fn wait(self: &Arc<Self>, id: &str) -> bool {
        let done = async {
            while self.registry.transaction(id).ok()?.decision().is_some() {
                self.start(id).await;
                // The task may have ended with the runtime.
                tokio::task::consume_budget().await;
            }
            Some(())
        };
        timeout(PATIENCE, done).await == Ok(Some(()))
    }

    pub async fn finish(&self, id: &str) -> Answer<()> {
        let deposed = || Refusal::new(codes::NOT_COORDINATOR, "another node is the coordinator");
        let (term, now) =
            (self.registry.term_in(&self.registry.log).ok_or_else(deposed)?, self.registry.transaction(id)?);
        let (mut due, mut marking) = (Vec::new(), Vec::new());
        for (target, enlistment) in &now.enlisted {
            let Some(mut end) = now.end_of(enlistment) else { continue };
            end.decisions.commits &= !u64::from(broken(Rule::AllPartitionsCommit) && due.len() == 1);
            due.push((target, enlistment, end.decisions.is_commit()));
            marking.push(self.mark(target, end));
        }
        if due.is_empty() {
            return Ok(());
        }
        let markers = join_all(marking).await.into_iter().collect::<Answer<Vec<_>>>()?;
        let completing = {
            let (mut change, mut queued) = (Change::default().as_leader(term), lock(&self.marked));
            for ((target, enlistment, is_commit), marked) in due.into_iter().zip(markers) {
                let key = target.enlisted_key(id);
                change = change.only_if(&key, Some(enlistment.encode())).set(key, None);
                if let Target::Group(group) = target {
                    let publishes = is_commit || broken(Rule::AbortDropsOffsets);
                    change = pending::settle(&self.registry, change, group, &enlistment.owner(), publishes)?;
                }
                if let Some(marked) = marked.filter(|_| is_commit) {
                    change = change
                        .set(target.marked_key(), Some(self.highest(&mut queued, target, marked)?.encode()));
                }
            }
            self.registry.log.change(change)
        };
        Ok(completing.await.map(drop)?)
    }

    fn highest(&self, queued: &mut BTreeMap<Target, Marked>, target: &Target, new: Marked) -> Answer<Marked> {
        let stored = self.registry.value(&target.marked_key())?.and_then(|bytes| Marked::decode(&bytes).ok());
        let earlier = stored.iter().chain(queued.get(target)).filter(|other| other.topic == new.topic);
        let highest = Marked { end: earlier.map(|other| other.end).fold(new.end, u64::max), ..new };
        queued.insert(target.clone(), highest);
        Ok(highest)
    }

    /// A deleted partition counts as marked. This node has applied the decision, so it knows the topic.
    async fn mark(&self, target: &Target, end: End) -> Answer<Option<Marked>> {
        let Target::Partition(name, partition) = target else { return Ok(Some(Marked::default())) };
        let Some(topic) = self.topics.known(name)?.filter(|topic| topic.has(*partition)) else {
            return Ok(None);
        };
        let offset = self.topics.partition(name, *partition).await?.end_transaction(end).await?;
        Ok(Some(Marked { topic: topic.id, end: offset + 1 }))
    }

    /// Removes what commits have left of deleted topics and groups.
    pub async fn forget_deleted(&self) -> Answer<()> {
        for (rest, marked) in self.registry.decoded(MARKED, Marked::decode)? {
            let Some(target) = Target::parse(&rest) else { continue };
            let exists = match &target {
                Target::Partition(name, _) => {
                    self.topics.known(name)?.is_some_and(|it| it.id == marked.topic)
                }
                Target::Group(group) => self.registry.value(&group_key(group))?.is_some(),
            };
            if !exists {
                lock(&self.marked).remove(&target);
                let key = target.marked_key();
                self.registry
                    .log
                    .change(Change::default().only_if(&key, Some(marked.encode())).set(key, None))
                    .await?;
            }
        }
        Ok(())
    }
}
