//! What a shared queue does on each kind of bad day. Process 0 is the first owner.

use std::sync::Arc;
use std::time::Duration;

use stonelog::disk::sim::{Loss, SimDisk};
use stonelog::{Error, PushOptions, Queue, QueueOptions, WhenFull};
use testkit::DIRECTORY;
use testkit::common::after;

use super::machine::{Machine, begin, poll};
use crate::queue::{MIB, delayed, take};

const SECOND: Duration = Duration::from_secs(1);

pub fn three(options: QueueOptions) -> (Machine, [Queue; 3]) {
    let machine = Machine::new(1);
    let queues = [machine.try_open(options).unwrap(), machine.open(), machine.open()];
    (machine, queues)
}

fn unshared(disk: SimDisk) -> Queue {
    QueueOptions::new().disk(Arc::new(disk)).open(DIRECTORY).unwrap()
}

#[test]
fn each_answer_is_durable() {
    let (machine, [_owner, client, _]) = three(QueueOptions::new());
    let jobs_after_cut = || unshared(after(&machine.state().disk, Loss::LoseAll)).stats().unwrap().waiting;
    for _ in 0..10 {
        let ids = client.push_batch(["a", "b"]).unwrap();
        assert_eq!(jobs_after_cut(), 2);
        take(&client).ack().unwrap();
        assert_eq!(jobs_after_cut(), 1);
        client.cancel(ids).unwrap();
        assert_eq!(jobs_after_cut(), 0);
    }
}

#[test]
fn a_push_whose_answer_is_lost_is_stored_once_however_late_it_comes_again() {
    let (machine, [_owner, pusher, worker]) = three(QueueOptions::new().max_bytes(MIB, WhenFull::Refuse));
    let push = begin(pusher.push_async("once"));
    machine.freeze(1, u64::MAX);
    machine.state().kills_before_answer = true;
    machine.pass(1);
    // All records of that time are deleted, and one more owner dies.
    for _ in 0..60 {
        take(&worker).ack().unwrap();
        worker.push([7; 20_000]).unwrap();
    }
    machine.kill(2);
    machine.freeze(1, 0);
    assert_eq!(machine.finish(push).unwrap(), 0);
    assert_eq!(pusher.stats().unwrap().waiting, 1);
}

#[test]
fn a_lost_answer_strands_no_job_and_fails_no_acknowledgement() {
    let (machine, [owner, worker, _other]) = three(QueueOptions::new().time_limit(60 * SECOND));
    owner.push("job").unwrap();
    let lose_answer = || {
        machine.state().kills_before_answer = true;
        // The other process takes over.
        machine.freeze(1, 1000);
    };
    lose_answer();
    let job = take(&worker);
    assert_eq!(job.attempts(), 1);
    lose_answer();
    job.ack().unwrap();
    assert!(machine.is_dead(0) && machine.is_dead(2));
}

#[test]
fn a_frozen_worker_keeps_its_job_until_it_dies() {
    let (machine, [owner, frozen, other]) = three(QueueOptions::new());
    owner.push_batch(["of the owner", "of the frozen one"]).unwrap();
    let _jobs = [take(&owner), take(&frozen)];
    machine.freeze(1, u64::MAX);
    machine.kill(0);
    let again = take(&other);
    assert_eq!((again.id(), again.attempts()), (0, 2));
    assert!(other.take(60 * SECOND).unwrap().is_none());
    machine.kill(1);
    assert_eq!(other.take(SECOND / 5).unwrap().unwrap().id(), 1);
}

#[test]
fn a_time_limit_goes_on_across_a_takeover() {
    let (machine, [owner, slow, other]) = three(QueueOptions::new().time_limit(10 * SECOND));
    owner.push("job").unwrap();
    let late = take(&slow);
    machine.pass(8000);
    late.extend().unwrap();
    let extended_at = machine.clock();
    machine.pass(8000);
    machine.kill(0);
    let job = other.take(Duration::MAX).unwrap().unwrap();
    assert_eq!(machine.clock() - extended_at, 10_000);
    assert!(matches!(late.ack(), Err(Error::JobExpired { id: 0, .. })));
    job.ack().unwrap();
}

