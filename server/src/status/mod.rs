//! Describes a running node in text, for `/health`, `/status`, `/placement` and `/metrics`.
//!
//! Invariant: text from clients is escaped, because it ends up in terminals. `/health` is open to
//! strangers, so its text names no topic.

mod groups;
mod length;
pub mod partitions;
mod placement;
pub mod problems;
mod series;
mod shown;
pub mod snapshot;

use std::cmp::Reverse;
use std::collections::HashMap;
use std::path::Path;

use stonelog_cluster::{CompactionStatus, FollowerStatus, Health, LogStatus, Node, Role, Status};

use crate::broker::Broker;
use crate::registry;
pub use groups::of_groups;
pub use length::Length;
pub use placement::{lacks_majority, of_cluster};
pub use shown::Shown;

/// The state of the node, in which each placed log is judged by its own nodes. A copy that is still
/// arriving is left out unless it is damaged, because nothing depends on it yet.
pub fn judged(node: &Node) -> Status {
    let (mut status, placements) = (node.status(), node.placements());
    let placements: HashMap<&str, _> = placements.iter().map(|it| (it.log.as_str(), it)).collect();
    let (own, down) = (status.id, &status.down);
    status.logs.retain_mut(|log| {
        let Some(placement) = placements.get(log.name.as_str()) else { return true };
        log.joining.clear();
        log.leader.take_if(|_| placement::lacks_majority(placement, down));
        !placement.adding.contains(&own) || log.health == Health::Damaged
    });
    status
}

/// The page of the recorder, without the series of logs that `status` lacks.
pub fn current_metrics(status: &Status, page: &str) -> String {
    let followers = |log: &LogStatus| log.followers.iter().map(|follower| follower.id).collect();
    series::current(page, &all_logs(status).map(|log| (log.name.as_str(), followers(log))).collect())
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
    if !status.has_majority || broker.registry.log.leader().is_none() {
        Err("this node reaches no majority, or its registry is healing".to_string())
    } else if status.disk_full {
        Err("the disk is full".to_string())
    } else if is_strict && unhealthy > 0 {
        Err(format!("logs that are damaged, fenced or without a leader: {unhealthy}. Run `stonelogd status`"))
    } else {
        Ok("ok\n".to_string())
    }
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
        .map(|why| format!("\n    {}", crate::settings::in_flags(why)))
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
        text += &format!("  the port for peers is open to strangers. Upgrade {old}, with --users\n");
    }
    text
}

/// A client could go to such a node for what the others refuse.
pub fn of_checks(broker: &Broker) -> String {
    match broker.registry.unchecked().unwrap_or_default() {
        ids if ids.is_empty() => String::new(),
        ids => format!("  ACLs DO NOT APPLY on {}. Set --admins on each node\n", nodes(&ids)),
    }
}

/// The path as one word of a shell command.
pub fn quoted(path: &Path) -> String {
    let text = path.display().to_string();
    match text.chars().all(|it| it.is_alphanumeric() || "/._-".contains(it)) {
        true => text,
        false => format!("'{}'", text.replace('\'', r"'\''")),
    }
}

/// No other node can heal such a copy.
fn has_damaged_sole_copy(node: &Node, status: &Status) -> bool {
    let is_damaged = |name: &str| status.logs.iter().any(|it| it.name == name && it.health != Health::Intact);
    node.placements().iter().any(|it| it.nodes == [status.id] && !it.is_moving && is_damaged(&it.log))
}

/// What the operator should do next, if anything.
fn advice(node: &Node, status: &Status, data: &Path) -> Option<String> {
    let (data, down) = (quoted(data), nodes(&status.down));
    let has = |health| all_logs(status).any(|log| log.health == health);
    let is_intact = all_logs(status).all(|log| log.health == Health::Intact);
    Some(if !status.has_majority {
        format!(
            "Start {down}. If the majority is lost for good, stop all nodes. Then run on one:\n    \
             stonelogd start-alone --data {data}"
        )
    } else if status.disk_full {
        "Free space on the disk, delete a topic, or lower its retention.".to_string()
    } else if !status.down.is_empty() {
        format!("Start {down}. For a node that is lost, use `stonelogd replace` or `stonelogd remove`.")
    } else if !is_intact && (status.peers.is_empty() || has_damaged_sole_copy(node, status)) {
        format!("Stop the node. Then run:\n    stonelogd repair --data {data}")
    } else if has(Health::Damaged) || has(Health::Fenced) {
        format!(
            "Wait while this node asks the others. If none has a copy, stop all nodes. Then run on one:\n    \
             stonelogd repair --data {data} --start-alone"
        )
    } else {
        return None;
    })
}

/// The logs that are in trouble, what helps, and the logs that this node leads.
pub fn of_node(node: &Node, status: &Status, data: &Path, length: Length) -> String {
    let mut text = format!(
        "  {} logs, {} repairs since the start{}\n",
        status.logs.len(),
        all_logs(status).map(|log| log.healed).sum::<u64>(),
        if status.disk_full { ", THE DISK IS FULL" } else { "" }
    );
    text += &of_members(status);
    let mut troubled: Vec<&LogStatus> = all_logs(status).collect();
    troubled.sort_by_key(|log| log.health == Health::Intact);
    text += &length.list(2, troubled.into_iter().filter_map(|log| trouble(status, log)).collect());
    if let Some(advice) = advice(node, status, data) {
        // A command must stay on one line.
        let (words, command) = advice.split_once('\n').map_or((&*advice, None), |it| (it.0, Some(it.1)));
        text += &length.line(2, words);
        text.extend(command.map(|command| format!("{command}\n")));
    }
    text + &all_led(status, length)
}
