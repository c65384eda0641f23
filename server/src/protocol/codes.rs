//! Kafka's error codes, and the code for each error of the cluster.
//!
//! Invariant: an unknown outcome is always `REQUEST_TIMED_OUT`. Clients take several other codes as
//! proof that nothing was written.

use stonelog_cluster::Error;

pub type Code = i16;

pub const NONE: Code = 0;
pub const OFFSET_OUT_OF_RANGE: Code = 1;
pub const CORRUPT_MESSAGE: Code = 2;
pub const UNKNOWN_TOPIC_OR_PARTITION: Code = 3;
pub const LEADER_NOT_AVAILABLE: Code = 5;
pub const NOT_LEADER_OR_FOLLOWER: Code = 6;
pub const REQUEST_TIMED_OUT: Code = 7;
pub const MESSAGE_TOO_LARGE: Code = 10;
pub const OFFSET_METADATA_TOO_LARGE: Code = 12;
pub const COORDINATOR_LOAD_IN_PROGRESS: Code = 14;
pub const COORDINATOR_NOT_AVAILABLE: Code = 15;
pub const NOT_COORDINATOR: Code = 16;
pub const INVALID_TOPIC: Code = 17;
pub const RECORD_LIST_TOO_LARGE: Code = 18;
pub const NOT_ENOUGH_REPLICAS: Code = 19;
pub const NOT_ENOUGH_REPLICAS_AFTER_APPEND: Code = 20;
pub const INVALID_REQUIRED_ACKS: Code = 21;
pub const ILLEGAL_GENERATION: Code = 22;
pub const INCONSISTENT_GROUP_PROTOCOL: Code = 23;
pub const INVALID_GROUP_ID: Code = 24;
pub const UNKNOWN_MEMBER_ID: Code = 25;
pub const INVALID_SESSION_TIMEOUT: Code = 26;
pub const REBALANCE_IN_PROGRESS: Code = 27;
pub const INVALID_COMMIT_OFFSET_SIZE: Code = 28;
pub const TOPIC_AUTHORIZATION_FAILED: Code = 29;
pub const GROUP_AUTHORIZATION_FAILED: Code = 30;
pub const CLUSTER_AUTHORIZATION_FAILED: Code = 31;
pub const INVALID_TIMESTAMP: Code = 32;
pub const UNSUPPORTED_SASL_MECHANISM: Code = 33;
pub const ILLEGAL_SASL_STATE: Code = 34;
pub const UNSUPPORTED_VERSION: Code = 35;
pub const TOPIC_ALREADY_EXISTS: Code = 36;
pub const INVALID_PARTITIONS: Code = 37;
pub const INVALID_REPLICATION_FACTOR: Code = 38;
pub const INVALID_REPLICA_ASSIGNMENT: Code = 39;
pub const INVALID_CONFIG: Code = 40;
pub const INVALID_REQUEST: Code = 42;
pub const POLICY_VIOLATION: Code = 44;
pub const OUT_OF_ORDER_SEQUENCE_NUMBER: Code = 45;
pub const INVALID_PRODUCER_EPOCH: Code = 47;
pub const INVALID_TXN_STATE: Code = 48;
pub const INVALID_PRODUCER_ID_MAPPING: Code = 49;
pub const INVALID_TRANSACTION_TIMEOUT: Code = 50;
pub const CONCURRENT_TRANSACTIONS: Code = 51;
pub const TRANSACTIONAL_ID_AUTHORIZATION_FAILED: Code = 53;
pub const SECURITY_DISABLED: Code = 54;
pub const OPERATION_NOT_ATTEMPTED: Code = 55;
pub const STORAGE_ERROR: Code = 56;
pub const SASL_AUTHENTICATION_FAILED: Code = 58;
pub const UNKNOWN_PRODUCER_ID: Code = 59;
pub const NON_EMPTY_GROUP: Code = 68;
pub const GROUP_ID_NOT_FOUND: Code = 69;
pub const FETCH_SESSION_ID_NOT_FOUND: Code = 70;
pub const INVALID_FETCH_SESSION_EPOCH: Code = 71;
pub const FENCED_LEADER_EPOCH: Code = 74;
pub const UNKNOWN_LEADER_EPOCH: Code = 75;
pub const UNSUPPORTED_COMPRESSION_TYPE: Code = 76;
pub const MEMBER_ID_REQUIRED: Code = 79;
pub const PREFERRED_LEADER_NOT_AVAILABLE: Code = 80;
pub const GROUP_MAX_SIZE_REACHED: Code = 81;
pub const FENCED_INSTANCE_ID: Code = 82;
pub const ELIGIBLE_LEADERS_NOT_AVAILABLE: Code = 83;
pub const ELECTION_NOT_NEEDED: Code = 84;
pub const NO_REASSIGNMENT_IN_PROGRESS: Code = 85;
pub const GROUP_SUBSCRIBED_TO_TOPIC: Code = 86;
pub const INVALID_RECORD: Code = 87;
pub const UNSTABLE_OFFSET_COMMIT: Code = 88;
pub const PRODUCER_FENCED: Code = 90;
pub const UNKNOWN_TOPIC_ID: Code = 100;
pub const TRANSACTIONAL_ID_NOT_FOUND: Code = 105;
pub const FETCH_SESSION_TOPIC_ID_ERROR: Code = 106;
pub const FENCED_MEMBER_EPOCH: Code = 110;
pub const UNRELEASED_INSTANCE_ID: Code = 111;
pub const UNSUPPORTED_ASSIGNOR: Code = 112;
pub const STALE_MEMBER_EPOCH: Code = 113;
pub const MISMATCHED_ENDPOINT_TYPE: Code = 114;
pub const UNSUPPORTED_ENDPOINT_TYPE: Code = 115;
pub const TRANSACTION_ABORTABLE: Code = 120;
pub const INVALID_REGULAR_EXPRESSION: Code = 128;
pub const REBOOTSTRAP_REQUIRED: Code = 129;

