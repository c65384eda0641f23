//! The messages of the errors.
//!
//! Invariant: every message says what happened, which file is affected, and what to do next.

use std::fmt;
use std::io;
use std::ops::Range;
use std::path::Path;

use super::{Damage, Error, IoFailure, Oversized, QueueLimit};
use crate::format::frame::MAX_PAYLOAD_BYTES;
use crate::format::names::shell;

const SHARING_ADVICE: &str = if cfg!(any(target_os = "linux", target_os = "macos")) {
    "Several processes can write if all use the queue's option shared, or a log's Appender"
} else {
    "On this system, the option shared and an Appender also allow only one process"
};

const THREAD_ADVICE: &str = "This process has reached its limit of threads, or has no memory for another stack. \
                             Raise the limit of tasks (TasksMax, ulimit -u) or of memory (ulimit -v, ulimit -d). \
                             Then try again";

/// The error that has poisoned a log.
struct Cause<'a>(&'a Error);

impl fmt::Display for Cause<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.0 {
            // Its own message says that nothing is lost, and to try again.
            Error::NoSpace { path, needed, is_log_file } => {
                let advice = space_advice(path, *is_log_file);
                write!(f, "no space left: {} needs {needed} more bytes. {advice}", shell(path))
            }
            other => other.fmt(f),
        }
    }
}

