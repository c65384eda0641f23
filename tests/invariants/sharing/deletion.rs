//! Somebody deletes or replaces the directory of a shared queue or log. Process 0 is the first owner.

use std::io::ErrorKind;
use std::task::Poll;
use std::time::Duration;

use stonelog::disk::sim::SimDisk;
use stonelog::internals::Fate;
use stonelog::{Error, Options, PushOptions, Queue, QueueOptions, WhenFull};
use testkit::DIRECTORY;

use super::machine::{Machine, Mishap, begin, poll};
use crate::queue::{MIB, delayed, take};

const FOREVER: Duration = Duration::MAX;
const LIMIT_MILLIS: u64 = 10_000;

fn watched() -> Machine {
    let machine = Machine::new(1);
    machine.state().fate = Some(Fate::Present);
    machine
}

fn three(options: QueueOptions) -> (Machine, [Queue; 3]) {
    let machine = watched();
    let queues = [(); 3].map(|()| machine.try_open(options.clone()).unwrap());
    (machine, queues)
}

fn names_the_cause<T>(outcome: &stonelog::Result<T>) -> bool {
    matches!(outcome, Err(error @ Error::Io { source, .. })
        if source.kind() == ErrorKind::NotFound && error.to_string().contains("was deleted"))
}

fn has_failed<T>(polled: Poll<stonelog::Result<T>>) -> bool {
    matches!(polled, Poll::Ready(outcome) if names_the_cause(&outcome))
}

#[test]
fn each_waiting_take_fails_even_if_the_owner_is_frozen() {
    for (waiter, is_frozen) in [(0, false), (1, false), (1, true)] {
        let (machine, queues) = three(QueueOptions::new());
        let mut waiting = begin(queues[waiter].take_async(FOREVER));
        machine.pass(60_000);
        machine.freeze(0, if is_frozen { u64::MAX } else { 0 });
        machine.state().fate = Some(Fate::Deleted);
        machine.pass(LIMIT_MILLIS);
        assert!(has_failed(poll(waiting.as_mut())), "process {waiter}");
        machine.freeze(0, 0);
    }
}

#[test]
fn a_push_that_waits_for_room_fails() {
    let (machine, [owner, client, _other]) =
        three(QueueOptions::new().max_bytes(MIB, WhenFull::Wait(FOREVER)));
    while stonelog::internals::try_push_with(&owner, vec![&[7; 50_000]], &PushOptions::new())
        .unwrap()
        .is_some()
    {}
    let mut waiting = begin(client.push_async([7; 50_000]));
    machine.pass(60_000);
    assert!(poll(waiting.as_mut()).is_pending());
    machine.state().fate = Some(Fate::Replaced);
    machine.pass(LIMIT_MILLIS);
    assert!(has_failed(poll(waiting.as_mut())));
}

/// The owner dies before its first answer. Returns whether the run has reached the step.
fn take_over_with(fate: Fate, step: u64) -> bool {
    println!("{fate:?} at step {step}");
    let (machine, [_owner, pusher, worker]) = three(QueueOptions::new());
    let mut waiting = begin(worker.take_async(FOREVER));
    machine.pass(1000);
    machine.state().kills_before_answer = true;
    let step = step + machine.state().steps;
    machine.state().mishaps.push((step, Mishap::Fate(fate)));
    let is_gone = || machine.state().fate == Some(fate);
    for _ in 0..3 {
        let was_gone = is_gone();
        let pushed = pusher.push_with("later", &delayed(Duration::from_secs(3600)));
        assert!(if pushed.is_ok() { !was_gone } else { is_gone() && names_the_cause(&pushed) }, "{pushed:?}");
    }
    if !std::mem::take(&mut machine.state().mishaps).is_empty() {
        return false;
    }
    machine.pass(LIMIT_MILLIS);
    assert!(has_failed(poll(waiting.as_mut())) && names_the_cause(&pusher.stats()));
    machine.pass(2000);
    assert!(!machine.turn_before(u64::MAX), "a process goes on looking for the queue");
    assert_eq!(machine.state().owner, None);
    true
}

#[test]
fn the_directory_can_go_at_any_step_of_a_takeover() {
    for fate in [Fate::Deleted, Fate::Replaced] {
        assert!((1..).take_while(|step| take_over_with(fate, *step)).count() > 20);
    }
}

/// The directory stays, as after `rm -r queue/*`. The worker sleeps through the time in which it is empty.
#[test]
fn an_old_job_ends_none_of_a_new_queue() {
    let (machine, [owner, worker, _other]) = three(QueueOptions::new());
    owner.push("old").unwrap();
    let old = take(&worker);
    machine.freeze(1, u64::MAX);
    [0, 2].into_iter().for_each(|process| machine.kill(process));
    machine.state().suffer(Mishap::DeletedClientFiles, 0);
    machine.state().disk = SimDisk::new(2);
    let new = machine.open();
    assert_eq!(new.push("new").unwrap(), old.id());
    machine.freeze(1, 0);
    assert!(names_the_cause(&old.ack()) && names_the_cause(&worker.push("of the old handle")));
    let job = take(&new);
    assert_eq!((&job[..], job.attempts()), (&b"new"[..], 1));
}

#[test]
fn no_append_succeeds_afterwards() {
    let machine = watched();
    let appenders = [(); 2].map(|()| Options::new().disk(machine.spawn()).open_appender(DIRECTORY).unwrap());
    appenders[1].append("before").unwrap();
    machine.state().fate = Some(Fate::Replaced);
    assert!(appenders.iter().rev().all(|appender| names_the_cause(&appender.append("after"))));
}

#[test]
fn only_a_process_with_a_waiting_call_wakes_and_only_each_five_seconds() {
    let (machine, [owner, worker, other]) = three(QueueOptions::new());
    owner.push("held").unwrap();
    let _held = take(&other);
    let waiting = [(); 3].map(|()| begin(worker.take_async(FOREVER)));
    machine.pass(2000);
    let turns = || Vec::from_iter(machine.state().processes.iter().map(|process| process.turns));
    let before = turns();
    machine.pass(60_000);
    assert_eq!(turns(), [before[0], before[1] + 12, before[2]]);
    drop(waiting);
    machine.pass(2000);
    assert!(!machine.turn_before(u64::MAX));
}
