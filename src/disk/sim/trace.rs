//! The trace of a simulated disk. The trace lists all calls to the disk.
//!
//! Invariant: two test runs with the same seed and the same calls have the same trace.

use std::fmt;
use std::io;

/// An I/O call of the [`Disk`](crate::disk::Disk) or [`DiskFile`](crate::disk::DiskFile) trait.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[non_exhaustive]
pub enum Operation {
    /// `Disk::create_dir`.
    CreateDir,
    /// `Disk::list`.
    List,
    /// `Disk::sync_dir`.
    SyncDir,
    /// `Disk::confirm_sync`.
    ConfirmSync,
    /// `Disk::rename`.
    Rename,
    /// `Disk::link`.
    Link,
    /// `Disk::remove`.
    Remove,
    /// `Disk::exists`.
    Exists,
    /// `Disk::open` of an existing file.
    Open,
    /// `Disk::open` with `OpenMode::CreateNew`.
    Create,
    /// `Disk::lock`.
    Lock,
    /// `DiskFile::length`.
    Length,
    /// `DiskFile::read_at`.
    Read,
    /// `DiskFile::write_at`.
    Write,
    /// `DiskFile::sync`.
    Sync,
    /// `DiskFile::set_length`.
    SetLength,
    /// `DiskFile::reserve`.
    Reserve,
    /// `Disk::remove_dir`.
    RemoveDir,
}

impl Operation {
    /// Whether this operation can change the disk. If not, tests do not need to simulate a crash at
    /// this operation. `Lock` always counts as a change, even if another process holds the lock.
    #[must_use]
    pub const fn is_mutation(self) -> bool {
        !matches!(
            self,
            Self::List | Self::Exists | Self::Open | Self::Length | Self::Read | Self::ConfirmSync
        )
    }

    const fn name(self) -> &'static str {
        match self {
            Self::CreateDir => "create_dir",
            Self::List => "list",
            Self::SyncDir => "sync_dir",
            Self::ConfirmSync => "confirm_sync",
            Self::Rename => "rename",
            Self::Link => "link",
            Self::Remove => "remove",
            Self::RemoveDir => "remove_dir",
            Self::Exists => "exists",
            Self::Open => "open",
            Self::Create => "create",
            Self::Lock => "lock",
            Self::Length => "length",
            Self::Read => "read_at",
            Self::Write => "write_at",
            Self::Sync => "sync",
            Self::SetLength => "set_length",
            Self::Reserve => "reserve",
        }
    }
}

impl fmt::Display for Operation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.name())
    }
}

/// The result of a call.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Outcome {
    /// Success. The value depends on the call: a byte count, a length, the number of directory
    /// entries, or a boolean (0 or 1).
    Done(u64),
    /// An error.
    Failed(io::ErrorKind),
    /// The machine stopped at this call.
    Crashed,
}

/// One call. See [`trace`](super::internals::SimInternals::trace).
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct TraceEntry {
    /// The step's sequence number. See [`SimDisk::steps`](super::SimDisk::steps).
    pub step: u64,
    /// The id of the calling process. Each crash starts a new process.
    pub process: u32,
    /// The operation.
    pub operation: Operation,
    /// The path of the file or directory. For a file handle, it is the path that was passed to
    /// `open`. For a rename or a link, it is the source path.
    pub path: String,
    /// The new path of a rename or a link.
    pub to: Option<String>,
    /// The file position of a read or write. It is 0 for other calls.
    pub position: u64,
    /// The requested number of bytes, or the requested file length. It is 0 for calls without a
    /// length.
    pub length: u64,
    /// A hash of the bytes read or written. It is 0 for other calls.
    pub hash: u64,
    /// The result.
    pub outcome: Outcome,
}

impl fmt::Display for TraceEntry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:>6} p{} {:<10} {}", self.step, self.process, self.operation, self.path)?;
        if let Some(to) = &self.to {
            write!(f, " -> {to}")?;
        }
        match self.operation {
            Operation::Read | Operation::Write => {
                write!(f, " @{} +{} #{:016x}", self.position, self.length, self.hash)?;
            }
            Operation::SetLength | Operation::Reserve => write!(f, " {}", self.length)?,
            _ => {}
        }
        match self.outcome {
            Outcome::Done(count) => write!(f, " = {count}"),
            Outcome::Failed(kind) => write!(f, " ! {kind}"),
            Outcome::Crashed => f.write_str(" ! crash"),
        }
    }
}
