//! Commits, reads and deletes the offsets of groups.
//!
//! Invariant: a commit is acknowledged only after a majority has it, and a read sees every commit
//! that was acknowledged. A group never loses an offset for a topic that its members read.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use futures_util::TryFutureExt;
use futures_util::future::join_all;
use stonelog_cluster::Change;
use tokio::time::Instant;

use super::classic::Claim;
use super::modern::group::CommitKind;
use super::modern::metadata::Partition;
use super::state::{CoordinatorState, has_offsets};
use super::stored::{
    Committed, group_key, left_prefix, members_prefix, offset_key, offsets_prefix, parse_offset_key,
};
use super::{Coordinator, consumers, pending, unstored};
use crate::budgets::Claimant;
use crate::protocol::codes::{self, Answer, Code};
use crate::registry::room::Kind;
use crate::registry::unreadable;
use crate::topics::topic::Topic;

/// This many groups are deleted at a time.
const AT_A_TIME: usize = 64;

/// What a group has committed for one partition.
pub struct Offset {
    pub topic: String,
    pub partition: i32,
    pub committed: Committed,
}

impl Offset {
    fn place(&self) -> Partition {
        Partition { topic: Topic::uuid_of(self.committed.topic), index: self.partition }
    }
}

/// Those of one group, without the topics that are being deleted.
#[derive(Default)]
pub(super) struct StoredOffsets {
    pub current: Vec<Offset>,
    /// Those for deleted topics.
    pub stale: Vec<Offset>,
}

impl Coordinator {
    /// Checks and queues a commit. The future waits for it. Call [`Coordinator::enter`] first.
    pub fn commit(
        self: &Arc<Self>,
        claim: &Claim,
        offsets: &[Offset],
        kind: CommitKind,
    ) -> Result<impl Future<Output = Result<(), Code>> + Send + use<>, Code> {
        let change = offsets.iter().fold(Change::default(), |all, it| {
            all.set(offset_key(&claim.group, &it.topic, it.partition), Some(it.committed.encode()))
        });
        let is_set =
            |topic: &str, partition| offsets.iter().any(|it| it.partition == partition && it.topic == topic);
        let change = self.without_pending(change, &claim.group, is_set)?;
        Ok(self.queue(claim, offsets, change, kind)?.map_ok(drop))
    }

    /// Like [`Coordinator::commit`], for the change of a transaction. Gives `false` if its condition fails.
    pub fn commit_pending(
        self: &Arc<Self>,
        claim: &Claim,
        offsets: &[Offset],
        change: Change,
    ) -> Result<impl Future<Output = Result<bool, Code>> + Send + use<>, Code> {
        self.queue(claim, offsets, change, CommitKind::Transactional)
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
        offsets: &[Offset],
        change: Change,
        kind: CommitKind,
    ) -> Result<impl Future<Output = Result<bool, Code>> + Send + use<>, Code> {
        let mut state = self.state();
        match state.term {
            None => return Err(codes::NOT_COORDINATOR),
            Some(_) if claim.generation < 0 => state.ensure(&self.registry, &claim.group)?,
            Some(_) if !state.groups.contains_key(&claim.group) => return Err(codes::GROUP_ID_NOT_FOUND),
            Some(_) => {}
        }
        self.admit_offsets(&state, &claim.group, offsets)?;
        let storing = self.on_group(&mut state, &claim.group, |group, term| {
            group.may_commit(claim, kind, offsets.iter().map(Offset::place), Instant::now())?;
            group.used_millis = self.registry.now_millis();
            Ok::<_, Code>(self.registry.log.change(change.as_leader(term)))
        })??;
        Ok(storing.map_err(unstored))
    }

    /// A commit that only replaces offsets is never refused.
    fn admit_offsets(&self, state: &CoordinatorState, group: &str, offsets: &[Offset]) -> Result<(), Code> {
        let needs_room = |new: &Offset| {
            let old = self.registry.log.value(&offset_key(group, &new.topic, new.partition)).ok().flatten();
            let old = old.and_then(|bytes| Committed::decode(&bytes).ok());
            old.is_none_or(|old| old.metadata.len() < new.committed.metadata.len())
        };
        let claimant = || {
            let has_members = state.groups.get(group).is_some_and(|group| group.member_count() > 0);
            let is_running = has_members || has_offsets(&self.registry, group);
            let claimant = if is_running { Claimant::Running } else { Claimant::Newcomer };
            offsets.iter().any(needs_room).then_some(claimant)
        };
        // One large commit must not take the whole reserve.
        let metadata_bytes = offsets.iter().map(|offset| offset.committed.metadata.len()).sum();
        self.registry.admit(self.registry.fill(Kind::Offsets)?.plus(metadata_bytes), group, claimant)
    }