impl fmt::Display for Error {
    #[allow(clippy::too_many_lines, reason = "one arm for each error")]
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Error::Io { failure, action, path, position, source } => {
                write!(f, "{action} {} failed{}: {source}", shell(path), At(*position))?;
                // These two quote the whole message of another error, with its advice.
                if matches!(failure, IoFailure::Owner | IoFailure::LostCalls) {
                    return Ok(());
                }
                f.write_str(". ")?;
                if *failure == IoFailure::Thread && source.kind() == io::ErrorKind::WouldBlock {
                    return f.write_str(THREAD_ADVICE);
                }
                // The error cannot carry the owner: a `source` with a text would lose its errno.
                #[cfg(unix)]
                if let Some(other) = crate::disk::OtherOwner::behind(source, path) {
                    return f.write_str(&owner_advice(&other));
                }
                f.write_str(advice(source))
            }
            Error::NoSpace { path, needed, is_log_file } => write!(
                f,
                "no space left: {} needs {needed} more bytes. No accepted record is lost. {}. Then try again",
                shell(path),
                space_advice(path, *is_log_file)
            ),
            Error::NoLog { directory } => write!(
                f,
                "there is no log in {}. Check the path, and that its disk is mounted. To create a log or a \
                 queue, call Log::open or Queue::open",
                shell(directory)
            ),
            Error::Locked { path, pid } => write!(
                f,
                "{} has the log open for writing, and holds the lock {}. Close the log there, or wait with \
                 lock_timeout. Unless it is a queue, you can open it read-only here. {SHARING_ADVICE}",
                Holder(*pid),
                shell(path)
            ),
            Error::Damaged(inner) => fmt::Display::fmt(inner, f),
            Error::Lost { offset } => write!(
                f,
                "record {offset} is lost: a repair could not recover this record. Continue with the next \
                 readable offset, which Log::readable_from gives"
            ),
            Error::NoSnapshot { offsets } => write!(
                f,
                "the log begins at offset {}, and has no snapshot of the earlier records. Restore a backup, or \
                 start from the first record and save a snapshot",
                offsets.start
            ),
            Error::OutOfRange { offset, offsets, may_be_unsynced: true } => write!(
                f,
                "offset {offset} is beyond the readable offsets, {offsets:?}. If its record was appended, it is \
                 not synced yet: call Log::sync, and then Log::refresh on a read-only log"
            ),
            Error::OutOfRange { offset, offsets, .. } if *offset >= offsets.end => write!(
                f,
                "there is no record at offset {offset} yet: the log contains offsets {offsets:?}. Choose a lower \
                 offset"
            ),
            Error::OutOfRange { offset, offsets, .. } => write!(
                f,
                "there is no record at offset {offset}: the log contains offsets {0}..{1}. To go on without the \
                 earlier records, continue at offset {0}",
                offsets.start, offsets.end
            ),
            Error::PositionMismatch { position, why } => {
                write!(f, "reading cannot continue at position {position}: {why}")
            }
            Error::InvalidPosition(inner) => fmt::Display::fmt(inner, f),
            Error::IncompleteBatch { offsets, cause } => incomplete_batch(f, offsets, cause.as_deref()),
            Error::Truncated { offset, end } => write!(
                f,
                "truncate_back removed all records from offset {end} on, but this reader was at offset {offset}. Start a \
                 new reader at offset {end}"
            ),
            Error::TooLarge { what, bytes, limit } => write!(
                f,
                "the {what} has {bytes} bytes, but the limit is {limit}. {}",
                size_advice(*what, *limit)
            ),
            Error::UnexpectedOffset { expected, next } => write!(
                f,
                "append_at expected offset {expected}, but the next record gets {next}. Nothing was appended. \
                 Read the new records, then try again at {next}"
            ),
            Error::UnexpectedVersion { stream, expected, version } => write!(
                f,
                "the stream {stream:?} has version {version}, but the append expected {expected}. Nothing was \
                 appended. Read the stream again, and then decide anew"
            ),
            Error::LostEvents { stream, versions: Range { start, end } } => write!(
                f,
                "the stream {stream:?} lacks its versions {start}..{end}, because a repair has given them up. Its \
                 other events can be read. Only a backup can have the lost ones"
            ),
            Error::UnexpectedValue { key } => write!(
                f,
                "the value of {key:?} is not the expected value. Nothing was changed. Read the current value before you try again"
            ),
            Error::StaleCommit { consumer, position } => write!(
                f,
                "another worker has committed for consumer {consumer:?}. Continue at the committed position, {}",
                position.map_or("the start of the log".to_string(), |position| position.to_string())
            ),
            Error::HeldBack { offset, consumer, position } => write!(
                f,
                "cannot remove all records below offset {offset}: consumer {consumer:?} still needs the records from \
                 offset {position} on. Truncate only to offset {position}, or remove the consumer"
            ),
            Error::WouldBlock => write!(
                f,
                "the log must wait for the disk, so nothing was appended. Try again later, or use submit"
            ),
            Error::Poisoned { cause } => write!(
                f,
                "the log accepts no more changes, because of an earlier error ({}). Records that were not \
                 synced may be lost. You can still read durable records. To continue, drop this handle and open \
                 the log again",
                Cause(cause)
            ),
            Error::Closed => write!(f, "the log is closed. Open it again"),
            Error::Forked { directory } => write!(
                f,
                "the parent process opened the log in {}, so this forked child cannot use it. Wait until the parent has \
                 closed the log, then open it here. Or use open_read_only, unless it is a queue",
                shell(directory)
            ),
            Error::ReadOnly { why } => write!(f, "the log is read-only: {why}"),
            Error::InvalidOption { option, why } => write!(f, "option {option}: {why}"),
            Error::UnsupportedVersion { path, version, supported } => write!(
                f,
                "{} has format version {version}, but this program reads only version {supported}. Use a newer version of \
                 Stonelog",
                shell(path)
            ),
            Error::RepairUnfinished { directory, what, command } => write!(
                f,
                "{what} of {} was interrupted. To finish it, run: log-repair {command} {} --apply",
                shell(directory),
                shell(directory)
            ),
            Error::RepairRefused { why } | Error::BackupRefused { why, .. } => f.write_str(why),
            Error::BackupUnfinished { directory } => write!(
                f,
                "the backup in {} is unfinished. To finish it, make the backup again. If a restore wrote it, restore again. \
                 If the original log is lost, run: log-repair salvage {} --out DEST",
                shell(directory),
                shell(directory)
            ),
            Error::Busy { path } => write!(f, "{} kept changing while it was read. Try again", shell(path)),
            Error::Replaced { directory } => write!(
                f,
                "{} is no longer the directory that this log was opened in. To read the new directory, open the log \
                 again",
                shell(directory)
            ),
            Error::QueueFull { directory, limit } => {
                write!(f, "the queue in {} is full: {}", shell(directory), limit_advice(*limit))
            }
            Error::NotAQueue { directory, why } => {
                write!(f, "cannot open {} as a queue: {why}", shell(directory))
            }
            Error::JobExpired { directory, id } => write!(
                f,
                "job {id} of the queue in {} has exceeded its time limit, so this worker no longer has it, and it \
                 can run again. Call extend during long work, or raise time_limit",
                shell(directory)
            ),
            Error::Unanswered { directory, pid, why } => write!(
                f,
                "{}, which served {}, {why}. What this call has sent may be stored or not. Check that before you \
                 repeat it",
                Holder(*pid),
                shell(directory)
            ),
            Error::Internal { path, what } => write!(
                f,
                "internal error in {}: {what}. Open the log again, and please report this bug",
                shell(path)
            ),
        }
    }
}

