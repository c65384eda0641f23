//! The queue.
//!
//! Invariant: the library's own pushes never wait for room. Each push here passes its own timeout.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use pyo3::prelude::*;
use pyo3::pybacked::PyBackedBytes;
use stonelog::internals::{QueueInternals, push_within, try_push_with};
use stonelog::{Durability, Error, Job, PushOptions, Pushed, QueueOptions, QueueStats, WhenFull};

use crate::calls::{Deadline, SLICE, blocking};
use crate::errors::Failure;
use crate::greenlets;
use crate::jobs::Taken;
use crate::listing::{Info, Listing, state_named};
use crate::log::{auto_repair, set};
use crate::pending::Pending;
use crate::sleeping::sleep_on;
use crate::slot::Slot;
use crate::units::{Seconds, duration, seconds};
use crate::waiting::{on_own_thread, open_when_free, waiting};
use crate::warnings::woken_by_warnings;

/// The keyword arguments of `Queue`, in a dictionary. `None` is an omitted one.
#[derive(FromPyObject)]
#[pyo3(from_item_all)]
struct Settings {
    #[pyo3(default)]
    max_bytes: Option<u64>,
    #[pyo3(default)]
    when_full: Option<String>,
    #[pyo3(default)]
    max_attempts: Option<u32>,
    #[pyo3(default)]
    resets_max_attempts: bool,
    #[pyo3(default)]
    backoff: Option<(Seconds, Seconds)>,
    #[pyo3(default)]
    time_limit: Option<Seconds>,
    #[pyo3(default)]
    max_tracked_jobs: Option<u64>,
    /// `None` syncs each call.
    interval: Option<Seconds>,
    repairs: bool,
    accepts_loss: bool,
    create: bool,
    shared: bool,
    lock_timeout: Seconds,
    file_mode: Option<u32>,
}

impl Settings {
    fn options(&self) -> Result<QueueOptions, Failure> {
        let when_full = self.when_full.as_deref().map(when_full).transpose()?;
        // Without a given limit, a queue drops nothing. Only a shared one can have a stored limit.
        let has_limit = self.shared || self.max_bytes.is_some() || self.max_tracked_jobs.is_some();
        let when_full = when_full.map(|when_full| match when_full {
            WhenFull::DropOldest if !has_limit => WhenFull::Refuse,
            other => other,
        });
        let mut options = QueueOptions::new().shared(self.shared);
        options = set(options, self.max_bytes, |options, bytes| options.max_bytes(bytes, None));
        options = set(options, when_full, QueueOptions::when_full);
        options = set(options, self.max_attempts, QueueOptions::max_attempts);
        options = set(options, self.max_tracked_jobs, QueueOptions::max_tracked_jobs)
            .auto_repair(auto_repair(self.repairs, self.accepts_loss))
            .create_if_missing(self.create);
        if self.resets_max_attempts {
            options = options.default_max_attempts();
        }
        options = set(options, self.time_limit.map(duration), QueueOptions::time_limit);
        let durability = self.interval.map(duration).map(Durability::Interval);
        options = set(options, durability, QueueOptions::durability);
        if let Some((first, longest)) = self.backoff {
            options = options.backoff(duration(first), duration(longest));
        }
        Ok(set(options, self.file_mode, QueueOptions::file_mode))
    }
}

fn when_full(name: &str) -> Result<WhenFull, Failure> {
    match name {
        "wait" => Ok(WhenFull::Wait(Duration::ZERO)),
        "refuse" => Ok(WhenFull::Refuse),
        "drop_oldest" => Ok(WhenFull::DropOldest),
        other => {
            let why = format!(r#"it is {other:?}. Pass "wait", "refuse" or "drop_oldest""#);
            Err(Error::InvalidOption { option: "when_full", why }.into())
        }
    }
}

/// The delay, the priority and the key.
type HowToPush = (Seconds, i8, Option<PyBackedBytes>);

fn push_options((delay, priority, key): HowToPush) -> PushOptions {
    set(PushOptions::new().delay(duration(delay)).priority(priority), key, PushOptions::key)
}

/// Its id, and whether it is new.
type FirstJob = (u64, bool);

fn first_job(pushed: Pushed) -> FirstJob {
    (pushed.id, pushed.is_new)
}

/// The most jobs, the most bytes, and whether they are only borrowed.
type Wanted = (usize, usize, bool);

async fn take_async(queue: stonelog::Queue, wanted: Wanted, timeout: Duration) -> stonelog::Result<Vec<Job>> {
    match wanted {
        (jobs, bytes, false) => queue.take_batch_async(jobs, bytes, timeout).await,
        (jobs, bytes, true) => queue.borrow_batch_async(jobs, bytes, timeout).await,
    }
}

/// Each names one job of a take, or all of them.
type Places<'py> = Vec<(Bound<'py, Taken>, Option<usize>)>;

