//! Writes and reads snapshots.
//!
//! Invariant: only `commit` publishes a snapshot. A writer that is dropped leaves the log as it was.

use std::io::{Read, Write};
use std::sync::Arc;

use pyo3::prelude::*;

use crate::calls::blocking;
use crate::slot::Slot;

const UNUSABLE: &str = "this snapshot is closed, or another thread is using it";
const MOST_READ_BYTES: usize = 1 << 20;

#[pyclass(frozen, module = "stonelog._native")]
pub struct SnapshotWriter {
    writer: Arc<Slot<stonelog::SnapshotWriter>>,
}

impl SnapshotWriter {
    pub fn new(writer: stonelog::SnapshotWriter) -> SnapshotWriter {
        SnapshotWriter { writer: Slot::new(writer, UNUSABLE) }
    }
}

#[pymethods]
impl SnapshotWriter {
    fn write(&self, py: Python<'_>, data: &[u8]) -> PyResult<()> {
        let mut writer = self.writer.lend()?;
        blocking(py, || writer.value().write_all(data))
    }

    fn commit(&self, py: Python<'_>, truncate: bool) -> PyResult<()> {
        let writer = self.writer.take()?;
        blocking(py, || if truncate { writer.commit_and_truncate() } else { writer.commit() })
    }

    fn close(&self, py: Python<'_>) -> PyResult<()> {
        self.writer.empty(py)
    }
}

#[pyclass(frozen, module = "stonelog._native")]
pub struct Snapshot {
    #[pyo3(get)]
    offset: u64,
    snapshot: Arc<Slot<stonelog::Snapshot>>,
}

impl Snapshot {
    pub fn new(snapshot: stonelog::Snapshot) -> Snapshot {
        Snapshot { offset: snapshot.offset(), snapshot: Slot::new(snapshot, UNUSABLE) }
    }
}

#[pymethods]
impl Snapshot {
    fn read(&self, py: Python<'_>, most: usize) -> PyResult<Vec<u8>> {
        let mut snapshot = self.snapshot.lend()?;
        let mut bytes = vec![0; most.min(MOST_READ_BYTES)];
        let count = blocking(py, || snapshot.value().read(&mut bytes))?;
        bytes.truncate(count);
        Ok(bytes)
    }

    fn close(&self, py: Python<'_>) -> PyResult<()> {
        self.snapshot.empty(py)
    }
}
