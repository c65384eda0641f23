//! How the threads and tasks of a program make calls, and the background thread that gets the answers.
//!
//! Invariant: locks are taken in the order `node`, `life`, `calls`. Only the holder of `node` uses the disk, so
//! a task never waits for it.

use std::future::poll_fn;
use std::io::ErrorKind;
use std::path::Path;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use super::alone::Alone;
use super::calls::{Call, Calls, Done};
use super::errors;
use super::node::{Node, TICK_MILLIS, Wish};
use super::presence::check_fate;
use super::service::Role;
use crate::disk::host::{Host, Socket};
use crate::disk::refusal::is_full;
use crate::disk::{Disk, Origin, retry_interrupted};
use crate::engine::Waiter;
use crate::error::{Error, Result};
use crate::options::Options;
use crate::support::sync::atomic::{AtomicBool, Ordering};
use crate::support::sync::thread::{self, Thread, ThreadId};
use crate::support::sync::{Mutex, lock};

/// A caller leaves a longer wait to the background thread, which counts the silence.
const LONGEST_READ: Duration = Duration::from_millis(100);

/// How a call waits. So one `async fn` is both forms of a call.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Mode {
    /// Its future is ready at the first poll.
    Blocking,
    Async,
}

/// Runs a call in [`Mode::Blocking`].
pub(crate) fn now<T>(call: impl Future<Output = Result<T>>) -> Result<T> {
    match std::pin::pin!(call).poll(&mut Context::from_waker(Waker::noop())) {
        Poll::Ready(outcome) => outcome,
        Poll::Pending => Err(Error::internal(Path::new("."), "a blocking call has not finished")),
    }
}

pub(crate) struct Link<R> {
    pub(crate) role: Arc<R>,
    pub(super) origin: Origin,
    host: Arc<dyn Host>,
    node: Mutex<Node>,
    life: Mutex<Life>,
    calls: Arc<Mutex<Calls>>,
    /// Callers then leave `node` to the background thread, which would otherwise starve.
    is_thread_awake: AtomicBool,
}

#[derive(Default)]
struct Life {
    phase: Phase,
    is_stopped: bool,
    /// When the background thread wakes by itself.
    wakes_at: u64,
    /// A tick after the last call began.
    busy_until: u64,
    /// A waker that this thread runs can drop the last handle.
    stepping: Option<ThreadId>,
    duty: Duty,
    wants_to_serve: bool,
    /// The threads that wait for another `phase` or `duty`.
    watchers: Vec<Thread>,
}

impl Life {
    fn wish(&self) -> Wish {
        match self.duty {
            Duty::MayServe if self.wants_to_serve => Wish::Serve,
            Duty::MayServe => Wish::Either,
            Duty::Resigning | Duty::Resigned => Wish::StayClient,
        }
    }
}

/// Whether this client may be the owner.
#[derive(Default, PartialEq, Eq)]
enum Duty {
    #[default]
    MayServe,
    Resigning,
    Resigned,
}

#[derive(Default)]
enum Phase {
    #[default]
    Open,
    /// It waits for the last answers.
    Closing,
    Leaving,
    Closed(Result<()>),
}

struct Begun {
    number: u64,
    /// The socket on which the caller must call [`Link::read_here`].
    to_read: Option<Arc<dyn Socket>>,
}

/// Where the result of a call is left.
struct Slot<T> {
    outcome: Option<Result<Option<T>>>,
    waiter: Option<Waiter>,
}

impl<R: Role> Link<R> {
    /// `is_inherited` says that the parent of this process has opened the log.
    #[inline(never)] // for the stack
    pub(super) fn start(
        options: &Options,
        directory: &Path,
        role: R,
        is_inherited: bool,
    ) -> Result<Arc<Self>> {
        let failed = |error| errors::of_host(directory, error);
        let disk = options.disk_to_use();
        let host = retry_interrupted(|| disk.sharing_host(directory)).map_err(failed)?;
        let host = host.unwrap_or_else(|| Arc::new(Alone::new(disk.clone(), directory)));
        let client = enrol(host.as_ref(), disk.as_ref(), &role)?;
        // A dead client may have had the same number, but not the same calls.
        let calls = Arc::new(Mutex::new(Calls::numbered_from(disk.random() >> 1)));
        let role = Arc::new(role);
        let mut node = Node::new(host.clone(), role.clone(), calls.clone(), client, options.lock_timeout);
        node.is_open = is_inherited;
        let link = Arc::new(Link {
            role,
            origin: Origin::here(),
            host,
            node: Mutex::new(node),
            life: Mutex::default(),
            calls,
            is_thread_awake: AtomicBool::new(true),
        });
        let running = link.clone();
        let mut ready = Vec::new();
        let spawned = link.host.spawn(Box::new(move || running.turn(&mut ready)));
        spawned.map_err(|error| Error::no_thread(directory, error))?;
        Ok(link)
    }

