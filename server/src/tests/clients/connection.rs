//! Sends requests as bytes, finds leaders, and reads partitions.
//!
//! Invariant: after any failure the connection ends, so that no late answer is taken for a new one.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::Duration;

use bytes::Bytes;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::{sleep, timeout};

use super::batch::{self, Batch, Record};
use crate::protocol::codec::{Reader, Writer};
use crate::protocol::codes::{self, Code};
use crate::protocol::messages::*;
use crate::protocol::requests::APIS;
use crate::protocol::wire::{Decode, Encode, Input, Output, Uuid};
use crate::support::sockets::{ADMIN, TcpStream};
use crate::tests::dice::{chance, millis, shuffled};

/// The code of a request without an answer. Kafka calls it `NETWORK_EXCEPTION`.
pub const SILENCE: Code = 13;
pub type Answered<T> = Result<T, Code>;

/// A message with these fields. The others have their defaults.
macro_rules! with {
    ($name:ident { $($field:ident $(: $value:expr)?),* $(,)? }) => {
        $name { $($field $(: $value)?,)* ..Default::default() }
    };
}
pub(in crate::tests) use with;

pub fn checked(code: Code) -> Answered<()> {
    if code == codes::NONE { Ok(()) } else { Err(code) }
}

#[derive(Debug, Clone)]
pub struct Partition {
    pub topic: String,
    pub id: Uuid,
    pub index: i32,
    /// The leader's address. Empty if there is none.
    pub leader: String,
    pub epoch: i32,
    pub replicas: Vec<i32>,
}

impl Partition {
    /// The name of its log.
    pub fn name(&self) -> String {
        format!("{}-{}", self.topic, self.index)
    }
}

#[derive(Default)]
pub struct Metadata {
    pub brokers: Vec<String>,
    pub partitions: Vec<Partition>,
    /// Whether a topic is left out, because it is not ready.
    pub is_partial: bool,
}

/// All that a partition has.
#[derive(Default)]
pub struct Content {
    pub start: i64,
    /// The offset from which an open transaction hides all records.
    pub held: Option<i64>,
    pub records: Vec<(i64, Record)>,
}

pub struct Client {
    pub bootstrap: Vec<String>,
    pub user: &'static str,
    pub host: IpAddr,
    pub patience: Duration,
    /// Whether answers sometimes get lost.
    pub is_lossy: bool,
    /// Whether it avoids the versions of KIP-890.
    pub is_classic: bool,
    /// The node that has last answered with metadata.
    pub known: String,
    open: BTreeMap<String, TcpStream>,
}

impl Client {
    pub fn new(bootstrap: Vec<String>) -> Client {
        let (patience, known, open) = (Duration::from_secs(4), String::new(), BTreeMap::new());
        let host = [127, 0, 0, 1].into();
        Client { bootstrap, user: ADMIN, host, patience, is_lossy: false, is_classic: false, known, open }
    }

    /// Returns the version, and the request without its length. It has the highest version of the API.
    fn encode(&self, api: &str, request: &dyn Encode) -> (i16, Vec<u8>) {
        let api = APIS.iter().find(|known| known.name == api).unwrap();
        let version = match api.name {
            "Produce" if self.is_classic => 11,
            "EndTxn" | "TxnOffsetCommit" if self.is_classic => 4,
            _ => *api.versions.end(),
        };
        let (mut head, mut body) = (Writer::default(), Output::new(version, true));
        request.encode(&mut body);
        head.i16(api.key).i16(version).i32(0).string("sim").i8(0).raw(&body.finish()[1..].concat());
        (version, head.0)
    }

    /// Sends all requests at once, and counts the answers until the last one, or the end of the connection.
    pub async fn pipeline(&self, to: &str, requests: &[(&str, &dyn Encode)]) -> usize {
        let mut stream = TcpStream::connect_as(self.user, to).unwrap();
        for (api, request) in requests {
            stream.write_all(&Writer::default().bytes(&self.encode(api, *request).1).0).await.unwrap();
        }
        for answered in 0..requests.len() {
            let Ok(length) = stream.read_u32().await else { return answered };
            let mut answer = vec![0; length as usize];
            stream.read_exact(&mut answer).await.unwrap();
        }
        requests.len()
    }

    pub async fn call<A: Decode>(&mut self, to: &str, api: &str, request: &dyn Encode) -> Answered<A> {
        let (version, request) = self.encode(api, request);
        let frame = self.exchange(to, &request).await.ok_or(SILENCE)?;
        let mut input =
            Input { reader: Reader::of_stored(&frame[5..]), frame: &frame, version, is_flexible: true };
        Ok(A::decode(&mut input).unwrap())
    }

    pub async fn exchange(&mut self, to: &str, request: &[u8]) -> Option<Bytes> {
        sleep(millis(1, 4)).await;
        let mut stream =
            self.open.remove(to).or_else(|| TcpStream::connect_from(self.host, self.user, to).ok())?;
        let exchanged = async {
            stream.write_all(&Writer::default().bytes(request).0).await?;
            let mut answer = vec![0; stream.read_u32().await? as usize];
            stream.read_exact(&mut answer).await.map(|_| answer)
        };
        let answer =
            timeout(self.patience, exchanged).await.ok()?.ok().filter(|_| !(self.is_lossy && chance(12)))?;
        self.open.insert(to.to_string(), stream);
        Some(answer.into())
    }

