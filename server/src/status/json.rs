//! The whole cluster as JSON, for `stonelogd status --json`. All is pure.
//!
//! Invariant: scripts read this, so a field is never removed or renamed. The page has its own JSON.

use serde_json::{Value, json};

use super::partitions::Partition;
use super::problems::{Viewer, find};
use super::snapshot::{Member, Snapshot};
use crate::registry::Address;
use crate::security::rights::{Operation, Resource};

pub fn as_json(now: &Snapshot, viewer: &Viewer<'_>, brokers: &[Address]) -> Value {
    let (rights, is_known) = (viewer.rights, now.unread.is_none());
    let topics = now.topics.iter().filter(|topic| rights.sees(&topic.name)).map(|topic| {
        let partitions = Value::from_iter(topic.partitions.iter().enumerate().map(of_partition));
        json!({ "name": topic.name, "partitions": partitions })
    });
    let groups =
        now.groups.iter().filter(|(name, _)| rights.allows(Operation::Describe, Resource::Group(name)));
    let groups = groups.map(|(name, group)| {
        let (lag, silent) = now.total_lag(group, rights);
        json!({ "name": name, "state": group.state, "members": group.members, "lag": (silent == 0).then_some(lag) })
    });
    json!({
        "node": now.status.id,
        "version": env!("CARGO_PKG_VERSION"),
        "has_majority": now.status.has_majority,
        "archive_lag_seconds": now.archive.as_ref().map(|archive| archive.lag.age.as_secs()),
        "problems": find(now, viewer),
        "nodes": Value::from_iter(now.members.iter().map(|member| of_node(now, member, brokers))),
        "topics": is_known.then(|| Value::from_iter(topics)),
        "groups": is_known.then(|| Value::from_iter(groups)),
    })
}

fn of_node(now: &Snapshot, member: &Member, brokers: &[Address]) -> Value {
    let address = brokers.iter().find(|broker| u64::try_from(broker.id) == Ok(member.id));
    json!({
        "id": member.id,
        "state": now.state_of(member),
        "address": address.map(ToString::to_string),
        "rack": member.share.as_ref().and_then(|share| share.rack.as_deref()),
        "free_bytes": member.report.as_ref().and_then(|report| report.room),
    })
}

fn of_partition((index, partition): (usize, &Partition)) -> Value {
    let (first, next) = partition.offsets.unzip();
    let replicas = partition.copies.iter().map(|copy| json!({ "node": copy.node, "state": copy.state }));
    json!({
        "partition": index,
        "leader": partition.leader,
        "first_offset": first,
        "next_offset": next,
        "bytes": partition.bytes,
        "replicas": Value::from_iter(replicas),
    })
}
