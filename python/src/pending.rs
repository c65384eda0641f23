//! Lets asyncio poll the library's futures. `stonelog/_tasks.py` is the other half.
//!
//! Invariant: a waker only sends a number. A Python thread receives it, and wakes the event loop.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Wake, Waker};
use std::time::Duration;

use pyo3::IntoPyObjectExt;
use pyo3::prelude::*;
use stonelog::internals::Inbox;

use crate::calls::blocking;
use crate::slot::Slot;

/// A result that becomes a Python object when the GIL is held again.
type Output = Box<dyn FnOnce(Python<'_>) -> PyResult<Py<PyAny>> + Send>;
type Work = Pin<Box<dyn Future<Output = stonelog::Result<Output>> + Send>>;

/// The numbers of the calls that can go on.
#[pyclass(frozen, module = "stonelog._native")]
pub struct Wakes {
    numbers: Arc<Inbox<u64>>,
}

impl Wakes {
    pub fn waker(&self, number: u64) -> Waker {
        Waker::from(Arc::new(NumberWaker { numbers: self.numbers.clone(), number }))
    }
}

#[pymethods]
impl Wakes {
    #[new]
    fn new() -> Wakes {
        Wakes { numbers: Arc::default() }
    }

    /// Waits for at least one number.
    fn receive(&self, py: Python<'_>) -> Vec<u64> {
        py.detach(|| self.numbers.take_all(Duration::MAX))
    }
}

struct NumberWaker {
    numbers: Arc<Inbox<u64>>,
    number: u64,
}

impl Wake for NumberWaker {
    fn wake(self: Arc<Self>) {
        self.numbers.put(self.number);
    }
}

/// One async call.
#[pyclass(frozen, module = "stonelog._native")]
pub struct Pending {
    work: Arc<Slot<Work>>,
}

impl Pending {
    pub fn new<T>(future: impl Future<Output = stonelog::Result<T>> + Send + 'static) -> Pending
    where
        T: for<'py> IntoPyObject<'py> + Send + 'static,
    {
        let work: Work = Box::pin(async move {
            let value = future.await?;
            let output: Output = Box::new(move |py| value.into_py_any(py));
            Ok(output)
        });
        Pending { work: Slot::new(work, "this call has ended") }
    }

    fn poll_for(&self, py: Python<'_>, waker: &Waker) -> PyResult<Option<(Py<PyAny>,)>> {
        let mut work = self.work.lend()?;
        let poll = || match work.value().as_mut().poll(&mut Context::from_waker(waker)) {
            Poll::Ready(outcome) => outcome.map(Some),
            Poll::Pending => Ok(None),
        };
        let Some(output) = blocking(py, poll)? else { return Ok(None) };
        Ok(Some((output(py)?,)))
    }
}

#[pymethods]
impl Pending {
    /// Returns the result in a tuple. Otherwise returns `None`, and `wakes` gets `number` later.
    fn poll(&self, py: Python<'_>, wakes: &Wakes, number: u64) -> PyResult<Option<(Py<PyAny>,)>> {
        self.poll_for(py, &wakes.waker(number))
    }

    /// Like `poll`, but rings `bell`.
    #[cfg(unix)]
    fn poll_with(&self, py: Python<'_>, bell: &crate::bell::Bell) -> PyResult<Option<(Py<PyAny>,)>> {
        self.poll_for(py, &bell.waker())
    }

    fn cancel(&self, py: Python<'_>) -> PyResult<()> {
        self.work.empty(py)
    }
}
