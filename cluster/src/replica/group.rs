//! Runs one replicated log on this node. The log has four parts: storage, state machine, consensus,
//! and proposer.
//!
//! Invariant: nothing writes to the directory after [`Group::close`] returns. So the log can be
//! reopened safely. Invariant: a fenced node answers no request, and a node below its floor helps
//! no candidate that is below that floor.

use std::collections::BTreeSet;
use std::io;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use openraft::async_runtime::watch::WatchReceiver;
use openraft::raft::{AppendEntriesRequest, TransferLeaderRequest, VoteRequest};
use openraft::{RaftMetrics, ReadPolicy, Snapshot, SnapshotMeta};
use tokio::sync::{mpsc, oneshot};
use tokio::task::JoinSet;
use tokio::time::Instant;

use crate::config::Config;
use crate::files::clock::WallClock;
use crate::files::space::Space;
use crate::files::witness::Witness;
use crate::format::ids::{LogId, Vote};
use crate::format::messages::appended::Appended;
use crate::format::messages::wire::{Answer, Proposed, Reply, Request};
use crate::format::state::State;
use crate::format::types::Types;
use crate::net::peers::{Lane, Peers};
use crate::replica::compaction::compactor::Compactor;
use crate::replica::consensus::admission::{Place, Proposal};
use crate::replica::consensus::elections::{Elections, Start};
use crate::replica::consensus::founding::{Founding, first_candidate};
use crate::replica::consensus::levels::FormerLevels;
use crate::replica::consensus::network::Network;
use crate::replica::consensus::rest::Rest;
use crate::replica::consensus::throttle::{Rate, Throttle};
use crate::replica::consensus::trust::Trust;
use crate::replica::map::Map;
use crate::replica::proposer::{Proposer, QUEUE};
use crate::replica::retention::duties;
use crate::replica::retention::expiry;
use crate::replica::retention::holds::{Hold, Holds};
use crate::replica::storage::machine::{Applied, Closer, Files, Machine, Raft};
use crate::replica::storage::read_cache::ReadCache;
use crate::replica::storage::recent::Budget;
use crate::replica::storage::store::Store;
use crate::support::io::{Io, damaged};
use crate::support::rules::{Rule, broken};
use crate::support::runtime::watch;

/// A node whose disk is full takes records only if the leader has committed nothing for this long.
const STUCK: Duration = Duration::from_secs(1);

/// A running log.
#[derive(Debug)]
pub(crate) struct Group {
    pub(crate) name: Arc<str>,
    pub(crate) raft: Raft,
    pub(crate) store: Arc<Store>,
    pub(crate) applied: Arc<Applied>,
    pub(crate) io: Io,
    proposals: mpsc::Sender<Box<Proposal>>,
    pub(crate) shared: Shared,
    /// See `Standing::floor`.
    pub(crate) floor: Option<LogId>,
    /// Whether this node's disk has stopped making progress.
    pub(crate) is_stalled: AtomicBool,
    pub(crate) rest: Arc<Rest>,
    pub(super) elections: Arc<Elections>,
    /// The node that should lead this log, because this node leads too many.
    pub(crate) transferee: watch::Sender<Option<u64>>,
    /// When the log was last offered to its preferred leader.
    pub(crate) offered: Mutex<Option<Instant>>,
    pub(crate) throttle: Arc<Throttle>,
    /// While the disk is full: the leader's commit position, and when it last changed.
    refusing: Mutex<Option<(Option<LogId>, Instant)>>,
    /// A snapshot holds this lock for writing, and new entries hold it for reading.
    installing: tokio::sync::RwLock<()>,
    closer: Arc<Closer>,
    files: Files,
    /// Whether the log is closed. If two tasks close it, the second must wait for the checkpoint.
    closing: tokio::sync::Mutex<bool>,
    tasks: Mutex<JoinSet<()>>,
}

/// The data that all logs of a node share.
#[derive(Debug, Clone)]
pub(crate) struct Shared {
    pub(crate) config: Arc<Config>,
    pub(crate) raft: Arc<openraft::Config>,
    /// Gets each witness that has changed.
    pub(crate) witnesses: mpsc::UnboundedSender<Arc<Witness>>,
    pub(crate) peers: Arc<Peers>,
    pub(crate) space: Arc<Space>,
    pub(crate) clock: Arc<WallClock>,
    pub(crate) holds: Arc<Holds>,
    /// Only one log of a node is scrubbed at a time.
    pub(crate) scrubbing: Arc<tokio::sync::Mutex<()>>,
    /// The logs queue here for a routine scrub, so that many small ones cost little. The value is the
    /// earliest time of the next one.
    pub(crate) scrub_queue: Arc<tokio::sync::Mutex<Option<Instant>>>,
    pub(crate) budget: Arc<Budget>,
    pub(crate) reads: Arc<ReadCache>,
    pub(crate) map: Arc<Map>,
    pub(crate) rate: Arc<Rate>,
    pub(crate) former: Arc<FormerLevels>,
    pub(crate) place: Place,
}