    pub(crate) fn directory(&self) -> &Path {
        self.host.directory()
    }

    /// Fails if the log is deleted or replaced. It asks no other process.
    pub(crate) fn check_presence(&self) -> Result<()> {
        if let Some(error) = &lock(&self.calls).gone {
            return Err(error.clone());
        }
        self.host.fate().map_or(Ok(()), |fate| check_fate(fate, self.directory()))
    }

    /// One step of the background thread, and the wait for the next. Returns `false` after the last.
    fn turn(&self, ready: &mut Vec<u64>) -> bool {
        self.is_thread_awake.store(true, Ordering::SeqCst);
        let mut node = lock(&self.node);
        if self.leave_if_due(&mut node) {
            return false;
        }
        let wish = lock(&self.life).wish();
        node.set_wish(wish);
        self.step(|| node.step(ready));
        if self.leave_if_due(&mut node) {
            return false;
        }
        let clock_millis = self.host.steady_millis();
        let mut life = lock(&self.life);
        if life.duty == Duty::Resigning && wish == Wish::StayClient && !node.is_owner() {
            life.duty = Duty::Resigned;
            life.watchers.drain(..).for_each(|watcher| watcher.unpark());
        }
        life.wakes_at = node.next_step_at(clock_millis);
        // While calls come, it wakes by itself to count the silence. So they need not wake it.
        if clock_millis < life.busy_until {
            life.wakes_at = life.wakes_at.min(life.busy_until);
        } else {
            lock(&self.calls).reading.note_pause();
        }
        let timeout = match life.wakes_at {
            u64::MAX => Duration::MAX,
            time => Duration::from_millis(time.saturating_sub(clock_millis)),
        };
        let timeout = timeout.min(node.time_to_sync().unwrap_or(Duration::MAX));
        let (numbers, interests): (Vec<u64>, Vec<_>) =
            node.interests(ready, clock_millis).into_iter().unzip();
        drop(life);
        self.host.expect_quick_calls(node.has_quick_calls());
        drop(node);
        self.is_thread_awake.store(false, Ordering::SeqCst);
        let flags = self.host.wait(&interests, timeout);
        *ready = numbers.into_iter().zip(flags).filter_map(|(number, flag)| flag.then_some(number)).collect();
        true
    }

    fn step(&self, step: impl FnOnce()) {
        lock(&self.life).stepping = Some(thread::current().id());
        step();
        lock(&self.life).stepping = None;
    }

    fn leave_if_due(&self, node: &mut Node) -> bool {
        let mut life = lock(&self.life);
        if !matches!(life.phase, Phase::Closing) || !lock(&self.calls).is_empty() {
            return false;
        }
        life.phase = Phase::Leaving;
        drop(life);
        let left = node.leave();
        let mut life = lock(&self.life);
        life.phase = Phase::Closed(left);
        life.watchers.drain(..).for_each(|watcher| watcher.unpark());
        true
    }

    /// The owner's own caller runs the round if nobody else does, which spares two thread switches.
    fn step_here(&self) {
        if self.is_thread_awake.load(Ordering::SeqCst) {
            return self.host.ring();
        }
        let Some(mut node) = self.node.try_lock().ok().filter(|node| node.is_owner()) else {
            return self.host.ring();
        };
        let watched = node.interests_of_owner(self.host.steady_millis());
        self.step(|| node.step(&[]));
        let needs_other_wait = node.interests_of_owner(self.host.steady_millis()) != watched;
        // A listener holds the owner's lock.
        drop(watched);
        if needs_other_wait || self.wakes_too_late(&node) || node.time_to_sync().is_some() {
            self.host.ring();
        }
    }

    /// Whether the background thread would sleep through what a caller's step has left to do.
    fn wakes_too_late(&self, node: &Node) -> bool {
        let next_step_at = node.next_step_at(self.host.steady_millis());
        let life = lock(&self.life);
        next_step_at < life.wakes_at || !matches!(life.phase, Phase::Open)
    }

