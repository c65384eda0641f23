//! A simulated disk, for crash tests of your own code. The disk can fail or crash at any I/O call.
//! A seed determines all random choices. [`CrashTest`] tries all crashes of a program with one call.
//!
//! This file simulates the machine: steps, crashes, handles, locks, faults, the clock, and random
//! numbers. The `medium` module simulates the names and bytes of files. The `loss` module decides
//! which changes survive a power loss. The disk knows nothing about logs, and guarantees only what
//! real disks guarantee.
//!
//! Invariants:
//!
//! - The same seed and the same calls give the same results. A multithreaded test is repeatable
//!   only if its calls always arrive in the same order.
//! - After a crash, no call changes the disk until the next boot. When a process ends, its handles
//!   and locks become invalid.
//! - The simulation counts its progress in *steps*. One step is one I/O call on [`Disk`] or
//!   [`DiskFile`].
//!
//! The disk exists only in memory. A test can copy the disk at any time, and simulate a crash of
//! the copy. Both operations take only microseconds.
//!
//! ```
//! use std::path::Path;
//! use stonelog::disk::{Disk, DiskFile, OpenMode};
//! use stonelog::disk::sim::{Loss, SimDisk};
//!
//! # fn main() -> std::io::Result<()> {
//! let disk = SimDisk::new(1);
//! let file = disk.open(Path::new("notes"), OpenMode::CreateNew)?;
//! file.write_at(b"synced", 0)?;
//! file.sync()?;
//! disk.sync_dir(Path::new("/"))?;
//! file.write_at(b"only in the cache", 6)?;
//!
//! disk.power_loss(Loss::LoseAll);
//! assert_eq!(disk.read_file("notes").as_deref(), Some(&b"synced"[..]));
//! # Ok(())
//! # }
//! ```

mod calls;
mod capabilities;
mod change;
mod content;
mod copy;
pub(crate) mod crash_test;
mod damage;
mod fault;
pub(crate) mod fingerprint;
mod growth;
mod handle;
pub(crate) mod internals;
pub(crate) mod loss;
mod medium;
mod misdirected;
pub(crate) mod moment;
mod names;
mod random;
pub(crate) mod trace;

use std::collections::BTreeMap;
use std::fmt;
use std::io;
use std::path::Path;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

pub use capabilities::{Capabilities, UnwrittenBytes};
pub use crash_test::{CrashFailure, CrashReport, CrashTest, Promises};
pub use fault::{Fault, FaultError};
pub use loss::Loss;
pub use trace::Operation;

use super::Background;
#[cfg(doc)]
use super::{Disk, DiskFile};
use change::Entry;
use crash_test::{CallLimit, Watch, stop_endless_run};
use fault::{Fate, Faults, crash_error};
use medium::Medium;
use moment::Moment;
use names::components;
use random::{Chance, hash};
use trace::{Outcome, TraceEntry};

/// The id of the first process.
const FIRST_PROCESS: u32 = 1000;
/// The initial time, in 2023.
const FIRST_MILLIS: u64 = 1_700_000_000_000;
/// Each time the clock is read, it moves forward by this many milliseconds.
const TICK_MILLIS: u64 = 10;

/// A simulated disk. A clone refers to the same disk.
///
/// Relative paths start at the root, so `a/./b`, `/a/b`, and `a/c/../b` are the same path. The root
/// directory always exists. Directories can be renamed or removed only in a [`CrashTest`].
///
/// A change is *pending* until it is synced. A pending change is visible to readers, but a power
/// loss can undo it. [`DiskFile::sync`] makes a file's bytes and length durable, and
/// [`Disk::sync_dir`] makes a directory's entries durable. A rename across directories becomes
/// durable when the target directory is synced.
///
/// A log with [`write_through`](crate::Options::write_through) copies into a map here, as on ext4. A
/// copy counts as a write, but a crash in its middle can leave any of its bytes.
///
/// The disk has at most 4 GiB. [`SimDisk::set_capacity`] can lower this limit.
#[derive(Clone)]
pub struct SimDisk {
    state: Arc<Mutex<State>>,
}