    pub async fn metadata(&mut self) -> Answered<Metadata> {
        let request = with!(MetadataRequest { allow_auto_topic_creation: false });
        for address in shuffled(self.bootstrap.clone()).into_iter().take(3) {
            if let Ok(answer) = self.call(&address, "Metadata", &request).await {
                self.known = address;
                return Ok(digest(answer));
            }
        }
        Err(SILENCE)
    }

    /// The type 0 is for groups, and 1 for transactions.
    pub async fn coordinator(&mut self, key_type: i8) -> Answered<String> {
        let request = with!(FindCoordinatorRequest { key_type, coordinator_keys: vec!["any".into()] });
        let answer: FindCoordinatorResponse =
            self.call(&self.known.clone(), "FindCoordinator", &request).await?;
        let found = &answer.coordinators[0];
        checked(found.error_code).map(|()| format!("{}:{}", found.host, found.port))
    }

    /// The stable offset of a group.
    pub async fn committed(
        &mut self,
        to: &str,
        group: &str,
        of: &Partition,
    ) -> Answered<OffsetFetchResponsePartition> {
        let topic =
            with!(OffsetFetchRequestTopic { topic_id: Some(of.id), partition_indexes: vec![of.index] });
        let groups =
            vec![with!(OffsetFetchRequestGroup { group_id: group.into(), topics: Some(vec![topic]) })];
        let request = with!(OffsetFetchRequest { groups, require_stable: true });
        let answer: OffsetFetchResponse = self.call(to, "OffsetFetch", &request).await?;
        checked(answer.groups[0].error_code)?;
        let found = &answer.groups[0].topics[0].partitions[0];
        checked(found.error_code).map(|()| found.clone())
    }

    /// The first offset for the time -2, and the next one for -1.
    pub async fn offset(&mut self, of: &Partition, timestamp: i64) -> Answered<i64> {
        let partitions = vec![with!(ListOffsetsPartition { partition_index: of.index, timestamp })];
        let topics = vec![ListOffsetsTopic { name: of.topic.clone(), partitions }];
        let request = with!(ListOffsetsRequest { replica_id: -1, topics });
        let answer: ListOffsetsResponse = self.call(&of.leader, "ListOffsets", &request).await?;
        let found = &answer.topics[0].partitions[0];
        checked(found.error_code).map(|()| found.offset)
    }

    /// Reads only committed records. Also returns the partition's stable offset.
    pub async fn fetch(&mut self, of: &Partition, fetch_offset: i64) -> Answered<(Vec<Batch>, i64)> {
        let (partition, current_leader_epoch, partition_max_bytes) = (of.index, of.epoch, 1 << 20);
        let wanted =
            with!(FetchPartition { partition, current_leader_epoch, fetch_offset, partition_max_bytes });
        let topics = vec![with!(FetchTopic { topic_id: Some(of.id), partitions: vec![wanted] })];
        let answer: FetchResponse = self
            .call(&of.leader, "Fetch", &with!(FetchRequest { topics, isolation_level: READ_COMMITTED }))
            .await?;
        checked(answer.error_code)?;
        let found = &answer.responses[0].partitions[0];
        checked(found.error_code)?;
        let mut batches =
            batch::decode(&found.records.0[0], found.aborted_transactions.clone().unwrap()).unwrap();
        batches.iter_mut().for_each(|batch| batch.records.retain(|(offset, _)| *offset >= fetch_offset));
        Ok((batches, found.last_stable_offset))
    }

    pub async fn content(&mut self, of: &Partition) -> Answered<Content> {
        let (end, start) = (self.offset(of, -1).await?, self.offset(of, -2).await?);
        let (mut next, mut records) = (start, Vec::new());
        while next < end {
            let (batches, stable) = self.fetch(of, next).await?;
            if next >= stable {
                return Ok(Content { start, held: Some(next), records });
            }
            next =
                batches.last().map(|last| last.next_offset).filter(|after| *after > next).ok_or(SILENCE)?;
            records.extend(batches.into_iter().flat_map(|batch| batch.records));
        }
        Ok(Content { start, held: None, records })
    }
}

fn digest(answer: MetadataResponse) -> Metadata {
    let brokers: BTreeMap<i32, String> =
        answer.brokers.iter().map(|node| (node.node_id, format!("{}:{}", node.host, node.port))).collect();
    let mut partitions = Vec::new();
    for topic in &answer.topics {
        partitions.extend(topic.partitions.iter().map(|partition| Partition {
            topic: topic.name.clone().unwrap(),
            id: topic.topic_id,
            index: partition.partition_index,
            leader: brokers.get(&partition.leader_id).cloned().unwrap_or_default(),
            epoch: partition.leader_epoch,
            replicas: partition.replica_nodes.clone(),
        }));
    }
    let is_partial = answer.topics.iter().any(|topic| topic.error_code != codes::NONE);
    Metadata { brokers: brokers.into_values().collect(), partitions, is_partial }
}
