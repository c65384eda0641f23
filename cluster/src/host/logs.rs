//! Owns the set of logs on this node: which of them run, wait, have failed or are deleted.
//!
//! Invariant: after [`Logs::close`], no log ever counts as started again.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use openraft::async_runtime::watch::WatchReceiver;
use tokio::sync::{Semaphore, SemaphorePermit};
use tokio::time::{Instant, sleep};

use crate::config::Config;
use crate::files::logs;
use crate::format::ids::is_from_clock;
use crate::format::names::{self, Deletions, split};
use crate::format::state::{CATALOGUE, Catalogue};
use crate::heal::health::LogHealth;
use crate::heal::inspect::Found;
use crate::host::tasks::Tasks;
use crate::net::peers::Peers;
use crate::replica::group::{Group, Shared};
use crate::replica::map::Map;
use crate::replica::storage::machine::Progress;
use crate::support::error::{Error, Result};
use crate::support::lock;
use crate::support::rules::{Rule, broken};
use crate::support::runtime::watch;

/// This many logs start or stop at a time. Too many elections at once would make each other fail.
pub(crate) const AT_A_TIME: usize = 64;
/// Why a node does not serve a placed log.
const ELSEWHERE: &str = "the log is placed on other nodes";

/// The state of a log on this node.
#[derive(Debug, Clone)]
pub(crate) enum Serving {
    Starting,
    Running(Arc<Group>),
    /// The log does not run for this reason, but the node keeps trying.
    Waiting(String),
    Failed(String),
}

#[derive(Debug)]
pub(crate) struct Logs {
    config: Arc<Config>,
    peers: Arc<Peers>,
    map: Arc<Map>,
    tasks: Arc<Tasks>,
    states: watch::Sender<BTreeMap<String, Serving>>,
    health: Mutex<BTreeMap<String, Arc<LogHealth>>>,
    /// The deletions that this node has applied. They never go back.
    deletions: watch::Sender<Arc<Deletions>>,
    /// A log holds a permit from its start until it knows its leader.
    starting: Semaphore,
    closed: watch::Sender<bool>,
}

impl Logs {
    pub(crate) fn new(shared: &Shared, tasks: Arc<Tasks>) -> Arc<Logs> {
        let Shared { config, peers, map, .. } = shared.clone();
        Arc::new(Logs {
            config,
            peers,
            map,
            tasks,
            states: watch::Sender::default(),
            health: Mutex::default(),
            deletions: watch::Sender::default(),
            starting: Semaphore::new(AT_A_TIME),
            closed: watch::Sender::default(),
        })
    }

    pub(crate) fn is_closed(&self) -> bool {
        *self.closed.borrow()
    }

    /// Marks the node as closed, so that all calls fail. Returns whether it was already closed.
    pub(crate) fn close(&self) -> bool {
        self.closed.send_replace(true)
    }

    /// The running logs. The catalogue comes last.
    pub(crate) fn groups(&self) -> Vec<Arc<Group>> {
        let logs = self.states.borrow();
        let running = logs.values().filter_map(|serving| match serving {
            Serving::Running(group) => Some(group.clone()),
            _ => None,
        });
        let mut groups: Vec<Arc<Group>> = running.collect();
        groups.sort_by_key(|group| &*group.name == CATALOGUE);
        groups
    }

    /// The state of one log. `None` if this node has not started the log.
    pub(crate) fn state_of(&self, name: &str) -> Option<Serving> {
        self.states.borrow().get(name).cloned()
    }

    /// The log, if it runs on this node now.
    pub(crate) fn running(&self, key: &str) -> Result<Arc<Group>> {
        let log = || split(key).0.to_string();
        match self.state_of(key) {
            _ if self.is_deleted(key) => Err(Error::NoSuchLog { log: log() }),
            Some(Serving::Running(group)) => Ok(group),
            _ if self.is_closed() => Err(Error::Closed),
            Some(Serving::Waiting(why) | Serving::Failed(why)) => Err(Error::Unavailable { log: log(), why }),
            _ if !self.holds(key) => Err(Error::Unavailable { log: log(), why: ELSEWHERE.to_string() }),
            _ => Err(Error::Unavailable { log: log(), why: "the log is starting".to_string() }),
        }
    }

    /// The health record of a log. `None` if this node has not started the log.
    pub(crate) fn health(&self, name: &str) -> Option<Arc<LogHealth>> {
        lock(&self.health).get(name).cloned()
    }

