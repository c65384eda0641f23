//! Decides when a node that starts may say that it is ready. Scripts wait for those words.
//!
//! Invariant: by then, each local partition serves, has failed, or waits for a leader. Only the words
//! wait. Clients are served before, so one slow partition delays no other.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures_util::StreamExt;
use stonelog_cluster::{Health, LogStatus, Node, Role};
use tokio::time::{Instant, sleep, timeout};

const PAUSE: Duration = Duration::from_millis(50);
/// If no log gets further for this long, the remaining ones wait for other nodes.
const PATIENCE: Duration = Duration::from_secs(5);
/// This many logs are asked at a time whether they serve.
const PROBES: usize = 16;

#[derive(PartialEq, Eq)]
enum Progress {
    /// The node reads the log's files, which needs no other node.
    Opening,
    /// The log has no leader yet, or this node has no copy to run yet.
    Waiting,
    /// The log has a leader, or has failed.
    Settled,
}

fn progress(log: Option<&LogStatus>) -> Progress {
    match log {
        Some(log) if log.failure.is_some() => Progress::Settled,
        Some(log) if log.role == Role::Stopped && log.health == Health::Intact => Progress::Opening,
        Some(log) if log.leader.is_some() => Progress::Settled,
        _ => Progress::Waiting,
    }
}

pub async fn wait(node: &Node) {
    let (mut unsettled, mut last_step) = (local_logs(node).await, Instant::now());
    let status = loop {
        let (status, before) = (node.status(), unsettled.len());
        let logs: BTreeMap<&str, &LogStatus> =
            status.logs.iter().map(|log| (log.name.as_str(), log)).collect();
        let of = |name: &String| progress(logs.get(name.as_str()).copied());
        unsettled.retain(|name| of(name) != Progress::Settled);
        if unsettled.is_empty() {
            break status;
        } else if unsettled.len() < before || unsettled.iter().any(|name| of(name) == Progress::Opening) {
            last_step = Instant::now();
        } else if !status.has_majority || last_step.elapsed() >= PATIENCE {
            break status;
        }
        // A look costs time for each log, which the start needs more.
        sleep(PAUSE * (1 + u32::try_from(logs.len() / 200).unwrap_or(0))).await;
    };
    let led = status.logs.into_iter().filter(|log| log.role == Role::Leader).map(|log| log.name);
    let mut probes = futures_util::stream::iter(led).map(|name| probe(node, name)).buffer_unordered(PROBES);
    while let Ok(Some(())) = timeout(PATIENCE, probes.next()).await {}
}

/// The list is made once, so clients that keep creating topics cannot delay the words for ever.
async fn local_logs(node: &Node) -> BTreeSet<String> {
    // This node's catalogue can lack the newest logs until it has heard from a majority.
    let listed = timeout(PATIENCE, node.logs()).await.ok().and_then(Result::ok);
    let (mut names, status) = (BTreeSet::from_iter(listed.unwrap_or_default()), node.status());
    for elsewhere in node.placements().iter().filter(|placement| !placement.nodes.contains(&status.id)) {
        names.remove(&elsewhere.log);
    }
    names.extend(status.logs.into_iter().map(|log| log.name));
    names
}

/// A new leader serves only after it has applied the entries of earlier terms.
async fn probe(node: &Node, name: String) {
    if let Ok(log) = node.existing_log(&name).await
        && log.leader().is_some()
    {
        let _ = log.latest().await;
    }
}
