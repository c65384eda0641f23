//! Notices that the log of a client is deleted, or that its path leads to another log. Nothing announces that.
//!
//! Invariant: a log that is gone stays gone. Another log has the same job ids and offsets, so a client that went
//! on there could end a job that it never had.

use std::io;
use std::path::Path;
use std::time::Duration;

use crate::disk::host::{Fate, Host};
use crate::disk::{OpenMode, read_up_to};
use crate::error::{Error, Result};
use crate::manifest;

/// While a call waits, its process looks at the directory this often.
const MILLIS_BETWEEN_LOOKS: u64 = 5000;
pub(crate) const TIME_BETWEEN_LOOKS: Duration = Duration::from_millis(MILLIS_BETWEEN_LOOKS);

/// The kind `NotFound` tells a worker that waiting does not help.
pub(crate) fn check_fate(fate: Fate, directory: &Path) -> Result<()> {
    let why = match fate {
        Fate::Present => return Ok(()),
        Fate::Deleted => "it was deleted while it was open, so open it again",
        Fate::Replaced => {
            "it was deleted or moved while it was open, and another has its place, so open it again"
        }
    };
    Err(Error::io("using", directory, None, io::Error::new(io::ErrorKind::NotFound, why)))
}

fn read_uuid(host: &dyn Host) -> Option<[u8; 16]> {
    let file = host.disk().open(&host.directory().join(manifest::FILE_NAME), OpenMode::Read).ok()?;
    let mut first_sector = [0; 512];
    read_up_to(file.as_ref(), &mut first_sector, 0).ok()?;
    manifest::uuid_of(&first_sector)
}

#[derive(Default)]
pub(super) struct Presence {
    /// That of the log which this client has opened.
    uuid: Option<[u8; 16]>,
    /// It is `u64::MAX` if the host cannot tell.
    pub(super) next_look_at: u64,
}

impl Presence {
    pub(super) fn look(&mut self, host: &dyn Host) -> Fate {
        let fate = host.fate();
        let pause_millis = fate.map_or(u64::MAX, |_| MILLIS_BETWEEN_LOOKS);
        self.next_look_at = host.steady_millis().saturating_add(pause_millis);
        fate.unwrap_or(Fate::Present)
    }

    /// Also notices a new log in the same directory. Only a new owner can have one.
    pub(super) fn look_inside(&mut self, host: &dyn Host) -> Fate {
        match host.fate() {
            Some(Fate::Present) => {}
            other => return other.unwrap_or(Fate::Present),
        }
        // The owner reports a MANIFEST that cannot be read.
        let Some(uuid) = read_uuid(host) else {
            return Fate::Present;
        };
        if *self.uuid.get_or_insert(uuid) == uuid { Fate::Present } else { Fate::Replaced }
    }
}
