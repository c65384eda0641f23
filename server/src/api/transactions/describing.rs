//! Answers the requests of `kafka-transactions`.
//!
//! Invariant: an answer names only the ids and the topics that the client may describe.

use std::collections::{BTreeMap, BTreeSet};

use stonelog_cluster::kafka::ProducerState;

use crate::api::groups::code;
use crate::api::{Caller, distinct};
use crate::protocol::codes::{self, Answer, Code, code_of, message_of};
use crate::protocol::messages::*;
use crate::registry::with_timeout;
use crate::security::rights::{Operation, Resource};
use crate::support::pattern::Pattern;
use crate::topics::topic::check_name;
use crate::transactions::metadata::TransactionMetadata;
use crate::transactions::stored::{Transaction, Values};

const STATES: [&str; 8] = [
    "Empty",
    "Ongoing",
    "PrepareCommit",
    "PrepareAbort",
    "CompleteCommit",
    "CompleteAbort",
    "Dead",
    "PrepareEpochFence",
];

async fn catch_up(caller: &Caller<'_>) -> Result<(), Code> {
    caller.broker.transactions.term()?;
    caller.broker.registry.catch_up().await.map_err(|_| codes::COORDINATOR_NOT_AVAILABLE)
}

pub async fn describe(
    caller: &Caller<'_>,
    request: DescribeTransactionsRequest,
) -> DescribeTransactionsResponse {
    let current = catch_up(caller).await;
    let find = |id: &str| {
        caller
            .rights
            .require(Operation::Describe, Resource::Transaction(id))
            .map_err(|refusal| refusal.code)?;
        if id.is_empty() { Err(codes::INVALID_REQUEST) } else { current }?;
        let now = caller.broker.registry.transaction(id).map_err(|_| codes::NOT_COORDINATOR)?;
        let metadata = now.metadata.ok_or(codes::TRANSACTIONAL_ID_NOT_FOUND)?;
        let mut topics = BTreeMap::<_, Vec<_>>::new();
        for (topic, partition) in now.partitions().filter(|(topic, _)| caller.rights.sees(topic)) {
            topics.entry(topic.to_string()).or_default().push(partition);
        }
        Ok(DescribedTransaction {
            transaction_state: now.state().to_string(),
            transaction_timeout_ms: metadata.timeout_millis,
            transaction_start_time_ms: now.started_millis().unwrap_or(metadata.started_millis),
            producer_id: metadata.producer.id,
            producer_epoch: metadata.producer.epoch,
            topics: topics
                .into_iter()
                .map(|(topic, partitions)| DescribedTxnTopic { topic, partitions })
                .collect(),
            ..Default::default()
        })
    };
    let describe = |transactional_id: String| {
        let found = find(&transactional_id);
        DescribedTransaction { error_code: code(&found), transactional_id, ..found.unwrap_or_default() }
    };
    let all = distinct(request.transactional_ids, String::clone).into_iter().map(describe);
    DescribeTransactionsResponse { throttle_time_ms: 0, transaction_states: all.collect() }
}

/// A client asks every node, so only the coordinator lists anything.
pub async fn list(caller: &Caller<'_>, request: ListTransactionsRequest) -> ListTransactionsResponse {
    let text = request.transactional_id_pattern.as_deref().filter(|text| !text.is_empty());
    let Ok(pattern) = text.map(Pattern::new).transpose() else {
        return ListTransactionsResponse {
            error_code: codes::INVALID_REGULAR_EXPRESSION,
            ..Default::default()
        };
    };
    let all = match catch_up(caller).await {
        Err(codes::NOT_COORDINATOR) if caller.broker.registry.log.leader().is_some() => Some(Vec::new()),
        current => current.ok().and_then(|()| listed(caller, &request, pattern.as_ref()).ok()),
    };
    let mut unknown_state_filters = distinct(request.state_filters, String::clone);
    unknown_state_filters.retain(|state| !STATES.contains(&state.as_str()));
    let error_code = if all.is_some() { codes::NONE } else { codes::COORDINATOR_LOAD_IN_PROGRESS };
    ListTransactionsResponse {
        throttle_time_ms: 0,
        error_code,
        unknown_state_filters,
        transaction_states: all.unwrap_or_default(),
    }
}

fn listed(
    caller: &Caller<'_>,
    request: &ListTransactionsRequest,
    pattern: Option<&Pattern>,
) -> Answer<Vec<ListedTransaction>> {
    let registry = &caller.broker.registry;
    let millis = registry.now_millis();
    let producers: BTreeSet<&i64> = request.producer_id_filters.iter().collect();
    let states: BTreeSet<&str> = request.state_filters.iter().map(String::as_str).collect();
    let mut unfinished: BTreeMap<_, _> =
        registry.unfinished()?.into_iter().map(|it| (it.id.clone(), it)).collect();
    let list = |(id, metadata): (String, TransactionMetadata)| {
        let now = unfinished.remove(&id).unwrap_or(Transaction {
            id,
            metadata: Some(metadata),
            enlisted: BTreeMap::new(),
        });
        let producer_id = metadata.producer.id;
        let state = now.state();
        let age = millis.saturating_sub(now.started_millis().unwrap_or(metadata.started_millis));
        let is_wanted = (producers.is_empty() || producers.contains(&producer_id))
            && (states.is_empty() || states.contains(state))
            && (request.duration_filter < 0 || age > request.duration_filter)
            && caller.rights.allows(Operation::Describe, Resource::Transaction(&now.id))
            && pattern.is_none_or(|pattern| pattern.matches(&now.id));
        is_wanted.then(|| ListedTransaction {
            transactional_id: now.id,
            producer_id,
            transaction_state: state.to_string(),
        })
    };
    Ok(registry.all_metadata()?.into_iter().filter_map(list).collect())
}

pub async fn producers(caller: &Caller<'_>, request: DescribeProducersRequest) -> DescribeProducersResponse {
    let mut topics = Vec::new();
    for TxnTopic { name, partitions: wanted } in distinct(request.topics, |topic| topic.name.clone()) {
        let mut partitions = Vec::new();
        for partition_index in distinct(wanted, |index| *index) {
            let found = async {
                check_name(&name)?;
                caller.on_topic(Operation::Read, &name)?;
                with_timeout(caller.broker.topics.partition(&name, partition_index).await?.producers()).await
            }
            .await;
            let (error_code, error_message) = (code_of(&found), message_of(&found));
            let active_producers = found.into_iter().flatten().map(active).collect();
            partitions.push(ProducersOfPartition {
                partition_index,
                error_code,
                error_message,
                active_producers,
            });
        }
        topics.push(ProducersOfTopic { name, partitions });
    }
    DescribeProducersResponse { throttle_time_ms: 0, topics }
}

fn active(producer: ProducerState) -> ActiveProducer {
    ActiveProducer {
        producer_id: producer.id.cast_signed(),
        producer_epoch: producer.epoch.cast_signed(),
        last_sequence: producer.sequence.map_or(-1, u32::cast_signed),
        last_timestamp: producer.millis.map_or(-1, u64::cast_signed),
        coordinator_epoch: if producer.is_marked { 0 } else { -1 },
        current_txn_start_offset: producer.first.map_or(-1, u64::cast_signed),
    }
}
