//! Carries an error from the owner to its client. All functions are pure.
//!
//! Invariant: each error after which a program knows that nothing was stored keeps its variant, and so do those
//! of a read. Any other becomes [`Error::Io`], with its message.

use std::io;
use std::path::Path;

use crate::error::{Damage, Error, IoFailure, Oversized, QueueLimit};
use crate::format::fields::{Decoder, Encoder};
use crate::position::{Misfit, Position};

// The protocol names each case by a text, which the other process compares. So never reword these.
const OVERSIZED: [(Oversized, &str); 6] = [
    (Oversized::Record, "record"),
    (Oversized::Batch, "batch"),
    (Oversized::Job, "job"),
    (Oversized::BatchOfJobs, "batch of jobs"),
    (Oversized::Event, "event"),
    (Oversized::Append, "append"),
];
const LIMITS: [(QueueLimit, &str); 4] = [
    (
        QueueLimit::Bytes,
        "it has reached max_bytes, so nothing was pushed. Finish jobs, discard failed ones, or raise the size",
    ),
    (
        QueueLimit::TrackedJobs,
        "it has reached max_tracked_jobs, so this job with a priority or a key was \
         not pushed. Finish jobs, discard failed ones, or raise max_tracked_jobs",
    ),
    (
        QueueLimit::DelayedJobs,
        "95 % of max_tracked_jobs are in use, by default 95,000, so it takes no \
         delayed push. Raise max_tracked_jobs, or cancel delayed or failed jobs",
    ),
    (
        QueueLimit::FailedJobs,
        "failed jobs fill max_tracked_jobs, which by default allows 100,000 \
         failed jobs. Retry or discard them, and then take again",
    ),
];
const OPTIONS: [&str; 3] = ["shared", "max_bytes", "max_tracked_jobs"];

