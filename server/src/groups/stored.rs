//! The names and the bytes under which the registry stores groups and offsets. All is pure.
//!
//! Invariant: no group's offsets begin with the prefix of another group, whatever their ids are.

use tokio::time::Instant;

use super::group::{Group, Member, Phase, Profile};
use crate::protocol::codec::{Decoded, Malformed, Reader, Writer};
pub use crate::registry::room::{GROUP, OFFSET, PENDING};

const LEFT: &str = "left/";

pub fn group_key(group: &str) -> String {
    format!("{GROUP}{group}")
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

pub fn versioned(bytes: &[u8]) -> Decoded<Reader<'_>> {
    let mut input = Reader::of_stored(bytes);
    if input.i8()? == 1 { Ok(input) } else { Err(Malformed("a newer version of stonelogd wrote it")) }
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

pub fn encode_group(group: &Group) -> Vec<u8> {
    let mut out = Writer::default();
    out.i8(1).i32(group.generation).i64(group.used_millis);
    out.string(&group.kind).string(&group.protocol).string(&group.leader);
    out.array(&group.members, |out, (id, Member { profile, assignment, .. })| {
        out.string(id)
            .nullable_string(profile.instance.as_deref())
            .string(&profile.client)
            .string(&profile.host);
        out.i32(profile.session_millis).i32(profile.rebalance_millis);
        out.array(&profile.protocols, |out, (name, metadata)| out.string(name).bytes(metadata))
            .bytes(assignment)
    });
    out.0
}

/// The sessions of the members begin again at `now`.
pub fn decode_group(bytes: &[u8], now: Instant) -> Decoded<Group> {
    let mut input = versioned(bytes)?;
    let (generation, used_millis) = (input.i32()?, input.i64()?);
    let (kind, protocol, leader) = (input.string()?, input.string()?, input.string()?);
    let members = input.array(|input| {
        let (id, instance, client, host) =
            (input.string()?, input.nullable_string()?, input.string()?, input.string()?);
        let (session_millis, rebalance_millis) = (input.i32()?, input.i32()?);
        let protocols = input.array(|input| Ok((input.string()?, input.bytes()?.to_vec())))?;
        let profile = Profile { instance, client, host, session_millis, rebalance_millis, protocols };
        Ok((id, Member::new(profile, input.bytes()?.to_vec(), now)))
    })?;
    let phase = if members.is_empty() { Phase::Empty } else { Phase::Stable };
    let members = members.into_iter().collect();
    Ok(Group { phase, generation, kind, protocol, leader, members, used_millis, ..Group::default() })
}
