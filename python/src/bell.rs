//! Wakes an event loop that watches descriptors, such as Celery's, when a pending call can go on.
//!
//! Invariant: ringing needs neither the GIL nor a thread of Python, and never waits.

use std::os::fd::{AsRawFd, RawFd};
use std::sync::Arc;
use std::task::{Wake, Waker};

use pyo3::prelude::*;

use crate::socket::Pair;

#[pyclass(frozen, module = "stonelog._native")]
pub struct Bell {
    pair: Arc<Pair>,
}

impl Wake for Pair {
    fn wake(self: Arc<Self>) {
        self.ring();
    }
}

impl Bell {
    pub fn waker(&self) -> Waker {
        Waker::from(self.pair.clone())
    }
}

#[pymethods]
impl Bell {
    #[new]
    fn new() -> PyResult<Bell> {
        let pair = Pair::new()?;
        pair.reader.set_nonblocking(true)?;
        Ok(Bell { pair: Arc::new(pair) })
    }

    /// It gets a byte for each ring. The loop reads those before it polls.
    fn fileno(&self) -> RawFd {
        self.pair.reader.as_raw_fd()
    }

    fn ring(&self) {
        self.pair.ring();
    }
}