impl Group {
    /// Starts the log. If this node is an initial member of a new log, `members` lists all initial
    /// members. Otherwise, `members` is `None`.
    pub(crate) async fn open(
        shared: &Shared,
        name: &str,
        (store, files, applied): (Arc<Store>, Files, Arc<Applied>),
        members: Option<BTreeSet<u64>>,
    ) -> io::Result<Group> {
        store.cache_within(shared.budget.clone());
        let machine = Machine::new(store.clone(), files.clone(), applied.clone());
        let closer = Arc::new(machine.closer());
        let name: Arc<str> = name.into();
        let network = Network::new(name.clone(), shared.peers.clone(), shared.rate.clone());
        let throttle = network.throttle.clone();
        let floor = shared.peers.ledger.standing(&name).floor.filter(|_| !broken(Rule::Floor));
        let hold = Hold::new(shared.holds.clone(), name.clone(), &store);
        let start = begin(shared, &name, &store, members).await?;
        let raft = Raft::new(shared.peers.raft(), shared.raft.clone(), network, store.clone(), machine);
        let raft = raft.await.map_err(other)?;
        let (proposals, queue) = mpsc::channel(QUEUE);
        let ((expiring, expired), (keeping, pieces)) = (mpsc::channel(1), mpsc::channel(1));
        let (rest, election) = (Arc::<Rest>::default(), shared.config.election);
        let proposer = Proposer {
            rest: rest.clone(),
            election,
            raft: raft.clone(),
            applied: applied.clone(),
            peers: shared.peers.clone(),
            space: shared.space.clone(),
            former: shared.former.clone(),
            place: shared.place,
            queue,
            expired,
            pieces,
        };
        let elections = Arc::new(Elections {
            raft: raft.clone(),
            rest: rest.clone(),
            store: store.clone(),
            peers: shared.peers.clone(),
            trust: Trust::default(),
            election,
            floor,
        });
        let mut tasks = start_tasks(shared, proposer, &store, hold, expiring, keeping);
        crate::support::runtime::spawn_in(&mut tasks, elections.clone().run(start));
        Ok(Group {
            name,
            raft,
            io: store.io,
            store,
            applied,
            proposals,
            shared: shared.clone(),
            floor,
            is_stalled: AtomicBool::new(false),
            rest,
            elections,
            transferee: watch::Sender::default(),
            offered: Mutex::default(),
            throttle,
            refusing: Mutex::default(),
            installing: tokio::sync::RwLock::default(),
            closer,
            files,
            closing: tokio::sync::Mutex::default(),
            tasks: tasks.into(),
        })
    }

    pub(crate) fn is_below_floor(&self) -> bool {
        self.store.witness.seen().last < self.floor
    }

    /// Reads from the store. If an entry is damaged, waits until `deadline` for another node's
    /// copy.
    pub(crate) async fn read<T, W>(&self, deadline: Instant, work: W) -> io::Result<T>
    where
        T: Send + 'static,
        W: Fn(&Store) -> io::Result<T> + Clone + Send + 'static,
    {
        self.store
            .until(work, || {
                Instant::now() < deadline
                    && !self.shared.map.others(&self.name, &self.shared.peers).is_empty()
            })
            .await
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
        // The metrics would wake the caller several times for each entry. All channels of openraft close when
        // it stops, and this one rarely changes before.
        let mut votes = self.raft.watch_vote_progress();
        while votes.changed().await.is_ok() {}
        match &self.raft.metrics().borrow_watched().running_state {
            Err(fatal) => fatal.to_string(),
            Ok(()) => "the log stopped".to_string(),
        }
    }

