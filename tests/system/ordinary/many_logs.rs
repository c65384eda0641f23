//! A program keeps many logs open. Most of these logs are idle.

use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use stonelog::disk::sim::{Operation, SimDisk};
use stonelog::internals::SimInternals;
use stonelog::{Durability, Log, Options};

use super::file_handles::limit_handles;
use testkit::alone::alone;

/// Reads a number from `/proc/self/status`.
fn status(name: &str) -> usize {
    let status = std::fs::read_to_string("/proc/self/status").unwrap();
    let line = status.lines().find(|line| line.starts_with(name)).unwrap();
    line.split_whitespace().nth(1).unwrap().parse().unwrap()
}

fn handles() -> usize {
    std::fs::read_dir("/proc/self/fd").unwrap().count()
}

/// Returns how often the threads of the logs went to sleep. Also returns how much processor time
/// these threads used, in nanoseconds.
fn activity() -> (u64, u64) {
    let activity_of = |task: std::path::PathBuf| {
        let read = |file| std::fs::read_to_string(task.join(file)).ok();
        let (status, times) = (read("status")?, read("schedstat")?);
        let line = status.lines().find(|line| line.starts_with("voluntary_ctxt_switches"))?;
        let sleeps: u64 = line.split_whitespace().nth(1)?.parse().ok()?;
        let busy: u64 = times.split_whitespace().next()?.parse().ok()?;
        read("comm")?.starts_with("stonelog").then_some((sleeps, busy))
    };
    let tasks = std::fs::read_dir("/proc/self/task").unwrap();
    let activities = tasks.filter_map(|task| activity_of(task.unwrap().path()));
    activities.fold((0, 0), |sum, one| (sum.0 + one.0, sum.1 + one.1))
}

#[test]
#[cfg(target_os = "linux")]
fn idle_logs_share_a_few_threads_and_take_little_memory() {
    alone(|place| open_idle_logs(place, 200));
}

#[test]
#[cfg(target_os = "linux")]
#[ignore = "takes a minute on a slow disk"]
fn a_thousand_idle_logs() {
    alone(|place| open_idle_logs(place, 1000));
}

#[test]
#[cfg(target_os = "linux")]
fn logs_that_save_space_keep_no_large_buffers() {
    alone(|place| {
        let open = |number: usize| Options::new().save_space(true).open(place.join(number.to_string()));
        let logs: Vec<Log> = (0..32).map(|number| open(number).unwrap()).collect();
        let (record, before) = (vec![7; 1 << 20], status("RssAnon"));
        for log in &logs {
            log.append(&record).unwrap();
        }
        let memory = status("RssAnon").saturating_sub(before);
        assert!(memory < 16 << 10, "{memory} KiB after 1 MiB to each of 32 logs");
    });
}

fn open_idle_logs(place: &Path, count: usize) {
    limit_handles(4096);
    let (handles_before, memory_before, start) = (handles(), status("VmRSS"), Instant::now());
    let logs: Vec<Log> =
        (0..count).map(|number| Log::open(place.join(number.to_string())).unwrap()).collect();
    let took = start.elapsed();
    let (threads, handles) = (status("Threads"), handles() - handles_before);
    let memory = status("VmRSS").saturating_sub(memory_before);
    println!("{count} logs, created in {took:?}: {threads} threads, {handles} handles, {memory} KiB");
    let check = |threads: usize, handles: usize, memory: usize| {
        assert!(threads < 30, "{threads} threads");
        assert!(handles < count * 2 + 300, "{handles} handles");
        assert!(memory < count * 100, "{memory} KiB");
    };
    check(threads, handles, memory);
    // Check that all logs accept appends.
    for log in &logs {
        assert_eq!(log.append(b"a record").unwrap(), 0);
    }
    let (threads, handles) = (status("Threads"), self::handles() - handles_before);
    let memory = status("VmRSS").saturating_sub(memory_before);
    println!("with a record each: {threads} threads, {handles} handles, {memory} KiB");
    check(threads, handles, memory);
}

/// Some programs create many logs. So creating a log must not take more than a few syncs.
#[test]
fn creating_a_log_takes_few_syncs() {
    let disk = SimDisk::new(1);
    disk.record_trace(true);
    let _log = Options::new().disk(Arc::new(disk.clone())).open("/log").unwrap();
    let is_sync = |operation| matches!(operation, Operation::Sync | Operation::SyncDir);
    let syncs = disk.trace().iter().filter(|entry| is_sync(entry.operation)).count();
    println!("{syncs} syncs");
    assert!(syncs <= 4, "{syncs} syncs");
}

#[test]
#[cfg(target_os = "linux")]
fn idle_logs_cause_few_thread_wakeups() {
    alone(|place| {
        let open = |number: usize| {
            let options = Options::new().durability(Durability::Interval(Duration::from_millis(10)));
            let log = options.open(place.join(number.to_string())).unwrap();
            log.append(b"a record").unwrap();
            log
        };
        let logs: Vec<Log> = (0..200).map(open).collect();
        testkit::waits::until("all logs have synced", || logs.iter().all(|log| log.durable_end() > 0));
        testkit::waits::until_other_threads_sleep();
        let (sleeps, busy) = activity();
        // This waits for nothing. It gives any timers fifty chances to fire.
        std::thread::sleep(Duration::from_millis(500));
        let (sleeps_after, busy_after) = activity();
        let (woken, busy) = (sleeps_after.saturating_sub(sleeps), busy_after.saturating_sub(busy));
        println!("{} idle logs: {woken} wake-ups, {:.3} % of a core", logs.len(), busy as f64 / 5e6);
        // If each log had a timer, there would be 10,000 wake-ups. Some wake-ups are allowed,
        // because a few idle threads may wake up to exit.
        assert!(woken < 100, "{woken} times");
    });
}
