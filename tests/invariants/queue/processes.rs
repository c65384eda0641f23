//! Lets one test run on a queue that a process has for itself, and on one that several share.

use std::sync::Arc;
use std::time::Duration;

use stonelog::disk::Disk;
use stonelog::disk::sim::SimDisk;
use stonelog::{Queue, QueueOptions};
use testkit::DIRECTORY;
use testkit::common::killed;

use crate::sharing::machine::Machine;

pub enum Processes {
    One(SimDisk),
    Several(Machine),
}

pub struct Process {
    pub queue: Queue,
    number: usize,
}

impl Processes {
    pub fn new(seed: u64, is_shared: bool) -> Processes {
        if is_shared { Processes::Several(Machine::new(seed)) } else { Processes::One(super::disk(seed)) }
    }

    pub fn of_each_kind() -> [Processes; 2] {
        [false, true].map(|is_shared| Processes::new(1, is_shared))
    }

    pub fn start(&self, options: &QueueOptions) -> Process {
        let (number, opened) = match self {
            Processes::One(disk) => (0, options.clone().disk(Arc::new(disk.clone())).open(DIRECTORY)),
            Processes::Several(machine) => {
                let number = machine.state().processes.len();
                (number, machine.try_open(options.clone()))
            }
        };
        Process { queue: opened.unwrap(), number }
    }

    /// Kills the process, and starts another one in its place.
    pub fn restart(&mut self, process: &mut Process, options: &QueueOptions) {
        match self {
            Processes::One(disk) => *disk = killed(disk),
            Processes::Several(machine) => machine.kill(process.number),
        }
        *process = self.start(options);
    }

    pub fn now(&self) -> Duration {
        Duration::from_millis(match self {
            Processes::One(disk) => disk.now_millis(),
            Processes::Several(machine) => machine.clock(),
        })
    }

    pub fn pass(&self, time: Duration) {
        match self {
            Processes::One(disk) => super::pass(disk, time),
            Processes::Several(machine) => machine.pass(time.as_millis() as u64),
        }
    }
}
