//! The jobs that one take has got.
//!
//! Invariant: a job is removed from its place before the GIL is released, so only one thread can end it.

use std::sync::Arc;

use pyo3::prelude::*;
use pyo3::types::PyBytes;
use stonelog::Job;
use stonelog::internals::put_back;

use crate::calls::blocking;
use crate::errors::Failure;
use crate::pending::Pending;
use crate::sleeping::sleep_on;
use crate::slot::Slot;
use crate::units::{Seconds, duration};
use crate::waiting::waiting;

const HAS_ENDED: &str = "this job was already acknowledged or given back";

/// The id, the attempts and the bytes.
type Content<'py> = (u64, u32, Bound<'py, PyBytes>);
/// The same for many jobs. A tuple for each would keep Python's garbage collector busy.
type Columns<'py> = (Vec<u64>, Vec<u32>, Vec<Bound<'py, PyBytes>>);

#[pyclass(frozen, module = "stonelog._native")]
pub struct Taken {
    /// A job that has ended leaves its place empty.
    places: Arc<Slot<Vec<Option<Job>>>>,
}

impl Taken {
    pub fn new(jobs: Vec<Job>) -> Taken {
        Taken { places: Slot::new(jobs.into_iter().map(Some).collect(), HAS_ENDED) }
    }

    fn of_next(job: Option<Job>) -> Taken {
        Taken::new(Vec::from_iter(job))
    }

    /// Removes the job in this place, or all for `None`, as far as they have not ended.
    pub fn remove_any(&self, place: Option<usize>) -> Result<Vec<Job>, Failure> {
        self.places.change(|places| match place {
            Some(place) => places.get_mut(place).and_then(Option::take).into_iter().collect(),
            None => std::mem::take(places).into_iter().flatten().collect(),
        })
    }

    pub fn remove(&self, place: usize) -> Result<Job, Failure> {
        self.remove_any(Some(place))?.pop().ok_or(Failure::Unusable(HAS_ENDED))
    }

    fn extension(
        &self,
        place: usize,
    ) -> Result<impl Future<Output = stonelog::Result<()>> + Send + use<>, Failure> {
        let call = self.places.change(|places| places.get(place)?.as_ref().map(Job::extend_async))?;
        call.ok_or(Failure::Unusable(HAS_ENDED))
    }
}

impl Drop for Taken {
    /// The slot would release the GIL, which is slow among many threads. Only a running job needs that.
    fn drop(&mut self) {
        let have_all_ended = self.places.change(|places| places.iter().all(Option::is_none));
        if matches!(have_all_ended, Ok(true)) {
            drop(self.places.take_if_any());
        }
    }
}

#[pymethods]
impl Taken {
    fn first<'py>(&self, py: Python<'py>) -> PyResult<Option<Content<'py>>> {
        let content = |job: &Job| (job.id(), job.attempts(), PyBytes::new(py, job));
        Ok(self.places.change(|places| places.iter().flatten().next().map(content))?)
    }

    fn columns<'py>(&self, py: Python<'py>) -> PyResult<Columns<'py>> {
        let content = |job: &Job| (job.id(), job.attempts(), PyBytes::new(py, job));
        Ok(self.places.change(|places| places.iter().flatten().map(content).collect())?)
    }

    fn has(&self, place: usize) -> PyResult<bool> {
        Ok(self.places.change(|places| places.get(place).is_some_and(Option::is_some))?)
    }

    fn ack(&self, py: Python<'_>, place: usize) -> PyResult<()> {
        let job = self.remove(place)?;
        waiting(py, move || job.ack())
    }

    /// For the end of a `with` block, whose body may have ended the job.
    fn ack_if_running(&self, py: Python<'_>, place: usize) -> PyResult<()> {
        let Some(job) = self.places.change(|places| places.get_mut(place)?.take())? else { return Ok(()) };
        waiting(py, move || job.ack())
    }

    fn start_ack(&self, place: usize) -> PyResult<Pending> {
        Ok(Pending::new(self.remove(place)?.ack_async()))
    }

    fn ack_and_take(&self, py: Python<'_>, place: usize) -> PyResult<Taken> {
        let job = self.remove(place)?;
        waiting(py, move || job.ack_and_take()).map(Taken::of_next)
    }

    fn start_ack_and_take(&self, place: usize) -> PyResult<Pending> {
        let call = self.remove(place)?.ack_and_take_async();
        Ok(Pending::new(async { call.await.map(Taken::of_next) }))
    }

    fn retry_after(&self, py: Python<'_>, place: usize, delay: Seconds) -> PyResult<()> {
        let job = self.remove(place)?;
        waiting(py, move || job.retry_after(duration(delay)))
    }

    fn start_retry_after(&self, place: usize, delay: Seconds) -> PyResult<Pending> {
        Ok(Pending::new(self.remove(place)?.retry_after_async(duration(delay))))
    }

    fn fail(&self, py: Python<'_>, place: usize, reason: String) -> PyResult<()> {
        let job = self.remove(place)?;
        waiting(py, move || job.fail(reason))
    }

    fn start_fail(&self, place: usize, reason: String) -> PyResult<Pending> {
        Ok(Pending::new(self.remove(place)?.fail_async(reason)))
    }

    fn set_aside(&self, py: Python<'_>, place: usize, reason: String) -> PyResult<()> {
        let job = self.remove(place)?;
        waiting(py, move || job.set_aside(reason))
    }

    fn start_set_aside(&self, place: usize, reason: String) -> PyResult<Pending> {
        Ok(Pending::new(self.remove(place)?.set_aside_async(reason)))
    }

    fn extend(&self, py: Python<'_>, place: usize) -> PyResult<()> {
        sleep_on(py, self.extension(place)?)
    }

    fn start_extend(&self, place: usize) -> PyResult<Pending> {
        Ok(Pending::new(self.extension(place)?))
    }

    /// Returns a job to its place, and its attempt does not count. It does not wait for the disk.
    fn put_back(&self, py: Python<'_>, place: usize) -> PyResult<()> {
        let job = self.remove(place)?;
        blocking(py, || {
            put_back(job);
            Ok::<(), Failure>(())
        })
    }

    /// Lets one job or all fail, unless they have ended. It does not wait for the disk.
    fn release(&self, py: Python<'_>, place: Option<usize>, reason: String) -> PyResult<()> {
        // A forked child must be able to leave a `with` block.
        let jobs = self.remove_any(place).unwrap_or_default();
        blocking(py, || {
            jobs.into_iter().for_each(|job| drop(job.fail_async(&reason)));
            Ok::<(), Failure>(())
        })
    }
}
