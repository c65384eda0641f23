//! Removes the files of deleted logs from this node.
//!
//! Invariant: files go only because of a committed deletion, never because the catalogue lacks a
//! name. The catalogue's checkpoint has that deletion first, so no restart starts the log again.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::{Instant, sleep};

use crate::config::Config;
use crate::format::names::{Deletions, is_deleted};
use crate::format::state::CATALOGUE;
use crate::heal::inspect::discard_all;
use crate::host::logs::Logs;
use crate::host::router::Router;
use crate::host::tasks::Tasks;
use crate::net::peers::Peers;
use crate::replica::group::Shared;

const RETRY: Duration = Duration::from_secs(1);

#[derive(Debug)]
pub(crate) struct Deleter {
    config: Arc<Config>,
    peers: Arc<Peers>,
    tasks: Arc<Tasks>,
    logs: Arc<Logs>,
    router: Arc<Router>,
}

impl Deleter {
    pub(crate) fn new(
        shared: &Shared,
        tasks: Arc<Tasks>,
        logs: Arc<Logs>,
        router: Arc<Router>,
    ) -> Arc<Deleter> {
        let Shared { config, peers, .. } = shared.clone();
        Arc::new(Deleter { config, peers, tasks, logs, router })
    }

    /// Waits for deletions, and carries them out.
    pub(crate) async fn sweep(self: Arc<Self>) {
        let (mut deletions, mut done) = (self.logs.deletions(), Arc::default());
        loop {
            let Ok(now) = deletions.wait_for(|now| *now != done).await.map(|now| Arc::clone(&now)) else {
                return;
            };
            match self.remove(&now).await {
                Ok(()) => done = now,
                Err(error) => {
                    tracing::warn!(%error, "the files of a deleted log could not be removed yet");
                    sleep(RETRY).await;
                }
            }
        }
    }

    async fn remove(&self, deletions: &Deletions) -> io::Result<()> {
        let (peers, mut keys) = (&self.peers, self.logs.on_disk().await?);
        keys.extend(peers.ledger.logs().into_iter().chain(self.logs.serving().into_keys()));
        keys.retain(|key| is_deleted(deletions, key));
        if keys.is_empty() {
            return Ok(());
        }
        for key in &keys {
            self.logs.retire(key).await;
            self.router.forget(key);
        }
        let catalogue = self.logs.group(CATALOGUE, Instant::now() + RETRY).await.map_err(io::Error::other)?;
        let applied = catalogue.applied.state().catalogue.deletions.clone();
        if !keys.iter().all(|key| is_deleted(&applied, key)) || !catalogue.save_checkpoint().await? {
            return Err(io::Error::other("the deletion is not on this node's disk yet"));
        }
        for key in keys {
            let (config, log) = (self.config.clone(), key.clone());
            self.tasks.on_files(move || discard_all(&config, &log)).await?;
            peers.ledger.unlist(&key);
            peers.pulses.forget(&key);
        }
        peers.identity.save_ledger().await.map(drop)
    }
}
