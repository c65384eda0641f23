//! Fuzzes the frames: one client makes every kind of call, and random bytes change in both directions.
//!
//! Nothing panics or hangs, the owner stays, and the other client is served.

use std::time::Duration;

use stonelog::internals::QueueInternals;
use stonelog::{Error, Options, Queue, QueueOptions, WhenFull};
use testkit::{DIRECTORY, search};

use super::machine::Machine;
use crate::queue::delayed;

fn any_call(machine: &Machine, queue: &Queue) -> stonelog::Result<()> {
    let moment = Duration::from_millis(5);
    let id = machine.roll(30);
    match machine.roll(18) {
        0 | 1 => queue.push_batch(["a", "bc", ""]).map(drop),
        2 => queue.push_with("later", &delayed(moment)).map(drop),
        3 => queue.ack_batch(queue.borrow_batch(2, 100, moment)?),
        4 => queue.take(moment)?.map_or(Ok(()), |job| job.extend().and(job.fail("ä reason"))),
        5 => queue.take(moment)?.map_or(Ok(()), |job| job.set_aside("never")),
        6 => queue.take(moment)?.map_or(Ok(()), |job| job.retry_after(moment)),
        7 => queue.retry_failed([id]).and(queue.discard_failed([id + 1])).map(drop),
        8 => queue.cancel([id]).map(drop),
        9 => queue.jobs(None).take(50).try_for_each(|job| job.map(drop)),
        10 if id < 5 => queue.clear().map(drop),
        11 => queue.push_with("keyed", &crate::queue::keyed([id as u8]).priority(1).delay(moment)).map(drop),
        12 => queue.run_now([id]).and(queue.id_of_key(&[id as u8])).and(queue.settings()).map(drop),
        13 => queue.take(moment)?.map_or(Ok(()), |job| job.ack_and_take().map(drop)),
        14 => queue.take(moment)?.map_or(Ok(()), |job| queue.time_out(job)),
        15 => queue.supervise(id).and(queue.seize_late(id)).map(drop),
        16 => machine.finish(queue.wait_for_job(moment)).map(drop),
        _ => queue.stats().map(drop),
    }
}

fn is_error(outcome: stonelog::Result<()>) -> bool {
    assert!(!matches!(&outcome, Err(error) if error.to_string().contains("panicked")), "{outcome:?}");
    matches!(outcome, Err(Error::Io { .. } | Error::Unanswered { .. }))
}

/// Any client may ask the owner to hand over, and random bytes can become that request.
fn assert_owner_has_stayed(machine: &Machine) {
    let state = machine.state();
    assert!(state.elections == 1 || state.has_forged_handover, "{} elections", state.elections);
}

#[test]
fn garbage_harms_only_its_own_client() {
    let mut errors = 0;
    // With the last seed, garbage cancels the largest id.
    search::seeds((0..20).chain([95_909_551_328_553]), |seed| {
        let machine = Machine::new(seed);
        let options =
            QueueOptions::new().max_bytes(8 << 20, WhenFull::Refuse).time_limit(Duration::from_secs(5));
        let [_owner, garbled, sound] = [(); 3].map(|()| machine.try_open(options.clone()).unwrap());
        machine.state().processes[1].is_garbled = true;
        for _ in 0..100 {
            errors += u64::from(is_error(any_call(&machine, &garbled)));
            sound.push("sound").unwrap();
        }
        assert_owner_has_stayed(&machine);
        (0..2).for_each(|process| machine.kill(process));
        sound.clear().unwrap();
        assert_eq!(sound.stats().unwrap(), Default::default());
    });
    if search::has_fixed_seeds() {
        assert!(errors > 100, "{errors}");
    }
}

#[test]
fn garbage_harms_only_its_own_appender() {
    // With the second seed, garbage becomes a request to hand over.
    search::seeds([1, 92_095_516_625_897], |seed| {
        let machine = Machine::new(seed);
        let open = |()| {
            Options::new().segment_bytes(1 << 16).disk(machine.spawn()).open_appender(DIRECTORY).unwrap()
        };
        let [owner, garbled] = [(); 2].map(open);
        machine.state().processes[1].is_garbled = true;
        let append =
            || garbled.append_at(owner.append("sound").unwrap() + machine.roll(2), ["a", "bc"]).map(drop);
        let errors = (0..500).filter(|_| is_error(append())).count();
        assert!(errors > 20 || machine.state().has_forged_handover, "{errors}");
        assert_owner_has_stayed(&machine);
    });
}
