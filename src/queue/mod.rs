//! A durable queue of jobs, in the records of a log.
//!
//! This file and `job` have the public calls. `shared` leads each one to the `writer`, which appends a record
//! and applies it to the state. `stored` has the records, the state, and how an opening rebuilds it.
//!
//! Invariant: a push or an acknowledgement reports success only after its record is durable.

mod job;
mod leftovers;
mod open;
mod options;
mod pushes;
mod pushing;
mod shared;
mod stored;
mod wait;
mod writer;

pub use job::{FailedJob, Job};
pub use options::{QueueOptions, WhenFull};
pub use stored::foreign::ForeignRecords;
pub use stored::stats::{QueueStats, queue_stats};

use std::fmt;
use std::ops::Range;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

#[cfg(doc)]
use crate::error::Error;
use crate::error::Result;
use shared::{Handle, Shared};
use wait::in_background;
use writer::Writer;

/// A durable queue of jobs. A pushed job is handed out until a worker acknowledges it, across any crash.
///
/// ```
/// # fn main() -> stonelog::Result<()> {
/// # let directory = tempfile::tempdir().unwrap();
/// # let directory = directory.path().join("outbox");
/// use std::time::Duration;
/// use stonelog::Queue;
///
/// let queue = Queue::open(&directory)?;
/// queue.push("order 42")?; // on disk when this returns
/// while let Some(job) = queue.take(Duration::ZERO)? {
///     assert_eq!(&*job, b"order 42");
///     job.ack()?; // without this, the job comes again
/// }
/// # queue.close()
/// # }
/// ```
///
/// Clones use the same queue, so threads and tasks can share the work. Their pushes and acknowledgements
/// share syncs. The async forms work on any runtime. The queue is closed when its last clone and its last
/// [`Job`] are dropped.
///
/// The directory is a log, so `log-repair` can check it and back it up. Never append to it as a
/// [`Log`](crate::Log).
#[derive(Clone)]
pub struct Queue {
    handle: Arc<Handle>,
}

impl QueueOptions {
    /// Opens the queue in `directory`, or creates it. The jobs that were running come again.
    ///
    /// A damaged queue repairs itself, and [`Queue::stats`] says what it has lost.
    ///
    /// # Errors
    /// [`Error::Locked`] if the queue is open, and [`Error::NotAQueue`] if the directory has a plain log with
    /// records. [`Error::InvalidOption`] if the size is too small for the jobs that are already there. Also
    /// the errors of [`Options::open`](crate::Options::open).
    pub fn open(self, directory: impl AsRef<Path>) -> Result<Queue> {
        let directory = directory.as_ref();
        let shared = Arc::new(open::open(self, directory).map_err(|error| error.of_queue(directory))?);
        Ok(Queue { handle: Arc::new(Handle { shared }) })
    }
}

impl Queue {
    /// Opens or creates the queue in `directory`, with the default [`QueueOptions`].
    ///
    /// # Errors
    /// See [`QueueOptions::open`].
    pub fn open(directory: impl AsRef<Path>) -> Result<Queue> {
        QueueOptions::new().open(directory)
    }

    /// Fails in a forked child, which must not touch any lock.
    fn shared(&self) -> Result<&Arc<Shared>> {
        self.handle.shared.log.core()?;
        Ok(&self.handle.shared)
    }

    /// Adds a job, and returns its id. Ids rise with each push. The job is durable when this call returns.
    ///
    /// # Errors
    /// After [`Error::TooLarge`], [`Error::QueueFull`], [`Error::NoSpace`] or [`Error::Closed`], the job is
    /// not in the queue. After [`Error::Poisoned`] or [`Error::Io`], it may be there when you open the queue
    /// again.
    pub fn push(&self, job: impl AsRef<[u8]>) -> Result<u64> {
        Ok(self.push_slices(&[job.as_ref()])?.start)
    }

    /// Adds several jobs with one sync, and returns their ids. A crash keeps all of them or none.
    ///
    /// # Errors
    /// See [`Queue::push`].
    pub fn push_batch(&self, jobs: impl IntoIterator<Item = impl AsRef<[u8]>>) -> Result<Range<u64>> {
        let jobs: Vec<_> = jobs.into_iter().collect();
        self.push_slices(&slices(&jobs))
    }

    fn push_slices(&self, jobs: &[&[u8]]) -> Result<Range<u64>> {
        let shared = self.shared()?;
        shared.options.check_sizes(jobs)?;
        let pushed = pushing::push(shared, jobs, shared.patience())?;
        let pushed = pushed.ok_or_else(|| shared.no_room())?;
        shared.shared_with_waiters(pushed.ticket.map_or(Ok(()), |ticket| ticket.wait().map(drop)))?;
        Ok(pushed.ids)
    }

    /// Like [`Queue::push`], without blocking the thread. If the future is dropped, the job may be in the
    /// queue or not. Jobs are stored in the order in which their futures are first polled.
    ///
    /// # Errors
    /// See [`Queue::push`].
    pub async fn push_async(&self, job: impl AsRef<[u8]>) -> Result<u64> {
        Ok(self.push_copies(vec![job.as_ref().to_vec()]).await?.start)
    }

    /// Like [`Queue::push_batch`], without blocking the thread.
    ///
    /// # Errors
    /// See [`Queue::push`].
    pub async fn push_batch_async(
        &self,
        jobs: impl IntoIterator<Item = impl AsRef<[u8]>>,
    ) -> Result<Range<u64>> {
        let jobs = jobs.into_iter().map(|job| job.as_ref().to_vec()).collect();
        self.push_copies(jobs).await
    }

