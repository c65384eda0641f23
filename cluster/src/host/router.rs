//! Finds the leader of a log, and repeats a request until a leader answers.
//!
//! Invariant: after an unanswered attempt, the outcome is unknown, because the leader may have
//! appended the records. The outcome stays unknown even if a leader rejects a retry.

use std::collections::BTreeMap;
use std::io;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures_util::future::BoxFuture;
use tokio::time::Instant;

use crate::format::messages::wire::{Answer, Proposed, Reply, Request};
use crate::format::names::split;
use crate::format::operation::Operation;
use crate::format::state::{CATALOGUE, Catalogue, Outcome};
use crate::host::leading::reachable_leader;
use crate::host::logs::{Logs, Serving};
use crate::net::peers::{Lane, Peers};
use crate::replica::group::{Group, Shared};
use crate::replica::map::Map;
use crate::replica::storage::machine::Progress;
use crate::support::error::{Error, Result};
use crate::support::lock;
use crate::support::rules::{Rule, broken};
use crate::support::runtime::random;

/// The pause between two attempts while the nodes elect a leader.
const PAUSE: Duration = Duration::from_millis(15);
/// The time limit of one attempt, after the request has arrived.
const ATTEMPT: Duration = Duration::from_secs(3);
/// A large append gets more time: the leader may send it on at only this many bytes per second.
const SLOW_LINK: u64 = 256 << 10;

/// Why an operation failed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Failure {
    /// The operation may or may not have happened.
    Unknown,
    /// The producer expired. Nothing was appended.
    Expired,
    /// The expected offset was wrong. The value is the log's actual next offset.
    Unexpected(u64),
    TimedOut,
    Busy,
    NoSpace,
    /// The log was deleted.
    Deleted,
    Closed,
}

/// The result of one attempt.
enum Attempt {
    Answer(Answer),
    /// The request did not reach a leader.
    Missed,
    /// The request was sent, but there was no answer.
    Silence,
}

#[derive(Debug)]
pub(crate) struct Router {
    peers: Arc<Peers>,
    map: Arc<Map>,
    logs: Arc<Logs>,
    /// The node that last took an operation for a log that does not run here.
    leaders: Mutex<BTreeMap<String, u64>>,
}

impl Router {
    pub(crate) fn new(shared: &Shared, logs: Arc<Logs>) -> Arc<Router> {
        let Shared { peers, map, .. } = shared.clone();
        Arc::new(Router { peers, map, logs, leaders: Mutex::default() })
    }

