//! Waits for other threads. A wait ends as soon as its condition holds. If that never happens, the
//! test fails, and does not hang.

use std::path::Path;
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

const PATIENCE: Duration = Duration::from_secs(60);

/// Waits until `holds` returns `true`.
#[track_caller]
pub fn until(what: &str, mut holds: impl FnMut() -> bool) {
    let start = Instant::now();
    while !holds() {
        assert!(start.elapsed() < PATIENCE, "waited in vain until {what}");
        thread::sleep(Duration::from_millis(1));
    }
}

/// Runs `call` on a new thread, and returns once that thread is blocked inside it. Only Linux shows
/// the state of a thread. Elsewhere, the thread just gets a short time.
#[track_caller]
pub fn spawn_blocked<T: Send + 'static>(call: impl FnOnce() -> T + Send + 'static) -> JoinHandle<T> {
    let (tell, told) = std::sync::mpsc::channel();
    let caller = thread::spawn(move || {
        tell.send(Path::new("/proc/thread-self/stat").canonicalize().ok()).unwrap();
        call()
    });
    let (status, mut asleep) = (told.recv().unwrap(), 0);
    // A thread also sleeps for a moment at a busy mutex, so one look is not enough.
    until("the call blocks", || {
        assert!(!caller.is_finished(), "the call has returned, but it should wait");
        let sleeps = |status| std::fs::read_to_string(status).is_ok_and(|status| status.contains(") S "));
        asleep = if status.as_ref().is_none_or(sleeps) { asleep + 1 } else { 0 };
        asleep >= 20
    });
    caller
}

/// Waits until no other thread of this process runs, waits for a core, or waits for the disk. Only Linux
/// shows that.
#[track_caller]
pub fn until_other_threads_sleep() {
    let Ok(own) = Path::new("/proc/thread-self").canonicalize() else { return };
    let is_busy =
        |task: &Path| std::fs::read_to_string(task.join("stat")).is_ok_and(|it| !it.contains(") S "));
    let mut looks = 0;
    // One thread can wake another between two reads, so one look is not enough.
    until("the other threads sleep", || {
        let mut tasks = own.parent().unwrap().read_dir().unwrap().map(|task| task.unwrap().path());
        looks = if tasks.any(|task| task != own && is_busy(&task)) { 0 } else { looks + 1 };
        looks >= 20
    });
}
