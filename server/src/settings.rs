//! The settings of a node: flags, then environment variables, then one TOML file, then defaults.
//!
//! Invariant: a node listens beyond loopback only with TLS and authentication, or with `--insecure`.

pub mod archive;
mod id;
mod topics;

use std::io::ErrorKind;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use stonelog_cluster::Config;
use stonelog_cluster::offline::tool::check_local;

use crate::registry;
use crate::security::admins::Admins;
use crate::security::authorities::MUST_DIFFER;
use crate::security::renewal::{Certificates, Files};
use crate::security::text::read;
use crate::security::users::live::UsersFile;
use crate::support::limits::{NODE_PARTITIONS, PARTITIONS, RECENT_BYTES};
use crate::support::listeners::{Listeners, advertised, resolve, security_protocol, split};
use crate::support::system::disk;
use crate::support::timeouts::{
    DEFAULT_INTERVAL, DEFAULT_SESSION, GroupTimeouts, LONGEST_SESSION, SHORTEST_INTERVAL, SHORTEST_SESSION,
};
use crate::topics::configs::Kept;
use crate::topics::declared::Declared;

/// By default, the port for peers is this much above the port for clients.
const PEER_PORT_ABOVE: u16 = 1000;

/// Declares each setting once, as a flag, a variable and a key of the file.
macro_rules! flags {
    ($($(#[$more:meta])* $name:ident: $type:ty = $variable:literal, $value:literal;)*) => {
        #[derive(Debug, Default, clap::Args, serde::Deserialize)]
        #[serde(deny_unknown_fields, rename_all = "kebab-case")]
        pub struct Flags {
            /// A TOML file whose keys are the names of these flags. It can also declare topics
            #[arg(long, env = "STONELOGD_CONFIG", value_name = "FILE")]
            #[serde(skip)]
            config: Option<PathBuf>,
            #[arg(skip)]
            #[serde(default)]
            topics: Vec<topics::Entry>,
            $($(#[$more])* #[arg(long, env = $variable, value_name = $value)] $name: Option<$type>,)*
        }

        impl Flags {
            fn or(self, other: Flags) -> Flags {
                Flags { config: self.config, topics: other.topics, $($name: self.$name.or(other.$name),)* }
            }
        }
    };
}

type Addresses = Vec<String>;

fn with_commas(text: &str) -> Result<Addresses, String> {
    Ok(text.split(',').map(|it| it.trim().to_string()).collect())
}

/// [`Admins::parse`] splits the text, because a subject can have commas.
fn whole(text: &str) -> Result<Addresses, String> {
    Ok(vec![text.to_string()])
}

flags! {
    /// The data directory [default: ./data]
    data: PathBuf = "STONELOGD_DATA", "DIR";
    /// The address for clients and HTTP [default: 127.0.0.1:9092]
    listen: String = "STONELOGD_LISTEN", "HOST:PORT";
    /// The address that clients are told to use [default: that of --listen]
    advertise: String = "STONELOGD_ADVERTISE", "HOST:PORT";
    /// Several addresses for clients, in place of --listen: NAME://HOST:PORT, with commas
    #[arg(value_parser = with_commas)]
    listeners: Addresses = "STONELOGD_LISTENERS", "LIST";
    /// What the clients of each listener are told to use, in the same form [default: --listeners]
    #[arg(value_parser = with_commas)]
    advertised_listeners: Addresses = "STONELOGD_ADVERTISED_LISTENERS", "LIST";
    /// This node's number in its cluster [default: 1]
    id: u32 = "STONELOGD_ID", "NUMBER";
    /// Without --id, takes the number at the end of the host name, such as 2 for stonelogd-2
    #[arg(num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    id_from_hostname: bool = "STONELOGD_ID_FROM_HOSTNAME", "BOOL";
    /// This node's zone. The copies of a partition go to different zones
    rack: String = "STONELOGD_RACK", "NAME";
    /// The addresses for peers of the other nodes, with commas. The list may include this node
    #[arg(value_parser = with_commas)]
    peers: Addresses = "STONELOGD_PEERS", "LIST";
    /// The address for peers [default: the first port for clients plus 1000]
    peer_listen: String = "STONELOGD_PEER_LISTEN", "HOST:PORT";
    /// The address that peers are told to use [default: the first advertised host]
    peer_advertise: String = "STONELOGD_PEER_ADVERTISE", "HOST:PORT";
    /// This node's certificate chain. It turns TLS on
    tls_cert: PathBuf = "STONELOGD_TLS_CERT", "FILE";
    /// The private key of that certificate
    tls_key: PathBuf = "STONELOGD_TLS_KEY", "FILE";
    /// Clients need a certificate from this authority. New nodes then need --peer-ca or --users
    client_ca: PathBuf = "STONELOGD_CLIENT_CA", "FILE";
    /// Peers need a certificate from this authority. It must not sign those of clients
    peer_ca: PathBuf = "STONELOGD_PEER_CA", "FILE";
    /// Clients need a password from this file, and new nodes a copy of it. See add-user
    users: PathBuf = "STONELOGD_USERS", "FILE";
    /// The users who may do everything, with semicolons. All others need an ACL
    #[arg(value_parser = whole)]
    admins: Addresses = "STONELOGD_ADMINS", "LIST";
    /// Allows other addresses than loopback without TLS or without authentication
    #[arg(num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    insecure: bool = "STONELOGD_INSECURE", "BOOL";
    /// More host names under which browsers may open the page, such as that of a proxy, with commas
    #[arg(value_parser = with_commas)]
    page_hosts: Addresses = "STONELOGD_PAGE_HOSTS", "LIST";
    /// Whether the first use of a topic creates it [default: true]
    auto_create: bool = "STONELOGD_AUTO_CREATE", "BOOL";
    /// The partitions of a new topic [default: 1]
    partitions: u32 = "STONELOGD_PARTITIONS", "NUMBER";
    /// The replication factor of a new topic that names none [default: every node]
    default_replication_factor: u32 = "STONELOGD_DEFAULT_REPLICATION_FACTOR", "NUMBER";
    /// The bytes per second that this node sends to new copies [default: 67108864]
    move_rate: u64 = "STONELOGD_MOVE_RATE", "NUMBER";
    /// The retention.ms of a new topic [default: -1, for ever]
    #[arg(allow_negative_numbers = true)]
    retention_ms: i64 = "STONELOGD_RETENTION_MS", "NUMBER";
    /// The retention.bytes of a new topic [default: -1, no limit]
    #[arg(allow_negative_numbers = true)]
    retention_bytes: i64 = "STONELOGD_RETENTION_BYTES", "NUMBER";
    /// Keeps the cluster in s3://bucket/prefix, gs://, az://, or a directory that all nodes share
    #[arg(hide_env_values = true)]
    archive: String = "STONELOGD_ARCHIVE", "URL";
    /// How long a moment of the archive stays restorable [default: 7]
    archive_days: f64 = "STONELOGD_ARCHIVE_DAYS", "NUMBER";
    /// The time between two uploads to the archive [default: 10000]
    archive_interval_ms: u64 = "STONELOGD_ARCHIVE_INTERVAL_MS", "NUMBER";
    /// Disk space is freed in pieces of this size [default: 67108864]
    segment_bytes: u64 = "STONELOGD_SEGMENT_BYTES", "NUMBER";
    /// Whether partitions share their syncs, which makes small records much faster [default: true]
    journal: bool = "STONELOGD_JOURNAL", "BOOL";
    /// A group without members and commits loses its offsets after this time [default: 30]
    offsets_retention_days: u32 = "STONELOGD_OFFSETS_RETENTION_DAYS", "NUMBER";
    /// The highest transaction.timeout.ms that a producer may have [default: 3600000]
    transaction_max_timeout_ms: u32 = "STONELOGD_TRANSACTION_MAX_TIMEOUT_MS", "NUMBER";
    /// How long an empty group waits for more members before it assigns partitions [default: 3000]
    group_initial_rebalance_delay_ms: u32 = "STONELOGD_GROUP_INITIAL_REBALANCE_DELAY_MS", "NUMBER";
    /// The shortest session that a classic member may ask for. Kafka has 6000 [default: 1000]
    group_min_session_timeout_ms: u32 = "STONELOGD_GROUP_MIN_SESSION_TIMEOUT_MS", "NUMBER";
    /// A silent member with group.protocol=consumer is removed after this time [default: 45000]
    group_consumer_session_timeout_ms: u32 = "STONELOGD_GROUP_CONSUMER_SESSION_TIMEOUT_MS", "NUMBER";
    /// The time between the heartbeats of such a member [default: 5000, or a third of its session]
    group_consumer_heartbeat_interval_ms: u32 = "STONELOGD_GROUP_CONSUMER_HEARTBEAT_INTERVAL_MS", "NUMBER";
    /// The most connections at a time [default: 1000, or a quarter of ulimit -n]
    max_connections: u32 = "STONELOGD_MAX_CONNECTIONS", "NUMBER";
    /// `status`, the page and the log warn once the disk is this full [default: 80]
    disk_warning_percent: u64 = "STONELOGD_DISK_WARNING_PERCENT", "NUMBER";
    /// One of error, warn, info and debug [default: info]
    log_level: String = "STONELOGD_LOG_LEVEL", "LEVEL";
    /// Either text, or json for one object on each line [default: text]
    log_format: String = "STONELOGD_LOG_FORMAT", "FORMAT";
}

/// Checked settings.
pub struct Settings {
    pub node: Config,
    pub data: PathBuf,
    pub id: u64,
    pub rack: Option<String>,
    pub listeners: Listeners,
    pub page_hosts: Vec<String>,
    pub tls: Option<Arc<Certificates>>,
    pub users: Option<Arc<UsersFile>>,
    pub admins: Option<Arc<Admins>>,
    pub auto_create: bool,
    pub partitions: i32,
    pub factor: Option<u32>,
    pub kept: Kept,
    pub archive: Option<archive::Archived>,
    pub offsets_retention: Duration,
    pub transaction_max_timeout: Duration,
    pub groups: GroupTimeouts,
    pub max_connections: Option<u32>,
    pub disk_warning_percent: u64,
    pub log_level: tracing::Level,
    pub logs_json: bool,
    pub topics: Vec<Declared>,
}

/// Replaces the names of the library's options in one of its messages.
pub fn in_flags(message: &str) -> String {
    let names = [
        ("Config::replace_member", "`stonelogd replace`"),
        ("Config::advertise", "--peer-advertise"),
        ("Config::rack", "--rack"),
        ("Config::move_rate", "--move-rate"),
        ("Config::tls", "--peer-ca"),
        ("Config::insecure", "--insecure"),
    ];
    names.iter().fold(message.to_string(), |message, (old, new)| message.replace(old, new))
}

fn within<T: PartialOrd + std::fmt::Display>(flag: &str, value: T, low: T, high: T) -> Result<T, String> {
    match value >= low && value <= high {
        true => Ok(value),
        false => Err(format!("--{flag} is {value}, but must be from {low} to {high}")),
    }
}

/// Refuses a directory that has other files than those of a node.
fn check_directory(data: &Path) -> Result<(), String> {
    check_local(data)?;
    let (entries, exists) = (disk().list(data), |path: &Path| disk().exists(path).unwrap_or(false));
    if entries.as_ref().is_err_and(|error| error.kind() == ErrorKind::NotADirectory) {
        let file = data.ancestors().find(|path| exists(path)).unwrap_or(data);
        return Err(format!("--data: {} is a file. Give --data a directory", file.display()));
    }
    let entries = entries.unwrap_or_default();
    let is_of_node = disk().list(&data.join("logs")).is_ok()
        || entries.iter().any(|entry| entry.name == "node" && !entry.is_directory);
    match entries.iter().map(|entry| &entry.name).find(|name| *name != "lost+found" && !name.starts_with('.'))
    {
        Some(name) if !is_of_node => Err(format!(
            "{} is not the data directory of a node, and contains {name:?}. Give --data an empty directory",
            data.display()
        )),
        _ => Ok(()),
    }
}

/// Says who may join without a certificate for peers. Where clients need a credential, so do new nodes.
fn with_secrets(
    node: Config,
    flags: &Flags,
    users: Option<Arc<UsersFile>>,
    admins: Option<Arc<Admins>>,
) -> Config {
    match users {
        Some(users) => node.peer_secrets(move || {
            users.current().secrets(|user| admins.as_ref().is_none_or(|admins| admins.has(user)))
        }),
        None if flags.client_ca.is_some() => node.peer_secrets(Vec::new),
        None => node,
    }
}

impl Flags {
    /// Adds the file. Its paths are relative to the file.
    fn with_file(self) -> Result<Flags, String> {
        let Some(path) = &self.config else { return Ok(self) };
        let mut file: Flags =
            toml::from_str(&read(path)?).map_err(|error| format!("{}: {error}", path.display()))?;
        let Flags { data, tls_cert, tls_key, client_ca, peer_ca, users, .. } = &mut file;
        for relative in [data, tls_cert, tls_key, client_ca, peer_ca, users].into_iter().flatten() {
            check_local(relative).map_err(|why| format!("{}: {why}", path.display()))?;
            *relative = path.parent().unwrap_or(Path::new("")).join(&relative);
        }
        if let Some(directory) =
            file.archive.as_mut().filter(|place| !place.trim().is_empty() && !place.contains(':'))
        {
            *directory = path.with_file_name(directory.trim()).to_string_lossy().into_owned();
        }
        Ok(self.or(file))
    }

    /// Like [`Flags::check`], for a node that takes the place of a member.
    pub fn check_replacement(self) -> Result<Settings, String> {
        let flags = self.with_file()?;
        if flags.own_id()?.is_none() || flags.peers.iter().flatten().all(String::is_empty) {
            return Err("replace needs the --id of the member, and --peers".to_string());
        }
        let settings = flags.check()?;
        Ok(Settings { node: settings.node.replace_member(), ..settings })
    }

    pub fn check(self) -> Result<Settings, String> {
        let flags = self.with_file()?;
        let listeners = flags.listeners()?;
        let tls = flags.tls(&listeners)?;
        let is_guarded = tls.is_some() && (flags.users.is_some() || flags.client_ca.is_some());
        let open = listeners.iter().map(|it| it.bound).find(|it| !it.ip().is_loopback());
        if let Some(open) = open.filter(|_| !is_guarded && flags.insecure != Some(true)) {
            return Err(format!(
                "anybody who reaches {open} could read and delete everything.\n\
                 Set --tls-cert and --tls-key, and --users or --client-ca. Or accept the risk with --insecure"
            ));
        }
        listeners.check_advertised()?;
        let users = flags.users.as_deref().map(UsersFile::open).transpose()?.map(Arc::new);
        let limit = |flag, value: Option<i64>| within(flag, value.unwrap_or(-1), -1, i64::MAX);
        let id = within("id", flags.own_id()?.unwrap_or(1), 0, i32::MAX.cast_unsigned())?.into();
        let days =
            within("offsets-retention-days", flags.offsets_retention_days.unwrap_or(30), 1, 1_000_000)?;
        let most = if flags.default_replication_factor.is_some() { PARTITIONS } else { NODE_PARTITIONS };
        let level = flags.log_level.as_deref().unwrap_or("info");
        let node = flags.placed(flags.node(listeners.first.bound, &listeners.first.host)?.id(id))?;
        let node = tls.iter().try_fold(node, |node, tls| tls.secure_peers(node))?;
        let (admins, archive) = (flags.admins()?, flags.archived()?);
        Ok(Settings {
            node: with_secrets(node, &flags, users.clone(), admins.clone()).archived(archive.is_some()),
            admins,
            archive,
            data: flags.data().to_path_buf(),
            id,
            rack: flags.rack().map(String::from),
            listeners,
            page_hosts: flags.page_hosts()?,
            tls,
            auto_create: flags.auto_create.unwrap_or(true),
            partitions: within("partitions", flags.partitions.unwrap_or(1), 1, most)?.cast_signed(),
            factor: flags
                .default_replication_factor
                .map(|it| within("default-replication-factor", it, 1, i16::MAX.unsigned_abs().into()))
                .transpose()?,
            kept: Kept {
                millis: limit("retention-ms", flags.retention_ms)?,
                bytes: limit("retention-bytes", flags.retention_bytes)?,
            },
            offsets_retention: Duration::from_secs(u64::from(days) * 24 * 60 * 60),
            transaction_max_timeout: flags.transaction_max_timeout()?,
            groups: flags.group_timeouts()?,
            max_connections: flags
                .max_connections
                .map(|it| within("max-connections", it, 1, 1_000_000))
                .transpose()?,
            disk_warning_percent: flags.disk_warning_percent()?,
            log_level: level
                .parse()
                .map_err(|_| format!("--log-level {level:?}: use error, warn, info or debug"))?,
            logs_json: flags.logs_json()?,
            topics: flags.declared()?,
            users,
        })
    }

    fn page_hosts(&self) -> Result<Vec<String>, String> {
        let hosts = Vec::from_iter(self.page_hosts.iter().flatten().filter(|host| !host.is_empty()).cloned());
        match hosts.iter().find(|host| host.contains([':', '/', '*', ' '])) {
            Some(host) => Err(format!("--page-hosts {host:?}: write only a host name, such as logs.example")),
            None => Ok(hosts),
        }
    }

    fn disk_warning_percent(&self) -> Result<u64, String> {
        within("disk-warning-percent", self.disk_warning_percent.unwrap_or(80), 1, 100)
    }

    fn logs_json(&self) -> Result<bool, String> {
        match self.log_format.as_deref().unwrap_or("text").to_ascii_lowercase().as_str() {
            "text" => Ok(false),
            "json" => Ok(true),
            other => Err(format!("--log-format {other:?}: use text or json")),
        }
    }

    fn transaction_max_timeout(&self) -> Result<Duration, String> {
        let millis = self.transaction_max_timeout_ms.unwrap_or(60 * 60 * 1000);
        Ok(Duration::from_millis(
            within("transaction-max-timeout-ms", millis, 1, i32::MAX.cast_unsigned())?.into(),
        ))
    }

    fn admins(&self) -> Result<Option<Arc<Admins>>, String> {
        let Some(admins) = self.admins.as_deref().map(Admins::parse).transpose()? else { return Ok(None) };
        let has_peers = self.peers.iter().flatten().any(|peer| !peer.is_empty());
        match (&self.users, &self.client_ca, &self.peer_ca) {
            (None, None, _) => Err("--admins needs --users or --client-ca, to tell clients apart".into()),
            (None, _, None) if has_peers => {
                Err("with --admins and --peers, nodes must prove themselves. Set --peer-ca".into())
            }
            (users, ..) => admins.check_kind(users.is_some()).map(|()| Some(Arc::new(admins))),
        }
    }

    fn group_timeouts(&self) -> Result<GroupTimeouts, String> {
        let millis = |time: Duration| u32::try_from(time.as_millis()).unwrap_or(u32::MAX);
        let [least_interval, least, longest] =
            [SHORTEST_INTERVAL, SHORTEST_SESSION, LONGEST_SESSION].map(millis);
        let delay = self.group_initial_rebalance_delay_ms.unwrap_or(3000);
        let delay = within("group-initial-rebalance-delay-ms", delay, 0, i32::MAX.cast_unsigned())?;
        let shortest = self.group_min_session_timeout_ms.unwrap_or(1000);
        let shortest = within("group-min-session-timeout-ms", shortest, least, longest)?;
        let session = self.group_consumer_session_timeout_ms.unwrap_or(millis(DEFAULT_SESSION));
        let session = within("group-consumer-session-timeout-ms", session, least, longest)?;
        let interval =
            self.group_consumer_heartbeat_interval_ms.unwrap_or(millis(DEFAULT_INTERVAL).min(session / 3));
        let interval = within("group-consumer-heartbeat-interval-ms", interval, least_interval, session / 2)?;
        Ok(GroupTimeouts {
            initial_delay: Duration::from_millis(delay.into()),
            shortest_classic_session: Duration::from_millis(shortest.into()),
            session: Duration::from_millis(session.into()),
            heartbeat_interval: Duration::from_millis(interval.into()),
        })
    }

    fn data(&self) -> &Path {
        self.data.as_deref().unwrap_or(Path::new("data"))
    }

    /// An empty variable names no rack.
    fn rack(&self) -> Option<&str> {
        self.rack.as_deref().filter(|rack| !rack.is_empty())
    }

    /// Adds the settings for moving logs.
    fn placed(&self, mut config: Config) -> Result<Config, String> {
        if let Some(rate) = self.move_rate {
            config = config.move_rate(within("move-rate", rate, 1 << 10, 1 << 40)?);
        }
        match self.rack() {
            Some(rack) if rack.len() > 64 || rack.contains(char::is_control) => {
                Err("--rack takes a name of at most 64 bytes, without control characters".to_string())
            }
            Some(rack) => Ok(config.rack(rack)),
            None => Ok(config),
        }
    }

    fn listeners(&self) -> Result<Listeners, String> {
        let protocol = security_protocol(self.tls_cert.is_some(), self.users.is_some());
        let (listen, advertise) = (self.listen.as_deref(), self.advertise.as_deref());
        match (&self.listeners, self.advertised_listeners.as_deref()) {
            (None, None) => Listeners::one(listen.unwrap_or("127.0.0.1:9092"), advertise, protocol),
            (None, Some(_)) => Err("--advertised-listeners needs --listeners".to_string()),
            (Some(_), _) if listen.or(advertise).is_some() => {
                Err("--listeners takes the place of --listen and --advertise. Remove those two".to_string())
            }
            (Some(all), advertised) => Listeners::named(all, advertised.unwrap_or_default(), protocol),
        }
    }

    fn tls(&self, listeners: &Listeners) -> Result<Option<Arc<Certificates>>, String> {
        if self.client_ca.is_some() && self.client_ca == self.peer_ca {
            return Err(MUST_DIFFER.to_string());
        }
        let (chain, key) = match (self.tls_cert.clone(), self.tls_key.clone()) {
            (Some(chain), Some(key)) => (chain, key),
            (None, None) if self.client_ca.is_none() && self.peer_ca.is_none() => return Ok(None),
            _ => return Err("TLS needs both --tls-cert and --tls-key".to_string()),
        };
        let for_peers = self.peer_advertise.as_deref().and_then(|address| address.rsplit_once(':'));
        let files = Files {
            chain,
            key,
            client_ca: self.client_ca.clone(),
            peer_ca: self.peer_ca.clone(),
            client_hosts: listeners.iter().map(|it| it.host.clone()).collect(),
            peer_host: for_peers.map_or(&*listeners.first.host, |(host, _)| host).to_string(),
        };
        Ok(Some(Arc::new(Certificates::load(files)?)))
    }

    /// The settings of the library's node. `host` is the name under which clients know this machine.
    fn node(&self, listen: SocketAddr, host: &str) -> Result<Config, String> {
        let data = self.data();
        check_directory(data)?;
        let peers: Vec<&String> = self.peers.iter().flatten().filter(|peer| !peer.is_empty()).collect();
        peers.iter().try_for_each(|peer| split("peers", peer).map(drop))?;
        let may_be_open = self.peer_ca.is_some() || self.insecure == Some(true);
        let own = match &self.peer_listen {
            Some(address) => resolve("peer-listen", address)?,
            None => {
                let port = listen.port().checked_add(if listen.port() == 0 { 0 } else { PEER_PORT_ABOVE });
                let is_public = listen.ip().is_loopback() || may_be_open || !peers.is_empty();
                let ip = if is_public { listen.ip() } else { [127, 0, 0, 1].into() };
                SocketAddr::new(ip, port.ok_or("the port for clients is too high. Set --peer-listen")?)
            }
        };
        if !own.ip().is_loopback() && !may_be_open {
            return Err(format!(
                "anybody who reaches {own} could join the cluster. Set --peer-ca, or --insecure"
            ));
        }
        let segment_bytes =
            within("segment-bytes", self.segment_bytes.unwrap_or(64 << 20), 64 << 10, 1 << 30)?;
        let mut config =
            Config::new(data).listen(own).peers(peers).segment_bytes(segment_bytes).keep_max_bytes();
        config = config.cache_bytes(RECENT_BYTES).journal(self.journal.unwrap_or(true));
        config = config.keep_leader_of(registry::NAME).without_journal_for(registry::NAME);
        let has_name = own.port() != 0 && (!own.ip().is_loopback() || self.peer_ca.is_some());
        if let Some(address) =
            self.peer_advertise.clone().or(has_name.then(|| format!("{host}:{}", own.port())))
        {
            config = config.advertise(advertised("peer-advertise", &address).map(|_| &address)?);
        }
        Ok(if may_be_open && self.peer_ca.is_none() { config.insecure() } else { config })
    }
}