    pub(crate) fn new_health(&self, name: &str) -> Arc<LogHealth> {
        lock(&self.health).entry(name.to_string()).or_default().clone()
    }

    pub(crate) fn is_starting_logs(&self) -> bool {
        self.starting.available_permits() < AT_A_TIME
    }

    /// Lets a log start at once, if it still queues for its start.
    pub(crate) fn want(&self, name: &str) {
        self.health(name).into_iter().for_each(|health| health.wanted.notify_one());
    }

    pub(crate) fn is_deleted(&self, key: &str) -> bool {
        names::is_deleted(&self.deletions.borrow(), key)
    }

    /// Makes the deletions in `catalogue` take effect on this node.
    pub(crate) fn note_deletions(&self, catalogue: &Catalogue) {
        let is_news = |(name, count): (&String, &u64)| self.deletions.borrow().get(name) < Some(count);
        if catalogue.deletions.iter().any(is_news) {
            self.deletions.send_modify(|known| {
                for (name, count) in catalogue.deletions.iter() {
                    let known = Arc::make_mut(known).entry(name.clone()).or_default();
                    *known = (*known).max(*count);
                }
            });
            self.states.send_modify(|_| {});
        }
    }

    /// Returns the state of the running catalogue, and makes its placements take effect on this node.
    pub(crate) fn read_catalogue(&self, group: &Group) -> Catalogue {
        let (catalogue, end) = {
            let state = group.applied.state();
            (state.catalogue.clone(), state.end())
        };
        let term = group.raft.server_metrics().borrow_watched().vote.leader_id().term;
        if is_from_clock(term) && !broken(Rule::RecoveredClustersSkipTerms) {
            self.map.note_recovery();
        }
        if self.map.learn(&catalogue.placements, end) {
            self.states.send_modify(|_| {});
        }
        catalogue
    }

    /// Stops a log that is deleted or has moved away, and forgets it.
    pub(crate) async fn retire(&self, key: &str) {
        if let Some(health) = self.health(key) {
            health.retire().await;
        }
        self.states.send_modify(|logs| drop(logs.remove(key)));
        lock(&self.health).remove(key);
    }

    /// Waits until the log runs, or until this node knows why it does not run.
    pub(crate) async fn opened(&self, name: &str, deadline: Instant) {
        self.want(name);
        let mut logs = self.states.subscribe();
        let opened = logs.wait_for(|logs| {
            let is_stopped = |name| matches!(logs.get(name), Some(Serving::Waiting(_) | Serving::Failed(_)));
            self.is_closed()
                || self.is_deleted(name)
                || !self.holds(name)
                || logs.get(name).map_or(is_stopped(CATALOGUE), |log| !matches!(log, Serving::Starting))
        });
        let _ = tokio::time::timeout_at(deadline, opened).await;
    }

    pub(crate) fn serving(&self) -> BTreeMap<String, Serving> {
        self.states.borrow().clone()
    }

    /// The cluster's members and logs. The result may be stale.
    pub(crate) fn catalogue(&self) -> Catalogue {
        match self.states.borrow().get(CATALOGUE) {
            Some(Serving::Running(group)) => group.applied.state().catalogue.clone(),
            _ => Catalogue::default(),
        }
    }

    /// Waits until the log is running on this node. Returns the log's `Group`.
    pub(crate) async fn group(&self, name: &str, deadline: Instant) -> Result<Arc<Group>> {
        let deleted = || Error::NoSuchLog { log: names::split(name).0.to_string() };
        match self.state_of(name) {
            _ if self.is_deleted(name) => return Err(deleted()),
            Some(Serving::Running(group)) => return Ok(group),
            _ => self.want(name),
        }
        let mut logs = self.states.subscribe();
        let mut closed = self.closed.subscribe();
        let ready = logs.wait_for(|logs| {
            let is_decided = matches!(logs.get(name), Some(Serving::Running(_) | Serving::Failed(_)));
            is_decided || self.is_deleted(name) || !self.holds(name)
        });
        let unavailable = |why: &str| Error::Unavailable { log: name.to_string(), why: why.to_string() };
        tokio::select! {
            biased;
            _ = closed.wait_for(|closed| *closed) => Err(Error::Closed),
            logs = tokio::time::timeout_at(deadline, ready) => match logs {
                _ if self.is_deleted(name) => Err(deleted()),
                Ok(Ok(logs)) => match logs.get(name) {
                    Some(Serving::Running(group)) => Ok(group.clone()),
                    Some(Serving::Failed(why)) => Err(unavailable(why)),
                    _ => Err(unavailable(ELSEWHERE)),
                },
                Ok(Err(_)) => Err(Error::Closed),
                Err(_) => match self.state_of(name) {
                    Some(Serving::Waiting(why)) => Err(unavailable(&why)),
                    _ => {
                        let trouble = self.health(name).and_then(|health| health.repairs().trouble.clone());
                        Err(unavailable(trouble.as_deref().unwrap_or("the log has not started yet")))
                    }
                },
            },
        }
    }

