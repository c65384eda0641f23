//! A job in the hands of a worker.
//!
//! Invariant: each way to let go of a [`Job`] either acknowledges it, or gives it back.

use std::fmt;
use std::ops::Deref;
use std::sync::Arc;
use std::time::Duration;

use super::claim::Claim;
use super::handle::Handle;
use super::request::{Held, Reason, Request, Return};
use super::settings::LONGEST_DELAY;
use crate::error::{Error, Result};
use crate::format::names::shell;
use crate::sharing::{Mode, now};

/// A job that a worker has taken from a [`Queue`](crate::Queue). It dereferences to the job's bytes.
///
/// Call [`Job::ack`] when the work is done. If the job is dropped instead, for example by a panic, it
/// [fails](Job::fail) without a reason, and comes again. A job keeps its queue open.
#[must_use = "a job that is dropped without `ack` comes again"]
pub struct Job {
    // The claim is dropped first, so that the last handle can store the job's return.
    claim: Claim,
    handle: Arc<Handle>,
}

impl Job {
    pub(super) fn new(mut claim: Claim, handle: Arc<Handle>) -> Job {
        claim.on_drop = Some(Return::Failed(Reason::default()));
        Job { claim, handle }
    }

    /// The number that [`Queue::push`](crate::Queue::push) has returned. It is the same in each attempt, so
    /// a worker can use it to notice a repetition.
    pub fn id(&self) -> u64 {
        self.claim.taken.id
    }

    /// How often the job has been handed out, including this time. Borrowing it does not count.
    pub fn attempts(&self) -> u32 {
        self.claim.taken.attempts
    }

    /// Ends the job. When this call returns, the job never comes again, unless a power cut comes within the
    /// queue's [interval](crate::QueueOptions::durability). It also works if the queue or the disk is full.
    ///
    /// # Errors
    /// [`Error::JobExpired`], [`Error::Closed`], [`Error::Poisoned`], [`Error::Unanswered`], and errors of the
    /// disk. The job may then come again.
    pub fn ack(mut self) -> Result<()> {
        now(self.end(Request::Ack(vec![self.held()?]), Mode::Blocking))
    }

    /// Like [`Job::ack`], without blocking the thread. If the future is dropped, the job may come again.
    ///
    /// # Errors
    /// See [`Job::ack`].
    pub async fn ack_async(mut self) -> Result<()> {
        self.end(Request::Ack(vec![self.held()?]), Mode::Async).await
    }

    /// Acknowledges this job, and takes the next one if one is ready now. In a shared queue, that needs one round
    /// trip instead of two.
    ///
    /// It never waits for a job. After `None`, call [`Queue::take`](crate::Queue::take), which can wait, and which
    /// reports any error that has kept this call from taking a job. The next job is never a borrowed one.
    ///
    /// ```
    /// # fn main() -> stonelog::Result<()> {
    /// # let directory = tempfile::tempdir().unwrap();
    /// # let queue = stonelog::Queue::open(directory.path())?;
    /// # queue.push_batch(["order 42", "order 43"])?;
    /// # let timeout = std::time::Duration::ZERO;
    /// while let Some(first) = queue.take(timeout)? {
    ///     let mut next = Some(first);
    ///     while let Some(job) = next {
    ///         println!("{}", String::from_utf8_lossy(&job));
    ///         next = job.ack_and_take()?;
    ///     }
    /// }
    /// # queue.close()
    /// # }
    /// ```
    ///
    /// # Errors
    /// See [`Job::ack`]. After an error, the worker has no next job.
    pub fn ack_and_take(self) -> Result<Option<Job>> {
        now(self.end_and_take(Mode::Blocking))
    }

    /// Like [`Job::ack_and_take`], without blocking the thread. If the future is dropped, this job may come again.
    /// That costs the next job no attempt.
    ///
    /// # Errors
    /// See [`Job::ack_and_take`].
    pub async fn ack_and_take_async(self) -> Result<Option<Job>> {
        self.end_and_take(Mode::Async).await
    }

    /// Gives the job back, and notes why this attempt has failed. The job comes again after its
    /// [backoff](crate::QueueOptions::backoff), or is set aside after its last attempt. A borrowed job just
    /// returns to its place.
    ///
    /// The queue keeps the first 1,000 bytes of the reason, if it has room.
    ///
    /// # Errors
    /// See [`Job::ack`].
    pub fn fail(self, reason: impl fmt::Display) -> Result<()> {
        now(self.give_back(Return::Failed(Reason::new(&reason.to_string())), Mode::Blocking))
    }

    /// Like [`Job::fail`], without blocking the thread. It also takes effect if the future is dropped.
    ///
    /// # Errors
    /// See [`Job::ack`].
    pub fn fail_async<R: fmt::Display>(self, reason: R) -> impl Future<Output = Result<()>> + Send + use<R> {
        self.give_back(Return::Failed(Reason::new(&reason.to_string())), Mode::Async)
    }

    /// Like [`Job::fail`], for a job that can never succeed. It is [set aside](crate::Queue::failed) at once,
    /// as durably as an acknowledgement.
    ///
    /// # Errors
    /// See [`Job::ack`].
    pub fn set_aside(self, reason: impl fmt::Display) -> Result<()> {
        now(self.give_back(Return::SetAside(Reason::new(&reason.to_string())), Mode::Blocking))
    }

