//! The table of the APIs that the server offers, and the headers of requests and answers.
//!
//! Invariant: `ApiVersions` reports this table, and nothing outside it is decoded. A version in it is
//! a promise, so the lower bounds never rise.

use std::ops::RangeInclusive;

use bytes::Bytes;

use super::codec::{Decoded, Malformed, Reader};
use super::messages::*;
use super::wire::{Decode, Encode, Input, Output};

const API_VERSIONS: i16 = 18;
const NEVER: i16 = i16::MAX;

pub struct Api {
    pub key: i16,
    pub name: &'static str,
    pub versions: RangeInclusive<i16>,
    /// The first version with the flexible encoding.
    pub flexible: i16,
    decode: fn(&mut Input<'_>) -> Decoded<Request>,
}

macro_rules! apis {
    ($($key:literal $name:ident($request:ty) $versions:expr, flexible $flexible:expr;)*) => {
        #[allow(dead_code, reason = "the answer to some requests does not depend on them")]
        pub enum Request {
            $($name($request),)*
        }

        pub const APIS: &[Api] = &[$(Api {
            key: $key,
            name: stringify!($name),
            versions: $versions,
            flexible: $flexible,
            decode: |input| Decode::decode(input).map(Request::$name),
        },)*];
    };
}

apis! {
    // Versions 0 to 2 only get an error. But without them, older librdkafka stops compressing.
    0 Produce(ProduceRequest) 0..=13, flexible 9;
    1 Fetch(FetchRequest) 4..=18, flexible 12;
    2 ListOffsets(ListOffsetsRequest) 1..=11, flexible 6;
    3 Metadata(MetadataRequest) 0..=13, flexible 9;
    8 OffsetCommit(OffsetCommitRequest) 2..=10, flexible 8;
    9 OffsetFetch(OffsetFetchRequest) 1..=10, flexible 6;
    10 FindCoordinator(FindCoordinatorRequest) 0..=6, flexible 3;
    11 JoinGroup(JoinGroupRequest) 0..=9, flexible 6;
    12 Heartbeat(HeartbeatRequest) 0..=4, flexible 4;
    13 LeaveGroup(LeaveGroupRequest) 0..=5, flexible 4;
    14 SyncGroup(SyncGroupRequest) 0..=5, flexible 4;
    15 DescribeGroups(DescribeGroupsRequest) 0..=6, flexible 5;
    16 ListGroups(ListGroupsRequest) 0..=5, flexible 3;
    17 SaslHandshake(SaslHandshakeRequest) 0..=1, flexible NEVER;
    18 ApiVersions(ApiVersionsRequest) 0..=5, flexible 3;
    19 CreateTopics(CreateTopicsRequest) 2..=7, flexible 5;
    20 DeleteTopics(DeleteTopicsRequest) 1..=6, flexible 4;
    21 DeleteRecords(DeleteRecordsRequest) 0..=2, flexible 2;
    22 InitProducerId(InitProducerIdRequest) 0..=5, flexible 2;
    23 OffsetForLeaderEpoch(OffsetForLeaderEpochRequest) 2..=4, flexible 4;
    // Only brokers use the later versions.
    24 AddPartitionsToTxn(AddPartitionsToTxnRequest) 0..=3, flexible 3;
    25 AddOffsetsToTxn(AddOffsetsToTxnRequest) 0..=4, flexible 3;
    26 EndTxn(EndTxnRequest) 0..=5, flexible 3;
    28 TxnOffsetCommit(TxnOffsetCommitRequest) 0..=6, flexible 3;
    29 DescribeAcls(DescribeAclsRequest) 1..=3, flexible 2;
    30 CreateAcls(CreateAclsRequest) 1..=3, flexible 2;
    31 DeleteAcls(DeleteAclsRequest) 1..=3, flexible 2;
    32 DescribeConfigs(DescribeConfigsRequest) 0..=4, flexible 4;
    33 AlterConfigs(AlterConfigsRequest) 0..=2, flexible 2;
    35 DescribeLogDirs(DescribeLogDirsRequest) 1..=5, flexible 2;
    36 SaslAuthenticate(SaslAuthenticateRequest) 0..=2, flexible 2;
    37 CreatePartitions(CreatePartitionsRequest) 0..=3, flexible 2;
    42 DeleteGroups(DeleteGroupsRequest) 0..=3, flexible 2;
    43 ElectLeaders(ElectLeadersRequest) 0..=2, flexible 2;
    44 IncrementalAlterConfigs(IncrementalAlterConfigsRequest) 0..=1, flexible 1;
    45 AlterPartitionReassignments(AlterPartitionReassignmentsRequest) 0..=1, flexible 0;
    46 ListPartitionReassignments(ListPartitionReassignmentsRequest) 0..=0, flexible 0;
    47 OffsetDelete(OffsetDeleteRequest) 0..=0, flexible NEVER;
    60 DescribeCluster(DescribeClusterRequest) 0..=2, flexible 0;
    61 DescribeProducers(DescribeProducersRequest) 0..=0, flexible 0;
    65 DescribeTransactions(DescribeTransactionsRequest) 0..=0, flexible 0;
    66 ListTransactions(ListTransactionsRequest) 0..=2, flexible 0;
    68 ConsumerGroupHeartbeat(ConsumerGroupHeartbeatRequest) 0..=1, flexible 0;
    69 ConsumerGroupDescribe(ConsumerGroupDescribeRequest) 0..=1, flexible 0;
    74 ListConfigResources(ListConfigResourcesRequest) 0..=1, flexible 0;
    75 DescribeTopicPartitions(DescribeTopicPartitionsRequest) 0..=0, flexible 0;
}

#[derive(Debug, Clone, Default)]
pub struct Header {
    pub key: i16,
    pub version: i16,
    correlation: i32,
    /// The beginning of the client's id.
    pub client: String,
}

impl Header {
    fn decode(reader: &mut Reader<'_>) -> Decoded<Header> {
        let (key, version, correlation, length) =
            (reader.i16()?, reader.i16()?, reader.i32()?, reader.i16()?);
        let client = reader.nullable(length.into())?.unwrap_or_default();
        let client = String::from_utf8_lossy(client.get(..100).unwrap_or(client)).into_owned();
        Ok(Header { key, version, correlation, client })
    }

