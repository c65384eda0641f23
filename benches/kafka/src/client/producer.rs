//! An idempotent producer with `acks=all`, on one connection. Retries are up to the caller.

use anyhow::Result;

use super::batch::{Body, HEADER, Stamp, now_millis};
use super::wire::{Api, Connection, Writer};
use crate::system::eventually;

const PRODUCE: Api = (0, 8);
const INIT_PRODUCER_ID: Api = (22, 1);

/// The most requests that an idempotent producer may have open on a connection.
pub const IN_FLIGHT: usize = 5;

#[derive(Clone, Copy)]
pub struct Identity {
    pub id: i64,
    pub epoch: i16,
}

impl Identity {
    pub fn new(address: &str) -> Result<Identity> {
        Identity::named(address, None)
    }

    pub fn named(address: &str, transactional_id: Option<&str>) -> Result<Identity> {
        eventually("asking for a producer id", || {
            let (mut connection, mut request) =
                (Connection::open(address)?, Writer::request(INIT_PRODUCER_ID));
            request.nullable(transactional_id).i32(60_000);
            let mut answer = connection.ask(request)?;
            let _throttle = answer.i32()?;
            answer.success("InitProducerId")?;
            Ok(Identity { id: answer.i64()?, epoch: answer.i16()? })
        })
    }
}

pub struct Producer {
    connection: Connection,
    topic: String,
    pub identity: Identity,
    pub transactional_id: Option<String>,
    /// The number of records that were sent to each partition, up to the highest one used.
    pub sent: Vec<usize>,
    /// Is subtracted from the timestamps.
    pub age_millis: i64,
    /// The number of requests without an answer.
    pub open: usize,
}

impl Producer {
    pub fn open(address: &str, topic: &str, identity: Identity) -> Result<Producer> {
        let connection = Connection::open(address)?;
        Ok(Producer {
            connection,
            topic: topic.into(),
            identity,
            transactional_id: None,
            sent: Vec::new(),
            age_millis: 0,
            open: 0,
        })
    }

    pub fn sent_to(&self, partition: usize) -> usize {
        self.sent.get(partition).copied().unwrap_or(0)
    }

    /// Sends one request, with one batch for each of the partitions.
    pub fn send<'a>(&mut self, batches: impl ExactSizeIterator<Item = (usize, &'a Body)>) -> Result<()> {
        let (mut request, mut bodies) = (Writer::request(PRODUCE), Vec::new());
        request.nullable(self.transactional_id.as_deref()).i16(-1).i32(30_000);
        request.count(1).string(&self.topic).count(batches.len());
        let (Identity { id: producer, epoch }, millis) = (self.identity, now_millis() - self.age_millis);
        for (partition, body) in batches {
            self.sent.resize(self.sent.len().max(partition + 1), 0);
            request.count(partition).count(HEADER + body.bytes.len());
            body.write_header(
                Stamp { producer, epoch, sequence: self.sent[partition] as i32, millis },
                &mut request,
            );
            bodies.push((request.0.len(), &body.bytes[..]));
            self.sent[partition] += body.count;
        }
        self.open += 1;
        self.connection.send(request, &bodies)
    }

    /// Waits for the oldest open request. Returns the partition and the offset of each of its batches.
    pub fn receive(&mut self) -> Result<Vec<(usize, i64)>> {
        self.open -= 1;
        acknowledgement(&mut self.connection)
    }

    /// Like `receive`, but returns the partitions that have taken their batch, and ignores the others.
    pub fn receive_accepted(&mut self) -> Result<Vec<usize>> {
        self.open -= 1;
        let (mut answer, mut accepted) = (self.connection.receive()?, Vec::new());
        let (_topics, _name) = (answer.count()?, answer.string()?);
        for _ in 0..answer.count()? {
            let (partition, code) = (answer.count()?, answer.i16()?);
            let (_offsets_and_time, _errors, _message) =
                (answer.take(24)?, answer.count()?, answer.string()?);
            accepted.extend((code == 0).then_some(partition));
        }
        Ok(accepted)
    }

    /// Waits until at most `most` requests are open.
    pub fn drain_to(&mut self, most: usize) -> Result<()> {
        while self.open > most {
            self.receive()?;
        }
        Ok(())
    }

    /// A function that waits for the next answer, for another thread to call in place of `receive`.
    pub fn receiver(&self) -> Result<impl FnMut() -> Result<()> + use<>> {
        let mut connection = self.connection.share()?;
        Ok(move || acknowledgement(&mut connection).map(drop))
    }
}

fn acknowledgement(connection: &mut Connection) -> Result<Vec<(usize, i64)>> {
    let (mut answer, mut offsets) = (connection.receive()?, Vec::new());
    let (_topics, _name) = (answer.count()?, answer.string()?);
    for _ in 0..answer.count()? {
        let partition = answer.count()?;
        answer.success("Produce")?;
        offsets.push((partition, answer.i64()?));
        let (_times_and_start, _errors, _message) = (answer.take(16)?, answer.count()?, answer.string()?);
    }
    Ok(offsets)
}
