//! Writes the golden queues of version 5, with that release's own library. `make` builds and runs it.
//!
//! It closes only the queue `closed`. `recovery/tests/releases/labels.rs` reads them all.

use std::path::Path;
use std::time::Duration;

use stonelog::{PushOptions, Queue, QueueOptions, WhenFull};

const HOUR: Duration = Duration::from_secs(3600);
const DAY: Duration = Duration::from_secs(24 * 3600);

/// A job is also its key.
fn push(queue: &Queue, job: &str, priority: i8, delay: Duration) -> u64 {
    queue.push_with(job, &PushOptions::new().key(job).priority(priority).delay(delay)).unwrap().id
}

/// Fills the queue twice over. So it copies the earlier jobs, and lists them in parts.
fn pass_traffic(queue: &Queue) {
    for _ in 0..250 {
        queue.push([0; 9000]).unwrap();
        queue.take(Duration::ZERO).unwrap().unwrap().ack().unwrap();
    }
}

/// The file `NAME.millis` gets the time.
fn write(directory: &Path, is_shared: bool) -> Queue {
    let options = QueueOptions::new().shared(is_shared).max_bytes(1 << 20, WhenFull::Refuse);
    let queue = options.backoff(HOUR, HOUR).max_tracked_jobs(1000).open(directory).unwrap();
    let take = |job, priority| {
        push(&queue, job, priority, Duration::ZERO);
        queue.take(Duration::ZERO).unwrap().unwrap()
    };
    for number in 0..100 {
        push(&queue, &format!("reminder {number}"), (number % 3) as i8, (40 + 36 * number) * DAY);
    }
    take("failed", 9).set_aside("no such address").unwrap();
    take("pausing", 8).fail("the shop is down").unwrap();
    std::mem::forget(take("running", 7));
    let twice = take("twice", 2);
    let retried = twice.id();
    twice.set_aside("once").unwrap();
    pass_traffic(&queue);

    // The retried job loses its key to this one.
    push(&queue, "twice", 0, 31 * DAY);
    queue.retry_failed([retried]).unwrap();
    queue.run_now([push(&queue, "early", 1, 400 * DAY)]).unwrap();
    queue.cancel([push(&queue, "cancelled", 5, Duration::ZERO)]).unwrap();
    queue.push_with("last", &PushOptions::new().priority(-128)).unwrap();
    queue.push("plain").unwrap();
    let urgent = PushOptions::new().priority(127).key([0xFF; 255]);
    assert!(queue.push_with("urgent", &urgent).unwrap().is_new);
    assert!(!queue.push_with("finds the key", &urgent).unwrap().is_new);

    let millis = std::time::UNIX_EPOCH.elapsed().unwrap().as_millis();
    std::fs::write(directory.with_extension("millis"), millis.to_string()).unwrap();
    queue
}

fn main() {
    let queues = Path::new(&std::env::args().nth(1).unwrap()).join("queues");
    std::fs::create_dir_all(&queues).unwrap();
    write(&queues.join("closed"), false).close().unwrap();
    let _open = [write(&queues.join("killed"), false), write(&queues.join("killed-shared"), true)];
    // The golden files cannot hold a socket.
    std::fs::remove_file(queues.join("killed-shared/sharing/socket")).unwrap();
    std::process::exit(0);
}
