//! The errors that the library returns.
//!
//! Invariants: every message says what happened, which file is affected, and what to do next.
//! [`Error::NoSpace`] always means a full disk or quota. `Error` implements `Clone`, so that a
//! failed sync can return the same error to every waiting thread.

mod kinds;
mod message;

use std::io;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use crate::disk;
use crate::disk::refusal::is_full;
use crate::format::names::shell;
use crate::position::{InvalidPosition, Misfit, Position};
pub use kinds::{IoFailure, Oversized, QueueLimit};

/// The result of a call that can fail with a Stonelog [`Error`].
pub type Result<T, E = Error> = std::result::Result<T, E>;

/// The reason why a call failed. An `Error` can be converted into a `std::io::Error`.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub enum Error {
    /// The operating system returned an error. The message shows that error, and tells the user
    /// what to do.
    ///
    /// If the kind of `source` is `ResourceBusy`, another program has the file open and does not
    /// share it. The call changed nothing, and you can repeat it.
    ///
    /// Before it returns that error, the log retries a rename for about a second. If the file of a
    /// removed segment is busy, the log deletes it later.
    #[non_exhaustive]
    Io {
        /// What has failed.
        failure: IoFailure,
        /// The failed operation in words, such as "reading". Any release may reword it.
        action: &'static str,
        /// The file or directory.
        path: PathBuf,
        /// The byte position in the file, if known.
        position: Option<u64>,
        /// The error of the operating system.
        source: Arc<io::Error>,
    },

    /// The disk is full, or the quota is exhausted. The log stays open, and keeps all records that
    /// it has accepted. Free some space, and then retry the call.
    #[non_exhaustive]
    NoSpace {
        /// The file that needed more space, or the directory of a queue, or of a log that cannot open.
        path: PathBuf,
        /// The number of bytes that the file needed.
        needed: u64,
        /// Whether `path` is a store or the manifest of a log, so that
        /// [`truncate_front`](crate::Log::truncate_front) can free the space.
        is_log_file: bool,
    },

    /// The directory contains no log. [`Log::open`](crate::Log::open) creates one.
    NoLog {
        /// The directory.
        directory: PathBuf,
    },

    /// Another process, or another handle of this process, has opened the log for writing.
    Locked {
        /// The lock file.
        path: PathBuf,
        /// The id of the process that has opened the log, if the id is known.
        pid: Option<u32>,
    },

    /// Acknowledged data has changed or is missing.
    Damaged(Box<Damage>),

    /// A repair marked this record as lost. No other record will get the same offset.
    Lost {
        /// The record's offset.
        offset: u64,
    },

    /// A reader of batches has passed these records, because they do not certainly form a whole batch.
    ///
    /// Nobody knows whether an unreadable record has ended its batch. So the records after it belong
    /// to `offsets` too, up to the next end of a batch. [`Log::records`](crate::Log::records) still
    /// returns the intact ones.
    #[non_exhaustive]
    IncompleteBatch {
        /// The records that the reader has passed.
        offsets: Range<u64>,
        /// The error of a record that cannot be read. `None` if the reader has begun inside the batch,
        /// or if its range ends there.
        cause: Option<Box<Error>>,
    },

    /// The log lacks its first records, and has no snapshot that replaces them.
    NoSnapshot {
        /// The offsets that can be read.
        offsets: Range<u64>,
    },

    /// There is no readable record at this offset. By default, a record is readable once it is synced.
    #[non_exhaustive]
    OutOfRange {
        /// The requested offset.
        offset: u64,
        /// The offsets that can be read.
        offsets: Range<u64>,
        /// Whether the record can exist although it is not readable yet. It then becomes readable after
        /// a sync. A read-only log cannot tell what its writer has appended, so it always assumes that.
        may_be_unsynced: bool,
    },

    /// A saved position cannot be used with this log.
    PositionMismatch {
        /// The position.
        position: Position,
        /// The reason.
        why: Misfit,
    },

    /// A string or byte slice could not be parsed as a `Position`.
    InvalidPosition(InvalidPosition),

    /// `truncate_back` shortened the log to an offset below the reader's position. The reader
    /// cannot continue, because it would miss new records that reuse the removed offsets.
    Truncated {
        /// The reader's position.
        offset: u64,
        /// Start a new reader at this offset. It is the higher of two values: the log's first
        /// offset, and the argument of `truncate_back`.
        end: u64,
    },

    /// A record, a batch, or a named value is larger than its limit.
    TooLarge {
        /// What is too large.
        what: Oversized,
        /// The size in bytes.
        bytes: u64,
        /// The limit in bytes.
        limit: u64,
    },

    /// The offset passed to `append_at` is not the log's next offset. Nothing was appended.
    UnexpectedOffset {
        /// The expected offset.
        expected: u64,
        /// The offset that the next record will get.
        next: u64,
    },

    /// A stream does not have the version that an append has expected. Nothing was appended.
    #[non_exhaustive]
    UnexpectedVersion {
        /// The name of the stream.
        stream: String,
        /// The expected version.
        expected: u64,
        /// The version that it has.
        version: u64,
    },

    /// A stream lacks these events, because a repair or a salvage has given them up.
    #[non_exhaustive]
    LostEvents {
        /// The name of the stream.
        stream: String,
        /// The versions of the events.
        versions: Range<u64>,
    },

    /// A named value differs from the value that a [`Change`](crate::Change) expected. The log
    /// rejected the change.
    UnexpectedValue {
        /// The key of the named value.
        key: String,
    },

    /// Another worker has changed the consumer's position since the caller read it. The log
    /// rejected this commit.
    StaleCommit {
        /// The consumer's name.
        consumer: String,
        /// The position.
        position: Option<Position>,
    },

    /// `truncate_front` failed, because a consumer still needs some of the records. No record was
    /// removed.
    HeldBack {
        /// The requested first offset.
        offset: u64,
        /// The consumer's name.
        consumer: String,
        /// The offset of the first record that the consumer still needs.
        position: u64,
    },

    /// Nothing was appended, because the call would have to wait for the disk.
    WouldBlock,

    /// A failure left the log's files in an unknown state. You can still read the durable records.
    /// Before you append again, reopen the log to run recovery.
    ///
    /// These failures poison a log:
    ///
    /// - An fsync of a store, a manifest or the directory fails, or succeeds although it lost data.
    /// - Writing or renaming the MANIFEST fails, unless another program has the file open.
    /// - Writing records fails, and the log cannot undo the write. It can undo it only under
    ///   `Durability::Always`, and only if all earlier writes are fsynced.
    /// - Somebody has deleted a file that the log writes to. The log checks that after each commit.
    /// - A commit panics.
    Poisoned {
        /// The first failure.
        cause: Arc<Error>,
    },

    /// The log was closed.
    Closed,

    /// A forked child process tried to use a log that its parent opened. Only the parent can use
    /// that log.
    ///
    /// The child can drop the log safely, and can open logs itself. It does not keep the parent's
    /// logs locked, but their deleted segments may use disk space until it exits. The log detects
    /// only the C library's `fork`, not the raw system call.
    Forked {
        /// The log directory.
        directory: PathBuf,
    },

    /// The log accepts no changes. The usual reason is that the log was opened read-only. A log is
    /// also read-only if it has lost an unknown number of records.
    ReadOnly {
        /// The reason, and what to do next.
        why: &'static str,
    },

    /// An option has an invalid value, or does not match the existing log.
    InvalidOption {
        /// The option's name.
        option: &'static str,
        /// The reason why the value is rejected.
        why: String,
    },

    /// A newer version of Stonelog wrote the files.
    UnsupportedVersion {
        /// The file.
        path: PathBuf,
        /// The format version.
        version: u32,
        /// The highest version that this build can read.
        supported: u32,
    },

    /// A repair was interrupted, or an attempt to undo a repair was interrupted. No data is lost.
    /// To finish the operation, run the command shown in the error message.
    RepairUnfinished {
        /// The log directory.
        directory: PathBuf,
        /// The interrupted operation: "a repair" or "the undo of a repair".
        what: &'static str,
        /// The `log-repair` subcommand that finishes the interrupted operation.
        command: &'static str,
    },

    /// The requested repair is not possible. The call changed nothing.
    RepairRefused {
        /// The reason, and what to do next.
        why: String,
    },

    /// A backup, a restore or a prune was refused. The call changed no backup and no log.
    BackupRefused {
        /// The directory.
        directory: PathBuf,
        /// What was refused, the reason, and what to do next.
        why: String,
    },

    /// The backup in this directory was interrupted and is not complete.
    ///
    /// [`Backups::restore`](crate::Backups::restore) still works, unless that was the first backup.
    BackupUnfinished {
        /// The directory of the backup.
        directory: PathBuf,
    },

    /// Another process kept changing the directory during the read.
    ///
    /// Try again. If the writer was killed while it deleted records, start it first.
    Busy {
        /// The log directory.
        path: PathBuf,
    },

    /// The path of a read-only log now names another directory. The log has shown all records that
    /// it can see in the old directory.
    Replaced {
        /// The path that the log was opened with.
        directory: PathBuf,
    },

    /// A [`Queue`](crate::Queue) has reached a limit. The call changed nothing.
    #[non_exhaustive]
    QueueFull {
        /// The queue's directory.
        directory: PathBuf,
        /// The limit.
        limit: QueueLimit,
    },

    /// The directory has a log that cannot be opened as a [`Queue`](crate::Queue). Its records are unchanged.
    NotAQueue {
        /// The directory.
        directory: PathBuf,
        /// The reason, and what to do next.
        why: String,
    },

    /// A worker has used a [`Job`](crate::Job) after its [time limit](crate::QueueOptions::time_limit). The
    /// call has not changed this job.
    #[non_exhaustive]
    JobExpired {
        /// The queue's directory.
        directory: PathBuf,
        /// The job's id.
        id: u64,
    },

    /// The process that serves a shared queue, a log or streams has given no answer. The call may have taken effect.
    #[non_exhaustive]
    Unanswered {
        /// The directory.
        directory: PathBuf,
        /// The id of that process, if it still runs. In a container, it is the id inside that container.
        pid: Option<u32>,
        /// What that process has done.
        why: String,
    },

    /// Stonelog reached a state that should be impossible. This error always means a bug.
    Internal {
        /// The affected file, or the log directory.
        path: PathBuf,
        /// A description of the state.
        what: &'static str,
    },
}

