//! Appends records that have a key, headers and a timestamp, for producers that number their records
//! and repeat them themselves.
//!
//! Invariant: a call makes one attempt, and takes its place in the leader's queue before it returns.
//! So the log never reorders the calls of one thread.

use std::ops::Range;

use crate::api::log::{MAX_APPEND_BYTES, ReplicatedLog};
use crate::format::codec::{Put, length};
use crate::format::messages::wire::Proposed;
use crate::format::operation::Operation;
use crate::format::parts::senders::{LAST_NUMBER, Sequence};
use crate::format::payloads::{Payloads, put_record};
use crate::format::state::Outcome;
use crate::host::router::unexpected;
use crate::support::error::{Error, Result};

/// A batch of records with attributes. See [`ReplicatedLog::send`].
#[derive(Debug, Clone, Default)]
pub struct Messages {
    lengths: Vec<u8>,
    data: Vec<u8>,
    latest: Option<i64>,
    sequence: Option<Sequence>,
    resumes: bool,
    compress: bool,
}

impl Messages {
    /// An empty batch, with room for about this many bytes.
    pub fn with_capacity(bytes: usize) -> Messages {
        Messages { data: Vec::with_capacity(bytes), ..Messages::default() }
    }

    /// Adds a record. `timestamp` is in milliseconds since the Unix epoch. Each header is a name and
    /// a value, and names may repeat.
    pub fn push(
        &mut self,
        timestamp: Option<i64>,
        key: Option<&[u8]>,
        value: Option<&[u8]>,
        headers: &[(&[u8], Option<&[u8]>)],
    ) {
        let before = self.data.len();
        put_record(&mut self.data, timestamp, key, value, headers);
        self.lengths.put_u32(length(self.data.len() - before));
        self.latest = self.latest.max(timestamp);
    }

    /// The size that counts towards [`MAX_APPEND_BYTES`].
    pub fn bytes(&self) -> usize {
        self.lengths.len() + self.data.len()
    }

    /// Numbers the records, beginning with `first`. The log then takes the records of `producer` only
    /// in order, and answers a repetition of one of its last five batches with the old offsets.
    ///
    /// Each `epoch` begins with the number 0, and locks out the lower epochs. After `i32::MAX`, the
    /// numbers begin again. A log remembers the 4,096 producers that it has heard from last. From
    /// format level 5 on, it also remembers all that have written in the last hour, up to 100,000.
    pub fn numbered(mut self, producer: u64, epoch: u32, first: u32) -> Messages {
        self.sequence = Some(Sequence { sender: producer, epoch, first: first & LAST_NUMBER });
        self
    }

    /// Lets a producer go on after [`Error::UnknownProducer`]. Use this only if no earlier batch of
    /// the producer still waits, because the log cannot check that.
    pub fn resumed(mut self) -> Messages {
        self.resumes = true;
        self
    }

    /// Compresses the records on the disks and between the nodes. Readers see no difference.
    pub fn compressed(mut self) -> Messages {
        self.compress = true;
        self
    }

    pub(crate) fn propose(self) -> Proposed {
        let Messages { lengths, data, latest, sequence, resumes, compress } = self;
        let records = Payloads { lengths: lengths.into(), data: data.into() };
        let operation = Operation::Send { sequence, records: records.count(), latest };
        Proposed { records, resumes, compress, ..Proposed::alone(operation) }
    }
}

impl ReplicatedLog {
    /// Appends `messages` atomically, and returns their offsets. Unlike [`ReplicatedLog::append`],
    /// this works only on the [leader](ReplicatedLog::leader), and makes only one attempt. Batches
    /// get their offsets in the order of the calls, so you need not wait between them.
    ///
    /// # Errors
    /// After [`Error::Interrupted`], the records may or may not be in the log. Send the same
    /// [numbered](Messages::numbered) batch again to find out. Every other error means that this call
    /// appended nothing: for example [`Error::NotLeader`], [`Error::Busy`], [`Error::NoSpace`],
    /// [`Error::OutOfOrder`], [`Error::UnknownProducer`], [`Error::OldEpoch`] and
    /// [`Error::TooManyProducers`].
    pub fn send(&self, messages: Messages) -> impl Future<Output = Result<Range<u64>>> + Send + use<> {
        self.attempt(messages.propose())
    }

    /// Queues an operation that appends records.
    pub(crate) fn attempt(
        &self,
        proposed: Proposed,
    ) -> impl Future<Output = Result<Range<u64>>> + Send + use<> {
        let (bytes, count) = (proposed.records.bytes(), proposed.operation.records());
        let attempt = match bytes {
            0 => Err(Error::Refused("the batch has no records".to_string())),
            1..=MAX_APPEND_BYTES => self.attempt_here(proposed),
            _ => Err(Error::TooLarge { bytes, limit: MAX_APPEND_BYTES }),
        };
        async move {
            match attempt?.outcome().await? {
                Outcome::Written(first) => Ok(first..first.saturating_add(count.into())),
                outcome => Err(unexpected(&outcome)),
            }
        }
    }

    /// The id of the leader and its term, as far as this node knows. `None` during an election, while
    /// the log does not run here, and if the leader or a majority does not answer. This call is cheap.
    pub fn leader(&self) -> Option<(u64, u64)> {
        self.host().router.leader_of(self.key())
    }
}
