//! Passes values to a thread that waits for them.
//!
//! Invariant: it waits only on a condition variable of its own. The channels of `std` park the thread, which on
//! macOS can kill a forked child: see `parking.rs`.

use std::sync::{Condvar, Mutex, PoisonError};
use std::time::Duration;

/// Any thread can put values in, and one thread takes them out.
#[derive(Debug)]
pub struct Inbox<T> {
    values: Mutex<Vec<T>>,
    filled: Condvar,
}

impl<T> Default for Inbox<T> {
    fn default() -> Inbox<T> {
        Inbox { values: Mutex::default(), filled: Condvar::new() }
    }
}

impl<T> Inbox<T> {
    /// Adds a value, and wakes the thread that waits.
    pub fn put(&self, value: T) {
        self.values.lock().unwrap_or_else(PoisonError::into_inner).push(value);
        self.filled.notify_one();
    }

    /// Waits for the first value, and returns all that have come. The result is empty after `timeout`.
    pub fn take_all(&self, timeout: Duration) -> Vec<T> {
        let values = self.values.lock().unwrap_or_else(PoisonError::into_inner);
        let waited = self.filled.wait_timeout_while(values, timeout, |values| values.is_empty());
        let (mut values, _) = waited.unwrap_or_else(PoisonError::into_inner);
        std::mem::take(&mut values)
    }
}