    /// Passes an operation to the proposer. If this node is not the leader, the answer is
    /// `NotLeader`. Sets `sent` to `true` when the operation enters the queue. From that moment,
    /// the caller must assume that the operation might reach the log.
    pub(crate) async fn propose(&self, proposed: Proposed, sent: &AtomicBool) -> Answer {
        let queued = if proposed.wait {
            let (answer, outcome) = oneshot::channel();
            let queued = self.proposals.send(Box::new(Proposal { proposed, answer })).await;
            queued.map(|()| outcome).map_err(|_| Answer::NotLeader(None))
        } else {
            self.enqueue(proposed)
        };
        match queued {
            Ok(outcome) => {
                sent.store(true, Ordering::Relaxed);
                outcome.await.unwrap_or(Answer::Lost)
            }
            Err(answer) => answer,
        }
    }

    /// Queues an operation, if the queue has room now.
    pub(crate) fn enqueue(&self, proposed: Proposed) -> Result<oneshot::Receiver<Answer>, Answer> {
        let (answer, outcome) = oneshot::channel();
        match self.proposals.try_send(Box::new(Proposal { proposed, answer })) {
            Ok(()) => Ok(outcome),
            Err(mpsc::error::TrySendError::Full(_)) => Err(Answer::Busy),
            Err(mpsc::error::TrySendError::Closed(_)) => Err(Answer::NotLeader(None)),
        }
    }

    /// Returns the Raft read index, for linearizable reads. Every acknowledged record is in an
    /// entry below that index. Only the leader knows the index. Other nodes return `Err`. The error
    /// contains the leader's id, if known.
    pub(crate) async fn read_index(&self) -> Result<u64, Option<u64>> {
        let confirmed = self.raft.get_read_log_id(ReadPolicy::ReadIndex);
        let confirmed = tokio::time::timeout(self.elections.timing().silence(), confirmed).await;
        let (read, _) = confirmed.ok().and_then(Result::ok).ok_or_else(|| self.leader())?;
        // A new leader names its first entry. If that is never committed, the next leader's log can
        // be shorter, and the reader would wait for an index that an idle log never reaches.
        let (read, committed) = (read.log_id(), self.raft.metrics().borrow_watched().local_committed);
        let is_final = committed.is_some_and(|id| id.committed_leader_id() == read.committed_leader_id());
        if is_final || broken(Rule::ReadIndexCommitted) {
            Ok(read.index().saturating_add(1))
        } else {
            Err(None)
        }
    }

    /// Answers a request from another node.
    pub(crate) async fn answer(self: Arc<Self>, request: Request) -> Reply {
        if self.shared.peers.ledger.is_fenced(&self.name) {
            return Reply::Failed("the log is fenced on this node".to_string());
        }
        let answered = match request {
            Request::Vote { pre, is_transfer, request, .. } => self.vote(pre, is_transfer, request).await,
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
            Request::Ask { .. }
            | Request::Ping { .. }
            | Request::Park { .. }
            | Request::InSync { .. }
            | Request::Survey
            | Request::Compare { .. }
            | Request::Inquire { .. } => Err(io::Error::other("the node answers this request, not the log")),
        };
        answered.unwrap_or_else(|error| Reply::Failed(error.to_string()))
    }

    async fn vote(&self, pre: bool, is_transfer: bool, mut request: VoteRequest<Types>) -> io::Result<Reply> {
        if request.last_log_id < self.floor && self.is_below_floor() {
            return Err(io::Error::other("the candidate lacks entries that this node may have lost"));
        }
        // openraft lets a transfer override only the lease of the leader that it names.
        request.leadership_transfer_from =
            is_transfer.then(|| self.raft.server_metrics().borrow_watched().vote);
        if !is_transfer {
            self.wake_leader(&request);
        }
        self.elections.trust.resign(&request.vote);
        // The lease of a parked leader has expired, although its followers are probably well.
        if self.rest.wake() && pre && self.elections.leads() {
            return Err(io::Error::other("the log was parked. Its leader will send a heartbeat"));
        }
        if !is_transfer && self.elections.trusts_until().is_some() {
            return Err(io::Error::other("the log has a leader"));
        }
        self.elections.end_lease().await;
        let response = if pre { self.raft.pre_vote(request).await } else { self.raft.vote(request).await };
        response.map(Reply::Vote).map_err(other)
    }

