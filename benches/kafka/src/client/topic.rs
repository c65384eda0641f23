//! Creates, changes and deletes topics. A new topic is handed out only when it takes records.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};

use super::batch::Builder;
use super::producer::{Identity, Producer};
use super::wire::{Api, Connection, Reader, Writer};
use crate::system::eventually;

const METADATA: Api = (3, 7);
const CREATE_TOPICS: Api = (19, 2);
const DELETE_TOPICS: Api = (20, 1);
const INCREMENTAL_ALTER_CONFIGS: Api = (44, 0);

/// The age of the first record of each partition. Kafka counts the age of a segment from it.
pub const AGE_MILLIS: i64 = 7_200_000;

pub type Configs<'a> = [(&'a str, &'a str)];

/// A node, and the partitions that it leads.
#[derive(Clone)]
pub struct Leader {
    pub address: String,
    pub partitions: Vec<usize>,
}

#[derive(Clone)]
pub struct Topic {
    pub name: String,
    pub leaders: Vec<Leader>,
    /// For each partition, the offset after the record that proved it ready.
    pub starts: Vec<i64>,
}

/// The addresses of the nodes that `address` knows, by their ids.
pub fn brokers(address: &str) -> Result<BTreeMap<i32, String>> {
    let mut request = Writer::request(METADATA);
    request.count(0).i8(0);
    read_brokers(&mut Connection::open(address)?.ask(request)?)
}

fn read_brokers(answer: &mut Reader) -> Result<BTreeMap<i32, String>> {
    let (_throttle, mut brokers) = (answer.i32()?, BTreeMap::new());
    for _ in 0..answer.count()? {
        brokers.insert(answer.i32()?, format!("{}:{}", answer.string()?, answer.i32()?));
        let _rack = answer.string()?;
    }
    let (_cluster, _controller) = (answer.string()?, answer.i32()?);
    Ok(brokers)
}

/// What Metadata says about a partition.
pub struct Partition {
    pub index: usize,
    /// The address of its leader.
    pub leader: Option<String>,
    pub epoch: i32,
    pub all_in_sync: bool,
}

pub fn partitions(address: &str, name: &str) -> Result<Vec<Partition>> {
    let (mut connection, mut request) = (Connection::open(address)?, Writer::request(METADATA));
    request.count(1).string(name).i8(0);
    let mut answer = connection.ask(request)?;
    let (brokers, _topics) = (read_brokers(&mut answer)?, answer.count()?);
    answer.success("Metadata")?;
    let (_name, _internal) = (answer.string()?, answer.i8()?);
    let mut partitions = Vec::new();
    for _ in 0..answer.count()? {
        let (code, index, leader, epoch) = (answer.i16()?, answer.count()?, answer.i32()?, answer.i32()?);
        let (replicas, in_sync, _offline) =
            (answer.skip_array(4)?, answer.skip_array(4)?, answer.skip_array(4)?);
        let leader = brokers.get(&leader).filter(|_| code == 0).cloned();
        partitions.push(Partition { index, leader, epoch, all_in_sync: replicas == in_sync });
    }
    Ok(partitions)
}

/// Leaves out the partitions that have no leader.
pub fn by_leader(partitions: impl IntoIterator<Item = Partition>) -> Vec<Leader> {
    let mut led = BTreeMap::<String, Vec<usize>>::new();
    for partition in partitions {
        if let Some(leader) = partition.leader {
            led.entry(leader).or_default().push(partition.index);
        }
    }
    led.values_mut().for_each(|partitions| partitions.sort_unstable());
    led.into_iter().map(|(address, partitions)| Leader { address, partitions }).collect()
}

/// Fails unless each partition has a leader, and all its replicas are in sync.
fn leaders(address: &str, name: &str) -> Result<Vec<Leader>> {
    let partitions = partitions(address, name)?;
    ensure!(partitions.iter().all(|partition| partition.leader.is_some()), "a partition has no leader");
    ensure!(partitions.iter().all(|partition| partition.all_in_sync), "a replica is not in sync");
    Ok(by_leader(partitions))
}

