//! Sends a request to the node that can answer it, and retries while nodes fail or elect leaders.
//!
//! Invariant: a request may arrive twice. So each must be safe to repeat.

use std::collections::BTreeMap;
use std::time::Duration;

use tokio::time::{Instant, sleep};

use super::answers::{Failed, RETRIABLE, check, only, reason, with_advice};
use super::connection::{Connection, Request};
use crate::commands::remote::Target;
use crate::protocol::codes::{self, Code};
use crate::protocol::messages::*;
use crate::protocol::wire::{Decode, Encode};
use crate::registry::Address;

const PATIENCE: Duration = Duration::from_secs(30);
const PAUSE: Duration = Duration::from_millis(250);
const METADATA_VERSION: i16 = 12;
/// The time that a node gets for a change. It is below the timeout of a connection.
pub const TIMEOUT_MILLIS: i32 = 25_000;

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Receiver {
    AnyNode,
    Coordinator,
}

/// A request that the leaders of some partitions of one topic answer.
pub trait ForLeaders: Sync {
    const API: (&'static str, i16);
    type Request: Encode + Sync + Send;
    type Response: Decode;
    type Item: Send;

    fn topic(&self) -> &str;
    fn request(&self, partitions: &[i32]) -> Self::Request;
    /// Each partition with its error code, and the rest of its answer.
    fn split(response: Self::Response) -> Vec<(i32, Code, Self::Item)>;
}

pub struct Cluster<'a> {
    target: &'a Target,
    /// How long a request is retried.
    pub patience: Duration,
    connections: BTreeMap<String, Connection>,
    /// The node that takes the requests for any node.
    contact: String,
    addresses: BTreeMap<i32, String>,
    /// FindCoordinator would need a right on some group. The coordinator is the controller too.
    pub coordinator: i32,
    /// The leader of each partition, by topic.
    leaders: BTreeMap<String, BTreeMap<i32, i32>>,
}

