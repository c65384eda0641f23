//! Tests commit groups and the thread pool, without a log. Each test tries nearly all schedules. A
//! schedule has at most one spurious wake-up.
//!
//! Every thread must end. If a thread never ends, shuttle reports a deadlock.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use shuttle::thread;

use crate::error::Result;
use crate::group::{Group, Waiter, Waiting};
use crate::pool::{Pool, Task};
use crate::scheduler::{Bound, search};

/// Every schedule in these tests has fewer than 100 preemptions. So this bound does not limit the
/// preemptions.
const EVERY: Bound = Bound { preemptions: 100, wakes: 1, schedules: 2_000_000 };
/// With three threads, there are millions of schedules. So this bound allows only schedules with
/// few preemptions.
const MOST: Bound = Bound { preemptions: 4, ..EVERY };

fn failure() -> Result<()> {
    Err(stonelog::Error::Closed)
}

/// Waits for the result of the group. Unlike `commit`, this function never becomes the leader.
fn wait(group: &Group) -> Result<()> {
    let _waiting = Waiting(group);
    loop {
        if let Some(outcome) = group.outcome() {
            return outcome;
        }
        if let Some(outcome) = group.register(Waiter::Thread(thread::current()), true) {
            return outcome;
        }
        thread::park();
    }
}

fn settle(group: &Group, outcome: Result<()>) {
    for waiter in group.settle(outcome) {
        waiter.wake();
    }
}

#[test]
fn a_completed_group_wakes_a_thread_and_a_task() {
    search(MOST, || {
        let group = Arc::new(Group::default());
        let waiter = {
            let group = group.clone();
            thread::spawn(move || assert!(wait(&group).is_ok()))
        };
        let task = {
            let group = group.clone();
            thread::spawn(move || {
                let outcome = shuttle::future::block_on(std::future::poll_fn(|context| {
                    let waiter = Waiter::Task(context.waker().clone());
                    match group.outcome().or_else(|| group.register(waiter, true)) {
                        Some(outcome) => std::task::Poll::Ready(outcome),
                        None => std::task::Poll::Pending,
                    }
                }));
                assert!(outcome.is_ok());
            })
        };
        settle(&group, Ok(()));
        waiter.join().unwrap();
        task.join().unwrap();
    });
}

#[test]
fn all_waiters_get_the_first_outcome_of_a_group() {
    search(MOST, || {
        let group = Arc::new(Group::default());
        let waiter = {
            let group = group.clone();
            thread::spawn(move || wait(&group).is_ok())
        };
        let other = {
            let group = group.clone();
            thread::spawn(move || settle(&group, failure()))
        };
        settle(&group, Ok(()));
        other.join().unwrap();
        let told = waiter.join().unwrap();
        assert_eq!(group.outcome().map(|outcome| outcome.is_ok()), Some(told));
    });
}

/// The thread that sets the result of the group wakes two waiting threads. These two threads wake
/// the other waiting threads. All threads must wake up, even if one of the first two threads has
/// already seen the result.
#[test]
fn woken_waiters_wake_the_remaining_waiters() {
    search(Bound { preemptions: 2, ..EVERY }, || {
        let group = Arc::new(Group::default());
        let waiters: Vec<_> = (0..3)
            .map(|_| {
                let group = group.clone();
                thread::spawn(move || wait(&group).is_ok())
            })
            .collect();
        settle(&group, Ok(()));
        for waiter in waiters {
            assert!(waiter.join().unwrap());
        }
    });
}

/// The group chooses a waiting thread as the leader. The leader sets the result of the group. Then
/// all other threads wake up.
#[test]
fn the_chosen_leader_completes_the_group_for_all_waiters() {
    search(MOST, || {
        let group = Arc::new(Group::default());
        let leads = Arc::new(AtomicU32::new(0));
        let waiters: Vec<_> = (0..2)
            .map(|_| {
                let (group, leads) = (group.clone(), leads.clone());
                thread::spawn(move || {
                    let _waiting = Waiting(&group);
                    loop {
                        if let Some(outcome) = group.outcome() {
                            return outcome.is_ok();
                        }
                        if let Some(outcome) = group.register(Waiter::Thread(thread::current()), true) {
                            return outcome.is_ok();
                        }
                        // Choose a leader only after both threads have begun to wait.
                        if leads.fetch_add(1, Ordering::Relaxed) == 1
                            && let Some(leader) = group.next_leader()
                        {
                            leader.wake();
                            settle(&group, Ok(()));
                        }
                        thread::park();
                    }
                })
            })
            .collect();
        for waiter in waiters {
            assert!(waiter.join().unwrap());
        }
    });
}

