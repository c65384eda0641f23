//! The client side of a connection.
//!
//! Any number of requests can wait for answers at the same time. Requests are sent in FIFO order.
//! Invariant: when the connection ends, every waiting request gets an error.

use std::collections::BTreeMap;
use std::io;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use tokio::io::{AsyncWriteExt, BufReader, BufWriter, ReadHalf, WriteHalf, split};
use tokio::sync::{mpsc, oneshot};
use tokio::task::AbortHandle;
use tokio::time::Instant;

use crate::format::messages::wire::{Hello, Reply, Request};
use crate::net::frame::{self, Framing, MAX_BYTES, MAX_HELLO_BYTES, PROGRESS};
use crate::net::socket::Socket;
use crate::support::io::damaged;

/// The maximum number of requests that wait to be sent.
const QUEUE: usize = 64;

/// A connection counts as broken if no answer arrives within this timeout. The timeout is necessary
/// because the operating system does not detect every broken connection. For example, a firewall
/// may silently drop all packets.
const SILENCE: Duration = Duration::from_secs(2);

/// The requests that wait for an answer. `None` after the connection ended.
type Waiting = Arc<Mutex<Option<Requests>>>;

#[derive(Debug, Default)]
struct Requests {
    /// For each request: where its answer goes, and when the request last made progress.
    answers: BTreeMap<u64, (oneshot::Sender<Bytes>, Instant)>,
    /// The time at which this connection began to wait for an answer. `None` if no request is
    /// pending.
    silent: Option<Instant>,
}

/// An open connection to another node.
#[derive(Debug)]
pub(crate) struct Link {
    /// The `Hello` message that the other node sent.
    pub(crate) peer: Hello,
    frames: mpsc::Sender<(u64, Vec<Bytes>)>,
    waiting: Waiting,
    next: AtomicU64,
    tasks: [AbortHandle; 2],
}

/// A request that waits for its answer.
#[derive(Debug)]
pub(crate) struct Pending {
    number: u64,
    answer: oneshot::Receiver<Bytes>,
    waiting: Waiting,
}

impl Pending {
    pub(crate) async fn reply(mut self) -> io::Result<Reply> {
        let bytes = (&mut self.answer).await.map_err(|_| closed())?;
        Reply::decode(bytes).map_err(damaged)
    }

    /// Waits for the answer until the request has made no progress for the time `patience`. A large
    /// message on a slow link can take much longer than that.
    pub(crate) async fn reply_within(self, patience: Duration) -> io::Result<Reply> {
        let (number, waiting) = (self.number, self.waiting.clone());
        let mut reply = std::pin::pin!(self.reply());
        let mut deadline = Instant::now() + patience;
        loop {
            if let Ok(reply) = tokio::time::timeout_at(deadline, &mut reply).await {
                return reply;
            }
            let moved = lock(&waiting).as_ref().and_then(|requests| Some(requests.answers.get(&number)?.1));
            match moved.map(|moved| moved + patience).filter(|later| *later > deadline) {
                Some(later) => deadline = later,
                None => return Err(io::ErrorKind::TimedOut.into()),
            }
        }
    }
}

impl Drop for Pending {
    /// Unregisters the request, so that a cancelled request does not stay in `answers`.
    fn drop(&mut self) {
        if let Some(requests) = lock(&self.waiting).as_mut() {
            requests.answers.remove(&self.number);
        }
    }
}

/// Reports a connection that ends because of its bytes. Its requests are repeated on a new one.
pub(crate) fn report_damage(member: u64, error: &io::Error) {
    if error.kind() == io::ErrorKind::InvalidData {
        tracing::warn!(name: "stonelog.cluster.bad_message",
            member, %error, "a message from another node was dropped");
    }
}

fn closed() -> io::Error {
    io::Error::new(io::ErrorKind::ConnectionReset, "the connection ended")
}

