//! The calls that can wait for long, but for which the library has no future.
//!
//! Invariant: a greenlet never waits inside the library, because that would stop all others.

use std::future::{pending, poll_fn};
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use pyo3::prelude::*;
use stonelog::internals::Inbox;

use crate::calls::{Deadline, SLICE, blocking, without_panic};
use crate::errors::Failure;
use crate::greenlets;
use crate::sleeping::{sleep_on, sleep_until};
use crate::units::{Seconds, duration};

/// Runs `work`, which waits for a sync or for another process.
pub fn waiting<T: Send + 'static>(
    py: Python<'_>,
    work: impl FnOnce() -> stonelog::Result<T> + Send + 'static,
) -> PyResult<T> {
    if greenlets::can_switch(py)? { on_own_thread(py, work) } else { blocking(py, work) }
}

/// Runs long `work` on a thread of its own. After Ctrl-C, it goes on there until it or the process ends.
pub fn on_own_thread<T: Send + 'static>(
    py: Python<'_>,
    work: impl FnOnce() -> stonelog::Result<T> + Send + 'static,
) -> PyResult<T> {
    let outcomes = Arc::new(Inbox::default());
    let mut unstarted = Some(work);
    let ended = poll_fn(move |context| {
        if let Some(work) = unstarted.take() {
            let inbox = outcomes.clone();
            // `sleep_on` passes the same waker to each poll.
            let waker = context.waker().clone();
            let run = move || {
                inbox.put(without_panic(work));
                waker.wake();
            };
            if let Err(error) = std::thread::Builder::new().name("stonelog-call".to_string()).spawn(run) {
                outcomes.put(Err(Failure::Io(error)));
            }
        }
        outcomes.take_all(Duration::ZERO).pop().map(Ok).map_or(Poll::Pending, Poll::Ready)
    });
    Ok(sleep_on(py, ended)??)
}

/// Calls `open` with short timeouts, while another process has the lock.
pub fn open_when_free<T: Send + 'static>(
    py: Python<'_>,
    deadline: Deadline,
    open: impl FnOnce(Duration) -> stonelog::Result<T> + Clone + Send + 'static,
) -> PyResult<T> {
    loop {
        let open = open.clone();
        let once = move || match open(deadline.left().min(SLICE)) {
            Err(error) if is_locked(&error) && !deadline.has_passed() => Ok(None),
            outcome => outcome.map(Some),
        };
        if let Some(value) = waiting(py, once)? {
            return Ok(value);
        }
        py.check_signals()?;
    }
}

fn is_locked(error: &stonelog::Error) -> bool {
    match error {
        stonelog::Error::Io { source, .. } => source.kind() == std::io::ErrorKind::ResourceBusy,
        other => matches!(other, stonelog::Error::Locked { .. }),
    }
}

/// Like `time.sleep`, but other greenlets also run if gevent has not patched that.
#[pyfunction]
pub fn pause(py: Python<'_>, seconds: Seconds) -> PyResult<()> {
    sleep_until::<()>(py, Deadline::after(duration(seconds)), pending()).map(drop)
}
