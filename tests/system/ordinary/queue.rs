//! A real process uses a queue on a small real disk, and is killed again and again.

use std::collections::BTreeSet;
use std::fs::File;
use std::io::{BufRead, BufReader, PipeWriter, Write};
use std::os::unix::fs::{MetadataExt, chown};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use rustix::process::{Pid, Signal, WaitOptions, kill_process, waitpid};
use stonelog::disk::{Disk, SimDisk};
use stonelog::internals::SimInternals;
use stonelog::{Durability, Error, Job, Log, Queue, QueueOptions, WhenFull};
use testkit::alone::alone;
use testkit::dice::Dice;

use super::filesystem::{self, Filesystem};
use super::forked::{fork, wait};
use super::warnings;

const MIB: u64 = 1 << 20;

fn options(max_bytes: u64) -> QueueOptions {
    QueueOptions::new().max_bytes(max_bytes, WhenFull::Refuse).max_attempts(u32::MAX)
}

fn open(place: &Path, max_bytes: u64) -> Queue {
    options(max_bytes).open(place.join("queue")).unwrap()
}

/// The space that a directory takes, as `du` counts it.
fn used(path: &Path) -> u64 {
    let inside = std::fs::read_dir(path).into_iter().flatten().map(|entry| used(&entry.unwrap().path()));
    let blocks = match path.metadata() {
        // An open queue deletes its old segments in the background.
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => 0,
        status => status.unwrap().blocks(),
    };
    inside.sum::<u64>() + blocks * 512
}

/// Pushes faster than it works, so that the queue is mostly full. Tells each step through `pipe`.
fn work(queue: &Queue, mut pipe: &PipeWriter, seed: u64) {
    let mut dice = Dice::new(seed);
    let mut tell = |what: &str, id: u64| pipe.write_all(format!("{what} {id}\n").as_bytes()).unwrap();
    loop {
        for _ in 0..2 {
            match queue.push(vec![7; dice.roll(30_000) as usize]) {
                Ok(id) => tell("pushed", id),
                Err(Error::QueueFull { .. } | Error::NoSpace { .. }) => tell("full", 0),
                Err(error) => panic!("{error}"),
            }
        }
        let Some(job) = queue.take(Duration::ZERO).unwrap() else { continue };
        let id = job.id();
        tell("taken", id);
        assert!(job.iter().all(|byte| *byte == 7));
        if dice.roll(4) > 0 {
            tell("ending", id);
            job.ack().unwrap();
            tell("ended", id);
        }
    }
}

fn kill_often(place: &Path, max_bytes: u64) {
    kill_with(place, max_bytes, Durability::Always, testkit::size(15, 300));
}

fn kill_with(place: &Path, max_bytes: u64, durability: Durability, lives: u64) {
    let mut dice = Dice::new(max_bytes);
    let mut unfinished = BTreeSet::new();
    let mut ending = BTreeSet::new();
    let mut ended = BTreeSet::new();
    let mut refusals = 0;
    for life in 0..lives {
        let (reader, writer) = std::io::pipe().unwrap();
        let child = fork(|| {
            let queue = &options(max_bytes).durability(durability).open(place.join("queue")).unwrap();
            let writer = &writer;
            std::thread::scope(|scope| {
                for thread in 0..3 {
                    scope.spawn(move || {
                        let _ = std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| {
                            work(queue, writer, life * 3 + thread)
                        }));
                        std::process::abort();
                    });
                }
            });
        });
        drop(writer);
        let child = Pid::from_raw(child).unwrap();
        let last_line = dice.roll(600);
        for (number, line) in (0..).zip(BufReader::new(reader).lines().map(Result::unwrap)) {
            if number == last_line {
                kill_process(child, Signal::KILL).unwrap();
            }
            let (what, id) = line.split_once(' ').unwrap();
            let id: u64 = id.parse().unwrap();
            match what {
                "pushed" => assert!(unfinished.insert(id), "the id {id} is used twice"),
                "taken" => assert!(!ended.contains(&id), "job {id} was acknowledged, and has come again"),
                "ending" => drop(ending.insert(id)),
                "ended" => drop(ended.insert(id)),
                _ => refusals += 1,
            }
        }
        let (_, status) = waitpid(Some(child), WaitOptions::empty()).unwrap().unwrap();
        assert_eq!(status.terminating_signal(), Some(Signal::KILL.as_raw()));
        assert!(used(&place.join("queue")) <= max_bytes, "{} bytes", used(&place.join("queue")));
    }
    assert!(refusals > 0 && ended.len() > 100, "{refusals} refusals, {} jobs", ended.len());

    // Another program takes the rest of the disk.
    let mut filler = File::create(place.join("filler")).unwrap();
    let queue = open(place, max_bytes);
    while filler.write_all(&[1; 1024]).and_then(|()| filler.sync_all()).is_ok() {
        let _ = filler.write_all(&[1; 1 << 16]);
    }
    while let Some(job) = queue.take(Duration::ZERO).unwrap() {
        assert!(!ended.contains(&job.id()), "{job:?} was acknowledged, and has come again");
        unfinished.remove(&job.id());
        job.ack().unwrap();
    }
    assert_eq!(unfinished.difference(&ending).collect::<Vec<_>>(), [&0; 0], "these jobs are lost");
    let stats = queue.stats().unwrap();
    assert_eq!([stats.lost, stats.uncounted_losses], [0, 0]);
}

