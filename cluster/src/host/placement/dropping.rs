//! Removes this node's copy of the logs that have moved away.
//!
//! Invariant: the node first stops its copy, and then reads the newest catalogue. In the other order, the
//! log could return in between, and the node would delete entries that it has acknowledged.

use std::collections::BTreeSet;
use std::io;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use tokio::time::{Instant, sleep};

use crate::config::Config;
use crate::files::space::Space;
use crate::format::state::{CATALOGUE, Catalogue};
use crate::heal::aside::discard_all;
use crate::host::logs::Logs;
use crate::host::router::Router;
use crate::host::tasks::Tasks;
use crate::net::peers::Peers;
use crate::replica::group::Shared;
use crate::replica::map::Map;
use crate::support::lock;
use crate::support::rules::{Rule, broken};

const RETRY: Duration = Duration::from_secs(1);
const PATIENCE: Duration = Duration::from_secs(3);

#[derive(Debug)]
pub(crate) struct Dropper {
    config: Arc<Config>,
    peers: Arc<Peers>,
    map: Arc<Map>,
    space: Arc<Space>,
    tasks: Arc<Tasks>,
    logs: Arc<Logs>,
    router: Arc<Router>,
    dropping: Mutex<BTreeSet<String>>,
}

impl Dropper {
    pub(crate) fn new(
        shared: &Shared,
        tasks: Arc<Tasks>,
        logs: Arc<Logs>,
        router: Arc<Router>,
    ) -> Arc<Dropper> {
        let Shared { config, peers, map, space, .. } = shared.clone();
        Arc::new(Dropper { config, peers, map, space, tasks, logs, router, dropping: Mutex::default() })
    }

    /// Waits for changes of the placements, and drops what this node no longer holds.
    pub(crate) async fn sweep(self: Arc<Self>, start_logs: impl Fn()) {
        let (mut placements, mut done) = (self.map.placements.subscribe(), Arc::default());
        loop {
            let changed = placements.wait_for(|now| !now.is_empty() && !Arc::ptr_eq(now, &done));
            let Ok(now) = changed.await.map(|now| Arc::clone(&now)) else { return };
            let dropped = self.drop_strays().await;
            if !std::mem::take(&mut *self.dropping()).is_empty() {
                // A stopped log may have returned meanwhile.
                start_logs();
            }
            match dropped {
                Ok(()) => done = now,
                Err(error) => {
                    tracing::info!(%error, "the files of a log that has moved away are not removed yet");
                    sleep(RETRY).await;
                }
            }
        }
    }

    /// The logs that must not start, because their files are about to go.
    pub(crate) fn dropping(&self) -> MutexGuard<'_, BTreeSet<String>> {
        lock(&self.dropping)
    }

    /// Keeps the `keys` that the newest catalogue places elsewhere. A removed member keeps all, because a log
    /// may still need its vote.
    async fn confirm(&self, keys: &mut BTreeSet<String>) -> io::Result<()> {
        let own = self.peers.raft();
        let latest: Catalogue =
            self.router.latest_catalogue(Instant::now() + PATIENCE).await.map_err(io::Error::other)?;
        keys.retain(|key| latest.is_member(own) && !latest.holds(key, own));
        Ok(())
    }

    async fn drop_strays(&self) -> io::Result<()> {
        let (peers, mut keys) = (&self.peers, self.logs.on_disk().await?);
        {
            // A log that is just being started must be in this list.
            let _starting = self.dropping();
            keys.extend(peers.ledger.logs().into_iter().chain(self.logs.serving().into_keys()));
        }
        keys.retain(|key| !self.logs.holds(key));
        if keys.is_empty() || peers.admission.removed().contains(&peers.raft()) {
            return Ok(());
        }
        // This only spares a needless stop.
        self.confirm(&mut keys).await?;
        self.dropping().clone_from(&keys);
        for key in &keys {
            self.logs.retire(key).await;
            self.router.forget(key);
        }
        if !broken(Rule::StopBeforeDrop) {
            self.confirm(&mut keys).await?;
        }
        // After a restart, an older catalogue would take the log for one that was lost.
        if !keys.is_empty()
            && !self.logs.running(CATALOGUE).map_err(io::Error::other)?.save_checkpoint().await?
        {
            return Err(io::Error::other("the move is not on this node's disk yet"));
        }
        let (config, space, ledger) = (self.config.clone(), self.space.clone(), peers.ledger.clone());
        let discarded = self.tasks.on_files(move || {
            // Files that the ledger does not list count for nothing, so a crash can leave any of them.
            keys.iter().for_each(|key| ledger.unlist(key));
            space.spend(|| ledger.flush())?;
            for key in &keys {
                discard_all(&config, key)?;
                tracing::info!(name: "stonelog.cluster.dropped", log = key, "the log has left this node");
            }
            Ok(())
        });
        discarded.await
    }
}
