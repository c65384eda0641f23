//! The coordinator of all consumer groups. It runs on the leader of the registry.
//!
//! `group` has the rules of one group, `offsets` the commits, and `stored` and `consumers` the
//! encodings. Invariant: a change is checked and queued under one lock, and only for the term in
//! which the groups were loaded. So the registry gets the changes in the order of the checks, and
//! never from an old leader.

pub mod consumers;
pub mod group;
mod offsets;
pub mod pending;
pub mod rebalances;
pub mod stored;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use stonelog_cluster::{Change, Error};
use tokio::sync::oneshot;
use tokio::time::Instant;

use crate::protocol::codes::{self, Code};
use crate::registry::{Registry, random_id, unreadable};
use crate::support::limits::{GROUPS, GROUPS_BYTES, NAME_BYTES};
pub use crate::support::system::now_millis;
use crate::support::system::spawn;
use crate::topics::Topics;
use group::{Claim, Group, Join, Joined, Profile, Synced};
pub use offsets::Offset;
pub use stored::{Committed, OFFSET, parse_offset_key};

const SESSION_MILLIS: std::ops::RangeInclusive<i32> = 1000..=30 * 60 * 1000;
const MOST_PROTOCOLS: usize = 32;
/// The coordinator looks for new partitions once in this many ticks.
const WATCH_TICKS: u64 = 20;

/// The groups, as this node has them in one term.
#[derive(Default)]
struct Seat {
    term: Option<u64>,
    groups: BTreeMap<String, Group>,
    /// The number of member ids that this process has made.
    ids: u64,
    ticks: u64,
}

