//! Writes the groups to the registry, and loads them from there.
//!
//! Invariant: a write counts only for the term in which the groups were loaded.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use stonelog_cluster::kafka::Values;
use stonelog_cluster::{Change, Error};
use tokio::time::Instant;

use super::group::{Group, Protocol, Write};
use super::modern::configs::{GroupConfigs, configs_key};
use super::modern::writes::Written;
use super::state::CoordinatorState;
use super::{Coordinator, stored};
use crate::protocol::codes::{self, Code};
use crate::registry::unreadable;
use crate::support::system::{Rule, broken, spawn};

/// A coordinator answers for consumer groups for this long after a majority has confirmed its term. The next one
/// adds it to their sessions. So it removes no member while the old one still renews that member's session.
const LEASE: Duration = Duration::from_secs(1);

/// The code for a change that the registry did not confirm. Clients try again after both codes.
pub(super) fn unstored(error: Error) -> Code {
    match error {
        Error::Refused(_) | Error::NoSpace { .. } | Error::Busy { .. } => {
            tracing::warn!(%error, "a group or an offset could not be stored");
            codes::COORDINATOR_NOT_AVAILABLE
        }
        Error::TooLarge { .. } => codes::INVALID_COMMIT_OFFSET_SIZE,
        _ => codes::NOT_COORDINATOR,
    }
}

impl Coordinator {
    /// Runs `work` on a group, and stores the group if that is needed. `work` also gets the term.
    pub(super) fn on_group<T>(
        self: &Arc<Self>,
        state: &mut CoordinatorState,
        name: &str,
        work: impl FnOnce(&mut Group, u64) -> T,
    ) -> Result<T, Code> {
        let term = state.term.ok_or(codes::NOT_COORDINATOR)?;
        let group = state.groups.get_mut(name).ok_or(codes::UNKNOWN_MEMBER_ID)?;
        let result = work(group, term);
        if group.can_downgrade() && state.metadata.refresh(&self.topics, &self.permissions).is_ok() {
            group.downgrade(&state.metadata.current(), Instant::now());
        }
        if *group.is_unstored() && (group.consumer().is_none() || group.writes.may_begin(Instant::now())) {
            state.writes += 1;
            self.store(name, group, term, state.writes);
        }
        if group.is_idle() {
            state.active.remove(name);
        } else if !state.active.contains(name) {
            state.active.insert(name.to_string());
        }
        Ok(result)
    }

    fn store(self: &Arc<Self>, name: &str, group: &mut Group, term: u64, number: u64) {
        *group.is_unstored() = false;
        group.used_millis = self.registry.now_millis();
        let mut change = Change::default().set(stored::group_key(name), Some(stored::encode_group(group)));
        let members = group.take_changed_members();
        let prefix = stored::members_prefix(name);
        for id in &members {
            change = change.set(format!("{prefix}{id}"), stored::encode_member(group, id));
        }
        if group.consumer().is_some() {
            group.writes.begin(number);
        }
        let storing = self.registry.log.change(change.as_leader(term));
        let write = Write { number, generation: group.generation(), members };
        let coordinator = self.clone();
        let name = name.to_string();
        // The other members wait for this, even if the client that caused it is gone.
        spawn(async move {
            let outcome = storing.await.map(drop).map_err(unstored);
            let mut state = coordinator.state();
            if state.term == Some(term) {
                // The group may be deleted by now.
                let _ = coordinator
                    .on_group(&mut state, &name, |it, _| it.stored(write, outcome, Instant::now()));
            }
        });
    }

    /// Like [`Coordinator::on_group`]. Pass the second result to [`Coordinator::settle`] before you answer.
    pub(super) fn change_group<T>(
        self: &Arc<Self>,
        state: &mut CoordinatorState,
        name: &str,
        work: impl FnOnce(&mut Group) -> T,
    ) -> Result<(T, Option<Written>), Code> {
        let result = self.on_group(state, name, |group, _| work(group))?;
        Ok((result, state.groups.get_mut(name).and_then(Group::written)))
    }

    /// Waits until what a consumer group has decided holds, even if another node becomes the coordinator.
    pub(super) async fn settle(&self, written: Option<Written>) -> Result<(), Code> {
        let Some(written) = written else { return Ok(()) };
        if !broken(Rule::AssignmentsStoredFirst) {
            written.await.unwrap_or(Err(codes::NOT_COORDINATOR))?;
        }
        if broken(Rule::DeposedCoordinatorsRefuse) {
            return Ok(());
        }
        self.confirm_term().await
    }

    async fn confirm_term(&self) -> Result<(), Code> {
        let begun = Instant::now();
        if self.state().confirmed.is_some_and(|confirmed| begun < confirmed + LEASE) {
            return Ok(());
        }
        // This shows a later term, if one has begun.
        self.registry.catch_up().await.map_err(|_| codes::NOT_COORDINATOR)?;
        let mut state = self.state();
        if state.term.is_none() || state.term != self.registry.term_in(&self.registry.log) {
            return Err(codes::NOT_COORDINATOR);
        }
        state.confirmed = state.confirmed.max(Some(begun));
        Ok(())
    }
}

pub(super) fn load_all(values: &Values) -> Result<BTreeMap<String, Group>, Code> {
    let now = Instant::now();
    let mut groups = BTreeMap::new();
    for (key, bytes) in values.starting_with(stored::GROUP) {
        let name = key.strip_prefix(stored::GROUP).unwrap_or_default();
        let loaded = stored::load_group(values, name, &bytes, now).map_err(|why| unreadable(&key, why));
        let mut group = loaded.map_err(|_| codes::COORDINATOR_NOT_AVAILABLE)?;
        if let Protocol::Consumer(group) = &mut group.protocol {
            // The group's next heartbeat reports a value that cannot be read.
            let configs = GroupConfigs::decode(values.get(&configs_key(name)).as_deref()).unwrap_or_default();
            for member in group.members.values_mut() {
                member.heard = now + LEASE;
                member.session = configs.session;
            }
        }
        groups.insert(name.to_string(), group);
    }
    // A failed write or a repair can leave members without a consumer group. They must not join a later one.
    values.for_each(stored::MEMBER, |key, _| {
        let Some((name, id)) = stored::parse_member_key(key) else { return };
        let group: &mut Group = groups.entry(name.to_string()).or_default();
        if group.consumer().is_none() {
            group.writes.unwritten_members.insert(id.to_string());
            *group.is_unstored() = true;
        }
    });
    Ok(groups)
}
