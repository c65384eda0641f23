//! A consumer on one connection, with the default limits of Kafka's Java client.
//!
//! Like that client, it uses a fetch session if the server offers one, and otherwise moves the
//! partitions that got records to the end of the next request.

use anyhow::{Result, ensure};

use super::batch::Batch;
use super::topic::{Leader, Topic};
use super::wire::{Api, Connection, Writer};

const FETCH: Api = (1, 11);
const WAIT_MILLIS: i32 = 500;
const MAX_BYTES: i32 = 50 << 20;
const PARTITION_MAX_BYTES: i32 = 1 << 20;

pub struct Consumer {
    connection: Connection,
    topic: String,
    order: Vec<usize>,
    /// The next offset of each partition of the topic.
    pub offsets: Vec<i64>,
    /// The offsets that the session knows.
    told: Vec<i64>,
    pub is_read_committed: bool,
    pub partition_max_bytes: i32,
    session: i32,
    epoch: i32,
    /// The bytes of all answers.
    pub received: usize,
}

impl Consumer {
    pub fn open(topic: &Topic, leader: &Leader) -> Result<Consumer> {
        Ok(Consumer {
            connection: Connection::open(&leader.address)?,
            topic: topic.name.clone(),
            order: leader.partitions.clone(),
            offsets: topic.starts.clone(),
            told: Vec::new(),
            is_read_committed: false,
            partition_max_bytes: PARTITION_MAX_BYTES,
            session: 0,
            epoch: 0,
            received: 0,
        })
    }

    /// The next fetch begins a new session, and so names all partitions with their limits.
    pub fn forget_session(&mut self) {
        (self.session, self.epoch) = (0, 0);
    }

    fn request(&self, partitions: &[usize]) -> Writer {
        let mut request = Writer::request(FETCH);
        request.i32(-1).i32(WAIT_MILLIS).i32(1).i32(MAX_BYTES).i8(self.is_read_committed.into());
        request.i32(self.session).i32(self.epoch);
        if partitions.is_empty() {
            request.count(0);
        } else {
            request.count(1).string(&self.topic).count(partitions.len());
        }
        for &partition in partitions {
            request
                .count(partition)
                .i32(-1)
                .i64(self.offsets[partition])
                .i64(-1)
                .i32(self.partition_max_bytes);
        }
        request.count(0).string("");
        request
    }

    /// Sends a fetch. `receive` must follow.
    pub fn send(&mut self) -> Result<()> {
        let news = |&partition: &usize| self.session == 0 || self.told[partition] != self.offsets[partition];
        let request = self.request(&self.order.iter().copied().filter(news).collect::<Vec<_>>());
        self.told.clone_from(&self.offsets);
        self.connection.send(request, &[])
    }

    /// Calls `visit` with each batch of the answer, its partition, and the offset that was due.
    pub fn receive(&mut self, mut visit: impl FnMut(usize, i64, &Batch) -> Result<()>) -> Result<()> {
        self.received += 8 + self.connection.begin_answer()?;
        let mut answer = self.connection.take(14)?;
        let _throttle = answer.i32()?;
        answer.success("Fetch")?;
        self.session = answer.i32()?;
        self.epoch = if self.session == 0 { 0 } else { self.epoch + 1 };
        for _ in 0..answer.count()? {
            self.connection.take(2 + self.topic.len())?;
            for _ in 0..self.connection.take(4)?.count()? {
                let mut answer = self.connection.take(42)?;
                let partition = answer.count()?;
                ensure!(partition < self.offsets.len(), "an answer for the unknown partition {partition}");
                answer.success("Fetch")?;
                let (_ends, _aborted, _replica) = (answer.take(24)?, answer.skip_array(16)?, answer.i32()?);
                let length = answer.count()?;
                let mut records = self.connection.take(length)?.0;
                while let Some(batch) = Batch::take(&mut records)? {
                    visit(partition, self.offsets[partition], &batch)?;
                    self.offsets[partition] = batch.end;
                }
            }
        }
        self.order.sort_by_key(|&partition| self.told[partition] != self.offsets[partition]);
        Ok(())
    }

    pub fn poll(&mut self, visit: impl FnMut(usize, i64, &Batch) -> Result<()>) -> Result<()> {
        self.send()?;
        self.receive(visit)
    }
}

impl Drop for Consumer {
    /// Closes the session. A server keeps only so many, and later rows need theirs.
    fn drop(&mut self) {
        if self.session != 0 {
            self.epoch = -1;
            let _ =
                self.connection.send(self.request(&[]), &[]).and_then(|()| self.connection.take(1).map(drop));
        }
    }
}