impl fmt::Display for Damage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "damage in {}{}", self.file.display(), At(self.position))?;
        match &self.offsets {
            Some(offsets) if offsets.end.saturating_sub(offsets.start) == 1 => {
                write!(f, ", the record at offset {}", offsets.start)?;
            }
            Some(offsets) => write!(f, ", records {}..{}", offsets.start, offsets.end)?,
            None => {}
        }
        write!(f, ": {}", self.what)?;
        if let Some(proof) = &self.proof {
            write!(f, " ({proof})")?;
        }
        if self.has_advice {
            return Ok(());
        }
        write!(
            f,
            ". Nothing was changed. To see all damage, run: log-repair check {}",
            shell(&self.directory)
        )
    }
}

/// Prints " at byte N", or nothing if there is no position.
struct At(Option<u64>);

impl fmt::Display for At {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.0 {
            Some(position) => write!(f, " at byte {position}"),
            None => Ok(()),
        }
    }
}

struct Holder(Option<u32>);

impl fmt::Display for Holder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.0 {
            Some(pid) => write!(f, "process {pid}"),
            None => f.write_str("another process"),
        }
    }
}

impl fmt::Display for Oversized {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Oversized::Record => "record",
            Oversized::Batch => "batch",
            Oversized::Job => "job",
            Oversized::BatchOfJobs => "batch of jobs",
            Oversized::Key => "key of the named value",
            Oversized::Value => "named value",
            Oversized::AllValues => "set of named values",
            Oversized::ConsumerName => "name of a consumer",
            Oversized::StreamName => "name of the stream",
            Oversized::Event => "event",
            Oversized::Append => "append",
            Oversized::Manifest => "manifest",
            Oversized::Catalog => "catalog",
            Oversized::RepairJournal => "repair journal",
        })
    }
}

fn incomplete_batch(f: &mut fmt::Formatter<'_>, offsets: &Range<u64>, cause: Option<&Error>) -> fmt::Result {
    let Range { start, end } = offsets;
    match cause {
        Some(cause) => write!(
            f,
            "the records {start}..{end} may belong to a batch that has an unreadable record, so the reader has \
             passed them, and goes on at offset {end}. Read them one by one to get the intact ones. The cause: {cause}"
        ),
        None => write!(
            f,
            "the records {start}..{end} are only a part of their batch, so the reader has passed them. Let a \
             reader of batches begin and end between two batches"
        ),
    }
}

/// Returns the advice for [`Error::NoSpace`].
#[cfg_attr(not(unix), expect(unused_variables, reason = "only Unix can run out of inodes"))]
fn space_advice(path: &Path, is_log_file: bool) -> &'static str {
    #[cfg(unix)]
    if crate::disk::lacks_inodes(path) {
        return "The filesystem has no inodes left, so delete some files there";
    }
    if is_log_file {
        return "Free some space on the disk. If a log is open there, truncate_front can do that";
    }
    "Free some space on the disk, or raise max_bytes if a queue has reached it"
}

/// Returns the advice for [`Error::TooLarge`]. Only the limit for records has an option.
fn size_advice(what: Oversized, limit: u64) -> &'static str {
    match what {
        Oversized::Record if limit < u64::from(MAX_PAYLOAD_BYTES) => {
            "Split the record, or raise Options::max_record_bytes"
        }
        Oversized::Record => "Split the record",
        Oversized::Job => {
            "A job can have a 16th of the queue's max_bytes, and at most 16 MiB. Split it, or raise the size"
        }
        Oversized::BatchOfJobs => "Push the jobs in several batches, or raise the queue's max_bytes",
        Oversized::Batch => "Append the records in several batches",
        Oversized::Event => "Split the event, or store its data elsewhere",
        Oversized::Append => "Divide the events among several appends",
        Oversized::Key | Oversized::ConsumerName | Oversized::StreamName => "Choose a shorter name",
        Oversized::Value => "Append large data as a record, and store the record's offset as the value",
        Oversized::AllValues => "Remove named values or consumers that you no longer need",
        Oversized::Manifest => "Remove old records with truncate_front, and raise Options::segment_bytes",
        Oversized::Catalog | Oversized::RepairJournal => "Split the data",
    }
}

