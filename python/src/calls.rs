//! The ways in which Python calls the library.
//!
//! Invariant: each call releases the GIL, and turns a panic into a usual exception.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::time::{Duration, Instant};

use pyo3::prelude::*;

use crate::errors::Failure;
use crate::warnings::deliver_warnings;

/// Python handles a signal only between two slices of a wait.
pub const SLICE: Duration = Duration::from_millis(50);

pub fn without_panic<T, E: Into<Failure>>(work: impl FnOnce() -> Result<T, E>) -> Result<T, Failure> {
    match catch_unwind(AssertUnwindSafe(work)) {
        Ok(outcome) => outcome.map_err(Into::into),
        Err(panic) => Err(Failure::of_panic(panic.as_ref())),
    }
}

/// Runs `work`, which waits for nothing but the disk.
pub fn blocking<T: Send, E: Into<Failure>>(
    py: Python<'_>,
    work: impl FnOnce() -> Result<T, E> + Send,
) -> PyResult<T> {
    let outcome = py.detach(|| without_panic(work));
    if let Err(interruption) = deliver_warnings(py) {
        // As if the signal had come right after the call. Dropping the value can close a log.
        py.detach(|| drop(outcome));
        return Err(interruption);
    }
    outcome.map_err(|failure| failure.into_exception(py))
}

/// The end of a timeout.
#[derive(Clone, Copy)]
pub struct Deadline(Option<Instant>);

impl Deadline {
    pub fn after(timeout: Duration) -> Deadline {
        Deadline(Instant::now().checked_add(timeout))
    }

    pub fn left(self) -> Duration {
        self.0.map_or(Duration::MAX, |end| end.saturating_duration_since(Instant::now()))
    }

    pub fn has_passed(self) -> bool {
        self.left().is_zero()
    }
}

/// Calls `wait` with short timeouts until it has a value. Returns `None` when the deadline has passed.
pub fn in_slices<T: Send, E: Into<Failure>>(
    py: Python<'_>,
    deadline: Deadline,
    mut wait: impl FnMut(Duration) -> Result<Option<T>, E> + Send,
) -> PyResult<Option<T>> {
    loop {
        let value = blocking(py, || wait(deadline.left().min(SLICE)))?;
        if value.is_some() || deadline.has_passed() {
            return Ok(value);
        }
        py.check_signals()?;
    }
}
