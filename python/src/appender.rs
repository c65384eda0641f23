//! The appender of a log that several processes share.
//!
//! Invariant: a forked child can use it, because the library connects anew there.

use std::path::PathBuf;
use std::sync::Arc;

use pyo3::prelude::*;
use pyo3::pybacked::PyBackedBytes;

use crate::log::Settings;
use crate::pending::Pending;
use crate::slot::Slot;
use crate::units::{self, Offsets, duration};
use crate::waiting::{on_own_thread, waiting};

#[pyclass(frozen, module = "stonelog._native")]
pub struct Appender {
    appender: Arc<Slot<stonelog::Appender>>,
}

#[pymethods]
impl Appender {
    #[new]
    fn new(py: Python<'_>, directory: PathBuf, settings: Settings) -> PyResult<Appender> {
        let options = settings.options().lock_timeout(duration(settings.lock_timeout));
        let appender = on_own_thread(py, move || options.open_appender(directory))?;
        Ok(Appender { appender: Slot::inheritable(appender, "the appender is closed. Open it again") })
    }

    fn close(&self, py: Python<'_>) -> PyResult<()> {
        let Some(appender) = self.appender.take_if_any() else { return Ok(()) };
        waiting(py, move || appender.close())
    }

    fn append_batch(
        &self,
        py: Python<'_>,
        records: Vec<PyBackedBytes>,
        expected: Option<u64>,
    ) -> PyResult<Offsets> {
        let appender = self.appender.get()?;
        let offsets = waiting(py, move || match expected {
            Some(expected) => appender.append_at(expected, &records),
            None => appender.append_batch(&records),
        });
        offsets.map(units::offsets)
    }

    fn submit(&self, records: Vec<PyBackedBytes>, expected: Option<u64>) -> PyResult<Pending> {
        let appender = self.appender.get()?;
        Ok(Pending::new(async move {
            let offsets = match expected {
                Some(expected) => appender.append_at_async(expected, records).await,
                None => appender.append_batch_async(records).await,
            };
            offsets.map(units::offsets)
        }))
    }
}
