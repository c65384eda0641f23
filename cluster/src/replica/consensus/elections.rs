//! The timers of a log: when its leader sends heartbeats, and when a follower campaigns.
//!
//! openraft holds the elections, but its own timers are off, because they know nothing of pings,
//! parking or load. Its lease is long, so a follower that gives up on its leader ends that lease.
//! Invariant: a node below its floor never campaigns, because it would vote for its own short log.

use std::sync::Arc;
use std::time::Duration;

use openraft::ServerState;
use openraft::async_runtime::watch::{RecvError, WatchReceiver};
use openraft::raft::TransferLeaderRequest;
use tokio::time::{Instant, sleep_until};

use crate::format::ids::{LogId, Vote};
use crate::net::peers::Peers;
use crate::replica::consensus::rest::{Rest, stay_parked};
use crate::replica::consensus::trust::{Timing, Trust};
use crate::replica::storage::machine::Raft;
use crate::replica::storage::store::Store;
use crate::support::runtime::random;

/// How a log starts on this node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Start {
    Again,
    /// The log is new, and this node should be its first leader.
    AsCandidate,
    /// The log is new, and another node should be.
    AsVoter,
}

#[derive(Debug)]
pub(crate) struct Elections {
    pub(crate) raft: Raft,
    pub(crate) rest: Arc<Rest>,
    pub(crate) store: Arc<Store>,
    pub(crate) peers: Arc<Peers>,
    pub(crate) trust: Trust,
    pub(crate) election: Duration,
    /// See `Standing::floor`.
    pub(crate) floor: Option<LogId>,
}

/// A time without a leader.
#[derive(Debug)]
struct Vacancy {
    /// The vote and the role at the last look. Each change means that an election is under way.
    seen: (Vote, ServerState),
    failed: u32,
    next: Instant,
    /// The first candidate of a new log asks again after this pause, because the others start later.
    hurry: Option<Duration>,
}

/// Whether an election has begun since the vote `before`. A new log also changes without one: openraft
/// reports its first vote and role some time after its start.
fn shows_election(before: Vote, (vote, role): (Vote, ServerState), own: u64) -> bool {
    let is_foreign = vote.leader_id().term > before.leader_id().term && vote.leader_id().node_id != own;
    role == ServerState::Candidate || vote.is_committed() || is_foreign
}

impl Elections {
    pub(crate) fn timing(&self) -> Timing {
        Timing { election: self.election, slack: self.peers.pulses.slack() }
    }

    fn standing(&self) -> (Vote, ServerState) {
        let metrics = self.raft.server_metrics();
        let metrics = metrics.borrow_watched();
        (metrics.vote, metrics.state)
    }

    pub(crate) fn leads(&self) -> bool {
        self.standing().1 == ServerState::Leader
    }

    fn is_only_voter(&self) -> bool {
        let metrics = self.raft.server_metrics();
        metrics.borrow_watched().membership_config.voter_ids().eq([self.peers.raft()])
    }

    /// Until when this node follows its leader without further news. `None` if it has given up.
    pub(crate) fn trusts_until(&self) -> Option<Instant> {
        let contact = self.trust.last().filter(|contact| contact.vote >= self.standing().0)?;
        let pinged = self.peers.pulses.answered(contact.leader());
        Some(contact.ends(self.timing(), pinged, self.rest.last_parked())).filter(|end| *end > Instant::now())
    }

    /// Makes openraft forget the lease of the leader. It does that for each handover of the leadership,
    /// and one that names the leader itself starts no election.
    pub(crate) async fn end_lease(&self) {
        let (vote, _) = self.standing();
        let leader = vote.leader_id().node_id;
        if vote.is_committed() && leader != self.peers.raft() {
            let _ = self.raft.handle_transfer_leader(TransferLeaderRequest::new(vote, leader, None)).await;
        }
    }

