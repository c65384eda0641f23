//! All workloads. Each kind of workload has its own file.

use crate::workload::Workload;

mod appends;
mod durable;
mod lag;
mod logs;
mod random;
mod reopen;
mod scan;
mod tickets;
mod truncate;

/// All workloads, in the order of the table.
pub fn all() -> Vec<Box<dyn Workload>> {
    let mut all: Vec<Box<dyn Workload>> = Vec::new();
    all.extend(appends::all());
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
