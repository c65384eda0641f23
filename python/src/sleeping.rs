//! Lets a thread or a greenlet of Python sleep until a future can go on, with no timer.
//!
//! Invariant: the main thread sleeps in a call that a signal ends, so Ctrl-C still works. Where there is no
//! such call, it wakes after each slice.

use std::sync::Arc;
use std::task::{Context, Poll, Wake, Waker};
use std::time::Duration;

use pyo3::prelude::*;
use stonelog::internals::Inbox;

use crate::calls::{Deadline, SLICE, blocking};
use crate::errors::Failure;
use crate::greenlets::{self, Greenlet};
#[cfg(unix)]
use crate::socket;
use crate::warnings::woken_by_warnings;

pub fn sleep_on<T: Send>(
    py: Python<'_>,
    future: impl Future<Output = stonelog::Result<T>> + Send,
) -> PyResult<T> {
    let value = sleep_until(py, Deadline::after(Duration::MAX), future)?;
    value.ok_or_else(|| Failure::Panic("an endless wait has ended".to_string()).into_exception(py))
}

/// Returns the result of `future`, or `None` when the deadline has passed.
pub fn sleep_until<T: Send>(
    py: Python<'_>,
    deadline: Deadline,
    future: impl Future<Output = stonelog::Result<T>> + Send,
) -> PyResult<Option<T>> {
    if greenlets::can_switch(py)? {
        let greenlet = Greenlet::current(py)?;
        return poll_until(py, deadline, future, &greenlet.waker()?, |time| greenlet.sleep(time));
    }
    let sleeper = Arc::new(Sleeper::of_this_thread(py)?);
    poll_until(py, deadline, future, &Waker::from(sleeper.clone()), |time| {
        py.detach(|| sleeper.sleep(time));
        Ok(())
    })
}

fn poll_until<T: Send>(
    py: Python<'_>,
    deadline: Deadline,
    future: impl Future<Output = stonelog::Result<T>> + Send,
    waker: &Waker,
    sleep: impl Fn(Duration) -> PyResult<()>,
) -> PyResult<Option<T>> {
    let process = std::process::id();
    let mut future = Box::pin(woken_by_warnings(future));
    loop {
        let value = blocking(py, || match future.as_mut().poll(&mut Context::from_waker(waker)) {
            Poll::Ready(outcome) => outcome.map(Some),
            Poll::Pending => Ok(None),
        })?;
        if value.is_some() || deadline.has_passed() {
            return Ok(value);
        }
        py.check_signals()?;
        let slept = sleep(deadline.left());
        // Unlike a thread, a greenlet lives on in a forked child. But the call belongs to the parent.
        if std::process::id() != process {
            std::mem::forget(future);
            return slept.and(Err(Failure::Forked.into()));
        }
        slept?;
        // Before the next poll, so that an interrupted take costs no attempt.
        py.check_signals()?;
    }
}

enum Sleeper {
    Parked {
        wakes: Inbox<()>,
        longest: Duration,
    },
    #[cfg(unix)]
    Reading(socket::Pair),
}

impl Sleeper {
    fn of_this_thread(py: Python<'_>) -> PyResult<Sleeper> {
        let parked = |longest| Sleeper::Parked { wakes: Inbox::default(), longest };
        if !py.import("stonelog._tasks")?.call_method0("handles_signals")?.is_truthy()? {
            return Ok(parked(Duration::MAX));
        }
        // This fails if the process has too many open files.
        #[cfg(unix)]
        if let Ok(pair) = socket::Pair::new() {
            return Ok(Sleeper::Reading(pair));
        }
        Ok(parked(SLICE))
    }

    fn sleep(&self, time: Duration) {
        match self {
            Sleeper::Parked { wakes, longest } => drop(wakes.take_all(time.min(*longest))),
            #[cfg(unix)]
            Sleeper::Reading(pair) => pair.sleep(time),
        }
    }
}

impl Wake for Sleeper {
    fn wake(self: Arc<Self>) {
        match &*self {
            Sleeper::Parked { wakes, .. } => wakes.put(()),
            #[cfg(unix)]
            Sleeper::Reading(pair) => pair.ring(),
        }
    }
}
