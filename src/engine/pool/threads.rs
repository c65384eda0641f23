//! The threads for the background work of all logs in this process.
//!
//! *Worker* threads run tasks in FIFO order. An idle worker exits after a few seconds. The
//! *supervisor* thread starts workers, and replaces workers that are stuck in disk I/O. It also
//! queues delayed tasks when they are due.
//!
//! Invariants: a task runs on only one thread at a time. If a task is requested while it is
//! running, it runs again after it finishes. The supervisor runs tasks only as a fallback, when it
//! cannot start any worker.
//!
//! See docs/internals/DECISIONS.md.
#![allow(
    clippy::disallowed_types,
    clippy::disallowed_methods,
    reason = "this module needs the clock to check deadlines and to detect stuck workers"
)]

use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::Duration;

use crate::disk::without_signals;
use crate::support::sync::EXPLORED;
use crate::support::sync::atomic::{AtomicU32, Ordering};
use crate::support::sync::thread::{self, Thread};
use crate::support::sync::time::Instant;
#[cfg(not(shuttle))]
use crate::{disk::Origin, support::sync::ArcSwapOption};

/// The maximum number of workers. Stuck workers do not count.
fn most_workers() -> usize {
    #[cfg(shuttle)]
    return 3;
    #[cfg(not(shuttle))]
    return crate::disk::OsDisk::max_workers();
}

/// A worker counts as stuck after it has spent this much time on one task. If other tasks are
/// waiting, the supervisor replaces the stuck worker.
const PATIENCE: Duration = Duration::from_millis(250);
/// The maximum number of stuck workers. At this limit, the supervisor stops replacing them, so
/// queued tasks must wait for a free worker.
const MOST_STUCK: usize = if EXPLORED { 1 } else { 512 };
/// A worker ends after it was idle for this long.
const IDLE: Duration = Duration::from_secs(5);

/// A background task. The method `demand` schedules the task. Any thread can call `demand`, even
/// while holding a lock.
pub(crate) struct Task {
    /// A combination of [`DEMANDED`], [`ACTIVE`] and [`TIMED`].
    state: AtomicU32,
    /// The thread pool that runs this task. If it is `None` (for example with a simulated disk),
    /// the program's own threads run the task.
    pool: Option<Arc<Pool>>,
    work: Box<dyn Fn() + Send + Sync>,
}

/// The task was requested, and has not started yet.
const DEMANDED: u32 = 1;
/// The task is in the queue, or a worker runs it.
const ACTIVE: u32 = 2;
/// The task has a deadline.
const TIMED: u32 = 4;

impl Default for Task {
    /// Creates a task without a thread pool. The program's own threads do the work.
    fn default() -> Task {
        Task { state: AtomicU32::new(0), pool: None, work: Box::new(|| ()) }
    }
}

impl Task {
    pub(crate) fn new(pool: Arc<Pool>, work: impl Fn() + Send + Sync + 'static) -> Arc<Task> {
        Arc::new(Task { state: AtomicU32::new(0), pool: Some(pool), work: Box::new(work) })
    }

    /// Requests the task. The task starts soon, and sees all changes that the caller made before
    /// this call.
    #[inline]
    pub(crate) fn demand(self: &Arc<Self>) {
        if !self.is_demanded() && self.state.fetch_or(DEMANDED | ACTIVE, Ordering::AcqRel) & ACTIVE == 0 {
            self.enqueue();
        }
    }

    /// Schedules the task to run after `delay`. Does nothing if the task already has a deadline.
    #[inline]
    pub(crate) fn demand_within(self: &Arc<Self>, delay: Duration) {
        if self.state.load(Ordering::Acquire) & TIMED == 0
            && self.state.fetch_or(TIMED, Ordering::AcqRel) & TIMED == 0
            && let Some(pool) = &self.pool
            // If `now + delay` overflows, do not set a deadline.
            && let Some(deadline) = Instant::now().checked_add(delay)
        {
            pool.shared.add_deadline(deadline, self);
        }
    }

