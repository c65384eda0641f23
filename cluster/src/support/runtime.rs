//! The async runtime, based on tokio, with extra support for simulations.
//!
//! A simulation runs many nodes in one thread and derives all random numbers from a seed. It tracks
//! which node started each task, so a test can kill or pause a whole node. Seeding and task
//! tracking are active only in tests.

use std::convert::Infallible;
use std::future::{Future, poll_fn};
use std::io::{self, Write};
use std::pin::pin;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Poll, Waker};
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use openraft::impls::TokioRuntime;
use openraft::type_config::AsyncRuntime;
use rand::Rng;
use stonelog::disk::{Disk, OsDisk};
use tokio::task::{AbortHandle, JoinHandle, JoinSet};

use crate::support::channel::BoxedChannel;
use crate::support::raft_watch::RaftWatch;
use crate::support::seed::{self, Stream};
#[cfg(any(test, feature = "_sim"))]
pub use crate::support::watch;
#[cfg(not(any(test, feature = "_sim")))]
pub use tokio::sync::watch;

/// The tasks of one simulated node.
#[derive(Debug, Default)]
#[allow(unreachable_pub, reason = "only the simulation exports it")]
pub struct Tasks {
    running: Mutex<Vec<AbortHandle>>,
    /// While the node is paused, this field collects the wakers of its tasks. While the node runs,
    /// the field is `None`.
    stopped: Mutex<Option<Vec<Waker>>>,
    /// The maximum extra delay per sync, in microseconds.
    slow_disk: AtomicU64,
    disk: Option<Arc<dyn Disk>>,
    output: Mutex<String>,
    /// See [`older_level`].
    level: Option<u32>,
    /// Without this, the process shares the random numbers of its thread.
    numbers: Option<Stream>,
}

tokio::task_local! {
    static TASKS: Arc<Tasks>;
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Tasks {
    /// A process on the machine with this disk. With a `level`, it stands for an older release.
    #[cfg(any(test, feature = "_sim"))]
    pub fn on(disk: Arc<dyn Disk>, level: Option<u32>, numbers: Stream) -> Arc<Tasks> {
        Arc::new(Tasks { disk: Some(disk), level, numbers: Some(numbers), ..Tasks::default() })
    }

    /// What the process has printed since the last call.
    #[cfg(any(test, feature = "_sim"))]
    pub fn take_output(&self) -> String {
        std::mem::take(&mut lock(&self.output))
    }

    /// Runs a task that belongs to this node.
    #[cfg(any(test, feature = "_sim"))]
    pub fn run<T: Send + 'static>(
        self: &Arc<Self>,
        task: impl Future<Output = T> + Send + 'static,
    ) -> JoinHandle<T> {
        spawn_as(Some(self.clone()), Box::pin(task))
    }

    /// Runs `task` as a task of this node. While the node is paused, the task does not run.
    async fn own<T>(self: Arc<Self>, task: BoxFuture<'static, T>) -> T {
        let mut task = pin!(TASKS.scope(self.clone(), task));
        poll_fn(|context| {
            if let Some(waiting) = lock(&self.stopped).as_mut() {
                waiting.push(context.waker().clone());
                return Poll::Pending;
            }
            task.as_mut().poll(context)
        })
        .await
    }

    fn add(&self, task: AbortHandle) {
        let mut tasks = lock(&self.running);
        if tasks.len() >= 1024 {
            tasks.retain(|task| !task.is_finished());
        }
        tasks.push(task);
    }

    /// Ends every task of this node at once.
    #[cfg(any(test, feature = "_sim"))]
    pub fn kill(&self) {
        for task in lock(&self.running).drain(..) {
            task.abort();
        }
    }

    /// Adds a delay of up to `time` to each sync on the node's disk.
    #[cfg(any(test, feature = "_sim"))]
    pub fn slow_disk(&self, time: Duration) {
        self.slow_disk.store(u64::try_from(time.as_micros()).unwrap_or(u64::MAX), Ordering::Relaxed);
    }

    /// Pauses the node, as SIGSTOP does. Time still passes during the pause.
    #[cfg(any(test, feature = "_sim"))]
    pub fn stop(&self) {
        lock(&self.stopped).get_or_insert_default();
    }

    /// Resumes a paused node.
    #[cfg(any(test, feature = "_sim"))]
    pub fn go_on(&self) {
        lock(&self.stopped).take().into_iter().flatten().for_each(Waker::wake);
    }
}

/// The maximum duration of a sync on a simulated disk, in microseconds.
pub(crate) fn sync_micros() -> u64 {
    3000 + TASKS.try_with(|tasks| tasks.slow_disk.load(Ordering::Relaxed)).unwrap_or_default()
}

/// The format level of a simulated process that is not upgraded yet.
pub(crate) fn older_level() -> Option<u32> {
    TASKS.try_with(|tasks| tasks.level).ok().flatten()
}

pub(crate) fn current() -> Option<Arc<Tasks>> {
    TASKS.try_with(Arc::clone).ok()
}

/// Starts a task.
pub fn spawn<T: Send + 'static>(task: impl Future<Output = T> + Send + 'static) -> JoinHandle<T> {
    // With a box, tokio's code for a task is compiled once for each output, and not for each caller.
    spawn_as(current(), Box::pin(task))
}

