//! The queue and its jobs.
//!
//! Invariant: the library's own pushes never wait for room. Each push here passes its own timeout.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use pyo3::prelude::*;
use pyo3::pybacked::PyBackedBytes;
use pyo3::types::PyBytes;
use stonelog::internals::push_within;
use stonelog::{Error, QueueOptions, WhenFull};

use crate::calls::{Deadline, SLICE, blocking, is_locked, retrying};
use crate::errors::Failure;
use crate::log::set;
use crate::pending::Pending;
use crate::sleeping::sleep_on;
use crate::slot::Slot;
use crate::units::{self, Offsets, Seconds, duration};
use crate::warnings::woken_by_warnings;

/// The keyword arguments of `Queue`, in a dictionary.
#[derive(FromPyObject)]
#[pyo3(from_item_all)]
struct Settings {
    max_bytes: Option<u64>,
    when_full: String,
    max_attempts: u32,
    lock_timeout: Seconds,
    file_mode: Option<u32>,
}

impl Settings {
    fn when_full(&self) -> Result<WhenFull, Failure> {
        match self.when_full.as_str() {
            "wait" => Ok(WhenFull::Wait(Duration::ZERO)),
            "refuse" => Ok(WhenFull::Refuse),
            "drop_oldest" => Ok(WhenFull::DropOldest),
            other => {
                let why = format!(r#"it is {other:?}. Pass "wait", "refuse" or "drop_oldest""#);
                Err(Error::InvalidOption { option: "when_full", why }.into())
            }
        }
    }
}

#[derive(IntoPyObject)]
struct Counts {
    waiting: u64,
    delayed: u64,
    running: u64,
    failed: u64,
    dropped: u64,
    lost: u64,
    uncounted_losses: u64,
}

#[pyclass(frozen, module = "stonelog._native")]
pub struct Queue {
    queue: Arc<Slot<stonelog::Queue>>,
    waits_for_room: bool,
}

impl Queue {
    fn patience(&self, timeout: Seconds) -> Duration {
        if self.waits_for_room { duration(timeout) } else { Duration::ZERO }
    }
}

fn copies(jobs: &[PyBackedBytes]) -> Vec<Vec<u8>> {
    jobs.iter().map(|job| job.to_vec()).collect()
}

#[pymethods]
impl Queue {
    #[new]
    fn new(py: Python<'_>, directory: PathBuf, settings: Settings) -> PyResult<Queue> {
        let when_full = settings.when_full()?;
        let mut options = QueueOptions::new().max_attempts(settings.max_attempts);
        options = set(options, settings.file_mode, QueueOptions::file_mode);
        if let Some(bytes) = settings.max_bytes {
            options = options.max_bytes(bytes, when_full);
        }
        let open = |slice| options.clone().lock_timeout(slice).open(&directory);
        let queue = retrying(py, Deadline::after(duration(settings.lock_timeout)), is_locked, open)?;
        Ok(Queue {
            queue: Slot::new(queue, "the queue is closed. Open it again"),
            waits_for_room: settings.max_bytes.is_some() && matches!(when_full, WhenFull::Wait(_)),
        })
    }

    fn close(&self, py: Python<'_>) -> PyResult<()> {
        let Some(queue) = self.queue.take_if_any() else { return Ok(()) };
        blocking(py, move || queue.close())
    }

    fn push(&self, py: Python<'_>, jobs: Vec<PyBackedBytes>, timeout: Seconds) -> PyResult<Offsets> {
        let queue = self.queue.get()?;
        let patience = self.patience(timeout);
        let at_once = || match queue.push_batch(&jobs) {
            Err(Error::QueueFull { .. }) if !patience.is_zero() => Ok(None),
            outcome => outcome.map(Some),
        };
        let ids = match blocking(py, at_once)? {
            Some(ids) => ids,
            None => sleep_on(py, push_within(&queue, copies(&jobs), patience))?,
        };
        Ok(units::offsets(ids))
    }

    fn start_push(&self, jobs: Vec<PyBackedBytes>, timeout: Seconds) -> PyResult<Pending> {
        let queue = self.queue.get()?;
        let patience = self.patience(timeout);
        let push = async move { push_within(&queue, copies(&jobs), patience).await.map(units::offsets) };
        Ok(Pending::new(woken_by_warnings(push)))
    }

