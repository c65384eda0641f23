//! Sends a request to the node that can answer it, and retries while nodes fail or elect leaders.
//!
//! Invariant: a request may arrive twice. So each must be safe to repeat.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures_util::future::join_all;
use tokio::time::{Instant, sleep};

use super::answers::{Failed, RETRIABLE, check, only, reason, with_advice};
use super::connection::{Connection, Request};
use super::output::{counted, note};
use crate::commands::remote::Target;
use crate::protocol::codes::{self, Code};
use crate::protocol::messages::*;
use crate::protocol::wire::{Decode, Encode};
use crate::registry::Address;

pub const PATIENCE: Duration = Duration::from_secs(30);
/// A frozen node must not take the whole patience, and a slow one gets more time with each attempt.
const FIRST_SILENCE: Duration = Duration::from_secs(5);
/// The repetition of these would fail, or report something else. So they wait as long as they can.
const CHANGES: [&str; 2] = ["Create", "Delete"];
const PAUSE: Duration = Duration::from_millis(250);
const METADATA_VERSION: i16 = 12;
/// The time that a node gets for a change. It is below the patience.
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
    type Response: Decode + Send;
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
    /// How long a node may be silent in the first attempt.
    first_silence: Duration,
    connections: BTreeMap<String, Connection>,
    /// The nodes whose last request has failed.
    silent: BTreeSet<String>,
    /// The node that takes the requests for any node.
    contact: String,
    addresses: BTreeMap<i32, String>,
    /// FindCoordinator would need a right on some group. The coordinator is the controller too.
    pub coordinator: i32,
    /// Its id has 32 hexadecimal digits, and that of Apache Kafka has 22 letters.
    pub is_stonelogd: bool,
    /// The leader of each partition, by topic.
    leaders: BTreeMap<String, BTreeMap<i32, i32>>,
}

impl<'a> Cluster<'a> {
    /// Tries each address once, so a wrong address or password shows at once.
    pub async fn connect(target: &'a Target) -> Result<Cluster<'a>, String> {
        let mut cluster = Cluster {
            target,
            patience: PATIENCE,
            connections: BTreeMap::new(),
            first_silence: FIRST_SILENCE,
            silent: BTreeSet::new(),
            contact: String::new(),
            addresses: BTreeMap::new(),
            coordinator: -1,
            is_stonelogd: false,
            leaders: BTreeMap::new(),
        };
        let addresses = target.addresses();
        let mut errors = Vec::new();
        for address in &addresses {
            cluster.contact = address.to_string();
            let silence = if errors.len() + 1 == addresses.len() { PATIENCE } else { FIRST_SILENCE };
            match cluster.refresh(Some(&[]), false, silence).await {
                Ok(_) => return Ok(cluster),
                Err(why) => errors.push(why),
            }
        }
        Err(errors.join("\n"))
    }

    /// The cluster may only be slow. So the nodes get more time as an outage goes on.
    pub fn allow_for(&mut self, outage: Option<Duration>) {
        self.first_silence = PATIENCE.min(FIRST_SILENCE + outage.unwrap_or_default());
    }

    /// For an attempt that follows one which began at `begun`.
    pub fn silence(&self, begun: Instant) -> Duration {
        PATIENCE.min(self.first_silence + begun.elapsed())
    }

    /// The result does not borrow the cluster, so several can run at once. Pass its outcome to `finish`.
    fn begin<'r, A: Decode>(
        &mut self,
        address: Option<String>,
        request: Request<'r>,
        silence: Duration,
    ) -> impl Future<Output = Result<(Connection, A), String>> + use<'a, 'r, A> {
        let target = self.target;
        let kept = address.as_ref().and_then(|address| self.connections.remove(address));
        self.silent.extend(address.clone());
        async move {
            let address = address.ok_or_else(|| reason(codes::LEADER_NOT_AVAILABLE, None))?;
            let mut connection = match kept {
                Some(connection) => connection,
                None => Connection::open(target, &address, silence).await?,
            };
            connection.silence = silence;
            // After an error, the connection may be within an answer. So it is not kept.
            let answer = connection.call(request).await?;
            Ok((connection, answer))
        }
    }

