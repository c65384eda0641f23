//! Where a log gets its part from: the journal's files, or an earlier reading of them.
//!
//! Invariant: an earlier reading is good enough. If the member has written since, the machine has been
//! running since, so its stores show those writes.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::fmt;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};

use super::fate::Coverage;
use super::part::{Part, Wanted};
use super::reading;
use crate::disk::Disk;
use crate::error::Result;
use crate::support::sort;

pub(crate) trait PartSource: fmt::Debug + Send + Sync {
    /// The part of `member` in the journal that `disk` has in the directory `journal`.
    fn part(&self, disk: &dyn Disk, journal: &Path, member: u64) -> Result<Option<Arc<Part>>>;
}

/// Reads the journal for each log.
#[derive(Debug)]
pub(crate) struct JournalFiles;

impl PartSource for JournalFiles {
    fn part(&self, disk: &dyn Disk, journal: &Path, member: u64) -> Result<Option<Arc<Part>>> {
        let mut contents = reading::read(disk, journal, Wanted::Only(&[member]))?;
        Ok(contents.parts.remove(&member).map(Arc::new))
    }
}

type Parts = BTreeMap<u64, Arc<Part>>;

/// Reads a journal once for all logs of a command. Clones share what was read.
#[derive(Clone, Default)]
pub struct JournalCache {
    by_directory: Arc<Mutex<BTreeMap<PathBuf, Parts>>>,
    is_doubted: bool,
}

impl fmt::Debug for JournalCache {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("JournalCache").finish_non_exhaustive()
    }
}

impl PartSource for JournalCache {
    fn part(&self, disk: &dyn Disk, journal: &Path, member: u64) -> Result<Option<Arc<Part>>> {
        let mut part = self.find(disk, journal, member)?;
        if let Some(part) = part.as_mut().filter(|_| self.is_doubted) {
            Arc::make_mut(part).coverage = Coverage::Unknown;
        }
        Ok(part)
    }
}

impl JournalCache {
    /// For a journal that may have lost its end. Its writes count, but it proves the end of no log.
    pub fn doubted() -> JournalCache {
        JournalCache { is_doubted: true, ..JournalCache::default() }
    }

    fn find(&self, disk: &dyn Disk, journal: &Path, member: u64) -> Result<Option<Arc<Part>>> {
        let mut by_directory = self.by_directory.lock().unwrap_or_else(PoisonError::into_inner);
        // A path with `..` differs for each log, so the other journals are searched too.
        if let Some(part) = by_directory.values().find_map(|parts| parts.get(&member)) {
            return Ok(Some(part.clone()));
        }
        // The member may have joined since the last reading.
        let Entry::Vacant(entry) = by_directory.entry(journal.to_path_buf()) else {
            return JournalFiles.part(disk, journal, member);
        };
        let contents = reading::read(disk, journal, Wanted::All)?;
        if !contents.parts.contains_key(&member) {
            return JournalFiles.part(disk, journal, member);
        }
        let parts = contents.parts.into_iter().map(|(member, part)| (member, Arc::new(part)));
        Ok(entry.insert(sort::into_map(parts)).get(&member).cloned())
    }
}
