//! A worker asks for the queue, so that no sender serves it. The last test has the judge of `handover`.

use std::time::Duration;

use stonelog::QueueOptions;
use stonelog::internals::{QueueInternals, put_back};
use testkit::search;

use super::handover::World;
use super::machine::{Machine, begin};
use super::stories::three;
use crate::queue::take;

fn owner_and_elections(machine: &Machine) -> (Option<usize>, u64) {
    let state = machine.state();
    (state.owner, state.elections)
}

#[test]
fn a_worker_gets_the_queue_in_one_election_and_senders_can_then_freeze() {
    search::seeds(0..10, |seed| {
        let machine = Machine::new(seed);
        let senders = [(); 4].map(|()| machine.open());
        senders[0].push("held").unwrap();
        let held = take(&senders[0]);
        let worker = machine.open();
        worker.ask_to_serve().unwrap();
        machine.pass(2000);
        assert_eq!(owner_and_elections(&machine), (Some(4), 2));
        (1..4).for_each(|sender| machine.freeze(sender, u64::MAX));
        held.ack().unwrap();
        machine.freeze(0, u64::MAX);
        worker.push("next").unwrap();
        put_back(take(&worker));
        assert_eq!(take(&worker).attempts(), 1);
        (0..4).for_each(|sender| machine.freeze(sender, 0));
    });
}

#[test]
fn two_workers_do_not_pass_the_queue_back_and_forth() {
    search::seeds(0..10, |seed| {
        let machine = Machine::new(seed);
        let [sender, first, second] = [(); 3].map(|()| machine.open());
        first.ask_to_serve().unwrap();
        machine.pass(2000);
        second.ask_to_serve().unwrap();
        let end = machine.clock() + 2000;
        while machine.turn_before(end) {
            assert_eq!(owner_and_elections(&machine), (Some(1), 2));
        }
        machine.kill(1);
        sender.push("job").unwrap();
        machine.pass(2000);
        assert_eq!(machine.state().owner, Some(2));
    });
}

#[test]
fn a_worker_that_freezes_after_it_has_asked_holds_up_calls_for_a_second() {
    let (machine, [sender, worker, _other]) = three(QueueOptions::new());
    worker.ask_to_serve().unwrap();
    machine.turn_of(1);
    machine.freeze(1, u64::MAX);
    machine.pass(1);
    let start = machine.clock();
    sender.push("job").unwrap();
    assert!((900..1500).contains(&(machine.clock() - start)));
    machine.freeze(1, 0);
    machine.pass(2000);
    assert_eq!(machine.state().owner, Some(1));
}

#[test]
fn a_worker_that_cannot_serve_asks_only_once_a_minute() {
    let (machine, [_sender, worker, _other]) = three(QueueOptions::new());
    let waiting = begin(worker.wait_for_job(Duration::MAX));
    machine.state().processes[1].lacks_descriptors = true;
    worker.ask_to_serve().unwrap();
    machine.pass(50_000);
    let (owner, elections) = owner_and_elections(&machine);
    assert!(owner != Some(1) && (3..10).contains(&elections), "{elections} elections");
    machine.state().heal();
    machine.pass(20_000);
    drop(waiting);
    worker.stats().unwrap();
    machine.pass(2000);
    assert_eq!(machine.state().owner, Some(1));
}

/// Returns the number of steps.
fn run_with_two_workers(seed: u64, fatal_steps: &[u64]) -> u64 {
    println!("seed {seed}, deaths at {fatal_steps:?}");
    let mut world = World::new(seed, 100);
    world.machine.state().fatal_steps = fatal_steps.to_vec();
    (0..4).for_each(|_| world.start(1, 4));
    (0..8 + seed % 8).for_each(|_| _ = world.advance());
    (2..4).for_each(|worker| world.ask_to_serve(worker));
    while world.advance() {}
    let steps = world.machine.state().steps;
    // The programs can end before the handover, or in the middle of it.
    world.machine.pass(2000);
    let (_, elections) = owner_and_elections(&world.machine);
    assert!((2..=4).contains(&elections), "{elections} elections");
    world.finish();
    steps
}

#[test]
fn a_death_at_any_step_of_the_handover_breaks_no_promise() {
    search::seeds([0], |seed| {
        for step in search::sample(seed, 3, 1..=run_with_two_workers(seed, &[])) {
            run_with_two_workers(seed, &[step]);
        }
    });
}