    /// Passes a candidate's request on to the leader, because the candidate may not reach it. A parked
    /// leader then sends heartbeats, which keep it in office or tell it of its successor. A pre-vote
    /// changes nothing else there, and every version knows it.
    fn wake_leader(&self, request: &VoteRequest<Types>) {
        let peers = self.shared.peers.clone();
        let is_third = |leader: &u64| ![peers.raft(), request.vote.leader_id().node_id].contains(leader);
        let Some(leader) = self.leader().filter(is_third) else { return };
        if !peers.pulses.is_up(leader) || broken(Rule::VotesWakeLeader) {
            return;
        }
        let request = Request::Vote {
            log: self.name.to_string(),
            pre: true,
            is_transfer: false,
            request: request.clone(),
        };
        let patience = self.shared.config.election * 2;
        crate::support::runtime::spawn(async move {
            peers.links.call(leader, Lane::Control, &request, patience).await
        });
    }

    async fn append(&self, request: AppendEntriesRequest<Types>) -> io::Result<Reply> {
        self.elections.trust.hear(request.vote);
        let ids = request.entries.iter().map(|entry| entry.log_id);
        self.refuse_other_history(request.vote, request.prev_log_id.into_iter().chain(ids))?;
        let _installing = if request.entries.is_empty() {
            None
        } else {
            self.rest.wake();
            Some(self.installing.try_read().map_err(|_| io::Error::other("a snapshot is being installed"))?)
        };
        if self.shared.space.is_full() && self.refuses(&request) {
            return Ok(Reply::NoSpace);
        }
        let response = self.raft.append_entries(request).await.map_err(other)?.into();
        Ok(Reply::Append { response, full: self.shared.space.is_full() })
    }

    /// openraft takes any entry at a committed index for its own, and would acknowledge it. But a leader that
    /// a node on an old disk has elected can have others there. `heal::comparison` reports that.
    fn refuse_other_history(&self, leader: Vote, mut ids: impl Iterator<Item = LogId>) -> io::Result<()> {
        let Some(committed) = self.store.witness.committed() else { return Ok(()) };
        let contradicts = |id: LogId| id.index() <= committed.index() && id > committed;
        // A deposed leader can have such entries too, and must hear of its successor.
        if ids.any(contradicts) && self.store.witness.seen().vote <= Some(leader) {
            return Err(io::Error::other(format!(
                "this node has committed other entries, up to {committed}"
            )));
        }
        Ok(())
    }

    /// Whether to refuse entries while the disk is full. Records may use the reserve only if the
    /// leader gets no further without this node. Otherwise, one refused entry could hold up the
    /// `TruncateFront` that frees the space.
    fn refuses(&self, request: &AppendEntriesRequest<Types>) -> bool {
        let Some(last) = request.entries.iter().rfind(|entry| entry.has_data() || entry.is_keep()) else {
            return false;
        };
        let committed = request.leader_commit;
        let mut refusing = self.refusing.lock().unwrap_or_else(PoisonError::into_inner);
        let since =
            refusing.filter(|(known, _)| *known == committed).map_or(Instant::now(), |(_, since)| since);
        *refusing = Some((committed, since));
        let is_new_leader = committed.is_none_or(|id| id.committed_leader_id() != request.vote.leader_id());
        !((is_new_leader || Some(last.log_id) > committed) && since.elapsed() >= STUCK)
    }

    /// Installs a snapshot, unless the log has its last entry. That happens if the leader missed an
    /// answer. The entries then give the same state, and the store never has to keep some behind a snapshot.
    async fn install(&self, vote: Vote, bytes: bytes::Bytes) -> io::Result<Reply> {
        let state = State::decode(bytes.clone()).map_err(damaged)?;
        let _installing = self.installing.write().await;
        // If the entry is there, this commits it, and waits until it is on disk.
        let last = state.applied;
        self.refuse_other_history(vote, last.into_iter())?;
        let probe =
            AppendEntriesRequest { vote, prev_log_id: last, entries: Vec::new(), leader_commit: last };
        match self.raft.append_entries(probe).await.map_err(other)?.into() {
            Appended::Success => return Ok(Reply::Snapshot(vote)),
            Appended::HigherVote(higher) => return Ok(Reply::Snapshot(higher)),
            Appended::Conflict => {}
        }
        let meta = SnapshotMeta { last_log_id: state.applied, last_membership: state.membership };
        let snapshot = Snapshot { meta, snapshot: bytes };
        let response = self.raft.install_full_snapshot(vote, snapshot).await.map_err(other)?;
        Ok(Reply::Snapshot(response.vote))
    }

    async fn transfer(&self, request: TransferLeaderRequest<Types>) -> io::Result<Reply> {
        if *request.to_node_id() == self.shared.peers.raft() && self.is_below_floor() {
            return Err(io::Error::other("this node is still healing, so it cannot lead"));
        }
        self.rest.wake();
        self.elections.trust.resign(request.from_leader());
        self.raft.handle_transfer_leader(request).await.map_err(other)?.map_err(other)?;
        Ok(Reply::Transferred)
    }

