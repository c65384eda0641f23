//! Reads the requests of one client, and answers them in their order.
//!
//! A `Produce` begins as soon as it is read, so that many share one sync. Any other request begins
//! when all earlier ones are answered, or together with its like: see `line`. Invariant: every
//! `Produce` that was read is seen through, even if the client is gone, unless its place is needed. With `acks=0`, a client may
//! leave at once.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use tokio::io::{AsyncWriteExt, BufReader, ReadHalf, WriteHalf};
use tokio::sync::mpsc;
use tokio::time::Instant;

use super::frames::{self, Socket};
use super::line::{Line, Pending, Replying, Work};
use crate::api::fetch::Sessions;
use crate::api::produce::{self, Retries};
use crate::api::{self, Caller, Hangup, Reply, offsets};
use crate::broker::{Broker, Budget, Share};
use crate::budgets::connections::Ticket;
use crate::protocol::messages::OffsetCommitRequest;
use crate::protocol::requests::Request;
use crate::security::acl::Client;
use crate::support::limits::{PRODUCE_BYTES, REQUEST_BYTES, SMALL_ANSWER_BYTES, STALLED_CLIENT};
use crate::support::system::watch;

/// The unanswered requests of one connection may have this many bytes. A larger request is alone.
const OPEN_BYTES: usize = 2 * REQUEST_BYTES;
/// This many small commits of one connection can share a sync.
const OPEN_COMMITS: usize = 1024;
/// A smaller request never waits for the memory that all connections share. So producers cannot
/// hold up heartbeats.
const SMALL_BYTES: usize = 16 << 10;
/// How long a closing connection waits for the client.
const LINGER: Duration = Duration::from_millis(200);

/// Where a connection comes from.
pub struct Origin<'a> {
    pub from: SocketAddr,
    pub client: Arc<Client>,
    pub listener: Arc<str>,
    pub ticket: &'a Ticket,
}

/// `start` is the beginning of the first request, if it has been read. No request is read after `end`.
pub async fn serve(
    broker: &Broker,
    socket: Socket,
    start: Option<[u8; 4]>,
    origin: Origin<'_>,
    end: impl Future<Output = ()>,
) -> Result<(), Hangup> {
    let from = origin.from;
    let (reading, writing) = tokio::io::split(socket);
    let (queue, queued) = mpsc::unbounded_channel();
    let (is_reading, has_ended) = watch::channel(());
    let mut reading = BufReader::with_capacity(SMALL_BYTES, reading);
    let read = async {
        let ended = tokio::select! {
            biased;
            () = end => Ok(()),
            () = queue.closed() => Ok(()),
            ended = read_requests(broker, &mut reading, start, origin, &queue) => ended,
        };
        drop((queue, is_reading));
        ended
    };
    let (read, written) = tokio::join!(read, write_replies(broker, writing, from, queued, has_ended));
    // Closing a socket with unread bytes resets it, and the client could lose the last answers.
    let _ = tokio::time::timeout(LINGER, tokio::io::copy(&mut reading, &mut tokio::io::sink())).await;
    written.and(read)
}

