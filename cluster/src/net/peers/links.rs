//! Owns the connections to the other nodes, and sends requests on them.
//!
//! Invariant: there is one connection for each peer and [`Lane`], which all logs share. So large
//! messages cannot delay votes and heartbeats.

use std::collections::BTreeMap;
use std::io;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use tokio::sync::OwnedMutexGuard;
use tokio::task::JoinHandle;

use crate::format::messages::health::{Question, Told};
use crate::format::messages::inquiry::{Inquiry, Wire};
use crate::format::messages::wire::{Reply, Request};
use crate::net::keys::Credential;
use crate::net::link::Link;
use crate::net::notices::Notices;
use crate::net::peers::addresses::Addresses;
use crate::net::peers::admission::Admission;
use crate::net::peers::identity::OwnIdentity;
use crate::net::transport::Transport;
use crate::support::lock;
use crate::support::runtime::watch;

/// The time limit for connecting to a node.
const CONNECTING: Duration = Duration::from_secs(2);
/// The time limit for an answer to a `Question`, as long as no bytes move.
const ASKING: Duration = Duration::from_secs(3);

/// The purpose of a connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Lane {
    /// Votes, heartbeats, and other small requests that are urgent.
    Control,
    /// Entries and appends.
    Data,
}

type Slot = Arc<tokio::sync::Mutex<Option<Arc<Link>>>>;

#[derive(Debug)]
pub(crate) struct Links {
    transport: Arc<dyn Transport>,
    identity: Arc<OwnIdentity>,
    addresses: Addresses,
    admission: Arc<Admission>,
    links: Mutex<BTreeMap<(u64, Lane), Slot>>,
    /// Why the last attempt to connect to a node failed.
    failures: Mutex<BTreeMap<u64, String>>,
    notices: Notices,
    /// Whether a test has disconnected this node from the other nodes. See `Node::cut_off`.
    cut: watch::Sender<bool>,
}

impl Links {
    pub(super) fn new(
        transport: Arc<dyn Transport>,
        identity: Arc<OwnIdentity>,
        addresses: Addresses,
        admission: Arc<Admission>,
    ) -> Links {
        let (links, failures, notices, cut) = Default::default();
        Links { transport, identity, addresses, admission, links, failures, notices, cut }
    }

    /// Connects to the node at `address`.
    ///
    /// # Errors
    /// Returns `PermissionDenied` if the peer rejects this node. Returns `InvalidData` if this node
    /// rejects the peer, or if the peer belongs to another cluster. Returns `WouldBlock` if the
    /// peer lets this node in after [`OwnIdentity::save_ledger`].
    pub(crate) async fn dial(&self, address: &str) -> io::Result<Link> {
        self.dial_node(address, self.addresses.raft_at(address).unwrap_or(0)).await
    }

