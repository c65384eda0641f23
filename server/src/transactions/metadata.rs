//! What the registry keeps of one transactional id, and what each request makes of it. All is pure.
//!
//! Invariant: each change of the metadata decides one transaction, even if that looks empty. Another node
//! may have enlisted a partition just before. So no value ever returns, and no serial number is used twice.

use stonelog_cluster::kafka::Decisions;

use crate::protocol::codec::{Decoded, Reader, Writer, versioned};
use crate::protocol::codes::{self, Code};
use crate::support::system::{Rule, broken};

/// One instance of a producer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ProducerIdAndEpoch {
    pub id: i64,
    pub epoch: i16,
}

impl ProducerIdAndEpoch {
    pub const NONE: ProducerIdAndEpoch = ProducerIdAndEpoch { id: -1, epoch: -1 };

    pub fn first(id: i64) -> ProducerIdAndEpoch {
        ProducerIdAndEpoch { id, epoch: 0 }
    }

    fn bumped(self, unused_id: i64) -> ProducerIdAndEpoch {
        match self.epoch.saturating_add(1) {
            // The highest epoch is only for markers.
            i16::MAX => ProducerIdAndEpoch::first(unused_id),
            epoch => ProducerIdAndEpoch { epoch, ..self },
        }
    }

    pub(super) fn encode(self, out: &mut Writer) {
        out.i64(self.id).i16(self.epoch);
    }

    pub(super) fn decode(input: &mut Reader<'_>) -> Decoded<ProducerIdAndEpoch> {
        Ok(ProducerIdAndEpoch { id: input.i64()?, epoch: input.i16()? })
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TransactionMetadata {
    pub producer: ProducerIdAndEpoch,
    /// The instance that may repeat the last request, or go on after a timeout.
    pub previous: ProducerIdAndEpoch,
    pub timeout_millis: i32,
    pub decisions: Decisions,
    /// Whether InitProducerId was the last request. Kafka calls this state `Empty`.
    pub is_empty: bool,
    /// The place of its last commit among all commits.
    pub commit_number: u64,
    /// When its last decided transaction began, or -1.
    pub started_millis: i64,
    pub used_millis: i64,
}

/// What a request does.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Transition {
    To(TransactionMetadata),
    /// The request is a retry, and has had its effect already.
    Unchanged,
}

/// How a producer speaks.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Protocol {
    Classic,
    /// KIP-890, where each transaction has its own epoch. If the epochs run out, the producer gets this id.
    Version2 {
        unused_id: i64,
    },
}

impl TransactionMetadata {
    /// The age at which an open transaction is aborted. Kafka looks only every 10 s, and Java's producer needs
    /// that: it leaves a frozen coordinator after 60 s, which is also its default timeout.
    pub fn lifetime_millis(&self) -> u64 {
        let timeout = u64::from(self.timeout_millis.unsigned_abs());
        let grace = (timeout / 6).min(10_000);
        timeout + grace
    }

    pub fn new(unused_id: i64, timeout_millis: i32) -> TransactionMetadata {
        TransactionMetadata {
            producer: ProducerIdAndEpoch::first(unused_id),
            previous: ProducerIdAndEpoch::NONE,
            timeout_millis,
            decisions: Decisions::default(),
            is_empty: true,
            commit_number: 0,
            started_millis: -1,
            used_millis: 0,
        }
    }

    /// The serial number of the transaction that is not decided yet.
    pub fn open_serial(&self) -> u64 {
        self.decisions.serial.saturating_add(1)
    }

    /// Fails unless `claimed` is the current instance.
    pub fn check(&self, claimed: ProducerIdAndEpoch) -> Result<(), Code> {
        if claimed.id != self.producer.id {
            return Err(codes::INVALID_PRODUCER_ID_MAPPING);
        }
        if broken(Rule::ZombiesFenced) {
            return Ok(());
        }
        if claimed.epoch != self.producer.epoch {
            return Err(codes::PRODUCER_FENCED);
        }
        Ok(())
    }

    /// Decides, and keeps the epoch.
    fn decided(self, is_commit: bool) -> TransactionMetadata {
        let decisions = self.decisions.then(is_commit);
        TransactionMetadata { decisions, previous: ProducerIdAndEpoch::NONE, is_empty: false, ..self }
    }

    /// Decides, and bumps the epoch.
    pub fn bumped(self, is_commit: bool, unused_id: i64) -> TransactionMetadata {
        let producer = self.producer.bumped(unused_id);
        TransactionMetadata { producer, previous: self.producer, ..self.decided(is_commit) }
    }

    /// Aborts, and lets no earlier instance go on, whatever epoch it has seen.
    pub fn with_new_id(self, unused_id: i64) -> TransactionMetadata {
        let producer = ProducerIdAndEpoch::first(unused_id);
        TransactionMetadata { producer, is_empty: true, ..self.decided(false) }
    }

    /// InitProducerId. With an open transaction, the first request only aborts that, as in Kafka.
    pub fn init(
        self,
        claimed: ProducerIdAndEpoch,
        timeout_millis: i32,
        is_open: bool,
        unused_id: i64,
    ) -> Result<Transition, Code> {
        let is_new_or_current = claimed == ProducerIdAndEpoch::NONE || claimed == self.producer;
        let next = if is_new_or_current {
            self.bumped(false, unused_id)
        } else if claimed != self.previous || is_open {
            return Err(codes::PRODUCER_FENCED);
        } else if self.is_empty {
            return Ok(Transition::Unchanged);
        } else {
            // A timeout or an earlier attempt has bumped the epoch already. The producer now learns of it.
            self.decided(false)
        };
        Ok(Transition::To(TransactionMetadata {
            previous: claimed,
            timeout_millis,
            is_empty: !is_open,
            ..next
        }))
    }

