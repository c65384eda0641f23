//! An fsync of an index fails. Other files may have lost data too, because of the same disk error.

use std::sync::Arc;

use stonelog::disk::sim::{Fault, Operation, SimDisk};
use stonelog::internals::SimInternals;
use stonelog::{Error, Log, Options};

/// Appends enough records to make the log write an index. Stops if an append fails.
fn append(disk: &SimDisk) -> (Log, Option<Error>) {
    let log = Options::new().disk(Arc::new(disk.clone())).segment_bytes(4096).open("/log").unwrap();
    let failed = (0..60).find_map(|_| log.append([7; 300]).err());
    (log, failed)
}

#[test]
fn a_failed_sync_of_an_index_poisons_the_log() {
    let disk = SimDisk::new(1);
    disk.record_trace(true);
    let (log, failed) = append(&disk);
    assert!(failed.is_none());
    drop(log);
    let syncs = disk.trace().into_iter().filter(|entry| entry.operation == Operation::Sync);
    let nth = 1 + syncs.take_while(|entry| !entry.path.contains(".index")).count() as u64;

    // The same seed always gives the same run.
    let disk = SimDisk::new(1);
    disk.inject(Fault::sync_error(nth));
    let (log, failed) = append(&disk);
    let Some(Error::Poisoned { cause }) = failed else { panic!("{failed:?}") };
    assert!(
        matches!(&*cause, Error::Io { path, .. } if path.display().to_string().contains(".index")),
        "{cause}"
    );
    assert!(log.read(0).is_ok());
}
