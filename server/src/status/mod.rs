//! Describes a running node in text, for `/health`, `/status`, `/placement` and `/metrics`.
//!
//! `snapshot` gathers the state of all nodes, `partitions` and `problems` judge it, and the other files
//! print it. `monitor` watches what runs out on this node.
//!
//! Invariant: text from clients is escaped, because it ends up in terminals. `/health` is open to
//! strangers, so its text names no topic.

mod advice;
mod groups;
mod json;
mod length;
pub mod metrics;
pub mod monitor;
pub mod partitions;
mod placement;
pub mod positions;
pub mod problems;
mod series;
mod shown;
pub mod snapshot;
mod vitals;

use std::cmp::Reverse;
use std::collections::HashMap;
use std::time::Duration;

use stonelog_cluster::{CompactionStatus, FollowerStatus, Health, LogStatus, Node, Role, Status};

use crate::broker::Broker;
use crate::registry;
use crate::support::system::spawn_blocking;
use crate::support::version::version;
pub use advice::{NO_RESTART, of_problems};
pub use groups::{lag_metrics, of_groups};
pub use json::as_json;
pub use length::Length;
pub use placement::of_cluster;
pub use shown::Shown;

/// The state of the node, in which each placed log is judged by its own nodes. A copy that is still
/// arriving is left out unless it is damaged or leads, because nothing depends on it yet.
pub fn judged(node: &Node) -> Status {
    let (mut status, placements) = (node.status(), node.placements());
    let placements: HashMap<&str, _> = placements.iter().map(|it| (it.log.as_str(), it)).collect();
    let (own, down) = (status.id, &status.down);
    status.logs.retain_mut(|log| {
        log.leader.take_if(|_| log.lacks_majority);
        let Some(placement) = placements.get(log.name.as_str()) else { return true };
        log.joining.clear();
        log.leader.take_if(|_| partitions::lacks_majority(placement, down));
        !placement.adding.contains(&own) || log.health == Health::Damaged || log.role == Role::Leader
    });
    status
}

/// The page of the recorder, without the series of logs that `status` lacks.
pub fn current_metrics(status: &Status, page: &str) -> String {
    series::current(page, &held(status))
}

/// Frees the series of logs that have left this node. Never returns.
pub async fn prune_metrics(broker: &Broker) {
    loop {
        tokio::time::sleep(Duration::from_secs(10)).await;
        let (metrics, node) = (broker.metrics.clone(), broker.node.clone());
        // The labels come first, so that a log that starts meanwhile keeps its series.
        let prune = move || metrics.forget(&series::former(&metrics.logs(), &held(&node.status())));
        let _ = spawn_blocking(prune).await;
    }
}

fn held(status: &Status) -> series::Held<'_> {
    let followers = |log: &LogStatus| log.followers.iter().map(|follower| follower.id).collect();
    all_logs(status).map(|log| (log.name.as_str(), followers(log))).collect()
}

fn all_logs(status: &Status) -> impl Iterator<Item = &LogStatus> {
    status.logs.iter().chain([&status.catalogue])
}

fn has_leader(status: &Status, log: &LogStatus) -> bool {
    status.has_majority && log.leader.is_some_and(|leader| !status.down.contains(&leader))
}

fn is_healthy(status: &Status, log: &LogStatus) -> bool {
    log.health == Health::Intact && has_leader(status, log)
}

/// The number of partitions that are damaged, healing, fenced or without a leader on this node.
pub fn unhealthy_partitions(status: &Status) -> usize {
    status.logs.iter().filter(|log| log.name != registry::NAME && !is_healthy(status, log)).count()
}

/// Fails while this node cannot take records. If `is_strict`, it fails for any log in trouble.
pub fn health(broker: &Broker, is_strict: bool) -> Result<String, String> {
    let status = if is_strict { judged(&broker.node) } else { broker.node.status() };
    let unhealthy = all_logs(&status).filter(|log| !is_healthy(&status, log)).count();
    let archive = broker.archive.as_ref().map(|archive| archive.standing());
    if !status.has_majority || broker.registry.log.leader().is_none() {
        Err("this node reaches no majority, or its registry is healing".to_string())
    } else if status.disk_full {
        Err("the disk is full".to_string())
    } else if is_strict && unhealthy > 0 {
        Err(format!("logs that are damaged, fenced or without a leader: {unhealthy}. Run `stonelogd status`"))
    } else if is_strict && has_invalid_certificate(broker) {
        Err("a certificate has expired or is not valid yet, so it is refused. Replace it".to_string())
    } else if let Some(archive) = archive.filter(|archive| is_strict && archive.fails()) {
        Err(format!("the archive {}. Run `stonelogd status`", archive.words()))
    } else {
        Ok("ok\n".to_string())
    }
}

fn has_invalid_certificate(broker: &Broker) -> bool {
    let is_now =
        |start: i64, end: i64| (start..=end).contains(&(crate::support::system::now_millis() / 1000));
    broker.settings.tls.iter().flat_map(|tls| tls.validities()).any(|it| !is_now(it.start, it.end))
}

