//! Lets the search find the frames that a shared journal has for lost stores, as if they were one file.
//!
//! Invariant: that file exists only during the survey. So no patch may refer to it afterwards.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::{fmt, io};

use super::corrected_view::{Arrangement, From};
use super::places::Places;
use super::virtual_file::{Content, ReadOnly};
use crate::disk::{DirectoryEntry, Disk, DiskFile, OpenMode, OsDisk, wrap};

#[derive(Clone)]
pub(crate) struct JournalPlace {
    /// The name of the file in a plan.
    pub(crate) path: PathBuf,
    pub(crate) bytes: Arc<[u8]>,
}

impl fmt::Debug for JournalPlace {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("JournalPlace").field("path", &self.path).finish_non_exhaustive()
    }
}

impl JournalPlace {
    /// The other places keep their numbers.
    pub(crate) fn after(&self, others: &Places) -> Places {
        let mut places = others.clone();
        places.add(Arc::new(self.clone()), &self.path);
        places
    }

    /// Gives each patch that reads this file its own copy of the bytes.
    pub(crate) fn copy_into(&self, arranged: &mut Arrangement, others: &Places) {
        for patch in arranged.patched.values_mut().flat_map(|patched| &mut patched.patches) {
            if let From::File(file, position) = &patch.from
                && !others.include(file)
            {
                let rest = self.rest(*position);
                let length = usize::try_from(patch.at.end - patch.at.start).unwrap_or(usize::MAX);
                patch.from = From::Memory(rest.get(..length).unwrap_or(rest).into());
            }
        }
    }

    fn rest(&self, position: u64) -> &[u8] {
        usize::try_from(position).ok().and_then(|start| self.bytes.get(start..)).unwrap_or_default()
    }
}

impl Content for JournalPlace {
    fn length(&self) -> u64 {
        self.bytes.len() as u64
    }

    fn read_at(&self, buffer: &mut [u8], position: u64) -> io::Result<usize> {
        io::Read::read(&mut self.rest(position), buffer)
    }
}

impl wrap::DiskHooks for JournalPlace {
    /// A search only lists and opens a place, so it never gets here.
    fn inner(&self) -> &dyn Disk {
        &OsDisk
    }

    fn list(&self, _path: &Path) -> io::Result<Vec<DirectoryEntry>> {
        Err(io::ErrorKind::NotADirectory.into())
    }

    fn open(&self, _path: &Path, _mode: OpenMode) -> io::Result<Arc<dyn DiskFile>> {
        Ok(Arc::new(ReadOnly(self.clone())))
    }
}
