//! Puts the jobs of the archive together, and runs them on one node. No job knows the node.
//!
//! Invariant: nothing that a client waits for ever waits for the bucket.

use std::collections::BTreeMap;
use std::io;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures_util::future::{BoxFuture, join_all};
use tokio::time::{Instant, sleep, timeout};

use super::coordinator::{Coordinator, Surroundings};
pub use super::coordinator::{LastCommit, Settings};
use super::copies::LocalCopies;
use super::messages::{FILES, Files, HURRY};
use super::nodes::Nodes;
use super::notes::{Alarm, NodeSettings, Notebook};
use super::status::ArchiveStatus;
pub use super::status::Lag;
use super::uploader::Uploader;
use super::worker::{Hurry, Worker};
use crate::api::log::ReplicatedLog;
use crate::api::node::Node;
use crate::archive::bucket::{Bucket, Objects};
use crate::archive::reading::spool::Spool;
use crate::files::space::Space;
use crate::format::messages::inquiry::Wire;
use crate::replica::group::Group;
use crate::support::io::Io;
use crate::support::lock;

/// The time between two looks at the leader of the registry.
const LOOK: Duration = Duration::from_millis(250);
/// A caller that waits for the archive asks for a round this often.
const HURRY_PAUSE: Duration = Duration::from_millis(500);
const QUESTION_PATIENCE: Duration = Duration::from_secs(2);

/// What the nodes still have of some deleted logs. A node drops their files once the archive has all entries.
#[derive(Debug, Default)]
pub struct Leftovers {
    /// The keys of the logs that still have files.
    pub keys: Vec<String>,
    /// The logs that a node had to drop before the archive had them, each with its end there.
    pub abandoned: Vec<(String, u64)>,
    /// The ids of the nodes that have not said what they have.
    pub silent: Vec<u64>,
}

/// The node needs [`Config::archived`](crate::Config::archived).
pub struct Archiver {
    id: u64,
    worker: Worker,
    /// What a coordinator on this node gets.
    surroundings: Surroundings,
    space: Arc<Space>,
}

