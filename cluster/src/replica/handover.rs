//! Hands the leadership of a log to another node.
//!
//! Invariant: only a voter that answers gets the leadership, because a transfer cannot be cancelled.

use std::sync::atomic::Ordering;
use std::time::Duration;

use openraft::async_runtime::watch::WatchReceiver;
use openraft::{LogIdOptionExt, RaftMetrics, ServerState};
use tokio::time::Instant;

use crate::format::types::Types;
use crate::replica::group::Group;

/// The time limit for a transfer of the leadership.
const TRANSFER: Duration = Duration::from_secs(2);

impl Group {
    /// Whether the node `id` has answered this leader just now.
    pub(crate) fn has_answered(&self, metrics: &RaftMetrics<Types>, id: u64) -> bool {
        let heard = metrics.heartbeat.as_ref().and_then(|heard| *heard.get(&id)?);
        let limit = self.shared.config.election * 2 + self.elections.timing().slack * 2;
        heard.is_some_and(|heard| openraft::Instant::elapsed(&*heard) < limit)
    }

    /// The other voters that have answered this leader just now, each with the index after its last
    /// entry. For a parked log, only pings can show that.
    pub(crate) fn lively_voters(&self, metrics: &RaftMetrics<Types>, trusts_pings: bool) -> Vec<(u64, u64)> {
        let is_lively = |id: &u64| {
            if trusts_pings
                && self.rest.is_agreed.load(Ordering::Relaxed)
                && self.rest.was_parked_within(self.shared.config.election)
            {
                return self.shared.peers.pulses.is_up(*id);
            }
            self.has_answered(metrics, *id)
        };
        let end = |id: u64| metrics.replication.as_ref().and_then(|all| *all.get(&id)?).next_index();
        let voters = metrics.membership_config.voter_ids().filter(|id| *id != metrics.id && is_lively(id));
        voters.map(|id| (id, end(id))).collect()
    }

    /// Chooses the most up-to-date voter that answers. `None` if there is none, or if this node is
    /// not the leader.
    async fn successor(&self) -> Option<u64> {
        let deadline = Instant::now() + TRANSFER;
        loop {
            let metrics = self.metrics();
            let members = &metrics.membership_config;
            if metrics.state != ServerState::Leader || members.voter_ids().all(|id| id == metrics.id) {
                return None;
            }
            self.rest.wake();
            let has_space = |id: u64| self.shared.peers.pulses.is_full(id) != Some(true);
            let best = self
                .lively_voters(&metrics, false)
                .into_iter()
                .max_by_key(|(id, end)| (*end, has_space(*id)));
            // A change of members may still need this node's vote, so let it finish.
            let is_settled = members.membership().get_joint_config().len() == 1
                && members.log_id() == metrics.committed_membership_config.log_id();
            if (is_settled && best.is_some()) || Instant::now() >= deadline {
                return best.map(|(id, _)| id);
            }
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    }

    /// Transfers the leadership to the most up-to-date follower that answers. If this node is not
    /// the leader, does nothing. Waits at most two seconds for such a follower, and two more for
    /// the transfer.
    ///
    /// Returns `false` if the transfer got stuck. It cannot be cancelled, so the log takes no more
    /// appends until it is closed.
    pub(crate) async fn hand_over(&self) -> bool {
        let Some(best) = self.successor().await else { return true };
        self.transfer_to(best).await
    }

    /// Hands the leadership to each `transferee`, if it is up to date. Returns if a transfer gets stuck.
    pub(crate) async fn transfer_on_request(&self) {
        let mut transferees = self.transferee.subscribe();
        while let Ok(Some(transferee)) =
            transferees.wait_for(Option::is_some).await.map(|transferee| *transferee)
        {
            self.rest.wake();
            for _ in 0..10 {
                let metrics = self.metrics();
                let is_ready =
                    |(id, end): &(u64, u64)| *id == transferee && *end >= metrics.last_applied.next_index();
                if self.lively_voters(&metrics, false).iter().any(is_ready) {
                    if !self.transfer_to(transferee).await {
                        return;
                    }
                    break;
                }
                tokio::time::sleep(self.shared.config.election / 20).await;
            }
            let _ = self.transferee.send_replace(None);
        }
    }

    async fn transfer_to(&self, best: u64) -> bool {
        let own = self.shared.peers.raft();
        let mut changes = self.raft.server_metrics();
        let moved = async {
            if self.raft.trigger().transfer_leader(best).await.is_err() {
                return;
            }
            while changes.borrow_watched().current_leader == Some(own) {
                if changes.changed().await.is_err() {
                    break;
                }
            }
        };
        tokio::time::timeout(TRANSFER, moved).await.is_ok()
    }
}
