//! The server side of a connection.
//!
//! On each connection, the server dispatches requests in arrival order, so entries reach the log in
//! order. The server may answer out of order. Invariant: unanswered requests use a bounded amount
//! of memory.

use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use futures_util::future::BoxFuture;
use tokio::io::{AsyncWriteExt, BufReader, BufWriter, WriteHalf, split};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc, oneshot};
use tokio::task::JoinSet;
use tokio::time::Instant;

use crate::format::messages::refusal::Refusal;
use crate::format::messages::wire::{Hello, Reply, Request, UNKNOWN_REQUEST};
use crate::net::frame::{self, Framing, MAX_BYTES, MAX_HELLO_BYTES, PROGRESS};
use crate::net::gate::End;
use crate::net::keys::Credential;
use crate::net::link::report_damage;
use crate::net::peers::Peers;
use crate::net::socket::Socket;
use crate::net::transport::Listener;
use crate::support::io::damaged;

/// A peer must send its `Hello` within this time after it connects.
const GREETING: Duration = Duration::from_secs(5);
/// The maximum number of connections that have not sent their `Hello` yet.
const STRANGERS: usize = 64;
/// The memory limit for unanswered requests, in KiB per connection.
const OPEN_KIB: u32 = 64 << 10;
/// The maximum number of connections from one node. A node normally opens two connections. It can
/// have more during a reconnect.
const CONNECTIONS: usize = 16;
/// While requests keep arriving, the server reports its progress at most this often, and only after
/// `PROGRESS_BYTES` more bytes.
const PROGRESS_PAUSE: Duration = Duration::from_millis(250);
const PROGRESS_BYTES: usize = 4 << 10;

/// Answers requests.
pub(crate) trait Service: Send + Sync + 'static {
    fn answer(&self, peer: &Arc<Hello>, request: Request) -> BoxFuture<'static, Reply>;
}

/// The connections from each node. If a node opens too many, the server closes the oldest one.
#[derive(Debug, Default)]
struct Connections(Mutex<BTreeMap<u64, VecDeque<oneshot::Sender<()>>>>);

impl Connections {
    /// Adds a connection. When the returned receiver completes, the caller must close the
    /// connection.
    fn add(&self, peer: &Hello) -> oneshot::Receiver<()> {
        let (open, closing) = oneshot::channel();
        // All non-members share one connection limit. A limit per id would not work, because a
        // non-member can claim any id.
        let node = if peer.cluster.is_some() { peer.raft } else { 0 };
        let mut nodes = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let connections = nodes.entry(node).or_default();
        connections.retain(|open| !open.is_closed());
        connections.push_back(open);
        if connections.len() > CONNECTIONS {
            connections.pop_front();
        }
        closing
    }
}

/// Accepts connections until this future is dropped.
pub(crate) async fn serve(mut listener: Box<dyn Listener>, peers: Arc<Peers>, service: Arc<dyn Service>) {
    let strangers = Arc::new(Semaphore::new(STRANGERS));
    let open = Arc::new(Connections::default());
    let mut connections = JoinSet::new();
    loop {
        let accepted = listener.accept().await;
        while connections.try_join_next().is_some() {}
        let Ok(permit) = strangers.clone().acquire_owned().await else { return };
        match accepted {
            Ok(ready) => {
                let (peers, service, open) = (peers.clone(), service.clone(), open.clone());
                crate::support::runtime::spawn_in(&mut connections, async move {
                    let greeted = tokio::time::timeout(GREETING, async { greet(ready.await?, &peers).await });
                    let greeted = greeted.await.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into()));
                    drop(permit);
                    let ended = match greeted {
                        Ok((socket, caller)) => {
                            let closing = open.add(&caller.hello);
                            tokio::select! {
                                ended = converse(socket, caller, &peers, service) => ended,
                                _ = closing => Err(io::Error::other("the node opened too many connections")),
                            }
                        }
                        Err(error) => Err(error),
                    };
                    if let Err(error) = ended {
                        tracing::debug!(%error, "connection closed");
                    }
                });
            }
            // Probably this process has too many open files. Try again later.
            Err(error) => {
                tracing::warn!(%error, "a connection was not accepted");
                tokio::time::sleep(Duration::from_millis(100)).await;
            }
        }
    }
}

/// A node that was let in.
struct Caller {
    hello: Arc<Hello>,
    shown: Credential,
}