    /// Opens a connection, and exchanges the greetings.
    async fn dial_node(&self, address: &str, raft: u64) -> io::Result<Link> {
        if *self.cut.borrow() {
            return Err(io::Error::new(
                io::ErrorKind::NotConnected,
                "this node is disconnected from the network",
            ));
        }
        let reached = tokio::time::timeout(CONNECTING, async {
            let (socket, shown) = match self.admission.gate() {
                Some(gate) => gate.connect(&*self.transport, address).await?,
                None => (self.transport.connect(address).await?, Credential::default()),
            };
            Ok((Link::greet(socket, &self.identity.hello_to(raft)).await?, shown))
        });
        let reached: io::Result<_> = reached.await.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into()));
        // Waiting cures a node that is down, but not a wrong port or certificate.
        let (mut link, shown) = reached.inspect_err(|why| {
            if why.kind() == io::ErrorKind::InvalidData && self.notices.is_news(address, &why.to_string()) {
                tracing::warn!(name: "stonelog.cluster.bad_peer",
                    address, %why, "this node cannot use the address of a peer");
            }
        })?;
        self.admission.judge_answer(address, &mut link.peer, &shown)?;
        Ok(link)
    }

    /// Returns the connection to a node. Opens a new connection if necessary.
    pub(crate) async fn link(self: &Arc<Self>, raft: u64, lane: Lane) -> io::Result<Arc<Link>> {
        let slot = lock(&self.links).entry((raft, lane)).or_default().clone();
        let slot = slot.lock_owned().await;
        let is_usable = |link: &&Arc<Link>| link.is_alive() && self.admission.check_level(&link.peer).is_ok();
        if let Some(link) = slot.as_ref().filter(is_usable) {
            return Ok(link.clone());
        }
        self.clone().fill(slot, raft).await.map_err(io::Error::other)?
    }

    /// Dials in a task of its own. A heartbeat may give up sooner than a connection can be made.
    fn fill(
        self: Arc<Self>,
        mut slot: OwnedMutexGuard<Option<Arc<Link>>>,
        raft: u64,
    ) -> JoinHandle<io::Result<Arc<Link>>> {
        crate::support::runtime::spawn(async move {
            let link = self.connect(raft).await;
            match &link {
                Ok(_) => lock(&self.failures).remove(&raft),
                Err(error) => lock(&self.failures).insert(raft, error.to_string()),
            };
            let link = Arc::new(link?);
            *slot = Some(link.clone());
            Ok(link)
        })
    }

    async fn connect(&self, raft: u64) -> io::Result<Link> {
        let address = self.addresses.of(raft);
        let address = address
            .ok_or_else(|| io::Error::new(io::ErrorKind::NotFound, "the node's address is not known yet"))?;
        let link = self.dial_node(&address, raft).await?;
        if link.peer.raft != raft {
            return Err(io::Error::new(
                io::ErrorKind::NotFound,
                format!("node {} at {address} has a different data directory now", link.peer.member),
            ));
        }
        Ok(link)
    }

    /// Why a node is down, as far as this node can tell.
    pub(crate) fn failure(&self, raft: u64) -> String {
        lock(&self.failures).get(&raft).map_or("timed out".to_string(), String::clone)
    }

    /// Sends a request to a node, and waits for the answer. Fails if the request makes no progress
    /// for the time `patience`.
    pub(crate) async fn call(
        self: &Arc<Self>,
        raft: u64,
        lane: Lane,
        request: &Request,
        patience: Duration,
    ) -> io::Result<Reply> {
        let begun = async {
            let link = self.link(raft, lane).await?;
            io::Result::Ok((link.begin(request).await?, link))
        };
        let (pending, _link) = tokio::time::timeout(patience, begun).await??;
        pending.reply_within(patience).await
    }

    /// Asks a node a question about `log`. An error says which node gave no answer, and why.
    pub(crate) async fn ask(
        self: &Arc<Self>,
        raft: u64,
        log: &str,
        question: Question,
    ) -> Result<Told, String> {
        let is_large = matches!(question, Question::Entries { .. } | Question::Snapshot { .. });
        let request = Request::Ask { log: log.to_string(), question };
        let why = match self
            .call(raft, if is_large { Lane::Data } else { Lane::Control }, &request, ASKING)
            .await
        {
            Ok(Reply::Told(told)) => return Ok(told),
            Ok(Reply::Failed(why)) => why,
            Ok(_) => "it answered a different request".to_string(),
            Err(error) => error.to_string(),
        };
        Err(format!("{} ({why})", self.addresses.name(raft)))
    }

    /// Asks a node about itself.
    pub(crate) async fn inquire<T: Wire>(
        self: &Arc<Self>,
        raft: u64,
        inquiry: Inquiry,
        patience: Duration,
    ) -> Option<T> {
        let request = Request::Inquire { log: String::new(), inquiry };
        match self.call(raft, Lane::Control, &request, patience).await {
            Ok(Reply::Found(bytes)) => T::decoded(bytes).ok(),
            _ => None,
        }
    }

    pub(crate) fn cut_off(&self, cut: bool) {
        let _ = self.cut.send_replace(cut);
        if cut {
            self.close();
        }
    }

    /// Waits for the end of a simulated disconnection (`cut_off`). Returns `true` if it had to
    /// wait.
    pub(crate) async fn connected(&self) -> bool {
        let was = *self.cut.borrow();
        if was {
            let _ = self.cut.subscribe().wait_for(|cut| !*cut).await;
        }
        was
    }

    /// The number of connections to other nodes.
    #[cfg(test)]
    pub(crate) fn connections(&self) -> usize {
        lock(&self.links).len()
    }

    pub(crate) fn close(&self) {
        lock(&self.links).clear();
    }

    pub(super) fn forget(&self, raft: u64) {
        lock(&self.failures).remove(&raft);
        lock(&self.links).retain(|(node, _), _| *node != raft);
    }
}
