//! The only `unsafe` code of the crate. This module uses memory maps, blocks signals, and closes
//! inherited files in a forked child.
//!
//! Each function states why it is sound. All other modules in `disk/` contain only safe code.
#![expect(unsafe_code, reason = "the only module with unsafe code")]

use std::ops::Range;
use std::sync::Arc;

use memmap2::MmapRaw;

/// Returns the bytes of `map` in `range`, or `None` if the range is out of bounds.
///
/// While the returned slice exists, nobody may overwrite or truncate that part of the file. The
/// compiler cannot check this rule. The callers of [`Map::publish`](super::Map::publish) must
/// follow the rule.
#[inline]
pub(super) fn map_bytes(map: &MmapRaw, range: Range<usize>) -> Option<&[u8]> {
    if range.start > range.end || range.end > map.len() {
        return None;
    }
    // SAFETY: the slice lies within this mapping, and the mapping exists while the slice is
    // borrowed. A mapping is never longer than isize::MAX. Any byte is a valid u8. The pages are
    // mapped read-only. The caller of `publish` guarantees that nothing else changes these bytes.
    Some(unsafe { std::slice::from_raw_parts(map.as_ptr().add(range.start), range.len()) })
}

/// A shared map of a file, into which bytes can be copied. Nobody can borrow its bytes.
pub(super) struct Writable(MmapRaw);

impl Writable {
    #[cfg(target_os = "linux")]
    pub(super) fn of(
        file: &impl std::os::fd::AsRawFd,
        position: u64,
        length: usize,
    ) -> std::io::Result<Self> {
        // Give no advice: with `MADV_SEQUENTIAL` or `MADV_RANDOM`, each 4 KiB costs a fault.
        memmap2::MmapOptions::new().offset(position).len(length).map_raw(file).map(Writable)
    }

    /// Copies `parts` to `start`, one behind the other. Returns `None` if one is out of bounds.
    ///
    /// No slice from [`map_bytes`] may exist for that part of the file. The compiler cannot check that.
    #[inline(always)]
    pub(super) fn copy<const N: usize>(&mut self, parts: [&[u8]; N], start: usize) -> Option<()> {
        let mut at = start;
        for part in parts {
            let end = at.checked_add(part.len()).filter(|end| *end <= self.0.len())?;
            // SAFETY: `at..end` lies within this mapping, which is writable. No reference into it
            // exists, so `part` does not overlap it, and `&mut self` excludes another copy.
            unsafe { std::ptr::copy_nonoverlapping(part.as_ptr(), self.0.as_mut_ptr().add(at), part.len()) };
            at = end;
        }
        // The next copy is then done sooner, and so is the unlocking that waits for it.
        prefetch(&self.0, at.wrapping_add(128)..at.wrapping_add(320));
        Some(())
    }
}

#[cfg(target_os = "linux")]
impl Drop for Writable {
    /// While `munmap` removes pages, no other thread can make a map. So remove them first.
    fn drop(&mut self) {
        // SAFETY: a shared map loses no byte by that, and no reference into it exists. After an error,
        // `munmap` does the work.
        let _ = unsafe { self.0.unchecked_advise(memmap2::UncheckedAdvice::DontNeed) };
    }
}

/// Returns the field `flags` of the geometry of the xfs that has `file`.
#[cfg(target_os = "linux")]
pub(super) fn xfs_flags(file: &impl std::os::fd::AsRawFd) -> std::io::Result<u32> {
    /// `struct xfs_fsop_geom_v4`.
    #[repr(C, align(8))]
    #[derive(Default)]
    struct Geometry {
        before: [u32; 23],
        flags: u32,
        after: [u32; 4],
    }
    // `XFS_IOC_FSGEOMETRY_V4`.
    let request = libc::_IOR::<Geometry>(b'X'.into(), 124);
    let mut geometry = Geometry::default();
    // SAFETY: the request's number has the size of `Geometry`, so the call writes only to `geometry`. Any
    // bytes are valid there.
    match unsafe { libc::ioctl(file.as_raw_fd(), request, &raw mut geometry) } {
        0 => Ok(geometry.flags),
        _ => Err(std::io::Error::last_os_error()),
    }
}

/// What the system limits for each process.
#[cfg(unix)]
#[derive(Debug, Clone, Copy)]
pub(super) enum Resource {
    OpenFiles,
    FileBytes,
}