    fn finish<A>(&mut self, (connection, answer): (Connection, A)) -> A {
        self.silent.remove(&connection.address);
        self.connections.insert(connection.address.clone(), connection);
        answer
    }

    async fn send_to_node<A: Decode>(
        &mut self,
        id: i32,
        request: Request<'_>,
        silence: Duration,
    ) -> Result<A, String> {
        let answer = self.begin(self.addresses.get(&id).cloned(), request, silence).await?;
        Ok(self.finish(answer))
    }

    async fn send_to_any<A: Decode>(&mut self, request: Request<'_>, silence: Duration) -> Result<A, String> {
        let answer = self.begin(Some(self.contact.clone()), request, silence).await;
        answer.map(|answer| self.finish(answer))
    }

    /// Takes the next node that has not failed, if there is one.
    fn change_contact(&mut self) {
        let all: BTreeSet<&str> =
            self.addresses.values().map(String::as_str).chain(self.target.addresses()).collect();
        let rank = |address: &&str| (self.silent.contains(*address), *address <= self.contact.as_str());
        if let Some(next) = all.into_iter().min_by_key(rank) {
            self.contact = next.to_string();
        }
    }

    /// Learns the nodes, and the leaders of these topics. `None` stands for all topics.
    async fn refresh(
        &mut self,
        names: Option<&[&str]>,
        may_create: bool,
        silence: Duration,
    ) -> Result<Vec<MetadataResponseTopic>, String> {
        let request = metadata_request(names, may_create);
        let answer: MetadataResponse =
            self.send_to_any(("Metadata", METADATA_VERSION, &request), silence).await?;
        self.coordinator = answer.controller_id;
        self.is_stonelogd =
            answer.cluster_id.is_some_and(|id| hex::decode(id).is_ok_and(|it| it.len() == 16));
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
        // A node that is cut off from its peers would name the old leaders again.
        self.change_contact();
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
            let why = match self.refresh(names, may_create, self.silence(begun)).await {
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
        let is_missing = |topics: &[MetadataResponseTopic]| {
            topics.iter().any(|topic| topic.error_code == codes::UNKNOWN_TOPIC_OR_PARTITION)
        };
        let mut topics = self.metadata(Some(&[name]), false).await?;
        let was_missing = is_missing(&topics);
        // Apache Kafka creates a topic only after its answer.
        for attempt in 0..5 {
            if is_missing(&topics) {
                sleep(PAUSE * attempt).await;
                topics = self.metadata(Some(&[name]), true).await?;
            }
        }
        let topic = only_topic(name, topics)?;
        if was_missing {
            note(&format!(
                "created the topic {name:?}, with {}",
                counted(topic.partitions.len(), "partition")
            ));
        }
        Ok(topic)
    }

    /// A node that is no longer the coordinator answers with an empty list, and without an error.
    pub async fn list_at_coordinator<A: Decode>(
        &mut self,
        request: Request<'_>,
        code_of: fn(&A) -> Code,
    ) -> Result<A, String> {
        let begun = Instant::now();
        loop {
            let answer = self.ask(Receiver::Coordinator, request, |it| vec![code_of(it)]).await?;
            check(code_of(&answer), None)?;
            if self.is_coordinator(self.coordinator).await {
                return Ok(answer);
            }
            self.pause(begun, reason(codes::NOT_COORDINATOR, None)).await?;
        }
    }

    /// Whether the node `id` takes itself for the coordinator.
    pub async fn is_coordinator(&mut self, id: i32) -> bool {
        let request = metadata_request(Some(&[]), false);
        let answer = self
            .send_to_node::<MetadataResponse>(
                id,
                ("Metadata", METADATA_VERSION, &request),
                self.first_silence,
            )
            .await;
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
            let is_change = CHANGES.iter().any(|start| request.0.starts_with(start));
            let silence = if is_change { PATIENCE } else { self.silence(begun) };
            let answer = match receiver {
                Receiver::AnyNode => self.send_to_any(request, silence).await,
                Receiver::Coordinator => self.send_to_node(self.coordinator, request, silence).await,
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
            let _ = self.refresh(Some(&[]), false, self.first_silence).await;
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
            let open = Vec::from_iter(outcomes.iter().filter(|(_, it)| is_open(it)).map(|(at, _)| *at));
            outcomes.extend(self.ask_leaders_once(wanted, &open, self.silence(begun)).await);
            if !outcomes.values().any(is_open) || self.pause(begun, String::new()).await.is_err() {
                return outcomes;
            }
            if let Err(failed) = self.find_leaders(wanted.topic()).await {
                outcomes.values_mut().filter(|it| is_open(it)).for_each(|it| *it = Err(failed.clone()));
            }
        }
    }

    /// Fails only if the answer shows that no retry can help.
    pub async fn find_leaders(&mut self, topic: &str) -> Result<(), Failed> {
        let topics = self.refresh(Some(&[topic]), false, self.first_silence).await.unwrap_or_default();
        let mut codes = topics.iter().map(|topic| topic.error_code);
        let lasting = codes.find(|code| *code != codes::NONE && !RETRIABLE.contains(code));
        lasting.map_or(Ok(()), |code| Err(Failed::of(code)))
    }

    fn by_leader(&self, topic: &str, partitions: &[i32]) -> BTreeMap<i32, Vec<i32>> {
        let mut by_leader = BTreeMap::<i32, Vec<i32>>::new();
        for partition in partitions {
            let leader = self.leaders.get(topic).and_then(|leaders| leaders.get(partition));
            by_leader.entry(leader.copied().unwrap_or(-1)).or_default().push(*partition);
        }
        by_leader
    }

    /// Connects to the leaders, and returns the partitions for which that fails. A new connection must answer a
    /// small request. So no large one goes to a frozen node again and again.
    pub async fn reach_leaders(
        &mut self,
        topic: &str,
        partitions: &[i32],
        silence: Duration,
    ) -> Vec<(i32, Failed)> {
        self.connections.retain(|_, connection| !connection.is_closed());
        let mut by_leader = self.by_leader(topic, partitions);
        by_leader.retain(|id, _| !self.addresses.get(id).is_some_and(|it| self.connections.contains_key(it)));
        let request = metadata_request(Some(&[]), false);
        let mut calls = Vec::new();
        for leader in by_leader.keys() {
            let address = self.addresses.get(leader).cloned();
            calls.push(self.begin::<MetadataResponse>(
                address,
                ("Metadata", METADATA_VERSION, &request),
                silence,
            ));
        }
        let mut failures = Vec::new();
        for (answer, partitions) in join_all(calls).await.into_iter().zip(by_leader.into_values()) {
            if let Err(why) = answer.map(|answer| self.finish(answer)) {
                let failed = Failed { code: codes::LEADER_NOT_AVAILABLE, why };
                failures.extend(partitions.into_iter().map(|partition| (partition, failed.clone())));
            }
        }
        failures
    }

    /// Sends one request to each leader, all at the same time.
    pub async fn ask_leaders_once<R: ForLeaders>(
        &mut self,
        wanted: &R,
        partitions: &[i32],
        silence: Duration,
    ) -> Vec<(i32, Result<R::Item, Failed>)> {
        let by_leader = self.by_leader(wanted.topic(), partitions);
        let requests = Vec::from_iter(by_leader.values().map(|partitions| wanted.request(partitions)));
        let mut calls = Vec::new();
        for (leader, request) in by_leader.keys().zip(&requests) {
            calls.push(self.begin(
                self.addresses.get(leader).cloned(),
                (R::API.0, R::API.1, request),
                silence,
            ));
        }
        let mut outcomes = Vec::new();
        for (answer, partitions) in join_all(calls).await.into_iter().zip(by_leader.values()) {
            outcomes.extend(outcomes_of::<R>(answer.map(|answer| self.finish(answer)), partitions));
        }
        outcomes
    }
}

fn outcomes_of<R: ForLeaders>(
    answer: Result<R::Response, String>,
    partitions: &[i32],
) -> Vec<(i32, Result<R::Item, Failed>)> {
    match answer {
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
