//! The configuration of a node.

use std::path::{Path, PathBuf};
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use stonelog::Journal;
use stonelog::disk::{Disk, OsDisk};

use crate::files::journal::Absence;
use crate::format::names::split;
use crate::format::state::CATALOGUE;
use crate::net::gate::Secrets;
use crate::net::tls::Tls;
use crate::net::transport::{Tcp, Transport};
use crate::support::error::{Error, Result};
use crate::support::retention::Retention;

/// A builder for the configuration of a node.
#[derive(Debug, Clone)]
pub struct Config {
    pub(crate) directory: PathBuf,
    pub(crate) id: u64,
    pub(crate) listen: String,
    pub(crate) advertise: Option<String>,
    pub(crate) peers: Vec<String>,
    pub(crate) replace: bool,
    pub(crate) strict: bool,
    pub(crate) insecure: bool,
    pub(crate) tls: Option<Tls>,
    pub(crate) secrets: Option<Secrets>,
    pub(crate) election: Duration,
    pub(crate) timeout: Duration,
    pub(crate) segment_bytes: u64,
    pub(crate) reserve_bytes: u64,
    pub(crate) cache_bytes: usize,
    pub(crate) retention: Retention,
    pub(crate) keeps_max_bytes: bool,
    pub(crate) may_clean: Arc<AtomicBool>,
    pub(crate) is_archived: bool,
    pub(crate) log_with_kept_leader: Option<String>,
    pub(crate) rack: String,
    pub(crate) move_rate: u64,
    pub(crate) max_logs: u32,
    pub(crate) shares_syncs: bool,
    pub(crate) log_without_journal: Option<String>,
    /// Only the configuration of a running node has one.
    pub(crate) journal: OnceLock<Journal>,
    /// Set instead, if the node has started without the journal that its logs need.
    pub(crate) awaited_journal: OnceLock<Absence>,
    pub(crate) disk: Arc<dyn Disk>,
    pub(crate) transport: Option<Arc<dyn Transport>>,
}

impl Config {
    /// Creates the configuration of a node that keeps its data in `directory`. By default, the node
    /// has the id 1 and no peers. It listens on a free port of this machine.
    pub fn new(directory: impl AsRef<Path>) -> Config {
        Config {
            directory: directory.as_ref().to_path_buf(),
            id: 1,
            listen: "127.0.0.1:0".to_string(),
            advertise: None,
            peers: Vec::new(),
            replace: false,
            strict: false,
            insecure: false,
            tls: None,
            secrets: None,
            election: Duration::from_millis(250),
            timeout: Duration::from_secs(10),
            segment_bytes: 64 << 20,
            reserve_bytes: 16 << 20,
            cache_bytes: 128 << 20,
            retention: Retention::default(),
            keeps_max_bytes: false,
            may_clean: Arc::new(true.into()),
            is_archived: false,
            log_with_kept_leader: None,
            rack: String::new(),
            move_rate: 64 << 20,
            max_logs: u32::MAX,
            shares_syncs: false,
            log_without_journal: None,
            journal: OnceLock::new(),
            awaited_journal: OnceLock::new(),
            disk: Arc::new(OsDisk),
            transport: None,
        }
    }

    /// The node's id, which must be unique in the cluster.
    pub fn id(mut self, id: u64) -> Config {
        self.id = id;
        self
    }

    /// The address to listen on, as `host:port`. Set [`Config::tls`] if the address is not a
    /// loopback address.
    pub fn listen(mut self, address: impl ToString) -> Config {
        self.listen = address.to_string();
        self
    }

    /// The address that other nodes use to connect to this node. Set this address only if it
    /// differs from [`Config::listen`].
    pub fn advertise(mut self, address: impl ToString) -> Config {
        self.advertise = Some(address.to_string());
        self
    }

    /// The addresses of the other nodes. The list can include this node's own address.
    ///
    /// If a peer already belongs to a cluster, this node joins that cluster. Otherwise, this node
    /// waits until all peers are running, and creates a new cluster with them.
    pub fn peers<A: ToString>(mut self, addresses: impl IntoIterator<Item = A>) -> Config {
        self.peers = addresses.into_iter().map(|address| address.to_string()).collect();
        self
    }

    /// Lets this node replace a cluster member that has lost its disk. Give this node the id of
    /// that member. Set the option only for this node's first start. If the directory contains
    /// data, the option has no effect.
    pub fn replace_member(mut self) -> Config {
        self.replace = true;
        self
    }

