//! Threads and async tasks share a queue. `tests/concurrency` tries their schedules.

use std::future::poll_fn;
use std::pin::pin;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use stonelog::disk::Background;
use stonelog::disk::sim::{Loss, SimDisk};
use stonelog::{Error, Queue, WhenFull};
use testkit::DIRECTORY;
use testkit::common::after;
use testkit::waits::{spawn_blocked, until};

use super::{content, disk, drain, open, small, take};

const FOREVER: Duration = Duration::MAX;

fn threaded() -> SimDisk {
    disk(1).with_background(Background::Threads)
}

fn block_on<T>(future: impl Future<Output = T>) -> T {
    tokio::runtime::Builder::new_current_thread().build().unwrap().block_on(future)
}

#[test]
fn threads_and_tasks_pass_all_jobs_through_a_small_queue() {
    const EACH: u64 = 400;
    let queue = small(&threaded(), WhenFull::Wait(FOREVER)).open(DIRECTORY).unwrap();
    let sum = AtomicU64::new(0);
    let in_tasks = async |queue: Queue| {
        let mut tasks = tokio::task::JoinSet::new();
        for _ in 0..EACH {
            let pusher = queue.clone();
            tasks.spawn(async move { pusher.push_async([7; 5000]).await.map(|_| 0) });
            let worker = queue.clone();
            tasks.spawn(async move {
                let job = worker.take_async(FOREVER).await?.unwrap();
                let id = job.id();
                job.ack_async().await.map(|()| id)
            });
        }
        tasks.join_all().await.into_iter().map(Result::unwrap).sum::<u64>()
    };
    std::thread::scope(|scope| {
        for _ in 0..3 {
            scope.spawn(|| (0..EACH).for_each(|_| assert!(queue.push([7; 5000]).is_ok())));
            scope.spawn(|| {
                for _ in 0..EACH {
                    let job = queue.take(FOREVER).unwrap().unwrap();
                    sum.fetch_add(job.id(), Ordering::Relaxed);
                    job.ack().unwrap();
                }
            });
        }
        sum.fetch_add(block_on(in_tasks(queue.clone())), Ordering::Relaxed);
    });
    assert_eq!(sum.into_inner(), (0..4 * EACH).sum::<u64>());
    assert_eq!(queue.stats().unwrap().waiting, 0);
}

#[test]
fn a_push_waits_for_room_or_until_its_time_is_up() {
    let disk = threaded();
    let queue = small(&disk, WhenFull::Wait(Duration::from_millis(20))).open(DIRECTORY).unwrap();
    while queue.push([7; 20_000]).is_ok() {}
    assert!(matches!(block_on(queue.push_async([7; 20_000])), Err(Error::QueueFull { .. })));
    drop(queue);

    let queue = small(&disk, WhenFull::Wait(FOREVER)).open(DIRECTORY).unwrap();
    let pusher = queue.clone();
    let pushing = spawn_blocked(move || (0..10).try_for_each(|_| pusher.push([7; 20_000]).map(drop)));
    (0..15).for_each(|_| queue.take(FOREVER).unwrap().unwrap().ack().unwrap());
    pushing.join().unwrap().unwrap();
}

#[test]
fn closing_ends_each_wait() {
    let queue = open(&threaded());
    let wait = |in_task: bool| {
        let queue = queue.clone();
        spawn_blocked(move || if in_task { block_on(queue.take_async(FOREVER)) } else { queue.take(FOREVER) })
    };
    let waits = [false, true, false].map(wait);
    queue.close().unwrap();
    for wait in waits {
        assert!(matches!(wait.join().unwrap(), Err(Error::Closed)));
    }
}

#[test]
fn a_delayed_job_wakes_a_waiting_worker() {
    let directory = tempfile::tempdir().unwrap();
    let queue = Queue::open(directory.path()).unwrap();
    queue.push("later").unwrap();
    let mut job = take(&queue);
    for in_task in [false, true] {
        let worker = queue.clone();
        let waiting =
            spawn_blocked(
                move || if in_task { block_on(worker.take_async(FOREVER)) } else { worker.take(FOREVER) },
            );
        block_on(job.retry_after_async(Duration::from_millis(30))).unwrap();
        job = waiting.join().unwrap().unwrap().unwrap();
    }
    assert_eq!(job.attempts(), 3);
    assert!(block_on(queue.take_async(Duration::from_millis(5))).unwrap().is_none());
}

