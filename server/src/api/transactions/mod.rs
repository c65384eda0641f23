//! Answers the requests that run a transaction. The module `transactions` makes the decisions.
//!
//! Invariant: the version of a request tells its protocol. A client uses the versions of KIP-890 only after
//! it has seen the feature `transaction.version`.

pub mod describing;

use super::Caller;
use super::groups::code;
use super::offsets::{Wishes, find, with_partition};
use crate::groups::classic::Claim;
use crate::protocol::codes::{self, Code};
use crate::protocol::messages::*;
use crate::registry::random_id;
use crate::security::rights::{Operation, Resource};
use crate::transactions::enlisting::Writer;
use crate::transactions::metadata::ProducerIdAndEpoch;
use crate::transactions::stored::Target;

/// From this version on, EndTxn raises the epoch, and TxnOffsetCommit enlists its group.
const KIP_890_VERSION: i16 = 5;

fn may_write(caller: &Caller<'_>, id: &str) -> Result<(), Code> {
    caller.rights.require(Operation::Write, Resource::Transaction(id)).map_err(|refusal| refusal.code)
}

fn named(id: &str) -> Result<(), Code> {
    if id.is_empty() { Err(codes::INVALID_REQUEST) } else { Ok(()) }
}

/// The request knows `PRODUCER_FENCED` from the version `since` on.
fn known_code<T>(caller: &Caller<'_>, outcome: &Result<T, Code>, since: i16) -> Code {
    match code(outcome) {
        codes::PRODUCER_FENCED if caller.header.version < since => codes::INVALID_PRODUCER_EPOCH,
        code => code,
    }
}

/// Without transactions, Kafka gives a new id also to a producer that names its old one.
pub async fn init_producer_id(caller: &Caller<'_>, request: InitProducerIdRequest) -> InitProducerIdResponse {
    let claimed = ProducerIdAndEpoch { id: request.producer_id, epoch: request.producer_epoch };
    let outcome = async {
        match &request.transactional_id {
            Some(id) => may_write(caller, id).and(named(id))?,
            None => caller.rights.require_some_writing().map_err(|refusal| refusal.code)?,
        }
        match &request.transactional_id {
            _ if (claimed.id == -1) != (claimed.epoch == -1) => Err(codes::INVALID_REQUEST),
            Some(id) => caller.broker.transactions.init(id, request.transaction_timeout_ms, claimed).await,
            // Among 2^63 ids, random ones need no coordination.
            None => Ok(ProducerIdAndEpoch { id: random_id(), epoch: 0 }),
        }
    }
    .await;
    let ProducerIdAndEpoch { id: producer_id, epoch: producer_epoch } =
        outcome.unwrap_or(ProducerIdAndEpoch::NONE);
    InitProducerIdResponse {
        throttle_time_ms: 0,
        error_code: known_code(caller, &outcome, 4),
        producer_id,
        producer_epoch,
    }
}

async fn enlist(
    caller: &Caller<'_>,
    id: &str,
    instance: ProducerIdAndEpoch,
    targets: &[Target],
) -> Result<(), Code> {
    named(id)?;
    caller.broker.transactions.term()?;
    Writer { registry: &caller.broker.registry, id, producer: instance, may_add: true }
        .enlist(targets)
        .await
        .map(drop)
}

/// Adds all partitions, or none.
pub async fn add_partitions(
    caller: &Caller<'_>,
    request: AddPartitionsToTxnRequest,
) -> TxnPartitionsResponse {
    let allowed = may_write(caller, &request.transactional_id);
    let (mut topics, mut targets, mut are_all) = (Vec::new(), Vec::new(), true);
    for TxnTopic { name, partitions } in request.topics {
        let found = match allowed {
            Ok(()) => find(caller, Operation::Write, &name, None).await,
            Err(code) => Err(code),
        };
        let check = |partition_index| {
            let known = with_partition(&found, partition_index);
            let known = known.map(|(name, _)| targets.push(Target::Partition(name, partition_index)));
            are_all &= known.is_ok();
            OffsetCommitResponsePartition { partition_index, error_code: code(&known) }
        };
        let partitions = super::distinct(partitions, |index| *index).into_iter().map(check).collect();
        topics.push(TxnTopicResult { name, topic_id: None, partitions });
    }
    let instance = ProducerIdAndEpoch { id: request.producer_id, epoch: request.producer_epoch };
    let outcome = match are_all {
        true => enlist(caller, &request.transactional_id, instance, &targets).await,
        false => Err(codes::OPERATION_NOT_ATTEMPTED),
    };
    for partition in
        topics.iter_mut().flat_map(|topic| &mut topic.partitions).filter(|it| it.error_code == codes::NONE)
    {
        partition.error_code = known_code(caller, &outcome, 2);
    }
    TxnPartitionsResponse { throttle_time_ms: 0, topics }
}

