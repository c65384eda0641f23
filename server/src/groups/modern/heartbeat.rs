//! `ConsumerGroupHeartbeat`, with which a member joins, stays, gives partitions up, gets new ones, and leaves.
//!
//! Invariant: a refused heartbeat changes nothing.

use std::collections::BTreeSet;

use tokio::time::Instant;

use super::assignors::Assignor;
use super::group::{ConsumerGroup, Context};
use super::member::{AWAY, JOINING, LEAVING, Member, MemberMetadata};
use super::metadata::{Partitions, PatternSubscription};
use super::offer::Offer;
use crate::protocol::codes::{self, Answer, Refusal};

/// A field is `None` if it has not changed since the member's last heartbeat.
#[derive(Debug, Clone, Default)]
pub struct Heartbeat {
    pub group: String,
    pub member: String,
    pub epoch: i32,
    pub client: String,
    pub host: String,
    pub principal: String,
    pub instance: Option<String>,
    pub rack: Option<String>,
    pub rebalance_millis: Option<i32>,
    pub topics: Option<BTreeSet<String>>,
    pub pattern: Option<String>,
    pub assignor: Option<Assignor>,
    pub owned: Option<Partitions>,
}

#[derive(Debug, Default, PartialEq, Eq)]
pub struct Reply {
    pub epoch: i32,
    /// `None` if the member knows it.
    pub assignment: Option<Partitions>,
}

impl Heartbeat {
    pub fn is_leaving(&self) -> bool {
        [LEAVING, AWAY].contains(&self.epoch)
    }

    /// A client sends all fields after an error. It may have missed an answer then.
    fn is_full(&self) -> bool {
        let has_subscription = self.topics.is_some() || self.pattern.is_some();
        self.epoch == JOINING || self.rebalance_millis.is_some() && has_subscription && self.owned.is_some()
    }

    /// The pattern that this heartbeat sets.
    pub fn pattern_subscription(&self) -> Option<PatternSubscription> {
        let pattern = self.pattern.clone().filter(|pattern| !pattern.is_empty())?;
        Some(PatternSubscription { pattern, principal: self.principal.clone(), host: self.host.clone() })
    }

    /// Whether it can change what `old` says. Most heartbeats cannot, and a subscription can be large.
    fn has_news(&self, old: &MemberMetadata) -> bool {
        let is_other_client = self.client != old.profile.client
            || self.host != old.profile.host
            || self.principal != old.principal;
        let has_fields = self.rack.is_some()
            || self.rebalance_millis.is_some()
            || self.topics.is_some()
            || self.pattern.is_some()
            || self.assignor.is_some();
        is_other_client || has_fields || old.is_classic()
    }

    /// What the member says about itself after this heartbeat.
    fn applied_to(&self, old: &MemberMetadata) -> MemberMetadata {
        let mut new = old.clone();
        new.profile.client.clone_from(&self.client);
        new.profile.host.clone_from(&self.host);
        new.principal.clone_from(&self.principal);
        new.profile.protocols.clear();
        new.profile.instance = self.instance.clone().or(new.profile.instance);
        new.profile.rebalance_millis = self.rebalance_millis.unwrap_or(new.profile.rebalance_millis);
        new.rack = self.rack.clone().or(new.rack);
        new.assignor = self.assignor.or(new.assignor);
        new.subscription.topics = self.topics.clone().unwrap_or(new.subscription.topics);
        new.subscription.pattern = self.pattern.clone().unwrap_or(new.subscription.pattern);
        new
    }

    /// The room that the member needs in addition to what it has in `group`.
    pub fn more_bytes(&self, group: Option<&ConsumerGroup>) -> usize {
        let own = group.and_then(|group| {
            let holder =
                self.instance.as_deref().filter(|_| self.epoch == JOINING).and_then(|it| group.holder(it));
            group.members.get(holder.as_ref().unwrap_or(&self.member))
        });
        match own.map(|member| &member.metadata) {
            _ if self.is_leaving() => 0,
            Some(old) if self.has_news(old) => self.applied_to(old).bytes().saturating_sub(old.bytes()),
            None if self.epoch == JOINING => self.applied_to(&MemberMetadata::default()).bytes(),
            _ => 0,
        }
    }
}

