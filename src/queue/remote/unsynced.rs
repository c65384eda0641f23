//! What a client with an interval knows of its calls that may not be durable yet. All functions are pure.
//!
//! It learns of a loss in two ways: the failed owner says so, or the next one has a log that is too short. The
//! second covers an owner that dies before it speaks. Invariant: a `sync` that begins after a loss fails, unless
//! an earlier `sync` has reported that loss.

use crate::format::fields::{Decoder, Encoder};
use crate::support::mutant::{self, Mutant};

/// The time in which one process has served. Its clients with an interval get this after the settings.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Term {
    pub(super) random: u64,
    /// The end of the log, as this owner has found it.
    pub(super) first_offset: u64,
}

impl Term {
    pub(super) fn encode(self) -> Vec<u8> {
        Encoder::default().u64(self.random).u64(self.first_offset).finish()
    }

    pub(super) fn decode(fields: &mut Decoder<'_>) -> Option<Term> {
        Some(Term { random: fields.u64()?, first_offset: fields.u64()? })
    }
}

/// How many losses a client had reported at some moment.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Reported(u64);

#[derive(Debug, Default)]
pub(super) struct Unsynced {
    /// The records of all answered calls end here. `None` if they are durable.
    end: Option<u64>,
    term: Option<Term>,
    losses: u64,
    /// The cause of the last one.
    why: String,
    by_any_call: Reported,
    by_sync: Reported,
}

impl Unsynced {
    pub(super) fn note_answer(&mut self, end: u64) {
        self.end = Some(end);
    }

    pub(super) fn note_sync(&mut self) {
        self.end = None;
    }

    /// Returns whether the failure can have cost an answered call.
    pub(super) fn note_failure(&mut self, why: &str) -> bool {
        if self.end.take().is_none() {
            return false;
        }
        self.losses += 1;
        self.why = why.to_string();
        true
    }

    /// Returns whether this owner lacks the records of an answered call.
    pub(super) fn is_lacking_in(&mut self, term: Term) -> bool {
        if self.term.replace(term) == Some(term) {
            return false;
        }
        // An opening makes all records durable that it finds.
        self.end.take_if(|end| *end <= term.first_offset || mutant::on(Mutant::QueueShortLogUnnoticed));
        self.end.is_some()
    }

    /// Whether a `sync` would do or say anything.
    pub(super) fn needs_sync(&self) -> bool {
        self.end.is_some() || self.by_sync.0 < self.losses
    }

    pub(super) fn has_loss_for_call(&self) -> bool {
        self.by_any_call.0 < self.losses
    }

    /// The cause of a loss that no call has reported yet.
    pub(super) fn report_to_call(&mut self) -> Option<&str> {
        let earlier = std::mem::replace(&mut self.by_any_call, Reported(self.losses));
        (earlier.0 < self.losses).then_some(&self.why)
    }

    pub(super) fn begin_sync(&self) -> Reported {
        self.by_sync
    }

    /// The cause of a loss that no `sync` had reported when this one began.
    pub(super) fn report_to_sync(&mut self, earlier: Reported) -> Option<&str> {
        self.by_any_call = Reported(self.losses);
        self.by_sync = Reported(self.losses);
        (earlier.0 < self.losses).then_some(&self.why)
    }
}
