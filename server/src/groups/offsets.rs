//! Commits, reads and removes the offsets of groups.
//!
//! Invariant: a commit is acknowledged only after a majority has it, and a read sees every commit
//! that was acknowledged. Only a group without members loses its offsets.

use std::sync::Arc;
use std::time::{Duration, Instant};

use stonelog_cluster::Change;

use super::stored::{Committed, group_key, offset_key, offsets_prefix, split_offset_key};
use super::{Coordinator, now_millis, unstored};
use crate::limits::COMMIT_METADATA_BYTES;
use crate::protocol::codes::{self, Answer, Code};
use crate::protocol::requests::{Claim, Commit, Topics};
use crate::registry::unreadable;

/// An empty group without offsets stays this long. A commit may still be on its way.
const GRACE: Duration = Duration::from_secs(60);

impl Coordinator {
    /// Returns the code for each partition.
    pub async fn commit(self: &Arc<Self>, claim: &Claim, topics: Topics<Commit>) -> Topics<(i32, Code)> {
        let (mut change, mut answers) = (Change::default(), Topics::new());
        let entered = self.enter().await;
        for (name, commits) in topics {
            let (topic, mut codes) = (self.topics.known(&name), Vec::new());
            for Commit { partition, offset, metadata } in commits {
                let code = match (entered, &topic) {
                    (Err(code), _) => code,
                    (_, Err(_)) => codes::NOT_COORDINATOR,
                    _ if metadata.len() > COMMIT_METADATA_BYTES => codes::OFFSET_METADATA_TOO_LARGE,
                    _ if claim.group.len() > crate::limits::NAME_BYTES => codes::INVALID_GROUP_ID,
                    (_, Ok(Some(topic))) if topic.has(partition) => {
                        let committed = Committed { topic: topic.id, offset, millis: now_millis(), metadata };
                        change =
                            change.set(offset_key(&claim.group, &name, partition), Some(committed.encode()));
                        codes::NONE
                    }
                    _ => codes::UNKNOWN_TOPIC_OR_PARTITION,
                };
                codes.push((partition, code));
            }
            answers.push((name, codes));
        }
        let passed = answers.iter_mut().flat_map(|(_, codes)| codes).filter(|(_, code)| *code == codes::NONE);
        let passed: Vec<_> = passed.collect();
        if !passed.is_empty() {
            let outcome = self.store_offsets(claim, change).await;
            passed.into_iter().for_each(|(_, code)| *code = outcome.err().unwrap_or(codes::NONE));
        }
        answers
    }

    async fn store_offsets(self: &Arc<Self>, claim: &Claim, change: Change) -> Result<(), Code> {
        let storing = {
            let mut seat = self.seat();
            if claim.generation < 0 {
                seat.ensure(&claim.group)?;
            }
            self.on_group(&mut seat, &claim.group, |group, term| {
                group.may_commit(claim, Instant::now())?;
                group.used_millis = now_millis();
                Ok::<_, Code>(self.registry.log.change(change.as_leader(term)))
            })??
        };
        storing.await.map(drop).map_err(unstored)
    }

    /// The offsets of a group, as far as this node knows. They are sorted by topic.
    pub fn known_offsets(&self, group: &str) -> Answer<Vec<(String, i32, Committed)>> {
        let mut offsets = Vec::new();
        for (key, bytes) in self.registry.log.values(&offsets_prefix(group))? {
            let committed = Committed::decode(&bytes).map_err(|why| unreadable(&key, why))?;
            if let Some((name, partition)) = split_offset_key(&key, group)
                && self
                    .topics
                    .known(name)?
                    .is_some_and(|topic| topic.id == committed.topic && !topic.is_going())
            {
                offsets.push((name.to_string(), partition, committed));
            }
        }
        Ok(offsets)
    }

    /// Like [`Coordinator::known_offsets`], but never stale.
    pub async fn offsets(&self, group: &str) -> Result<Vec<(String, i32, Committed)>, Code> {
        self.enter().await?;
        let offsets = self.registry.catch_up().await.and_then(|()| self.known_offsets(group));
        offsets.map_err(|_| codes::NOT_COORDINATOR)
    }

    /// Deletes a group without members, and its offsets.
    pub async fn delete(self: &Arc<Self>, name: &str) -> Result<(), Code> {
        self.enter().await?;
        self.registry.catch_up().await.map_err(|_| codes::NOT_COORDINATOR)?;
        self.remove(name, i64::MAX).await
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
        for (name, _) in self.list().await? {
            let offsets = self.known_offsets(&name).map_err(|_| codes::NOT_COORDINATOR)?;
            let unused_since = before(if offsets.is_empty() { GRACE } else { retention });
            let is_old = offsets.iter().all(|(.., committed)| committed.millis <= unused_since);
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