pub struct Coordinator {
    registry: Registry,
    topics: Arc<Topics>,
    initial_delay: Duration,
    seat: Mutex<Seat>,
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
            seat: Mutex::default(),
            loading: tokio::sync::Mutex::default(),
        }
    }

    fn seat(&self) -> MutexGuard<'_, Seat> {
        self.seat.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Checks that this node is the coordinator, and loads the groups if it has just become that.
    pub async fn enter(&self) -> Result<(), Code> {
        let term = Some(self.registry.term_in(&self.registry.log).ok_or(codes::NOT_COORDINATOR)?);
        if self.seat().term == term {
            return Ok(());
        }
        let _loading = self.loading.lock().await;
        if self.seat().term < term {
            self.registry.catch_up().await.map_err(|_| codes::NOT_COORDINATOR)?;
            let mut groups = BTreeMap::new();
            for (key, bytes) in self.registry.log.values(stored::GROUP).map_err(unstored)? {
                let group = stored::decode_group(&bytes, Instant::now()).map_err(|why| unreadable(&key, why));
                let name = key.strip_prefix(stored::GROUP).unwrap_or_default().to_string();
                groups.insert(name, group.map_err(|_| codes::COORDINATOR_NOT_AVAILABLE)?);
            }
            let mut seat = self.seat();
            (seat.term, seat.groups) = (term, groups);
        }
        Ok(())
    }

    /// Runs `work` on a group, and stores the group if that is needed. `work` also gets the term.
    fn on_group<T>(
        self: &Arc<Self>,
        seat: &mut Seat,
        name: &str,
        work: impl FnOnce(&mut Group, u64) -> T,
    ) -> Result<T, Code> {
        let term = seat.term.ok_or(codes::NOT_COORDINATOR)?;
        let group = seat.groups.get_mut(name).ok_or(codes::UNKNOWN_MEMBER_ID)?;
        let result = work(group, term);
        self.store_if_needed(name, group, term);
        Ok(result)
    }

    fn store_if_needed(self: &Arc<Self>, name: &str, group: &mut Group, term: u64) {
        if !std::mem::take(&mut group.is_unstored) {
            return;
        }
        group.used_millis = now_millis();
        let change = Change::default().set(stored::group_key(name), Some(stored::encode_group(group)));
        let storing = self.registry.log.change(change.as_leader(term));
        let (coordinator, name, generation) = (self.clone(), name.to_string(), group.generation);
        // The other members wait for this, even if the client that caused it is gone.
        spawn(async move {
            let outcome = storing.await.map(drop).map_err(unstored);
            let mut seat = coordinator.seat();
            if seat.term == Some(term) {
                let _ = coordinator
                    .on_group(&mut seat, &name, |it, _| it.stored(generation, outcome, Instant::now()));
            }
        });
    }

    pub async fn join(self: &Arc<Self>, join: &Join, profile: Profile) -> Joined {
        let (answer, joined) = oneshot::channel();
        let begun = async {
            check_join(join, &profile)?;
            self.enter().await?;
            let (mut seat, name) = (self.seat(), &join.group);
            let own = seat.groups.get(name).and_then(|group| group.members.get(&join.member));
            seat.check_room(profile.bytes().saturating_sub(own.map_or(0, |own| own.profile.bytes())))?;
            if join.member.is_empty() {
                seat.ensure(name)?;
                // Store a new group while it is empty. Without a delay, the join begins a generation, and
                // a stored generation counts as one that has its assignments.
                self.on_group(&mut seat, name, |_, _| ())?;
            }
            let fresh = seat.fresh_id(&profile)?;
            self.on_group(&mut seat, name, |group, _| {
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
            let mut seat = self.seat();
            let old = seat.groups.get(&claim.group).into_iter().flat_map(|group| group.members.values());
            let old: usize = old.map(|member| member.assignment.len()).sum();
            seat.check_room(
                assignments.iter().map(|(_, bytes)| bytes.len()).sum::<usize>().saturating_sub(old),
            )?;
            self.on_group(&mut seat, &claim.group, |group, _| {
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
        self.on_group(&mut self.seat(), name, |group, _| work(group, Instant::now()))
    }

    /// Looks at each group.
    pub async fn each<T>(&self, look: impl Fn(&str, &Group) -> T) -> Result<Vec<T>, Code> {
        self.enter().await?;
        Ok(self.seat().groups.iter().map(|(name, group)| look(name, group)).collect())
    }

    /// Ends sessions and rebalances whose time is up. Call this several times a second.
    pub async fn tick(self: &Arc<Self>) {
        let entered = self.enter().await;
        let is_replaced = self.registry.log.leader().is_some_and(|(leader, _)| leader != self.registry.own);
        let partitions = |name: &str| {
            self.topics.known(name).ok().flatten().filter(|it| !it.is_going()).map_or(0, |it| it.partitions)
        };
        let mut seat = self.seat();
        seat.ticks += 1;
        let watches = seat.ticks.is_multiple_of(WATCH_TICKS);
        match (entered, seat.term) {
            (Ok(()), Some(term)) => seat.groups.iter_mut().for_each(|(name, group)| {
                group.tick(Instant::now());
                if watches {
                    group.watch_topics(partitions, Instant::now());
                }
                self.store_if_needed(name, group, term);
            }),
            // Within a term, the registry may still get changes that a second load would miss. So the
            // groups stay until another term begins.
            _ if !is_replaced => seat.groups.values_mut().for_each(Group::send_away),
            _ => (seat.term, seat.groups) = Default::default(),
        }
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

impl Seat {
    /// Creates the group if it is missing.
    fn ensure(&mut self, name: &str) -> Result<(), Code> {
        if name.len() > NAME_BYTES {
            return Err(codes::INVALID_GROUP_ID);
        }
        if !self.groups.contains_key(name) {
            if self.groups.len() >= GROUPS {
                return Err(codes::POLICY_VIOLATION);
            }
            self.groups.insert(name.to_string(), Group { is_unstored: true, ..Group::default() });
        }
        Ok(())
    }

    fn check_room(&self, more: usize) -> Result<(), Code> {
        let is_full = more > 0 && self.groups.values().map(Group::bytes).sum::<usize>() + more > GROUPS_BYTES;
        if is_full { Err(codes::GROUP_MAX_SIZE_REACHED) } else { Ok(()) }
    }

    /// A new member id. The ids of one instance sort by age.
    fn fresh_id(&mut self, profile: &Profile) -> Result<String, Code> {
        let (term, random) = (self.term.unwrap_or(0), random_id());
        self.ids += 1;
        Ok(format!(
            "{}-{term:08x}{:010x}-{random:x}",
            profile.instance.as_ref().unwrap_or(&profile.client),
            self.ids
        ))
    }
}
