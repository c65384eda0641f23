//! What a call costs in syncs and in turns of threads. Process 0 is the owner.

use std::time::Duration;

use stonelog::{Queue, QueueOptions};

use super::machine::{Machine, begin, poll};
use super::stories::three;
use crate::queue::{delayed, take};

/// Lets all processes do what needs no time.
fn settle(machine: &Machine) {
    while machine.turn_before(machine.clock() + 1) {}
}

/// Afterwards, the owner expects each of them to call again at once.
fn make_busy(machine: &Machine, queues: &[&Queue]) {
    for _ in 0..10 {
        let pushes: Vec<_> = queues.iter().map(|queue| begin(queue.push_async("job"))).collect();
        assert!(pushes.into_iter().all(|push| machine.finish(push).is_ok()));
    }
}

#[test]
fn busy_workers_share_each_sync_although_they_call_one_after_the_other() {
    let (machine, [_owner, first, second]) = three(QueueOptions::new());
    make_busy(&machine, &[&first, &second]);
    let start = machine.clock();
    for _ in 0..10 {
        let mut early = begin(take(&first).ack_async());
        settle(&machine);
        let job = take(&second);
        assert!(poll(early.as_mut()).is_pending());
        job.ack().unwrap();
        // The same round has answered both.
        machine.freeze(0, u64::MAX);
        machine.finish(early).unwrap();
        machine.freeze(0, 0);
    }
    assert_eq!(machine.clock(), start);
}

#[test]
fn a_slow_client_delays_few_syncs_and_a_frozen_one_only_one() {
    let (machine, [_owner, fast, slow]) = three(QueueOptions::new());
    let push_thrice = || assert!((0..3).all(|_| fast.push("job").is_ok()));
    make_busy(&machine, &[&fast, &slow]);
    machine.freeze(2, u64::MAX);
    let start = machine.clock();
    push_thrice();
    // The machine rounds each delay up to a millisecond.
    assert_eq!(machine.clock() - start, 1);

    machine.freeze(2, 0);
    for _ in 0..100 {
        let rare = begin(slow.push_async("job"));
        push_thrice();
        machine.finish(rare).unwrap();
    }
    assert!(machine.clock() - start < 10, "{} delays", machine.clock() - start);
}

#[test]
fn no_sync_waits_for_a_worker_without_a_job() {
    let (machine, [_owner, pusher, worker]) = three(QueueOptions::new());
    make_busy(&machine, &[&pusher, &worker]);
    let start = machine.clock();
    let _all = worker.take_batch(100, usize::MAX, Duration::ZERO).unwrap();
    let _waiting = begin(worker.take_async(Duration::MAX));
    pusher.push_with("later", &delayed(Duration::from_secs(60))).unwrap();
    assert_eq!(machine.clock(), start);
}

#[test]
fn a_call_that_waits_for_its_sync_survives_the_end_of_the_owner() {
    for is_killed in [false, true] {
        let (machine, [owner, worker, other]) =
            three(QueueOptions::new().time_limit(Duration::from_secs(60)));
        make_busy(&machine, &[&worker, &other]);
        let mut ack = begin(take(&worker).ack_async());
        settle(&machine);
        assert!(poll(ack.as_mut()).is_pending());
        if is_killed {
            machine.kill(0);
        } else {
            owner.close().unwrap();
        }
        machine.finish(ack).unwrap();
        let stats = other.stats().unwrap();
        assert_eq!((stats.waiting, stats.running), (19, 0));
    }
}

#[test]
fn blocking_calls_in_a_row_need_no_background_thread() {
    let (machine, queues) = three(QueueOptions::new());
    for (process, queue) in queues.iter().enumerate() {
        let turns = machine.state().processes[process].turns;
        for _ in 0..50 {
            queue.push("job").unwrap();
            take(queue).ack().unwrap();
        }
        let turns = machine.state().processes[process].turns - turns;
        assert!(turns < 15, "process {process} took {turns} turns for 150 calls");
    }
    machine.pass(2000);
    assert!(!machine.turn_before(u64::MAX), "an idle queue wakes a thread");
}

#[test]
fn the_background_thread_takes_over_from_a_reading_caller_at_once() {
    let machine = Machine::new(1);
    let [_owner, client] = [machine.open(), machine.open()];
    let call_in_a_row = || {
        assert!((0..10).all(|_| client.stats().is_ok()));
        settle(&machine);
        machine.clock()
    };
    let start = call_in_a_row();
    assert!(machine.finish(client.take_async(Duration::ZERO)).unwrap().is_none());
    assert_eq!(machine.clock(), start);

    client.push_with("later", &delayed(Duration::from_millis(250))).unwrap();
    let start = call_in_a_row();
    client.take(Duration::MAX).unwrap().unwrap().ack().unwrap();
    assert!(machine.clock() - start <= 251);

    let start = call_in_a_row();
    assert!(client.take(Duration::from_millis(20)).unwrap().is_none());
    assert!((20..=22).contains(&(machine.clock() - start)));

    call_in_a_row();
    machine.kill(0);
    machine.pass(5);
    assert_eq!(machine.state().owner, Some(1));
}
