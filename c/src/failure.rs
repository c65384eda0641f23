//! Gives each error of the library its code and its message for C.
//!
//! Invariant: an error that this file does not know still has its message, with `ERR_OTHER`.

use std::any::Any;
use std::error::Error as _;
use std::ffi::{CString, c_char, c_int};
use std::io;

use stonelog::Misfit;

use crate::numbers::*;
use crate::wording::message_for_c;

pub type Result<T> = std::result::Result<T, Failure>;

/// Why a call writes no outputs.
#[derive(Clone)]
pub enum Failure {
    NothingThere,
    Stopped,
    Error(Box<Error>),
}

#[derive(Clone)]
pub struct Error {
    pub code: c_int,
    cause: Option<stonelog::Error>,
    pub message: CString,
}

impl Failure {
    #[cold]
    fn new(code: c_int, cause: Option<stonelog::Error>, message: &str) -> Failure {
        Failure::Error(Box::new(Error { code, cause, message: message_for_c(message) }))
    }

    #[cold]
    pub fn misuse(what: &str) -> Failure {
        Failure::new(ERR_MISUSE, None, &format!("{what}. The call did nothing. See stonelog.h"))
    }

    pub fn invalid(message: String) -> Failure {
        Failure::new(ERR_INVALID, None, &message)
    }

    #[cold]
    pub fn of_panic(panic: Box<dyn Any + Send>) -> Failure {
        let formatted = panic.downcast_ref::<String>().map(String::as_str);
        let what = formatted.or_else(|| panic.downcast_ref::<&str>().copied()).unwrap_or("a panic");
        let message =
            format!("Stonelog has a bug: {what}. Please report it. Free the log or queue, and open it again");
        Failure::new(ERR_INTERNAL, None, &message)
    }
}

impl From<stonelog::Error> for Failure {
    #[cold]
    fn from(error: stonelog::Error) -> Failure {
        let message = error.to_string();
        Failure::new(code_of(&error), Some(error), &message)
    }
}

pub fn code_of(error: &stonelog::Error) -> c_int {
    use stonelog::Error;
    match error {
        Error::Internal { .. } => ERR_INTERNAL,
        Error::InvalidOption { .. } | Error::InvalidPosition(_) => ERR_INVALID,
        Error::Io { .. } => ERR_IO,
        Error::NoSpace { .. } => ERR_NO_SPACE,
        Error::NoLog { .. } => ERR_NOT_FOUND,
        Error::Locked { .. } => ERR_LOCKED,
        Error::Busy { .. } => ERR_BUSY,
        Error::Closed => ERR_CLOSED,
        Error::Poisoned { .. } => ERR_POISONED,
        Error::Forked { .. } => ERR_FORKED,
        Error::ReadOnly { .. } => ERR_READ_ONLY,
        Error::TooLarge { .. } => ERR_TOO_LARGE,
        Error::UnsupportedVersion { .. } => ERR_NEWER_FORMAT,
        Error::Damaged(_) | Error::RepairRefused { .. } => ERR_DAMAGED,
        Error::RepairUnfinished { .. } | Error::BackupUnfinished { .. } => ERR_UNFINISHED,
        Error::Lost { .. } => ERR_LOST,
        Error::OutOfRange { offset, offsets, .. } if *offset < offsets.start => ERR_REMOVED,
        Error::OutOfRange { .. } => ERR_BEYOND_END,
        Error::Truncated { .. } => ERR_TRUNCATED,
        Error::Replaced { .. } => ERR_REPLACED,
        Error::PositionMismatch { .. } => ERR_POSITION_MISMATCH,
        Error::StaleCommit { .. } => ERR_STALE_COMMIT,
        Error::HeldBack { .. } => ERR_HELD_BACK,
        Error::NotAQueue { .. } => ERR_NOT_A_QUEUE,
        Error::QueueFull { .. } => ERR_QUEUE_FULL,
        Error::JobExpired { .. } => ERR_JOB_EXPIRED,
        Error::Unanswered { .. } => ERR_UNANSWERED,
        Error::IncompleteBatch { .. } => ERR_INCOMPLETE_BATCH,
        _ => ERR_OTHER,
    }
}

fn next_offset(error: &stonelog::Error) -> Option<u64> {
    use stonelog::Error;
    match error {
        Error::Truncated { end, .. } => Some(*end),
        Error::PositionMismatch { why: Misfit::CutBack { next, .. }, .. } => Some(*next),
        Error::OutOfRange { offset, offsets, .. } if *offset < offsets.start => Some(offsets.start),
        Error::IncompleteBatch { offsets, .. } => Some(offsets.end),
        _ => None,
    }
}

// These functions cannot panic.

#[unsafe(no_mangle)]
extern "C" fn stonelog_error_message(error: Option<&Error>) -> *const c_char {
    error.map_or(c"", |error| &error.message).as_ptr()
}

#[unsafe(no_mangle)]
extern "C" fn stonelog_error_errno(error: Option<&Error>) -> c_int {
    let source = error.and_then(|error| error.cause.as_ref()?.source());
    source.and_then(|source| source.downcast_ref::<io::Error>()?.raw_os_error()).unwrap_or(0)
}

#[unsafe(no_mangle)]
extern "C" fn stonelog_error_next_offset(error: Option<&Error>) -> i64 {
    error.and_then(|error| next_offset(error.cause.as_ref()?)?.try_into().ok()).unwrap_or(-1)
}

#[unsafe(no_mangle)]
extern "C" fn stonelog_error_may_have_lost_calls(error: Option<&Error>) -> bool {
    error.and_then(|error| error.cause.as_ref()).is_some_and(stonelog::Error::may_have_lost_calls)
}

#[unsafe(no_mangle)]
extern "C" fn stonelog_error_free(error: Option<Box<Error>>) {
    drop(error);
}
