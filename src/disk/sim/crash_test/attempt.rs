//! Runs a closure of the user, and turns its error or its panic into text.
//!
//! A program that unwraps panics at each fault, which would fill the terminal. Invariant: the hook hides only
//! the panics that `attempt` catches on the same thread.

use std::any::Any;
use std::cell::Cell;
use std::error::Error;
use std::panic::{self, AssertUnwindSafe};
use std::sync::Once;

/// The error is the user's message.
pub(super) type Verdict = Result<(), String>;

thread_local! {
    static IS_QUIET: Cell<bool> = const { Cell::new(false) };
    /// The source line of the last hidden panic.
    static LOCATION: Cell<Option<String>> = const { Cell::new(None) };
}

pub(super) fn attempt(is_quiet: bool, closure: &dyn Fn() -> Result<(), Box<dyn Error>>) -> Verdict {
    static HOOK: Once = Once::new();
    HOOK.call_once(install_hook);
    let was_quiet = IS_QUIET.replace(is_quiet);
    let outcome = panic::catch_unwind(AssertUnwindSafe(closure));
    IS_QUIET.set(was_quiet);
    match (outcome, LOCATION.take()) {
        (Ok(result), _) => result.map_err(|error| error.to_string()),
        (Err(payload), Some(location)) => Err(format!("{}\nat {location}", message(payload.as_ref()))),
        (Err(payload), None) => Err(message(payload.as_ref()).to_string()),
    }
}

fn install_hook() {
    let earlier = panic::take_hook();
    panic::set_hook(Box::new(move |panic| {
        if IS_QUIET.get() {
            LOCATION.set(panic.location().map(ToString::to_string));
        } else {
            earlier(panic);
        }
    }));
}

fn message(payload: &(dyn Any + Send)) -> &str {
    let formatted = payload.downcast_ref::<String>().map(String::as_str);
    formatted.or_else(|| payload.downcast_ref::<&str>().copied()).unwrap_or("a panic without a message")
}
