//! An audit log that can run for years. It uses retention, search by time, scrubbing, and metrics.
//!
//! ```text
//! seq 100000 | cargo run --release --example monitor -- LOG
//! ```
//! The program appends each line of its input. Then it prints its metrics in the format of
//! Prometheus. A service would return the same text for `GET /metrics`.

use std::error::Error;
use std::time::{Duration, SystemTime};

use metrics_exporter_prometheus::PrometheusBuilder;
use stonelog::{Durability, Options, Retention};

const HOUR: Duration = Duration::from_secs(60 * 60);

fn main() -> Result<(), Box<dyn Error>> {
    let directory = std::env::args().nth(1).ok_or("usage: monitor LOG")?;
    // Install the recorder before you open the log.
    let metrics = PrometheusBuilder::new().install_recorder()?;
    let log = Options::new()
        .durability(Durability::Interval(Duration::from_millis(100)))
        .segment_bytes(64 << 10)
        .retention(Retention::new().max_records(10_000).max_age(24 * HOUR))
        .open(directory)?;
    for line in std::io::stdin().lines() {
        log.append(line?)?;
    }
    log.sync()?;

    // The log applies its limits by itself from time to time. This call does it now.
    log.retain()?;
    println!("# the log contains records {:?}", log.offsets());
    println!("# the last hour begins at record {}", log.offset_at(SystemTime::now() - HOUR)?);
    for damage in log.scrub() {
        println!("# damage: {}", damage?);
    }
    print!("{}", metrics.render());
    Ok(log.close()?)
}
