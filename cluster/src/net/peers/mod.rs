//! Tracks the addresses of the other nodes and opens connections to them.
//!
//! This module holds the local node's identity and decides which peers may connect. It rejects
//! removed members and members of other clusters. Each `Hello` says what its sender remembers of
//! the receiver. So a node that started from an old copy of its data directory learns this, and
//! fences itself, before the connection carries a request.
//!
//! This node opens two connections to each peer, and all logs share them. `Lane::Data` carries
//! entries and append requests. `Lane::Control` carries votes and heartbeats, so that large
//! messages cannot delay them.

mod greeting;

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::atomic::{AtomicU32, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::time::Instant;

use crate::files::identity::{Acquaintance, Identity};
use crate::files::ledger::{Ledger, older_copy};
use crate::files::sidecar::Sidecar;
use crate::format::messages::health::{Question, Remembered, Told};
use crate::format::messages::wire::{Hello, OLD_COPY, PROTOCOL, REMOVED, Reply, Request};
use crate::format::state::Catalogue;
use crate::net::gate::Gate;
use crate::net::link::Link;
use crate::net::notices::Notices;
use crate::net::pulses::{Heard, Pulses};
use crate::net::transport::{Transport, is_wildcard};
use crate::support::io::Io;
use crate::support::runtime::watch;

/// How long a peer's report about its disk stays valid. Each answer to a heartbeat repeats it.
const REACHABLE: Duration = Duration::from_secs(3);
/// The time limit for an answer to a `Question`, as long as no bytes move.
const ASKING: Duration = Duration::from_secs(3);

/// The maximum number of peers to remember. Without this limit, a faulty peer could exhaust this
/// node's memory by connecting with many different identities.
const MOST_PEERS: usize = 1000;

/// The purpose of a connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Lane {
    /// Votes, heartbeats, and other small requests that are urgent.
    Control,
    /// Entries and appends.
    Data,
}

type Slot = Arc<tokio::sync::Mutex<Option<Arc<Link>>>>;

