//! The API of a node: starts it, stops it, and opens its logs.

use std::io;
use std::sync::Arc;

use futures_util::future::BoxFuture;
use stonelog::disk::{Disk, DiskLock, LockAttempt, retry_interrupted};
use stonelog::internals::JournalInternals;
use stonelog::internals::recovery::verdict::COPY_THEN_RENAME;
use tokio::time::Instant;

use crate::api::log::ReplicatedLog;
use crate::api::reports::status::Status;
use crate::api::serving::Reads;
use crate::config::Config;
use crate::files::clock::WallClock;
use crate::files::fence::Fence;
use crate::files::identity::Identity;
use crate::files::ledger::Ledger;
use crate::files::space::Space;
use crate::files::{journal, witness};
use crate::host::core::Host;
use crate::host::placement::layout::admit;
use crate::net::gate::{Gate, KEYS};
use crate::net::peers::Peers;
use crate::net::peers::identity::OwnIdentity;
use crate::net::server::serve;
use crate::net::tls::Tls;
use crate::net::transport::reachable_address;
use crate::replica::consensus::throttle::Rate;
use crate::replica::group::Shared;
use crate::replica::retention::holds::Holds;
use crate::replica::storage::recent::Budget;
use crate::support::error::{Error, Result};
use crate::support::io::{Io, with_path_if_denied};
use crate::support::rules::{Rule, broken};
use crate::support::seed::small_in_tests;

/// A cluster node that runs inside your process.
///
/// Call [`Node::shutdown`] before the process ends. `shutdown` transfers the leadership to other
/// nodes before this node stops. If you drop a node without `shutdown`, it stops immediately. The
/// other nodes must then elect new leaders.
#[derive(Debug)]
pub struct Node {
    pub(crate) host: Arc<Host>,
}

impl Node {
    /// Starts a node. On its first start, a node joins its peers' cluster. If the peers have no
    /// cluster, the nodes create one together. This function waits until the node is a member.
    ///
    /// # Errors
    /// Returns [`Error::Config`] if the configuration is invalid. Returns [`Error::Refused`] if the
    /// cluster rejects this node. Returns [`Error::Io`] if the disk or the network fails.
    pub async fn start(config: Config) -> Result<Node> {
        Node::boxed_start(config).await
    }

