//! Appends entries on the leader. Every operation goes through this module.
//!
//! The proposer batches pending operations into one entry. It builds the next entry only after the
//! previous entry is applied, so it always sees the current state. It uses that state to detect
//! retries and to check expected offsets. Invariant: if the leader changes after these checks but
//! before the append, openraft's `with_leader` check rejects the entry.

use std::collections::BTreeSet;
use std::ops::RangeInclusive;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use openraft::async_runtime::watch::WatchReceiver;
use openraft::errors::ClientWriteError;
use openraft::impls::ProgressResponder;
use tokio::sync::{mpsc, oneshot};
use tokio::time::Instant;

use crate::files::space::Space;
use crate::format::ids::LeaderId;
use crate::format::messages::wire::{Answer, Proposed};
use crate::format::operation::Operation;
use crate::format::parts::values::cost;
use crate::net::peers::Peers;
use crate::replica::consensus::admission::{Gathered, Limits, Place, Proposal, gather};
use crate::replica::consensus::levels::FormerLevels;
use crate::replica::consensus::rest::Rest;
use crate::replica::consensus::trust::PATIENCE;
use crate::replica::retention::expiry::Expired;
use crate::replica::storage::machine::{Applied, Raft};
use crate::support::io::Io;
use crate::support::rules::{Rule, broken};

/// The capacity of the proposal queue. When the queue is full, a caller either waits or gets the
/// answer `Busy`.
pub(crate) const QUEUE: usize = 4096;
/// The proposer stops adding operations when an entry reaches a size in this range. One entry is in
/// flight at a time, so a long round trip needs large entries. But a read checks a whole entry.
const ENTRY_BYTES: RangeInclusive<usize> = 1 << 20..=8 << 20;
/// An entry may grow by this much for each microsecond of the round trip.
const BYTES_EACH_MICRO: usize = 400;
/// After an entry that took this long, the next one is half as large. The link may be slow.
const SLOW: Duration = Duration::from_millis(250);
/// See [`Linger`].
const LONGEST_LINGER: Duration = Duration::from_millis(5);
/// A leader that cannot take entries yet looks this often whether its callers should try elsewhere.
const LOOK: Duration = Duration::from_millis(500);
/// They should after this many election timeouts, even if the other nodes answer pings.
const MOST_WAIT: u32 = 12;

/// Turns proposals into entries while this node is the leader.
#[derive(Debug)]
pub(crate) struct Proposer {
    pub(crate) raft: Raft,
    pub(crate) applied: Arc<Applied>,
    pub(crate) peers: Arc<Peers>,
    pub(crate) space: Arc<Space>,
    pub(crate) rest: Arc<Rest>,
    pub(crate) former: Arc<FormerLevels>,
    pub(crate) place: Place,
    pub(crate) election: Duration,
    /// With boxes, because an empty queue keeps room for 32 of its items.
    pub(crate) queue: mpsc::Receiver<Box<Proposal>>,
    /// Receives reports about expired records from `expiry::watch`.
    pub(crate) expired: mpsc::Receiver<Expired>,
    /// Receives the pieces of compaction. Each gets an entry of its own.
    pub(crate) pieces: mpsc::Receiver<Box<Proposal>>,
}

impl Proposer {
    pub(crate) async fn run(mut self) {
        let (mut most_bytes, mut left_over) = (*ENTRY_BYTES.start(), None);
        let mut linger = Linger::default();
        loop {
            let first = tokio::select! {
                biased;
                Some(expired) = self.expired.recv() => {
                    self.delete(expired).await;
                    continue;
                }
                Some(piece) = self.pieces.recv() => {
                    if let Ok(leader) = self.lead().await {
                        self.propose(leader, vec![*piece]).await;
                    }
                    continue;
                }
                () = std::future::ready(()), if left_over.is_some() => left_over.take(),
                first = self.queue.recv() => first.map(|first| *first),
            };
            let Some(first) = first else { return };
            // Some writers have just received an answer, and will now send their next record. Let
            // these writers run first, so that their records go into the current entry.
            // After a large one, they would only keep the disk waiting.
            if size(&first) < most_bytes / 2 {
                tokio::task::yield_now().await;
            }
            let (mut proposals, bytes) = self.collect(first, most_bytes, &mut linger).await;
            // A consumer takes 1 MiB of a partition at a time. It would read a larger entry twice.
            if bytes > most_bytes && proposals.len() > 1 && proposals.last().is_some_and(is_batch) {
                left_over = proposals.pop();
            }
            // If a caller has stopped waiting, do not append its records.
            proposals.retain(|proposal| !proposal.answer.is_closed());
            let begun = Instant::now();
            let batches = proposals.iter().filter(|proposal| is_batch(proposal)).count();
            match self.lead().await {
                Ok(leader) => self.propose(leader, proposals).await,
                Err(other) => {
                    for proposal in proposals {
                        let _ = proposal.answer.send(Answer::NotLeader(other));
                    }
                }
            }
            linger.note_commit(batches, self.queue.len(), begun.elapsed());
            if bytes >= most_bytes {
                most_bytes = next_size(most_bytes, begun.elapsed(), self.peers.pulses.round_trip());
            }
        }
    }

