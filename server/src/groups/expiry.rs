//! Removes unused groups, the offsets for deleted topics, and those for topics that a group has left.
//!
//! Invariant: no offset goes before its retention ends, however full the registry is. Its group would skip or
//! repeat records.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use stonelog_cluster::Change;
use stonelog_cluster::kafka::Values;
use tokio::time::sleep;

use super::group::Group;
use super::offsets::StoredOffsets;
use super::stored::{decode_left, encode_left, left_prefix, offset_key};
use super::{Coordinator, Offset, pending, unstored};
use crate::protocol::codes::{self, Code};

/// The pause between two passes over all groups.
const PAUSE: Duration = Duration::from_secs(60);
/// A pass reads about this many values a second, so that clients do not notice it.
const VALUES_PER_SECOND: usize = 20_000;
/// An empty group without offsets stays this many milliseconds. A commit may still be on its way.
const GRACE_MILLIS: i64 = 60_000;

/// What a group says about a topic for which it has offsets.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Interest {
    /// It may read the topic. That includes a subscription that cannot be read.
    Reads,
    HasLeft,
    /// It has no members, or it rebalances.
    Unknown,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Action {
    None,
    /// Stores that the group has left the topic now.
    Mark,
    Unmark,
    Expire,
}

/// `left` is the time of the topic's mark, and `committed` that of its newest offset. Older times have expired.
fn decide(interest: Interest, left: Option<i64>, committed: i64, expired_at: i64) -> Action {
    match (interest, left) {
        (Interest::Reads, Some(_)) => Action::Unmark,
        // The time of the commit alone would not do: a group commits nothing for a quiet topic that it reads.
        (Interest::HasLeft, None) => Action::Mark,
        (Interest::HasLeft, Some(left)) if left.max(committed) <= expired_at => Action::Expire,
        _ => Action::None,
    }
}

fn interest_of(group: &Group) -> impl Fn(&str) -> Interest + use<> {
    let is_stable = group.is_stable();
    let subscribed = group.subscribed();
    move |topic| match &subscribed {
        Some(topics) if !topics.contains(topic) && is_stable => Interest::HasLeft,
        Some(topics) if !topics.contains(topic) => Interest::Unknown,
        _ => Interest::Reads,
    }
}

/// A commit in between makes the change fail.
fn remove_offsets(mut change: Change, group: &str, offsets: &[Offset]) -> Change {
    for offset in offsets {
        let key = offset_key(group, &offset.topic, offset.partition);
        change = change.only_if(&key, Some(offset.committed.encode())).set(key, None);
    }
    change
}

/// The times of one pass, in milliseconds since the Unix epoch.
#[derive(Clone, Copy)]
struct Times {
    now: i64,
    /// What was last used at this time, or earlier, has expired.
    expired_at: i64,
}

impl Coordinator {
    /// Never returns.
    pub async fn expire(self: &Arc<Self>, retention: Duration) {
        loop {
            sleep(PAUSE).await;
            // Only the coordinator gets far. After a failure, the next pass does the rest.
            if let Err(code) = self.expire_all(retention).await {
                tracing::trace!(code, "the search for expired offsets has ended early");
            }
        }
    }

    async fn expire_all(self: &Arc<Self>, retention: Duration) -> Result<(), Code> {
        let mut read = 0;
        for name in self.each(|name, _| name.to_string()).await? {
            self.enter().await?;
            let now = self.registry.now_millis();
            let times = Times { now, expired_at: self.registry.millis_before(retention) };
            let offsets = self.stored_offsets(&name).map_err(|_| codes::NOT_COORDINATOR)?;
            self.expire_group(&name, &offsets, times).await?;
            // The group itself costs about as much as ten offsets.
            read += 10 + offsets.current.len() + offsets.stale.len();
            if read >= VALUES_PER_SECOND / 50 {
                read = 0;
                sleep(Duration::from_millis(20)).await;
            }
        }
        Ok(())
    }

