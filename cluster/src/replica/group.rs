//! Runs one replicated log on this node. The log has four parts: storage, state machine, consensus,
//! and proposer.
//!
//! Invariant: nothing writes to the directory after [`Group::close`] returns. So the log can be
//! reopened safely.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use openraft::async_runtime::watch::WatchReceiver;
use openraft::errors::{InitializeError, RaftError};
use openraft::raft::{AppendEntriesRequest, TransferLeaderRequest, VoteRequest};
use openraft::{EmptyNode, LogIdOptionExt, RaftMetrics, ReadPolicy, ServerState, Snapshot, SnapshotMeta};
use stonelog::Options;
use tokio::sync::{mpsc, oneshot};
use tokio::task::JoinSet;

use crate::config::Config;
use crate::files::space::Space;
use crate::format::ids::Vote;
use crate::format::state::State;
use crate::format::types::Types;
use crate::format::wire::{Answer, Proposed, Reply, Request};
use crate::io::{Io, damaged};
use crate::net::peers::Peers;
use crate::replica::expiry;
use crate::replica::machine::{Applied, Closer, Machine, Raft};
use crate::replica::network::Network;
use crate::replica::proposer::{Proposal, Proposer, QUEUE};
use crate::replica::store::Store;

/// The maximum size of an encoded Raft entry, in bytes. Each entry is stored as one Stonelog
/// record.
const ENTRY_LIMIT: u32 = 48 << 20;

/// A running log.
#[derive(Debug)]
pub(crate) struct Group {
    pub(crate) name: Arc<str>,
    pub(crate) raft: Raft,
    pub(crate) store: Arc<Store>,
    pub(crate) applied: Arc<Applied>,
    pub(crate) io: Io,
    proposals: mpsc::Sender<Proposal>,
    space: Arc<Space>,
    closer: Arc<Closer>,
    tasks: std::sync::Mutex<JoinSet<()>>,
}

/// The data that all logs of a node share.
#[derive(Debug, Clone)]
pub(crate) struct Shared {
    pub(crate) config: Arc<Config>,
    pub(crate) raft: Arc<openraft::Config>,
    pub(crate) peers: Arc<Peers>,
    pub(crate) space: Arc<Space>,
}

impl Group {
    /// Opens the log and starts it. If this node is an initial member of the log, `members` lists
    /// all initial members. Otherwise, `members` is `None`.
    pub(crate) async fn open(
        shared: &Shared,
        name: &str,
        members: Option<BTreeSet<u64>>,
    ) -> io::Result<Group> {
        let io = Io::of(&*shared.config.disk);
        let (config, log) = (shared.config.clone(), name.to_string());
        let (store, machine) = io.run(move || open(&config, &log, io)).await?;
        let applied = machine.applied();
        let closer = Arc::new(machine.closer());
        let name: Arc<str> = name.into();
        let network = Network { log: name.clone(), peers: shared.peers.clone() };
        let id = shared.peers.raft();
        let raft =
            Raft::new(id, shared.raft.clone(), network, store.clone(), machine).await.map_err(other)?;
        if let Some(members) = members {
            let members: BTreeMap<u64, EmptyNode> =
                members.into_iter().map(|id| (id, EmptyNode {})).collect();
            // Every initial member must initialize the log with the same list of members. With
            // different lists, two leaders could be elected.
            match raft.initialize(members).await {
                Ok(()) | Err(RaftError::APIError(InitializeError::NotAllowed(_))) => {}
                Err(error) => return Err(other(error)),
            }
        }
        let (proposals, queue) = mpsc::channel(QUEUE);
        let (expiring, expired) = mpsc::channel(1);
        let proposer = Proposer {
            raft: raft.clone(),
            applied: applied.clone(),
            peers: shared.peers.clone(),
            space: shared.space.clone(),
            queue,
            expired,
        };
        let mut tasks = JoinSet::new();
        crate::runtime::spawn_in(&mut tasks, proposer.run());
        crate::runtime::spawn_in(&mut tasks, purge(raft.clone(), applied.clone(), store.clone()));
        let config = shared.config.clone();
        let retention = expiry::watch(config, raft.clone(), applied.clone(), store.clone(), expiring);
        crate::runtime::spawn_in(&mut tasks, retention);
        let space = shared.space.clone();
        Ok(Group { name, raft, store, applied, io, proposals, space, closer, tasks: tasks.into() })
    }