pub async fn add_offsets(caller: &Caller<'_>, request: AddOffsetsToTxnRequest) -> AddOffsetsToTxnResponse {
    let instance = ProducerIdAndEpoch { id: request.producer_id, epoch: request.producer_epoch };
    let outcome = async {
        may_write(caller, &request.transactional_id)?;
        caller.on_group(Operation::Read, &request.group_id)?;
        enlist(caller, &request.transactional_id, instance, &[Target::Group(request.group_id)]).await
    };
    AddOffsetsToTxnResponse { throttle_time_ms: 0, error_code: known_code(caller, &outcome.await, 2) }
}

pub async fn commit_offsets(caller: &Caller<'_>, request: TxnOffsetCommitRequest) -> TxnPartitionsResponse {
    let (broker, version, id) = (caller.broker, caller.header.version, request.transactional_id.as_str());
    let topics = request.topics.into_iter().map(as_plain_commit).collect();
    let wishes = Wishes::check(caller, may_write(caller, id), &request.group_id, topics).await;
    let claim = Claim {
        group: request.group_id,
        generation: request.generation_id,
        member: request.member_id,
        instance: request.group_instance_id,
        protocol: None,
    };
    let instance = ProducerIdAndEpoch { id: request.producer_id, epoch: request.producer_epoch };
    let writer =
        Writer { registry: &broker.registry, id, producer: instance, may_add: version >= KIP_890_VERSION };
    let stored = match wishes.has_partitions() {
        true => writer.add_offsets(&broker.groups, &claim, &wishes.offsets).await,
        false => Ok(()),
    };
    let stored = stored.map_err(|code| match code {
        codes::PRODUCER_FENCED => codes::INVALID_PRODUCER_EPOCH,
        codes::CONCURRENT_TRANSACTIONS => codes::COORDINATOR_NOT_AVAILABLE,
        codes::TRANSACTION_ABORTABLE if version < 4 => codes::INVALID_TXN_STATE,
        codes::GROUP_ID_NOT_FOUND | codes::STALE_MEMBER_EPOCH if version < 6 => codes::ILLEGAL_GENERATION,
        code => code,
    });
    let result = |OffsetCommitResponseTopic { name, topic_id, partitions }| TxnTopicResult {
        name,
        topic_id,
        partitions,
    };
    TxnPartitionsResponse {
        throttle_time_ms: 0,
        topics: wishes.answer(stored).into_iter().map(result).collect(),
    }
}

fn as_plain_commit(topic: TxnOffsetCommitRequestTopic) -> OffsetCommitRequestTopic {
    let partitions = topic.partitions.into_iter().map(|wish| OffsetCommitRequestPartition {
        partition_index: wish.partition_index,
        committed_offset: wish.committed_offset,
        committed_leader_epoch: wish.committed_leader_epoch,
        committed_metadata: wish.committed_metadata,
    });
    OffsetCommitRequestTopic { name: topic.name, topic_id: topic.topic_id, partitions: partitions.collect() }
}

pub async fn end(caller: &Caller<'_>, request: EndTxnRequest) -> EndTxnResponse {
    let claimed = ProducerIdAndEpoch { id: request.producer_id, epoch: request.producer_epoch };
    let (id, raises_epoch) = (&request.transactional_id, caller.header.version >= KIP_890_VERSION);
    let outcome = async {
        may_write(caller, id).and(named(id))?;
        caller.broker.transactions.end(id, claimed, request.committed, raises_epoch).await
    }
    .await;
    let ProducerIdAndEpoch { id: producer_id, epoch: producer_epoch } =
        outcome.unwrap_or(ProducerIdAndEpoch::NONE);
    EndTxnResponse {
        throttle_time_ms: 0,
        error_code: known_code(caller, &outcome, 2),
        producer_id,
        producer_epoch,
    }
}
