//! Uses strace to count the writes and the syncs of each append.
//!
//! A traced process appends records one by one. Before each append, it tries to open a file that
//! does not exist. In the trace, each failed call is a mark between two appends.
//!
//! A sync counts if it lies between two marks: fsync, fdatasync, sync, syncfs, msync(MS_SYNC),
//! or a write with O_SYNC or O_DSYNC. A call to `sync_file_range` does not count, because it does
//! not flush the device. The trace does not show syncs through io_uring.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::path::Path;
use std::process::{Command, Stdio};

use anyhow::{Context, Result, bail};
use serde::{Deserialize, Serialize};

use crate::level::Level;
use crate::payload::{Expected, Payloads};
use crate::task::{KIB, Outcome, Task};

const MARK: &str = "/peers-audit-mark";
/// Stonelog maps its file only after 64 KiB.
const WARM_UP: u64 = 128;
const APPENDS: u64 = 64;
const CALLS: &str = "fsync,fdatasync,sync,syncfs,msync,sync_file_range,write,pwrite64,writev,pwritev,pwritev2,openat,fallocate";

/// The system calls that the traced process made for its appends.
#[derive(Clone, Debug, Default, Serialize, Deserialize, PartialEq)]
pub struct Trace {
    pub appends: u64,
    pub syncs: u64,
    /// The minimum number of syncs in an append.
    pub least: u64,
    /// How often each system call was made.
    pub calls: BTreeMap<String, u64>,
}

impl Trace {
    /// The calls that give bytes to the kernel.
    pub fn writes(&self) -> u64 {
        self.calls.iter().filter(|(call, _)| call.contains("write")).map(|(_, count)| count).sum()
    }
}

/// Appends records. This function runs in the traced process.
pub fn appends(task: &Task<'_>) -> Result<Outcome> {
    let subject = task.open()?;
    let size = KIB as usize;
    let mut payloads = Payloads::new(size);
    for number in 0..WARM_UP + APPENDS {
        if number >= WARM_UP {
            mark();
        }
        subject.append(payloads.one(number))?;
    }
    mark();
    subject.close()?;
    Ok(Outcome::new(Expected::all(size, WARM_UP + APPENDS), []))
}

fn mark() {
    // The file does not exist, so this call fails. The trace shows the call, and no file stays
    // open.
    let _ = File::open(MARK);
}

/// Uses strace to record the system calls of a library while it appends to a new log.
pub fn record(subject: &str, level: Level, parent: &Path) -> Result<Trace> {
    let directory = tempfile::tempdir_in(parent)?;
    let file = tempfile::NamedTempFile::new()?;
    let output = Command::new("strace")
        .args(["-f", "-y", "-qq", "-s", "0", "-e", &format!("trace={CALLS}"), "-o"])
        .arg(file.path())
        .arg(std::env::current_exe()?)
        .args(["one", "--phase", "trace", "--subject", subject, "--level", level.argument(), "--directory"])
        .arg(directory.path())
        .stdin(Stdio::null())
        .output()
        .context("cannot start strace; install it (apt install strace, or dnf install strace)")?;
    if !output.status.success() {
        bail!("the traced process failed: {}", String::from_utf8_lossy(&output.stderr).trim());
    }
    parse(&String::from_utf8_lossy(&std::fs::read(file.path())?))
}