/// Starts a thread pool for the tasks of a test. The threads of the pool end when the pool is
/// dropped.
fn pool() -> Arc<Pool> {
    Pool::start().unwrap()
}

/// Waits until `done` has reached `count`.
fn until(done: &AtomicU32, count: u32) {
    while done.load(Ordering::Relaxed) < count {
        thread::yield_now();
    }
}

/// A thread asks the pool to run a task. The task must see everything that happened before this
/// request. The pool never runs the same task on two threads at the same time.
#[test]
fn no_request_to_run_a_task_is_lost() {
    search(Bound { preemptions: 2, wakes: 1, schedules: 200_000 }, || {
        // `asked` is the number of requests so far. `met` is the number of requests that the task
        // has seen.
        let (asked, met) = (Arc::new(AtomicU32::new(0)), Arc::new(AtomicU32::new(0)));
        let running = Arc::new(AtomicU32::new(0));
        let task = {
            let (asked, met, running) = (asked.clone(), met.clone(), running.clone());
            Task::new(pool(), move || {
                assert_eq!(running.fetch_add(1, Ordering::Relaxed), 0, "it runs twice at a time");
                let seen = asked.load(Ordering::Relaxed);
                thread::yield_now();
                met.store(seen, Ordering::Relaxed);
                running.fetch_sub(1, Ordering::Relaxed);
            })
        };
        let other = {
            let (task, asked) = (task.clone(), asked.clone());
            thread::spawn(move || {
                asked.fetch_add(1, Ordering::Relaxed);
                task.demand();
            })
        };
        asked.fetch_add(1, Ordering::Relaxed);
        task.demand();
        other.join().unwrap();
        until(&met, 2);
    });
}

/// A request can set a deadline for the task. If a second request comes before this deadline, the
/// task must see the second request too.
#[test]
fn no_deadline_is_lost() {
    search(Bound { preemptions: 2, wakes: 1, schedules: 200_000 }, || {
        let (asked, met) = (Arc::new(AtomicU32::new(0)), Arc::new(AtomicU32::new(0)));
        let task = {
            let (asked, met) = (asked.clone(), met.clone());
            Task::new(pool(), move || met.store(asked.load(Ordering::Relaxed), Ordering::Relaxed))
        };
        for _ in 0..2 {
            asked.fetch_add(1, Ordering::Relaxed);
            task.demand_within(Duration::from_millis(1));
        }
        until(&met, 2);
    });
}

/// All threads of the pool are busy with tasks that hang. The pool must still run another task.
#[test]
fn a_task_runs_while_other_tasks_hang() {
    search(Bound { preemptions: 1, wakes: 0, schedules: 50_000 }, || {
        let pool = pool();
        let (hung, done) = (Arc::new(AtomicU32::new(0)), Arc::new(AtomicU32::new(0)));
        let hanging: Vec<_> = (0..3)
            .map(|_| {
                let (hung, done) = (hung.clone(), done.clone());
                Task::new(pool.clone(), move || {
                    hung.fetch_add(1, Ordering::Relaxed);
                    until(&done, 1);
                    hung.fetch_sub(1, Ordering::Relaxed);
                })
            })
            .collect();
        let healthy = {
            let done = done.clone();
            Task::new(pool, move || done.store(1, Ordering::Relaxed))
        };
        hanging.iter().for_each(Task::demand);
        until(&hung, 3);
        healthy.demand();
        until(&done, 1);
        while hung.load(Ordering::Relaxed) > 0 {
            thread::yield_now();
        }
    });
}

/// The test drops its task while a thread of the pool may still run the task. In this case, the
/// pool's own thread drops the last reference to the pool.
#[test]
fn the_pool_can_be_dropped_on_its_own_thread() {
    search(Bound { preemptions: 2, wakes: 1, schedules: 200_000 }, || {
        let done = Arc::new(AtomicU32::new(0));
        let task = {
            let done = done.clone();
            Task::new(pool(), move || done.store(1, Ordering::Relaxed))
        };
        task.demand();
        drop(task);
        until(&done, 1);
    });
}