/// Describes damaged or missing data.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Damage {
    /// The log directory.
    pub directory: PathBuf,
    /// The damaged or missing file.
    pub file: PathBuf,
    /// The byte position in that file, if it is known.
    pub position: Option<u64>,
    /// The offsets of the records that cannot be read, if they are known.
    pub offsets: Option<Range<u64>>,
    /// A description of the damage.
    pub what: String,
    /// The evidence that the log had acknowledged the damaged data. `None` if there is no evidence.
    pub proof: Option<String>,
    /// Whether `what` also says what to do, so that the message needs no general advice.
    pub(crate) has_advice: bool,
}

impl Damage {
    /// Damage to `file`, at no known place and without a proof.
    pub(crate) fn of(directory: &Path, file: &Path, what: impl Into<String>) -> Damage {
        Damage {
            directory: directory.to_path_buf(),
            file: file.to_path_buf(),
            position: None,
            offsets: None,
            what: what.into(),
            proof: None,
            has_advice: false,
        }
    }

    /// Adds sentences that say what follows from the damage, or what to do about it.
    pub(crate) fn advise(self, advice: &str) -> Damage {
        Damage { what: format!("{}. {advice}", self.what), has_advice: true, ..self }
    }
}

impl std::error::Error for Damage {}

/// A derived `source` would be the `Arc`, which does not downcast to `io::Error`.
impl std::error::Error for Error {
    fn source(&self) -> Option<&(dyn std::error::Error + 'static)> {
        match self {
            Error::Io { source, .. } => Some(&**source),
            Error::Poisoned { cause } => cause.source(),
            Error::IncompleteBatch { cause, .. } => cause.as_ref()?.source(),
            _ => None,
        }
    }
}

