//! The calls of a queue that only the package's own worker and back ends make.
//!
//! Invariant: a wait takes no job, so dropping it costs nothing.

use std::future::poll_fn;
use std::task::Poll;

use pyo3::prelude::*;
use stonelog::WhenFull;
use stonelog::internals::{Lateness, QueueInternals};

use crate::calls::blocking;
use crate::jobs::Taken;
use crate::pending::Pending;
use crate::queue::Queue;
use crate::sleeping::sleep_on;
use crate::units::{Seconds, duration, seconds};
use crate::warnings::woken_by_warnings;

#[derive(IntoPyObject)]
struct Settings {
    max_bytes: Option<u64>,
    when_full: &'static str,
    max_attempts: Option<u32>,
    backoff: Option<(Seconds, Seconds)>,
    time_limit: Option<Seconds>,
    max_tracked_jobs: u64,
}

#[pyclass(frozen, module = "stonelog._native")]
pub struct Internals {
    queue: Queue,
}

#[pymethods]
impl Internals {
    #[new]
    fn new(queue: &Queue) -> Internals {
        Internals { queue: queue.share() }
    }

    fn id_of_key(&self, py: Python<'_>, key: Vec<u8>) -> PyResult<Option<u64>> {
        self.queue.call(py, move |queue| queue.id_of_key(&key))
    }

    fn settings(&self, py: Python<'_>) -> PyResult<Settings> {
        let settings = self.queue.call(py, QueueInternals::settings)?;
        Ok(Settings {
            max_bytes: settings.max_bytes,
            when_full: match settings.when_full {
                WhenFull::Refuse => "refuse",
                WhenFull::DropOldest => "drop_oldest",
                _ => "wait",
            },
            max_attempts: settings.max_attempts,
            backoff: settings.backoff.map(|(first, longest)| (seconds(first), seconds(longest))),
            time_limit: settings.time_limit.map(seconds),
            max_tracked_jobs: settings.max_tracked_jobs,
        })
    }

    fn start_wait(&self, timeout: Seconds) -> PyResult<Pending> {
        let queue = self.queue.get()?;
        Ok(Pending::new(woken_by_warnings(async move { queue.wait_for_job(duration(timeout)).await })))
    }

    /// Returns the place of a queue that has a job.
    #[staticmethod]
    fn wait_any(py: Python<'_>, queues: Vec<Bound<'_, Queue>>, timeout: Seconds) -> PyResult<Option<usize>> {
        let queues = queues.iter().map(|queue| queue.get().get()).collect::<Result<Vec<_>, _>>()?;
        let mut waits: Vec<_> =
            queues.iter().map(|it| Some(Box::pin(it.wait_for_job(duration(timeout))))).collect();
        let first = poll_fn(|context| {
            for (place, wait) in waits.iter_mut().enumerate() {
                match wait.as_mut().map(|wait| wait.as_mut().poll(context)) {
                    Some(Poll::Ready(Ok(false))) => *wait = None,
                    Some(Poll::Ready(outcome)) => return Poll::Ready(outcome.map(|_| Some(place))),
                    Some(Poll::Pending) | None => {}
                }
            }
            let has_ended =
                waits.iter().all(Option::is_none) || queues.iter().any(stonelog::Queue::is_stopped);
            if has_ended { Poll::Ready(Ok(None)) } else { Poll::Pending }
        });
        sleep_on(py, first)
    }

    fn step_back(&self, py: Python<'_>, steps_back: bool) -> PyResult<()> {
        self.queue.call(py, move |queue| queue.step_back(steps_back))
    }

    fn ask_to_serve(&self, py: Python<'_>) -> PyResult<()> {
        let queue = self.queue.get()?;
        blocking(py, move || queue.ask_to_serve())
    }

    fn check_presence(&self, py: Python<'_>) -> PyResult<()> {
        let queue = self.queue.get()?;
        blocking(py, move || queue.check_presence())
    }

    fn keep_endings(&self) -> PyResult<()> {
        self.queue.get()?.keep_endings();
        Ok(())
    }

    fn supervise(&self, py: Python<'_>, token: u64) -> PyResult<()> {
        self.queue.call(py, move |queue| queue.supervise(token))
    }

    /// The late job, if there is one, and the time that the worker has left.
    fn seize_late(&self, py: Python<'_>, token: u64) -> PyResult<(Taken, Seconds)> {
        let (jobs, left) = match self.queue.call(py, move |queue| queue.seize_late(token))? {
            Lateness::AskAgainIn(time) => (Vec::new(), seconds(time)),
            Lateness::Seized(job) => (vec![job], 0.0),
            Lateness::Expired => (Vec::new(), 0.0),
        };
        Ok((Taken::new(jobs), left))
    }

    fn time_out(&self, py: Python<'_>, taken: &Taken, place: usize) -> PyResult<()> {
        let job = taken.remove(place)?;
        self.queue.call(py, |queue| queue.time_out(job))
    }
}
