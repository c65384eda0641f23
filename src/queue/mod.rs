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
mod remote;
mod report;
mod request;
mod settings;
mod stored;
mod waiting;
mod writer;

pub use adapters::{Lateness, QueueInternals, push_within, put_back, try_push, try_push_with};
pub use job::{Job, pushed_millis};
pub use operator::{Forwarded, OutsideJobs, open_for_forwarder, open_for_operator};
pub use options::{QueueOptions, with_size};
pub use push_options::{PushOptions, Pushed};
pub use remote::visit::{running_jobs_of_owner, stats_of_owner};
pub use report::{QueueReport, QueueSettings, missing_jobs, queue_report};
pub use settings::WhenFull;
pub use stored::foreign::ForeignRecords;
pub use stored::list::{FailedJob, JobInfo, JobState};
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
use pages::JobStream;
use request::{Change, Push, Take};
use stored::list::{PAGE_JOBS, Query};

/// A durable queue of jobs. A pushed job is handed out until a worker acknowledges it, across any crash.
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
/// Clones use the same queue, so threads and tasks can share the work. Their pushes and acknowledgements
/// share syncs. The async forms work on any runtime. The queue is closed when its last clone and its last
/// [`Job`] are dropped. For several processes, see [`QueueOptions::shared`].
///
/// The directory is a log, so `log-repair` can check it and back it up. Never append to it as a
/// [`Log`](crate::Log). The queue skips such a record, warns, and later deletes it. If somebody deletes or replaces
/// the directory, all calls return [`Error::Io`] with `NotFound` within 10 seconds, except on Windows.
///
/// # A full queue or disk
///
/// The queue accepts a push only while a reserve on the disk is enough to finish every job. The
/// reserve has about two segments, and up to three times the largest job. If the disk has less than
/// 32 MiB for a queue that has no such reserve yet, the segments are smaller. Each attempt writes a
/// small record. Before very many attempts use up the reserve, one call rewrites the backlog to
/// free that space. Other calls wait meanwhile.
///
/// The reserve can fall short:
///
/// - Another program takes the space that the queue frees, also while the queue opens.
/// - A copy of a queue, or one that 0.1.5 has filled, has no room for the reserve.
/// - More than four crashes tear writes during one rewrite.
///
/// The queue then refuses pushes, and hands out jobs as long as it can. After that,
/// [`Error::NoSpace`] names the free space with which all jobs finish.
///
/// # Memory
///
/// Memory grows only with the [tracked jobs](QueueOptions::max_tracked_jobs), and with the gaps that
/// those and cancelled jobs leave among the others. Opening the queue replays about 256 KiB of records,
/// or 256 bytes for each tracked job. Untracked jobs take about 100 bytes for each range of consecutive ids.
///
/// # Long calls
///
/// The queue copies old jobs to free their segments, and lists its jobs for the next opening. Each call does up
/// to about 1 MiB of either, unless it is that large itself. There are three limits:
///
/// - A queue that has filled its disk or `max_bytes` can move all its jobs in one call. To avoid that, let
///   delayed and failed jobs take at most 70 % of `max_bytes`.
/// - One call makes at most 20,000 delayed jobs ready, unless it takes more. If more are due at once, those of
///   one priority can run by their due time, not by their push.
/// - If the clock goes back, one call corrects all delays that begin after the new time.
#[derive(Clone)]
pub struct Queue {
    handle: Arc<Handle>,
}

