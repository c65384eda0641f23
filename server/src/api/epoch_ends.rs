//! Tells consumers where a leader epoch ends, and checks the epoch that a reader believes in.
//!
//! A consumer whose position lies beyond the end of its epoch assumes a truncation, and goes back.
//! Invariant: an end comes only from a log that has everything that the cluster has acknowledged.

use std::cmp::Ordering;

use stonelog_cluster::ReplicatedLog;

use super::{Caller, distinct};
use crate::broker::{Broker, NO_EPOCH, epoch_of, term_of};
use crate::protocol::codes::{self, Answer, Code, Refusal, code_of};
use crate::protocol::messages::*;
use crate::registry::with_timeout;
use crate::security::rights::Operation;

pub async fn epoch_ends(
    caller: &Caller<'_>,
    request: OffsetForLeaderEpochRequest,
) -> OffsetForLeaderEpochResponse {
    let mut topics = Vec::new();
    for OffsetForLeaderTopic { topic, partitions: asked } in distinct(request.topics, |it| it.topic.clone()) {
        let mut partitions = Vec::new();
        for wanted in distinct(asked, |it| it.partition) {
            let end = end_of(caller, &topic, &wanted).await;
            let (error_code, partition) = (read_code(&end), wanted.partition);
            let (leader_epoch, end_offset) = end.ok().flatten().unwrap_or((NO_EPOCH, -1));
            partitions.push(EpochEndOffset { error_code, partition, leader_epoch, end_offset });
        }
        topics.push(OffsetForLeaderTopicResult { topic, partitions });
    }
    OffsetForLeaderEpochResponse { topics, ..Default::default() }
}

/// The last epoch up to the wanted one, and the offset after its records.
async fn end_of(
    caller: &Caller<'_>,
    name: &str,
    wanted: &OffsetForLeaderPartition,
) -> Answer<Option<(i32, i64)>> {
    caller.rights.require_unless(Operation::ClusterAction, Operation::Describe, name)?;
    let broker = caller.broker;
    let log = broker.topics.led(name, wanted.partition).await?;
    check_lead(broker, &log, wanted.current_leader_epoch).await?;
    if wanted.leader_epoch == NO_EPOCH {
        return Ok(None);
    }
    let end = with_timeout(log.end_of_term(term_of(wanted.leader_epoch))).await?;
    Ok(end.map(|(term, end)| (epoch_of(term).min(wanted.leader_epoch), end.cast_signed())))
}

/// Fails unless this node leads `log`, in the epoch that the client believes in.
///
/// A follower's term can lag, so it compares none. It sends the client to look for the leader.
pub async fn check_lead(broker: &Broker, log: &ReplicatedLog, believed: i32) -> Answer<()> {
    let compare = || match broker.registry.term_in(log).map(|term| broker.epoch(term)) {
        None => Err(Refusal::new(codes::NOT_LEADER_OR_FOLLOWER, "")),
        Some(own) if own == NO_EPOCH || believed == NO_EPOCH => Ok(Ordering::Equal),
        Some(own) => Ok(believed.cmp(&own)),
    };
    let mut order = compare()?;
    if order.is_gt() {
        // After `UNKNOWN_LEADER_EPOCH`, a client asks the same node again. An idle leader that has
        // missed an election finds that out here.
        with_timeout(log.latest()).await?;
        order = compare()?;
    }
    match order {
        Ordering::Equal => Ok(()),
        Ordering::Less => Err(Refusal::new(codes::FENCED_LEADER_EPOCH, "")),
        Ordering::Greater => Err(Refusal::new(codes::UNKNOWN_LEADER_EPOCH, "")),
    }
}

/// The code for a read. Consumers expect no timeout there, but they all look for another leader.
pub fn read_code<T>(answer: &Answer<T>) -> Code {
    match code_of(answer) {
        codes::REQUEST_TIMED_OUT => codes::NOT_LEADER_OR_FOLLOWER,
        code => code,
    }
}
