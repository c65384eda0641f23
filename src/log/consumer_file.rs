//! The calls of a consumer in another process.
//!
//! Invariant: a call that makes the consumer hold more records than before returns `Ok` only if the
//! log still has them. `manifest::outside` explains the order of the steps.

use std::sync::Arc;
use std::time::Duration;

use crate::disk::{self, Background, Disk};
use crate::engine::CoreRef;
use crate::error::{Error, Result};
use crate::manifest::outside::Outside;
use crate::manifest::{self, ConsumerInfo};
use crate::position::Position;
use crate::support::sync::{Mutex, lock, thread};

/// A new hold waits this often for a deletion that is under way, and this long each time.
const MOST_WAITS: u32 = 1000;
const WAIT: Duration = Duration::from_millis(10);

#[derive(Debug)]
pub(super) struct ConsumerFile {
    core: CoreRef,
    name: String,
    /// It gives new files to the log's owner, because the writer must be able to read them.
    disk: Arc<dyn Disk>,
    /// Lets one thread at a time change the file.
    changing: Mutex<()>,
}

impl ConsumerFile {
    pub(super) fn new(core: CoreRef, name: &str) -> Result<ConsumerFile> {
        let place = &core.shared.place;
        let path = place.path(manifest::FILE_NAME);
        let like = disk::retry_interrupted(|| place.disk.like(&path))
            .map_err(|error| Error::io("opening", &path, None, error))?;
        let disk = like.unwrap_or_else(|| place.disk.clone());
        Ok(ConsumerFile { core, name: name.to_string(), disk, changing: Mutex::default() })
    }

    fn folder(&self) -> Result<Outside<'_>> {
        Ok(Outside::of(self.disk.as_ref(), &self.core.check()?.shared.place.directory))
    }

    pub(super) fn position(&self) -> Result<Option<Position>> {
        Ok(self.folder()?.get(&self.name)?.and_then(|consumer| consumer.position))
    }

    pub(super) fn commit(&self, from: Option<Position>, to: Position) -> Result<()> {
        self.core.check()?.check_commit(to)?;
        let before = self.change(|consumer| match consumer.position.replace(to) {
            position if position == from => Ok(()),
            position => Err(Error::StaleCommit { consumer: self.name.clone(), position }),
        })?;
        if before.holds && from.is_some_and(|from| to.offset < from.offset) {
            self.confirm(Some(to))
        } else {
            Ok(())
        }
    }

    pub(super) fn hold(&self, holds: bool) -> Result<()> {
        let before = self.change(|consumer| {
            consumer.holds = holds;
            Ok(())
        })?;
        if holds { self.confirm(before.position) } else { Ok(()) }
    }

    pub(super) fn remove(&self) -> Result<()> {
        let (folder, _changing) = (self.folder()?, lock(&self.changing));
        folder.remove(&self.name)
    }

    fn change(&self, change: impl FnOnce(&mut ConsumerInfo) -> Result<()>) -> Result<ConsumerInfo> {
        let (folder, _changing) = (self.folder()?, lock(&self.changing));
        folder.change(&self.name, change)
    }

    /// Returns an error unless the stored hold protects the records from `position` on.
    fn confirm(&self, position: Option<Position>) -> Result<()> {
        let folder = self.folder()?;
        // On a simulated disk without threads, the writer cannot go on while this call waits.
        let mut waits = 0..if self.disk.background() == Background::Inline { 0 } else { MOST_WAITS };
        while let Some(path) = folder.marker()? {
            waits.next().ok_or(Error::Busy { path })?;
            thread::sleep(WAIT);
        }
        self.core.reads.refresh()?;
        let offsets = self.core.shared.offsets();
        match position.filter(|position| position.offset < offsets.start) {
            Some(gone) => Err(Error::out_of_range(gone.offset, offsets)),
            None => Ok(()),
        }
    }
}
