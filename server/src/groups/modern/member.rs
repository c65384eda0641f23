//! One member of a consumer group, and its steps towards its target.
//!
//! Invariant: a member first gives partitions up, in its old epoch. Only then does it get the new epoch, and
//! new partitions.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use tokio::time::Instant;

use super::assignors::{Assignor, Subscriber};
use super::metadata::{Matched, Metadata, Partition, Partitions, PatternSubscription};
use super::offer::Offer;
use crate::groups::classic::{Expired, Profile, millis};
use crate::support::system::{Rule, broken};

/// The epoch with which a member joins.
pub const JOINING: i32 = 0;
/// The epoch with which a member leaves.
pub const LEAVING: i32 = -1;
/// The epoch of a static member that has left for a restart. Its partitions wait for it.
pub const AWAY: i32 = -2;

/// Partitions, each with the epoch in which the member got it.
pub type Holding = BTreeMap<Partition, i32>;

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Subscription {
    pub topics: BTreeSet<String>,
    /// Empty if there is none.
    pub pattern: String,
}

impl Subscription {
    pub fn bytes(&self) -> usize {
        self.pattern.len() + self.topics.iter().map(|name| 32 + name.len()).sum::<usize>()
    }
}

/// What a member has said about itself.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct MemberMetadata {
    /// Only a member of the classic protocol has `protocols`, and its own session timeout.
    pub profile: Profile,
    pub principal: String,
    pub rack: Option<String>,
    pub assignor: Option<Assignor>,
    pub subscription: Subscription,
}

impl MemberMetadata {
    pub fn is_classic(&self) -> bool {
        !self.profile.protocols.is_empty()
    }

    pub fn pattern_subscription(&self) -> Option<PatternSubscription> {
        let pattern = Some(&self.subscription.pattern).filter(|pattern| !pattern.is_empty())?;
        let principal = self.principal.clone();
        Some(PatternSubscription { pattern: pattern.clone(), principal, host: self.profile.host.clone() })
    }

    pub fn bytes(&self) -> usize {
        self.profile.bytes() + self.subscription.bytes()
    }
}

#[derive(Debug, Clone)]
pub struct Member {
    pub metadata: MemberMetadata,
    pub epoch: i32,
    /// The member may still send this epoch, because an answer can get lost.
    pub previous_epoch: i32,
    /// What it may read.
    pub assigned: Holding,
    /// What it must give up, and may still have.
    pub revoking: Holding,
    /// The part of `assigned` that it may still be taking. `None` until its first heartbeat to this coordinator.
    pub offer: Option<Offer>,
    /// What it will have when the group is at rest.
    pub target: Partitions,
    /// The topics of its pattern. They are not stored, so a new coordinator looks for them again.
    pub matched: Option<Matched>,
    pub heard: Instant,
    /// The group's config at that time. A shorter one counts only once the member has heard the new interval.
    pub session: Option<Duration>,
    /// It is removed then, unless it has done what it was told.
    pub deadline: Option<Instant>,
}

impl Subscriber for Member {
    fn reads(&self, topic: &str) -> bool {
        let is_matched = self.matched.as_ref().is_some_and(|matched| matched.topics.contains(topic));
        is_matched || self.metadata.subscription.topics.contains(topic)
    }

    fn target(&self) -> &Partitions {
        &self.target
    }
}

impl Member {
    pub fn new(metadata: MemberMetadata, now: Instant) -> Member {
        Member {
            metadata,
            epoch: JOINING,
            previous_epoch: JOINING,
            assigned: Holding::new(),
            revoking: Holding::new(),
            offer: None,
            target: Partitions::new(),
            matched: None,
            heard: now,
            session: None,
            deadline: None,
        }
    }

    pub fn instance(&self) -> Option<&str> {
        self.metadata.profile.instance.as_deref()
    }

    pub fn bytes(&self) -> usize {
        self.metadata.bytes() + 32 * (self.assigned.len() + self.revoking.len() + self.target.len())
    }

    pub fn has_pattern(&self) -> bool {
        !self.metadata.subscription.pattern.is_empty()
    }

    /// Whether it is unknown which topics it reads.
    pub fn is_unmatched(&self) -> bool {
        self.has_pattern() && self.matched.is_none()
    }

    /// The epoch since which it may have the partition.
    pub fn holds_since(&self, partition: &Partition) -> Option<i32> {
        self.assigned.get(partition).or(self.revoking.get(partition)).copied()
    }

