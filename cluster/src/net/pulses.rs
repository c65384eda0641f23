//! The health of the other nodes, from pings and replies, and this node's answers to their pings.
//!
//! Invariant: a peer that has never answered a ping is not *up*. No log is parked with such a peer.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::time::Instant;

use crate::format::ids::Membership;
use crate::format::messages::pulse::{Mark, Pulse};

/// How long a peer's report about its disk stays valid. Each answer to a heartbeat repeats it.
const REACHABLE: Duration = Duration::from_secs(3);

/// The last news of a peer.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Heard {
    /// `None` until the peer has answered.
    pub(crate) mark: Option<Mark>,
    pub(crate) leading: Option<u64>,
    pub(crate) round_trip: Duration,
    /// The longest round trip of the last seconds. It includes the queues of both nodes.
    pub(crate) lag: Duration,
    pub(crate) answered: Option<Instant>,
    pub(crate) is_down: bool,
}

#[derive(Debug, Default)]
struct State {
    heard: BTreeMap<u64, Heard>,
    /// Whether each node's last reply reported a full disk, and the time of the reply.
    full: BTreeMap<u64, (bool, Instant)>,
    changes: u64,
    /// The number of the last change of each log.
    changed: BTreeMap<String, u64>,
    leading: Option<u64>,
    /// The number of logs that this node leads, and that are not parked.
    awake: u32,
}

#[derive(Debug, Default)]
pub(crate) struct Pulses(Mutex<State>);

impl Pulses {
    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn heard(&self, raft: u64) -> Heard {
        self.state().heard.get(&raft).copied().unwrap_or_default()
    }

    pub(crate) fn is_down(&self, raft: u64) -> bool {
        self.heard(raft).is_down
    }

    pub(crate) fn is_up(&self, raft: u64) -> bool {
        matches!(self.heard(raft), Heard { mark: Some(_), is_down: false, .. })
    }

    /// Whether the voters that are not down form a quorum.
    pub(crate) fn reach_majority(&self, members: &Membership) -> bool {
        let down = |voters: &BTreeSet<u64>| voters.iter().filter(|voter| self.is_down(**voter)).count();
        members.get_joint_config().iter().all(|voters| down(voters) * 2 < voters.len())
    }

    /// The round trip to the nearest peer that is up.
    pub(crate) fn round_trip(&self) -> Duration {
        let state = self.state();
        let up = state.heard.values().filter(|heard| heard.mark.is_some() && !heard.is_down);
        up.map(|heard| heard.round_trip).min().unwrap_or_default()
    }

    /// When a peer that is up has last answered.
    pub(crate) fn answered(&self, raft: u64) -> Option<Instant> {
        Some(self.heard(raft)).filter(|heard| !heard.is_down)?.answered
    }

    /// How much longer than usual to wait for other nodes, because they or this node are busy.
    pub(crate) fn slack(&self) -> Duration {
        let state = self.state();
        state
            .heard
            .values()
            .filter(|heard| !heard.is_down)
            .map(|heard| heard.lag * 2)
            .max()
            .unwrap_or_default()
    }

    pub(crate) fn awake(&self) -> u32 {
        self.state().awake
    }

    pub(crate) fn set_awake(&self, logs: usize) {
        self.state().awake = u32::try_from(logs).unwrap_or(u32::MAX);
    }

    pub(crate) fn hear(&self, raft: u64, heard: Heard) {
        self.state().heard.insert(raft, heard);
    }

    pub(crate) fn report_full(&self, raft: u64, full: bool) {
        self.state().full.insert(raft, (full, Instant::now()));
    }

    /// Whether a node's disk is full. `None` if the node has not answered recently. If reports
    /// never expired, an unresponsive node's last report could block appends forever.
    pub(crate) fn is_full(&self, raft: u64) -> Option<bool> {
        self.state()
            .full
            .get(&raft)
            .filter(|(_, reported)| reported.elapsed() < REACHABLE)
            .map(|(full, _)| *full)
    }

    pub(super) fn forget_peer(&self, raft: u64) {
        self.state().full.remove(&raft);
        self.hear(raft, Heard { is_down: true, ..Heard::default() });
    }

    /// Notes that a log has started or stopped on this node.
    pub(crate) fn note_change(&self, log: &str) {
        let mut state = self.state();
        state.changes += 1;
        let number = state.changes;
        state.changed.insert(log.to_string(), number);
    }

    /// Makes the other nodes ask which placed logs this node leads.
    pub(crate) fn note_leads(&self) {
        self.state().changes += 1;
    }

    /// Forgets a deleted log.
    pub(crate) fn forget(&self, log: &str) {
        self.state().changed.remove(log);
    }

    /// `None` while this node wants to lead no more logs.
    pub(crate) fn leading(&self) -> Option<u64> {
        self.state().leading
    }

    pub(crate) fn set_leading(&self, leading: Option<u64>) {
        self.state().leading = leading;
    }

    pub(crate) fn mark(&self, run: u64) -> Mark {
        Mark { run, changes: self.state().changes }
    }

    /// Answers a peer that has seen this node at `since`.
    pub(crate) fn answer(&self, run: u64, since: Mark, is_full: bool, millis: u64) -> Pulse {
        let (state, seen) = (self.state(), if since.run == run { since.changes } else { 0 });
        let changed = match seen == state.changes {
            true => Vec::new(),
            false => {
                state.changed.iter().filter(|(_, last)| **last > seen).map(|(log, _)| log.clone()).collect()
            }
        };
        Pulse { mark: Mark { run, changes: state.changes }, changed, leading: state.leading, is_full, millis }
    }
}
