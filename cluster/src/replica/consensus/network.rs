//! Sends the requests of openraft to other nodes.
//!
//! Requests that carry entries go over the data connection. They are pipelined: the sender does not
//! wait for each answer. Heartbeats and votes go over the control connection.
//!
//! Invariant: openraft gets no answer while this node is fenced. Invariant: openraft learns that a
//! follower has lost entries only after that follower has fenced itself.

use std::collections::BTreeMap;
use std::io;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use futures_util::stream::{self, FuturesOrdered};
use futures_util::{FutureExt, Stream, StreamExt};
use openraft::base::{BoxFuture, BoxStream};
use openraft::errors::{NetworkError, RPCError, ReplicationClosed, StreamingError, Unreachable};
use openraft::network::{Backoff, RPCOption, RaftNetworkFactory, RaftNetworkV2};
use openraft::raft::{
    AppendEntriesRequest, AppendResult, SnapshotResponse, TransferLeaderRequest, TransferLeaderResponse,
    VoteRequest, VoteResponse,
};

use crate::format::entry::Entry;
use crate::format::ids::{LogId, Vote};
use crate::format::messages::appended::Appended;
use crate::format::messages::health::Question;
use crate::format::messages::wire::{Reply, Request};
use crate::format::types::Types;
use crate::net::link::Link;
use crate::net::peers::{Lane, Peers};
use crate::replica::consensus::commits;
use crate::replica::consensus::throttle::{Rate, Throttle};
use crate::support::io::damaged;

/// The maximum number of in-flight AppendEntries requests per node. Each request carries at most
/// about 1 MiB.
const WINDOW: usize = 16;
/// A stream begins with more than this only after the follower has shown that it can take the entries.
const GUESS_BYTES: usize = 64 << 10;
/// If a request makes no progress for this long, the request is repeated over a new connection.
const SILENCE: Duration = Duration::from_secs(5);
/// The time limit for a heartbeat, on nodes that are not busy.
const HEARTBEAT: Duration = Duration::from_secs(1);
/// The time limit for installing a snapshot. A snapshot can be several megabytes in size.
const INSTALLING: Duration = Duration::from_secs(30);
/// The pause before entries are offered again to a node whose disk is full.
const FULL: Duration = Duration::from_millis(400);

/// For each follower: the last entry that it acknowledged, and this node's vote at that time.
type Acknowledged = Arc<Mutex<BTreeMap<u64, (Vote, Option<LogId>)>>>;
type RpcError = RPCError<Types>;
/// The answer to one AppendEntries request.
type Answered = Result<AppendResult<Types>, RpcError>;

/// Creates connections to the other nodes. Each log has its own `Network`.
#[derive(Debug, Clone)]
pub(crate) struct Network {
    log: Arc<str>,
    peers: Arc<Peers>,
    acknowledged: Acknowledged,
    pub(crate) throttle: Arc<Throttle>,
}

impl Network {
    pub(crate) fn new(log: Arc<str>, peers: Arc<Peers>, rate: Arc<Rate>) -> Network {
        Network { log, peers, acknowledged: Arc::default(), throttle: Arc::new(Throttle::new(rate)) }
    }
}

impl RaftNetworkFactory<Types> for Network {
    type Network = Connection;

    async fn new_client(&mut self, target: u64, _node: &openraft::EmptyNode) -> Connection {
        let Network { log, peers, acknowledged, throttle } = self.clone();
        Connection { log, peers, acknowledged, throttle, target }
    }
}

/// The connection that one log uses to reach one peer.
#[derive(Debug, Clone)]
pub(crate) struct Connection {
    log: Arc<str>,
    peers: Arc<Peers>,
    acknowledged: Acknowledged,
    throttle: Arc<Throttle>,
    target: u64,
}

/// Converts an error for openraft. After `Unreachable`, openraft waits before it tries again.
fn rpc_error(error: io::Error) -> RpcError {
    match error.kind() {
        io::ErrorKind::TimedOut | io::ErrorKind::ConnectionReset => NetworkError::new(&error).into(),
        _ => Unreachable::new(&error).into(),
    }
}