impl QueueOptions {
    /// Opens the queue in `directory`, or creates it. The jobs that were running come again.
    ///
    /// A damaged queue opens, and logs an error. [`Queue::stats`] says what it has lost. A repair with a backup
    /// brings those jobs back. Until then, the queue frees space only when it has no room, or could free 256 MiB.
    /// When it deletes the damaged segment, those jobs are lost for good. If the queue cannot open at all,
    /// it [repairs itself](QueueOptions::auto_repair).
    ///
    /// # Errors
    /// [`Error::Locked`] if the queue is open, unless both openings are shared. [`Error::NotAQueue`] if the
    /// directory has a plain log with records.
    /// [`Error::InvalidOption`] if the size or `max_tracked_jobs` is too small for the jobs that are already
    /// there. Also the errors of [`Options::open`](crate::Options::open).
    pub fn open(self, directory: impl AsRef<Path>) -> Result<Queue> {
        let directory = directory.as_ref();
        let handle = Handle::open(self, directory).map_err(|error| error.of_queue(directory))?;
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

    /// Adds a job, and returns its id. Ids rise with each push, and can have gaps after a crash. The job is
    /// durable when this call returns, unless the queue syncs [at an interval](QueueOptions::durability).
    ///
    /// Pushes that wait for room are served in order.
    ///
    /// # Errors
    /// After [`Error::TooLarge`], [`Error::QueueFull`], [`Error::NoSpace`] or [`Error::Closed`], the job is
    /// not in the queue. After [`Error::Poisoned`] or [`Error::Io`], it may be there when you open the queue
    /// again. After [`Error::Unanswered`], it may be there too.
    pub fn push(&self, job: impl AsRef<[u8]>) -> Result<u64> {
        Ok(self.push_with(job, &PushOptions::new())?.id)
    }

    /// Adds several jobs with one sync, and returns their ids. A crash keeps all of them or none.
    ///
    /// # Errors
    /// See [`Queue::push`].
    pub fn push_batch(&self, jobs: impl IntoIterator<Item = impl AsRef<[u8]>>) -> Result<Range<u64>> {
        self.push_batch_with(jobs, &PushOptions::new())
    }

    /// Like [`Queue::push`], for a job that no worker gets before its [delay](PushOptions::delay) has passed.
    ///
    /// # Errors
    /// See [`Queue::push_with`].
    pub fn push_delayed(&self, job: impl AsRef<[u8]>, delay: Duration) -> Result<u64> {
        Ok(self.push_with(job, &PushOptions::new().delay(delay))?.id)
    }

    /// Like [`Queue::push`], with a delay, a priority or a key. If it finds its key, that job is durable too.
    ///
    /// # Errors
    /// [`Error::InvalidOption`] for a bad key or delay, or if the options need a newer release than another
    /// process of the queue has. [`Error::QueueFull`] at [`max_tracked_jobs`](QueueOptions::max_tracked_jobs).
    /// See also [`Queue::push`].
    pub fn push_with(&self, job: impl AsRef<[u8]>, options: &PushOptions) -> Result<Pushed> {
        now(self.handle.push(Push::new([job.as_ref()], options), self.handle.patience, Mode::Blocking))
    }

    /// Like [`Queue::push_batch`], with one delay and one priority for all jobs.
    ///
    /// # Errors
    /// [`Error::InvalidOption`] if the options have a key. See also [`Queue::push_with`].
    pub fn push_batch_with(
        &self,
        jobs: impl IntoIterator<Item = impl AsRef<[u8]>>,
        options: &PushOptions,
    ) -> Result<Range<u64>> {
        let jobs: Vec<_> = jobs.into_iter().collect();
        now(self.handle.push_batch(Push::new(jobs.iter().map(AsRef::as_ref), options), Mode::Blocking))
    }

    /// Like [`Queue::push`], without blocking the thread. If the future is dropped, the job may be in the
    /// queue or not. Jobs are stored in the order in which their futures are first polled.
    ///
    /// # Errors
    /// See [`Queue::push`].
    pub async fn push_async(&self, job: impl AsRef<[u8]>) -> Result<u64> {
        self.push_delayed_async(job, Duration::ZERO).await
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

    /// Like [`Queue::push_delayed`], without blocking the thread.
    ///
    /// # Errors
    /// See [`Queue::push_delayed`].
    pub async fn push_delayed_async(&self, job: impl AsRef<[u8]>, delay: Duration) -> Result<u64> {
        Ok(self.push_with_async(job, &PushOptions::new().delay(delay)).await?.id)
    }

    /// Like [`Queue::push_with`], without blocking the thread.
    ///
    /// # Errors
    /// See [`Queue::push_with`].
    pub async fn push_with_async(&self, job: impl AsRef<[u8]>, options: &PushOptions) -> Result<Pushed> {
        let push = Push::new([job.as_ref().to_vec()], options);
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
        let push = Push::new(jobs.into_iter().map(|job| job.as_ref().to_vec()), options);
        self.handle.push_batch(push, Mode::Async).await
    }

    /// Hands out the oldest job of the highest priority that can run. Returns `None` if there is none within
    /// `timeout`, or after [`Queue::stop`]. `Duration::MAX` waits for ever.
    ///
    /// The timeout limits only the wait for a job. Like each blocking call, a take can also wait for the disk,
    /// and for another call that frees space. An event loop needs the async forms, or a thread.
    ///
    /// With a [backoff](QueueOptions::backoff), a retry is as old as the end of its pause. And after a crash,
    /// each interrupted job runs alone: before and during its run, the other takes of this process get nothing
    /// for up to 10 seconds each. So `None` does not prove that no job waits.
    ///
    /// At [`max_tracked_jobs`](QueueOptions::max_tracked_jobs), only the jobs that count towards it can run.
    ///
    /// # Jobs that a crash has interrupted
    ///
    /// Such a job is a *suspect*. Takes wait for a running job only during its first 10 seconds. After that,
    /// other jobs can run beside a suspect, and a crash counts against all of them. Takes never wait for borrowed
    /// jobs, for jobs past their time limit, or for those of another opening.
    ///
    /// While one suspect runs, takes pass over the other suspects, and hand out jobs of any priority instead.
    /// That lasts for up to 10 minutes, and four times as long after each further crash of both. If suspects
    /// crash together, the queue cannot tell the cause. So it sets none aside until that one has had seven crashes.
    ///
    /// # Errors
    /// [`Error::Closed`] when another thread [closes](Queue::close) the queue. [`Error::QueueFull`] if failed
    /// jobs fill that limit, unless the queue drops its oldest jobs. Also [`Error::Poisoned`], and errors
    /// of the disk. A damaged job gives no error: the queue [counts it](QueueStats::lost) until a repair,
    /// and goes on.
    pub fn take(&self, timeout: Duration) -> Result<Option<Job>> {
        let claim = now(self.handle.take(Take::ONE, timeout, Mode::Blocking))?.pop();
        Ok(claim.map(|claim| Job::new(claim, self.handle.clone())))
    }

    /// Like [`Queue::take`], without blocking the thread. Dropping the future costs no job and no attempt.
    ///
    /// # Errors
    /// See [`Queue::take`].
    pub async fn take_async(&self, timeout: Duration) -> Result<Option<Job>> {
        Ok(self.take_jobs(Take::ONE, timeout, Mode::Async).await?.pop())
    }

    /// Like [`Queue::take`], for up to `max_jobs` with up to `max_bytes` together, and at most 64 MiB. It waits
    /// only for the first job, which comes whatever its size. The result is empty if there is none in time.
    ///
    /// End the jobs with [`Queue::ack_batch`], or one by one.
    ///
    /// # Errors
    /// [`Error::InvalidOption`] if a limit is 0. See also [`Queue::take`].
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

    /// Like [`Queue::take_batch`], for work whose failure is not the jobs' fault, such as an upload. It uses no
    /// attempt, and has no time limit. If the jobs are dropped, or their process dies, they return to their
    /// places at once. So one worker gets all jobs in order, however often it fails.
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

    /// Acknowledges any jobs of this queue with one sync. A crash during the call can leave some of them.
    ///
    /// # Errors
    /// [`Error::JobExpired`] if a job was late. The others are acknowledged then. See also [`Job::ack`].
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

    /// Lets all takes of this queue and its clones return no job from now on, also those that are waiting. Use
    /// it for a graceful stop: workers can still end their jobs, and all other calls work. It does not wait, and
    /// does not affect other processes.
    pub fn stop(&self) {
        self.handle.stop();
    }

    /// Whether [`Queue::stop`] was called. A loop that takes with a timeout must check this.
    pub fn is_stopped(&self) -> bool {
        self.handle.is_stopped()
    }

    /// Returns the job with this id, without taking it. `None` if it has ended, or no push has got this id.
    /// It reads only a few records, whatever the backlog.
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

    /// Lists the jobs in a state, or all jobs for `None`, oldest first. It takes none, and holds about 1 MiB of
    /// them at a time. A job that changes meanwhile may be missed. The list ends after an error.
    pub fn jobs(&self, state: Option<JobState>) -> impl Iterator<Item = Result<JobInfo>> + Send + use<> {
        pages::iterator(self.handle.clone(), Query { state, from_id: 0, most_jobs: PAGE_JOBS })
    }

    /// Like [`Queue::jobs`], without blocking the thread.
    pub fn jobs_async(
        &self,
        state: Option<JobState>,
    ) -> impl futures_core::Stream<Item = Result<JobInfo>> + Send + Unpin + use<> {
        JobStream::new(self.handle.clone(), Query { state, from_id: 0, most_jobs: PAGE_JOBS })
    }

    /// Ends the delay or the backoff of these jobs. Returns how many of `ids` were delayed. They keep their
    /// priorities and attempts. The change is durable when this call returns.
    ///
    /// # Errors
    /// [`Error::InvalidOption`] if a process of release 0.1.6 serves the queue. After the errors of
    /// [`Job::ack`], some of the jobs may have changed.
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

    /// Removes jobs for ever, and returns how many. It leaves out those that are running or have ended. The
    /// change is durable when this call returns.
    ///
    /// # Errors
    /// [`Error::InvalidOption`] for an id that no push has got. Nothing is cancelled then. After the errors of
    /// [`Job::ack`], some of the jobs may be gone.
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

    /// Cancels all waiting, delayed and failed jobs that were pushed before this call. Returns how many.
    ///
    /// # Errors
    /// See [`Job::ack`]. Some of the jobs may be gone.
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

    /// Lists the jobs that were set aside after their [last attempt](QueueOptions::max_attempts), oldest
    /// first. They count towards the size until you retry or discard them. The list ends after an error.
    pub fn failed(&self) -> impl Iterator<Item = Result<FailedJob>> + Send + use<> {
        // One at a time, so that the list has no job that the caller has just discarded.
        let query = Query { state: Some(JobState::Failed), from_id: 0, most_jobs: 1 };
        pages::iterator(self.handle.clone(), query).map(|job| job.map(FailedJob::of))
    }

    /// Gives failed jobs all their attempts again. Returns how many of `ids` were failed jobs. The change is
    /// durable when this call returns.
    ///
    /// # Errors
    /// See [`Job::ack`]. Some of the jobs may have changed.
    pub fn retry_failed(&self, ids: impl IntoIterator<Item = u64>) -> Result<u64> {
        now(self.handle.change(ids.into_iter(), Change::RetryFailed, Mode::Blocking))
    }

    /// Removes failed jobs for ever. Returns how many of `ids` were failed jobs. The change is durable when
    /// this call returns.
    ///
    /// # Errors
    /// See [`Job::ack`]. Some of the jobs may be gone.
    pub fn discard_failed(&self, ids: impl IntoIterator<Item = u64>) -> Result<u64> {
        now(self.handle.change(ids.into_iter(), Change::DiscardFailed, Mode::Blocking))
    }

    /// Returns the counts of the jobs, how long they have waited, and how many processes take them.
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

    /// Returns 32 hexadecimal digits that tell this queue's ids from those of any other. A receiver that skips
    /// duplicates compares both the identity and the id. Read it after the take, for each upload.
    ///
    /// | after | the identity is |
    /// |---|---|
    /// | a crash, a move of the directory, or a repair that knows what it has lost | the same |
    /// | the loss of all files, a restore of a backup, or a salvage | new |
    /// | damage that changes [`uncounted_losses`](QueueStats::uncounted_losses) | new |
    /// | a plain copy of the files, as by `cp` or in a disk image | the same, so use only one of them |
    ///
    /// With a new identity, the receiver can get old jobs a second time.
    ///
    /// # Errors
    /// See [`Queue::stats`].
    pub fn identity(&self) -> Result<String> {
        // This comes first, so a shared queue has an owner, which has finished its repairs.
        let losses = self.stats()?.uncounted_losses;
        Ok(self.handle.lineage()?.identity(losses))
    }

    /// Makes all earlier calls durable. Only an opening [with an interval](QueueOptions::durability) needs it.
    ///
    /// # Errors
    /// [`Error::Closed`] and [`Error::Unanswered`]. After [`Error::Poisoned`] or [`Error::Io`], the calls since the
    /// last sync may be lost.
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

    /// Syncs the queue, and closes it for all clones.
    /// Waiting calls return [`Error::Closed`]. The jobs that workers still
    /// have come again, as after a crash. Other processes of a shared queue go on.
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
