//! A group of either protocol. It passes each request to the protocol that it has now. There is no I/O.
//!
//! Invariant: when the protocol changes, the ids of the stored members stay listed until their values are gone.

use std::collections::BTreeSet;
use std::time::Duration;

use tokio::sync::oneshot;
use tokio::time::Instant;

use super::classic::{Claim, ClassicGroup, Join, Joined, Phase, Profile, Synced};
use super::consumers;
use super::modern::conversion;
use super::modern::group::{CommitKind, ConsumerGroup, Context, State};
use super::modern::heartbeat::{Heartbeat, Reply};
use super::modern::member::JOINING;
use super::modern::metadata::{Metadata, Partition, by_topic};
use super::modern::writes::{Writes, Written};
use crate::protocol::codes::{self, Answer, Code, Refusal};
use crate::protocol::wire::Uuid;

#[derive(Debug)]
pub enum Protocol {
    Classic(ClassicGroup),
    Consumer(ConsumerGroup),
}

impl Default for Protocol {
    fn default() -> Protocol {
        Protocol::Classic(ClassicGroup::default())
    }
}

#[derive(Debug, Default)]
pub struct Group {
    pub protocol: Protocol,
    /// When the group last had a member or a commit, in milliseconds since the Unix epoch.
    pub used_millis: i64,
    pub writes: Writes,
}

/// A member, as people see it.
pub struct MemberSummary<'a> {
    pub id: &'a str,
    pub profile: &'a Profile,
    /// Each topic with its partitions.
    pub assigned: Vec<(String, Vec<i32>)>,
}

/// What the coordinator has sent to the registry for a group.
pub struct Write {
    pub number: u64,
    pub generation: i32,
    /// The ids of the members whose values it sets or deletes.
    pub members: BTreeSet<String>,
}

pub fn not_found(name: &str) -> Refusal {
    Refusal::new(codes::GROUP_ID_NOT_FOUND, format!("Group {name} not found."))
}

/// For a member whose consumer group is gone: after a restore, or because the others have turned it back.
/// Clients would give up after Kafka's `GROUP_ID_NOT_FOUND`.
pub fn must_join() -> Refusal {
    Refusal::new(codes::UNKNOWN_MEMBER_ID, "there is no consumer group with this member. It must join again")
}

pub fn of_other_type(name: &str, wanted: &str) -> Refusal {
    Refusal::new(codes::GROUP_ID_NOT_FOUND, format!("Group {name} is not a {wanted} group."))
}

impl Group {
    pub fn consumer(&self) -> Option<&ConsumerGroup> {
        match &self.protocol {
            Protocol::Classic(_) => None,
            Protocol::Consumer(group) => Some(group),
        }
    }

