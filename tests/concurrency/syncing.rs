//! Tests `sync` while another thread truncates the log, or fails to write a record.
//!
//! During a truncation, `sync` waits for the next batch of named values. A second truncation can
//! write that batch. In an old version, it skipped the sync of the records if the batch was empty.

use stonelog::disk::sim::{Fault, Loss};
use stonelog::{Change, Log};

use crate::cases::tried;
use crate::scheduler::held;
use crate::stage::{acknowledged, at_once, disk, end, found, manual, open, options};
use crate::threads;

fn syncs_during_truncations(sync: fn(&Log)) {
    let disk = disk();
    let log = open(manual(disk.clone()), 2);
    let offset = held(|| log.append("unsynced").unwrap());
    let (truncating, syncing) = (log.clone(), log.clone());
    at_once(threads![
        move || (1..=2).for_each(|front| truncating.truncate_front(front).unwrap()),
        move || {
            sync(&syncing);
            acknowledged(&syncing, &disk, offset, b"unsynced");
        }
    ]);
    end(log);
}

#[test]
fn sync_makes_records_durable_during_truncations() {
    tried(|| syncs_during_truncations(|log| log.sync().unwrap()));
}

#[test]
fn start_sync_makes_records_durable_during_truncations() {
    tried(|| syncs_during_truncations(|log| log.start_sync().unwrap().wait().unwrap()));
}

/// A named value is queued after a record. Then the write of the record fails.
#[test]
fn a_failed_write_fails_the_sync_and_discards_a_later_value() {
    tried(|| {
        let disk = disk();
        let log = open(options(disk.clone()), 1);
        disk.inject(Fault::write_error(1));
        let ticket = held(|| {
            let ticket = log.submit("fails").wait().unwrap();
            log.change(Change::values().put("position", "2").lazy()).unwrap();
            ticket
        });
        assert!(log.sync().is_err(), "the sync succeeded without the record");
        assert!(held(|| ticket.wait()).is_err());
        let value = found(&disk, Loss::LoseAll, |log| log.meta("position").unwrap());
        assert_eq!(value, None, "the value is durable without the record");
        end(log);
    });
}
