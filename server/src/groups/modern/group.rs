//! One consumer group: its members, their targets, and the checks of their commits.
//!
//! Each change of the members raises the group's epoch. The next heartbeat runs the assignor for that epoch, and
//! each member then moves to its new target at its own pace. Invariant: whatever changes a member notes it in
//! `changed_members`, or a new coordinator would not know.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;

use super::assignors::{Assignor, Topics};
use super::member::{Member, MemberMetadata};
use super::metadata::{Matches, Metadata, Partition, Partitions, PatternSubscription};
use crate::groups::classic::{Claim, Expired};
use crate::protocol::codes::{self, Answer, Code, Refusal};
use crate::support::limits::GROUP_MEMBERS;
use crate::support::system::{Rule, broken};

/// As in Kafka. So no member ever has the epoch 0, with which it joins.
pub const FIRST_EPOCH: i32 = 1;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum State {
    Empty,
    /// The assignor has not run for the group's epoch.
    Assigning,
    Reconciling,
    Stable,
}

impl State {
    pub fn name(self) -> &'static str {
        match self {
            State::Empty => "Empty",
            State::Assigning => "Assigning",
            State::Reconciling => "Reconciling",
            State::Stable => "Stable",
        }
    }
}

/// The request in which a commit has come.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CommitKind {
    /// `OffsetCommit` before version 9, which knows only generations.
    Classic,
    Plain,
    Transactional,
}

/// What a request needs from outside the group.
#[derive(Clone, Copy)]
pub struct Context<'a> {
    pub metadata: &'a Metadata,
    /// Those for [`ConsumerGroup::unmatched`].
    pub matches: &'a Matches,
    pub now: Instant,
}

#[derive(Debug)]
pub struct ConsumerGroup {
    pub epoch: i32,
    /// The epoch for which the members have their targets.
    pub assignment_epoch: i32,
    pub members: BTreeMap<String, Member>,
    /// The ids of the members that have come, gone or changed since the coordinator last looked.
    pub changed_members: BTreeSet<String>,
    /// Whether the coordinator must store the group.
    pub is_unstored: bool,
    /// The edition of the metadata for which the targets are right.
    checked_edition: Option<u64>,
}

impl Default for ConsumerGroup {
    fn default() -> ConsumerGroup {
        ConsumerGroup::with_epochs(FIRST_EPOCH, FIRST_EPOCH)
    }
}

impl ConsumerGroup {
    pub fn with_epochs(epoch: i32, assignment_epoch: i32) -> ConsumerGroup {
        ConsumerGroup {
            epoch,
            assignment_epoch,
            members: BTreeMap::new(),
            changed_members: BTreeSet::new(),
            is_unstored: false,
            checked_edition: None,
        }
    }

    pub fn state(&self) -> State {
        if self.members.is_empty() {
            State::Empty
        } else if self.epoch > self.assignment_epoch {
            State::Assigning
        } else if self.members.values().all(|member| member.is_reconciled(self.assignment_epoch)) {
            State::Stable
        } else {
            State::Reconciling
        }
    }

    pub fn bytes(&self) -> usize {
        self.members.values().map(Member::bytes).sum()
    }

    /// The one that most members have asked for.
    pub fn assignor(&self) -> Assignor {
        let votes = |assignor: &Assignor| {
            self.members.values().filter(|member| member.metadata.assignor == Some(*assignor)).count()
        };
        // Of equals, the last one wins.
        Assignor::ALL.into_iter().rev().max_by_key(votes).unwrap_or_default()
    }

    /// The topics that the members read. `None` if that is unknown.
    pub fn subscribed(&self) -> Option<BTreeSet<&str>> {
        let mut names = BTreeSet::new();
        let mut last_matched = None;
        for member in self.members.values() {
            if member.is_unmatched() {
                return None;
            }
            names.extend(member.metadata.subscription.topics.iter().map(String::as_str));
            // Most members share one set, which can be large.
            let Some(matched) = &member.matched else { continue };
            if !last_matched.is_some_and(|last| Arc::ptr_eq(last, &matched.topics)) {
                names.extend(matched.topics.iter().map(String::as_str));
            }
            last_matched = Some(&matched.topics);
        }
        Some(names)
    }

    /// The patterns whose topics the group lacks for this edition of the metadata.
    pub fn unmatched(&self, edition: u64) -> BTreeSet<PatternSubscription> {
        if self.checked_edition == Some(edition) {
            return BTreeSet::new();
        }
        let outdated = self.members.values().filter(|member| is_outdated(member, edition));
        outdated.filter_map(|member| member.metadata.pattern_subscription()).collect()
    }

    pub(super) fn note_change(&mut self, id: &str) {
        self.changed_members.insert(id.to_string());
        self.is_unstored = true;
    }

    fn raise_epoch(&mut self) {
        self.epoch = self.epoch.saturating_add(1);
        self.is_unstored = true;
    }

