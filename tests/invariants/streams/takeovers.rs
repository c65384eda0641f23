//! Processes append and read while others die, freeze, close, or meet a failed sync.
//!
//! An append is stored once if it has returned, and never if it was refused. Only one at any version may stay
//! unanswered. Whatever a process has read is still there after a power cut, and no read misses an earlier append.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::ops::Range;
use std::pin::Pin;
use std::rc::Rc;
use std::time::Duration;

use stonelog::disk::sim::{Fault, FaultError, Loss, Operation};
use stonelog::{Error, Expected, Streams};
use testkit::common::after;
use testkit::dice::Dice;
use testkit::search;

use super::model::{Model, Stored};
use super::{disk_of, machine_with, open, runs};
use crate::sharing::machine::{Machine, begin, poll};

/// A stream, its expected version, and its number of events.
type Part = (String, Expected, usize);

struct Sent {
    parts: Vec<Part>,
    /// `None` while it is unknown, and `Some(None)` if it was refused.
    offsets: Option<Option<Range<u64>>>,
}

/// Each event has the number of its append as its data.
#[derive(Default)]
struct Judge {
    sent: Vec<Sent>,
    seen: BTreeMap<u64, Stored>,
    /// The highest version of each stream that some process knows of.
    known: BTreeMap<String, u64>,
    has_failing_disk: bool,
    conflicts: u64,
    unanswered: u64,
}

impl Judge {
    fn known(&self, stream: &str) -> u64 {
        self.known.get(stream).copied().unwrap_or(0)
    }

    fn learn(&mut self, stream: &str, version: u64) {
        self.known.insert(stream.into(), self.known(stream).max(version));
    }

    fn see(&mut self, event: &stonelog::Event) {
        self.learn(event.stream(), event.version());
        assert_eq!(*self.seen.entry(event.offset()).or_insert(Stored::of(event)), Stored::of(event));
    }

    fn note(&mut self, tag: usize, outcome: stonelog::Result<Range<u64>>) {
        let parts = self.sent[tag].parts.clone();
        match outcome {
            Ok(offsets) => {
                self.sent[tag].offsets = Some(Some(offsets));
                for (stream, expected, count) in parts {
                    if let Expected::Version(version) = expected {
                        self.learn(&stream, version + count as u64);
                    }
                }
            }
            Err(Error::UnexpectedVersion { stream, version, expected, .. }) => {
                assert_ne!(version, expected);
                self.sent[tag].offsets = Some(None);
                self.learn(&stream, version);
                self.conflicts += 1;
            }
            Err(Error::Unanswered { .. }) if parts.iter().all(|part| part.1 == Expected::Any) => {
                self.unanswered += 1
            }
            // The log could not prepare a segment, so it has refused the records.
            Err(error @ Error::Io { .. })
                if self.has_failing_disk && error.to_string().contains(".store failed") =>
            {
                self.sent[tag].offsets = Some(None);
            }
            Err(error) => panic!("{error}"),
        }
    }

    /// Cuts the power, and compares what is left with all that the processes were told.
    fn finish(&self, machine: &Machine, loss: Loss) {
        let machine = machine_with(after(&disk_of(machine), loss));
        let streams = open(&machine).unwrap();
        streams.close().unwrap();
        let model = Model::of_log(&disk_of(&machine));
        model.check(&open(&machine).unwrap(), &mut Dice::new(1));
        self.seen.iter().for_each(|(offset, event)| assert_eq!(model.events.get(offset), Some(event)));
        self.known
            .iter()
            .for_each(|(stream, version)| assert!(model.version(stream) >= *version, "{stream}"));
        for (tag, sent) in self.sent.iter().enumerate() {
            let stored = Vec::from_iter(model.events.iter().filter(|(_, it)| it.data == tag.to_le_bytes()));
            sent.check(&stored);
        }
    }
}

impl Sent {
    fn check(&self, stored: &[(&u64, &Stored)]) {
        let found = stored.first().map(|(first, _)| **first..stored.last().unwrap().0 + 1);
        assert!(self.offsets.as_ref().is_none_or(|told| *told == found), "{:?}: {stored:?}", self.offsets);
        let Some(offsets) = found else { return };
        let events = self.parts.iter().flat_map(|(stream, expected, count)| {
            (1..=*count as u64).map(move |place| (stream, *expected, place))
        });
        assert_eq!([stored.len(), offsets.count()], [events.clone().count(); 2], "{stored:?}");
        for ((stream, expected, place), (_, event)) in events.zip(stored) {
            assert_eq!(&event.stream, stream);
            assert!([Expected::Any, Expected::Version(event.version - place)].contains(&expected));
        }
    }
}

#[derive(Clone)]
struct Program {
    machine: Machine,
    process: usize,
    streams: Streams,
    judge: Rc<RefCell<Judge>>,
}