#[test]
fn a_queue_keeps_its_size_and_its_jobs_across_kills() {
    if testkit::skips_slow_test() {
        return;
    }
    filesystem::on(Filesystem::Ext4, 8, |place| kill_often(place, MIB));
}

#[test]
fn a_queue_keeps_its_jobs_across_kills_on_a_full_disk() {
    filesystem::on(Filesystem::Tmpfs, 6, |place| kill_often(place, u64::MAX));
}

#[test]
fn a_queue_with_an_interval_keeps_its_jobs_across_kills() {
    let durability = Durability::Interval(Duration::from_secs(3600));
    filesystem::on(Filesystem::Tmpfs, 6, |place| {
        kill_with(place, u64::MAX, durability, testkit::size(15, 1000))
    });
}

#[test]
fn a_queue_with_an_interval_keeps_its_size_across_kills() {
    if testkit::skips_slow_test() {
        return;
    }
    let durability = Durability::Interval(Duration::from_secs(3600));
    filesystem::on(Filesystem::Ext4, 8, |place| kill_with(place, MIB, durability, testkit::size(15, 300)));
}

#[test]
fn a_forked_child_gets_errors_and_harms_nothing() {
    alone(|place| {
        let queue = open(place, MIB);
        queue.push_batch(["first", "second"]).unwrap();
        let mut inherited = Some((queue.take(Duration::ZERO).unwrap().unwrap(), queue));
        wait(fork(|| {
            let (job, queue) = inherited.take().unwrap();
            assert!(matches!(queue.push("child"), Err(Error::Forked { .. })));
            assert!(matches!(queue.take(Duration::MAX), Err(Error::Forked { .. })));
            assert!(matches!(job.ack(), Err(Error::Forked { .. })));
            drop(queue);
            assert!(matches!(Queue::open(place.join("queue")), Err(Error::Locked { .. })));
        }));
        let (job, queue) = inherited.unwrap();
        job.ack().unwrap();
        assert_eq!(queue.stats().unwrap().waiting, 1);
    });
}

fn ready(queue: &Queue) -> impl Iterator<Item = Job> {
    std::iter::from_fn(|| queue.take(Duration::ZERO).unwrap())
}

/// Pushes batches and then single jobs, until there is no room. Returns their number.
fn fill(queue: &Queue, length: usize, batch: usize) -> usize {
    let mut jobs = 0;
    for count in [batch, 1] {
        let error = loop {
            match queue.push_batch(vec![vec![7; length]; count]) {
                Ok(_) => jobs += count,
                Err(error) => break error,
            }
        };
        assert!(matches!(error, Error::QueueFull { .. } | Error::NoSpace { .. }), "{error}");
    }
    jobs
}

/// Many workers share the syncs.
fn drain(queue: &Queue) -> usize {
    std::thread::scope(|scope| {
        let work = || ready(queue).map(|job| job.ack().unwrap()).fold(0, |count, ()| count + 1);
        let workers = [(); 16].map(|()| scope.spawn(work));
        workers.into_iter().map(|worker| worker.join().unwrap()).sum()
    })
}

fn drain_tiny_jobs(place: &Path) {
    let queue = Queue::open(place.join("queue")).unwrap();
    let jobs = fill(&queue, 11, 100);
    assert!(jobs > 10_000, "{jobs}");
    assert_eq!(drain(&queue), jobs);
    queue.push("it goes on").unwrap();
}

#[test]
fn tiny_jobs_drain_from_a_full_tmpfs() {
    if testkit::skips_slow_test() {
        return;
    }
    filesystem::on(Filesystem::Tmpfs, 12, |place| drain_tiny_jobs(place));
}

#[test]
fn tiny_jobs_drain_from_a_full_ext4() {
    if testkit::skips_slow_test() {
        return;
    }
    filesystem::on(Filesystem::Ext4, testkit::size(8, 16), |place| drain_tiny_jobs(place));
}

