//! Describes the groups of the coordinator, and how far they are behind.
//!
//! Invariant: a partition on other nodes delays the page only briefly. If it does not answer, the text
//! says so, because the lag would look too low.

use std::collections::{BTreeSet, HashMap};
use std::time::Duration;

use futures_util::future::join_all;
use stonelog_cluster::Status;
use tokio::time::{Instant, timeout_at};

use super::{Length, Shown};
use crate::broker::Broker;
use crate::groups::Offset;
use crate::topics::topic::log_prefix;

const PATIENCE: Duration = Duration::from_millis(1500);

fn log_of(topic: &str, partition: i32) -> String {
    format!("{}{partition}", log_prefix(topic))
}

/// The next offset of each log that this node holds, and of each `wanted` one that answers.
async fn ends(broker: &Broker, status: &Status, wanted: BTreeSet<(String, i32)>) -> HashMap<String, u64> {
    let mut ends: HashMap<String, u64> =
        status.logs.iter().map(|log| (log.name.clone(), log.next_offset)).collect();
    let deadline = Instant::now() + PATIENCE;
    let ask = |(topic, partition): (String, i32)| async move {
        let end = async { broker.topics.partition(&topic, partition).await.ok()?.end().await.ok() };
        Some((log_of(&topic, partition), timeout_at(deadline, end).await.ok()??))
    };
    let mut asked = Vec::new();
    for (topic, partition) in wanted {
        if !ends.contains_key(&log_of(&topic, partition)) {
            asked.push(ask((topic, partition)));
        }
    }
    ends.extend(join_all(asked).await.into_iter().flatten());
    ends
}

/// The lag of each group, if this node is the coordinator.
pub async fn of_groups(broker: &Broker, status: &Status, shown: &Shown, length: Length) -> String {
    let groups = broker.groups.each(|name, group| (name.to_string(), group.members.len())).await;
    let groups: Vec<_> = groups.into_iter().flatten().filter(|(name, _)| shown.has_group(name)).collect();
    let offsets = |group: &str| {
        let all = broker.groups.known_offsets(group).into_iter().flatten();
        all.filter(|offset| shown.rights.sees(&offset.topic)).collect::<Vec<_>>()
    };
    let wanted =
        groups.iter().flat_map(|(group, _)| offsets(group)).map(|it| (it.topic, it.partition)).collect();
    let ends = ends(broker, status, wanted).await;
    let lag = |Offset { topic, partition, committed }| {
        Some(ends.get(&log_of(&topic, partition))?.saturating_sub(committed.offset.max(0).cast_unsigned()))
    };
    let line = |(group, members): &(String, usize)| {
        let lags: Vec<Option<u64>> = offsets(group).into_iter().map(lag).collect();
        let sum: u64 = lags.iter().flatten().sum();
        let unknown = match lags.iter().filter(|lag| lag.is_none()).count() {
            0 => String::new(),
            count => format!(", and no answer from {count} partitions"),
        };
        length.line(
            2,
            &format!("coordinates group {group:?}: {members} members, {sum} records behind{unknown}"),
        )
    };
    length.list(2, groups.iter().map(line).collect())
}
