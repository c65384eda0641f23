//! Processes that are sick, and not dead. They hold up no other, or the error names the real cause.

use std::time::Duration;

use stonelog::{Error, Options, QueueOptions, WhenFull};
use testkit::DIRECTORY;

use super::machine::{Machine, Mishap, begin, poll};
use super::stories::three;
use crate::queue::{MIB, take};

const SOON: Duration = Duration::from_secs(3);

fn leak_in_all(machine: &Machine) {
    machine.state().processes.iter_mut().for_each(|process| process.lacks_descriptors = true);
}

#[test]
fn an_owner_without_descriptors_hands_over_and_keeps_its_job() {
    let (machine, [owner, dying, other]) = three(QueueOptions::new());
    owner.push_batch(["of the owner", "of the dying one"]).unwrap();
    let [held, _lost] = [take(&owner), take(&dying)];
    machine.state().suffer(Mishap::NoDescriptors, 0);
    machine.kill(1);
    assert_eq!(other.take(SOON).unwrap().unwrap().id(), 1);
    held.ack().unwrap();
    machine.pass(2000);
    assert!(!machine.turn_before(u64::MAX));
}

#[test]
fn a_call_that_needs_a_descriptor_goes_to_the_next_owner() {
    let (machine, [_owner, client, _other]) = three(QueueOptions::new().max_bytes(MIB, WhenFull::Refuse));
    machine.state().suffer(Mishap::NoDescriptors, 0);
    assert!((0..20).map(|_| client.push([7; 20_000]).unwrap()).eq(0..20));
    assert_eq!(machine.state().elections, 2);

    let machine = Machine::new(1);
    let open =
        |()| Options::new().segment_bytes(4096).disk(machine.spawn()).open_appender(DIRECTORY).unwrap();
    let [_owner, client] = [(); 2].map(open);
    machine.state().suffer(Mishap::NoDescriptors, 0);
    assert!((0..40).map(|_| client.append([7; 3000]).unwrap()).eq(0..40));
    assert_eq!(machine.state().elections, 2);
}

#[test]
fn if_all_are_sick_they_take_turns_slowly() {
    let (machine, queues) = three(QueueOptions::new());
    let waiting = queues.each_ref().map(|queue| begin(queue.take_async(Duration::MAX)));
    machine.state().refuses_connections = true;
    machine.kill(0);
    machine.pass(60_000);
    assert!((10..=62).contains(&machine.state().elections));
    drop(waiting);
    machine.pass(5000);
    let elections = machine.state().elections;
    machine.pass(60_000);
    assert_eq!(machine.state().elections, elections, "idle processes pass the lock around");
    machine.state().heal();
    queues[1].push("job").unwrap();
    take(&queues[2]).ack().unwrap();
}

#[test]
fn a_job_comes_again_if_its_acknowledgement_fails_during_takeovers() {
    let (machine, [owner, worker, other]) = three(QueueOptions::new());
    owner.push("job").unwrap();
    let job = take(&worker);
    leak_in_all(&machine);
    machine.kill(0);
    let error = job.ack().unwrap_err();
    assert!(error.to_string().contains("Too many open files"), "{error}");
    machine.pass(60_000);
    assert!(machine.state().elections < 40);
    machine.state().heal();
    assert_eq!(other.take(SOON).unwrap().unwrap().id(), 0);
}

#[test]
fn if_each_successor_is_poisoned_each_error_asks_for_space() {
    let machine = Machine::new(1);
    let queues = [(); 6].map(|()| machine.open());
    // Each successor answers that these wait.
    let waiting = queues.each_ref().map(|queue| begin(queue.take_async(Duration::MAX)));
    machine.state().refuses_overwrites = true;
    for push in queues.each_ref().map(|queue| begin(queue.push_async("job"))) {
        let message = machine.finish(push).unwrap_err().to_string();
        assert!(message.contains("space") && !message.contains("frozen"), "{message}");
        assert!(!message.contains("truncate_front"), "{message}");
    }
    drop(waiting);
    machine.state().heal();
    queues[0].push("it goes on").unwrap();
}

#[test]
fn an_owner_that_nobody_can_wake_mends_its_socket_at_its_next_call() {
    let (machine, [_owner, client, _other]) = three(QueueOptions::new());
    machine.pass(2000);
    machine.state().has_wakeups = false;
    machine.state().suffer(Mishap::DeletedSocket, 0);
    let message = machine.try_open(QueueOptions::new()).unwrap_err().to_string();
    assert!(message.contains("sharing/socket is deleted"), "{message}");
    client.push("job").unwrap();
    take(&machine.open()).ack().unwrap();
}

#[test]
fn the_reserve_pays_for_all_missing_files() {
    let machine = Machine::new(1);
    machine.open().push("job").unwrap();
    machine.state().suffer(Mishap::DeletedSpareFiles, 0);
    machine.state().suffer(Mishap::NoNewFiles, 0);
    let _idle = machine.open();
    machine.pass(2000);
    machine.state().suffer(Mishap::DeletedSpareFiles, 0);
    take(&machine.open()).ack().unwrap();
    assert!(!machine.state().is_reserve_lent);
}

#[test]
fn a_push_that_poisons_each_owner_ends_although_other_calls_succeed() {
    let (machine, [_owner, client, _other]) = three(QueueOptions::new());
    machine.state().refuses_overwrites = true;
    let end = machine.clock() + 12_000;
    let mut push = begin(client.push_async("job"));
    let mut others = Vec::new();
    while poll(push.as_mut()).is_pending() {
        assert!(machine.clock() < end);
        others.push(begin(client.stats_async()));
        machine.pass(2000);
    }
    assert!(matches!(poll(others[0].as_mut()), std::task::Poll::Ready(Ok(_))));
}

#[test]
fn an_append_that_poisons_the_owner_asks_for_space() {
    let machine = Machine::new(1);
    let [owner, client] =
        [(); 2].map(|()| Options::new().disk(machine.spawn()).open_appender(DIRECTORY).unwrap());
    owner.append("before").unwrap();
    machine.state().refuses_overwrites = true;
    let error = client.append("record").unwrap_err();
    assert!(matches!(&error, Error::Unanswered { why, .. } if why.contains("space")), "{error}");
}

#[test]
fn a_push_is_not_repeated_if_its_lock_file_vanishes_before_the_welcome() {
    let (machine, [_owner, pusher, successor]) = three(QueueOptions::new());
    let push = begin(pusher.push_async("once"));
    machine.freeze(1, u64::MAX);
    machine.state().kills_before_answer = true;
    machine.pass(1000);
    // The pusher connects. Its `Hello` arrives only after the successor's next census.
    let ends = machine.state().ends.len();
    while machine.state().ends.len() == ends {
        machine.turn_of(1);
    }
    let hello = std::mem::take(&mut machine.state().ends[ends + 1].inbox);
    machine.state().suffer(Mishap::DeletedClientFiles, 0);
    machine.open();
    machine.state().ends[ends + 1].inbox = hello;
    machine.freeze(1, 0);
    assert!(matches!(machine.finish(push), Err(Error::Unanswered { .. })));
    assert_eq!(successor.stats().unwrap().waiting, 1);
}

#[test]
fn a_worker_keeps_its_job_if_its_lock_file_is_deleted() {
    let (machine, [owner, worker, other]) = three(QueueOptions::new());
    owner.push("job").unwrap();
    let job = take(&worker);
    machine.state().suffer(Mishap::DeletedClientFiles, 0);
    machine.freeze(1, 50);
    machine.kill(0);
    assert!(other.take(SOON).unwrap().is_none());
    job.ack().unwrap();
}
