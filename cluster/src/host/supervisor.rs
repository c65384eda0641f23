//! Starts the logs of this node, and restarts them after temporary failures.
//!
//! The catalogue is a special replicated log that lists all logs of the cluster. A member runs a
//! replica of each log that it holds. Invariant: a replica that contradicts its leader never
//! restarts. Its files may be the only proof of what was committed.

use std::collections::BTreeSet;
use std::sync::{Arc, Weak};
use std::time::Duration;

use tokio::time::Instant;

use crate::format::operation::LEVEL;
use crate::format::parts::placement::Placements;
use crate::format::state::{CATALOGUE, Catalogue};
use crate::host::core::{Host, Serving};
use crate::host::lifecycle::{Pending, Run};
use crate::replica::storage::store::Failure;
use crate::support::error::Error;

/// The pause before a failed log starts again.
const RESTART: Duration = Duration::from_millis(500);

/// How long `attend` waits for a catalogue change before it runs its checks anyway.
const RECHECK: Duration = Duration::from_millis(500);

/// The advice in the error message for a damaged log.
const REPLACE: &str = "If the other members have all records of this log, empty the data directory of this \
                       node. Then start the node once with Config::replace_member";

impl Host {
    /// Starts every log listed in the catalogue. Skips the logs that this node has already started.
    pub(crate) fn start_logs(self: &Arc<Self>, catalogue: &Catalogue) {
        let (own, dropping) = (self.shared.peers.raft(), self.dropping());
        // A copy runs until the newest catalogue says that it can go.
        let is_due = |name: &String| {
            (self.state_of(name).is_none() && !self.is_deleted(name) && !dropping.contains(name))
                && (self.holds(name) || self.shared.peers.ledger.lists(name))
        };
        let is_member = catalogue.members.values().any(|member| member.raft == own);
        // The catalogue may stay fenced for long. The other logs need not wait for it.
        let has_failed = matches!(self.state_of(CATALOGUE), Some(Serving::Failed(_)));
        if has_failed || self.shared.peers.ledger.is_fenced(CATALOGUE) {
            let logs = self.shared.peers.ledger.logs().into_iter();
            logs.filter(is_due).for_each(|name| self.clone().supervise(name, None));
        }
        // Start the logs even if this node was removed from the cluster. Each log may need this
        // node's vote to complete the removal.
        if !is_member && !catalogue.gone.contains(&own) {
            return;
        }
        for (name, first) in catalogue.logs.iter() {
            if is_due(name) {
                self.clone().supervise(name.clone(), first.contains(&own).then(|| first.clone()));
            }
        }
    }

    /// Wakes the logs that this node leads, if their placement differs from the one in `before`.
    fn wake_placed(&self, before: &Placements, now: &Placements) {
        let is_changed =
            |key: &str| before.get(key).map(|it| it.version) != now.get(key).map(|it| it.version);
        if !Arc::ptr_eq(before, now) {
            self.groups()
                .iter()
                .filter(|group| is_changed(&group.name) && group.raft.as_leader().is_ok())
                .for_each(|group| _ = group.rest.wake());
        }
    }

    /// Starts a log, and starts it again after each temporary failure.
    pub(crate) fn supervise(self: Arc<Self>, name: String, members: Option<BTreeSet<u64>>) {
        let (node, ward) = (self.clone(), self.new_ward(&name));
        self.serve_log(&name, Serving::Starting);
        // `Host::stop` aborts the task, which frees the host.
        self.spawn(async move {
            let _running = ward.running.lock().await;
            let permit = tokio::select! {
                biased;
                permit = node.starting.acquire() => permit.ok(),
                () = ward.wanted.notified() => None,
            };
            let run = Run { host: &node, name: &name, ward: &ward, first: members.as_ref() };
            let settle = async {
                let patience = node.shared.config.election * 4 + node.shared.peers.pulses.slack() * 2;
                let _ = tokio::time::timeout(patience, node.has_leader(&name)).await;
                drop(permit);
                std::future::pending().await
            };
            tokio::select! {
                biased;
                () = node.keep_running(run) => {}
                () = settle => {}
            }
        });
    }

    async fn has_leader(&self, name: &str) {
        while !matches!(self.state_of(name), Some(Serving::Running(group)) if group.leader().is_some()) {
            tokio::time::sleep(self.shared.config.election / 5).await;
        }
    }

    async fn keep_running(&self, run: Run<'_>) {
        let (name, mut pending) = (run.name, Pending::default());
        let is_over = || self.is_closed() || run.ward.is_retired() || self.is_deleted(name);
        while !is_over() {
            let Err(failure) = run.once(&mut pending).await else {
                tokio::time::sleep(RESTART / 50).await;
                continue;
            };
            if is_over() {
                return;
            }
            tracing::error!(
                name: "stonelog.cluster.log_stopped",
                log = %name, ?failure,
                "the log stopped on this node"
            );
            let why = match &failure {
                Failure::Damaged(why) => {
                    return self.serve_log(name, Serving::Failed(format!("{why}. {REPLACE}")));
                }
                Failure::NoSpace => "the disk is full",
                Failure::Other(why) => why,
            };
            self.make_room(&failure).await;
            self.serve_log(name, Serving::Waiting(format!("{why}. The node tries again")));
            tokio::time::sleep(RESTART).await;
        }
    }
}

/// Watches the catalogue for changes. Starts newly listed logs, and updates this node's list of
/// peers.
pub(crate) async fn attend(node: Weak<Host>) {
    let (mut seen, mut concerns_all, mut placements) = (None, Default::default(), Placements::default());
    while let Some(host) = node.upgrade().filter(|host| !host.is_closed()) {
        let changed = host.reach(CATALOGUE, Instant::now() + RECHECK, |now| Some(now.end) != seen);
        match changed.await {
            Ok((_, now)) => seen = Some(now.end),
            Err(Error::Behind { .. }) => {}
            Err(_) => tokio::time::sleep(RESTART).await,
        }
        let mut catalogue = Catalogue::default();
        // A removal can raise the cluster's level, so this comes first.
        if let Some(Serving::Running(group)) = host.state_of(CATALOGUE) {
            catalogue = host.read_catalogue(&group);
            host.former.recall(&catalogue.gone, &group.store).await;
        }
        host.shared.peers.learn(&catalogue);
        host.note_deletions(&catalogue);
        host.start_logs(&catalogue);
        host.wake_placed(&std::mem::replace(&mut placements, host.shared.map.all()), &placements);
        let now = (
            catalogue.members.values().map(|member| member.raft).collect::<Vec<_>>(),
            host.shared.space.is_full(),
        );
        if std::mem::replace(&mut concerns_all, now) != concerns_all {
            host.must_wake_all.notify_one();
        }
        host.forget_former_members(&catalogue);
    }
}

/// Tells the cluster that this node has a new address, format version or rack. Repeats the request until
/// the catalogue contains the change.
pub(crate) async fn advertise(node: Weak<Host>) {
    while let Some(host) = node.upgrade() {
        let own = host.shared.peers.raft();
        let member = host.catalogue().members.into_values().find(|member| member.raft == own);
        if member.is_some_and(|member| member.address != host.address || member.level != LEVEL) {
            host.moved().await;
        }
        host.describe(&host.catalogue()).await;
        drop(host);
        tokio::time::sleep(RECHECK).await;
    }
}