impl Topic {
    pub fn create(
        address: &str,
        name: &str,
        partitions: usize,
        replicas: usize,
        configs: &Configs,
    ) -> Result<Topic> {
        create(address, name, partitions, replicas, configs)?;
        let mut topic = Topic { name: name.into(), leaders: Vec::new(), starts: vec![0; partitions] };
        topic.wait_until_ready(address)?;
        topic.wait_for_balance(replicas)?;
        Ok(topic)
    }

    /// Waits until each partition has taken one record. A consumer then begins after those.
    pub fn wait_until_ready(&mut self, address: &str) -> Result<()> {
        eventually("waiting for a topic", || {
            self.leaders = leaders(address, &self.name)?;
            self.prove_ready()
        })
    }

    /// A cluster moves leaders until each node has about as many. That is no part of any row.
    fn wait_for_balance(&mut self, nodes: usize) -> Result<()> {
        let begun = Instant::now();
        loop {
            let led =
                (0..nodes).map(|node| self.leaders.get(node).map_or(0, |leader| leader.partitions.len()));
            if led.clone().max() <= led.min().map(|fewest| fewest + 2) || begun.elapsed().as_secs() >= 8 {
                return Ok(());
            }
            std::thread::sleep(Duration::from_millis(200));
            self.find_leaders()?;
        }
    }

    pub fn find_leaders(&mut self) -> Result<()> {
        self.leaders = eventually("looking for the leaders", || leaders(self.first_leader(), &self.name))?;
        Ok(())
    }

    fn prove_ready(&mut self) -> Result<()> {
        let mut builder = Builder::default();
        builder.push(Some(b"ready"), b"");
        let body = builder.finish(false)?;
        for leader in &self.leaders {
            let mut producer = Producer::open(&leader.address, &self.name, Identity::new(&leader.address)?)?;
            producer.age_millis = AGE_MILLIS;
            for partitions in leader.partitions.chunks(100) {
                producer.send(partitions.iter().map(|&partition| (partition, &body)))?;
                for (partition, offset) in producer.receive()? {
                    self.starts[partition] = offset + 1;
                }
            }
        }
        Ok(())
    }

    /// The address of the node that leads partition 0.
    pub fn first_leader(&self) -> &str {
        let leader = self.leaders.iter().find(|leader| leader.partitions.contains(&0));
        leader.map_or("", |leader| &leader.address)
    }

    pub fn set(&self, configs: &Configs) -> Result<()> {
        let mut request = Writer::request(INCREMENTAL_ALTER_CONFIGS);
        request.count(1).i8(2).string(&self.name).count(configs.len());
        for (key, value) in configs {
            request.string(key).i8(0).string(value);
        }
        request.i8(0);
        let mut connection = Connection::open(self.first_leader())?;
        let mut answer = connection.ask(request)?;
        let (_throttle, _topics, code, message) =
            (answer.i32()?, answer.count()?, answer.i16()?, answer.string()?);
        ensure!(code == 0, "IncrementalAlterConfigs got Kafka's error {code}: {message}");
        Ok(())
    }
}

/// Does not wait for the leaders.
pub fn create(
    address: &str,
    name: &str,
    partitions: usize,
    replicas: usize,
    configs: &Configs,
) -> Result<()> {
    let (mut connection, mut request) = (Connection::open(address)?, Writer::request(CREATE_TOPICS));
    request.count(1).string(name).count(partitions).i16(replicas as i16).count(0).count(configs.len());
    for (key, value) in configs {
        request.string(key).string(value);
    }
    request.i32(180_000).i8(0);
    let mut answer = connection.ask(request)?;
    let (_throttle, _topics, _name) = (answer.i32()?, answer.count()?, answer.string()?);
    let (code, message) = (answer.i16()?, answer.string()?);
    ensure!(code == 0, "CreateTopics got Kafka's error {code}: {message}");
    Ok(())
}

pub fn delete(address: &str, name: &str) -> Result<()> {
    let (mut connection, mut request) = (Connection::open(address)?, Writer::request(DELETE_TOPICS));
    request.count(1).string(name).i32(60_000);
    let mut answer = connection.ask(request)?;
    let (_throttle, _topics, _name) = (answer.i32()?, answer.count()?, answer.string()?);
    answer.success("DeleteTopics")
}
