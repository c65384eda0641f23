//! The module `stonelog._native`. The Python package around it checks arguments, and has the docstrings.
//!
//! Invariants: a thread that waits for the disk or for another thread does not hold the GIL. The library's
//! background threads never take the GIL, so they work while the interpreter is busy or ending.

mod adapters;
mod appender;
mod backups;
#[cfg(unix)]
mod bell;
mod calls;
mod errors;
mod greenlets;
mod jobs;
mod listing;
mod log;
mod pending;
mod queue;
mod reading;
mod records;
mod sleeping;
mod slot;
mod snapshots;
#[cfg(unix)]
mod socket;
mod streams;
mod units;
mod waiting;
mod warnings;

use pyo3::prelude::*;

#[pymodule(gil_used = true)]
mod _native {
    use std::ffi::OsString;

    use pyo3::prelude::*;

    #[cfg(unix)]
    #[pymodule_export]
    use crate::bell::Bell;
    #[pymodule_export]
    use crate::{
        adapters::Internals,
        appender::Appender,
        backups::Backups,
        jobs::Taken,
        listing::Listing,
        log::Log,
        pending::{Pending, Wakes},
        queue::Queue,
        reading::{Batches, Consumer, Follower, Records},
        snapshots::{Snapshot, SnapshotWriter},
        streams::{Pages, Streams},
        waiting::pause,
        warnings::{deliver_warnings, wait_for_warning},
    };

    #[pymodule_init]
    fn init(module: &Bound<'_, PyModule>) -> PyResult<()> {
        crate::warnings::collect();
        module.add("MAX_BATCH_BYTES", stonelog::MAX_BATCH_BYTES)?;
        module.add("VERSION", env!("CARGO_PKG_VERSION"))
    }

    /// Takes over the signals of the process, as the Rust program does.
    #[pyfunction]
    fn run_log_repair(py: Python<'_>, arguments: Vec<OsString>) -> u8 {
        // Without the handler, a second Ctrl-C or SIGTERM still ends the process.
        let _ = ctrlc::set_handler(log_repair::cancel);
        py.detach(|| log_repair::run(arguments, log_repair::Streams::of_process()))
    }

    /// Lets a test see what a bug looks like.
    #[pyfunction]
    fn panic_for_test(py: Python<'_>) -> PyResult<()> {
        crate::calls::blocking(py, || -> stonelog::Result<()> { panic!("a test has asked for this") })
    }
}