impl ConsumerGroup {
    pub fn heartbeat(&mut self, heartbeat: &Heartbeat, context: Context<'_>) -> Answer<Reply> {
        let id = heartbeat.member.as_str();
        if heartbeat.is_leaving() {
            return self.leave_by_heartbeat(heartbeat);
        }
        if heartbeat.epoch == JOINING {
            self.join_by_heartbeat(heartbeat, context.now)?;
        } else {
            check_epoch(self.identify(id, heartbeat.instance.as_deref())?, heartbeat)?;
        }

        let member = self.identify(id, None)?;
        member.heard = context.now;
        let before: Partitions = member.assigned.keys().copied().collect();
        update_offer(member, heartbeat, context);
        if heartbeat.has_news(&member.metadata) {
            let new = heartbeat.applied_to(&member.metadata);
            self.update(id, new);
        }
        self.update_targets(context);
        self.reconcile(id, heartbeat.owned.as_ref(), context);

        let member = self.identify(id, None)?;
        let assigned: Partitions = member.assigned.keys().copied().collect();
        let gained = if heartbeat.epoch == JOINING { assigned.clone() } else { &assigned - &before };
        if let Some(offer) = &mut member.offer {
            offer.add(&gained, context.now);
        }
        // After a timeout, librdkafka repeats a short heartbeat. So nothing else shows that it has missed an answer.
        let must_tell = heartbeat.is_full() || assigned != before || member.owes_report();
        Ok(Reply { epoch: member.epoch, assignment: must_tell.then_some(assigned) })
    }

    fn join_by_heartbeat(&mut self, heartbeat: &Heartbeat, now: Instant) -> Answer<()> {
        let instance = heartbeat.instance.as_deref();
        let holder = instance.and_then(|instance| self.holder(instance));
        // A classic member never says that it has gone. The same id joins again if an answer got lost.
        let is_running = |member: &Member| member.epoch != AWAY && !member.metadata.is_classic();
        if let Some(holder) = holder
            && holder != heartbeat.member
            && self.members.get(&holder).is_some_and(is_running)
        {
            let why =
                format!("the member {holder} still has this instance id. Stop it, or wait for its timeout");
            return Err(Refusal::new(codes::UNRELEASED_INSTANCE_ID, why));
        }
        self.admit(&heartbeat.member, instance, now)
    }

    fn leave_by_heartbeat(&mut self, heartbeat: &Heartbeat) -> Answer<Reply> {
        let id = heartbeat.member.as_str();
        let member = self.identify(id, heartbeat.instance.as_deref())?;
        if heartbeat.epoch == AWAY {
            // Kafka also demands the instance id in the request, but franz-go leaves it out.
            if member.instance().is_none() {
                return Err(Refusal::new(
                    codes::INVALID_REQUEST,
                    "only a static member can send the epoch -2",
                ));
            }
            member.go_away();
            self.note_change(id);
        } else {
            self.remove(id);
        }
        Ok(Reply { epoch: heartbeat.epoch, ..Reply::default() })
    }
}

fn update_offer(member: &mut Member, heartbeat: &Heartbeat, Context { metadata, now, .. }: Context<'_>) {
    if heartbeat.epoch == JOINING {
        // A joining client has dropped all that it had, or was about to take.
        member.offer = Some(Offer::new(Partitions::new(), now));
    }
    // A new coordinator doubts each partition that the member does not list, if it lists any.
    let doubted = member.assigned.keys().copied().filter(|_| heartbeat.owned.is_some());
    let offer = member.offer.get_or_insert_with(|| Offer::new(doubted.collect(), now));
    offer.update(heartbeat.owned.as_ref(), metadata, now);
}

fn check_epoch(member: &Member, heartbeat: &Heartbeat) -> Answer<()> {
    let has_only_its_own =
        heartbeat.owned.as_ref().is_some_and(|owned| owned.iter().all(|it| member.assigned.contains_key(it)));
    let has_missed_answer =
        heartbeat.epoch < member.epoch && heartbeat.epoch == member.previous_epoch && has_only_its_own;
    if heartbeat.epoch == member.epoch || has_missed_answer {
        return Ok(());
    }
    let why = format!(
        "the member has the epoch {}, and not {}. It must give up its partitions, and join again",
        member.epoch, heartbeat.epoch
    );
    Err(Refusal::new(codes::FENCED_MEMBER_EPOCH, why))
}