async fn read_requests<'a>(
    broker: &'a Broker,
    socket: &mut BufReader<ReadHalf<Socket>>,
    mut start: Option<[u8; 4]>,
    Origin { from, client, listener, ticket }: Origin<'_>,
    queue: &mpsc::UnboundedSender<Pending<Work<'a>>>,
) -> Result<(), Hangup> {
    let (open, retries, sessions) = (Budget::new(OPEN_BYTES), Retries::default(), Sessions::default());
    let has_missed_majority = Arc::default();
    loop {
        let start = match start.take() {
            Some(start) => start,
            None => frames::read_start(socket).await?,
        };
        ticket.touch();
        let length =
            frames::length(start, PRODUCE_BYTES).map_err(|Hangup(why)| frames::refuse(None, from, &why))?;
        // This also limits the number of requests, because a decoded one is larger than its bytes.
        let mut own = open.take(length.clamp(OPEN_BYTES / 64, OPEN_BYTES)).await;
        let shared = if length > SMALL_BYTES { broker.requests.take(length).await } else { Share::default() };
        let (header, request) = frames::decode(&frames::read_body(socket, length).await?, from)?;
        metrics::counter!("stonelogd_requests_total", "api" => header.name()).increment(1);
        let caller = Caller {
            broker,
            header,
            host: from.ip(),
            rights: broker.permissions.rights(&client),
            listener: listener.clone(),
            sessions: sessions.clone(),
            has_missed_majority: Arc::clone(&has_missed_majority),
            arrived: Instant::now(),
        };
        let is_waiting = matches!(request, Request::Fetch(_) | Request::JoinGroup(_) | Request::SyncGroup(_));
        let work = match request {
            Request::Produce(request) => {
                let begun = caller.arrived;
                let answer = produce::begin(&caller, &retries, request).await;
                let answer = answer.inspect(move |_| broker.produce_seconds.record(begun.elapsed()));
                Work::Produce(
                    async move { Ok(answer.await?.map(|answer| caller.header.frame(&answer))) }.boxed(),
                )
            }
            Request::OffsetCommit(request) => {
                own.shrink_to((length * 32).max(OPEN_BYTES / OPEN_COMMITS));
                Work::Commit(begin_commit(caller, request).boxed())
            }
            request @ Request::Metadata(_) => Work::Metadata(answer(caller, request)),
            request => Work::Alone(answer(caller, request)),
        };
        let _ = queue.send(Pending { work, is_waiting, _shares: [own, shared] });
    }
}

async fn begin_commit(caller: Caller<'_>, request: OffsetCommitRequest) -> Replying<'_> {
    let caller = caller.renewed();
    let answer = offsets::begin_commit(&caller, request).await;
    async move { Ok(Some(caller.header.frame(&answer.await))) }.boxed()
}

fn answer(caller: Caller<'_>, request: Request) -> Replying<'_> {
    async move { api::answer(&caller.renewed(), request).await.map(Some) }.boxed()
}

/// A client that does not read must not keep the memory of its answer from other clients.
async fn send(
    broker: &Broker,
    socket: &mut WriteHalf<Socket>,
    to: SocketAddr,
    reply: Reply,
) -> Result<(), Hangup> {
    let bytes: usize = reply.iter().map(|chunk| chunk.len()).sum();
    if bytes <= SMALL_ANSWER_BYTES {
        return frames::write(socket, &reply).await;
    }
    let stalled = || async {
        tokio::time::sleep(STALLED_CLIENT).await;
        broker.fetched.needed().await;
        tracing::warn!(%to, bytes, "a client does not read its answer while memory is short, so its connection ends");
    };
    frames::write_unless(socket, &reply, stalled).await
}

async fn write_replies(
    broker: &Broker,
    mut socket: WriteHalf<Socket>,
    from: SocketAddr,
    queue: mpsc::UnboundedReceiver<Pending<Work<'_>>>,
    mut has_ended: watch::Receiver<()>,
) -> Result<(), Hangup> {
    let (mut line, mut outcome) = (Line::new(queue), Ok(()));
    while let Some(Pending { work: reply, is_waiting, _shares }) = line.next().await {
        if is_waiting && outcome.is_err() {
            continue;
        }
        let reply = tokio::select! {
            biased;
            reply = reply => reply,
            _ = has_ended.changed(), if is_waiting => {
                outcome = Err(Hangup("the connection is closing".to_string()));
                continue;
            }
        };
        drop(_shares);
        let (replies, ended) = line.with_answered(reply);
        // After a missing answer, the client would take the next one for it.
        if outcome.is_ok() && !replies.is_empty() {
            outcome = send(broker, &mut socket, from, replies).await;
        }
        // The client must learn at once that this node hangs up, so that it asks another one.
        if ended.is_err() {
            outcome = outcome.and(ended);
            break;
        }
        if outcome.is_err() {
            line.close();
        }
    }
    let _ = tokio::time::timeout(LINGER, socket.shutdown()).await;
    line.abandon().await;
    outcome
}
