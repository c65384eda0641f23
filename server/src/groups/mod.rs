//! The coordinator of all consumer groups. It runs on the leader of the registry.
//!
//! | file | what it has |
//! |---|---|
//! | `classic`, `modern` | the rules of one group, for each of the two protocols |
//! | `group`, `state` | a group of either protocol, and all groups |
//! | `heartbeats`, `topics` | the coordinator's part of the new protocol |
//! | `storing` | writes the groups to the registry, and loads them |
//! | `offsets`, `pending`, `expiry` | the commits, and their end |
//! | `stored`, `consumers` | the encodings |
//!
//! Invariant: a change is checked and queued under one lock, and only for the term in which the groups were
//! loaded. So the registry gets the changes in the order of the checks, and never from an old leader.

pub mod classic;
pub mod consumers;
mod expiry;
pub mod group;
mod heartbeats;
pub mod modern;
mod offsets;
pub mod pending;
pub mod rebalances;
mod state;
pub mod stored;
mod storing;
#[cfg(test)]
mod tests;
mod topics;

use std::collections::BTreeMap;
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use stonelog_cluster::Node;
use tokio::sync::oneshot;
use tokio::time::Instant;

use crate::budgets::Portion;
use crate::budgets::prefixes::{Tally, prefix_of};
use crate::protocol::codes::{self, Code, Refusal};
use crate::registry::Registry;
use crate::registry::permissions::Permissions;
use crate::support::limits::NAME_BYTES;
use crate::support::timeouts::{GroupTimeouts, LONGEST_SESSION};
use crate::topics::Topics;
use classic::{Claim, Expired, Join, Joined, Profile, Synced, millis};
use group::{Group, Protocol};
use modern::group::Context;
use modern::metadata::{Matches, Metadata};
use modern::writes::Written;
pub use offsets::Offset;
use state::CoordinatorState;
pub use stored::{Committed, OFFSET, parse_offset_key};
use storing::{load_all, unstored};

const MOST_PROTOCOLS: usize = 32;
/// The coordinator looks for new partitions once in this many ticks.
const WATCH_TICKS: u64 = 20;

pub struct Coordinator {
    node: Arc<Node>,
    registry: Registry,
    topics: Arc<Topics>,
    permissions: Arc<Permissions>,
    timeouts: GroupTimeouts,
    /// Whether a node was too old for the new protocol when this one started.
    has_seen_old_node: AtomicBool,
    state: Mutex<CoordinatorState>,
    loading: tokio::sync::Mutex<()>,
}

/// Adds words to a code of the coordinator, for the answers that have room for them.
pub fn refusal_of(code: Code) -> Refusal {
    let why = match code {
        codes::NOT_COORDINATOR => "this node is not the coordinator",
        codes::GROUP_MAX_SIZE_REACHED => "the subscriptions of the group's members are too large",
        codes::POLICY_VIOLATION => {
            "the cluster has no room for more groups or members. Run `stonelogd status`"
        }
        _ => "the coordinator cannot store the group. Its log says why",
    };
    Refusal::new(code, why)
}

impl Coordinator {
    pub fn new(
        node: Arc<Node>,
        registry: Registry,
        topics: Arc<Topics>,
        permissions: Arc<Permissions>,
        timeouts: GroupTimeouts,
    ) -> Coordinator {
        Coordinator {
            node,
            registry,
            topics,
            permissions,
            timeouts,
            has_seen_old_node: AtomicBool::new(false),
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
            let groups = load_all(&self.registry.log.all_values().map_err(unstored)?)?;
            self.state().load(term, groups);
        }
        Ok(())
    }