    /// Waits until the log's local `Progress` satisfies `wanted`. If the log restarts, this
    /// function keeps waiting.
    pub(crate) async fn reach(
        &self,
        log: &str,
        deadline: Instant,
        wanted: impl Fn(&Progress) -> bool,
    ) -> Result<(Arc<Group>, Progress)> {
        loop {
            let group = self.group(log, deadline).await?;
            let mut progress = group.applied.progress();
            let reached = progress.wait_for(|progress| progress.stopped || wanted(progress));
            match tokio::time::timeout_at(deadline, reached).await {
                Err(_) => return Err(Error::Behind { log: log.to_string() }),
                Ok(Err(_)) => return Err(Error::Closed),
                Ok(Ok(now)) if now.stopped => {}
                Ok(Ok(now)) => {
                    let now = *now;
                    return Ok((group, now));
                }
            }
            // The log is stopping, and may start again soon.
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    }

    /// Changes the state of a log, unless the node is closed.
    pub(crate) fn serve_log(&self, name: &str, serving: Serving) {
        if !self.is_closed() {
            let is_running = |serving: &Serving| matches!(serving, Serving::Running(_));
            self.states.send_modify(|logs| {
                let runs = is_running(&serving);
                if logs.insert(name.to_string(), serving).as_ref().is_some_and(is_running) != runs {
                    self.peers.pulses.note_change(name);
                }
            });
        }
    }

    /// Whether this node keeps a copy of the log, or gets one.
    pub(crate) fn holds(&self, key: &str) -> bool {
        self.map.get(key).is_none_or(|placement| placement.holders.contains(&self.peers.raft()))
    }

    /// Whether this node has a whole copy that stays.
    fn keeps(&self, key: &str) -> bool {
        self.map.get(key).is_none_or(|placement| {
            let own = self.peers.raft();
            placement.wish.nodes.contains(&own) && placement.is_complete_on(own)
        })
    }

    /// Whether calls use this node's copy. One that comes or goes can be far behind, unless it leads.
    pub(crate) fn serves(&self, key: &str) -> bool {
        let leads = |group: &Group| group.leader() == Some(self.peers.raft());
        self.keeps(key) || matches!(self.state_of(key), Some(Serving::Running(group)) if leads(&group))
    }

    /// Waits until calls must go to another node.
    pub(crate) async fn stops_serving(&self, key: &str) {
        let mut placements = self.map.placements.subscribe();
        while self.serves(key) {
            let known = self.map.all();
            match self.keeps(key) {
                true => drop(placements.wait_for(|now| !Arc::ptr_eq(now, &known)).await),
                false => sleep(self.config.election).await,
            }
        }
    }

    /// Waits until few enough logs are starting, or until somebody needs this one.
    pub(crate) async fn turn_to_start(&self, health: &LogHealth) -> Option<SemaphorePermit<'_>> {
        tokio::select! {
            biased;
            permit = self.starting.acquire() => permit.ok(),
            () = health.wanted.notified() => None,
        }
    }

    pub(crate) fn deletions(&self) -> watch::Receiver<Arc<Deletions>> {
        self.deletions.subscribe()
    }

    /// The keys of the logs that have files here.
    pub(crate) async fn on_disk(&self) -> io::Result<BTreeSet<String>> {
        let config = self.config.clone();
        let listed = move || logs::logs(&config.disk, &config.directory).map_err(io::Error::other);
        Ok(self.tasks.on_files(listed).await?.into_iter().collect())
    }

    /// Takes the files that are still open, because their logs wait or start.
    pub(crate) fn take_files(&self) -> Vec<Arc<Found>> {
        lock(&self.health).values().filter_map(|health| health.repairs().found.take()).collect()
    }

    pub(crate) fn clear(&self) {
        self.states.send_modify(BTreeMap::clear);
        lock(&self.health).clear();
    }
}
