//! Tests `sync` while another thread truncates the log.
//!
//! During a truncation, `sync` waits for the next batch of named values. A second truncation can
//! write that batch. In an old version, it skipped the sync of the records if the batch was empty.

use stonelog::Log;

use crate::cases::tried;
use crate::scheduler::held;
use crate::stage::{acknowledged, at_once, disk, end, manual, open};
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
