//! Gives a log that was not closed the writes that only its shared journal has.
//!
//! `log/journal/mod.rs` explains the protocol. Here, `reading` finds the log's part, `fate` judges it,
//! and `view` shows the stores as if the part were in them. [`Redo::replay`] really writes it there. All
//! other code sees a log without a journal.
//!
//! Invariant: a log without its journal never looks whole. Its MANIFEST has a link, which counts as
//! damage. Only the view hides the link, and only if the frames show each record that is missing.

mod fate;
mod frames;
mod layout;
mod lost_stores;
mod part;
pub(crate) mod parts_file;
mod patches;
mod reading;
mod source;
mod unfinished_copy;
mod view;

use std::ops::Deref;
use std::path::{Path, PathBuf};
use std::sync::Arc;

pub(crate) use fate::{Coverage, Directory, Fate, Need, need};
pub(crate) use lost_stores::LostStores;
pub(crate) use part::{Part, Wanted};
pub(crate) use reading::{Contents, read};
pub use source::JournalCache;
pub(crate) use source::{JournalFiles, PartSource};
pub use unfinished_copy::uncopied_journal_file;

use crate::disk::wrap::AsDisk;
use crate::disk::{self, Disk, Entered, OpenMode};
use crate::error::{Error, Result};
use crate::format::names;
use crate::format::redo::Link;
use crate::manifest::file::{Failure, ManifestFile};
use crate::manifest::link::{self, Linked};
use crate::manifest::{self, Reading, State, log_directory};
use crate::recovery::inspect::{Depth, inspect};
use crate::recovery::verdict::COPY_THEN_RENAME;
use crate::support::mutant::{self, Mutant};
use patches::{LinkedLog, Patches};
use view::{Hidden, View};

/// The reason in [`Error::ReadOnly`] if the log's journal cannot show where the log ended.
pub const WITHOUT_JOURNAL: &str = "acknowledged records are missing, and their number is unknown, because the \
                                   shared journal is missing or damaged. Run log-repair check";

/// What a log needs from its journal.
#[derive(Debug, Clone)]
pub(crate) struct Redo {
    /// `None` if the log has no link.
    linked: Option<(Link, Fate)>,
    hidden: Hidden,
    patches: Patches,
}

impl Redo {
    /// Reads the part of the log in `directory`. `inside` reaches the log's files, and `outside` the
    /// journal. Changes nothing.
    ///
    /// # Errors
    /// Fails if the system refuses a read. A missing or damaged journal is no error here.
    pub(crate) fn find(
        outside: &dyn Disk,
        inside: &dyn Disk,
        directory: &Path,
        source: &dyn PartSource,
    ) -> Result<Redo> {
        let link = match link::read(inside, directory)? {
            Linked::To(link) => link,
            Linked::No(_) => return Ok(Redo::without_link(Hidden::All)),
            Linked::Unknown => return Ok(Redo::without_link(Hidden::None)),
        };
        let part = find_part(outside, directory, &link, source)?;
        let (mut fate, patches) = LinkedLog { disk: inside, directory, link: &link }.judge(&part)?;
        if mutant::on(Mutant::JournalLossIgnored) {
            fate = Fate::Unharmed;
        }
        // A writer may have closed the log meanwhile, so that the journal has forgotten it. Then the
        // MANIFEST has no link any more, or another one, which the view hides.
        let hidden = match fate {
            Fate::Unharmed | Fate::HasGaps | Fate::LacksStore => Hidden::All,
            Fate::EndUnknown => Hidden::AllBut(link.member),
        };
        Ok(Redo { linked: Some((link, fate)), hidden, patches })
    }

    fn without_link(hidden: Hidden) -> Redo {
        Redo { linked: None, hidden, patches: Patches::default() }
    }

    /// The log's number in its journal, if it has a link.
    pub(crate) fn member(&self) -> Option<u64> {
        self.linked.as_ref().map(|(link, _)| link.member)
    }

    /// `None` if the log has no link.
    pub(crate) fn fate(&self) -> Option<Fate> {
        self.linked.as_ref().map(|(_, fate)| *fate)
    }

    /// The journal's path, and its writes for the stores that the log in `directory` has lost.
    pub(crate) fn lost_stores(&self, directory: &Path) -> Option<(PathBuf, &LostStores)> {
        let (link, _) = self.linked.as_ref()?;
        self.patches.lost.last_id().map(|_| (link.target(directory), &self.patches.lost))
    }

    /// Says what the journal has done to the log, if anything.
    pub(crate) fn cause(&self) -> Option<String> {
        let (link, fate) = self.linked.as_ref()?;
        let journal = names::shell(Path::new(&link.path));
        match fate {
            Fate::Unharmed | Fate::LacksStore => None,
            Fate::HasGaps => {
                Some(format!("the log's shared journal {journal} is damaged, and has lost records"))
            }
            Fate::EndUnknown => Some(format!(
                "the log's shared journal {journal} is missing or damaged, so any number of its newest \
                 records can be missing. If the log or the journal was moved, put it back first. \
                 {COPY_THEN_RENAME}"
            )),
        }
    }