/// The other nodes.
#[derive(Debug)]
pub(crate) struct Peers {
    transport: Arc<dyn Transport>,
    /// The address that other nodes use to connect to this node.
    address: String,
    run: u64,
    identity: Arc<Mutex<Identity>>,
    file: Sidecar,
    pub(crate) ledger: Arc<Ledger>,
    pub(crate) pulses: Pulses,
    /// `None` if the node has never had secrets, or if it has certificates.
    pub(crate) gate: Option<Arc<Gate>>,
    notices: Arc<Notices>,
    /// Why the last attempt to connect to a node failed.
    failures: Mutex<BTreeMap<u64, String>>,
    /// The start count that a peer has seen, if this node's own count has not passed it. Else 0.
    outrun: AtomicU64,
    io: Io,
    /// Whether the node has shut down. The background task of `save_soon` holds this lock while it
    /// writes the identity file.
    is_shut_down: Arc<tokio::sync::Mutex<bool>>,
    gone: Mutex<BTreeSet<u64>>,
    /// The former members, also those that are still voters of some log.
    removed: Mutex<BTreeSet<u64>>,
    links: Mutex<BTreeMap<(u64, Lane), Slot>>,
    /// Whether each node's last reply reported a full disk, and the time of the reply.
    full: Mutex<BTreeMap<u64, (bool, Instant)>>,
    /// The highest format version that all members can read. See `operation::LEVEL`.
    level: AtomicU32,
    /// Whether a test has disconnected this node from the other nodes. See `Node::cut_off`.
    cut: watch::Sender<bool>,
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Peers {
    pub(crate) fn new(
        transport: Arc<dyn Transport>,
        address: String,
        run: u64,
        identity: Identity,
        file: Sidecar,
        ledger: Arc<Ledger>,
        io: Io,
    ) -> Peers {
        Peers {
            transport,
            address,
            run,
            identity: Arc::new(Mutex::new(identity)),
            file,
            ledger,
            pulses: Pulses::default(),
            gate: None,
            notices: Arc::default(),
            failures: Mutex::default(),
            outrun: AtomicU64::new(0),
            io,
            is_shut_down: Arc::default(),
            gone: Mutex::default(),
            removed: Mutex::default(),
            links: Mutex::default(),
            full: Mutex::default(),
            // Start with format version 1, which every node can read. `learn` switches to a newer
            // version once all members support it.
            level: AtomicU32::new(1),
            cut: watch::Sender::default(),
        }
    }

    pub(crate) fn with_gate(self, gate: Option<Gate>) -> Peers {
        Peers { gate: gate.map(Arc::new), ..self }
    }

    pub(crate) fn identity(&self) -> Identity {
        lock(&self.identity).clone()
    }

    pub(crate) fn raft(&self) -> u64 {
        lock(&self.identity).raft
    }

    /// Looks up a node's configured member id by its Raft id.
    pub(crate) fn member(&self, raft: u64) -> Option<u64> {
        let identity = lock(&self.identity);
        if identity.raft == raft {
            return Some(identity.member);
        }
        identity.peers.get(&raft).map(|peer| peer.member)
    }

    pub(crate) fn hello(&self) -> Hello {
        let identity = lock(&self.identity);
        Hello {
            protocol: PROTOCOL,
            cluster: identity.cluster,
            member: identity.member,
            raft: identity.raft,
            starts: identity.starts,
            run: self.run,
            address: self.address.clone(),
            refusal: None,
            remembered: None,
        }
    }

    pub(crate) fn run(&self) -> u64 {
        self.run
    }

    /// The `Hello` for the node with this raft id.
    pub(crate) fn hello_to(&self, raft: u64) -> Hello {
        let known = lock(&self.identity).peers.get(&raft).map(|known| (known.starts, known.run));
        let generation = self.ledger.generation_of(raft);
        let remembered = known.map(|(starts, run)| Remembered { raft, starts, run, generation });
        Hello { remembered, ..self.hello() }
    }

    /// Fences all logs if `peer` has seen a newer state of this node's data directory.
    pub(crate) fn compare(&self, peer: &Hello) {
        let own = self.hello();
        if peer.cluster.is_none() || peer.cluster != own.cluster {
            return;
        }
        match peer.remembered.filter(|seen| seen.raft == own.raft) {
            Some(seen) => {
                self.ledger.compare(seen.generation, peer.member);
                let is_behind =
                    seen.starts > own.starts || (seen.starts == own.starts && seen.run != own.run);
                if is_behind && self.outrun.fetch_max(seen.starts, Ordering::AcqRel) == 0 {
                    self.ledger.fence_all(older_copy(peer.member));
                }
            }
            // Each refused start raises the start count, so a later start gets in. It must be
            // fenced.
            None if peer.refusal.as_ref().is_some_and(|why| why.contains(OLD_COPY)) => {
                self.ledger.fence_all(older_copy(peer.member));
            }
            None => {}
        }
    }

    /// Saves the ledger. Then raises the start count above what the peers have seen, if they refuse
    /// this node as an old copy. The fence is durable by then, so they may let it in.
    pub(crate) async fn save_ledger(&self) -> io::Result<crate::format::messages::health::Generation> {
        let (ledger, outrun) = (self.ledger.clone(), self.outrun.load(Ordering::Acquire));
        let generation = self.io.run(move || ledger.save()).await?;
        if outrun > 0 {
            {
                let mut identity = lock(&self.identity);
                identity.starts = identity.starts.max(outrun.saturating_add(1));
            }
            self.outrun.store(0, Ordering::Release);
            self.save().await?;
        }
        Ok(generation)
    }

    /// Writes the identity and the ledger again if one of their files is damaged. Returns whether
    /// it did.
    pub(crate) async fn mend_files(&self) -> io::Result<bool> {
        let (file, ledger) = (self.file.clone(), self.ledger.clone());
        if self.io.run(move || Ok(file.is_whole() && ledger.is_whole())).await? {
            return Ok(false);
        }
        self.save_ledger().await?;
        self.save().await.map(|()| true)
    }

    /// The raft ids of the other nodes.
    pub(crate) fn others(&self) -> BTreeSet<u64> {
        lock(&self.identity).peers.keys().copied().collect()
    }

    /// Names a node in a message.
    pub(crate) fn name(&self, raft: u64) -> String {
        self.member(raft).map_or(format!("the node with raft id {raft}"), |member| format!("node {member}"))
    }

    /// Checks whether `peer` is allowed to connect. Remembers the peer's address, and how many
    /// times the peer has started.
    pub(crate) fn admit(&self, peer: &Hello) -> Result<(), String> {
        if peer.protocol == 0 {
            return Err(format!("node {} speaks protocol 0, which does not exist", peer.member));
        }
        if self.is_gone(peer.raft) {
            return Err(format!("node {} {REMOVED}. Start it with an empty data directory", peer.member));
        }
        let mut identity = lock(&self.identity);
        if peer.raft == identity.raft {
            return match peer.run == self.run {
                true => Ok(()),
                false => Err(format!(
                    "node {} is already running with another copy of the same data directory",
                    peer.member
                )),
            };
        }
        if let (Some(ours), Some(theirs)) = (identity.cluster, peer.cluster)
            && ours != theirs
        {
            return Err(format!(
                "node {} belongs to cluster {theirs:032x}, but node {} belongs to cluster {ours:032x}",
                peer.member, identity.member
            ));
        }
        if peer.cluster.is_none() {
            return Ok(());
        }
        let known = identity.peers.get(&peer.raft);
        if known.is_none() && identity.peers.len() >= MOST_PEERS {
            return Err(format!("more than {MOST_PEERS} nodes have connected to node {}", identity.member));
        }
        if let Some(known) = known
            && (peer.starts < known.starts || (peer.starts == known.starts && peer.run != known.run))
        {
            return Err(format!(
                "node {} {OLD_COPY} (its start count is {}, but the other nodes have already seen start count \
                 {}). Empty its data directory. Then start the node once with Config::replace_member",
                peer.member, peer.starts, known.starts
            ));
        }
        let current = Acquaintance {
            member: peer.member,
            address: known
                .filter(|_| is_wildcard(&peer.address))
                .map_or(&peer.address, |known| &known.address)
                .clone(),
            starts: peer.starts,
            run: peer.run,
        };
        if known != Some(&current) {
            identity.peers.insert(peer.raft, current);
            drop(identity);
            self.save_soon();
        }
        Ok(())
    }

    /// The highest format version that all members can read. See `operation::LEVEL`.
    pub(crate) fn level(&self) -> u32 {
        self.level.load(Ordering::Relaxed)
    }

    /// Adds the catalogue's members to the list of known peers.
    pub(crate) fn learn(&self, catalogue: &Catalogue) {
        if let Some(level) = catalogue.level() {
            self.level.store(level, Ordering::Relaxed);
        }
        lock(&self.removed).extend(&catalogue.gone);
        let mut changed = false;
        {
            let mut identity = lock(&self.identity);
            let own = identity.raft;
            for (id, member) in &catalogue.members {
                if member.raft != own && !identity.peers.contains_key(&member.raft) {
                    let (member, raft, address) = (*id, member.raft, member.address.clone());
                    identity.peers.insert(raft, Acquaintance { member, address, ..Acquaintance::default() });
                    changed = true;
                }
            }
        }
        if changed {
            self.save_soon();
        }
        self.review_gate(catalogue);
    }

    pub(crate) fn removed(&self) -> BTreeSet<u64> {
        lock(&self.removed).clone()
    }

    /// Whether the node with this Raft id was removed from the cluster. A removed node is not
    /// allowed to connect.
    pub(crate) fn is_gone(&self, raft: u64) -> bool {
        lock(&self.gone).contains(&raft)
    }

    /// Closes the connections to a former member, and rejects its new connections.
    pub(crate) fn forget(&self, raft: u64) {
        lock(&self.gone).insert(raft);
        lock(&self.full).remove(&raft);
        lock(&self.failures).remove(&raft);
        self.gate.iter().for_each(|gate| gate.forget(raft));
        self.ledger.forget(raft);
        self.pulses.hear(raft, Heard { is_down: true, ..Heard::default() });
        lock(&self.links).retain(|(node, _), _| *node != raft);
        if lock(&self.identity).peers.remove(&raft).is_some() {
            self.save_soon();
        }
    }

    /// Saves the cluster id in this node's identity file. For a new cluster, `founding` is the
    /// number of initial members. Pass 0 when joining an existing cluster.
    pub(crate) async fn join(&self, cluster: u128, founding: u32) -> io::Result<()> {
        {
            let mut identity = lock(&self.identity);
            identity.cluster = Some(cluster);
            identity.founding = founding;
        }
        self.save().await
    }

    async fn save(&self) -> io::Result<()> {
        let (file, identity) = (self.file.clone(), self.identity.clone());
        self.io.run(move || file.save_newest(|| lock(&identity).encode())).await
    }

    /// Saves the list of known peers in the background. Saving the list is not essential, so
    /// callers do not have to wait.
    fn save_soon(&self) {
        // Do not save before this node is a member. If the cluster rejects the node, the
        // application may restart the node. A background task that is still writing the file could
        // interfere with that restart. `join` saves the file when the node becomes a member.
        if lock(&self.identity).cluster.is_none() {
            return;
        }
        let (file, identity) = (self.file.clone(), self.identity.clone());
        self.write_soon(move || file.save_newest(|| lock(&identity).encode()));
    }

    /// Runs `write` in the background, after all earlier writes, unless the node has shut down.
    fn write_soon(&self, write: impl FnOnce() -> io::Result<()> + Send + 'static) {
        let (is_shut_down, notices, io) = (self.is_shut_down.clone(), self.notices.clone(), self.io);
        crate::support::runtime::spawn(async move {
            let is_shut_down = is_shut_down.lock().await;
            if *is_shut_down {
                return;
            }
            if let Err(error) = io.run(write).await
                && notices.is_news("", &error.to_string())
            {
                tracing::warn!(%error, "the data about the other nodes could not be saved");
            }
        });
    }

    /// Waits for any running `save_soon` task, and disables future ones. Otherwise, an old task
    /// could overwrite the identity file after the node has restarted.
    pub(crate) async fn stop_saving(&self) {
        *self.is_shut_down.lock().await = true;
    }

    /// The last known addresses of the other nodes.
    pub(crate) fn addresses(&self) -> BTreeSet<String> {
        lock(&self.identity).peers.values().map(|peer| peer.address.clone()).collect()
    }

    /// Returns the connection to a node. Opens a new connection if necessary.
    pub(crate) async fn link(self: &Arc<Self>, raft: u64, lane: Lane) -> io::Result<Arc<Link>> {
        let slot = lock(&self.links).entry((raft, lane)).or_default().clone();
        let mut slot = slot.lock_owned().await;
        if let Some(link) = slot.as_ref().filter(|link| link.is_alive()) {
            return Ok(link.clone());
        }
        // Dial in a task of its own. A heartbeat may give up sooner than a connection can be made.
        let peers = self.clone();
        let dialled = crate::support::runtime::spawn(async move {
            let link = peers.connect(raft).await;
            match &link {
                Ok(_) => lock(&peers.failures).remove(&raft),
                Err(error) => lock(&peers.failures).insert(raft, error.to_string()),
            };
            let link = Arc::new(link?);
            *slot = Some(link.clone());
            Ok(link)
        });
        dialled.await.map_err(io::Error::other)?
    }

    async fn connect(&self, raft: u64) -> io::Result<Link> {
        let address = lock(&self.identity).peers.get(&raft).map(|peer| peer.address.clone());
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
        Err(format!("{} ({why})", self.name(raft)))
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

    pub(crate) fn report_full(&self, raft: u64, full: bool) {
        lock(&self.full).insert(raft, (full, Instant::now()));
    }

    /// Whether a node's disk is full. `None` if the node has not answered recently. If reports
    /// never expired, an unresponsive node's last report could block appends forever.
    pub(crate) fn is_full(&self, raft: u64) -> Option<bool> {
        lock(&self.full)
            .get(&raft)
            .filter(|(_, reported)| reported.elapsed() < REACHABLE)
            .map(|(full, _)| *full)
    }
}
