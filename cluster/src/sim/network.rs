//! A simulated network. It can delay messages, break connections, and block messages in one
//! direction.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use futures_util::future::BoxFuture;
use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream, duplex};
use tokio::sync::mpsc;

use crate::net::socket::Socket;
use crate::net::transport::{Listener, Transport};
use crate::support::runtime::random;
use crate::support::seed::Stream;

/// The maximum delay of a message while the network has no faults.
const LATENCY: Duration = Duration::from_millis(2);
/// How often a blocked connection checks whether it may send again.
const PAUSE: Duration = Duration::from_millis(50);

/// The connections between the nodes. The nodes are numbered from 1.
#[derive(Debug, Default)]
pub struct Network {
    listeners: Mutex<BTreeMap<usize, mpsc::UnboundedSender<Socket>>>,
    state: Mutex<State>,
    /// Whether one end learns that the other has closed. Otherwise, only its timeouts tell it.
    passes_closes: bool,
    /// With this, each direction between two nodes has its own random numbers.
    seed: Option<u64>,
    numbers: Mutex<BTreeMap<(usize, usize), Stream>>,
    /// For each node, the nodes that it has tried to reach.
    dialled: Mutex<BTreeMap<usize, BTreeSet<usize>>>,
}

#[derive(Debug, Default)]
struct State {
    /// The blocked directions, as (sender, receiver) pairs.
    blocked: BTreeSet<(usize, usize)>,
    /// The nodes whose connections end without a word, until they listen again.
    silent: BTreeSet<usize>,
    /// The maximum delay of a message while the network is slow. `None` means normal speed.
    latency: Option<Duration>,
    /// The number of lost messages per 1,000 messages. A lost message breaks its connection,
    /// because a TCP stream cannot have gaps.
    loss: u64,
    /// The minimum delay of a message.
    distance: Duration,
    /// The bytes per second that a node can send to another node. `None` means no limit.
    rate: Option<u64>,
    /// For each direction, the time at which the bytes that are under way have passed.
    busy: BTreeMap<(usize, usize), tokio::time::Instant>,
}

impl Network {
    /// The network of whole servers.
    pub fn of_servers(seed: u64) -> Network {
        Network { passes_closes: true, seed: Some(seed), ..Network::default() }
    }

    /// The nodes that `from` has tried to reach since the last call.
    pub fn take_dialled(&self, from: usize) -> BTreeSet<usize> {
        self.dialled.lock().unwrap().remove(&from).unwrap_or_default()
    }

    fn random(&self, from: usize, to: usize) -> u64 {
        let Some(seed) = self.seed else { return random() };
        let mut all = self.numbers.lock().unwrap();
        all.entry((from, to)).or_insert_with(|| Stream::new(seed, &format!("link {from} {to}"))).draw()
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap()
    }

    pub fn set_latency(&self, latency: Duration) {
        self.state().latency = Some(latency);
    }

    pub fn set_distance(&self, delay: Duration) {
        self.state().distance = delay;
    }

    pub fn set_rate(&self, bytes_per_second: u64) {
        self.state().rate = Some(bytes_per_second);
    }

    /// Waits until `bytes` have passed a link that all connections between two nodes share.
    async fn pass(&self, from: usize, to: usize, bytes: usize) {
        let Some(rate) = self.state().rate else { return tokio::time::sleep(self.delay(from, to)).await };
        let now = tokio::time::Instant::now();
        let time = Duration::from_micros(bytes as u64 * 1_000_000 / rate);
        let passed = *self
            .state()
            .busy
            .entry((from, to))
            .and_modify(|busy| *busy = now.max(*busy) + time)
            .or_insert(now + time);
        tokio::time::sleep_until(passed).await;
    }

    pub fn set_loss(&self, loss: u64) {
        self.state().loss = loss;
    }

    /// Blocks all messages in one direction: `from` is the sending node, and `to` is the receiving
    /// node.
    pub fn block(&self, from: usize, to: usize) {
        self.state().blocked.insert((from, to));
    }

    /// Splits the nodes into two groups, and blocks all messages between the groups. `side` returns
    /// true for the nodes of the first group.
    pub fn split(&self, nodes: usize, side: impl Fn(usize) -> bool) {
        for from in 1..=nodes {
            (1..=nodes).filter(|to| side(from) != side(*to)).for_each(|to| self.block(from, to));
        }
    }

    /// Call this before a power cut.
    pub fn silence(&self, node: usize) {
        self.state().silent.insert(node);
    }

