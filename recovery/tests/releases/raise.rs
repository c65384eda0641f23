//! An opening raises the queue of every release to version 5. The queue drains on a full disk all the same, also
//! after a crash during the raise. A look from outside changes nothing.

use std::fs;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use stonelog::disk::sim::{Fault, FaultError, Loss, Operation};
use stonelog::disk::{Disk, SimDisk};
use stonelog::internals::SimInternals;
use stonelog::internals::{OutsideJobs, open_for_operator, queue_report};
use stonelog::{JobState, Queue, QueueOptions, WhenFull};
use testkit::common::{after, killed};

use crate::data::{since, unpack};
use crate::queues::load;

const DIRECTORY: &str = "/queue";
const SHORT_QUEUES: [&str; 2] = ["closed", "killed"];
const FULL_QUEUES: [&str; 3] = ["full", "killed-full", "killed-full-tiny"];
/// No stored job has a longer delay.
const WEEK_MILLIS: u64 = 7 * 24 * 3_600_000;

/// The id and the bytes of each job that has not failed.
type Jobs = Vec<(u64, Vec<u8>)>;

struct Stored {
    /// It has no free byte.
    disk: SimDisk,
    options: QueueOptions,
    jobs: Jobs,
}

impl Stored {
    fn load(directory: &Path, millis: &str, options: QueueOptions) -> Stored {
        let disk = load(directory, millis.parse().unwrap());
        fill(&disk);
        let jobs = OutsideJobs::new(Arc::new(disk.clone()), Path::new(DIRECTORY), None).map(Result::unwrap);
        let jobs = jobs.filter(|job| job.state != JobState::Failed).map(|job| (job.id, job.bytes));
        let jobs = Jobs::from_iter(jobs);
        assert!(!jobs.is_empty());
        Stored { disk, options, jobs }
    }

    fn open_on(&self, disk: &SimDisk) -> Queue {
        self.options.clone().disk(Arc::new(disk.clone())).open(DIRECTORY).unwrap()
    }

    fn drain_on(&self, disk: &SimDisk) {
        self.drain(&self.open_on(disk), disk);
    }

    fn drain(&self, queue: &Queue, disk: &SimDisk) {
        disk.set_now_millis(disk.now_millis() + WEEK_MILLIS);
        let mut finished = Jobs::new();
        while let Some(job) = queue.take(Duration::ZERO).unwrap() {
            finished.push((job.id(), job.to_vec()));
            job.ack().unwrap();
        }
        finished.sort();
        assert!(finished == self.jobs, "{} of {} jobs", finished.len(), self.jobs.len());
        queue.close().unwrap();
    }
}

fn fill(disk: &SimDisk) {
    disk.set_capacity(Some(disk.used_bytes()));
}

fn version(disk: &SimDisk) -> u8 {
    disk.read_file("/queue/MANIFEST").unwrap()[8]
}

/// Runs `test` with these unshared queues of each release, and with its shared one.
fn with_each_queue(names: &[&str], test: impl Fn(&Stored)) {
    for release in since("754884cf") {
        let home = unpack(&format!("{release}-queues"), "queues");
        for name in names {
            println!("{release}: {name}");
            let directory = home.path().join(name);
            let note = fs::read_to_string(directory.with_extension("pushed")).unwrap();
            let options = QueueOptions::new().max_bytes(1 << 20, WhenFull::Refuse).max_attempts(2);
            test(&Stored::load(&directory, note.split_once(' ').unwrap().1, options));
        }
    }
    for release in since("993eb8ce") {
        println!("{release}: shared");
        let home = unpack(&format!("{release}-shared"), "shared");
        let millis = fs::read_to_string(home.path().join("queue.millis")).unwrap();
        // A simulated disk has no other processes.
        fs::remove_dir_all(home.path().join("queue/sharing")).unwrap();
        test(&Stored::load(&home.path().join("queue"), &millis, QueueOptions::new().shared(true)));
    }
}

#[test]
fn an_old_queue_is_raised_and_drains_on_a_full_disk() {
    with_each_queue(&[&SHORT_QUEUES[..], &FULL_QUEUES].concat(), |stored| {
        stored.drain_on(&stored.disk);
        assert_eq!(version(&stored.disk), 5);
    });
}

#[test]
fn an_old_queue_drains_on_a_full_disk_after_any_crash_of_its_raise() {
    with_each_queue(&SHORT_QUEUES, |stored| {
        stored.disk.record_moments(true);
        let _queue = stored.open_on(&stored.disk);
        let moments = stored.disk.take_moments();
        stored.disk.record_moments(false);
        for moment in moments {
            let power_cuts = [Loss::LoseAll, Loss::Seeded(moment.mutation)].map(|it| after(&moment.disk, it));
            for disk in power_cuts.into_iter().chain([killed(&moment.disk)]) {
                stored.drain_on(&disk);
                assert_eq!(version(&disk), 5, "at change {}", moment.mutation);
            }
        }
    });
}

/// Another program can take the space of the new MANIFEST while the opening writes it.
#[test]
fn an_old_queue_drains_without_its_raise_and_is_raised_later() {
    with_each_queue(&["closed"], |stored| {
        let open_unraised = |first: u64| {
            let disk = stored.disk.fork();
            for nth in first..first + 2 {
                disk.inject(Fault::Error {
                    operation: Operation::Write,
                    nth,
                    error: FaultError::StorageFull,
                });
            }
            let queue = stored.options.clone().disk(Arc::new(disk.clone())).open(DIRECTORY).ok()?;
            disk.clear_faults();
            (version(&disk) < 5).then_some((disk, queue))
        };
        let (disk, queue) = (1..30).find_map(open_unraised).expect("an opening goes on without the raise");
        stored.drain(&queue, &disk);
        drop(queue);
        stored.open_on(&disk).close().unwrap();
        assert_eq!(version(&disk), 5);
    });
}

#[test]
fn a_look_leaves_an_old_queue_as_it_is_and_an_operator_raises_it() {
    with_each_queue(&SHORT_QUEUES, |stored| {
        let disk: Arc<dyn Disk> = Arc::new(stored.disk.clone());
        let report = || queue_report(disk.clone(), Path::new(DIRECTORY)).unwrap().unwrap();
        let mutations = stored.disk.mutations();
        let before = report();
        OutsideJobs::new(disk.clone(), Path::new(DIRECTORY), None).get(1).unwrap().unwrap();
        assert_eq!(stored.disk.mutations(), mutations);

        open_for_operator(disk.clone(), Path::new(DIRECTORY)).unwrap().close().unwrap();
        assert_eq!((version(&stored.disk), report().settings), (5, before.settings));
        stored.drain_on(&stored.disk);
    });
}
