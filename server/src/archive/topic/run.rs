//! What the registry stores about the restore into a topic.
//!
//! Invariant: older releases read this value too. They take each phase but `Done` for an interrupted run.

use stonelog_cluster::archive::{MomentNumber, When};

use crate::protocol::codec::{Decoded, Writer, versioned};

/// The name of the new topic follows this.
pub(super) const RESTORED: &str = "restored/";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Phase {
    Copying = 0,
    Done = 1,
    /// It has ended, but records were missing or might be. The next run adds those that have come since.
    Incomplete = 2,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Run {
    /// The id of the new topic.
    pub(super) topic: i64,
    /// The id of the archived cluster, a slash, and the name of the topic.
    pub(super) source: String,
    /// The time that the operator has asked for.
    pub(super) asked: Option<u64>,
    pub(super) moment_millis: u64,
    pub(super) phase: Phase,
    /// Releases up to 0.1.4 stored none.
    pub(super) moment_number: Option<MomentNumber>,
    /// The moment that the operator has asked for. The topic's last whole moment can be an earlier one.
    pub(super) asked_number: Option<MomentNumber>,
}

impl Run {
    pub(super) fn moment(&self) -> When {
        self.moment_number.map_or(When::Time(self.moment_millis), When::Number)
    }

    /// Whether a command with this moment repeats the run.
    pub(super) fn is_for(&self, when: When) -> bool {
        match when {
            When::Newest => self.asked.is_none(),
            When::Time(time) => self.asked == Some(time) || self.moment_millis == time,
            When::Number(number) => self.asked_number == Some(number) || self.moment_number == Some(number),
        }
    }

    pub(super) fn encode(&self) -> Vec<u8> {
        let mut out = Writer::default();
        out.i8(1).i64(self.topic).string(&self.source).i64(self.asked.map_or(-1, u64::cast_signed));
        out.i64(self.moment_millis.cast_signed()).i32(0).i8(self.phase as i8);
        debug_assert!(self.moment_number.is_some() || self.asked_number.is_none());
        for number in self.moment_number.iter().chain(&self.asked_number) {
            out.i64(number.journal.cast_signed()).i32(number.index.cast_signed());
        }
        out.0
    }

    pub(super) fn decode(bytes: &[u8]) -> Decoded<Run> {
        let mut input = versioned(bytes)?;
        let topic = input.i64()?;
        let source = input.string()?;
        let asked = input.i64()?.try_into().ok();
        let moment_millis = input.i64()?.cast_unsigned();
        // Older releases keep a checksum of the moment here. A run now compares the records themselves.
        input.i32()?;
        let phase = match input.i8()? {
            1 => Phase::Done,
            2 => Phase::Incomplete,
            _ => Phase::Copying,
        };
        let mut next_number = || {
            let journal = input.i64().ok()?.cast_unsigned();
            let index = input.i32().ok()?.cast_unsigned();
            Some(MomentNumber { journal, index })
        };
        let moment_number = next_number();
        let asked_number = next_number();
        Ok(Run { topic, source, asked, moment_millis, phase, moment_number, asked_number })
    }
}
