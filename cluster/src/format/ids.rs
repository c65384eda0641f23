//! Encodes openraft's leader ids, entry ids, votes, and memberships.
//!
//! Invariant: this crate encodes these ids itself, because openraft's encodings can change between
//! versions.

use openraft::EmptyNode;

use crate::format::codec::{Malformed, Put, Reader, length};
use crate::format::names::split;

pub(crate) type LeaderId = openraft::impls::leader_id_adv::LeaderId<u64, u64>;
pub(crate) type LogId = openraft::LogId<LeaderId>;
pub(crate) type Vote = openraft::Vote<LeaderId>;
pub(crate) type Membership = openraft::Membership<u64, EmptyNode>;
pub(crate) type StoredMembership = openraft::StoredMembership<LeaderId, Membership>;

/// The higher of two votes. Any two votes can be compared, because a leader id names its node.
pub(crate) fn higher(one: Option<Vote>, other: Option<Vote>) -> Option<Vote> {
    if other > one { other } else { one }
}

/// The term in which the log `key` begins after a restore, a repair or a deletion of its name. Its
/// files show terms up to `seen`.
///
/// The old log may have had higher terms, and Kafka's clients ignore a leader whose term is lower than
/// one that they have seen. So this is at least the number of seconds since 2026: no log holds
/// elections that often for long. Those clients count in 31 bits, so a clock beyond 2090 is ignored.
pub(crate) fn unused_term(key: &str, seen: u64, now_millis: u64) -> u64 {
    const START_OF_2026: u64 = 1_767_225_600;
    /// A log may be deleted in the second of its first elections.
    const EACH_LIFE: u64 = 16;
    let seconds = Some((now_millis / 1000).saturating_sub(START_OF_2026));
    let seconds = seconds.filter(|seconds| *seconds < 2_020_000_000).unwrap_or(0);
    seen.saturating_add(1).max(split(key).1.saturating_mul(EACH_LIFE).saturating_add(seconds))
}

/// Whether [`unused_term`] has set this term by the clock. No log holds so many elections.
pub(crate) fn is_from_clock(term: u64) -> bool {
    term >= 1 << 24
}

pub(crate) fn put_leader(bytes: &mut Vec<u8>, leader: &LeaderId) {
    bytes.put_u64(leader.term);
    bytes.put_u64(leader.node_id);
}

pub(crate) fn leader(reader: &mut Reader) -> Result<LeaderId, Malformed> {
    Ok(LeaderId { term: reader.u64()?, node_id: reader.u64()? })
}

pub(crate) fn put_log_id(bytes: &mut Vec<u8>, id: Option<&LogId>) {
    bytes.put_u8(u8::from(id.is_some()));
    if let Some(id) = id {
        put_leader(bytes, id.committed_leader_id());
        bytes.put_u64(id.index());
    }
}

pub(crate) fn log_id(reader: &mut Reader) -> Result<Option<LogId>, Malformed> {
    if !reader.flag()? {
        return Ok(None);
    }
    let leader = leader(reader)?;
    Ok(Some(LogId::new(leader, reader.u64()?)))
}

pub(crate) fn put_membership(bytes: &mut Vec<u8>, membership: &Membership) {
    let configs = membership.get_joint_config();
    bytes.put_u32(length(configs.len()));
    for voters in configs {
        bytes.put_u32(length(voters.len()));
        for voter in voters {
            bytes.put_u64(*voter);
        }
    }
    let nodes: Vec<u64> = membership.nodes().map(|(id, _)| *id).collect();
    bytes.put_u32(length(nodes.len()));
    for node in nodes {
        bytes.put_u64(node);
    }
}

pub(crate) fn membership(reader: &mut Reader) -> Result<Membership, Malformed> {
    let mut configs = Vec::new();
    for _ in 0..reader.count(4)? {
        let mut voters = std::collections::BTreeSet::new();
        for _ in 0..reader.count(8)? {
            voters.insert(reader.u64()?);
        }
        configs.push(voters);
    }
    let mut nodes = std::collections::BTreeMap::new();
    for _ in 0..reader.count(8)? {
        nodes.insert(reader.u64()?, EmptyNode {});
    }
    // Before the first membership entry, a log has no members.
    if configs.is_empty() && nodes.is_empty() {
        return Ok(Membership::default());
    }
    Membership::new(configs, nodes).map_err(|_| Malformed("membership"))
}

pub(crate) fn encode_vote(vote: &Vote) -> Vec<u8> {
    let mut bytes = vec![1];
    put_leader(&mut bytes, vote.leader_id());
    bytes.put_u8(u8::from(vote.is_committed()));
    bytes
}

pub(crate) fn decode_vote(reader: &mut Reader) -> Result<Vote, Malformed> {
    if reader.u8()? != 1 {
        return Err(Malformed("vote: a newer version wrote it"));
    }
    let leader = leader(reader)?;
    Ok(if reader.flag()? {
        Vote::new_committed(leader.term, leader.node_id)
    } else {
        Vote::new(leader.term, leader.node_id)
    })
}