    /// Makes the node distrust its data directory at every start. It takes part in a log only after
    /// all other voters have told it how far the log came. By default, a node does that only on a
    /// copied directory. This also catches a snapshot of its whole disk. The price: every restart needs
    /// every voter.
    pub fn fence_at_start(mut self) -> Config {
        self.strict = true;
        self
    }

    /// Encrypts all connections. The node accepts a peer only if `authority` has signed the peer's
    /// certificate.
    ///
    /// All arguments are in PEM format. `authority` is the CA certificate. `certificate` identifies
    /// this node, and must be valid for its advertised host name. `key` is the private key of this
    /// node.
    ///
    /// # Errors
    /// Returns [`Error::Config`] if an argument is invalid.
    pub fn tls(
        mut self,
        authority: impl AsRef<[u8]>,
        certificate: impl AsRef<[u8]>,
        key: impl AsRef<[u8]>,
    ) -> Result<Config> {
        let tls = Tls::new(authority.as_ref(), certificate.as_ref(), key.as_ref()).map_err(Error::Config)?;
        self.tls = Some(tls);
        Ok(self)
    }

    /// Keeps strangers out without certificates. A new node must have one of its secrets in common
    /// with each member. Members know each other by keys, so their secrets can change at any time.
    ///
    /// The node calls `secrets` for each new connection, on a thread that may block. The port stays
    /// open to all while a member has not shown a key: see [`Status::without_key`]. With
    /// [`Config::tls`], this option has no effect.
    ///
    /// [`Status::without_key`]: crate::Status::without_key
    pub fn peer_secrets(mut self, secrets: impl Fn() -> Vec<Vec<u8>> + Send + Sync + 'static) -> Config {
        self.secrets = Some(Secrets(Arc::new(secrets)));
        self
    }

    /// Allows connections to other machines, and to other users of this one, without [`Config::tls`].
    /// Anyone who can reach the port can then read and write everything, unless
    /// [`Config::peer_secrets`] is set.
    pub fn insecure(mut self) -> Config {
        self.insecure = true;
        self
    }

    /// The election timeout (250 ms by default). A follower can start an election if the leader is
    /// silent for this long. A failover can take about three times as long as this timeout. While
    /// the nodes answer each other slowly, they wait longer.
    pub fn election_timeout(mut self, timeout: Duration) -> Config {
        self.election = timeout;
        self
    }

    /// The time limit of an operation (10 s by default). If no leader answers within this time, the
    /// operation fails.
    pub fn timeout(mut self, timeout: Duration) -> Config {
        self.timeout = timeout;
        self
    }

    /// The size of a log's segments. See `stonelog::Options::segment_bytes`. When records are
    /// truncated, the node frees only whole segments. So it makes them smaller for a log that
    /// retention or truncations keep small.
    pub fn segment_bytes(mut self, bytes: u64) -> Config {
        self.segment_bytes = bytes;
        self
    }

    /// The disk space that this node keeps free for `truncate_front` (16 MiB by default). If free
    /// space falls below `bytes`, this node takes no new records. The node also reserves extra
    /// space by creating a file of size `bytes`.
    pub fn reserve_bytes(mut self, bytes: u64) -> Config {
        self.reserve_bytes = bytes;
        self
    }

    /// The memory for the newest entries of all logs together (128 MiB by default). An idle log
    /// uses none of it.
    pub fn cache_bytes(mut self, bytes: usize) -> Config {
        self.cache_bytes = bytes;
        self
    }

    /// Deletes old records of each log automatically. By default, a log keeps all records. Only the
    /// leader's limits apply. Any node can become the leader, so set the same limits on all nodes.
    pub fn retention(mut self, retention: Retention) -> Config {
        self.retention = retention;
        self
    }

    /// Makes [`Retention::max_bytes`] work like `retention.bytes` in Kafka: a segment is deleted only
    /// if the rest of the log still has that size. By default, a log is cut to below the limit.
    pub fn keep_max_bytes(mut self) -> Config {
        self.keeps_max_bytes = true;
        self
    }

    /// Stops retention and compaction while `allowed` is false. This is for `stonelogd`, and not promised.
    #[doc(hidden)]
    pub fn clean_only_if(mut self, allowed: Arc<AtomicBool>) -> Config {
        self.may_clean = allowed;
        self
    }

