//! A machine whose processes run the library's own code, one turn at a time, in the order of a seed.
//!
//! A process runs only if its wait has ended, so a lost wake-up shows as a standstill. A killed process can be
//! in the middle of a turn. It goes on with its own copy of the disk, and nobody hears of it again.

use std::collections::VecDeque;
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, Waker};

use stonelog::disk::sim::SimDisk;
use stonelog::internals::Fate;
use testkit::common::killed;
use testkit::dice::Dice;

/// Large frames need several writes.
pub const SOCKET_BYTES: usize = 20_000;

#[derive(Clone)]
pub struct Machine(Arc<Mutex<State>>);

/// What can go wrong at a step. It lasts until [`State::heal`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Mishap {
    /// Of the owner, or else of the process that takes the step.
    NoDescriptors,
    /// In `sharing/`, except while a queue lends its reserve. That is a full xfs.
    NoNewFiles,
    DeletedSocket,
    DeletedClientFiles,
    DeletedSpareFiles,
    DeadOwner,
    /// Of the whole directory. The open files still take writes. Nothing heals it.
    Fate(Fate),
}

pub struct State {
    pub dice: Dice,
    pub clock: u64,
    pub disk: SimDisk,
    pub processes: Vec<ProcessState>,
    /// The other end of the one at `n` is at `n ^ 1`.
    pub ends: Vec<End>,
    pub owner: Option<usize>,
    pub backlog: VecDeque<usize>,
    pub elections: u64,
    /// Whether garbled bytes have become a valid request to hand over.
    pub has_forged_handover: bool,
    pub steps: u64,
    /// Whoever is about to take one of these steps dies.
    pub fatal_steps: Vec<u64>,
    /// Each happens just before its step.
    pub mishaps: Vec<(u64, Mishap)>,
    /// With `None`, no waiting call looks at the directory. Such looks would hide a lost wake-up.
    pub fate: Option<Fate>,
    pub has_socket: bool,
    pub has_spare_files: bool,
    pub allows_new_files: bool,
    pub is_reserve_lent: bool,
    /// Each process has the descriptors for the log, and no more.
    pub refuses_connections: bool,
    /// Whether a client can wake an owner that has no socket, as on Linux.
    pub has_wakeups: bool,
    /// Each write to a store finds no space, as on a full btrfs.
    pub refuses_overwrites: bool,
    /// The owner dies before it next writes to a socket.
    pub kills_before_answer: bool,
    /// The next owner finds only what was durable, as after a failed sync whose pages have left the cache.
    pub evicts_before_election: bool,
    /// What another program does while a blocking call waits.
    pub before_next_turn: Option<Box<dyn FnOnce() + Send>>,
}

#[derive(Default)]
pub struct ProcessState {
    pub is_dead: bool,
    pub frozen_until: u64,
    pub lacks_descriptors: bool,
    /// The number in the name of its lock file, while that exists.
    pub client: Option<u32>,
    /// A listener shares the owner's lock with its replacement.
    pub listeners: u32,
    pub turn: Option<Box<dyn FnMut() -> bool + Send>>,
    pub turns: u64,
    pub watched: Vec<Watch>,
    pub wakes_at: u64,
    pub has_rung: bool,
    /// Some bytes of its connections change on their way.
    pub is_garbled: bool,
}

/// The end is `None` for the listener.
#[derive(Clone, Copy)]
pub struct Watch {
    pub end: Option<usize>,
    pub reads: bool,
    pub writes: bool,
}

#[derive(Default)]
pub struct End {
    pub process: usize,
    pub inbox: VecDeque<u8>,
    pub is_closed: bool,
}

impl State {
    pub fn kill(&mut self, process: usize) {
        self.processes[process].is_dead = true;
        self.ends.iter_mut().filter(|end| end.process == process).for_each(|end| end.is_closed = true);
        if self.owner == Some(process) {
            self.disk = killed(&self.disk);
            self.stop_listening();
        }
    }

    pub fn suffer(&mut self, mishap: Mishap, process: usize) {
        match mishap {
            Mishap::NoDescriptors => self.processes[self.owner.unwrap_or(process)].lacks_descriptors = true,
            Mishap::DeadOwner => self.owner.into_iter().for_each(|owner| self.kill(owner)),
            Mishap::Fate(fate) => self.fate = Some(fate),
            Mishap::NoNewFiles => self.allows_new_files = false,
            Mishap::DeletedSocket => self.has_socket = false,
            Mishap::DeletedClientFiles => self.processes.iter_mut().for_each(|process| process.client = None),
            Mishap::DeletedSpareFiles => self.has_spare_files = false,
        }
    }

    pub fn heal(&mut self) {
        self.mishaps.clear();
        self.allows_new_files = true;
        self.refuses_overwrites = false;
        self.refuses_connections = false;
        self.processes.iter_mut().for_each(|process| process.lacks_descriptors = false);
    }

