//! Lists the background threads that are using a log.
//!
//! While a background thread uses a log, the log's files stay open, and the filesystem cannot be
//! unmounted. So when the log's last handle is dropped, `drop` waits for the background threads.
//! Invariant: if a background thread drops the last handle, `drop` waits only for the other
//! threads.

use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use crate::support::sync::EXPLORED;
use crate::support::sync::thread::{self, ThreadId};

/// The maximum time that `drop` waits for the background threads. The timeout prevents a deadlock.
/// A background thread can call the application's `Waker`, which might block until `drop` returns.
const PATIENCE: Duration = Duration::from_secs(1);

/// The background threads that are using a log. The mutex `state` is locked only briefly. It is
/// always a `std::sync::Mutex`, even in `shuttle` tests.
#[derive(Default)]
pub(crate) struct Users {
    state: Mutex<State>,
    left: Condvar,
}

#[derive(Default)]
struct State {
    threads: Vec<ThreadId>,
    ended: bool,
}

/// A guard that a background thread holds while it uses a log.
pub(crate) struct Use(Arc<Users>);

impl Users {
    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Registers this thread as a user of the log. Returns `None` if the last handle of the log was
    /// already dropped.
    pub(crate) fn enter(self: &Arc<Self>) -> Option<Use> {
        let mut state = self.lock();
        if state.ended {
            return None;
        }
        state.threads.push(thread::current().id());
        Some(Use(self.clone()))
    }

    /// Makes all future `enter` calls return `None`. Waits for the background threads that are
    /// still using the log.
    pub(crate) fn end(&self) {
        let me = thread::current().id();
        let mut state = self.lock();
        state.ended = true;
        if !EXPLORED {
            let others = |state: &mut State| state.threads.iter().any(|thread| *thread != me);
            drop(self.left.wait_timeout_while(state, PATIENCE, others));
        }
    }
}

impl Drop for Use {
    fn drop(&mut self) {
        let (me, mut state) = (thread::current().id(), self.0.lock());
        if let Some(place) = state.threads.iter().position(|thread| *thread == me) {
            state.threads.swap_remove(place);
        }
        // Only `end` waits. A notification costs a system call, even if nobody waits.
        if state.ended {
            self.0.left.notify_all();
        }
    }
}
