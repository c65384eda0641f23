//! The requests of the `consumer` protocol for groups (KIP-848), and their answers.

use crate::protocol::codec::Decoded;
use crate::protocol::wire::{Decode, Encode, Input, Output, Uuid, answer, request};

request! {
    struct ConsumerGroupHeartbeatRequest {
        group_id: String,
        member_id: String,
        member_epoch: i32,
        instance_id: Option<String>,
        rack_id: Option<String>,
        rebalance_timeout_ms: i32 = -1,
        subscribed_topic_names: Option<Vec<String>>,
        subscribed_topic_regex: Option<String> [1..],
        server_assignor: Option<String>,
        topic_partitions: Option<Vec<PartitionsOfTopic>>,
    }
    struct PartitionsOfTopic {
        topic_id: Uuid,
        partitions: Vec<i32>,
    }
}

answer! {
    struct ConsumerGroupHeartbeatResponse {
        throttle_time_ms: i32,
        error_code: i16,
        error_message: Option<String>,
        member_id: Option<String>,
        member_epoch: i32,
        heartbeat_interval_ms: i32,
        assignment: Option<ConsumerAssignment>,
    }
    struct ConsumerAssignment {
        topic_partitions: Vec<PartitionsOfTopic>,
    }
}

/// A struct that can be null begins with a byte that says so.
impl Encode for Option<ConsumerAssignment> {
    fn encode(&self, out: &mut Output) {
        match self {
            Some(assignment) => {
                1_i8.encode(out);
                assignment.encode(out);
            }
            None => (-1_i8).encode(out),
        }
    }
}

impl Decode for Option<ConsumerAssignment> {
    fn decode(input: &mut Input<'_>) -> Decoded<Option<ConsumerAssignment>> {
        let is_null = i8::decode(input)? < 0;
        if is_null { Ok(None) } else { ConsumerAssignment::decode(input).map(Some) }
    }
}

request! {
    struct ConsumerGroupDescribeRequest {
        group_ids: Vec<String>,
        include_authorized_operations: bool,
    }
}

answer! {
    struct ConsumerGroupDescribeResponse {
        throttle_time_ms: i32,
        groups: Vec<DescribedConsumerGroup>,
    }
    struct DescribedConsumerGroup {
        error_code: i16,
        error_message: Option<String>,
        group_id: String,
        group_state: String,
        group_epoch: i32,
        assignment_epoch: i32,
        assignor_name: String,
        members: Vec<DescribedConsumer>,
        authorized_operations: i32 = i32::MIN,
    }
    struct DescribedConsumer {
        member_id: String,
        instance_id: Option<String>,
        rack_id: Option<String>,
        member_epoch: i32,
        client_id: String,
        client_host: String,
        subscribed_topic_names: Vec<String>,
        subscribed_topic_regex: Option<String>,
        assignment: DescribedAssignment,
        target_assignment: DescribedAssignment,
        member_type: i8 [1..] = -1,
    }
    struct DescribedAssignment {
        topic_partitions: Vec<NamedTopicPartitions>,
    }
    struct NamedTopicPartitions {
        topic_id: Uuid,
        topic_name: String,
        partitions: Vec<i32>,
    }
}
