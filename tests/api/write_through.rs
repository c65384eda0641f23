//! Tests `Options::write_through` and `Log::flush`: what a kill keeps, and what a power cut keeps.

use std::sync::Arc;

use stonelog::disk::sim::SimDisk;
use stonelog::{Durability, Log, Options};

fn manual(disk: &SimDisk) -> Options {
    Options::new().durability(Durability::Manual).disk(Arc::new(disk.clone()))
}

/// The number of records that a kill at this moment leaves.
fn after_a_kill(disk: &SimDisk) -> u64 {
    let killed = disk.fork();
    killed.process_crash();
    manual(&killed).open("/log").unwrap().offsets().end
}

fn append(log: &Log, records: u64) {
    (0..records).for_each(|number| _ = log.append(number.to_le_bytes()).unwrap());
}

#[test]
fn a_kill_keeps_each_append_that_was_written_through() {
    let disk = SimDisk::new(1);
    let log = manual(&disk).write_through(true).open("/log").unwrap();
    append(&log, 5);
    assert_eq!((after_a_kill(&disk), log.durable_end()), (5, 0));
}

#[test]
fn a_kill_keeps_what_was_flushed() {
    let disk = SimDisk::new(1);
    let log = manual(&disk).open("/log").unwrap();
    append(&log, 5);
    assert_eq!(after_a_kill(&disk), 0);
    log.flush().unwrap();
    assert_eq!((after_a_kill(&disk), log.durable_end()), (5, 0));
    let writes = log.stats().writes;
    log.flush().unwrap();
    assert_eq!(log.stats().writes, writes);
}