/// Returns `None` if there is no limit, or if a sandbox hides it. There, the call of `rustix` would panic.
#[cfg(unix)]
#[allow(
    clippy::useless_conversion,
    clippy::unnecessary_fallible_conversions,
    reason = "the type differs by system"
)]
pub(super) fn soft_limit(resource: Resource) -> Option<u64> {
    let number = match resource {
        Resource::OpenFiles => libc::RLIMIT_NOFILE,
        Resource::FileBytes => libc::RLIMIT_FSIZE,
    };
    let mut limit = libc::rlimit { rlim_cur: 0, rlim_max: 0 };
    // SAFETY: the call writes only to `limit`.
    let is_known = unsafe { libc::getrlimit(number, &raw mut limit) } == 0;
    u64::try_from(limit.rlim_cur).ok().filter(|_| is_known && limit.rlim_cur != libc::RLIM_INFINITY)
}

/// The milliseconds of the clock that nobody can set, and that goes on during a suspend. The same call of
/// `rustix` crashes under valgrind, when it looks for the vDSO.
#[cfg(unix)]
pub(super) fn boot_millis() -> u64 {
    let clock = cfg_select! {
        any(target_os = "linux", target_os = "android", target_os = "openbsd") => libc::CLOCK_BOOTTIME,
        // On macOS, this clock counts a suspend, although `Instant` does not.
        _ => libc::CLOCK_MONOTONIC,
    };
    // SAFETY: zeros are a valid `timespec`, and the call writes only to it. It can fail only for an
    // unknown clock.
    let time = unsafe {
        let mut time: libc::timespec = std::mem::zeroed();
        libc::clock_gettime(clock, &raw mut time);
        time
    };
    let seconds = u64::try_from(time.tv_sec).unwrap_or(0);
    seconds.saturating_mul(1000).saturating_add(u64::try_from(time.tv_nsec / 1_000_000).unwrap_or(0))
}

/// Asks the CPU to load `range` of `map` into its cache. Does nothing on other CPUs than x86-64.
#[inline(always)]
pub(super) fn prefetch(map: &MmapRaw, range: Range<usize>) {
    #[cfg(target_arch = "x86_64")]
    for at in range.step_by(64) {
        use std::arch::x86_64::{_MM_HINT_T0, _mm_prefetch};
        // SAFETY: a prefetch is a hint. It reads nothing into the program, and never faults.
        #[allow(unused_unsafe, reason = "newer compilers declare the function safe")]
        unsafe {
            _mm_prefetch::<_MM_HINT_T0>(map.as_ptr().wrapping_add(at).cast());
        }
    }
    #[cfg(not(target_arch = "x86_64"))]
    let _ = (map, range);
}

/// A byte slice, stored together with the value that owns the bytes.
pub(super) struct Slice<Owner> {
    owner: Arc<Owner>,
    bytes: *const [u8],
}

impl<Owner> Slice<Owner> {
    /// Creates a `Slice`. The callback `select` chooses which bytes to borrow from `owner`.
    #[inline]
    pub(super) fn new(owner: Arc<Owner>, select: impl FnOnce(&Owner) -> Option<&[u8]>) -> Option<Self>
    where
        Owner: 'static,
    {
        let bytes = std::ptr::from_ref(select(&owner)?);
        Some(Slice { owner, bytes })
    }

    #[inline]
    pub(super) fn bytes(&self) -> &[u8] {
        // SAFETY: `select` borrowed the bytes from the owner. While this `Arc` exists, nobody can
        // move, drop, or mutably borrow the owner. So the bytes are still valid.
        unsafe { &*self.bytes }
    }
}

impl<Owner> Clone for Slice<Owner> {
    fn clone(&self) -> Self {
        Slice { owner: self.owner.clone(), bytes: self.bytes }
    }
}

// SAFETY: a `Slice` is equivalent to an `Arc<Owner>` and a `&[u8]`. Both are `Send`.
unsafe impl<Owner: Send + Sync> Send for Slice<Owner> {}
// SAFETY: a `Slice` is equivalent to an `Arc<Owner>` and a `&[u8]`. Both are `Sync`.
unsafe impl<Owner: Send + Sync> Sync for Slice<Owner> {}

/// A thread that `spawn` starts takes none of the program's signals. Otherwise, a SIGTERM for which
/// the program waits with `sigwait` would kill it, and a handler would interrupt none of its calls.
pub(crate) fn without_signals<T>(spawn: impl FnOnce() -> T) -> T {
    // A new thread inherits the mask, so it has no moment without it.
    #[cfg(all(unix, not(shuttle)))]
    let _blocked = signals::Blocked::new();
    spawn()
}

