//! The disk, the host and the sockets of one process of a [`Machine`].

use std::any::Any;
use std::io::{self, ErrorKind, Read};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use stonelog::disk::sim::{Loss, SimDisk};
use stonelog::disk::{Disk, DiskFile, LockAttempt, OpenMode};
use stonelog::internals::Fate;
use stonelog::internals::host::{Census, Host, Interest, Socket};
use stonelog::internals::wrap::{Call, DiskHooks, FileHooks};
use stonelog::{Queue, QueueOptions};
use testkit::DIRECTORY;
use testkit::common::after;

use super::machine::{End, Machine, ProcessState, SOCKET_BYTES, State, Watch};

impl Machine {
    /// The disk of a new process. They are numbered from 0.
    pub fn spawn(&self) -> Arc<dyn Disk> {
        let mut state = self.state();
        let number = state.processes.len();
        state.processes.push(ProcessState::default());
        drop(state);
        Process { machine: self.clone(), number, time_since_death: Arc::default() }.disk()
    }

    pub fn try_open(&self, options: QueueOptions) -> stonelog::Result<Queue> {
        options.shared(true).disk(self.spawn()).open(DIRECTORY)
    }

    pub fn open(&self) -> Queue {
        self.try_open(QueueOptions::new()).unwrap()
    }
}

#[derive(Debug, Clone)]
struct Process {
    machine: Machine,
    number: usize,
    /// The calls of a dead process must still end, so that the test can drop it.
    time_since_death: Arc<AtomicU64>,
}

impl Process {
    fn step<T>(&self, step: impl FnOnce(&mut State) -> io::Result<T>) -> io::Result<T> {
        let mut state = self.machine.state();
        if state.step(self.number) { step(&mut state) } else { Err(io::Error::other("it is dead")) }
    }

    /// A client keeps descriptors for its connection, so only an owner's work needs this.
    fn check_descriptors(&self, state: &State) -> io::Result<()> {
        if state.processes[self.number].lacks_descriptors { Err(no_descriptor()) } else { Ok(()) }
    }

    fn socket(&self, end: Option<usize>) -> Arc<dyn Socket> {
        Arc::new(SimSocket { process: self.clone(), end })
    }

    fn listener(&self, state: &mut State) -> Arc<dyn Socket> {
        state.processes[self.number].listeners += 1;
        self.socket(None)
    }

    /// Only the owner's disk is replaced at its death, so only its calls are steps.
    fn note(&self, call: Call) {
        let mut state = self.machine.state();
        if call != Call::Read && state.owner == Some(self.number) {
            state.step(self.number);
        }
    }
}

fn no_descriptor() -> io::Error {
    const EMFILE: i32 = 24;
    if cfg!(unix) {
        io::Error::from_raw_os_error(EMFILE)
    } else {
        io::Error::new(ErrorKind::OutOfMemory, "Too many open files")
    }
}

fn check_space(has_space: bool) -> io::Result<()> {
    if has_space { Ok(()) } else { Err(io::Error::new(ErrorKind::StorageFull, "no space left")) }
}

impl Host for Process {
    fn disk(&self) -> Arc<dyn Disk> {
        Arc::new(ProcessDisk { process: self.clone(), disk: self.machine.state().disk.clone() })
    }

    fn directory(&self) -> &Path {
        Path::new(DIRECTORY)
    }

    fn fate(&self) -> Option<Fate> {
        self.machine.state().fate
    }

    fn enrol(&self, client: u32) -> io::Result<bool> {
        self.step(|state| {
            state.has_spare_files |= state.allows_new_files;
            let file = &mut state.processes[self.number].client;
            check_space(file.is_some() || state.has_spare_files || state.is_reserve_lent)?;
            Ok(file.replace(client).is_none())
        })
    }

    fn withdraw(&self) {
        let process = &mut self.machine.state().processes[self.number];
        process.client.take_if(|_| !process.is_dead);
    }

    fn census(&self) -> io::Result<Census> {
        self.step(|state| {
            self.check_descriptors(state)?;
            let dead =
                state.processes.iter_mut().filter_map(|it| it.client.take_if(|_| it.is_dead)).collect();
            Ok(Census { dead, living: state.processes.iter().filter_map(|it| it.client).collect() })
        })
    }

    fn mend(&self, _: &dyn Socket) -> io::Result<Option<Arc<dyn Socket>>> {
        self.step(|state| {
            state.has_spare_files |= state.allows_new_files || state.is_reserve_lent;
            if state.has_socket {
                return check_space(state.has_spare_files).map(|()| None);
            }
            self.check_descriptors(state)?;
            check_space(state.allows_new_files || state.is_reserve_lent)?;
            state.has_socket = true;
            state.backlog.drain(..).for_each(|end| state.ends[end].is_closed = true);
            Ok(Some(self.listener(state)))
        })
    }

