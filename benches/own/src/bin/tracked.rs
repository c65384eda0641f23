//! Measures a queue beside many tracked jobs: `tracked [JOBS [KIND]]`. It needs Linux.
//!
//! Each row has a process of its own, so that its memory shows. The traffic lasts until the resident jobs have
//! moved several times. Jobs have 128 bytes, and 500 of them share a sync.

use std::io::{BufRead, BufReader};
use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::task::{Context, Poll, Wake, Waker};
use std::time::{Duration, Instant};

use stonelog::{PushOptions, Queue, QueueOptions};
use stonelog_benches::home;

const JOB: [u8; 128] = [7; 128];
const BATCH: usize = 500;
const TAKEOVERS: usize = 8;
const DAY_SECONDS: u64 = 24 * 60 * 60;
/// The resident jobs have a delay, or a key and a low priority, or all three.
const KINDS: [&str; 3] = ["delayed", "labelled", "both"];

fn options() -> QueueOptions {
    QueueOptions::new().max_tracked_jobs(2_000_000)
}

fn resident(kind: &str, number: usize) -> PushOptions {
    let random = (number as u64).wrapping_mul(0x9E37_79B9_7F4A_7C15) >> 20;
    let mut options = PushOptions::new();
    if kind != "labelled" {
        options = options.delay(Duration::from_secs(DAY_SECONDS + random % (90 * DAY_SECONDS)));
    }
    if kind != "delayed" {
        options = options.priority(-((random % 10) as i8)).key(format!("reminder {number}"));
    }
    options
}

fn own_count(file: &str, name: &str) -> f64 {
    let text = std::fs::read_to_string(format!("/proc/self/{file}")).unwrap();
    let rest = text.lines().find_map(|line| line.strip_prefix(name)).unwrap();
    rest.split_whitespace().next().unwrap().parse().unwrap()
}

#[derive(Default)]
struct Calls {
    total: Duration,
    longest: Duration,
}

impl Calls {
    fn time<T>(&mut self, call: impl FnOnce() -> T) -> T {
        let start = Instant::now();
        let result = call();
        self.total += start.elapsed();
        self.longest = self.longest.max(start.elapsed());
        result
    }

    fn thousands_a_second(&self, jobs: usize) -> f64 {
        jobs as f64 / self.total.as_secs_f64() / 1000.0
    }
}

struct Unpark(std::thread::Thread);

impl Wake for Unpark {
    fn wake(self: Arc<Self>) {
        self.0.unpark();
    }
}

/// A batch takes no key, so this starts single pushes together.
fn push_each(queue: &Queue, options: &[PushOptions]) {
    let waker = Waker::from(Arc::new(Unpark(std::thread::current())));
    let mut context = Context::from_waker(&waker);
    let mut pushes: Vec<_> = options.iter().map(|it| Box::pin(queue.push_with_async(JOB, it))).collect();
    let is_pending = |poll: Poll<stonelog::Result<_>>| poll.map(Result::unwrap).is_pending();
    pushes.retain_mut(|push| is_pending(push.as_mut().poll(&mut context)));
    for mut push in pushes.into_iter().rev() {
        while is_pending(push.as_mut().poll(&mut context)) {
            std::thread::park();
        }
    }
}

/// Returns the times of the pushes, and those of the takes and acknowledgements.
fn traffic(queue: &Queue, kind: &str, jobs: usize) -> (Calls, Calls) {
    let options = PushOptions::new().priority(i8::from(kind != "delayed"));
    let mut pushes = Calls::default();
    let mut takes = Calls::default();
    for _ in 0..jobs / BATCH {
        pushes.time(|| queue.push_batch_with([&JOB; BATCH], &options)).unwrap();
        let taken = takes.time(|| queue.take_batch(BATCH, usize::MAX, Duration::ZERO)).unwrap();
        assert_eq!(taken.len(), BATCH);
        takes.time(|| queue.ack_batch(taken)).unwrap();
    }
    (pushes, takes)
}

fn this_program() -> Command {
    Command::new(std::env::current_exe().unwrap())
}

/// Kills owners at different distances from their last listing.
fn takeovers(directory: &Path, kind: &str, residents: usize) -> Calls {
    let mut calls = Calls::default();
    for _ in 0..TAKEOVERS {
        let mut command = this_program();
        command.arg("own").arg(directory).stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut owner = command.spawn().unwrap();
        BufReader::new(owner.stdout.take().unwrap()).read_line(&mut String::new()).unwrap();
        let queue = options().shared(true).open(directory).unwrap();
        traffic(&queue, kind, residents / TAKEOVERS);
        owner.kill().unwrap();
        assert_eq!(calls.time(|| queue.stats()).unwrap().waiting, residents as u64);
        owner.wait().unwrap();
    }
    calls
}

fn row(residents: usize, kind: &str) {
    let home = home();
    let queue = options().open(home.path()).unwrap();
    traffic(&queue, kind, 20 * BATCH);
    let empty_kib = own_count("status", "RssAnon:");
    let mut fills = Calls::default();
    for first in (0..residents).step_by(BATCH) {
        let options = Vec::from_iter((first..residents).take(BATCH).map(|number| resident(kind, number)));
        fills.time(|| push_each(&queue, &options));
    }
    let jobs = 3 * residents.max(300_000);
    let written_before = own_count("io", "wchar:");
    let (pushes, takes) = traffic(&queue, kind, jobs);
    let written = (own_count("io", "wchar:") - written_before) / jobs as f64;
    let memory = (own_count("status", "RssAnon:") - empty_kib) / 1024.0;
    drop(queue);
    let takeovers = takeovers(home.path(), kind, residents);
    println!(
        "{residents:>9} {kind:>8} {:>8.0} {:>8.0} {:>8.0} {:>10} {written:>11.0} {memory:>6.1} {:>9} {:>6}",
        fills.thousands_a_second(residents).max(0.0),
        pushes.thousands_a_second(jobs),
        takes.thousands_a_second(jobs),
        fills.longest.max(pushes.longest).max(takes.longest).as_millis(),
        takeovers.total.as_millis() / TAKEOVERS as u128,
        takeovers.longest.as_millis(),
    );
}

fn table(sizes: &[&str]) {
    println!("                   thousands of jobs a second    longest     written memory     takeover, ms");
    println!("residents     kind     fill     push take+ack   call, ms bytes a job    MiB      mean   most");
    for kind in KINDS {
        for size in sizes {
            assert!(this_program().args([size, kind]).status().unwrap().success());
        }
    }
}

fn main() {
    let arguments = Vec::from_iter(std::env::args().skip(1));
    match Vec::from_iter(arguments.iter().map(String::as_str))[..] {
        [] => table(&["0", "100000", "1000000"]),
        [size] => table(&[size]),
        ["own", directory] => {
            let _queue = options().shared(true).open(directory).unwrap();
            println!("open");
            std::io::stdin().read_line(&mut String::new()).unwrap();
        }
        [size, kind] if KINDS.contains(&kind) => row(size.parse().unwrap(), kind),
        _ => panic!("usage: tracked [JOBS [KIND]], with a kind of {KINDS:?}"),
    }
}
