//! Finds the leader of a log, and repeats a request until a leader answers.
//!
//! Invariant: after an unanswered attempt, the outcome is unknown, because the leader may have
//! appended the records. The outcome stays unknown even if a leader rejects a retry.

use std::io;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, PoisonError};
use std::time::Duration;

use tokio::time::Instant;

use crate::format::messages::wire::{Answer, Proposed, Reply, Request};
use crate::format::names::split;
use crate::format::operation::Operation;
use crate::format::state::Outcome;
use crate::host::core::{Host, Serving};
use crate::net::peers::Lane;
use crate::replica::group::Group;
use crate::replica::storage::machine::Progress;
use crate::support::error::{Error, Result};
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

impl Host {
    /// Sends an operation to the leader.
    pub(crate) async fn propose(
        &self,
        log: &str,
        mut proposed: Proposed,
        deadline: Instant,
        mut uncertain: bool,
    ) -> Result<Outcome, Failure> {
        let mut hint = None;
        loop {
            if uncertain && broken(Rule::SameNumber) {
                proposed.operation.renumber();
            }
            if self.is_deleted(log) {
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
            if self.is_closed() {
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
    }

    /// After a failed attempt, the log may need an election, and a parked log holds none.
    fn wake(&self, log: &str) {
        match self.state_of(log) {
            Some(Serving::Running(group)) => _ = group.rest.wake(),
            _ => self.want(log),
        }
    }

    async fn attempt(&self, log: &str, proposed: &Proposed, hint: Option<u64>, sent: &AtomicBool) -> Attempt {
        let group = match self.state_of(log) {
            _ if !self.serves(log) => return self.forward(log, proposed, hint, sent).await,
            Some(Serving::Running(group)) if !group.is_stalled.load(Ordering::Relaxed) => group,
            Some(Serving::Running(group)) if hint == Some(self.shared.peers.raft()) => group,
            Some(Serving::Running(group)) if self.shared.map.others(log, &self.shared.peers).is_empty() => {
                group
            }
            _ => return self.forward(log, proposed, hint, sent).await,
        };
        let own = self.shared.peers.raft();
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
        let leaders = || self.leaders.lock().unwrap_or_else(PoisonError::into_inner);
        let others = self.shared.map.others(log, &self.shared.peers);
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
        let Ok(link) = self.shared.peers.link(leader, Lane::Data).await else { return Attempt::Missed };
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
        match self.propose(log, Proposed::alone(operation), deadline, false).await {
            Ok(outcome) => Ok(outcome),
            Err(Failure::Closed) => Err(Error::Closed),
            Err(Failure::Deleted) => Err(Error::NoSuchLog { log: split(log).0.to_string() }),
            Err(Failure::NoSpace) => Err(Error::NoSpace { log: log.to_string() }),
            Err(_) => Err(Error::TimedOut { log: log.to_string() }),
        }
    }

    /// Waits until this node has applied all entries that the cluster acknowledged before this
    /// call.
    pub(crate) async fn latest(&self, log: &str, deadline: Instant) -> Result<(Arc<Group>, Progress)> {
        let latest = async {
            let mut hint = None;
            loop {
                let group = self.group(log, deadline).await?;
                match self.read_index(&group, hint.take()).await {
                    Ok(end) => {
                        return self.reach(log, deadline, |progress| progress.end >= end).await;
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
    }

    async fn read_index(&self, group: &Arc<Group>, hint: Option<u64>) -> Result<u64, Option<u64>> {
        let leader = hint.or_else(|| group.leader()).ok_or(None)?;
        if leader == self.shared.peers.raft() {
            return group.read_index().await.map_err(|other| other.filter(|other| *other != leader));
        }
        let request = Request::ReadIndex { log: group.name.to_string() };
        let asked: io::Result<Reply> = tokio::select! {
            biased;
            asked = self.shared.peers.call(leader, Lane::Control, &request, ATTEMPT) => asked,
            () = group.replaced(leader) => return Err(None),
        };
        match asked {
            Ok(Reply::ReadIndex(end)) => Ok(end),
            Ok(Reply::Answer(Answer::NotLeader(other))) => Err(other.filter(|other| *other != leader)),
            _ => Err(None),
        }
    }
}

/// How long to wait for the leader's answer before the operation is sent again.
fn patience(proposed: &Proposed) -> Duration {
    ATTEMPT + Duration::from_secs(proposed.records.data.len() as u64 / SLOW_LINK)
}

/// Converts a refusal or an unexpected outcome to an error.
pub(crate) fn unexpected(outcome: &Outcome) -> Error {
    match outcome {
        Outcome::Refused(why) => Error::Refused(why.clone()),
        _ => Error::Refused("the leader answered a different operation".to_string()),
    }
}