impl<'a> Cluster<'a> {
    /// Does not retry, so a wrong address or password shows at once.
    pub async fn connect(target: &'a Target) -> Result<Cluster<'a>, String> {
        let mut cluster = Cluster {
            target,
            patience: PATIENCE,
            connections: BTreeMap::new(),
            contact: target.server.clone(),
            addresses: BTreeMap::new(),
            coordinator: -1,
            leaders: BTreeMap::new(),
        };
        cluster.refresh(Some(&[]), false).await?;
        Ok(cluster)
    }

    async fn send<A: Decode>(&mut self, address: &str, request: Request<'_>) -> Result<A, String> {
        let mut connection = match self.connections.remove(address) {
            Some(connection) => connection,
            None => Connection::open(self.target, address).await?,
        };
        // After an error, the connection may be within an answer. So it is not kept.
        let answer = connection.call(request).await?;
        self.connections.insert(address.to_string(), connection);
        Ok(answer)
    }

    async fn send_to_node<A: Decode>(&mut self, id: i32, request: Request<'_>) -> Result<A, String> {
        let address =
            self.addresses.get(&id).cloned().ok_or_else(|| reason(codes::LEADER_NOT_AVAILABLE, None))?;
        self.send(&address, request).await
    }

    /// After an error, the next request goes to another node.
    async fn send_to_any<A: Decode>(&mut self, request: Request<'_>) -> Result<A, String> {
        let answer = self.send(&self.contact.clone(), request).await;
        if answer.is_err() {
            self.change_contact();
        }
        answer
    }

    fn change_contact(&mut self) {
        let later = self.addresses.values().skip_while(|address| **address != self.contact).nth(1);
        if let Some(next) = later.or(self.addresses.values().next()) {
            self.contact = next.clone();
        }
    }

    /// Learns the nodes, and the leaders of these topics. `None` stands for all topics.
    async fn refresh(
        &mut self,
        names: Option<&[&str]>,
        may_create: bool,
    ) -> Result<Vec<MetadataResponseTopic>, String> {
        let request = metadata_request(names, may_create);
        let answer: MetadataResponse = self.send_to_any(("Metadata", METADATA_VERSION, &request)).await?;
        self.coordinator = answer.controller_id;
        for MetadataResponseBroker { node_id: id, host, port, .. } in answer.brokers {
            let address = Address { id, host, port: port.try_into().unwrap_or(0) };
            self.addresses.insert(id, address.to_string());
        }
        for topic in &answer.topics {
            let leaders = topic.partitions.iter().map(|it| (it.partition_index, it.leader_id));
            self.leaders.insert(topic.name.clone().unwrap_or_default(), leaders.collect());
        }
        Ok(answer.topics)
    }

    /// Waits before another attempt. Fails with `why` if the first one began too long ago.
    pub async fn pause(&mut self, begun: Instant, why: String) -> Result<(), String> {
        if begun.elapsed() >= self.patience {
            return Err(with_advice(&why));
        }
        sleep(PAUSE).await;
        Ok(())
    }

    async fn metadata(
        &mut self,
        names: Option<&[&str]>,
        may_create: bool,
    ) -> Result<Vec<MetadataResponseTopic>, String> {
        let begun = Instant::now();
        loop {
            let why = match self.refresh(names, may_create).await {
                Ok(topics) => match topics.iter().find(|topic| RETRIABLE.contains(&topic.error_code)) {
                    Some(topic) => reason(topic.error_code, None),
                    None => return Ok(topics),
                },
                Err(why) => why,
            };
            self.pause(begun, why).await?;
        }
    }

    /// The topics that the user may see.
    pub async fn topics(&mut self) -> Result<Vec<MetadataResponseTopic>, String> {
        self.metadata(None, false).await
    }

    pub async fn topic(&mut self, name: &str) -> Result<MetadataResponseTopic, String> {
        only_topic(name, self.metadata(Some(&[name]), false).await?)
    }

    /// Creates the topic, if the cluster does that at a first use.
    pub async fn topic_for_writing(&mut self, name: &str) -> Result<MetadataResponseTopic, String> {
        only_topic(name, self.metadata(Some(&[name]), true).await?)
    }

    /// Whether the node `id` takes itself for the coordinator.
    pub async fn is_coordinator(&mut self, id: i32) -> bool {
        let request = metadata_request(Some(&[]), false);
        let answer =
            self.send_to_node::<MetadataResponse>(id, ("Metadata", METADATA_VERSION, &request)).await;
        self.coordinator = answer.map_or(-1, |answer| answer.controller_id);
        self.coordinator == id
    }

    /// Returns the first answer in which `codes_of` finds no reason for a retry.
    pub async fn ask<A: Decode>(
        &mut self,
        receiver: Receiver,
        request: Request<'_>,
        codes_of: impl Fn(&A) -> Vec<Code>,
    ) -> Result<A, String> {
        let begun = Instant::now();
        loop {
            let answer = match receiver {
                Receiver::AnyNode => self.send_to_any(request).await,
                Receiver::Coordinator => self.send_to_node(self.coordinator, request).await,
            };
            let why = match answer {
                Ok(answer) => match codes_of(&answer).into_iter().find(|code| RETRIABLE.contains(code)) {
                    Some(code) => reason(code, None),
                    None => return Ok(answer),
                },
                Err(why) => why,
            };
            self.pause(begun, why).await?;
            // If this fails, so does the next attempt, which tells why.
            let _ = self.refresh(Some(&[]), false).await;
        }
    }

    /// Returns an outcome for each of the partitions.
    pub async fn ask_leaders<R: ForLeaders>(
        &mut self,
        wanted: &R,
        partitions: impl IntoIterator<Item = i32>,
    ) -> BTreeMap<i32, Result<R::Item, Failed>> {
        let unasked = |partition| (partition, Err(Failed::of(codes::LEADER_NOT_AVAILABLE)));
        let mut outcomes: BTreeMap<_, _> = partitions.into_iter().map(unasked).collect();
        let begun = Instant::now();
        loop {
            for (leader, partitions) in self.open_by_leader(wanted.topic(), &outcomes) {
                outcomes.extend(self.ask_leader(wanted, leader, &partitions).await);
            }
            if !outcomes.values().any(is_open) || self.pause(begun, String::new()).await.is_err() {
                return outcomes;
            }
            let Ok(topics) = self.refresh(Some(&[wanted.topic()]), false).await else { continue };
            let mut codes = topics.iter().map(|topic| topic.error_code);
            if let Some(code) = codes.find(|code| *code != codes::NONE && !RETRIABLE.contains(code)) {
                outcomes.values_mut().filter(|it| is_open(it)).for_each(|it| *it = Err(Failed::of(code)));
            }
        }
    }

    /// The partitions that need another attempt.
    fn open_by_leader<T>(
        &self,
        topic: &str,
        outcomes: &BTreeMap<i32, Result<T, Failed>>,
    ) -> BTreeMap<i32, Vec<i32>> {
        let mut by_leader = BTreeMap::<i32, Vec<i32>>::new();
        for (partition, _) in outcomes.iter().filter(|(_, outcome)| is_open(outcome)) {
            let leader = self.leaders.get(topic).and_then(|leaders| leaders.get(partition));
            by_leader.entry(leader.copied().unwrap_or(-1)).or_default().push(*partition);
        }
        by_leader
    }

    async fn ask_leader<R: ForLeaders>(
        &mut self,
        wanted: &R,
        leader: i32,
        partitions: &[i32],
    ) -> Vec<(i32, Result<R::Item, Failed>)> {
        let request = wanted.request(partitions);
        match self.send_to_node(leader, (R::API.0, R::API.1, &request)).await {
            Ok(response) => {
                let outcome = |(partition, code, item)| match code {
                    codes::NONE => (partition, Ok(item)),
                    code => (partition, Err(Failed::of(code))),
                };
                R::split(response).into_iter().filter(|it| partitions.contains(&it.0)).map(outcome).collect()
            }
            Err(why) => {
                let failed = Failed { code: codes::REQUEST_TIMED_OUT, why };
                partitions.iter().map(|partition| (*partition, Err(failed.clone()))).collect()
            }
        }
    }
}

fn is_open<T>(outcome: &Result<T, Failed>) -> bool {
    outcome.as_ref().is_err_and(|failed| RETRIABLE.contains(&failed.code))
}

fn metadata_request(names: Option<&[&str]>, may_create: bool) -> MetadataRequest {
    let named = |name: &&str| MetadataRequestTopic { name: Some(name.to_string()), ..Default::default() };
    let topics = names.map(|names| names.iter().map(named).collect());
    MetadataRequest { topics, allow_auto_topic_creation: may_create, ..Default::default() }
}

fn only_topic(name: &str, topics: Vec<MetadataResponseTopic>) -> Result<MetadataResponseTopic, String> {
    let topic = only(topics)?;
    check(topic.error_code, None).map_err(|why| format!("topic {name:?}: {why}"))?;
    Ok(topic)
}
