//! The state of the catalogue: the members, the logs, and where each log is.
//!
//! Invariant: all nodes that applied the same operations have the same state. So nothing here chooses
//! a node: the planner's choices arrive as operations.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use crate::format::codec::{Malformed, Put, Reader, length};
use crate::format::names::{self, Deletions};
use crate::format::operation::Operation;
use crate::format::outcome::Outcome;
use crate::format::parts::placement::{Placement, Placements, Site, Spread, Wish, ids, put_ids};

/// A node of the cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Member {
    /// The member's raft id. Each data directory has its own raft id.
    pub(crate) raft: u64,
    pub(crate) address: String,
    /// The highest format version (`LEVEL`) that the node can read.
    pub(crate) level: u32,
}

/// The members and logs of the cluster. Only the log `_catalogue` fills this struct.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Catalogue {
    /// The number of members that must join before logs can be created. The value is 0 until the
    /// cluster exists.
    pub(crate) size: u32,
    pub(crate) members: BTreeMap<u64, Member>,
    /// The raft ids of former members. No node can join with one of these ids.
    pub(crate) gone: BTreeSet<u64>,
    /// Maps each log's key to the raft ids of the log's initial members. Clones share the map.
    pub(crate) logs: Arc<BTreeMap<String, BTreeSet<u64>>>,
    pub(crate) deletions: Arc<Deletions>,
    pub(crate) placements: Placements,
    /// By raft id. A member describes itself only if it has a rack, or once a log is placed.
    pub(crate) sites: BTreeMap<u64, Site>,
}

impl Catalogue {
    /// The highest format version that all members can read. See `LEVEL`.
    pub(crate) fn level(&self) -> Option<u32> {
        self.members.values().map(|member| member.level).min()
    }

    pub(crate) fn perform(&mut self, operation: Operation) -> Outcome {
        match operation {
            Operation::Found { size } => {
                self.size = size;
                Outcome::Done
            }
            Operation::Join { raft, .. } if self.gone.contains(&raft) => {
                Outcome::Refused("this data directory belonged to a removed member".to_string())
            }
            Operation::Join { level, .. } if self.level().is_some_and(|lowest| level < lowest) => {
                Outcome::Refused(
                    "this node's version of Stonelog is too old for the cluster: install the version that the other nodes use"
                        .to_string(),
                )
            }
            Operation::Join { member, raft, address, level, replaces } => {
                let current = self.members.get(&member).map(|member| member.raft);
                match current {
                    Some(current) if current != raft && replaces != Some(current) => {
                        return Outcome::Refused(format!(
                            "node {member} already joined the cluster with a different data directory"
                        ));
                    }
                    Some(current) if current != raft => {
                        self.gone.insert(current);
                        self.replace(current, raft);
                    }
                    _ => {}
                }
                self.members.insert(member, Member { raft, address, level });
                if self.members.len() >= self.size as usize {
                    // All initial members have joined. From now on, logs can be created even if the
                    // cluster shrinks to one member.
                    self.size = 1;
                }
                Outcome::Done
            }
            Operation::Leave { raft } => {
                if self.members.values().all(|member| member.raft == raft) {
                    return Outcome::Refused("the last member cannot leave".to_string());
                }
                self.members.retain(|_, member| member.raft != raft);
                self.gone.insert(raft);
                self.sites.remove(&raft);
                Outcome::Done
            }
            Operation::Create { log } => self.create(&log, None),
            Operation::Spread(spread) => self.spread(*spread),
            Operation::Delete { log } => {
                if Arc::make_mut(&mut self.logs).remove(&log).is_some() {
                    let (name, before) = names::split(&log);
                    Arc::make_mut(&mut self.deletions).insert(name.to_string(), before.saturating_add(1));
                    Arc::make_mut(&mut self.placements).remove(&log);
                }
                Outcome::Done
            }
            _ => Outcome::Refused("this operation is unknown here".to_string()),
        }
    }

