//! Finds, creates, lists and deletes logs by the names that users give them.
//!
//! Invariant: only a name that `check_name` has accepted reaches the catalogue or the disk.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;

use crate::config::Config;
use crate::format::messages::wire::Proposed;
use crate::format::names;
use crate::format::operation::Operation;
use crate::format::parts::placement::MAX_LOGS;
use crate::format::state::{CATALOGUE, Outcome};
use crate::host::logs::{Logs, Serving};
use crate::host::router::{Router, done, unexpected};
use crate::net::peers::Peers;
use crate::replica::group::Shared;
use crate::support::error::{Error, Result};

/// The handles that an open log keeps, and the fewest that the rest of a node can work with.
const HANDLES: (u64, u64) = (3, 88);

#[derive(Debug)]
pub(crate) struct LogNames {
    config: Arc<Config>,
    peers: Arc<Peers>,
    logs: Arc<Logs>,
    router: Arc<Router>,
}

impl LogNames {
    pub(crate) fn new(shared: &Shared, logs: Arc<Logs>, router: Arc<Router>) -> Arc<LogNames> {
        let Shared { config, peers, .. } = shared.clone();
        Arc::new(LogNames { config, peers, logs, router })
    }

    /// The key of the log `name`, if this node knows the log.
    fn known_key(&self, name: &str) -> Option<String> {
        let catalogue = self.logs.catalogue();
        let key = catalogue.key(name);
        if catalogue.logs.contains_key(&key) && !self.logs.is_deleted(&key) {
            return Some(key);
        }
        let listed = names::newest(self.peers.ledger.logs(), name);
        listed.filter(|key| !names::is_deleted(&catalogue.deletions, key) && !self.logs.is_deleted(key))
    }

    /// Waits until the log `name` takes calls on this node, and returns its key.
    pub(crate) async fn open_log(&self, name: &str, may_create: bool) -> Result<String> {
        check_name(name)?;
        let deadline = Instant::now() + self.config.timeout;
        self.logs.opened(CATALOGUE, deadline).await;
        let key = loop {
            let key = match self.known_key(name) {
                Some(key) => key,
                None if may_create => self.create_everywhere(name, None, deadline).await?,
                None => self.latest_key(name, deadline).await?,
            };
            self.logs.opened(&key, deadline).await;
            // An outdated catalogue names logs that were deleted long ago.
            if !self.logs.is_deleted(&key) || Instant::now() >= deadline {
                break key;
            }
        };
        let is_stopped =
            |key| matches!(self.logs.state_of(key), Some(Serving::Waiting(_) | Serving::Failed(_)));
        let can_forward =
            (is_stopped(&key) || is_stopped(CATALOGUE)) && !self.peers.addresses.others().is_empty();
        if !can_forward && self.logs.serves(&key) {
            self.logs.group(&key, deadline).await?;
        }
        Ok(key)
    }

    async fn latest_key(&self, name: &str, deadline: Instant) -> Result<String> {
        let catalogue = self.router.latest_catalogue(deadline).await?;
        let key = Some(catalogue.key(name)).filter(|key| catalogue.logs.contains_key(key));
        key.ok_or_else(|| Error::NoSuchLog { log: name.to_string() })
    }

    pub(crate) async fn create_everywhere(
        &self,
        name: &str,
        epoch: Option<u64>,
        deadline: Instant,
    ) -> Result<String> {
        let (catalogue, own) = (self.logs.catalogue(), self.peers.raft());
        let held = catalogue.logs.keys().filter(|key| catalogue.holds(key, own)).count();
        check_handles(held as u64 + 1, most_handles())?;
        self.create(name, Operation::Create { log: name.to_string() }, epoch, deadline).await
    }