    /// EndTxn.
    pub fn end(
        self,
        claimed: ProducerIdAndEpoch,
        is_commit: bool,
        is_open: bool,
        protocol: Protocol,
    ) -> Result<Transition, Code> {
        let has_ended = !is_open && !self.is_empty;
        if has_ended && claimed == self.previous && claimed != ProducerIdAndEpoch::NONE {
            return self.end_with_previous_epoch(is_commit, protocol);
        }
        self.check(claimed)?;
        let is_retry = has_ended && self.decisions.is_commit() == is_commit;
        match protocol {
            // A producer cannot know whether its first batch has opened the transaction, so it may always abort.
            Protocol::Version2 { unused_id } if is_open || !is_commit => {
                Ok(Transition::To(self.bumped(is_commit, unused_id)))
            }
            Protocol::Classic if is_open => Ok(Transition::To(self.decided(is_commit))),
            Protocol::Classic if is_retry => Ok(Transition::Unchanged),
            _ => Err(codes::INVALID_TXN_STATE),
        }
    }

    /// The last decision has bumped the epoch, and the producer has not heard of that.
    fn end_with_previous_epoch(self, is_commit: bool, protocol: Protocol) -> Result<Transition, Code> {
        let was_commit = self.decisions.is_commit();
        match (protocol, was_commit, is_commit) {
            // Flink repeats a commit of version 2 in a classic request.
            (_, true, true) => Ok(Transition::Unchanged),
            (Protocol::Version2 { .. }, false, false) => Ok(Transition::Unchanged),
            (Protocol::Version2 { .. }, true, false) => Err(codes::INVALID_TXN_STATE),
            _ => Err(codes::PRODUCER_FENCED),
        }
    }

    /// All values have the same size, so a decision never enlarges the registry.
    pub fn encode(&self) -> Vec<u8> {
        let mut out = Writer::default();
        out.i8(1);
        self.producer.encode(&mut out);
        self.previous.encode(&mut out);
        out.i32(self.timeout_millis);
        out.i64(self.decisions.serial.cast_signed()).i64(self.decisions.commits.cast_signed());
        out.i8(self.is_empty.into());
        out.i64(self.commit_number.cast_signed());
        out.i64(self.started_millis).i64(self.used_millis);
        out.0
    }

    pub fn decode(bytes: &[u8]) -> Decoded<TransactionMetadata> {
        let mut input = versioned(bytes)?;
        Ok(TransactionMetadata {
            producer: ProducerIdAndEpoch::decode(&mut input)?,
            previous: ProducerIdAndEpoch::decode(&mut input)?,
            timeout_millis: input.i32()?,
            decisions: Decisions {
                serial: input.i64()?.cast_unsigned(),
                commits: input.i64()?.cast_unsigned(),
            },
            is_empty: input.i8()? != 0,
            commit_number: input.i64()?.cast_unsigned(),
            started_millis: input.i64()?,
            used_millis: input.i64()?,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const VERSION_2: Protocol = Protocol::Version2 { unused_id: 8 };

    fn changed(transition: Result<Transition, Code>) -> TransactionMetadata {
        let Ok(Transition::To(next)) = transition else { panic!("{transition:?}") };
        next
    }

    #[test]
    fn a_commit_can_be_repeated_after_the_epochs_have_run_out() {
        let old = ProducerIdAndEpoch { id: 7, epoch: i16::MAX - 1 };
        let before = TransactionMetadata { producer: old, ..TransactionMetadata::new(7, 9) };
        let after = changed(before.end(old, true, true, VERSION_2));
        assert_eq!(after.producer, ProducerIdAndEpoch::first(8));
        for protocol in [Protocol::Classic, VERSION_2] {
            assert_eq!(after.end(old, true, false, protocol), Ok(Transition::Unchanged));
        }
        assert_eq!(after.end(old, false, false, VERSION_2), Err(codes::INVALID_TXN_STATE));
        assert_eq!(TransactionMetadata::decode(&after.encode()).unwrap(), after);
    }

    #[test]
    fn an_abort_comes_at_most_ten_seconds_after_the_timeout() {
        let lifetime = |timeout| TransactionMetadata::new(1, timeout).lifetime_millis();
        assert_eq!([1, 6000, 60_000, 900_000].map(lifetime), [1, 7000, 70_000, 910_000]);
    }

    #[test]
    fn a_producer_survives_its_timeout_but_not_its_successor() {
        let metadata = TransactionMetadata::new(7, 9);
        let old = metadata.producer;
        let expired = metadata.bumped(false, 8);
        assert!(expired.end(old, true, false, VERSION_2).is_err());
        assert_eq!(changed(expired.init(old, 9, false, 8)).producer, expired.producer);
        let fenced = changed(metadata.init(ProducerIdAndEpoch::NONE, 9, true, 8));
        assert_eq!(fenced.init(old, 9, false, 8), Err(codes::PRODUCER_FENCED));
        assert_eq!(fenced.end(old, false, false, VERSION_2), Err(codes::PRODUCER_FENCED));
    }
}
