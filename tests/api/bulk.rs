//! `Log::read_bulk` gives what `Log::read` gives, or less.

use stonelog::Log;
use stonelog::internals::LogInternals;

fn bulk(log: &Log, from: u64, room: usize, limit: usize) -> Vec<Vec<u8>> {
    let mut buffer = vec![0xee; room];
    let places = log.read_bulk(from..u64::MAX, &mut buffer, limit);
    places.into_iter().map(|place| buffer[place].to_vec()).collect()
}

#[test]
fn a_bulk_read_keeps_its_limits_and_gives_no_truncated_record() {
    let (directory, all) = (tempfile::tempdir().unwrap(), 1 << 20);
    let log = Log::open(directory.path()).unwrap();
    let records = [1, 0, 200_003, 70_000, 70_001, 9].map(|size: usize| vec![size as u8; size]);
    records.iter().for_each(|record| _ = log.append(record).unwrap());
    assert!(bulk(&log, 0, all, all) == records);
    assert!(bulk(&log, 0, all, 300_000) == records[..4]);
    assert!(bulk(&log, 2, all, 0) == records[2..3]);
    assert!(bulk(&log, 2, 200_000, all).is_empty() && bulk(&log, 6, all, all).is_empty());
    log.truncate_back(4).unwrap();
    log.append("new").unwrap();
    log.truncate_front(1).unwrap();
    assert!(bulk(&log, 0, all, all).is_empty());
    assert!(bulk(&log, 1, all, all) == records[1..4]);
    assert_eq!(bulk(&log, 4, all, all), [b"new"]);
}