    fn take(&self, py: Python<'_>, timeout: Seconds) -> PyResult<Option<Job>> {
        let queue = self.queue.get()?;
        let deadline = Deadline::after(duration(timeout));
        // A busy worker gets its job here, without the help of a background thread.
        let mut job = blocking(py, || queue.take(deadline.left().min(SLICE)))?;
        if job.is_none() && !deadline.has_passed() {
            job = sleep_on(py, queue.take_async(deadline.left()))?;
        }
        Ok(job.map(Job::new))
    }

    fn start_take(&self, timeout: Seconds) -> PyResult<Pending> {
        let queue = self.queue.get()?;
        let take = async move { Ok(queue.take_async(duration(timeout)).await?.map(Job::new)) };
        Ok(Pending::new(woken_by_warnings(take)))
    }

    fn failed(&self) -> PyResult<FailedJobs> {
        let jobs: Failed = Box::new(self.queue.get()?.failed());
        Ok(FailedJobs { jobs: Slot::new(jobs, "another thread is reading these jobs") })
    }

    fn retry_failed(&self, py: Python<'_>, ids: Vec<u64>) -> PyResult<u64> {
        self.queue.call(py, |queue| queue.retry_failed(ids))
    }

    fn discard_failed(&self, py: Python<'_>, ids: Vec<u64>) -> PyResult<u64> {
        self.queue.call(py, |queue| queue.discard_failed(ids))
    }

    /// The second part is the age of the oldest job.
    fn stats(&self, py: Python<'_>) -> PyResult<(Counts, Option<Seconds>)> {
        let stats = self.queue.call(py, stonelog::Queue::stats)?;
        let counts = Counts {
            waiting: stats.waiting,
            delayed: stats.delayed,
            running: stats.running,
            failed: stats.failed,
            dropped: stats.dropped,
            lost: stats.lost,
            uncounted_losses: stats.uncounted_losses,
        };
        Ok((counts, stats.oldest.map(|age| age.as_secs_f64())))
    }
}

type Failed = Box<dyn Iterator<Item = stonelog::Result<stonelog::FailedJob>> + Send>;

#[pyclass(frozen, module = "stonelog._native")]
pub struct FailedJobs {
    jobs: Arc<Slot<Failed>>,
}

#[pymethods]
impl FailedJobs {
    /// The id, the attempts and the bytes.
    fn next(&self, py: Python<'_>) -> PyResult<Option<(u64, u32, Vec<u8>)>> {
        let mut jobs = self.jobs.lend()?;
        let job = blocking(py, || jobs.value().next().transpose())?;
        Ok(job.map(|job| (job.id, job.attempts, job.bytes)))
    }
}

#[pyclass(frozen, module = "stonelog._native")]
pub struct Job {
    job: Arc<Slot<stonelog::Job>>,
}

impl Job {
    fn new(job: stonelog::Job) -> Job {
        Job { job: Slot::new(job, "this job was already acknowledged or given back") }
    }
}

#[pymethods]
impl Job {
    /// The id, the attempts and the bytes.
    fn content<'py>(&self, py: Python<'py>) -> PyResult<(u64, u32, Bound<'py, PyBytes>)> {
        let mut loan = self.job.lend()?;
        let job = loan.value();
        Ok((job.id(), job.attempts(), PyBytes::new(py, job)))
    }

    fn ack(&self, py: Python<'_>) -> PyResult<()> {
        let job = self.job.take()?;
        blocking(py, || job.ack())
    }

    fn start_ack(&self) -> PyResult<Pending> {
        Ok(Pending::new(self.job.take()?.ack_async()))
    }

    fn retry_after(&self, py: Python<'_>, delay: Seconds) -> PyResult<()> {
        let job = self.job.take()?;
        blocking(py, || job.retry_after(duration(delay)))
    }

    fn start_retry_after(&self, delay: Seconds) -> PyResult<Pending> {
        Ok(Pending::new(self.job.take()?.retry_after_async(duration(delay))))
    }

    /// Gives the job back, unless it has ended. It does not wait for the disk.
    fn release(&self, py: Python<'_>) -> PyResult<()> {
        self.job.empty(py)
    }
}