#[test]
fn calls_to_a_frozen_owner_end_and_all_goes_on_afterwards() {
    for dies in [false, true] {
        let (machine, [owner, client, _]) = three(QueueOptions::new());
        owner.push_batch(["held", "waits"]).unwrap();
        let held = take(&client);
        machine.freeze(0, u64::MAX);
        let start = machine.clock();
        let error = client.take(Duration::MAX).unwrap_err();
        assert!((10_000..=10_500).contains(&(machine.clock() - start)));
        assert!(matches!(error, Error::Unanswered { pid: Some(100), .. }), "{error}");
        assert!(client.push("never sent").unwrap_err().to_string().contains("may be stored"));
        assert!(matches!(machine.try_open(QueueOptions::new()), Err(Error::Unanswered { .. })));
        assert_eq!(machine.state().elections, 1);

        if dies {
            machine.kill(0)
        } else {
            machine.freeze(0, 0)
        }
        let next = take(&client);
        assert_eq!((next.id(), next.attempts()), (1, 1));
        held.ack().unwrap();
    }
}

#[test]
fn a_pause_of_the_whole_machine_fails_no_call() {
    let (machine, [_owner, client, _]) = three(QueueOptions::new());
    machine.freeze(0, 60_000);
    let push = begin(client.push_async("job"));
    machine.pass(1000);
    machine.freeze(1, 58_000);
    machine.finish(push).unwrap();
}

#[test]
fn a_client_that_does_not_read_stops_nobody() {
    let (machine, [owner, frozen, other]) = three(QueueOptions::new());
    owner.push_batch(vec![vec![7; 1 << 20]; 12]).unwrap();
    let takes: Vec<_> = (0..12).map(|_| begin(frozen.take_async(Duration::MAX))).collect();
    machine.freeze(1, 60_000);
    machine.pass(1000);
    // The owner has stopped at a few MiB of unread answers.
    assert!((1..=8).contains(&other.stats().unwrap().running));
    assert!(
        takes.into_iter().map(|take| machine.finish(take).unwrap().unwrap()).all(|job| job.ack().is_ok())
    );
}

#[test]
fn an_idle_queue_wakes_nobody() {
    let (machine, [owner, worker, other]) = three(QueueOptions::new());
    owner.push("held").unwrap();
    let _held = take(&other);
    let waiting = begin(worker.take_async(Duration::MAX));
    machine.kill(0);
    machine.pass(2000);
    assert!(!machine.turn_before(u64::MAX));
    other.push_with("later", &delayed(30 * SECOND)).unwrap();
    assert_eq!(machine.finish(waiting).unwrap().unwrap().id(), 1);
}

#[test]
fn a_stop_a_close_and_a_dropped_take_affect_only_their_process() {
    let (machine, [owner, worker, other]) = three(QueueOptions::new());
    let dropped = begin(other.take_async(Duration::MAX));
    machine.pass(1);
    owner.push("job").unwrap();
    drop(dropped);
    let job = worker.take(SECOND).unwrap().unwrap();
    assert_eq!(job.attempts(), 1);

    let [closed, stopped, waiting] = [&owner, &worker, &other].map(|it| begin(it.take_async(Duration::MAX)));
    machine.pass(1);
    worker.stop();
    assert!(machine.finish(stopped).unwrap().is_none());
    owner.close().unwrap();
    assert!(matches!(machine.finish(closed), Err(Error::Closed)));
    job.ack().unwrap();
    worker.push("next").unwrap();
    assert_eq!(machine.finish(waiting).unwrap().unwrap().id(), 1);
}

