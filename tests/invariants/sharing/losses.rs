//! Random openings, with and without intervals, meet kills, freezes, failed syncs and power cuts.
//!
//! The judge knows each job by a tag in its bytes, and no id may ever have two tags. A call is *promised* if its
//! opening has the default, if a `sync` has succeeded, or if its interval has passed. Only a failed sync or a
//! power cut takes back any other call, and after a failed sync its opening hears of that.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use stonelog::{Error, Job, Queue};
use testkit::search;

use super::intervals::{fail_in_silence, fail_next_sync, is_loss, jobs_after_a_power_cut, with_interval};
use super::machine::Machine;

const INTERVALS: [Option<u64>; 4] = [None, Some(40), Some(900), Some(5000)];
/// Each deadline passes in this time, and each takeover ends.
const SETTLE_MILLIS: u64 = 8000;

/// An answered push or acknowledgement.
#[derive(Debug, Clone, Copy)]
struct Call {
    process: usize,
    due_millis: u64,
    is_promised: bool,
    /// A sync has failed before the call was promised.
    is_at_risk: bool,
}

struct Process {
    queue: Queue,
    interval: Option<u64>,
    /// With each job, whether a sync has failed since its take.
    jobs: Vec<(Job, bool)>,
    may_hear_of_loss: bool,
}

#[derive(Debug, Default)]
struct Seen {
    errors: u64,
    lost: u64,
    repeated: u64,
    skipped_blocks: u64,
    undone_by_power_cut: u64,
}

struct World<'a> {
    machine: Machine,
    processes: BTreeMap<usize, Process>,
    next_tag: u64,
    pushes: BTreeMap<u64, Call>,
    acks: BTreeMap<u64, Call>,
    /// By id.
    tags: BTreeMap<u64, u64>,
    seen: &'a mut Seen,
}

fn tag_of(job: &[u8]) -> u64 {
    u64::from_le_bytes(job.try_into().unwrap())
}