    /// Takes proposals until they have `most_bytes`. Also returns their size.
    async fn collect(
        &mut self,
        first: Proposal,
        most_bytes: usize,
        linger: &mut Linger,
    ) -> (Vec<Proposal>, usize) {
        let (mut bytes, mut proposals, mut waiting) = (size(&first), vec![first], None);
        while bytes < most_bytes {
            let next = match (self.queue.try_recv(), linger.patience(proposals.len())) {
                (Ok(next), _) => Some(next),
                (Err(_), None) => None,
                (Err(_), Some(patience)) => {
                    let since = *waiting.get_or_insert_with(Instant::now);
                    tokio::time::timeout_at(since + patience, self.queue.recv()).await.ok().flatten()
                }
            };
            let Some(next) = next else { break };
            bytes += size(&next);
            proposals.push(*next);
        }
        waiting.into_iter().for_each(|since| linger.note_wait(since.elapsed()));
        (proposals, bytes)
    }

    /// Deletes expired records. If a consumer still needs a record, the record stays until it
    /// exceeds a `max_held_*` limit.
    async fn delete(&self, expired: Expired) {
        let Ok(leader) = self.lead().await else { return };
        let (end, held) = {
            let state = self.applied.state();
            let end = expired.end_in(&state);
            if end <= state.first_offset {
                return;
            }
            (end, state.consumers.iter().find(|(_, position)| **position < end).map(|(name, _)| name.clone()))
        };
        if let Some(consumer) = held {
            tracing::warn!(
                consumer,
                removed_below = end,
                "removing records that a consumer still needs, because they exceed max_held_bytes or max_held_age"
            );
        }
        let (answer, _) = oneshot::channel();
        let proposed = Proposed::alone(Operation::TruncateFront { offset: end });
        self.propose(leader, vec![Proposal { proposed, answer }]).await;
    }

    /// Returns the leader id if this node is the leader. A new leader waits until it has applied an
    /// entry from its own term. After this wait, the leader's state includes every write that
    /// earlier leaders acknowledged.
    async fn lead(&self) -> Result<LeaderId, Option<u64>> {
        self.rest.wake();
        if self.rest.was_parked_within(self.election) {
            // Another node may have taken over meanwhile, so only a new answer counts.
            self.patiently(self.lease_renewed(self.election)).await;
        } else if self.reaches_majority() {
            self.patiently(self.lease_renewed(self.election * PATIENCE)).await;
        }
        let leader = self.raft.as_leader().map_err(|other| other.leader_id)?.to_committed_leader_id();
        if broken(Rule::SettledLeader) {
            return Ok(leader);
        }
        let mut progress = self.applied.progress();
        let settled = progress.wait_for(|progress| progress.leader == Some(leader));
        self.patiently(settled.map(|settled| settled.is_ok())).await.filter(|is_ok| *is_ok).ok_or(None)?;
        Ok(leader)
    }

    /// Waits for `ready`, as long as the other nodes may only be busy. A refusal would send the
    /// callers to look for another leader, and there is none.
    async fn patiently<T>(&self, ready: impl Future<Output = T>) -> Option<T> {
        let (begun, mut ready) = (Instant::now(), pin!(ready));
        loop {
            if let Ok(ready) = tokio::time::timeout(LOOK, &mut ready).await {
                return Some(ready);
            }
            let is_late = begun.elapsed() >= self.election * MOST_WAIT + self.peers.pulses.slack() * 2;
            if is_late || self.raft.as_leader().is_err() || !self.reaches_majority() {
                return None;
            }
            // Without a new entry the log looks idle, and a parked one sends no heartbeats.
            self.rest.wake();
        }
    }

    fn reaches_majority(&self) -> bool {
        let metrics = self.raft.server_metrics();
        self.peers.pulses.reach_majority(metrics.borrow_watched().membership_config.membership())
    }

