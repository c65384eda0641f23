//! A part of a file, into which the log can copy bytes without a system call.
//!
//! The kernel has the bytes at once, so they survive the process. A kill can stop a copy at any
//! byte, and a copy need not run forwards. Invariant: only this crate's disks make such a map, and
//! only where a page fault needs no free space. A fault that fails kills the process with SIGBUS.

use std::fmt;
use std::io;
use std::ops::Range;

use super::map_limit::Counted;
use super::raw;

/// See [`DiskFile::map_for_writing`](super::DiskFile::map_for_writing).
pub struct WritableMap {
    positions: Range<u64>,
    target: Target,
}

/// Copies bytes to a position of a simulated file.
#[cfg(feature = "sim")]
type Simulated = Box<dyn Fn(&[u8], u64) -> io::Result<()> + Send + Sync>;

enum Target {
    #[cfg_attr(not(target_os = "linux"), allow(dead_code, reason = "other systems always write"))]
    Memory { memory: raw::Writable, _counted: Counted },
    #[cfg(feature = "sim")]
    Simulated(Simulated),
}

impl WritableMap {
    #[cfg(target_os = "linux")]
    pub(super) fn new(positions: Range<u64>, memory: raw::Writable) -> WritableMap {
        WritableMap { positions, target: Target::Memory { memory, _counted: Counted::new() } }
    }

    #[cfg(feature = "sim")]
    pub(super) fn simulated(positions: Range<u64>, copy: Simulated) -> WritableMap {
        WritableMap { positions, target: Target::Simulated(copy) }
    }

    #[inline]
    pub(crate) fn covers(&self, positions: &Range<u64>) -> bool {
        self.positions.start <= positions.start && positions.end <= self.positions.end
    }

    /// Copies `parts` to `position`, one behind the other. They must end within the file, and no
    /// [`Map`](super::Map) may have published their place.
    #[inline(always)]
    pub(crate) fn copy<const N: usize>(&mut self, parts: [&[u8]; N], position: u64) -> io::Result<()> {
        match &mut self.target {
            Target::Memory { memory, .. } => {
                let start =
                    position.checked_sub(self.positions.start).and_then(|at| usize::try_from(at).ok());
                start.and_then(|start| memory.copy(parts, start)).ok_or(io::ErrorKind::InvalidInput.into())
            }
            #[cfg(feature = "sim")]
            Target::Simulated(copy) => super::retry_interrupted(|| copy(&parts.concat(), position)),
        }
    }
}

impl fmt::Debug for WritableMap {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("WritableMap").field("positions", &self.positions).finish_non_exhaustive()
    }
}