    /// Ends all faults of the network.
    pub fn heal(&self) {
        *self.state() = State::default();
    }

    fn is_blocked(&self, from: usize, to: usize) -> bool {
        self.state().blocked.contains(&(from, to))
    }

    fn is_lost(&self, from: usize, to: usize) -> bool {
        let loss = self.state().loss;
        loss > 0 && self.random(from, to) % 1000 < loss
    }

    fn delay(&self, from: usize, to: usize) -> Duration {
        let most = self.state().latency.unwrap_or(LATENCY).as_micros() as u64;
        self.state().distance + Duration::from_micros(self.random(from, to) % most)
    }

    /// Transfers bytes in one direction. While that direction is blocked, the bytes are delayed but
    /// not dropped, as in TCP. A long delay may break the connection.
    async fn carry(
        self: Arc<Network>,
        from: usize,
        to: usize,
        mut source: tokio::io::ReadHalf<DuplexStream>,
        mut target: tokio::io::WriteHalf<DuplexStream>,
    ) {
        let mut buffer = vec![0; 16 << 10];
        while let Ok(count @ 1..) = source.read(&mut buffer).await {
            self.pass(from, to, count).await;
            while self.is_blocked(from, to) {
                if self.random(from, to).is_multiple_of(20) {
                    return;
                }
                tokio::time::sleep(PAUSE).await;
            }
            if self.is_lost(from, to) || target.write_all(&buffer[..count]).await.is_err() {
                return;
            }
        }
        // The sender has closed. After a power cut, nothing would tell the receiver.
        if self.passes_closes && !self.is_blocked(from, to) && !self.state().silent.contains(&from) {
            let _ = target.shutdown().await;
        }
    }
}

/// The connection of one node to the simulated network.
#[derive(Debug)]
pub(crate) struct Cable {
    pub(crate) network: Arc<Network>,
    pub(crate) node: usize,
}

impl Transport for Cable {
    fn connect<'a>(&'a self, address: &'a str) -> BoxFuture<'a, io::Result<Socket>> {
        Box::pin(async move {
            // An address is the number of a node, or `127.0.0.NUMBER:PORT`.
            let number = address.trim_start_matches("127.0.0.").split(':').next().unwrap_or_default();
            let (from, to) = (self.node, number.parse::<usize>().map_err(io::Error::other)?);
            self.network.dialled.lock().unwrap().entry(from).or_default().insert(to);
            tokio::time::sleep(self.network.delay(from, to)).await;
            while self.network.is_blocked(from, to) || self.network.is_blocked(to, from) {
                tokio::time::sleep(PAUSE).await;
            }
            let listener = self.network.listeners.lock().unwrap().get(&to).cloned();
            let refused = || io::Error::from(io::ErrorKind::ConnectionRefused);
            let listener = listener.ok_or_else(refused)?;
            let (ours, near) = duplex(256 << 10);
            let (theirs, far) = duplex(256 << 10);
            let (near_read, near_write) = tokio::io::split(near);
            let (far_read, far_write) = tokio::io::split(far);
            // These tasks belong to the network, not to a node, so killing a node does not stop
            // them.
            tokio::spawn(self.network.clone().carry(from, to, near_read, far_write));
            tokio::spawn(self.network.clone().carry(to, from, far_read, near_write));
            listener.send(Box::new(theirs)).map_err(|_| refused())?;
            Ok(Box::new(ours) as Socket)
        })
    }

    fn listen<'a>(&'a self, _address: &'a str) -> BoxFuture<'a, io::Result<Box<dyn Listener>>> {
        let (sender, sockets) = mpsc::unbounded_channel();
        self.network.state().silent.remove(&self.node);
        self.network.listeners.lock().unwrap().insert(self.node, sender);
        Box::pin(async move { Ok(Box::new(Port(sockets)) as Box<dyn Listener>) })
    }
}

struct Port(mpsc::UnboundedReceiver<Socket>);

impl Listener for Port {
    fn address(&self) -> io::Result<SocketAddr> {
        Err(io::ErrorKind::Unsupported.into())
    }

    fn accept(&mut self) -> BoxFuture<'_, io::Result<BoxFuture<'static, io::Result<Socket>>>> {
        Box::pin(async move {
            let socket =
                self.0.recv().await.ok_or_else(|| io::Error::from(io::ErrorKind::ConnectionAborted))?;
            let ready: BoxFuture<'static, io::Result<Socket>> = Box::pin(async move { Ok(socket) });
            Ok(ready)
        })
    }
}
