//! Carries the library's warnings, and the texts of panics, to the program's callback.
//!
//! Invariant: nothing here takes a lock, because a fork could leave it locked. A callback is freed only after a
//! moment at which no delivery ran.

use std::ffi::{c_char, c_int, c_void};
use std::fmt::{self, Write};
use std::sync::atomic::Ordering::SeqCst;
use std::sync::atomic::{AtomicPtr, AtomicUsize};
use std::time::Duration;

use tracing::field::Field;
use tracing::level_filters::LevelFilter;
use tracing::{Event, Level, Metadata, Subscriber, span};

use crate::numbers::{LEVEL_ERROR, LEVEL_WARNING};
use crate::wording::message_for_c;

pub type WarningCallback = unsafe extern "C" fn(context: *mut c_void, level: c_int, message: *const c_char);

pub struct Receiver {
    pub callback: WarningCallback,
    pub context: *mut c_void,
}

static RECEIVER: AtomicPtr<Receiver> = AtomicPtr::new(std::ptr::null_mut());
static RUNNING_DELIVERIES: AtomicUsize = AtomicUsize::new(0);

/// The subscriber and the hook are private to this library, which has its own copy of Rust's runtime.
pub fn collect() {
    extern "C" fn forget_the_parents_threads() {
        RUNNING_DELIVERIES.store(0, SeqCst);
    }
    if tracing::subscriber::set_global_default(Forwarder).is_ok() {
        std::panic::set_hook(Box::new(|panic| {
            deliver(LEVEL_ERROR, &format!("Stonelog has a bug. Please report it: {panic}"));
        }));
        // SAFETY: the handler only stores an atomic. The call fails only without memory.
        unsafe { libc::pthread_atfork(None, None, Some(forget_the_parents_threads)) };
    }
}

/// # Safety
/// Any thread can call the callback with its context, until another receiver has replaced it.
pub unsafe fn send_to(receiver: Option<Receiver>) {
    let new = receiver.map_or(std::ptr::null_mut(), |receiver| Box::into_raw(Box::new(receiver)));
    let old = RECEIVER.swap(new, SeqCst);
    while RUNNING_DELIVERIES.load(SeqCst) > 0 {
        std::thread::sleep(Duration::from_micros(100));
    }
    if !old.is_null() {
        // SAFETY: it came from a box, and each delivery that could load it has ended.
        drop(unsafe { Box::from_raw(old) });
    }
}

fn deliver(level: c_int, text: &str) {
    let message = message_for_c(text);
    RUNNING_DELIVERIES.fetch_add(1, SeqCst);
    // SAFETY: `send_to` neither frees the receiver nor returns while this delivery is counted.
    unsafe {
        if let Some(receiver) = RECEIVER.load(SeqCst).as_ref() {
            (receiver.callback)(receiver.context, level, message.as_ptr());
        }
    }
    RUNNING_DELIVERIES.fetch_sub(1, SeqCst);
}

struct Forwarder;

impl Subscriber for Forwarder {
    fn enabled(&self, metadata: &Metadata<'_>) -> bool {
        metadata.is_event() && *metadata.level() <= Level::WARN
    }

    fn max_level_hint(&self) -> Option<LevelFilter> {
        Some(LevelFilter::WARN)
    }

    fn event(&self, event: &Event<'_>) {
        let mut text = String::new();
        event.record(&mut |field: &Field, value: &dyn fmt::Debug| match field.name() {
            "message" => text.insert_str(0, &format!("{value:?}")),
            name => drop(write!(text, " {name}={value:?}")),
        });
        deliver(if *event.metadata().level() == Level::ERROR { LEVEL_ERROR } else { LEVEL_WARNING }, &text);
    }

    fn new_span(&self, _: &span::Attributes<'_>) -> span::Id {
        span::Id::from_u64(1)
    }

    fn record(&self, _: &span::Id, _: &span::Record<'_>) {}
    fn record_follows_from(&self, _: &span::Id, _: &span::Id) {}
    fn enter(&self, _: &span::Id) {}
    fn exit(&self, _: &span::Id) {}
}