    pub(crate) async fn run(self: Arc<Self>, start: Start) {
        let (mut changes, mut vacancy) = (self.raft.server_metrics(), Some(self.first_vacancy(start)));
        loop {
            let (vote, _) = self.standing();
            let mut followed = None;
            let next = if self.leads() {
                vacancy = None;
                let _ = self.raft.trigger().heartbeat().await;
                Instant::now() + self.timing().heartbeat(self.peers.pulses.awake())
            } else if let Some(end) = self.trusts_until().filter(|_| !self.is_only_voter()) {
                vacancy = None;
                followed = Some(vote);
                end.min(Instant::now() + self.election)
            } else {
                self.campaign(vacancy.get_or_insert_with(|| self.vacancy())).await
            };
            let has_changed = async {
                match followed {
                    Some(vote) => self.vote_differs(vote).await,
                    None => changes.changed().await,
                }
            };
            tokio::select! {
                biased;
                () = self.rest.asleep() => {
                    self.store.free_memory();
                    stay_parked(&self.raft, &self.rest).await;
                    vacancy = None;
                }
                changed = has_changed => if changed.is_err() { return },
                () = sleep_until(next) => {}
            }
        }
    }

    /// Waits until the metrics show another vote. On a follower, they also change with each entry.
    async fn vote_differs(&self, vote: Vote) -> Result<(), RecvError> {
        self.raft.watch_vote_progress().wait_until(|now| *now != Some(vote)).await?;
        // openraft changes the metrics a moment later.
        self.raft.server_metrics().wait_until(|metrics| metrics.vote != vote).await?;
        Ok(())
    }

    fn vacancy(&self) -> Vacancy {
        let pause = if self.is_only_voter() { Duration::ZERO } else { self.timing().campaign(0, random()) };
        Vacancy { seen: self.standing(), failed: 0, next: Instant::now() + pause, hurry: None }
    }

    fn first_vacancy(&self, start: Start) -> Vacancy {
        let usual = self.vacancy();
        match start {
            Start::Again => usual,
            // With one candidate, the votes cannot split. So a slow election needs time, and no second one.
            Start::AsCandidate => {
                Vacancy { next: Instant::now(), hurry: Some(self.election / 16), failed: 2, ..usual }
            }
            Start::AsVoter => Vacancy { next: usual.next + self.timing().silence() * 2, failed: 2, ..usual },
        }
    }

    /// The metrics show a vote only when it is on disk. Meanwhile, a campaign would spoil that election.
    async fn still_has(&self, vote: Vote) -> bool {
        let is_same =
            self.raft.with_raft_state(move |state| state.vote_ref().leader_id() == vote.leader_id());
        is_same.await.unwrap_or(false)
    }

    /// Asks for votes, if that is due. Returns when to look again.
    async fn campaign(&self, vacancy: &mut Vacancy) -> Instant {
        let (standing, timing) = (self.standing(), self.timing());
        if vacancy.hurry.is_some() && !shows_election(vacancy.seen.0, standing, self.peers.raft()) {
            vacancy.seen = standing;
        }
        if standing != vacancy.seen {
            let next = Instant::now() + timing.campaign(vacancy.failed, random());
            let is_new_term = standing.0.leader_id().term > vacancy.seen.0.leader_id().term;
            let failed = vacancy.failed.saturating_add(is_new_term.into());
            *vacancy = Vacancy { seen: standing, failed, next, hurry: None };
        }
        if Instant::now() >= vacancy.next {
            // The only voter needs nothing but its disk, so a second attempt would only add work.
            let is_waiting = standing.1 == ServerState::Candidate && self.is_only_voter();
            if self.store.witness.seen().last >= self.floor && !is_waiting && self.still_has(standing.0).await
            {
                self.end_lease().await;
                let _ = self.raft.trigger().elect(true).await;
            }
            let hurry = vacancy.hurry.filter(|pause| *pause < self.election);
            vacancy.hurry = hurry.map(|pause| pause * 2);
            let pause = hurry.map(|pause| pause + timing.slack);
            vacancy.next =
                Instant::now() + pause.unwrap_or_else(|| timing.campaign(vacancy.failed, random()));
        }
        vacancy.next
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_report_of_a_new_log_is_no_election() {
        let shows = |term, node, role| shows_election(Vote::new(0, 0), (Vote::new(term, node), role), 7);
        assert!(!shows(0, 7, ServerState::Follower) && !shows(900, 7, ServerState::Follower));
        assert!(shows(1, 7, ServerState::Candidate) && shows(1, 8, ServerState::Follower));
    }
}
