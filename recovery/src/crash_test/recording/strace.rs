//! Parses the output of `strace -f -y -xx`.
//!
//! Invariant: `-xx` prints each byte of a string or a path in hexadecimal, so commas, quotes and brackets are
//! always syntax. A line that is no call, or no half of one, is an error.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::os::unix::ffi::OsStringExt;
use std::path::PathBuf;

use hex::FromHex;

/// It follows the result of a call that strace has delayed.
pub(in crate::crash_test) const DELAYED: &str = " (DELAYED)";

/// A system call.
#[derive(Debug)]
pub(super) struct Call<'a> {
    pub(super) thread: u32,
    /// It differs after `exec`, by which a thread takes the id of its process.
    pub(super) thread_at_end: u32,
    pub(super) name: &'a str,
    /// If another thread has interrupted the line, only those that strace prints when the call begins.
    arguments: &'a str,
    /// `None` if the call has failed, or has never returned.
    pub(super) result: Option<&'a str>,
    /// Whether the next call of its thread has the same name and the same descriptor.
    pub(super) is_continued: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Edge {
    Begin,
    End,
}

#[derive(Debug, Default)]
pub(super) struct Trace<'a> {
    pub(super) calls: Vec<Call<'a>>,
    /// In the order of time, with the index of the call.
    pub(super) edges: Vec<(Edge, usize)>,
}

pub(super) fn parse(text: &str) -> Result<Trace<'_>, String> {
    let mut trace = Trace::default();
    let mut unfinished = BTreeMap::new();
    for (number, line) in (1..).zip(text.lines()) {
        if trace.add(line, &mut unfinished).is_none() {
            let start: String = line.chars().take(60).collect();
            return Err(format!("line {number} of the output of strace is not understood: {start}"));
        }
    }
    trace.mark_continued_calls();
    Ok(trace)
}

impl<'a> Trace<'a> {
    fn mark_continued_calls(&mut self) {
        let mut next_calls = BTreeMap::new();
        // An allocator can make these calls anywhere.
        let is_own = |call: &&mut Call<'_>| !matches!(call.name, "mmap" | "munmap" | "mremap" | "mprotect");
        for call in self.calls.iter_mut().rev().filter(is_own) {
            let kind = (call.name, call.argument(0));
            call.is_continued = next_calls.insert(call.thread, kind) == Some(kind);
        }
    }

    /// `unfinished` has the index of each call that has begun in an earlier line, by its thread.
    fn add(&mut self, line: &'a str, unfinished: &mut BTreeMap<u32, usize>) -> Option<()> {
        let (thread, text) = line.split_once(' ')?;
        let thread = thread.parse().ok()?;
        let text = text.trim_start();
        if let Some(rest) = text.strip_prefix("+++ superseded by execve in pid ") {
            let index = unfinished.remove(&number(rest).ok()?)?;
            self.calls.get_mut(index)?.thread_at_end = thread;
            unfinished.insert(thread, index);
            return Some(());
        }
        // The end of a thread, or a signal.
        if text.starts_with("+++ ") || text.starts_with("--- ") {
            return Some(());
        }
        if let Some(resumed) = text.strip_prefix("<... ") {
            let index = unfinished.remove(&thread)?;
            let call = self.calls.get_mut(index)?;
            call.result = split_result(resumed.strip_prefix(call.name)?.strip_prefix(" resumed>")?)?.1;
            // Such an `exec` has succeeded, but strace shows a random result.
            if call.thread_at_end != call.thread {
                call.result = Some("0");
            }
            self.edges.push((Edge::End, index));
            return Some(());
        }
        let (name, rest) = text.split_once('(')?;
        let index = self.calls.len();
        self.edges.push((Edge::Begin, index));
        // A note in angle brackets says why the line ends: "unfinished", "detached" or "pid changed to 7".
        if let Some((arguments, _)) = rest.strip_suffix(" ...>").and_then(|rest| rest.rsplit_once('<')) {
            unfinished.insert(thread, index);
            self.calls.push(Call {
                thread,
                thread_at_end: thread,
                name,
                arguments,
                result: None,
                is_continued: false,
            });
        } else {
            let (arguments, result) = split_result(rest)?;
            self.calls.push(Call {
                thread,
                thread_at_end: thread,
                name,
                arguments,
                result,
                is_continued: false,
            });
            self.edges.push((Edge::End, index));
        }
        Some(())
    }
}