/// An error for a client. Only some answers have room for the message.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Refusal {
    pub code: Code,
    pub message: String,
}

pub type Answer<T> = Result<T, Refusal>;

impl Refusal {
    pub fn new(code: Code, message: impl Into<String>) -> Refusal {
        Refusal { code, message: message.into() }
    }
}

pub fn code_of<T>(answer: &Answer<T>) -> Code {
    answer.as_ref().map_or_else(|refusal| refusal.code, |_| NONE)
}

pub fn message_of<T>(answer: &Answer<T>) -> Option<String> {
    answer.as_ref().err().map(|refusal| refusal.message.clone())
}

impl From<Error> for Refusal {
    fn from(error: Error) -> Refusal {
        let code = match error {
            Error::NoSuchLog { .. } => UNKNOWN_TOPIC_OR_PARTITION,
            Error::NotLeader { .. } | Error::Unavailable { .. } | Error::Closed => NOT_LEADER_OR_FOLLOWER,
            Error::Busy { .. } | Error::UnknownProducer { .. } => NOT_ENOUGH_REPLICAS,
            Error::NoSpace { .. } => {
                return Refusal::new(
                    STORAGE_ERROR,
                    "the disk is full. Delete records or topics, or add space",
                );
            }
            Error::Io { .. } => STORAGE_ERROR,
            Error::TooLarge { .. } => MESSAGE_TOO_LARGE,
            Error::OutOfRange { .. } => OFFSET_OUT_OF_RANGE,
            Error::OutOfOrder { .. } => OUT_OF_ORDER_SEQUENCE_NUMBER,
            Error::OldEpoch { .. } => INVALID_PRODUCER_EPOCH,
            Error::Refused(_) | Error::Config(_) | Error::TooManyProducers { .. } => POLICY_VIOLATION,
            _ => REQUEST_TIMED_OUT,
        };
        Refusal::new(code, error.to_string())
    }
}
