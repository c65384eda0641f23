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
use crate::host::logs::Logs;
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

impl Attempt {
    pub(crate) fn begin(logs: &Logs, key: &str, proposed: Proposed, deadline: Instant) -> Result<Attempt> {
        let log = || split(key).0.to_string();
        if !logs.holds(key) {
            return Err(Error::NotLeader { log: log() });
        }
        let group = logs.running(key)?;
        if !leads(&group) {
            return Err(Error::NotLeader { log: log() });
        }
        let answer = group.enqueue(proposed).map_err(|answer| refusal(answer, log()))?;
        Ok(Attempt { group, answer, deadline })
    }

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

/// The raft id and the term of the leader. A leader that is cut off never learns of its successor, so
/// this asks the pings too.
pub(super) fn reachable_leader(group: &Group) -> Option<(u64, u64)> {
    let (metrics, pulses) = (group.raft.server_metrics(), &group.shared.peers.pulses);
    let metrics = metrics.borrow_watched();
    let leader = metrics.current_leader.filter(|leader| !pulses.is_down(*leader))?;
    let is_alone = leader == metrics.id && !pulses.reach_majority(metrics.membership_config.membership());
    (!is_alone).then_some((leader, metrics.vote.leader_id().term))
}

fn leads(group: &Group) -> bool {
    reachable_leader(group).is_some_and(|(leader, _)| leader == group.shared.peers.raft())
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
