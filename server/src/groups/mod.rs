//! The coordinator of all consumer groups. It runs on the leader of the registry.
//!
//! `group` has the rules of one group, `state` all groups, `offsets` the commits, and `expiry` their
//! end. `stored` and `consumers` have the encodings. Invariant: a change is checked and queued under one lock, and only for the term in
//! which the groups were loaded. So the registry gets the changes in the order of the checks, and
//! never from an old leader.

pub mod consumers;
mod expiry;
pub mod group;
mod offsets;
pub mod pending;
pub mod rebalances;
mod state;
pub mod stored;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use stonelog_cluster::{Change, Error};
use tokio::sync::oneshot;
use tokio::time::Instant;

use crate::budgets::Portion;
use crate::budgets::prefixes::{Tally, prefix_of};
use crate::protocol::codes::{self, Code};
use crate::registry::{Registry, unreadable};
use crate::support::limits::NAME_BYTES;
use crate::support::system::spawn;
use crate::topics::Topics;
use group::{Claim, Group, Join, Joined, Profile, Synced};
pub use offsets::Offset;
use state::CoordinatorState;
pub use stored::{Committed, OFFSET, parse_offset_key};

const SESSION_MILLIS: std::ops::RangeInclusive<i32> = 1000..=30 * 60 * 1000;
const MOST_PROTOCOLS: usize = 32;
/// The coordinator looks for new partitions once in this many ticks.
const WATCH_TICKS: u64 = 20;

pub struct Coordinator {
    registry: Registry,
    topics: Arc<Topics>,
    initial_delay: Duration,
    state: Mutex<CoordinatorState>,
    loading: tokio::sync::Mutex<()>,
}

