//! Carries the library's warnings to Python's `logging`.
//!
//! A background thread must not take the GIL. So it only stores its warning, and the next call delivers it,
//! or one that is waiting.
//! Invariant: nobody waits long for the store, because a fork can leave it locked.

use std::collections::BTreeMap;
use std::fmt::{self, Write};
use std::future::poll_fn;
use std::pin::pin;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use std::task::Waker;
use std::time::Duration;

use pyo3::exceptions::PyException;
use pyo3::prelude::*;
use stonelog::internals::Inbox;
use tracing::field::Field;
use tracing::level_filters::LevelFilter;
use tracing::span::{Attributes, Id, Record};
use tracing::{Event, Level, Metadata, Subscriber};

use crate::errors::in_python_terms;

/// An idle program must not fill its memory.
const MOST_WAITING: usize = 1000;

static WAITING: Mutex<Vec<(Level, String)>> = Mutex::new(Vec::new());
static HAS_WAITING: AtomicBool = AtomicBool::new(false);
static DELIVERIES: AtomicU64 = AtomicU64::new(0);

/// One call that sleeps for long, by its process and its number. A forked child inherits those of its parent.
type Listener = (u32, u64);
static LISTENERS: Mutex<BTreeMap<Listener, Waker>> = Mutex::new(BTreeMap::new());
/// What ends [`wait_until_stored`], by its process.
static WATCHERS: Mutex<BTreeMap<u32, Arc<Inbox<()>>>> = Mutex::new(BTreeMap::new());

fn briefly<T>(store: &Mutex<T>) -> Option<MutexGuard<'_, T>> {
    for _ in 0..1000 {
        if let Ok(locked) = store.try_lock() {
            return Some(locked);
        }
        std::thread::yield_now();
    }
    None
}

/// Begins to collect. The subscriber is private to this module's copy of `tracing`.
pub fn collect() {
    // It fails only if the module was initialised before.
    let _ = tracing::subscriber::set_global_default(Collector);
}

/// Fails only with what a signal's handler raises. The other warnings then wait for the next call.
#[pyfunction]
pub fn deliver_warnings(py: Python<'_>) -> PyResult<()> {
    if !HAS_WAITING.swap(false, Ordering::Acquire) {
        return Ok(());
    }
    DELIVERIES.fetch_add(1, Ordering::Relaxed);
    let mut all =
        briefly(&WAITING).map(|mut waiting| std::mem::take(&mut *waiting)).unwrap_or_default().into_iter();
    let delivered = deliver_each(py, &mut all);
    if delivered.is_err()
        && let Some(mut waiting) = briefly(&WAITING)
    {
        waiting.splice(..0, all);
        HAS_WAITING.store(true, Ordering::Release);
    }
    delivered
}

fn deliver_each(py: Python<'_>, all: &mut impl Iterator<Item = (Level, String)>) -> PyResult<()> {
    // A signal that came during the call must not run inside `logging`, which swallows usual exceptions.
    py.check_signals()?;
    for (level, text) in all {
        match deliver(py, level, &text) {
            // The call that delivers them has had its effect, so a broken handler must not fail it.
            Err(error) if error.is_instance_of::<PyException>(py) => error.write_unraisable(py, None),
            delivered => delivered?,
        }
    }
    Ok(())
}

/// Waits for a warning that no call delivers within a second. Only one thread of a process may call it.
#[pyfunction]
pub fn wait_for_warning(py: Python<'_>) {
    loop {
        let deliveries = DELIVERIES.load(Ordering::Relaxed);
        wait_until_stored(py);
        py.detach(|| std::thread::sleep(Duration::from_secs(1)));
        if DELIVERIES.load(Ordering::Relaxed) == deliveries {
            return;
        }
    }
}

fn wait_until_stored(py: Python<'_>) {
    let stored = Arc::new(Inbox::default());
    let Some(mut watchers) = briefly(&WATCHERS) else { return };
    watchers.insert(std::process::id(), stored.clone());
    drop(watchers);
    if !HAS_WAITING.load(Ordering::Acquire) {
        py.detach(|| stored.take_all(Duration::MAX));
    }
}

/// While `future` waits, a warning can wake it. Its next poll then delivers that warning.
pub async fn woken_by_warnings<T>(future: impl Future<Output = T>) -> T {
    static NUMBERS: AtomicU64 = AtomicU64::new(0);
    let listening = Listening((std::process::id(), NUMBERS.fetch_add(1, Ordering::Relaxed)));
    let mut future = pin!(future);
    let polled = poll_fn(|context| {
        if let Some(mut listeners) = briefly(&LISTENERS) {
            listeners.insert(listening.0, context.waker().clone());
        }
        future.as_mut().poll(context)
    });
    polled.await
}

struct Listening(Listener);

impl Drop for Listening {
    fn drop(&mut self) {
        if let Some(mut listeners) = briefly(&LISTENERS) {
            listeners.remove(&self.0);
        }
    }
}

fn newest_listener() -> Option<Waker> {
    let process = std::process::id();
    let listeners = briefly(&LISTENERS)?;
    listeners.range((process, 0)..=(process, u64::MAX)).next_back().map(|(_, waker)| waker.clone())
}

fn deliver(py: Python<'_>, level: Level, text: &str) -> PyResult<()> {
    let method = match level {
        Level::ERROR => "error",
        Level::WARN => "warning",
        _ => "info",
    };
    let logger = py.import("logging")?.call_method1("getLogger", ("stonelog",))?;
    logger.call_method1(method, ("%s", in_python_terms(text))).map(drop)
}

struct Collector;

impl Subscriber for Collector {
    fn enabled(&self, metadata: &Metadata<'_>) -> bool {
        metadata.is_event() && *metadata.level() <= Level::INFO
    }

    fn max_level_hint(&self) -> Option<LevelFilter> {
        Some(LevelFilter::INFO)
    }

    fn event(&self, event: &Event<'_>) {
        let mut text = String::new();
        event.record(&mut |field: &Field, value: &dyn fmt::Debug| match field.name() {
            "message" => text.insert_str(0, &format!("{value:?}")),
            name => drop(write!(text, " {name}={value:?}")),
        });
        if let Some(mut waiting) = briefly(&WAITING).filter(|waiting| waiting.len() < MOST_WAITING) {
            waiting.push((*event.metadata().level(), text));
        }
        HAS_WAITING.store(true, Ordering::Release);
        if let Some(watcher) = briefly(&WATCHERS).and_then(|mut all| all.remove(&std::process::id())) {
            watcher.put(());
        }
        if *event.metadata().level() <= Level::WARN
            && let Some(listener) = newest_listener()
        {
            listener.wake();
        }
    }

    fn new_span(&self, _: &Attributes<'_>) -> Id {
        Id::from_u64(1)
    }

    fn record(&self, _: &Id, _: &Record<'_>) {}
    fn record_follows_from(&self, _: &Id, _: &Id) {}
    fn enter(&self, _: &Id) {}
    fn exit(&self, _: &Id) {}
}
