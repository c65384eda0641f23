//! A durable queue of jobs, in the records of a log.
//!
//! This file and `job` have the public calls. Each is a command of `request`. `handle` leads it through `local`,
//! or through `remote` if the queue is shared, to `waiting` and the `writer`. That appends a record and applies
//! it to the state. `stored` has the records, the state, and how an opening rebuilds it.
//!
//! Invariant: a push or an acknowledgement reports success only after its record is durable. If its opening has
//! an interval, the system must have the record.

mod adapters;
mod claim;
mod handle;
mod identity;
mod job;
mod leftovers;
mod local;
mod open;
mod operator;
mod options;
mod pages;
mod push_options;
mod recovering;
mod remote;
mod report;
mod request;
mod settings;
mod stored;
mod waiting;
mod writer;

pub use adapters::{Lateness, QueueInternals, push_within, put_back, try_push_with};
pub use job::{Job, pushed_millis};
pub use operator::{Forwarded, OutsideJobs, open_for_forwarder, open_for_operator};
pub use options::QueueOptions;
pub use push_options::{PushOptions, Pushed};
pub use recovering::{Recovering, dismiss_losses};
pub use remote::visit::{running_jobs_of_owner, stats_of_owner};
pub use report::{QueueReport, QueueSettings, missing_jobs, queue_report};
pub use settings::WhenFull;
pub use stored::foreign::ForeignRecords;
pub use stored::list::{JobInfo, JobState};
pub use stored::losses::OpenLosses;
pub use stored::missing::{Gap, MissingJobs};
pub(crate) use stored::recognise::is_queue;
pub use stored::stats::{QueueStats, queue_stats};

use std::fmt;
use std::ops::Range;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

#[cfg(doc)]
use crate::error::Error;
use crate::error::Result;
use crate::sharing::{Mode, now};
use handle::Handle;
use pages::{JobStream, Jobs};
use request::{Change, Push, Take};
use stored::list::{PAGE_JOBS, Query};

/// A durable job queue. The queue hands out each job until a worker acknowledges it, across any
/// crash. Delivery is at least once, so a job must be safe to run twice.
///
/// ```
/// # fn main() -> stonelog::Result<()> {
/// # let directory = tempfile::tempdir().unwrap();
/// # let directory = directory.path().join("outbox");
/// use std::time::Duration;
/// use stonelog::QueueOptions;
///
/// let queue = QueueOptions::new()
///     .backoff(Duration::from_secs(1), Duration::from_secs(600)) // a failed job pauses
///     .open(&directory)?;
/// queue.push("order 42")?; // on disk when this returns
/// while let Some(job) = queue.take(Duration::ZERO)? {
///     assert_eq!(&*job, b"order 42");
///     job.ack()?; // without this, the job comes again
/// }
/// # queue.close()
/// # }
/// ```
///
/// Each call of `open` returns a *handle*, which threads and tasks share by cloning it. Concurrent
/// pushes and acknowledgements share their syncs (group commit). The methods that end in `_async`
/// work on any runtime. A handle is closed when its last clone and its last [`Job`] are dropped. To
/// use a queue from several processes, see [`QueueOptions::shared`].
///
/// The queue's directory is a log, so `log-repair` can check it and back it up. A
/// [`Log`](crate::Log) refuses to append to it. On Unix, if the directory is deleted or replaced,
/// all calls return [`Error::Io`] with the kind `NotFound` within 10 seconds, and you must open the
/// queue again.
///
/// In the repository, `docs/library/QUEUE.md` is the introduction, and `docs/library/QUEUE-GUARANTEES.md`
/// lists every promise with its exceptions.
///
/// # A full queue or disk
///
/// Finishing a job also takes disk space, so the queue keeps a *reserve*, and accepts a push only
/// while that reserve is large enough to finish every job. The reserve is about two segments, plus
/// up to three times the largest job. If less than 32 MiB are available to a queue that has no such
/// reserve yet, the queue uses smaller segments.
///
/// Each attempt to run a job writes a small record, so a very large number of attempts could use up
/// the reserve. Before that happens, one call rewrites the backlog to free the space, and other
/// calls wait until the rewrite is done.
///
/// # Memory
///
/// Memory use grows only with the number of [tracked jobs](QueueOptions::max_tracked_jobs), and
/// with the gaps that tracked and cancelled jobs leave among the others. The queue remembers
/// untracked jobs as ranges of consecutive ids, at about 100 bytes for each range. Opening the
/// queue replays about 256 KiB of records, or 256 bytes for each tracked job.
///
/// # Long calls
///
/// Calls also do the queue's housekeeping: they copy old jobs so that their segments can be freed,
/// and they write the checkpoints from which the queue is next opened. A call normally does up to
/// about 1 MiB of either kind of work, unless the call is that large itself. To keep calls short in
/// a queue with a size limit, let delayed and failed jobs take at most 70 % of `max_bytes`.
#[derive(Clone)]
pub struct Queue {
    handle: Arc<Handle>,
}

