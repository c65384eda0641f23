//! The coordinator of all transactions. It runs on the leader of the registry.
//!
//! A transaction is enlisted (`enlisting`), decided (here, by the rules of `head`), and then marked and
//! completed (`ending`). `stored` has its values, `ids` limits them, and `recovery` and `doubts` deal with a
//! registry and partitions from different moments.
//!
//! Invariant: the registry has all state, and each change has the head as its condition. So a request may
//! act on a stale copy, but an answer without a change needs a current one.

pub mod doubts;
mod ending;
pub mod enlisting;
pub mod head;
mod ids;
pub mod recovery;
pub mod stored;

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, LazyLock, Mutex, PoisonError};
use std::time::Duration;

use futures_util::future::join_all;
use stonelog_cluster::kafka::has_transactions;
use stonelog_cluster::{Change, Node};

use crate::protocol::codes::{self, Answer, Code, Refusal};
use crate::registry::{Registry, random_id, soon};
use crate::security::log_limit::LogLimit;
use crate::support::limits::{TRANSACTIONAL_ID_BYTES, TRANSACTIONS_REGISTRY_BYTES};
use crate::support::system::{Rule, broken, now_millis};
use crate::topics::Topics;
use ending::Finisher;
use head::{Head, Instance, Step};
use ids::Ids;
use stored::{COMMITS, Transaction, Values, head_key};

/// A request gives up after this many changes whose head was stale.
const ATTEMPTS: usize = 5;

pub struct Coordinator {
    node: Arc<Node>,
    registry: Registry,
    finisher: Arc<Finisher>,
    ids: Ids,
    longest_timeout: Duration,
    /// The last commit number that this node has queued.
    commits: Mutex<u64>,
    /// The last term in which this node has caught up. From then on, it knows all earlier commit numbers.
    settled: AtomicU64,
}

/// Most answers have no room for a message, so the log says why.
fn refuse(code: Code, why: impl Into<String>) -> Refusal {
    static LOG: LazyLock<LogLimit> = LazyLock::new(LogLimit::default);
    let refusal = Refusal::new(code, why);
    if LOG.admit(refusal.message.clone()).is_some() {
        tracing::warn!(why = refusal.message, "a transaction is refused");
    }
    refusal
}

/// A change may have happened although it has failed. So every failure must make the client ask again.
fn unknown<E>(_: E) -> Code {
    codes::NOT_COORDINATOR
}

/// Only a request that begins something needs room. What ends a transaction may use the reserves.
fn check_room(registry: &Registry, more: usize) -> Result<(), Code> {
    let (bytes, is_disk_full) = registry.log.fullness().map_err(unknown)?;
    if is_disk_full {
        Err(refuse(codes::COORDINATOR_NOT_AVAILABLE, "the disk is full. Delete records, or add space").code)
    } else if more > 0 && bytes + more > TRANSACTIONS_REGISTRY_BYTES {
        Err(refuse(codes::POLICY_VIOLATION, "the registry is nearly full. Delete unused groups").code)
    } else {
        Ok(())
    }
}

/// Replaces the head of `old`, if it is unchanged.
fn swap(change: Change, old: &Transaction, next: Head) -> Change {
    let (key, used_millis) = (head_key(&old.id), now_millis());
    let started_millis = if next.is_fresh { -1 } else { old.started_millis().unwrap_or(used_millis) };
    let next = Head { started_millis, used_millis, ..next };
    change.only_if(&key, old.head.as_ref().map(Head::encode)).set(key, Some(next.encode()))
}

impl Coordinator {
    pub fn new(
        node: Arc<Node>,
        registry: Registry,
        topics: Arc<Topics>,
        longest_timeout: Duration,
    ) -> Coordinator {
        let finisher = Arc::new(Finisher::new(registry.clone(), topics));
        let ids = Ids::new(registry.clone(), longest_timeout);
        Coordinator {
            node,
            registry,
            finisher,
            ids,
            longest_timeout,
            commits: Mutex::default(),
            settled: 0.into(),
        }
    }

    /// Fails until all nodes are upgraded.
    pub async fn check_level(&self) -> Answer<()> {
        match soon(has_transactions(&self.node)).await {
            Ok(true) => Ok(()),
            // Clients give up at once only after this code. After others, they wait for a coordinator.
            Ok(false) => Err(refuse(
                codes::TRANSACTIONAL_ID_AUTHORIZATION_FAILED,
                "a node runs an older version of stonelogd, which has no transactions. Upgrade all nodes",
            )),
            Err(refusal) => Err(Refusal { code: codes::COORDINATOR_NOT_AVAILABLE, ..refusal }),
        }
    }

    /// Fails unless this node is the coordinator.
    pub fn term(&self) -> Result<u64, Code> {
        self.registry.term_in(&self.registry.log).ok_or(codes::NOT_COORDINATOR)
    }

