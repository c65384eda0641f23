//! Follows the log of another process as the consumer NAME, and prints each durable record.
//!
//! ```text
//! cargo run --release --example tail -- LOG_DIRECTORY NAME
//! ```
//! The example can run while the other process writes, crashes, and starts again. When you start
//! the example again, it continues after the last printed record. Retention keeps the records until
//! then. To end that, run `log-repair forget LOG_DIRECTORY NAME`.

use std::error::Error;
use std::io::Write;
use std::time::Duration;

use stonelog::Error::{Lost, OutOfRange};
use stonelog::Log;

fn main() -> Result<(), Box<dyn Error>> {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let [directory, name] = arguments.as_slice() else {
        return Err("usage: tail LOG_DIRECTORY NAME".into());
    };
    let log = Log::open_read_only(directory)?;
    let consumer = log.outside_consumer(name)?;
    consumer.hold(true)?;
    let mut done = consumer.position()?;
    let mut follower = match done.map(|position| log.resume(position)) {
        None => log.follow(log.offsets().start),
        Some(Err(OutOfRange { offset, .. })) => log.follow(offset),
        Some(reader) => reader?.follow(),
    };
    loop {
        match follower.wait(Duration::from_secs(3600)) {
            Ok(Some(record)) => {
                println!("{}\t{}", record.offset(), String::from_utf8_lossy(&record).escape_debug());
                std::io::stdout().flush()?;
            }
            Ok(None) => continue,
            // A repair has given up the record, or the writer has deleted it.
            Err(Lost { offset } | OutOfRange { offset, .. }) => {
                follower = log.follow(log.readable_from(offset));
                eprintln!("skipping the records {offset}..{}", follower.offset());
            }
            Err(error) => return Err(error.into()),
        }
        consumer.commit(done, follower.position())?;
        done = Some(follower.position());
    }
}