impl QueueOptions {
    /// Opens the queue in `directory`, or creates it. Jobs that were running when their process
    /// ended are handed out again.
    ///
    /// A queue with damaged jobs still opens, logs an error, and counts those jobs in
    /// [`Queue::stats`]. A repair with a backup brings them back. To keep that repair possible, the
    /// queue frees space only when it has no room left, or when it could free 256 MiB. Once it has
    /// deleted the damaged segment, `log-repair queue recover` pushes them again from a backup. If
    /// the queue is too damaged to open at all, it [repairs itself](QueueOptions::auto_repair) only
    /// if that loses nothing.
    ///
    /// # Errors
    /// - [`Error::Locked`] if the queue is already open, unless both handles are shared.
    /// - [`Error::NotAQueue`] if the directory contains a plain log with records.
    /// - [`Error::Damaged`] if a store is missing, or if a repair could lose something.
    /// - [`Error::InvalidOption`] if `max_bytes` or `max_tracked_jobs` is too small for the jobs
    ///   that the queue already has.
    /// - The errors of [`Options::open`](crate::Options::open).
    pub fn open(self, directory: impl AsRef<Path>) -> Result<Queue> {
        let directory = directory.as_ref();
        let handle = Handle::open(self, directory).map_err(|error| error.of_directory(directory))?;
        Ok(Queue { handle: Arc::new(handle) })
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

    /// Adds a job to the queue, and returns its id. The job is durable when this call returns,
    /// unless the handle syncs [at an interval](QueueOptions::durability). Ids increase with each
    /// push, and can have gaps after a crash.
    ///
    /// If the queue is full and pushes wait for room, they are served in the order of their
    /// arrival.
    ///
    /// # Errors
    /// - After [`Error::TooLarge`], [`Error::QueueFull`], [`Error::NoSpace`] or [`Error::Closed`],
    ///   the job is not in the queue.
    /// - After [`Error::Poisoned`] or [`Error::Io`], the job may be there when you open the queue
    ///   again.
    /// - After [`Error::Unanswered`], the job may have been stored too.
    pub fn push(&self, job: impl AsRef<[u8]>) -> Result<u64> {
        Ok(self.push_with(job, &PushOptions::new())?.id)
    }

    /// Adds several jobs with one sync, and returns their ids. The batch is atomic: after a crash,
    /// the queue has either all of its jobs or none.
    ///
    /// # Errors
    /// See [`Queue::push`].
    pub fn push_batch(&self, jobs: impl IntoIterator<Item = impl AsRef<[u8]>>) -> Result<Range<u64>> {
        self.push_batch_with(jobs, &PushOptions::new())
    }

    /// Like [`Queue::push`], with a delay, a priority or a deduplication key. If another job
    /// already has the key, the call stores nothing, and that job is as durable as a new one would
    /// be.
    ///
    /// # Errors
    /// - [`Error::InvalidOption`] if the key or the delay is invalid.
    /// - [`Error::QueueFull`] if the queue is at
    ///   [`max_tracked_jobs`](QueueOptions::max_tracked_jobs).
    /// - The errors of [`Queue::push`].
    pub fn push_with(&self, job: impl AsRef<[u8]>, options: &PushOptions) -> Result<Pushed> {
        now(self.handle.push(Push::new([job.as_ref()], options), self.handle.patience, Mode::Blocking))
    }

    /// Like [`Queue::push_batch`], but gives all the jobs the same delay and priority.
    ///
    /// # Errors
    /// [`Error::InvalidOption`] if the options have a key, because a batch cannot have one. See
    /// also [`Queue::push_with`].
    pub fn push_batch_with(
        &self,
        jobs: impl IntoIterator<Item = impl AsRef<[u8]>>,
        options: &PushOptions,
    ) -> Result<Range<u64>> {
        let jobs: Vec<_> = jobs.into_iter().collect();
        now(self.handle.push_batch(Push::new(jobs.iter().map(AsRef::as_ref), options), Mode::Blocking))
    }

    /// Like [`Queue::push`], without blocking the thread. Jobs are stored in the order in which
    /// their futures are first polled. If you drop the future, the job may or may not be in the
    /// queue.
    ///
    /// # Errors
    /// See [`Queue::push`].
    pub async fn push_async(&self, job: impl AsRef<[u8]>) -> Result<u64> {
        Ok(self.push_with_async(job, &PushOptions::new()).await?.id)
    }

    /// Like [`Queue::push_batch`], without blocking the thread.
    ///
    /// # Errors
    /// See [`Queue::push`].
    pub async fn push_batch_async(
        &self,
        jobs: impl IntoIterator<Item = impl AsRef<[u8]>>,
    ) -> Result<Range<u64>> {
        self.push_batch_with_async(jobs, &PushOptions::new()).await
    }

    /// Like [`Queue::push_with`], without blocking the thread.
    ///
    /// # Errors
    /// See [`Queue::push_with`].
    pub async fn push_with_async(&self, job: impl AsRef<[u8]>, options: &PushOptions) -> Result<Pushed> {
        let push = Push::copied(&[job.as_ref()], options)?;
        self.handle.push(push, self.handle.patience, Mode::Async).await
    }

    /// Like [`Queue::push_batch_with`], without blocking the thread.
    ///
    /// # Errors
    /// See [`Queue::push_batch_with`].
    pub async fn push_batch_with_async(
        &self,
        jobs: impl IntoIterator<Item = impl AsRef<[u8]>>,
        options: &PushOptions,
    ) -> Result<Range<u64>> {
        let push = Push::copied(&Vec::from_iter(jobs), options)?;
        self.handle.push_batch(push, Mode::Async).await
    }

    /// Takes the next job: the oldest of the jobs that are ready and have the highest priority.
    /// Returns `None` if no job becomes available within `timeout`, or after [`Queue::stop`]. With
    /// `Duration::MAX`, the call waits indefinitely.
    ///
    /// The timeout limits only the wait for a job. Like every blocking call, a take can also wait
    /// for the disk, or for another call that is freeing space. In an event loop, use
    /// [`Queue::take_async`] or a separate thread.
    ///
    /// With a [backoff](QueueOptions::backoff), a retry is ordered by the time at which its backoff
    /// ends. If the queue is at [`max_tracked_jobs`](QueueOptions::max_tracked_jobs), it hands out
    /// only jobs that are already tracked.
    ///
    /// # Jobs that a crash has interrupted
    ///
    /// With a backoff, each job that was running during a crash is a *suspect*. The queue runs a
    /// suspect alone among the jobs of its handle, so that another crash shows which job is the
    /// cause. Other takes on the same handle can therefore get nothing for up to 10 seconds before
    /// the suspect starts, and for up to 10 seconds while it runs. So `None` does not prove that no
    /// job is waiting. `docs/library/QUEUE-GUARANTEES.md` gives the limits of this isolation.
    ///
    /// # Errors
    /// - [`Error::Closed`] if another thread [closes](Queue::close) the queue.
    /// - [`Error::QueueFull`] if failed jobs alone fill `max_tracked_jobs`, unless the queue is set
    ///   to drop its oldest jobs.
    /// - [`Error::Poisoned`], and errors of the disk.
    ///
    /// A damaged job causes no error. The queue skips it, and [counts it as lost](QueueStats::lost)
    /// until a repair brings it back.
    pub fn take(&self, timeout: Duration) -> Result<Option<Job>> {
        let claim = now(self.handle.take(Take::ONE, timeout, Mode::Blocking))?.pop();
        Ok(claim.map(|claim| Job::new(claim, self.handle.clone())))
    }

    /// Like [`Queue::take`], without blocking the thread. It is safe to drop the future, because
    /// that loses no job and uses no attempt.
    ///
    /// # Errors
    /// See [`Queue::take`].
    pub async fn take_async(&self, timeout: Duration) -> Result<Option<Job>> {
        Ok(self.take_jobs(Take::ONE, timeout, Mode::Async).await?.pop())
    }

    /// Like [`Queue::take`], but takes up to `max_jobs` jobs whose total size is at most
    /// `max_bytes`, and at most 64 MiB. The call waits only for the first job, and returns that job
    /// whatever its size. The result is empty if no job becomes available in time.
    ///
    /// Finish the jobs together with [`Queue::ack_batch`], or one by one.
    ///
    /// # Errors
    /// [`Error::InvalidOption`] if `max_jobs` or `max_bytes` is 0. See also [`Queue::take`].
    pub fn take_batch(&self, max_jobs: usize, max_bytes: usize, timeout: Duration) -> Result<Vec<Job>> {
        now(self.take_jobs(Take::counted(max_jobs, max_bytes), timeout, Mode::Blocking))
    }

    /// Like [`Queue::take_batch`], without blocking the thread.
    ///
    /// # Errors
    /// See [`Queue::take_batch`].
    pub async fn take_batch_async(
        &self,
        max_jobs: usize,
        max_bytes: usize,
        timeout: Duration,
    ) -> Result<Vec<Job>> {
        self.take_jobs(Take::counted(max_jobs, max_bytes), timeout, Mode::Async).await
    }

    /// Like [`Queue::take_batch`], for work that can fail through no fault of the jobs, such as an
    /// upload. Borrowing uses no attempt, and has no time limit. If you drop the jobs, or your
    /// process dies, they return to their places in the queue at once. So a single worker gets all
    /// jobs in order, however often it fails.
    ///
    /// # Errors
    /// See [`Queue::take_batch`].
    pub fn borrow_batch(&self, max_jobs: usize, max_bytes: usize, timeout: Duration) -> Result<Vec<Job>> {
        now(self.take_jobs(Take::borrowed(max_jobs, max_bytes), timeout, Mode::Blocking))
    }

    /// Like [`Queue::borrow_batch`], without blocking the thread.
    ///
    /// # Errors
    /// See [`Queue::borrow_batch`].
    pub async fn borrow_batch_async(
        &self,
        max_jobs: usize,
        max_bytes: usize,
        timeout: Duration,
    ) -> Result<Vec<Job>> {
        self.take_jobs(Take::borrowed(max_jobs, max_bytes), timeout, Mode::Async).await
    }

    async fn take_jobs(&self, take: Take, timeout: Duration, mode: Mode) -> Result<Vec<Job>> {
        let claims = self.handle.take(take, timeout, mode).await?;
        Ok(claims.into_iter().map(|claim| Job::new(claim, self.handle.clone())).collect())
    }

    /// Acknowledges several jobs of this queue with one sync. They need not come from the same
    /// take. The call is not atomic, so a crash during it can leave some of the jobs
    /// unacknowledged.
    ///
    /// # Errors
    /// [`Error::JobExpired`] if a job had exceeded its time limit. The other jobs are still
    /// acknowledged. See also [`Job::ack`].
    pub fn ack_batch(&self, jobs: impl IntoIterator<Item = Job>) -> Result<()> {
        now(Job::ack_all(&self.handle, jobs.into_iter().collect(), Mode::Blocking))
    }

    /// Like [`Queue::ack_batch`], without blocking the thread.
    ///
    /// # Errors
    /// See [`Queue::ack_batch`].
    pub async fn ack_batch_async(&self, jobs: impl IntoIterator<Item = Job>) -> Result<()> {
        Job::ack_all(&self.handle, jobs.into_iter().collect(), Mode::Async).await
    }

    /// Stops handing out jobs through this handle and its clones, for a graceful shutdown. From now
    /// on, every take returns no job, including the takes that are already waiting. Workers can
    /// still finish the jobs that they have, and all other calls still work.
    ///
    /// This call does not wait for the workers, and does not affect other processes.
    pub fn stop(&self) {
        self.handle.stop();
    }

    /// Returns whether [`Queue::stop`] has been called. A loop that takes with a timeout must check
    /// this, because a take returns `None` both after its timeout and after a stop.
    pub fn is_stopped(&self) -> bool {
        self.handle.is_stopped()
    }

    /// Looks up a job by its id, without taking it. Returns `None` if the job has ended, or if no
    /// job ever had this id. The call reads only a few records, however long the backlog is.
    ///
    /// # Errors
    /// See [`Queue::stats`].
    pub fn job(&self, id: u64) -> Result<Option<JobInfo>> {
        now(self.handle.job(id, Mode::Blocking))
    }

    /// Like [`Queue::job`], without blocking the thread.
    ///
    /// # Errors
    /// See [`Queue::stats`].
    pub async fn job_async(&self, id: u64) -> Result<Option<JobInfo>> {
        self.handle.job(id, Mode::Async).await
    }

    /// Lists the jobs that are in `state`, or all jobs if `state` is `None`, oldest first. Listing
    /// takes no job, and keeps only about 1 MiB of jobs in memory at a time. The list is not a
    /// snapshot, so it may miss a job that changes meanwhile. The iterator ends after its first
    /// error.
    pub fn jobs(&self, state: Option<JobState>) -> impl Iterator<Item = Result<JobInfo>> + Send + use<> {
        Jobs::new(self.handle.clone(), Query { state, from_id: 0, most_jobs: PAGE_JOBS })
    }

    /// Like [`Queue::jobs`], without blocking the thread.
    pub fn jobs_async(
        &self,
        state: Option<JobState>,
    ) -> impl futures_core::Stream<Item = Result<JobInfo>> + Send + Unpin + use<> {
        JobStream::new(self.handle.clone(), Query { state, from_id: 0, most_jobs: PAGE_JOBS })
    }

    /// Ends the delay or the backoff of these jobs, so that they are ready now. They keep their
    /// priorities and their counts of attempts. Returns how many of `ids` were delayed. The change
    /// is durable when this call returns.
    ///
    /// # Errors
    /// See [`Job::ack`]. After an error, some of the jobs may have changed.
    pub fn run_now(&self, ids: impl IntoIterator<Item = u64>) -> Result<u64> {
        now(self.handle.change(ids.into_iter(), Change::RunNow, Mode::Blocking))
    }

    /// Like [`Queue::run_now`], without blocking the thread.
    ///
    /// # Errors
    /// See [`Queue::run_now`].
    pub async fn run_now_async(&self, ids: impl IntoIterator<Item = u64>) -> Result<u64> {
        let ids: Vec<u64> = ids.into_iter().collect();
        self.handle.change(ids.into_iter(), Change::RunNow, Mode::Async).await
    }

    /// Permanently removes these jobs, and returns how many it has removed. It skips jobs that are
    /// running or have already ended. The change is durable when this call returns.
    ///
    /// # Errors
    /// [`Error::InvalidOption`] if an id has not been given to any job yet. In that case nothing is
    /// cancelled. The call can also return the errors of [`Job::ack`], after which some of the jobs
    /// may be gone.
    pub fn cancel(&self, ids: impl IntoIterator<Item = u64>) -> Result<u64> {
        now(self.handle.cancel(ids.into_iter().collect(), Mode::Blocking))
    }

    /// Like [`Queue::cancel`], without blocking the thread.
    ///
    /// # Errors
    /// See [`Queue::cancel`].
    pub async fn cancel_async(&self, ids: impl IntoIterator<Item = u64>) -> Result<u64> {
        self.handle.cancel(ids.into_iter().collect(), Mode::Async).await
    }

    /// Cancels all waiting, delayed and failed jobs that were pushed before this call, and returns
    /// how many it has cancelled.
    ///
    /// # Errors
    /// See [`Job::ack`]. After an error, some of the jobs may be gone.
    pub fn clear(&self) -> Result<u64> {
        now(self.handle.clear(Mode::Blocking))
    }

    /// Like [`Queue::clear`], without blocking the thread.
    ///
    /// # Errors
    /// See [`Queue::clear`].
    pub async fn clear_async(&self) -> Result<u64> {
        self.handle.clear(Mode::Async).await
    }

    /// Lists the failed jobs (dead letters), oldest first. These are the jobs that were set aside
    /// after their [last attempt](QueueOptions::max_attempts), or by [`Job::set_aside`]. They count
    /// towards `max_bytes` until you retry or discard them. The iterator ends after its first
    /// error.
    pub fn failed(&self) -> impl Iterator<Item = Result<JobInfo>> + Send + use<> {
        // One at a time, so that the list has no job that the caller has just discarded.
        let query = Query { state: Some(JobState::Failed), from_id: 0, most_jobs: 1 };
        Jobs::new(self.handle.clone(), query)
    }

    /// Puts failed jobs back into the queue, each with its full number of attempts. Returns how
    /// many of `ids` were failed jobs. The change is durable when this call returns.
    ///
    /// # Errors
    /// See [`Job::ack`]. After an error, some of the jobs may have changed.
    pub fn retry_failed(&self, ids: impl IntoIterator<Item = u64>) -> Result<u64> {
        now(self.handle.change(ids.into_iter(), Change::RetryFailed, Mode::Blocking))
    }

    /// Permanently removes failed jobs. Returns how many of `ids` were failed jobs. The change is
    /// durable when this call returns.
    ///
    /// # Errors
    /// See [`Job::ack`]. After an error, some of the jobs may be gone.
    pub fn discard_failed(&self, ids: impl IntoIterator<Item = u64>) -> Result<u64> {
        now(self.handle.change(ids.into_iter(), Change::DiscardFailed, Mode::Blocking))
    }

    /// Returns how many jobs are in each state, how long they have waited, and how many processes
    /// are taking jobs.
    ///
    /// # Errors
    /// [`Error::Closed`], [`Error::Poisoned`] and [`Error::Io`].
    pub fn stats(&self) -> Result<QueueStats> {
        now(self.handle.stats(Mode::Blocking))
    }

    /// Like [`Queue::stats`], without blocking the thread.
    ///
    /// # Errors
    /// See [`Queue::stats`].
    pub async fn stats_async(&self) -> Result<QueueStats> {
        self.handle.stats(Mode::Async).await
    }

    /// Returns the queue's identity: 32 hexadecimal digits that distinguish this queue's job ids
    /// from those of any other queue. The identity changes when ids could start to repeat, so a
    /// receiver that skips duplicates must compare both the identity and the id. Read the identity
    /// again for each upload, after you have taken the jobs.
    ///
    /// | after | the identity is |
    /// |---|---|
    /// | a crash, a move of the directory, or a repair that knows what it has lost | the same |
    /// | the loss of all files, a restore of a backup, or a salvage | new |
    /// | damage that changes [`uncounted_losses`](QueueStats::uncounted_losses) | new |
    ///
    /// After the identity has changed, the receiver can get old jobs a second time. The identity is
    /// stored in the queue's files, so create a new queue for each device instead of copying one
    /// with `cp` or in a disk image.
    ///
    /// # Errors
    /// See [`Queue::stats`].
    pub fn identity(&self) -> Result<String> {
        // This comes first, so a shared queue has an owner, which has finished its repairs.
        let losses = self.stats()?.uncounted_losses;
        Ok(self.handle.lineage()?.identity(losses))
    }

    /// Makes all earlier calls durable. You need this only if the handle syncs [at an
    /// interval](QueueOptions::durability).
    ///
    /// # Errors
    /// [`Error::Closed`] and [`Error::Unanswered`]. After [`Error::Poisoned`] or [`Error::Io`], the
    /// calls since the last sync may be lost.
    pub fn sync(&self) -> Result<()> {
        now(self.handle.sync(Mode::Blocking))
    }

    /// Like [`Queue::sync`], without blocking the thread.
    ///
    /// # Errors
    /// See [`Queue::sync`].
    pub async fn sync_async(&self) -> Result<()> {
        self.handle.sync(Mode::Async).await
    }

    /// Syncs the queue, and closes this handle and all its clones. Calls that are waiting return
    /// [`Error::Closed`]. Jobs that workers have not finished are handed out again, as after a
    /// crash. The other processes of a shared queue keep running.
    ///
    /// # Errors
    /// See [`Log::close`](crate::Log::close) and [`Queue::sync`].
    pub fn close(&self) -> Result<()> {
        self.handle.close()
    }
}

impl fmt::Debug for Queue {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Queue").field("directory", &self.handle.directory()).finish_non_exhaustive()
    }
}
