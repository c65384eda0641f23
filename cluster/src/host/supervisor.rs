//! Follows the catalogue, the log that lists all logs, and starts each log that this node holds.
//!
//! Invariant: a log never starts while its files are being dropped.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;

use crate::config::Config;
use crate::files::space::Space;
use crate::format::parts::placement::Placements;
use crate::format::state::{CATALOGUE, Catalogue};
use crate::host::lifecycle::Runner;
use crate::host::logs::{Logs, Serving};
use crate::host::members::voters::Voters;
use crate::host::parking::Parking;
use crate::host::placement::dropping::Dropper;
use crate::host::tasks::Tasks;
use crate::net::peers::Peers;
use crate::replica::consensus::levels::FormerLevels;
use crate::replica::group::Shared;
use crate::replica::map::Map;
use crate::support::error::Error;

/// How long `attend` waits for a catalogue change before it runs its checks anyway.
const RECHECK: Duration = Duration::from_millis(500);

#[derive(Debug)]
pub(crate) struct Supervisor {
    config: Arc<Config>,
    peers: Arc<Peers>,
    map: Arc<Map>,
    space: Arc<Space>,
    former: Arc<FormerLevels>,
    tasks: Arc<Tasks>,
    logs: Arc<Logs>,
    dropper: Arc<Dropper>,
    voters: Arc<Voters>,
    parking: Arc<Parking>,
    runner: Runner,
}

impl Supervisor {
    pub(crate) fn new(
        shared: &Shared,
        tasks: Arc<Tasks>,
        logs: Arc<Logs>,
        dropper: Arc<Dropper>,
        voters: Arc<Voters>,
        parking: Arc<Parking>,
        runner: Runner,
    ) -> Arc<Supervisor> {
        let Shared { config, peers, map, space, former, .. } = shared.clone();
        Arc::new(Supervisor {
            config,
            peers,
            map,
            space,
            former,
            tasks,
            logs,
            dropper,
            voters,
            parking,
            runner,
        })
    }

    /// Starts every log listed in the catalogue. Skips the logs that this node has already started.
    pub(crate) fn start_logs(self: &Arc<Self>, catalogue: &Catalogue) {
        let (own, dropping) = (self.peers.raft(), self.dropper.dropping());
        // A copy runs until the newest catalogue says that it can go.
        let is_due = |name: &String| {
            (self.logs.state_of(name).is_none() && !self.logs.is_deleted(name) && !dropping.contains(name))
                && (self.logs.holds(name) || self.peers.ledger.lists(name))
        };
        let is_member = catalogue.is_member(own);
        // The catalogue may stay fenced for long. The other logs need not wait for it.
        let has_failed = matches!(self.logs.state_of(CATALOGUE), Some(Serving::Failed(_)));
        if has_failed || self.peers.ledger.is_fenced(CATALOGUE) {
            let logs = self.peers.ledger.logs().into_iter();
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

    /// Starts a log, and starts it again after each temporary failure.
    pub(crate) fn supervise(self: Arc<Self>, name: String, members: Option<BTreeSet<u64>>) {
        let (node, health) = (self.clone(), self.logs.new_health(&name));
        self.logs.serve_log(&name, Serving::Starting);
        // `Host::stop` aborts the task, which frees the supervisor.
        self.tasks.spawn(async move {
            let _running = health.running.lock().await;
            let permit = node.logs.turn_to_start(&health).await;
            let settle = async {
                let patience = node.config.election * 4 + node.peers.pulses.slack() * 2;
                let _ = tokio::time::timeout(patience, node.has_leader(&name)).await;
                drop(permit);
                std::future::pending().await
            };
            tokio::select! {
                biased;
                () = node.runner.keep_running(&name, &health, members.as_ref()) => {}
                () = settle => {}
            }
        });
    }

    async fn has_leader(&self, name: &str) {
        while !matches!(self.logs.state_of(name), Some(Serving::Running(group)) if group.leader().is_some()) {
            tokio::time::sleep(self.config.election / 5).await;
        }
    }

    /// Watches the catalogue for changes. Starts newly listed logs, and updates this node's list of
    /// peers.
    pub(crate) async fn attend(self: Arc<Self>) {
        let (mut seen, mut concerns_all, mut placements) = (None, Default::default(), Placements::default());
        while !self.logs.is_closed() {
            let changed = self.logs.reach(CATALOGUE, Instant::now() + RECHECK, |now| Some(now.end) != seen);
            match changed.await {
                Ok((_, now)) => seen = Some(now.end),
                Err(Error::Behind { .. }) => {}
                Err(_) => tokio::time::sleep(RECHECK).await,
            }
            let mut catalogue = Catalogue::default();
            // A removal can raise the cluster's level, so this comes first.
            if let Some(Serving::Running(group)) = self.logs.state_of(CATALOGUE) {
                catalogue = self.logs.read_catalogue(&group);
                self.former.recall(&catalogue.gone, &group.store).await;
            }
            self.peers.learn(&catalogue);
            self.logs.note_deletions(&catalogue);
            self.start_logs(&catalogue);
            self.parking.wake_placed(&std::mem::replace(&mut placements, self.map.all()), &placements);
            let now = (
                catalogue.members.values().map(|member| member.raft).collect::<Vec<_>>(),
                self.space.is_full(),
            );
            if std::mem::replace(&mut concerns_all, now) != concerns_all {
                self.parking.wake_all_soon();
            }
            self.voters.forget_former_members(&catalogue);
        }
    }
}
