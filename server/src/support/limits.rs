//! The limits of the server. `docs/server/REFERENCE.md` lists them, so change both together.

use std::time::Duration;

/// The simulation takes the small number, so that its careless clients soon reach the limit.
const fn small_in_tests(small: usize, usual: usize) -> usize {
    if cfg!(test) { small } else { usual }
}

/// A request other than `Produce`, and one batch.
pub const REQUEST_BYTES: usize = 16 << 20;
/// As in Kafka. franz-go fills its requests up to this, and repeats a refused one for ever.
pub const PRODUCE_BYTES: usize = 100 << 20;
/// The elements of all arrays in one request.
pub const REQUEST_ITEMS: usize = 16_384;
/// The records of one batch after decompression.
pub const INFLATED_BYTES: usize = stonelog_cluster::kafka::MOST_UNPACKED;
/// A fetch returns at most this much, or one larger batch.
pub const FETCH_BYTES: usize = 8 << 20;
/// All connections share this much for large requests, and again for their decompressed records.
pub const SHARED_BYTES: usize = 256 << 20;
/// All connections share this much for the answers to fetches. The largest batch must fit.
pub const ANSWERS_BYTES: usize = 128 << 20;
/// This much of each answer needs none of that memory, so a small fetch never waits.
pub const SMALL_ANSWER_BYTES: usize = 64 << 10;
/// While a fetch waits for memory, a connection ends if its client takes no byte for this long.
pub const STALLED_CLIENT: Duration = Duration::from_secs(2);
/// A fetch waits at least this long for memory. Then it returns without records.
pub const MEMORY_PATIENCE: Duration = Duration::from_secs(5);
/// All partitions share this much for their newest entries. Older ones come from the page cache.
pub const RECENT_BYTES: usize = 32 << 20;
/// All connections share this much for the partitions of their fetch sessions.
pub const SESSIONS_BYTES: usize = 32 << 20;
/// A connection keeps this many fetch sessions.
pub const CONNECTION_SESSIONS: usize = 4;

/// What a connection may send before it has authenticated, and in which time.
pub const STRANGER_BYTES: usize = 8 << 10;
pub const STRANGER_TIME: Duration = Duration::from_secs(5);
/// The head of an HTTP request. A browser adds the cookies of all other servers on `localhost`.
pub const HTTP_BYTES: usize = 32 << 10;
/// This many connections above the limit may speak HTTP.
pub const SPARE_CONNECTIONS: usize = 32;
/// A client must finish a request, and must take an answer, within this time.
pub const SLOW_CLIENT: Duration = Duration::from_secs(30);
pub const IDLE_CLIENT: Duration = Duration::from_secs(600);

/// A node has 4,096 logs, and the registry is one of them.
pub const NODE_PARTITIONS: u32 = 4095;
/// The same before the format level 10. Stored topics depend on it.
pub const OLD_NODE_PARTITIONS: u32 = 1023;
/// The partitions of all topics. One request can name them all.
pub const PARTITIONS: u32 = 16_000;
pub const GROUPS: usize = small_in_tests(30, 100_000);
/// The offsets of all groups, as the registry stores them. One takes about 15 bytes.
pub const OFFSETS_BYTES: usize = small_in_tests(16 << 10, 128 << 20);
/// The length of the id of a group, a member, an instance or a protocol.
pub const NAME_BYTES: usize = 255;
pub const GROUP_MEMBERS: usize = 1000;
/// The configs of all groups, with their names.
pub const GROUP_CONFIGS_BYTES: usize = 1 << 20;
/// The subscriptions and assignments of one group. One change stores them all.
pub const GROUP_BYTES: usize = 16 << 20;
/// Those of all groups.
pub const MEMBERS_BYTES: usize = small_in_tests(96 << 10, 64 << 20);
/// A client's regular expression, as text and compiled.
pub const PATTERN_BYTES: usize = 4096;
pub const COMPILED_PATTERN_BYTES: usize = 512 << 10;
/// The metadata of one committed offset.
pub const COMMIT_METADATA_BYTES: usize = 4096;
pub const TRANSACTIONAL_ID_BYTES: usize = 1024;
/// The share of all transactional ids in the registry.
pub const TRANSACTIONAL_IDS_BYTES: usize = small_in_tests(8 << 10, 64 << 20);
/// The same while the registry has only 32 MiB.
pub const OLD_TRANSACTIONAL_IDS_BYTES: usize = small_in_tests(8 << 10, 8 << 20);
/// An unused transactional id expires after this time, as in Kafka.
pub const TRANSACTIONAL_ID_LIFE: Duration = Duration::from_secs(7 * 24 * 60 * 60);
/// Until all nodes are upgraded, the registry has 32 MiB. Newcomers get this much of it.
pub const OLD_REGISTRY_BYTES: usize = 28 << 20;
/// The partitions and pending offsets of all transactions that are not complete.
pub const TRANSACTIONS_BYTES: usize = small_in_tests(24 << 10, 28 << 20);
/// The pending offsets of one transaction, with its partitions. One change must be able to complete it.
pub const TRANSACTION_BYTES: usize = 4 << 20;
/// The ACLs of a cluster. Each change writes them all.
pub const RULES: usize = 10_000;
pub const RULES_BYTES: usize = 1 << 20;

/// How many connections and partitions fit into the file handles of the process.
#[derive(Debug, PartialEq, Eq)]
pub struct Handles {
    pub connections: usize,
    pub partitions: u32,
}

impl Handles {
    /// Clients must never take the handles that the logs need. Each log keeps three.
    pub fn share(handles: u64, connections: u32) -> Handles {
        let connections = u64::from(connections).min(handles / 4);
        let logs = (handles - connections - (handles / 2).min(400)) / 3;
        // The catalogue and the registry are logs too.
        let partitions = u32::try_from(logs.saturating_sub(2)).unwrap_or(u32::MAX).clamp(1, NODE_PARTITIONS);
        Handles { connections: usize::try_from(connections).unwrap_or(usize::MAX), partitions }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn connections_and_partitions_share_the_handles() {
        let shares = [1024, 13_691, u64::MAX].map(|handles| Handles::share(handles, 1000));
        assert_eq!(
            shares.map(|share| (share.connections, share.partitions)),
            [(256, 120), (1000, 4095), (1000, 4095)]
        );
    }
}
