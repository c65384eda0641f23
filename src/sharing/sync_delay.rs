//! Delays the owner's next sync briefly, so that more calls share it. All functions are pure.
//!
//! A busy client calls again right after its answer. If the fastest one started the next sync, the others would
//! miss it. So the owner expects back whom the last sync has answered, and serves their takes meanwhile.
//!
//! Invariants: it decides only when a sync starts. That is at most [`LONGEST_MICROS`] after the last has ended.

use std::collections::BTreeMap;

use super::service::Needs;
use crate::support::mutant::{self, Mutant};

const LONGEST_MICROS: u64 = 2000;
/// The bounds of the wait for the next expected call. Between them, it is as long as the last sync.
const SHORTEST_GAP_MICROS: u64 = 50;
const LONGEST_GAP_MICROS: u64 = 1000;
/// A client that is always late delays one in this many of its syncs.
const MOST_SKIPPED: u32 = 64;

/// How a connection has come back so far.
#[derive(Default)]
struct Backoff {
    /// It doubles when the connection is late, and halves when it is in time.
    penalty: u32,
    /// After this many more answers, it is expected again.
    skipped: u32,
}

/// All times are microseconds of the host.
#[derive(Default)]
pub(super) struct SyncDelay {
    /// How many calls each connection is expected to make.
    expected: BTreeMap<u64, u32>,
    backoffs: BTreeMap<u64, Backoff>,
    gap: u64,
    synced_at: u64,
    heard_at: u64,
}

impl SyncDelay {
    pub(super) fn ends_at(&self) -> u64 {
        if self.expected.is_empty() || mutant::on(Mutant::SharingSyncUndelayed) {
            return 0;
        }
        (self.heard_at + self.gap).min(self.synced_at + LONGEST_MICROS)
    }

    pub(super) fn note_call(&mut self, connection: u64, needs: Needs, clock: u64) {
        let Some(calls) = self.expected.get_mut(&connection) else { return };
        self.heard_at = clock;
        // After a take, the acknowledgement is still to come.
        if needs != Needs::Write {
            *calls -= 1;
        }
        if *calls == 0 {
            self.expected.remove(&connection);
            self.backoffs.entry(connection).or_default().penalty /= 2;
        }
    }

    /// `answered` has a connection for each answer.
    pub(super) fn note_sync(&mut self, answered: impl Iterator<Item = u64>, duration: u64, clock: u64) {
        while let Some((late, _)) = self.expected.pop_first() {
            let backoff = self.backoffs.entry(late).or_default();
            backoff.penalty = (backoff.penalty * 2).clamp(1, MOST_SKIPPED);
            backoff.skipped = if mutant::on(Mutant::SharingLateAwaited) { 0 } else { backoff.penalty };
        }
        for connection in answered {
            match &mut self.backoffs.entry(connection).or_default().skipped {
                0 => *self.expected.entry(connection).or_default() += 1,
                skipped => *skipped -= 1,
            }
        }
        self.gap = duration.clamp(SHORTEST_GAP_MICROS, LONGEST_GAP_MICROS);
        self.synced_at = clock;
        self.heard_at = clock;
    }

    pub(super) fn forget(&mut self, connection: u64) {
        self.expected.remove(&connection);
        self.backoffs.remove(&connection);
    }
}