    /// Deletes the offsets for these partitions, unless the group reads their topic. Returns the
    /// topics that it reads. Call [`Coordinator::enter`] first.
    pub async fn delete_offsets(
        &self,
        name: &str,
        partitions: &[(String, i32)],
    ) -> Result<BTreeSet<String>, Code> {
        let (deleting, subscribed) = {
            let state = self.state();
            let term = state.term.ok_or(codes::NOT_COORDINATOR)?;
            let group = state.groups.get(name).ok_or(codes::GROUP_ID_NOT_FOUND)?;
            let subscribed = match group.subscribed() {
                Some(subscribed) => subscribed,
                None if group.kind() != consumers::KIND => return Err(codes::NON_EMPTY_GROUP),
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

    /// Checks the member that a request for offsets names. Only a consumer group does that.
    pub async fn may_fetch_offsets(&self, group: &str, member: Option<&str>, epoch: i32) -> Result<(), Code> {
        // Other nodes know no members. That does no harm, because anybody may ask without naming one.
        if self.enter().await.is_err() {
            return Ok(());
        }
        let state = self.state();
        let group = state.groups.get(group).and_then(|group| group.consumer());
        group.map_or(Ok(()), |group| group.may_fetch_offsets(member, epoch))
    }

    /// The offsets of a group, as far as this node knows. They are sorted by topic.
    pub fn known_offsets(&self, group: &str) -> Answer<Vec<Offset>> {
        Ok(self.stored_offsets(group)?.current)
    }

    pub(super) fn stored_offsets(&self, group: &str) -> Answer<StoredOffsets> {
        let mut all = StoredOffsets::default();
        let mut topics = BTreeMap::new();
        for (key, bytes) in &self.registry.log.values(&offsets_prefix(group))? {
            let committed = Committed::decode(bytes).map_err(|why| unreadable(key, why))?;
            let Some((_, name, partition)) = parse_offset_key(key) else { continue };
            let topic = match topics.entry(name) {
                Entry::Occupied(known) => *known.get(),
                Entry::Vacant(unknown) => *unknown.insert(self.topics.known(name)?),
            };
            let topic = topic.filter(|topic| topic.id == committed.topic);
            let offset = Offset { topic: name.to_string(), partition, committed };
            match topic {
                None => all.stale.push(offset),
                Some(topic) if topic.is_going() => {}
                Some(_) => all.current.push(offset),
            }
        }
        Ok(all)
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
    pub(super) async fn remove(self: &Arc<Self>, name: &str, unused_since: i64) -> Result<(), Code> {
        let (removing, generation) = {
            let state = self.state();
            let term = state.term.ok_or(codes::NOT_COORDINATOR)?;
            let group = state.groups.get(name).ok_or(codes::GROUP_ID_NOT_FOUND)?;
            if group.member_count() > 0 || group.used_millis > unused_since {
                return Err(codes::NON_EMPTY_GROUP);
            }
            let mut change = Change::default().set(group_key(name), None);
            for prefix in [offsets_prefix(name), left_prefix(name), members_prefix(name)] {
                for (key, _) in self.registry.log.values(&prefix).map_err(unstored)? {
                    debug_assert!(
                        parse_offset_key(&key).is_none_or(|(owner, ..)| owner == name),
                        "{key} belongs to another group"
                    );
                    change = change.set(key, None);
                }
            }
            let change = self.without_pending(change, name, |_, _| true)?;
            (self.registry.log.change(change.as_leader(term)), (group.generation(), group.used_millis))
        };
        removing.await.map_err(unstored)?;
        let mut state = self.state();
        match state.groups.get_mut(name) {
            Some(group) if group.member_count() > 0 => {}
            // Somebody has used the group meanwhile.
            Some(group) if (group.generation(), group.used_millis) != generation => {
                *group.is_unstored() = true;
                state.active.insert(name.to_string());
            }
            _ => drop(state.groups.remove(name)),
        }
        Ok(())
    }
}