    /// Reads answers on this thread. It can return before `is_answered`: the background thread then goes on.
    fn read_here(&self, socket: &Arc<dyn Socket>, is_answered: impl Fn() -> bool) {
        let is_connected = || lock(&self.calls).is_connected_by(socket);
        while !is_answered() && is_connected() && self.host.wait_for_input(socket.as_ref(), LONGEST_READ) {
            let mut node = lock(&self.node);
            if is_connected() {
                self.step(|| node.collect());
            }
            // An answer can free a slot for a call that does not fit into the socket.
            let has_output = lock(&self.calls).connection.as_ref().is_none_or(|it| it.unwritten_bytes() > 0);
            if has_output || self.wakes_too_late(&node) {
                self.host.ring();
            }
        }
        let mut calls = lock(&self.calls);
        if calls.is_connected_by(socket) {
            calls.reading.is_by_caller = false;
        }
        if calls.is_watched_wrongly() {
            self.host.ring();
        }
    }

    fn begin(&self, mut call: Call, done: Done, mode: Mode) -> Result<Begun> {
        let clock_millis = self.host.steady_millis();
        let mut life = lock(&self.life);
        match life.phase {
            Phase::Open if !(life.is_stopped && call.wait.is_stoppable) => {}
            Phase::Open | Phase::Closing => call.wait.timeout = Duration::ZERO,
            Phase::Leaving | Phase::Closed(_) => return Err(Error::Closed),
        }
        life.busy_until = clock_millis + TICK_MILLIS;
        let mut calls = lock(&self.calls);
        let number = calls.start(call, done, clock_millis);
        let is_ticking = life.wakes_at <= clock_millis + TICK_MILLIS;
        drop(life);
        calls.flush();
        let has_left = calls.has_left(number);
        let is_lone = mode == Mode::Blocking && has_left && calls.len() == 1;
        let reads = calls.reading.note_call(is_lone && self.host.lets_callers_read());
        let to_read = calls.connection.as_ref().filter(|_| reads).map(|it| it.socket().clone());
        let needs_step = !is_ticking || !has_left || calls.is_watched_wrongly();
        drop(calls);
        match mode {
            Mode::Blocking if needs_step => self.step_here(),
            Mode::Async if needs_step => self.host.ring(),
            _ => {}
        }
        Ok(Begun { number, to_read })
    }

    /// Makes a call whose result nobody waits for. `done` runs when it has ended, unless the link is closed.
    pub(crate) fn send(&self, call: Call, done: impl FnOnce() + Send + 'static) {
        if let Err(error) = self.begin(call, Box::new(|_| done()), Mode::Async) {
            tracing::debug!(%error, "a call was not sent");
        }
    }