    /// The id of the static member with this instance id.
    pub(super) fn holder(&self, instance: &str) -> Option<String> {
        self.members.iter().find(|(_, member)| member.instance() == Some(instance)).map(|(id, _)| id.clone())
    }

    /// Finds a member that has joined before.
    pub(super) fn identify(&mut self, id: &str, instance: Option<&str>) -> Answer<&mut Member> {
        let has_instance = |member: &Member| member.instance() == instance;
        if let Some(instance) = instance
            && !self.members.get(id).is_some_and(has_instance)
        {
            return Err(match self.holder(instance) {
                Some(holder) => {
                    let why = format!("the member {holder} has taken the instance id {instance}");
                    Refusal::new(codes::FENCED_INSTANCE_ID, why)
                }
                None => Refusal::new(
                    codes::UNKNOWN_MEMBER_ID,
                    format!("no member has the instance id {instance}"),
                ),
            });
        }
        let unknown = || Refusal::new(codes::UNKNOWN_MEMBER_ID, format!("the group has no member {id}"));
        self.members.get_mut(id).ok_or_else(unknown)
    }

    /// Makes sure that the group has a member with this id. A static one takes the place of its last process.
    pub(super) fn admit(&mut self, id: &str, instance: Option<&str>, now: Instant) -> Answer<()> {
        let holder = instance.and_then(|instance| self.holder(instance));
        if let Some(holder) = holder
            && let Some(mut member) = self.members.remove(&holder)
        {
            debug_assert!(
                self.members.values().all(|other| other.instance() != instance),
                "two members have had one instance id"
            );
            member.restart();
            self.note_change(&holder);
            // The joining process has nothing, so whatever else has had its id is gone.
            if self.members.insert(id.to_string(), member).is_some() {
                self.raise_epoch();
            }
        } else if !self.members.contains_key(id) {
            if self.members.len() >= GROUP_MEMBERS {
                let why = format!("a group can have at most {GROUP_MEMBERS} members");
                return Err(Refusal::new(codes::GROUP_MAX_SIZE_REACHED, why));
            }
            self.members.insert(id.to_string(), Member::new(MemberMetadata::default(), now));
        }
        self.note_change(id);
        Ok(())
    }

    /// Its partitions are free at once.
    pub(super) fn remove(&mut self, id: &str) {
        if self.members.remove(id).is_some() {
            self.note_change(id);
            self.raise_epoch();
        }
        if self.members.is_empty() {
            self.assignment_epoch = self.epoch;
        }
    }

    /// Takes what a member says about itself now.
    pub(super) fn update(&mut self, id: &str, new: MemberMetadata) {
        let assignor = self.assignor();
        let Some(member) = self.members.get_mut(id).filter(|member| member.metadata != new) else { return };
        let has_other_topics = member.metadata.subscription != new.subscription;
        if member.metadata.pattern_subscription() != new.pattern_subscription() {
            member.matched = None;
        }
        member.metadata = new;
        self.note_change(id);
        self.checked_edition = None;
        if has_other_topics || self.assignor() != assignor {
            self.raise_epoch();
        }
    }

    /// Runs the assignor, if the members or the topics have changed.
    pub(super) fn update_targets(&mut self, Context { metadata, matches, .. }: Context<'_>) {
        if self.checked_edition == Some(metadata.edition) && self.epoch == self.assignment_epoch {
            return;
        }
        self.take_matches(matches);
        // An assignment without one member's topics would move partitions there and back.
        let Some(names) = self.subscribed() else { return };
        let topics: Topics<'_> =
            names.into_iter().filter_map(|name| Some((name, *metadata.topics.get(name)?))).collect();
        let moved = self.new_targets(&topics);
        if !moved.is_empty() && self.epoch == self.assignment_epoch {
            self.raise_epoch();
        }
        for (id, target) in moved {
            self.note_change(&id);
            self.members.entry(id).and_modify(|member| member.target = target);
        }
        self.is_unstored |= self.assignment_epoch != self.epoch;
        self.assignment_epoch = self.epoch;
        let is_current = !self.members.values().any(|member| is_outdated(member, metadata.edition));
        self.checked_edition = is_current.then_some(metadata.edition);
    }

    fn take_matches(&mut self, matches: &Matches) {
        if matches.is_empty() {
            return;
        }
        for member in self.members.values_mut() {
            let Some(new) = member.metadata.pattern_subscription().and_then(|it| matches.get(&it)) else {
                continue;
            };
            // A slow request can bring older matches than a later one has.
            if member.matched.as_ref().is_none_or(|old| old.edition < new.edition) {
                member.matched = Some(new.clone());
            }
        }
    }

