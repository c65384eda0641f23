//! Faults of a running disk: errors, interruptions, short writes, and syncs that return success but
//! lose data.
//!
//! This module decides which call fails. The module `medium` decides what happens to the file.
//! Invariant: each fault has a counter that counts only one kind of call. For example,
//! `write_error(3)` makes the third write fail, regardless of any reads or syncs.

use std::io;

use super::trace::Operation;

/// A fault that a test adds to the disk. See [`SimDisk::inject`](super::SimDisk::inject).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Fault {
    /// The n-th call of this operation fails, and changes nothing. The count starts when the fault
    /// is added.
    ///
    /// A failed [`Operation::Sync`] is a special case: it loses data, as on Linux. The file's
    /// unsynced changes stay readable in the cache until the next power loss. They never reach the
    /// disk, even if the file is synced again. Exception: a sync that fails with
    /// [`FaultError::Interrupted`] loses nothing.
    Error {
        /// The operation to count.
        operation: Operation,
        /// Selects the call that fails. The value 1 means the next call.
        nth: u64,
        /// The error to return.
        error: FaultError,
    },
    /// The n-th sync of a file reports success, but writes nothing. The file's unsynced changes
    /// never reach the disk. Real ext4 can behave this way if another file's sync fails at the same
    /// time. After this fault, every [`Operation::ConfirmSync`] fails until the next boot or
    /// [`SimDisk::clear_faults`](super::SimDisk::clear_faults).
    FalseSync {
        /// Which sync is affected. The value 1 means the next sync.
        nth: u64,
    },
    /// The n-th write call writes fewer bytes than requested.
    ShortWrite {
        /// Which write is affected. The value 1 means the next write.
        nth: u64,
    },
    /// While this fault is active, each write has a 50% chance of being a short write.
    ShortWrites,
    /// The n-th write reports success, but its bytes do not reach the disk, even after a sync. They
    /// are readable from the cache until the next power loss. The write still updates the file's
    /// length normally. An affected sector is repaired when it is written again.
    ///
    /// The disk reports no error, so only a checksum can detect the lost write.
    LostWrite {
        /// Which write is affected. The value 1 means the next write.
        nth: u64,
    },
    /// The n-th write reports success, but its bytes go to a random position on the disk. They
    /// overwrite durable data in the same file or in another file. Until the next power loss,
    /// reading still returns the correct bytes from the cache. If the disk has no data to
    /// overwrite, the write is simply lost.
    MisdirectedWrite {
        /// Which write is affected. The value 1 means the next write.
        nth: u64,
    },
}

impl Fault {
    /// The n-th read fails with an I/O error.
    #[must_use]
    pub const fn read_error(nth: u64) -> Self {
        Self::Error { operation: Operation::Read, nth, error: FaultError::Io }
    }

    /// The n-th write fails with an I/O error.
    #[must_use]
    pub const fn write_error(nth: u64) -> Self {
        Self::Error { operation: Operation::Write, nth, error: FaultError::Io }
    }

    /// The n-th sync of a file fails with an I/O error, and the file's unsynced bytes are lost.
    #[must_use]
    pub const fn sync_error(nth: u64) -> Self {
        Self::Error { operation: Operation::Sync, nth, error: FaultError::Io }
    }

    /// The n-th sync of a directory fails with an I/O error.
    #[must_use]
    pub const fn sync_dir_error(nth: u64) -> Self {
        Self::Error { operation: Operation::SyncDir, nth, error: FaultError::Io }
    }

    /// The n-th call of this operation is interrupted (`EINTR`).
    #[must_use]
    pub const fn interrupted(operation: Operation, nth: u64) -> Self {
        Self::Error { operation, nth, error: FaultError::Interrupted }
    }

    /// The n-th call of this operation returns "disk full" (`ENOSPC`).
    #[must_use]
    pub const fn storage_full(operation: Operation, nth: u64) -> Self {
        Self::Error { operation, nth, error: FaultError::StorageFull }
    }
}

