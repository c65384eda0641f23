//! A real process uses a queue on a small real disk, and is killed again and again.

use std::collections::BTreeSet;
use std::fs::File;
use std::io::{BufRead, BufReader, PipeWriter, Write};
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::time::Duration;

use rustix::process::{Pid, Signal, WaitOptions, kill_process, waitpid};
use stonelog::{Error, Queue, QueueOptions, WhenFull};
use testkit::alone::alone;
use testkit::dice::Dice;

use super::filesystem::{self, Filesystem};
use super::forked::{fork, wait};

const MIB: u64 = 1 << 20;

fn open(place: &Path, max_bytes: u64) -> Queue {
    let options = QueueOptions::new().max_bytes(max_bytes, WhenFull::Refuse).max_attempts(u32::MAX);
    options.open(place.join("queue")).unwrap()
}

/// The space that a directory takes, as `du` counts it.
fn used(path: &Path) -> u64 {
    let inside = std::fs::read_dir(path).into_iter().flatten().map(|entry| used(&entry.unwrap().path()));
    inside.sum::<u64>() + path.metadata().unwrap().blocks() * 512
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
    let mut dice = Dice::new(max_bytes);
    let mut unfinished = BTreeSet::new();
    let mut ending = BTreeSet::new();
    let mut ended = BTreeSet::new();
    let mut refusals = 0;
    for life in 0..testkit::size(15, 300) {
        let (reader, writer) = std::io::pipe().unwrap();
        let child = fork(|| {
            let queue = &open(place, max_bytes);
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
    filesystem::on(Filesystem::Ext4, 8, |place| kill_often(place, MIB));
}

#[test]
fn a_queue_keeps_its_jobs_across_kills_on_a_full_disk() {
    filesystem::on(Filesystem::Tmpfs, 6, |place| kill_often(place, u64::MAX));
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