    /// Notes that the log has started or stopped on another node, or may have.
    pub(crate) fn note_restart(&self, node: u64) {
        self.elections.trust.doubt(node);
    }

    /// Lets a leader try at once to reach a node that was down.
    pub(crate) fn retry_soon(&self, node: u64) {
        if self.raft.as_leader().is_ok() {
            let raft = self.raft.clone();
            crate::support::runtime::spawn(async move { raft.trigger().reset_backoff([node]).await });
        }
    }

    /// Saves the applied state, even on a full disk. Returns `false` if its entries are not on disk yet.
    pub(crate) async fn save_checkpoint(&self) -> io::Result<bool> {
        let (closer, space) = (self.closer.clone(), self.shared.space.clone());
        self.io.run(move || space.spend(|| closer.save())).await
    }

    /// Stops the log, and closes its directory. Some tasks of openraft can outlive this call. These
    /// tasks get errors from the closed log.
    pub(crate) async fn close(&self) {
        let mut was_closed = self.closing.lock().await;
        self.store.holes.stop();
        let _ = self.raft.shutdown().await;
        self.applied.stop();
        self.tasks.lock().unwrap_or_else(PoisonError::into_inner).abort_all();
        let (store, closer, files) = (self.store.clone(), self.closer.clone(), self.files.clone());
        let closed = self.io.run(move || {
            let _ = store.witness.write().and_then(|()| store.witness.sync());
            let closed = store.close().and_then(|()| closer.save());
            files.close();
            closed
        });
        let closed = closed.await;
        if let (Err(error), false) = (closed, std::mem::replace(&mut *was_closed, true)) {
            tracing::warn!(log = %self.name, %error,
                "the log was not closed cleanly, so the next start recovers the log");
        }
    }
}

/// Every initial member must begin the log with the same list of members. With different lists, two
/// leaders could be elected.
async fn begin(
    shared: &Shared,
    key: &Arc<str>,
    store: &Arc<Store>,
    members: Option<BTreeSet<u64>>,
) -> io::Result<Start> {
    let Some(members) = members else { return Ok(Start::Again) };
    let (own, now_millis, store) = (shared.peers.raft(), shared.config.disk.now_millis(), store.clone());
    let alive: Vec<u64> =
        members.iter().copied().filter(|raft| !shared.peers.pulses.is_down(*raft)).collect();
    let founding =
        Founding { key: key.clone(), own, members, now_millis, is_recovered: shared.map.is_recovered() };
    let is_new = store.io.run(move || founding.begin(&store).map_err(|error| store.failed(error))).await?;
    let preferred =
        shared.map.get(key).and_then(|it| it.wish.nodes.iter().copied().find(|it| alive.contains(it)));
    Ok(match is_new {
        true if preferred.or_else(|| first_candidate(key, &alive)) == Some(own) => Start::AsCandidate,
        true => Start::AsVoter,
        false => Start::Again,
    })
}

fn start_tasks(
    shared: &Shared,
    proposer: Proposer,
    store: &Arc<Store>,
    hold: Hold,
    expiring: mpsc::Sender<expiry::Expired>,
    keeping: mpsc::Sender<Box<Proposal>>,
) -> JoinSet<()> {
    use crate::support::runtime::spawn_in;
    let (Proposer { raft, applied, rest, .. }, mut tasks) = (&proposer, JoinSet::new());
    let config = shared.config.clone();
    spawn_in(&mut tasks, duties::purge(raft.clone(), applied.clone(), store.clone(), Arc::new(hold)));
    store.witness.keep_with(shared.witnesses.clone());
    let (raft, applied, store, space) = (raft.clone(), applied.clone(), store.clone(), shared.space.clone());
    let compactor = Compactor {
        arrivals: Arc::default(),
        config,
        raft,
        applied,
        store,
        space,
        clock: shared.clock.clone(),
        peers: shared.peers.clone(),
        rest: rest.clone(),
        proposer: keeping,
        tally: Arc::default(),
    };
    spawn_in(&mut tasks, expiry::watch(compactor, expiring));
    spawn_in(&mut tasks, proposer.run());
    tasks
}

fn other(error: impl std::error::Error + Send + Sync + 'static) -> io::Error {
    io::Error::other(error)
}
