//! Walks through the system calls in the order of time, and turns each into events.
//!
//! A name changes when its call begins, because another thread can see it before strace shows the end. A write
//! counts when it returns, and a line of output with its first byte. Invariant: a call that may have changed a
//! file of the test becomes an event or an error.

mod contents;
mod lines;
mod names;
mod races;

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

use stonelog::internals::recorded::{Event, Node, Recording};

use super::Recorded;
use super::places::{Place, Surroundings};
use super::processes::{Context, SharedFile, Thread};
use super::strace::{self, Call, Edge};
use crate::crash_test::names::shown;
use lines::Lines;

/// All that can change a file or a descriptor. strace skips those that the processor does not have.
pub(in crate::crash_test) const TRACED_CALLS: &str = "\
    open creat openat openat2 close close_range dup dup2 dup3 fcntl ioctl read readv preadv2 lseek \
    write writev pwrite64 pwritev pwritev2 truncate ftruncate fallocate fsync fdatasync sync syncfs \
    rename renameat renameat2 link linkat unlink unlinkat mkdir mkdirat rmdir symlink symlinkat mknod mknodat \
    bind chmod fchmod fchmodat fchmodat2 setxattr lsetxattr fsetxattr umask chdir fchdir \
    clone clone3 fork vfork execve execveat unshare mmap munmap mremap mprotect pkey_mprotect \
    io_submit io_uring_enter";

/// Each file is read once more to verify the recording, also its holes.
pub(in crate::crash_test) const MOST_FILE_BYTES: u64 = 1 << 30;

/// Whether a file has these bytes at this position after the program's end.
type EndsWithBytes<'a> = &'a dyn Fn(Node, u64, &[u8]) -> bool;

/// `recording` has the files that the program has found. Only overlapping appends need `ends_with_bytes`.
pub(in crate::crash_test) fn interpret(
    text: &[u8],
    surroundings: &Surroundings,
    recording: Recording,
    ends_with_bytes: EndsWithBytes<'_>,
) -> Result<Recorded, String> {
    let trace = strace::parse(str::from_utf8(text).map_err(|_| "the output of strace is not text")?)?;
    let first = trace.calls.first().ok_or("strace has recorded nothing")?;
    let context = Context { directory: surroundings.directory.clone(), umask: surroundings.umask };
    let mut threads = BTreeMap::from([(first.thread, Thread::first(context))]);
    let mut interpreter = Interpreter {
        surroundings,
        recording,
        files_in_use: BTreeMap::new(),
        special_files: BTreeSet::new(),
        ends_with_bytes,
        appends: BTreeMap::new(),
        overtakers: BTreeSet::new(),
        has_races: false,
        undelayed_syncs: 0,
        zeroed_bytes: 0,
        output: Lines::default(),
        changed_outside: BTreeSet::new(),
    };
    for (edge, index) in trace.edges {
        let Some(call) = trace.calls.get(index).filter(|call| call.result.is_some()) else { continue };
        let interpreted = interpreter.step(edge, call, &mut threads);
        interpreted.map_err(|why| {
            format!("the program's call of {} cannot be tested: {}", call.name, shown(&why))
        })?;
    }
    Ok(interpreter.finish())
}

struct Interpreter<'a> {
    surroundings: &'a Surroundings,
    recording: Recording,
    /// The file of each call that has begun, by its thread. Its descriptor can be closed before the call ends.
    files_in_use: BTreeMap<u32, SharedFile>,
    /// Sockets and FIFOs, which hold no data.
    special_files: BTreeSet<String>,
    ends_with_bytes: EndsWithBytes<'a>,
    /// The writes without a position of their own that have begun, but have no event yet.
    appends: BTreeMap<u32, (&'a Call<'a>, SharedFile)>,
    /// The threads whose write has its event, but has not ended.
    overtakers: BTreeSet<u32>,
    has_races: bool,
    undelayed_syncs: u64,
    zeroed_bytes: u64,
    output: Lines,
    changed_outside: BTreeSet<PathBuf>,
}

impl<'a> Interpreter<'a> {
    fn step(
        &mut self,
        edge: Edge,
        call: &'a Call<'a>,
        threads: &mut BTreeMap<u32, Thread>,
    ) -> Result<(), String> {
        let thread = threads.get_mut(&call.thread).ok_or("the start of its process was not recorded")?;
        if edge == Edge::End && call.thread_at_end != call.thread {
            let thread = thread.clone();
            threads.insert(call.thread_at_end, thread);
            return Ok(());
        }
        if edge == Edge::End {
            let file = self.files_in_use.remove(&call.thread);
            return self.end(call, thread, file);
        }
        if matches!(call.name, "clone" | "clone3" | "fork" | "vfork") {
            let child = thread.child(call);
            threads.insert(call.returned()?, child);
            return Ok(());
        }
        if matches!(call.name, "rename" | "renameat" | "renameat2") {
            if let Some((from, to)) = self.rename(call, thread)? {
                threads.values().for_each(|thread| thread.follow_move(&from, &to));
            }
            return Ok(());
        }
        if let Some(file) = call.number(0).ok().and_then(|descriptor| thread.file(descriptor)) {
            self.files_in_use.insert(call.thread, file);
        }
        self.begin(call, thread)
    }

