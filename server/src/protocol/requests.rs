//! Decodes requests. Fields that the server has no use for are skipped.
//!
//! Invariant: [`APIS`] lists exactly the versions that [`decode`] understands.

use bytes::Bytes;

use super::codec::{Decoded, Malformed, Reader};

pub const API_VERSIONS: i16 = 18;

/// One kind of request: its key, its name, its lowest and highest version, and its decoder.
pub struct Api(pub i16, pub &'static str, pub i16, pub i16, Decoder);

type Decoder = fn(&mut Reader<'_>, i16, &Bytes) -> Decoded<Request>;

pub const APIS: [Api; 25] = [
    // Versions 0 to 2 only get an error. But without them, older librdkafka stops compressing.
    Api(0, "Produce", 0, 8, produce),
    Api(1, "Fetch", 4, 11, |input, version, _| fetch(input, version)),
    Api(2, "ListOffsets", 1, 5, |input, version, _| list_offsets(input, version)),
    Api(3, "Metadata", 0, 8, |input, version, _| metadata(input, version)),
    Api(8, "OffsetCommit", 2, 7, |input, version, _| offset_commit(input, version)),
    Api(9, "OffsetFetch", 1, 5, |input, _, _| offset_fetch(input)),
    Api(10, "FindCoordinator", 0, 2, |input, version, _| {
        input.string()?;
        Ok(Request::FindCoordinator { is_transactional: version >= 1 && input.flag()? })
    }),
    Api(11, "JoinGroup", 0, 5, |input, version, _| join(input, version)),
    Api(12, "Heartbeat", 0, 3, |input, version, _| Ok(Request::Heartbeat(claim(input, version >= 3)?))),
    Api(13, "LeaveGroup", 0, 3, |input, version, _| leave(input, version)),
    Api(14, "SyncGroup", 0, 3, |input, version, _| {
        Ok(Request::Sync(claim(input, version >= 3)?, input.array(named_bytes)?))
    }),
    Api(15, "DescribeGroups", 0, 4, |input, _, _| Ok(Request::DescribeGroups(names(input)?))),
    Api(16, "ListGroups", 0, 2, |_, _, _| Ok(Request::ListGroups)),
    Api(17, "SaslHandshake", 0, 1, |input, _, _| Ok(Request::SaslHandshake(input.string()?))),
    Api(API_VERSIONS, "ApiVersions", 0, 2, |_, _, _| Ok(Request::ApiVersions)),
    Api(19, "CreateTopics", 2, 4, |input, _, _| create_topics(input)),
    Api(20, "DeleteTopics", 1, 3, |input, _, _| Ok(Request::DeleteTopics(names(input)?))),
    Api(21, "DeleteRecords", 0, 1, |input, _, _| {
        Ok(Request::DeleteRecords(topics(input, |input| Ok((input.i32()?, input.i64()?)))?))
    }),
    Api(22, "InitProducerId", 0, 1, |input, _, _| {
        Ok(Request::InitProducerId { is_transactional: input.nullable_string()?.is_some() })
    }),
    Api(32, "DescribeConfigs", 0, 2, |input, _, _| {
        let resource = |input: &mut Reader<'_>| Ok((resource(input)?, input.array(Reader::string)?));
        Ok(Request::DescribeConfigs(input.array(resource)?))
    }),
    Api(33, "AlterConfigs", 0, 1, |input, _, _| alter_configs(input, false)),
    Api(36, "SaslAuthenticate", 0, 1, |input, _, _| Ok(Request::SaslAuthenticate(input.bytes()?.to_vec()))),
    Api(37, "CreatePartitions", 0, 1, |input, _, _| create_partitions(input)),
    Api(42, "DeleteGroups", 0, 1, |input, _, _| Ok(Request::DeleteGroups(names(input)?))),
    Api(44, "IncrementalAlterConfigs", 0, 0, |input, _, _| alter_configs(input, true)),
];

/// The name of each topic, and something about each of its partitions.
pub type Topics<P> = Vec<(String, Vec<P>)>;
/// The type and the name of something that has configs.
pub type Resource = (i8, String);
/// A config and its new value. `None` asks for the default.
pub type Setting = (String, Option<String>);

/// It has no `Debug`, because a request can contain a password.
pub enum Request {
    Produce(Produce),
    Fetch(Fetch),
    /// Each partition has its index and a timestamp.
    ListOffsets(Topics<(i32, i64)>),
    /// `None` asks for all topics.
    Metadata {
        topics: Option<Vec<String>>,
        may_create: bool,
    },
    OffsetCommit(Claim, Topics<Commit>),
    OffsetFetch {
        group: String,
        topics: Option<Topics<i32>>,
    },
    FindCoordinator {
        is_transactional: bool,
    },
    Join(Join),
    Heartbeat(Claim),
    /// Each member has its id and its instance id.
    Leave {
        group: String,
        members: Vec<(String, Option<String>)>,
    },
    /// The leader adds the assignment of each member.
    Sync(Claim, Vec<(String, Vec<u8>)>),
    DescribeGroups(Vec<String>),
    ListGroups,
    DeleteGroups(Vec<String>),
    SaslHandshake(String),
    SaslAuthenticate(Vec<u8>),
    ApiVersions,
    CreateTopics {
        topics: Vec<NewTopic>,
        is_trial: bool,
    },
    /// Only the name, the partitions and `is_placed` count.
    CreatePartitions {
        topics: Vec<NewTopic>,
        is_trial: bool,
    },
    DeleteTopics(Vec<String>),
    /// Each partition has its index and its new first offset.
    DeleteRecords(Topics<(i32, i64)>),
    InitProducerId {
        is_transactional: bool,
    },
    /// Each resource has the names of the wanted configs. No names mean all.
    DescribeConfigs(Vec<(Resource, Vec<String>)>),
    AlterConfigs {
        resources: Vec<(Resource, Vec<Setting>)>,
        is_incremental: bool,
        is_trial: bool,
    },
}

#[derive(Debug, Default)]
pub struct Header {
    pub api: &'static str,
    pub version: i16,
    pub correlation: i32,
    pub client: String,
}

pub struct Produce {
    pub is_transactional: bool,
    pub acks: i16,
    pub topics: Topics<(i32, Bytes)>,
}

pub struct Fetch {
    pub wait_millis: i32,
    pub min_bytes: i32,
    pub max_bytes: i32,
    pub session: i32,
    pub topics: Topics<Wanted>,
}

#[derive(Clone, Copy)]
pub struct Wanted {
    pub partition: i32,
    pub offset: i64,
    pub max_bytes: i32,
}

/// Who a client says that it is in a group.
#[derive(Debug, Clone, Default)]
pub struct Claim {
    pub group: String,
    pub generation: i32,
    pub member: String,
    pub instance: Option<String>,
}

pub struct Commit {
    pub partition: i32,
    pub offset: i64,
    pub metadata: String,
}

#[derive(Debug, Clone, Default)]
pub struct Join {
    pub claim: Claim,
    pub session_millis: i32,
    pub rebalance_millis: i32,
    pub kind: String,
    /// The name and the metadata of each protocol. The preferred one comes first.
    pub protocols: Vec<(String, Vec<u8>)>,
    /// Whether the client understands `MEMBER_ID_REQUIRED`.
    pub takes_id_first: bool,
}

#[derive(Default)]
pub struct NewTopic {
    pub name: String,
    pub partitions: i32,
    pub replicas: i16,
    /// Whether the client wants to choose the nodes of the partitions.
    pub is_placed: bool,
    pub settings: Vec<Setting>,
}

/// Decodes a request without its length. An `ApiVersions` of any version is accepted, because the
/// answer tells the client which version to use.
pub fn decode(frame: &Bytes) -> Decoded<(Header, Request)> {
    let mut input = Reader::new(frame);
    let (key, version, correlation) = (input.i16()?, input.i16()?, input.i32()?);
    let is_known = |api: &&Api| api.0 == key && (key == API_VERSIONS || (api.2..=api.3).contains(&version));
    let api = APIS.iter().find(is_known).ok_or(Malformed("the server does not offer this API or version"))?;
    let length = input.i16()?;
    let client = input.nullable(length.into())?.unwrap_or_default();
    let client = String::from_utf8_lossy(client.get(..100).unwrap_or(client)).into_owned();
    Ok((Header { api: api.1, version, correlation, client }, api.4(&mut input, version, frame)?))
}

fn topics<'a, P>(
    input: &mut Reader<'a>,
    mut partition: impl FnMut(&mut Reader<'a>) -> Decoded<P>,
) -> Decoded<Topics<P>> {
    input.array(|input| Ok((input.string()?, input.array(&mut partition)?)))
}

/// Removes repetitions. Otherwise, a small request could ask for a huge answer.
fn distinct<T: Ord + Clone>(mut items: Vec<T>) -> Vec<T> {
    let mut seen = std::collections::BTreeSet::new();
    items.retain(|item| seen.insert(item.clone()));
    items
}

fn names(input: &mut Reader<'_>) -> Decoded<Vec<String>> {
    input.array(Reader::string).map(distinct)
}

fn named_bytes(input: &mut Reader<'_>) -> Decoded<(String, Vec<u8>)> {
    Ok((input.string()?, input.bytes()?.to_vec()))
}

fn resource(input: &mut Reader<'_>) -> Decoded<Resource> {
    Ok((input.i8()?, input.string()?))
}

fn claim(input: &mut Reader<'_>, has_instance: bool) -> Decoded<Claim> {
    let (group, generation, member) = (input.string()?, input.i32()?, input.string()?);
    Ok(Claim {
        group,
        generation,
        member,
        instance: if has_instance { input.nullable_string()? } else { None },
    })
}

fn produce(input: &mut Reader<'_>, version: i16, frame: &Bytes) -> Decoded<Request> {
    let is_transactional = version >= 3 && input.nullable_string()?.is_some();
    let (acks, _timeout) = (input.i16()?, input.i32()?);
    let topics = topics(input, |input| Ok((input.i32()?, frame.slice_ref(input.bytes()?))))?;
    Ok(Request::Produce(Produce { is_transactional, acks, topics }))
}

fn fetch(input: &mut Reader<'_>, version: i16) -> Decoded<Request> {
    let (_replica, wait_millis, min_bytes, max_bytes) =
        (input.i32()?, input.i32()?, input.i32()?, input.i32()?);
    let (_isolation, session) = (input.i8()?, if version >= 7 { input.i32()? } else { 0 });
    input.skip_if(version >= 7, 4)?;
    let topics = topics(input, |input| {
        let partition = input.i32()?;
        input.skip_if(version >= 9, 4)?;
        let offset = input.i64()?;
        input.skip_if(version >= 5, 8)?;
        Ok(Wanted { partition, offset, max_bytes: input.i32()? })
    })?;
    Ok(Request::Fetch(Fetch { wait_millis, min_bytes, max_bytes, session, topics }))
}

fn list_offsets(input: &mut Reader<'_>, version: i16) -> Decoded<Request> {
    input.take(if version >= 2 { 5 } else { 4 })?;
    let partition = |input: &mut Reader<'_>| {
        let partition = input.i32()?;
        input.skip_if(version >= 4, 4)?;
        Ok((partition, input.i64()?))
    };
    topics(input, partition).map(Request::ListOffsets)
}

fn metadata(input: &mut Reader<'_>, version: i16) -> Decoded<Request> {
    let topics = input.nullable_array(Reader::string)?.filter(|topics| version > 0 || !topics.is_empty());
    Ok(Request::Metadata { topics: topics.map(distinct), may_create: version < 4 || input.flag()? })
}

fn offset_commit(input: &mut Reader<'_>, version: i16) -> Decoded<Request> {
    let claim = claim(input, version >= 7)?;
    input.skip_if(version <= 4, 8)?;
    let topics = topics(input, |input| {
        let (partition, offset) = (input.i32()?, input.i64()?);
        input.skip_if(version >= 6, 4)?;
        Ok(Commit { partition, offset, metadata: input.string()? })
    })?;
    Ok(Request::OffsetCommit(claim, topics))
}

fn offset_fetch(input: &mut Reader<'_>) -> Decoded<Request> {
    let (group, mut seen) = (input.string()?, std::collections::BTreeMap::new());
    let topics = input.nullable_array(|input| {
        let (name, mut partitions) = (input.string()?, input.array(Reader::i32)?);
        let seen: &mut std::collections::BTreeSet<i32> = seen.entry(name.clone()).or_default();
        partitions.retain(|partition| seen.insert(*partition));
        Ok((name, partitions))
    })?;
    Ok(Request::OffsetFetch { group, topics })
}

fn join(input: &mut Reader<'_>, version: i16) -> Decoded<Request> {
    let (group, session_millis) = (input.string()?, input.i32()?);
    let (rebalance_millis, member) =
        (if version >= 1 { input.i32()? } else { session_millis }, input.string()?);
    let instance = if version >= 5 { input.nullable_string()? } else { None };
    let (claim, kind) = (Claim { group, generation: -1, member, instance }, input.string()?);
    let (protocols, takes_id_first) = (input.array(named_bytes)?, version >= 4);
    Ok(Request::Join(Join { claim, session_millis, rebalance_millis, kind, protocols, takes_id_first }))
}

fn leave(input: &mut Reader<'_>, version: i16) -> Decoded<Request> {
    let group = input.string()?;
    let members = match version {
        3.. => input.array(|input| Ok((input.string()?, input.nullable_string()?)))?,
        _ => vec![(input.string()?, None)],
    };
    Ok(Request::Leave { group, members })
}

fn create_topics(input: &mut Reader<'_>) -> Decoded<Request> {
    let topics = input.array(|input| {
        let (name, partitions, replicas) = (input.string()?, input.i32()?, input.i16()?);
        let is_placed = !input.array(|input| input.i32().and_then(|_| input.array(Reader::i32)))?.is_empty();
        let settings = input.array(|input| Ok((input.string()?, input.nullable_string()?)))?;
        Ok(NewTopic { name, partitions, replicas, is_placed, settings })
    })?;
    Ok(Request::CreateTopics { topics, is_trial: input.i32().and_then(|_timeout| input.flag())? })
}

fn create_partitions(input: &mut Reader<'_>) -> Decoded<Request> {
    let topics = input.array(|input| {
        let (name, partitions) = (input.string()?, input.i32()?);
        let is_placed = !input.array(|input| input.array(Reader::i32))?.is_empty();
        Ok(NewTopic { name, partitions, is_placed, ..NewTopic::default() })
    })?;
    Ok(Request::CreatePartitions { topics, is_trial: input.i32().and_then(|_timeout| input.flag())? })
}

fn alter_configs(input: &mut Reader<'_>, is_incremental: bool) -> Decoded<Request> {
    let setting = |input: &mut Reader<'_>| {
        let (name, operation) = (input.string()?, if is_incremental { input.i8()? } else { 0 });
        Ok(match (operation, input.nullable_string()?) {
            (0, value) => (name, value),
            (1, _) => (name, None),
            // No config is a list. Under this name, the setting is refused like any unknown one.
            (_, value) => (format!("{name} as a list"), value),
        })
    };
    let resources = input.array(|input| Ok((resource(input)?, input.array(setting)?)))?;
    Ok(Request::AlterConfigs { resources, is_incremental, is_trial: input.flag()? })
}
