//! The archive of a running node. `stonelog_cluster::archive` does the work on logs, and this module gives it
//! the words of topics.
//!
//! Invariant: one trouble gets one line in the log, however long it lasts.

pub mod choosing;
pub mod names;
pub mod text;
pub mod topic;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use stonelog_cluster::Node;
use stonelog_cluster::archive::{Archiver, Lag, LastCommit, NodeSettings, Settings};
use tokio::time::{sleep, timeout};

use crate::registry::{self, Registry};
use crate::settings::archive::Archived;
use crate::support::system::{Rule, broken};
use crate::topics::TOPIC;
use crate::transactions::stored::{COMMITS, decode_last_commit};
use names::Names;

/// A node that stops waits this long for its last upload.
const LAST_UPLOAD: Duration = Duration::from_secs(3);
/// The deletion of a topic waits this long for its last moment.
const LAST_MOMENT: Duration = Duration::from_secs(1);

pub struct Archiving {
    pub settings: Archived,
    cluster: u128,
    registry: Registry,
    archiver: Archiver,
}

/// Objects that the cluster has found damaged or missing.
#[derive(Clone, PartialEq)]
pub struct Loss {
    pub millis: u64,
    pub what: String,
    /// Whether it is new, or no later moment is whole yet.
    pub is_open: bool,
}

/// What `status` and the page show.
pub struct Standing {
    pub lag: Lag,
    pub is_too_far: bool,
    pub loss: Option<Loss>,
    /// By the ids of the nodes.
    pub settings: BTreeMap<u64, NodeSettings>,
}

impl Standing {
    pub fn is_damaged(&self) -> bool {
        self.loss.as_ref().is_some_and(|loss| loss.is_open)
    }

    /// Whether the strict checks fail.
    pub fn fails(&self) -> bool {
        self.is_too_far || self.is_damaged()
    }

    /// Follows the words "the archive".
    pub fn words(&self) -> String {
        match (self.lag.has_moment, self.lag.age.as_secs()) {
            _ if self.is_damaged() => "has lost objects".to_string(),
            (true, seconds) => format!("is {seconds} s behind"),
            (false, seconds) => format!("has not caught up since this node started, {seconds} s ago"),
        }
    }
}

impl Archiving {
    pub fn new(node: &Node, registry: Registry, settings: Archived) -> Arc<Archiving> {
        let Archived { interval, keep, .. } = settings;
        let last_commit: LastCommit = |value| decode_last_commit(value(COMMITS).as_deref());
        let place = crc32c::crc32c(settings.place.as_bytes());
        let of_archiver = Settings { registry: registry::NAME, last_commit, interval, keep, place };
        let archiver = Archiver::new(node, registry.log.clone(), settings.bucket.clone(), of_archiver);
        Arc::new(Archiving {
            settings,
            cluster: node.status().cluster.unwrap_or_default(),
            registry,
            archiver,
        })
    }

    /// Those of today's topics.
    fn names(&self) -> Names {
        let topics = self.registry.log.values(TOPIC).unwrap_or_default();
        Names::of(topics.iter().filter_map(|(name, _)| name.strip_prefix(TOPIC)))
    }

    pub fn standing(&self) -> Standing {
        let mut lag = self.archiver.lag();
        lag.trouble = lag.trouble.map(|why| self.names().in_text(&why));
        let announced = self.archiver.settings().into_iter();
        let settings: BTreeMap<_, _> = announced.filter_map(|(id, settings)| Some((id, settings?))).collect();
        // Any node can be the coordinator, and then its interval counts.
        let interval = settings.values().map(|it| it.interval).fold(self.settings.interval, Duration::max);
        let loss = self.archiver.alarm().map(|alarm| Loss {
            millis: alarm.millis,
            what: text::alarm(&alarm, &self.names()),
            is_open: alarm.is_open,
        });
        Standing { is_too_far: lag.age > (interval * 30).max(Duration::from_secs(15)), lag, loss, settings }
    }

    /// Never returns.
    pub async fn run(&self) {
        tokio::join!(self.archiver.run(), self.report());
    }

    async fn report(&self) {
        let url = self.settings.place.as_str();
        let mut works = None;
        let mut last_loss = None;
        loop {
            sleep(Duration::from_millis(500)).await;
            let standing = self.standing();
            if let Some(loss) = standing.loss.as_ref().filter(|loss| loss.is_open) {
                if last_loss != Some(loss.millis) {
                    let what = loss.what.as_str();
                    tracing::error!(url, what, "the archive has lost objects. New moments get new copies");
                }
                last_loss = Some(loss.millis);
                works = Some(false);
                continue;
            }
            let late = standing.is_too_far.then(|| format!("it {}", standing.words()));
            let trouble = standing.lag.trouble.or(late);
            if let Some(why) = &trouble {
                if works != Some(false) {
                    tracing::error!(
                        url,
                        why,
                        "the archive fails. Clients are served, and this node tries again"
                    );
                }
                works = Some(false);
            } else if standing.lag.has_moment && works != Some(true) {
                tracing::info!(url, cluster = format!("{:032x}", self.cluster), "the archive works");
                works = Some(true);
            }
        }
    }

    /// Without a moment of its own, a young topic could not be brought back. This does not wait for the bucket.
    pub async fn before_deletion(&self) {
        // Without a coordinator, the deletion goes on as it would without an archive.
        let _ = timeout(LAST_MOMENT, self.archiver.take_moment()).await;
    }

    /// Any node may be the last one with a majority, so each waits. The archive must still
    /// [run](Archiving::run).
    pub async fn before_stop(&self, has_majority: bool) {
        if broken(Rule::StopsAwaitArchive) {
            return;
        }
        let can_catch_up = has_majority && self.archiver.lag().trouble.is_none();
        if can_catch_up && timeout(LAST_UPLOAD, self.archiver.catch_up()).await.is_ok() {
            return;
        }
        if !self.archiver.has_all_of_this_node() {
            tracing::warn!(
                why = format!("it {}", self.standing().words()),
                "this node stops, and the archive may lack its last records. Keep the disks until the archive \
                 has caught up"
            );
        }
    }
}