    fn begin(&mut self, call: &'a Call<'a>, thread: &mut Thread) -> Result<(), String> {
        match call.name {
            "open" | "creat" | "openat" | "openat2" => self.begin_open(call, thread),
            "link" | "linkat" => self.link(call, thread),
            "unlink" | "unlinkat" | "rmdir" => self.remove(call, thread),
            "mkdir" | "mkdirat" => self.create_dir(call, thread),
            "symlink" | "symlinkat" => self.create_symlink(call, thread),
            "chdir" => self.change_directory(call, thread),
            "mknod" | "mknodat" | "bind" => self.create_special_file(call, thread),
            "chmod" | "fchmod" | "fchmodat" | "fchmodat2" => self.change_mode(call, thread),
            "setxattr" | "lsetxattr" | "fsetxattr" => self.set_access_list(call, thread),
            "truncate" => self.truncate_by_name(call, thread),
            "write" | "writev" | "pwrite64" | "pwritev" | "pwritev2" => {
                self.begin_append(call);
                self.begin_write(call)
            }
            "fsync" | "fdatasync" | "sync" | "syncfs" => self.begin_sync(call),
            "ioctl" if call.has("FICLONE") || call.has("FICLONERANGE") => self.refuse_clone(call),
            "io_submit" | "io_uring_enter" => {
                Err("strace cannot see asynchronous I/O. Let the program use ordinary calls".to_string())
            }
            _ => thread.follow(call),
        }
    }

    fn end(&mut self, call: &Call<'_>, thread: &Thread, file: Option<SharedFile>) -> Result<(), String> {
        let is_dup = call.name == "fcntl" && (call.has("F_DUPFD") || call.has("F_DUPFD_CLOEXEC"));
        match (call.name, file) {
            ("open" | "creat" | "openat" | "openat2", file) => self.end_open(call, thread, file),
            (name, file) if is_dup || name.starts_with("dup") => {
                thread.set(call.returned()?, file, call.has("O_CLOEXEC") || call.has("F_DUPFD_CLOEXEC"));
                Ok(())
            }
            ("fsync" | "fdatasync" | "sync" | "syncfs", file) => self.end_sync(call, file),
            ("write" | "writev" | "pwrite64" | "pwritev" | "pwritev2" | "ftruncate" | "fallocate", None) => {
                self.note_change_elsewhere(call)
            }
            ("write" | "writev" | "pwrite64" | "pwritev" | "pwritev2", Some(file)) => {
                self.end_write(call, &file)
            }
            ("mmap", _) => {
                let file = call.number(4).ok().and_then(|descriptor| thread.file(descriptor));
                thread.maps.borrow_mut().map(call, file.map(|file| file.borrow().path.clone()))
            }
            (_, Some(file)) => self.end_call_on_file(call, &mut file.borrow_mut()),
            (_, None) => Ok(()),
        }
    }

    fn push(&mut self, event: Event) -> Result<Option<Node>, String> {
        self.recording.push(event).map_err(|error| {
            format!(
                "it does not fit the calls before it ({error}). If threads have raced, run the test again"
            )
        })
    }

    /// Where the first argument of `call` lies, if that is a descriptor.
    fn place_of_descriptor(&self, call: &Call<'_>) -> Result<Place, String> {
        let path = strace::annotation(call.argument(0)).ok_or("strace does not name its file")?;
        self.place(&path)
    }

    fn place(&self, path: &std::path::Path) -> Result<Place, String> {
        Ok(match self.surroundings.place(path)? {
            Place::Inside(path) if self.special_files.contains(&path) => Place::Excluded,
            place => place,
        })
    }

    /// `call` has changed something through a descriptor that is in no table.
    fn note_change_elsewhere(&mut self, call: &Call<'_>) -> Result<(), String> {
        match self.place_of_descriptor(call)? {
            Place::Inside(path) => Err(format!("it is not known how the program has opened {path}")),
            place => {
                self.note_change(place);
                Ok(())
            }
        }
    }

    fn note_change(&mut self, place: Place) {
        if let Place::Outside(path) = place {
            self.changed_outside.insert(path);
        }
    }

    fn finish(self) -> Recorded {
        let Interpreter { recording, output, changed_outside, undelayed_syncs, has_races, .. } = self;
        let Lines { lines: promises, bytes: printed_bytes, .. } = output;
        Recorded { recording, promises, printed_bytes, changed_outside, undelayed_syncs, has_races }
    }
}
