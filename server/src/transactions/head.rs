//! What the registry keeps of one transactional id, and what each request makes of it. All is pure.
//!
//! Invariant: each new head decides one transaction, even if that looks empty. Another node may have
//! enlisted a partition just before. So no head ever returns, and no serial number is used twice.

use stonelog_cluster::kafka::Decisions;

use crate::groups::stored::versioned;
use crate::protocol::codec::{Decoded, Writer};
use crate::protocol::codes::{self, Code};
use crate::support::system::{Rule, broken};

/// A producer id and its epoch.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Instance {
    pub producer: i64,
    pub epoch: i16,
}

impl Instance {
    pub const NONE: Instance = Instance { producer: -1, epoch: -1 };

    /// The highest epoch is only for markers.
    fn next(self, spare: i64) -> Instance {
        match self.epoch.saturating_add(1) {
            i16::MAX => Instance { producer: spare, epoch: 0 },
            epoch => Instance { epoch, ..self },
        }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Head {
    pub instance: Instance,
    /// The instance that may repeat the last request, or go on after a timeout.
    pub previous: Instance,
    pub timeout_millis: i32,
    pub decisions: Decisions,
    /// Whether InitProducerId was the last request.
    pub is_fresh: bool,
    /// The place of its last commit among all commits.
    pub commit_number: u64,
    /// When its last decided transaction began, or -1.
    pub started_millis: i64,
    pub used_millis: i64,
}

/// The next head, or `None` if the request has had its effect already.
pub type Step = Result<Option<Head>, Code>;

/// In all functions, `spare` is an unused producer id.
impl Head {
    pub fn new(spare: i64, timeout_millis: i32) -> Head {
        Head {
            instance: Instance { producer: spare, epoch: 0 },
            previous: Instance::NONE,
            timeout_millis,
            decisions: Decisions::default(),
            is_fresh: true,
            commit_number: 0,
            started_millis: -1,
            used_millis: 0,
        }
    }

    /// That of the undecided transaction.
    pub fn serial(&self) -> u64 {
        self.decisions.serial.saturating_add(1)
    }

    pub fn check(&self, claimed: Instance) -> Result<(), Code> {
        match () {
            () if claimed.producer != self.instance.producer => Err(codes::INVALID_PRODUCER_ID_MAPPING),
            () if claimed != self.instance && !broken(Rule::ZombiesFenced) => Err(codes::PRODUCER_FENCED),
            () => Ok(()),
        }
    }

    /// Decides, and keeps the epoch.
    pub fn decided(self, is_commit: bool) -> Head {
        Head { decisions: self.decisions.then(is_commit), previous: Instance::NONE, is_fresh: false, ..self }
    }

    /// Decides, and raises the epoch.
    pub fn raised(self, is_commit: bool, spare: i64) -> Head {
        Head { instance: self.instance.next(spare), previous: self.instance, ..self.decided(is_commit) }
    }

    /// Aborts, and lets no earlier instance go on, whatever epoch it has seen.
    pub fn renewed(self, spare: i64) -> Head {
        Head { instance: Instance { producer: spare, epoch: 0 }, is_fresh: true, ..self.decided(false) }
    }

    /// InitProducerId. With an open transaction, the first step only aborts that, as in Kafka.
    pub fn init(self, claimed: Instance, timeout_millis: i32, is_open: bool, spare: i64) -> Step {
        let next = match claimed {
            _ if claimed == Instance::NONE || claimed == self.instance => self.raised(false, spare),
            _ if claimed != self.previous || is_open => return Err(codes::PRODUCER_FENCED),
            _ if self.is_fresh => return Ok(None),
            _ => self.decided(false),
        };
        Ok(Some(Head { previous: claimed, timeout_millis, is_fresh: !is_open, ..next }))
    }

    /// EndTxn. Only version 2 of the protocol raises the epoch, and so has a `spare`.
    pub fn end(self, claimed: Instance, is_commit: bool, is_open: bool, spare: Option<i64>) -> Step {
        let has_ended = !is_open && !self.is_fresh;
        let is_same = has_ended && self.decisions.is_commit() == is_commit;
        if has_ended && claimed == self.previous && claimed != Instance::NONE {
            // Flink repeats a commit of version 2 in a classic request.
            return match spare {
                _ if is_same && is_commit => Ok(None),
                Some(_) if is_same => Ok(None),
                Some(_) if !is_commit => Err(codes::INVALID_TXN_STATE),
                _ => Err(codes::PRODUCER_FENCED),
            };
        }
        self.check(claimed)?;
        match spare {
            // A producer cannot know whether its first batch has opened the transaction.
            Some(spare) if is_open || !is_commit => Ok(Some(self.raised(is_commit, spare))),
            None if is_open => Ok(Some(self.decided(is_commit))),
            None if is_same => Ok(None),
            _ => Err(codes::INVALID_TXN_STATE),
        }
    }

    /// All heads have the same size, so a decision never enlarges the registry.
    pub fn encode(&self) -> Vec<u8> {
        let (mut out, Head { instance, previous, decisions, .. }) = (Writer::default(), self);
        out.i8(1).i64(instance.producer).i16(instance.epoch).i64(previous.producer).i16(previous.epoch);
        out.i32(self.timeout_millis).i64(decisions.serial.cast_signed()).i64(decisions.commits.cast_signed());
        out.i8(self.is_fresh.into()).i64(self.commit_number.cast_signed());
        out.i64(self.started_millis).i64(self.used_millis);
        out.0
    }

    pub fn decode(bytes: &[u8]) -> Decoded<Head> {
        let mut input = versioned(bytes)?;
        Ok(Head {
            instance: Instance { producer: input.i64()?, epoch: input.i16()? },
            previous: Instance { producer: input.i64()?, epoch: input.i16()? },
            timeout_millis: input.i32()?,
            decisions: Decisions {
                serial: input.i64()?.cast_unsigned(),
                commits: input.i64()?.cast_unsigned(),
            },
            is_fresh: input.i8()? != 0,
            commit_number: input.i64()?.cast_unsigned(),
            started_millis: input.i64()?,
            used_millis: input.i64()?,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_commit_can_be_repeated_after_the_epochs_have_run_out() {
        let old = Instance { producer: 7, epoch: i16::MAX - 1 };
        let head = Head { instance: old, ..Head::new(7, 9) }.end(old, true, true, Some(8)).unwrap().unwrap();
        assert_eq!(head.instance, Instance { producer: 8, epoch: 0 });
        assert_eq!([None, Some(9)].map(|spare| head.end(old, true, false, spare)), [Ok(None); 2]);
        assert_eq!(head.end(old, false, false, Some(9)), Err(codes::INVALID_TXN_STATE));
        assert_eq!(Head::decode(&head.encode()).unwrap(), head);
    }

    #[test]
    fn a_producer_survives_its_timeout_but_not_its_successor() {
        let head = Head::new(7, 9);
        let (old, expired) = (head.instance, head.raised(false, 8));
        assert!(expired.end(old, true, false, Some(8)).is_err());
        assert_eq!(expired.init(old, 9, false, 8).unwrap().unwrap().instance, expired.instance);
        let fenced = head.init(Instance::NONE, 9, true, 8).unwrap().unwrap();
        let attempts = [fenced.init(old, 9, false, 8), fenced.end(old, false, false, Some(8))];
        assert_eq!(attempts, [Err(codes::PRODUCER_FENCED); 2]);
    }
}