    /// Runs `job` once, on this task's thread pool. Without a pool, runs `job` immediately on the
    /// calling thread.
    pub(crate) fn run_beside(&self, job: impl FnOnce() + Send + 'static) {
        let Some(pool) = &self.pool else { return job() };
        let job = Mutex::new(Some(job));
        let once = move || {
            let job = job.lock().unwrap_or_else(PoisonError::into_inner).take();
            job.into_iter().for_each(|job| job());
        };
        Task::new(pool.clone(), once).demand();
    }

    /// Whether the task was requested and has not started yet.
    pub(crate) fn is_demanded(&self) -> bool {
        self.state.load(Ordering::Acquire) & DEMANDED != 0
    }

    /// Cancels the request to run this task. The caller then does the task's work itself. Returns
    /// whether the task was requested.
    pub(crate) fn take(&self) -> bool {
        self.state.fetch_and(!(DEMANDED | ACTIVE), Ordering::AcqRel) & DEMANDED != 0
    }

    #[cold]
    fn enqueue(self: &Arc<Self>) {
        if let Some(pool) = &self.pool {
            pool.shared.enqueue(self.clone());
        }
    }

    /// Runs the task once. Returns whether the task must run again.
    fn run(&self) -> bool {
        self.state.fetch_and(!DEMANDED, Ordering::AcqRel);
        // If the task of a log panics, that log is poisoned. The worker continues with the tasks of
        // other logs.
        if catch_unwind(AssertUnwindSafe(|| (self.work)())).is_err() {
            tracing::error!("background work panicked");
        }
        let rest = |state| (state & DEMANDED == 0).then_some(state & !ACTIVE);
        self.state.try_update(Ordering::AcqRel, Ordering::Acquire, rest).is_err()
    }
}

/// The threads that all logs of the process share. The threads end after the last log of the
/// process is dropped.
pub(crate) struct Pool {
    shared: Arc<Shared>,
}

impl Drop for Pool {
    fn drop(&mut self) {
        let mut state = self.shared.lock();
        state.ended = true;
        let mut threads = std::mem::take(&mut state.idle);
        state.called += threads.len();
        threads.extend(state.supervisor.take());
        drop(state);
        threads.iter().for_each(Thread::unpark);
    }
}

impl Pool {
    /// Starts a pool and its supervisor.
    ///
    /// # Errors
    /// Returns an error if the operating system cannot start a thread.
    pub(crate) fn start() -> io::Result<Arc<Pool>> {
        let shared = Arc::new(Shared::default());
        let supervised = shared.clone();
        let supervisor = thread::Builder::new().name("stonelog-pool".to_string());
        without_signals(|| supervisor.spawn(move || supervised.supervise()))?;
        Ok(Arc::new(Pool { shared }))
    }
}

/// Returns the thread pool of this process, and creates it on first use. A forked child gets a new
/// pool, because threads do not survive a fork. This function never waits for a lock, because a
/// forked child could deadlock on an inherited lock.
#[cfg(not(shuttle))]
pub(crate) fn of_process() -> io::Result<Arc<Pool>> {
    struct Current {
        origin: Origin,
        pool: Weak<Pool>,
    }
    static CURRENT: ArcSwapOption<Current> = ArcSwapOption::const_empty();
    loop {
        let current = CURRENT.load_full();
        let mine = current.as_ref().filter(|current| current.origin.is_here());
        if let Some(pool) = mine.and_then(|current| current.pool.upgrade()) {
            return Ok(pool);
        }
        let pool = Pool::start()?;
        let new = Arc::new(Current { origin: Origin::here(), pool: Arc::downgrade(&pool) });
        let found = CURRENT.compare_and_swap(&current, Some(new));
        if found.as_ref().map(Arc::as_ptr) == current.as_ref().map(Arc::as_ptr) {
            return Ok(pool);
        }
        // Another thread won the race to create the thread pool, so drop `pool`.
    }
}

