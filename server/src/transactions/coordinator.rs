//! Decides transactions: for InitProducerId, for EndTxn, and after a timeout.
//!
//! Invariant: the registry gets the numbers of commits in rising order. A moment of the archive, and each
//! recovery, compare that counter with the partitions.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use futures_util::future::join_all;
use stonelog_cluster::kafka::has_transactions;
use stonelog_cluster::{Change, Node};

use super::completing::Completer;
use super::ids::Ids;
use super::metadata::{ProducerIdAndEpoch, Protocol, TransactionMetadata, Transition};
use super::recovery::Recovery;
use super::refusals::{ATTEMPTS, ask_again, check_disk, refuse};
use super::stored::{Target, Transaction, Values, set_last_commit};
use crate::groups::pending;
use crate::protocol::codes::{self, Answer, Code, Refusal};
use crate::registry::{Registry, random_id, with_timeout};
use crate::support::limits::TRANSACTIONAL_ID_BYTES;
use crate::support::system::{Rule, broken};
use crate::topics::Topics;

pub struct Coordinator {
    node: Arc<Node>,
    registry: Registry,
    completer: Arc<Completer>,
    pub ids: Ids,
    longest_timeout: Duration,
    /// The number of the last commit that this node has queued.
    last_commit: Mutex<u64>,
    /// The last term in which this node has caught up. From then on, it knows all earlier commit numbers.
    caught_up_in: AtomicU64,
}

impl Coordinator {
    pub fn new(
        node: Arc<Node>,
        registry: Registry,
        topics: Arc<Topics>,
        longest_timeout: Duration,
    ) -> Coordinator {
        Coordinator {
            completer: Arc::new(Completer::new(registry.clone(), topics)),
            ids: Ids::new(registry.clone(), longest_timeout),
            node,
            registry,
            longest_timeout,
            last_commit: Mutex::default(),
            caught_up_in: AtomicU64::default(),
        }
    }