    pub fn is_reconciled(&self, assignment_epoch: i32) -> bool {
        self.epoch == assignment_epoch && self.revoking.is_empty() && self.assigned.keys().eq(&self.target)
    }

    /// The partitions of its target that it does not have yet.
    pub fn missing(&self) -> Partitions {
        self.target.iter().filter(|partition| !self.assigned.contains_key(partition)).copied().collect()
    }

    /// When the time for its next step of a rebalance ends.
    pub fn rebalance_deadline(&self, now: Instant) -> Instant {
        now + millis(self.metadata.profile.rebalance_millis)
    }

    /// `session` is the default timeout for members of the new protocol.
    pub fn expiry(&self, id: &str, session: Duration, now: Instant) -> Option<Expired> {
        let session = self.session.unwrap_or(session);
        let session =
            if self.metadata.is_classic() { millis(self.metadata.profile.session_millis) } else { session };
        let is_silent = now >= self.heard + session;
        let is_late = self.deadline.is_some_and(|deadline| now >= deadline);
        (is_silent || is_late).then(|| Expired::new(id, &self.metadata.profile, is_silent))
    }

    fn is_taking_what_it_loses(&self) -> bool {
        let mut lost = self.assigned.keys().filter(|partition| !self.target.contains(partition));
        self.offer.as_ref().is_some_and(|offer| lost.any(|partition| offer.contains(partition)))
    }

    /// Whether it has yet to report that it has done what it was told.
    pub fn owes_report(&self) -> bool {
        !self.revoking.is_empty() || self.offer.as_ref().is_some_and(|offer| !offer.is_empty())
    }

    /// Takes the next step towards the target. `owned` is what the member says that it has, and `free` is what
    /// it misses, and no other member has. Returns whether anything has changed.
    pub fn reconcile(
        &mut self,
        assignment_epoch: i32,
        owned: Option<&Partitions>,
        free: &Partitions,
        now: Instant,
    ) -> bool {
        // A member that says nothing may have anything that it was given.
        let may_have = |partition: &Partition| owned.is_none_or(|owned| owned.contains(partition));
        if self.revoking.keys().any(may_have) {
            return false;
        }
        let has_revoked = !self.revoking.is_empty();
        self.revoking.clear();
        self.deadline = None;
        if self.is_taking_what_it_loses() && !broken(Rule::OffersStand) {
            return has_revoked;
        }

        let (kept, lost): (Holding, Holding) =
            std::mem::take(&mut self.assigned).into_iter().partition(|(it, _)| self.target.contains(it));
        self.assigned = kept;
        if lost.keys().any(may_have) {
            self.revoking = lost;
            self.deadline = Some(self.rebalance_deadline(now));
            self.previous_epoch = self.epoch;
            return true;
        }

        // As in Kafka, even a heartbeat that only waits ends the time of the previous epoch.
        let has_same_epochs = self.epoch == assignment_epoch && self.previous_epoch == self.epoch;
        if !has_revoked && lost.is_empty() && free.is_empty() && has_same_epochs {
            return false;
        }
        debug_assert!(free.is_subset(&self.target));
        self.assigned.extend(free.iter().map(|partition| (*partition, assignment_epoch)));
        self.previous_epoch = self.epoch;
        self.epoch = assignment_epoch;
        true
    }

    /// Adds the topics that it no longer reads to what it must give up. It need not finish the rest first.
    /// Returns whether there were any.
    pub fn revoke_unread(&mut self, metadata: &Metadata) -> bool {
        if self.revoking.is_empty() || self.is_unmatched() {
            return false;
        }
        let is_unread = |it: &&Partition| metadata.name_of(it.topic).is_some_and(|name| !self.reads(name));
        let unread: Vec<Partition> = self.assigned.keys().filter(is_unread).copied().collect();
        self.revoking.extend(unread.iter().filter_map(|partition| self.assigned.remove_entry(partition)));
        !unread.is_empty()
    }

    /// Keeps its partitions for the next process with its instance id.
    pub fn go_away(&mut self) {
        debug_assert!(self.instance().is_some(), "no process could take over its partitions");
        self.epoch = AWAY;
        self.revoking.clear();
        self.deadline = None;
    }

    /// Hands its place to a new process with its instance id.
    pub fn restart(&mut self) {
        self.epoch = JOINING;
        self.previous_epoch = JOINING;
        self.offer = None;
        self.assigned.values_mut().for_each(|epoch| *epoch = JOINING);
    }
}
