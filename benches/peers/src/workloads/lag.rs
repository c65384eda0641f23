//! Measures the lag of a reader in another thread. The lag begins when a durable append returns,
//! and ends when the reader has the record.
//!
//! The writer appends one record each millisecond. The reader asks for the next record until the
//! record exists. If the reader gets the record before the append returns, the lag is zero.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Result, anyhow, ensure};

use crate::level::Level;
use crate::payload::{Expected, Payloads, number_of};
use crate::subject::{Subject, Unsupported};
use crate::task::{KIB, Outcome, Task, latencies};
use crate::workload::Workload;

pub struct Lag;

const SIZE: usize = KIB as usize;
const PACE: Duration = Duration::from_millis(1);

impl Workload for Lag {
    fn name(&self) -> &str {
        "lag"
    }

    fn size(&self) -> usize {
        SIZE
    }

    fn level(&self) -> Option<Level> {
        Some(Level::PowerCut)
    }

    fn measure(&self, task: &Task<'_>) -> Result<Outcome> {
        let subject = task.open()?;
        let count = task.time_box().div_duration_f64(PACE) as u64;
        let start = Instant::now();
        let returned: Vec<_> = (0..count).map(|_| AtomicU64::new(u64::MAX)).collect();
        let over = AtomicBool::new(false);
        let (written, seen) = std::thread::scope(|scope| {
            let reader = scope.spawn(|| tail(&*subject, count, start, &over));
            let written = write(&*subject, &returned, start);
            over.store(true, Ordering::Release);
            (written, reader.join())
        });
        written?;
        let seen = seen.map_err(|_| anyhow!("the reader panicked"))??;
        let mut lags = latencies()?;
        for (seen, returned) in seen.iter().zip(&returned) {
            lags.saturating_record(seen.saturating_sub(returned.load(Ordering::Acquire)));
        }
        subject.close()?;
        let metrics = [
            ("p50", lags.value_at_quantile(0.5) as f64 / 1e9),
            ("p99", lags.value_at_quantile(0.99) as f64 / 1e9),
        ];
        Ok(Outcome::new(Expected::all(SIZE, count), metrics))
    }
}

fn write(subject: &dyn Subject, returned: &[AtomicU64], start: Instant) -> Result<()> {
    let mut payloads = Payloads::new(SIZE);
    for (number, returned) in returned.iter().enumerate() {
        let due = start + PACE * number as u32;
        std::thread::sleep(due.saturating_duration_since(Instant::now()));
        subject.append(payloads.one(number as u64))?;
        returned.store(start.elapsed().as_nanos() as u64, Ordering::Release);
    }
    Ok(())
}

/// The time at which the reader got each record.
fn tail(subject: &dyn Subject, count: u64, start: Instant, over: &AtomicBool) -> Result<Vec<u64>> {
    let mut seen = Vec::with_capacity(count as usize);
    while (seen.len() as u64) < count {
        let number = seen.len() as u64;
        let was_over = over.load(Ordering::Acquire);
        let mut found = None;
        match subject.read(number, &mut |payload| found = number_of(payload)) {
            Ok(()) if found == Some(number) => seen.push(start.elapsed().as_nanos() as u64),
            Err(error) if error.is::<Unsupported>() => return Err(error),
            // The record does not exist yet. In this case, some peers return an error, and other
            // peers return nothing.
            Err(error) if was_over => return Err(error.context(format!("record {number} never came"))),
            _ => {
                ensure!(!was_over, "record {number} never came");
                std::thread::yield_now();
            }
        }
    }
    Ok(seen)
}
