//! The line of the pushes that wait, for room or for a background thread.
//!
//! The line owns their jobs, and one thread at a time serves it. So a task that nobody polls holds up no
//! other push. Invariant: only the first push of the line is tried, so none overtakes another.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use crate::engine::Waiter;
use crate::error::Result;
use crate::queue::request::Push;
use crate::queue::writer::Pushed;
use crate::support::mutant::{self, Mutant};

pub(super) type Jobs = Arc<Push<Vec<u8>>>;
/// `None` if there was no room in time.
pub(super) type Answer = Result<Option<Pushed>>;

/// Each push has a number, by the order of arrival.
#[derive(Default)]
pub(super) struct Pushes {
    arrivals: u64,
    waiting: BTreeMap<u64, Waiting>,
    /// Those whose time is up. They stay only until a push finds no room.
    expired: BTreeSet<u64>,
    answers: BTreeMap<u64, Answer>,
    /// Whether something has happened since the last try began.
    has_news: bool,
    is_served: bool,
}

struct Waiting {
    jobs: Jobs,
    waiter: Option<Waiter>,
}

impl Pushes {
    pub(super) fn is_empty(&self) -> bool {
        self.waiting.is_empty()
    }

    pub(super) fn join(&mut self, jobs: Jobs) -> u64 {
        self.arrivals += 1;
        self.waiting.insert(self.arrivals, Waiting { jobs, waiter: None });
        self.arrivals
    }

    pub(super) fn expire(&mut self, number: u64) {
        if self.waiting.contains_key(&number) {
            self.expired.insert(number);
        }
    }

    /// Returns the waiter, which the caller drops without the lock.
    pub(super) fn leave(&mut self, number: u64) -> Option<Waiter> {
        self.expired.remove(&number);
        self.answers.remove(&number);
        self.waiting.remove(&number)?.waiter
    }

    /// Returns the answer, or else notes whom to wake.
    pub(super) fn answer_or_wake(&mut self, number: u64, waiter: Waiter) -> Option<Answer> {
        if let Some(waiting) = self.waiting.get_mut(&number) {
            waiting.waiter = Some(waiter);
        }
        self.answers.remove(&number)
    }

    /// Asks for another try. Returns whether the caller must start a thread that serves the line.
    pub(super) fn ask(&mut self) -> bool {
        self.has_news = true;
        let needs_thread = !self.is_served && !self.is_empty();
        self.is_served |= needs_thread;
        needs_thread
    }

    /// The push to try now. After `None`, the caller no longer serves the line.
    pub(super) fn begin_try(&mut self) -> Option<(u64, Jobs)> {
        let mut next = self.waiting.first_key_value();
        if mutant::on(Mutant::QueuePushOvertakes) {
            next = self.waiting.last_key_value();
        }
        let has_news = std::mem::take(&mut self.has_news);
        let next = next.filter(|_| has_news);
        self.is_served = next.is_some();
        next.map(|(number, waiting)| (*number, waiting.jobs.clone()))
    }

    /// Notes how a try has ended. Returns whom to wake.
    pub(super) fn end_try(&mut self, number: u64, answer: Answer) -> Vec<Waiter> {
        let is_patient = self.waiting.contains_key(&number) && !self.expired.contains(&number);
        if matches!(answer, Ok(None)) && is_patient {
            let expired = std::mem::take(&mut self.expired);
            return expired.into_iter().filter_map(|number| self.settle(number, Ok(None))).collect();
        }
        self.has_news = true;
        self.settle(number, answer).into_iter().collect()
    }

    fn settle(&mut self, number: u64, answer: Answer) -> Option<Waiter> {
        let waiting = self.waiting.remove(&number)?;
        self.expired.remove(&number);
        self.answers.insert(number, answer);
        waiting.waiter
    }
}
