//! The offsets that transactions have stored, and that count only once those commit.
//!
//! Invariant: the offset that was written last wins. So whatever sets or deletes an offset also removes the
//! earlier pending ones for its partition.

use stonelog_cluster::Change;

use super::stored::{Committed, offset_key, pending_prefix};
use crate::protocol::codes::Answer;
use crate::registry::{Registry, unreadable};

pub struct Pending {
    key: String,
    pub topic: String,
    pub partition: i32,
    /// Names its transaction.
    owner: String,
    pub committed: Committed,
}

/// Those of a group, as far as this node knows.
pub fn of_group(registry: &Registry, group: &str) -> Answer<Vec<Pending>> {
    let (prefix, mut all) = (pending_prefix(group), Vec::new());
    for (key, bytes) in registry.log.values(&prefix)? {
        let committed = Committed::decode(&bytes).map_err(|why| unreadable(&key, why))?;
        let mut parts = key.strip_prefix(&prefix).unwrap_or_default().split('/').map(String::from);
        if let (Some(topic), Some(Ok(partition)), Some(owner)) =
            (parts.next(), parts.next().map(|it| it.parse()), parts.next())
        {
            all.push(Pending { key, topic, partition, owner, committed });
        }
    }
    Ok(all)
}

/// Adds to `change` that the pending offsets for some partitions go.
pub fn remove(
    registry: &Registry,
    change: Change,
    group: &str,
    goes: impl Fn(&str, i32) -> bool,
) -> Answer<Change> {
    let going =
        of_group(registry, group)?.into_iter().filter(|pending| goes(&pending.topic, pending.partition));
    Ok(going.fold(change, |change, pending| change.set(pending.key, None)))
}

/// Adds to `change` that the offsets of one transaction count, or go. The change then fails if a later
/// commit comes between.
pub fn settle(
    registry: &Registry,
    mut change: Change,
    group: &str,
    owner: &str,
    is_commit: bool,
) -> Answer<Change> {
    let all = of_group(registry, group)?;
    for rivals in all.chunk_by(|one, other| (&one.topic, one.partition) == (&other.topic, other.partition)) {
        let Some(own) = rivals.iter().find(|pending| pending.owner == owner) else { continue };
        change = change.set(&own.key, None);
        if is_commit {
            let value = Some(own.committed.encode());
            change = change
                .only_if(&own.key, value.clone())
                .set(offset_key(group, &own.topic, own.partition), value);
            for earlier in rivals.iter().filter(|rival| rival.committed.millis < own.committed.millis) {
                change =
                    change.only_if(&earlier.key, Some(earlier.committed.encode())).set(&earlier.key, None);
            }
        }
    }
    Ok(change)
}
