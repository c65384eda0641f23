//! Removes this node's copy of the logs that have moved away.
//!
//! Invariant: the node first stops its copy, and then reads the newest catalogue. In the other order, the
//! log could return in between, and the node would delete entries that it has acknowledged.

use std::collections::BTreeSet;
use std::io;
use std::sync::{Arc, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::time::{Instant, sleep};

use crate::files::logs;
use crate::format::state::{CATALOGUE, Catalogue};
use crate::heal::inspect::discard_all;
use crate::host::core::Host;
use crate::support::rules::{Rule, broken};

const RETRY: Duration = Duration::from_secs(1);
const PATIENCE: Duration = Duration::from_secs(3);

/// Waits for changes of the placements, and drops what this node no longer holds.
pub(crate) async fn sweep(host: Arc<Host>) {
    let (mut placements, mut done) = (host.shared.map.placements.subscribe(), Arc::default());
    loop {
        let changed = placements.wait_for(|now| !now.is_empty() && !Arc::ptr_eq(now, &done));
        let Ok(now) = changed.await.map(|now| Arc::clone(&now)) else { return };
        let dropped = drop_strays(&host).await;
        if !std::mem::take(&mut *host.dropping()).is_empty() {
            host.start_logs(&host.catalogue());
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

impl Host {
    /// The logs that must not start, because their files are about to go.
    pub(crate) fn dropping(&self) -> MutexGuard<'_, BTreeSet<String>> {
        self.dropping.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Keeps the `keys` that the newest catalogue places elsewhere. A removed member keeps all, because a log
/// may still need its vote.
async fn confirm(host: &Host, keys: &mut BTreeSet<String>) -> io::Result<()> {
    let own = host.shared.peers.raft();
    let latest: Catalogue =
        host.latest_catalogue(Instant::now() + PATIENCE).await.map_err(io::Error::other)?;
    keys.retain(|key| latest.is_member(own) && !latest.holds(key, own));
    Ok(())
}

async fn drop_strays(host: &Host) -> io::Result<()> {
    let (peers, config) = (&host.shared.peers, host.shared.config.clone());
    let listed = move || logs::logs(&config.disk, &config.directory).map_err(io::Error::other);
    let mut keys: BTreeSet<String> = host.on_files(listed).await?.into_iter().collect();
    {
        // A log that is just being started must be in this list.
        let _starting = host.dropping();
        keys.extend(peers.ledger.logs().into_iter().chain(host.serving().into_keys()));
    }
    keys.retain(|key| !host.holds(key));
    if keys.is_empty() || peers.removed().contains(&peers.raft()) {
        return Ok(());
    }
    // This only spares a needless stop.
    confirm(host, &mut keys).await?;
    host.dropping().clone_from(&keys);
    for key in &keys {
        host.retire(key).await;
    }
    if !broken(Rule::StopBeforeDrop) {
        confirm(host, &mut keys).await?;
    }
    // After a restart, an older catalogue would take the log for one that was lost.
    if !keys.is_empty() && !host.running(CATALOGUE).map_err(io::Error::other)?.save_checkpoint().await? {
        return Err(io::Error::other("the move is not on this node's disk yet"));
    }
    let (shared, ledger) = (host.shared.clone(), peers.ledger.clone());
    let discarded = host.on_files(move || {
        // Files that the ledger does not list count for nothing, so a crash can leave any of them.
        keys.iter().for_each(|key| ledger.unlist(key));
        shared.space.spend(|| ledger.flush())?;
        for key in &keys {
            discard_all(&shared.config, key)?;
            tracing::info!(name: "stonelog.cluster.dropped", log = key, "the log has left this node");
        }
        Ok(())
    });
    discarded.await
}
