//! Owns this node's identity and its file, which also lists the known peers.
//!
//! Invariant: each `Hello` says what its sender remembers of the receiver. So a node that runs on an
//! old copy of its data directory fences itself, before the connection carries a request.

use std::collections::BTreeMap;
use std::io;
use std::ops::Deref;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};

use crate::files::identity::{Acquaintance, Identity};
use crate::files::ledger::{Ledger, older_copy};
use crate::files::sidecar::Sidecar;
use crate::format::messages::health::{Generation, Remembered};
use crate::format::messages::refusal::Refusal;
use crate::format::messages::wire::{Hello, PROTOCOL};
use crate::format::operation::LEVEL;
use crate::net::notices::Notices;
use crate::support::io::Io;
use crate::support::lock;
use crate::support::runtime::older_level;

#[derive(Debug)]
pub(crate) struct OwnIdentity {
    address: String,
    run: u64,
    identity: Arc<Mutex<Identity>>,
    file: Sidecar,
    ledger: Arc<Ledger>,
    io: Io,
    /// The start count that a peer has seen, if this node's own count has not passed it. Else 0.
    outrun: AtomicU64,
    /// A background write holds this lock.
    is_shut_down: Arc<tokio::sync::Mutex<bool>>,
    /// The cluster of each peer that this node has met before it had one.
    early: Mutex<BTreeMap<u64, u128>>,
    notices: Arc<Notices>,
}

impl OwnIdentity {
    pub(crate) fn new(
        address: String,
        run: u64,
        identity: Identity,
        file: Sidecar,
        ledger: Arc<Ledger>,
        io: Io,
    ) -> OwnIdentity {
        let (identity, (outrun, is_shut_down, early, notices)) =
            (Arc::new(identity.into()), Default::default());
        OwnIdentity { address, run, identity, file, ledger, io, outrun, is_shut_down, early, notices }
    }

    pub(crate) fn get(&self) -> Identity {
        self.read().clone()
    }

    pub(super) fn read(&self) -> impl Deref<Target = Identity> {
        lock(&self.identity)
    }

    /// The address that other nodes use to connect to this node.
    pub(crate) fn address(&self) -> &str {
        &self.address
    }

    /// Changes the known peers, and saves them in the background if they differ.
    pub(super) fn change_peers<T>(&self, change: impl FnOnce(&mut BTreeMap<u64, Acquaintance>) -> T) -> T {
        let mut identity = lock(&self.identity);
        let (before, result) = (identity.peers.clone(), change(&mut identity.peers));
        // A rejected node may be restarted at once, and a late write would disturb that. So only a
        // member writes. `join` saves the file when the node becomes one.
        if identity.peers != before && identity.cluster.is_some() {
            let (file, identity) = (self.file.clone(), self.identity.clone());
            self.write_soon(move || file.save_newest(|| lock(&identity).encode()));
        }
        result
    }

    pub(crate) fn run(&self) -> u64 {
        self.run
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
            level: older_level().unwrap_or(LEVEL),
        }
    }

    /// The `Hello` for the node with this raft id.
    pub(super) fn hello_to(&self, raft: u64) -> Hello {
        let known = lock(&self.identity).peers.get(&raft).map(|known| (known.starts, known.run));
        let generation = self.ledger.generation_of(raft);
        let remembered = known.map(|(starts, run)| Remembered { raft, starts, run, generation });
        Hello { remembered, ..self.hello() }
    }

    /// Fences all logs if `peer` has seen a newer state of this node's data directory.
    pub(super) fn compare(&self, peer: &Hello) {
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
            None if matches!(peer.refusal, Some(Refusal::OldCopy(_))) => {
                self.ledger.fence_all(older_copy(peer.member));
            }
            None => {}
        }
    }

    /// Saves the ledger. Then raises the start count above what the peers have seen, if they refuse
    /// this node as an old copy. The fence is durable by then, so they may let it in.
    pub(crate) async fn save_ledger(&self) -> io::Result<Generation> {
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

    /// Lets [`OwnIdentity::join`] forget the members of other clusters, such as a restored node.
    pub(super) fn note_cluster(&self, peer: &Hello) {
        if let (None, Some(cluster)) = (lock(&self.identity).cluster, peer.cluster) {
            lock(&self.early).insert(peer.raft, cluster);
        }
    }

    /// Saves the cluster id in this node's identity file. For a new cluster, `founding` is the
    /// number of initial members. Pass 0 when joining an existing cluster.
    pub(crate) async fn join(&self, cluster: u128, founding: u32) -> io::Result<()> {
        {
            let mut identity = lock(&self.identity);
            identity.cluster = Some(cluster);
            identity.founding = founding;
            let early = std::mem::take(&mut *lock(&self.early));
            identity.peers.retain(|raft, _| early.get(raft).is_none_or(|theirs| *theirs == cluster));
        }
        self.save().await
    }

    async fn save(&self) -> io::Result<()> {
        let (file, identity) = (self.file.clone(), self.identity.clone());
        self.io.run(move || file.save_newest(|| lock(&identity).encode())).await
    }

    /// Runs `write` in the background, after all earlier writes, unless the node has shut down.
    pub(super) fn write_soon(&self, write: impl FnOnce() -> io::Result<()> + Send + 'static) {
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

    /// Waits for any running background write, and disables future ones. Otherwise, an old task
    /// could overwrite the identity file after the node has restarted.
    pub(crate) async fn stop_saving(&self) {
        *self.is_shut_down.lock().await = true;
    }
}
