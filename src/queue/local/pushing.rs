//! How a thread or a task waits in the line of [`pushes`](super::pushes).
//!
//! Invariant: a push whose time is up still waits for its answer. So a push that reports no room has stored
//! nothing.

use std::future::poll_fn;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use super::calls::Local;
use super::pushes::Answer;
use super::wait::{alarm, in_background};
use crate::engine::Waiter;
use crate::queue::request::Push;
use crate::queue::writer::Origin;
use crate::support::sync::deadline::Deadline;
use crate::support::sync::{lock, thread};

pub(super) fn push(local: &Arc<Local>, new: &Push<&[u8]>, patience: Duration) -> Answer {
    let is_first = lock(&local.pushes).is_empty();
    if is_first || new.jobs.is_empty() {
        let pushed = local.call(|writer| writer.push(new, Origin::default()))?;
        if pushed.is_some() || patience.is_zero() {
            return Ok(pushed);
        }
    }
    let deadline = Deadline::after(patience);
    let mut place = Place::join(local, new.copies(), patience);
    loop {
        if let Some(answer) = place.answer_or_wake(Waiter::Thread(thread::current())) {
            return answer;
        }
        match deadline.left() {
            Duration::ZERO => break,
            left => thread::park_timeout(left),
        }
    }
    expire(local, place.number);
    loop {
        match place.answer_or_wake(Waiter::Thread(thread::current())) {
            Some(answer) => return answer,
            None => thread::park(),
        }
    }
}

pub(super) async fn push_async(local: &Arc<Local>, new: Push<Vec<u8>>, patience: Duration) -> Answer {
    if new.jobs.is_empty() {
        let pushing = local.clone();
        return in_background(&local.log, move || push(&pushing, &new.slices(), patience)).await;
    }
    let mut place = Place::join(local, new, patience);
    let number = place.number;
    let queue = Arc::downgrade(local);
    let users = local.log.core()?.shared.tasks.users.clone();
    let ring = move || {
        let _using = users.enter();
        queue.upgrade().iter().for_each(|local| expire(local, number));
    };
    let _alarm = if patience.is_zero() { None } else { alarm(&local.log, patience, ring)? };
    let answered = poll_fn(|context| {
        local.log.core()?;
        place.answer_or_wake(Waiter::Task(context.waker().clone())).map_or(Poll::Pending, Poll::Ready)
    });
    answered.await
}

fn expire(local: &Arc<Local>, number: u64) {
    lock(&local.pushes).expire(number);
    local.wake_pushes();
}

/// One push in the line. If it is dropped, the push leaves.
struct Place<'a> {
    local: &'a Arc<Local>,
    number: u64,
    is_answered: bool,
}

impl<'a> Place<'a> {
    fn join(local: &'a Arc<Local>, new: Push<Vec<u8>>, patience: Duration) -> Place<'a> {
        let mut pushes = lock(&local.pushes);
        let needs_try = pushes.is_empty() || patience.is_zero();
        let number = pushes.join(Arc::new(new));
        if patience.is_zero() {
            pushes.expire(number);
        }
        drop(pushes);
        if needs_try {
            local.wake_pushes();
        }
        Place { local, number, is_answered: false }
    }

    fn answer_or_wake(&mut self, waiter: Waiter) -> Option<Answer> {
        let answer = lock(&self.local.pushes).answer_or_wake(self.number, waiter);
        self.is_answered = answer.is_some();
        answer
    }
}

impl Drop for Place<'_> {
    fn drop(&mut self) {
        // In a forked child, the lock may belong to a thread that does not exist.
        if self.is_answered || self.local.log.core().is_err() {
            return;
        }
        let waiter = lock(&self.local.pushes).leave(self.number);
        drop(waiter);
        self.local.wake_pushes();
    }
}
