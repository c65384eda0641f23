//! Starts the logs of this node, and restarts them after temporary failures.
//!
//! The catalogue is a special replicated log that lists all logs of the cluster. Every member runs
//! a replica of each of these logs. Invariant: a damaged replica never restarts. Some of its
//! entries may be missing, so it must not vote in Raft.

use std::collections::BTreeSet;
use std::sync::{Arc, Weak};
use std::time::Duration;

use tokio::time::Instant;

use crate::error::Error;
use crate::format::operation::LEVEL;
use crate::format::state::{CATALOGUE, Catalogue};
use crate::host::core::{Host, Serving};
use crate::host::members::reconcile;
use crate::replica::group::Group;
use crate::replica::store::Failure;

/// The pause before a failed log starts again.
const RESTART: Duration = Duration::from_millis(500);

/// How long `attend` waits for a catalogue change before it runs its checks anyway.
const RECHECK: Duration = Duration::from_millis(500);

/// The advice in the error message for a damaged log.
const REPLACE: &str = "If other members have this log, empty the data directory of this node. Then start the node \
                       once with Config::replace_member";

impl Host {
    /// Starts every log listed in the catalogue. Skips the logs that this node has already started.
    fn start_logs(self: &Arc<Self>, catalogue: &Catalogue) {
        let own = self.shared.peers.raft();
        let is_member = catalogue.members.values().any(|member| member.raft == own);
        // Start the logs even if this node was removed from the cluster. Each log may need this
        // node's vote to complete the removal.
        if !is_member && !catalogue.gone.contains(&own) {
            return;
        }
        for (name, first) in &catalogue.logs {
            if self.state_of(name).is_none() {
                self.clone().supervise(name.clone(), first.contains(&own).then(|| first.clone()));
            }
        }
    }

    /// Starts a log, and starts it again after each temporary failure.
    pub(crate) fn supervise(self: Arc<Self>, name: String, members: Option<BTreeSet<u64>>) {
        let weak = Arc::downgrade(&self);
        self.serve_log(&name, Serving::Starting);
        self.spawn(async move {
            loop {
                let Some(node) = weak.upgrade() else { return };
                let shared = node.shared.clone();
                drop(node);
                let opened = Group::open(&shared, &name, members.clone()).await;
                let failure = match opened {
                    Err(error) => Failure::of(&error),
                    Ok(group) => {
                        let group = Arc::new(group);
                        let Some(node) = weak.upgrade() else { return };
                        node.serve_log(&name, Serving::Running(group.clone()));
                        drop(node);
                        let why = tokio::select! {
                            biased;
                            why = group.failed() => why,
                            () = reconcile(weak.clone(), group.clone()) => return,
                        };
                        if let Some(node) = weak.upgrade() {
                            node.serve_log(&name, Serving::Starting);
                        }
                        group.close().await;
                        group.store.failure().unwrap_or(Failure::Other(why))
                    }
                };
                let Some(node) = weak.upgrade() else { return };
                if node.is_closed() {
                    return;
                }
                tracing::error!(
                    name: "stonelog.cluster.log_stopped",
                    log = %name, ?failure,
                    "the log stopped on this node"
                );
                match failure {
                    Failure::Damaged(why) => {
                        node.serve_log(&name, Serving::Failed(format!("{why}. {REPLACE}")));
                        return;
                    }
                    Failure::NoSpace => node.shared.space.release(),
                    Failure::Other(_) => {}
                }
                node.serve_log(&name, Serving::Starting);
                drop(node);
                tokio::time::sleep(RESTART).await;
            }
        });
    }
}

/// Watches the catalogue for changes. Starts newly listed logs, and updates this node's list of
/// peers.
pub(crate) async fn attend(node: Weak<Host>) {
    let mut seen = None;
    while let Some(host) = node.upgrade().filter(|host| !host.is_closed()) {
        let changed = host.reach(CATALOGUE, Instant::now() + RECHECK, |now| Some(now.end) != seen);
        match changed.await {
            Ok((_, now)) => seen = Some(now.end),
            Err(Error::Behind { .. }) => {}
            Err(_) => tokio::time::sleep(RESTART).await,
        }
        let catalogue = host.catalogue();
        host.shared.peers.learn(&catalogue);
        host.start_logs(&catalogue);
        host.forget_former_members(&catalogue);
    }
}

/// Tells the cluster that this node has a new address or format version. Repeats the request until
/// the catalogue contains the change.
pub(crate) async fn advertise(node: Weak<Host>) {
    while let Some(host) = node.upgrade() {
        let own = host.shared.peers.raft();
        let member = host.catalogue().members.into_values().find(|member| member.raft == own);
        if member.is_some_and(|member| member.address != host.address || member.level != LEVEL) {
            host.moved().await;
        }
        drop(host);
        tokio::time::sleep(RECHECK).await;
    }
}