    pub(crate) fn metrics(&self) -> RaftMetrics<Types> {
        self.raft.metrics().borrow_watched().clone()
    }

    /// The current leader, as far as this node knows. Another node may already know a newer leader.
    pub(crate) fn leader(&self) -> Option<u64> {
        self.raft.server_metrics().borrow_watched().current_leader
    }

    /// Waits until this node learns that another node has replaced `leader`.
    pub(crate) async fn replaced(&self, leader: u64) {
        // The caller may have received `leader` from another node. This node's own information
        // (`known`) may be older. So the new leader must differ from both values.
        let known = self.leader();
        let mut changes = self.raft.server_metrics();
        while changes.changed().await.is_ok() {
            let current = changes.borrow_watched().current_leader;
            if current.is_some() && current != known && current != Some(leader) {
                return;
            }
        }
        // The log has stopped, so this node will never learn about a new leader. Waiting forever is
        // safe, because the caller has its own timeout.
        std::future::pending().await
    }

    /// Waits until the log has stopped because of an error. Returns the error.
    pub(crate) async fn failed(&self) -> String {
        let mut metrics = self.raft.metrics();
        loop {
            if let Err(fatal) = &metrics.borrow_watched().running_state {
                return fatal.to_string();
            }
            if metrics.changed().await.is_err() {
                return "the log stopped".to_string();
            }
        }
    }

    /// Passes an operation to the proposer. If this node is not the leader, the answer is
    /// `NotLeader`. Sets `sent` to `true` when the operation enters the queue. From that moment,
    /// the caller must assume that the operation might reach the log.
    pub(crate) async fn propose(&self, proposed: Proposed, sent: &AtomicBool) -> Answer {
        let (answer, outcome) = oneshot::channel();
        let wait = proposed.wait;
        let proposal = Proposal { proposed, answer };
        let queued = if wait {
            self.proposals.send(proposal).await.map_err(|_| Answer::NotLeader(None))
        } else {
            self.proposals.try_send(proposal).map_err(|error| match error {
                mpsc::error::TrySendError::Full(_) => Answer::Busy,
                mpsc::error::TrySendError::Closed(_) => Answer::NotLeader(None),
            })
        };
        match queued {
            Ok(()) => {
                sent.store(true, Ordering::Relaxed);
                outcome.await.unwrap_or(Answer::Lost)
            }
            Err(answer) => answer,
        }
    }

    /// Returns the Raft read index, for linearizable reads. Every acknowledged record is in an
    /// entry below that index. Only the leader knows the index. Other nodes return `Err`. The error
    /// contains the leader's id, if known.
    pub(crate) async fn read_index(&self) -> Result<u64, Option<u64>> {
        match self.raft.get_read_log_id(ReadPolicy::ReadIndex).await {
            Ok((read, _)) => Ok(read.log_id().index().saturating_add(1)),
            Err(_) => Err(self.leader()),
        }
    }

    /// Answers a request from another node.
    pub(crate) async fn answer(self: Arc<Self>, request: Request) -> Reply {
        let answered = match request {
            Request::Vote { pre, request, .. } => self.vote(pre, request).await,
            Request::Append { request, .. } => self.append(request).await,
            Request::Snapshot { vote, state, .. } => self.install(vote, state).await,
            Request::Transfer { request, .. } => self.transfer(request).await,
            Request::Propose { proposal, .. } => {
                Ok(Reply::Answer(self.propose(proposal, &AtomicBool::default()).await))
            }
            Request::ReadIndex { .. } => Ok(match self.read_index().await {
                Ok(end) => Reply::ReadIndex(end),
                Err(leader) => Reply::Answer(Answer::NotLeader(leader)),
            }),
        };
        answered.unwrap_or_else(|error| Reply::Failed(error.to_string()))
    }

    async fn vote(&self, pre: bool, request: VoteRequest<Types>) -> io::Result<Reply> {
        let response = if pre { self.raft.pre_vote(request).await } else { self.raft.vote(request).await };
        response.map(Reply::Vote).map_err(other)
    }

    async fn append(&self, request: AppendEntriesRequest<Types>) -> io::Result<Reply> {
        let response = self.raft.append_entries(request).await.map_err(other)?;
        Ok(Reply::Append { response, full: self.space.is_full() })
    }