    /// The members whose targets change.
    fn new_targets(&self, topics: &Topics<'_>) -> Vec<(String, Partitions)> {
        let mut sorted = Vec::from_iter(&self.members);
        // A static member keeps its place when it restarts with another id.
        sorted.sort_by_key(|(_, member)| (member.instance().is_none(), member.instance()));
        let members: Vec<&Member> = sorted.iter().map(|(_, member)| *member).collect();
        let targets = self.assignor().assign(&members, topics);
        debug_assert_eq!(
            targets.iter().flatten().count(),
            BTreeSet::from_iter(targets.iter().flatten()).len(),
            "a partition is the target of two members"
        );
        let moved = sorted.into_iter().zip(targets).filter(|((_, member), target)| member.target != *target);
        moved.map(|((id, _), target)| (id.clone(), target)).collect()
    }

    /// The partitions that a member misses, and that no other member has.
    pub(super) fn free_for(&self, id: &str) -> Partitions {
        let mut free = self.members.get(id).map(Member::missing).unwrap_or_default();
        if broken(Rule::OwnersReleaseFirst) {
            return free;
        }
        for (_, other) in self.members.iter().filter(|(other, _)| *other != id) {
            if free.is_empty() {
                break;
            }
            free.retain(|partition| other.holds_since(partition).is_none());
        }
        free
    }

    fn is_any_held_by_another(&self, id: &str, partitions: &Partitions) -> bool {
        let others = self.members.iter().filter(|(other, _)| *other != id);
        let mut held = others.flat_map(|(_, other)| other.assigned.keys().chain(other.revoking.keys()));
        held.any(|partition| partitions.contains(partition))
    }

    /// Moves a member towards its target. `owned` is what it says that it has.
    pub(super) fn reconcile(&mut self, id: &str, owned: Option<&Partitions>, context: Context<'_>) {
        let epoch = self.assignment_epoch;
        if self.members.get(id).is_none_or(|member| member.is_reconciled(epoch)) {
            return;
        }
        let free = self.free_for(id);
        debug_assert!(
            broken(Rule::OwnersReleaseFirst) || !self.is_any_held_by_another(id, &free),
            "a member gets a partition that another one may have"
        );
        let Some(member) = self.members.get_mut(id) else { return };
        let has_moved = member.reconcile(epoch, owned, &free, context.now);
        let has_more_to_revoke = member.revoke_unread(context.metadata);
        if has_moved || has_more_to_revoke {
            self.note_change(id);
        }
    }

    /// Removes the members whose time is up. `session` is the timeout of the new protocol.
    pub fn tick(&mut self, session: Duration, now: Instant) -> Vec<Expired> {
        if broken(Rule::SilentMembersExpire) {
            return Vec::new();
        }
        let expired = Vec::from_iter(self.members.iter().filter_map(|(id, it)| it.expiry(id, session, now)));
        for Expired { member, .. } in &expired {
            self.remove(member);
        }
        expired
    }

    /// Checks whether the client may commit offsets for these partitions. While the group is empty, anybody may.
    pub fn may_commit(
        &self,
        claim: &Claim,
        kind: CommitKind,
        mut partitions: impl Iterator<Item = Partition>,
    ) -> Result<(), Code> {
        let is_anonymous = claim.generation == -1 && claim.member.is_empty() && claim.instance.is_none();
        if claim.generation < 0 && self.members.is_empty()
            || is_anonymous && kind == CommitKind::Transactional
        {
            return Ok(());
        }
        if broken(Rule::CommitsCheckEpochs) {
            return Ok(());
        }
        let member = self.members.get(&claim.member).ok_or(codes::UNKNOWN_MEMBER_ID)?;
        if kind == CommitKind::Classic && !member.metadata.is_classic() {
            return Err(codes::UNSUPPORTED_VERSION);
        }
        // A commit can cross the heartbeat that raises the epoch. It counts for the partitions that the member
        // has had all the time since (KIP-1251).
        let has_kept =
            |partition| member.holds_since(&partition).is_some_and(|since| since <= claim.generation);
        let is_late = claim.generation < member.epoch && partitions.all(has_kept);
        if claim.generation == member.epoch || is_late { Ok(()) } else { Err(wrong_epoch(member)) }
    }

    /// Checks the member that a request for offsets names. A tool names none.
    pub fn may_fetch_offsets(&self, id: Option<&str>, epoch: i32) -> Result<(), Code> {
        if id.is_none() && epoch < 0 {
            return Ok(());
        }
        let member = id.and_then(|id| self.members.get(id)).ok_or(codes::UNKNOWN_MEMBER_ID)?;
        if epoch == member.epoch { Ok(()) } else { Err(wrong_epoch(member)) }
    }
}

fn is_outdated(member: &Member, edition: u64) -> bool {
    member.has_pattern() && member.matched.as_ref().is_none_or(|matched| matched.edition < edition)
}

fn wrong_epoch(member: &Member) -> Code {
    if member.metadata.is_classic() { codes::ILLEGAL_GENERATION } else { codes::STALE_MEMBER_EPOCH }
}
