//! Commits, reads and removes the offsets of groups.
//!
//! Invariant: a commit is acknowledged only after a majority has it, and a read sees every commit
//! that was acknowledged. Only a group without members loses its offsets.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures_util::TryFutureExt;
use futures_util::future::join_all;
use stonelog_cluster::Change;
use tokio::time::Instant;

use super::group::{Claim, Group};
use super::stored::{Committed, group_key, offset_key, offsets_prefix, split_offset_key};
use super::{Coordinator, consumers, now_millis, pending, unstored};
use crate::protocol::codes::{self, Answer, Code};
use crate::registry::unreadable;

/// An empty group without offsets stays this long. A commit may still be on its way.
const GRACE: Duration = Duration::from_secs(60);

/// This many groups are deleted at a time.
const AT_A_TIME: usize = 64;

/// What a group has committed for one partition.
pub struct Offset {
    pub topic: String,
    pub partition: i32,
    pub committed: Committed,
}

impl Coordinator {
    /// Checks and queues a commit. The future waits for it. Call [`Coordinator::enter`] first.
    pub fn commit(
        self: &Arc<Self>,
        claim: &Claim,
        offsets: &[Offset],
    ) -> Result<impl Future<Output = Result<(), Code>> + Send + use<>, Code> {
        let change = offsets.iter().fold(Change::default(), |all, it| {
            all.set(offset_key(&claim.group, &it.topic, it.partition), Some(it.committed.encode()))
        });
        let is_set =
            |topic: &str, partition| offsets.iter().any(|it| it.partition == partition && it.topic == topic);
        let change = self.without_pending(change, &claim.group, is_set)?;
        Ok(self.queue(claim, change, Group::may_commit)?.map_ok(drop))
    }

    /// Like [`Coordinator::commit`], for the change of a transaction. Gives `false` if its condition fails.
    pub fn commit_pending(
        self: &Arc<Self>,
        claim: &Claim,
        change: Change,
    ) -> Result<impl Future<Output = Result<bool, Code>> + Send + use<>, Code> {
        self.queue(claim, change, Group::may_commit_pending)
    }

    fn without_pending(
        &self,
        change: Change,
        group: &str,
        goes: impl Fn(&str, i32) -> bool,
    ) -> Result<Change, Code> {
        pending::remove(&self.registry, change, group, goes).map_err(|_| codes::NOT_COORDINATOR)
    }

    fn queue(
        self: &Arc<Self>,
        claim: &Claim,
        change: Change,
        check: fn(&mut Group, &Claim, Instant) -> Result<(), Code>,
    ) -> Result<impl Future<Output = Result<bool, Code>> + Send + use<>, Code> {
        let mut seat = self.seat();
        match seat.term {
            None => return Err(codes::NOT_COORDINATOR),
            Some(_) if claim.generation < 0 => seat.ensure(&claim.group)?,
            Some(_) if !seat.groups.contains_key(&claim.group) => return Err(codes::GROUP_ID_NOT_FOUND),
            Some(_) => {}
        }
        let storing = self.on_group(&mut seat, &claim.group, |group, term| {
            check(group, claim, Instant::now())?;
            group.used_millis = now_millis();
            Ok::<_, Code>(self.registry.log.change(change.as_leader(term)))
        })??;
        Ok(storing.map_err(unstored))
    }

    /// Deletes the offsets for these partitions, unless the group reads their topic. Returns the
    /// topics that it reads. Call [`Coordinator::enter`] first.
    pub async fn delete_offsets(
        &self,
        name: &str,
        partitions: &[(String, i32)],
    ) -> Result<BTreeSet<String>, Code> {
        let (deleting, subscribed) = {
            let seat = self.seat();
            let term = seat.term.ok_or(codes::NOT_COORDINATOR)?;
            let group = seat.groups.get(name).ok_or(codes::GROUP_ID_NOT_FOUND)?;
            let subscribed = match group.subscribed() {
                Some(subscribed) => subscribed,
                None if group.kind != consumers::KIND => return Err(codes::NON_EMPTY_GROUP),
                None => partitions.iter().map(|(topic, _)| topic.clone()).collect(),
            };
            let unread = partitions.iter().filter(|(topic, _)| !subscribed.contains(topic));
            let keys = unread.clone().map(|(topic, partition)| offset_key(name, topic, *partition));
            let change = keys.fold(Change::default(), |all, key| all.set(key, None));
            let goes = |topic: &str, partition| unread.clone().any(|it| it.1 == partition && it.0 == topic);
            let change = self.without_pending(change, name, goes)?;
            (self.registry.log.change(change.as_leader(term)), subscribed)
        };
        deleting.await.map(|_| subscribed).map_err(unstored)
    }

