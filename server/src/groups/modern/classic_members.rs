//! The requests of members that speak the classic protocol within a consumer group.
//!
//! Such a member never leads. A join is its heartbeat, its epoch is its generation, and a sync tells it its
//! partitions. Invariant: it is told to join again whenever it has a step to take.

use std::collections::BTreeSet;

use tokio::time::Instant;

use super::group::{ConsumerGroup, Context};
use super::member::{Member, MemberMetadata, Subscription};
use crate::groups::classic::{Claim, Join, Joined, Profile, Synced};
use crate::groups::consumers::{self, ClassicSubscription};
use crate::protocol::codes::{self, Code};
use crate::support::limits::NAME_BYTES;

/// The group takes any id that a member brings. The coordinator's own ids are a name and two numbers.
const LONGEST_ID: usize = NAME_BYTES + 64;

/// What a classic member says about itself with this subscription.
pub(super) fn metadata_of(profile: Profile, subscription: &ClassicSubscription) -> MemberMetadata {
    let topics: BTreeSet<String> = subscription.topics.iter().cloned().collect();
    MemberMetadata {
        profile,
        rack: subscription.rack.clone(),
        subscription: Subscription { topics, pattern: String::new() },
        ..MemberMetadata::default()
    }
}

/// The name and the metadata of the protocol that the member prefers.
fn protocol_of(profile: &Profile) -> (&str, &[u8]) {
    profile.protocols.first().map_or(("", &[]), |(name, metadata)| (name, metadata))
}

impl ConsumerGroup {
    /// `fresh` is an unused member id.
    pub fn join(
        &mut self,
        join: &Join,
        profile: Profile,
        fresh: String,
        context: Context<'_>,
    ) -> Result<Joined, Code> {
        if join.kind != consumers::KIND || !self.shares_a_protocol(&profile) {
            return Err(codes::INCONSISTENT_GROUP_PROTOCOL);
        }
        let (protocol, metadata) = protocol_of(&profile);
        let protocol = protocol.to_string();
        let subscription =
            ClassicSubscription::decode(metadata).or(Err(codes::INCONSISTENT_GROUP_PROTOCOL))?;
        let is_new = join.member.is_empty();
        let instance = profile.instance.as_deref();
        if is_new && join.takes_id_first && instance.is_none() {
            return Ok(Joined::refused(codes::MEMBER_ID_REQUIRED, &fresh));
        }
        if join.member.len() > LONGEST_ID {
            return Err(codes::UNKNOWN_MEMBER_ID);
        }
        let id = if is_new { fresh } else { join.member.clone() };
        if is_new || instance.is_none() {
            self.admit(&id, instance, context.now).map_err(|refusal| refusal.code)?;
        } else {
            self.identify(&id, instance).map_err(|refusal| refusal.code)?;
        }

        // As in Kafka, a static member keeps the vote of its last process.
        let assignor = self.members.get(&id).and_then(|member| member.metadata.assignor);
        self.update(&id, MemberMetadata { assignor, ..metadata_of(profile, &subscription) });
        self.update_targets(context);
        self.reconcile(&id, Some(&context.metadata.identify(&subscription.owned)), context);

        let member = self.members.get_mut(&id).ok_or(codes::UNKNOWN_MEMBER_ID)?;
        member.heard = context.now;
        // It must ask for its partitions within this time.
        member.deadline = Some(member.rebalance_deadline(context.now));
        Ok(Joined { generation: member.epoch, protocol, member: id, ..Joined::default() })
    }

    /// The group can become a classic one again. Then its members need a common protocol.
    fn shares_a_protocol(&self, profile: &Profile) -> bool {
        let classic = self.members.values().map(|member| &member.metadata).filter(|it| it.is_classic());
        let is_common = |name: &str| classic.clone().all(|other| other.profile.metadata(name).is_some());
        profile.protocols.iter().any(|(name, _)| is_common(name))
    }

    /// Checks that the claim is of a classic member in its epoch, and notes a sign of life.
    fn hear(&mut self, claim: &Claim, now: Instant) -> Result<&mut Member, Code> {
        let member =
            self.identify(&claim.member, claim.instance.as_deref()).map_err(|refusal| refusal.code)?;
        if !member.metadata.is_classic() {
            return Err(codes::UNKNOWN_MEMBER_ID);
        }
        if claim.generation != member.epoch {
            return Err(codes::ILLEGAL_GENERATION);
        }
        member.heard = now;
        Ok(member)
    }

    pub fn sync(&mut self, claim: &Claim, context: Context<'_>) -> Synced {
        let assignment_epoch = self.assignment_epoch;
        let member = self.hear(claim, context.now)?;
        let (protocol, metadata) = protocol_of(&member.metadata.profile);
        if claim.protocol.as_ref().is_some_and(|(kind, name)| kind != consumers::KIND || name != protocol) {
            return Err(codes::INCONSISTENT_GROUP_PROTOCOL);
        }
        // A member that must give partitions up learns that here, in its old epoch.
        if member.epoch < assignment_epoch && member.revoking.is_empty() {
            return Err(ask_to_join(member, context.now));
        }
        let assigned = context.metadata.named(member.assigned.keys());
        let assignment = consumers::encode_assignment(metadata, &assigned);
        member.deadline = None;
        Ok(assignment)
    }

    pub fn classic_heartbeat(&mut self, claim: &Claim, now: Instant) -> Result<(), Code> {
        let assignment_epoch = self.assignment_epoch;
        let free = self.free_for(&claim.member);
        let member = self.hear(claim, now)?;
        // A join pauses all partitions of an eager member. So it waits until it can get all that it misses.
        let can_get_the_rest = !free.is_empty() && free == member.missing();
        let has_too_much = member.assigned.keys().any(|partition| !member.target.contains(partition));
        if member.epoch < assignment_epoch || !member.revoking.is_empty() || has_too_much || can_get_the_rest
        {
            return Err(ask_to_join(member, now));
        }
        Ok(())
    }

    /// An administrator can remove any member, and a static one by its instance id alone.
    pub fn leave(&mut self, id: &str, instance: Option<&str>) -> Result<(), Code> {
        let holder = instance.filter(|_| id.is_empty()).and_then(|instance| self.holder(instance));
        let id = holder.as_deref().unwrap_or(id);
        self.identify(id, instance).map_err(|refusal| refusal.code)?;
        self.remove(id);
        Ok(())
    }
}

fn ask_to_join(member: &mut Member, now: Instant) -> Code {
    let deadline = member.rebalance_deadline(now);
    member.deadline.get_or_insert(deadline);
    codes::REBALANCE_IN_PROGRESS
}
