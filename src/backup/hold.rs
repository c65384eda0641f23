//! Makes the log keep the records that no backup has yet.
//!
//! The hold is an outside consumer with a limit. Invariant: the log's writer enforces that limit,
//! so the hold of a process that has died cannot fill the disk.

use crate::disk;
use crate::error::{Error, Result};
use crate::manifest::catalog::Catalog;
use crate::manifest::outside::Outside;
use crate::manifest::{self, ConsumerInfo};
use crate::position::Position;
use crate::segment::Place;

/// The hold of one target.
pub(super) struct Hold {
    name: String,
    most_bytes: u64,
}

impl Hold {
    /// `target` names the place of the backups. Each place has a hold of its own.
    pub(super) fn new(target: &str, most_bytes: u64) -> Hold {
        Hold { name: format!("backup-{:08x}", crc32fast::hash(target.as_bytes())), most_bytes }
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
        Outside::of(like.as_ref().unwrap_or(&log.disk).as_ref(), &log.directory).set(&hold)
    }
}