    /// Waits until a majority has answered within `age`. openraft takes no entry without a lease, and
    /// that of a parked or a busy leader expires.
    async fn lease_renewed(&self, age: Duration) {
        // The age counts only until now, because a round trip can take longer than the limit.
        let begun = Instant::now();
        let is_fresh = |heard| openraft::Instant::elapsed(&heard) < age + begun.elapsed();
        let mut metrics = self.raft.metrics();
        // The only voter needs no lease, and nobody would ever renew it.
        if metrics.borrow_watched().membership_config.voter_ids().all(|voter| voter == self.peers.raft()) {
            return;
        }
        while self.raft.as_leader().is_ok_and(|leader| !leader.last_quorum_acked().is_some_and(is_fresh)) {
            if metrics.changed().await.is_err() {
                return;
            }
        }
    }

    async fn propose(&self, leader: LeaderId, mut proposals: Vec<Proposal>) {
        let (full, low) = (self.disk_is_full(), self.space.is_low());
        let is_level_unknown = !self.peers.knows_level();
        let level = self.former.limit(self.peers.level(), &self.raft);
        let millis = self.peers.clocks.agreed_millis(self.space.disk().now_millis());
        let place = Some(self.place);
        let limits = Limits { full, low, level, is_level_unknown, term: leader.term, millis, place };
        if proposals.iter().any(|proposal| proposal.must_adapt(limits)) {
            let adapt = move || {
                proposals.retain_mut(|proposal| proposal.adapt(limits).is_ok());
                Ok(proposals)
            };
            proposals = Io::of(self.space.disk()).run(adapt).await.unwrap_or_default();
        }
        let Gathered { mut batch, writers, held, .. } = gather(&self.applied.state(), proposals, limits);
        batch.expected = Some((leader, self.applied.state().next_offset));
        // Without writers, the entry is empty. Its commit proves that this node still leads.
        if writers.is_empty() && held.is_empty() {
            return;
        }
        let (responder, outcome) = ProgressResponder::complete_only();
        let sent = self.raft.write(batch.finish()).with_leader(leader).responder(responder).await;
        let answer = match sent {
            Err(_) => Answer::Lost,
            Ok(()) => match outcome.await {
                Ok(Ok(response)) => {
                    for (operation, answer) in writers {
                        let outcome = response.data.get(operation).cloned();
                        let _ = answer.send(outcome.map_or(Answer::Lost, Answer::Outcome));
                    }
                    for (known, answer) in held {
                        let _ = answer.send(known);
                    }
                    return;
                }
                Ok(Err(ClientWriteError::ForwardToLeader(other))) => Answer::NotLeader(other.leader_id),
                Ok(Err(ClientWriteError::PreconditionFailed(_))) => Answer::NotLeader(None),
                // The outcome is unknown. Another node may have stored the entry, so the cluster
                // may still commit it.
                _ => Answer::Lost,
            },
        };
        for (_, waiting) in writers {
            let _ = waiting.send(answer.clone());
        }
        for (known, waiting) in held {
            let is_repetition = matches!(known, Answer::Outcome(_));
            let _ = waiting.send(if is_repetition { answer.clone() } else { Answer::NotLeader(None) });
        }
    }

    /// Whether this node's disk is full, or too few voters have space. A full disk does not block
    /// all operations. For example, the leader still accepts `TruncateFront`, which frees space.
    fn disk_is_full(&self) -> bool {
        // A parked log gets no answers to heartbeats. But a ping would have reported a full disk.
        let has_rested = self.rest.was_parked_within(self.election);
        let is_full = |voter| {
            self.peers
                .pulses
                .is_full(voter)
                .or((has_rested && self.peers.pulses.is_up(voter)).then_some(false))
        };
        self.space.is_full() || judge(&self.raft, is_full, true) == Room::Lacking
    }
}

/// Decides whether the next entry waits for the producers that have just got their answers.
///
/// A Kafka producer keeps five requests open. Without a wait, those that it sends during a commit
/// and those that it sends after it take turns, so each sync covers half of them.
#[derive(Debug, Default)]
struct Linger {
    /// The number of proposals that were open at the end of the last commit.
    expected: usize,
    /// A longer wait costs more than it saves.
    patience: Duration,
    /// Rises fast with each wait in vain, and falls slowly with each other one.
    doubt: u32,
    /// This many more entries do not wait.
    pause: u32,
}

impl Linger {
    /// How long an entry with this many proposals waits for more.
    fn patience(&self, proposals: usize) -> Option<Duration> {
        (self.pause == 0 && proposals < self.expected).then_some(self.patience)
    }

    fn note_commit(&mut self, batches: usize, queued: usize, took: Duration) {
        self.expected = if batches > 0 { batches + queued } else { 0 };
        self.patience = (took * 3 / 4).min(LONGEST_LINGER);
        self.pause = self.pause.saturating_sub(1);
    }

