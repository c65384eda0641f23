//! Decides how long a follower waits for its leader, and how often a leader sends heartbeats.
//!
//! A late heartbeat mostly means a busy node, and an election would make it busier. So a follower is
//! patient while the leader's node answers pings. This concerns only time, so no mistake here can lose
//! a record. Invariant: a healthy leader's heartbeats come well within each limit of its followers.

use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::time::Instant;

use crate::format::ids::Vote;

/// For this many election timeouts, pings stand in for the heartbeats of a log that is not parked.
pub(crate) const PATIENCE: u32 = 8;
/// With more awake logs than this, a node sends the heartbeats of each less often.
const FEW_LOGS: u32 = 10;

/// The election timeout, and the time that busy nodes need beyond it: see `Pulses::slack`.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Timing {
    pub(crate) election: Duration,
    pub(crate) slack: Duration,
}

impl Timing {
    /// After this silence, a node counts as gone.
    pub(crate) fn silence(self) -> Duration {
        self.election * 3 / 2 + self.slack
    }

    /// The pause between the heartbeats of a log, on a node that leads `awake` such logs. It stays below
    /// [`Timing::silence`].
    pub(crate) fn heartbeat(self, awake: u32) -> Duration {
        let shared = (self.election / 5 / FEW_LOGS).saturating_mul(awake.max(FEW_LOGS));
        shared.min(self.election * 5 / 4).max(self.slack / 2)
    }

    /// The pause before a campaign, after `failed` elections in a row have found no leader.
    pub(crate) fn campaign(self, failed: u32, random: u64) -> Duration {
        let least = self.election * (1 << failed.min(2)) + self.slack;
        least + least * u32::try_from(random % 500).unwrap_or(0) / 1000
    }
}

/// The last message from a leader.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Contact {
    pub(crate) vote: Vote,
    at: Instant,
    /// Whether the log may have stopped on the leader's node since. Pings then say nothing about it.
    is_doubted: bool,
}

impl Contact {
    pub(crate) fn leader(&self) -> u64 {
        self.vote.leader_id().node_id
    }

    /// When the follower gives up on this leader. `pinged` is the last answer of the leader's node,
    /// and `rested` the last moment at which the log was parked.
    pub(crate) fn ends(&self, timing: Timing, pinged: Option<Instant>, rested: Option<Instant>) -> Instant {
        let limit = rested.map_or(self.at, |rested| rested.max(self.at)) + timing.election * PATIENCE;
        let vouched = pinged.filter(|_| !self.is_doubted).map(|pinged| pinged.min(limit));
        vouched.map_or(self.at, |vouched| vouched.max(self.at)) + timing.silence()
    }
}

/// What a follower knows of its leader in this run of the log.
#[derive(Debug, Default)]
pub(crate) struct Trust(Mutex<Option<Contact>>);

impl Trust {
    fn contact(&self) -> MutexGuard<'_, Option<Contact>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn last(&self) -> Option<Contact> {
        *self.contact()
    }

    pub(crate) fn hear(&self, vote: Vote) {
        let mut contact = self.contact();
        if contact.is_none_or(|last| vote >= last.vote) {
            *contact = Some(Contact { vote, at: Instant::now(), is_doubted: false });
        }
    }

    /// Notes that the log has started or stopped on a node.
    pub(crate) fn doubt(&self, node: u64) {
        self.contact().iter_mut().filter(|it| it.leader() == node).for_each(|it| it.is_doubted = true);
    }

    /// Notes that a node leads no longer, because it campaigns or hands over with `vote`.
    pub(crate) fn resign(&self, vote: &Vote) {
        self.contact().take_if(|last| last.leader() == vote.leader_id().node_id && *vote >= last.vote);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn millis(count: u64) -> Duration {
        Duration::from_millis(count)
    }

    #[test]
    fn pings_stand_in_for_heartbeats_only_for_a_while() {
        let (at, timing) = (Instant::now(), Timing { election: millis(200), slack: Duration::ZERO });
        let ends = |is_doubted, pinged: Option<u64>, rested: Option<u64>| {
            let contact = Contact { vote: Vote::new_committed(1, 1), at, is_doubted };
            let later = |after: Option<u64>| after.map(|after| at + millis(after));
            (contact.ends(timing, later(pinged), later(rested)) - at).as_millis()
        };
        assert_eq!(ends(false, None, None), 300);
        assert_eq!(ends(false, Some(1000), None), 1300);
        assert_eq!(ends(false, Some(9000), None), 1900);
        assert_eq!(ends(false, Some(9000), Some(8000)), 9300);
        assert_eq!(ends(true, Some(9000), Some(8000)), 300);
    }

    #[test]
    fn heartbeats_come_within_the_limit_of_a_follower_without_pings() {
        for (awake, slack) in [(0, 0), (10, 0), (1000, 0), (u32::MAX, 100), (1, 4000)] {
            let timing = Timing { election: millis(250), slack: millis(slack) };
            assert!((millis(50)..timing.silence()).contains(&timing.heartbeat(awake)), "{awake} {slack}");
        }
    }
}
