//! Tests the order of calls. A call that does not wait must take effect before every later call,
//! in every schedule of the background threads.

use stonelog::disk::sim::{Fault, Loss};
use stonelog::{Change, Log};

use crate::cases::{holds, tried};
use crate::scheduler::held;
use crate::stage::{acknowledged, at_once, disk, end, found, open, options, record};
use crate::threads;

#[test]
fn an_append_and_a_value_come_after_a_started_truncation() {
    tried(|| {
        let disk = disk();
        let log = open(options(disk.clone()), 3);
        let truncation = log.start(Change::truncate_back(1).put("vote", "earlier")).unwrap();
        let vote = log.start(Change::values().put("vote", "later")).unwrap();
        assert_eq!(log.append("new").unwrap(), 1);
        assert!(held(|| truncation.is_durable()));
        vote.wait().unwrap();
        acknowledged(&log, &disk, 1, b"new");
        assert_eq!(found(&disk, Loss::LoseAll, |log| log.meta("vote").unwrap()).unwrap(), b"later");
        end(log);
    });
}

#[test]
fn sync_and_close_come_after_started_calls() {
    fn ends_with(last: fn(&Log) -> stonelog::Result<()>) {
        let disk = disk();
        let log = open(options(disk.clone()), 3);
        drop(log.start(Change::truncate_back(1)).unwrap());
        let _submit = log.submit("new");
        last(&log).unwrap();
        holds(&disk, &[&record(0), b"new"]);
        end(log);
    }
    tried(|| ends_with(Log::sync));
    tried(|| ends_with(|log| log.start_close()?.wait()));
}

#[test]
fn memory_agrees_with_the_disk_if_an_append_fails_beside_a_value() {
    tried(|| {
        let disk = disk();
        let log = open(options(disk.clone()), 1);
        let (putting, appending, failing) = (log.clone(), log.clone(), disk.clone());
        at_once(threads![move || drop(putting.put_meta("key", "new")), move || {
            failing.inject(Fault::write_error(1));
            drop(appending.append("may fail"));
        }]);
        let stored = found(&disk, Loss::LoseAll, |log| log.meta("key").unwrap());
        assert_eq!(held(|| log.meta("key").unwrap()), stored);
        end(log);
    });
}
