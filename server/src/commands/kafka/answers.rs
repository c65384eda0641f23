//! Checks the answers of nodes, and puts their error codes into words. All is pure.
//!
//! Invariant: a node's own message comes before our words for its code.

use std::collections::BTreeMap;

use crate::protocol::codes::{self, Code};

/// Another node, or a later attempt, can succeed after these errors.
pub const RETRIABLE: [Code; 9] = [
    codes::LEADER_NOT_AVAILABLE,
    codes::NOT_LEADER_OR_FOLLOWER,
    codes::REQUEST_TIMED_OUT,
    codes::COORDINATOR_LOAD_IN_PROGRESS,
    codes::COORDINATOR_NOT_AVAILABLE,
    codes::NOT_COORDINATOR,
    codes::NOT_ENOUGH_REPLICAS,
    codes::NOT_ENOUGH_REPLICAS_AFTER_APPEND,
    codes::CONCURRENT_TRANSACTIONS,
];

/// Why a partition has no answer.
#[derive(Clone)]
pub struct Failed {
    pub code: Code,
    pub why: String,
}

impl Failed {
    pub fn of(code: Code) -> Failed {
        Failed { code, why: reason(code, None) }
    }
}

/// The answer to a request with one item.
pub fn only<T>(items: Vec<T>) -> Result<T, String> {
    items.into_iter().next().ok_or_else(|| "the node has sent an empty answer".to_string())
}

/// Fails at the first partition that has failed.
pub fn all_of<T>(
    topic: &str,
    outcomes: BTreeMap<i32, Result<T, Failed>>,
) -> Result<BTreeMap<i32, T>, String> {
    let checked = |(partition, outcome): (i32, Result<T, Failed>)| match outcome {
        Ok(item) => Ok((partition, item)),
        Err(failed) => Err(in_partition(topic, partition, &failed)),
    };
    outcomes.into_iter().map(checked).collect()
}

pub fn in_partition(topic: &str, partition: i32, Failed { code, why }: &Failed) -> String {
    let text = format!("topic {topic:?}, partition {partition}: {why}");
    if RETRIABLE.contains(code) { with_advice(&text) } else { text }
}

/// For a failure whose cause only the cluster knows.
pub fn with_advice(why: &str) -> String {
    const ADVICE: &str = ". Run `stonelogd status`";
    format!("{}{ADVICE}", why.trim_end_matches(ADVICE))
}

pub fn check(code: Code, message: Option<String>) -> Result<(), String> {
    if code == codes::NONE { Ok(()) } else { Err(reason(code, message)) }
}

/// The node's own message says the most, but only some answers have room for one.
pub fn reason(code: Code, message: Option<String>) -> String {
    if let Some(message) = message.filter(|message| !message.is_empty()) {
        return message;
    }
    let why = match code {
        codes::UNKNOWN_TOPIC_OR_PARTITION | codes::UNKNOWN_TOPIC_ID => {
            "it does not exist. Run `stonelogd topic list`"
        }
        codes::INVALID_TOPIC => "a name can have up to 249 letters, digits, dots, dashes and underscores",
        codes::TOPIC_AUTHORIZATION_FAILED => "this user lacks a permission on the topic. See `stonelogd acl`",
        codes::GROUP_AUTHORIZATION_FAILED => "this user lacks a permission on the group. See `stonelogd acl`",
        codes::TRANSACTIONAL_ID_NOT_FOUND => "it does not exist. Run `stonelogd transaction list`",
        codes::CLUSTER_AUTHORIZATION_FAILED | codes::TRANSACTIONAL_ID_AUTHORIZATION_FAILED => {
            "this user lacks a permission. See `stonelogd acl`"
        }
        codes::LEADER_NOT_AVAILABLE | codes::NOT_LEADER_OR_FOLLOWER => "there is no leader at the moment",
        codes::COORDINATOR_LOAD_IN_PROGRESS | codes::COORDINATOR_NOT_AVAILABLE | codes::NOT_COORDINATOR => {
            "the groups have no coordinator at the moment"
        }
        codes::REQUEST_TIMED_OUT | codes::NOT_ENOUGH_REPLICAS | codes::NOT_ENOUGH_REPLICAS_AFTER_APPEND => {
            "too few nodes have answered in time"
        }
        codes::CORRUPT_MESSAGE => "a record is damaged. Run `stonelogd status`",
        codes::STORAGE_ERROR => "the node's disk is full, or fails. Run `stonelogd status`",
        codes::POLICY_VIOLATION => "a limit of the cluster is reached. Run `stonelogd status`",
        codes::OFFSET_OUT_OF_RANGE => "it does not have that offset",
        codes::UNKNOWN_MEMBER_ID | codes::NON_EMPTY_GROUP => "the group has members. Stop them first",
        code => return format!("the node answers with Kafka's error {code}"),
    };
    why.to_string()
}
