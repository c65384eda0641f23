//! Guards the API that the commits after 993eb8ce added, up to 117555e3. Never edit this file.

#![allow(deprecated, reason = "a deprecated name must keep working")]

use std::fmt::Debug;
use std::ops::Range;
use std::time::{Duration, SystemTime};

use stonelog::*;

const YEAR: Duration = Duration::from_secs(365 * 24 * 3600);

fields!(Pushed { id: u64, is_new: bool, .. });
fields!(JobInfo { priority: i8, key: Option<Vec<u8>>, .. });
fields!(JobInfo { process_id: Option<u32>, taken_at: Option<SystemTime>, .. });
fields!(QueueStats { oldest_due: Option<Duration>, taking_processes: Option<u64>, .. });
functions!(PushOptions {
    fn new() -> PushOptions;
    fn delay(this: PushOptions, delay: Duration) -> PushOptions;
    fn priority(this: PushOptions, priority: i8) -> PushOptions;
    fn key(this: PushOptions, key: impl AsRef<[u8]>) -> PushOptions;
});
functions!(QueueOptions {
    fn default_max_attempts(this: QueueOptions) -> QueueOptions;
    fn max_tracked_jobs(this: QueueOptions, jobs: u64) -> QueueOptions;
    fn create_if_missing(this: QueueOptions, create: bool) -> QueueOptions;
});
functions!(Queue {
    fn push_with(this: &Queue, job: impl AsRef<[u8]>, options: &PushOptions) -> Result<Pushed>;
    fn push_batch_with(this: &Queue, jobs: impl IntoIterator<Item = impl AsRef<[u8]>>, options: &PushOptions)
        -> Result<Range<u64>>;
    fn job(this: &Queue, id: u64) -> Result<Option<JobInfo>>;
    fn run_now(this: &Queue, ids: impl IntoIterator<Item = u64>) -> Result<u64>;
    async fn push_with_async(this: &Queue, job: impl AsRef<[u8]>, options: &PushOptions) -> Result<Pushed>;
    async fn push_batch_with_async(
        this: &Queue, jobs: impl IntoIterator<Item = impl AsRef<[u8]>>, options: &PushOptions
    ) -> Result<Range<u64>>;
    async fn run_now_async(this: &Queue, ids: impl IntoIterator<Item = u64>) -> Result<u64>;
    fn push_with_async['a](this: &'a Queue, job: Vec<u8>, options: &'a PushOptions) -> impl Future + Send;
    fn push_batch_with_async['a](this: &'a Queue, jobs: Vec<Vec<u8>>, options: &'a PushOptions)
        -> impl Future + Send;
    fn job_async(this: &Queue, id: u64) -> impl Future<Output = Result<Option<JobInfo>>> + Send;
    fn run_now_async(this: &Queue, ids: Vec<u64>) -> impl Future + Send;
});
traits! {
    PushOptions: Debug | Clone | Default | Eq | Send | Sync;
    Pushed: Debug | Copy | Eq | Send | Sync;
}

#[test]
fn a_program_of_117555e3_uses_priorities_keys_and_long_delays() -> Result<()> {
    for is_shared in [false, true] {
        let home = tempfile::tempdir().unwrap();
        let queue = QueueOptions::new().shared(is_shared).max_tracked_jobs(200_000).open(&home)?;
        queue.push_batch_with(["low", "low"], &PushOptions::new().priority(-128))?;
        queue.push_with("plain", &PushOptions::default())?;
        let once = PushOptions::new().delay(10 * YEAR).priority(127).key([7; 255]);
        let (first, second) = (queue.push_with("reminder", &once)?, queue.push_with("again", &once)?);
        assert_eq!([(first.id, first.is_new), (second.id, second.is_new)], [(3, true), (3, false)]);
        let reminder = queue.job(3)?.unwrap();
        assert_eq!((reminder.state, reminder.priority), (JobState::Delayed, 127));
        assert_eq!((reminder.key, reminder.bytes), (Some(vec![7; 255]), b"reminder".to_vec()));
        assert!(queue.stats()?.oldest_due.is_some());

        assert_eq!(queue.run_now([3])?, 1);
        for id in [3, 2, 0, 1] {
            let job = queue.take(Duration::ZERO)?.unwrap();
            let running = queue.job(id)?.unwrap();
            assert_eq!((job.id(), running.process_id), (id, Some(std::process::id())));
            assert!(running.taken_at.is_some());
            assert_eq!(queue.stats()?.taking_processes, Some(1));
            job.ack()?;
        }
        assert!(queue.job(3)?.is_none() && queue.push_with("the key is free", &once)?.is_new);
        assert_eq!(queue.stats()?.oldest_due, None);
        queue.close()?;
    }
    Ok(())
}

#[test]
fn a_worker_of_117555e3_notices_a_wrong_path() {
    let home = tempfile::tempdir().unwrap();
    let opened = QueueOptions::new().create_if_missing(false).open(home.path().join("queue"));
    assert!(matches!(opened, Err(Error::NoLog { .. })));
    assert!(!home.path().join("queue").exists());
}

#[test]
#[cfg(unix)]
fn a_shared_queue_of_117555e3_gets_its_default_attempts_back() -> Result<()> {
    let home = tempfile::tempdir().unwrap();
    let first = QueueOptions::new().shared(true).max_attempts(1).open(&home)?;
    QueueOptions::new().shared(true).default_max_attempts().open(&home)?.close()?;
    first.push("a")?;
    for _ in 0..5 {
        first.take(Duration::ZERO)?.unwrap().fail("down")?;
    }
    assert_eq!(first.stats()?.failed, 1);
    first.close()
}
