//! The public type for a shared journal, and how a log gets to know it.
//!
//! A journal is a log of its own. `running` appends to it, and `checkpoint` keeps it short. The members'
//! side is in `engine/write/member.rs`, and the replay in `recovery/redo/`.
//!
//! Invariant: no reader ever needs a journal while its logs are open. Their stores have every record.

mod checkpoint;
mod running;

use std::fmt;
use std::path::Path;
use std::sync::Arc;

use crate::disk::Origin;
use crate::engine::{Membership, Rounds};
use crate::error::{Error, Result};
use crate::format::redo::{self, Link};
use crate::options::Options;
use crate::recovery::redo::Part;
use crate::segment::Place;
use running::Running;

/// Lets many logs share their syncs. Use it if a program makes small, durable appends to dozens of logs
/// on one disk.
///
/// A small commit then syncs only a copy of its bytes in the journal, together with those of other logs.
/// The logs' own files are synced in the background. All guarantees stay the same.
///
/// After a crash, a log needs its journal until it has been opened again. It finds the journal by a
/// relative path, so move or copy them only together. A log that was closed needs no journal.
///
/// ```
/// # fn main() -> stonelog::Result<()> {
/// # let directory = tempfile::tempdir().unwrap();
/// # let data = directory.path();
/// use stonelog::{Journal, Options};
///
/// let journal = Journal::open(data.join("journal"))?;
/// let options = Options::new().journal(&journal);
/// let orders = options.clone().open(data.join("orders"))?;
/// let payments = options.open(data.join("payments"))?;
///
/// let tickets = [orders.submit("order 42").wait()?, payments.submit("paid 42").wait()?];
/// for ticket in tickets {
///     ticket.wait()?;
/// }
/// # Ok(())
/// # }
/// ```
///
/// Clones use the same journal. It is closed when the last clone and the last of its logs are dropped.
#[derive(Clone)]
pub struct Journal {
    handle: Arc<Handle>,
}

/// Only the program and its logs own this, and no background task does.
struct Handle {
    running: Arc<Running>,
    origin: Origin,
}

impl Drop for Handle {
    fn drop(&mut self) {
        if !self.origin.is_here() {
            // The journal belongs to the parent of this forked child.
            return std::mem::forget(self.running.clone());
        }
        if let Err(error) = self.running.close() {
            tracing::warn!(%error, directory = %self.running.directory.display(),
                "the journal was dropped, but could not be closed cleanly");
        }
        // The program may unmount the disk next.
        self.running.users.end();
    }
}

impl fmt::Debug for Journal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Journal").field("directory", &self.handle.running.directory).finish_non_exhaustive()
    }
}

impl Options {
    /// Lets the log share its syncs with the other logs of `journal`. Both must be on the same
    /// [`Options::disk`]. You can add or drop this option each time that you open the log.
    pub fn journal(mut self, journal: &Journal) -> Options {
        self.journal = Some(journal.handle.clone());
        self
    }

    /// Like [`Journal::open`], with the [`disk`](Options::disk), the [`file_mode`](Options::file_mode) and
    /// the [`lock_timeout`](Options::lock_timeout) of these options. The journal holds at most 64 MiB of
    /// records, or eight times [`segment_bytes`](Options::segment_bytes) if that is less.
    ///
    /// # Errors
    /// See [`Journal::open`].
    pub fn open_journal(self, directory: impl AsRef<Path>) -> Result<Journal> {
        self.check()?;
        let running = Running::open(&self, directory.as_ref())?;
        Ok(Journal { handle: Arc::new(Handle { running, origin: Origin::here() }) })
    }
}

impl Journal {
    /// Opens the journal in `directory`, or creates it. Open it before its logs.
    ///
    /// A damaged journal repairs itself. Each log that may have lost records with it is then
    /// [`Error::Damaged`].
    ///
    /// # Errors
    /// Returns [`Error::InvalidOption`] if the directory has a log that is no journal, and the errors of
    /// [`Options::open`].
    pub fn open(directory: impl AsRef<Path>) -> Result<Journal> {
        Options::new().open_journal(directory)
    }

    /// Syncs the files of all its logs, and closes the journal. Logs that are still open then sync each
    /// commit by themselves.
    ///
    /// # Errors
    /// See [`Log::close`](crate::Log::close). No record is lost after an error.
    pub fn close(&self) -> Result<()> {
        self.running()?.close()
    }

    /// For `stonelog-cluster`, and not promised: while this is `false`, no log links itself to the journal.
    #[doc(hidden)]
    pub fn allow(&self, is_allowed: bool) {
        self.handle.running.allow(is_allowed);
    }

    /// For tests, and not promised: the logs that are opened from now on use the journal even when alone.
    #[doc(hidden)]
    pub fn share_always(&self) {
        self.handle.running.share_always();
    }

    fn running(&self) -> Result<&Arc<Running>> {
        let running = &self.handle.running;
        if self.handle.origin.is_here() {
            Ok(running)
        } else {
            Err(Error::Forked { directory: running.directory.clone() })
        }
    }

    /// The journal in `options`.
    ///
    /// # Errors
    /// [`Error::Forked`].
    pub(super) fn of(options: &Options) -> Result<Option<Journal>> {
        let Some(handle) = options.journal.clone().and_then(|any| any.downcast().ok()) else {
            return Ok(None);
        };
        let journal = Journal { handle };
        journal.running()?;
        Ok(Some(journal))
    }

    /// What the journal had for a member when it was opened.
    pub(super) fn part_of(&self, member: u64) -> Option<Arc<Part>> {
        self.handle.running.part_of(member)
    }

    /// Forgets a member whose log was recovered.
    pub(super) fn release(&self, member: u64) {
        crate::engine::SharedJournal::release(self.handle.running.as_ref(), member);
    }

    /// What the log at `place` needs to share its commits.
    pub(super) fn admit(&self, place: &Place) -> Result<Membership> {
        let running = &self.handle.running;
        let there = redo::path_between(&place.directory, &running.directory);
        let back = redo::path_between(&running.directory, &place.directory);
        let (Some(path), Some(path_back)) = (there, back) else {
            let why = format!(
                "no relative path of up to {} bytes of UTF-8 leads from {} to {}. Put both into one directory",
                redo::MOST_PATH_BYTES,
                place.directory.display(),
                running.directory.display()
            );
            return Err(Error::InvalidOption { option: "journal", why });
        };
        let link = Link { member: place.disk.random(), uuid: place.uuid, path };
        Ok(running.membership(link, path_back))
    }

    pub(super) fn rounds(&self) -> Option<Arc<Rounds>> {
        self.handle.running.rounds.clone()
    }
}
