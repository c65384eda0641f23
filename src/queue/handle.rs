//! What all clones of a queue and their jobs hold. It leads each call to a queue that is shared, or is not.
//!
//! Invariant: arguments are checked here, so both kinds refuse the same input.

use std::ops::Range;
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use super::claim::{Answer, Claim};
use super::identity::Lineage;
use super::local::Unshared;
use super::open::{open, stored_lineage};
use super::options::QueueOptions;
use super::push_options::Pushed;
use super::remote::Shared;
use super::request::{Change, Command, IDS_IN_A_CHANGE, Push, Reply, Request, Take, full};
use super::settings::Settings;
use super::stored::list::{JobInfo, Query};
use super::stored::stats::QueueStats;
use crate::error::{Error, QueueLimit, Result};
use crate::format::names::shell;
use crate::sharing::Mode;

pub(super) struct Handle {
    kind: Kind,
    /// How long this program's pushes wait for room.
    pub(super) patience: Duration,
    is_stopped: AtomicBool,
    /// Whether a call that ends jobs is made again until an owner answers.
    pub(super) keeps_endings: AtomicBool,
}

enum Kind {
    Unshared(Unshared),
    Shared(Box<Shared>),
}

impl Handle {
    pub(super) fn open(options: QueueOptions, directory: &Path) -> Result<Handle> {
        options.check()?;
        let patience = options.settings.patience().unwrap_or_default();
        let kind = if options.is_shared {
            Kind::Shared(Box::new(Shared::open(options, directory)?))
        } else {
            let options = QueueOptions { settings: options.given().over(Settings::default()), ..options };
            let opened = open(&options, directory, options.settings.max_tracked_jobs)?;
            Kind::Unshared(Unshared::new(opened.writer, options.interval()))
        };
        Ok(Handle {
            kind,
            patience,
            is_stopped: AtomicBool::new(false),
            keeps_endings: AtomicBool::new(false),
        })
    }

    pub(super) fn directory(&self) -> &Path {
        match &self.kind {
            Kind::Unshared(queue) => queue.directory(),
            Kind::Shared(queue) => queue.directory(),
        }
    }

    pub(super) fn lineage(&self) -> Result<Lineage> {
        match &self.kind {
            Kind::Unshared(queue) => Ok(queue.lineage()),
            // The file has it, so an owner of any release will do.
            Kind::Shared(queue) => {
                let lineage = stored_lineage(&queue.disk()?, queue.directory());
                queue.check_presence().and(lineage)
            }
        }
    }

    /// The only way to the writer. `timeout` is how long the command waits for a job or for room.
    pub(super) async fn call(&self, command: Command<'_>, timeout: Duration, mode: Mode) -> Result<Answer> {
        match &self.kind {
            Kind::Unshared(queue) => queue.call(command, timeout, mode).await,
            Kind::Shared(queue) => queue.call(command, timeout, mode).await,
        }
    }

    pub(super) async fn push(&self, push: Push<'_>, patience: Duration, mode: Mode) -> Result<Pushed> {
        self.try_push(push, patience, mode).await?.ok_or_else(|| full(self.directory(), QueueLimit::Bytes))
    }

    pub(super) async fn push_batch(&self, push: Push<'_>, mode: Mode) -> Result<Range<u64>> {
        push.options.check_for_batch()?;
        let count = push.jobs.len() as u64;
        let first = self.push(push, self.patience, mode).await?;
        Ok(first.id..first.id + count)
    }

    /// Returns `None` if the queue's size had no room in time.
    pub(super) async fn try_push(
        &self,
        push: Push<'_>,
        patience: Duration,
        mode: Mode,
    ) -> Result<Option<Pushed>> {
        push.options.check(push.jobs.len())?;
        self.pushed(self.call(Command::Push(push), patience, mode).await?)
    }

    /// Returns `None`, and stores nothing, if the push might have to wait.
    pub(super) fn push_at_once(&self, push: Push<'_>) -> Result<Option<Pushed>> {
        let Kind::Unshared(queue) = &self.kind else { return Ok(None) };
        push.options.check(push.jobs.len())?;
        self.pushed(queue.push_at_once(push)?)
    }

    fn pushed(&self, answer: Answer) -> Result<Option<Pushed>> {
        match answer.reply {
            Reply::Pushed(pushed) => Ok(Some(pushed)),
            Reply::Nothing => Ok(None),
            _ => Err(self.wrong_reply()),
        }
    }

    pub(super) async fn take(&self, take: Take, timeout: Duration, mode: Mode) -> Result<Vec<Claim>> {
        if take.most_jobs == 0 || take.most_bytes == 0 {
            let option = if take.most_jobs == 0 { "max_jobs" } else { "max_bytes" };
            let why = "it is 0, so the batch could have no job. Ask for 1 or more".to_string();
            return Err(Error::InvalidOption { option, why });
        }
        if self.is_stopped() {
            return Ok(Vec::new());
        }
        Ok(self.call(Request::Take(take).into(), timeout, mode).await?.claims)
    }