#[test]
fn waiting_pushes_keep_their_order_and_hold_up_no_other_call() {
    let (machine, [owner, pusher, _]) = three(QueueOptions::new().max_bytes(MIB, WhenFull::Wait(SECOND)));
    let stored = std::iter::from_fn(|| owner.push([7; 20_000]).ok()).count() as u64;
    let mut pushes: Vec<_> = (0..50).map(|_| begin(pusher.push_async(vec![7; 20_000]))).collect();
    machine.pass(60_000);
    assert!(poll(pushes[0].as_mut()).is_pending());
    assert!(matches!(owner.push("overtakes"), Err(Error::QueueFull { .. })));
    assert_eq!(
        stonelog::internals::try_push_with(&pusher, vec![b"has no slot"], &PushOptions::new()).unwrap(),
        None
    );
    machine.kill(0);
    while pusher.clear().unwrap() > 0 {
        machine.pass(1);
    }
    assert!(pushes.into_iter().map(|push| machine.finish(push).unwrap()).eq(stored..stored + 50));
}

#[test]
fn the_settings_belong_to_the_queue() {
    let sized = |bytes| QueueOptions::new().max_bytes(bytes, WhenFull::Refuse);
    let (machine, [_owner, client, _other]) = three(sized(MIB).max_attempts(1));
    let large = vec![7; 2 << 20];
    machine.kill(0);
    assert!(matches!(client.push(&large), Err(Error::TooLarge { limit: 65_536, .. })));
    client.push("held").unwrap();
    let held = take(&client);

    machine.try_open(sized(u64::MAX)).unwrap();
    client.push(&large).unwrap();
    let refused = machine.try_open(sized(MIB).max_attempts(9)).unwrap_err();
    assert!(matches!(refused, Error::InvalidOption { option: "max_bytes", .. }), "{refused}");
    client.push(&large).unwrap();
    held.fail("its only attempt").unwrap();
    assert_eq!(client.stats().unwrap().failed, 1);

    (1..3).for_each(|process| machine.kill(process));
    let script = unshared(machine.state().disk.clone());
    drop(take(&script));
    assert_eq!(script.stats().unwrap().failed, 1);
    assert!(matches!(machine.try_open(QueueOptions::new()), Err(Error::Locked { .. })));
    drop(script);
    let later = machine.open();
    drop(take(&later));
    assert_eq!(later.stats().unwrap().failed, 2);
}

#[test]
fn a_takeover_works_on_a_full_disk() {
    let (machine, [_owner, client, _]) = three(QueueOptions::new().backoff(SECOND, SECOND));
    machine.state().disk.set_capacity(Some(4 * MIB));
    let stored = std::iter::from_fn(|| client.push([7; 5000]).ok()).count();
    assert!(stored > 100 && client.push([7; 5000]).unwrap_err().is_no_space());
    let disk = machine.state().disk.clone();
    disk.set_capacity(Some(disk.used_bytes()));
    machine.kill(0);
    (0..stored).for_each(|_| take(&client).fail("a reason that has no room").unwrap());
    machine.pass(1000);
    (0..stored).for_each(|_| take(&client).ack().unwrap());
    client.push("it goes on").unwrap();
}

#[test]
fn a_disk_without_sockets_serves_one_process() {
    let options = QueueOptions::new().disk(Arc::new(SimDisk::new(1))).shared(true);
    let queue = options.clone().open(DIRECTORY).unwrap();
    let second = options.open(DIRECTORY).unwrap_err();
    assert!(matches!(second, Error::Locked { .. }) && second.to_string().contains("shared"), "{second}");
    queue.push("job").unwrap();
    take(&queue).ack().unwrap();
    assert!(queue.take(SECOND / 100).unwrap().is_none());
}

#[test]
fn the_receipts_of_idle_clients_take_no_room() {
    let machine = Machine::new(1);
    let owner = machine.try_open(QueueOptions::new().max_bytes(MIB, WhenFull::Refuse)).unwrap();
    let capacity = |queue: &Queue| {
        while queue.push([7; 20_000]).is_ok() {}
        queue.clear().unwrap()
    };
    let before = capacity(&owner);
    let clients: Vec<Queue> = (0..120).map(|_| machine.open()).collect();
    for client in &clients {
        let pushes: Vec<_> = (0..32).map(|_| begin(client.push_async("job"))).collect();
        assert!(pushes.into_iter().all(|push| machine.finish(push).is_ok()));
        owner.clear().unwrap();
    }
    assert!(capacity(&owner) + 1 >= before);
    machine.kill(0);
    assert!(capacity(&clients[0]) + 1 >= before);
}
