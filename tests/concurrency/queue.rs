//! Threads and tasks share a queue. Each waiting call must end, or else the test finds a deadlock.

use std::sync::Arc;
use std::task::{Context, Waker};
use std::time::Duration;

use shuttle::future::block_on;
use stonelog::disk::Background;
use stonelog::disk::sim::{Loss, SimDisk};
use stonelog::{Error, Job, PushOptions, Queue, QueueOptions, WhenFull};

use crate::cases::tried;
use crate::scheduler::held;
use crate::stage::{DIRECTORY, at_once, disk, settle};
use crate::threads;

const FOREVER: Duration = Duration::MAX;

fn options(disk: &SimDisk) -> QueueOptions {
    QueueOptions::new().disk(Arc::new(disk.clone())).max_bytes(1 << 20, WhenFull::Wait(FOREVER))
}

fn open(disk: &SimDisk, jobs: &[&str]) -> Queue {
    held(|| {
        let queue = options(disk).open(DIRECTORY).unwrap();
        queue.push_batch(jobs).unwrap();
        settle();
        queue
    })
}

fn after_power_cut(disk: &SimDisk) -> Vec<u64> {
    held(|| {
        let world = disk.fork().with_background(Background::Inline);
        world.power_loss(Loss::LoseAll);
        let queue = options(&world).open(DIRECTORY).unwrap();
        let jobs: Vec<Job> = std::iter::from_fn(|| queue.take(Duration::ZERO).unwrap()).collect();
        jobs.iter().map(Job::id).collect()
    })
}

/// Takes one job. It must be durable until its acknowledgement, and gone afterwards.
fn worker(queue: &Queue, disk: &SimDisk, is_task: bool) -> impl FnOnce() + Send + 'static {
    let queue = queue.clone();
    let disk = disk.clone();
    move || {
        let job = if is_task { block_on(queue.take_async(FOREVER)) } else { queue.take(FOREVER) };
        let job = job.unwrap().unwrap();
        let id = job.id();
        assert!(after_power_cut(&disk).contains(&id), "a worker has job {id}, and a power cut takes it");
        if is_task { block_on(job.ack_async()) } else { job.ack() }.unwrap();
        assert!(!after_power_cut(&disk).contains(&id), "job {id} was acknowledged, and comes again");
    }
}

#[test]
fn one_batch_wakes_two_workers() {
    tried(|| {
        let disk = disk();
        let queue = open(&disk, &[]);
        let pusher = queue.clone();
        let push = move || assert_eq!(pusher.push_batch(["a", "b"]).unwrap(), 0..2);
        at_once(threads![worker(&queue, &disk, false), worker(&queue, &disk, true), push]);
        held(|| drop(queue));
    });
}

#[test]
fn a_dropped_job_wakes_a_worker() {
    tried(|| {
        let disk = disk();
        let queue = open(&disk, &["a"]);
        let job = held(|| queue.take(FOREVER).unwrap());
        at_once(threads![worker(&queue, &disk, false), move || drop(job)]);
        held(|| drop(queue));
    });
}

#[test]
fn closing_ends_each_call() {
    tried(|| {
        let disk = disk();
        let queue = open(&disk, &[]);
        let take = || {
            let queue = queue.clone();
            move || assert!(matches!(queue.take(FOREVER), Err(Error::Closed)))
        };
        let closing = queue.clone();
        at_once(threads![take(), take(), move || closing.close().unwrap()]);
        held(|| drop(queue));
    });
}

#[test]
fn each_push_in_the_line_gets_an_answer() {
    tried(|| {
        let disk = disk();
        let queue = open(&disk, &[]);
        let push = |is_task: bool| {
            let queue = queue.clone();
            move || assert!(if is_task { block_on(queue.push_async("a")) } else { queue.push("b") }.is_ok())
        };
        at_once(threads![push(true), push(false), push(true)]);
        assert_eq!(after_power_cut(&disk), [0, 1, 2]);
        held(|| drop(queue));
    });
}

#[test]
fn a_stop_ends_each_take() {
    tried(|| {
        let queue = open(&disk(), &[]);
        let take = |is_task: bool| {
            let queue = queue.clone();
            move || {
                assert!(matches!(
                    if is_task { block_on(queue.take_async(FOREVER)) } else { queue.take(FOREVER) },
                    Ok(None)
                ))
            }
        };
        let stopping = queue.clone();
        at_once(threads![take(false), take(true), move || stopping.stop()]);
        held(|| drop(queue));
    });
}

#[test]
fn a_dropped_batch_wakes_two_workers() {
    tried(|| {
        let disk = disk();
        let queue = open(&disk, &["a", "b"]);
        let jobs = held(|| queue.borrow_batch(2, 100, FOREVER).unwrap());
        at_once(threads![worker(&queue, &disk, false), worker(&queue, &disk, true), move || drop(jobs)]);
        held(|| drop(queue));
    });
}

#[test]
fn a_cancelled_take_leaves_its_job_to_another_worker() {
    tried(|| {
        let disk = disk();
        let queue = open(&disk, &[]);
        let cancelling = queue.clone();
        let cancel = move || {
            let mut take = Box::pin(cancelling.take_async(FOREVER));
            for _ in 0..2 {
                assert!(take.as_mut().poll(&mut Context::from_waker(Waker::noop())).is_pending());
                // A blocking call also runs what the task has posted.
                cancelling.stats().unwrap();
            }
            cancelling.push("a").unwrap();
        };
        at_once(threads![cancel, worker(&queue, &disk, false)]);
        held(|| drop(queue));
    });
}

#[test]
fn two_pushes_with_one_key_both_return_a_durable_job() {
    tried(|| {
        let disk = disk();
        let queue = open(&disk, &[]);
        let push = |is_task: bool| {
            let queue = queue.clone();
            let disk = disk.clone();
            move || {
                let once = PushOptions::new().key("k");
                let pushed = if is_task {
                    block_on(queue.push_with_async("a", &once))
                } else {
                    queue.push_with("a", &once)
                };
                assert_eq!(after_power_cut(&disk), [pushed.unwrap().id]);
            }
        };
        at_once(threads![push(false), push(true)]);
        held(|| drop(queue));
    });
}
