//! The groups, as the coordinator has them in one term, and the room that they take.
//!
//! Invariant: each group that is not idle is listed as active. So thousands of unused groups cost no time.

use std::collections::{BTreeMap, BTreeSet};

use tokio::time::Instant;

use super::classic::Profile;
use super::group::Group;
use super::stored::offsets_prefix;
use super::topics::MetadataCache;
use crate::budgets::Claimant;
use crate::protocol::codes::{self, Code};
use crate::registry::room::Kind;
use crate::registry::{Registry, random_id};
use crate::support::limits::{GROUP_BYTES, NAME_BYTES};

#[derive(Default)]
pub struct CoordinatorState {
    pub term: Option<u64>,
    pub groups: BTreeMap<String, Group>,
    pub active: BTreeSet<String>,
    /// The number of member ids that this process has made.
    ids: u64,
    pub ticks: u64,
    /// The number of writes that this process has begun.
    pub writes: u64,
    pub metadata: MetadataCache,
    /// No later term had begun at this time.
    pub confirmed: Option<Instant>,
}

pub fn has_offsets(registry: &Registry, group: &str) -> bool {
    registry.log.with_values(|values| values.size_of(&offsets_prefix(group)).count > 0).unwrap_or(false)
}

impl CoordinatorState {
    pub fn load(&mut self, term: Option<u64>, groups: BTreeMap<String, Group>) {
        debug_assert!(term.is_none() || term > self.term, "a second load would miss the queued changes");
        let active = groups.iter().filter(|(_, group)| !group.is_idle());
        self.active = active.map(|(name, _)| name.clone()).collect();
        self.groups = groups;
        self.term = term;
        self.metadata.expire();
        self.confirmed = None;
    }

    pub fn active_groups(&self) -> impl Iterator<Item = (&String, &Group)> {
        self.active.iter().filter_map(|name| self.groups.get_key_value(name))
    }

    pub fn members_bytes(&self) -> usize {
        self.active_groups().map(|(_, group)| group.bytes()).sum()
    }

    /// Creates the group if it is missing.
    pub fn ensure(&mut self, registry: &Registry, name: &str) -> Result<(), Code> {
        if name.len() > NAME_BYTES {
            return Err(codes::INVALID_GROUP_ID);
        }
        if self.groups.contains_key(name) {
            return Ok(());
        }
        let newcomer = || Some(Claimant::Newcomer);
        registry.admit(registry.fill(Kind::Groups)?.plus(self.groups.len() + 1), name, newcomer)?;
        // A consumer that could join but not commit would repeat its records at each start.
        registry.admit(registry.fill(Kind::Offsets)?, name, newcomer)?;
        *self.groups.entry(name.to_string()).or_default().is_unstored() = true;
        self.active.insert(name.to_string());
        Ok(())
    }

    /// Fails unless the members of a group may take `more` bytes.
    pub fn admit_members(&self, registry: &Registry, name: &str, more: usize) -> Result<(), Code> {
        if more == 0 {
            return Ok(());
        }
        let group = self.groups.get(name);
        if group.map_or(0, Group::bytes) + more > GROUP_BYTES {
            return Err(codes::GROUP_MAX_SIZE_REACHED);
        }
        let claimant = || {
            let has_run = group.is_some_and(Group::has_run);
            Some(if has_run || has_offsets(registry, name) { Claimant::Running } else { Claimant::Newcomer })
        };
        registry.admit(registry.fill(Kind::Members)?.plus(self.members_bytes() + more), name, claimant)
    }

    /// A new member id. The ids of one instance sort by age.
    pub fn fresh_id(&mut self, profile: &Profile) -> String {
        self.ids += 1;
        let name = profile.instance.as_ref().unwrap_or(&profile.client);
        format!("{name}-{:08x}{:010x}-{:x}", self.term.unwrap_or(0), self.ids, random_id())
    }
}