fn unexpected(reply: &Reply) -> io::Error {
    match reply {
        Reply::Failed(why) => io::Error::other(why.clone()),
        Reply::NoSpace => io::Error::new(io::ErrorKind::StorageFull, "the node's disk is full"),
        _ => damaged("the node answered a different request"),
    }
}

/// What the sender must remember about an AppendEntries request.
#[derive(Debug, Clone, Copy)]
struct Sent {
    vote: Vote,
    previous: Option<LogId>,
    last: Option<LogId>,
    /// Whether the follower had acknowledged `previous` when the request was sent.
    is_acknowledged: bool,
}

impl Connection {
    fn check_fence(&self) -> Result<(), RpcError> {
        match self.peers.ledger.is_fenced(&self.log) {
            true => Err(rpc_error(io::Error::other("this node is fenced"))),
            false => Ok(()),
        }
    }

    fn sending(&self, request: &AppendEntriesRequest<Types>) -> Sent {
        let (vote, previous) = (request.vote, request.prev_log_id);
        let acknowledged = self.acknowledged.lock().unwrap_or_else(PoisonError::into_inner);
        let known = acknowledged.get(&self.target).filter(|(then, _)| *then == vote);
        let last = request.entries.last().map(|entry| entry.log_id).or(previous);
        Sent { vote, previous, last, is_acknowledged: known.is_some_and(|(_, known)| previous <= *known) }
    }

    /// Converts the answer to an AppendEntries request.
    async fn answered(&self, sent: Sent, reply: Reply) -> Answered {
        self.check_fence()?;
        let is_full = matches!(reply, Reply::NoSpace);
        let response = self.appended(reply);
        if is_full {
            tokio::time::sleep(FULL).await;
        }
        let response = response?;
        let acknowledged = || self.acknowledged.lock().unwrap_or_else(PoisonError::into_inner);
        match (&response, sent.previous) {
            (Appended::Success, _) => {
                let mut acknowledged = acknowledged();
                let known = acknowledged.entry(self.target).or_insert((sent.vote, None));
                if (sent.vote, sent.last) > *known {
                    *known = (sent.vote, sent.last);
                }
            }
            (Appended::Conflict, Some(entry)) if sent.is_acknowledged => {
                let lost = Question::Lost { vote: sent.vote, entry };
                let told = self.peers.links.ask(self.target, &self.log, lost).await;
                told.map_err(|why| rpc_error(io::Error::other(why)))?;
                acknowledged().remove(&self.target);
            }
            _ => {}
        }
        Ok(response.result(sent.previous, sent.last))
    }

    async fn ask(&self, request: Request, patience: Duration) -> Result<Reply, RpcError> {
        let reply = self.peers.links.call(self.target, Lane::Control, &request, patience).await;
        self.check_fence()?;
        match reply.map_err(rpc_error)? {
            reply @ Reply::Failed(_) => Err(rpc_error(unexpected(&reply))),
            reply => Ok(reply),
        }
    }

    async fn ask_vote(
        &self,
        pre: bool,
        request: VoteRequest<Types>,
        option: &RPCOption,
    ) -> Result<VoteResponse<Types>, RpcError> {
        let is_transfer = request.leadership_transfer_from.is_some();
        let request = Request::Vote { log: self.log.to_string(), pre, is_transfer, request };
        match self.ask(request, option.hard_ttl()).await? {
            Reply::Vote(response) => Ok(response),
            reply => Err(rpc_error(unexpected(&reply))),
        }
    }

    fn appended(&self, reply: Reply) -> Result<Appended, RpcError> {
        match reply {
            Reply::Append { response, full } => {
                self.peers.pulses.report_full(self.target, full);
                Ok(response)
            }
            reply => {
                if let Reply::NoSpace = reply {
                    self.peers.pulses.report_full(self.target, true);
                }
                Err(rpc_error(unexpected(&reply)))
            }
        }
    }

