//! Lets the other greenlets of gevent run while one waits. `stonelog/_greenlets.py` is the other half.
//!
//! Invariant: while a greenlet sleeps, it holds no lock, and no thread borrows from its stack. Other greenlets
//! use the same addresses then.

use std::task::Waker;
use std::time::Duration;

use pyo3::intern;
use pyo3::prelude::*;
use pyo3::sync::PyOnceLock;
use pyo3::types::PyDict;

use crate::pending::Wakes;

const OTHER_HALF: &str = "stonelog._greenlets";

/// Whether the caller is a greenlet that should let others run. Without gevent, it runs no Python code.
pub fn can_switch(py: Python<'_>) -> PyResult<bool> {
    static MODULES: PyOnceLock<Py<PyDict>> = PyOnceLock::new();
    let modules = MODULES.import(py, "sys", "modules")?;
    if !modules.contains(intern!(py, "gevent"))? {
        return Ok(false);
    }
    // An interpreter that ends removes its modules.
    match modules.get_item(OTHER_HALF)? {
        Some(module) if !module.is_none() => module.call_method0("can_switch")?.is_truthy(),
        _ => Ok(false),
    }
}

/// The calling greenlet, for the time of one call.
pub struct Greenlet<'py>(Bound<'py, PyAny>);

impl<'py> Greenlet<'py> {
    pub fn current(py: Python<'py>) -> PyResult<Greenlet<'py>> {
        py.import(OTHER_HALF)?.call_method0("Sleeper").map(Greenlet)
    }

    pub fn waker(&self) -> PyResult<Waker> {
        let (wakes, number): (Bound<'_, Wakes>, u64) = self.0.call_method0("register")?.extract()?;
        Ok(wakes.get().waker(number))
    }

    /// Fails if the greenlet is killed meanwhile, or if a `gevent.Timeout` expires.
    pub fn sleep(&self, time: Duration) -> PyResult<()> {
        self.0.call_method1("sleep", (time.as_secs_f64(),)).map(drop)
    }
}
