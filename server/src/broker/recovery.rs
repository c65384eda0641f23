//! The first start after a restore, after `start-alone`, or after a repair with a loss. The registry
//! may then be older or newer than the partitions.
//!
//! Invariant: this runs before the first client and the first housekeeping. So no group skips the new
//! records, and no outdated deletion or limit removes any.

use std::time::Duration;

use stonelog_cluster::archive::STATE_VALUE;
use stonelog_cluster::offline::tool::{self, RecoveryReport};
use stonelog_cluster::{Change, Health};
use tokio::time::sleep;

use super::{Broker, offsets};
use crate::groups::parse_offset_key;
use crate::protocol::codes::{Answer, NOT_LEADER_OR_FOLLOWER, REQUEST_TIMED_OUT};
use crate::registry;
use crate::registry::permissions::RULES_KEY;
use crate::support::system::{Rule, broken};
use crate::topics::TOPIC;

/// After a restore or `start-alone`, nothing shows which changes are missing.
pub const OLDER_ACLS: &str =
    "ACLs may be older than they were, so a revoked rule can be back. Check them with `stonelogd acl list`";

/// What a value of the registry means to the operator. `None` if it comes back by itself.
pub fn describe(name: &str) -> Option<String> {
    match parse_offset_key(name) {
        Some((group, topic, partition)) => {
            Some(format!("the offset of group {group} in topic {topic}, partition {partition}"))
        }
        None if name == RULES_KEY => Some("the ACLs".to_string()),
        None => name.strip_prefix(TOPIC).map(|topic| format!("the settings of topic {topic}")),
    }
}

pub async fn before_serving(broker: &Broker) {
    let report = match tool::recovered(&broker.node) {
        Ok(Some(report)) => report,
        Ok(None) => return,
        Err(error) => return tracing::warn!(%error, "the file `recovered` cannot be read"),
    };
    let in_doubt = report.state_in_doubt(registry::NAME).into_iter().flat_map(|doubt| &doubt.values);
    let mut described = in_doubt.filter_map(|name| describe(name));
    for what in described.by_ref().take(offsets::MOST_LINES) {
        tracing::warn!(what, "after the repair, this may be older than it was");
    }
    if let count @ 1.. = described.count() {
        tracing::warn!(count, "after the repair, more values may be older than they were");
    }
    let mut must_warn = report.is_new_cluster;
    let why = loop {
        let reconciled = reconcile(broker, &report).await;
        // The rules show only after the registry has caught up.
        if must_warn && broker.permissions.are_on() {
            tracing::warn!("after the recovery, the {OLDER_ACLS}");
            must_warn = false;
        }
        let Err(refusal) = reconciled else {
            let Err(error) = tool::forget_recovered(&broker.node) else { return };
            break error.to_string();
        };
        // A node without peers only has to wait until its logs have started.
        let status = broker.node.status();
        let is_whole = status.logs.iter().chain([&status.catalogue]).all(|log| log.health != Health::Damaged);
        let is_slow = [REQUEST_TIMED_OUT, NOT_LEADER_OR_FOLLOWER].contains(&refusal.code);
        if !(is_slow && is_whole && status.members.len() <= 1) || has_stayed_fenced(broker).await {
            break refusal.message;
        }
    };
    tracing::warn!(
        why,
        "some topics or offsets are unchecked after the recovery. The next start checks them"
    );
}

/// A restored node fences its logs for a moment. A log that has lost its end stays fenced.
async fn has_stayed_fenced(broker: &Broker) -> bool {
    for _ in 0..50 {
        sleep(Duration::from_millis(200)).await;
        let status = broker.node.status();
        if status.logs.iter().chain([&status.catalogue]).all(|log| log.health != Health::Fenced) {
            return false;
        }
    }
    true
}

async fn reconcile(broker: &Broker, report: &RecoveryReport) -> Answer<()> {
    broker.registry.catch_up().await?;
    // The registry may have lost the last writer of the archive, which would then look like another cluster.
    if broker.registry.log.value(STATE_VALUE)?.is_some() {
        broker.registry.log.change(Change::default().set(STATE_VALUE, None)).await?;
    }
    // The old cluster may still run, and a client would write to it.
    if !broken(Rule::OldBrokersForgotten) {
        broker.registry.forget_former(&broker.node).await?;
        broker.registry.announce(&broker.node, &broker.address).await?;
    }
    // This comes first, because a topic that settles forgets which logs it had.
    offsets::rewind_in_deleted_topics(broker).await?;
    let ids = offsets::topic_ids(broker).await?;
    broker.topics.reconcile(report, &ids.iter().map(|(name, id)| (name.as_str(), *id)).collect()).await?;
    // This can publish offsets, so it comes first.
    let transactions = broker.transactions.recovery().run(report).await;
    offsets::move_into_partitions(broker).await.and(transactions)
}
