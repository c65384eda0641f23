//! Limits for open files, memory maps and threads. All logs of a process share these limits.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use super::OsDisk;
use crate::disk::fork::PerProcess;
use crate::disk::handles::Pool;
use crate::disk::map_limit;

/// The upper bound for the result of `default_limit`.
const MOST_OPEN_FILES: usize = 256;
const NOT_SET: usize = usize::MAX;

static LIMIT: AtomicUsize = AtomicUsize::new(NOT_SET);
static WORKERS: AtomicUsize = AtomicUsize::new(16);
static OPEN_FILES: PerProcess<Arc<Pool>> = PerProcess::new();

/// The pool for the open files of all logs.
pub(super) fn open_files() -> Arc<Pool> {
    OPEN_FILES.get(|| match LIMIT.load(Ordering::Relaxed) {
        NOT_SET => Pool::new(default_limit()),
        limit => Pool::new(limit),
    })
}

fn default_limit() -> usize {
    (OsDisk::allowed_open_files() / 4).min(MOST_OPEN_FILES)
}

impl OsDisk {
    /// The number of files that the system lets this process open, or 1,024 if it names no limit.
    pub(crate) fn allowed_open_files() -> usize {
        #[cfg(unix)]
        let allowed = crate::disk::raw::soft_limit(crate::disk::raw::Resource::OpenFiles);
        #[cfg(not(unix))]
        let allowed: Option<u64> = None;
        allowed.map_or(4 * MOST_OPEN_FILES, |allowed| usize::try_from(allowed).unwrap_or(usize::MAX))
    }

    /// The most stores that the logs of one journal leave unsynced. Each of them stays open.
    pub(crate) fn most_unsynced_files() -> usize {
        let pooled = match LIMIT.load(Ordering::Relaxed) {
            NOT_SET => default_limit(),
            limit => limit,
        };
        pooled.max(OsDisk::allowed_open_files() / 16)
    }

    /// Sets the maximum number of open files for all logs of this process together. Above the
    /// limit, the logs close the least recently used files. The logs open these files again when
    /// they need them. The default is a quarter of `ulimit -n`, but at most 256.
    ///
    /// Each open log keeps its directory and its `LOCK` open. These two handles do not count
    /// towards the limit. The logs can exceed the limit, because a file stays open while it is in
    /// use or unsynced. For each 16 such files above the limit, one idle file can stay open too.
    ///
    /// Each [`Journal`](crate::Journal) can keep as many stores open again, or a 16th of
    /// `ulimit -n` if that is more. A backup opens up to a quarter of `ulimit -n`, or half for a
    /// read-only log.
    pub fn set_max_open_files(files: usize) {
        LIMIT.store(files, Ordering::Relaxed);
        open_files().set_limit(files);
    }

    /// Sets the maximum number of memory maps for all logs of this process together. The default is
    /// 4,096. A segment needs two maps. Above the limit, the logs close the least recently read
    /// segments.
    ///
    /// A map stays open while a record or a reader uses it. So the number of maps can exceed the
    /// limit. If the number reaches twice the limit, the logs stop creating maps and use normal
    /// reads instead.
    ///
    /// If the operating system refuses to create a map, the log uses normal reads for that file.
    /// In that case, the logs also close half of all their maps, to free address space for the rest
    /// of the program.
    pub fn set_max_maps(maps: usize) {
        map_limit::set_limit(maps);
    }

    /// Sets the maximum number of background threads that work for all logs of this process
    /// together. The default is 16, and 0 counts as 1. A thread ends after 5 idle seconds.
    ///
    /// A thread syncs one log at a time. So raise the limit if you submit records to many logs at
    /// once: the disk can then merge more of their syncs.
    ///
    /// One more thread runs the timers. Up to 512 more replace threads that a hung disk blocks.
    pub fn set_max_workers(threads: usize) {
        WORKERS.store(threads.max(1), Ordering::Relaxed);
    }

    #[cfg(not(shuttle))]
    pub(crate) fn max_workers() -> usize {
        WORKERS.load(Ordering::Relaxed)
    }
}
