//! Holds the running logs of this node, and the shared state of the node's tasks.
//!
//! Invariant: after [`Host::stop`], the data directory is unlocked, and no log is ever restarted.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use futures_util::{StreamExt, stream};
use stonelog::disk::DiskLock;
use tokio::sync::{Notify, Semaphore};
use tokio::task::JoinSet;
use tokio::time::Instant;

use crate::format::names::{self, Deletions};
use crate::format::state::{CATALOGUE, Catalogue};
use crate::heal::health::Ward;
use crate::host::members::paces::InSync;
use crate::replica::consensus::levels::FormerLevels;
use crate::replica::group::{Group, Shared};
use crate::replica::storage::machine::Progress;
use crate::replica::storage::store::Failure;
use crate::support::error::{Error, Result};
use crate::support::rules::{Rule, broken};
use crate::support::runtime::watch;

/// This many logs start or stop at a time. Too many elections at once would make each other fail.
const AT_A_TIME: usize = 64;

/// Why a node does not serve a placed log.
pub(crate) const ELSEWHERE: &str = "the log is placed on other nodes";

/// The state of a log on this node.
#[derive(Debug, Clone)]
pub(crate) enum Serving {
    Starting,
    Running(Arc<Group>),
    /// The log does not run for this reason, but the node keeps trying.
    Waiting(String),
    Failed(String),
}

/// The state that all handles and tasks of a node share.
#[derive(Debug)]
pub(crate) struct Host {
    pub(crate) shared: Shared,
    logs: watch::Sender<BTreeMap<String, Serving>>,
    wards: Mutex<BTreeMap<String, Arc<Ward>>>,
    /// The node that last took an operation for a log that does not run here.
    pub(crate) leaders: Mutex<BTreeMap<String, u64>>,
    closed: watch::Sender<bool>,
    /// Work on a log's files holds this lock for reading. Such work outlives an aborted task.
    files: Arc<tokio::sync::RwLock<()>>,
    tasks: Mutex<JoinSet<()>>,
    lock: Mutex<Option<Box<dyn DiskLock>>>,
    pub(crate) address: String,
    /// The deletions that this node has applied. They never go back.
    pub(crate) deletions: watch::Sender<Arc<Deletions>>,
    /// See [`Host::dropping`].
    pub(super) dropping: Mutex<BTreeSet<String>>,
    pub(crate) former: Arc<FormerLevels>,
    /// A log holds a permit from its start until it knows its leader.
    pub(crate) starting: Semaphore,
    pub(crate) must_wake_all: Notify,
    /// Whether the node is handing its logs over before it stops.
    pub(crate) is_leaving: AtomicBool,
    pub(crate) in_sync: InSync,
}

impl Host {
    pub(crate) fn new(shared: Shared, address: String, lock: Box<dyn DiskLock>) -> Host {
        Host {
            shared,
            logs: watch::Sender::default(),
            wards: Mutex::default(),
            leaders: Mutex::default(),
            closed: watch::Sender::default(),
            files: Arc::default(),
            tasks: Mutex::default(),
            lock: Mutex::new(Some(lock)),
            address,
            deletions: watch::Sender::default(),
            dropping: Mutex::default(),
            former: Arc::default(),
            starting: Semaphore::new(AT_A_TIME),
            must_wake_all: Notify::new(),
            is_leaving: AtomicBool::new(false),
            in_sync: InSync::default(),
        }
    }

    pub(crate) fn timeout(&self) -> Duration {
        self.shared.config.timeout
    }

    pub(crate) fn is_closed(&self) -> bool {
        *self.closed.borrow()
    }