/// The error that a call returns when an injected fault makes it fail.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum FaultError {
    /// `EIO`. Its `ErrorKind` is `Other`, because the standard library has no matching kind.
    Io,
    /// `ENOSPC` (`ErrorKind::StorageFull`).
    StorageFull,
    /// `EINTR` (`ErrorKind::Interrupted`).
    Interrupted,
    /// `ENOMEM` (`ErrorKind::OutOfMemory`). The file itself is intact.
    OutOfMemory,
    /// Another program has the file open, and does not share it (`ErrorKind::ResourceBusy`). This
    /// happens on Windows, when a file is opened, renamed or removed.
    Busy,
}

impl FaultError {
    pub(super) fn to_error(self) -> io::Error {
        match self {
            Self::Io => io::Error::other("simulated I/O error (EIO)"),
            Self::StorageFull => io::Error::new(io::ErrorKind::StorageFull, "simulated full disk (ENOSPC)"),
            Self::Interrupted => io::ErrorKind::Interrupted.into(),
            Self::OutOfMemory => io::ErrorKind::OutOfMemory.into(),
            Self::Busy => io::Error::new(io::ErrorKind::ResourceBusy, "simulated sharing violation"),
        }
    }
}

/// What happens to a call.
#[derive(Debug, Clone, Copy)]
pub(super) enum Fate {
    Proceed,
    /// A short write: only some of the bytes are written.
    Short,
    /// A sync loses data, but returns success.
    False,
    /// A write stays in the cache and never reaches the disk.
    Lost,
    /// A write goes to a random position instead of the requested position.
    Misdirected,
    Fail(FaultError),
    /// The machine stops.
    Crash,
}

impl Fate {
    /// Converts this `Fate` to a plain success or error.
    pub(super) fn plain(self) -> io::Result<()> {
        match self {
            Self::Proceed | Self::False | Self::Short | Self::Lost | Self::Misdirected => Ok(()),
            Self::Fail(error) => Err(error.to_error()),
            Self::Crash => Err(crash_error("the machine stopped here")),
        }
    }
}

pub(super) fn crash_error(why: &str) -> io::Error {
    io::Error::other(format!("simulated crash: {why}"))
}

#[derive(Debug, Clone)]
struct Armed {
    operation: Operation,
    left: u64,
    fate: Fate,
}

/// The faults that have not happened yet.
#[derive(Debug, Clone, Default)]
pub(super) struct Faults {
    armed: Vec<Armed>,
    short_writes: bool,
}

impl Faults {
    pub(super) fn inject(&mut self, fault: Fault) {
        let (operation, nth, fate) = match fault {
            Fault::Error { operation, nth, error } => (operation, nth, Fate::Fail(error)),
            Fault::FalseSync { nth } => (Operation::Sync, nth, Fate::False),
            Fault::ShortWrite { nth } => (Operation::Write, nth, Fate::Short),
            Fault::LostWrite { nth } => (Operation::Write, nth, Fate::Lost),
            Fault::MisdirectedWrite { nth } => (Operation::Write, nth, Fate::Misdirected),
            Fault::ShortWrites => {
                self.short_writes = true;
                return;
            }
        };
        self.armed.push(Armed { operation, left: nth.max(1), fate });
    }

    pub(super) fn clear(&mut self) {
        *self = Self::default();
    }

    /// Counts one disk operation, and decides whether an injected fault affects it. If several
    /// faults hit the same call, only the oldest one applies.
    pub(super) fn strike(&mut self, operation: Operation, coin: impl FnOnce() -> bool) -> Fate {
        let mut due = None;
        self.armed.retain_mut(|armed| {
            if armed.operation != operation {
                return true;
            }
            armed.left -= 1;
            if armed.left == 0 {
                due.get_or_insert(armed.fate);
            }
            armed.left > 0
        });
        match due {
            Some(fate) => fate,
            None if self.short_writes && operation == Operation::Write && coin() => Fate::Short,
            None => Fate::Proceed,
        }
    }
}