    /// Keeps the code of a whole node out of each crate that starts one.
    #[inline(never)]
    fn boxed_start(config: Config) -> BoxFuture<'static, Result<Node>> {
        Box::pin(Node::open(config))
    }

    async fn open(config: Config) -> Result<Node> {
        let config = Arc::new(Config { tls: config.tls.as_ref().map(Tls::detached), ..config });
        let raft = config.raft()?;
        config.retention.check()?;
        let io = Io::of(&*config.disk);
        let transport = config.transport();
        let listener = transport.listen(&config.listen).await.map_err(Error::io(Error::LISTENING))?;
        let address = match &config.advertise {
            Some(address) => address.clone(),
            None => {
                let bound = listener.address().map_err(Error::io(Error::LISTENING))?;
                reachable_address(bound, &config.peers).await.ok_or_else(|| {
                    Error::Config(format!(
                        "this node listens on {bound}, which no other machine can dial, and it has no \
                         route to a peer. Set Config::advertise"
                    ))
                })?
            }
        };
        let run = config.disk.random();
        let prepared = {
            let config = config.clone();
            io.run(move || prepare(&config, run)).await.map_err(Error::io(Error::OPENING_DIRECTORY))?
        };
        let Prepared { lock, identity, ledger, space, gate, clock } = prepared;
        let file = Identity::file(config.disk.clone(), &config.directory);
        let ledger = Arc::new(ledger);
        let identity = OwnIdentity::new(address, run, identity, file, ledger.clone(), io);
        let space = Arc::new(space);
        let (witnesses, changed_witnesses) = tokio::sync::mpsc::unbounded_channel();
        let shared = Shared {
            raft,
            witnesses,
            peers: Arc::new(Peers::new(transport, identity, ledger, gate)),
            holds: Arc::new(Holds::new(config.is_archived, space.clone())),
            space,
            clock: Arc::new(clock),
            scrubbing: Arc::default(),
            scrub_queue: Arc::default(),
            budget: Arc::new(Budget::new(config.cache_bytes)),
            reads: Arc::default(),
            map: Arc::default(),
            rate: Arc::new(Rate::new(config.move_rate)),
            former: Arc::default(),
            place: admit,
            config,
        };
        let host = Arc::new(Host::new(shared, lock));
        let node = Node { host: host.clone() };
        host.tasks.spawn(serve(listener, host.shared.peers.clone(), Arc::new(Reads(Arc::downgrade(&host)))));
        host.tasks.spawn(crate::files::space::watch(host.shared.space.clone(), io));
        host.tasks.spawn(witness::saving::keep(changed_witnesses, host.shared.peers.ledger.clone(), io));
        host.start().await?;
        if let Some(journal) = host.shared.config.journal.get() {
            let peers = host.shared.peers.clone();
            host.tasks.spawn(journal::allow_at_level(journal.clone(), move || peers.level()));
            if let Io::Threads = io {
                host.tasks.spawn(journal::watch(journal.clone()));
            }
        }
        host.tasks.spawn(crate::api::reports::status::report(Arc::downgrade(&host)));
        Ok(node)
    }

    /// Opens the log with this name. If the log does not exist, the call creates it on all members.
    /// Creating a log works only while a majority of the members is running. If the log is stopped
    /// on this node only, the handle can still append.
    ///
    /// # Errors
    /// Returns [`Error::Config`] if the name is invalid, or if `ulimit -n` is too low for one more
    /// log. Returns [`Error::Refused`] if a member has 4,096 logs. The other possible errors are
    /// [`Error::TimedOut`] and [`Error::Unavailable`].
    pub async fn log(&self, name: &str) -> Result<ReplicatedLog> {
        Ok(ReplicatedLog::new(self.host.clone(), &self.host.names.open_log(name, true).await?))
    }

    /// Like [`Node::log`], but never creates the log.
    ///
    /// # Errors
    /// Returns [`Error::NoSuchLog`] if the log does not exist, and the errors of [`Node::log`].
    pub async fn existing_log(&self, name: &str) -> Result<ReplicatedLog> {
        Ok(ReplicatedLog::new(self.host.clone(), &self.host.names.open_log(name, false).await?))
    }

    /// The names of all logs of the cluster, sorted. Unlike [`Node::status`], the list is never stale.
    ///
    /// # Errors
    /// Returns [`Error::TimedOut`] if no majority answers.
    pub async fn logs(&self) -> Result<Vec<String>> {
        self.host.names.list_logs().await
    }

    /// Deletes a log with all its records and consumers. Each node removes its files when it learns
    /// of the deletion. Its handles then return [`Error::NoSuchLog`], even if the name is used again.
    ///
    /// # Errors
    /// Returns [`Error::NoSuchLog`] if the log does not exist, and [`Error::Refused`] while a member
    /// runs a release that lacks this feature. After [`Error::TimedOut`], the log may or may not be
    /// deleted.
    pub async fn delete_log(&self, name: &str) -> Result<()> {
        self.host.names.delete_log(name).await
    }

    /// The address that other nodes use to connect to this node.
    pub fn address(&self) -> &str {
        self.host.shared.peers.identity.address()
    }

    /// The state of this node, its logs, and the members of each log. The result may be stale.
    pub fn status(&self) -> Status {
        crate::api::reports::status::status(&self.host)
    }

    /// The highest format level that all members can read, as far as this node knows. It rises when
    /// the last member is upgraded. This call is cheap.
    pub fn level(&self) -> u32 {
        self.host.shared.peers.level()
    }

    /// The ids of the members that have not answered this node for five seconds. Unlike
    /// [`Status::down`], this list ignores short pauses. This call is cheap.
    pub fn dead_members(&self) -> Vec<u64> {
        self.host.in_sync.dead_members()
    }

    /// The ids of the members that are in sync with the leader of each log, the leader included. A voter
    /// drops out when it is dead or ten seconds behind, and returns when it has caught up.
    ///
    /// The call asks the leaders. A log gets `None` if its leader is unknown, does not answer, or runs
    /// a version that cannot tell.
    pub async fn in_sync(&self, logs: &[ReplicatedLog]) -> Vec<Option<Vec<u64>>> {
        self.host.in_sync.in_sync_anywhere(&logs.iter().map(ReplicatedLog::key).collect::<Vec<_>>()).await
    }

    /// Permanently removes a member from the cluster and from all logs. The removed member cannot
    /// rejoin with its old data directory. First, its [placed](Node::log_with) logs move to other nodes.
    /// That goes on after a timeout.
    ///
    /// If the member is running, stop it only after this call has returned `Ok`. Raft may need that
    /// member's vote to commit the removal.
    ///
    /// # Errors
    /// Returns [`Error::Refused`] if `id` is the only member, if no majority of the other members
    /// answers, or if they cannot hold its logs.
    /// Returns [`Error::TimedOut`] if the removal does not finish within the timeout. After
    /// a timeout, repeat the call.
    pub async fn remove_member(&self, id: u64) -> Result<()> {
        self.host.voters.remove_member(id, Instant::now() + self.host.timeout()).await
    }

    /// Replaces the certificates of [`Config::tls`], and takes the same arguments. Open connections
    /// stay.
    ///
    /// # Errors
    /// Returns [`Error::Config`] if an argument is invalid, or if the node runs without TLS. The
    /// node then keeps its certificates.
    pub fn reload_tls(
        &self,
        authority: impl AsRef<[u8]>,
        certificate: impl AsRef<[u8]>,
        key: impl AsRef<[u8]>,
    ) -> Result<()> {
        let tls = self.host.shared.config.tls.as_ref();
        let tls =
            tls.ok_or_else(|| Error::Config("this node was started without Config::tls".to_string()))?;
        tls.replace(
            &Tls::new(authority.as_ref(), certificate.as_ref(), key.as_ref()).map_err(Error::Config)?,
        );
        Ok(())
    }

    /// Transfers the leadership of all logs to other nodes, as the first step of [`Node::shutdown`]
    /// does. The node keeps running, so that a server can send its clients to the new leaders. Call
    /// `shutdown` soon afterwards.
    pub async fn hand_over(&self) {
        self.host.balancer.hand_over().await;
    }

    /// Disconnects this node from its peers (`true`), or reconnects it (`false`). Use this method
    /// to test how an application handles a network failure.
    pub fn cut_off(&self, cut: bool) {
        self.host.shared.peers.links.cut_off(cut);
    }

    /// Stops the node without closing its logs, like a crash.
    #[cfg(test)]
    pub(crate) fn abandon(&self) {
        self.host.logs.close();
        self.host.stop();
    }

    /// Transfers leadership to other nodes, writes everything to disk, and closes all logs.
    ///
    /// # Errors
    /// Currently, this function never returns an error. If a log cannot be closed, the node
    /// recovers it at the next start.
    pub async fn shutdown(self) -> Result<()> {
        self.host.shut_down().await;
        Ok(())
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        if self.host.logs.close() {
            // A cancelled `shutdown` leaves tasks behind.
            return self.host.stop();
        }
        // Close the logs in the background, so that a new `Node` can open the directory.
        if let Ok(runtime) = tokio::runtime::Handle::try_current() {
            for group in self.host.logs.groups() {
                runtime.spawn(async move { group.close().await });
            }
        }
        self.host.stop();
    }
}

