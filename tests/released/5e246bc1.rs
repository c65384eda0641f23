//! Guards the API that commit 5e246bc1 added. Never edit this file.

#![allow(deprecated, reason = "a deprecated name must keep working")]

use std::fmt::Debug;
use std::io::Write;
use std::ops::RangeInclusive;

use stonelog::disk::OsDisk;
use stonelog::repair::{FileAt, Plan};
use stonelog::*;

fields!(Backup { has_newer_values: bool, lacks_snapshot: bool, .. });
fields!(BackupInfo { restorable: Vec<RangeInclusive<u64>>, .. });
fields!(SnapshotInfo { offset: u64, bytes: u64, .. });
functions!(Backups {
    fn hold(this: Backups, most_bytes: u64) -> Backups;
});
functions!(RestorePoint {
    fn records_only(this: RestorePoint) -> RestorePoint;
});
functions!(Log {
    fn limit_segments(this: &Log, bytes: u64);
    fn snapshots(this: &Log) -> Result<Vec<SnapshotInfo>>;
});
functions!(Options {
    fn save_space(this: Options, save: bool) -> Options;
    fn max_unsynced_bytes(this: Options, bytes: u64) -> Options;
});
functions!(OsDisk {
    fn set_max_workers(threads: usize);
});
functions!(Plan {
    fn recovered_snapshots(this: &Plan) -> impl ExactSizeIterator<Item = (u64, &FileAt)>;
});
traits! {
    SnapshotInfo: Debug | Clone | PartialEq | Eq | Send | Sync;
}

/// All packages have the version of the workspace. Cargo takes no pre-release for `"0.1.0"`.
#[test]
fn a_program_that_asks_for_version_0_1_0_resolves() {
    let version = env!("CARGO_PKG_VERSION");
    assert!(version.strip_prefix("0.1.").is_some_and(|last| last.parse::<u64>().is_ok()), "{version}");
}

#[test]
fn a_program_of_5e246bc1_runs() -> std::result::Result<(), Box<dyn std::error::Error>> {
    let home = tempfile::tempdir()?;
    let log = Options::new().save_space(true).max_unsynced_bytes(8 << 20).open(home.path().join("log"))?;
    log.limit_segments(4096);
    log.append_batch(["a", "b", "c"])?;
    let mut snapshot = log.save_snapshot(2)?;
    write!(snapshot, "ab")?;
    snapshot.commit()?;
    let snapshots: Vec<_> = log.snapshots()?.iter().map(|saved| (saved.offset, saved.bytes)).collect();
    assert_eq!(snapshots, [(2, 2)]);

    let backups = Backups::new(home.path().join("backups")).hold(1 << 20);
    assert!(!backups.save(&log)?.lacks_snapshot);
    assert!(backups.list()?[0].restorable.iter().any(|ends| ends.contains(&3)));
    assert!(log.consumers()?.iter().any(|consumer| consumer.holds && consumer.name.starts_with("backup-")));
    let point = RestorePoint::newest().offset(1).records_only();
    assert_eq!(backups.restore(home.path().join("restored"), point)?.offsets, 0..1);
    Ok(())
}