    pub(crate) fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        let mut tasks = self.tasks.lock().unwrap_or_else(PoisonError::into_inner);
        while tasks.try_join_next().is_some() {}
        crate::support::runtime::spawn_in(&mut tasks, task);
    }

    /// Runs blocking work that opens, changes or closes a log's files. A shutdown waits for it.
    pub(crate) async fn on_files<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> std::io::Result<T> + Send + 'static,
    ) -> std::io::Result<T> {
        let busy = self.files.clone().read_owned().await;
        // If nobody takes the result, its files are closed before `busy` is dropped.
        let done = crate::support::io::Io::of(&*self.shared.config.disk).run(move || Ok((work()?, busy)));
        Ok(done.await?.0)
    }

    /// Frees the reserve if the full disk may have caused `failure`. Not every failure keeps its
    /// cause: openraft passes on only the text of a failed snapshot. So this looks at the disk too.
    pub(crate) async fn make_room(&self, failure: &Failure) {
        let (space, is_known) = (self.shared.space.clone(), *failure == Failure::NoSpace);
        let released = self.on_files(move || {
            space.look();
            if is_known || (space.is_full() && !broken(Rule::ReserveReleased)) {
                space.release();
            }
            Ok(())
        });
        let _ = released.await;
    }

    /// Marks the node as closed, so that all calls fail. Returns whether it was already closed.
    pub(crate) fn close(&self) -> bool {
        self.closed.send_replace(true)
    }

    /// Transfers the leadership of all logs to other nodes, and asks for no more.
    pub(crate) async fn hand_over(&self) {
        let groups = self.groups();
        self.is_leaving.store(true, Ordering::Relaxed);
        self.shared.peers.pulses.set_leading(None);
        let handing: Vec<_> = groups.iter().map(|group| group.hand_over()).collect();
        stream::iter(handing).for_each_concurrent(AT_A_TIME, async |handing| _ = handing.await).await;
    }

    /// Transfers leadership to other nodes, closes all logs, and ends all tasks.
    pub(crate) async fn shut_down(&self) {
        let groups = self.groups();
        self.hand_over().await;
        self.close();
        let closing: Vec<_> = groups.iter().map(|group| group.close()).collect();
        stream::iter(closing).for_each_concurrent(AT_A_TIME, |closing| closing).await;
        let mut tasks = std::mem::take(&mut *self.tasks.lock().unwrap_or_else(PoisonError::into_inner));
        tasks.shutdown().await;
        drop(self.files.write().await);
        // A log that waits or starts has open files too.
        let wards = std::mem::take(&mut *self.wards.lock().unwrap_or_else(PoisonError::into_inner));
        let open: Vec<_> = wards.values().filter_map(|ward| ward.chart().found.take()).collect();
        let ledger = self.shared.peers.ledger.clone();
        let closed = crate::support::io::Io::of(&*self.shared.config.disk).run(move || {
            open.iter().for_each(|found| found.close());
            if ledger.is_unsaved() { ledger.save().map(drop) } else { Ok(()) }
        });
        if let Err(error) = closed.await {
            tracing::warn!(%error, "the ledger could not be saved");
        }
        self.shared.peers.stop_saving().await;
        self.stop();
    }

    /// Aborts all tasks immediately, and unlocks the data directory.
    pub(crate) fn stop(&self) {
        self.tasks.lock().unwrap_or_else(PoisonError::into_inner).abort_all();
        self.logs.send_modify(BTreeMap::clear);
        self.wards.lock().unwrap_or_else(PoisonError::into_inner).clear();
        self.shared.peers.close();
        self.shared.peers.ledger.close();
        self.lock.lock().unwrap_or_else(PoisonError::into_inner).take();
    }

    /// The running logs. The catalogue comes last.
    pub(crate) fn groups(&self) -> Vec<Arc<Group>> {
        let logs = self.logs.borrow();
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
        self.logs.borrow().get(name).cloned()
    }

    /// The health record of a log. `None` if this node has not started the log.
    pub(crate) fn ward(&self, name: &str) -> Option<Arc<Ward>> {
        self.wards.lock().unwrap_or_else(PoisonError::into_inner).get(name).cloned()
    }

    pub(crate) fn new_ward(&self, name: &str) -> Arc<Ward> {
        self.wards.lock().unwrap_or_else(PoisonError::into_inner).entry(name.to_string()).or_default().clone()
    }

    pub(crate) fn is_starting_logs(&self) -> bool {
        self.starting.available_permits() < AT_A_TIME
    }

    /// Lets a log start at once, if it still queues for its start.
    pub(crate) fn want(&self, name: &str) {
        self.ward(name).into_iter().for_each(|ward| ward.wanted.notify_one());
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
            self.logs.send_modify(|_| {});
        }
    }

    /// Returns the state of the running catalogue, and makes its placements take effect on this node.
    pub(crate) fn read_catalogue(&self, group: &Group) -> Catalogue {
        let (catalogue, end) = {
            let state = group.applied.state();
            (state.catalogue.clone(), state.end())
        };
        if self.shared.map.learn(&catalogue.placements, end) {
            self.logs.send_modify(|_| {});
        }
        catalogue
    }

    /// Stops a log that is deleted or has moved away, and forgets it.
    pub(crate) async fn retire(&self, key: &str) {
        if let Some(ward) = self.ward(key) {
            ward.retire().await;
        }
        self.logs.send_modify(|logs| drop(logs.remove(key)));
        self.wards.lock().unwrap_or_else(PoisonError::into_inner).remove(key);
        self.leaders.lock().unwrap_or_else(PoisonError::into_inner).remove(key);
    }

    /// Waits until the log runs, or until this node knows why it does not run.
    pub(crate) async fn opened(&self, name: &str, deadline: Instant) {
        self.want(name);
        let mut logs = self.logs.subscribe();
        let opened = logs.wait_for(|logs| {
            let is_stopped = |name| matches!(logs.get(name), Some(Serving::Waiting(_) | Serving::Failed(_)));
            self.is_closed()
                || self.is_deleted(name)
                || !self.shared.map.holds(name, self.shared.peers.raft())
                || logs.get(name).map_or(is_stopped(CATALOGUE), |log| !matches!(log, Serving::Starting))
        });
        let _ = tokio::time::timeout_at(deadline, opened).await;
    }

    pub(crate) fn serving(&self) -> BTreeMap<String, Serving> {
        self.logs.borrow().clone()
    }

    /// The cluster's members and logs. The result may be stale.
    pub(crate) fn catalogue(&self) -> Catalogue {
        match self.logs.borrow().get(CATALOGUE) {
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
        let mut logs = self.logs.subscribe();
        let mut closed = self.closed.subscribe();
        let ready = logs.wait_for(|logs| {
            let is_decided = matches!(logs.get(name), Some(Serving::Running(_) | Serving::Failed(_)));
            is_decided || self.is_deleted(name) || !self.shared.map.holds(name, self.shared.peers.raft())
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
                        let trouble = self.ward(name).and_then(|ward| ward.chart().trouble.clone());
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
            self.logs.send_modify(|logs| {
                let runs = is_running(&serving);
                if logs.insert(name.to_string(), serving).as_ref().is_some_and(is_running) != runs {
                    self.shared.peers.pulses.note_change(name);
                }
            });
        }
    }
}
