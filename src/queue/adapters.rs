//! The calls that only Stonelog's own programs and its Python package make. They can change in any release.
//!
//! Invariant: the queue decides, so no adapter keeps a second state of its jobs.

use std::sync::atomic::Ordering;
use std::time::Duration;

use super::Queue;
use super::job::Job;
use super::push_options::{PushOptions, Pushed};
use super::report::QueueSettings;
use super::request::{Push, Reply, Request, Return};
use crate::error::Result;
use crate::sharing::{Mode, now};

/// What a supervisor learns of a worker. See [`QueueInternals::seize_late`].
#[derive(Debug)]
#[allow(clippy::large_enum_variant, reason = "the caller takes it apart at once")]
pub enum Lateness {
    /// No job of it can be late before this time.
    AskAgainIn(Duration),
    /// The attempt now belongs to the caller, who stops the worker, and then ends the job.
    Seized(Job),
    /// It still works on a late job, whose attempt has already ended.
    Expired,
}

/// All methods have the errors of [`Job::ack`].
pub trait QueueInternals {
    /// The job that a push with this key would find.
    fn id_of_key(&self, key: &[u8]) -> Result<Option<u64>>;

    /// Pushes on this thread if that takes only a write to the kernel, which spares a task several thread
    /// switches. Otherwise it stores nothing, and returns `None`. The id is that of the first job.
    fn push_at_once(&self, jobs: &[impl AsRef<[u8]>], options: &PushOptions) -> Result<Option<Pushed>>;

    /// The options that the queue follows now.
    fn settings(&self) -> Result<QueueSettings>;

    /// Waits until a take would get a job, but takes none. Gives `false` after `timeout` or [`Queue::stop`].
    fn wait_for_job(&self, timeout: Duration) -> impl Future<Output = Result<bool>> + Send;

    /// Returns a job that has not started to its place. Its attempt does not count.
    fn give_back(&self, job: Job) -> Result<()>;

    /// From now on, the calls that end jobs outlast a frozen owner, so that those jobs do not run twice. It
    /// suits jobs without a time limit: under one, a call that has taken effect before can report a late job.
    fn keep_endings(&self);

    /// Says that a supervisor knows this process by `token`. Call it before the first take. The queue then ends
    /// a late attempt of this process only 30 seconds after its time limit.
    fn supervise(&self, token: u64) -> Result<()>;

    /// Takes over the attempt of a supervised process, if it has exceeded its time limit.
    fn seize_late(&self, token: u64) -> Result<Lateness>;

    /// Lets a job fail as its time limit would.
    fn time_out(&self, job: Job) -> Result<()>;

    /// With `true`, this process hands a shared queue over, and does not serve it again until `false`. It can
    /// then be frozen without stopping the others.
    fn step_back(&self, steps_back: bool) -> Result<()>;

    /// From now on, each owner of a shared queue hands over to this process, unless it has asked too. A worker
    /// asks, because another owner may be a shell that someone suspends. It does not wait.
    fn ask_to_serve(&self) -> Result<()>;

    /// Fails if a shared queue is deleted or replaced, so that only a new opening helps. It does not wait.
    fn check_presence(&self) -> Result<()>;
}

impl QueueInternals for Queue {
    fn id_of_key(&self, key: &[u8]) -> Result<Option<u64>> {
        if PushOptions::new().key(key).check(1).is_err() {
            return Ok(None);
        }
        match now(self.handle.request(Request::IdOfKey(key.to_vec()), Mode::Blocking))? {
            Reply::Number(id) => Ok(Some(id)),
            other => self.handle.check_done(other).map(|()| None),
        }
    }

    fn push_at_once(&self, jobs: &[impl AsRef<[u8]>], options: &PushOptions) -> Result<Option<Pushed>> {
        self.handle.push_at_once(Push::new(jobs.iter().map(AsRef::as_ref), options))
    }

    fn settings(&self) -> Result<QueueSettings> {
        match now(self.handle.request(Request::Settings, Mode::Blocking))? {
            Reply::Settings(settings) => Ok(QueueSettings::of(&settings)),
            _ => Err(self.handle.wrong_reply()),
        }
    }

    async fn wait_for_job(&self, timeout: Duration) -> Result<bool> {
        if self.is_stopped() {
            return Ok(false);
        }
        let request = Request::AwaitJob { is_borrowed: false, will_take: false };
        Ok(matches!(self.handle.call(request.into(), timeout, Mode::Async).await?.reply, Reply::Done))
    }

    fn give_back(&self, job: Job) -> Result<()> {
        now(job.give_back(Return::Unseen, Mode::Blocking))
    }

    fn keep_endings(&self) {
        self.handle.keeps_endings.store(true, Ordering::Relaxed);
    }

    fn supervise(&self, token: u64) -> Result<()> {
        self.handle.check_done(now(self.handle.request(Request::Supervise(token), Mode::Blocking))?)
    }

    fn seize_late(&self, token: u64) -> Result<Lateness> {
        let mut answer =
            now(self.handle.call(Request::SeizeLate(token).into(), Duration::ZERO, Mode::Blocking))?;
        match (answer.claims.pop(), answer.reply) {
            (Some(claim), _) => Ok(Lateness::Seized(Job::new(claim, self.handle.clone()))),
            (None, Reply::Number(millis)) => Ok(Lateness::AskAgainIn(Duration::from_millis(millis))),
            (None, Reply::Done) => Ok(Lateness::AskAgainIn(Duration::MAX)),
            (None, Reply::Late(_)) => Ok(Lateness::Expired),
            (None, _) => Err(self.handle.wrong_reply()),
        }
    }

    fn time_out(&self, job: Job) -> Result<()> {
        now(job.give_back(Return::TimeLimit, Mode::Blocking))
    }

    fn step_back(&self, steps_back: bool) -> Result<()> {
        self.handle.set_may_serve(!steps_back)
    }

    fn ask_to_serve(&self) -> Result<()> {
        self.handle.ask_to_serve()
    }

    fn check_presence(&self) -> Result<()> {
        self.handle.check_presence()
    }
}

/// Like [`QueueInternals::give_back`], but does not wait for the owner.
pub fn put_back(job: Job) {
    drop(job.give_back(Return::Unseen, Mode::Async));
}

/// Like [`Queue::push_with_async`], but waits for room as long as the caller says. The id is that of the first job.
///
/// # Errors
/// See [`Queue::push_with`].
pub async fn push_within(
    queue: &Queue,
    jobs: &[impl AsRef<[u8]>],
    options: &PushOptions,
    patience: Duration,
) -> Result<Pushed> {
    queue.handle.push(Push::copied(jobs, options)?, patience, Mode::Async).await
}

/// Like [`push_within`], but blocks, and returns `None` at once if the queue has reached its size.
///
/// # Errors
/// See [`Queue::push_with`].
pub fn try_push_with(queue: &Queue, jobs: Vec<&[u8]>, options: &PushOptions) -> Result<Option<Pushed>> {
    now(queue.handle.try_push(Push::new(jobs, options), Duration::ZERO, Mode::Blocking))
}
