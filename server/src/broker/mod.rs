//! What all connections of one node share, and the work that no client asks for.
//!
//! Invariant: a task holds at most one permit of each [`Budget`], and takes them in the order of the
//! fields. So no two tasks wait for each other.

mod offsets;
pub mod recovery;
pub mod removal;

use std::sync::Arc;
use std::time::Duration;

use metrics::{Histogram, histogram};
use stonelog_cluster::Node;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::sleep;

use crate::archive::Archiving;
use crate::archive::topic::Jobs;
use crate::groups::Coordinator;
use crate::registry::Registry;
use crate::registry::permissions::Permissions;
use crate::registry::room::Kind;
use crate::registry::salt_secret::SaltSecret;
use crate::settings::Settings;
use crate::support::limits::{ANSWERS_BYTES, SESSIONS_BYTES, SHARED_BYTES};
use crate::support::memory::Memory;
use crate::support::recorder::Recorder;
use crate::topics::Topics;
use crate::transactions;

pub const NO_EPOCH: i32 = -1;
/// The cluster's level from which all members know leader epochs.
const EPOCHS_LEVEL: u32 = 5;

/// Like [`Broker::epoch`], for a client that has named an epoch.
pub fn epoch_of(term: u64) -> i32 {
    term.saturating_sub(1).try_into().unwrap_or(i32::MAX)
}

/// The term of an epoch. All negative epochs lie before the first leader.
pub fn term_of(epoch: i32) -> u64 {
    u64::try_from(epoch).map_or(0, |epoch| epoch + 1)
}

/// Memory that all connections share.
pub struct Budget(Arc<Semaphore>);

/// A part of a [`Budget`]. Dropping it gives the part back.
#[derive(Default)]
pub struct Share(Option<OwnedSemaphorePermit>);

impl Budget {
    pub fn new(bytes: usize) -> Budget {
        Budget(Arc::new(Semaphore::new(bytes)))
    }

    pub fn free(&self) -> usize {
        self.0.available_permits()
    }

    /// Waits until this many bytes are free. They must not exceed the whole budget.
    pub async fn take(&self, bytes: usize) -> Share {
        Share(self.0.clone().acquire_many_owned(bytes.try_into().unwrap_or(u32::MAX)).await.ok())
    }
}

impl Share {
    pub fn shrink_to(&mut self, bytes: usize) {
        self.0 = self.0.take().map(|mut all| all.split(bytes).unwrap_or(all));
    }
}

pub struct Broker {
    pub settings: Settings,
    pub node: Arc<Node>,
    pub cluster_id: String,
    /// How many partitions this node has handles for.
    pub most_partitions: u32,
    /// The address that clients use for this node.
    pub address: String,
    pub registry: Registry,
    pub topics: Arc<Topics>,
    pub groups: Arc<Coordinator>,
    pub transactions: transactions::Coordinator,
    pub archive: Option<Arc<Archiving>>,
    pub restores: Jobs,
    pub permissions: Arc<Permissions>,
    pub salt_secret: SaltSecret,
    pub metrics: Recorder,
    pub produce_seconds: Histogram,
    pub fetch_seconds: Histogram,
    pub requests: Budget,
    pub inflated: Budget,
    pub fetched: Memory,
    /// Nobody waits for this memory. Without it, a fetch gets no session.
    pub sessions: Memory,
}

impl Broker {
    pub fn new(
        settings: Settings,
        node: Arc<Node>,
        registry: Registry,
        address: String,
        metrics: Recorder,
        most_partitions: u32,
    ) -> Broker {
        let topics = Arc::new(Topics::new(node.clone(), registry.clone(), settings.kept, most_partitions));
        let permissions = Arc::new(Permissions::new(registry.clone(), settings.admins.clone()));
        let groups = Coordinator::new(
            node.clone(),
            registry.clone(),
            topics.clone(),
            permissions.clone(),
            settings.groups,
        );
        let cluster_id = format!("{:032x}", node.status().cluster.unwrap_or_default());
        let [requests, inflated] = [SHARED_BYTES; 2].map(Budget::new);
        let timeout = settings.transaction_max_timeout;
        Broker {
            transactions: transactions::Coordinator::new(
                node.clone(),
                registry.clone(),
                topics.clone(),
                timeout,
            ),
            archive: settings
                .archive
                .clone()
                .map(|archived| Archiving::new(&node, registry.clone(), archived)),
            restores: Jobs::default(),
            permissions,
            salt_secret: SaltSecret::new(registry.clone()),
            settings,
            node,
            cluster_id,
            most_partitions,
            address,
            registry,
            topics,
            groups: Arc::new(groups),
            metrics,
            produce_seconds: histogram!("stonelogd_produce_seconds"),
            fetch_seconds: histogram!("stonelogd_fetch_seconds"),
            requests,
            inflated,
            fetched: Memory::new(ANSWERS_BYTES),
            sessions: Memory::new(SESSIONS_BYTES),
        }
    }

    /// The leader epoch that clients see for a term. A new topic begins with 0, as in Kafka. While a
    /// member is too old to answer questions about epochs, clients see none.
    pub fn epoch(&self, term: u64) -> i32 {
        match self.node.level() {
            ..EPOCHS_LEVEL => NO_EPOCH,
            _ => epoch_of(term),
        }
    }

    /// Never returns. Each step is repeated, so its failures need no handling.
    pub async fn keep_house(&self) {
        let groups = async {
            loop {
                sleep(Duration::from_millis(100)).await;
                self.groups.tick().await;
            }
        };
        let transactions = async {
            loop {
                // A tick reads all open transactions. A flood of them must not take a whole core.
                let open_kib = self.registry.fill(Kind::Transactions).map_or(0, |fill| fill.used >> 10);
                sleep(Duration::from_millis((open_kib as u64).max(250))).await;
                self.transactions.tick().await;
            }
        };
        let leftovers = async {
            for round in 1..u64::MAX {
                sleep(Duration::from_secs(5)).await;
                let _ = self.transactions.recovery().end_forgotten().await;
                if round % 12 == 0 {
                    let _ = self.transactions.expire().await;
                }
            }
        };
        let others = async {
            for round in 0..u64::MAX {
                let _ = self.registry.announce(&self.node, &self.address).await;
                if let Err(refusal) = self.topics.tidy().await {
                    tracing::debug!(why = refusal.message, "a change of a topic is not finished yet");
                }
                if round % 10 == 1 && self.registry.term_in(&self.registry.log).is_some() {
                    let _ = self.registry.forget_former(&self.node).await;
                }
                if let Err(refusal) = self.registry.lift_limit(&self.node).await {
                    tracing::debug!(why = refusal.message, "the registry keeps its limit for now");
                }
                // Otherwise, only further allocations would give free memory back to the system.
                mimalloc::collect(false);
                sleep(Duration::from_secs(1)).await;
            }
        };
        let declared = self.topics.create_declared(&self.settings.topics);
        let expiry = self.groups.expire(self.settings.offsets_retention);
        tokio::join!(
            groups,
            transactions,
            leftovers,
            others,
            declared,
            expiry,
            self.groups.publish_rebalances(),
            self.groups.look_for_old_nodes()
        );
    }
}
