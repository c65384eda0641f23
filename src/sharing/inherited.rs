//! A client that a forked child can go on using: its first call there connects anew.
//!
//! Invariant: a child never locks, closes or drops the link of its parent.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use super::link::Link;
use super::service::Role;
use crate::error::{Error, Result};
use crate::manifest::log_directory::prepare_to_share;
use crate::options::Options;
use crate::support::sync::ArcSwap;
use crate::support::sync::atomic::{AtomicBool, Ordering};

/// It is closed when it is dropped.
pub(crate) struct Client<R: Role> {
    options: Options,
    pub(crate) directory: PathBuf,
    link: ArcSwap<Arc<Link<R>>>,
    is_closed: AtomicBool,
}

impl<R: Role> Client<R> {
    /// The first call connects, and reports why the log cannot be opened.
    pub(crate) fn new(options: Options, directory: &Path, role: R) -> Result<Client<R>> {
        options.check()?;
        prepare_to_share(options.disk_to_use().as_ref(), directory, options.creates)?;
        let link = Link::start(&options, directory, role, false)?;
        let directory = link.directory().to_path_buf();
        Ok(Client {
            options,
            directory,
            link: ArcSwap::from_pointee(link),
            is_closed: AtomicBool::new(false),
        })
    }

    fn current(&self) -> Arc<Link<R>> {
        Arc::clone(&**self.link.load())
    }

    /// `None` in a child that has made no call yet.
    pub(crate) fn own_link(&self) -> Option<Arc<Link<R>>> {
        Some(self.current()).filter(|link| link.origin.is_here())
    }

    pub(crate) fn link(&self) -> Result<Arc<Link<R>>> {
        if self.is_closed.load(Ordering::SeqCst) {
            return Err(Error::Closed);
        }
        let inherited = self.current();
        if inherited.origin.is_here() {
            return Ok(inherited);
        }
        let new = Link::start(&self.options, &self.directory, inherited.role.for_child(), true)?;
        std::mem::forget(inherited);
        self.link.rcu(|link| Arc::clone(if link.origin.is_here() { &**link } else { &new }));
        // Another thread may have been first, or have closed the client.
        if !Arc::ptr_eq(&self.current(), &new) || self.is_closed.load(Ordering::SeqCst) {
            new.close()?;
        }
        Ok(self.current())
    }

    pub(crate) fn close(&self) -> Result<()> {
        self.is_closed.store(true, Ordering::SeqCst);
        let link = self.current();
        if link.origin.is_here() {
            return link.close();
        }
        std::mem::forget(link);
        Ok(())
    }
}

impl<R: Role> Drop for Client<R> {
    fn drop(&mut self) {
        if let Err(error) = self.close() {
            tracing::warn!(%error, directory = %self.directory.display(),
                "the handle was dropped, but its log could not be closed cleanly");
        }
    }
}
