//! A program drops its last handle, and unmounts the disk. So no background thread may have a file open then.

use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use stonelog::internals::JournalInternals;
use stonelog::{Options, Queue};
use testkit::alone::alone;
use testkit::mounted::open_files_in;

const ROUNDS: usize = 60;

/// Busy threads make the background threads late.
fn check_rounds(place: &Path, use_and_drop: impl Fn(&Path, usize)) {
    let is_over = AtomicBool::new(false);
    let left_open = std::thread::scope(|scope| {
        for _ in 0..2 {
            scope.spawn(|| {
                while !is_over.load(Ordering::Relaxed) {
                    std::hint::spin_loop();
                }
            });
        }
        let mut rounds = (0..ROUNDS).map(|round| {
            use_and_drop(&place.join(round.to_string()), round);
            open_files_in(place)
        });
        let left_open =
            std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| rounds.find(|files| !files.is_empty())));
        is_over.store(true, Ordering::Relaxed);
        left_open
    });
    assert_eq!(left_open.unwrap(), None);
}

#[test]
fn a_journal_that_is_dropped_during_a_checkpoint_has_no_open_file() {
    alone(|place| {
        check_rounds(place, |directory, round| {
            std::fs::create_dir(directory).unwrap();
            // A checkpoint begins after 8 KiB.
            let journal = Options::new().segment_bytes(4096).open_journal(directory.join("journal")).unwrap();
            journal.share_always();
            let log = Options::new().journal(&journal).open(directory.join("log")).unwrap();
            for _ in 0..8 + round % 8 {
                log.append([7; 3000]).unwrap();
            }
        });
    });
}

#[test]
fn a_queue_that_is_dropped_after_a_job_has_no_open_file() {
    alone(|place| {
        check_rounds(place, |directory, round| {
            let queue = Queue::open(directory).unwrap();
            queue.push("job").unwrap();
            drop(queue.take(Duration::ZERO).unwrap().unwrap());
            std::thread::sleep(Duration::from_micros(round as u64));
        });
    });
}
