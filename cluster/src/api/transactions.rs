//! What the coordinator of `stonelogd` needs of a log. Any release may change these functions.
//!
//! Invariant: a log never ends a transaction by itself.

use crate::api::log::ReplicatedLog;
use crate::api::node::Node;
use crate::format::names::split;
use crate::format::operation::Operation;
use crate::format::outcome::Outcome;
use crate::format::parts::transactions::{End, Open, TRANSACTIONS_LEVEL, Transactions};
use crate::host::router::unexpected;
use crate::replica::proposer::{Room, room};
use crate::support::error::Result;

/// A producer that a log remembers.
#[derive(Debug, Clone, Copy, Default)]
pub struct ProducerState {
    /// Its id.
    pub id: u64,
    /// The epoch of its last batch or marker.
    pub epoch: u32,
    /// The number of its last record in that epoch.
    pub sequence: Option<u32>,
    /// The time of its last batch.
    pub millis: Option<u64>,
    /// Whether it has a marker.
    pub is_marked: bool,
    /// The first offset of its open transaction.
    pub first: Option<u64>,
}

#[doc(hidden)]
impl ReplicatedLog {
    /// Writes the marker, unless the log has it. Returns an offset at or after the marker's.
    pub async fn end_transaction(&self, end: End) -> Result<u64> {
        match self.operate(Operation::End(Box::new(end)), self.deadline()).await? {
            Outcome::Written(offset) => Ok(offset),
            outcome => Err(unexpected(&outcome)),
        }
    }

    /// The open transaction of a producer and the next offset, as far as this node knows.
    pub fn open_transaction(&self, producer: u64) -> Result<(Option<Open>, u64)> {
        let group = self.host().logs.running(self.key())?;
        let state = group.applied.state();
        Ok((state.transactions.producers().get(&producer).and_then(|known| known.open), state.next_offset))
    }

    /// This node must have a copy.
    pub async fn transactions(&self) -> Result<Transactions> {
        let (group, _) = self.up_to_date().await?;
        Ok(group.applied.state().transactions.clone())
    }

    /// This node must have a copy.
    pub async fn producers(&self) -> Result<Vec<ProducerState>> {
        let (group, _) = self.up_to_date().await?;
        let state = group.applied.state();
        let participants = state.transactions.producers();
        let silent = participants.keys().copied().filter(|id| state.senders.get(*id).is_none());
        let describe = |id| {
            let known = participants.get(&id).copied().unwrap_or_default();
            let last = state.senders.get(id).and_then(|sender| sender.last());
            let epoch = last.map_or(0, |(epoch, ..)| epoch).max(known.ended.epoch);
            let sequence = last.filter(|(own, ..)| *own == epoch).map(|(_, sequence, _)| sequence);
            let (millis, first) = (last.map(|(.., millis)| millis), known.open.map(|open| open.first));
            ProducerState { id, epoch, sequence, millis, is_marked: known.marked > 0, first }
        };
        Ok(state.senders.ids().chain(silent).map(describe).collect())
    }

    /// Whether a full disk keeps the log from taking records.
    pub fn lacks_space(&self) -> Result<bool> {
        let group = self.host().logs.running(self.key())?;
        let shared = &self.host().shared;
        Ok(shared.space.is_full() || room(&group.raft, &shared.peers, true) == Room::Lacking)
    }

    /// The time in milliseconds since the Unix epoch. If this node's clock disagrees with the others, theirs.
    pub fn agreed_millis(&self) -> u64 {
        let shared = &self.host().shared;
        shared.peers.clocks.agreed_millis(shared.config.disk.now_millis())
    }

    /// What [`Self::agreed_millis`] was `age` milliseconds ago, or earlier. A jump of the clock is no time.
    pub fn agreed_millis_before(&self, age: u64) -> Option<u64> {
        let shared = &self.host().shared;
        let moment = shared.clock.read();
        match shared.peers.clocks.agreed_millis(moment.millis) {
            agreed if agreed == moment.millis => moment.before(age),
            agreed => agreed.checked_sub(age),
        }
    }
}

/// The name of each log that this node leads, with the producer of each transaction that is open there.
pub fn open_transactions(node: &Node) -> Vec<(String, u64, Open)> {
    let (mut all, own) = (Vec::new(), node.host.shared.peers.raft());
    for group in node.host.logs.groups().iter().filter(|group| group.leader() == Some(own)) {
        let state = group.applied.state();
        let producers =
            state.transactions.first_open().into_iter().flat_map(|_| state.transactions.producers());
        let open = producers.filter_map(|(producer, known)| Some((*producer, known.open?)));
        all.extend(open.map(|(producer, open)| (split(&group.name).0.to_string(), producer, open)));
    }
    all
}

/// Whether all members can store transactions.
///
/// # Errors
/// Fails if this node cannot find that out. Its own idea of the level is too low after each start.
pub async fn has_transactions(node: &Node) -> Result<bool> {
    has_level(node, TRANSACTIONS_LEVEL).await
}

/// Whether all members can read this format level.
///
/// # Errors
/// As for [`has_transactions`].
pub async fn has_level(node: &Node, level: u32) -> Result<bool> {
    let deadline = tokio::time::Instant::now() + node.host.timeout();
    Ok(node.level() >= level || node.host.router.latest_catalogue(deadline).await?.level() >= Some(level))
}
