//! The *registry*: the replicated log `stonelogd`. It has no records. Its named values hold the
//! addresses of the brokers, the topics, the groups, their offsets and the ACLs. `docs/FORMAT.md` lists
//! them.
//!
//! Invariant: a node says that something does not exist only after [`Registry::catch_up`].

pub mod permissions;
pub mod room;
pub mod salt_secret;

use std::collections::HashMap;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use stonelog_cluster::archive::SETTINGS_VALUES;
use stonelog_cluster::{Change, Node, ReplicatedLog};
use tokio::time::Instant;

use crate::budgets::refusals::Refusals;
use crate::protocol::codec::Malformed;
use crate::protocol::codes::{Answer, REQUEST_TIMED_OUT, Refusal, STORAGE_ERROR};
use crate::support::listeners::Listeners;
use crate::support::system::random;
use room::Measurements;

pub const NAME: &str = "stonelogd";
const BROKER: &str = "broker/";
/// Older releases never read these values, so they need no format level.
const LISTENERS: &str = "listeners/";
const CHECKS: &str = "checks/";
const FEATURES: &str = "features/";
/// The features of this release that change no format. 1 stands for the configs of groups.
const FEATURE_LEVEL: u8 = APPLIES_RULES;
/// From this level on, a node applies the stored ACLs also without `--admins`.
const APPLIES_RULES: u8 = 2;

/// A client is better off with another node than with a long wait for this one.
const PATIENCE: Duration = Duration::from_secs(3);

/// Waits for a call to the cluster that a client waits for.
pub async fn with_timeout<T, E: Into<Refusal>>(call: impl Future<Output = Result<T, E>>) -> Answer<T> {
    let late = || Refusal::new(REQUEST_TIMED_OUT, "this node reaches no majority of the nodes");
    tokio::time::timeout(PATIENCE, call).await.map_err(|_| late())?.map_err(Into::into)
}

/// A random number that is not negative.
pub fn random_id() -> i64 {
    random().cast_signed() & i64::MAX
}

pub fn unreadable(name: &str, Malformed(why): Malformed) -> Refusal {
    tracing::error!(name, why, "a value of the registry cannot be read. Upgrade this node");
    Refusal::new(STORAGE_ERROR, format!("the registry's value {name:?} cannot be read: {why}"))
}

/// A node, as clients see it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Address {
    pub id: i32,
    pub host: String,
    pub port: u16,
}

impl std::fmt::Display for Address {
    fn fmt(&self, out: &mut std::fmt::Formatter) -> std::fmt::Result {
        match self.host.contains(':') {
            true => write!(out, "[{}]:{}", self.host, self.port),
            false => write!(out, "{}:{}", self.host, self.port),
        }
    }
}

#[derive(Debug, Clone)]
pub struct Registry {
    pub log: ReplicatedLog,
    /// The id of this node.
    pub own: u64,
    pub listeners: Arc<Listeners>,
    /// Whether this node checks permissions even while there are no rules.
    pub checks: bool,
    pub refusals: Arc<Refusals>,
    pub measurements: Arc<Measurements>,
}

impl Registry {
    /// The time for what the registry stores and expires. A node whose clock is wrong takes that of the others.
    pub fn now_millis(&self) -> i64 {
        self.log.agreed_millis().try_into().unwrap_or(i64::MAX)
    }

    /// Whatever has this time, or an earlier one, is really `age` old.
    pub fn millis_before(&self, age: Duration) -> i64 {
        let time = self.log.agreed_millis_before(age.as_millis().try_into().unwrap_or(u64::MAX));
        time.and_then(|time| time.try_into().ok()).unwrap_or(i64::MIN)
    }

    /// Waits until this node has every change that any node has acknowledged.
    pub async fn catch_up(&self) -> Answer<()> {
        with_timeout(self.log.latest()).await.map(drop)
    }

    /// The term in which this node leads `log`, if it does.
    pub fn term_in(&self, log: &ReplicatedLog) -> Option<u64> {
        log.leader().filter(|(leader, _)| *leader == self.own).map(|(_, term)| term)
    }

    /// All nodes, each with the address of its first listener.
    pub fn brokers(&self) -> Answer<Vec<Address>> {
        self.addresses(|_, first| Some(first.to_string()))
    }

