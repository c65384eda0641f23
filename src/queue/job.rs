//! The public types for a job.
//!
//! Invariant: each way to let go of a [`Job`] either acknowledges it, or gives it back.

use std::fmt;
use std::ops::Deref;
use std::sync::Arc;
use std::time::Duration;

use super::shared::{Claim, Handle};
use super::wait::in_background;
use super::writer::{Attempted, Return};
use crate::error::Result;

/// A job that a worker has taken from a [`Queue`](crate::Queue). It dereferences to the job's bytes.
///
/// Call [`Job::ack`] when the work is done. If the job is dropped instead, for example by a panic, it comes
/// again. A job has no time limit, and keeps its queue open.
#[must_use = "a job that is dropped without `ack` comes again"]
pub struct Job {
    // The claim is dropped first, so that the last handle can store the job's return.
    claim: Claim,
    handle: Arc<Handle>,
}

impl Job {
    pub(super) fn new(mut claim: Claim, handle: Arc<Handle>) -> Job {
        claim.on_drop = Some(Return::After(Duration::ZERO));
        Job { claim, handle }
    }

    /// The number that [`Queue::push`](crate::Queue::push) has returned. It is the same in each attempt, so
    /// a worker can use it to notice a repetition.
    pub fn id(&self) -> u64 {
        self.claim.attempted.job.header.id
    }

    /// How often the job has been handed out, including this time.
    pub fn attempts(&self) -> u32 {
        self.claim.attempted.attempts
    }

    /// Ends the job. When this call returns, the job never comes again. It also works if the queue or the
    /// disk is full.
    ///
    /// # Errors
    /// [`Error::Closed`](crate::Error::Closed), [`Error::Poisoned`](crate::Error::Poisoned), and errors of the
    /// disk. The job may then come again.
    pub fn ack(self) -> Result<()> {
        let Some(ticket) = self.claim.ack()? else { return Ok(()) };
        self.handle.shared.shared_with_waiters(ticket.wait().map(drop))
    }

    /// Like [`Job::ack`], without blocking the thread. If the future is dropped, the job may come again.
    ///
    /// # Errors
    /// See [`Job::ack`].
    pub async fn ack_async(self) -> Result<()> {
        let Job { claim, handle } = self;
        let Some(ticket) = in_background(&handle.shared.log, move || claim.ack()).await? else {
            return Ok(());
        };
        handle.shared.shared_with_waiters(ticket.await.map(drop))
    }

    /// Gives the job back, to come again after `delay`, which is cut to 30 days. Other jobs run meanwhile.
    /// After its last attempt, the job is set aside instead.
    ///
    /// The delay follows the system's clock, and ends early if that goes back. A power cut within a second
    /// can end it too.
    ///
    /// # Errors
    /// See [`Job::ack`].
    pub fn retry_after(self, delay: Duration) -> Result<()> {
        self.claim.retry_after(delay)
    }

    /// Like [`Job::retry_after`], without blocking the thread.
    ///
    /// # Errors
    /// See [`Job::ack`].
    pub async fn retry_after_async(self, delay: Duration) -> Result<()> {
        let Job { claim, handle } = self;
        in_background(&handle.shared.log, move || claim.retry_after(delay)).await
    }
}

impl Deref for Job {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        self.claim.attempted.job.payload()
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

/// A job that was set aside after its last attempt. See [`Queue::failed`](crate::Queue::failed).
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct FailedJob {
    /// See [`Job::id`].
    pub id: u64,
    /// How often the job was handed out.
    pub attempts: u32,
    /// The bytes that were pushed.
    pub bytes: Vec<u8>,
}

impl FailedJob {
    pub(super) fn of(failed: &Attempted) -> FailedJob {
        FailedJob {
            id: failed.job.header.id,
            attempts: failed.attempts,
            bytes: failed.job.payload().to_vec(),
        }
    }
}
