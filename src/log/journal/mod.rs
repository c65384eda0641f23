//! A shared journal: its public type, and its whole protocol. docs/FORMAT.md has the bytes.
//!
//! A journal is a log of its own. It has copies of bytes that its *members* have written to their
//! stores, but not synced. What it has for one member is that member's *part*.
//!
//! Invariant: each acknowledged record is in a synced store, or in a part that its log will find. No
//! reader needs a journal while its logs are open, because their stores have every record.
//!
//! # While it runs
//!
//! 1. **Join** (`engine/upkeep/link.rs`). The journal gets a durable *Join* with the log's new number.
//!    Then the log's MANIFEST gets a *link*. From now on, the log is damaged without its journal.
//! 2. **Commit** (`engine/write/member.rs`, [`running`]). The log writes its store, and puts it into its
//!    *backlog*. Then it appends the same bytes to the journal, and waits only for that sync. If the
//!    journal is full or fails, the log syncs its store instead. The first commit in a store of the
//!    journal also waits until the store before it is sealed.
//! 3. **Summary** ([`members`]). After some blocks, and when the writes stop, the journal repeats all
//!    Joins. Each says where the member's last shared commit has ended.
//! 4. **Checkpoint** ([`checkpoint`]). The journal syncs all backlogs, and writes a summary which says
//!    so. It moves the parts of logs that are not open to the file `PARTS`. Then it drops its front.
//! 5. **Leave.** Before a close or a new epoch, the log syncs its backlog, and removes the link. Only
//!    then does the journal forget the member.
//!
//! # After a crash
//!
//! Whoever reads a log with a link lays its part over the stores (`recovery/redo/`). A writer also
//! syncs those bytes, and removes the link. `recovery/redo/fate.rs` decides the rest:
//!
//! | the journal | the log |
//! |---|---|
//! | has no gap since the member's last sync | is whole |
//! | has a summary after its last gap | is whole if its frames reach the end in that summary |
//! | the same, but the frames have a gap | is damaged, and the lost offsets are known |
//! | has no such summary, no Join or no proven end | is damaged, and its end is unknown |
//!
//! # After a failure of the journal
//!
//! A journal has no operator, so it repairs itself ([`opening`]). It first writes all parts to `PARTS`,
//! with the result of the table above. If its files fail or vanish while it runs, it syncs all
//! backlogs, and opens its directory again ([`upkeep`]).

mod checkpoint;
mod members;
mod opening;
mod room;
mod running;
mod upkeep;

use std::fmt;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use super::journal_setting::{JournalSetting, OpenJournal};
use crate::disk::{Disk, Origin};
use crate::engine::{Handles, Membership, Rounds, SharedJournal};
use crate::error::{Error, Result};
use crate::format::redo::{self, Link};
use crate::options::Options;
use crate::recovery::redo::{JournalFiles, Part, PartSource};
use crate::segment::Place;
use crate::support::sync::lock;
use running::CHECKPOINT_AFTER;
use upkeep::JournalUpkeep;

/// Lets many logs share their syncs. Use it if a program makes small, durable appends to dozens of logs
/// on one disk.
///
/// A small commit then syncs only a copy of its bytes in the journal, together with those of other logs.
/// The logs' own files are synced in the background. All guarantees stay the same.
///
/// After a crash, a log needs its journal until it has been opened again. It finds the journal by a
/// relative path, so move or copy them only together. A log that was closed needs no journal.
/// Half a copy can look like an earlier crash. So copy to another name, and then rename the copy.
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
///
/// # Limits
///
/// - It takes commits of up to 32 KiB. It holds 64 MiB of records, but at most a 16th of the free
///   space. If it is full or fails, each log syncs by itself. That loses nothing, and poisons no
///   log.
/// - It keeps the records of a crashed log in its file `PARTS`, until you open that log. If the
///   log's directory is gone, it keeps at most 4 MiB of such records.
///
/// # Damage
///
/// - A bad block or a flipped bit costs only the records that it hits. Opening the journal or its
///   logs before the repair does not change that.
/// - A *summary* says where each log has ended so far. If one follows the bad block, only the logs
///   that have lost a record are damaged. Later damage leaves the end of all logs unknown. So does
///   a missing file of its newest stores, even an empty one.
/// - The journal writes a summary between its commits, and half a second after a write. With more
///   than 50 logs, it waits 10 ms for each, but at most ten seconds.
/// - If you delete or move a journal that is in use, it notices that by its next summary. It then
///   syncs its logs, and creates its directory again. A crash before that leaves them without a
///   journal.
/// - Readers, backups and `log-repair` see the records that only the journal has, and change
///   nothing. A backup needs no journal.
#[derive(Clone)]
pub struct Journal {
    handle: Arc<Handle>,
}

