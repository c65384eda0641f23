//! Openings with different intervals share a queue with those that sync each call. Process 0 is the first owner.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use stonelog::disk::sim::{Fault, FaultError, Loss, Operation};
use stonelog::{Durability, Error, JobInfo, Queue, QueueOptions};
use testkit::DIRECTORY;
use testkit::common::{self, after};

use super::machine::{Machine, poll};
use crate::queue::{push_key, take};

pub fn with_interval(millis: Option<u64>) -> QueueOptions {
    let durability = millis.map(Duration::from_millis).map_or(Durability::Always, Durability::Interval);
    QueueOptions::new().durability(durability)
}

fn open<const N: usize>(intervals: [Option<u64>; N]) -> (Machine, [Queue; N]) {
    let machine = Machine::new(1);
    let queues = intervals.map(|millis| machine.try_open(with_interval(millis)).unwrap());
    (machine, queues)
}

pub fn jobs_after_a_power_cut(machine: &Machine) -> Vec<JobInfo> {
    let disk = after(&machine.state().disk, Loss::LoseAll);
    let queue = QueueOptions::new().max_attempts(u32::MAX).disk(Arc::new(disk)).open(DIRECTORY).unwrap();
    queue.jobs(None).map(Result::unwrap).collect()
}

fn durable_ids(machine: &Machine) -> Vec<u64> {
    jobs_after_a_power_cut(machine).iter().map(|job| job.id).collect()
}

/// The next sync fails, and the system forgets what that should have written.
pub fn fail_next_sync(machine: &Machine) {
    let mut state = machine.state();
    state.disk.inject(Fault::Error { operation: Operation::Sync, nth: 1, error: FaultError::Io });
    state.evicts_before_election = true;
}

/// The same, but the owner dies before it can tell anybody.
pub fn fail_in_silence(machine: &Machine) {
    let mut state = machine.state();
    state.evicts_before_election = true;
    state.owner.into_iter().for_each(|owner| state.kill(owner));
}

pub fn is_loss(error: &Error) -> bool {
    matches!(error, Error::Io { .. }) && error.may_have_lost_calls()
}

#[test]
fn the_owner_syncs_once_at_the_earliest_deadline() {
    let (machine, [_owner, slow, fast]) = open([None, Some(60_000), Some(5000)]);
    slow.push("first").unwrap();
    machine.pass(30_000);
    fast.push("second").unwrap();
    machine.pass(4000);
    slow.push("third").unwrap();
    machine.pass(999);
    assert_eq!(durable_ids(&machine), [0; 0]);
    machine.pass(2);
    assert_eq!(durable_ids(&machine), [0, 1, 2]);
    machine.pass(1000);
    assert!(!machine.turn_before(u64::MAX));
}

#[test]
fn the_default_keeps_its_second_and_does_not_shorten_later_intervals() {
    let (machine, [slow, usual]) = open([Some(60_000), None]);
    usual.push("first").unwrap();
    slow.push("second").unwrap();
    machine.pass(30_000);
    assert_eq!(durable_ids(&machine), [0]);
    let _job = take(&usual);
    machine.pass(1001);
    assert_eq!(jobs_after_a_power_cut(&machine)[0].attempts, 1);
}

#[test]
fn the_default_learns_only_of_durable_jobs() {
    let (machine, [_owner, slow, usual]) = open([Some(60_000), Some(60_000), None]);
    slow.push_batch(["first", "second"]).unwrap();
    take(&slow).ack().unwrap();
    assert_eq!(durable_ids(&machine), [0; 0]);
    let _job = take(&usual);
    assert_eq!(durable_ids(&machine), [1]);

    assert_eq!([push_key(&slow, "key"), push_key(&slow, "key")], [(2, true), (2, false)]);
    assert_eq!(durable_ids(&machine), [1]);
    assert_eq!(push_key(&usual, "key"), (2, false));
    assert_eq!(durable_ids(&machine), [1, 2]);
}

#[test]
fn a_retry_keeps_its_sync_and_a_close_brings_one() {
    let (machine, [_owner, slow]) = open([None, Some(60_000)]);
    slow.push_batch(["first", "second", "third"]).unwrap();
    let first = take(&slow);
    take(&slow).fail("once").unwrap();
    let retry = first.ack_and_take().unwrap().unwrap();
    assert_eq!(jobs_after_a_power_cut(&machine)[0].attempts, 2);
    let third = retry.ack_and_take().unwrap().unwrap();
    third.ack().unwrap();
    assert_eq!(durable_ids(&machine), [1, 2]);
    slow.close().unwrap();
    assert_eq!(durable_ids(&machine), [0; 0]);
    slow.close().unwrap();
}