impl Error {
    /// Returns the error for an impossible state. Debug builds panic instead, so that no test can
    /// ignore the bug.
    #[cold]
    #[track_caller]
    pub(crate) fn internal(path: &Path, what: &'static str) -> Error {
        debug_assert!(false, "internal error: {what}");
        Error::Internal { path: path.to_path_buf(), what }
    }

    /// Wraps an `io::Error`. For an operation that needs space on the disk, use
    /// [`Error::io_or_no_space`].
    pub(crate) fn io(action: &'static str, path: &Path, position: Option<u64>, source: io::Error) -> Error {
        Error::failed(IoFailure::Other, action, path, position, source)
    }

    pub(crate) fn failed(
        failure: IoFailure,
        action: &'static str,
        path: &Path,
        position: Option<u64>,
        mut source: io::Error,
    ) -> Error {
        // The systems have several codes for a busy file. A program should need to know only one. But the
        // `EAGAIN` of a refused thread does not mean that a file is busy.
        let is_busy = failure != IoFailure::Thread && disk::is_busy(&source);
        if is_busy && source.kind() != io::ErrorKind::ResourceBusy {
            source = io::Error::new(io::ErrorKind::ResourceBusy, source);
        }
        Error::Io { failure, action, path: path.to_path_buf(), position, source: Arc::new(source) }
    }