#[cfg(all(unix, not(shuttle)))]
mod signals {
    use libc::{SIGBUS, SIGFPE, SIGILL, SIGPROF, SIGSEGV, SIGSYS, SIGTRAP};

    /// Crash reporters and profilers need these in the thread that has caused them.
    const OF_THE_THREAD: [libc::c_int; 7] = [SIGSEGV, SIGBUS, SIGILL, SIGFPE, SIGTRAP, SIGSYS, SIGPROF];

    /// Blocks all other signals in this thread, until it is dropped.
    pub(super) struct Blocked {
        before: libc::sigset_t,
    }

    impl Blocked {
        pub(super) fn new() -> Blocked {
            // SAFETY: a set consists of integers, and the calls write only to these two sets. They
            // fail only for an unknown constant.
            unsafe {
                let mut blocked = std::mem::zeroed();
                let mut before = std::mem::zeroed();
                libc::sigfillset(&mut blocked);
                for signal in OF_THE_THREAD {
                    libc::sigdelset(&mut blocked, signal);
                }
                libc::pthread_sigmask(libc::SIG_BLOCK, &blocked, &mut before);
                Blocked { before }
            }
        }
    }

    impl Drop for Blocked {
        fn drop(&mut self) {
            // SAFETY: the call only reads the set.
            unsafe { libc::pthread_sigmask(libc::SIG_SETMASK, &self.before, std::ptr::null_mut()) };
        }
    }
}

/// Registers three functions, which the C library calls for every `fork` of this process. `before`
/// runs just before the fork. After the fork, the C library calls `in_parent` in the parent
/// process, and `in_child` in the child process.
///
/// `in_child` may use only atomics and [`make_harmless`]. After a multithreaded process forks, the
/// child may run only async-signal-safe code.
#[cfg(unix)]
pub(super) fn on_fork(
    before: extern "C" fn(),
    in_parent: extern "C" fn(),
    in_child: extern "C" fn(),
) -> std::io::Result<()> {
    // SAFETY: the three handlers belong to this program, take no arguments, and never unwind.
    match unsafe { libc::pthread_atfork(Some(before), Some(in_parent), Some(in_child)) } {
        0 => Ok(()),
        error => Err(std::io::Error::from_raw_os_error(error)),
    }
}

/// Ends the lock or the connection of the open descriptor `handle`. Unlike `close`, this also holds
/// for its copies in other processes.
#[cfg(unix)]
pub(super) fn release_all_copies(handle: std::os::fd::RawFd) {
    // SAFETY: these calls take only integers, and do not write to the program's memory. Each does
    // nothing if the descriptor is of the other kind, so their errors do not matter.
    unsafe {
        libc::flock(handle, libc::LOCK_UN);
        libc::shutdown(handle, libc::SHUT_RDWR);
    }
}

/// Redirects the file descriptor `number` to the directory `/`. The original file is closed, but
/// its descriptor number stays in use. Reads, writes and locks on this descriptor then fail. After
/// a plain `close`, an unrelated file could get the same descriptor number. Dropping the original
/// `File` could then close that unrelated file.
///
/// Call this function only in a forked child, and do not use the descriptor afterwards. The
/// function is async-signal-safe.
#[cfg(unix)]
pub(super) fn make_harmless(number: usize) {
    let Ok(handle) = libc::c_int::try_from(number) else { return };
    #[cfg(target_os = "linux")]
    const FLAGS: libc::c_int = libc::O_PATH | libc::O_CLOEXEC;
    #[cfg(not(target_os = "linux"))]
    const FLAGS: libc::c_int = libc::O_RDONLY | libc::O_CLOEXEC;
    // SAFETY: these calls take only integers and a constant string, and do not write to the
    // program's memory. The descriptor belongs to a log that the parent opened. The child never
    // uses the descriptor, because the `Origin` check rejects every call on that log.
    unsafe {
        let mut harmless = libc::open(c"/".as_ptr(), FLAGS);
        if harmless < 0 {
            // `open` needs a free descriptor. Close `handle` to free one, and try again.
            libc::close(handle);
            harmless = libc::open(c"/".as_ptr(), FLAGS);
        }
        if harmless >= 0 && harmless != handle {
            libc::dup2(harmless, handle);
            libc::fcntl(handle, libc::F_SETFD, libc::FD_CLOEXEC);
            libc::close(harmless);
        }
    }
}
