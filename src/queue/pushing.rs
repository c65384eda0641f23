//! How a thread or a task waits in the line of [`pushes`](super::pushes).
//!
//! Invariant: a push whose time is up still waits for its answer. So a push that reports no room has stored
//! nothing.

use std::future::poll_fn;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use super::pushes::Answer;
use super::shared::Shared;
use super::wait::{alarm, in_background};
use crate::engine::Waiter;
use crate::support::sync::deadline::Deadline;
use crate::support::sync::{lock, thread};

pub(super) fn push(shared: &Arc<Shared>, jobs: &[&[u8]], patience: Duration) -> Answer {
    let is_first = lock(&shared.pushes).is_empty();
    if is_first || jobs.is_empty() {
        let pushed = shared.call(|writer| writer.push(jobs))?;
        if pushed.is_some() || patience.is_zero() {
            return Ok(pushed);
        }
    }
    let deadline = Deadline::after(patience);
    let mut place = Place::join(shared, jobs.iter().map(|job| job.to_vec()).collect(), patience);
    loop {
        if let Some(answer) = place.answer_or_wake(Waiter::Thread(thread::current())) {
            return answer;
        }
        match deadline.left() {
            Duration::ZERO => break,
            left => thread::park_timeout(left),
        }
    }
    expire(shared, place.number);
    loop {
        match place.answer_or_wake(Waiter::Thread(thread::current())) {
            Some(answer) => return answer,
            None => thread::park(),
        }
    }
}

pub(super) async fn push_async(shared: &Arc<Shared>, jobs: Vec<Vec<u8>>, patience: Duration) -> Answer {
    if jobs.is_empty() {
        let pushing = shared.clone();
        return in_background(&shared.log, move || push(&pushing, &[], patience)).await;
    }
    let mut place = Place::join(shared, jobs, patience);
    let number = place.number;
    let queue = Arc::downgrade(shared);
    let users = shared.log.core()?.shared.tasks.users.clone();
    let ring = move || {
        let _using = users.enter();
        queue.upgrade().iter().for_each(|shared| expire(shared, number));
    };
    let _alarm = if patience.is_zero() { None } else { alarm(&shared.log, patience, ring)? };
    let answered = poll_fn(|context| {
        shared.log.core()?;
        place.answer_or_wake(Waiter::Task(context.waker().clone())).map_or(Poll::Pending, Poll::Ready)
    });
    answered.await
}

fn expire(shared: &Arc<Shared>, number: u64) {
    lock(&shared.pushes).expire(number);
    shared.wake_pushes();
}

/// One push in the line. If it is dropped, the push leaves.
struct Place<'a> {
    shared: &'a Arc<Shared>,
    number: u64,
    is_answered: bool,
}

impl<'a> Place<'a> {
    fn join(shared: &'a Arc<Shared>, jobs: Vec<Vec<u8>>, patience: Duration) -> Place<'a> {
        let mut pushes = lock(&shared.pushes);
        let needs_try = pushes.is_empty() || patience.is_zero();
        let number = pushes.join(Arc::new(jobs));
        if patience.is_zero() {
            pushes.expire(number);
        }
        drop(pushes);
        if needs_try {
            shared.wake_pushes();
        }
        Place { shared, number, is_answered: false }
    }

    fn answer_or_wake(&mut self, waiter: Waiter) -> Option<Answer> {
        let answer = lock(&self.shared.pushes).answer_or_wake(self.number, waiter);
        self.is_answered = answer.is_some();
        answer
    }
}

impl Drop for Place<'_> {
    fn drop(&mut self) {
        // In a forked child, the lock may belong to a thread that does not exist.
        if self.is_answered || self.shared.log.core().is_err() {
            return;
        }
        let waiter = lock(&self.shared.pushes).leave(self.number);
        drop(waiter);
        self.shared.wake_pushes();
    }
}
