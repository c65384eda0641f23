//! Uses a log with the default options on a filesystem that is smaller than one segment.

use std::path::Path;

use stonelog::{Log, Options, QueueOptions, Retention};

use super::filesystem::{self, Filesystem};

const MIB: u64 = 1 << 20;
static RECORD: [u8; 64 << 10] = [7; 64 << 10];

fn bytes_in(directory: &Path) -> u64 {
    let files = std::fs::read_dir(directory).unwrap();
    files.map(|file| file.unwrap().metadata().map_or(0, |file| file.len())).sum()
}

fn run_a_queue(place: &Path) {
    let log = Log::open(place.join("log")).unwrap();
    let mut follower = log.follow(0);
    // Each round writes more than the disk holds.
    for backlog in [0, 3] {
        for _ in 0..800 {
            let offset = log.append(&RECORD[..]).unwrap();
            assert_eq!(follower.try_next().unwrap().unwrap().offset(), offset);
            log.truncate_front(offset + 1 - backlog).unwrap();
        }
    }
    assert!(log.segments()[0].id < 100, "{:?}", log.segments());
}

#[test]
fn a_queue_runs_on_a_small_disk() {
    filesystem::on(Filesystem::Tmpfs, 48, |place| run_a_queue(place));
}

#[test]
fn a_default_queue_holds_thousands_of_jobs_on_two_mebibytes() {
    filesystem::on(Filesystem::Tmpfs, 2, |place| {
        for is_shared in [false, true] {
            let queue = QueueOptions::new().shared(is_shared).open(place.join("queue")).unwrap();
            let mut jobs = 0;
            while queue.push_batch([[7; 100]; 10]).inspect_err(|it| assert!(it.is_no_space(), "{it}")).is_ok()
            {
                jobs += 10;
            }
            assert!(jobs > 5000, "{jobs}");
            while jobs > 0 {
                let batch = queue.take_batch(100, usize::MAX, std::time::Duration::MAX).unwrap();
                jobs -= batch.len();
                queue.ack_batch(batch).unwrap();
            }
        }
    });
}

fn fill_and_free(place: &Path) {
    let directory = place.join("log");
    for retention in [None, Some(Retention::new().max_records(40)), Some(Retention::new().max_bytes(4 * MIB))]
    {
        let mut log = Log::open(&directory).unwrap();
        let append = |log: &Log| log.append_batch([&RECORD; 4]).map(drop);
        assert!((0..).try_for_each(|_| append(&log)).unwrap_err().is_no_space());
        let end = log.offsets().end;
        if let Some(retention) = retention {
            drop(log);
            log = Options::new().retention(retention).open(&directory).unwrap();
            log.retain().unwrap();
            assert_eq!(log.records(end - 32..).map(Result::unwrap).count(), 32, "the newest records stay");
        } else {
            log.truncate_front(end).unwrap();
        }
        // These 16 MiB fit only if the space has come back.
        (0..64).for_each(|_| append(&log).unwrap());
        drop(log);
        std::fs::remove_dir_all(&directory).unwrap();
    }
}

#[test]
fn a_full_ext4_gets_its_space_back() {
    filesystem::on(Filesystem::Ext4, 32, |place| fill_and_free(place));
}

#[test]
fn a_full_tmpfs_gets_its_space_back() {
    filesystem::on(Filesystem::Tmpfs, 32, |place| fill_and_free(place));
}

#[test]
fn the_files_of_a_drained_log_go() {
    // On the large disk, the records are all in the active segment.
    filesystem::on(Filesystem::Tmpfs, 1024, |place| {
        let log = Log::open(place).unwrap();
        (0..320).for_each(|_| _ = log.append(&RECORD[..]).unwrap());
        assert_eq!(log.segments().len(), 1);
        log.truncate_front(320).unwrap();
        testkit::waits::until("the space is free", || bytes_in(place) < MIB);
        drop(log);
        assert_eq!(Log::open(place).unwrap().offsets(), 320..320);
        assert!(bytes_in(place) < MIB);
    });
}
