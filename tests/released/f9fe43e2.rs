//! Guards the API that commit f9fe43e2 added. Never edit this file.

#![allow(deprecated, reason = "a deprecated name must keep working")]

use std::fmt::Debug;
use std::io::{BufRead, Read, Write};
use std::ops::{ControlFlow, Range};
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use stonelog::disk::sim::FaultError;
use stonelog::disk::{Disk, DiskFile};
use stonelog::repair::Places;
use stonelog::*;

variants!(Error {
    NoSnapshot { offsets: Range<u64> },
    Replaced { directory: PathBuf },
    ..
});
variants!(FaultError {
    OutOfMemory {},
    ..
});
fields!(Backup {
    number: u64,
    history_bytes: u64,
    missed: Range<u64>,
    preserved: Vec<Range<u64>>,
    values_from: Option<BackupInfo>,
    skipped: Vec<u64>,
    ..
});
fields!(BackupInfo {
    number: u64,
    offsets: Range<u64>,
    made_millis: u64,
    replaced_millis: Option<u64>,
    is_pinned: bool,
    damage: Option<Damage>,
    ..
});
fields!(Verified { backups: u64, bytes: u64, healed: Vec<Damage>, damage: Vec<Damage>, .. });
fields!(ConsumerInfo { is_outside: bool, .. });
functions!(Backups {
    fn new(directory: impl AsRef<Path>) -> Backups;
    fn options(this: Backups, options: Options) -> Backups;
    fn keep(this: Backups, keep: Duration) -> Backups;
    fn force(this: Backups, is_forced: bool) -> Backups;
    fn hard_links(this: Backups, links: bool) -> Backups;
    fn on_progress(this: Backups, on_progress: impl Fn(u64, u64) + Send + Sync + 'static) -> Backups;
    fn save(this: &Backups, log: &Log) -> Result<Backup>;
    fn admit(this: &Backups, log: &Log) -> Result<()>;
    fn follow(this: &Backups, log: &Log, every: Duration,
        on_round: impl FnMut(Result<Backup>) -> ControlFlow<()>) -> Result<()>;
    fn list(this: &Backups) -> Result<Vec<BackupInfo>>;
    fn restore(this: &Backups, directory: impl AsRef<Path>, point: RestorePoint) -> Result<Backup>;
    fn verify(this: &Backups, source: Option<&Log>) -> Result<Verified>;
    fn prune(this: &Backups, numbers: &[u64]) -> Result<u64>;
    fn add_to(this: &Backups, places: &mut Places) -> Result<()>;
});
functions!(RestorePoint {
    fn newest() -> RestorePoint;
    fn backup(number: u64) -> RestorePoint;
    fn offset(this: RestorePoint, end: u64) -> RestorePoint;
    fn time(this: RestorePoint, time: SystemTime) -> RestorePoint;
});
functions!(Log {
    fn shrink_to_fit(this: &Log);
    fn outside_consumer(this: &Log, name: &str) -> Result<Consumer>;
    fn save_snapshot(this: &Log, offset: u64) -> Result<SnapshotWriter>;
    fn load_snapshot(this: &Log) -> Result<(Option<Snapshot>, Records)>;
});
functions!(SnapshotWriter {
    fn commit(this: SnapshotWriter) -> Result<()>;
    fn commit_and_truncate(this: SnapshotWriter) -> Result<()>;
});
functions!(Snapshot {
    fn offset(this: &Snapshot) -> u64;
});
functions!(Scrub {
    fn ending_at(this: Scrub, offset: u64) -> Scrub;
});
functions!(Options {
    fn mend[R: AsRef<[u8]>](this: Options, directory: impl AsRef<Path>, records: &[(u64, R)]) -> Result<u64>;
});
functions!(Retention {
    fn keep_after_snapshot(this: Retention) -> Retention;
});
// `disk.rs` implements both traits without these methods.
functions!(Disk {
    fn is_replaced(this: &dyn Disk) -> bool;
    fn close_deleted(this: &dyn Disk);
});
functions!(DiskFile {
    fn is_linked(this: &dyn DiskFile) -> std::io::Result<bool>;
});
traits! {
    Backups: Debug | Clone | Send | Sync;
    RestorePoint: Debug | Clone | Copy | PartialEq | Eq | Default | Send | Sync;
    BackupInfo: Debug | Clone | PartialEq | Eq | Default | Send | Sync;
    Verified: Debug | Clone | PartialEq | Eq | Default | Send | Sync;
    Snapshot: Debug | Read | BufRead | Send | Sync;
    SnapshotWriter: Debug | Write | Send | Sync;
}
#[cfg(feature = "object-store")]
traits! {
    Backups: From<ObjectBackups>;
}

#[test]
fn a_program_of_f9fe43e2_runs() -> std::result::Result<(), Box<dyn std::error::Error>> {
    let home = tempfile::tempdir()?;
    let (log, backups) = (Log::open(home.path().join("log"))?, Backups::new(home.path().join("backups")));
    log.append_batch(["a", "b", "c"])?;
    assert!(log.load_snapshot()?.0.is_none());
    assert_eq!(backups.save(&log)?.number, 1);

    let audit = Log::open_read_only(home.path().join("log"))?.outside_consumer("audit")?;
    audit.commit(None, log.position(1))?;
    audit.hold(true)?;
    let mut snapshot = log.save_snapshot(2)?;
    write!(snapshot, "ab")?;
    snapshot.commit_and_truncate()?;
    assert_eq!((log.append("d")?, log.offsets()), (3, 1..4));
    assert!(log.consumers()?.iter().any(|it| it.name == "audit" && it.is_outside));
    assert_eq!(backups.save(&log)?.offsets, 1..4);
    let listed: Vec<_> = backups.list()?.into_iter().map(|it| (it.number, it.offsets)).collect();
    assert_eq!((listed, backups.verify(None)?.damage), (vec![(1, 0..3), (2, 1..4)], vec![]));

    assert_eq!(backups.restore(home.path().join("first"), RestorePoint::backup(1).offset(2))?.offsets, 0..2);
    backups.restore(home.path().join("newest"), RestorePoint::newest())?;
    let restored = Log::open(home.path().join("newest"))?;
    let (snapshot, records) = restored.load_snapshot()?;
    assert_eq!((&*std::io::read_to_string(snapshot.unwrap())?, records.count()), ("ab", 2));
    restored.truncate_front(3)?;
    assert!(matches!(restored.load_snapshot(), Err(Error::NoSnapshot { offsets }) if offsets == (3..4)));
    Ok(())
}