    fn elect(&self) -> io::Result<Option<Arc<dyn Socket>>> {
        self.step(|state| {
            if state.owner.is_some() {
                return Ok(None);
            }
            state.owner = Some(self.number);
            state.elections += 1;
            if std::mem::take(&mut state.evicts_before_election) {
                state.disk = after(&state.disk, Loss::LoseAll);
            }
            state.has_socket = state.allows_new_files;
            Ok(Some(self.listener(state)))
        })
    }

    fn connect(&self) -> io::Result<Option<Arc<dyn Socket>>> {
        self.step(|state| {
            let Some(owner) = state.owner else { return Ok(None) };
            if !state.has_socket {
                state.processes[owner].has_rung |= state.has_wakeups;
                return Ok(None);
            }
            let end = state.ends.len();
            state.ends.extend([self.number, owner].map(|process| End { process, ..End::default() }));
            state.backlog.push_back(end + 1);
            Ok(Some(self.socket(Some(end))))
        })
    }

    fn owner_process(&self) -> Option<u32> {
        self.machine.state().owner.map(|owner| 100 + owner as u32)
    }

    fn wait(&self, interests: &[Interest], timeout: Duration) -> Vec<bool> {
        let watch = |interest: &Interest| {
            let socket: &dyn Any = interest.socket.as_ref();
            let end = socket.downcast_ref::<SimSocket>().unwrap().end;
            Watch { end, reads: interest.reads, writes: interest.writes }
        };
        let wakes_at = self
            .machine
            .clock()
            .saturating_add(timeout.as_micros().div_ceil(1000).try_into().unwrap_or(u64::MAX));
        let process = &mut self.machine.state().processes[self.number];
        process.watched = interests.iter().map(watch).collect();
        process.wakes_at = wakes_at;
        vec![true; interests.len()]
    }

    fn lets_callers_read(&self) -> bool {
        true
    }

    fn wait_for_input(&self, socket: &dyn Socket, timeout: Duration) -> bool {
        let socket: &dyn Any = socket;
        let watch =
            Watch { end: socket.downcast_ref::<SimSocket>().unwrap().end, reads: true, writes: false };
        let end = self.machine.clock() + timeout.as_millis() as u64;
        while !std::thread::panicking() && !self.machine.is_dead(self.number) {
            self.machine.run_other_program();
            let state = self.machine.state();
            if state.processes[self.number].frozen_until <= state.clock && state.is_ready(&watch) {
                return true;
            }
            drop(state);
            if !self.machine.turn_before(end) {
                self.machine.pass(end.saturating_sub(self.machine.clock()));
                break;
            }
        }
        false
    }

    fn steady_micros(&self) -> u64 {
        self.steady_millis() * 1000
    }

    fn ring(&self) {
        self.machine.state().processes[self.number].has_rung = true;
    }

    fn steady_millis(&self) -> u64 {
        self.machine.clock() + self.time_since_death.load(Ordering::Relaxed)
    }

    fn spawn(&self, turn: Box<dyn FnMut() -> bool + Send>) -> io::Result<()> {
        self.machine.state().processes[self.number].turn = Some(turn);
        Ok(())
    }

    fn park(&self) {
        if std::thread::panicking() {
            self.machine.kill(self.number);
        }
        if !self.machine.is_dead(self.number) {
            return self.machine.turn();
        }
        self.time_since_death.fetch_add(1000, Ordering::Relaxed);
        self.machine.turn_of(self.number);
    }
}

#[derive(Debug)]
struct SimSocket {
    process: Process,
    /// `None` for the listener.
    end: Option<usize>,
}

impl Socket for SimSocket {
    fn accept(&self) -> io::Result<Arc<dyn Socket>> {
        let mut state = self.process.machine.state();
        if !state.backlog.is_empty() {
            self.process.check_descriptors(&state)?;
            if state.refuses_connections {
                return Err(no_descriptor());
            }
        }
        let end = if state.owner == Some(self.process.number) { state.backlog.pop_front() } else { None };
        end.map(|end| self.process.socket(Some(end))).ok_or(ErrorKind::WouldBlock.into())
    }

    fn read(&self, buffer: &mut [u8]) -> io::Result<usize> {
        let ends = &mut self.process.machine.state().ends;
        let end = self.end.unwrap();
        if ends[end].is_closed {
            return Ok(0);
        }
        if ends[end].inbox.is_empty() && !ends[end ^ 1].is_closed {
            return Err(ErrorKind::WouldBlock.into());
        }
        ends[end].inbox.read(buffer)
    }