impl Program {
    /// Returns `None` if the process has died during its opening, or has met a failed sync there.
    fn start(machine: &Machine, judge: &Rc<RefCell<Judge>>) -> Option<Program> {
        let process = machine.state().processes.len();
        let streams = match open(machine) {
            _ if machine.is_dead(process) => return None,
            Err(Error::Io { .. } | Error::Poisoned { .. } | Error::Unanswered { .. }) => return None,
            opened => opened.unwrap(),
        };
        Some(Program { machine: machine.clone(), process, streams, judge: judge.clone() })
    }

    /// Nobody hears what a dead process has got.
    fn if_alive<T>(&self, outcome: T) -> Option<T> {
        (!self.machine.is_dead(self.process)).then_some(outcome)
    }

    async fn append(&self, parts: Vec<Part>) -> Option<()> {
        let tag = self.judge.borrow().sent.len();
        self.judge.borrow_mut().sent.push(Sent { parts: parts.clone(), offsets: None });
        let parts = parts
            .into_iter()
            .map(|(stream, expected, count)| (stream, expected, vec![tag.to_le_bytes(); count]));
        let outcome = self.if_alive(self.streams.append_all_async(parts).await)?;
        self.judge.borrow_mut().note(tag, outcome);
        Some(())
    }

    async fn version(&self, stream: &str) -> Option<u64> {
        let known = self.judge.borrow().known(stream);
        let version = self.if_alive(self.streams.version_async(stream).await)?.unwrap();
        assert!(version >= known);
        self.judge.borrow_mut().learn(stream, version);
        Some(version)
    }

    async fn read(&self, stream: &str) -> Option<()> {
        let known = self.judge.borrow().known(stream);
        let mut events = self.streams.read(stream, ..);
        let mut version = 0;
        while let Some(event) = self.if_alive(events.next_async().await)?.transpose().unwrap() {
            version += 1;
            assert_eq!(event.version(), version);
            self.judge.borrow_mut().see(&event);
        }
        assert!(version >= known);
        Some(())
    }

    async fn write(self) -> Option<()> {
        for _ in 0..8 {
            let first = self.machine.roll(4);
            let mut parts = Vec::new();
            for stream in (first..=first + self.machine.roll(2)).map(|number| format!("s-{number}")) {
                let expected = match self.machine.roll(5) {
                    0 => Expected::Any,
                    _ => self.version(&stream).await?.into(),
                };
                parts.push((stream, expected, 1 + self.machine.roll(2) as usize));
            }
            self.append(parts).await?;
            if self.machine.roll(3) == 0 {
                self.read(&format!("s-{first}")).await?;
            }
        }
        Some(())
    }

    async fn follow(self) -> Option<()> {
        let mut follower = self.streams.follow(0);
        let mut next = 0;
        loop {
            let must_come = self.judge.borrow().seen.keys().next_back().is_some_and(|last| *last >= next);
            let event = self.if_alive(follower.wait_async(Duration::from_millis(50)).await)?.unwrap();
            let Some(event) = event else {
                assert!(!must_come);
                return Some(());
            };
            assert_eq!(event.offset(), next);
            self.judge.borrow_mut().see(&event);
            next += 1;
            if self.machine.roll(9) == 0 {
                follower = self.streams.resume(follower.position());
            }
        }
    }
}

/// Returns `None` if the run has fewer steps.
fn run_with_death_at(step: u64) -> Option<u64> {
    let machine = Machine::new(1);
    let judge = Rc::default();
    machine.state().fatal_steps.push(step);
    let programs = [(); 2].map(|()| Program::start(&machine, &judge));
    for (round, program) in programs.iter().flatten().cycle().take(6).enumerate() {
        let known = judge.borrow().known("a");
        let parts = match round % 3 {
            1 => vec![("b".to_string(), Expected::Any, 2)],
            _ => vec![("b".to_string(), Expected::Any, 1), ("a".to_string(), known.into(), 2)],
        };
        let mut append = std::pin::pin!(program.append(parts));
        while !machine.is_dead(program.process) && poll(append.as_mut()).is_pending() {
            machine.turn();
        }
        judge.borrow().finish(&machine, Loss::LoseAll);
    }
    let steps = machine.state().steps;
    machine.state().fatal_steps.clear();
    (step <= steps).then_some(judge.borrow().unanswered)
}

#[test]
fn a_death_at_any_step_stores_each_append_once() {
    assert!((1..).map_while(run_with_death_at).sum::<u64>() > 0);
}

#[test]
fn a_repeated_append_is_told_from_an_equal_one() {
    let machine = Machine::new(1);
    let [owner, client] = [(); 2].map(|()| open(&machine).unwrap());
    owner.append("order", 0, ["paid"]).unwrap();
    machine.state().kills_before_answer = true;
    let late = client.append("order", 0, ["paid"]);
    assert!(
        machine.is_dead(0) && matches!(late, Err(Error::UnexpectedVersion { version: 1, .. })),
        "{late:?}"
    );
}

