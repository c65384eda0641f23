//! The *registry*: the replicated log `stonelogd`. It has no records. Its named values hold the
//! addresses of the brokers, the topics, the groups and their offsets. `docs/FORMAT.md` lists them.
//!
//! Invariant: a node says that something does not exist only after [`Registry::catch_up`].

use std::time::Duration;

use ring::rand::{SecureRandom, SystemRandom};
use stonelog_cluster::{Change, Node, ReplicatedLog};

use crate::protocol::codec::Malformed;
use crate::protocol::codes::{Answer, REQUEST_TIMED_OUT, Refusal, STORAGE_ERROR};

pub const NAME: &str = "stonelogd";
const BROKER: &str = "broker/";

/// A client is better off with another node than with a long wait for this one.
const PATIENCE: Duration = Duration::from_secs(3);

/// Waits for a call to the cluster that a client waits for.
pub async fn soon<T, E: Into<Refusal>>(call: impl Future<Output = Result<T, E>>) -> Answer<T> {
    let late = || Refusal::new(REQUEST_TIMED_OUT, "this node reaches no majority of the nodes");
    tokio::time::timeout(PATIENCE, call).await.map_err(|_| late())?.map_err(Into::into)
}

/// A random number that is not negative.
pub fn random_id() -> Answer<i64> {
    let mut bytes = [0; 8];
    SystemRandom::new()
        .fill(&mut bytes)
        .map_err(|_| Refusal::new(STORAGE_ERROR, "the system has no random numbers"))?;
    Ok(i64::from_be_bytes(bytes) & i64::MAX)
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

#[derive(Debug, Clone)]
pub struct Registry {
    pub log: ReplicatedLog,
    /// The id of this node.
    pub own: u64,
}

impl Registry {
    /// Waits until this node has every change that any node has acknowledged.
    pub async fn catch_up(&self) -> Answer<()> {
        soon(self.log.latest()).await.map(drop)
    }

    /// The term in which this node leads `log`, if it does.
    pub fn term_in(&self, log: &ReplicatedLog) -> Option<u64> {
        log.leader().filter(|(leader, _)| *leader == self.own).map(|(_, term)| term)
    }

    pub fn brokers(&self) -> Answer<Vec<Address>> {
        let address = |(name, value): (String, Vec<u8>)| {
            let (host, port) = std::str::from_utf8(&value).ok()?.rsplit_once(':')?;
            let host = host.trim_matches(['[', ']']).to_string();
            Some(Address { id: name.strip_prefix(BROKER)?.parse().ok()?, host, port: port.parse().ok()? })
        };
        Ok(self.log.values(BROKER)?.into_iter().filter_map(address).collect())
    }

    /// Makes the registry list this node's address for clients.
    pub async fn announce(&self, node: &Node, address: &str) -> Answer<()> {
        let (name, new) = (format!("{BROKER}{}", self.own), Some(address.as_bytes().to_vec()));
        let old = self.log.value(&name)?;
        if old != new && node.status().members.iter().any(|(id, _)| *id == self.own) {
            self.log.change(Change::default().only_if(&name, old).set(&name, new)).await?;
        }
        Ok(())
    }

    /// Removes the addresses of the nodes that have left the cluster.
    pub async fn forget_former(&self, node: &Node) -> Answer<()> {
        let listed = self.log.values(BROKER)?;
        // This makes the members at least as new as `listed`.
        node.logs().await?;
        let members = node.status().members;
        for (name, value) in listed {
            if !members.is_empty() && members.iter().all(|(id, _)| name != format!("{BROKER}{id}")) {
                self.log.change(Change::default().only_if(&name, Some(value)).set(&name, None)).await?;
            }
        }
        Ok(())
    }
}
