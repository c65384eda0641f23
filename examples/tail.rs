//! Follows the log of another process as the consumer NAME, and prints each durable record.
//!
//! ```text
//! cargo run --release --example tail -- LOG_DIRECTORY NAME
//! ```
//! The example can run while the other process writes, crashes, and starts again. When you start
//! the example again, it continues after the last printed record. Retention keeps the records until
//! then. To end that, run `log-repair forget LOG_DIRECTORY NAME`.
//! It stops at a lost record. The rustdoc of `Consumer` shows how to go on instead.

use std::error::Error;
use std::io::Write;
use std::time::Duration;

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
    let mut follower = match done {
        Some(position) => log.resume(position)?.follow(),
        None => log.follow(log.offsets().start),
    };
    loop {
        let Some(record) = follower.wait(Duration::from_secs(3600))? else { continue };
        println!("{}\t{}", record.offset(), String::from_utf8_lossy(&record).escape_debug());
        std::io::stdout().flush()?;
        consumer.commit(done, follower.position())?;
        done = Some(follower.position());
    }
}
