//! The workloads of `main.c`, through the Rust API. Keep the two in step.

use std::time::Instant;

use stonelog::{Log, Queue, Result};

const RECORD: [u8; 128] = [1; 128];
const BATCH_RECORDS: usize = 1000;
const WRITES: u32 = 2000;
const SCANNED_RECORDS: usize = 500_000;
const SCANS: u32 = 10;

fn rate_of<T>(work: impl Fn() -> Result<T>, times: u32) -> Result<f64> {
    let repeat = || (0..times).try_for_each(|_| work().map(drop));
    repeat()?;
    let start = Instant::now();
    repeat()?;
    Ok(f64::from(times) / start.elapsed().as_secs_f64())
}

fn checked_scan(log: &Log) -> Result<()> {
    let mut reader = log.reader(0);
    let mut sum = 0;
    while let Some(record) = reader.next()? {
        sum += usize::from(record[record.len() - 1]);
    }
    assert_eq!(sum, SCANNED_RECORDS);
    Ok(())
}

fn run(workload: &str) -> Result<f64> {
    if workload == "push" {
        let queue = Queue::open("queue")?;
        return rate_of(|| queue.push(RECORD), WRITES);
    }
    let log = Log::open("log")?;
    if workload == "append" {
        return rate_of(|| log.append(RECORD), WRITES);
    }
    for _ in 0..SCANNED_RECORDS / BATCH_RECORDS {
        log.append_batch([&RECORD; BATCH_RECORDS])?;
    }
    Ok(rate_of(|| checked_scan(&log), SCANS)? * SCANNED_RECORDS as f64)
}

fn main() -> Result<(), Box<dyn std::error::Error>> {
    let workload = std::env::args().nth(1).ok_or("run c/bench/run")?;
    println!("Rate: {:.0}", run(&workload)?);
    print!("{}", std::fs::read_to_string("/proc/self/status")?);
    Ok(())
}