    async fn heartbeat(&self, request: AppendEntriesRequest<Types>) -> Answered {
        if self.peers.pulses.is_down(self.target) {
            return Err(rpc_error(io::Error::other("the node answers no pings")));
        }
        let sent = self.sending(&request);
        let request = Request::Append { log: self.log.to_string(), request };
        let reply = self.ask(request, HEARTBEAT + self.peers.pulses.slack()).await?;
        self.answered(sent, reply).await
    }

    /// Sends an AppendEntries request. Returns a future for the answer.
    async fn send(
        &self,
        link: &Link,
        request: AppendEntriesRequest<Types>,
    ) -> Result<BoxFuture<'static, Answered>, RpcError> {
        self.throttle.pass(self.target, &request.entries).await;
        let sent = self.sending(&request);
        let request = Request::Append { log: self.log.to_string(), request };
        let pending = match tokio::time::timeout(SILENCE, link.begin(&request)).await {
            Ok(pending) => pending.map_err(rpc_error)?,
            Err(_) => return Err(rpc_error(io::ErrorKind::TimedOut.into())),
        };
        let connection = self.clone();
        Ok(Box::pin(async move {
            connection.answered(sent, pending.reply_within(SILENCE).await.map_err(rpc_error)?).await
        }))
    }
}

/// Sends the requests of one stream, and returns the answers in the same order.
struct Pipeline<S> {
    connection: Connection,
    requests: stream::Fuse<S>,
    answers: FuturesOrdered<BoxFuture<'static, Answered>>,
    /// The data connection. `None` until the stream sends its first entries. The stream never
    /// switches to another connection, so its requests arrive in order.
    link: Option<Arc<Link>>,
    ended: bool,
}

enum Event {
    Request(AppendEntriesRequest<Types>),
    Answer(Answered),
    End,
}

impl<S> Pipeline<S>
where
    S: Stream<Item = AppendEntriesRequest<Types>> + Send + Unpin + 'static,
{
    /// Waits for the next event: an answer from the peer, or a request from openraft. While
    /// `WINDOW` requests are in flight, the function waits only for an answer.
    async fn event(&mut self) -> Event {
        let is_full = self.connection.peers.pulses.is_full(self.connection.target) == Some(true);
        let room = self.answers.len() < if is_full { 1 } else { WINDOW } && !self.requests.is_done();
        if self.answers.is_empty() && !room {
            return Event::End;
        }
        std::future::poll_fn(|context| {
            use std::task::Poll;
            if let Poll::Ready(Some(answer)) = self.answers.poll_next_unpin(context) {
                return Poll::Ready(Event::Answer(answer));
            }
            if !room {
                return Poll::Pending;
            }
            match self.requests.poll_next_unpin(context) {
                Poll::Ready(Some(request)) => Poll::Ready(Event::Request(request)),
                Poll::Ready(None) if self.answers.is_empty() => Poll::Ready(Event::End),
                _ => Poll::Pending,
            }
        })
        .await
    }

    async fn send(
        &mut self,
        request: AppendEntriesRequest<Types>,
    ) -> Result<BoxFuture<'static, Answered>, RpcError> {
        let connection = self.connection.clone();
        if let Some(link) = &self.link {
            return connection.send(link, request).await;
        }
        let link = connection.peers.links.link(connection.target, Lane::Data).await.map_err(rpc_error)?;
        self.link = Some(link.clone());
        // openraft searches for a follower's last entry with full requests, and each guess is a new
        // stream. A wrong guess must not use up the network, or the rate of a move.
        if request.entries.iter().map(Entry::bytes).sum::<usize>() > GUESS_BYTES {
            let empty = AppendEntriesRequest { entries: Vec::new(), ..request };
            let answer = connection.send(&link, empty).await?.await;
            if !matches!(answer, Ok(Ok(_))) {
                return Ok(std::future::ready(answer).boxed());
            }
        }
        connection.send(&link, request).await
    }

    async fn next(&mut self) -> Option<Answered> {
        while !self.ended {
            let answer = match self.event().await {
                Event::End => return None,
                Event::Answer(answer) => answer,
                Event::Request(request) if request.entries.is_empty() && self.link.is_none() => {
                    let connection = self.connection.clone();
                    connection.heartbeat(request).await
                }
                Event::Request(request) => match self.send(request).await {
                    Ok(answer) => {
                        self.answers.push_back(answer);
                        continue;
                    }
                    Err(error) => Err(error),
                },
            };
            self.ended = !matches!(answer, Ok(Ok(_)));
            return Some(answer);
        }
        None
    }
}