    pub(crate) fn failed_read(path: &Path, position: Option<u64>, source: io::Error) -> Error {
        Error::failed(IoFailure::Read, "reading", path, position, source)
    }

    pub(crate) fn no_thread(path: &Path, source: io::Error) -> Error {
        Error::failed(IoFailure::Thread, "starting a thread for", path, None, source)
    }

    /// An offset that no sync can make readable.
    pub(crate) fn out_of_range(offset: u64, offsets: Range<u64>) -> Error {
        Error::OutOfRange { offset, offsets, may_be_unsynced: false }
    }

    /// A backup into `directory` is refused.
    pub(crate) fn save_refused(directory: &Path, why: &str) -> Error {
        let why = format!("cannot back up to {}: {why}", shell(directory));
        Error::BackupRefused { directory: directory.to_path_buf(), why }
    }

    pub(crate) fn no_space(path: &Path, needed: u64) -> Error {
        Error::NoSpace { path: path.to_path_buf(), needed, is_log_file: false }
    }

    /// Returns [`Error::NoSpace`] if the disk or the quota is full, and [`Error::Io`] otherwise.
    pub(crate) fn io_or_no_space(action: &'static str, path: &Path, needed: u64, source: io::Error) -> Error {
        if is_full(&source) { Error::no_space(path, needed) } else { Error::io(action, path, None, source) }
    }

    /// Makes [`Error::NoSpace`] say that its file is a store or the manifest of a log.
    pub(crate) fn of_log_file(mut self) -> Error {
        if let Error::NoSpace { is_log_file, .. } = &mut self {
            *is_log_file = true;
        }
        self
    }

    /// Makes [`Error::NoSpace`] name `directory`, so that its advice fits a queue, or a log that is not open.
    pub(crate) fn of_directory(self, directory: &Path) -> Error {
        match self {
            Error::NoSpace { needed, .. } => Error::no_space(directory, needed),
            other => other,
        }
    }

    /// Creates the error for a failed sync. After a failed sync, the content of the disk is
    /// unknown.
    pub(crate) fn failed_sync(path: &Path, source: io::Error) -> Error {
        Error::failed(IoFailure::Sync, "syncing", path, None, source)
    }

    /// Whether this error is a failed sync. Exception: returns `false` if the sync failed because
    /// the disk or quota is full.
    pub(crate) fn is_failed_sync(&self) -> bool {
        matches!(self, Error::Io { failure: IoFailure::Sync, source, .. } if !is_full(source))
    }

    /// Whether the system refused the call. See [`disk::is_refusal`].
    pub(crate) fn is_refusal(&self) -> bool {
        matches!(self, Error::Io { source, .. } if disk::is_refusal(source))
    }

    /// Whether a read has failed for its record alone, so that a reader can go on with the next one.
    pub(crate) fn is_about_one_record(&self) -> bool {
        matches!(self, Error::Damaged(_) | Error::Lost { .. } | Error::Io { .. }) && !self.is_refusal()
    }

    /// Whether another program had the file. See [`disk::is_busy`].
    pub(crate) fn is_busy_file(&self) -> bool {
        matches!(self, Error::Io { source, .. } if disk::is_busy(source))
    }

    /// Whether a file or a directory does not exist.
    pub(crate) fn is_not_found(&self) -> bool {
        matches!(self, Error::Io { source, .. } if source.kind() == io::ErrorKind::NotFound)
    }

    /// Whether the call failed because the disk or the quota is full. The same call succeeds when
    /// there is enough space again.
    pub fn is_no_space(&self) -> bool {
        matches!(self, Error::NoSpace { .. })
    }

    /// Whether a failed write or sync may have taken back earlier calls of a queue
    /// [with an interval](crate::QueueOptions::durability): those since its last sync.
    ///
    /// The error is then [`Error::Io`] for a shared queue, which goes on, and [`Error::Poisoned`] for any other.
    pub fn may_have_lost_calls(&self) -> bool {
        match self {
            Error::Io { failure, .. } => *failure == IoFailure::LostCalls,
            Error::Poisoned { cause } => cause.may_have_lost_calls(),
            _ => false,
        }
    }

    /// The error of a queue's opening with an interval, after a failure that can have taken back its calls.
    pub(crate) fn lost_calls(directory: &Path, why: &str) -> Error {
        let text = format!(
            "the pushes, attempts and acknowledgements since the last sync may be lost. The cause: {why}"
        );
        Error::failed(IoFailure::LostCalls, "syncing the queue in", directory, None, io::Error::other(text))
    }

