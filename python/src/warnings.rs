//! Carries the library's warnings to Python's `logging`.
//!
//! A background thread must not take the GIL. So it only stores its warning, and the next call delivers it.
//! Invariant: nobody waits long for the store, because a fork can leave it locked.

use std::fmt::{self, Write};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, MutexGuard};

use pyo3::prelude::*;
use tracing::field::Field;
use tracing::level_filters::LevelFilter;
use tracing::span::{Attributes, Id, Record};
use tracing::{Event, Level, Metadata, Subscriber};

/// An idle program must not fill its memory.
const MOST_WAITING: usize = 1000;

static WAITING: Mutex<Vec<(Level, String)>> = Mutex::new(Vec::new());
static HAS_WAITING: AtomicBool = AtomicBool::new(false);

fn waiting() -> Option<MutexGuard<'static, Vec<(Level, String)>>> {
    for _ in 0..1000 {
        if let Ok(waiting) = WAITING.try_lock() {
            return Some(waiting);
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

#[pyfunction]
pub fn deliver_warnings(py: Python<'_>) {
    if !HAS_WAITING.swap(false, Ordering::Acquire) {
        return;
    }
    let all = waiting().map(|mut waiting| std::mem::take(&mut *waiting));
    for (level, text) in all.unwrap_or_default() {
        // The call that delivers them has had its effect, so it must not fail now.
        if let Err(error) = deliver(py, level, &text) {
            error.write_unraisable(py, None);
        }
    }
}

fn deliver(py: Python<'_>, level: Level, text: &str) -> PyResult<()> {
    let method = match level {
        Level::ERROR => "error",
        Level::WARN => "warning",
        _ => "info",
    };
    let logger = py.import("logging")?.call_method1("getLogger", ("stonelog",))?;
    logger.call_method1(method, ("%s", text)).map(drop)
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
        if let Some(mut waiting) = waiting().filter(|waiting| waiting.len() < MOST_WAITING) {
            waiting.push((*event.metadata().level(), text));
        }
        HAS_WAITING.store(true, Ordering::Release);
    }

    fn new_span(&self, _: &Attributes<'_>) -> Id {
        Id::from_u64(1)
    }

    fn record(&self, _: &Id, _: &Record<'_>) {}
    fn record_follows_from(&self, _: &Id, _: &Id) {}
    fn enter(&self, _: &Id) {}
    fn exit(&self, _: &Id) {}
}
