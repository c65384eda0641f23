//! Turns the library's errors into the exceptions of `stonelog._errors`.
//!
//! Invariant: an error that this file does not know still becomes a `stonelog.Error`, with its message.

use std::any::Any;
use std::io;

use pyo3::prelude::*;
use pyo3::types::PyRange;
use stonelog::Error;

/// Why a call has failed. It can be made without the GIL.
pub enum Failure {
    Library(Error),
    Io(io::Error),
    Panic(String),
    Closed(&'static str),
    /// The object is used up, or another thread has it.
    Unusable(&'static str),
    Forked,
}

const FORKED: &str = "the parent process opened this log or queue, or took this job, so its forked child cannot \
                      use it. Open it after the fork. For several processes, use a Queue with shared=True, an \
                      Appender, or a Log with read_only=True";

/// The advice of the library, and what a user of Python can type instead. The first match counts.
const TERMS: [(&str, &str); 6] = [
    ("the queue's option shared", "a queue with shared=True"),
    ("call Log::open or Queue::open", "open it for writing, with create=True"),
    ("Durability::Always", r#"durability="always""#),
    ("AutoRepair::AcceptLoss", r#"auto_repair="accept_loss""#),
    (" Options::", " "),
    (" Log::", " Log."),
];

pub fn in_python_terms(message: &str) -> String {
    TERMS.iter().fold(message.to_string(), |message, (rust, python)| message.replace(rust, python))
}

impl From<Error> for Failure {
    fn from(error: Error) -> Failure {
        Failure::Library(error)
    }
}

impl From<io::Error> for Failure {
    fn from(error: io::Error) -> Failure {
        error.downcast().map_or_else(Failure::Io, Failure::Library)
    }
}

impl From<Failure> for PyErr {
    fn from(failure: Failure) -> PyErr {
        Python::attach(|py| failure.into_exception(py))
    }
}

impl Failure {
    pub fn of_panic(panic: &(dyn Any + Send)) -> Failure {
        let text = panic.downcast_ref::<String>().map(String::as_str);
        let text = text.or_else(|| panic.downcast_ref::<&str>().copied());
        Failure::Panic(text.unwrap_or("a panic").to_string())
    }

    pub fn into_exception(self, py: Python<'_>) -> PyErr {
        let exception = match self {
            Failure::Forked | Failure::Library(Error::Forked { .. }) => plain(py, "ForkedError", FORKED),
            Failure::Library(error) => of_library(py, &error),
            Failure::Io(error) => of_disk(py, errno_of(&error), &error.to_string()),
            Failure::Closed(why) => plain(py, "ClosedError", why),
            Failure::Unusable(why) => plain(py, "UsageError", why),
            Failure::Panic(what) => {
                let message = format!(
                    "Stonelog has a bug: {what}. Please report it. Close the log or queue, and open it again"
                );
                plain(py, "InternalError", &message)
            }
        };
        exception.map_or_else(|error| error, PyErr::from_value)
    }
}

type Exception<'py> = PyResult<Bound<'py, PyAny>>;

fn class<'py>(py: Python<'py>, name: &str) -> Exception<'py> {
    py.import("stonelog._errors")?.getattr(name)
}

fn plain<'py>(py: Python<'py>, name: &str, message: &str) -> Exception<'py> {
    class(py, name)?.call1((message,))
}

fn with_offset<'py>(py: Python<'py>, name: &str, message: &str, offset: Option<u64>) -> Exception<'py> {
    let exception = plain(py, name, message)?;
    exception.setattr("offset", offset)?;
    Ok(exception)
}

/// `errno` is a name in Python's module `errno`, or a number of the system.
enum Errno {
    Name(&'static str),
    Number(i32),
}

fn of_disk<'py>(py: Python<'py>, errno: Errno, message: &str) -> Exception<'py> {
    let number = match errno {
        Errno::Name(name) => py.import("errno")?.getattr(name)?.extract()?,
        Errno::Number(number) => number,
    };
    class(py, "DiskError")?.call1((number, message))
}

