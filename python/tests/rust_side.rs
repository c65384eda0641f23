//! The Rust program of `test_rust.py`. It turns the jobs in `queue` into records of `log`, and the earlier
//! records into jobs.

use std::time::Duration;

use stonelog::{Log, Queue};

fn main() -> stonelog::Result<()> {
    let log = Log::open("log")?;
    let queue = Queue::open("queue")?;
    let records = log.records(..).collect::<stonelog::Result<Vec<_>>>()?;
    while let Some(job) = queue.take(Duration::ZERO)? {
        log.append(&*job)?;
        job.ack()?;
    }
    queue.push_batch(records)?;
    Ok(())
}
