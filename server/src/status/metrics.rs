//! Describes the server's own metrics, and starts its counters.
//!
//! Invariant: a counter exists before its first event. Otherwise `increase` in Prometheus misses that one.

use metrics::{counter, describe_counter, describe_gauge, describe_histogram, gauge};

use crate::protocol::codes::{self, Code};
use crate::protocol::requests::APIS;
use crate::support::version::commit;

/// Those without labels.
const COUNTERS: &[(&str, &str)] = &[
    ("stonelogd_refused_connections_total", "Connections above the limit."),
    ("stonelogd_produced_records_total", "Records that this node has acknowledged."),
    ("stonelogd_fetched_bytes_total", "Bytes of records that this node has sent to consumers."),
    ("stonelogd_failed_authentications_total", "Refused passwords and certificates."),
    ("stonelogd_failed_authorizations_total", "Requests that the ACLs have refused."),
];

const GAUGES: &[(&str, &str)] = &[
    ("stonelogd_build_info", "Always 1. The labels name the program."),
    ("stonelogd_healthy", "1 while /health succeeds, otherwise 0."),
    ("stonelogd_connections", "Open connections."),
    ("stonelogd_limit_used_ratio", "How much of a shared limit is taken. The coordinator has the cluster's."),
    ("stonelogd_limit_refusing", "1 while a limit refuses newcomers, 2 while it refuses running programs."),
    ("stonelogd_disk_used_ratio", "How full the disk of the data directory is."),
    ("stonelogd_certificate_left_seconds", "The time until the first certificate of this node ends."),
    (
        "stonelogd_certificate_ends_soon",
        "1 from 21 days before the end, or in the last quarter of a short life.",
    ),
    ("stonelogd_clock_ahead_seconds", "How far this clock is ahead of the other nodes, or 0 if it agrees."),
    ("stonelogd_unhealthy_partitions", "Partitions here that are damaged, healing, fenced or leaderless."),
    ("stonelogd_archive_lag_seconds", "The age of the newest moment that the archive can restore."),
    ("stonelogd_archive_damaged", "1 from the loss of an object until new moments can be restored."),
    ("stonelogd_open_transactions", "Transactions of the whole cluster that are not complete."),
    ("stonelogd_oldest_transaction_seconds", "The age of the oldest transaction that is not complete."),
];

/// The errors that a batch can get.
const REFUSALS: &[Code] = &[
    codes::CORRUPT_MESSAGE,
    codes::UNKNOWN_TOPIC_OR_PARTITION,
    codes::NOT_LEADER_OR_FOLLOWER,
    codes::REQUEST_TIMED_OUT,
    codes::MESSAGE_TOO_LARGE,
    codes::NOT_ENOUGH_REPLICAS,
    codes::INVALID_REQUIRED_ACKS,
    codes::TOPIC_AUTHORIZATION_FAILED,
    codes::INVALID_TIMESTAMP,
    codes::UNSUPPORTED_VERSION,
    codes::POLICY_VIOLATION,
    codes::OUT_OF_ORDER_SEQUENCE_NUMBER,
    codes::INVALID_PRODUCER_EPOCH,
    codes::INVALID_TXN_STATE,
    codes::INVALID_PRODUCER_ID_MAPPING,
    codes::TRANSACTIONAL_ID_AUTHORIZATION_FAILED,
    codes::STORAGE_ERROR,
    codes::UNSUPPORTED_COMPRESSION_TYPE,
    codes::INVALID_RECORD,
    codes::UNKNOWN_TOPIC_ID,
    codes::TRANSACTION_ABORTABLE,
];

fn start_labelled(
    name: &'static str,
    help: &'static str,
    label: &'static str,
    values: impl IntoIterator<Item: ToString>,
) {
    describe_counter!(name, help);
    values.into_iter().for_each(|value| counter!(name, label => value.to_string()).increment(0));
}

/// Call this once, after the recorder is installed.
pub fn start() {
    for (name, help) in COUNTERS {
        describe_counter!(*name, *help);
        counter!(*name).increment(0);
    }
    start_labelled("stonelogd_requests_total", "Kafka requests.", "api", APIS.iter().map(|api| api.name));
    start_labelled("stonelogd_refused_batches_total", "Batches that got an error.", "code", REFUSALS);
    let decided = "Transactions that this node has decided.";
    start_labelled("stonelogd_transactions_total", decided, "outcome", ["commit", "abort"]);
    for (name, help) in GAUGES {
        describe_gauge!(*name, *help);
    }
    describe_histogram!("stonelogd_produce_seconds", "The time from a Produce request to its answer.");
    describe_histogram!("stonelogd_fetch_seconds", "The time of a Fetch, without its wait for new records.");
    let (version, commit) = (env!("CARGO_PKG_VERSION"), commit().unwrap_or_default());
    gauge!("stonelogd_build_info", "version" => version, "commit" => commit).set(1);
    gauge!("stonelogd_healthy").set(0);
}