    async fn push_copies(&self, jobs: Vec<Vec<u8>>) -> Result<Range<u64>> {
        push_within(self, jobs, self.handle.shared.patience()).await
    }

    /// Hands out the oldest job that can run. Returns `None` if there is none within `timeout`.
    /// `Duration::MAX` waits for ever.
    ///
    /// At most 100,000 jobs can be running, delayed or failed at once. At that limit, new jobs wait.
    ///
    /// # Errors
    /// [`Error::Closed`] when another thread [closes](Queue::close) the queue. [`Error::QueueFull`] if all of
    /// those 100,000 have failed, unless the queue drops its oldest jobs. Also [`Error::Poisoned`], and errors
    /// of the disk. A damaged job gives no error: the queue [counts it](QueueStats::lost), and goes on.
    pub fn take(&self, timeout: Duration) -> Result<Option<Job>> {
        let shared = self.shared()?;
        let claim = shared.takers.wait(timeout, || shared.try_take())?;
        Ok(claim.map(|claim| Job::new(claim, self.handle.clone())))
    }

    /// Like [`Queue::take`], without blocking the thread. Dropping the future costs no job and no attempt.
    ///
    /// # Errors
    /// See [`Queue::take`].
    pub async fn take_async(&self, timeout: Duration) -> Result<Option<Job>> {
        let shared = self.shared()?;
        let taking = shared.clone();
        let claim = shared.takers.wait_async(&shared.log, timeout, move || taking.try_take()).await?;
        Ok(claim.map(|claim| Job::new(claim, self.handle.clone())))
    }

    /// Lists the jobs that were set aside after their [last attempt](QueueOptions::max_attempts), oldest
    /// first. They count towards the size until you retry or discard them. The list ends after an error.
    pub fn failed(&self) -> impl Iterator<Item = Result<FailedJob>> + Send + use<> {
        let handle = self.handle.clone();
        let mut from = Some(0);
        std::iter::from_fn(move || {
            let id = from.take()?;
            let failed = handle.shared.call(|writer| writer.failed_from(id)).transpose()?;
            from = failed.as_ref().ok().map(|failed| failed.job.header.id + 1);
            Some(failed.map(|failed| FailedJob::of(&failed)))
        })
    }

    /// Gives failed jobs all their attempts again. Returns how many of `ids` were failed jobs. The change is
    /// durable when this call returns.
    ///
    /// # Errors
    /// See [`Job::ack`]. Some of the jobs may have changed.
    pub fn retry_failed(&self, ids: impl IntoIterator<Item = u64>) -> Result<u64> {
        self.change_failed(&mut ids.into_iter(), Writer::retry_failed)
    }

    /// Removes failed jobs for ever. Returns how many of `ids` were failed jobs. The change is durable when
    /// this call returns.
    ///
    /// # Errors
    /// See [`Job::ack`]. Some of the jobs may be gone.
    pub fn discard_failed(&self, ids: impl IntoIterator<Item = u64>) -> Result<u64> {
        self.change_failed(&mut ids.into_iter(), Writer::discard_failed)
    }

    fn change_failed(
        &self,
        ids: &mut dyn Iterator<Item = u64>,
        change: fn(&mut Writer, u64) -> Result<bool>,
    ) -> Result<u64> {
        let shared = self.shared()?;
        let mut changed = 0;
        // The iterator may call the queue, so the lock is free between two ids.
        for id in ids {
            changed += u64::from(shared.call(|writer| change(writer, id))?);
        }
        shared.shared_with_waiters(shared.log.sync())?;
        Ok(changed)
    }

    /// Returns the counts of the jobs, and the age of the oldest one.
    ///
    /// # Errors
    /// [`Error::Closed`], [`Error::Poisoned`] and [`Error::Io`].
    pub fn stats(&self) -> Result<QueueStats> {
        self.shared()?.call(Writer::stats)
    }

    /// Like [`Queue::stats`], without blocking the thread.
    ///
    /// # Errors
    /// See [`Queue::stats`].
    pub async fn stats_async(&self) -> Result<QueueStats> {
        let shared = self.shared()?.clone();
        in_background(&self.handle.shared.log, move || shared.call(Writer::stats)).await
    }

    /// Closes the queue for all clones. Waiting calls return [`Error::Closed`]. The jobs that workers still
    /// have come again when the queue is opened.
    ///
    /// # Errors
    /// See [`Log::close`](crate::Log::close).
    pub fn close(&self) -> Result<()> {
        self.shared()?.close()
    }
}

/// Like [`Queue::push_batch_async`], but waits for room as long as the caller says.
///
/// # Errors
/// See [`Queue::push`].
pub async fn push_within(queue: &Queue, jobs: Vec<Vec<u8>>, patience: Duration) -> Result<Range<u64>> {
    let shared = queue.shared()?;
    shared.options.check_sizes(&slices(&jobs))?;
    let pushed = pushing::push_async(shared, jobs, patience).await?;
    let pushed = pushed.ok_or_else(|| shared.no_room())?;
    if let Some(ticket) = pushed.ticket {
        shared.shared_with_waiters(ticket.await)?;
    }
    Ok(pushed.ids)
}

fn slices(jobs: &[impl AsRef<[u8]>]) -> Vec<&[u8]> {
    jobs.iter().map(AsRef::as_ref).collect()
}

impl fmt::Debug for Queue {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Queue")
            .field("directory", &self.handle.shared.log.directory())
            .finish_non_exhaustive()
    }
}
