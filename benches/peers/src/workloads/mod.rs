//! All workloads. Each kind of workload has its own file.

use crate::level::Level;
use crate::workload::Workload;

mod appends;
mod durable;
mod lag;
mod logs;
mod long;
mod random;
mod reopen;
mod scan;
mod tickets;
mod truncate;

/// The levels without syncs, and how the names of their workloads begin.
const UNSYNCED: [(&str, Level); 2] = [("through", Level::Kill), ("buffered", Level::CleanEnd)];

/// The sizes of records, and how the names of their workloads end.
const SIZES: [(&str, usize); 3] = [("128", 128), ("1k", 1 << 10), ("16k", 16 << 10)];

/// All workloads, in the order of the table.
pub fn all() -> Vec<Box<dyn Workload>> {
    let mut all: Vec<Box<dyn Workload>> = Vec::new();
    all.extend(appends::all());
    all.extend(long::all());
    all.extend(durable::all());
    all.extend(logs::all());
    all.extend(tickets::all());
    all.extend(scan::all());
    all.extend(random::all());
    all.push(Box::new(lag::Lag));
    all.push(Box::new(truncate::Truncate));
    all.extend(reopen::all());
    all
}
