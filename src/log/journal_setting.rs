//! What the opening of a log needs to know about a shared journal.
//!
//! Invariant: a crashed log finds its part of a journal with any setting, also in a build without `Journal`.

use std::path::Path;
use std::sync::Arc;

use crate::disk::Disk;
use crate::engine::{Membership, Rounds};
use crate::error::Result;
use crate::options::{HasJournal, Options};
use crate::recovery::redo::{JournalFiles, Part, PartSource};
use crate::segment::Place;

/// What the options of a log say about a journal. With each of them, a crashed log finds its part.
///
/// These are trait objects, so a program without a journal does not link one, nor the repair that it needs.
#[derive(Debug, Clone, Default)]
pub(crate) enum JournalSetting {
    #[default]
    None,
    Shared(Arc<dyn OpenJournal>),
    Cached(Arc<dyn PartSource>),
}

/// What the opening of a log needs from its journal.
pub(crate) trait OpenJournal: PartSource {
    /// Fails in a forked child.
    fn check_process(&self) -> Result<()>;

    /// Forgets a member whose log was recovered. The next checkpoint frees its part.
    fn release(&self, member: u64);

    /// What the log at `place` needs to share its commits.
    fn admit(&self, place: &Place) -> Result<Membership>;

    fn rounds(&self) -> Option<Arc<Rounds>>;
}

impl HasJournal for Options {
    type Setting = JournalSetting;
}

impl JournalSetting {
    pub(crate) fn is_shared(&self) -> bool {
        matches!(self, JournalSetting::Shared(_))
    }

    /// The journal with which the log shares its syncs.
    ///
    /// # Errors
    /// [`Error::Forked`](crate::Error::Forked).
    pub(super) fn shared(&self) -> Result<Option<&dyn OpenJournal>> {
        let JournalSetting::Shared(journal) = self else { return Ok(None) };
        journal.check_process()?;
        Ok(Some(journal.as_ref()))
    }
}

impl PartSource for JournalSetting {
    fn part(&self, disk: &dyn Disk, directory: &Path, member: u64) -> Result<Option<Arc<Part>>> {
        match self {
            JournalSetting::None => JournalFiles.part(disk, directory, member),
            JournalSetting::Cached(cache) => cache.part(disk, directory, member),
            JournalSetting::Shared(journal) => journal.part(disk, directory, member),
        }
    }
}
