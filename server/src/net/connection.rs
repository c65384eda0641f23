//! Reads the requests of one client, and answers them in their order.
//!
//! A `Produce` begins as soon as it is read, so that many share one sync. Any other request begins
//! when all earlier ones are answered. Invariant: every `Produce` that was read is seen through, even
//! if the client is gone. With `acks=0`, a client may leave at once.

use std::net::SocketAddr;
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use tokio::io::{AsyncWriteExt, BufReader, ReadHalf, WriteHalf};
use tokio::sync::{mpsc, watch};

use super::frames::{self, Socket};
use crate::api::produce::{self, Setbacks};
use crate::api::{self, Hangup, Reply};
use crate::broker::{Broker, Budget, Share};
use crate::limits::REQUEST_BYTES;
use crate::protocol::requests::{Request, decode};

/// The unanswered requests of one connection may have this many bytes.
const OPEN_BYTES: usize = 2 * REQUEST_BYTES;
/// A smaller request never waits for the memory that all connections share. So producers cannot
/// hold up heartbeats.
const SMALL_BYTES: usize = 16 << 10;
/// How long a closing connection waits for the client.
const LINGER: Duration = Duration::from_millis(200);

struct Pending<'a> {
    reply: BoxFuture<'a, Result<Option<Reply>, Hangup>>,
    /// Whether the request can take long, and loses nothing if it is dropped.
    is_waiting: bool,
    _shares: [Share; 2],
}

/// `start` is the beginning of the first request, if it has been read.
pub async fn serve(
    broker: &Broker,
    socket: Socket,
    start: Option<[u8; 4]>,
    from: SocketAddr,
    mut stopping: watch::Receiver<()>,
) -> Result<(), Hangup> {
    let (reading, writing) = tokio::io::split(socket);
    let (queue, queued) = mpsc::unbounded_channel();
    let (is_reading, has_ended) = watch::channel(());
    let mut reading = BufReader::with_capacity(SMALL_BYTES, reading);
    let read = async {
        let ended = tokio::select! {
            ended = read_requests(broker, &mut reading, start, from, &queue) => ended,
            () = queue.closed() => Ok(()),
            _ = stopping.changed() => Ok(()),
        };
        drop((queue, is_reading));
        ended
    };
    let (read, written) = tokio::join!(read, write_replies(writing, queued, has_ended));
    // Closing a socket with unread bytes resets it, and the client could lose the last answers.
    let _ = tokio::time::timeout(LINGER, tokio::io::copy(&mut reading, &mut tokio::io::sink())).await;
    written.and(read)
}

async fn read_requests<'a>(
    broker: &'a Broker,
    socket: &mut BufReader<ReadHalf<Socket>>,
    mut start: Option<[u8; 4]>,
    from: SocketAddr,
    queue: &mpsc::UnboundedSender<Pending<'a>>,
) -> Result<(), Hangup> {
    let (open, setbacks) = (Budget::new(OPEN_BYTES), Setbacks::default());
    let refused = |Hangup(why)| {
        tracing::warn!(%from, why, "a client sent a request that the server cannot take");
        Hangup(why)
    };
    loop {
        let start = match start.take() {
            Some(start) => start,
            None => frames::read_start(socket).await?,
        };
        let length = frames::length(start, REQUEST_BYTES).map_err(refused)?;
        // This also limits the number of requests, because a decoded one is larger than its bytes.
        let own = open.take(length.max(OPEN_BYTES / 64)).await;
        let shared = if length > SMALL_BYTES { broker.requests.take(length).await } else { Share::default() };
        let decoded = decode(&frames::read_body(socket, length).await?);
        let (header, request) = decoded.map_err(|why| refused(Hangup(why.0.to_string())))?;
        metrics::counter!("stonelogd_requests_total", "api" => header.api).increment(1);
        let is_waiting = matches!(request, Request::Fetch(_) | Request::Join(_) | Request::Sync(..));
        let reply = match request {
            Request::Produce(request) => produce::begin(broker, &setbacks, header, request).await.boxed(),
            request => {
                api::answer(broker, header, request, from.ip().to_string()).map(|it| it.map(Some)).boxed()
            }
        };
        let _ = queue.send(Pending { reply, is_waiting, _shares: [own, shared] });
    }
}

async fn write_replies(
    mut socket: WriteHalf<Socket>,
    mut queue: mpsc::UnboundedReceiver<Pending<'_>>,
    mut has_ended: watch::Receiver<()>,
) -> Result<(), Hangup> {
    let mut outcome = Ok(());
    while let Some(Pending { reply, is_waiting, _shares }) = queue.recv().await {
        if is_waiting && outcome.is_err() {
            continue;
        }
        let reply = tokio::select! {
            biased;
            reply = reply => reply,
            _ = has_ended.changed(), if is_waiting => Err(Hangup("the connection is closing".to_string())),
        };
        drop(_shares);
        // After a missing answer, the client would take the next one for it.
        outcome = match (outcome, reply) {
            (Ok(()), Ok(Some(mut reply))) => frames::write(&mut socket, reply.frame()).await,
            (outcome, reply) => outcome.and(reply.map(drop)),
        };
        if outcome.is_err() {
            queue.close();
        }
    }
    let _ = tokio::time::timeout(LINGER, socket.shutdown()).await;
    outcome
}
