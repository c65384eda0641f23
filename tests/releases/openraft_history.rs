//! The types and the entries of the golden stores for openraft. Never change what they serialise to.
//!
//! `write_openraft.rs` stores them, and `openraft/tests/releases.rs` expects them.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::net::{IpAddr, Ipv4Addr};

use openraft::entry::RaftEntry;
use openraft::impls::leader_id_adv::LeaderId;
use openraft::type_config::alias::{EntryOf, LogIdOf, VoteOf};
use openraft::{BasicNode, LogId, Membership};
use serde::{Deserialize, Serialize};

/// An address has another form in an encoding that calls itself human-readable.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum Request {
    Clear,
    Put { key: String, value: Vec<u8>, expires: Option<u64> },
    Allow(IpAddr),
    Weights(BTreeMap<u32, f64>),
}

impl fmt::Display for Request {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(self, f)
    }
}

openraft::declare_raft_types!(pub Types: D = Request, R = ());

pub const PURGED: u64 = 30;
pub const COMMITTED: u64 = 100;
pub const END: u64 = 120;

pub fn vote() -> VoteOf<Types> {
    VoteOf::<Types>::new_committed(2, 1)
}

pub fn id(index: u64) -> LogIdOf<Types> {
    LogId::new(LeaderId { term: 2, node_id: 1 }, index)
}

pub fn entry(index: u64) -> EntryOf<Types> {
    let request = match index % 6 {
        0 => return EntryOf::<Types>::new_blank(id(index)),
        1 => return EntryOf::<Types>::new_membership(id(index), joint_membership()),
        2 => Request::Clear,
        3 => Request::Put { key: format!("ä/{index}"), value: vec![0, 0xC1, 0xFF], expires: Some(index) },
        4 => Request::Allow(Ipv4Addr::new(192, 0, 2, index as u8).into()),
        _ => Request::Weights(BTreeMap::from([(1, 0.5), (70_000, -2.0)])),
    };
    EntryOf::<Types>::new_normal(id(index), request)
}

fn joint_membership() -> Membership<u64, BasicNode> {
    let nodes: BTreeMap<u64, BasicNode> = (1..=3).map(|id| (id, BasicNode::new(format!("n{id}")))).collect();
    Membership::new(vec![BTreeSet::from([1]), BTreeSet::from([1, 2])], nodes).unwrap()
}