fn errno_of(error: &io::Error) -> Errno {
    // The numbers of Windows are no errno.
    if let Some(number) = error.raw_os_error().filter(|_| cfg!(unix)) {
        return Errno::Number(number);
    }
    Errno::Name(match error.kind() {
        io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded => "ENOSPC",
        io::ErrorKind::NotFound => "ENOENT",
        io::ErrorKind::PermissionDenied => "EACCES",
        io::ErrorKind::ResourceBusy => "EBUSY",
        _ => "EIO",
    })
}

fn errno_of_library(error: &Error) -> Errno {
    match error {
        Error::Io { source, .. } => errno_of(source),
        Error::NoSpace { .. } => Errno::Name("ENOSPC"),
        Error::NoLog { .. } => Errno::Name("ENOENT"),
        Error::Poisoned { cause } => errno_of_library(cause),
        _ => Errno::Name("EIO"),
    }
}

fn of_library<'py>(py: Python<'py>, error: &Error) -> Exception<'py> {
    let message = &in_python_terms(&error.to_string());
    match error {
        Error::Io { .. } | Error::NoSpace { .. } | Error::NoLog { .. } | Error::Poisoned { .. } => {
            let exception = of_disk(py, errno_of_library(error), message)?;
            exception.setattr("_is_poisoned", matches!(error, Error::Poisoned { .. }))?;
            exception.setattr("may_have_lost_calls", error.may_have_lost_calls())?;
            Ok(exception)
        }
        Error::Damaged(damage) => {
            let offset = damage.offsets.as_ref().map(|offsets| offsets.start);
            with_offset(py, "DamagedError", message, offset)
        }
        Error::Lost { offset } => with_offset(py, "DamagedError", message, Some(*offset)),
        Error::UnexpectedVersion { stream, expected, version, .. } => {
            let exception = plain(py, "UnexpectedVersionError", message)?;
            exception.setattr("stream", stream)?;
            exception.setattr("expected", expected)?;
            exception.setattr("version", version)?;
            Ok(exception)
        }
        Error::IncompleteBatch { offsets, cause, .. } => {
            let exception = plain(py, "IncompleteBatchError", message)?;
            exception.setattr("offsets", py.get_type::<PyRange>().call1((offsets.start, offsets.end))?)?;
            if let Some(cause) = cause {
                exception.setattr("__cause__", of_library(py, cause)?)?;
            }
            Ok(exception)
        }
        Error::OutOfRange { offset, .. } | Error::Truncated { offset, .. } => {
            with_offset(py, "OffsetError", message, Some(*offset))
        }
        other => plain(py, class_of(other), message),
    }
}

fn class_of(error: &Error) -> &'static str {
    match error {
        Error::RepairUnfinished { .. } | Error::BackupUnfinished { .. } | Error::LostEvents { .. } => {
            "DamagedError"
        }
        Error::NoSnapshot { .. } | Error::PositionMismatch { .. } => "OffsetError",
        Error::Locked { .. } | Error::Busy { .. } => "LockedError",
        Error::UnexpectedOffset { .. }
        | Error::StaleCommit { .. }
        | Error::HeldBack { .. }
        | Error::BackupRefused { .. } => "ConflictError",
        Error::JobExpired { .. } => "JobExpiredError",
        Error::Unanswered { .. } => "UnansweredError",
        Error::QueueFull { .. } => "QueueFullError",
        Error::Closed | Error::Replaced { .. } => "ClosedError",
        Error::InvalidPosition(_)
        | Error::TooLarge { .. }
        | Error::InvalidOption { .. }
        | Error::ReadOnly { .. }
        | Error::NotAQueue { .. } => "UsageError",
        Error::Internal { .. } => "InternalError",
        _ => "Error",
    }
}