    /// The name of its protocol, which Kafka calls its type.
    pub fn type_name(&self) -> &'static str {
        match &self.protocol {
            Protocol::Classic(_) => "classic",
            Protocol::Consumer(_) => "consumer",
        }
    }

    /// What its members are, such as `consumer` or `connect`.
    pub fn kind(&self) -> &str {
        match &self.protocol {
            Protocol::Classic(group) => &group.kind,
            Protocol::Consumer(_) => consumers::KIND,
        }
    }

    /// In Kafka's words.
    pub fn state_name(&self) -> &'static str {
        match &self.protocol {
            Protocol::Classic(group) => group.phase.name(),
            Protocol::Consumer(group) => group.state().name(),
        }
    }

    pub fn is_stable(&self) -> bool {
        match &self.protocol {
            Protocol::Classic(group) => group.phase == Phase::Stable,
            Protocol::Consumer(group) => group.state() == State::Stable,
        }
    }

    /// Its generation, or its epoch.
    pub fn generation(&self) -> i32 {
        match &self.protocol {
            Protocol::Classic(group) => group.generation,
            Protocol::Consumer(group) => group.epoch,
        }
    }

    /// Whether it is past its first assignment.
    pub fn has_run(&self) -> bool {
        match &self.protocol {
            Protocol::Classic(group) => group.phase == Phase::Stable || group.generation > 1,
            Protocol::Consumer(_) => true,
        }
    }

    pub fn member_count(&self) -> usize {
        match &self.protocol {
            Protocol::Classic(group) => group.members.len(),
            Protocol::Consumer(group) => group.members.len(),
        }
    }

    pub fn bytes(&self) -> usize {
        match &self.protocol {
            Protocol::Classic(group) => group.bytes(),
            Protocol::Consumer(group) => group.bytes(),
        }
    }

    /// The size of what a member has said in its last join.
    pub fn profile_bytes(&self, id: &str) -> usize {
        let profile = match &self.protocol {
            Protocol::Classic(group) => group.members.get(id).map(|member| &member.profile),
            Protocol::Consumer(group) => group.members.get(id).map(|member| &member.metadata.profile),
        };
        profile.map_or(0, Profile::bytes)
    }

    /// The size of the assignments that a classic leader has sent.
    pub fn assignments_bytes(&self) -> usize {
        match &self.protocol {
            Protocol::Classic(group) => group.members.values().map(|member| member.assignment.len()).sum(),
            Protocol::Consumer(_) => 0,
        }
    }

    /// Whether the coordinator must store the group.
    pub fn is_unstored(&mut self) -> &mut bool {
        match &mut self.protocol {
            Protocol::Classic(group) => &mut group.is_unstored,
            Protocol::Consumer(group) => &mut group.is_unstored,
        }
    }

    /// Whether time alone changes nothing in it.
    pub fn is_idle(&self) -> bool {
        match &self.protocol {
            Protocol::Classic(group) => group.is_idle(),
            Protocol::Consumer(group) => group.members.is_empty() && !group.is_unstored,
        }
    }

    /// The topics that the members read. `None` if that is unknown.
    pub fn subscribed(&self) -> Option<BTreeSet<String>> {
        match &self.protocol {
            Protocol::Classic(group) => group.subscribed(),
            Protocol::Consumer(group) => Some(group.subscribed()?.into_iter().map(String::from).collect()),
        }
    }

    /// `name_of` gives the name of a topic. The topics without one are left out.
    pub fn members<'a>(&self, name_of: impl Fn(Uuid) -> Option<&'a str>) -> Vec<MemberSummary<'_>> {
        let mut members = Vec::new();
        match &self.protocol {
            Protocol::Classic(group) => {
                for (id, member) in &group.members {
                    let assigned = consumers::assignment(&member.assignment);
                    let assigned = assigned.filter(|_| group.kind == consumers::KIND).unwrap_or_default();
                    members.push(MemberSummary { id, profile: &member.profile, assigned });
                }
            }
            Protocol::Consumer(group) => {
                for (id, member) in &group.members {
                    let topics = by_topic(member.assigned.keys()).into_iter();
                    let assigned =
                        topics.filter_map(|(id, all)| Some((name_of(id)?.to_string(), all))).collect();
                    members.push(MemberSummary { id, profile: &member.metadata.profile, assigned });
                }
            }
        }
        members
    }

    /// Takes the ids of the members whose values the registry has wrong.
    pub fn take_changed_members(&mut self) -> BTreeSet<String> {
        let mut ids = std::mem::take(&mut self.writes.unwritten_members);
        if let Protocol::Consumer(group) = &mut self.protocol {
            ids.append(&mut group.changed_members);
        }
        ids
    }

    /// Takes the result of a write.
    pub fn stored(&mut self, write: Write, outcome: Result<(), Code>, now: Instant) {
        if outcome.is_err() {
            self.writes.unwritten_members.extend(write.members);
        }
        self.writes.finish(write.number, outcome, now);
        match &mut self.protocol {
            Protocol::Classic(group) => group.stored(write.generation, outcome, now),
            Protocol::Consumer(group) => group.is_unstored |= outcome.is_err(),
        }
    }

    /// Ends when the registry has all that a consumer group has decided so far. A classic group holds its
    /// answers back by itself.
    pub fn written(&mut self) -> Option<Written> {
        let has_more = self.consumer()?.is_unstored;
        Some(self.writes.wait(has_more))
    }

    fn switch_to(&mut self, protocol: Protocol) {
        self.send_away_with(codes::REBALANCE_IN_PROGRESS);
        let mut ids = self.take_changed_members();
        ids.extend(self.consumer().into_iter().flat_map(|group| group.members.keys().cloned()));
        self.writes.unwritten_members = ids;
        let members = self.member_count();
        self.protocol = protocol;
        debug_assert!(self.member_count() >= members, "a change of the protocol keeps each member");
    }

    /// Answers all requests that wait. Those that wait for a write look for the coordinator again.
    pub fn send_away_with(&mut self, code: Code) {
        if let Protocol::Classic(group) = &mut self.protocol {
            group.dismiss_all(code);
        }
        self.writes.drop_waiters();
    }

    /// Whether only classic members are left in a consumer group, and the registry knows that.
    pub fn can_downgrade(&self) -> bool {
        let Some(group) = self.consumer() else { return false };
        let is_stored = !group.is_unstored && !self.writes.is_under_way();
        is_stored && !group.members.is_empty() && group.members.values().all(|it| it.metadata.is_classic())
    }

    pub fn downgrade(&mut self, metadata: &Metadata, now: Instant) {
        if let Some(group) = self.consumer() {
            self.switch_to(Protocol::Classic(conversion::downgraded(group, metadata, now)));
        }
    }

    /// The first member of the new protocol converts a classic group.
    pub fn consumer_heartbeat(&mut self, heartbeat: &Heartbeat, context: Context<'_>) -> Answer<Reply> {
        match &mut self.protocol {
            Protocol::Consumer(group) => group.heartbeat(heartbeat, context),
            Protocol::Classic(old) if heartbeat.epoch == JOINING => {
                let mut group =
                    conversion::upgraded(old, context.metadata, context.now).inspect_err(|it| {
                        if !std::mem::replace(&mut old.has_logged_refusal, true) {
                            tracing::warn!(group = heartbeat.group, why = it.message, "a member cannot join");
                        }
                    })?;
                let reply = group.heartbeat(heartbeat, context)?;
                self.switch_to(Protocol::Consumer(group));
                Ok(reply)
            }
            Protocol::Classic(_) if heartbeat.is_leaving() => {
                Err(of_other_type(&heartbeat.group, "consumer"))
            }
            Protocol::Classic(_) => Err(must_join()),
        }
    }

    /// Lets a classic member take over a consumer group without members.
    pub fn make_classic_if_empty(&mut self) {
        if self.consumer().is_some_and(|group| group.members.is_empty()) {
            self.switch_to(Protocol::Classic(ClassicGroup { is_unstored: true, ..ClassicGroup::default() }));
        }
    }

    /// `fresh` is an unused member id. `answer` may be used much later.
    pub fn join(
        &mut self,
        join: &Join,
        profile: Profile,
        fresh: String,
        answer: oneshot::Sender<Joined>,
        initial_delay: Duration,
        context: Context<'_>,
    ) {
        match &mut self.protocol {
            Protocol::Classic(group) => group.join(join, profile, fresh, answer, initial_delay, context.now),
            Protocol::Consumer(group) => {
                let joined = group.join(join, profile, fresh, context);
                // The client may be gone.
                let _ = answer.send(joined.unwrap_or_else(|code| Joined::refused(code, &join.member)));
            }
        }
    }

    pub fn sync(
        &mut self,
        claim: &Claim,
        assignments: Vec<(String, Vec<u8>)>,
        answer: oneshot::Sender<Synced>,
        context: Context<'_>,
    ) {
        match &mut self.protocol {
            Protocol::Classic(group) => group.sync(claim, assignments, answer, context.now),
            Protocol::Consumer(group) => {
                // The client may be gone.
                let _ = answer.send(group.sync(claim, context));
            }
        }
    }

    pub fn classic_heartbeat(&mut self, claim: &Claim, now: Instant) -> Result<(), Code> {
        match &mut self.protocol {
            Protocol::Classic(group) => group.heartbeat(claim, now),
            Protocol::Consumer(group) => group.classic_heartbeat(claim, now),
        }
    }

    pub fn leave(&mut self, id: &str, instance: Option<&str>, now: Instant) -> Result<(), Code> {
        match &mut self.protocol {
            Protocol::Classic(group) => group.leave(id, instance, now),
            Protocol::Consumer(group) => group.leave(id, instance),
        }
    }

    pub fn may_commit(
        &mut self,
        claim: &Claim,
        kind: CommitKind,
        partitions: impl Iterator<Item = Partition>,
        now: Instant,
    ) -> Result<(), Code> {
        match &mut self.protocol {
            Protocol::Classic(group) if kind == CommitKind::Transactional => {
                group.may_commit_pending(claim, now)
            }
            Protocol::Classic(group) => group.may_commit(claim, now),
            Protocol::Consumer(group) => group.may_commit(claim, kind, partitions),
        }
    }
}