async fn greet(socket: Socket, peers: &Peers) -> io::Result<(Socket, Caller)> {
    let (mut socket, shown) = match peers.admission.gate() {
        Some(gate) => gate.accept(socket).await?,
        None => (socket, Credential::default()),
    };
    let (_, hello) = frame::read(&mut socket, MAX_HELLO_BYTES)
        .await?
        .ok_or_else(|| io::Error::from(io::ErrorKind::UnexpectedEof))?;
    let peer = Hello::decode(hello).map_err(damaged)?;
    let answer = peers.admission.greet(&peer, &shown);
    frame::write(&mut socket, 0, &answer.encode()).await?;
    socket.flush().await?;
    if let Some(refusal) = answer.refusal {
        return Err(io::Error::new(io::ErrorKind::PermissionDenied, refusal));
    }
    Ok((socket, Caller { hello: Arc::new(peer), shown }))
}

async fn converse(
    socket: Socket,
    caller: Caller,
    peers: &Peers,
    service: Arc<dyn Service>,
) -> io::Result<()> {
    let peer = caller.hello;
    let (reading, writing) = split(socket);
    let mut reading = BufReader::with_capacity(64 << 10, reading);
    let (replies, queue) = mpsc::unbounded_channel();
    let room = Arc::new(Semaphore::new(OPEN_KIB as usize));
    // All tasks end when this function returns.
    let mut tasks = JoinSet::new();
    crate::support::runtime::spawn_in(&mut tasks, write(writing, queue));
    // A non-member may send only a short join request.
    let limit = if peer.cluster.is_some() { MAX_BYTES } else { MAX_HELLO_BYTES };
    let (mut reported, mut received) = (Instant::now(), 0);
    let mut arrived = |number: u64, bytes: usize| {
        received += bytes;
        if received >= PROGRESS_BYTES && reported.elapsed() >= PROGRESS_PAUSE {
            (reported, received) = (Instant::now(), 0);
            if let Ok(permit) = room.clone().try_acquire_owned() {
                let _ = replies.send((PROGRESS, number.to_le_bytes().to_vec(), permit));
            }
        }
    };
    let report = |error: &io::Error| report_damage(peer.member, error);
    while let Some((number, message)) =
        frame::read_watched(&mut reading, Framing::Checked, limit, &mut arrived).await.inspect_err(report)?
    {
        // The gate may have closed since the greeting.
        if !peers.admission.allows(&peer, &caller.shown, End::Listener) {
            return Err(io::Error::new(io::ErrorKind::PermissionDenied, Refusal::no_credential()));
        }
        peers.admission.check_cluster(&peer).map_err(io::Error::other)?;
        peers.admission.check_level(&peer).map_err(io::Error::other)?;
        let kib = u32::try_from(message.len() >> 10).unwrap_or(OPEN_KIB).saturating_add(1).min(OPEN_KIB);
        let permit = room.clone().acquire_many_owned(kib).await.map_err(io::Error::other)?;
        let mut answer = match Request::decode(message) {
            // All logs share the connection, so keep it.
            Err(UNKNOWN_REQUEST) => Box::pin(async { Reply::Failed(UNKNOWN_REQUEST.to_string()) }),
            request => service.answer(&peer, request.map_err(damaged)?),
        };
        // Poll `answer` once before reading the next request. The first poll passes the request to
        // the target log. So each log receives its requests in order. `unconstrained` prevents
        // tokio from delaying the poll.
        match futures_util::poll!(tokio::task::unconstrained(&mut answer)) {
            std::task::Poll::Ready(reply) => {
                let _ = replies.send((number, reply.encode(), permit));
            }
            std::task::Poll::Pending => {
                let replies = replies.clone();
                crate::support::runtime::spawn_in(&mut tasks, async move {
                    let _ = replies.send((number, answer.await.encode(), permit));
                });
            }
        }
        while tasks.try_join_next().is_some() {}
    }
    Ok(())
}

/// The request id, the reply, and a semaphore permit. The permit represents the request's memory
/// use.
type Answered = (u64, Vec<u8>, OwnedSemaphorePermit);

/// Writes the replies. A request counts toward the connection's memory limit until its reply is
/// written. So if a peer stops reading replies, the connection reaches its limit. This node then
/// stops reading the peer's requests.
async fn write(socket: WriteHalf<Socket>, mut queue: mpsc::UnboundedReceiver<Answered>) {
    let mut socket = BufWriter::with_capacity(64 << 10, socket);
    while let Some((number, reply, _permit)) = queue.recv().await {
        let written = async {
            frame::write_framed(&mut socket, Framing::Checked, number, &[reply]).await?;
            if queue.is_empty() { socket.flush().await } else { Ok(()) }
        };
        if written.await.is_err() {
            return;
        }
    }
}
