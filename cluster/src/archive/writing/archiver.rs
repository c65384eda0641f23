//! Puts the jobs of the archive together, and runs them on one node. No job knows the node.
//!
//! Invariant: nothing that a client waits for ever waits for the bucket.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures_util::future::BoxFuture;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep};

use super::coordinator::{Coordinator, Surroundings};
pub use super::coordinator::{LastCommit, Settings};
use super::copies::LocalCopies;
use super::nodes::Nodes;
use super::status::ArchiveStatus;
pub use super::status::Lag;
use super::uploader::Uploader;
use super::worker::Worker;
use crate::api::node::Node;
use crate::archive::bucket::{Bucket, Objects};
use crate::replica::group::Group;
use crate::support::lock;

/// The time between two looks at the leader of the registry.
const LOOK: Duration = Duration::from_millis(250);
/// A caller that waits for the archive asks for a round this often.
const HURRY: Duration = Duration::from_secs(1);

/// The node needs [`Config::archived`](crate::Config::archived).
pub struct Archiver {
    worker: Worker,
    /// What a coordinator on this node gets.
    surroundings: Surroundings,
    /// Begins the coordinator's next round at once.
    hurry: Notify,
}

impl Archiver {
    /// Does nothing until it [runs](Archiver::run).
    pub fn new(node: &Node, bucket: Arc<dyn Bucket>, settings: Settings) -> Archiver {
        let host = &node.host;
        let objects = Objects { bucket, cluster: node.status().cluster.unwrap_or_default() };
        let status = Arc::new(Mutex::new(ArchiveStatus::new()));
        let copies = LocalCopies {
            config: host.shared.config.clone(),
            logs: host.logs.clone(),
            ledger: host.shared.peers.ledger.clone(),
            holds: host.shared.holds.clone(),
        };
        let worker = Worker {
            inbox: host.archive_inbox.clone(),
            uploader: Uploader::new(copies.clone(), objects.clone(), settings.interval),
            copies,
            status: status.clone(),
        };
        let surroundings = Surroundings {
            settings,
            objects,
            nodes: Nodes { peers: host.shared.peers.clone(), own_inbox: host.archive_inbox.clone() },
            logs: host.logs.clone(),
            clock: host.shared.config.disk.clone(),
            status,
        };
        Archiver { worker, surroundings, hurry: Notify::new() }
    }

    /// Never returns.
    pub fn run(&self) -> BoxFuture<'_, ()> {
        Box::pin(async {
            // The worker comes first, so that the inbox is open for the first poll of this node.
            tokio::join!(self.worker.run(), self.reach_bucket(), self.coordinate_while_leading());
        })
    }

    /// So a node with wrong keys says that at its start, and not when it first has to upload.
    async fn reach_bucket(&self) {
        let Surroundings { objects, status, settings, .. } = &self.surroundings;
        while let Err(error) = objects.announce().await {
            lock(status).unreached = Some(error.to_string());
            sleep(settings.interval).await;
        }
        lock(status).unreached = None;
    }

    /// The registry, if this node leads it.
    fn led_registry(&self) -> Option<Arc<Group>> {
        let Surroundings { logs, settings, nodes, .. } = &self.surroundings;
        let registry = logs.running(settings.registry).ok()?;
        (registry.leader() == Some(nodes.own())).then_some(registry)
    }

    async fn coordinate_while_leading(&self) {
        loop {
            if let Some(registry) = self.led_registry() {
                let coordinator = Coordinator::new(&self.surroundings, registry.clone());
                tokio::select! {
                    biased;
                    () = self.until_deposed(&registry) => {}
                    () = coordinator.run(&self.hurry) => {}
                }
            }
            sleep(LOOK).await;
        }
    }

    /// A registry that has restarted is another group, so that ends the coordinator too.
    async fn until_deposed(&self, registry: &Arc<Group>) {
        while self.led_registry().is_some_and(|now| Arc::ptr_eq(&now, registry)) {
            sleep(LOOK).await;
        }
    }

    /// As far as this node knows.
    pub fn lag(&self) -> Lag {
        lock(&self.surroundings.status).lag()
    }

    /// Whether this node writes the journal.
    pub fn is_coordinator(&self) -> bool {
        self.led_registry().is_some()
    }

    /// Waits until the archive has all that was acknowledged before this call. That may take for ever.
    pub async fn catch_up(&self) {
        let begun = Instant::now();
        let mut next_hurry = begun;
        loop {
            sleep(LOOK / 10).await;
            let lag = self.lag();
            if lag.has_moment && lag.age < begun.elapsed() {
                return;
            }
            if Instant::now() >= next_hurry {
                self.hurry.notify_one();
                next_hurry = Instant::now() + HURRY;
            }
        }
    }
}