    async fn expire_group(
        self: &Arc<Self>,
        name: &str,
        offsets: &StoredOffsets,
        times: Times,
    ) -> Result<(), Code> {
        let pending = pending::of_group(&self.registry, name).map_err(|_| codes::NOT_COORDINATOR)?;
        let unused_since =
            if offsets.current.is_empty() { times.now - GRACE_MILLIS } else { times.expired_at };
        let are_old = offsets.current.iter().all(|offset| offset.committed.millis <= unused_since);
        if pending.is_empty() && are_old {
            // This fails for a group with members, or with a recent commit.
            let removed = self.remove(name, unused_since).await;
            if removed.is_ok() {
                return Ok(());
            }
        }
        if !offsets.stale.is_empty() {
            let change = remove_offsets(Change::default(), name, &offsets.stale);
            self.registry.log.change(change).await.map_err(unstored)?;
        }
        let busy_topics = pending.into_iter().map(|offset| offset.topic).collect();
        if let Some(storing) = self.expire_left(name, &offsets.current, &busy_topics, times)? {
            storing.await.map_err(unstored)?;
        }
        Ok(())
    }

    /// The change is queued under the lock. So no member can subscribe to the topic before it.
    fn expire_left(
        &self,
        name: &str,
        offsets: &[Offset],
        busy_topics: &BTreeSet<String>,
        times: Times,
    ) -> Result<Option<impl Future<Output = stonelog_cluster::Result<bool>> + use<>>, Code> {
        // An older coordinator would leave a mark although the group has returned to its topic.
        if !self.registry.log.with_values(Values::is_unlimited).map_err(unstored)? {
            return Ok(None);
        }
        let state = self.state();
        let (Some(term), Some(group)) = (state.term, state.groups.get(name)) else { return Ok(None) };
        let interest = interest_of(group);
        let prefix = left_prefix(name);
        let mut marks = BTreeMap::from_iter(self.registry.log.values(&prefix).map_err(unstored)?);
        let mut change = None::<Change>;
        for offsets in offsets.chunk_by(|one, other| one.topic == other.topic) {
            let Some(newest) = offsets.iter().max_by_key(|offset| offset.committed.millis) else { continue };
            let key = format!("{prefix}{}", newest.topic);
            // A mark that cannot be read is written again.
            let left = marks.remove(&key).and_then(|bytes| decode_left(&bytes).ok());
            let committed =
                if busy_topics.contains(&newest.topic) { times.now } else { newest.committed.millis };
            change = match decide(interest(&newest.topic), left, committed, times.expired_at) {
                Action::None => change,
                Action::Mark => Some(change.unwrap_or_default().set(key, Some(encode_left(times.now)))),
                Action::Unmark => Some(change.unwrap_or_default().set(key, None)),
                Action::Expire => {
                    debug_assert!(offsets.iter().all(|offset| offset.committed.millis <= times.expired_at));
                    debug_assert!(group.subscribed().is_some_and(|topics| !topics.contains(&newest.topic)));
                    Some(remove_offsets(change.unwrap_or_default(), name, offsets).set(key, None))
                }
            };
        }
        // The other marks have no offsets any more.
        for key in marks.into_keys() {
            change = Some(change.unwrap_or_default().set(key, None));
        }
        Ok(change.map(|change| self.registry.log.change(change.as_leader(term))))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_retention_counts_from_the_later_of_the_mark_and_the_commit() {
        assert_eq!(decide(Interest::HasLeft, None, 0, 100), Action::Mark);
        assert_eq!(decide(Interest::HasLeft, Some(101), 0, 100), Action::None);
        assert_eq!(decide(Interest::HasLeft, Some(0), 101, 100), Action::None);
        assert_eq!(decide(Interest::HasLeft, Some(100), 100, 100), Action::Expire);
        assert_eq!(decide(Interest::Unknown, Some(0), 0, 100), Action::None);
        assert_eq!(decide(Interest::Reads, Some(0), 0, 100), Action::Unmark);
    }
}