/// Splits `ARGUMENTS) = RESULT`.
fn split_result(text: &str) -> Option<(&str, Option<&str>)> {
    let (before, result) = text.rsplit_once(" = ")?;
    let arguments = before.trim_end().strip_suffix(')')?;
    Some((arguments, Some(result).filter(|result| !result.starts_with(['-', '?']))))
}

impl<'a> Call<'a> {
    /// An argument that the call does not have is empty.
    pub(super) fn argument(&self, index: usize) -> &'a str {
        let mut depth = 0_usize;
        let is_separator = |character| {
            match character {
                '(' | '[' | '{' => depth += 1,
                ')' | ']' | '}' => depth = depth.saturating_sub(1),
                _ => {}
            }
            character == ',' && depth == 0
        };
        self.arguments.split(is_separator).nth(index).unwrap_or_default().trim()
    }

    pub(super) fn number<T: TryFrom<u64>>(&self, index: usize) -> Result<T, String> {
        number(self.argument(index))
    }

    pub(super) fn returned<T: TryFrom<u64>>(&self) -> Result<T, String> {
        number(self.result.unwrap_or_default())
    }

    /// Whether any argument has this flag, such as `O_CREAT`.
    pub(super) fn has(&self, flag: &str) -> bool {
        // The strings can be long, and have no flags.
        let mut syntax = self.arguments.split('"').step_by(2);
        syntax
            .any(|text| text.split(|it: char| !it.is_ascii_alphanumeric() && it != '_').any(|it| it == flag))
    }

    /// The text after `name=` in a structure.
    pub(super) fn field(&self, name: &str) -> Option<&'a str> {
        let (_, rest) = self.arguments.split_once(&format!("{name}="))?;
        rest.split([',', '}']).next()
    }
}

/// Parses the number at the start of `text`, which is written as in C.
pub(super) fn number<T: TryFrom<u64>>(text: &str) -> Result<T, String> {
    let digits = text.split(|it: char| !it.is_ascii_alphanumeric()).next().unwrap_or_default();
    let parsed = match digits.strip_prefix("0x") {
        Some(digits) => u64::from_str_radix(digits, 16),
        None => u64::from_str_radix(digits, if digits.starts_with('0') { 8 } else { 10 }),
    };
    let number = parsed.ok().and_then(|number| T::try_from(number).ok());
    number.ok_or_else(|| format!("{:?} is no number", text.chars().take(20).collect::<String>()))
}

/// The bytes of all strings in `text`, one behind the other.
pub(super) fn bytes(text: &str) -> Vec<u8> {
    let mut bytes = Vec::new();
    for string in text.split('"').skip(1).step_by(2) {
        decode(string, &mut bytes);
    }
    bytes
}

/// The path in a string.
pub(super) fn path(text: &str) -> PathBuf {
    OsString::from_vec(bytes(text)).into()
}

/// The path that strace has added to a descriptor, as in `3</tmp/orders>`.
pub(super) fn annotation(descriptor: &str) -> Option<PathBuf> {
    let (encoded, _) = descriptor.split_once('<')?.1.rsplit_once('>')?;
    let mut bytes = Vec::new();
    decode(encoded, &mut bytes);
    let name = bytes.strip_suffix(b" (deleted)").unwrap_or(&bytes);
    Some(OsString::from_vec(name.to_vec()).into())
}

fn decode(text: &str, bytes: &mut Vec<u8>) {
    let mut rest = text.as_bytes();
    while let [first, others @ ..] = rest {
        if let [b'\\', b'x', high, low, others @ ..] = rest
            && let Ok([byte]) = <[u8; 1]>::from_hex([*high, *low])
        {
            bytes.push(byte);
            rest = others;
        } else {
            bytes.push(*first);
            rest = others;
        }
    }
}
