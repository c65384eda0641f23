//! The calls of a worker's parent and of the adapters, while the owner dies at each step.

use std::time::Duration;

use stonelog::internals::{Lateness, QueueInternals};
use stonelog::{Error, JobState, Queue, QueueOptions};

use super::machine::{Machine, Mishap, begin, poll};
use super::stories::three;
use crate::queue::{delayed, push_key, take};

const TOKEN: u64 = 7;
const LIMIT: Duration = Duration::from_secs(60);

/// Tells the story once for each of its steps, at which process 0 dies. That is the owner, and does nothing else.
fn with_each_death(options: &QueueOptions, story: impl Fn(&Machine, [&Queue; 3])) {
    for step in 1.. {
        println!("step {step}");
        let (machine, [_owner, first, second]) = three(options.clone());
        let third = machine.open();
        let step = step + machine.state().steps;
        machine.state().mishaps.push((step, Mishap::DeadOwner));
        story(&machine, [&first, &second, &third]);
        if !machine.is_dead(0) {
            return;
        }
    }
}

#[test]
fn nobody_starts_a_late_job_before_its_child_is_dead() {
    let second = Duration::from_secs(1);
    with_each_death(
        &QueueOptions::new().time_limit(LIMIT).backoff(second, second),
        |machine, [child, parent, other]| {
            child.supervise(TOKEN).unwrap();
            push_key(other, "report");
            let late = take(child);
            let mut waiting = begin(other.take_async(Duration::MAX));
            machine.pass(50_000);
            late.extend().unwrap();
            machine.pass(50_000);
            assert!(
                matches!(parent.seize_late(TOKEN), Ok(Lateness::AskAgainIn(time)) if time <= 11 * second)
            );
            machine.pass(15_000);
            let Ok(Lateness::Seized(job)) = parent.seize_late(TOKEN) else { panic!("the job is late") };
            assert!(matches!(late.extend(), Err(Error::JobExpired { .. })));
            machine.kill(1);
            machine.pass(5000);
            assert!(poll(waiting.as_mut()).is_pending(), "the job runs again before its parent has ended it");
            assert_eq!(other.id_of_key(b"report").unwrap(), Some(0));
            parent.time_out(job).unwrap();
            let failed = other.job(0).unwrap().unwrap();
            assert_eq!(
                (failed.state, failed.reason.as_deref()),
                (JobState::Delayed, Some("it exceeded its time limit"))
            );
            assert_eq!(machine.finish(waiting).unwrap().unwrap().attempts(), 2);
        },
    );
}

#[test]
fn one_call_that_acknowledges_and_takes_skips_and_charges_no_job() {
    with_each_death(&QueueOptions::new(), |_, [worker, other, _]| {
        other.push_batch(["a", "b", "c"]).unwrap();
        let mut next = Some(take(worker));
        for id in 0..3 {
            let job = next.unwrap();
            assert_eq!((job.id(), job.attempts()), (id, 1));
            next = job.ack_and_take().unwrap();
        }
        assert!(next.is_none() && other.jobs(None).next().is_none());
    });
}

#[test]
fn waiting_for_a_job_and_giving_it_back_cost_no_attempt() {
    with_each_death(&QueueOptions::new().max_attempts(1), |machine, [one, other, pusher]| {
        let waits = [one, other].map(|queue| begin(queue.wait_for_job(Duration::MAX)));
        let start = machine.clock();
        pusher.push_with("job", &delayed(LIMIT)).unwrap();
        // The first may go to another queue, so the second must hear of the job too.
        for wait in waits {
            assert!(machine.finish(wait).unwrap() && machine.clock() >= start + 60_000);
        }
        one.give_back(take(one)).unwrap();
        assert_eq!(take(other).attempts(), 1);
    });
}

#[test]
fn a_process_that_has_stepped_back_keeps_its_job_and_can_freeze() {
    with_each_death(&QueueOptions::new(), |machine, [parent, other, _]| {
        other.push("held").unwrap();
        let held = take(parent);
        parent.step_back(true).unwrap();
        other.push("next").unwrap();
        machine.freeze(1, u64::MAX);
        assert_eq!(take(other).id(), 1);
        machine.freeze(1, 0);
        parent.step_back(false).unwrap();
        held.ack().unwrap();
    });
}
