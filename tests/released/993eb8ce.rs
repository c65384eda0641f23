//! Guards the API that the commits after 754884cf added, up to 993eb8ce. Never edit this file.

#![allow(deprecated, reason = "a deprecated name must keep working")]

use std::fmt::{Debug, Display};
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use futures_core::Stream;
use stonelog::*;

const HOUR: Duration = Duration::from_secs(3600);

fields!(FailedJob { failed_at: Option<SystemTime>, reason: Option<String>, .. });
fields!(JobInfo { id: u64, state: JobState, attempts: u32, bytes: Vec<u8>, pushed_at: SystemTime, .. });
fields!(JobInfo { due_at: Option<SystemTime>, failed_at: Option<SystemTime>, reason: Option<String>, .. });
variants!(JobState { Waiting {}, Delayed {}, Running {}, Failed {}, .. });
const _: fn(Error) -> Option<(PathBuf, u64)> = |error| match error {
    Error::JobExpired { directory, id, .. } => Some((directory, id)),
    _ => None,
};
const _: fn(Error) = |error| {
    if let Error::Unanswered { directory, pid, why, .. } = error {
        let _: (PathBuf, Option<u32>, String) = (directory, pid, why);
    }
};
functions!(Options {
    fn open_appender(this: Options, directory: impl AsRef<Path>) -> Result<Appender>;
});
functions!(Appender {
    fn open(directory: impl AsRef<Path>) -> Result<Appender>;
    fn append(this: &Appender, record: impl AsRef<[u8]>) -> Result<u64>;
    fn append_batch(this: &Appender, records: impl IntoIterator<Item = impl AsRef<[u8]>>)
        -> Result<Range<u64>>;
    fn append_at(this: &Appender, expected: u64, records: impl IntoIterator<Item = impl AsRef<[u8]>>)
        -> Result<Range<u64>>;
    fn close(this: &Appender) -> Result<()>;
});
functions!(QueueOptions {
    fn backoff(this: QueueOptions, first: Duration, longest: Duration) -> QueueOptions;
    fn time_limit(this: QueueOptions, limit: Duration) -> QueueOptions;
    fn shared(this: QueueOptions, shared: bool) -> QueueOptions;
});
functions!(Queue {
    fn push_delayed(this: &Queue, job: impl AsRef<[u8]>, delay: Duration) -> Result<u64>;
    fn take_batch(this: &Queue, jobs: usize, bytes: usize, timeout: Duration) -> Result<Vec<Job>>;
    fn borrow_batch(this: &Queue, jobs: usize, bytes: usize, timeout: Duration) -> Result<Vec<Job>>;
    fn ack_batch(this: &Queue, jobs: impl IntoIterator<Item = Job>) -> Result<()>;
    fn stop(this: &Queue);
    fn is_stopped(this: &Queue) -> bool;
    fn jobs(this: &Queue, state: Option<JobState>) -> impl Iterator<Item = Result<JobInfo>> + Send + use<>;
    fn cancel(this: &Queue, ids: impl IntoIterator<Item = u64>) -> Result<u64>;
    fn clear(this: &Queue) -> Result<u64>;
    async fn push_delayed_async(this: &Queue, job: impl AsRef<[u8]>, delay: Duration) -> Result<u64>;
    async fn ack_batch_async(this: &Queue, jobs: impl IntoIterator<Item = Job>) -> Result<()>;
    async fn cancel_async(this: &Queue, ids: impl IntoIterator<Item = u64>) -> Result<u64>;
    fn push_delayed_async(this: &Queue, job: Vec<u8>, delay: Duration) -> impl Future + Send;
    fn ack_batch_async(this: &Queue, jobs: Vec<Job>) -> impl Future + Send;
    fn cancel_async(this: &Queue, ids: Vec<u64>) -> impl Future + Send;
    fn clear_async(this: &Queue) -> impl Future<Output = Result<u64>> + Send;
    fn take_batch_async(this: &Queue, jobs: usize, bytes: usize, timeout: Duration)
        -> impl Future<Output = Result<Vec<Job>>> + Send;
    fn borrow_batch_async(this: &Queue, jobs: usize, bytes: usize, timeout: Duration)
        -> impl Future<Output = Result<Vec<Job>>> + Send;
    fn jobs_async(this: &Queue, state: Option<JobState>)
        -> impl Stream<Item = Result<JobInfo>> + Send + Unpin + use<>;
});
functions!(Job {
    fn fail(this: Job, reason: impl Display) -> Result<()>;
    fn set_aside(this: Job, reason: impl Display) -> Result<()>;
    fn extend(this: &Job) -> Result<()>;
    fn fail_async(this: Job, reason: impl Display) -> impl Future<Output = Result<()>> + Send;
    fn set_aside_async(this: Job, reason: impl Display) -> impl Future<Output = Result<()>> + Send;
    fn extend_async(this: &Job) -> impl Future<Output = Result<()>> + Send + use<>;
});
traits! {
    Appender: Debug | Clone | Send | Sync;
    JobInfo: Debug | Clone | Eq | Send | Sync;
    JobState: Debug | Copy | Eq | Send | Sync;
}