/// Only the program and its logs own this, and no background task does.
struct Handle {
    upkeep: Arc<JournalUpkeep>,
    origin: Origin,
    handles: Arc<Handles>,
    /// See [`JournalInternals::share_always`].
    is_eager: AtomicBool,
}

impl Drop for Handle {
    fn drop(&mut self) {
        if !self.origin.is_here() {
            // The journal belongs to the parent of this forked child.
            return std::mem::forget(self.upkeep.clone());
        }
        if let Err(error) = self.upkeep.close() {
            tracing::warn!(%error, directory = %self.upkeep.directory.display(),
                "the journal was dropped, but could not be closed cleanly");
        }
        // The program may unmount the disk next.
        self.upkeep.users.end();
    }
}

impl fmt::Debug for Journal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Journal").field("directory", &self.handle.upkeep.directory).finish_non_exhaustive()
    }
}

impl Options {
    /// Lets the log share its syncs with the other logs of `journal`. Both must be on the same
    /// [`Options::disk`]. You can add or drop this option each time that you open the log.
    pub fn journal(mut self, journal: &Journal) -> Options {
        self.journal = JournalSetting::Shared(Arc::new(journal.clone()));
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
        let upkeep = JournalUpkeep::open(&self, directory.as_ref())?;
        let handle =
            Handle { upkeep, origin: Origin::here(), handles: Handles::of_process(), is_eager: false.into() };
        Ok(Journal { handle: Arc::new(handle) })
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
        self.upkeep()?.close()
    }

    fn upkeep(&self) -> Result<&Arc<JournalUpkeep>> {
        let upkeep = &self.handle.upkeep;
        if self.handle.origin.is_here() {
            Ok(upkeep)
        } else {
            Err(Error::Forked { directory: upkeep.directory.clone() })
        }
    }
}

/// More methods of [`Journal`], for the cluster and the tests.
pub trait JournalInternals {
    /// While this is `false`, no log links itself to the journal.
    fn allow(&self, is_allowed: bool);

    /// Syncs the files of all its logs, and frees the space of their records. Blocks.
    fn shrink(&self) -> Result<()>;

    /// Lets an idle journal notice that its files are gone. Blocks.
    fn watch(&self);

    /// The logs that are opened from now on use the journal even when alone.
    fn share_always(&self);
}

impl JournalInternals for Journal {
    fn allow(&self, is_allowed: bool) {
        if let Ok(upkeep) = self.upkeep() {
            lock(&upkeep.running.state).is_allowed = is_allowed;
        }
    }

    fn shrink(&self) -> Result<()> {
        let upkeep = self.upkeep()?;
        upkeep.checkpoint()?;
        upkeep.running.log().core()?.remove_files();
        Ok(())
    }

    fn watch(&self) {
        if let Ok(upkeep) = self.upkeep() {
            upkeep.watch();
        }
    }

    fn share_always(&self) {
        self.handle.is_eager.store(true, Ordering::Relaxed);
    }
}

impl PartSource for Journal {
    fn part(&self, disk: &dyn Disk, directory: &Path, member: u64) -> Result<Option<Arc<Part>>> {
        let known = lock(&self.handle.upkeep.running.members).crashed().get(&member).cloned();
        match known {
            Some(part) => Ok(Some(part)),
            None => JournalFiles.part(disk, directory, member),
        }
    }
}

impl OpenJournal for Journal {
    fn check_process(&self) -> Result<()> {
        self.upkeep().map(drop)
    }

    fn release(&self, member: u64) {
        let upkeep = &self.handle.upkeep;
        upkeep.release(member);
        upkeep.running.checkpoint_task.demand_within(CHECKPOINT_AFTER);
    }

    fn admit(&self, place: &Place) -> Result<Membership> {
        let upkeep = &self.handle.upkeep;
        let there = redo::path_between(&place.directory, &upkeep.directory);
        let back = redo::path_between(&upkeep.directory, &place.directory);
        let (Some(path), Some(path_back)) = (there, back) else {
            let why = format!(
                "no relative path of up to {} bytes of UTF-8 leads from {} to {}. Put both into one directory",
                redo::MOST_PATH_BYTES,
                place.directory.display(),
                upkeep.directory.display()
            );
            return Err(Error::InvalidOption { option: "journal", why });
        };
        let link = Link { member: place.disk.random(), uuid: place.uuid, path };
        lock(&upkeep.running.state).admitted += 1;
        let handles = self.handle.handles.clone();
        let is_eager = self.handle.is_eager.load(Ordering::Relaxed);
        Ok(Membership { journal: upkeep.clone(), link, path_back, handles, is_eager })
    }

    fn rounds(&self) -> Option<Arc<Rounds>> {
        self.handle.upkeep.rounds.clone()
    }
}