fn spawn_as<T: Send + 'static>(owner: Option<Arc<Tasks>>, task: BoxFuture<'static, T>) -> JoinHandle<T> {
    let Some(tasks) = owner else { return tokio::spawn(task) };
    let handle = tokio::spawn(tasks.clone().own(task).boxed());
    tasks.add(handle.abort_handle());
    handle
}

/// Starts a task that ends when `set` is dropped.
pub fn spawn_in(set: &mut JoinSet<()>, task: impl Future<Output = ()> + Send + 'static) {
    match current() {
        None => drop(set.spawn(task.boxed())),
        Some(tasks) => tasks.add(set.spawn(tasks.clone().own(task.boxed()).boxed())),
    }
}

/// Runs `work` on a thread that may block. A simulation has no other thread.
pub fn spawn_blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> JoinHandle<T> {
    if cfg!(feature = "_sim") && seed::is_simulated() {
        return spawn(async { work() });
    }
    tokio::task::spawn_blocking(work)
}

/// The disk of this machine. It also tells the time of day.
pub fn disk() -> Arc<dyn Disk> {
    current().and_then(|tasks| tasks.disk.clone()).unwrap_or_else(|| Arc::new(OsDisk))
}

/// Writes to standard output.
pub fn print(text: &str) -> io::Result<()> {
    let kept = TASKS.try_with(|tasks| lock(&tasks.output).push_str(text));
    kept.or_else(|_| io::stdout().write_all(text.as_bytes()))
}

/// Writes to standard error. Nothing could report a failure of that.
pub fn print_error(text: &str) {
    let _ = if current().is_some() { print(text) } else { io::stderr().write_all(text.as_bytes()) };
}

/// A random number generator. In a simulation, the numbers come from the seed. Otherwise, they come
/// from the system.
#[derive(Debug)]
pub(crate) struct Random;

impl rand::TryRng for Random {
    type Error = Infallible;

    fn try_next_u32(&mut self) -> Result<u32, Infallible> {
        self.try_next_u64().map(|number| (number >> 32) as u32)
    }

    fn try_next_u64(&mut self) -> Result<u64, Infallible> {
        if seed::is_simulated()
            && let Ok(Some(number)) = TASKS.try_with(|tasks| tasks.numbers.as_ref().map(Stream::draw))
        {
            return Ok(number);
        }
        seed::next().map_or_else(|| rand::rng().try_next_u64(), Ok)
    }

    fn try_fill_bytes(&mut self, bytes: &mut [u8]) -> Result<(), Infallible> {
        for chunk in bytes.chunks_mut(8) {
            let number = self.try_next_u64()?.to_le_bytes();
            for (byte, random) in chunk.iter_mut().zip(number) {
                *byte = random;
            }
        }
        Ok(())
    }
}

/// A random number. In a simulated run, the number comes from the seed.
pub fn random() -> u64 {
    Random.next_u64()
}

/// The runtime for openraft.
#[derive(Debug)]
pub(crate) struct Runtime(TokioRuntime);

impl AsyncRuntime for Runtime {
    type JoinError = <TokioRuntime as AsyncRuntime>::JoinError;
    type JoinHandle<T: Send + 'static> = JoinHandle<T>;
    type Sleep = <TokioRuntime as AsyncRuntime>::Sleep;
    type Instant = <TokioRuntime as AsyncRuntime>::Instant;
    type TimeoutError = <TokioRuntime as AsyncRuntime>::TimeoutError;
    type Timeout<R, T: Future<Output = R> + Send> = <TokioRuntime as AsyncRuntime>::Timeout<R, T>;
    type ThreadLocalRng = Random;
    type Mpsc = BoxedChannel;
    type Watch = RaftWatch;
    type Oneshot = <TokioRuntime as AsyncRuntime>::Oneshot;
    type Mutex<T: Send + 'static> = <TokioRuntime as AsyncRuntime>::Mutex<T>;

    fn spawn<T>(future: T) -> JoinHandle<T::Output>
    where
        T: Future + Send + 'static,
        T::Output: Send + 'static,
    {
        spawn(future)
    }

    fn sleep(duration: Duration) -> Self::Sleep {
        TokioRuntime::sleep(duration)
    }

    fn sleep_until(deadline: Self::Instant) -> Self::Sleep {
        TokioRuntime::sleep_until(deadline)
    }

    fn timeout<R, F: Future<Output = R> + Send>(duration: Duration, future: F) -> Self::Timeout<R, F> {
        TokioRuntime::timeout(duration, future)
    }

    fn timeout_at<R, F: Future<Output = R> + Send>(
        deadline: Self::Instant,
        future: F,
    ) -> Self::Timeout<R, F> {
        TokioRuntime::timeout_at(deadline, future)
    }

    fn is_panic(error: &Self::JoinError) -> bool {
        TokioRuntime::is_panic(error)
    }

    fn thread_rng() -> Random {
        Random
    }

    fn new(threads: usize) -> Self {
        Runtime(TokioRuntime::new(threads))
    }

    fn block_on<F, T>(&mut self, future: F) -> T
    where
        F: Future<Output = T>,
    {
        self.0.block_on(future)
    }
}
