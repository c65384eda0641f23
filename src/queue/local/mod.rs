//! A queue that one process has for itself. Each thread runs its own calls, under the writer's lock.
//!
//! Invariant: only the program's handles own an [`Unshared`], and no background thread does. So when the
//! program drops the last one, the queue is closed at once, and can be opened again.

mod calls;
mod pushes;
mod pushing;
mod wait;

use std::ops::Range;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use super::claim::Claim;
use super::request::{Push, Reply, Request, Take};
use super::writer::Writer;
use crate::error::{Error, Result};
use crate::sharing::Mode;
use calls::Local;
use wait::in_background;

pub(super) struct Unshared {
    local: Arc<Local>,
}

impl Unshared {
    pub(super) fn new(writer: Writer) -> Unshared {
        Unshared { local: Local::new(writer) }
    }

    pub(super) fn directory(&self) -> &Path {
        self.local.log.directory()
    }

    /// Fails in a forked child, which must not touch any lock.
    fn local(&self) -> Result<&Arc<Local>> {
        self.local.log.core()?;
        Ok(&self.local)
    }

    /// Returns `None` if there was no room in time.
    pub(super) fn push(&self, push: &Push<&[u8]>, patience: Duration) -> Result<Option<Range<u64>>> {
        let local = self.local()?;
        local.settings.check_sizes(&push.jobs)?;
        let Some(pushed) = pushing::push(local, push, self.allowed(patience))? else { return Ok(None) };
        local.shared_with_waiters(pushed.ticket.map_or(Ok(()), |ticket| ticket.wait().map(drop)))?;
        Ok(Some(pushed.ids))
    }

    pub(super) async fn push_async(
        &self,
        push: Push<Vec<u8>>,
        patience: Duration,
    ) -> Result<Option<Range<u64>>> {
        let local = self.local()?;
        local.settings.check_sizes(&push.slices().jobs)?;
        let Some(pushed) = pushing::push_async(local, push, self.allowed(patience)).await? else {
            return Ok(None);
        };
        if let Some(ticket) = pushed.ticket {
            local.shared_with_waiters(ticket.await)?;
        }
        Ok(Some(pushed.ids))
    }

    fn allowed(&self, patience: Duration) -> Duration {
        if self.local.settings.patience().is_some() { patience } else { Duration::ZERO }
    }

    pub(super) async fn take(&self, take: Take, timeout: Duration, mode: Mode) -> Result<Vec<Claim>> {
        let local = self.local()?;
        let claims = match mode {
            Mode::Blocking => local.takers.wait(timeout, || local.try_take(take))?,
            Mode::Async => {
                let taking = local.clone();
                local.takers.wait_async(&local.log, timeout, move || taking.try_take(take)).await?
            }
        };
        Ok(claims.unwrap_or_default())
    }

    pub(super) async fn request(&self, request: Request, mode: Mode) -> Result<Reply> {
        let local = self.local()?;
        let (reply, ticket) = match mode {
            Mode::Blocking => local.apply(&request)?,
            Mode::Async => {
                let applying = local.clone();
                in_background(&local.log, move || applying.apply(&request)).await?
            }
        };
        let synced = match (ticket, mode) {
            (None, _) => return Ok(reply),
            (Some(ticket), Mode::Blocking) => ticket.wait(),
            (Some(ticket), Mode::Async) => ticket.await,
        };
        local.shared_with_waiters(synced).map(|_| reply)
    }

    pub(super) fn stop(&self) {
        // A forked child has no take to end.
        self.local().into_iter().for_each(|local| local.stop());
    }

    pub(super) fn close(&self) -> Result<()> {
        self.local.close()
    }
}

impl Drop for Unshared {
    fn drop(&mut self) {
        match self.close() {
            // The queue belongs to the parent process.
            Err(Error::Forked { .. }) => std::mem::forget(self.local.clone()),
            Err(error) => tracing::warn!(%error, directory = %self.directory().display(),
                "the queue was dropped, but could not be closed cleanly"),
            Ok(()) => {}
        }
        // A background thread must not be the last to hold the log, and keep its files open.
        if let Ok(core) = self.local.log.core() {
            core.shared.tasks.users.end();
        }
    }
}