    fn write(&self, bytes: &[u8]) -> io::Result<usize> {
        let number = self.process.number;
        let other = self.end.unwrap() ^ 1;
        self.process.step(|state| {
            if state.owner == Some(number) && std::mem::take(&mut state.kills_before_answer) {
                state.kill(number);
            }
            if state.ends[other].is_closed || state.processes[number].is_dead {
                return Err(ErrorKind::BrokenPipe.into());
            }
            let mut bytes = bytes[..bytes.len().min(SOCKET_BYTES - state.ends[other].inbox.len())].to_vec();
            if bytes.is_empty() {
                return Err(ErrorKind::WouldBlock.into());
            }
            let receiver = state.ends[other].process;
            let is_garbled = state.processes[number].is_garbled || state.processes[receiver].is_garbled;
            // A handover can make the garbled process the owner, and then no client would be sound.
            if is_garbled && !state.has_forged_handover {
                garble(state, &mut bytes);
            }
            state.ends[other].inbox.extend(&bytes);
            Ok(bytes.len())
        })
    }
}

/// The frame that asks the owner to hand over, without its length.
const WANTS_TO_SERVE: [u8; 9] = [3, 0xFE, 0xFF, 0xFF, 0xFF, 0xFF, 0xFF, 0xFF, 0xFF];

fn garble(state: &mut State, bytes: &mut [u8]) {
    let start = state.dice.roll(bytes.len() as u64) as usize;
    let end = bytes.len().min(start + 8);
    match state.dice.roll(12) {
        0 => bytes[start] ^= 1 << state.dice.roll(8),
        1 => bytes[start] = state.dice.roll(20) as u8,
        2 => bytes[start..end].fill(0xFF),
        3 => bytes[start..end].fill(0),
        _ => {}
    }
    state.has_forged_handover |= bytes.windows(WANTS_TO_SERVE.len()).any(|it| it == WANTS_TO_SERVE);
}

impl Drop for SimSocket {
    fn drop(&mut self) {
        let mut state = self.process.machine.state();
        match self.end {
            Some(end) => state.ends[end].is_closed = true,
            None => {
                let number = self.process.number;
                state.processes[number].listeners -= 1;
                if state.owner == Some(number) && state.processes[number].listeners == 0 {
                    state.stop_listening();
                }
            }
        }
    }
}

#[derive(Debug)]
struct ProcessDisk {
    process: Process,
    disk: SimDisk,
}

impl DiskHooks for ProcessDisk {
    fn inner(&self) -> &dyn Disk {
        &self.disk
    }

    fn around<T>(&self, call: Call, run: impl Fn() -> io::Result<T>) -> io::Result<T> {
        self.process.note(call);
        run()
    }

    fn lock_deferring_id(&self, path: &Path) -> io::Result<LockAttempt> {
        DiskHooks::around(self, Call::Write, || self.disk.lock_deferring_id(path))
    }

    fn open(&self, path: &Path, mode: OpenMode) -> io::Result<Arc<dyn DiskFile>> {
        self.process.note(if mode == OpenMode::Read { Call::Read } else { Call::Write });
        self.process.check_descriptors(&self.process.machine.state())?;
        let is_store = path.extension().is_some_and(|it| it == "store");
        Ok(Arc::new(ProcessFile {
            process: self.process.clone(),
            file: self.disk.open(path, mode)?,
            is_store,
            is_reserve: path.ends_with("MANIFEST.next"),
        }))
    }

    fn free_space(&self, directory: &Path) -> io::Result<Option<u64>> {
        if self.process.machine.state().allows_new_files {
            self.disk.free_space(directory)
        } else {
            Ok(Some(0))
        }
    }

    fn sharing_host(&self, _: &Path) -> io::Result<Option<Arc<dyn Host>>> {
        Ok(Some(Arc::new(self.process.clone())))
    }

    fn now_millis(&self) -> u64 {
        self.process.machine.clock()
    }

    fn steady_millis(&self) -> u64 {
        self.process.machine.clock()
    }
}

#[derive(Debug)]
struct ProcessFile {
    process: Process,
    file: Arc<dyn DiskFile>,
    is_store: bool,
    is_reserve: bool,
}

impl FileHooks for ProcessFile {
    fn inner(&self) -> &dyn DiskFile {
        self.file.as_ref()
    }

    fn around<T>(&self, call: Call, run: impl FnOnce() -> io::Result<T>) -> io::Result<T> {
        self.process.note(call);
        run()
    }

    fn set_length(&self, length: u64) -> io::Result<()> {
        self.process.machine.state().is_reserve_lent |= self.is_reserve;
        self.around(Call::Write, || self.file.set_length(length))
    }

    fn reserve(&self, length: u64) -> io::Result<()> {
        self.process.machine.state().is_reserve_lent = false;
        self.around(Call::Write, || self.file.reserve(length))
    }

    fn write_at(&self, bytes: &[u8], position: u64) -> io::Result<usize> {
        check_space(!self.is_store || !self.process.machine.state().refuses_overwrites)?;
        self.around(Call::Write, || self.file.write_at(bytes, position))
    }
}