    fn api(&self) -> Option<&'static Api> {
        APIS.iter().find(|api| api.key == self.key)
    }

    /// The API, if the server offers it in this version.
    pub fn offered(&self) -> Option<&'static Api> {
        self.api().filter(|api| api.versions.contains(&self.version))
    }

    pub fn name(&self) -> &'static str {
        self.api().map_or("unknown", |api| api.name)
    }

    /// Encodes the answer to this request, with its length and its header.
    pub fn frame(&self, answer: &dyn Encode) -> Vec<Bytes> {
        // Only `ApiVersions` comes here in an unknown version. Every client can read version 0.
        let mut out = match self.offered() {
            Some(api) => Output::new(self.version, self.version >= api.flexible),
            None => Output::new(0, false),
        };
        self.correlation.encode(&mut out);
        if self.key != API_VERSIONS {
            out.no_tags();
        }
        answer.encode(&mut out);
        out.finish()
    }
}

/// A request that cannot be decoded. It has a header, unless it ends within that.
#[derive(Debug)]
pub struct Undecoded(pub Option<Header>, pub Malformed);

/// Decodes a request without its length. An `ApiVersions` of any version is accepted, because the
/// answer tells the client which version to use.
pub fn decode(frame: &Bytes) -> Result<(Header, Request), Undecoded> {
    let mut reader = Reader::new(frame);
    let header = Header::decode(&mut reader).map_err(|why| Undecoded(None, why))?;
    let request = match header.offered() {
        Some(api) => {
            let is_flexible = header.version >= api.flexible;
            let mut input = Input { reader, frame, version: header.version, is_flexible };
            input.skip_tags().and_then(|()| (api.decode)(&mut input))
        }
        None if header.key == API_VERSIONS => Ok(Request::ApiVersions(ApiVersionsRequest::default())),
        None => Err(Malformed("the server does not offer this API or version")),
    };
    match request {
        Ok(request) => Ok((header, request)),
        Err(why) => Err(Undecoded(Some(header), why)),
    }
}