pub fn of_archive(broker: &Broker) -> String {
    broker.archive.iter().map(|archive| format!("  the archive {}\n", archive.standing().words())).collect()
}

/// "node 2", or "nodes 2, 3".
pub fn nodes(ids: &[u64]) -> String {
    let list: Vec<String> = ids.iter().map(u64::to_string).collect();
    format!("node{} {}", if ids.len() == 1 { "" } else { "s" }, list.join(", "))
}

fn led(status: &Status, log: &LogStatus, length: Length) -> String {
    let lag = |it: &FollowerStatus| match it.id {
        id if status.down.contains(&id) => format!("node {id} down"),
        id if !it.voter || log.joining.contains(&id) => format!("node {id} {} (joining)", it.lag),
        id => format!("node {id} {}", it.lag),
    };
    let lags: Vec<String> = log.followers.iter().map(lag).collect();
    let lags = if lags.is_empty() { String::new() } else { format!(", lag: {}", lags.join(", ")) };
    let compaction = log.compaction.as_ref().map(compaction).unwrap_or_default();
    let line = format!("leads {}: offsets {}..{}{lags}", log.name, log.first_offset, log.next_offset);
    length.line(2, &line) + &compaction
}

/// The logs that this node leads. If the list is cut, the registry and the logs that need a look stay.
fn all_led(status: &Status, length: Length) -> String {
    let leads = |log: &&LogStatus| log.role == Role::Leader && status.has_majority && log.leader.is_some();
    let mut logs: Vec<&LogStatus> = status.logs.iter().filter(leads).collect();
    if length.cuts(logs.len()) {
        logs.sort_by_key(|log| {
            let is_blocked = log.compaction.as_ref().is_some_and(|it| it.is_blocked);
            Reverse((log.name == registry::NAME, is_blocked, log.followers.iter().map(|it| it.lag).max()))
        });
    }
    length.list(2, logs.into_iter().map(|log| led(status, log, length)).collect())
}

/// The result of the last pass, and what the next one does.
fn compaction(status: &CompactionStatus) -> String {
    let CompactionStatus { passes, end, kept_records, kept_bytes, .. } = status;
    let mut text = match passes {
        0 => String::new(),
        _ => format!(
            "    compacted below {end} by pass {passes}: {kept_records} records, {kept_bytes} bytes\n"
        ),
    };
    match (status.percent, &status.waits) {
        (_, Some(why)) if status.is_blocked => text += &format!("    COMPACTION IS BLOCKED: {why}\n"),
        (Some(percent), _) => text += &format!("    compaction runs: {percent} %\n"),
        (None, Some(why)) => text += &format!("    compaction waits: {why}\n"),
        (None, None) => {}
    }
    text
}

fn trouble(status: &Status, log: &LogStatus) -> Option<String> {
    let why = log
        .failure
        .as_deref()
        .map(|why| format!("\n    {}", crate::settings::in_flags(&problems::without_last_resort(why))))
        .unwrap_or_default();
    match log.health {
        // One line says it for all logs.
        Health::Intact if has_leader(status, log) || !status.has_majority => None,
        Health::Intact => Some(format!("  {} has no leader{why}\n", log.name)),
        health => Some(format!(
            "  {} is {}, {} entries to heal{why}\n",
            log.name,
            health.name(),
            log.entries_to_heal
        )),
    }
}

/// What this node knows about the members.
fn of_members(status: &Status) -> String {
    let mut text = String::new();
    if !status.down.is_empty() {
        let lost = if status.has_majority { "" } else { ". NO MAJORITY, so no log has a leader" };
        text += &format!("  cannot reach {}{lost}\n", nodes(&status.down));
    }
    for (id, _) in &status.members {
        // A new node has not even started its logs at first.
        let is_new = *id == status.id && status.catalogue.joining.contains(id);
        let lacks = |log: &&LogStatus| log.joining.contains(id) || (is_new && log.role == Role::Stopped);
        if let count @ 1.. = all_logs(status).filter(lacks).count() {
            text += &format!("  node {id} is joining: it does not vote in {count} logs yet\n");
        }
    }
    if !status.without_key.is_empty() {
        let old = nodes(&status.without_key);
        text += &format!("  the port for peers is open to strangers, because of {old}\n");
    }
    text
}

/// The logs that are in trouble, and the logs that this node leads.
pub fn of_node(node: &Node, status: &Status, length: Length) -> String {
    let mut text = format!(
        "  {} logs, {} repairs since the start{}\n",
        status.logs.len(),
        all_logs(status).map(|log| log.healed).sum::<u64>(),
        if status.disk_full { ", THE DISK IS FULL" } else { "" }
    );
    text += &length.line(2, &format!("version {}, in a cluster of level {}", version(), node.level()));
    text += &of_members(status);
    let mut troubled: Vec<&LogStatus> = all_logs(status).collect();
    troubled.sort_by_key(|log| log.health == Health::Intact);
    text += &length.list(2, troubled.into_iter().filter_map(|log| trouble(status, log)).collect());
    text + &all_led(status, length)
}