    /// The key that the log `name` has, or would get.
    pub(crate) fn key(&self, name: &str) -> String {
        names::key(name, self.deletions.get(name).copied().unwrap_or(0))
    }

    fn create(&mut self, name: &str, wish: Option<Wish>) -> Outcome {
        let (key, joined) = (self.key(name), self.members.len());
        if !self.logs.contains_key(&key) && joined < self.size as usize {
            return Outcome::founding(joined, self.size);
        }
        let mut members = self.members.values().map(|member| member.raft).collect();
        if let Some(wish) = wish.filter(|_| !self.logs.contains_key(&key)) {
            members = wish.voters();
            Arc::make_mut(&mut self.placements).insert(key.clone(), Arc::new(Placement::new(wish, 1)));
        }
        Arc::make_mut(&mut self.logs).entry(key).or_insert(members);
        self.deletions.get(name).map_or(Outcome::Done, |count| Outcome::Registered(*count))
    }

    pub(super) fn encode(&self, bytes: &mut Vec<u8>) {
        bytes.put_u32(self.size);
        bytes.put_u32(length(self.members.len()));
        for (id, member) in &self.members {
            bytes.put_u64(*id);
            bytes.put_u64(member.raft);
            bytes.put_bytes(member.address.as_bytes());
            bytes.put_u32(member.level);
        }
        put_ids(bytes, self.gone.iter());
        bytes.put_u32(length(self.logs.len()));
        for (name, members) in self.logs.iter() {
            bytes.put_bytes(name.as_bytes());
            put_ids(bytes, members.iter());
        }
    }

    pub(super) fn decode(reader: &mut Reader) -> Result<Catalogue, Malformed> {
        let mut catalogue = Catalogue { size: reader.u32()?, ..Catalogue::default() };
        for _ in 0..reader.count(24)? {
            let id = reader.u64()?;
            let member = Member { raft: reader.u64()?, address: reader.string()?, level: reader.u32()? };
            catalogue.members.insert(id, member);
        }
        catalogue.gone = ids(reader)?;
        for _ in 0..reader.count(8)? {
            Arc::make_mut(&mut catalogue.logs).insert(reader.string()?, ids(reader)?);
        }
        Ok(catalogue)
    }
}

/// The operations of placement.
impl Catalogue {
    /// Whether the node keeps a copy of the log, or gets one.
    pub(crate) fn holds(&self, key: &str, raft: u64) -> bool {
        self.placements.get(key).is_none_or(|placement| placement.holders.contains(&raft))
    }

    /// The number of logs that are on every member.
    pub(crate) fn unplaced(&self) -> usize {
        self.logs.len().saturating_sub(self.placements.len())
    }

    pub(crate) fn is_member(&self, raft: u64) -> bool {
        self.members.values().any(|member| member.raft == raft)
    }

    pub(crate) fn is_leaving(&self, raft: u64) -> bool {
        self.sites.get(&raft).is_some_and(|site| site.is_leaving)
    }

    /// The placement of a log. An unplaced one counts as on its way to all members, because removed
    /// members may still vote in it.
    pub(crate) fn placement_of(&self, key: &str) -> Placement {
        if let Some(placement) = self.placements.get(key) {
            return Placement::clone(placement);
        }
        let nodes = self.members.values().map(|member| member.raft).collect();
        let wish = Wish { factor: u32::MAX, is_pinned: false, nodes };
        let holders = &wish.voters() | &self.gone;
        Placement { before: Some(wish.clone()), holders, ..Placement::new(wish, 0) }
    }