#[test]
fn each_opening_with_unsynced_calls_learns_of_a_loss() {
    for fail in [fail_next_sync, fail_in_silence] {
        let (machine, [_owner, pusher, closer, synced, usual]) =
            open([None, Some(100), Some(100), Some(100), None]);
        synced.push("kept").unwrap();
        synced.sync().unwrap();
        pusher.push("lost").unwrap();
        closer.push("lost").unwrap();
        fail(&machine);
        machine.pass(5000);
        assert!(is_loss(&pusher.push("refused").unwrap_err()));
        let next = pusher.push("next").unwrap();
        assert!(next > 2, "a lost job had the id {next}");
        assert!(is_loss(&pusher.sync().unwrap_err()));
        assert!(is_loss(&closer.close().unwrap_err()));
        [pusher, synced, usual].iter().for_each(|queue| queue.sync().unwrap());
        assert_eq!(durable_ids(&machine), [0, next]);
    }
}

#[test]
fn a_failed_sync_of_a_closing_owner_reaches_its_clients() {
    let (machine, [owner, client]) = open([None, Some(60_000)]);
    client.push("at risk").unwrap();
    fail_next_sync(&machine);
    // The job is still in the cache, so only the owner knows of the failure.
    machine.state().evicts_before_election = false;
    owner.close().unwrap_err();
    assert!(is_loss(&client.sync().unwrap_err()));
}

#[test]
fn a_kill_and_a_frozen_owner_are_no_loss() {
    let (machine, [_owner, client, _other]) = open([None, Some(60_000), None]);
    client.push("first").unwrap();
    machine.freeze(0, 20_000);
    assert!(matches!(client.stats(), Err(Error::Unanswered { .. })));
    machine.pass(20_000);
    let job = take(&client);
    machine.kill(0);
    let second = client.push("second").unwrap();
    job.ack().unwrap();
    client.sync().unwrap();
    assert_eq!(durable_ids(&machine), [second]);
}

#[test]
fn an_id_is_reserved_before_a_worker_with_an_interval_sees_it() {
    let (machine, [owner, worker]) = open([None, Some(60_000)]);
    let mut push = Box::pin(owner.push_async("waits for its sync"));
    assert!(poll(push.as_mut()).is_pending());
    let seen = take(&worker);
    let disk = after(&machine.state().disk, Loss::LoseAll);
    let restarted = QueueOptions::new().disk(Arc::new(disk)).open(DIRECTORY).unwrap();
    assert!(restarted.push("new").unwrap() > seen.id());
}

#[test]
fn a_worker_that_only_acknowledges_and_takes_learns_of_a_loss() {
    let (machine, [_owner, worker]) = open([None, Some(100)]);
    worker.push_batch(["first", "second"]).unwrap();
    let first = take(&worker);
    worker.sync().unwrap();
    worker.push("lost").unwrap();
    fail_next_sync(&machine);
    machine.pass(5000);
    assert!(first.ack_and_take().unwrap().is_none());
    assert!(is_loss(&worker.take(Duration::ZERO).unwrap_err()));
    assert_eq!(&*take(&worker), b"second");
}

#[test]
fn a_late_acknowledgement_does_not_end_the_next_job_with_its_id() {
    let (machine, [_owner, worker, usual]) = open([None, Some(100), None]);
    worker.push("lost").unwrap();
    let lost = take(&worker);
    machine.freeze(1, u64::MAX);
    machine.kill(0);
    // An owner of release 0.1.8 reserves no ids.
    let disk = after(&machine.state().disk, Loss::LoseAll);
    common::open(&disk).remove_meta("queue/reserved-ids").unwrap();
    machine.state().disk = disk;
    machine.pass(5000);
    assert_eq!(usual.push("news").unwrap(), lost.id());
    machine.freeze(1, 0);
    assert!(matches!(lost.ack(), Err(Error::JobExpired { .. })));
    assert_eq!(&*take(&usual), b"news");
}

/// The ids in the part of the next greeting that each release reads.
fn ids_for_an_earlier_release(machine: &Machine, client: usize) -> Vec<u64> {
    const JOBS_AT: usize = 38;
    const JOB_BYTES: usize = 29;
    let host = machine.spawn().sharing_host(Path::new(DIRECTORY)).unwrap().unwrap();
    let listener = host.elect().unwrap().unwrap();
    machine.freeze(client, 0);
    machine.pass(2000);
    let mut hello = [0; 1000];
    listener.accept().unwrap().read(&mut hello).unwrap();
    assert_eq!(&hello[5..13], b"STONESHR");
    let jobs = hello[JOBS_AT + 3..].chunks(JOB_BYTES).take(hello[JOBS_AT - 1].into());
    jobs.map(|job| u64::from_le_bytes(job[..8].try_into().unwrap())).collect()
}

#[test]
fn an_earlier_release_hears_of_no_job_that_a_failed_sync_may_have_cost() {
    for (fails, expected) in [(false, [0, 1].as_slice()), (true, &[0])] {
        let (machine, [_owner, worker]) = open([None, Some(100)]);
        worker.push("durable").unwrap();
        worker.sync().unwrap();
        worker.push("not yet").unwrap();
        let _jobs = [take(&worker), take(&worker)];
        machine.freeze(1, u64::MAX);
        if fails {
            fail_next_sync(&machine);
            machine.pass(200);
        }
        machine.kill(0);
        assert_eq!(ids_for_an_earlier_release(&machine, 1), expected);
    }
}
