//! Makes the log keep the records that no backup has yet.
//!
//! The hold is an outside consumer with a limit. Invariant: the log's writer enforces that limit,
//! so the hold of a process that has died cannot fill the disk.

use super::vault::Location;
use crate::disk;
use crate::error::{Error, Result};
use crate::manifest::catalog::Catalog;
use crate::manifest::outside::Outside;
use crate::manifest::{self, ConsumerInfo};
use crate::options::Options;
use crate::position::Position;
use crate::segment::Place;

/// The hold of one place of backups.
pub(super) struct Hold {
    name: String,
    /// Releases up to 0.1.9 stored the hold under this name, which depends on how the path was typed.
    typed_name: String,
    most_bytes: u64,
}

fn name_for(address: &str) -> String {
    format!("backup-{:08x}", crc32fast::hash(address.as_bytes()))
}

impl Hold {
    /// Each place has one hold, whichever path leads to it. The place must exist.
    pub(super) fn of(location: &dyn Location, options: &Options, most_bytes: u64) -> Result<Hold> {
        let name = name_for(&location.canonical_address(options)?);
        Ok(Hold { name, typed_name: name_for(&location.address()), most_bytes })
    }

    /// Whether the log has this hold, and has deleted nothing that it asks for. `front` is the log's
    /// first offset.
    pub(super) fn is_unbroken(&self, log: &Place, front: u64) -> Result<bool> {
        let hold = Outside::of(log.disk.as_ref(), &log.directory).get(&self.name)?;
        Ok(hold.is_some_and(|hold| hold.position.is_none_or(|saved| saved.offset >= front)))
    }

    /// Holds the records after the backup `newest`, or all records.
    pub(super) fn keep_after(&self, log: &Place, newest: Option<&Catalog>) -> Result<()> {
        let position = newest.filter(|it| it.state.uuid == log.uuid).map(|newest| Position {
            uuid: log.uuid,
            epoch: newest.state.history.current().id,
            offset: newest.durable_end(),
        });
        let (name, most_bytes) = (self.name.clone(), Some(self.most_bytes));
        let hold = ConsumerInfo { name, position, holds: true, is_outside: true, most_bytes };
        // The writer must be able to read the file.
        let path = log.path(manifest::FILE_NAME);
        let like = disk::retry_interrupted(|| log.disk.like(&path))
            .map_err(|error| Error::io("opening", &path, None, error))?;
        let outside = Outside::of(like.as_ref().unwrap_or(&log.disk).as_ref(), &log.directory);
        outside.set(&hold)?;
        if self.typed_name != self.name {
            outside.remove(&self.typed_name)?;
        }
        Ok(())
    }
}