    fn spread(&mut self, spread: Spread) -> Outcome {
        let version_of = |key: &str| self.placements.get(key).map_or(0, |placement| placement.version);
        match spread {
            Spread::Choose { .. } => return Outcome::Refused("no nodes were chosen".to_string()),
            Spread::Place { key, version, .. } | Spread::Arrive { key, version, .. }
                if !self.logs.contains_key(&key) || version != version_of(&key) =>
            {
                return Outcome::Moved(None);
            }
            Spread::Create { wish, .. } | Spread::Place { wish, .. } if !self.is_possible(&wish) => {
                return Outcome::Refused("a log needs different nodes that are members".to_string());
            }
            Spread::Describe { raft, .. } | Spread::Drain { raft, .. } if !self.is_member(raft) => {}
            Spread::Create { log, wish } => return self.create(&log, Some(wish)),
            Spread::Place { key, wish, .. } => self.change(key, |placement| placement.aim_at(wish)),
            Spread::Arrive { key, floor, .. } => self.change(key, |placement| placement.arrive(floor)),
            Spread::Describe { raft, rack, most_logs } => {
                self.sites.insert(raft, Site { rack, most_logs, is_leaving: self.is_leaving(raft) });
            }
            Spread::Drain { raft, is_leaving } => {
                let stays = |member: &Member| member.raft != raft && !self.is_leaving(member.raft);
                if is_leaving && !self.members.values().any(stays) {
                    return Outcome::Refused("the last member cannot leave".to_string());
                }
                self.sites.entry(raft).or_default().is_leaving = is_leaving;
            }
            Spread::Gather { raft } => {
                for placement in Arc::make_mut(&mut self.placements).values_mut() {
                    let wish = Wish { factor: placement.wish.factor, is_pinned: false, nodes: vec![raft] };
                    *placement = Arc::new(Placement::new(wish, placement.version.saturating_add(1)));
                }
            }
        }
        Outcome::Done
    }

    fn is_possible(&self, wish: &Wish) -> bool {
        let are_members = wish.nodes.iter().all(|raft| self.is_member(*raft));
        are_members && wish.factor > 0 && wish.nodes.len().max(1) == wish.voters().len()
    }

    fn change(&mut self, key: String, change: impl FnOnce(&mut Placement)) {
        let mut placement = self.placement_of(&key);
        change(&mut placement);
        Arc::make_mut(&mut self.placements).insert(key, Arc::new(placement));
    }

    /// Gives the share of a member to its replacement.
    fn replace(&mut self, old: u64, new: u64) {
        self.sites.remove(&old);
        for (key, placement) in self.placements.clone().iter().filter(|(_, it)| it.wish.nodes.contains(&old))
        {
            let mut wish = placement.wish.clone();
            wish.nodes.iter_mut().filter(|raft| **raft == old).for_each(|raft| *raft = new);
            self.change(key.clone(), |placement| placement.aim_at(wish));
        }
    }

    pub(super) fn is_placing(&self) -> bool {
        !self.placements.is_empty() || !self.sites.is_empty()
    }

    pub(super) fn encode_placements(&self, bytes: &mut Vec<u8>) {
        bytes.put_u32(length(self.sites.len()));
        for (raft, site) in &self.sites {
            bytes.put_u64(*raft);
            site.encode(bytes);
        }
        bytes.put_u32(length(self.placements.len()));
        for (key, placement) in self.placements.iter() {
            bytes.put_bytes(key.as_bytes());
            placement.encode(bytes);
        }
    }

    pub(super) fn decode_placements(&mut self, reader: &mut Reader) -> Result<(), Malformed> {
        for _ in 0..reader.count(17)? {
            self.sites.insert(reader.u64()?, Site::decode(reader)?);
        }
        for _ in 0..reader.count(27)? {
            Arc::make_mut(&mut self.placements)
                .insert(reader.string()?, Arc::new(Placement::decode(reader)?));
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_repeated_removal_does_not_remove_the_replacement() {
        let join =
            |member, raft| Operation::Join { member, raft, address: String::new(), level: 1, replaces: None };
        let leave = || Operation::Leave { raft: 20 };
        let mut catalogue = Catalogue::default();
        for operation in [join(1, 10), join(2, 20), leave(), join(2, 21), leave()] {
            assert_eq!(catalogue.perform(operation), Outcome::Done);
        }
        assert_eq!(catalogue.members.len(), 2);
    }
}