/// In shuttle tests, each log has its own thread pool. A shared pool would carry state from one
/// test run to the next.
#[cfg(shuttle)]
pub(crate) fn of_process() -> io::Result<Arc<Pool>> {
    Pool::start()
}

#[derive(Default)]
struct Shared {
    /// This is a `std` mutex, even in `shuttle` tests.
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    queue: VecDeque<Arc<Task>>,
    /// The scheduled tasks, sorted by deadline. The `u64` in the key distinguishes tasks with the
    /// same deadline. A `Weak` may refer to a task that no longer exists, because its log was
    /// closed.
    deadlines: BTreeMap<(Instant, u64), Weak<Task>>,
    /// The number of deadlines after those of dropped tasks were last removed.
    kept_deadlines: usize,
    /// Idle workers. The pool wakes them in LIFO order, so that unneeded workers time out and exit.
    idle: Vec<Thread>,
    /// The number of workers that were woken or started, but have not checked the queue yet.
    called: usize,
    /// The number of workers that are not stuck.
    workers: usize,
    stuck: usize,
    /// The times when the workers started their current tasks. Stuck workers are not included.
    running: BTreeMap<u64, Instant>,
    last_number: u64,
    /// `None` after the pool ended.
    supervisor: Option<Thread>,
    /// The supervisor's next scheduled wake-up time.
    next_look: Option<Instant>,
    ended: bool,
}

impl State {
    fn number(&mut self) -> u64 {
        self.last_number += 1;
        self.last_number
    }

    /// Returns the supervisor's thread if the supervisor would sleep past `deadline`. The caller
    /// must wake that thread.
    fn supervisor_by(&self, deadline: Instant) -> Option<Thread> {
        // In shuttle tests, always wake the supervisor, because timeouts never fire there.
        let is_late = EXPLORED || self.next_look.is_none_or(|look| look > deadline);
        self.supervisor.clone().filter(|_| is_late)
    }

    /// The number of queued tasks that still need a worker.
    fn unserved(&self) -> usize {
        self.queue.len().saturating_sub(self.called)
    }

    /// Marks workers as stuck if their current task has run for at least `PATIENCE`. Stuck workers
    /// do not count towards `most_workers`, so the supervisor can start replacements. A worker
    /// stays marked until its task ends. If no task is waiting for a worker, this function does
    /// nothing.
    fn replace_stuck(&mut self, now: Instant) {
        while self.unserved() > 0
            && self.workers >= most_workers()
            && self.stuck < MOST_STUCK
            && let Some(longest) = self.running.first_entry()
            && longest.get().checked_add(PATIENCE).is_some_and(|end| end <= now)
        {
            longest.remove();
            self.workers -= 1;
            self.stuck += 1;
        }
    }

    /// Returns the number of new workers that the caller must start. Adds that number to
    /// `self.workers`.
    fn hire(&mut self) -> usize {
        let hired = self.unserved().min(most_workers().saturating_sub(self.workers));
        self.workers += hired;
        self.called += hired;
        hired
    }

    /// Returns the supervisor's next wake-up time, which is normally the next deadline. While tasks
    /// are waiting for a worker, the supervisor sleeps for at most `PATIENCE`.
    fn look_again(&self, now: Instant) -> Option<Instant> {
        let deadline = self.deadlines.first_key_value().map(|((deadline, _), _)| *deadline);
        let soon = if self.unserved() > 0 { now.checked_add(PATIENCE) } else { None };
        [deadline, soon].into_iter().flatten().min()
    }
}

impl Shared {
    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn enqueue(&self, task: Arc<Task>) {
        let mut state = self.lock();
        state.queue.push_back(task);
        let worker = state.idle.pop();
        state.called += usize::from(worker.is_some());
        let thread = worker.or_else(|| {
            let now = Instant::now();
            let replaced = if state.workers < most_workers() { Some(now) } else { now.checked_add(PATIENCE) };
            state.supervisor_by(replaced.unwrap_or(now))
        });
        drop(state);
        if let Some(thread) = thread {
            thread.unpark();
        }
    }

