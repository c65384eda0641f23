//! Tests named values: shared syncs, the order of values and records, conditions, lazy values, and
//! a full disk.

use stonelog::disk::Background;
use stonelog::disk::sim::{Loss, Operation, SimDisk};
use stonelog::internals::SimInternals;
use stonelog::{Change, Durability, Error, Ticket};

use super::frozen::Frozen;
use super::{DIRECTORY, open, options};

/// Returns how often `work` syncs a file whose name contains `name`.
fn syncs_of(disk: &SimDisk, name: &str, work: impl FnOnce()) -> usize {
    disk.record_trace(true);
    let before = disk.trace().len();
    work();
    let trace = disk.trace();
    disk.record_trace(false);
    let is_sync = |operation| matches!(operation, Operation::Sync | Operation::SyncDir);
    // While the log writes a new manifest, the file is called `MANIFEST.next`.
    trace[before..].iter().filter(|entry| is_sync(entry.operation) && entry.path.contains(name)).count()
}

#[test]
fn values_that_wait_together_share_a_sync() {
    let disk = Frozen::new();
    let log = open(&disk);
    log.append("a").unwrap();
    let syncs = syncs_of(&disk.inner, "MANIFEST", || {
        disk.freeze();
        let put = |number: u32| log.start(Change::values().put(format!("key {number}"), "x")).unwrap();
        let first = put(0);
        disk.wait_for_a_call();
        let others: Vec<Ticket<()>> = (1..100).map(put).collect();
        assert_eq!(log.meta("key 0").unwrap(), None, "it answers, and with durable values only");
        disk.thaw();
        first.wait().unwrap();
        others.into_iter().for_each(|ticket| ticket.wait().unwrap());
    });
    assert_eq!(log.meta_keys("key ").unwrap().len(), 100);
    assert!(syncs <= 3, "one for the first and one for the others, not {syncs}");
}

/// If a record is lost, all named values that were saved after this record are lost too.
#[test]
fn a_durable_value_implies_that_earlier_records_are_durable() {
    let disk = SimDisk::new(1);
    let log = options(&disk).durability(Durability::Manual).open(DIRECTORY).unwrap();
    for number in 0..5u64 {
        log.append(format!("record {number}")).unwrap();
        log.put_meta("last", (number + 1).to_le_bytes()).unwrap();
        assert_eq!(log.durable_end(), number + 1);
    }
    disk.power_loss(Loss::LoseAll);
    drop(log);
    let log = open(&disk);
    assert_eq!(log.offsets(), 0..5);
    assert_eq!(log.meta("last").unwrap().unwrap(), 5u64.to_le_bytes());
}

#[test]
fn a_value_after_durable_records_costs_one_sync() {
    let disk = SimDisk::new(1);
    let log = open(&disk);
    log.append("a").unwrap();
    let stores = syncs_of(&disk, ".store", || log.put_meta("key", "value").unwrap());
    let manifest = syncs_of(&disk, "MANIFEST", || log.put_meta("key", "other").unwrap());
    assert_eq!((stores, manifest), (0, 1));
}

#[test]
fn keys_by_prefix() {
    let log = open(&SimDisk::new(1));
    for key in ["b/2", "a", "b/1", "c", "b"] {
        log.put_meta(key, "x").unwrap();
    }
    log.remove_meta("b/2").unwrap();
    log.put_meta("b/3", "x").unwrap();
    assert_eq!(log.meta_keys("b/").unwrap(), ["b/1", "b/3"]);
    assert_eq!(log.meta_keys("").unwrap().len(), 5);
    assert!(log.meta_keys("d").unwrap().is_empty());
}

#[test]
fn a_lazy_value_needs_no_sync_and_is_saved_with_the_next_change() {
    type Next = fn(&stonelog::Log);
    let nexts: [(&str, Next); 5] = [
        ("a value", |log| log.put_meta("other", "x").unwrap()),
        ("a sync", |log| log.sync().unwrap()),
        ("a truncation of the front", |log| log.truncate_front(1).unwrap()),
        ("a truncation of the back", |log| log.truncate_back(2).unwrap()),
        ("a close", |log| log.close().unwrap()),
    ];
    for (name, next) in nexts {
        let disk = SimDisk::new(1);
        let log = open(&disk);
        log.append_batch(["a", "b", "c"]).unwrap();
        let syncs = syncs_of(&disk, "", || log.change(Change::values().put("lazy", "x").lazy()).unwrap());
        assert_eq!((syncs, log.meta("lazy").unwrap()), (0, None), "{name}");
        next(&log);
        assert_eq!(log.meta("lazy").unwrap().unwrap(), b"x", "{name}");
        disk.power_loss(Loss::LoseAll);
        drop(log);
        assert_eq!(open(&disk).meta("lazy").unwrap().unwrap(), b"x", "{name}");
    }
}

/// Two workers have read the same value. Only one of the workers can change this value.
#[test]
fn a_change_that_expects_another_value_is_refused() {
    let disk = SimDisk::new(1).with_background(Background::Threads);
    let log = open(&disk);
    let from = |old: Option<&[u8]>, new: &str| Change::values().only_if("position", old).put("position", new);
    log.change(from(None, "1")).unwrap();
    // `only_if` checks the newest value, even if that value is not durable yet.
    let under_way = log.start(from(Some(b"1"), "2")).unwrap();
    for stale in [None, Some(&b"1"[..])] {
        let refused = log.change(from(stale, "3").put("other", "x")).unwrap_err();
        assert!(matches!(refused, Error::UnexpectedValue { .. }), "{refused}");
    }
    under_way.wait().unwrap();
    assert_eq!(log.meta("position").unwrap().unwrap(), b"2");
    assert_eq!(log.meta("other").unwrap(), None);
    let refused = log.change(Change::truncate_front(0).only_if("position", None)).unwrap_err();
    assert!(matches!(refused, Error::UnexpectedValue { .. }), "{refused}");
}

#[test]
fn oversized_keys_and_values_are_rejected() {
    let log = open(&SimDisk::new(1));
    let too_large = |outcome| assert!(matches!(outcome, Err(Error::TooLarge { .. })), "{outcome:?}");
    too_large(log.put_meta(&"k".repeat(256), "x"));
    too_large(log.put_meta("key", vec![0; (64 << 10) + 1]));
    let mut full = Change::values();
    for number in 0..63 {
        full = full.put(format!("{number}"), vec![0; 64 << 10]);
    }
    log.change(full).unwrap();
    too_large(log.put_meta("one more", vec![0; 64 << 10]));
    log.remove_meta("0").unwrap();
    log.put_meta("one more", vec![0; 64 << 10]).unwrap();
    log.put_meta(&"k".repeat(255), "x").unwrap();
}

/// The log must accept named values on a full disk. Without named values, a consumer could not
/// commit its position, and no truncation could free space.
#[test]
fn values_can_be_written_on_a_full_disk() {
    let disk = SimDisk::new(1);
    let log = options(&disk).segment_bytes(64 << 10).open(DIRECTORY).unwrap();
    disk.set_capacity(Some(disk.used_bytes() + (200 << 10)));
    while log.append([1; 1000]).is_ok() {}
    for number in 0..3000u32 {
        log.put_meta("position", number.to_le_bytes())
            .unwrap_or_else(|error| panic!("value {number}: {error}"));
    }
    log.truncate_front(log.offsets().end).unwrap();
    log.append("there is space again").unwrap();
    assert_eq!(log.meta("position").unwrap().unwrap(), 2999u32.to_le_bytes());
}