    async fn install(&self, vote: Vote, bytes: bytes::Bytes) -> io::Result<Reply> {
        let state = State::decode(bytes.clone()).map_err(damaged)?;
        let meta = SnapshotMeta { last_log_id: state.applied, last_membership: state.membership };
        let snapshot = Snapshot { meta, snapshot: bytes };
        let response = self.raft.install_full_snapshot(vote, snapshot).await.map_err(other)?;
        Ok(Reply::Snapshot(response.vote))
    }

    async fn transfer(&self, request: TransferLeaderRequest<Types>) -> io::Result<Reply> {
        self.raft.handle_transfer_leader(request).await.map_err(other)?.map_err(other)?;
        Ok(Reply::Transferred)
    }

    /// Transfers the leadership to the most up-to-date follower. If this node is not the leader,
    /// does nothing. Waits at most two seconds for the new leader.
    pub(crate) async fn hand_over(&self) {
        let metrics = self.metrics();
        if metrics.state != ServerState::Leader {
            return;
        }
        let voters: BTreeSet<u64> = metrics.membership_config.voter_ids().collect();
        let replication = metrics.replication.unwrap_or_default();
        let best = replication.iter().filter(|(id, _)| **id != metrics.id && voters.contains(id));
        let Some((best, _)) = best.max_by_key(|(_, matched)| matched.index()) else { return };
        if self.raft.trigger().transfer_leader(*best).await.is_err() {
            return;
        }
        let mut changes = self.raft.server_metrics();
        let moved = async {
            while changes.borrow_watched().current_leader == Some(metrics.id) {
                if changes.changed().await.is_err() {
                    break;
                }
            }
        };
        let _ = tokio::time::timeout(Duration::from_secs(2), moved).await;
    }

    /// Stops the log, and closes its directory. Some tasks of openraft can outlive this call. These
    /// tasks get errors from the closed log.
    pub(crate) async fn close(&self) {
        let _ = self.raft.shutdown().await;
        self.applied.stop();
        self.tasks.lock().unwrap_or_else(std::sync::PoisonError::into_inner).abort_all();
        let (store, closer) = (self.store.clone(), self.closer.clone());
        let closed = self.io.run(move || {
            store.close()?;
            closer.save()
        });
        if let Err(error) = closed.await {
            tracing::warn!(log = %self.name, %error,
                "the log was not closed cleanly, so the next start recovers the log");
        }
    }
}

fn other(error: impl std::error::Error + Send + Sync + 'static) -> io::Error {
    io::Error::other(error)
}

fn open(config: &Config, name: &str, io: Io) -> io::Result<(Arc<Store>, Machine)> {
    let directory = config.directory.join("logs").join(name);
    let log = Options::new()
        .segment_bytes(config.segment_bytes)
        .max_record_bytes(ENTRY_LIMIT)
        .readers_see_appended(true)
        .disk(config.disk.clone())
        .open(directory)?;
    let store = Arc::new(Store::open(log, io)?);
    let machine = Machine::open(store.clone(), &config.disk, &config.directory.join("state"), name)?;
    Ok((store, machine))
}

/// Purges entries that contain only truncated records. An entry can be purged only if a snapshot
/// covers it. This function therefore requests a snapshot first. While openraft sends a snapshot to
/// a follower, it purges nothing. So this function retries the purge.
async fn purge(raft: Raft, applied: Arc<Applied>, store: Arc<Store>) {
    let mut progress = applied.progress();
    let mut done = 0;
    let mut pause = Duration::from_millis(50);
    loop {
        let Ok(now) = progress
            .wait_for(|progress| progress.first_offset > done || progress.stopped)
            .await
            .map(|now| *now)
        else {
            return;
        };
        if now.stopped {
            return;
        }
        let cut = match store.cut(now.first_offset, now.end) {
            Ok(cut) => cut,
            Err(error) => {
                tracing::warn!(%error, "old entries could not be deleted, because they cannot be read");
                return;
            }
        };
        let Some(last) = cut.checked_sub(1).filter(|_| cut > store.indexes().start) else {
            done = now.first_offset;
            pause = Duration::from_millis(50);
            continue;
        };
        let covered = raft.metrics().borrow_watched().snapshot.index() >= Some(last);
        let trigger = raft.trigger();
        let asked = if covered { trigger.purge_log(last).await } else { trigger.snapshot().await };
        if asked.is_err() {
            return;
        }
        tokio::time::sleep(pause).await;
        pause = (pause * 2).min(Duration::from_secs(5));
    }
}