#[derive(Clone)]
struct State {
    medium: Medium,
    faults: Faults,
    /// The random generator for simulated faults and crashes. The code under test uses a separate
    /// generator, `random`. So injecting a fault does not change the numbers that `random` returns.
    chance: Chance,
    random: Chance,
    millis: u64,
    /// The boot clock. It advances with `millis`, except in a jump.
    boot_millis: u64,
    tick_millis: u64,
    background: Background,
    boots: u32,
    crashed: bool,
    crash_in: Option<u64>,
    crash_mid_write: bool,
    locks: BTreeMap<u64, u32>,
    /// Whether a sync returned success but lost data. After such a sync, `confirm_sync` returns an
    /// error.
    has_lied: bool,
    steps: u64,
    mutations: u64,
    trace: Option<Vec<TraceEntry>>,
    moments: Option<Vec<Moment>>,
    watch: Option<Box<Watch>>,
    call_limit: CallLimit,
    /// The number of calls of any kind. It shows whether a restart has looked at the disk.
    uses: u64,
}

impl SimDisk {
    /// Creates an empty disk. `seed` determines all of the disk's random choices.
    #[must_use]
    pub fn new(seed: u64) -> Self {
        Self::with_capabilities(seed, Capabilities::default())
    }

    /// Creates an empty disk with these capabilities.
    #[must_use]
    pub fn with_capabilities(seed: u64, capabilities: Capabilities) -> Self {
        let mut medium = Medium::new(seed);
        medium.capabilities = capabilities;
        let mut chance = Chance::new(seed);
        let random = Chance::new(chance.next());
        let state = State {
            medium,
            faults: Faults::default(),
            chance,
            random,
            millis: FIRST_MILLIS,
            boot_millis: 0,
            tick_millis: TICK_MILLIS,
            background: Background::Inline,
            boots: 0,
            crashed: false,
            crash_in: None,
            crash_mid_write: false,
            locks: BTreeMap::new(),
            has_lied: false,
            steps: 0,
            mutations: 0,
            trace: None,
            moments: None,
            watch: None,
            call_limit: CallLimit::NONE,
            uses: 0,
        };
        Self { state: Arc::new(Mutex::new(state)) }
    }

    /// Sets which threads run the background work. The default is [`Background::Inline`].
    #[must_use]
    pub fn with_background(self, background: Background) -> Self {
        self.set_background(background);
        self
    }

    /// Sets which threads do background work.
    pub fn set_background(&self, background: Background) {
        self.state().background = background;
    }

    /// Sets the clock, in milliseconds since the Unix epoch. If that is a later time, the time in
    /// between passes, as in a suspend. You can also move the clock backwards.
    pub fn set_now_millis(&self, millis: u64) {
        let mut state = self.state();
        let passed = millis.saturating_sub(state.millis);
        state.boot_millis = state.boot_millis.saturating_add(passed);
        state.millis = millis;
    }

    /// Like [`set_now_millis`](Self::set_now_millis), but no time passes, as when an operator or NTP
    /// sets the clock. So [`Disk::boot_millis`] stays as it is.
    pub fn jump_to_millis(&self, millis: u64) {
        self.state().millis = millis;
    }

    /// Returns an independent copy of the disk, including its pending changes, seeds, counters,
    /// faults, and planned crash. Open handles and locks are not copied.
    /// The call is cheap, because the disks use copy-on-write.
    #[must_use]
    pub fn fork(&self) -> Self {
        self.state().fork(|_| {})
    }

    // ---- crashes -----------------------------------------------------------------------------

    /// Simulates a crash of the process, and starts a new process. All open handles and locks
    /// become invalid. Unsynced writes stay in the cache, so they are readable but still not
    /// durable.
    pub fn process_crash(&self) {
        self.state().boot();
    }

