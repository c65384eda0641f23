//! Makes one attempt at an operation, on this node only. `router` is for operations that may be
//! repeated and forwarded.
//!
//! Invariant: once the operation is queued, every failure without an answer is `Interrupted`.

use std::sync::Arc;
use std::time::Duration;

use openraft::async_runtime::watch::WatchReceiver;
use tokio::sync::oneshot;
use tokio::time::{Instant, timeout};

use crate::format::messages::wire::{Answer, Proposed};
use crate::format::names::split;
use crate::format::parts::senders::Misfit;
use crate::format::state::Outcome;
use crate::host::core::{ELSEWHERE, Host, Serving};
use crate::replica::group::Group;
use crate::support::error::{Error, Result};

/// How often a waiting attempt checks whether this node still leads.
const LOOK: Duration = Duration::from_millis(500);

/// An operation in the queue of the leader.
#[derive(Debug)]
pub(crate) struct Attempt {
    group: Arc<Group>,
    answer: oneshot::Receiver<Answer>,
    deadline: Instant,
}

impl Host {
    /// The log, if it runs on this node now.
    pub(crate) fn running(&self, key: &str) -> Result<Arc<Group>> {
        let log = || split(key).0.to_string();
        match self.state_of(key) {
            _ if self.is_deleted(key) => Err(Error::NoSuchLog { log: log() }),
            Some(Serving::Running(group)) => Ok(group),
            _ if self.is_closed() => Err(Error::Closed),
            Some(Serving::Waiting(why) | Serving::Failed(why)) => Err(Error::Unavailable { log: log(), why }),
            _ if !self.shared.map.holds(key, self.shared.peers.raft()) => {
                Err(Error::Unavailable { log: log(), why: ELSEWHERE.to_string() })
            }
            _ => Err(Error::Unavailable { log: log(), why: "the log is starting".to_string() }),
        }
    }

    pub(crate) fn attempt_here(&self, key: &str, proposed: Proposed) -> Result<Attempt> {
        let log = || split(key).0.to_string();
        if !self.shared.map.holds(key, self.shared.peers.raft()) {
            return Err(Error::NotLeader { log: log() });
        }
        let group = self.running(key)?;
        if !leads(&group) {
            return Err(Error::NotLeader { log: log() });
        }
        let answer = group.enqueue(proposed).map_err(|answer| refusal(answer, log()))?;
        Ok(Attempt { group, answer, deadline: Instant::now() + self.timeout() })
    }
}

/// The raft id and the term of the leader. A leader that is cut off never learns of its successor, so
/// this asks the pings too.
pub(super) fn reachable_leader(group: &Group) -> Option<(u64, u64)> {
    let (metrics, pulses) = (group.raft.server_metrics(), &group.shared.peers.pulses);
    let metrics = metrics.borrow_watched();
    let leader = metrics.current_leader.filter(|leader| !pulses.is_down(*leader))?;
    let mut sets = metrics.membership_config.membership().get_joint_config().iter();
    let is_alone = leader == metrics.id
        && sets
            .any(|voters| voters.iter().filter(|voter| pulses.is_down(**voter)).count() * 2 >= voters.len());
    (!is_alone).then_some((leader, metrics.vote.leader_id().term))
}

fn leads(group: &Group) -> bool {
    reachable_leader(group).is_some_and(|(leader, _)| leader == group.shared.peers.raft())
}

impl Attempt {
    pub(crate) async fn outcome(mut self) -> Result<Outcome> {
        let answer = loop {
            match timeout(LOOK, &mut self.answer).await {
                Ok(answer) => break answer.unwrap_or(Answer::Lost),
                Err(_) if leads(&self.group) && Instant::now() < self.deadline => {}
                Err(_) => break Answer::Lost,
            }
        };
        match answer {
            Answer::Outcome(outcome) => Ok(outcome),
            answer => Err(refusal(answer, split(&self.group.name).0.to_string())),
        }
    }
}

fn refusal(answer: Answer, log: String) -> Error {
    match answer {
        Answer::NotLeader(_) => Error::NotLeader { log },
        Answer::Busy => Error::Busy { log },
        Answer::NoSpace => Error::NoSpace { log },
        Answer::Misfit(Misfit::OutOfOrder) => Error::OutOfOrder { log },
        Answer::Misfit(Misfit::OldEpoch) => Error::OldEpoch { log },
        Answer::Misfit(Misfit::Stranger) => Error::UnknownProducer { log },
        Answer::Misfit(Misfit::Crowded) => Error::TooManyProducers { log },
        _ => Error::Interrupted { log },
    }
}
