//! What tells a file from a copy of it.
//!
//! Invariant: a file keeps its birth through renames, mounts and reboots. So it has no device number, and a
//! filesystem without birth times gives none, because its inode numbers may change with each mount.

use std::io;
use std::path::Path;

use stonelog::disk::{Disk, OpenMode, retry_interrupted};

use crate::format::codec::{Malformed, Put, Reader};
use crate::format::messages::inquiry::Wire;
use crate::support::seed::is_simulated;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Birth {
    inode: u64,
    /// Since the Unix epoch. It tells two files apart that have had the same inode.
    nanos: u128,
}

impl Birth {
    pub(crate) fn of(disk: &dyn Disk, path: &Path) -> io::Result<Option<Birth>> {
        if is_simulated() {
            // A simulated disk has no birth times, but never uses an inode twice.
            let file = retry_interrupted(|| disk.open(path, OpenMode::Read))?;
            return Ok(file.identity()?.map(|identity| Birth { inode: identity.inode, nanos: 0 }));
        }
        let identity = retry_interrupted(|| disk.identity(path))?;
        Ok(identity.map(|identity| Birth { inode: identity.number, nanos: identity.created }))
    }
}

impl Wire for Birth {
    fn put(&self, bytes: &mut Vec<u8>) {
        bytes.put_u64(self.inode);
        bytes.put_u128(self.nanos);
    }

    fn take(reader: &mut Reader) -> Result<Birth, Malformed> {
        Ok(Birth { inode: reader.u64()?, nanos: reader.u128()? })
    }
}