    /// Simulates a power failure, and starts the machine again. All open handles and locks become
    /// invalid. `loss` decides which pending changes survive. After this call, no change is
    /// pending.
    pub fn power_loss(&self, loss: Loss) {
        let mut state = self.state();
        state.medium.lose_power(loss);
        state.boot();
    }

    /// The number of pending changes. [`Loss`] selects changes by index.
    #[must_use]
    pub fn pending(&self) -> usize {
        self.state().medium.pending()
    }

    /// Schedules a crash for the `nth` call that changes the disk (see [`Operation::is_mutation`]).
    /// Pass 1 for the next call, or 0 to cancel the crash. The `nth` call and all calls after it
    /// fail with "simulated crash". To restart the machine, call
    /// [`process_crash`](Self::process_crash) or [`power_loss`](Self::power_loss). A restart
    /// cancels any scheduled crash.
    pub fn crash_at_mutation(&self, nth: u64) {
        self.state().crash_in = (nth > 0).then_some(nth);
    }

    /// Sets whether a crash can leave a partial write. If `partly` is true, the seed decides how
    /// many bytes are written before the crash. The default is `false`.
    pub fn crash_mid_write(&self, partly: bool) {
        self.state().crash_mid_write = partly;
    }

    /// Whether a scheduled crash has stopped the simulated machine.
    #[must_use]
    pub fn has_crashed(&self) -> bool {
        self.state().crashed
    }

    /// The total number of I/O calls, across all boots. Calls on a crashed disk do not count.
    #[must_use]
    pub fn steps(&self) -> u64 {
        self.state().steps
    }

    /// The number of mutating calls so far. See [`Operation::is_mutation`].
    #[must_use]
    pub fn mutations(&self) -> u64 {
        self.state().mutations
    }

    // ---- faults ------------------------------------------------------------------------------

    /// Adds a fault. A simulated crash does not remove the fault.
    pub fn inject(&self, fault: Fault) {
        self.state().faults.inject(fault);
    }

    /// Removes all pending faults, and turns off [`Fault::ShortWrites`].
    pub fn clear_faults(&self) {
        let mut state = self.state();
        state.faults.clear();
        state.has_lied = false;
    }

    /// Sets the disk's capacity in bytes. With `None`, the capacity is 4 GiB. Space is allocated in
    /// 4096-byte pages.
    ///
    /// Only written or reserved pages count toward the capacity. File names and holes take no
    /// space. If only a part of a write fits, the disk saves that part. If no byte fits, the write
    /// fails with `StorageFull`. `reserve` either reserves all requested bytes or changes nothing.
    pub fn set_capacity(&self, bytes: Option<u64>) {
        self.state().medium.capacity = bytes;
    }

    /// The number of bytes that the files use. See [`set_capacity`](Self::set_capacity). While a
    /// removed file is open, it still uses its space.
    #[must_use]
    pub fn used_bytes(&self) -> u64 {
        self.state().medium.used_pages().saturating_mul(content::PAGE)
    }

    fn state(&self) -> MutexGuard<'_, State> {
        // Ignore mutex poisoning: a panic never leaves the state half updated.
        let mut state = self.state.lock().unwrap_or_else(PoisonError::into_inner);
        state.uses += 1;
        state
    }

    /// Runs one I/O call: counts it, applies faults, and adds it to the trace. Rejects handles that
    /// were opened before the last crash.
    fn step<T>(
        &self,
        boot: Option<u32>,
        call: &Call<'_>,
        body: impl FnOnce(&mut State, Fate) -> io::Result<Done<T>>,
    ) -> io::Result<T> {
        #[cfg(shuttle)]
        crate::support::sync::scheduling_point();
        let mut state = self.state();
        if !state.call_limit.admit() {
            drop(state);
            return Err(stop_endless_run());
        }
        state.admit(boot)?;
        let fate = state.begin(call.operation);
        let outcome = body(&mut state, fate);
        state.record(call, &outcome);
        if state.watch.as_ref().is_some_and(|watch| watch.keeps(call.operation)) {
            let entry = state.entry(call, &outcome);
            state.watch_call(entry);
        }
        outcome.map(|done| done.value)
    }
}