    /// For a request that does not wait, and gets no job.
    pub(super) async fn request(&self, request: Request, mode: Mode) -> Result<Reply> {
        let is_ending = matches!(request, Request::Ack(_) | Request::GiveBack(..));
        while is_ending && self.keeps_endings.load(Ordering::Relaxed) {
            match self.request_once(request.clone(), mode).await {
                Err(error @ Error::Unanswered { .. }) => {
                    tracing::debug!(%error, "the end of a job is sent again")
                }
                outcome => return outcome,
            }
        }
        self.request_once(request, mode).await
    }

    async fn request_once(&self, request: Request, mode: Mode) -> Result<Reply> {
        match self.call(request.into(), Duration::ZERO, mode).await?.reply {
            Reply::Nothing => Err(self.wrong_reply()),
            reply => Ok(reply),
        }
    }

    pub(super) async fn sync(&self, mode: Mode) -> Result<()> {
        match &self.kind {
            Kind::Unshared(_) => self.request(Request::Sync, mode).await.map(drop),
            Kind::Shared(queue) => queue.sync(mode).await,
        }
    }

    pub(super) fn check_done(&self, reply: Reply) -> Result<()> {
        match reply {
            Reply::Done => Ok(()),
            Reply::Late(id) => Err(Error::JobExpired { directory: self.directory().to_path_buf(), id }),
            _ => Err(self.wrong_reply()),
        }
    }

    async fn number(&self, request: Request, mode: Mode) -> Result<u64> {
        let Reply::Number(number) = self.request(request, mode).await? else {
            return Err(self.wrong_reply());
        };
        Ok(number)
    }

    pub(super) async fn stats(&self, mode: Mode) -> Result<QueueStats> {
        let Reply::Stats(stats) = self.request(Request::Stats, mode).await? else {
            return Err(self.wrong_reply());
        };
        Ok(stats)
    }

    pub(super) async fn page(&self, query: Query, mode: Mode) -> Result<Vec<JobInfo>> {
        let Reply::Jobs(jobs) = self.request(Request::List(query), mode).await? else {
            return Err(self.wrong_reply());
        };
        Ok(jobs)
    }

    pub(super) async fn job(&self, id: u64, mode: Mode) -> Result<Option<JobInfo>> {
        let mut page = self.page(Query { state: None, from_id: id, most_jobs: 1 }, mode).await?;
        Ok(page.pop().filter(|job| job.id == id))
    }

    pub(super) fn wrong_reply(&self) -> Error {
        Error::Internal { path: self.directory().to_path_buf(), what: "an answer does not fit its call" }
    }

    /// Returns how many jobs it has changed. The iterator may call the queue.
    pub(super) async fn change(
        &self,
        ids: impl Iterator<Item = u64>,
        change: fn(Vec<u64>) -> Change,
        mode: Mode,
    ) -> Result<u64> {
        let mut ids = ids.fuse();
        let mut changed = 0u64;
        loop {
            let part: Vec<u64> = ids.by_ref().take(IDS_IN_A_CHANGE).collect();
            if part.is_empty() {
                return self.request(Request::Sync, mode).await.map(|_| changed);
            }
            changed = changed.saturating_add(self.number(Request::Change(change(part)), mode).await?);
        }
    }

    pub(super) async fn cancel(&self, ids: Vec<u64>, mode: Mode) -> Result<u64> {
        let next_id = self.number(Request::NextId, mode).await?;
        if let Some(id) = ids.iter().find(|id| **id >= next_id) {
            let why = format!(
                "the queue in {} never had a job {id}: its next push gets the id {next_id}. Nothing was cancelled",
                shell(self.directory())
            );
            return Err(Error::InvalidOption { option: "ids", why });
        }
        self.change(ids.into_iter(), Change::Cancel, mode).await
    }

    pub(super) async fn clear(&self, mode: Mode) -> Result<u64> {
        let next_id = self.number(Request::NextId, mode).await?;
        let mut cleared = 0u64;
        loop {
            match self.number(Request::Change(Change::ClearBelow(next_id)), mode).await? {
                0 => return self.request(Request::Sync, mode).await.map(|_| cleared),
                count => cleared = cleared.saturating_add(count),
            }
        }
    }

    pub(super) fn set_may_serve(&self, may_serve: bool) -> Result<()> {
        match &self.kind {
            Kind::Unshared(_) => Ok(()),
            Kind::Shared(queue) => queue.set_may_serve(may_serve),
        }
    }

    pub(super) fn ask_to_serve(&self) -> Result<()> {
        match &self.kind {
            Kind::Unshared(_) => Ok(()),
            Kind::Shared(queue) => queue.ask_to_serve(),
        }
    }

    pub(super) fn check_presence(&self) -> Result<()> {
        match &self.kind {
            Kind::Unshared(_) => Ok(()),
            Kind::Shared(queue) => queue.check_presence(),
        }
    }

    pub(super) fn stop(&self) {
        self.is_stopped.store(true, Ordering::SeqCst);
        match &self.kind {
            Kind::Unshared(queue) => queue.stop(),
            Kind::Shared(queue) => queue.stop(),
        }
    }

    pub(super) fn is_stopped(&self) -> bool {
        self.is_stopped.load(Ordering::SeqCst)
    }

    pub(super) fn close(&self) -> Result<()> {
        match &self.kind {
            Kind::Unshared(queue) => queue.close(),
            Kind::Shared(queue) => queue.close(),
        }
    }
}
