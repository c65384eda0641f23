//! Protects open logs when the process is forked.
//!
//! A forked child inherits its parent's logs, but not the parent's threads. If one of these threads
//! holds a lock during the fork, the lock is never released in the child. To avoid a deadlock, the
//! child must not use the inherited logs. [`Origin`] detects whether a log is inherited.
//!
//! The child also inherits the descriptors of the parent's locked files. These descriptors would
//! keep the files locked after the parent exits. To prevent that, a fork handler closes the files
//! in the child. See [`Unshared`].
//!
//! Invariants: the handler uses only atomics and async-signal-safe system calls. Before Stonelog
//! locks a file, it adds the file to the fork handler's registry. It unlocks the file before it
//! removes it from there.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use arc_swap::ArcSwapOption;

#[cfg(unix)]
pub(super) use self::unix::Unshared;
use crate::support::GENERATION;

/// The process that opened a log.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Origin(u32);

impl Origin {
    /// This process.
    pub fn here() -> Origin {
        // Without the fork handler, Stonelog cannot detect a forked child. Ignore an error from
        // `install`, because Stonelog reports the same error when it opens the log directory.
        #[cfg(unix)]
        let _ = unix::install();
        Origin(GENERATION.load(Ordering::Relaxed))
    }

    /// Whether the current process created this `Origin`. Returns `false` in a forked child.
    #[inline]
    pub fn is_here(self) -> bool {
        GENERATION.load(Ordering::Relaxed) == self.0
    }
}

/// A value that each process creates for itself. A forked child must not use its parent's value.
/// That value may contain a locked mutex, which nobody in the child would ever unlock.
pub(super) struct PerProcess<T>(ArcSwapOption<(Origin, T)>);

impl<T: Clone> PerProcess<T> {
    pub(super) const fn new() -> PerProcess<T> {
        PerProcess(ArcSwapOption::const_empty())
    }

    /// Returns the value that belongs to the current process. If that value is missing, calls
    /// `make` to create it.
    pub(super) fn get(&self, make: impl Fn() -> T) -> T {
        let is_ours = |value: &Arc<(Origin, T)>| value.0.is_here();
        loop {
            if let Some(value) = self.0.load_full().filter(is_ours) {
                return value.1.clone();
            }
            let new = Arc::new((Origin::here(), make()));
            self.0.rcu(|old| Some(old.clone().filter(is_ours).unwrap_or_else(|| new.clone())));
        }
    }
}

