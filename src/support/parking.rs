//! Parks threads as `std` does, but in a way that survives a fork.
//!
//! On macOS, `std` gives each thread a semaphore of libdispatch, which gets a Mach port at its first wait. A
//! child does not inherit that port, so libdispatch kills it when the same thread parks again.
//! Invariant: a child never locks or drops the wake-ups of its parent. Another thread may have had their lock.

use std::cell::RefCell;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::thread::ThreadId;
use std::time::Duration;

use super::GENERATION;
use super::inbox::Inbox;

/// How often a thread wakes that nobody can unpark.
const POLLING_PAUSE: Duration = Duration::from_millis(1);

thread_local! {
    static CURRENT: RefCell<Thread> = RefCell::new(Thread::new());
}

#[derive(Debug, Clone)]
pub(crate) struct Thread {
    id: ThreadId,
    generation: u32,
    wakes: Arc<Inbox<()>>,
}

impl Thread {
    fn new() -> Thread {
        let generation = GENERATION.load(Ordering::Relaxed);
        Thread { id: std::thread::current().id(), generation, wakes: Arc::default() }
    }

    fn is_inherited(&self) -> bool {
        self.generation != GENERATION.load(Ordering::Relaxed)
    }

    pub(crate) fn id(&self) -> ThreadId {
        self.id
    }

    pub(crate) fn unpark(&self) {
        if !self.is_inherited() {
            self.wakes.put(());
        }
    }
}

impl Drop for Thread {
    fn drop(&mut self) {
        if self.is_inherited() {
            std::mem::forget(self.wakes.clone());
        }
    }
}

/// `None` at the end of a thread. The destructor of another thread-local value can still close a log then.
fn registered() -> Option<Thread> {
    let renewed = |current: &RefCell<Thread>| {
        let mut current = current.borrow_mut();
        if current.is_inherited() {
            *current = Thread::new();
        }
        current.clone()
    };
    CURRENT.try_with(renewed).ok()
}

pub(crate) fn current() -> Thread {
    registered().unwrap_or_else(Thread::new)
}

pub(crate) fn park() {
    park_timeout(Duration::MAX);
}

/// Like the function of `std`, it may return early.
pub(crate) fn park_timeout(timeout: Duration) {
    match registered() {
        Some(thread) => drop(thread.wakes.take_all(timeout)),
        None => std::thread::sleep(timeout.min(POLLING_PAUSE)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_park_uses_up_all_earlier_wake_ups() {
        current().unpark();
        current().unpark();
        park();
        assert!(current().wakes.take_all(POLLING_PAUSE).is_empty());
    }

    #[test]
    fn a_child_leaves_the_wake_ups_of_its_parent_alone() {
        let inherited = CURRENT.with_borrow_mut(|thread| {
            thread.generation = thread.generation.wrapping_sub(1);
            thread.clone()
        });
        assert_eq!(current().id(), inherited.id());
        current().unpark();
        inherited.unpark();
        assert!(inherited.wakes.take_all(Duration::ZERO).is_empty());
        let wakes = Arc::downgrade(&inherited.wakes);
        drop(inherited);
        assert!(wakes.upgrade().is_some());
    }

    #[test]
    fn a_destructor_can_park_at_the_end_of_its_thread() {
        struct Parks(Arc<Inbox<bool>>);
        impl Drop for Parks {
            fn drop(&mut self) {
                current().unpark();
                park();
                self.0.put(registered().is_some());
            }
        }
        thread_local! {
            static EARLIER: RefCell<Option<Parks>> = const { RefCell::new(None) };
            static LATER: RefCell<Option<Parks>> = const { RefCell::new(None) };
        }
        let were_registered = Arc::new(Inbox::default());
        let inbox = were_registered.clone();
        let thread = std::thread::spawn(move || {
            EARLIER.set(Some(Parks(inbox.clone())));
            current();
            LATER.set(Some(Parks(inbox)));
        });
        thread.join().unwrap();
        let were_registered = were_registered.take_all(Duration::ZERO);
        assert_eq!(were_registered.len(), 2);
        // With MinGW, `std` creates a destroyed thread-local value again when a destructor uses it.
        let is_mingw = cfg!(all(windows, target_env = "gnu"));
        assert_eq!(were_registered.contains(&false), !is_mingw);
    }
}