    pub fn stop_listening(&mut self) {
        self.owner = None;
        self.backlog.drain(..).for_each(|end| self.ends[end].is_closed = true);
    }

    /// Counts a step that others could notice. Returns whether the process lives to take it.
    pub fn step(&mut self, process: usize) -> bool {
        if !self.processes[process].is_dead {
            self.steps += 1;
            while let Some(place) = self.mishaps.iter().position(|(step, _)| *step == self.steps) {
                let (_, mishap) = self.mishaps.remove(place);
                self.suffer(mishap, process);
            }
            if self.fatal_steps.contains(&self.steps) {
                self.kill(process);
            }
        }
        !self.processes[process].is_dead
    }

    pub fn is_ready(&self, watch: &Watch) -> bool {
        let Some(end) = watch.end else { return watch.reads && !self.backlog.is_empty() };
        let other = &self.ends[end ^ 1];
        let has_room = other.inbox.len() < SOCKET_BYTES;
        other.is_closed || watch.reads && !self.ends[end].inbox.is_empty() || watch.writes && has_room
    }

    fn runs_at(&self, process: &ProcessState) -> u64 {
        if process.is_dead || process.turn.is_none() {
            u64::MAX
        } else if process.frozen_until > self.clock {
            process.frozen_until
        } else if process.has_rung || process.watched.iter().any(|watch| self.is_ready(watch)) {
            self.clock
        } else {
            process.wakes_at.max(self.clock)
        }
    }
}

impl Machine {
    pub fn new(seed: u64) -> Machine {
        Machine(Arc::new(Mutex::new(State {
            dice: Dice::new(seed),
            clock: 1_000_000,
            disk: SimDisk::new(seed),
            processes: Vec::new(),
            ends: Vec::new(),
            owner: None,
            backlog: VecDeque::new(),
            elections: 0,
            has_forged_handover: false,
            steps: 0,
            fatal_steps: Vec::new(),
            mishaps: Vec::new(),
            fate: None,
            has_socket: false,
            has_spare_files: false,
            allows_new_files: true,
            is_reserve_lent: false,
            refuses_connections: false,
            has_wakeups: true,
            refuses_overwrites: false,
            kills_before_answer: false,
            evicts_before_election: false,
            before_next_turn: None,
        })))
    }

    pub fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub fn roll(&self, sides: u64) -> u64 {
        self.state().dice.roll(sides)
    }

    pub fn clock(&self) -> u64 {
        self.state().clock
    }

    pub fn kill(&self, process: usize) {
        self.state().kill(process);
    }

    pub fn is_dead(&self, process: usize) -> bool {
        self.state().processes[process].is_dead
    }

    pub fn freeze(&self, process: usize, millis: u64) {
        let mut state = self.state();
        state.processes[process].frozen_until = state.clock.saturating_add(millis);
    }

    /// Lets one process take a turn, at the earliest time before `end`. Returns `false` if none can.
    pub fn turn_before(&self, end: u64) -> bool {
        let mut state = self.state();
        let times: Vec<u64> = state.processes.iter().map(|process| state.runs_at(process)).collect();
        let Some(time) = times.iter().copied().min().filter(|time| *time < end) else { return false };
        state.clock = time;
        drop(state);
        let due: Vec<usize> = (0..times.len()).filter(|process| times[*process] == time).collect();
        self.turn_of(due[self.roll(due.len() as u64) as usize]);
        true
    }

    pub fn turn_of(&self, process: usize) {
        self.state().processes[process].has_rung = false;
        self.state().processes[process].turns += 1;
        let mut turn = self.state().processes[process].turn.take().expect("its thread has ended");
        if turn() {
            self.state().processes[process].turn = Some(turn);
        }
    }

    pub fn run_other_program(&self) {
        let other_program = self.state().before_next_turn.take();
        other_program.into_iter().for_each(|run| run());
    }

    pub fn turn(&self) {
        self.run_other_program();
        assert!(self.turn_before(u64::MAX), "a call waits, but all processes sleep for ever");
    }

    pub fn pass(&self, millis: u64) {
        let end = self.clock() + millis;
        while self.turn_before(end) {}
        self.state().clock = end;
    }

    pub fn finish<T>(&self, call: impl Future<Output = T>) -> T {
        let mut call = std::pin::pin!(call);
        loop {
            match poll(call.as_mut()) {
                Poll::Ready(outcome) => return outcome,
                Poll::Pending => self.turn(),
            }
        }
    }
}

pub fn poll<F: Future + ?Sized>(call: Pin<&mut F>) -> Poll<F::Output> {
    call.poll(&mut Context::from_waker(Waker::noop()))
}

/// Sends a call, and returns it before its answer.
pub fn begin<F: Future>(call: F) -> Pin<Box<F>> {
    let mut call = Box::pin(call);
    assert!(poll(call.as_mut()).is_pending());
    call
}

impl std::fmt::Debug for Machine {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Machine")
    }
}