    fn note_wait(&mut self, took: Duration) {
        if took < self.patience {
            self.doubt = self.doubt.saturating_sub(1);
        } else {
            self.doubt = (self.doubt + 4).min(32);
            self.pause = 1 << (self.doubt / 4);
        }
    }
}

/// Whether the voters can take records.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Room {
    /// The voters that have space form a quorum.
    Enough,
    /// Some voter's disk is full, and the others form no quorum.
    Lacking,
    /// Too few voters answer, but no disk is known to be full.
    Unknown,
}

/// Judges the disks of the voters. `has_space` is the state of this node's own disk.
pub(crate) fn room(raft: &Raft, peers: &Peers, has_space: bool) -> Room {
    judge(raft, |voter| peers.pulses.is_full(voter), has_space)
}

fn judge(raft: &Raft, is_full: impl Fn(u64) -> Option<bool>, has_space: bool) -> Room {
    let metrics = raft.server_metrics();
    let metrics = metrics.borrow_watched();
    let is_full = |voter: u64| if voter == metrics.id { Some(!has_space) } else { is_full(voter) };
    let is_quorum = |voters: &BTreeSet<u64>| {
        voters.iter().filter(|voter| is_full(**voter) == Some(false)).count() * 2 > voters.len()
    };
    let members = metrics.membership_config.membership();
    if members.get_joint_config().iter().all(is_quorum) {
        Room::Enough
    } else if members.voter_ids().any(|voter| is_full(voter) == Some(true)) {
        Room::Lacking
    } else {
        Room::Unknown
    }
}

/// The size limit of the next entry, after a full one of this size took the time `took`.
fn next_size(bytes: usize, took: Duration, round_trip: Duration) -> usize {
    let useful =
        usize::try_from(round_trip.as_micros()).unwrap_or(usize::MAX).saturating_mul(BYTES_EACH_MICRO);
    let wanted = if took > SLOW { bytes / 2 } else { useful.min(bytes * 2) };
    wanted.clamp(*ENTRY_BYTES.start(), *ENTRY_BYTES.end())
}

fn is_batch(proposal: &Proposal) -> bool {
    matches!(proposal.proposed.operation, Operation::Kafka { .. })
}

/// A Kafka batch counts with its unpacked size. That limits the memory of readers, and the number of
/// records in an entry (`MOST_RECORDS`).
fn size(proposal: &Proposal) -> usize {
    let bytes = proposal.proposed.records.bytes();
    let more = match &proposal.proposed.operation {
        Operation::Put { conditions, changes } => conditions.iter().chain(changes).map(cost).sum(),
        Operation::Kafka { unpacked, .. } => (*unpacked as usize).saturating_sub(bytes),
        _ => 0,
    };
    32 + more + bytes
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::format::kafka::check::{Rules, check};
    use crate::format::kafka::codecs::Codec;

    #[test]
    fn a_compressed_batch_fills_an_entry_by_its_unpacked_size() {
        let batch = crate::format::kafka::tests::batch(Codec::Zstd, None, &[(0, [0; 9000]); 10]);
        let proposed = check(&batch, &Rules::default()).unwrap().propose();
        assert!(batch.len() < 900 && size(&Proposal { proposed, answer: oneshot::channel().0 }) > 90_000);
    }

    #[test]
    fn an_entry_waits_for_answered_producers_only_while_they_come_back_in_time() {
        let (mut linger, commit) = (Linger::default(), Duration::from_millis(4));
        linger.note_commit(0, 3, commit);
        assert_eq!(linger.patience(1), None);
        linger.note_commit(2, 3, commit);
        assert_eq!([linger.patience(4), linger.patience(5)], [Some(commit * 3 / 4), None]);
        let mut waits = |took: Duration| {
            let has_waited = |_: &u32| {
                linger.note_commit(2, 3, commit);
                linger.patience(3).inspect(|_| linger.note_wait(took)).is_some()
            };
            (0..1000).filter(has_waited).count()
        };
        let (soon, late) = (commit / 9, commit);
        assert_eq!([soon, late, late, soon, soon].map(&mut waits), [1000, 10, 4, 954, 1000]);
    }

    #[test]
    fn entries_grow_with_the_round_trip_and_shrink_on_a_slow_link() {
        let cases = [(1, 30, 0), (1, 30, 20), (8, 60, 50), (8, 900, 50)];
        let millis = Duration::from_millis;
        let sizes = cases.map(|(mib, took, trip)| next_size(mib << 20, millis(took), millis(trip)) >> 20);
        assert_eq!(sizes, [1, 2, 8, 4]);
    }
}