    /// Adds the cause to an error about gaps. Without it, the stores would get the blame.
    pub(crate) fn explain(&self, mut error: Error) -> Error {
        if let (Error::Damaged(damage), Some(Fate::HasGaps), Some(cause)) =
            (&mut error, self.fate(), self.cause())
        {
            damage.what = format!("{}; {cause}", damage.what);
        }
        error
    }

    /// Wraps the disk that reaches the log's files.
    pub(crate) fn view<D: Deref<Target: AsDisk>>(&self, inside: D, directory: &Path) -> View<D> {
        View::new(inside, directory, self.hidden, self.patches.in_place.clone())
    }

    fn enter(&self, log: &Entered) -> Entered {
        let disk = Arc::new(self.view(log.disk.clone(), &log.directory));
        Entered { disk, directory: log.directory.clone() }
    }

    /// Writes the log's part into its stores, and syncs them. The caller must have the log's lock.
    ///
    /// It also writes the bytes that a store seems to have. After a failed sync, the page cache can
    /// show bytes that the disk lacks.
    pub(crate) fn replay(&self, inside: &dyn Disk, directory: &Path) -> Result<()> {
        for (id, patch) in &self.patches.in_place {
            let path = directory.join(names::store(*id));
            let file = disk::retry_interrupted(|| inside.open(&path, OpenMode::ReadWrite))
                .map_err(|error| Error::io("opening", &path, None, error))?;
            for (position, bytes) in patch.writes.iter() {
                disk::write_all_at(file.as_ref(), bytes, *position)
                    .map_err(|error| Error::io_or_no_space("writing", &path, bytes.len() as u64, error))?;
            }
            disk::sync_file(inside, file.as_ref()).map_err(|error| Error::failed_sync(&path, error))?;
        }
        Ok(())
    }
}

/// Makes `log` show the records that only its journal has. `outside` must reach that journal.
///
/// # Errors
/// Fails if the system refuses a read.
pub fn through_journal(outside: &dyn Disk, log: &Entered) -> Result<Entered> {
    Ok(Redo::find(outside, log.disk.as_ref(), &log.directory, &JournalFiles)?.enter(log))
}

impl JournalCache {
    /// Like [`through_journal`], for a copy of the files. Also returns the journal's frames of lost stores,
    /// which a repair finds in any file beside the log.
    ///
    /// # Errors
    /// Fails if the system refuses a read.
    pub fn through(&self, outside: &dyn Disk, log: &Entered) -> Result<(Entered, Vec<u8>)> {
        let mut redo = Redo::find(outside, log.disk.as_ref(), &log.directory, self)?;
        if redo.fate() == Some(Fate::LacksStore) {
            // Without the link, a repair would take the last of those frames for the end of the log.
            redo.hidden = Hidden::None;
        }
        Ok((redo.enter(log), redo.patches.lost.bytes()))
    }
}

/// Writes into the stores of a log what its journal has for them. No program may have the log open.
///
/// # Errors
/// Fails if the system refuses a read, or if a store cannot be written.
pub fn replay_journal(disk: &dyn Disk, directory: &Path) -> Result<()> {
    Redo::find(disk, disk, directory, &JournalFiles)?.replay(disk, directory)
}

/// Replays what is left of a log's part, and takes the link out of its MANIFEST. Afterwards, nothing in
/// the log shows that its end may be missing. So the caller must have recorded that elsewhere.
///
/// The link stays if records would get wrong offsets without it.
///
/// # Errors
/// Fails if a program has the log open, or if its files cannot be read or written.
pub fn abandon_journal(outside: &Arc<dyn Disk>, directory: &Path) -> Result<()> {
    let Entered { disk, directory } = log_directory::enter(outside, directory)?;
    let _lock = log_directory::lock(disk.as_ref(), &directory)?;
    let Reading::Whole { state, generation, watermark, .. } = manifest::read(disk.as_ref(), &directory)?
    else {
        return Ok(());
    };
    if state.journal.is_none() {
        return Ok(());
    }
    Redo::find(outside.as_ref(), disk.as_ref(), &directory, &JournalFiles)?
        .replay(disk.as_ref(), &directory)?;
    if patches::needs_guess(&inspect(disk.as_ref(), &directory, Depth::Opening)?) {
        return Ok(());
    }
    let state = State { journal: None, ..state };
    ManifestFile::create_unrecovered(disk, &directory, state, generation.saturating_add(1), watermark)
        .map_err(Failure::into_error)?;
    Ok(())
}

/// A member that the journal does not know gets an empty part, whose coverage is unknown.
fn find_part(
    outside: &dyn Disk,
    directory: &Path,
    link: &Link,
    source: &dyn PartSource,
) -> Result<Arc<Part>> {
    // The two differ if `directory` has a symbolic link. The writer may have used either way to the log.
    for journal in [link.target(directory), directory.join(&link.path)] {
        if let Some(part) = source.part(outside, &journal, link.member)? {
            return Ok(part);
        }
    }
    Ok(Arc::default())
}
