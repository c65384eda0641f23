//! The requests that describe the cluster, and their answers.

use crate::protocol::codec::Decoded;
use crate::protocol::wire::{Decode, Encode, Input, Output, Uuid, answer, request};

request! {
    struct MetadataRequest {
        topics: Option<Vec<MetadataRequestTopic>>,
        allow_auto_topic_creation: bool [4..] = true,
        include_cluster_authorized_operations: bool [8..=10],
        include_topic_authorized_operations: bool [8..],
    }
    struct MetadataRequestTopic {
        topic_id: Uuid [10..],
        name: Option<String>,
    }
}

answer! {
    struct MetadataResponse {
        throttle_time_ms: i32 [3..],
        brokers: Vec<MetadataResponseBroker>,
        cluster_id: Option<String> [2..],
        controller_id: i32 [1..] = -1,
        topics: Vec<MetadataResponseTopic>,
        cluster_authorized_operations: i32 [8..=10] = i32::MIN,
        error_code: i16 [13..],
    }
    struct MetadataResponseBroker {
        node_id: i32,
        host: String,
        port: i32,
        rack: Option<String> [1..],
    }
    struct MetadataResponseTopic {
        error_code: i16,
        name: Option<String>,
        topic_id: Uuid [10..],
        is_internal: bool [1..],
        partitions: Vec<MetadataResponsePartition>,
        topic_authorized_operations: i32 [8..] = i32::MIN,
    }
    struct MetadataResponsePartition {
        error_code: i16,
        partition_index: i32,
        leader_id: i32,
        leader_epoch: i32 [7..] = -1,
        replica_nodes: Vec<i32>,
        isr_nodes: Vec<i32>,
        offline_replicas: Vec<i32> [5..],
    }
}

request! {
    struct DescribeClusterRequest {
        include_cluster_authorized_operations: bool,
        endpoint_type: i8 [1..] = 1,
        include_fenced_brokers: bool [2..],
    }
}

answer! {
    struct DescribeClusterResponse {
        throttle_time_ms: i32,
        error_code: i16,
        error_message: Option<String>,
        endpoint_type: i8 [1..] = 1,
        cluster_id: String,
        controller_id: i32 = -1,
        brokers: Vec<DescribeClusterBroker>,
        cluster_authorized_operations: i32 = i32::MIN,
    }
    struct DescribeClusterBroker {
        broker_id: i32,
        host: String,
        port: i32,
        rack: Option<String>,
        is_fenced: bool [2..],
    }
}

request! {
    struct DescribeLogDirsRequest {
        topics: Option<Vec<DescribableLogDirTopic>>,
    }
    struct DescribableLogDirTopic {
        topic: String,
        partitions: Vec<i32>,
    }
}

answer! {
    struct DescribeLogDirsResponse {
        throttle_time_ms: i32,
        error_code: i16 [3..],
        results: Vec<DescribeLogDirsResult>,
    }
    struct DescribeLogDirsResult {
        error_code: i16,
        log_dir: String,
        topics: Vec<DescribeLogDirsTopic>,
        total_bytes: i64 [4..] = -1,
        usable_bytes: i64 [4..] = -1,
        is_cordoned: bool [5..],
    }
    struct DescribeLogDirsTopic {
        name: String,
        partitions: Vec<DescribeLogDirsPartition>,
    }
    struct DescribeLogDirsPartition {
        partition_index: i32,
        partition_size: i64,
        offset_lag: i64,
        is_future_key: bool,
    }
}

request! {
    struct DescribeTopicPartitionsRequest {
        topics: Vec<TopicRequest>,
        response_partition_limit: i32,
        cursor: Option<Cursor>,
    }
    struct TopicRequest {
        name: String,
    }
    struct Cursor {
        topic_name: String,
        partition_index: i32,
    }
}

answer! {
    struct DescribeTopicPartitionsResponse {
        throttle_time_ms: i32,
        topics: Vec<DescribeTopicPartitionsResponseTopic>,
        next_cursor: Option<NextCursor>,
    }
    struct DescribeTopicPartitionsResponseTopic {
        error_code: i16,
        name: String,
        topic_id: Uuid,
        is_internal: bool,
        partitions: Vec<DescribeTopicPartitionsResponsePartition>,
        topic_authorized_operations: i32 = i32::MIN,
    }
    struct DescribeTopicPartitionsResponsePartition {
        error_code: i16,
        partition_index: i32,
        leader_id: i32,
        leader_epoch: i32,
        replica_nodes: Vec<i32>,
        isr_nodes: Vec<i32>,
        eligible_leader_replicas: Vec<i32>,
        last_known_elr: Vec<i32>,
        offline_replicas: Vec<i32>,
    }
    struct NextCursor {
        topic_name: String,
        partition_index: i32,
    }
}

/// A struct that can be null begins with a byte, which is negative for null.
impl Decode for Option<Cursor> {
    fn decode(input: &mut Input<'_>) -> Decoded<Option<Cursor>> {
        (i8::decode(input)? >= 0).then(|| Cursor::decode(input)).transpose()
    }
}

impl Encode for Option<NextCursor> {
    fn encode(&self, out: &mut Output) {
        self.as_ref().map_or(-1_i8, |_| 1).encode(out);
        self.iter().for_each(|cursor| cursor.encode(out));
    }
}

impl Encode for Option<Cursor> {
    fn encode(&self, out: &mut Output) {
        self.as_ref().map_or(-1_i8, |_| 1).encode(out);
        self.iter().for_each(|cursor| cursor.encode(out));
    }
}

impl Decode for Option<NextCursor> {
    fn decode(input: &mut Input<'_>) -> Decoded<Option<NextCursor>> {
        (i8::decode(input)? >= 0).then(|| NextCursor::decode(input)).transpose()
    }
}
