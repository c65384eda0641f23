//! At each step of a takeover, a process falls sick, files vanish, or an operator changes jobs.
//!
//! The judge is that of `handover`. The trouble lasts until all programs have ended, and a new one has come.

use stonelog::{Error, Options};
use testkit::common::{self, killed};
use testkit::{DIRECTORY, search};

use super::handover::World;
use super::machine::{Machine, Mishap};

const CLEANER: [Mishap; 3] = [Mishap::DeletedSocket, Mishap::DeletedClientFiles, Mishap::DeletedSpareFiles];

/// Four programs are at work, and the owner has just died before an answer.
fn before_takeover(seed: u64, has_operator: bool) -> World {
    let mut world = World::new(seed, 100);
    world.judge.borrow_mut().has_operator = has_operator;
    (0..4).for_each(|_| world.start(2, 6));
    (0..12 + seed % 16).for_each(|_| assert!(world.advance()));
    world.machine.state().kills_before_answer = true;
    while !world.machine.is_dead(0) {
        assert!(world.advance());
    }
    world
}

/// This many turns elect a successor, and repeat all calls.
const TURNS: usize = 16;

fn steps_of_takeover(seed: u64) -> std::ops::Range<u64> {
    let mut world = before_takeover(seed, false);
    let first = world.machine.state().steps + 1;
    (0..TURNS).for_each(|_| _ = world.advance());
    let state = world.machine.state();
    assert_eq!(state.elections, 2);
    first..state.steps
}

#[derive(Debug, Default)]
struct Seen {
    handovers: u64,
    unanswered: u64,
}

fn at_each_step(seed: u64, mishaps: &[Mishap]) -> Seen {
    let mut seen = Seen::default();
    for step in steps_of_takeover(seed) {
        println!("seed {seed}, {mishaps:?} at step {step}");
        let mut world = before_takeover(seed, false);
        world.judge.borrow_mut().has_deleted_files = mishaps.contains(&Mishap::DeletedClientFiles);
        world.machine.state().mishaps = mishaps.iter().map(|mishap| (step, *mishap)).collect();
        while world.advance() {}
        world.start(1, 3);
        while world.advance() {}
        let elections = world.machine.state().elections;
        assert!(elections < 20, "{elections} elections");
        seen.handovers += elections - 2;
        seen.unanswered += world.judge.borrow().unanswered;
        world.finish();
    }
    seen
}

#[test]
fn an_owner_can_run_out_of_descriptors_at_any_step() {
    search::seeds([0], |seed| {
        let seen = at_each_step(seed, &[Mishap::NoDescriptors]);
        if search::has_fixed_seeds() {
            assert!(seen.handovers > 20, "{seen:?}");
        }
    });
}

#[test]
fn new_files_can_become_impossible_at_any_step() {
    search::seeds([0], |seed| {
        assert_eq!(at_each_step(seed, &[Mishap::NoNewFiles]).handovers, 0);
        assert_eq!(at_each_step(seed, &[&CLEANER[..], &[Mishap::NoNewFiles]].concat()).handovers, 0);
    });
}

#[test]
fn files_can_be_deleted_at_any_step() {
    let mut unanswered = [0; 2];
    search::seeds(0..3, |seed| {
        for (mishaps, total) in [&[Mishap::DeletedClientFiles][..], &CLEANER].iter().zip(&mut unanswered) {
            let seen = at_each_step(seed, mishaps);
            assert_eq!(seen.handovers, 0);
            *total += seen.unanswered;
        }
    });
    if search::has_fixed_seeds() {
        assert!(unanswered.iter().all(|total| *total > 0), "{unanswered:?}");
    }
}

#[test]
fn an_operator_can_change_jobs_at_any_turn() {
    let mut changed = 0;
    search::seeds(0..6, |seed| {
        for turns in 0..TURNS {
            println!("seed {seed}, after {turns} turns");
            let mut world = before_takeover(seed, true);
            (0..turns).for_each(|_| _ = world.advance());
            // This one greets only after the change.
            world.machine.freeze(1 + world.machine.roll(3) as usize, 1000);
            changed += world.operate();
            world.finish();
        }
    });
    if search::has_fixed_seeds() {
        assert!(changed > 20, "{changed}");
    }
}

/// Returns whether the run has reached the step.
fn append_with(mishaps: &[Mishap], step: u64) -> bool {
    println!("{mishaps:?} at step {step}");
    let machine = Machine::new(step);
    let open =
        |()| Options::new().segment_bytes(4096).disk(machine.spawn()).open_appender(DIRECTORY).unwrap();
    let [_owner, one, other] = [(); 3].map(open);
    machine.state().kills_before_answer = true;
    assert!(matches!(one.append([0]), Err(Error::Unanswered { .. })));
    let step = step + machine.state().steps;
    machine.state().mishaps = mishaps.iter().map(|mishap| (step, *mishap)).collect();
    let mut stored = vec![0];
    let mut note = |tag, outcome: stonelog::Result<u64>| match outcome {
        Ok(_) => stored.push(tag),
        // A log has no reserve to lend for a socket.
        Err(error) => assert!(error.is_no_space() && mishaps == [Mishap::NoNewFiles], "{error}"),
    };
    note(1, one.append([1]));
    note(2, other.append([2]));
    let is_reached = std::mem::take(&mut machine.state().mishaps).is_empty();
    machine.state().allows_new_files = true;
    open(()).append([3]).unwrap();
    stored.push(3);
    let log = common::open(&killed(&machine.state().disk));
    assert!(log.records(..).map(|record| record.unwrap()[0]).eq(stored));
    is_reached
}

#[test]
fn appenders_outlast_each_mishap_at_any_step() {
    for mishaps in [&[Mishap::NoDescriptors][..], &[Mishap::NoNewFiles], &CLEANER] {
        assert!((1..).take_while(|step| append_with(mishaps, *step)).count() > 20);
    }
}