fn jobs_in(places: Places<'_>) -> Result<Vec<Job>, Failure> {
    let mut jobs = Vec::new();
    for (taken, place) in places {
        jobs.append(&mut taken.get().remove_any(place)?);
    }
    Ok(jobs)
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
    oldest: Option<Seconds>,
    oldest_due: Option<Seconds>,
    taking_processes: Option<u64>,
}

fn counts(stats: QueueStats) -> Counts {
    Counts {
        waiting: stats.waiting,
        delayed: stats.delayed,
        running: stats.running,
        failed: stats.failed,
        dropped: stats.dropped,
        lost: stats.lost,
        uncounted_losses: stats.uncounted_losses,
        oldest: stats.oldest.map(seconds),
        oldest_due: stats.oldest_due.map(seconds),
        taking_processes: stats.taking_processes,
    }
}

#[pyclass(frozen, module = "stonelog._native")]
pub struct Queue {
    queue: Arc<Slot<stonelog::Queue>>,
}

fn push(
    py: Python<'_>,
    queue: &stonelog::Queue,
    jobs: &[impl AsRef<[u8]> + Sync],
    options: &PushOptions,
    timeout: Duration,
) -> PyResult<Pushed> {
    let at_once = || match try_push_with(queue, jobs.iter().map(AsRef::as_ref).collect(), options) {
        // The second try waits, or gives this error again.
        Err(Error::QueueFull { .. }) => Ok(None),
        outcome => outcome,
    };
    if !greenlets::can_switch(py)?
        && let Some(pushed) = blocking(py, at_once)?
    {
        return Ok(pushed);
    }
    sleep_on(py, push_within(queue, jobs, options, timeout))
}

impl Queue {
    /// Closing either one closes both.
    pub fn share(&self) -> Queue {
        Queue { queue: self.queue.clone() }
    }

    pub fn get(&self) -> Result<stonelog::Queue, Failure> {
        self.queue.get()
    }

    pub fn call<T: Send + 'static>(
        &self,
        py: Python<'_>,
        work: impl FnOnce(&stonelog::Queue) -> stonelog::Result<T> + Send + 'static,
    ) -> PyResult<T> {
        let queue = self.queue.get()?;
        waiting(py, move || work(&queue))
    }
}

#[pymethods]
impl Queue {
    #[new]
    fn new(py: Python<'_>, directory: PathBuf, settings: Settings) -> PyResult<Queue> {
        const IS_CLOSED: &str = "the queue is closed. Open it again";
        let options = settings.options()?;
        let lock_timeout = duration(settings.lock_timeout);
        if settings.shared {
            // Its later calls need the whole timeout, so it cannot wait in slices.
            let queue = on_own_thread(py, move || options.lock_timeout(lock_timeout).open(directory))?;
            return Ok(Queue { queue: Slot::inheritable(queue, IS_CLOSED) });
        }
        let open = move |slice| options.lock_timeout(slice).open(directory);
        let queue = open_when_free(py, Deadline::after(lock_timeout), open)?;
        Ok(Queue { queue: Slot::new(queue, IS_CLOSED) })
    }

    fn close(&self, py: Python<'_>) -> PyResult<()> {
        let Some(queue) = self.queue.take_if_any() else { return Ok(()) };
        waiting(py, move || queue.close())
    }

    fn push(
        &self,
        py: Python<'_>,
        jobs: Vec<PyBackedBytes>,
        how: HowToPush,
        timeout: Seconds,
    ) -> PyResult<FirstJob> {
        push(py, &self.queue.get()?, &jobs, &push_options(how), duration(timeout)).map(first_job)
    }

    /// Without a sync, a list and a tuple of options would be much of the work of a push.
    fn push_plain(&self, py: Python<'_>, job: &[u8]) -> PyResult<u64> {
        Ok(push(py, &self.queue.get()?, &[job], &PushOptions::new(), Duration::MAX)?.id)
    }

    /// Returns `None`, and stores nothing, if a task would have to wait.
    fn push_at_once(
        &self,
        py: Python<'_>,
        jobs: Vec<PyBackedBytes>,
        how: HowToPush,
    ) -> PyResult<Option<FirstJob>> {
        let options = push_options(how);
        Ok(self.queue.call(py, |queue| queue.push_at_once(&jobs, &options))?.map(first_job))
    }

    fn start_push(&self, jobs: Vec<PyBackedBytes>, how: HowToPush, timeout: Seconds) -> PyResult<Pending> {
        let queue = self.queue.get()?;
        let push = async move {
            push_within(&queue, &jobs, &push_options(how), duration(timeout)).await.map(first_job)
        };
        Ok(Pending::new(woken_by_warnings(push)))
    }

