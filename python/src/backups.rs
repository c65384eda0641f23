//! Backups in a directory.
//!
//! Invariant: each copy runs on a thread of its own, because it can take longer than Ctrl-C may wait.

use std::path::PathBuf;

use pyo3::prelude::*;
use stonelog::RestorePoint;

use crate::log::{Log, set};
use crate::units::{self, Micros, Offsets, Seconds, duration};
use crate::waiting::on_own_thread;

/// The number, the offsets, and the offsets that are missing.
type Copied = (u64, Offsets, Offsets);

fn copied(backup: stonelog::Backup) -> Copied {
    (backup.number, units::offsets(backup.offsets), units::offsets(backup.missed))
}

#[pyclass(frozen, module = "stonelog._native")]
pub struct Backups {
    directory: PathBuf,
    keep: Option<Seconds>,
}

impl Backups {
    fn open(&self) -> stonelog::Backups {
        set(stonelog::Backups::new(&self.directory), self.keep.map(duration), stonelog::Backups::keep)
    }
}

#[pymethods]
impl Backups {
    #[new]
    fn new(directory: PathBuf, keep: Option<Seconds>) -> Backups {
        Backups { directory, keep }
    }

    fn save(&self, py: Python<'_>, log: &Log, force: bool) -> PyResult<Copied> {
        let backups = self.open().force(force);
        let log = log.log.get()?;
        on_own_thread(py, move || backups.save(&log).map(copied))
    }

    /// The time is in milliseconds, and 0 if it is unknown.
    fn list(&self, py: Python<'_>) -> PyResult<Vec<(u64, Offsets, u64)>> {
        let backups = self.open();
        let all = on_own_thread(py, move || backups.list())?.into_iter();
        Ok(all.map(|backup| (backup.number, units::offsets(backup.offsets), backup.made_millis)).collect())
    }

    fn restore(
        &self,
        py: Python<'_>,
        directory: PathBuf,
        number: Option<u64>,
        offset: Option<u64>,
        time: Option<Micros>,
    ) -> PyResult<Copied> {
        let mut point = number.map_or_else(RestorePoint::newest, RestorePoint::backup);
        point = set(point, offset, RestorePoint::offset);
        point = set(point, time.map(units::time), RestorePoint::time);
        let backups = self.open();
        on_own_thread(py, move || backups.restore(directory, point).map(copied))
    }

    fn verify(&self, py: Python<'_>) -> PyResult<()> {
        let backups = self.open();
        on_own_thread(py, move || match backups.verify(None)?.damage.into_iter().next() {
            Some(damage) => Err(damage.into()),
            None => Ok(()),
        })
    }
}
