//! Decides when an owner that cannot serve all clients hands over. All functions are pure.
//!
//! Invariant: each owner serves for a second at least. So if all are sick, they take turns, and do not spin.

use crate::error::Error;

const SHORTEST_TERM_MILLIS: u64 = 1000;
/// A takeover costs more with more clients.
const TERM_MILLIS_PER_CLIENT: u64 = 5;
/// A shortage often ends by itself.
const GRACE_MILLIS: u64 = 300;

/// The last error of each duty, until that succeeds again.
#[derive(Default)]
pub(super) struct Failures {
    pub(super) listen: Option<Error>,
    pub(super) accept: Option<Error>,
    pub(super) census: Option<Error>,
    /// It stays, because the call may be waiting for the next owner.
    pub(super) call: Option<Error>,
}

impl Failures {
    pub(super) fn any(&self) -> Option<&Error> {
        [&self.call, &self.accept, &self.listen, &self.census].into_iter().flatten().next()
    }

    /// A failure from which another client suffers.
    fn harmful(&self, others: Others) -> Option<&Error> {
        let has_absent = others.has_absent || self.census.is_some();
        // A successor would have the same disk, and might not even open the log.
        let listen = self.listen.as_ref().filter(|error| !error.is_no_space());
        let to_absent = self.accept.as_ref().or(listen).filter(|_| has_absent);
        let to_connected = self.census.as_ref().filter(|_| others.connected > 0);
        self.call.as_ref().or(to_absent).or(to_connected)
    }
}

/// The clients besides the owner's own.
#[derive(Clone, Copy)]
pub(super) struct Others {
    pub(super) connected: usize,
    /// Whether one lives, and is not connected.
    pub(super) has_absent: bool,
}

pub(super) struct Health {
    pub(super) failures: Failures,
    serves_since: u64,
    harms_since: Option<u64>,
}

impl Health {
    pub(super) fn new(clock_millis: u64) -> Health {
        Health { failures: Failures::default(), serves_since: clock_millis, harms_since: None }
    }

    pub(super) fn reason_to_hand_over(&mut self, others: Others, clock_millis: u64) -> Option<Error> {
        let harmful = self.failures.harmful(others);
        self.harms_since = harmful.map(|_| self.harms_since.unwrap_or(clock_millis));
        let term = SHORTEST_TERM_MILLIS + TERM_MILLIS_PER_CLIENT * others.connected as u64;
        let due_at = (self.harms_since? + GRACE_MILLIS).max(self.serves_since + term);
        harmful.filter(|_| due_at <= clock_millis).cloned()
    }
}
