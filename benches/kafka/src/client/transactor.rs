//! A transactional producer, with the classic protocol.
//!
//! Kafka answers a commit before it has written the markers, and refuses the next transaction until then.
//! The pause before a retry begins at a millisecond, so that one producer loses no time. It grows to a
//! real client's 20, or the retries of many producers would take Kafka's processor.

use std::time::Duration;

use anyhow::{Result, bail, ensure};

use super::batch::Body;
use super::producer::{Identity, Producer};
use super::topic::Topic;
use super::wire::{Api, Connection, Writer};
use crate::system::eventually;

const FIND_COORDINATOR: Api = (10, 2);
const ADD_PARTITIONS: Api = (24, 2);
const END: Api = (26, 2);
const CONCURRENT_TRANSACTIONS: i16 = 51;

pub struct Transactor<'a> {
    name: String,
    pub identity: Identity,
    topic: &'a Topic,
    coordinator: Connection,
    /// One for each leader.
    producers: Vec<Producer>,
}

impl<'a> Transactor<'a> {
    pub fn open(topic: &'a Topic, name: String) -> Result<Transactor<'a>> {
        let address = eventually("finding the coordinator", || {
            let (mut connection, mut request) =
                (Connection::open(topic.first_leader())?, Writer::request(FIND_COORDINATOR));
            request.string(&name).i8(1);
            let mut answer = connection.ask(request)?;
            let _throttle = answer.i32()?;
            answer.success("FindCoordinator")?;
            let (_message, _node) = (answer.string()?, answer.i32()?);
            Ok(format!("{}:{}", answer.string()?, answer.i32()?))
        })?;
        let (identity, mut producers) = (Identity::named(&address, Some(&name))?, Vec::new());
        for leader in &topic.leaders {
            let mut producer = Producer::open(&leader.address, &topic.name, identity)?;
            producer.transactional_id = Some(name.clone());
            producers.push(producer);
        }
        Ok(Transactor { name, identity, topic, coordinator: Connection::open(&address)?, producers })
    }

    /// Begins a transaction, and writes one body to each partition.
    pub fn write(&mut self, bodies: &[Body]) -> Result<()> {
        let mut rest = Writer::default();
        rest.count(1).string(&self.topic.name).count(bodies.len());
        (0..bodies.len()).for_each(|partition| _ = rest.count(partition));
        self.ask(ADD_PARTITIONS, &rest.0)?;
        for (producer, leader) in self.producers.iter_mut().zip(&self.topic.leaders) {
            producer.send(leader.partitions.iter().map(|&partition| (partition, &bodies[partition])))?;
        }
        self.producers.iter_mut().try_for_each(|producer| producer.drain_to(0))
    }

    pub fn commit(&mut self) -> Result<()> {
        self.ask(END, &[1])
    }

    /// Both answers end with an error code.
    fn ask(&mut self, api: Api, rest: &[u8]) -> Result<()> {
        for pause in [1, 1, 2, 4, 8].into_iter().chain([20; 3000]) {
            let mut request = Writer::request(api);
            request.string(&self.name).i64(self.identity.id).i16(self.identity.epoch).0.extend(rest);
            let code =
                self.coordinator.ask(request)?.0.last_chunk().map_or(-1, |code| i16::from_be_bytes(*code));
            if code != CONCURRENT_TRANSACTIONS {
                ensure!(code == 0, "the request {api:?} got Kafka's error {code}");
                return Ok(());
            }
            std::thread::sleep(Duration::from_millis(pause));
        }
        bail!("the last transaction of {} does not end", self.name)
    }
}