impl Archiver {
    /// Does nothing until it [runs](Archiver::run).
    pub fn new(
        node: &Node,
        registry: ReplicatedLog,
        bucket: Arc<dyn Bucket>,
        settings: Settings,
    ) -> Archiver {
        let host = &node.host;
        let own = node.status();
        let cluster = own.cluster.unwrap_or_default();
        let objects = Objects::new(bucket, cluster);
        let status = Arc::new(Mutex::new(ArchiveStatus::new()));
        let hurry = Arc::<Hurry>::default();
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
            hurry: hurry.clone(),
        };
        let surroundings = Surroundings {
            settings,
            objects,
            nodes: Nodes { peers: host.shared.peers.clone(), own_inbox: host.archive_inbox.clone() },
            logs: host.logs.clone(),
            clock: host.shared.config.disk.clone(),
            status,
            notebook: Notebook { registry, cluster },
            hurry,
        };
        Archiver { id: own.id, worker, surroundings, space: host.shared.space.clone() }
    }

    /// Never returns.
    pub fn run(&self) -> BoxFuture<'_, ()> {
        Box::pin(async {
            // The worker comes first, so that the inbox is open for the first poll of this node.
            tokio::join!(
                self.worker.run(),
                self.reach_bucket(),
                self.announce_settings(),
                self.coordinate_while_leading()
            );
        })
    }

    /// Looks again now and then, because a recovery can bring back an older value.
    async fn announce_settings(&self) {
        let Settings { interval, keep, .. } = self.surroundings.settings;
        let own = NodeSettings { interval, keep };
        loop {
            // The registry has whole milliseconds.
            let is_own = |known: NodeSettings| {
                known.interval.as_millis() == interval.as_millis()
                    && known.keep.as_millis() == keep.as_millis()
            };
            let is_known = self.settings().get(&self.id).is_some_and(|known| known.is_some_and(is_own));
            if !is_known && let Err(error) = self.surroundings.notebook.announce(self.id, own).await {
                tracing::debug!(%error, "the registry lacks this node's settings of the archive");
            }
            sleep(interval.max(LOOK * 4)).await;
        }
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
                    () = coordinator.run() => {}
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

    /// The last loss that the cluster has found, for a day.
    pub fn alarm(&self) -> Option<Alarm> {
        self.surroundings.notebook.alarm()
    }

    /// Those of each member, by its id. `None` for one without an archive, or of an older release.
    pub fn settings(&self) -> BTreeMap<u64, Option<NodeSettings>> {
        self.surroundings.all_settings()
    }

    /// Whether a moment that can be restored has all that this node has applied. It can err towards `false`.
    pub fn has_all_of_this_node(&self) -> bool {
        let reports = self.worker.copies.reports(0);
        lock(&self.surroundings.status).has_all(&reports)
    }

    /// Asks the coordinator for a moment and a round at once. Returns `false` if it does not answer, or is of
    /// an older release. Then they come at their usual time.
    pub async fn hurry(&self) -> bool {
        let Surroundings { logs, settings, nodes, .. } = &self.surroundings;
        let Some(leader) = logs.running(settings.registry).ok().and_then(|group| group.leader()) else {
            return false;
        };
        nodes.ask::<bool>(leader, HURRY, true.encoded(), QUESTION_PATIENCE).await.is_ok()
    }

    /// Waits until the coordinator has begun a moment after this call, if it can be asked for one. That may
    /// take for ever, but it does not depend on the bucket.
    pub async fn take_moment(&self) {
        let polls = || lock(&self.surroundings.status).polls;
        // The first poll may have begun before this call. The second is complete once a third comes.
        let first = polls();
        for wanted in first + 1..=first + 3 {
            if polls() < wanted && !self.hurry().await {
                return;
            }
            while polls() < wanted {
                sleep(LOOK / 50).await;
            }
        }
    }

    /// Waits until the archive has all that was acknowledged before this call. That may take for ever.
    pub async fn catch_up(&self) {
        let begun = Instant::now();
        let has_caught_up = || {
            let lag = self.lag();
            lag.has_moment && lag.age < begun.elapsed()
        };
        let waiting = async {
            while !has_caught_up() {
                sleep(LOOK / 10).await;
            }
        };
        let hurrying = async {
            loop {
                self.hurry().await;
                sleep(HURRY_PAUSE).await;
            }
        };
        tokio::select! {
            biased;
            () = waiting => {}
            () = hurrying => {}
        }
    }

    /// Whether this node's catalogue has the log with this key.
    pub fn has_log(&self, key: &str) -> bool {
        self.surroundings.logs.catalogue().logs.contains_key(key)
    }

    /// Asks all members for the deleted logs whose names begin with `prefix`.
    pub async fn leftovers(&self, prefix: &str) -> Leftovers {
        let members = self.surroundings.logs.catalogue().members;
        let ask = |raft| {
            let message = prefix.to_string().encoded();
            let asking = self.surroundings.nodes.ask::<Files>(raft, FILES, message, QUESTION_PATIENCE);
            timeout(QUESTION_PATIENCE, asking)
        };
        let answers = join_all(members.values().map(|member| ask(member.raft))).await;
        let mut leftovers = Leftovers::default();
        for (id, answer) in members.keys().zip(answers) {
            match answer {
                Ok(Ok(Files { present, abandoned })) => {
                    leftovers.keys.extend(present.into_iter().filter(|key| !self.has_log(key)));
                    leftovers.abandoned.extend(abandoned);
                }
                _ => leftovers.silent.push(*id),
            }
        }
        leftovers
    }

    /// The bucket, for a restore that reads its objects more than once. They wait on this node's disk.
    pub async fn spooled_bucket(&self) -> Arc<dyn Bucket> {
        let bucket = &self.surroundings.objects.bucket;
        let config = self.worker.copies.config.clone();
        let io = Io::of(&*config.disk);
        let space = self.space.clone();
        let inner = bucket.clone();
        // The restored records need as much, and so do the clients.
        let create = move || Spool::create(inner, &*config.disk, &config.directory, space.room() / 3);
        let spool: io::Result<Spool> = io.run(create).await;
        match spool {
            Ok(spool) => Arc::new(spool),
            Err(error) => {
                tracing::info!(%error, "a restore has no temporary file, so it downloads its topic twice");
                bucket.clone()
            }
        }
    }
}