    /// The offsets of a group, as far as this node knows. They are sorted by topic.
    pub fn known_offsets(&self, group: &str) -> Answer<Vec<Offset>> {
        let mut offsets = Vec::new();
        for (key, bytes) in self.registry.log.values(&offsets_prefix(group))? {
            let committed = Committed::decode(&bytes).map_err(|why| unreadable(&key, why))?;
            if let Some((name, partition)) = split_offset_key(&key, group)
                && self
                    .topics
                    .known(name)?
                    .is_some_and(|topic| topic.id == committed.topic && !topic.is_going())
            {
                offsets.push(Offset { topic: name.to_string(), partition, committed });
            }
        }
        Ok(offsets)
    }

    /// Checks that this node is the coordinator, and waits until it has every acknowledged commit.
    pub async fn catch_up(&self) -> Result<(), Code> {
        self.enter().await?;
        self.registry.catch_up().await.map_err(|_| codes::NOT_COORDINATOR)
    }

    /// Deletes each of these groups that has no members, and its offsets.
    pub async fn delete(self: &Arc<Self>, names: &[String]) -> Vec<Result<(), Code>> {
        let (current, mut outcomes) = (self.catch_up().await, Vec::new());
        for some in names.chunks(AT_A_TIME) {
            let remove = async |name: &String| {
                current?;
                self.remove(name, i64::MAX).await
            };
            outcomes.extend(join_all(some.iter().map(remove).collect::<Vec<_>>()).await);
        }
        outcomes
    }

    /// Removes the group, unless it was used after the time `unused_since`.
    async fn remove(self: &Arc<Self>, name: &str, unused_since: i64) -> Result<(), Code> {
        let (removing, generation) = {
            let seat = self.seat();
            let term = seat.term.ok_or(codes::NOT_COORDINATOR)?;
            let group = seat.groups.get(name).ok_or(codes::GROUP_ID_NOT_FOUND)?;
            if !group.members.is_empty() || group.used_millis > unused_since {
                return Err(codes::NON_EMPTY_GROUP);
            }
            let keys = self.registry.log.values(&offsets_prefix(name)).map_err(unstored)?.into_iter();
            let change =
                keys.fold(Change::default().set(group_key(name), None), |all, (key, _)| all.set(key, None));
            let change = self.without_pending(change, name, |_, _| true)?;
            (self.registry.log.change(change.as_leader(term)), (group.generation, group.used_millis))
        };
        removing.await.map_err(unstored)?;
        let mut seat = self.seat();
        match seat.groups.get_mut(name) {
            Some(group) if !group.members.is_empty() => {}
            // Somebody has used the group meanwhile.
            Some(group) if (group.generation, group.used_millis) != generation => group.is_unstored = true,
            _ => drop(seat.groups.remove(name)),
        }
        Ok(())
    }

    /// Removes the groups that have had no member and no commit for the time `retention`, and the
    /// offsets for deleted topics.
    pub async fn expire(self: &Arc<Self>, retention: Duration) -> Result<(), Code> {
        let before =
            |age: Duration| now_millis().saturating_sub(age.as_millis().try_into().unwrap_or(i64::MAX));
        for name in self.each(|name, _| name.to_string()).await? {
            if !pending::of_group(&self.registry, &name).is_ok_and(|all| all.is_empty()) {
                continue;
            }
            let offsets = self.known_offsets(&name).map_err(|_| codes::NOT_COORDINATOR)?;
            let unused_since = before(if offsets.is_empty() { GRACE } else { retention });
            let is_old = offsets.iter().all(|it| it.committed.millis <= unused_since);
            if !is_old || self.remove(&name, unused_since).await.is_err() {
                self.drop_stale(&name).await?;
            }
            tokio::task::yield_now().await;
        }
        Ok(())
    }

    async fn drop_stale(&self, group: &str) -> Result<(), Code> {
        for (key, bytes) in self.registry.log.values(&offsets_prefix(group)).map_err(unstored)? {
            let (Some((name, _)), Ok(committed)) = (split_offset_key(&key, group), Committed::decode(&bytes))
            else {
                continue;
            };
            if self
                .topics
                .known(name)
                .is_ok_and(|topic| topic.is_none_or(|topic| topic.id != committed.topic))
            {
                let change = Change::default().only_if(&key, Some(bytes)).set(&key, None);
                self.registry.log.change(change).await.map_err(unstored)?;
            }
        }
        Ok(())
    }
}