fn retry_small_jobs_before_large_ones(place: &Path) {
    for max_bytes in [4 * MIB, u64::MAX].repeat(testkit::size(1, 10)) {
        let queue = open(place, max_bytes);
        queue.push_batch([[7; 100]; 500]).unwrap();
        let large = fill(&queue, 250_000, 1);
        for _ in 0..30 {
            let small: Vec<Job> = ready(&queue).take(500).collect();
            small.into_iter().for_each(|job| job.retry_after(Duration::ZERO).unwrap());
        }
        assert!(large > 3 && used(&place.join("queue")) <= max_bytes, "{large} large jobs");
        assert_eq!(drain(&queue), 500 + large);
        drop(queue);
        std::fs::remove_dir_all(place.join("queue")).unwrap();
    }
}

#[test]
fn retried_jobs_drain_on_tmpfs() {
    filesystem::on(Filesystem::Tmpfs, 8, |place| retry_small_jobs_before_large_ones(place));
}

#[test]
fn retried_jobs_drain_on_ext4() {
    if testkit::skips_slow_test() {
        return;
    }
    filesystem::on(Filesystem::Ext4, 12, |place| retry_small_jobs_before_large_ones(place));
}

#[test]
fn a_script_of_root_leaves_the_files_to_their_owner() {
    const SERVICE: u32 = 4321;
    let place = tempfile::tempdir().unwrap();
    if place.path().metadata().unwrap().uid() != 0 {
        return testkit::skip("root", "the queue must belong to another user");
    }
    let files = || std::fs::read_dir(place.path()).unwrap().map(|entry| entry.unwrap().path());
    QueueOptions::new().file_mode(0o640).open(place.path()).unwrap().push("job").unwrap();
    files().for_each(|file| chown(file, Some(SERVICE), Some(SERVICE)).unwrap());
    Queue::open(place.path()).unwrap().push(vec![7; 2 << 20]).unwrap();
    for file in files().filter(|file| !file.ends_with("LOCK")) {
        let status = file.metadata().unwrap();
        assert_eq!(
            (status.uid(), status.gid(), status.mode() & 0o777),
            (SERVICE, SERVICE, 0o640),
            "{file:?}"
        );
    }
}

/// Options on a disk whose clock stands still.
fn simulated() -> (SimDisk, QueueOptions) {
    let disk = SimDisk::new(1);
    disk.set_tick_millis(0);
    (disk.clone(), QueueOptions::new().disk(Arc::new(disk)))
}

#[test]
fn dropped_jobs_warn_once_a_minute() {
    alone(|_| {
        let warnings = warnings::count("drops its oldest jobs");
        let (disk, options) = simulated();
        let queue = options.max_bytes(MIB, WhenFull::DropOldest).open("/queue").unwrap();
        for minute in 1..=2 {
            (0..200).for_each(|_| assert!(queue.push([7; 10_000]).is_ok()));
            assert_eq!(warnings(), minute);
            disk.set_now_millis(disk.now_millis() + 60_000);
        }
    });
}

#[test]
fn a_queue_that_is_full_of_failed_jobs_warns() {
    alone(|_| {
        let warnings = warnings::count("discard_failed to make room");
        let options = simulated().1.max_attempts(1).max_bytes(MIB, WhenFull::Wait(Duration::from_millis(1)));
        let queue = options.open("/queue").unwrap();
        fill(&queue, 10_000, 1);
        assert_eq!(warnings(), 0);
        ready(&queue).for_each(drop);
        (0..3).for_each(|_| assert!(queue.push([7; 60_000]).is_err()));
        assert_eq!(warnings(), 1);
    });
}

#[test]
fn jobs_that_wait_behind_too_many_delayed_ones_warn() {
    alone(|_| {
        let warnings = warnings::count("running, delayed or failed");
        let queue = simulated().1.open("/queue").unwrap();
        queue.push_batch(vec![""; 100_000]).unwrap();
        ready(&queue).for_each(|job| job.retry_after(Duration::from_secs(60)).unwrap());
        assert_eq!(warnings(), 0);
        queue.push("ready").unwrap();
        (0..3).for_each(|_| assert_eq!(ready(&queue).count(), 0));
        assert_eq!(warnings(), 1);
    });
}

#[test]
fn a_foreign_record_warns_once() {
    alone(|place| {
        let warnings = warnings::count("no queue has written");
        open(place, MIB).push("job").unwrap();
        // Without this value, a log appends as earlier releases did.
        Log::open(place.join("queue")).unwrap().remove_meta("queue/version-5").unwrap();
        Log::open(place.join("queue")).unwrap().append("by mistake").unwrap();
        (0..2).for_each(|_| assert_eq!(open(place, MIB).stats().unwrap().waiting, 1));
        assert_eq!(warnings(), 1);
    });
}