    /// Keeps deleted entries until the archive has them. This is for `stonelogd`, and not promised.
    #[doc(hidden)]
    pub fn archived(mut self, is_archived: bool) -> Config {
        self.is_archived = is_archived;
        self
    }

    /// Spreads the leaders by moving other logs than this one. This is for `stonelogd`, and not promised.
    #[doc(hidden)]
    pub fn keep_leader_of(mut self, log: &str) -> Config {
        self.log_with_kept_leader = Some(log.to_string());
        self
    }

    /// The zone of this node. The cluster keeps the copies of a [placed](crate::Node::log_with) log in
    /// different zones, as far as it can. Nodes without a rack count as one zone.
    pub fn rack(mut self, rack: impl Into<String>) -> Config {
        self.rack = rack.into();
        self
    }

    /// The bytes per second that this node sends to new copies of placed logs (64 MiB by default). Records
    /// that are appended during a move do not count.
    pub fn move_rate(mut self, bytes_per_second: u64) -> Config {
        self.move_rate = bytes_per_second;
        self
    }

    /// The most logs that this node takes once logs are placed. It never takes more than 4,096, or than
    /// `ulimit -n` allows.
    pub fn max_logs(mut self, logs: u32) -> Config {
        self.max_logs = logs;
        self
    }

    /// Sets whether the node's logs share their syncs through a `stonelog::Journal` (off by default). That
    /// makes small appends to many logs much faster. It takes effect once all members support it.
    pub fn journal(mut self, is_on: bool) -> Config {
        self.shares_syncs = is_on;
        self
    }

    /// Makes this log sync its own stores. This is for `stonelogd`, and not promised.
    #[doc(hidden)]
    pub fn without_journal_for(mut self, log: &str) -> Config {
        self.log_without_journal = Some(log.to_string());
        self
    }

    /// The disk for all files of the node. The default is the real file system. Tests can use a
    /// simulated disk.
    pub fn disk(mut self, disk: Arc<dyn Disk>) -> Config {
        self.disk = disk;
        self
    }

    /// The logs that describe all others use no journal, so that they survive damage to it.
    pub(crate) fn journal_of(&self, key: &str) -> Option<&Journal> {
        let (name, _) = split(key);
        if name == CATALOGUE || self.log_without_journal.as_deref() == Some(name) {
            return None;
        }
        self.journal.get()
    }

    pub(crate) fn transport(&self) -> Arc<dyn Transport> {
        let is_private = self.tls.is_none() && self.secrets.is_none() && !self.insecure;
        match &self.transport {
            Some(transport) => transport.clone(),
            None => Arc::new(Tcp { tls: self.tls.clone(), insecure: self.insecure, is_private }),
        }
    }

    pub(crate) fn raft(&self) -> Result<Arc<openraft::Config>> {
        let election = u64::try_from(self.election.as_millis()).unwrap_or(u64::MAX);
        let config = openraft::Config {
            cluster_name: "stonelog".to_string(),
            // `elections` has the timers. What remains are the time limits of requests and the
            // leader's lease, which must hold on a busy machine too.
            enable_tick: false,
            enable_elect: false,
            heartbeat_interval: election.saturating_mul(6),
            election_timeout_min: election.saturating_mul(8),
            election_timeout_max: election.saturating_mul(12),
            // A busy log needs no heartbeats.
            heartbeat_min_interval: Some(election / 10),
            // Each log would fill these tables, which nothing reads.
            log_stage_capacity: Some(1),
            // One entry is in flight at a time.
            api_batch_capacity: Some(16),
            // `replica::consensus::network` reports a shrunken log only after its node has fenced itself.
            allow_log_reversion: Some(true),
            install_snapshot_timeout: 30_000,
            // Disable openraft's automatic snapshots. Only a `TruncateFront` operation may remove
            // old entries.
            snapshot_policy: openraft::SnapshotPolicy::Never,
            max_in_snapshot_log_to_keep: 0,
            // A restarted leader would campaign at once, even below its floor.
            enable_leader_restore: Some(false),
            enable_pre_vote: Some(true),
            ..openraft::Config::default()
        };
        let config =
            config.validate().map_err(|error| Error::Config(format!("election_timeout: {error}")))?;
        Ok(Arc::new(config))
    }
}