#[test]
fn a_worker_of_993eb8ce_runs() -> Result<()> {
    for is_shared in [false, true] {
        let home = tempfile::tempdir().unwrap();
        let queue = QueueOptions::new().shared(is_shared).backoff(HOUR, HOUR).time_limit(HOUR).open(&home)?;
        queue.push_batch(["fails", "is set aside", "a", "b"])?;
        let reminder = queue.push_delayed("reminder", HOUR)?;
        queue.take(Duration::ZERO)?.unwrap().fail("down")?;
        queue.take(Duration::ZERO)?.unwrap().set_aside("nonsense")?;
        drop(queue.borrow_batch(9, 99, Duration::ZERO)?);

        let jobs = queue.take_batch(9, 99, Duration::ZERO)?;
        assert_eq!(Vec::from_iter(jobs.iter().map(|job| (job.id(), job.attempts()))), [(2, 1), (3, 1)]);
        jobs[0].extend()?;
        queue.ack_batch(jobs)?;
        assert_eq!(queue.jobs(Some(JobState::Delayed)).next().unwrap()?.reason.unwrap(), "down");
        assert_eq!(queue.failed().next().unwrap()?.reason.unwrap(), "nonsense");
        assert_eq!((queue.cancel([reminder])?, queue.clear()?), (1, 2));

        queue.stop();
        queue.push("late")?;
        assert!(queue.is_stopped() && queue.take(HOUR)?.is_none());
        queue.close()?;
    }
    Ok(())
}

#[test]
#[cfg(unix)]
fn a_shared_queue_of_993eb8ce_keeps_omitted_options() -> Result<()> {
    let home = tempfile::tempdir().unwrap();
    let first = QueueOptions::new().shared(true).max_attempts(1).open(&home)?;
    let second = QueueOptions::new().shared(true).open(&home)?;
    first.push("a")?;
    let job = second.take(Duration::ZERO)?.unwrap();
    first.close()?;
    job.fail("once")?;
    assert_eq!(second.stats()?.failed, 1);
    second.close()
}

#[test]
#[cfg(unix)]
fn appenders_of_993eb8ce_share_a_log() -> Result<()> {
    let home = tempfile::tempdir().unwrap();
    let first = Appender::open(&home)?;
    let second = Options::new().open_appender(&home)?;
    assert_eq!((first.append("a")?, second.append_batch(["b", "c"])?), (0, 1..3));
    assert!(matches!(second.append_at(2, ["d"]), Err(Error::UnexpectedOffset { expected: 2, next: 3, .. })));
    first.close()?;
    assert_eq!(second.append_at(3, ["d"])?, 3..4);
    second.close()
}