impl World<'_> {
    fn start(&mut self) {
        let number = self.machine.state().processes.len();
        let interval = INTERVALS[self.machine.roll(4) as usize];
        let queue = self.machine.try_open(with_interval(interval).max_attempts(u32::MAX)).unwrap();
        self.processes.insert(number, Process { queue, interval, jobs: Vec::new(), may_hear_of_loss: false });
    }

    fn is_frozen(&self, process: usize) -> bool {
        let state = self.machine.state();
        state.processes[process].frozen_until > state.clock
    }

    fn any_running(&self) -> usize {
        let running: Vec<usize> = self.processes.keys().copied().filter(|it| !self.is_frozen(*it)).collect();
        running[self.machine.roll(running.len() as u64) as usize]
    }

    fn step(&mut self) {
        let process = self.any_running();
        // An opening that misses a whole owner can miss its loss too.
        let are_all_running = self.processes.keys().all(|it| !self.is_frozen(*it));
        match self.machine.roll(40) {
            0..=11 => self.push(process),
            12..=20 => self.take(process),
            21..=26 => self.ack(process),
            27..=29 => self.end(process, Job::ack_and_take),
            30 | 31 => self.sync(process),
            32..=34 => self.pass([5, 100, 2000][self.machine.roll(3) as usize]),
            35 | 36 => self.check_power_cut(),
            37 if are_all_running => self.kill(process),
            _ if are_all_running => self.fail(process),
            _ => self.thaw(),
        }
    }

    fn answered(&self, process: usize) -> Call {
        let interval = self.processes[&process].interval;
        let due_millis = self.machine.clock() + interval.unwrap_or(0);
        Call { process, due_millis, is_promised: interval.is_none(), is_at_risk: false }
    }

    fn note_id(&mut self, id: u64, tag: u64) {
        let is_after_gap = self.tags.last_key_value().is_some_and(|(last, _)| id > last + 1000);
        self.seen.skipped_blocks += u64::from(is_after_gap);
        assert_eq!(*self.tags.entry(id).or_insert(tag), tag, "two jobs have the id {id}");
    }

    fn hear(&mut self, process: usize, error: &Error) {
        assert!(is_loss(error) && self.processes[&process].may_hear_of_loss, "{error}");
        self.seen.errors += 1;
    }

    fn push(&mut self, process: usize) {
        self.next_tag += 1;
        let tag = self.next_tag;
        match self.processes[&process].queue.push(tag.to_le_bytes()) {
            Ok(id) => {
                self.pushes.insert(tag, self.answered(process));
                self.note_id(id, tag);
            }
            Err(error) => self.hear(process, &error),
        }
    }

    fn take(&mut self, process: usize) {
        match self.processes[&process].queue.take(Duration::ZERO) {
            Ok(job) => job.into_iter().for_each(|job| self.note_take(process, job)),
            Err(error) => self.hear(process, &error),
        }
    }

    fn note_take(&mut self, process: usize, job: Job) {
        let tag = tag_of(&job);
        assert!(self.pushes.contains_key(&tag), "a push that has failed has stored tag {tag}");
        self.note_id(job.id(), tag);
        let mut held = self.processes.values().flat_map(|it| &it.jobs);
        assert!(held.all(|(other, is_at_risk)| *is_at_risk || tag_of(other) != tag), "two have tag {tag}");
        if let Some(ack) = self.acks.get(&tag) {
            assert!(ack.is_at_risk && !ack.is_promised, "tag {tag} has come again after {ack:?}");
            self.seen.repeated += 1;
        }
        self.processes.get_mut(&process).unwrap().jobs.push((job, false));
    }

    fn ack(&mut self, process: usize) {
        self.end(process, |job| job.ack().map(|()| None));
    }

    fn end(&mut self, process: usize, ack: fn(Job) -> stonelog::Result<Option<Job>>) {
        let Some((job, is_at_risk)) = self.processes.get_mut(&process).unwrap().jobs.pop() else { return };
        let tag = tag_of(&job);
        let next = match ack(job) {
            Ok(next) => next,
            Err(Error::JobExpired { .. }) if is_at_risk => return,
            Err(error) => panic!("{error}"),
        };
        self.acks.insert(tag, self.answered(process));
        next.into_iter().for_each(|job| self.note_take(process, job));
    }

    fn calls(&mut self) -> impl Iterator<Item = &mut Call> {
        self.pushes.values_mut().chain(self.acks.values_mut())
    }

    fn sync(&mut self, process: usize) {
        let synced = self.processes[&process].queue.sync();
        for call in self.calls().filter(|call| call.process == process) {
            call.is_promised |= synced.is_ok() || !call.is_at_risk;
            // No later sync speaks for it.
            call.process = usize::MAX;
        }
        synced.unwrap_or_else(|error| self.hear(process, &error));
        self.processes.get_mut(&process).unwrap().may_hear_of_loss = false;
    }

    fn pass(&mut self, millis: u64) {
        self.machine.pass(millis);
        let clock = self.machine.clock();
        self.calls().for_each(|call| call.is_promised |= !call.is_at_risk && call.due_millis < clock);
    }

    fn check_power_cut(&mut self) {
        let found: BTreeSet<u64> =
            jobs_after_a_power_cut(&self.machine).iter().map(|it| tag_of(&it.bytes)).collect();
        for (tag, push) in &self.pushes {
            match self.acks.get(tag) {
                Some(ack) => assert!(!ack.is_promised || !found.contains(tag), "tag {tag} is back: {ack:?}"),
                None if found.contains(tag) => {}
                None => {
                    assert!(!push.is_promised, "tag {tag} is lost: {push:?}");
                    self.seen.undone_by_power_cut += u64::from(!push.is_at_risk);
                }
            }
        }
    }

    fn replace_dead(&mut self) {
        let before = self.processes.len();
        self.processes.retain(|process, _| !self.machine.is_dead(*process));
        (self.processes.len()..before).for_each(|_| self.start());
    }

    fn kill(&mut self, process: usize) {
        let owner = self.machine.state().owner;
        self.machine.kill(owner.filter(|_| self.machine.roll(2) == 0).unwrap_or(process));
        self.replace_dead();
        self.pass(200);
    }

    fn fail(&mut self, frozen: usize) {
        let owner = self.machine.state().owner;
        if owner != Some(frozen) && self.machine.roll(2) == 0 {
            self.machine.freeze(frozen, u64::MAX);
        }
        self.calls().for_each(|call| call.is_at_risk |= !call.is_promised);
        for process in self.processes.values_mut() {
            process.may_hear_of_loss = process.interval.is_some();
            process.jobs.iter_mut().for_each(|(_, is_at_risk)| *is_at_risk = true);
        }
        [fail_next_sync, fail_in_silence][self.machine.roll(2) as usize](&self.machine);
        self.pass(SETTLE_MILLIS);
        // An idle queue has had nothing to sync.
        self.machine.state().disk.clear_faults();
        self.machine.state().evicts_before_election = false;
        self.replace_dead();
    }

    fn thaw(&mut self) {
        self.processes.keys().for_each(|process| self.machine.freeze(*process, 0));
        self.pass(2000);
    }

    fn finish(mut self) {
        self.thaw();
        let processes: Vec<usize> = self.processes.keys().copied().collect();
        for &process in &processes {
            while !self.processes[&process].jobs.is_empty() {
                self.ack(process);
            }
            self.sync(process);
        }
        while self.processes[&processes[0]].queue.stats().unwrap().waiting > 0 {
            self.take(processes[0]);
            self.ack(processes[0]);
        }
        assert_eq!(self.processes[&processes[0]].queue.stats().unwrap().running, 0);
        for (tag, push) in self.pushes.iter().filter(|(tag, _)| !self.acks.contains_key(tag)) {
            assert!(push.is_at_risk && !push.is_promised, "tag {tag} has never run: {push:?}");
            self.seen.lost += 1;
        }
    }
}

#[test]
fn only_unpromised_calls_are_lost_and_their_openings_hear_of_it() {
    let mut seen = Seen::default();
    search::seeds(0..30, |seed| {
        let mut world = World {
            machine: Machine::new(seed),
            processes: BTreeMap::new(),
            next_tag: 0,
            pushes: BTreeMap::new(),
            acks: BTreeMap::new(),
            tags: BTreeMap::new(),
            seen: &mut seen,
        };
        (0..4).for_each(|_| world.start());
        (0..search::depth(seed, 200, 1000)).for_each(|_| world.step());
        world.finish();
    });
    println!("{seen:?}");
    let Seen { errors, lost, repeated, skipped_blocks, undone_by_power_cut } = seen;
    if search::has_fixed_seeds() {
        assert!(
            [errors, lost, repeated, skipped_blocks, undone_by_power_cut].iter().all(|it| *it > 5),
            "{seen:?}"
        );
    }
}