    fn kind(&self) -> io::ErrorKind {
        match self {
            Error::Io { source, .. } => source.kind(),
            Error::NoSpace { .. } => io::ErrorKind::StorageFull,
            Error::QueueFull { .. } => io::ErrorKind::QuotaExceeded,
            Error::JobExpired { .. } | Error::Unanswered { .. } => io::ErrorKind::TimedOut,
            Error::NoLog { .. } => io::ErrorKind::NotFound,
            Error::Locked { .. } | Error::Busy { .. } => io::ErrorKind::ResourceBusy,
            Error::Damaged(_)
            | Error::Lost { .. }
            | Error::LostEvents { .. }
            | Error::IncompleteBatch { .. } => io::ErrorKind::InvalidData,
            Error::OutOfRange { .. }
            | Error::NoSnapshot { .. }
            | Error::NotAQueue { .. }
            | Error::TooLarge { .. }
            | Error::UnexpectedOffset { .. }
            | Error::UnexpectedVersion { .. }
            | Error::InvalidOption { .. } => io::ErrorKind::InvalidInput,
            Error::UnsupportedVersion { .. } => io::ErrorKind::Unsupported,
            Error::ReadOnly { .. } => io::ErrorKind::PermissionDenied,
            _ => io::ErrorKind::Other,
        }
    }
}

/// The [`Error::Io`] of a file that another package has failed to read.
pub fn read_error(path: &Path, source: io::Error) -> Error {
    Error::failed_read(path, None, source)
}

impl From<InvalidPosition> for Error {
    fn from(invalid: InvalidPosition) -> Error {
        Error::InvalidPosition(invalid)
    }
}

impl From<Damage> for Error {
    fn from(damage: Damage) -> Error {
        Error::Damaged(Box::new(damage))
    }
}

/// For `Error::Io`, the conversion keeps the `ErrorKind` of the underlying I/O error. Other
/// variants get a matching kind, or `Other`. `io::Error::get_ref` returns the original [`Error`].
impl From<Error> for io::Error {
    fn from(error: Error) -> io::Error {
        io::Error::new(error.kind(), error)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_disk_full_and_quota_errors_map_to_no_space() {
        let from = |source| Error::io_or_no_space("writing", Path::new("store"), 7, source);
        for kind in [io::ErrorKind::StorageFull, io::ErrorKind::QuotaExceeded] {
            assert!(from(kind.into()).is_no_space());
        }
        for kind in [io::ErrorKind::PermissionDenied, io::ErrorKind::NotFound, io::ErrorKind::OutOfMemory] {
            assert!(!from(kind.into()).is_no_space(), "{kind:?}");
        }
    }

    #[test]
    #[cfg(unix)]
    fn an_io_error_says_what_to_do_about_its_cause() {
        for (code, advice) in [
            (24, "ulimit -n"),
            (13, "which user"),
            (1, "sandbox"),
            (27, "ulimit -f"),
            (30, "ReadWritePaths"),
            (20, "Check the path"),
            (30, "dmesg"),
            (5, "dmesg"),
            (116, "mount"),
        ] {
            if cfg!(target_os = "linux") || code < 100 {
                let error = Error::io("opening", Path::new("log"), None, io::Error::from_raw_os_error(code));
                assert!(error.to_string().contains(advice), "{error}");
            }
        }
    }

    #[test]
    fn the_advice_does_not_depend_on_the_words_of_the_cause() {
        let damage = Damage::of(Path::new("log"), Path::new("log/store"), "it ends in \"v. 2\"");
        assert!(damage.to_string().ends_with("run: log-repair check log"), "{damage}");
        assert!(damage.advise("Remove it").to_string().ends_with("\"v. 2\". Remove it"));

        let source = io::Error::other("a quoted (os error 5). More");
        let error = Error::io("syncing", Path::new("log"), None, source);
        assert!(error.to_string().ends_with("Then try again") && !error.is_failed_sync(), "{error}");
    }

    #[test]
    fn an_error_converts_into_an_io_error() {
        let cause = Error::failed_read(Path::new("log"), Some(3), io::ErrorKind::PermissionDenied.into());
        let error = io::Error::from(cause);
        assert_eq!(error.kind(), io::ErrorKind::PermissionDenied);
        assert!(error.get_ref().is_some_and(|inner| inner.is::<Error>()));
        assert_eq!(io::Error::from(Error::NoLog { directory: "x".into() }).kind(), io::ErrorKind::NotFound);
    }
}