impl Link {
    /// Exchanges `Hello` messages with the other node. The caller must judge `peer`.
    pub(crate) async fn greet(mut socket: Socket, hello: &Hello) -> io::Result<Link> {
        frame::write(&mut socket, 0, &hello.encode()).await?;
        socket.flush().await?;
        let (_, answer) = frame::read(&mut socket, MAX_HELLO_BYTES).await?.ok_or_else(closed)?;
        let peer = Hello::decode(answer).map_err(damaged)?;
        let (reading, writing) = split(socket);
        let (frames, queue) = mpsc::channel(QUEUE);
        let waiting: Waiting = Arc::new(Mutex::new(Some(Requests::default())));
        let writer = crate::support::runtime::spawn(write(writing, queue, waiting.clone())).abort_handle();
        let reader =
            crate::support::runtime::spawn(read(reading, peer.member, waiting.clone())).abort_handle();
        Ok(Link { peer, frames, waiting, next: AtomicU64::new(1), tasks: [writer, reader] })
    }

    /// Adds a request to the send queue. The queue is FIFO.
    pub(crate) async fn begin(&self, request: &Request) -> io::Result<Pending> {
        let number = self.next.fetch_add(1, Ordering::Relaxed);
        let (sender, answer) = oneshot::channel();
        match lock(&self.waiting).as_mut() {
            Some(requests) => {
                requests.silent.get_or_insert_with(Instant::now);
                requests.answers.insert(number, (sender, Instant::now()));
            }
            None => return Err(closed()),
        }
        let pending = Pending { number, answer, waiting: self.waiting.clone() };
        self.frames.send((number, request.parts())).await.map_err(|_| closed())?;
        Ok(pending)
    }

    pub(crate) async fn call(&self, request: &Request) -> io::Result<Reply> {
        self.begin(request).await?.reply().await
    }

    /// Returns `false` if this node knows that the connection is broken.
    pub(crate) fn is_alive(&self) -> bool {
        let waiting = lock(&self.waiting);
        let silent = waiting.as_ref().map(|requests| requests.silent);
        silent.is_some_and(|silent| silent.is_none_or(|since| since.elapsed() < SILENCE))
    }
}

impl Drop for Link {
    fn drop(&mut self) {
        for task in &self.tasks {
            task.abort();
        }
    }
}

fn lock(waiting: &Waiting) -> std::sync::MutexGuard<'_, Option<Requests>> {
    waiting.lock().unwrap_or_else(PoisonError::into_inner)
}

async fn write(socket: WriteHalf<Socket>, mut queue: mpsc::Receiver<(u64, Vec<Bytes>)>, waiting: Waiting) {
    let mut socket = BufWriter::with_capacity(64 << 10, socket);
    while let Some((number, message)) = queue.recv().await {
        let written = async {
            frame::write_framed(&mut socket, Framing::Checked, number, &message).await?;
            if queue.is_empty() { socket.flush().await } else { Ok(()) }
        };
        if written.await.is_err() {
            break;
        }
    }
    lock(&waiting).take();
}

async fn read(socket: ReadHalf<Socket>, member: u64, waiting: Waiting) {
    let mut socket = BufReader::with_capacity(64 << 10, socket);
    // The requests from the id `first` on wait behind bytes that are moving.
    let moved = |first: u64| {
        if let Some(requests) = lock(&waiting).as_mut() {
            let now = Instant::now();
            requests.silent = requests.silent.map(|_| now);
            requests.answers.range_mut(first..).for_each(|(_, (_, moved))| *moved = now);
        }
    };
    // A large answer holds up all other answers.
    let arrived = |_, bytes| {
        if bytes >= 1 << 10 {
            moved(0)
        }
    };
    let report = |error: &io::Error| report_damage(member, error);
    while let Ok(Some((number, message))) =
        frame::read_watched(&mut socket, Framing::Checked, MAX_BYTES, arrived).await.inspect_err(report)
    {
        if let (PROGRESS, Some(receiving)) = (number, message.first_chunk()) {
            moved(u64::from_le_bytes(*receiving));
            continue;
        }
        let answer = lock(&waiting).as_mut().and_then(|requests| {
            let answer = requests.answers.remove(&number);
            requests.silent = (!requests.answers.is_empty()).then(Instant::now);
            answer
        });
        if let Some((answer, _)) = answer {
            let _ = answer.send(message);
        }
    }
    lock(&waiting).take();
}
