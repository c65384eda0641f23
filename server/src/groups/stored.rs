//! The names and the bytes under which the registry stores groups and offsets. All is pure.
//!
//! Invariant: no group's offsets begin with the prefix of another group, whatever their ids are.

use stonelog_cluster::kafka::Values;
use tokio::time::Instant;

use super::classic::{ClassicGroup, Member, Phase, Profile};
use super::group::{Group, Protocol};
use super::modern::stored as modern;
use crate::protocol::codec::{Decoded, Reader, Writer, versioned};
pub use crate::registry::room::{GROUP, OFFSET, PENDING};

const LEFT: &str = "left/";
pub const MEMBER: &str = "member/";

pub fn group_key(group: &str) -> String {
    format!("{GROUP}{group}")
}

/// The id of a member of a consumer group follows it.
pub fn members_prefix(group: &str) -> String {
    format!("{MEMBER}{}/{group}/", group.len())
}

/// The group and the member.
pub fn parse_member_key(key: &str) -> Option<(&str, &str)> {
    let (length, rest) = key.strip_prefix(MEMBER)?.split_once('/')?;
    let (group, rest) = rest.split_at_checked(length.parse().ok()?)?;
    Some((group, rest.strip_prefix('/')?))
}

pub fn offsets_prefix(group: &str) -> String {
    format!("{OFFSET}{}/{group}/", group.len())
}

pub fn offset_key(group: &str, topic: &str, partition: i32) -> String {
    format!("{}{topic}/{partition}", offsets_prefix(group))
}

/// A topic follows it. The value says since when the group has not read that topic.
pub fn left_prefix(group: &str) -> String {
    format!("{LEFT}{}/{group}/", group.len())
}

pub fn encode_left(millis: i64) -> Vec<u8> {
    let mut out = Writer::default();
    out.i8(1).i64(millis);
    out.0
}

pub fn decode_left(bytes: &[u8]) -> Decoded<i64> {
    versioned(bytes)?.i64()
}

pub fn pending_prefix(group: &str) -> String {
    format!("{PENDING}{}/{group}/", group.len())
}

pub fn group_in_pending_key(key: &str) -> Option<&str> {
    let (length, rest) = key.strip_prefix(PENDING)?.split_once('/')?;
    rest.get(..length.parse().ok()?)
}

pub fn pending_key(group: &str, topic: &str, partition: i32, owner: &str) -> String {
    format!("{}{topic}/{partition}/{owner}", pending_prefix(group))
}

/// The group, the topic and the partition in the key of any offset.
pub fn parse_offset_key(key: &str) -> Option<(&str, &str, i32)> {
    let (length, rest) = key.strip_prefix(OFFSET)?.split_once('/')?;
    let (group, rest) = rest.split_at_checked(length.parse().ok()?)?;
    let (topic, partition) = rest.strip_prefix('/')?.split_once('/')?;
    Some((group, topic, partition.parse().ok()?))
}

/// A committed offset.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Committed {
    /// The id of the topic. An offset does not count for a later topic with the same name.
    pub topic: i64,
    pub offset: i64,
    /// The time of the commit, in milliseconds since the Unix epoch.
    pub millis: i64,
    pub metadata: String,
    /// The leader epoch of the last consumed record, or -1.
    pub epoch: i32,
}

impl Committed {
    pub fn encode(&self) -> Vec<u8> {
        let mut out = Writer::default();
        out.i8(1).i64(self.topic).i64(self.offset).i64(self.millis).string(&self.metadata);
        // Older releases ignore what follows the metadata.
        if self.epoch >= 0 {
            out.i32(self.epoch);
        }
        out.0
    }

    pub fn decode(bytes: &[u8]) -> Decoded<Committed> {
        let mut input = versioned(bytes)?;
        Ok(Committed {
            topic: input.i64()?,
            offset: input.i64()?,
            millis: input.i64()?,
            metadata: input.string()?,
            epoch: if input.rest().is_empty() { -1 } else { input.i32()? },
        })
    }
}

/// The value `group/GROUP`. The members of a consumer group have values of their own.
pub fn encode_group(group: &Group) -> Vec<u8> {
    match &group.protocol {
        Protocol::Classic(classic) => encode_classic(classic, group.used_millis),
        Protocol::Consumer(consumer) => modern::encode_group(consumer, group.used_millis),
    }
}

/// `None` if the group has no such value.
pub fn encode_member(group: &Group, id: &str) -> Option<Vec<u8>> {
    group.consumer()?.members.get(id).map(modern::encode_member)
}

pub fn encode_classic(group: &ClassicGroup, used_millis: i64) -> Vec<u8> {
    let mut out = Writer::default();
    out.i8(1).i32(group.generation).i64(used_millis);
    out.string(&group.kind).string(&group.protocol).string(&group.leader);
    out.array(&group.members, |out, (id, Member { profile, assignment, .. })| {
        profile.encode(out.string(id));
        out.bytes(assignment)
    });
    out.0
}

/// Reads the group whose own value is `bytes`. The sessions of its members begin again at `now`.
pub fn load_group(values: &Values, name: &str, bytes: &[u8], now: Instant) -> Decoded<Group> {
    let mut input = Reader::of_stored(bytes);
    if input.i8()? != modern::GROUP_VERSION {
        let (classic, used_millis) = decode_classic(bytes, now)?;
        return Ok(Group { protocol: Protocol::Classic(classic), used_millis, ..Group::default() });
    }
    let (mut consumer, used_millis) = modern::decode_group(&mut input)?;
    let prefix = members_prefix(name);
    for (key, bytes) in values.starting_with(&prefix) {
        modern::load_member(&mut consumer, key.strip_prefix(&prefix).unwrap_or_default(), &bytes, now)?;
    }
    Ok(Group { protocol: Protocol::Consumer(consumer), used_millis, ..Group::default() })
}

/// Also returns when the group was last used.
pub fn decode_classic(bytes: &[u8], now: Instant) -> Decoded<(ClassicGroup, i64)> {
    let mut input = versioned(bytes)?;
    let generation = input.i32()?;
    let used_millis = input.i64()?;
    let mut group = ClassicGroup {
        generation,
        kind: input.string()?,
        protocol: input.string()?,
        leader: input.string()?,
        ..ClassicGroup::default()
    };
    let members = input.array(|input| {
        let id = input.string()?;
        let profile = Profile::decode(input)?;
        Ok((id, Member::new(profile, input.bytes()?.to_vec(), now)))
    })?;
    group.phase = if members.is_empty() { Phase::Empty } else { Phase::Stable };
    group.members = members.into_iter().collect();
    Ok((group, used_millis))
}
