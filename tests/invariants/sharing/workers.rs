//! What an owner knows of the workers, also after a takeover. Process 0 is the first owner.

use std::time::Duration;

use stonelog::internals::{Lateness, QueueInternals};
use stonelog::{Error, Queue, QueueOptions, WhenFull};

use super::machine::{Machine, begin};
use crate::queue::{MIB, take};

const SECOND: Duration = Duration::from_secs(1);

fn open<const N: usize>(machine: &Machine) -> [Queue; N] {
    std::array::from_fn(|_| machine.try_open(QueueOptions::new().time_limit(10 * SECOND)).unwrap())
}

#[test]
fn the_start_of_an_attempt_outlasts_an_extension_a_new_size_and_a_takeover() {
    for seed in 0..4 {
        let machine = Machine::new(seed);
        let [owner, worker, operator] = open(&machine);
        let running = || operator.job(0).unwrap().and_then(|job| job.process_id.and(job.taken_at));
        owner.push("job").unwrap();
        let job = take(&worker);
        let taken_at = running().unwrap();
        machine.pass(5000);
        job.extend().unwrap();
        machine.try_open(QueueOptions::new().max_bytes(8 * MIB, WhenFull::Refuse)).unwrap();
        assert_eq!(running(), Some(taken_at));
        machine.kill(0);
        assert_eq!(running(), Some(taken_at));
    }
}

#[test]
fn a_waiting_worker_counts_until_it_dies() {
    let machine = Machine::new(1);
    let [_owner, worker, operator] = open(&machine);
    let _waiting = begin(worker.take_async(Duration::MAX));
    for (dying, taking) in [(0, 1), (1, 0)] {
        machine.kill(dying);
        machine.pass(100_000);
        assert_eq!(operator.stats().unwrap().taking_processes, Some(taking));
    }
}

#[test]
fn a_seizure_whose_answer_is_lost_frees_the_job_for_nobody() {
    for seed in 0..4 {
        let machine = Machine::new(seed);
        let [owner, child, parent, other] = open(&machine);
        child.supervise(7).unwrap();
        owner.push("job").unwrap();
        let _hanging = take(&child);
        let _waiting = begin(other.take_async(Duration::MAX));
        machine.pass(11_000);
        machine.state().kills_before_answer = true;
        let lateness = parent.seize_late(7).unwrap();
        assert!(machine.is_dead(0));
        assert!(matches!(&lateness, Lateness::Seized(job) if job.attempts() == 1), "{lateness:?}");
    }
}

#[test]
fn a_supervisor_that_comes_too_late_still_learns_that_its_child_hangs() {
    let machine = Machine::new(1);
    let [parent, child] = open(&machine);
    child.supervise(7).unwrap();
    parent.push("job").unwrap();
    let hanging = take(&child);
    machine.pass(41_000);
    assert_eq!(parent.stats().unwrap().waiting, 1);
    assert!(matches!(parent.seize_late(7).unwrap(), Lateness::Expired));
    hanging.ack().unwrap_err();
    assert!(matches!(parent.seize_late(7).unwrap(), Lateness::AskAgainIn(time) if time == 10 * SECOND));
}

#[test]
fn a_kept_acknowledgement_outlasts_a_frozen_owner_that_dies() {
    let machine = Machine::new(1);
    let [owner, worker] = open(&machine);
    worker.keep_endings();
    owner.push("job").unwrap();
    let jobs = worker.borrow_batch(1, 1, SECOND).unwrap();
    machine.freeze(0, u64::MAX);
    let acknowledged = begin(worker.ack_batch_async(jobs));
    assert!(matches!(worker.stats(), Err(Error::Unanswered { .. })));
    machine.kill(0);
    machine.pass(5000);
    machine.finish(acknowledged).unwrap();
    assert_eq!(worker.job(0).unwrap(), None);
}

#[test]
fn a_supervisor_has_its_time_for_the_kill_also_after_a_takeover() {
    let machine = Machine::new(1);
    let [child, parent] = open(&machine);
    child.supervise(7).unwrap();
    parent.push("job").unwrap();
    let _hanging = take(&child);
    machine.pass(11_000);
    let Lateness::Seized(job) = parent.seize_late(7).unwrap() else { panic!("the job is late") };
    machine.kill(0);
    machine.pass(20_000);
    parent.time_out(job).unwrap();
}