    fn add_deadline(&self, deadline: Instant, task: &Arc<Task>) {
        let mut state = self.lock();
        let supervisor = state.supervisor_by(deadline);
        let number = state.number();
        state.deadlines.insert((deadline, number), Arc::downgrade(task));
        // Most calls with a long timeout end early, and their deadlines must not pile up.
        if state.deadlines.len() > 2 * state.kept_deadlines + 1024 {
            state.deadlines.retain(|_, task| task.strong_count() > 0);
            state.kept_deadlines = state.deadlines.len();
        }
        drop(state);
        if let Some(supervisor) = supervisor {
            supervisor.unpark();
        }
    }

    /// The main loop of a worker thread.
    fn work(&self) {
        let mut state = self.lock();
        state.called -= 1;
        loop {
            if let Some(task) = state.queue.pop_front() {
                state = self.run(state, task);
                continue;
            }
            if !state.ended {
                let me = thread::current();
                state.idle.push(me.clone());
                drop(state);
                thread::park_timeout(IDLE);
                state = self.lock();
                let place = state.idle.iter().position(|idle| idle.id() == me.id());
                match place {
                    // Another thread has woken this worker.
                    None => state.called -= 1,
                    Some(place) => drop(state.idle.remove(place)),
                }
                if place.is_none() || !state.queue.is_empty() {
                    continue;
                }
            }
            state.workers -= 1;
            return;
        }
    }

    fn run<'a>(&'a self, mut state: MutexGuard<'a, State>, task: Arc<Task>) -> MutexGuard<'a, State> {
        let number = state.number();
        state.running.insert(number, Instant::now());
        drop(state);
        let again = task.run();
        let task = again.then_some(task);
        let mut state = self.lock();
        if state.running.remove(&number).is_none() {
            // The supervisor had marked this worker as stuck.
            state.stuck -= 1;
            state.workers += 1;
        }
        // If the task must run again, queue it behind the tasks of other logs.
        state.queue.extend(task);
        state
    }

    /// The main loop of the supervisor thread.
    fn supervise(self: Arc<Self>) {
        loop {
            let mut state = self.lock();
            if state.ended {
                return;
            }
            // Before its first look, nobody needs to wake it.
            state.supervisor.get_or_insert_with(thread::current);
            let now = Instant::now();
            let mut due = Vec::new();
            while let Some(first) = state.deadlines.first_entry()
                && first.key().0 <= now
            {
                due.push(first.remove());
            }
            state.replace_stuck(now);
            let hired = state.hire();
            state.next_look = state.look_again(now);
            let next_look = state.next_look;
            drop(state);
            for task in due.iter().filter_map(Weak::upgrade) {
                // Clear `TIMED` before calling `demand`, so that a later request can set a new
                // deadline.
                task.state.fetch_and(!TIMED, Ordering::AcqRel);
                task.demand();
            }
            (0..hired).for_each(|_| self.start_worker());
            match next_look {
                Some(next) => thread::park_timeout(next.saturating_duration_since(now)),
                None => thread::park(),
            }
        }
    }

    fn start_worker(self: &Arc<Self>) {
        let shared = self.clone();
        let worker = thread::Builder::new().name("stonelog-work".to_string());
        let started = without_signals(|| worker.spawn(move || shared.work()));
        let Err(error) = started else { return };
        let mut state = self.lock();
        state.called -= 1;
        if state.workers == 1
            && let Some(task) = state.queue.pop_front()
        {
            // No worker could be started, so the supervisor does the work itself.
            tracing::warn!(%error, "a thread for background work could not be started");
            state = self.run(state, task);
        }
        state.workers -= 1;
    }
}

#[cfg(all(test, not(shuttle)))]
mod tests {
    use super::*;

    #[test]
    fn the_program_can_raise_the_number_of_workers() {
        let hired = || State { queue: (0..100).map(|_| Arc::default()).collect(), ..State::default() }.hire();
        assert_eq!(hired(), 16);
        crate::disk::OsDisk::set_max_workers(64);
        assert_eq!(hired(), 64);
    }
}
