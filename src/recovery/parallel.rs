//! Processes many files in parallel, with one function call per file.
//!
//! The results have the same order as the files. An idle thread takes the next file, so one large
//! file does not delay the others. [`Background::Inline`] uses no additional threads, so that tests
//! are deterministic.

use std::sync::atomic::{AtomicUsize, Ordering};

use crate::disk::{Background, without_signals};
use crate::support::sort;
use crate::support::sync::scoped;

/// The maximum number of threads. More threads would only wait for the disk, and each thread needs
/// memory for buffers.
const MOST_THREADS: usize = 8;

/// Calls `work(i)` for each `i` in `0..count`. Returns the results in the order of `i`.
pub(crate) fn each<T: Send>(
    background: Background,
    count: usize,
    work: impl Fn(usize) -> T + Sync,
) -> Vec<T> {
    let threads = scoped::available_parallelism().map_or(1, usize::from).min(MOST_THREADS).min(count);
    if background == Background::Inline || threads < 2 {
        return (0..count).map(work).collect();
    }
    let next = AtomicUsize::new(0);
    let draw = || {
        let mut done = Vec::new();
        loop {
            let number = next.fetch_add(1, Ordering::Relaxed);
            if number >= count {
                return done;
            }
            done.push((number, work(number)));
        }
    };
    let mut done = scoped::scope(|scope| {
        let helpers: Vec<_> = (1..threads)
            .map_while(|_| {
                let thread = scoped::Builder::new().name("stonelog-scan".to_string());
                without_signals(|| thread.spawn_scoped(scope, draw)).ok()
            })
            .collect();
        let mut done = draw();
        for helper in helpers {
            match helper.join() {
                Ok(more) => done.extend(more),
                // Propagate the worker thread's panic to the caller.
                Err(panic) => std::panic::resume_unwind(panic),
            }
        }
        done
    });
    sort::by_key(&mut done, |(number, _)| *number);
    done.into_iter().map(|(_, result)| result).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::support::sync::thread;

    #[test]
    fn results_are_in_order() {
        for count in [0, 1, 2, 7, 100] {
            for background in [Background::Inline, Background::Threads] {
                let squares = each(background, count, |number| {
                    thread::yield_now();
                    number * number
                });
                assert_eq!(squares, (0..count).map(|number| number * number).collect::<Vec<_>>());
            }
        }
    }

    /// Each of the two calls waits until the other has started. So the test passes only if they run
    /// in parallel.
    #[test]
    fn two_threads_work_at_once() {
        if scoped::available_parallelism().map_or(1, usize::from) < 2 {
            return;
        }
        let (begun, changed) = (std::sync::Mutex::new(0), std::sync::Condvar::new());
        let met = each(Background::Threads, 2, |_| {
            let mut begun = begun.lock().unwrap();
            *begun += 1;
            changed.notify_all();
            // A long timeout is harmless, because it expires only if the test fails.
            let patience = std::time::Duration::from_secs(60);
            let (begun, _) = changed.wait_timeout_while(begun, patience, |begun| *begun < 2).unwrap();
            *begun == 2
        });
        assert_eq!(met, [true, true]);
    }

    #[test]
    fn an_inline_disk_has_no_threads() {
        let caller = thread::current().id();
        let threads = each(Background::Inline, 8, |_| thread::current().id());
        assert!(threads.iter().all(|thread| *thread == caller));
    }
}
