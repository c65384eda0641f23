//! The bytes of a consumer group and of its members. `docs/FORMAT.md` describes them.
//!
//! Each member has a value of its own, so that a rebalance does not write the whole group for each of them.
//! Invariant: a repair can mix the values of different times, and any mix must load.

use tokio::time::Instant;

use super::assignors::Assignor;
use super::group::ConsumerGroup;
use super::member::{Holding, Member, MemberMetadata, Subscription};
use super::metadata::{Partition, by_topic};
use crate::groups::classic::Profile;
use crate::protocol::codec::{Decoded, Malformed, Reader, Writer};
use crate::protocol::wire::Uuid;

/// The first byte of the value `group/GROUP`. A classic group has 1.
pub const GROUP_VERSION: i8 = 2;
const MEMBER_VERSION: i8 = 1;

pub fn encode_group(group: &ConsumerGroup, used_millis: i64) -> Vec<u8> {
    let mut out = Writer::default();
    out.i8(GROUP_VERSION).i32(group.epoch).i64(used_millis).i32(group.assignment_epoch);
    out.0
}

/// Takes the bytes after the version. Returns the group without its members, and when it was last used.
pub fn decode_group(input: &mut Reader<'_>) -> Decoded<(ConsumerGroup, i64)> {
    let epoch = input.i32()?;
    let used_millis = input.i64()?;
    let assignment_epoch = input.i32()?.min(epoch);
    Ok((ConsumerGroup::with_epochs(epoch, assignment_epoch), used_millis))
}

pub fn encode_member(member: &Member) -> Vec<u8> {
    let MemberMetadata { profile, principal, rack, assignor, subscription } = &member.metadata;
    let mut out = Writer::default();
    out.i8(MEMBER_VERSION).i32(member.epoch).i32(member.previous_epoch);
    profile.encode(&mut out);
    out.string(principal).nullable_string(rack.as_deref()).nullable_string(assignor.map(Assignor::name));
    out.array(&subscription.topics, |out, name| out.string(name)).string(&subscription.pattern);
    encode_holding(&mut out, &member.assigned);
    encode_holding(&mut out, &member.revoking);
    out.array(by_topic(&member.target), |out, (topic, indexes)| {
        out.raw(&topic.0.to_be_bytes()).array(indexes, Writer::i32)
    });
    out.0
}

fn encode_holding(out: &mut Writer, holding: &Holding) {
    let mut epochs = holding.values().copied();
    out.array(by_topic(holding.keys()), |out, (topic, indexes)| {
        out.raw(&topic.0.to_be_bytes());
        out.array(indexes, |out, index| out.i32(index).i32(epochs.next().unwrap_or_default()))
    });
}

/// Adds a stored member to its group. Its session, and its time to give partitions up, begin again at `now`.
pub fn load_member(group: &mut ConsumerGroup, id: &str, bytes: &[u8], now: Instant) -> Decoded<()> {
    let mut input = Reader::of_stored(bytes);
    if input.i8()? != MEMBER_VERSION {
        return Err(Malformed("a newer version of stonelogd wrote it"));
    }
    let epoch = input.i32()?;
    let previous_epoch = input.i32()?;
    let mut member = Member { epoch, previous_epoch, ..Member::new(decode_metadata(&mut input)?, now) };
    member.assigned = decode_partitions(&mut input, Reader::i32)?.into_iter().collect();
    member.revoking = decode_partitions(&mut input, Reader::i32)?.into_iter().collect();
    member.target = decode_partitions(&mut input, |_| Ok(()))?.into_iter().map(|(it, ())| it).collect();
    if !member.revoking.is_empty() {
        member.deadline = Some(member.rebalance_deadline(now));
    }
    // The group's own value can be the older one. A member's epoch must never fall.
    group.epoch = group.epoch.max(epoch);
    group.members.insert(id.to_string(), member);
    Ok(())
}

fn decode_metadata(input: &mut Reader<'_>) -> Decoded<MemberMetadata> {
    Ok(MemberMetadata {
        profile: Profile::decode(input)?,
        principal: input.string()?,
        rack: input.nullable_string()?,
        assignor: input.nullable_string()?.and_then(|name| Assignor::named(&name)),
        subscription: Subscription {
            topics: input.array(Reader::string)?.into_iter().collect(),
            pattern: input.string()?,
        },
    })
}

/// `detail` reads what follows each index.
fn decode_partitions<'a, T>(
    input: &mut Reader<'a>,
    detail: impl Fn(&mut Reader<'a>) -> Decoded<T>,
) -> Decoded<Vec<(Partition, T)>> {
    let topics = input.array(|input| {
        let topic = Uuid(u128::from_be_bytes(input.fixed()?));
        input.array(|input| Ok((Partition { topic, index: input.i32()? }, detail(input)?)))
    })?;
    Ok(topics.into_iter().flatten().collect())
}