    /// Fences earlier instances, and aborts what they have left open.
    pub async fn init(&self, id: &str, timeout_millis: i32, claimed: Instance) -> Result<Instance, Code> {
        self.check_level().await.map_err(|refusal| refusal.code)?;
        if id.len() > TRANSACTIONAL_ID_BYTES {
            let why = format!("transactional.id may have {TRANSACTIONAL_ID_BYTES} bytes");
            return Err(refuse(codes::INVALID_REQUEST, why).code);
        }
        if !u128::try_from(timeout_millis)
            .is_ok_and(|own| (1..=self.longest_timeout.as_millis()).contains(&own))
        {
            let why = "transaction.timeout.ms must be from 1 to --transaction-max-timeout-ms";
            return Err(refuse(codes::INVALID_TRANSACTION_TIMEOUT, why).code);
        }
        let step = |old: &Transaction| match old.head {
            Some(head) => head.init(claimed, timeout_millis, old.is_open(), random_id()),
            None => Ok(Some(Head::new(random_id(), timeout_millis))),
        };
        match self.decide(id, step).await? {
            head if head.is_fresh => Ok(head.instance),
            _ => Ok(self.decide(id, step).await?.instance),
        }
    }

    /// Commits or aborts. Returns the instance for the next transaction.
    pub async fn end(
        &self,
        id: &str,
        claimed: Instance,
        is_commit: bool,
        raises_epoch: bool,
    ) -> Result<Instance, Code> {
        let step = |old: &Transaction| {
            let head = old.head.ok_or(codes::INVALID_PRODUCER_ID_MAPPING)?;
            head.end(claimed, is_commit, old.is_open(), raises_epoch.then(random_id))
        };
        Ok(self.decide(id, step).await?.instance)
    }

    /// Stores the next head, and waits a moment for the markers. That spares the client its backoff.
    async fn decide(&self, id: &str, step: impl Fn(&Transaction) -> Step) -> Result<Head, Code> {
        for attempt in 0..ATTEMPTS {
            self.term()?;
            if attempt > 0 {
                self.registry.catch_up().await.map_err(unknown)?;
            }
            let old = self.registry.transaction(id).map_err(unknown)?;
            let next = match step(&old) {
                Ok(Some(next)) => next,
                _ if attempt == 0 => continue,
                unchanged => return unchanged.and(old.head.ok_or(codes::INVALID_PRODUCER_ID_MAPPING)),
            };
            if old.decision().is_some() && !self.finisher.wait(id).await {
                break;
            }
            if !old.is_open() {
                check_room(&self.registry, if old.head.is_none() { id.len() } else { 0 })?;
            }
            if old.head.is_none() {
                self.ids.admit(id).await?;
            }
            if self.store(&old, next).await? {
                self.finisher.wait(id).await;
                return Ok(next);
            }
        }
        Err(codes::CONCURRENT_TRANSACTIONS)
    }

    /// Returns `false` if the head has changed.
    async fn store(&self, old: &Transaction, mut next: Head) -> Result<bool, Code> {
        let term = self.term()?;
        if self.settled.load(Ordering::Acquire) != term {
            self.registry.catch_up().await.map_err(unknown)?;
            self.settled.store(term, Ordering::Release);
        }
        let storing = {
            // The registry must get the commit numbers in their order.
            let mut last = self.commits.lock().unwrap_or_else(PoisonError::into_inner);
            let mut change = Change::default().as_leader(term);
            if next.decisions.is_commit() {
                *last = self.registry.commits().map_err(unknown)?.max(*last) + 1;
                (next.commit_number, change) =
                    (*last, change.set(COMMITS, Some(last.to_be_bytes().to_vec())));
            }
            self.registry.log.change(swap(change, old, next))
        };
        let is_stored = storing.await.map_err(unknown)?;
        if is_stored && old.is_open() {
            let outcome = if next.decisions.is_commit() { "commit" } else { "abort" };
            metrics::counter!("stonelogd_transactions_total", "outcome" => outcome).increment(1);
        }
        Ok(is_stored)
    }

    /// Aborts what has timed out, and goes on with what is decided. Call this a few times a second.
    pub async fn tick(&self) {
        let all = self.term().ok().and_then(|_| self.registry.unfinished().ok()).unwrap_or_default();
        let now = now_millis();
        let tend = |old: Transaction| async move {
            if let Some(head) = old.head.filter(|_| old.has_expired(now) && !broken(Rule::TimeoutsAbort))
                && self.store(&old, head.raised(false, random_id())).await == Ok(true)
            {
                tracing::info!(id = old.id, "a transaction has timed out, and is aborted");
            } else if old.decision().is_none() {
                return;
            }
            drop(self.finisher.start(&old.id));
        };
        join_all(all.into_iter().map(tend)).await;
    }

    /// Removes the values that nothing needs any more.
    pub async fn expire(&self) -> Answer<()> {
        if self.term().is_ok() {
            self.ids.expire().await?;
            self.finisher.forget_deleted().await?;
        }
        Ok(())
    }
}
