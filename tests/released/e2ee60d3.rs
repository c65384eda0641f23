//! Guards the API that the commits after 5e246bc1 added, up to e2ee60d3. Never edit this file.

#![allow(deprecated, reason = "a deprecated name must keep working")]

use std::io::Write;

use stonelog::*;

functions!(Log {
    fn seal(this: &Log) -> Result<()>;
    fn install_snapshot(this: &Log, offset: u64) -> Result<SnapshotWriter>;
});
functions!(Options {
    fn create_if_missing(this: Options, create: bool) -> Options;
});
traits! {
    Records: DoubleEndedIterator;
}

#[test]
fn a_program_of_e2ee60d3_runs() -> std::result::Result<(), Box<dyn std::error::Error>> {
    let home = tempfile::tempdir()?;
    let path = home.path().join("log");
    assert!(matches!(Options::new().create_if_missing(false).open(&path), Err(Error::NoLog { .. })));

    let log = Log::open(&path)?;
    log.append_batch(["a", "b", "c"])?;
    log.seal()?;
    assert!(log.segments()[0].sealed);
    let newest_first = log.records(..).rev().map(|record| record.map(|record| record.offset()));
    assert_eq!(newest_first.collect::<Result<Vec<_>>>()?, [2, 1, 0]);

    let mut snapshot = log.install_snapshot(100)?;
    write!(snapshot, "state")?;
    snapshot.commit()?;
    assert_eq!((log.snapshots()?[0].offset, log.append("d")?), (100, 100));
    Ok(())
}