    fn take(&self, py: Python<'_>, wanted: Wanted, timeout: Seconds) -> PyResult<Taken> {
        let queue = self.queue.get()?;
        let deadline = Deadline::after(duration(timeout));
        if greenlets::can_switch(py)? {
            return sleep_on(py, take_async(queue, wanted, deadline.left())).map(Taken::new);
        }
        // A busy worker gets its jobs here, without the help of a background thread.
        let mut jobs = blocking(py, || match wanted {
            (jobs, bytes, false) => queue.take_batch(jobs, bytes, deadline.left().min(SLICE)),
            (jobs, bytes, true) => queue.borrow_batch(jobs, bytes, deadline.left().min(SLICE)),
        })?;
        if jobs.is_empty() && !deadline.has_passed() {
            jobs = sleep_on(py, take_async(queue, wanted, deadline.left()))?;
        }
        Ok(Taken::new(jobs))
    }

    fn start_take(&self, wanted: Wanted, timeout: Seconds) -> PyResult<Pending> {
        let take = take_async(self.queue.get()?, wanted, duration(timeout));
        Ok(Pending::new(woken_by_warnings(async { take.await.map(Taken::new) })))
    }

    fn ack(&self, py: Python<'_>, places: Places<'_>) -> PyResult<()> {
        let jobs = jobs_in(places)?;
        self.call(py, |queue| queue.ack_batch(jobs))
    }

    fn start_ack(&self, places: Places<'_>) -> PyResult<Pending> {
        let queue = self.queue.get()?;
        let jobs = jobs_in(places)?;
        Ok(Pending::new(async move { queue.ack_batch_async(jobs).await }))
    }

    fn sync(&self, py: Python<'_>) -> PyResult<()> {
        self.call(py, stonelog::Queue::sync)
    }

    fn start_sync(&self) -> PyResult<Pending> {
        let queue = self.queue.get()?;
        Ok(Pending::new(async move { queue.sync_async().await }))
    }

    /// It never fails and logs nothing, because the handler of a signal calls it.
    fn stop(&self, py: Python<'_>) {
        if let Ok(queue) = self.queue.get() {
            py.detach(move || queue.stop());
        }
    }

    fn cancel(&self, py: Python<'_>, ids: Vec<u64>) -> PyResult<u64> {
        self.call(py, |queue| queue.cancel(ids))
    }

    fn start_cancel(&self, ids: Vec<u64>) -> PyResult<Pending> {
        let queue = self.queue.get()?;
        Ok(Pending::new(async move { queue.cancel_async(ids).await }))
    }

    fn clear(&self, py: Python<'_>) -> PyResult<u64> {
        self.call(py, stonelog::Queue::clear)
    }

    fn start_clear(&self) -> PyResult<Pending> {
        let queue = self.queue.get()?;
        Ok(Pending::new(async move { queue.clear_async().await }))
    }

    fn jobs(&self, state: Option<String>) -> PyResult<Listing> {
        Ok(Listing::of(&self.queue.get()?, state.as_deref().map(state_named).transpose()?))
    }

    fn failed(&self) -> PyResult<Listing> {
        Ok(Listing::of_failed(&self.queue.get()?))
    }

    fn retry_failed(&self, py: Python<'_>, ids: Vec<u64>) -> PyResult<u64> {
        self.call(py, |queue| queue.retry_failed(ids))
    }

    fn discard_failed(&self, py: Python<'_>, ids: Vec<u64>) -> PyResult<u64> {
        self.call(py, |queue| queue.discard_failed(ids))
    }

    fn job(&self, py: Python<'_>, id: u64) -> PyResult<Option<Info>> {
        Ok(self.call(py, move |queue| queue.job(id))?.map(Info))
    }

    fn start_job(&self, id: u64) -> PyResult<Pending> {
        let queue = self.queue.get()?;
        Ok(Pending::new(async move { Ok(queue.job_async(id).await?.map(Info)) }))
    }

    fn run_now(&self, py: Python<'_>, ids: Vec<u64>) -> PyResult<u64> {
        self.call(py, |queue| queue.run_now(ids))
    }

    fn start_run_now(&self, ids: Vec<u64>) -> PyResult<Pending> {
        let queue = self.queue.get()?;
        Ok(Pending::new(async move { queue.run_now_async(ids).await }))
    }

    fn stats(&self, py: Python<'_>) -> PyResult<Counts> {
        self.call(py, stonelog::Queue::stats).map(counts)
    }

    fn identity(&self, py: Python<'_>) -> PyResult<String> {
        self.call(py, stonelog::Queue::identity)
    }

    fn start_stats(&self) -> PyResult<Pending> {
        let queue = self.queue.get()?;
        Ok(Pending::new(async move { queue.stats_async().await.map(counts) }))
    }
}