    /// Sends an operation to the leader.
    #[inline(never)]
    pub(crate) fn propose<'a>(
        &'a self,
        log: &'a str,
        mut proposed: Proposed,
        deadline: Instant,
        mut uncertain: bool,
    ) -> BoxFuture<'a, Result<Outcome, Failure>> {
        Box::pin(async move {
            let mut hint = None;
            loop {
                if uncertain && broken(Rule::SameNumber) {
                    proposed.operation.renumber();
                }
                if self.logs.is_deleted(log) {
                    return Err(Failure::Deleted);
                }
                let sent = AtomicBool::new(uncertain);
                let attempt = self.attempt(log, &proposed, hint.take(), &sent);
                let attempt = match tokio::time::timeout_at(deadline, attempt).await {
                    Ok(attempt) => attempt,
                    Err(_) if sent.into_inner() => return Err(Failure::Unknown),
                    Err(_) => return Err(Failure::TimedOut),
                };
                let failure = match attempt {
                    Attempt::Answer(Answer::Outcome(outcome)) => return Ok(outcome),
                    Attempt::Answer(Answer::NotLeader(leader)) => {
                        hint = leader;
                        None
                    }
                    Attempt::Missed => None,
                    Attempt::Silence | Attempt::Answer(Answer::Lost | Answer::Misfit(_)) => {
                        uncertain = true;
                        None
                    }
                    Attempt::Answer(Answer::UnknownProducer) => Some(Failure::Expired),
                    // The log is already past the expected offset, so nothing was appended. This result
                    // is final. A delayed earlier attempt cannot succeed either, because it expects the
                    // same offset.
                    Attempt::Answer(Answer::Unexpected(next)) if proposed.expected < Some(next) => {
                        return Err(Failure::Unexpected(next));
                    }
                    Attempt::Answer(Answer::Unexpected(next)) => Some(Failure::Unexpected(next)),
                    Attempt::Answer(Answer::Busy) if proposed.wait => None,
                    Attempt::Answer(Answer::Busy) => Some(Failure::Busy),
                    Attempt::Answer(Answer::NoSpace) => Some(Failure::NoSpace),
                };
                if let Some(failure) = failure {
                    return Err(if uncertain { Failure::Unknown } else { failure });
                }
                if self.logs.is_closed() {
                    return Err(if uncertain { Failure::Unknown } else { Failure::Closed });
                }
                self.wake(log);
                if hint.is_none() {
                    tokio::time::sleep(PAUSE).await;
                }
                if Instant::now() >= deadline {
                    return Err(if uncertain { Failure::Unknown } else { Failure::TimedOut });
                }
            }
        })
    }

    /// After a failed attempt, the log may need an election, and a parked log holds none.
    fn wake(&self, log: &str) {
        match self.logs.state_of(log) {
            Some(Serving::Running(group)) => _ = group.rest.wake(),
            _ => self.logs.want(log),
        }
    }

    async fn attempt(&self, log: &str, proposed: &Proposed, hint: Option<u64>, sent: &AtomicBool) -> Attempt {
        let group = match self.logs.state_of(log) {
            _ if !self.logs.serves(log) => return self.forward(log, proposed, hint, sent).await,
            Some(Serving::Running(group)) if !group.is_stalled.load(Ordering::Relaxed) => group,
            Some(Serving::Running(group)) if hint == Some(self.peers.raft()) => group,
            Some(Serving::Running(group)) if self.map.others(log, &self.peers).is_empty() => group,
            _ => return self.forward(log, proposed, hint, sent).await,
        };
        let own = self.peers.raft();
        match hint.or_else(|| group.leader()) {
            None => Attempt::Missed,
            // If this node's disk hangs, the other nodes go on without it.
            Some(leader) if leader == own => {
                let answer = tokio::time::timeout(patience(proposed), group.propose(proposed.clone(), sent));
                match answer.await {
                    Ok(answer) => Attempt::Answer(answer),
                    Err(_) if sent.load(Ordering::Relaxed) => Attempt::Silence,
                    Err(_) => Attempt::Missed,
                }
            }
            // Stop waiting if a new leader is elected. The old leader may be unreachable, and may
            // never answer.
            Some(leader) => tokio::select! {
                biased;
                attempt = self.ask(leader, log, proposed, sent) => attempt,
                () = group.replaced(leader) => match sent.load(Ordering::Relaxed) {
                    true => Attempt::Silence,
                    false => Attempt::Missed,
                },
            },
        }
    }

    /// Sends an operation to another node, because this node's replica cannot name the leader.
    async fn forward(&self, log: &str, proposed: &Proposed, hint: Option<u64>, sent: &AtomicBool) -> Attempt {
        let leaders = || lock(&self.leaders);
        let others = self.map.others(log, &self.peers);
        let known = hint.or_else(|| leaders().get(log).copied());
        let Some(target) = known
            .filter(|raft| others.contains(raft))
            .or_else(|| self.contact(log, random().is_multiple_of(4)))
        else {
            return Attempt::Missed;
        };
        let attempt = self.ask(target, log, proposed, sent).await;
        match attempt {
            Attempt::Answer(Answer::Outcome(_)) => leaders().insert(log.to_string(), target),
            _ => leaders().remove(log),
        };
        attempt
    }

    /// Sends an operation to a leader on another node.
    async fn ask(&self, leader: u64, log: &str, proposed: &Proposed, sent: &AtomicBool) -> Attempt {
        let Ok(link) = self.peers.links.link(leader, Lane::Data).await else { return Attempt::Missed };
        let request = Request::Propose { log: log.to_string(), proposal: proposed.clone() };
        sent.store(true, Ordering::Relaxed);
        let Ok(Ok(pending)) = tokio::time::timeout(ATTEMPT, link.begin(&request)).await else {
            return Attempt::Silence;
        };
        match pending.reply_within(patience(proposed)).await {
            Ok(Reply::Answer(answer)) => Attempt::Answer(answer),
            Ok(_) => Attempt::Missed,
            Err(_) => Attempt::Silence,
        }
    }

    /// Sends an operation to the leader. The operation must be idempotent.
    pub(crate) async fn operate(
        &self,
        log: &str,
        operation: Operation,
        deadline: Instant,
    ) -> Result<Outcome> {
        self.submit(log, Proposed::alone(operation), deadline).await
    }

    /// Like [`Router::operate`], for an operation with a condition.
    pub(crate) async fn submit(&self, log: &str, proposed: Proposed, deadline: Instant) -> Result<Outcome> {
        match self.propose(log, proposed, deadline, false).await {
            Ok(outcome) => Ok(outcome),
            Err(Failure::Closed) => Err(Error::Closed),
            Err(Failure::Deleted) => Err(Error::NoSuchLog { log: split(log).0.to_string() }),
            Err(Failure::NoSpace) => Err(Error::NoSpace { log: log.to_string() }),
            Err(_) => Err(Error::TimedOut { log: log.to_string() }),
        }
    }

    /// Waits until this node has applied all entries that the cluster acknowledged before this
    /// call.
    #[inline(never)]
    pub(crate) fn latest<'a>(
        &'a self,
        log: &'a str,
        deadline: Instant,
    ) -> BoxFuture<'a, Result<(Arc<Group>, Progress)>> {
        Box::pin(async move {
            let latest = async {
                let mut hint = None;
                loop {
                    let group = self.logs.group(log, deadline).await?;
                    match self.read_index(&group, hint.take()).await {
                        Ok(end) => {
                            return self.logs.reach(log, deadline, |progress| progress.end >= end).await;
                        }
                        Err(leader) => hint = leader,
                    }
                    self.wake(log);
                    if hint.is_none() {
                        tokio::time::sleep(PAUSE).await;
                    }
                }
            };
            let latest = tokio::time::timeout_at(deadline, latest).await;
            latest.unwrap_or_else(|_| Err(Error::TimedOut { log: log.to_string() }))
        })
    }

    pub(crate) async fn latest_catalogue(&self, deadline: Instant) -> Result<Catalogue> {
        Ok(self.logs.read_catalogue(&self.latest(CATALOGUE, deadline).await?.0))
    }

    async fn read_index(&self, group: &Arc<Group>, hint: Option<u64>) -> Result<u64, Option<u64>> {
        let leader = hint.or_else(|| group.leader()).ok_or(None)?;
        if leader == self.peers.raft() {
            return group.read_index().await.map_err(|other| other.filter(|other| *other != leader));
        }
        let request = Request::ReadIndex { log: group.name.to_string() };
        let asked: io::Result<Reply> = tokio::select! {
            biased;
            asked = self.peers.links.call(leader, Lane::Control, &request, ATTEMPT) => asked,
            () = group.replaced(leader) => return Err(None),
        };
        match asked {
            Ok(Reply::ReadIndex(end)) => Ok(end),
            Ok(Reply::Answer(Answer::NotLeader(other))) => Err(other.filter(|other| *other != leader)),
            _ => Err(None),
        }
    }

    /// The raft id and the term of the leader, as far as this node knows.
    pub(crate) fn known_leader(&self, key: &str) -> Option<(u64, u64)> {
        match self.logs.running(key) {
            Ok(group) if self.logs.serves(key) => reachable_leader(&group),
            _ => self.map.leader(key, &self.peers).filter(|(raft, _)| *raft != self.peers.raft()),
        }
    }

    /// The member id and the term of the leader.
    pub(crate) fn leader_of(&self, key: &str) -> Option<(u64, u64)> {
        let (raft, term) = self.known_leader(key)?;
        Some((self.peers.addresses.member(raft)?, term))
    }

    /// Another node to ask about a log: its leader, or else one that may know the leader.
    pub(crate) fn contact(&self, key: &str, is_retry: bool) -> Option<u64> {
        let (peers, map) = (&self.peers, &self.map);
        let others = map.others(key, peers);
        let leader =
            map.leader(key, peers).map(|(raft, _)| raft).filter(|raft| !is_retry && others.contains(raft));
        leader.or_else(|| others.into_iter().min_by_key(|raft| (!peers.pulses.is_up(*raft), random())))
    }

    pub(crate) fn forget(&self, key: &str) {
        lock(&self.leaders).remove(key);
    }
}

/// How long to wait for the leader's answer before the operation is sent again.
fn patience(proposed: &Proposed) -> Duration {
    ATTEMPT + Duration::from_secs(proposed.records.data.len() as u64 / SLOW_LINK)
}

/// Converts a refusal or an unexpected outcome to an error.
pub(crate) fn unexpected(outcome: &Outcome) -> Error {
    match outcome {
        Outcome::Refused(why) | Outcome::Founding(why) => Error::Refused(why.clone()),
        _ => Error::Refused("the leader answered a different operation".to_string()),
    }
}

pub(crate) fn done(outcome: Outcome) -> Result<()> {
    if outcome == Outcome::Done { Ok(()) } else { Err(unexpected(&outcome)) }
}
