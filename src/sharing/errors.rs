//! Carries an error from the owner to its client. All functions are pure.
//!
//! Invariant: each error after which a program knows that nothing was stored keeps its variant. Any other
//! becomes [`Error::Io`], with its message.

use std::io;
use std::path::Path;

use crate::error::Error;
use crate::format::fields::{Decoder, Encoder};

pub(super) fn encode(error: &Error) -> Vec<u8> {
    let mut out = Encoder::default();
    out.text(&error.to_string());
    match error {
        Error::NoSpace { needed, .. } => out.u8(1).u64(*needed),
        Error::QueueFull { why, .. } => out.u8(2).text(why),
        Error::TooLarge { what, bytes, limit } => out.u8(3).text(what).u64(*bytes).u64(*limit),
        Error::InvalidOption { option, why } => out.u8(4).text(option).text(why),
        Error::UnexpectedOffset { expected, next } => out.u8(5).u64(*expected).u64(*next),
        _ => out.u8(0),
    };
    out.finish()
}

/// The variants have static texts, so those must be among `words`.
pub(super) fn decode(bytes: &[u8], directory: &Path, words: &[&'static str]) -> Error {
    let mut fields = Decoder(bytes);
    let Some(message) = fields.text() else { return unreadable_answer(directory) };
    decode_variant(&mut fields, directory, words).unwrap_or_else(|| of_owner(directory, message))
}

fn decode_variant(it: &mut Decoder<'_>, directory: &Path, words: &[&'static str]) -> Option<Error> {
    let word = |text: &str| words.iter().copied().chain(["shared"]).find(|word| *word == text);
    Some(match it.u8()? {
        1 => Error::NoSpace { path: directory.to_path_buf(), needed: it.u64()? },
        2 => {
            let why = word(it.text()?).unwrap_or("finish jobs, or discard failed ones");
            Error::QueueFull { directory: directory.to_path_buf(), why }
        }
        3 => Error::TooLarge { what: word(it.text()?)?, bytes: it.u64()?, limit: it.u64()? },
        4 => Error::InvalidOption { option: word(it.text()?)?, why: it.text()?.to_string() },
        5 => Error::UnexpectedOffset { expected: it.u64()?, next: it.u64()? },
        _ => return None,
    })
}

pub(super) fn unreadable_answer(directory: &Path) -> Error {
    of_owner(directory, "its answer cannot be read")
}

pub(super) fn unknown_call() -> Error {
    let why = "the serving process has an older release of Stonelog, which lacks this call. Upgrade all processes \
               that share the directory";
    Error::InvalidOption { option: "shared", why: why.to_string() }
}

pub(super) fn old_client(directory: &Path) -> Error {
    let why = format!(
        "this call needs a newer format, which a process with an older release of Stonelog could not read. \
         Upgrade or stop each such process that shares {}",
        crate::format::names::shell(directory)
    );
    Error::InvalidOption { option: "shared", why }
}

pub(super) fn unanswered(directory: &Path, pid: Option<u32>, why: &str) -> Error {
    Error::Unanswered { directory: directory.to_path_buf(), pid, why: why.to_string() }
}

fn of_owner(directory: &Path, message: &str) -> Error {
    Error::io("a call to the process that serves", directory, None, io::Error::other(message))
}

/// An error of the host.
pub(super) fn of_host(directory: &Path, error: io::Error) -> Error {
    if error.kind() != io::ErrorKind::Unsupported {
        return Error::io_or_no_space("sharing", directory, 4096, error);
    }
    let directory = crate::format::names::shell(directory);
    let why = format!("cannot share {directory}: {error}. Choose another directory, or check the sandbox");
    Error::InvalidOption { option: "shared", why }
}

/// The advice of a poisoned log does not fit, because each takeover opens the log again. Nor can a client
/// truncate the log.
pub(super) fn cause_of(failure: &Error, directory: &Path) -> Error {
    match failure {
        Error::Poisoned { cause } => cause_of(cause, directory),
        other => other.clone().of_queue(directory),
    }
}