impl RaftNetworkV2<Types> for Connection {
    type SnapshotData = Bytes;

    async fn append_entries(&mut self, request: AppendEntriesRequest<Types>, option: RPCOption) -> Answered {
        let sent = self.sending(&request);
        let request = Request::Append { log: self.log.to_string(), request };
        let reply = self.ask(request, option.hard_ttl()).await?;
        self.answered(sent, reply).await
    }

    fn stream_append<'s, S>(
        &'s mut self,
        input: S,
        _option: RPCOption,
    ) -> BoxFuture<'s, Result<BoxStream<'s, Answered>, RpcError>>
    where
        S: Stream<Item = AppendEntriesRequest<Types>> + Send + Unpin + 'static,
    {
        let pipeline = Pipeline {
            connection: self.clone(),
            requests: Box::pin(commits::merged(input)).fuse(),
            answers: FuturesOrdered::new(),
            link: None,
            ended: false,
        };
        let answers = stream::unfold(pipeline, |mut pipeline| async move {
            let answer = pipeline.next().await?;
            Some((answer, pipeline))
        });
        let answers: BoxStream<'s, _> = Box::pin(answers);
        async move { Ok(answers) }.boxed()
    }

    async fn vote(
        &mut self,
        request: VoteRequest<Types>,
        option: RPCOption,
    ) -> Result<VoteResponse<Types>, RpcError> {
        self.ask_vote(false, request, &option).await
    }

    async fn pre_vote(
        &mut self,
        request: VoteRequest<Types>,
        option: RPCOption,
    ) -> Result<VoteResponse<Types>, RpcError> {
        self.ask_vote(true, request, &option).await
    }

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: openraft::type_config::alias::SnapshotOf<Types, Bytes>,
        cancel: impl Future<Output = ReplicationClosed> + Send + 'static,
        _option: RPCOption,
    ) -> Result<SnapshotResponse<Types>, StreamingError<Types>> {
        let request = Request::Snapshot { log: self.log.to_string(), vote, state: snapshot.snapshot };
        let sent = self.peers.links.call(self.target, Lane::Data, &request, INSTALLING);
        let reply = tokio::select! {
            biased;
            closed = cancel => return Err(closed.into()),
            reply = sent => reply.map_err(|error| Unreachable::new(&error))?,
        };
        match reply {
            Reply::Snapshot(vote) => Ok(SnapshotResponse::new(vote)),
            reply => Err(Unreachable::new(&unexpected(&reply)).into()),
        }
    }

    async fn transfer_leader(
        &mut self,
        request: TransferLeaderRequest<Types>,
        option: RPCOption,
    ) -> Result<TransferLeaderResponse<Types>, RpcError> {
        let request = Request::Transfer { log: self.log.to_string(), request };
        match self.ask(request, option.hard_ttl()).await? {
            Reply::Transferred => Ok(Ok(())),
            reply => Err(rpc_error(unexpected(&reply))),
        }
    }

    /// The pause before the next attempt to reach a node. While the node is down, the pings wait
    /// for it on behalf of all logs, and [`Group::retry_soon`](super::group::Group) ends the pause.
    fn backoff(&self) -> Option<Backoff> {
        let (peers, target) = (self.peers.clone(), self.target);
        let pause = move || Duration::from_millis(if peers.pulses.is_down(target) { 3000 } else { 100 });
        Some(Backoff::new(std::iter::repeat_with(pause)))
    }
}
