//! Guards the API that the commits after e2ee60d3 added, up to 754884cf. Never edit this file.

#![allow(deprecated, reason = "a deprecated name must keep working")]

use std::fmt::Debug;
use std::ops::{Deref, Range};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use stonelog::disk::Disk;
use stonelog::*;

fields!(FailedJob { id: u64, attempts: u32, bytes: Vec<u8>, .. });
fields!(QueueStats { waiting: u64, delayed: u64, running: u64, failed: u64, dropped: u64, lost: u64, .. });
fields!(QueueStats { uncounted_losses: u64, oldest: Option<Duration>, .. });
fields!(Repaired { lost: Vec<Range<u64>>, uncertain_from: Option<u64>, lost_values: bool, .. });
fields!(Repaired { notes: Vec<String>, .. });
fields!(repair::Survey { lacks_journal: bool, .. });
variants!(AutoRepair { Never {}, Lossless {}, AcceptLoss {}, .. });
variants!(WhenFull { Wait { 0: Duration }, Refuse {}, DropOldest {}, .. });
variants!(Error {
    QueueFull { directory: PathBuf, why: &'static str },
    NotAQueue { directory: PathBuf, why: String },
    ..
});
functions!(Log {
    fn readable_before(this: &Log, end: u64) -> u64;
    fn repaired(this: &Log) -> Result<Option<Repaired>>;
    fn acknowledge_repair(this: &Log) -> Result<()>;
});
functions!(Repaired {
    fn is_lossless(this: &Repaired) -> bool;
});
functions!(Options {
    fn auto_repair(this: Options, repair: AutoRepair) -> Options;
    fn lock_timeout(this: Options, timeout: Duration) -> Options;
    fn journal(this: Options, journal: &Journal) -> Options;
    fn open_journal(this: Options, directory: impl AsRef<Path>) -> Result<Journal>;
});
functions!(Journal {
    fn open(directory: impl AsRef<Path>) -> Result<Journal>;
    fn close(this: &Journal) -> Result<()>;
});
functions!(QueueOptions {
    fn new() -> QueueOptions;
    fn max_bytes(this: QueueOptions, bytes: u64, when_full: WhenFull) -> QueueOptions;
    fn max_attempts(this: QueueOptions, attempts: u32) -> QueueOptions;
    fn lock_timeout(this: QueueOptions, timeout: Duration) -> QueueOptions;
    fn file_mode(this: QueueOptions, mode: u32) -> QueueOptions;
    fn disk(this: QueueOptions, disk: Arc<dyn Disk>) -> QueueOptions;
    fn open(this: QueueOptions, directory: impl AsRef<Path>) -> Result<Queue>;
});
functions!(Queue {
    fn open(directory: impl AsRef<Path>) -> Result<Queue>;
    fn push(this: &Queue, job: impl AsRef<[u8]>) -> Result<u64>;
    fn push_batch(this: &Queue, jobs: impl IntoIterator<Item = impl AsRef<[u8]>>) -> Result<Range<u64>>;
    fn take(this: &Queue, timeout: Duration) -> Result<Option<Job>>;
    fn failed(this: &Queue) -> impl Iterator<Item = Result<FailedJob>> + Send + use<>;
    fn retry_failed(this: &Queue, ids: impl IntoIterator<Item = u64>) -> Result<u64>;
    fn discard_failed(this: &Queue, ids: impl IntoIterator<Item = u64>) -> Result<u64>;
    fn stats(this: &Queue) -> Result<QueueStats>;
    fn close(this: &Queue) -> Result<()>;
    async fn push_async(this: &Queue, job: impl AsRef<[u8]>) -> Result<u64>;
    async fn push_batch_async(this: &Queue, jobs: impl IntoIterator<Item = impl AsRef<[u8]>>)
        -> Result<Range<u64>>;
    fn push_async(this: &Queue, job: Vec<u8>) -> impl Future + Send;
    fn push_batch_async(this: &Queue, jobs: Vec<Vec<u8>>) -> impl Future + Send;
    fn take_async(this: &Queue, timeout: Duration) -> impl Future<Output = Result<Option<Job>>> + Send;
    fn stats_async(this: &Queue) -> impl Future<Output = Result<QueueStats>> + Send;
});
functions!(Job {
    fn id(this: &Job) -> u64;
    fn attempts(this: &Job) -> u32;
    fn ack(this: Job) -> Result<()>;
    fn retry_after(this: Job, delay: Duration) -> Result<()>;
    fn ack_async(this: Job) -> impl Future<Output = Result<()>> + Send;
    fn retry_after_async(this: Job, delay: Duration) -> impl Future<Output = Result<()>> + Send;
});
traits! {
    AutoRepair: Debug | Copy | Eq | Send | Sync;
    FailedJob: Debug | Clone | Eq | Send | Sync;
    Job: Debug | Deref<Target = [u8]> | AsRef<[u8]> | Send | Sync;
    Journal: Debug | Clone | Send | Sync;
    Queue: Debug | Clone | Send | Sync;
    QueueOptions: Debug | Clone | Default | Send | Sync;
    QueueStats: Debug | Clone | Eq | Default | Send | Sync;
    Repaired: Debug | Clone | Eq | Default | Send | Sync;
    WhenFull: Debug | Copy | Eq | Send | Sync;
}

#[test]
fn a_queue_of_754884cf_keeps_its_defaults() -> Result<()> {
    let home = tempfile::tempdir().unwrap();
    // Options are not stored.
    QueueOptions::new().max_attempts(1).open(&home)?.close()?;
    let queue = Queue::open(&home)?;
    assert!(matches!(Queue::open(&home), Err(Error::Locked { .. })));
    assert_eq!(queue.push_batch(["a", "b"])?, 0..2);
    for attempt in 1..=5 {
        let dropped = queue.take(Duration::ZERO)?.unwrap();
        assert_eq!((dropped.id(), dropped.attempts(), &*dropped), (0, attempt, &b"a"[..]));
    }
    queue.take(Duration::ZERO)?.unwrap().ack()?;
    assert_eq!(queue.failed().next().unwrap()?.bytes, b"a");
    assert_eq!(queue.retry_failed([0, 1])?, 1);
    assert_eq!(queue.stats()?.waiting, 1);
    queue.close()
}

#[test]
fn a_closed_log_of_754884cf_needs_no_journal() -> Result<()> {
    let home = tempfile::tempdir().unwrap();
    let journal = Journal::open(home.path().join("journal"))?;
    let options = Options::new().journal(&journal).auto_repair(AutoRepair::Lossless);
    let logs = [options.clone().open(home.path().join("a"))?, options.open(home.path().join("b"))?];
    for log in logs.iter().cycle().take(20) {
        log.append("record")?;
    }
    logs.iter().try_for_each(Log::close)?;
    journal.close()?;
    drop((logs, journal));
    std::fs::remove_dir_all(home.path().join("journal")).unwrap();

    let log = Log::open(home.path().join("a"))?;
    assert_eq!((log.offsets(), log.repaired()?), (0..10, None));
    Ok(())
}
