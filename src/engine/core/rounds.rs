//! Lets one background thread commit for all logs of a journal that are ready.
//!
//! Otherwise, each log would wake a worker, which would sleep again until the journal's sync has ended.
//! Invariant: a log that asks during a round is in the next one.

use std::sync::{Arc, Weak};

use crate::engine::pool::busy_threads::Users;
use crate::engine::pool::threads::{Pool, Task};
use crate::engine::write::Writer;
use crate::engine::write::together::commit_together;
use crate::support::sync::atomic::{AtomicBool, Ordering};
use crate::support::sync::{Mutex, lock};

/// The first logs of a round wait until the last one has written. So a round has a limit.
const MOST_LOGS: usize = 512;

/// The logs of one journal that wait for a commit.
pub(crate) struct Rounds {
    ready: Mutex<Vec<Arc<Seat>>>,
    task: Arc<Task>,
}

/// One log.
struct Seat {
    writer: Box<dyn Fn() -> Option<Arc<Writer>> + Send + Sync>,
    users: Arc<Users>,
    is_ready: AtomicBool,
}

impl Rounds {
    pub(crate) fn on(pool: Arc<Pool>) -> Arc<Rounds> {
        Arc::new_cyclic(|this: &Weak<Rounds>| {
            let this = this.clone();
            let task = Task::new(pool, move || this.upgrade().iter().for_each(|rounds| rounds.run()));
            Rounds { ready: Mutex::default(), task }
        })
    }

    /// Returns the function by which a log asks for a commit. `writer` gives its writer while it exists.
    pub(super) fn seat(
        self: Arc<Rounds>,
        writer: impl Fn() -> Option<Arc<Writer>> + Send + Sync + 'static,
        users: Arc<Users>,
    ) -> Box<dyn Fn() + Send + Sync> {
        let seat = Arc::new(Seat { writer: Box::new(writer), users, is_ready: AtomicBool::new(false) });
        Box::new(move || {
            if !seat.is_ready.swap(true, Ordering::AcqRel) {
                lock(&self.ready).push(seat.clone());
                self.task.demand();
            }
        })
    }

    fn run(&self) {
        let seats = self.take_ready();
        // A log is in use until this thread has dropped its writer. So `writers` is declared last.
        let mut uses = Vec::with_capacity(seats.len());
        let mut writers = Vec::with_capacity(seats.len());
        for seat in seats {
            // A swap, so that this thread sees what the log did before it asked.
            seat.is_ready.swap(false, Ordering::AcqRel);
            if let Some(using) = seat.users.enter() {
                uses.push(using);
                writers.extend((seat.writer)());
            }
        }
        commit_together(&writers);
    }

    fn take_ready(&self) -> Vec<Arc<Seat>> {
        let mut ready = lock(&self.ready);
        let count = ready.len().min(MOST_LOGS);
        let seats = ready.drain(..count).collect();
        if !ready.is_empty() {
            self.task.demand();
        }
        seats
    }
}
