//! The limits that several programs share: who is refused, and who takes the most.
//!
//! | module | what it does |
//! |---|---|
//! | `refusals` | logs each refusal, and remembers it for `status` |
//! | `prefixes` | guesses from their names which groups or ids belong to one program |
//! | `connections` | shares the connections among the addresses of clients |
//!
//! Invariant: a limit refuses newcomers first. The programs that are running have a reserve beyond it.

pub mod connections;
pub mod prefixes;
pub mod refusals;

use serde::{Deserialize, Serialize};

use crate::support::system::{Rule, broken};

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Limit {
    Groups,
    Offsets,
    Members,
    TransactionalIds,
    Transactions,
    /// It applies only until all nodes are upgraded.
    Registry,
    Acls,
    Partitions,
    NodePartitions,
    Producers,
    Connections,
    RequestMemory,
    DecompressionMemory,
    AnswerMemory,
    FetchSessions,
}

/// How a limit is shown.
pub struct Wording {
    /// The label of its metrics.
    pub label: &'static str,
    /// What it limits, in the plural.
    pub what: &'static str,
    pub is_in_bytes: bool,
    pub advice: &'static str,
}

impl Limit {
    /// The coordinator measures these for the whole cluster.
    pub const OF_CLUSTER: [Limit; 8] = [
        Limit::Groups,
        Limit::Offsets,
        Limit::Members,
        Limit::TransactionalIds,
        Limit::Transactions,
        Limit::Registry,
        Limit::Acls,
        Limit::Partitions,
    ];

    #[rustfmt::skip]
    pub fn wording(self) -> Wording {
        const REUSE_GROUPS: &str = "Let each program keep its group.id, and delete the unused groups.";
        const MEMORY: &str = "Clients wait for it. Send smaller batches, or add nodes.";
        let (label, what, is_in_bytes, advice) = match self {
            Limit::Groups => ("groups", "groups", false, REUSE_GROUPS),
            Limit::Offsets => ("offsets", "offsets", true, REUSE_GROUPS),
            Limit::Members => ("members", "members of groups", true,
                "Close the consumers that are not needed, or let them subscribe to fewer topics."),
            Limit::TransactionalIds => ("transactional_ids", "recent transactional ids", true,
                "Let each program keep its transactional.id, or lower --transaction-max-timeout-ms."),
            Limit::Transactions => ("transactions", "open transactions", true,
                "End them sooner, or lower --transaction-max-timeout-ms."),
            Limit::Registry => ("registry", "values of the registry", true,
                "Upgrade all nodes, which ends this limit. Or delete the unused groups."),
            Limit::Acls => ("acls", "ACLs", false,
                "Replace many rules by one, with `stonelogd acl grant --prefix`."),
            Limit::Partitions => ("partitions", "partitions", false,
                "Delete the unused topics, with `stonelogd topic delete`."),
            Limit::NodePartitions => ("node_partitions", "partitions", false,
                "Raise `ulimit -n` to 14000, delete the unused topics, or add nodes and set a factor."),
            Limit::Producers => ("producers", "recent producers of one partition", false,
                "Let each program keep its producer. A producer counts for an hour after its last batch."),
            Limit::Connections => ("connections", "connections", false,
                "Close the clients that are not needed, or raise --max-connections and `ulimit -n`."),
            Limit::RequestMemory => ("request_memory", "large requests", true, MEMORY),
            Limit::DecompressionMemory => ("decompression_memory", "decompressed batches", true, MEMORY),
            Limit::AnswerMemory => ("answer_memory", "unread answers", true,
                "Answers get smaller. Look for slow consumers, or lower their fetch.max.bytes."),
            Limit::FetchSessions => ("fetch_sessions", "fetch sessions", true,
                "New consumers fetch without a session, which is slower. Close those that are not needed."),
        };
        Wording { label, what, is_in_bytes, advice }
    }
}

/// Who asks for more.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Claimant {
    Newcomer,
    /// A newcomer, while one other program takes most of the limit.
    Bystander,
    /// A program that has worked before.
    Running,
}

impl Claimant {
    /// The size up to which it gets more, under a limit of `most`.
    pub fn allowance(self, most: usize) -> usize {
        if broken(Rule::RunningProgramsHaveReserve) {
            return most;
        }
        match self {
            Claimant::Newcomer => most,
            Claimant::Bystander | Claimant::Running => most + most / 8,
        }
    }
}

/// What one program, address or partition takes of a limit.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Portion {
    /// For groups, ids and topics, this is a prefix.
    pub name: String,
    pub amount: usize,
}

/// Whether `status` warns of a limit.
pub fn is_high(used: usize, most: usize) -> bool {
    used as u64 * 10 >= most as u64 * 7
}
