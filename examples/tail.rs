//! Follows the log of another process. Prints each durable record, and saves the read position to a
//! file.
//!
//! ```text
//! cargo run --release --example tail -- LOG_DIRECTORY POSITION_FILE
//! ```
//! The example can run while the other process writes, crashes, and starts again. When you start
//! the example again, it continues after the last printed record. If a record was removed before it
//! was printed, the example fails with an error.

use std::error::Error;
use std::fs;
use std::io::Write;
use std::time::Duration;

use stonelog::Log;

fn main() -> Result<(), Box<dyn Error>> {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let [directory, position_file] = arguments.as_slice() else {
        return Err("usage: tail LOG_DIRECTORY POSITION_FILE".into());
    };
    let log = Log::open_read_only(directory)?;
    let mut follower = match fs::read_to_string(position_file) {
        Ok(saved) => log.resume(saved.parse()?)?.follow(),
        Err(_) => log.follow(log.offsets().start),
    };
    loop {
        let Some(record) = follower.wait(Duration::from_secs(3600))? else { continue };
        println!("{}\t{}", record.offset(), String::from_utf8_lossy(&record));
        std::io::stdout().flush()?;
        // Write a new file and rename it. After a crash, the position file contains either the old
        // position or the new position.
        fs::write(format!("{position_file}.new"), follower.position().to_string())?;
        fs::rename(format!("{position_file}.new"), position_file)?;
    }
}
