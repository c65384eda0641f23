//! Saves the witnesses of all logs of a node: writes their commit positions, and syncs them.
//!
//! With a task for each log, thousands of busy logs would take a thread switch for each commit, and all
//! syncs of the disk. Invariant: each change is written soon, and synced in the order of the changes.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::mpsc::{UnboundedReceiver, unbounded_channel};
use tokio::time::{Instant, sleep, sleep_until};

use crate::files::ledger::Ledger;
use crate::files::witness::Witness;
use crate::support::io::Io;

/// The shortest pause between two writes of a commit position.
const WRITE_PAUSE: Duration = Duration::from_millis(20);
/// A witness is synced this long after a change, unless others wait before it.
const SYNC_AFTER: Duration = Duration::from_secs(1);
/// The pause between two syncs. So witnesses take at most 200 syncs a second.
const SYNC_PAUSE: Duration = Duration::from_millis(5);

/// Runs as long as the node. `changed` gets each witness that [`Witness::keep_with`] has a change for.
pub(crate) async fn keep(mut changed: UnboundedReceiver<Arc<Witness>>, ledger: Arc<Ledger>, io: Io) {
    let (unsynced, due) = unbounded_channel();
    let write_changed = async {
        let mut witnesses = Vec::new();
        while changed.recv_many(&mut witnesses, usize::MAX).await > 0 {
            let writing = std::mem::take(&mut witnesses);
            let written = io.run(move || Ok(write_all(writing))).await.unwrap_or_default();
            for (witness, has_advanced) in written {
                if has_advanced {
                    ledger.note_write();
                }
                if witness.begin_waiting_for_sync() {
                    // The receiver lives as long as this loop.
                    let _ = unsynced.send((Instant::now() + SYNC_AFTER, witness));
                }
            }
            sleep(WRITE_PAUSE).await;
        }
    };
    tokio::select! {
        biased;
        () = write_changed => {}
        () = sync_in_turn(due, io) => {}
    }
}

/// Returns each witness, and whether it says anything new.
fn write_all(witnesses: Vec<Arc<Witness>>) -> Vec<(Arc<Witness>, bool)> {
    let write = |witness: Arc<Witness>| {
        let has_advanced = witness.write_if_changed().inspect_err(warn).unwrap_or(true);
        (witness, has_advanced)
    };
    witnesses.into_iter().map(write).collect()
}

async fn sync_in_turn(mut due: UnboundedReceiver<(Instant, Arc<Witness>)>, io: Io) {
    while let Some((time, witness)) = due.recv().await {
        sleep_until(time).await;
        witness.end_waiting_for_sync();
        if !witness.is_unsynced() {
            continue;
        }
        let next = Instant::now() + SYNC_PAUSE;
        if let Err(error) = io.run(move || witness.sync()).await {
            warn(&error);
        }
        sleep_until(next).await;
    }
}

fn warn(error: &std::io::Error) {
    tracing::warn!(%error, "the witness could not be saved, so a loss of data may go unnoticed");
}