impl fmt::Debug for SimDisk {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut debug = f.debug_struct("SimDisk");
        // Do not wait for the lock, because the thread that prints this value may already hold the
        // lock.
        if let Ok(state) = self.state.try_lock() {
            debug.field("steps", &state.steps);
            debug.field("pending", &state.medium.pending());
            debug.field("crashed", &state.crashed);
        }
        debug.finish_non_exhaustive()
    }
}

/// Describes a call for the trace. The paths are borrowed, to avoid copies when tracing is off.
struct Call<'a> {
    operation: Operation,
    path: &'a Path,
    to: Option<&'a Path>,
    position: u64,
    length: u64,
    bytes: &'a [u8],
}

impl<'a> Call<'a> {
    const fn on(operation: Operation, path: &'a Path) -> Self {
        Self { operation, path, to: None, position: 0, length: 0, bytes: &[] }
    }
}

/// The result of a call. `count` and `hash` go into the call's `TraceEntry`.
struct Done<T> {
    value: T,
    count: u64,
    hash: u64,
}

impl<T> Done<T> {
    const fn new(value: T) -> Self {
        Self { value, count: 0, hash: 0 }
    }

    const fn counting(value: T, count: u64) -> Self {
        Self { value, count, hash: 0 }
    }
}

impl State {
    /// Returns a copy of the disk without open handles. `change` applies only to the copy.
    fn fork(&mut self, change: impl FnOnce(&mut State)) -> SimDisk {
        // These two hold earlier copies, and belong to the original.
        let moments = self.moments.take();
        let watch = self.watch.take();
        let mut copy = self.clone();
        self.moments = moments;
        self.watch = watch;
        change(&mut copy);
        copy.medium.close_all();
        copy.locks.clear();
        SimDisk { state: Arc::new(Mutex::new(copy)) }
    }

    /// Simulates a process restart.
    fn boot(&mut self) {
        self.medium.close_all();
        self.locks.clear();
        self.boots = self.boots.saturating_add(1);
        self.crashed = false;
        self.crash_in = None;
        self.has_lied = false;
    }

    fn process_id(&self) -> u32 {
        FIRST_PROCESS.saturating_add(self.boots)
    }

    fn admit(&self, boot: Option<u32>) -> io::Result<()> {
        if boot.is_some_and(|boot| boot != self.boots) {
            return Err(crash_error("this handle's process is dead"));
        }
        if self.crashed {
            return Err(crash_error("the machine is down"));
        }
        Ok(())
    }

    fn begin(&mut self, operation: Operation) -> Fate {
        self.steps += 1;
        if operation.is_mutation() {
            self.note_moment();
            self.mutations += 1;
            self.crash_in = self.crash_in.map(|left| left.saturating_sub(1));
            if self.crash_in == Some(0) {
                self.crash_in = None;
                self.crashed = true;
                return Fate::Crash;
            }
        }
        if let Some(fate) = self.watch_before_call(operation) {
            return fate;
        }
        let chance = &mut self.chance;
        self.faults.strike(operation, || chance.coin())
    }

    fn record<T>(&mut self, call: &Call<'_>, outcome: &io::Result<Done<T>>) {
        let Some(mut trace) = self.trace.take() else { return };
        trace.push(self.entry(call, outcome));
        self.trace = Some(trace);
    }

