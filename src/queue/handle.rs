//! What all clones of a queue and their jobs hold. It leads each call to a queue that is shared, or is not.
//!
//! Invariant: arguments are checked here, so both kinds refuse the same input.

use std::ops::Range;
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use super::claim::Claim;
use super::local::Unshared;
use super::open::open;
use super::options::QueueOptions;
use super::remote::Shared;
use super::request::{AT_MAX_BYTES, Change, IDS_IN_A_CHANGE, Push, Reply, Request, Take, full};
use super::settings::LONGEST_DELAY;
use super::stored::list::{JobInfo, Query};
use super::stored::stats::QueueStats;
use crate::error::{Error, Result};
use crate::format::names::shell;
use crate::sharing::{Mode, now};

pub(super) struct Handle {
    kind: Kind,
    /// How long this program's pushes wait for room.
    pub(super) patience: Duration,
    is_stopped: AtomicBool,
}

enum Kind {
    Unshared(Unshared),
    Shared(Box<Shared>),
}

impl Handle {
    pub(super) fn open(options: QueueOptions, directory: &Path) -> Result<Handle> {
        options.settings.check()?;
        let patience = options.settings.patience().unwrap_or_default();
        let kind = if options.is_shared {
            Kind::Shared(Box::new(Shared::open(options, directory)?))
        } else {
            Kind::Unshared(Unshared::new(open(&options, directory)?.writer))
        };
        Ok(Handle { kind, patience, is_stopped: AtomicBool::new(false) })
    }

    pub(super) fn directory(&self) -> &Path {
        match &self.kind {
            Kind::Unshared(queue) => queue.directory(),
            Kind::Shared(queue) => queue.directory(),
        }
    }

    pub(super) fn push(&self, push: Push<&[u8]>) -> Result<Range<u64>> {
        self.try_push(push, self.patience)?.ok_or_else(|| full(self.directory(), AT_MAX_BYTES))
    }

    /// Returns `None` if there was no room in time.
    pub(super) fn try_push(&self, push: Push<&[u8]>, patience: Duration) -> Result<Option<Range<u64>>> {
        check_delay(push.delay)?;
        match &self.kind {
            Kind::Unshared(queue) => queue.push(&push, patience),
            Kind::Shared(queue) => now(queue.push(push, patience, Mode::Blocking)),
        }
    }

    pub(super) async fn push_async(&self, push: Push<Vec<u8>>, patience: Duration) -> Result<Range<u64>> {
        check_delay(push.delay)?;
        let ids = match &self.kind {
            Kind::Unshared(queue) => queue.push_async(push, patience).await?,
            Kind::Shared(queue) => queue.push(push.slices(), patience, Mode::Async).await?,
        };
        ids.ok_or_else(|| full(self.directory(), AT_MAX_BYTES))
    }

    pub(super) async fn take(&self, take: Take, timeout: Duration, mode: Mode) -> Result<Vec<Claim>> {
        if take.most_jobs == 0 || take.most_bytes == 0 {
            let option = if take.most_jobs == 0 { "max_jobs" } else { "max_bytes" };
            let why = "it is 0, so the batch could have no job. Ask for 1 or more".to_string();
            return Err(Error::InvalidOption { option, why });
        }
        match &self.kind {
            _ if self.is_stopped() => Ok(Vec::new()),
            Kind::Unshared(queue) => queue.take(take, timeout, mode).await,
            Kind::Shared(queue) => queue.take(take, timeout, mode).await,
        }
    }

    pub(super) async fn request(&self, request: Request, mode: Mode) -> Result<Reply> {
        match &self.kind {
            Kind::Unshared(queue) => queue.request(request, mode).await,
            Kind::Shared(queue) => queue.request(request, mode).await,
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

    fn wrong_reply(&self) -> Error {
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

fn check_delay(delay: Duration) -> Result<()> {
    if delay <= LONGEST_DELAY {
        return Ok(());
    }
    let why =
        format!("{delay:?} is above the longest delay, 30 days. Nothing was pushed. Push the job later");
    Err(Error::InvalidOption { option: "delay", why })
}
