//! The requests that run and inspect transactions, and their answers.

use crate::protocol::wire::{Uuid, answer, request};

request! {
    struct AddPartitionsToTxnRequest {
        transactional_id: String,
        producer_id: i64,
        producer_epoch: i16,
        topics: Vec<TxnTopic>,
    }
    struct TxnTopic {
        name: String,
        partitions: Vec<i32>,
    }
    struct AddOffsetsToTxnRequest {
        transactional_id: String,
        producer_id: i64,
        producer_epoch: i16,
        group_id: String,
    }
    struct EndTxnRequest {
        transactional_id: String,
        producer_id: i64,
        producer_epoch: i16,
        committed: bool,
    }
    struct TxnOffsetCommitRequest {
        transactional_id: String,
        group_id: String,
        producer_id: i64,
        producer_epoch: i16,
        generation_id: i32 [3..] = -1,
        member_id: String [3..],
        group_instance_id: Option<String> [3..],
        topics: Vec<TxnOffsetCommitRequestTopic>,
    }
    struct TxnOffsetCommitRequestTopic {
        name: String [..=5],
        topic_id: Option<Uuid> [6..],
        partitions: Vec<TxnOffsetCommitRequestPartition>,
    }
    struct TxnOffsetCommitRequestPartition {
        partition_index: i32,
        committed_offset: i64,
        committed_leader_epoch: i32 [2..] = -1,
        committed_metadata: Option<String>,
    }
}

// AddPartitionsToTxn and TxnOffsetCommit have the same answer.
answer! {
    struct TxnPartitionsResponse {
        throttle_time_ms: i32,
        topics: Vec<TxnTopicResult>,
    }
    struct TxnTopicResult {
        name: String [..=5],
        topic_id: Option<Uuid> [6..],
        partitions: Vec<super::OffsetCommitResponsePartition>,
    }
    struct AddOffsetsToTxnResponse {
        throttle_time_ms: i32,
        error_code: i16,
    }
    struct EndTxnResponse {
        throttle_time_ms: i32,
        error_code: i16,
        producer_id: i64 [5..],
        producer_epoch: i16 [5..],
    }
}

request! {
    struct DescribeProducersRequest {
        topics: Vec<TxnTopic>,
    }
    struct DescribeTransactionsRequest {
        transactional_ids: Vec<String>,
    }
    struct ListTransactionsRequest {
        state_filters: Vec<String>,
        producer_id_filters: Vec<i64>,
        duration_filter: i64 [1..] = -1,
        transactional_id_pattern: Option<String> [2..],
    }
}

answer! {
    struct DescribeProducersResponse {
        throttle_time_ms: i32,
        topics: Vec<ProducersOfTopic>,
    }
    struct ProducersOfTopic {
        name: String,
        partitions: Vec<ProducersOfPartition>,
    }
    struct ProducersOfPartition {
        partition_index: i32,
        error_code: i16,
        error_message: Option<String>,
        active_producers: Vec<ActiveProducer>,
    }
    struct ActiveProducer {
        producer_id: i64,
        producer_epoch: i32,
        last_sequence: i32,
        last_timestamp: i64,
        coordinator_epoch: i32,
        current_txn_start_offset: i64,
    }
    struct DescribeTransactionsResponse {
        throttle_time_ms: i32,
        transaction_states: Vec<DescribedTransaction>,
    }
    struct DescribedTransaction {
        error_code: i16,
        transactional_id: String,
        transaction_state: String,
        transaction_timeout_ms: i32,
        transaction_start_time_ms: i64,
        producer_id: i64,
        producer_epoch: i16,
        topics: Vec<DescribedTxnTopic>,
    }
    struct DescribedTxnTopic {
        topic: String,
        partitions: Vec<i32>,
    }
    struct ListTransactionsResponse {
        throttle_time_ms: i32,
        error_code: i16,
        unknown_state_filters: Vec<String>,
        transaction_states: Vec<ListedTransaction>,
    }
    struct ListedTransaction {
        transactional_id: String,
        producer_id: i64,
        transaction_state: String,
    }
}