    /// Proposes the operation that creates the log `name`. Returns its key, or `NoSuchLog` if `epoch` is over.
    pub(crate) async fn create(
        &self,
        name: &str,
        create: Operation,
        epoch: Option<u64>,
        deadline: Instant,
    ) -> Result<String> {
        const PAUSE: Duration = Duration::from_millis(100);
        let create = Proposed { expected: epoch, ..Proposed::alone(create) };
        loop {
            match self.router.submit(CATALOGUE, create.clone(), deadline).await? {
                Outcome::Done => return Ok(name.to_string()),
                Outcome::Registered(deletions) => return Ok(names::key(name, deletions)),
                Outcome::Moved(_) => return Err(Error::NoSuchLog { log: name.to_string() }),
                // This node can be a member a moment before the last initial member has joined.
                Outcome::Founding(_) if Instant::now() + 2 * PAUSE < deadline => {
                    tokio::time::sleep(PAUSE).await;
                }
                outcome => return Err(unexpected(&outcome)),
            }
        }
    }

    pub(crate) async fn list_logs(&self) -> Result<Vec<String>> {
        let catalogue = self.router.latest_catalogue(Instant::now() + self.config.timeout).await?;
        let mut all: Vec<String> = catalogue.logs.keys().map(|key| names::split(key).0.to_string()).collect();
        all.sort();
        Ok(all)
    }

    pub(crate) async fn delete_log(&self, name: &str) -> Result<()> {
        check_name(name)?;
        let deadline = Instant::now() + self.config.timeout;
        self.delete_key(self.latest_key(name, deadline).await?, deadline).await
    }

    pub(crate) async fn delete_key(&self, log: String, deadline: Instant) -> Result<()> {
        self.delete_if(log, None, deadline).await
    }

    /// With `claims`, refuses if the log has had another number of them.
    pub(crate) async fn delete_if(&self, log: String, claims: Option<u64>, deadline: Instant) -> Result<()> {
        let delete = Proposed { expected: claims, ..Proposed::alone(Operation::Delete { log }) };
        match self.router.submit(CATALOGUE, delete, deadline).await? {
            Outcome::Moved(_) => return Err(Error::Refused("the log's name is in use again".to_string())),
            outcome => done(outcome)?,
        }
        // From now on, this node's calls must see the deletion.
        self.router.latest_catalogue(deadline).await.map(|it| self.logs.note_deletions(&it))
    }
}

/// The most logs that this node takes.
pub(crate) fn most_logs(config: &Config) -> u32 {
    let fit = |most: u64| u32::try_from((most - HANDLES.1.min(most / 4)) / HANDLES.0).unwrap_or(u32::MAX);
    most_handles().map_or(MAX_LOGS, fit).min(MAX_LOGS).min(config.max_logs)
}

/// Rejects names that cannot be directory names.
fn check_name(name: &str) -> Result<()> {
    let usual = |character: char| character.is_ascii_alphanumeric() || "-_.".contains(character);
    if name.len() <= 100
        && name.starts_with(|first: char| first.is_ascii_alphanumeric())
        && name.chars().all(usual)
    {
        return Ok(());
    }
    Err(Error::Config(format!(
        "log name {name:?}: use up to 100 letters, digits, '-', '_' and '.', and begin with a letter or digit"
    )))
}

#[cfg(unix)]
fn most_handles() -> Option<u64> {
    rustix::process::getrlimit(rustix::process::Resource::Nofile).current
}

#[cfg(not(unix))]
fn most_handles() -> Option<u64> {
    None
}

/// A node without free handles could not even talk to its peers.
fn check_handles(logs: u64, most: Option<u64>) -> Result<()> {
    // A small limit also lowers the number of files that the logs keep open.
    let needed = |most: u64| logs * HANDLES.0 + HANDLES.1.min(most / 4);
    match most.filter(|most| needed(*most) > *most) {
        None => Ok(()),
        Some(most) => Err(Error::Config(format!(
            "{logs} logs need at least {} file handles, but this process may have only {most}. Raise \
             `ulimit -n` on every node",
            needed(u64::MAX)
        ))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_log_is_refused_before_the_handles_run_out() {
        let cases = [(312, Some(1024)), (313, Some(1024)), (1, Some(64)), (1024, None)];
        assert_eq!(cases.map(|(logs, most)| check_handles(logs, most).is_ok()), [true, false, true, true]);
    }
}