/// The code for a change that the registry did not confirm. Clients try again after both codes.
fn unstored(error: Error) -> Code {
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
    pub fn new(registry: Registry, topics: Arc<Topics>, initial_delay: Duration) -> Coordinator {
        Coordinator {
            registry,
            topics,
            initial_delay,
            state: Mutex::default(),
            loading: tokio::sync::Mutex::default(),
        }
    }

    fn state(&self) -> MutexGuard<'_, CoordinatorState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Checks that this node is the coordinator, and loads the groups if it has just become that.
    pub async fn enter(&self) -> Result<(), Code> {
        let term = Some(self.registry.term_in(&self.registry.log).ok_or(codes::NOT_COORDINATOR)?);
        if self.state().term == term {
            return Ok(());
        }
        let _loading = self.loading.lock().await;
        if self.state().term < term {
            self.registry.catch_up().await.map_err(|_| codes::NOT_COORDINATOR)?;
            let mut groups = BTreeMap::new();
            for (key, bytes) in self.registry.log.values(stored::GROUP).map_err(unstored)? {
                let group = stored::decode_group(&bytes, Instant::now()).map_err(|why| unreadable(&key, why));
                let name = key.strip_prefix(stored::GROUP).unwrap_or_default().to_string();
                groups.insert(name, group.map_err(|_| codes::COORDINATOR_NOT_AVAILABLE)?);
            }
            self.state().load(term, groups);
        }
        Ok(())
    }

    /// Runs `work` on a group, and stores the group if that is needed. `work` also gets the term.
    fn on_group<T>(
        self: &Arc<Self>,
        state: &mut CoordinatorState,
        name: &str,
        work: impl FnOnce(&mut Group, u64) -> T,
    ) -> Result<T, Code> {
        let term = state.term.ok_or(codes::NOT_COORDINATOR)?;
        let group = state.groups.get_mut(name).ok_or(codes::UNKNOWN_MEMBER_ID)?;
        let result = work(group, term);
        self.store_if_needed(name, group, term);
        if !group.is_idle() && !state.active.contains(name) {
            state.active.insert(name.to_string());
        }
        Ok(result)
    }

    fn store_if_needed(self: &Arc<Self>, name: &str, group: &mut Group, term: u64) {
        if !std::mem::take(&mut group.is_unstored) {
            return;
        }
        group.used_millis = self.registry.now_millis();
        let change = Change::default().set(stored::group_key(name), Some(stored::encode_group(group)));
        let storing = self.registry.log.change(change.as_leader(term));
        let (coordinator, name, generation) = (self.clone(), name.to_string(), group.generation);
        // The other members wait for this, even if the client that caused it is gone.
        spawn(async move {
            let outcome = storing.await.map(drop).map_err(unstored);
            let mut state = coordinator.state();
            if state.term == Some(term) {
                let _ = coordinator
                    .on_group(&mut state, &name, |it, _| it.stored(generation, outcome, Instant::now()));
            }
        });
    }

    pub async fn join(self: &Arc<Self>, join: &Join, profile: Profile) -> Joined {
        let (answer, joined) = oneshot::channel();
        let begun = async {
            check_join(join, &profile)?;
            self.enter().await?;
            let mut state = self.state();
            let name = &join.group;
            let own = state.groups.get(name).and_then(|group| group.members.get(&join.member));
            let more = profile.bytes().saturating_sub(own.map_or(0, |own| own.profile.bytes()));
            state.admit_members(&self.registry, name, more)?;
            if join.member.is_empty() {
                state.ensure(&self.registry, name)?;
                // Store a new group while it is empty. Without a delay, the join begins a generation, and
                // a stored generation counts as one that has its assignments.
                self.on_group(&mut state, name, |_, _| ())?;
            }
            let fresh = state.fresh_id(&profile);
            self.on_group(&mut state, name, |group, _| {
                group.join(join, profile, fresh, answer, self.initial_delay, Instant::now())
            })
        };
        let joined = match begun.await {
            Ok(()) => joined.await.map_err(|_| codes::NOT_COORDINATOR),
            Err(code) => Err(code),
        };
        joined.unwrap_or_else(|code| Joined::refused(code, &join.member))
    }

    pub async fn sync(self: &Arc<Self>, claim: &Claim, assignments: Vec<(String, Vec<u8>)>) -> Synced {
        self.enter().await?;
        let (answer, synced) = oneshot::channel();
        {
            let mut state = self.state();
            let old = state.groups.get(&claim.group).into_iter().flat_map(|group| group.members.values());
            let old: usize = old.map(|member| member.assignment.len()).sum();
            let new: usize = assignments.iter().map(|(_, bytes)| bytes.len()).sum();
            state.admit_members(&self.registry, &claim.group, new.saturating_sub(old))?;
            self.on_group(&mut state, &claim.group, |group, _| {
                group.sync(claim, assignments, answer, Instant::now())
            })?;
        }
        synced.await.unwrap_or(Err(codes::NOT_COORDINATOR))
    }

    /// Runs `work` on a group that exists.
    pub async fn with<T>(
        self: &Arc<Self>,
        name: &str,
        work: impl FnOnce(&mut Group, Instant) -> T,
    ) -> Result<T, Code> {
        self.enter().await?;
        self.on_group(&mut self.state(), name, |group, _| work(group, Instant::now()))
    }

    /// Looks at each group.
    pub async fn each<T>(&self, look: impl Fn(&str, &Group) -> T) -> Result<Vec<T>, Code> {
        self.enter().await?;
        Ok(self.state().groups.iter().map(|(name, group)| look(name, group)).collect())
    }

    /// Ends sessions and rebalances whose time is up. Call this several times a second.
    pub async fn tick(self: &Arc<Self>) {
        let entered = self.enter().await;
        let is_replaced = self.registry.log.leader().is_some_and(|(leader, _)| leader != self.registry.own);
        let partitions = |name: &str| {
            self.topics.known(name).ok().flatten().filter(|it| !it.is_going()).map_or(0, |it| it.partitions)
        };
        let mut state = self.state();
        state.ticks += 1;
        let watches = state.ticks.is_multiple_of(WATCH_TICKS);
        let CoordinatorState { term, groups, active, .. } = &mut *state;
        match (entered, *term) {
            (Ok(()), Some(term)) => active.retain(|name| {
                let Some(group) = groups.get_mut(name) else { return false };
                group.tick(Instant::now());
                if watches {
                    group.watch_topics(partitions, Instant::now());
                }
                self.store_if_needed(name, group, term);
                !group.is_idle()
            }),
            // Within a term, the registry may still get changes that a second load would miss. So the
            // groups stay until another term begins.
            _ if !is_replaced => groups.values_mut().for_each(Group::send_away),
            _ => state.load(None, BTreeMap::new()),
        }
    }

    /// The number of groups, and the size of their members.
    pub fn counts(&self) -> (usize, usize) {
        let state = self.state();
        (state.groups.len(), state.members_bytes())
    }

    /// The prefix whose groups have the largest members.
    pub fn largest_members(&self) -> Option<Portion> {
        let mut tally = Tally::default();
        for (name, group) in self.state().active_groups() {
            tally.add(prefix_of(name), group.bytes());
        }
        tally.largest()
    }
}

fn check_join(join: &Join, profile: &Profile) -> Result<(), Code> {
    let mut names =
        profile.protocols.iter().map(|(name, _)| name).chain(&profile.instance).chain([&join.kind]);
    if join.group.is_empty() {
        Err(codes::INVALID_GROUP_ID)
    } else if !SESSION_MILLIS.contains(&profile.session_millis) {
        Err(codes::INVALID_SESSION_TIMEOUT)
    } else if profile.protocols.len() > MOST_PROTOCOLS || names.any(|name| name.len() > NAME_BYTES) {
        Err(codes::INVALID_REQUEST)
    } else {
        Ok(())
    }
}
