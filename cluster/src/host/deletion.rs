//! Removes the files of deleted logs from this node.
//!
//! Invariant: files go only because of a committed deletion, never because the catalogue lacks a
//! name. The catalogue's checkpoint has that deletion first, so no restart starts the log again.

use std::collections::BTreeSet;
use std::io;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use openraft::LogIdOptionExt;
use tokio::time::{Instant, sleep};

use crate::config::Config;
use crate::files::witness::Witness;
use crate::format::names::{Deletions, is_deleted};
use crate::format::state::CATALOGUE;
use crate::heal::aside::discard_all;
use crate::heal::inspect::{directory, options};
use crate::host::logs::Logs;
use crate::host::router::Router;
use crate::host::tasks::Tasks;
use crate::net::peers::Peers;
use crate::replica::group::Shared;
use crate::replica::retention::holds::Holds;
use crate::replica::storage::machine::{Files, load};

const RETRY: Duration = Duration::from_secs(1);

#[derive(Debug)]
pub(crate) struct Deleter {
    config: Arc<Config>,
    peers: Arc<Peers>,
    holds: Arc<Holds>,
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
        let Shared { config, peers, holds, .. } = shared.clone();
        Arc::new(Deleter { config, peers, holds, tasks, logs, router })
    }

    /// Waits for deletions, and carries them out.
    pub(crate) async fn sweep(self: Arc<Self>) {
        let (mut deletions, mut done) = (self.logs.deletions(), Arc::default());
        loop {
            let Ok(now) = deletions.wait_for(|now| *now != done).await.map(|now| Arc::clone(&now)) else {
                return;
            };
            match self.remove(&now).await {
                Ok(true) => done = now,
                Ok(false) => sleep(RETRY).await,
                Err(error) => {
                    tracing::warn!(%error, "the files of a deleted log could not be removed yet");
                    sleep(RETRY).await;
                }
            }
        }
    }

    async fn unless_held(&self, mut keys: BTreeSet<String>) -> io::Result<BTreeSet<String>> {
        let (config, holds) = (self.config.clone(), self.holds.clone());
        if !holds.is_on() {
            return Ok(keys);
        }
        let filter = move || {
            keys.retain(|key| !holds.keeps(key, || measure(&config, key)));
            Ok(keys)
        };
        self.tasks.on_files(filter).await
    }

    /// Returns `false` if some logs wait for the archive.
    async fn remove(&self, deletions: &Deletions) -> io::Result<bool> {
        let (peers, mut keys) = (&self.peers, self.logs.on_disk().await?);
        keys.extend(peers.ledger.logs().into_iter().chain(self.logs.serving().into_keys()));
        keys.retain(|key| is_deleted(deletions, key));
        for key in &keys {
            self.logs.retire(key).await;
            self.router.forget(key);
        }
        let (all, keys) = (keys.len(), self.unless_held(keys).await?);
        let is_all = keys.len() == all;
        if keys.is_empty() {
            return Ok(is_all);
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
        peers.identity.save_ledger().await.map(|_| is_all)
    }
}

/// The committed entries of a stopped log, and its size.
fn measure(config: &Config, key: &str) -> io::Result<(Range<u64>, u64)> {
    let (log, state) =
        (options(config).open_read_only(directory(config, key))?, config.directory.join("state"));
    // After a crash, the witness is newer than the checkpoint.
    let committed = Witness::open(&config.disk, &state, key)?.committed().next_index();
    let end = load(&Files::new(&config.disk, &state, key).checkpoint)?.end().max(committed);
    Ok((
        log.offsets().start..end.min(log.offsets().end),
        log.segments().iter().map(|segment| segment.length).sum(),
    ))
}
