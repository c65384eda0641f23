//! Tests reading from the end of a range.

use stonelog::disk::sim::{Fault, SimDisk};
use stonelog::{Error, Record};

use testkit::common::{DIRECTORY, append, content, manual, open, path, take_apart};

fn offsets(records: impl Iterator<Item = stonelog::Result<Record>>) -> Vec<Option<u64>> {
    let intact = |record: Record| (*record == content(record.offset())).then_some(record.offset());
    records.map(|record| record.ok().and_then(intact)).collect()
}

#[test]
fn both_directions_give_the_same_records_and_errors() {
    let disk = SimDisk::new(1);
    let log = manual(&disk).open(DIRECTORY).unwrap();
    append(&log, 100);
    log.sync().unwrap();
    let store = take_apart(&disk).stores.remove(1);
    disk.flip_bit(path(&store.name), store.frames[3].position + 17, 1).unwrap();
    append(&log, 1);
    for range in [0..u64::MAX, 10..60, 7..7, 100..200] {
        let mut backwards = offsets(log.records(range.clone()).rev());
        backwards.reverse();
        assert_eq!(backwards, offsets(log.records(range)));
    }
    let mut records = log.records(97..);
    let ends = [records.next_back(), records.next(), records.next_back(), records.next()];
    assert_eq!(offsets(ends.into_iter().flatten()), [Some(99), Some(97), Some(98)]);
}

#[test]
#[allow(clippy::double_ended_iterator_last, reason = "programs call `last`")]
fn last_does_not_scan() {
    let disk = SimDisk::new(1);
    let log = open(&disk);
    assert!(log.records(..).last().is_none());
    append(&log, 1000);
    // The log has more than 30 segments, so a scan would use up this fault.
    disk.inject(Fault::read_error(20));
    assert_eq!(log.records(..).last().unwrap().unwrap().offset(), 999);
    let file =
        stonelog::disk::Disk::open(&disk, path("MANIFEST").as_ref(), stonelog::disk::OpenMode::Read).unwrap();
    assert!((0..20).any(|_| file.read_at(&mut [0], 0).is_err()));
    assert_eq!(log.records(5..6).last().unwrap().unwrap().offset(), 5);
}

#[test]
fn a_truncation_ends_the_iteration() {
    let log = open(&SimDisk::new(1));
    append(&log, 10);
    let (mut cut, mut overtaken) = (log.records(..).rev(), log.records(..5).rev());
    cut.next().and(overtaken.next()).unwrap().unwrap();
    log.truncate_back(6).unwrap();
    append(&log, 10);
    assert!(matches!(cut.collect::<Vec<_>>()[..], [Err(Error::Truncated { end: 6, .. })]));
    log.truncate_front(3).unwrap();
    assert!(matches!(overtaken.collect::<Vec<_>>()[..], [Ok(_), Err(Error::OutOfRange { offset: 2, .. })]));
}