    pub fn recovery(&self) -> Recovery<'_> {
        Recovery { node: &self.node, registry: &self.registry, completer: &self.completer }
    }

    /// Fails until all nodes are upgraded.
    pub async fn check_level(&self) -> Answer<()> {
        match with_timeout(has_transactions(&self.node)).await {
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
    pub async fn init(
        &self,
        id: &str,
        timeout_millis: i32,
        claimed: ProducerIdAndEpoch,
    ) -> Result<ProducerIdAndEpoch, Code> {
        self.check_level().await.map_err(|refusal| refusal.code)?;
        self.check_limits(id, timeout_millis).map_err(|refusal| refusal.code)?;
        let transition = |old: &Transaction| match old.metadata {
            Some(metadata) => metadata.init(claimed, timeout_millis, old.is_open(), random_id()),
            None => Ok(Transition::To(TransactionMetadata::new(random_id(), timeout_millis))),
        };
        let mut metadata = self.decide(id, transition).await?;
        if !metadata.is_empty {
            // That has only aborted the open transaction. Kafka's client would have to ask again.
            metadata = self.decide(id, transition).await?;
        }
        Ok(metadata.producer)
    }

    fn check_limits(&self, id: &str, timeout_millis: i32) -> Answer<()> {
        if id.len() > TRANSACTIONAL_ID_BYTES {
            let why = format!("transactional.id may have {TRANSACTIONAL_ID_BYTES} bytes");
            return Err(refuse(codes::INVALID_REQUEST, why));
        }
        let allowed = 1..=self.longest_timeout.as_millis();
        if !u128::try_from(timeout_millis).is_ok_and(|millis| allowed.contains(&millis)) {
            let why = "transaction.timeout.ms must be from 1 to --transaction-max-timeout-ms";
            return Err(refuse(codes::INVALID_TRANSACTION_TIMEOUT, why));
        }
        Ok(())
    }

    /// Commits or aborts. Returns the instance for the next transaction.
    pub async fn end(
        &self,
        id: &str,
        claimed: ProducerIdAndEpoch,
        is_commit: bool,
        bumps_epoch: bool,
    ) -> Result<ProducerIdAndEpoch, Code> {
        let transition = |old: &Transaction| {
            let metadata = old.metadata.ok_or(codes::INVALID_PRODUCER_ID_MAPPING)?;
            let protocol =
                if bumps_epoch { Protocol::Version2 { unused_id: random_id() } } else { Protocol::Classic };
            metadata.end(claimed, is_commit, old.is_open(), protocol)
        };
        Ok(self.decide(id, transition).await?.producer)
    }

    /// Stores the next metadata, and returns it.
    async fn decide(
        &self,
        id: &str,
        transition: impl Fn(&Transaction) -> Result<Transition, Code>,
    ) -> Result<TransactionMetadata, Code> {
        for attempt in 0..ATTEMPTS {
            self.term()?;
            // The first attempt saves this round trip. Its change fails if the copy was stale.
            let is_current = attempt > 0;
            if is_current {
                self.registry.catch_up().await.map_err(ask_again)?;
            }
            let old = self.registry.transaction(id).map_err(ask_again)?;
            let next = match transition(&old) {
                Ok(Transition::To(next)) => next,
                // No change would show that the copy is stale.
                _ if !is_current => continue,
                Ok(Transition::Unchanged) => return old.metadata.ok_or(codes::INVALID_PRODUCER_ID_MAPPING),
                Err(code) => return Err(code),
            };
            self.make_ready(&old).await?;
            let is_stored = self.store(&old, next).await?;
            if is_stored {
                // The decision holds even if this times out. Waiting only spares the client its backoff.
                self.completer.wait(id).await;
                return Ok(next);
            }
        }
        Err(codes::CONCURRENT_TRANSACTIONS)
    }

    /// Fails unless the id can take another decision now.
    async fn make_ready(&self, old: &Transaction) -> Result<(), Code> {
        // The metadata remembers only the last decisions, so they must not pile up.
        if old.decision().is_some() {
            let is_complete = self.completer.wait(&old.id).await;
            if !is_complete {
                return Err(codes::CONCURRENT_TRANSACTIONS);
            }
        }
        if !old.is_open() {
            check_disk(&self.registry)?;
        }
        if old.metadata.is_none() {
            self.ids.admit(&old.id).await?;
        }
        Ok(())
    }

    /// Returns `false` if the metadata has changed meanwhile.
    async fn store(&self, old: &Transaction, next: TransactionMetadata) -> Result<bool, Code> {
        let term = self.term()?;
        if self.caught_up_in.load(Ordering::Acquire) != term {
            self.registry.catch_up().await.map_err(ask_again)?;
            self.caught_up_in.store(term, Ordering::Release);
        }
        let is_stored = self.queue(term, old, next)?.await.map_err(ask_again)?;
        if is_stored && old.is_open() {
            let outcome = if next.decisions.is_commit() { "commit" } else { "abort" };
            metrics::counter!("stonelogd_transactions_total", "outcome" => outcome).increment(1);
        }
        Ok(is_stored)
    }

    /// The change that publishes or drops the offsets of the open transaction. If they waited for the markers,
    /// one partition without a leader would stop the group. The completion settles those that race this.
    fn settle_offsets(&self, old: &Transaction, is_commit: bool) -> Result<Change, Code> {
        let mut change = Change::default();
        if broken(Rule::DecisionsPublishOffsets) {
            return Ok(change);
        }
        let mut publishes = is_commit;
        publishes |= broken(Rule::AbortDropsOffsets);
        for (target, enlistment) in &old.enlisted {
            let Target::Group(group) = target else { continue };
            if old.marker_for(enlistment).is_none() {
                let settled = pending::settle(&self.registry, change, group, &enlistment.owner(), publishes);
                change = settled.map_err(ask_again)?;
            }
        }
        Ok(change)
    }

    /// Gives a commit its number, and queues the change under the same lock. That keeps their order.
    fn queue(
        &self,
        term: u64,
        old: &Transaction,
        mut next: TransactionMetadata,
    ) -> Result<impl Future<Output = stonelog_cluster::Result<bool>> + use<>, Code> {
        debug_assert!(old.is_open() || !next.decisions.is_commit(), "only an open transaction commits");
        let mut change = self.settle_offsets(old, next.decisions.is_commit())?.as_leader(term);
        let mut last_commit = self.last_commit.lock().unwrap_or_else(PoisonError::into_inner);
        if next.decisions.is_commit() {
            let stored = self.registry.last_commit().map_err(ask_again)?;
            *last_commit = stored.max(*last_commit) + 1;
            debug_assert!(*last_commit > next.commit_number, "the commits of an id have rising numbers");
            next.commit_number = *last_commit;
            change = set_last_commit(change, *last_commit);
        }
        Ok(self.registry.log.change(old.replace_metadata(change, next, self.registry.now_millis())))
    }

    /// Aborts what has timed out, and goes on with what is decided. Call this a few times a second.
    pub async fn tick(&self) {
        if self.term().is_err() {
            return;
        }
        // The next tick tries again.
        let Ok(unfinished) = self.registry.unfinished() else { return };
        let now = self.registry.now_millis();
        join_all(unfinished.iter().map(|transaction| self.advance(transaction, now))).await;
    }

    async fn advance(&self, transaction: &Transaction, now: i64) {
        let is_aborted = self.abort_if_expired(transaction, now).await;
        if is_aborted || transaction.decision().is_some() {
            self.completer.start(&transaction.id);
        }
    }

    async fn abort_if_expired(&self, transaction: &Transaction, now: i64) -> bool {
        if broken(Rule::TimeoutsAbort) {
            return false;
        }
        let Some(metadata) = transaction.metadata.filter(|_| transaction.has_expired(now)) else {
            return false;
        };
        let aborted = metadata.bumped(false, random_id());
        debug_assert_ne!(aborted.producer, metadata.producer, "its producer could commit the rest of it");
        let stored = self.store(transaction, aborted).await;
        // After a failure, the next tick finds the transaction again.
        let is_aborted = stored == Ok(true);
        if is_aborted {
            tracing::info!(id = transaction.id, "a transaction has timed out, and is aborted");
        }
        is_aborted
    }

    /// Removes the values that nothing needs any more.
    pub async fn expire(&self) -> Answer<()> {
        if self.term().is_ok() {
            self.ids.expire().await?;
            self.completer.forget_deleted().await?;
        }
        Ok(())
    }
}
