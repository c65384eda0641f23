//! Answers the requests of clients. Each file has the handlers of some related requests.
//!
//! Invariant: a handler takes a request and returns an answer. It writes no bytes, and looks at the
//! version only where the meaning differs. It checks the caller's rights before it looks for a topic or
//! a group.

mod acls;
mod cluster;
pub mod configs;
mod epoch_ends;
pub mod fetch;
mod groups;
mod list_offsets;
mod metadata;
pub mod offsets;
pub mod produce;
mod reassignments;
pub mod session;
mod topics;
mod transactions;

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use bytes::Bytes;
use tokio::time::Instant;

use crate::broker::Broker;
use crate::protocol::codes::{Answer, Code};
use crate::protocol::messages::{ApiVersionsRequest, ApiVersionsResponse};
use crate::protocol::requests::{Header, Request};
use crate::registry::Address;
use crate::security::audit::Author;
use crate::security::rights::{Operation, Resource, Rights};
use session::Offer;

/// The client behind one request.
pub struct Caller<'a> {
    pub broker: &'a Broker,
    pub header: Header,
    pub host: IpAddr,
    pub rights: Rights,
    /// The name of the listener through which it came.
    pub listener: Arc<str>,
    /// Those of its connection.
    pub sessions: fetch::Sessions,
    /// Whether the last `OffsetFetch` of its connection has failed for lack of a majority.
    pub has_missed_majority: Arc<AtomicBool>,
    /// When the request was read. It can wait long for its turn.
    pub arrived: Instant,
}

impl Caller<'_> {
    /// A request can wait long for its turn, and the client may have lost a right since it was read.
    pub fn renewed(self) -> Self {
        Caller { rights: self.broker.permissions.rights(&self.rights.client), ..self }
    }

    fn author(&self) -> Author<'_> {
        Author::Client(&self.rights.client)
    }

    fn on_topic(&self, operation: Operation, name: &str) -> Answer<()> {
        self.rights.require(operation, Resource::Topic(name))
    }

    fn on_group(&self, operation: Operation, name: &str) -> Result<(), Code> {
        self.rights.require(operation, Resource::Group(name)).map_err(|refusal| refusal.code)
    }

    fn on_cluster(&self, operation: Operation) -> Answer<()> {
        self.rights.require(operation, Resource::Cluster)
    }

    /// What the client may do with the cluster, if it `is_asked`.
    fn cluster_operations(&self, is_asked: bool) -> i32 {
        match is_asked {
            false => i32::MIN,
            true if !self.rights.allows(Operation::Describe, Resource::Cluster) => 0,
            true => self.rights.operations(Resource::Cluster),
        }
    }

    /// The members that have this client's listener, with their addresses for it.
    pub fn brokers(&self) -> Answer<Vec<Address>> {
        self.broker.registry.brokers_on(&self.listener)
    }
}

/// The chunks of an encoded answer.
pub type Reply = Vec<Bytes>;

/// The server ends the connection for this reason.
pub struct Hangup(pub String);

/// Answers any request but `Produce` and `OffsetCommit`, which the connection begins early.
pub async fn answer(caller: &Caller<'_>, request: Request) -> Result<Reply, Hangup> {
    macro_rules! handlers {
        ($($api:ident => $handler:path,)* ; $($other:pat => $reply:expr,)*) => {
            match request {
                $(Request::$api(request) => {
                    let answer = Box::pin($handler(caller, request)).await;
                    caller.header.frame(&answer)
                })*
                $($other => $reply,)*
            }
        };
    }
    Ok(handlers! {
        Fetch => fetch::fetch,
        ListOffsets => list_offsets::list_offsets,
        OffsetForLeaderEpoch => epoch_ends::epoch_ends,
        InitProducerId => transactions::init_producer_id,
        AddPartitionsToTxn => transactions::add_partitions,
        AddOffsetsToTxn => transactions::add_offsets,
        TxnOffsetCommit => transactions::commit_offsets,
        EndTxn => transactions::end,
        DescribeProducers => transactions::describing::producers,
        DescribeTransactions => transactions::describing::describe,
        ListTransactions => transactions::describing::list,
        JoinGroup => groups::join,
        SyncGroup => groups::sync,
        Heartbeat => groups::heartbeat,
        LeaveGroup => groups::leave,
        DescribeGroups => groups::describe,
        ListGroups => groups::list,
        DeleteGroups => groups::delete,
        ConsumerGroupHeartbeat => groups::consumer::heartbeat,
        ConsumerGroupDescribe => groups::consumer::describe,
        OffsetDelete => offsets::delete,
        CreateTopics => topics::create,
        CreatePartitions => topics::create_partitions,
        DeleteTopics => topics::delete,
        DeleteRecords => topics::delete_records,
        AlterPartitionReassignments => reassignments::alter,
        ListPartitionReassignments => reassignments::list,
        ElectLeaders => reassignments::elections::elect_leaders,
        DescribeConfigs => configs::describe,
        ListConfigResources => configs::list_resources,
        AlterConfigs => configs::alter,
        IncrementalAlterConfigs => configs::alter_incrementally,
        DescribeAcls => acls::describe,
        CreateAcls => acls::create,
        DeleteAcls => acls::delete,
        DescribeCluster => cluster::describe,
        DescribeLogDirs => cluster::describe_log_dirs,
        ;
        Request::Metadata(request) => {
            // Most versions have no place for an error. Without a connection, the client asks another node.
            let answer = metadata::metadata(caller, request).await;
            caller.header.frame(&answer.map_err(|refusal| Hangup(refusal.message))?)
        },
        Request::DescribeTopicPartitions(request) => {
            let answer = Box::pin(metadata::describe_topic_partitions(caller, request)).await;
            caller.header.frame(&answer.map_err(|refusal| Hangup(refusal.message))?)
        },
        Request::FindCoordinator(it) => caller.header.frame(&Box::pin(groups::find_coordinator(caller, it)).await?),
        Request::OffsetFetch(request) => caller.header.frame(&Box::pin(offsets::fetch(caller, request)).await?),
        Request::ApiVersions(request) => caller.header.frame(&api_versions(caller, &request)),
        Request::SaslHandshake(_) => caller.header.frame(&session::needless_handshake()),
        Request::SaslAuthenticate(_) => caller.header.frame(&session::needless_authentication()),
        Request::Produce(_) | Request::OffsetCommit(_) => return Err(Hangup("it is out of place".into())),
    })
}

fn api_versions(caller: &Caller<'_>, request: &ApiVersionsRequest) -> ApiVersionsResponse {
    let broker = caller.broker;
    let own = Some((broker.cluster_id.as_str(), broker.registry.own));
    session::api_versions(&caller.header, request, own, Offer::of(Some(&broker.node), Some(broker)))
}

/// Keeps the first item with each key. Otherwise, a small request could ask for a huge answer.
fn distinct<T, K: Ord>(mut items: Vec<T>, key: impl Fn(&T) -> K) -> Vec<T> {
    let mut seen = BTreeSet::new();
    items.retain(|item| seen.insert(key(item)));
    items
}
