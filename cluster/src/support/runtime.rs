//! The async runtime, based on tokio, with extra support for simulations.
//!
//! A simulation runs many nodes in one thread and derives all random numbers from a seed. It tracks
//! which node started each task, so a test can kill or pause a whole node. Seeding and task
//! tracking are active only in tests.

use std::cell::RefCell;
use std::convert::Infallible;
use std::future::{Future, poll_fn};
use std::pin::pin;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Poll, Waker};
use std::time::Duration;

use openraft::impls::TokioRuntime;
use openraft::type_config::AsyncRuntime;
use rand::Rng;
use tokio::task::{AbortHandle, JoinHandle, JoinSet};

/// Tests use their own watch channel, which wakes its receivers in a fixed order.
#[cfg(test)]
pub(crate) use crate::tests::watch;
#[cfg(not(test))]
pub(crate) use tokio::sync::watch;

/// The tasks of one simulated node.
#[derive(Debug, Default)]
pub(crate) struct Tasks {
    running: Mutex<Vec<AbortHandle>>,
    /// While the node is paused, this field collects the wakers of its tasks. While the node runs,
    /// the field is `None`.
    stopped: Mutex<Option<Vec<Waker>>>,
    /// The maximum extra delay per sync, in microseconds.
    slow_disk: AtomicU64,
}

tokio::task_local! {
    static TASKS: Arc<Tasks>;
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Tasks {
    /// Runs a task that belongs to this node.
    #[cfg(test)]
    pub(crate) fn run<F>(self: &Arc<Self>, task: F) -> JoinHandle<F::Output>
    where
        F: Future + Send + 'static,
        F::Output: Send + 'static,
    {
        let handle = tokio::spawn(self.clone().own(task));
        self.add(handle.abort_handle());
        handle
    }

    /// Runs `task` as a task of this node. While the node is paused, the task does not run.
    async fn own<F: Future>(self: Arc<Self>, task: F) -> F::Output {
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
    #[cfg(test)]
    pub(crate) fn kill(&self) {
        for task in lock(&self.running).drain(..) {
            task.abort();
        }
    }

    /// Adds a delay of up to `time` to each sync on the node's disk.
    #[cfg(test)]
    pub(crate) fn slow_disk(&self, time: Duration) {
        self.slow_disk.store(u64::try_from(time.as_micros()).unwrap_or(u64::MAX), Ordering::Relaxed);
    }

    /// Pauses the node, as SIGSTOP does. Time still passes during the pause.
    #[cfg(test)]
    pub(crate) fn stop(&self) {
        lock(&self.stopped).get_or_insert_default();
    }

    /// Resumes a paused node.
    #[cfg(test)]
    pub(crate) fn go_on(&self) {
        lock(&self.stopped).take().into_iter().flatten().for_each(Waker::wake);
    }
}

/// The maximum duration of a sync on a simulated disk, in microseconds.
pub(crate) fn sync_micros() -> u64 {
    3000 + TASKS.try_with(|tasks| tasks.slow_disk.load(Ordering::Relaxed)).unwrap_or_default()
}

/// Starts a task.
pub(crate) fn spawn<F>(task: F) -> JoinHandle<F::Output>
where
    F: Future + Send + 'static,
    F::Output: Send + 'static,
{
    match TASKS.try_with(Arc::clone) {
        Err(_) => tokio::spawn(task),
        Ok(tasks) => {
            let handle = tokio::spawn(tasks.clone().own(task));
            tasks.add(handle.abort_handle());
            handle
        }
    }
}

/// Starts a task that ends when `set` is dropped.
pub(crate) fn spawn_in(set: &mut JoinSet<()>, task: impl Future<Output = ()> + Send + 'static) {
    match TASKS.try_with(Arc::clone) {
        Err(_) => drop(set.spawn(task)),
        Ok(tasks) => tasks.add(set.spawn(tasks.clone().own(task))),
    }
}

thread_local! {
    /// The state of the random number generator in a simulated run.
    static SEED: RefCell<Option<u64>> = const { RefCell::new(None) };
}

/// Sets the seed for this thread.
#[cfg(test)]
pub(crate) fn seed(seed: u64) {
    SEED.with(|state| *state.borrow_mut() = Some(seed));
}

/// A random number generator. In a simulation, the numbers come from `SEED`. Otherwise, they come
/// from the system.
#[derive(Debug)]
pub(crate) struct Random;

impl rand::TryRng for Random {
    type Error = Infallible;

    fn try_next_u32(&mut self) -> Result<u32, Infallible> {
        self.try_next_u64().map(|number| (number >> 32) as u32)
    }

    fn try_next_u64(&mut self) -> Result<u64, Infallible> {
        let seeded = SEED.with(|state| {
            state.borrow_mut().as_mut().map(|state| {
                // SplitMix64.
                *state = state.wrapping_add(0x9e37_79b9_7f4a_7c15);
                let mixed = (*state ^ (*state >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
                let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
                mixed ^ (mixed >> 31)
            })
        });
        match seeded {
            Some(number) => Ok(number),
            None => rand::rng().try_next_u64(),
        }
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
pub(crate) fn random() -> u64 {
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
    type Mpsc = <TokioRuntime as AsyncRuntime>::Mpsc;
    #[cfg(not(test))]
    type Watch = <TokioRuntime as AsyncRuntime>::Watch;
    #[cfg(test)]
    type Watch = watch::InOrder;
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
