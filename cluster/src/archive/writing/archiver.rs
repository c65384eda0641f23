//! Runs the archive on one node, and says how far it is behind.
//!
//! Invariant: nothing that a client waits for ever waits for the bucket.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures_util::future::BoxFuture;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep};

use super::coordinator::Coordinator;
pub use super::coordinator::Settings;
use super::member::Member;
use crate::api::node::Node;
use crate::archive::bucket::{Bucket, Objects};
use crate::replica::group::Group;
use crate::support::lock;

const LOOK: Duration = Duration::from_millis(250);
/// A coordinator polls more often than this.
const SILENCE: Duration = Duration::from_secs(30);

/// How far the archive is behind.
#[derive(Debug, Clone)]
pub struct Lag {
    /// The age of the newest restorable moment. Without one, the time since this node has started.
    pub age: Duration,
    /// Whether this node knows of such a moment.
    pub has_moment: bool,
    /// What fails at the moment.
    pub trouble: Option<String>,
}

/// The node needs [`Config::archived`](crate::Config::archived).
pub struct Archiver {
    member: Arc<Member>,
    settings: Settings,
    hurry: Notify,
    /// Why this node has not reached the bucket since its start.
    unreached: Mutex<Option<String>>,
}

impl Archiver {
    /// Does nothing until it [runs](Archiver::run).
    pub fn new(node: &Node, bucket: Arc<dyn Bucket>, settings: Settings) -> Archiver {
        let objects = Objects { bucket, cluster: node.status().cluster.unwrap_or_default() };
        let member = Arc::new(Member::new(node.host.clone(), objects, settings.interval));
        Archiver { member, settings, hurry: Notify::new(), unreached: Mutex::default() }
    }

    /// Never returns.
    pub fn run(&self) -> BoxFuture<'_, ()> {
        self.member.host.shared.holds.respond_with(&(self.member.clone() as _));
        Box::pin(async {
            tokio::join!(self.reach(), self.coordinate());
        })
    }

    async fn reach(&self) {
        while let Err(error) = self.member.objects.announce().await {
            *lock(&self.unreached) = Some(error.to_string());
            sleep(self.settings.interval).await;
        }
        *lock(&self.unreached) = None;
    }

    /// The registry, if this node leads it.
    fn led(&self) -> Option<Arc<Group>> {
        let host = &self.member.host;
        host.logs
            .running(self.settings.registry)
            .ok()
            .filter(|group| group.leader() == Some(host.shared.peers.raft()))
    }

    async fn coordinate(&self) {
        loop {
            if let Some(registry) = self.led() {
                let coordinator = Coordinator::new(self.member.clone(), self.settings, registry.clone());
                let deposed = async {
                    while self.led().is_some_and(|now| Arc::ptr_eq(&now, &registry)) {
                        sleep(LOOK).await;
                    }
                };
                tokio::select! {
                    biased;
                    () = deposed => {}
                    () = coordinator.run(&self.hurry) => {}
                }
            }
            sleep(LOOK).await;
        }
    }

    /// As far as this node knows.
    pub fn lag(&self) -> Lag {
        let heard = lock(&self.member.heard).clone();
        let silence =
            "the registry has no leader that this node reaches, or its leader runs without --archive";
        let trouble =
            if heard.polled.elapsed() > SILENCE { Some(silence.to_string()) } else { heard.trouble };
        let (age, has_moment) = (heard.lag.0.elapsed().saturating_add(heard.lag.1), heard.has_moment);
        Lag { age, has_moment, trouble: lock(&self.unreached).clone().or(trouble) }
    }

    /// Whether this node writes the journal.
    pub fn is_coordinator(&self) -> bool {
        self.led().is_some()
    }

    /// Waits until the archive has all that was acknowledged before this call. That may take for ever.
    pub async fn catch_up(&self) {
        let begun = Instant::now();
        for look in 0_u64.. {
            sleep(LOOK / 10).await;
            match self.lag() {
                Lag { age, has_moment: true, .. } if age < begun.elapsed() => return,
                _ if look % 40 == 0 => self.hurry.notify_one(),
                _ => {}
            }
        }
    }
}