#[test]
fn a_repeated_append_whose_event_is_damaged_stays_unanswered() {
    let machine = Machine::new(1);
    let [_owner, client] = [(); 2].map(|()| open(&machine).unwrap());
    machine.state().kills_before_answer = true;
    // The second event fills the segment, so the next opening does not read the first.
    let append = begin(client.append_async("order", 0, [&b"paid 42"[..], &[7; 4000]]));
    while !machine.is_dead(0) {
        machine.turn();
    }
    machine.freeze(1, 5000);
    let other = open(&machine).unwrap();
    other.append("other", 0, [[8; 4000]]).unwrap();
    super::damage_event(&disk_of(&machine), b"paid 42");
    let outcome = machine.finish(append);
    assert!(
        matches!(&outcome, Err(Error::Unanswered { why, .. }) if why.contains("cannot tell")),
        "{outcome:?}"
    );
}

type Task = (usize, Pin<Box<dyn Future<Output = Option<()>>>>);

fn start_tasks(machine: &Machine, judge: &Rc<RefCell<Judge>>, tasks: &mut Vec<Task>) {
    let Some(program) = Program::start(machine, judge) else { return };
    tasks.push((program.process, Box::pin(program.clone().write())));
    tasks.push((program.process, Box::pin(program.clone().write())));
    tasks.push((program.process, Box::pin(program.follow())));
}

fn disturb(machine: &Machine, process: usize, has_failing_disk: bool) {
    let owner = machine.state().owner;
    let victim = owner.filter(|_| machine.roll(3) > 0).unwrap_or(process);
    let disk = disk_of(machine);
    match machine.roll(6) {
        0 => machine.freeze(victim, machine.roll(1000)),
        1 => machine.kill(victim),
        2 if has_failing_disk => {
            let operation = [Operation::Sync, Operation::Write][machine.roll(2) as usize];
            disk.inject(Fault::Error { operation, nth: 1 + machine.roll(3), error: FaultError::Io });
        }
        2 | 3 => {
            let step = machine.roll(60) + machine.state().steps;
            machine.state().fatal_steps.push(step);
        }
        4 => machine.state().evicts_before_election = true,
        _ => runs(&disk)
            .iter()
            .filter(|_| machine.roll(2) == 0)
            .for_each(|run| disk.zero(run, 0..4).unwrap_or(())),
    }
}

#[test]
fn random_deaths_freezes_and_failed_syncs_break_no_promise() {
    let mut conflicts = 0;
    let mut elections = 0;
    // With the last two seeds, a write fails during a rebuild, and for a new segment.
    search::seeds((0..30).chain([9_310_447_092_123, 23_631_270_789]), |seed| {
        let machine = Machine::new(seed);
        let has_failing_disk = seed % 3 == 0;
        let judge = Rc::new(RefCell::new(Judge { has_failing_disk, ..Judge::default() }));
        let mut tasks = Vec::new();
        (0..3).for_each(|_| start_tasks(&machine, &judge, &mut tasks));
        let mut disturbances = 10;
        loop {
            tasks
                .retain_mut(|(process, task)| !machine.is_dead(*process) && poll(task.as_mut()).is_pending());
            let Some((process, _)) = tasks.get(machine.roll(tasks.len().max(1) as u64) as usize) else {
                break;
            };
            if disturbances > 0 && machine.roll(15) == 0 {
                disturbances -= 1;
                disturb(&machine, *process, has_failing_disk);
                start_tasks(&machine, &judge, &mut tasks);
            } else if !machine.turn_before(machine.clock() + 1) {
                // Closing a handle lets the machine run, so a task may have its answer already.
                machine.pass(5);
                assert!(machine.clock() < 2_000_000, "a call gets no answer");
            }
        }
        judge.borrow().finish(&machine, Loss::Seeded(seed));
        conflicts += judge.borrow().conflicts;
        elections += machine.state().elections;
    });
    if search::has_fixed_seeds() {
        assert!(conflicts > 100 && elections > 100, "{conflicts} conflicts, {elections} elections");
    }
}

#[test]
fn garbage_harms_only_its_own_client() {
    search::seeds(0..4, |seed| {
        let machine = Machine::new(seed);
        let [owner, garbled] = [(); 2].map(|()| open(&machine).unwrap());
        machine.state().processes[1].is_garbled = true;
        let mut errors = 0;
        for round in 0..200 {
            let outcome = match round % 5 {
                0 => garbled
                    .append_all([("x", Expected::Any, ["1"]), ("y", (round / 5).into(), ["2"])])
                    .map(drop),
                1 => garbled.read("x", ..).rev().take(50).try_for_each(|it| it.map(drop)),
                2 => garbled.read_all(round..).take(50).try_for_each(|it| it.map(drop)),
                3 => garbled.names("").take(50).try_for_each(|it| it.map(drop)),
                _ => garbled.follow(round).wait(Duration::from_millis(5)).and(garbled.version("x")).map(drop),
            };
            assert!(!matches!(outcome, Err(Error::Internal { .. })), "{outcome:?}");
            errors += u64::from(matches!(outcome, Err(Error::Io { .. } | Error::Unanswered { .. })));
            owner.append("the sound one", round, ["3"]).unwrap();
        }
        assert!(errors > 0 || !search::has_fixed_seeds());
        assert!(machine.state().elections == 1 || machine.state().has_forged_handover);
    });
}