    fn entry<T>(&self, call: &Call<'_>, outcome: &io::Result<Done<T>>) -> TraceEntry {
        let (outcome, seen) = match outcome {
            Ok(done) => (Outcome::Done(done.count), done.hash),
            Err(_) if self.crashed => (Outcome::Crashed, 0),
            Err(error) => (Outcome::Failed(error.kind()), 0),
        };
        TraceEntry {
            step: self.steps,
            process: self.process_id(),
            operation: call.operation,
            path: shown(call.path),
            to: call.to.map(shown),
            position: call.position,
            length: call.length,
            hash: if call.bytes.is_empty() { seen } else { hash(call.bytes) },
            outcome,
        }
    }

    fn write(&mut self, fate: Fate, file: u64, bytes: &[u8], position: u64) -> io::Result<usize> {
        let bytes = if matches!(fate, Fate::Proceed | Fate::Short) {
            self.note_mid_write(file, bytes, position);
            self.watch_write(file, bytes, position)?
        } else {
            bytes
        };
        match fate {
            Fate::Proceed | Fate::False => self.medium.write(file, bytes, position),
            Fate::Short => {
                // Write at least one byte. If a real disk cannot write anything, it returns an
                // error, not `Ok(0)`.
                let count = 1 + self.chance.below_length(bytes.len().saturating_sub(1));
                self.medium.write(file, bytes.get(..count).unwrap_or(bytes), position)
            }
            Fate::Lost => self.medium.lose_write(file, bytes, position),
            Fate::Misdirected => self.medium.misdirect(file, bytes, position, &mut self.chance),
            Fate::Fail(error) => Err(error.to_error()),
            Fate::Crash => {
                if self.crash_mid_write {
                    let count = self.chance.below_length(bytes.len().saturating_add(1));
                    // Ignore the result, because the call returns an error in any case.
                    drop(self.medium.write(file, bytes.get(..count).unwrap_or(bytes), position));
                }
                fate.plain().map(|()| 0)
            }
        }
    }

    fn sync(&mut self, fate: Fate, file: u64) -> io::Result<()> {
        if let Fate::False | Fate::Fail(FaultError::Io | FaultError::StorageFull) = fate {
            self.medium.forget(file);
        }
        self.has_lied |= matches!(fate, Fate::False);
        fate.plain()?;
        self.medium.sync(file)
    }

    /// Locks a file. If it is already locked, returns the id of the process that holds the lock.
    fn lock(&mut self, path: &Path) -> io::Result<(u64, Option<u32>)> {
        let file = match self.medium.find(path)? {
            None => self.medium.create_file(path)?,
            Some(Entry::File(file)) => file,
            Some(Entry::Directory(_)) => return Err(io::ErrorKind::IsADirectory.into()),
        };
        if let Some(holder) = self.locks.get(&file) {
            return Ok((file, Some(*holder)));
        }
        self.locks.insert(file, self.process_id());
        // Count the lock as an open handle, so that the file stays open.
        self.medium.opened(file)?;
        if self.medium.length(file)? > 0 {
            self.write_process_id(file)?;
        }
        Ok((file, None))
    }

    /// Replaces the content of a locked file by the id of this process.
    fn write_process_id(&mut self, file: u64) -> io::Result<()> {
        // The process id is only for messages, and would make equal crash states differ.
        if self.medium.is_in_crash_test {
            let is_marked = self.medium.length(file)? == super::MARKED_LOCK_BYTES;
            return if is_marked { self.medium.set_length(file, 0) } else { Ok(()) };
        }
        self.medium.set_length(file, 0)?;
        // Ignore a full disk here: the lock works even without the process id in the file.
        match self.medium.write(file, self.process_id().to_string().as_bytes(), 0) {
            Err(error) if error.kind() != io::ErrorKind::StorageFull => Err(error),
            _ => Ok(()),
        }
    }
}

/// Formats a path for the trace.
fn shown(path: &Path) -> String {
    let names = components(path);
    if names.is_empty() { String::from("/") } else { names.join("/") }
}
