//! Lists the background threads that are using a log.
//!
//! These threads keep the log's files open. When the last handle of a log is dropped, Stonelog
//! waits until these threads have finished. So no open file prevents unmounting the filesystem.
//! Invariant: a thread never waits for itself.

use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use crate::sync::EXPLORED;
use crate::sync::thread::{self, ThreadId};

/// The maximum time to wait for the background threads. A background thread may run a caller's
/// waker. The waker may block until the log is dropped. The timeout breaks this deadlock.
const PATIENCE: Duration = Duration::from_secs(1);

/// See the module's documentation. `state` uses the standard library's lock, even under shuttle.
/// Threads hold this lock only briefly.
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

    /// Accepts no new background threads, and waits until the current ones have finished.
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
        drop(state);
        self.0.left.notify_all();
    }
}