/// Reads the output of `strace -f -y`.
fn parse(text: &str) -> Result<Trace> {
    let mut trace = Trace::default();
    let mut each: Vec<u64> = Vec::new();
    let mut marks = 0_usize;
    // If two threads make calls at the same time, strace splits the line of a call into two parts.
    // For each thread, this map contains the first part of such a line, and the number of marks
    // before it.
    let mut unfinished: BTreeMap<&str, (String, usize)> = BTreeMap::new();
    let mut synchronous: BTreeSet<String> = BTreeSet::new();
    for line in text.lines() {
        let Some((thread, rest)) = line.trim_start().split_once(' ') else { continue };
        let rest = rest.trim_start();
        if let Some(begun) = rest.strip_suffix("<unfinished ...>") {
            unfinished.insert(thread, (begun.to_string(), marks));
            continue;
        }
        let (call, began) = match rest.strip_prefix("<... ") {
            Some(resumed) => {
                let Some((begun, began)) = unfinished.remove(thread) else { continue };
                let end = resumed.split_once("resumed>").map_or("", |(_, end)| end);
                (format!("{begun}{end}"), began)
            }
            None => (rest.to_string(), marks),
        };
        let Some((name, arguments)) = call.split_once('(') else { continue };
        if name == "openat" {
            if arguments.contains(MARK) {
                marks += 1;
                each.push(0);
            } else if let Some(descriptor) = opened(arguments) {
                let is_synchronous = arguments.contains("O_DSYNC") || arguments.contains("O_SYNC");
                if is_synchronous {
                    synchronous.insert(descriptor);
                } else {
                    synchronous.remove(&descriptor);
                }
            }
            continue;
        }
        if marks == 0 || marks as u64 > APPENDS {
            continue;
        }
        let through_synchronous =
            arguments.split(['<', ',']).next().is_some_and(|fd| synchronous.contains(fd));
        let kind = match name {
            "write" | "pwrite64" | "writev" | "pwritev" | "pwritev2" if through_synchronous => {
                "synchronous write"
            }
            "msync" if !arguments.contains("MS_SYNC") => "msync without MS_SYNC",
            other => other,
        };
        *trace.calls.entry(kind.to_string()).or_default() += 1;
        let is_sync =
            matches!(kind, "fsync" | "fdatasync" | "sync" | "syncfs" | "msync" | "synchronous write");
        if is_sync
            && began == marks
            && !call.contains(" = -1 ")
            && let Some(last) = each.last_mut()
        {
            *last += 1;
        }
    }
    if marks as u64 != APPENDS + 1 {
        bail!("the trace has {marks} marks, not {}", APPENDS + 1);
    }
    each.pop();
    trace.appends = APPENDS;
    trace.syncs = each.iter().sum();
    trace.least = each.iter().copied().min().unwrap_or(0);
    Ok(trace)
}

/// The descriptor that openat returned.
fn opened(arguments: &str) -> Option<String> {
    let (_, result) = arguments.rsplit_once(" = ")?;
    let digits: String = result.chars().take_while(char::is_ascii_digit).collect();
    (!digits.is_empty()).then_some(digits)
}

#[cfg(test)]
mod tests {
    use super::*;

    const MARKED: &str =
        "7 openat(AT_FDCWD</x>, \"/peers-audit-mark\", O_RDONLY|O_CLOEXEC) = -1 ENOENT (No such file)\n";

    fn traced(append: &str) -> Trace {
        let text =
            format!("{}{MARKED}9 fsync(3</x/a>) = 0\n", format!("{MARKED}{append}").repeat(APPENDS as usize));
        parse(&text).unwrap()
    }

    #[test]
    fn a_sync_for_each_append_is_durable() {
        let trace = traced("7 pwrite64(3</x/a>, \"\"..., 1024, 0) = 1024\n7 fdatasync(3</x/a>) = 0\n");
        assert_eq!((trace.least, trace.syncs), (1, APPENDS));
        assert_eq!(trace.calls["pwrite64"], APPENDS);
        assert_eq!(trace.writes(), APPENDS);
    }

    #[test]
    fn a_sync_that_failed_or_started_too_early_is_not_counted() {
        assert_eq!(traced("7 fdatasync(3</x/a>) = -1 EIO (Input/output error)\n").least, 0);
        let across = "8 <... fsync resumed>) = 0\n8 fsync(3</x/a> <unfinished ...>\n";
        assert_eq!(traced(across).least, 0);
        let within = "8 fsync(3</x/a> <unfinished ...>\n7 write(4</x/b>, \"\"..., 8) = 8\n8 <... fsync resumed>) = 0\n";
        assert_eq!(traced(within).least, 1);
    }

    #[test]
    fn o_dsync_writes_count_as_syncs_and_other_calls_do_not() {
        let opened = "7 openat(AT_FDCWD</x>, \"data\", O_WRONLY|O_DSYNC|O_CLOEXEC) = 5</x/data>\n";
        assert_eq!(traced(&format!("{opened}7 pwrite64(5</x/data>, \"\"..., 8, 0) = 8\n")).least, 1);
        let others = "7 msync(0x7f, 4096, MS_ASYNC) = 0\n7 sync_file_range(3</x/a>, 0, 8, 2) = 0\n7 write(3</x/a>, \"\", 8) = 8\n";
        assert_eq!(traced(others).syncs, 0);
        assert_eq!(traced("7 msync(0x7f, 4096, MS_SYNC) = 0\n").least, 1);
    }
}
