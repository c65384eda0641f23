//! Starts the logs of this node, and starts a log again after a temporary failure.
//!
//! The catalogue is a special replicated log. It lists all logs of the cluster, and every member
//! runs the listed logs. Invariant: a damaged log does not start again, because it could vote
//! without its earlier entries.

use std::collections::BTreeSet;
use std::sync::{Arc, Weak};
use std::time::Duration;

use tokio::time::Instant;

use crate::format::operation::LEVEL;
use crate::format::state::CATALOGUE;
use crate::host::core::{Host, Serving};
use crate::host::joining::moved;
use crate::host::members::reconcile;
use crate::replica::group::Group;
use crate::replica::store::Failure;

/// The pause before a failed log starts again.
const RESTART: Duration = Duration::from_millis(500);

/// The advice in the error message for a damaged log.
const REPLACE: &str = "If other members have this log, empty the data directory of this node. Then start the node \
                       once with Config::replace_member";

impl Host {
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

/// Reads all changes of the catalogue. Starts each log that the catalogue lists, and remembers the
/// members.
pub(crate) async fn attend(node: Weak<Host>) {
    loop {
        let Some(inner) = node.upgrade() else { return };
        let deadline = Instant::now() + Duration::from_secs(3600);
        let Ok(group) = inner.group(CATALOGUE, deadline).await else {
            if inner.is_closed() {
                return;
            }
            continue;
        };
        drop(inner);
        let mut progress = group.applied.progress();
        drop(group);
        loop {
            let Some(inner) = node.upgrade() else { return };
            let catalogue = inner.catalogue();
            inner.shared.peers.learn(&catalogue);
            let own = inner.shared.peers.raft();
            if let Some(member) = catalogue.members.values().find(|member| member.raft == own) {
                if member.address != inner.address || member.level != LEVEL {
                    inner.spawn(moved(node.clone()));
                }
                for (name, first) in &catalogue.logs {
                    if inner.state_of(name).is_none() {
                        let first = first.contains(&own).then(|| first.clone());
                        inner.clone().supervise(name.clone(), first);
                    }
                }
            }
            drop(inner);
            if progress.changed().await.is_err() {
                break;
            }
        }
    }
}
