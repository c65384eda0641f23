//! Several processes append to one log. No record is stored twice, and only a kill gives an error.

use std::collections::BTreeMap;

use stonelog::disk::sim::Loss;
use stonelog::{Appender, Error, Options, QueueOptions};
use testkit::DIRECTORY;
use testkit::common::{self, after};

use super::machine::Machine;

fn open(machine: &Machine) -> stonelog::Result<Appender> {
    Options::new().segment_bytes(4096).disk(machine.spawn()).open_appender(DIRECTORY)
}

/// Returns how many appends of living processes have failed, or `None` if the run has fewer steps.
fn run_with_death_at(step: u64) -> Option<u64> {
    let machine = Machine::new(1);
    machine.state().fatal_steps.push(step);
    let appenders = [(); 3].map(|()| open(&machine));
    let mut acknowledged = BTreeMap::new();
    let mut errors = 0;
    for tag in (0..9u8).filter(|tag| !machine.is_dead(usize::from(tag % 3))) {
        let process = usize::from(tag % 3);
        match appenders[process].as_ref().unwrap().append_batch([[tag, 0], [tag, 1]]) {
            _ if machine.is_dead(process) => {}
            Ok(offsets) => assert_eq!(acknowledged.insert(offsets.start, tag), None),
            Err(error @ Error::Unanswered { .. }) if error.to_string().contains("may be stored") => {
                errors += 1
            }
            Err(error) => panic!("{error}"),
        }
    }
    let log = common::open(&after(&machine.state().disk, Loss::LoseAll));
    let records: Vec<Vec<u8>> = log.records(..).map(|record| record.unwrap().to_vec()).collect();
    assert!(records.is_sorted_by(|one, next| one < next), "step {step}: {records:?}");
    assert!(records.len().is_multiple_of(2) && errors <= 1);
    acknowledged.into_iter().for_each(|(offset, tag)| assert_eq!(records[offset as usize], [tag, 0]));
    let steps = machine.state().steps;
    (step <= steps).then_some(errors)
}

#[test]
fn a_death_at_any_step_stores_no_record_twice() {
    assert!((1..).map_while(run_with_death_at).sum::<u64>() > 5);
}

#[test]
fn an_append_after_a_kill_gets_no_error() {
    let machine = Machine::new(1);
    let [_owner, client] = [(); 2].map(|()| open(&machine).unwrap());
    machine.kill(0);
    assert_eq!(client.append_at(0, ["first"]).unwrap(), 0..1);
    assert!(matches!(client.append_at(0, ["second"]), Err(Error::UnexpectedOffset { expected: 0, next: 1 })));
}

#[test]
fn an_append_that_meets_a_closing_owner_gets_no_error() {
    let machine = Machine::new(1);
    let [owner, client] = [(); 2].map(|()| open(&machine).unwrap());
    // The append is sent. Then the owner closes, before it has had a turn to read it.
    machine.state().before_next_turn = Some(Box::new(move || owner.close().unwrap()));
    assert_eq!(client.append("once").unwrap(), 0);
    assert_eq!(machine.state().elections, 2);
}

#[test]
fn a_queue_and_a_log_do_not_mix() {
    let machine = Machine::new(1);
    let _queue = machine.open();
    assert!(open(&machine).unwrap_err().to_string().contains("has a queue"));

    let machine = Machine::new(1);
    let _empty_log = open(&machine).unwrap();
    assert!(machine.try_open(QueueOptions::new()).unwrap_err().to_string().contains("shares it as a log"));
}
