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
use super::settings::{LONGEST_DELAY, LONGEST_PUSH_DELAY};
use crate::error::{Error, Result};
use crate::format::names::shell;
use crate::sharing::{Mode, now};

/// A job that a worker has taken from a [`Queue`](crate::Queue). It dereferences to the job's
/// bytes.
///
/// Call [`Job::ack`] when the work is done. If you drop the `Job` instead, for example in a panic,
/// the attempt [fails](Job::fail) without a reason, and the job is retried. A `Job` keeps its queue
/// open.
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

    /// Returns the id that [`Queue::push`](crate::Queue::push) returned for this job. The id is the
    /// same in every attempt, so a worker can use it to detect that a job is running again.
    pub fn id(&self) -> u64 {
        self.claim.taken.id
    }

    /// Returns how many times the job has been handed out, including this time. Borrowing the job
    /// does not count as an attempt.
    pub fn attempts(&self) -> u32 {
        self.claim.taken.attempts
    }

    /// Acknowledges the job, which removes it from the queue. Once this call has returned, the job
    /// is never handed out again, unless the handle syncs [at an
    /// interval](crate::QueueOptions::durability) and the power fails within that interval.
    /// Acknowledging also works when the queue or the disk is full.
    ///
    /// # Errors
    /// [`Error::JobExpired`], [`Error::Closed`], [`Error::Poisoned`], [`Error::Unanswered`], and
    /// errors of the disk. After an error, the job may be handed out again.
    pub fn ack(mut self) -> Result<()> {
        now(self.end(Request::Ack(vec![self.held()?]), Mode::Blocking))
    }

    /// Like [`Job::ack`], without blocking the thread. If you drop the future, the job may be
    /// handed out again.
    ///
    /// # Errors
    /// See [`Job::ack`].
    pub async fn ack_async(mut self) -> Result<()> {
        self.end(Request::Ack(vec![self.held()?]), Mode::Async).await
    }

    /// Acknowledges this job, and takes the next job if one is ready now. In a shared queue, this
    /// takes one round trip to the owner instead of two. The next job is always taken normally,
    /// even if this one was borrowed.
    ///
    /// The call never waits for a job. If it returns `None`, call
    /// [`Queue::take`](crate::Queue::take), which can wait, and which also reports any error that
    /// kept this call from taking a job.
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
    /// See [`Job::ack`]. After an error, the worker has not received a next job.
    pub fn ack_and_take(self) -> Result<Option<Job>> {
        now(self.end_and_take(Mode::Blocking))
    }

    /// Like [`Job::ack_and_take`], without blocking the thread. If you drop the future, this job
    /// may be handed out again, but the next job loses no attempt.
    ///
    /// # Errors
    /// See [`Job::ack_and_take`].
    pub async fn ack_and_take_async(self) -> Result<Option<Job>> {
        self.end_and_take(Mode::Async).await
    }

    /// Reports that this attempt has failed, and why. The job is retried after its
    /// [backoff](crate::QueueOptions::backoff), or is set aside if this was its last attempt. A
    /// borrowed job simply returns to its place in the queue.
    ///
    /// The queue stores the first 1,000 bytes of the reason, if it has room for them.
    ///
    /// # Errors
    /// See [`Job::ack`].
    pub fn fail(self, reason: impl fmt::Display) -> Result<()> {
        now(self.give_back(Return::Failed(Reason::new(&reason.to_string())), Mode::Blocking))
    }

    /// Like [`Job::fail`], without blocking the thread. The call takes effect even if you drop the
    /// future.
    ///
    /// # Errors
    /// See [`Job::ack`].
    pub fn fail_async<R: fmt::Display>(self, reason: R) -> impl Future<Output = Result<()>> + Send + use<R> {
        self.give_back(Return::Failed(Reason::new(&reason.to_string())), Mode::Async)
    }

    /// Like [`Job::fail`], for a job that can never succeed. The job is [set
    /// aside](crate::Queue::failed) (dead-lettered) at once, without further attempts. The change
    /// is as durable as an acknowledgement.
    ///
    /// # Errors
    /// See [`Job::ack`].
    pub fn set_aside(self, reason: impl fmt::Display) -> Result<()> {
        now(self.give_back(Return::SetAside(Reason::new(&reason.to_string())), Mode::Blocking))
    }

    /// Like [`Job::set_aside`], without blocking the thread. The call takes effect even if you drop
    /// the future.
    ///
    /// # Errors
    /// See [`Job::ack`].
    pub fn set_aside_async<R: fmt::Display>(
        self,
        reason: R,
    ) -> impl Future<Output = Result<()>> + Send + use<R> {
        self.give_back(Return::SetAside(Reason::new(&reason.to_string())), Mode::Async)
    }

    /// Returns the job to the queue, to be retried after `delay`. Other jobs run in the meantime.
    /// If this was the job's last attempt, it is set aside instead. The delay can be up to ten
    /// years.
    ///
    /// The delay follows the system clock, like [the delay of a push](crate::PushOptions::delay).
    /// A delay of more than a second is as durable as an acknowledgement when this call returns. A
    /// shorter one costs no sync.
    ///
    /// # Errors
    /// [`Error::InvalidOption`] if the delay is longer, or if it exceeds 30 days and the owner of a
    /// shared queue has release 0.1.9. The attempt then [fails](Job::fail) as usual. See also
    /// [`Job::ack`].
    pub fn retry_after(self, delay: Duration) -> Result<()> {
        now(self.give_back_for(delay, Mode::Blocking))
    }

    /// Like [`Job::retry_after`], without blocking the thread.
    ///
    /// # Errors
    /// See [`Job::retry_after`].
    pub async fn retry_after_async(self, delay: Duration) -> Result<()> {
        self.give_back_for(delay, Mode::Async).await
    }

    /// Restarts the job's [time limit](crate::QueueOptions::time_limit), so that the worker has the
    /// full time again from now. Call it as a heartbeat during long work.
    ///
    /// # Errors
    /// After [`Error::JobExpired`], stop working on the job, because another worker may have it.
    /// See also [`Job::ack`].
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

    async fn give_back_for(mut self, delay: Duration, mode: Mode) -> Result<()> {
        if delay > LONGEST_PUSH_DELAY {
            let why = format!(
                "{delay:?} is above the longest delay, ten years. This attempt of job {} has failed, and the job \
                 comes again as after any failure",
                self.id()
            );
            return Err(Error::InvalidOption { option: "delay", why });
        }
        // If an older owner refuses a long delay, the job must still return to it.
        if delay > LONGEST_DELAY {
            return self.end(Request::GiveBack(self.held()?, Return::After(delay)), mode).await;
        }
        self.give_back(Return::After(delay), mode).await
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
        let mut answer = self.handle.call(Request::AckAndTake(held).into(), Duration::ZERO, mode).await?;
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