struct Prepared {
    lock: Box<dyn DiskLock>,
    identity: Identity,
    ledger: Ledger,
    space: Space,
    gate: Option<Gate>,
    clock: WallClock,
}

/// Creates the directories, locks the data directory, and increments the start counter.
fn prepare(config: &Config, run: u64) -> io::Result<Prepared> {
    let disk = &config.disk;
    create(&**disk, &config.directory)?;
    for name in ["logs", "state"] {
        create(&**disk, &config.directory.join(name))?;
    }
    let path = config.directory.join("LOCK");
    let lock = match retry_interrupted(|| disk.lock(&path)).map_err(with_path_if_denied(&path))? {
        LockAttempt::Acquired(lock) => lock,
        LockAttempt::Held { pid } => {
            let holder = pid.map_or("another process".to_string(), |pid| format!("process {pid}"));
            return Err(io::Error::new(
                io::ErrorKind::WouldBlock,
                format!(
                    "{} is in use by {holder}. Stop the node that runs there",
                    config.directory.display()
                ),
            ));
        }
    };
    let file = Identity::file(disk.clone(), &config.directory);
    let has_run = file.copy_exists()?;
    // Whoever made the directory may not have synced it. But its parent can be read-only, or another user's.
    if !has_run && let Err(error) = sync_parent(&**disk, &config.directory) {
        tracing::debug!(%error, "the parent of the data directory was not synced");
    }
    // The second copy of the identity shows that a ledger existed, so save the ledger first.
    let ledger = Ledger::open(disk, &config.directory, run, has_run)?;
    if config.strict && !ledger.logs().is_empty() {
        ledger.fence_all(Fence::new("Config::fence_at_start is set".to_string()));
    }
    if ledger.is_copy()? && Identity::knows_peers(&file)? {
        ledger.fence_all(Fence::of_copy());
    }
    // Another program may have filled the disk.
    let space = Space::new(disk.clone(), &config.directory, config.reserve_bytes);
    space.spend(|| ledger.save())?;
    let identity = space.spend(|| Identity::start(&file, config.id, &**disk))?;
    let gate = space.spend(|| open_gate(config))?;
    open_journal(config, &ledger)?;
    let clock = WallClock::open(disk, &config.directory)?;
    Ok(Prepared { lock, identity, ledger, space, gate, clock })
}