fn text_of<T: PartialEq>(table: &[(T, &'static str)], case: &T) -> &'static str {
    table.iter().find(|(listed, _)| listed == case).map_or("", |(_, text)| text)
}

fn case_of<T: Copy>(table: &[(T, &str)], text: &str) -> Option<T> {
    table.iter().find(|(_, listed)| *listed == text).map(|(case, _)| *case)
}

pub(crate) fn encode(error: &Error) -> Vec<u8> {
    let mut out = Encoder::default();
    out.text(&error.to_string());
    match error {
        Error::NoSpace { needed, .. } => out.u8(1).u64(*needed),
        Error::QueueFull { limit, .. } => out.u8(2).text(text_of(&LIMITS, limit)),
        Error::TooLarge { what, bytes, limit } => {
            out.u8(3).text(text_of(&OVERSIZED, what)).u64(*bytes).u64(*limit)
        }
        Error::InvalidOption { option, why } => out.u8(4).text(option).text(why),
        Error::UnexpectedOffset { expected, next } => out.u8(5).u64(*expected).u64(*next),
        Error::UnexpectedVersion { stream, expected, version } => {
            out.u8(6).text(stream).u64(*expected).u64(*version)
        }
        Error::LostEvents { stream, versions } => out.u8(7).text(stream).range(versions),
        Error::Lost { offset } => out.u8(8).u64(*offset),
        Error::Damaged(damage) => put_damage(out.u8(9), damage),
        Error::OutOfRange { offset, offsets, .. } => out.u8(10).u64(*offset).range(offsets),
        Error::PositionMismatch { position, why } => put_misfit(out.u8(11).raw(&position.to_bytes()), *why),
        Error::Unanswered { why, .. } => out.u8(12).text(why),
        _ => out.u8(0),
    };
    out.finish()
}

pub(crate) fn decode(bytes: &[u8], directory: &Path) -> Error {
    let mut fields = Decoder(bytes);
    let Some(message) = fields.text() else { return unreadable_answer(directory) };
    decode_variant(&mut fields, directory).unwrap_or_else(|| of_owner(directory, message))
}

fn decode_variant(it: &mut Decoder<'_>, directory: &Path) -> Option<Error> {
    let option_of = |text: &str| OPTIONS.into_iter().find(|option| *option == text);
    Some(match it.u8()? {
        1 => Error::no_space(directory, it.u64()?),
        2 => Error::QueueFull { directory: directory.to_path_buf(), limit: case_of(&LIMITS, it.text()?)? },
        3 => Error::TooLarge { what: case_of(&OVERSIZED, it.text()?)?, bytes: it.u64()?, limit: it.u64()? },
        4 => Error::InvalidOption { option: option_of(it.text()?)?, why: it.text()?.to_string() },
        5 => Error::UnexpectedOffset { expected: it.u64()?, next: it.u64()? },
        6 => Error::UnexpectedVersion { stream: it.text()?.into(), expected: it.u64()?, version: it.u64()? },
        7 => Error::LostEvents { stream: it.text()?.into(), versions: it.range()? },
        8 => Error::Lost { offset: it.u64()? },
        9 => damage(it, directory)?.into(),
        10 => Error::out_of_range(it.u64()?, it.range()?),
        11 => Error::PositionMismatch {
            position: Position::from_bytes(&it.array::<32>()?).ok()?,
            why: misfit(it)?,
        },
        12 => unanswered(directory, None, it.text()?),
        _ => return None,
    })
}

fn put_damage<'a>(out: &'a mut Encoder, damage: &Damage) -> &'a mut Encoder {
    let file = damage.file.strip_prefix(&damage.directory).unwrap_or(&damage.file);
    out.text(&file.to_string_lossy())
        .optional(damage.position)
        .list(damage.offsets.as_slice(), Encoder::range);
    out.text(&damage.what).list(damage.proof.as_slice(), |out, proof| out.text(proof)).flag(damage.has_advice)
}

fn damage(it: &mut Decoder<'_>, directory: &Path) -> Option<Damage> {
    Some(Damage {
        directory: directory.to_path_buf(),
        file: directory.join(it.text()?).components().collect(),
        position: it.optional()?,
        offsets: it.list(Decoder::range)?.pop(),
        what: it.text()?.to_string(),
        proof: it.list(Decoder::text)?.pop().map(str::to_string),
        has_advice: it.flag()?,
    })
}

fn put_misfit(out: &mut Encoder, misfit: Misfit) -> &mut Encoder {
    match misfit {
        Misfit::OtherLog => out.u8(0),
        Misfit::CutBack { end, next } => out.u8(1).u64(end).u64(next),
        Misfit::UnknownEpoch => out.u8(2),
    }
}

fn misfit(it: &mut Decoder<'_>) -> Option<Misfit> {
    match it.u8()? {
        0 => Some(Misfit::OtherLog),
        1 => Some(Misfit::CutBack { end: it.u64()?, next: it.u64()? }),
        2 => Some(Misfit::UnknownEpoch),
        _ => None,
    }
}

pub(super) fn unreadable_answer(directory: &Path) -> Error {
    of_owner(directory, "its answer cannot be read. Restart that process, and please report this bug")
}

pub(super) fn unknown_call() -> Error {
    let why = "the serving process has an older release of Stonelog, which lacks this call. Upgrade all processes \
               that share the directory";
    Error::InvalidOption { option: "shared", why: why.to_string() }
}

pub(crate) fn unanswered(directory: &Path, pid: Option<u32>, why: &str) -> Error {
    Error::Unanswered { directory: directory.to_path_buf(), pid, why: why.to_string() }
}

fn of_owner(directory: &Path, message: &str) -> Error {
    let source = io::Error::other(message);
    Error::failed(IoFailure::Owner, "a call to the process that serves", directory, None, source)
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
        other => other.clone().of_directory(directory),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Encodes an error as 0.1.9 does, with a message that says nothing.
    fn received(kind: u8, text: &str) -> Error {
        let mut out = Encoder::default();
        out.text("reworded").u8(kind).text(text).u64(9).u64(8);
        decode(&out.finish(), Path::new("queue"))
    }

    #[test]
    fn the_texts_of_the_last_release_keep_their_meaning() {
        let failed = "failed jobs fill max_tracked_jobs, which by default allows 100,000 failed jobs. Retry or \
                      discard them, and then take again";
        assert!(matches!(received(2, failed), Error::QueueFull { limit: QueueLimit::FailedJobs, .. }));
        let jobs = received(3, "batch of jobs");
        assert!(matches!(jobs, Error::TooLarge { what: Oversized::BatchOfJobs, bytes: 9, limit: 8 }));
        assert!(matches!(received(3, "unknown"), Error::Io { failure: IoFailure::Owner, .. }));

        let texts = LIMITS.map(|(_, text)| text).into_iter().chain(OVERSIZED.map(|(_, text)| text)).take(8);
        let checksum = crc32fast::hash(Vec::from_iter(texts).join("\n").as_bytes());
        assert_eq!(checksum, 0xdb25d6ea, "a text of the protocol has changed");
    }

    #[test]
    fn each_case_arrives_as_it_was_sent() {
        let directory = Path::new("queue");
        let full = LIMITS.map(|(limit, _)| Error::QueueFull { directory: directory.into(), limit });
        let large = OVERSIZED.map(|(what, _)| Error::TooLarge { what, bytes: 9, limit: 8 });
        let position = Position { uuid: [1; 16], epoch: 2, offset: 3 };
        let misfits = [Misfit::OtherLog, Misfit::CutBack { end: 1, next: 2 }, Misfit::UnknownEpoch];
        let mismatches = misfits.map(|why| Error::PositionMismatch { position, why });
        let damage = Damage::of(directory, &directory.join("store"), "a wrong checksum");
        let others = [
            Error::UnexpectedVersion { stream: "a".into(), expected: 1, version: 2 },
            Error::LostEvents { stream: "a".into(), versions: 1..2 },
            Error::Lost { offset: 1 },
            Damage::of(directory, directory, "no event").advise("See it").into(),
            Damage { position: Some(1), offsets: Some(2..3), proof: Some("a mark".into()), ..damage }.into(),
            Error::out_of_range(1, 2..3),
            unanswered(directory, None, "has changed"),
        ];
        for error in full.iter().chain(&large).chain(&mismatches).chain(&others) {
            assert_eq!(format!("{:?}", decode(&encode(error), directory)), format!("{error:?}"));
        }
    }
}