    /// Like [`Job::set_aside`], without blocking the thread. It also takes effect if the future is dropped.
    ///
    /// # Errors
    /// See [`Job::ack`].
    pub fn set_aside_async<R: fmt::Display>(
        self,
        reason: R,
    ) -> impl Future<Output = Result<()>> + Send + use<R> {
        self.give_back(Return::SetAside(Reason::new(&reason.to_string())), Mode::Async)
    }

    /// Gives the job back, to come again after `delay`. Other jobs run meanwhile. After its last attempt, the
    /// job is set aside instead. A delay above 30 days is cut to 30 days, and the queue logs a warning.
    ///
    /// The delay follows the system's clock, as [that of a push](crate::PushOptions::delay) does. A power
    /// cut within a second, or within the queue's interval, can end it.
    ///
    /// # Errors
    /// See [`Job::ack`].
    pub fn retry_after(self, delay: Duration) -> Result<()> {
        now(self.give_back_for(delay, Mode::Blocking))
    }

    /// Like [`Job::retry_after`], without blocking the thread.
    ///
    /// # Errors
    /// See [`Job::ack`].
    pub async fn retry_after_async(self, delay: Duration) -> Result<()> {
        self.give_back_for(delay, Mode::Async).await
    }

    /// Gives this worker the whole [time limit](crate::QueueOptions::time_limit) again, from now on.
    ///
    /// # Errors
    /// After [`Error::JobExpired`], stop the work: another worker may have the job. See [`Job::ack`].
    pub fn extend(&self) -> Result<()> {
        self.handle.check_done(now(self.handle.request(Request::Extend(self.held()?), Mode::Blocking))?)
    }

    /// Like [`Job::extend`], without blocking the thread.
    ///
    /// # Errors
    /// See [`Job::extend`].
    pub fn extend_async(&self) -> impl Future<Output = Result<()>> + Send + use<> {
        let handle = self.handle.clone();
        let held = self.held();
        async move { handle.check_done(handle.request(Request::Extend(held?), Mode::Async).await?) }
    }

    fn held(&self) -> Result<Held> {
        if !self.claim.origin.is_here() {
            return Err(Error::Forked { directory: self.handle.directory().to_path_buf() });
        }
        Ok(self.claim.taken.held())
    }

    fn give_back_for(self, delay: Duration, mode: Mode) -> impl Future<Output = Result<()>> + Send {
        if delay > LONGEST_DELAY {
            tracing::warn!(directory = %self.handle.directory().display(), id = self.id(), ?delay,
                "the delay of retry_after is cut to 30 days, the longest one. To wait longer, delay the job \
                 again when it comes");
        }
        self.give_back(Return::After(delay), mode)
    }

    pub(super) fn give_back(mut self, how: Return, mode: Mode) -> impl Future<Output = Result<()>> + Send {
        self.claim.on_drop = Some(how.clone());
        async move { self.end(Request::GiveBack(self.held()?, how), mode).await }
    }

    async fn end(&mut self, request: Request, mode: Mode) -> Result<()> {
        let reply = self.handle.request(request, mode).await?;
        self.claim.on_drop = None;
        self.handle.check_done(reply)
    }

    async fn end_and_take(mut self, mode: Mode) -> Result<Option<Job>> {
        let held = self.held()?;
        if self.handle.is_stopped() {
            return self.end(Request::Ack(vec![held]), mode).await.map(|()| None);
        }
        let mut answer = match self.handle.call(Request::AckAndTake(held).into(), Duration::ZERO, mode).await
        {
            // The owner is of release 0.1.6.
            Err(Error::InvalidOption { option: "shared", .. }) => {
                return self.end(Request::Ack(vec![held]), mode).await.map(|()| None);
            }
            answer => answer?,
        };
        self.claim.on_drop = None;
        self.handle.check_done(answer.reply)?;
        Ok(answer.claims.pop().map(|claim| Job::new(claim, self.handle.clone())))
    }

    pub(super) async fn ack_all(handle: &Arc<Handle>, mut jobs: Vec<Job>, mode: Mode) -> Result<()> {
        if let Some(other) = jobs.iter().find(|job| !Arc::ptr_eq(&job.handle, handle)) {
            let why = format!(
                "job {} was taken from another Queue, in {}. No job was acknowledged, so all of them come again",
                other.id(),
                shell(other.handle.directory())
            );
            return Err(Error::InvalidOption { option: "jobs", why });
        }
        let held = jobs.iter().map(Job::held).collect::<Result<_>>()?;
        let reply = handle.request(Request::Ack(held), mode).await?;
        jobs.iter_mut().for_each(|job| job.claim.on_drop = None);
        handle.check_done(reply)
    }
}

/// When the job was pushed, in milliseconds since 1970.
pub fn pushed_millis(job: &Job) -> u64 {
    job.claim.taken.pushed_millis
}

impl Deref for Job {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        self.claim.taken.payload()
    }
}

impl AsRef<[u8]> for Job {
    fn as_ref(&self) -> &[u8] {
        self
    }
}

impl fmt::Debug for Job {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Job {{ id: {}, attempts: {}, bytes: {} }}", self.id(), self.attempts(), self.len())
    }
}