    /// Returns `None` if the call has got nothing in its time. `decode` also runs if the future was dropped.
    pub(crate) async fn call<T: Send + 'static>(
        &self,
        call: Call,
        mode: Mode,
        decode: impl FnOnce(&[u8]) -> Option<T> + Send + 'static,
    ) -> Result<Option<T>> {
        let slot = Arc::new(Mutex::new(Slot { outcome: None, waiter: None }));
        let Begun { number, to_read } = self.begin(call, self.filling(slot.clone(), decode), mode)?;
        if let Some(socket) = to_read {
            self.read_here(&socket, || lock(&slot).outcome.is_some());
        }
        let mut unanswered = EndsWait { link: self, number: Some(number) };
        let look = |waiter| {
            let mut slot = lock(&slot);
            slot.waiter = Some(waiter);
            slot.outcome.take()
        };
        let answered = poll_fn(|context| match mode {
            _ if !self.origin.is_here() => Poll::Ready(Err(self.forked())),
            Mode::Async => look(Waiter::Task(context.waker().clone())).map_or(Poll::Pending, Poll::Ready),
            Mode::Blocking => loop {
                match look(Waiter::Thread(thread::current())) {
                    Some(outcome) => return Poll::Ready(outcome),
                    None => self.host.park(),
                }
            },
        });
        let outcome = answered.await;
        unanswered.number = None;
        match outcome? {
            None if !matches!(lock(&self.life).phase, Phase::Open) => Err(Error::Closed),
            answer => Ok(answer),
        }
    }

    /// Like [`Link::call`], for a call that does not wait.
    pub(crate) async fn ask<T: Send + 'static>(
        &self,
        call: Call,
        mode: Mode,
        decode: impl FnOnce(&[u8]) -> Option<T> + Send + 'static,
    ) -> Result<T> {
        self.call(call, mode, decode).await?.ok_or_else(|| errors::unreadable_answer(self.directory()))
    }

    fn filling<T: Send + 'static>(
        &self,
        slot: Arc<Mutex<Slot<T>>>,
        decode: impl FnOnce(&[u8]) -> Option<T> + Send + 'static,
    ) -> Done {
        let host = self.host.clone();
        let decode =
            move |body: Vec<u8>| decode(&body).ok_or_else(|| errors::unreadable_answer(host.directory()));
        Box::new(move |outcome| {
            let outcome = outcome.and_then(|body| body.map(decode).transpose());
            let mut slot = lock(&slot);
            slot.outcome = Some(outcome);
            let waiter = slot.waiter.take();
            drop(slot);
            waiter.into_iter().for_each(Waiter::wake);
        })
    }

    fn forked(&self) -> Error {
        Error::Forked { directory: self.directory().to_path_buf() }
    }

    /// Ends the stoppable waits, also those that begin later.
    pub(crate) fn stop(&self) {
        lock(&self.life).is_stopped = true;
        lock(&self.calls).end_waits(|wait| wait.is_stoppable);
        self.host.ring();
    }

    /// With `false`, it returns when this client is not the owner. It then stays a client until it may serve
    /// again, so its process can be frozen without stopping the others.
    pub(crate) fn set_may_serve(&self, may_serve: bool) {
        let mut life = lock(&self.life);
        life.duty = if may_serve { Duty::MayServe } else { Duty::Resigning };
        life.watchers.drain(..).for_each(|watcher| watcher.unpark());
        self.host.ring();
        while life.duty == Duty::Resigning
            && !matches!(life.phase, Phase::Closed(_))
            && life.stepping != Some(thread::current().id())
        {
            life.watchers.push(thread::current());
            drop(life);
            self.host.park();
            life = lock(&self.life);
        }
    }

    /// From now on, each owner hands over to this client, unless it has asked too. It does not wait.
    pub(crate) fn ask_to_serve(&self) {
        lock(&self.life).wants_to_serve = true;
        self.host.ring();
    }

    /// Ends all waits, lets the other calls finish, and leaves.
    pub(super) fn close(&self) -> Result<()> {
        let mut life = lock(&self.life);
        if matches!(life.phase, Phase::Open) {
            life.phase = Phase::Closing;
            lock(&self.calls).end_waits(|_| true);
            self.host.ring();
        }
        while life.stepping != Some(thread::current().id()) {
            if let Phase::Closed(outcome) = &life.phase {
                let outcome = outcome.clone();
                drop(life);
                self.host.join();
                return outcome;
            }
            life.watchers.push(thread::current());
            drop(life);
            self.host.park();
            life = lock(&self.life);
        }
        Ok(())
    }
}

/// Returns the client's number.
fn enrol(host: &dyn Host, disk: &dyn Disk, role: &dyn Role) -> Result<u32> {
    /// With a fixed number, the first `Hello` also ends all that a dead predecessor had.
    const SOLE_CLIENT: u32 = 1;
    const TRIES: usize = 100;
    let failed = |error| errors::of_host(host.directory(), error);
    for _ in 0..TRIES {
        let client = match role.sole_name() {
            Some(name) if host.census().map_err(failed)?.living.contains(&SOLE_CLIENT) => {
                let directory = crate::format::names::shell(host.directory());
                let why =
                    format!("{directory} already has a {name}, and can have only one. Stop that one first");
                return Err(Error::InvalidOption { option: "directory", why });
            }
            Some(_) => SOLE_CLIENT,
            None => ((disk.random() >> 32) as u32).max(SOLE_CLIENT + 1),
        };
        match retry_interrupted(|| host.enrol(client)) {
            Err(error) if error.kind() == ErrorKind::AlreadyExists => {}
            // As the owner, it can make room for its file.
            Err(error) if is_full(&error) => return Ok(client),
            enrolled => return enrolled.map(|_| client).map_err(failed),
        }
    }
    Err(Error::Busy { path: host.directory().to_path_buf() })
}

/// Ends the wait of a call whose future is dropped.
struct EndsWait<'a, R> {
    link: &'a Link<R>,
    number: Option<u64>,
}

impl<R> Drop for EndsWait<'_, R> {
    fn drop(&mut self) {
        // In a forked child, the lock may belong to a thread that does not exist.
        if let Some(number) = self.number.filter(|_| self.link.origin.is_here()) {
            lock(&self.link.calls).end_wait(number);
            self.link.host.ring();
        }
    }
}