    /// The nodes for a client that came through `listener`. As in Kafka, a node that lacks this
    /// listener is left out: its other addresses may mean another machine to that client.
    pub fn brokers_on(&self, listener: &str) -> Answer<Vec<Address>> {
        let lists: HashMap<String, Vec<u8>> = self.log.values(LISTENERS)?.into_iter().collect();
        self.addresses(|id, first| {
            let list = lists.get(&format!("{LISTENERS}{id}")).and_then(|it| std::str::from_utf8(it).ok());
            let address = self.listeners.address_of(listener, first, list.unwrap_or_default());
            if address.is_none() {
                warn_of_missing(id, listener);
            }
            address.map(String::from)
        })
    }

    /// `choose` gets the id and the first address of each node.
    fn addresses(&self, choose: impl Fn(i32, &str) -> Option<String>) -> Answer<Vec<Address>> {
        let address = |(name, value): (String, Vec<u8>)| {
            let id = name.strip_prefix(BROKER)?.parse().ok()?;
            let chosen = choose(id, std::str::from_utf8(&value).ok()?)?;
            let (host, port) = chosen.rsplit_once(':')?;
            Some(Address { id, host: host.trim_matches(['[', ']']).to_string(), port: port.parse().ok()? })
        };
        Ok(self.log.values(BROKER)?.into_iter().filter_map(address).collect())
    }

    /// The nodes that check no permissions, although others do or the cluster `has_rules`.
    pub fn unchecked(&self, has_rules: bool) -> Answer<Vec<u64>> {
        let checking: HashMap<String, Vec<u8>> = self.log.values(CHECKS)?.into_iter().collect();
        let levels: HashMap<String, Vec<u8>> = self.log.values(FEATURES)?.into_iter().collect();
        let lacks = |id: &u64| {
            let level = levels.get(&format!("{FEATURES}{id}")).and_then(|value| value.first().copied());
            let needs_admins = if has_rules { level < Some(APPLIES_RULES) } else { !checking.is_empty() };
            needs_admins && !checking.contains_key(&format!("{CHECKS}{id}"))
        };
        Ok(self.brokers()?.iter().filter_map(|it| it.id.try_into().ok()).filter(lacks).collect())
    }

    pub fn node_without_group_configs(&self) -> Answer<Option<i32>> {
        for Address { id, .. } in self.brokers()? {
            if self.log.value(&format!("{FEATURES}{id}"))?.is_none() {
                return Ok(Some(id));
            }
        }
        Ok(None)
    }

    /// Makes the registry list this node's first `address` for clients, its listeners, checks and features.
    pub async fn announce(&self, node: &Node, address: &str) -> Answer<()> {
        let list = self.listeners.are_named.then(|| self.listeners.advertised().into_bytes());
        let (mut change, mut differs) = (Change::default(), false);
        let checks = self.checks.then(|| vec![1]);
        for (prefix, new) in [
            (BROKER, Some(address.as_bytes().to_vec())),
            (LISTENERS, list),
            (CHECKS, checks),
            (FEATURES, Some(vec![FEATURE_LEVEL])),
        ] {
            let name = format!("{prefix}{}", self.own);
            let old = self.log.value(&name)?;
            if old != new {
                (change, differs) = (change.only_if(&name, old).set(&name, new), true);
            }
        }
        if differs && node.status().members.iter().any(|(id, _)| *id == self.own) {
            self.log.change(change).await?;
        }
        Ok(())
    }

    /// Removes the addresses of the nodes that have left the cluster.
    pub async fn forget_former(&self, node: &Node) -> Answer<()> {
        let mut listed = Vec::new();
        for prefix in [BROKER, LISTENERS, CHECKS, FEATURES, SETTINGS_VALUES] {
            listed.extend(self.log.values(prefix)?);
        }
        // This makes the members at least as new as `listed`.
        node.logs().await?;
        let members = node.status().members;
        for (name, value) in listed {
            if !members.is_empty() && members.iter().all(|(id, _)| !name.ends_with(&format!("/{id}"))) {
                self.log.change(Change::default().only_if(&name, Some(value)).set(&name, None)).await?;
            }
        }
        Ok(())
    }
}

/// Clients ask many times a second while they miss a leader, so this warns once a minute.
fn warn_of_missing(node: i32, listener: &str) {
    static LAST: Mutex<Option<Instant>> = Mutex::new(None);
    let mut last = LAST.lock().unwrap_or_else(PoisonError::into_inner);
    if last.is_none_or(|last| last.elapsed() >= Duration::from_secs(60)) {
        *last = Some(Instant::now());
        tracing::warn!(node, listener, "clients cannot reach a node that lacks their listener. Add it there");
    }
}