fn open_journal(config: &Config, ledger: &Ledger) -> io::Result<()> {
    if !config.shares_syncs && !ledger.has_missed_journal() {
        return Ok(());
    }
    if let Some(absence) = journal::absence(&config.disk, &config.directory, ledger)? {
        tracing::warn!(
            "the folder `journal` is missing or incomplete, and some logs need it. If it was moved, put it back. \
             {COPY_THEN_RENAME}. Then restart the node. Until then, each log syncs by itself, which is slower"
        );
        config.awaited_journal.get_or_init(|| absence);
    } else if config.shares_syncs
        && let Some(opened) = journal::open(&config.disk, &config.directory, config.segment_bytes)
    {
        if small_in_tests(config.id % 2 == 1, false) {
            opened.share_always();
        }
        config.journal.get_or_init(|| opened);
    }
    Ok(())
}

/// A node that once had secrets keeps its key, because the other members may still ask for it.
fn open_gate(config: &Config) -> io::Result<Option<Gate>> {
    let (disk, folder) = (&config.disk, config.directory.join(KEYS));
    if config.tls.is_some() || (config.secrets.is_none() && !retry_interrupted(|| disk.exists(&folder))?) {
        return Ok(None);
    }
    create(&**disk, &folder)?;
    // `Disk` has no permissions, and not every file system has them either.
    #[cfg(unix)]
    let _ = std::fs::set_permissions(&folder, std::os::unix::fs::PermissionsExt::from_mode(0o700));
    Gate::open(disk, &folder, config.secrets.clone()).map(Some)
}

fn create(disk: &dyn Disk, directory: &std::path::Path) -> io::Result<()> {
    match retry_interrupted(|| disk.create_dir(directory)) {
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists => Ok(()),
        Err(error) if error.kind() == io::ErrorKind::NotFound => {
            let parent = directory.parent().filter(|parent| !parent.as_os_str().is_empty()).ok_or(error)?;
            create(disk, parent)?;
            create(disk, directory)
        }
        created => {
            created?;
            sync_parent(disk, directory)
        }
    }
}

fn sync_parent(disk: &dyn Disk, directory: &std::path::Path) -> io::Result<()> {
    let Some(parent) = directory.parent().filter(|_| !broken(Rule::DataDirectorySynced)) else {
        return Ok(());
    };
    let parent = if parent.as_os_str().is_empty() { std::path::Path::new(".") } else { parent };
    retry_interrupted(|| disk.sync_dir(parent))
}