/// Returns the reason and the advice for [`Error::QueueFull`].
fn limit_advice(limit: QueueLimit) -> &'static str {
    match limit {
        QueueLimit::Bytes => {
            "it has reached max_bytes, so nothing was pushed. Finish jobs, discard failed ones, or raise the size"
        }
        QueueLimit::TrackedJobs => {
            "it has reached max_tracked_jobs, so this job with a priority or a key was \
             not pushed. Finish jobs, discard failed ones, or raise max_tracked_jobs"
        }
        QueueLimit::DelayedJobs => {
            "95 % of max_tracked_jobs are in use, by default 95,000, so it takes no \
             delayed push. Raise max_tracked_jobs, or cancel delayed or failed jobs"
        }
        QueueLimit::FailedJobs => {
            "failed jobs fill max_tracked_jobs, which by default allows 100,000 \
             failed jobs. Retry or discard them, and then take again"
        }
    }
}

#[cfg(unix)]
fn owner_advice(other: &crate::disk::OtherOwner) -> String {
    let owner = if other.owner == 0 { "root".to_string() } else { format!("user {}", other.owner) };
    let user = other.this_user;
    format!(
        "This process has no permission: it runs as user {user}, but files there belong to {owner}. If user \
         {user} should own them, run as root: chown -R {user} {}",
        shell(&other.directory)
    )
}

/// Returns advice that tells the user how to fix an OS error.
fn advice(error: &io::Error) -> &'static str {
    use io::ErrorKind as Kind;
    // `std::io::ErrorKind` has no variants for these errno values. The values are the same on
    // all unix systems.
    const EPERM: i32 = 1;
    const EIO: i32 = 5;
    const ENFILE: i32 = 23;
    const EMFILE: i32 = 24;
    #[cfg(feature = "object-store")]
    if let Some(inner) = error.get_ref().and_then(|inner| inner.downcast_ref::<object_store::Error>()) {
        return match inner {
            object_store::Error::PermissionDenied { .. } | object_store::Error::Unauthenticated { .. } => {
                "The object storage refuses this request. Check the credentials, and their permissions"
            }
            _ => "Check the address of the object storage, the credentials, and the network. Then try again",
        };
    }
    #[cfg(unix)]
    if error.raw_os_error() == Some(libc::EAFNOSUPPORT) {
        return "Sharing needs Unix sockets, which this process may not use. Allow AF_UNIX in its sandbox \
                (RestrictAddressFamilies)";
    }
    match (error.kind(), error.raw_os_error().filter(|_| cfg!(unix))) {
        (_, Some(EPERM)) => {
            "The system forbids this call. Check the sandbox of this process, such as a seccomp filter \
             (SystemCallFilter). Then check whether the file is immutable, or belongs to another user"
        }
        (_, Some(EMFILE)) => {
            "This process has too many open files. Close some files, or raise the limit (ulimit -n, LimitNOFILE). \
             Then try again"
        }
        (_, Some(ENFILE)) => {
            "The system has too many open files. Close some files in any process. Then try again"
        }
        (_, Some(EIO)) => "The disk or its connection failed. Read the kernel log (dmesg)",
        (Kind::StorageFull | Kind::QuotaExceeded, _) => "The disk or the quota is full. Free some space",
        (Kind::FileTooLarge, _) => {
            "Files of this size are not allowed here: check the limit (ulimit -f, LimitFSIZE) and the filesystem. \
             For smaller files, lower the segment_bytes of a log, or the max_bytes of a queue"
        }
        (Kind::OutOfMemory, _) => {
            "The system has no memory left for this process. Free some memory, or raise its limit (ulimit -v, \
             MemoryMax). Then try again"
        }
        (Kind::PermissionDenied, _) => {
            "This process has no permission. Check which user runs it. Then check the owner and mode of the file \
             and its directory, and the umask and the sandbox of the process"
        }
        (Kind::ReadOnlyFilesystem, _) => {
            "The filesystem is read-only for this process. Check how it is mounted, also in a sandbox \
             (ReadWritePaths). If it was writable before, the disk failed: read the kernel log (dmesg)"
        }
        (Kind::StaleNetworkFileHandle, _) => {
            "The file server replaced or removed the file. First mount the filesystem again. Then open the log again"
        }
        (Kind::ResourceBusy, _) => {
            "Another program, such as a virus scanner, has the file open and does not share it. That does no \
             harm to the file. Try again in a moment"
        }
        (Kind::Unsupported, Some(_)) => {
            "This call is missing here. Check the filesystem, and the sandbox of this process (SystemCallFilter)"
        }
        (Kind::NotADirectory, _) => "Check the path. A log is a directory, not a single file",
        (Kind::NotFound, _) => "Check the path. Find out whether somebody moved or removed files",
        _ => "Check that the disk works and is mounted. Then try again",
    }
}