#[test]
fn a_cancelled_take_costs_no_attempt() {
    let queue = open(&threaded());
    queue.push(content(0, 9)).unwrap();
    for _ in 0..20 {
        let mut taking = Box::pin(queue.take_async(FOREVER));
        if let Poll::Ready(job) = taking.as_mut().poll(&mut Context::from_waker(Waker::noop())) {
            job.unwrap().unwrap().ack().unwrap();
            queue.push("another").unwrap();
            continue;
        }
        until("the job is taken", || queue.stats().unwrap().running == 1);
        drop(taking);
        until("the job is back", || queue.stats().unwrap().waiting == 1);
    }
    assert_eq!(take(&queue).attempts(), 1);
}

#[test]
fn two_waiting_futures_of_one_task_do_not_keep_it_busy() {
    let queue = open(&threaded());
    let mut first = pin!(queue.take_async(Duration::from_millis(100)));
    let mut second = pin!(queue.take_async(FOREVER));
    let mut polls = 0;
    let both = poll_fn(|context| {
        polls += 1;
        assert!(second.as_mut().poll(context).is_pending());
        first.as_mut().poll(context)
    });
    assert!(block_on(both).unwrap().is_none());
    assert!(polls < 20, "{polls}");
}

/// The push is polled only once, so it does not ask for a sync.
#[test]
fn a_worker_gets_only_durable_jobs() {
    let disk = threaded();
    let queue = open(&disk);
    for id in 0..10 {
        let mut pushing = Box::pin(queue.push_async(content(id, 9)));
        let _either = pushing.as_mut().poll(&mut Context::from_waker(Waker::noop()));
        let job = queue.take(FOREVER).unwrap().unwrap();
        assert_eq!(drain(&open(&after(&disk, Loss::LoseAll).with_background(Background::Inline))), [id]);
        job.ack().unwrap();
    }
}

/// Polls a push once, which gives it its place. Returns a future for its id.
fn begin_push(queue: &Queue, length: usize) -> impl Future<Output = u64> {
    let mut pushing = Box::pin(queue.push_async(vec![7; length]));
    let first = pushing.as_mut().poll(&mut Context::from_waker(Waker::noop()));
    async move {
        match first {
            Poll::Ready(id) => id.unwrap(),
            Poll::Pending => pushing.await.unwrap(),
        }
    }
}

/// A queue that has room for small jobs, but not for 50 kB. Returns the next id too.
fn nearly_full() -> (Queue, u64) {
    let disk = threaded();
    let queue = small(&disk, WhenFull::Wait(FOREVER)).open(DIRECTORY).unwrap();
    (0..100).for_each(|_| assert!(queue.push([7; 5000]).is_ok()));
    (queue, 100)
}

#[test]
fn waiting_pushes_are_served_in_order() {
    let (queue, next_id) = nearly_full();
    let pushes = [50_000, 10, 10, 50_000, 10].map(|length| begin_push(&queue, length));
    let pusher = queue.clone();
    let last = spawn_blocked(move || pusher.push("small").unwrap());
    (0..next_id).for_each(|_| take(&queue).ack().unwrap());
    // Nobody polls the earlier pushes meanwhile.
    assert_eq!(last.join().unwrap(), next_id + 5);
    assert!(pushes.map(block_on).into_iter().eq(next_id..next_id + 5));
}

#[test]
fn a_cancelled_push_lets_the_next_one_in() {
    let (queue, next_id) = nearly_full();
    let large = begin_push(&queue, 50_000);
    let small = begin_push(&queue, 10);
    drop(large);
    assert_eq!(block_on(small), next_id);
}

#[test]
fn async_pushes_are_stored_in_the_order_in_which_they_begin() {
    let queue = open(&threaded());
    let pushes = Vec::from_iter((0..1000).map(|_| begin_push(&queue, 10)));
    assert!(pushes.into_iter().map(block_on).eq(0..1000));
}
