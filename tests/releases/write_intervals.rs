//! Writes logs with write-through, queues with an interval, and a queue on a small disk, with a
//! release's own library. `make` builds it, and passes a filesystem of 2 MiB as the second argument.
//!
//! It ends without closing the directories `killed*`, whose last calls are not synced.
//! `recovery/tests/releases/intervals.rs` reads them all.

use std::path::Path;
use std::time::Duration;

use stonelog::{Durability, Log, Options, PushOptions, Queue, QueueOptions, ReadMode};

const HOUR: Duration = Duration::from_secs(3600);

/// The same as in `data.rs`.
fn record(offset: u64) -> String {
    let length = if offset < 96 { 48 } else { 12 + offset % 40 };
    format!("{:.<1$}", format!("record {offset}"), length as usize)
}

/// Has 2000 records, which makes it busy enough to append through a map where that is allowed.
fn write_log(directory: &Path, mode: ReadMode) -> Log {
    let options = Options::new().durability(Durability::Manual).write_through(true).read_mode(mode);
    let log = options.segment_bytes(1 << 16).open(directory).unwrap();
    for offset in 0..2000 {
        log.append(record(offset)).unwrap();
        if offset == 100 {
            log.sync().unwrap();
        }
    }
    assert!(log.durable_end() < 2000);
    log
}

/// The file `NAME.note` gets the queue's identity, and the time in milliseconds.
fn note(directory: &Path, queue: &Queue) {
    let millis = std::time::UNIX_EPOCH.elapsed().unwrap().as_millis();
    let text = format!("{} {millis}", queue.identity().unwrap());
    std::fs::write(directory.with_extension("note"), text).unwrap();
}

/// Each job names its state. Only the pushes of the first five are synced.
fn write_queue(directory: &Path, is_shared: bool) -> [Option<Queue>; 2] {
    let options = QueueOptions::new().durability(Durability::Interval(HOUR)).backoff(HOUR, HOUR);
    let owner = is_shared.then(|| options.clone().shared(true).open(directory).unwrap());
    let queue = options.shared(is_shared).open(directory).unwrap();
    let take = || queue.take(Duration::ZERO).unwrap().unwrap();

    queue.push_batch(["done", "set aside", "pausing", "running", "synced"]).unwrap();
    queue.sync().unwrap();
    take().ack().unwrap();
    take().set_aside("no such address").unwrap();
    take().fail("the shop is down").unwrap();
    std::mem::forget(take());
    queue.push_with("reminder", &PushOptions::new().delay(48 * HOUR)).unwrap();
    queue.cancel([queue.push("cancelled").unwrap()]).unwrap();
    queue.push_with("urgent", &PushOptions::new().priority(9).key("once")).unwrap();
    queue.push("unsynced").unwrap();
    note(directory, &queue);
    [owner, Some(queue)]
}

/// Has the jobs 0..600, of which the first 100 are done. Its checkpoints store its segment size.
fn write_small_queue(directory: &Path) {
    let queue = Queue::open(directory).unwrap();
    for id in 0..600 {
        let mut job = record(id).into_bytes();
        job.resize(1000, 0);
        queue.push(job).unwrap();
    }
    (0..100).for_each(|_| queue.take(Duration::ZERO).unwrap().unwrap().ack().unwrap());
    queue.close().unwrap();
}

fn main() {
    let arguments: Vec<String> = std::env::args().collect();
    let (home, small_disk) = (Path::new(&arguments[1]), Path::new(&arguments[2]));
    write_small_queue(&small_disk.join("queue"));

    let (logs, queues) = (home.join("logs"), home.join("queues"));
    std::fs::create_dir_all(&logs).unwrap();
    std::fs::create_dir_all(&queues).unwrap();
    write_log(&logs.join("closed"), ReadMode::Mapped).close().unwrap();
    let _mapped = write_log(&logs.join("killed-mapped"), ReadMode::Mapped);
    let _buffered = write_log(&logs.join("killed-buffered"), ReadMode::Buffered);

    for queue in write_queue(&queues.join("closed"), false).into_iter().flatten() {
        queue.close().unwrap();
    }
    let _alone = write_queue(&queues.join("killed"), false);
    let _shared = write_queue(&queues.join("killed-shared"), true);
    // The golden files cannot hold a socket.
    std::fs::remove_file(queues.join("killed-shared/sharing/socket")).unwrap();
    std::process::exit(0);
}
