//! The archive of a running node. `stonelog_cluster::archive` does the work on logs, and this module gives it
//! the words of topics.
//!
//! Invariant: one trouble gets one line in the log, however long it lasts.

pub mod choosing;
pub mod text;
pub mod topic;

use std::sync::Arc;
use std::time::Duration;

use stonelog_cluster::Node;
use stonelog_cluster::archive::{Archiver, Lag, LastCommit, Settings};
use tokio::time::{sleep, timeout};

use crate::registry;
use crate::settings::archive::Archived;
use crate::transactions::stored::{COMMITS, decode_last_commit};

/// A node that stops waits this long for its last upload.
const LAST_UPLOAD: Duration = Duration::from_secs(3);

pub struct Archiving {
    pub settings: Archived,
    cluster: u128,
    archiver: Archiver,
}

/// What `status` and the page show.
pub struct Standing {
    pub lag: Lag,
    pub is_too_far: bool,
}

impl Standing {
    /// Follows the words "the archive".
    pub fn words(&self) -> String {
        match (self.lag.has_moment, self.lag.age.as_secs()) {
            (true, seconds) => format!("is {seconds} s behind"),
            (false, seconds) => format!("has not caught up since this node started, {seconds} s ago"),
        }
    }
}

impl Archiving {
    pub fn new(node: &Node, settings: Archived) -> Arc<Archiving> {
        let Archived { interval, keep, .. } = settings;
        let last_commit: LastCommit = |value| decode_last_commit(value(COMMITS).as_deref());
        let of_archiver = Settings { registry: registry::NAME, last_commit, interval, keep };
        let archiver = Archiver::new(node, settings.bucket.clone(), of_archiver);
        Arc::new(Archiving { settings, cluster: node.status().cluster.unwrap_or_default(), archiver })
    }

    pub fn standing(&self) -> Standing {
        let lag = self.archiver.lag();
        Standing { is_too_far: lag.age > (self.settings.interval * 30).max(Duration::from_secs(15)), lag }
    }

    /// Never returns.
    pub async fn run(&self) {
        tokio::join!(self.archiver.run(), self.report());
    }

    async fn report(&self) {
        let (url, mut works) = (self.settings.place.as_str(), None);
        loop {
            sleep(Duration::from_millis(500)).await;
            let standing = self.standing();
            let late = standing.is_too_far.then(|| format!("it {}", standing.words()));
            match standing.lag.trouble.or(late) {
                Some(why) if works.replace(false) != Some(false) => {
                    tracing::error!(
                        url,
                        why,
                        "the archive fails. Clients are served, and this node tries again"
                    );
                }
                None if standing.lag.has_moment && works.replace(true) != Some(true) => {
                    tracing::info!(url, cluster = format!("{:032x}", self.cluster), "the archive works");
                }
                _ => {}
            }
        }
    }

    /// The archive must still [run](Archiving::run).
    pub async fn before_stop(&self) {
        if self.archiver.is_coordinator() && self.archiver.lag().trouble.is_none() {
            let _ = timeout(LAST_UPLOAD, self.archiver.catch_up()).await;
        }
    }
}
