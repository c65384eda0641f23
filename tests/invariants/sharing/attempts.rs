//! Who has a job after a takeover, and whose takes wait for a suspect. Process 0 is the first owner.

use std::time::Duration;

use stonelog::disk::sim::Loss;
use stonelog::{Error, Queue, QueueOptions, WhenFull};
use testkit::common::after;

use super::machine::{Machine, begin};
use crate::queue::{MIB, delayed, take};

const SECOND: Duration = Duration::from_secs(1);

fn open<const N: usize>(machine: &Machine, options: QueueOptions) -> [Queue; N] {
    std::array::from_fn(|_| machine.try_open(options.clone()).unwrap())
}

#[test]
fn a_late_worker_never_gets_a_retried_job_back() {
    for case in 0..32 {
        let [is_delayed, is_second, moves, runs_again, dies] = [1, 2, 4, 8, 16].map(|bit| case & bit != 0);
        let machine = Machine::new(case);
        let options = QueueOptions::new().time_limit(SECOND).max_bytes(MIB, WhenFull::Refuse);
        let [owner, hung, other] = open(&machine, options.max_attempts(1 + u32::from(is_second)));
        owner.push_with("job", &delayed(SECOND * u32::from(is_delayed))).unwrap();
        machine.pass(1000);
        if is_second {
            take(&other).fail("the first attempt").unwrap();
        }
        let late = take(&hung);
        machine.pass(1500);
        assert_eq!(owner.retry_failed([0]).unwrap(), 1);
        for _ in 0..60 * u32::from(moves) {
            owner.cancel(owner.push([7; 20_000])).unwrap();
        }
        let listed = owner.jobs(None).next().unwrap().unwrap();
        assert_eq!((listed.attempts, listed.failed_at, listed.reason), (0, None, None));
        // After this, the late worker says that its attempt is young.
        assert!(matches!(late.extend(), Err(Error::JobExpired { .. })));
        let running = runs_again.then(|| take(&other));
        if dies {
            machine.kill(0)
        } else {
            owner.close().unwrap()
        }
        let job = running.unwrap_or_else(|| take(&other));
        assert_eq!((job.id(), job.attempts()), (0, 1));
        assert!(matches!(late.ack(), Err(Error::JobExpired { .. })), "case {case}");
        job.ack().unwrap();
    }
}

#[test]
fn a_repeated_call_does_not_set_a_retried_job_aside_again() {
    for take_one in [Queue::take_batch, Queue::borrow_batch] {
        let machine = Machine::new(1);
        let [owner, worker, operator] = open(&machine, QueueOptions::new());
        owner.push("job").unwrap();
        let unanswered = begin(take_one(&worker, 1, 1, SECOND).unwrap().remove(0).set_aside_async("why"));
        machine.freeze(1, u64::MAX);
        machine.state().kills_before_answer = true;
        machine.pass(1);
        assert_eq!(operator.retry_failed([0]).unwrap(), 1);
        machine.freeze(1, 0);
        machine.finish(unanswered).unwrap();
        assert_eq!(operator.jobs(None).next().unwrap().unwrap().reason, None);
        assert_eq!(take(&operator).attempts(), 1);
    }
}

#[test]
fn a_failed_sync_takes_no_job_from_its_worker() {
    for seed in 0..16 {
        let machine = Machine::new(seed);
        let [owner, worker] = open(&machine, QueueOptions::new());
        owner.push_with("job", &delayed(SECOND * u32::from(seed % 4 == 1))).unwrap();
        match seed % 4 {
            2 => take(&owner).fail("the first attempt").unwrap(),
            3 => take(&owner).set_aside("for now").unwrap(),
            _ => machine.pass(1000),
        }
        owner.retry_failed([0]).unwrap();
        owner.push("next").unwrap();
        let job = take(&worker);
        // At its worst, a failed sync loses all that was not durable.
        machine.kill(0);
        let durable = after(&machine.state().disk, Loss::LoseAll);
        machine.state().disk = durable;
        assert_eq!((job.id(), take(&worker).id()), (0, 1));
        job.ack().unwrap();
    }
}

#[test]
fn a_take_waits_for_a_suspect_only_while_no_other_process_is_free() {
    for (has_help, expected_id, expected_millis) in [(false, 0, 10_000), (true, 2, 2000)] {
        let machine = Machine::new(1);
        let [owner, busy, dying] = open(&machine, QueueOptions::new().backoff(SECOND, SECOND));
        owner.push_batch(["suspect", "held"]).unwrap();
        let _jobs = [take(&dying), take(&busy)];
        let start = machine.clock();
        machine.kill(2);
        machine.pass(2000);
        owner.push("later").unwrap();
        let waiting = begin(busy.take_async(Duration::MAX));
        busy.stats().unwrap();
        let _suspect = has_help.then(|| take(&owner));
        let job = machine.finish(waiting).unwrap().unwrap();
        assert_eq!((job.id(), machine.clock() - start), (expected_id, expected_millis));
    }
}