#[cfg(unix)]
mod unix {
    use std::io;
    use std::ops::Deref;
    use std::os::fd::{AsRawFd, RawFd};
    use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, AtomicUsize, Ordering};

    use super::{GENERATION, Origin};
    use crate::disk::raw;
    use crate::support::sync::thread;

    /// An open file that is closed automatically in a forked child.
    #[derive(Debug)]
    pub(in crate::disk) struct Unshared<T> {
        // `entry` must be dropped before `file`. Otherwise, the registry would still list the
        // closed descriptor. If another file reused that descriptor, a forked child would close the
        // wrong file.
        entry: Entry,
        file: T,
    }

    impl<T> Deref for Unshared<T> {
        type Target = T;
        fn deref(&self) -> &T {
            &self.file
        }
    }

    impl<T: AsRawFd> Unshared<T> {
        /// Opens a file with the closure `open`, and registers the file with the fork handler. The
        /// closure must not lock the file.
        pub(in crate::disk) fn open(open: impl Fn() -> io::Result<T>) -> io::Result<Unshared<T>> {
            install()?;
            loop {
                let begun = BEGUN.load(Ordering::SeqCst);
                let is_quiet = ENDED.load(Ordering::SeqCst) == begun;
                let file = open()?;
                let unshared = Unshared { entry: Entry::new(file.as_raw_fd())?, file };
                // A concurrent fork may have copied the descriptor before it was registered. The
                // child would keep that copy open. So if a fork overlapped with `open`, close the
                // file and try again.
                if is_quiet && BEGUN.load(Ordering::SeqCst) == begun {
                    return Ok(unshared);
                }
                drop(unshared);
                thread::yield_now();
            }
        }

        /// For a file whose lock has a guard of its own. A reader of it then never calls `flock`.
        pub(in crate::disk) fn without_release(mut self) -> Unshared<T> {
            self.entry.releases = false;
            self
        }
    }

    /// `BEGUN` is the number of forks that have started. `ENDED` is the number of forks that have
    /// finished.
    static BEGUN: AtomicU32 = AtomicU32::new(0);
    static ENDED: AtomicU32 = AtomicU32::new(0);

    /// The registry has one bit for each file descriptor. The bit is set if the file is registered.
    /// With the default Linux limits, every descriptor number is less than `MOST_FILES`.
    static REGISTRY: [AtomicU64; MOST_FILES / 64] = [const { AtomicU64::new(0) }; MOST_FILES / 64];
    const MOST_FILES: usize = 1 << 20;
    /// In `REGISTRY`, all elements at or after this index are unused.
    static UNUSED_FROM: AtomicUsize = AtomicUsize::new(0);

    /// A guard for one file descriptor. Dropping the guard ends the descriptor's lock or
    /// connection, and clears its bit in `REGISTRY`.
    #[derive(Debug)]
    struct Entry {
        file: RawFd,
        releases: bool,
        word: &'static AtomicU64,
        bit: u64,
        origin: Origin,
    }

    impl Entry {
        fn new(file: RawFd) -> io::Result<Entry> {
            let number = usize::try_from(file).unwrap_or(usize::MAX);
            let Some(word) = REGISTRY.get(number / 64) else {
                return Err(io::Error::other(format!("file descriptor {file} must be below {MOST_FILES}")));
            };
            UNUSED_FROM.fetch_max(number / 64 + 1, Ordering::SeqCst);
            let entry = Entry { file, releases: true, word, bit: 1 << (number % 64), origin: Origin::here() };
            word.fetch_or(entry.bit, Ordering::SeqCst);
            Ok(entry)
        }
    }

    impl Drop for Entry {
        fn drop(&mut self) {
            // Do not clear the bit in a forked child. The fork handler has already cleared the bit,
            // and another file may have reused the descriptor.
            if self.origin.is_here() {
                // A child that is forked between here and the `close` keeps its copy for ever.
                if self.releases {
                    raw::release_all_copies(self.file);
                }
                self.word.fetch_and(!self.bit, Ordering::SeqCst);
            }
        }
    }

    /// Two threads may both install the handlers. Each handler then runs twice, which does no harm.
    pub(super) fn install() -> io::Result<()> {
        static INSTALLED: AtomicBool = AtomicBool::new(false);
        if !INSTALLED.load(Ordering::Acquire) {
            raw::on_fork(before, in_parent, in_child)?;
            INSTALLED.store(true, Ordering::Release);
        }
        Ok(())
    }

    extern "C" fn before() {
        BEGUN.fetch_add(1, Ordering::SeqCst);
    }

    extern "C" fn in_parent() {
        ENDED.fetch_add(1, Ordering::SeqCst);
    }

    extern "C" fn in_child() {
        GENERATION.fetch_add(1, Ordering::SeqCst);
        let used = UNUSED_FROM.load(Ordering::SeqCst);
        for (index, word) in REGISTRY.iter().enumerate().take(used) {
            let mut files = word.swap(0, Ordering::SeqCst);
            while files != 0 {
                let number = index * 64 + files.trailing_zeros() as usize;
                raw::make_harmless(number);
                files &= files - 1;
            }
        }
        // The child has only one thread, so no other fork is in progress.
        ENDED.store(BEGUN.load(Ordering::SeqCst), Ordering::SeqCst);
    }
}
