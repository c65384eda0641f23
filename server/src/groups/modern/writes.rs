//! The writes of one consumer group to the registry, and the requests that wait for them.
//!
//! Invariant: only one write is under way. Each has only the members that have changed. So if one failed and
//! the next one did not, the registry could have two owners for a partition.

use std::collections::BTreeSet;
use std::time::Duration;

use tokio::sync::oneshot;
use tokio::time::Instant;

use crate::protocol::codes::Code;

/// The pause after a failed write.
const PAUSE: Duration = Duration::from_secs(1);

type Waiter = oneshot::Sender<Result<(), Code>>;
/// It ends without a result if the node stops being the coordinator.
pub type Written = oneshot::Receiver<Result<(), Code>>;

#[derive(Debug)]
struct Write {
    /// It tells this write from one of a deleted group with the same name.
    number: u64,
    waiters: Vec<Waiter>,
}

#[derive(Debug, Default)]
pub struct Writes {
    /// The members whose values must go with the next write, although that has not changed them.
    pub unwritten_members: BTreeSet<String>,
    under_way: Option<Write>,
    /// Those of the next write.
    waiters: Vec<Waiter>,
    paused_until: Option<Instant>,
}

impl Writes {
    pub fn is_under_way(&self) -> bool {
        self.under_way.is_some()
    }

    pub fn may_begin(&self, now: Instant) -> bool {
        !self.is_under_way() && self.paused_until.is_none_or(|end| now >= end)
    }

    pub fn begin(&mut self, number: u64) {
        debug_assert!(!self.is_under_way());
        self.under_way = Some(Write { number, waiters: std::mem::take(&mut self.waiters) });
    }

    /// Waits until the registry has all changes so far. `has_more` says whether some need another write.
    pub fn wait(&mut self, has_more: bool) -> Written {
        let (waiter, written) = oneshot::channel();
        match &mut self.under_way {
            _ if has_more => self.waiters.push(waiter),
            Some(write) => write.waiters.push(waiter),
            None => tell(vec![waiter], Ok(())),
        }
        written
    }

    pub fn finish(&mut self, number: u64, outcome: Result<(), Code>, now: Instant) {
        let Some(write) = self.under_way.take_if(|write| write.number == number) else { return };
        tell(write.waiters, outcome);
        if outcome.is_err() {
            tell(std::mem::take(&mut self.waiters), outcome);
            self.paused_until = Some(now + PAUSE);
        }
    }

    pub fn drop_waiters(&mut self) {
        self.waiters.clear();
        if let Some(write) = &mut self.under_way {
            write.waiters.clear();
        }
    }
}

fn tell(waiters: Vec<Waiter>, outcome: Result<(), Code>) {
    for waiter in waiters {
        // Its client may be gone.
        let _ = waiter.send(outcome);
    }
}
