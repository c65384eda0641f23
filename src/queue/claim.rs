//! The right to end a running job.
//!
//! Invariant: a claim that is dropped gives its job back, and never waits for that. It can happen in a task.

use std::sync::Arc;

use super::request::{Held, Reply, Return, Taken};
use crate::disk::Origin;

/// Whoever has handed out a job.
pub(super) trait Lender: Send + Sync {
    fn take_back(self: Arc<Self>, held: Held, how: Return);
}

pub(super) struct Claim {
    lender: Arc<dyn Lender>,
    pub(super) origin: Origin,
    pub(super) taken: Taken,
    /// `None` when the job has been acknowledged or given back.
    pub(super) on_drop: Option<Return>,
}

/// A reply in the hands of its caller.
pub(super) struct Answer {
    /// It is [`Reply::Done`] if there are claims.
    pub(super) reply: Reply,
    pub(super) claims: Vec<Claim>,
}

impl Answer {
    pub(super) const NOTHING: Answer = Answer { reply: Reply::Nothing, claims: Vec::new() };

    pub(super) fn new(reply: Reply, lender: Arc<dyn Lender>) -> Answer {
        let (Reply::Taken(jobs) | Reply::Granted(jobs)) = reply else {
            return Answer { reply, claims: Vec::new() };
        };
        let origin = Origin::here();
        let claim = |taken| Claim { lender: lender.clone(), origin, taken, on_drop: Some(Return::Unseen) };
        Answer { reply: Reply::Done, claims: jobs.into_iter().map(claim).collect() }
    }
}

impl Drop for Claim {
    fn drop(&mut self) {
        // The job belongs to the parent process.
        if !self.origin.is_here() {
            return std::mem::forget(self.lender.clone());
        }
        if let Some(how) = self.on_drop.take() {
            self.lender.clone().take_back(self.taken.held(), how);
        }
    }
}
