//! Tests named values. A named value is visible only after it is durable. A lazy value becomes
//! durable when the log is closed, or earlier. A truncation can also change named values in the
//! same step.

use stonelog::Change;
use stonelog::disk::sim::{Loss, SimDisk};

use testkit::common::{after, append, open};
use testkit::losses;

#[test]
fn a_value_becomes_visible_when_it_is_durable() {
    let disk = SimDisk::new(1);
    let log = open(&disk);
    log.put_meta("key", "old").unwrap();
    let lazy = |value: &str| log.change(Change::values().put("key", value).lazy()).unwrap();
    for (number, value) in (0..10).map(|number| (number, number.to_string())) {
        lazy(&value);
        let shown = log.meta("key").unwrap();
        assert_eq!(open(&after(&disk, Loss::LoseAll)).meta("key").unwrap(), shown, "{number}");
    }
    log.sync().unwrap();
    assert_eq!(log.meta("key").unwrap().unwrap(), b"9");
    lazy("last");
    log.close().unwrap();
    assert_eq!(open(&after(&disk, Loss::LoseAll)).meta("key").unwrap().unwrap(), b"last");
}

/// One `Change` truncates the log and also changes a named value. After a crash, either both
/// changes have happened, or no change has happened.
#[test]
fn a_truncation_with_a_value_change_is_atomic() {
    let truncations = [
        Change::truncate_front(7),
        Change::truncate_back(12),
        Change::truncate_back(3),
        Change::reset_to(90),
    ];
    for truncation in truncations {
        for step in 1.. {
            let disk = SimDisk::new(step);
            let log = open(&disk);
            append(&log, 20);
            log.put_meta("vote", "old").unwrap();
            disk.crash_at_mutation(step);
            let changed = log.change(truncation.clone().put("vote", "new"));
            let finished = changed.is_ok() && !disk.has_crashed();
            for loss in losses(disk.pending(), 2) {
                let found = open(&after(&disk, loss));
                let vote = found.meta("vote").unwrap().unwrap();
                let is_truncated = found.offsets() != (0..20);
                assert_eq!(vote == b"new", is_truncated, "{truncation:?}, step {step}, {loss:?}");
                assert!(is_truncated || !finished, "{truncation:?}, step {step}, {loss:?}");
            }
            if finished {
                break;
            }
        }
    }
}
