//! Writes the golden queues of a release, with that release's own library. `make` builds and runs it.
//!
//! It ends without closing the queues `killed*`. `recovery/tests/releases/queues.rs` reads them all.

use std::path::Path;
use std::time::Duration;

use stonelog::{Error, Queue, QueueOptions, WhenFull};

const DAY: Duration = Duration::from_secs(24 * 3600);

/// A job has its id, and then zeros.
fn job(id: u64, bytes: usize) -> Vec<u8> {
    let mut job = id.to_le_bytes().to_vec();
    job.resize(bytes, 0);
    job
}

/// Job 0 is done, 1 has failed, 2 is delayed, and 3 runs. Then pushes until the queue is full, or has had
/// `most` jobs. The file `NAME.pushed` gets their number, and the time in milliseconds.
fn write(directory: &Path, bytes: usize, most: u64) -> Queue {
    let options = QueueOptions::new().max_bytes(1 << 20, WhenFull::Refuse).max_attempts(2);
    let queue = options.open(directory).unwrap();
    let take = || queue.take(Duration::ZERO).unwrap().unwrap();
    let mut pushed = queue.push_batch((0..4).map(|id| job(id, bytes))).unwrap().end;
    take().ack().unwrap();
    take().retry_after(Duration::ZERO).unwrap();
    take().retry_after(Duration::ZERO).unwrap();
    take().retry_after(DAY).unwrap();
    std::mem::forget(take());
    while pushed < most {
        match queue.push(job(pushed, bytes)) {
            Err(Error::QueueFull { .. }) => break,
            id => pushed = id.unwrap() + 1,
        }
    }
    let millis = std::time::UNIX_EPOCH.elapsed().unwrap().as_millis();
    std::fs::write(directory.with_extension("pushed"), format!("{pushed} {millis}")).unwrap();
    queue
}

fn main() {
    let queues = Path::new(&std::env::args().nth(1).unwrap()).join("queues");
    std::fs::create_dir_all(&queues).unwrap();
    write(&queues.join("closed"), 100, 20).close().unwrap();
    write(&queues.join("full"), 5000, u64::MAX).close().unwrap();
    let _open = [
        write(&queues.join("killed"), 100, 20),
        write(&queues.join("killed-full"), 5000, u64::MAX),
        write(&queues.join("killed-full-tiny"), 2, u64::MAX),
    ];
    std::process::exit(0);
}