    /// The topics, as consumer groups see them. It reads them again if it lacks one of the `named` ones.
    fn read_metadata<'a>(
        &self,
        state: &mut CoordinatorState,
        named: impl IntoIterator<Item = &'a String>,
    ) -> Result<Arc<Metadata>, Code> {
        let known = state.metadata.current();
        let exists = |name: &String| self.topics.known(name).is_ok_and(|topic| topic.is_some());
        if named.into_iter().any(|name| !known.topics.contains_key(name) && exists(name)) {
            state.metadata.expire();
        }
        state.metadata.refresh(&self.topics, &self.permissions).map_err(|_| codes::NOT_COORDINATOR)?;
        Ok(state.metadata.current())
    }

    pub async fn metadata(&self) -> Result<Arc<Metadata>, Code> {
        self.enter().await?;
        self.read_metadata(&mut self.state(), [])
    }

    /// Runs a classic member's request, which needs the topics if its group is a consumer group.
    fn classic_request(
        self: &Arc<Self>,
        state: &mut CoordinatorState,
        name: &str,
        work: impl FnOnce(&mut Group, Context<'_>),
    ) -> Result<Option<Written>, Code> {
        if state.groups.get(name).and_then(Group::consumer).is_some() {
            self.read_metadata(state, [])?;
        }
        let metadata = state.metadata.current();
        // The members with patterns match them in their own heartbeats.
        let context = Context { metadata: &metadata, matches: &Matches::new(), now: Instant::now() };
        let ((), written) = self.change_group(state, name, |group| work(group, context))?;
        Ok(written)
    }

    pub async fn join(self: &Arc<Self>, join: &Join, profile: Profile) -> Joined {
        let (answer, joined) = oneshot::channel();
        let joined = async {
            check_join(join, &profile, self.timeouts.shortest_classic_session)?;
            self.enter().await?;
            let written = self.begin_join(join, profile, answer)?;
            self.settle(written).await?;
            joined.await.map_err(|_| codes::NOT_COORDINATOR)
        };
        joined.await.unwrap_or_else(|code| Joined::refused(code, &join.member))
    }

    fn begin_join(
        self: &Arc<Self>,
        join: &Join,
        profile: Profile,
        answer: oneshot::Sender<Joined>,
    ) -> Result<Option<Written>, Code> {
        let mut state = self.state();
        let name = &join.group;
        let own = state.groups.get(name).map_or(0, |group| group.profile_bytes(&join.member));
        state.admit_members(&self.registry, name, profile.bytes().saturating_sub(own))?;
        if join.member.is_empty() {
            state.ensure(&self.registry, name)?;
        }
        // This stores a new group while it is empty. Without a delay, the join begins a generation, and a
        // stored generation counts as one that has its assignments.
        self.on_group(&mut state, name, |group, _| group.make_classic_if_empty())?;
        let fresh = state.fresh_id(&profile);
        let delay = self.timeouts.initial_delay;
        self.classic_request(&mut state, name, |group, context| {
            group.join(join, profile, fresh, answer, delay, context)
        })
    }

    pub async fn sync(self: &Arc<Self>, claim: &Claim, assignments: Vec<(String, Vec<u8>)>) -> Synced {
        self.enter().await?;
        let (answer, synced) = oneshot::channel();
        let written = {
            let mut state = self.state();
            let old = state.groups.get(&claim.group).map_or(0, Group::assignments_bytes);
            let new: usize = assignments.iter().map(|(_, bytes)| bytes.len()).sum();
            state.admit_members(&self.registry, &claim.group, new.saturating_sub(old))?;
            self.classic_request(&mut state, &claim.group, |group, context| {
                group.sync(claim, assignments, answer, context)
            })?
        };
        self.settle(written).await?;
        synced.await.unwrap_or(Err(codes::NOT_COORDINATOR))
    }

    /// Runs `work` on a group that exists.
    pub async fn with<T>(
        self: &Arc<Self>,
        name: &str,
        work: impl FnOnce(&mut Group, Instant) -> T,
    ) -> Result<T, Code> {
        self.enter().await?;
        let (result, written) = self.change_group(&mut self.state(), name, |it| work(it, Instant::now()))?;
        self.settle(written).await?;
        Ok(result)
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
        let tick = |group: &mut Group, _| match &mut group.protocol {
            Protocol::Classic(group) => {
                let expired = group.tick(Instant::now());
                if watches {
                    group.watch_topics(partitions, Instant::now());
                }
                expired
            }
            Protocol::Consumer(group) => group.tick(self.timeouts.session, Instant::now()),
        };
        match (entered, state.term) {
            (Ok(()), Some(_)) => {
                for name in Vec::from_iter(state.active.iter().cloned()) {
                    let Ok(expired) = self.on_group(&mut state, &name, tick) else {
                        state.active.remove(&name);
                        continue;
                    };
                    for Expired { member, host, why } in expired {
                        tracing::info!(group = name, member, host, why, "a member has expired");
                    }
                }
            }
            // Within a term, the registry may still get changes that a second load would miss. So the
            // groups stay until another term begins.
            _ if !is_replaced => {
                state.groups.values_mut().for_each(|it| it.send_away_with(codes::NOT_COORDINATOR))
            }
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

fn check_join(join: &Join, profile: &Profile, shortest_session: Duration) -> Result<(), Code> {
    let mut names =
        profile.protocols.iter().map(|(name, _)| name).chain(&profile.instance).chain([&join.kind]);
    if join.group.is_empty() {
        Err(codes::INVALID_GROUP_ID)
    } else if !(shortest_session..=LONGEST_SESSION).contains(&millis(profile.session_millis)) {
        Err(codes::INVALID_SESSION_TIMEOUT)
    } else if profile.protocols.len() > MOST_PROTOCOLS || names.any(|name| name.len() > NAME_BYTES) {
        Err(codes::INVALID_REQUEST)
    } else {
        Ok(())
    }
}
