//! Turns a running group from the classic protocol into the new one, and back.
//!
//! Invariant: each member keeps its id and its partitions, so it notices at most a rebalance.

use std::collections::BTreeMap;

use tokio::time::Instant;

use super::classic_members::metadata_of;
use super::group::{ConsumerGroup, FIRST_EPOCH, State};
use super::member::Member;
use super::metadata::{Metadata, Partitions};
use crate::groups::classic::{self, ClassicGroup, Phase};
use crate::groups::consumers::{self, ClassicAssignment, ClassicSubscription};
use crate::protocol::codes::{self, Answer, Refusal};
use crate::support::limits::GROUP_BYTES;

/// Kafka has this code for each group that a client of the new protocol cannot join.
fn refused(why: &str) -> Refusal {
    Refusal::new(
        codes::GROUP_ID_NOT_FOUND,
        format!("the group cannot change to the consumer protocol: {why}"),
    )
}

/// The consumer group that takes the place of a classic one.
pub fn upgraded(old: &ClassicGroup, metadata: &Metadata, now: Instant) -> Answer<ConsumerGroup> {
    if old.members.is_empty() {
        let mut new = ConsumerGroup::default();
        new.is_unstored = true;
        return Ok(new);
    }
    if old.kind != consumers::KIND {
        return Err(refused("its members are no consumers"));
    }
    let epoch = old.generation.max(FIRST_EPOCH);
    let mut new = ConsumerGroup::with_epochs(epoch, epoch);
    let mut taken = Partitions::new();
    let mut claims = BTreeMap::new();
    for (id, classic) in &old.members {
        let (subscription, assignment) = read(classic, &old.protocol)?;
        let mut member = Member::new(metadata_of(classic.profile.clone(), &subscription), now);
        member.epoch = old.generation;
        member.previous_epoch = old.generation;
        member.target = metadata.identify(&assignment.partitions);
        member.assigned = member.target.iter().map(|partition| (*partition, old.generation)).collect();
        taken.extend(&member.target);
        claims.insert(id, metadata.identify(&subscription.owned));
        new.members.insert(id.clone(), member);
        new.note_change(id);
    }
    // A cooperative member gives a partition up only after its assignment has lost it. It then joins again.
    for (id, member) in &mut new.members {
        let claimed = claims.remove(id).unwrap_or_default();
        member.revoking = claimed.difference(&taken).map(|partition| (*partition, old.generation)).collect();
    }
    // One change must be able to store it.
    if new.bytes() > GROUP_BYTES {
        return Err(refused("the subscriptions of its members are too large"));
    }
    Ok(new)
}

fn read(member: &classic::Member, protocol: &str) -> Answer<(ClassicSubscription, ClassicAssignment)> {
    // A member that has just joined may not have the group's protocol.
    let first = member.profile.protocols.first().map(|(_, metadata)| &metadata[..]);
    let metadata = member.profile.metadata(protocol).or(first).unwrap_or_default();
    let subscription = ClassicSubscription::decode(metadata);
    let (Ok(subscription), Ok(assignment)) = (subscription, ClassicAssignment::decode(&member.assignment))
    else {
        return Err(refused("a member's subscription or assignment cannot be read"));
    };
    if assignment.has_user_data {
        return Err(refused(
            "its assignor has data of its own, as librdkafka's cooperative-sticky does. Use range first",
        ));
    }
    Ok((subscription, assignment))
}

/// The classic group that takes the place of a consumer group, once that has only classic members.
pub fn downgraded(old: &ConsumerGroup, metadata: &Metadata, now: Instant) -> ClassicGroup {
    debug_assert!(old.members.values().all(|member| member.metadata.is_classic()));
    // The members that have kept up have this epoch, so they can still commit. No member leads: until the next
    // rebalance, the coordinator watches the topics in its place.
    let mut new = ClassicGroup {
        phase: Phase::Stable,
        generation: old.assignment_epoch,
        kind: consumers::KIND.to_string(),
        ..ClassicGroup::default()
    };
    for (id, member) in &old.members {
        let profile = member.metadata.profile.clone();
        let subscription = profile.protocols.first().map(|(_, metadata)| &metadata[..]).unwrap_or_default();
        let assignment = consumers::encode_assignment(subscription, &metadata.named(member.assigned.keys()));
        new.members.insert(id.clone(), classic::Member::new(profile, assignment, now));
    }
    new.protocol = new.favourite();
    if old.state() == State::Stable {
        new.is_unstored = true;
    } else {
        // A stored classic group counts as stable. So the old one stays stored until this rebalance ends.
        new.rebalance(now);
    }
    new
}
