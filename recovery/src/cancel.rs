//! What Ctrl-C and SIGTERM do. They end the process at once, unless a command asks for a delay.
//!
//! Invariant: a second signal always ends the process.

use std::sync::atomic::{AtomicBool, Ordering};

use crate::exit::CANCELLED;

static IS_DELAYED: AtomicBool = AtomicBool::new(false);
static IS_CANCELLED: AtomicBool = AtomicBool::new(false);

/// Ends the process, or tells the running command to stop soon. Call this for each signal.
pub fn cancel() {
    if IS_CANCELLED.swap(true, Ordering::SeqCst) || !IS_DELAYED.load(Ordering::SeqCst) {
        std::process::exit(CANCELLED);
    }
}

/// While this exists, the command must watch for a signal, and stop by itself.
pub(crate) struct Delay(&'static AtomicBool);

impl Delay {
    pub(crate) fn begin() -> Delay {
        IS_DELAYED.store(true, Ordering::SeqCst);
        Delay(&IS_CANCELLED)
    }

    pub(crate) fn is_cancelled(&self) -> bool {
        self.0.load(Ordering::SeqCst)
    }
}

impl Drop for Delay {
    fn drop(&mut self) {
        IS_DELAYED.store(false, Ordering::SeqCst);
    }
}
