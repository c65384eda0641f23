//! Gives unused memory back to the system.
//!
//! mimalloc does that only while it frees more, so a node that falls idle would keep the memory of its
//! last load. Invariant: a busy node is left alone, because it would pay for each page again.

use std::time::Duration;

use tokio::runtime::Handle;

const PAUSE: Duration = Duration::from_secs(2);

/// Never returns.
pub async fn trim_when_idle() {
    let (metrics, mut before) = (Handle::current().metrics(), Duration::ZERO);
    loop {
        tokio::time::sleep(PAUSE).await;
        let busy: Duration =
            (0..metrics.num_workers()).map(|worker| metrics.worker_total_busy_duration(worker)).sum();
        if busy.saturating_sub(std::mem::replace(&mut before, busy)) < PAUSE / 10 {
            mimalloc::collect(true);
        }
    }
}
