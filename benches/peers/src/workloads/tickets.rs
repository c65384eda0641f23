//! One thread appends records, and does not wait until each record is durable. For each record, it
//! gets a ticket, and it can wait for this ticket later. `window` limits how many records can wait
//! for a sync.
//!
//! Peers without tickets have no result in the table. When the clock stops, all records are
//! durable.

use std::time::Instant;

use anyhow::Result;

use crate::level::Level;
use crate::payload::{Expected, Payloads};
use crate::task::{MIB, Outcome, Task};
use crate::workload::Workload;

struct Tickets {
    name: String,
    window: u64,
}

const SIZE: usize = 128;

/// The window is the maximum number of records that are not durable yet. With a window of 1, each
/// append waits for the disk.
pub fn all() -> Vec<Box<dyn Workload>> {
    [1, 16, 256, 4096]
        .map(|window| Box::new(Tickets { name: format!("tickets-{window}"), window }) as Box<dyn Workload>)
        .into()
}

impl Workload for Tickets {
    fn name(&self) -> &str {
        &self.name
    }

    fn size(&self) -> usize {
        SIZE
    }

    fn level(&self) -> Option<Level> {
        Some(Level::PowerCut)
    }

    fn measure(&self, task: &Task<'_>) -> Result<Outcome> {
        // Use the same total size as the unsynced append workloads. If `window` allows only a few
        // pending tickets, append fewer bytes.
        let most = if task.quick { 16 * MIB } else { 48 * MIB } / SIZE as u64;
        let count = most.min(self.window * if task.quick { 1_000 } else { 5_000 });
        let subject = task.open()?;
        let mut payloads = Payloads::new(SIZE);
        let start = Instant::now();
        subject.append_with_tickets(&mut payloads, count, self.window)?;
        let seconds = start.elapsed().as_secs_f64();
        subject.close()?;
        Ok(Outcome::new(Expected::all(SIZE, count), [("rate", count as f64 / seconds)]))
    }
}
