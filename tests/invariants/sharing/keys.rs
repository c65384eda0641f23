//! Pushes with a key, while the owner changes. Process 0 is the first owner.

use std::time::Duration;

use stonelog::{QueueOptions, WhenFull};

use super::machine::begin;
use super::stories::three;
use crate::queue::{MIB, keyed, push_key, take};

#[test]
fn a_lost_answer_comes_again_although_the_job_has_ended() {
    for is_new in [false, true] {
        let (machine, [owner, pusher, worker]) = three(QueueOptions::new().max_bytes(MIB, WhenFull::Refuse));
        if !is_new {
            push_key(&owner, "report");
        }
        let options = keyed("report");
        let push = begin(pusher.push_with_async("once", &options));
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
        let pushed = machine.finish(push).unwrap();
        assert_eq!((pushed.id, pushed.is_new), (0, is_new));
        assert_eq!(pusher.stats().unwrap().waiting, 1);
    }
}

#[test]
fn of_two_pushes_that_wait_for_room_only_one_is_stored() {
    let (machine, [owner, one, other]) =
        three(QueueOptions::new().max_bytes(MIB, WhenFull::Wait(Duration::ZERO)));
    let stored = std::iter::from_fn(|| owner.push([7; 20_000]).ok()).count() as u64;
    let options = keyed("report");
    let pushes = [&one, &other].map(|queue| begin(queue.push_with_async([7; 20_000], &options)));
    machine.pass(1000);
    machine.kill(0);
    one.cancel(0..stored).unwrap();
    let [first, second] = pushes.map(|push| machine.finish(push).unwrap());
    assert!(first.id == second.id && first.is_new != second.is_new, "{first:?}, {second:?}");
    assert_eq!(one.stats().unwrap().waiting, 1);
}

#[test]
fn a_push_that_finds_its_key_does_not_wait_behind_others() {
    let (machine, [owner, other, _]) =
        three(QueueOptions::new().max_bytes(MIB, WhenFull::Wait(Duration::ZERO)));
    push_key(&owner, "report");
    while owner.push([7; 20_000]).is_ok() {}
    let _waiting = begin(other.push_async([7; 20_000]));
    machine.pass(1000);
    assert_eq!(push_key(&owner, "report"), (0, false));
}
