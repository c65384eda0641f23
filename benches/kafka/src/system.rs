//! What the benchmark needs from Linux: the costs of a process, and control of the page cache.
//!
//! It touches only its own files and children, and no setting of the machine.

use std::fs::{self, File};
use std::io;
use std::os::fd::{AsRawFd, FromRawFd, OwnedFd};
use std::os::unix::fs::MetadataExt;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, anyhow, ensure};

/// Repeats `attempt` until it succeeds, for at most two minutes.
pub fn eventually<T>(what: &str, mut attempt: impl FnMut() -> Result<T>) -> Result<T> {
    let begun = Instant::now();
    loop {
        match attempt() {
            Err(_) if begun.elapsed() < Duration::from_secs(120) => {
                std::thread::sleep(Duration::from_millis(50))
            }
            outcome => return outcome.context(what.to_string()),
        }
    }
}

/// Runs `work` for each item, each in its own thread.
pub fn in_threads<I: Send, T: Send>(items: Vec<I>, work: impl Fn(I) -> Result<T> + Sync) -> Result<Vec<T>> {
    std::thread::scope(|scope| {
        let threads: Vec<_> = items.into_iter().map(|item| scope.spawn(|| work(item))).collect();
        threads.into_iter().map(joined).collect()
    })
}

pub fn joined<T>(thread: std::thread::ScopedJoinHandle<Result<T>>) -> Result<T> {
    thread.join().map_err(|_| anyhow!("a thread has panicked"))?
}

/// Runs a command to its end, and returns what it has printed.
pub fn output(command: &mut Command) -> Result<String> {
    let program = command.get_program().display().to_string();
    let done = command.output().with_context(|| format!("starting {program}"))?;
    let (text, errors) = (String::from_utf8_lossy(&done.stdout), String::from_utf8_lossy(&done.stderr));
    ensure!(done.status.success(), "{program} has failed: {text}{errors}");
    Ok(text.into_owned())
}

/// A child that ends with this value, and also when the benchmark is killed.
pub struct Process(pub Child);

impl Process {
    pub fn start(command: &mut Command) -> Result<Process> {
        // SAFETY: prctl is safe to call between fork and exec.
        unsafe {
            command.pre_exec(|| {
                libc::prctl(libc::PR_SET_PDEATHSIG, libc::SIGKILL);
                Ok(())
            })
        };
        Ok(Process(command.spawn().with_context(|| format!("starting {}", command.get_program().display()))?))
    }

    pub fn signal(&mut self, signal: i32) {
        if matches!(self.0.try_wait(), Ok(None)) {
            // SAFETY: the child has not been waited for, so the id is still its own.
            unsafe { libc::kill(self.0.id() as i32, signal) };
        }
    }

    /// Asks the process to end, and waits for that.
    pub fn terminate(&mut self) -> Result<()> {
        self.signal(libc::SIGTERM);
        self.0.wait()?;
        Ok(())
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// Allows this process and its children as many open files as the hard limit does.
pub fn allow_many_files() {
    let mut limit = libc::rlimit { rlim_cur: 0, rlim_max: 0 };
    // SAFETY: both calls get a valid pointer.
    unsafe {
        libc::getrlimit(libc::RLIMIT_NOFILE, &mut limit);
        limit.rlim_cur = limit.rlim_max;
        libc::setrlimit(libc::RLIMIT_NOFILE, &limit);
    }
}

/// The user and system time of all threads of a process.
pub fn processor_seconds(pid: u32) -> Result<f64> {
    let (mut clock, mut time) = (0, libc::timespec { tv_sec: 0, tv_nsec: 0 });
    // SAFETY: both calls get valid pointers.
    let known = unsafe {
        libc::clock_getcpuclockid(pid as i32, &mut clock) == 0 && libc::clock_gettime(clock, &mut time) == 0
    };
    ensure!(known, "the process {pid} has ended");
    Ok(time.tv_sec as f64 + time.tv_nsec as f64 * 1e-9)
}

/// The processor time of the threads that compile in a JVM. It shows whether the JVM is warm.
pub fn compiler_seconds(pid: u32) -> f64 {
    let seconds = |thread: PathBuf| {
        fs::read_to_string(thread.join("comm")).ok().filter(|name| name.contains("CompilerThre"))?;
        let nanos: f64 =
            fs::read_to_string(thread.join("schedstat")).ok()?.split(' ').next()?.parse().ok()?;
        Some(nanos * 1e-9)
    };
    let threads = fs::read_dir(format!("/proc/{pid}/task")).into_iter().flatten().flatten();
    threads.filter_map(|thread| seconds(thread.path())).sum()
}

/// The number after `name` in a file of /proc/PID.
pub fn proc_number(pid: u32, file: &str, name: &str) -> Result<f64> {
    let text = fs::read_to_string(format!("/proc/{pid}/{file}"))?;
    let number = text.lines().find_map(|line| line.strip_prefix(name)?.split_whitespace().nth(1));
    Ok(number.with_context(|| format!("the process {pid} has ended"))?.parse()?)
}

/// All files and folders below a directory. Those that vanish meanwhile are left out.
pub fn paths(directory: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(directory).into_iter().flatten().flatten().map(|entry| entry.path());
    entries.flat_map(|path| paths(&path).into_iter().chain([path])).collect()
}

pub fn allocated_bytes(directory: &Path) -> f64 {
    paths(directory)
        .iter()
        .filter_map(|path| path.metadata().ok())
        .map(|file| file.blocks() as f64 * 512.0)
        .sum()
}

/// Waits until the filesystem has written everything, so that no row pays for the one before.
pub fn sync_filesystem(directory: &Path) -> Result<()> {
    let directory = File::open(directory)?;
    // SAFETY: the descriptor is open.
    ensure!(unsafe { libc::syncfs(directory.as_raw_fd()) } == 0, "syncfs: {}", io::Error::last_os_error());
    Ok(())
}

/// Removes the files below a directory from the page cache. `pids` may have mapped some of them.
pub fn evict(directory: &Path, pids: &[u32]) -> Result<()> {
    sync_filesystem(directory)?;
    for &pid in pids {
        page_out(directory, pid)?;
    }
    for file in paths(directory).iter().filter_map(|path| File::open(path).ok()) {
        // SAFETY: the descriptor is open.
        unsafe { libc::posix_fadvise(file.as_raw_fd(), 0, 0, libc::POSIX_FADV_DONTNEED) };
    }
    Ok(())
}

/// posix_fadvise skips the pages that a process has mapped. This call needs CAP_SYS_NICE. Its failure
/// is ignored, because the caller checks how much the server then reads from the disk.
fn page_out(directory: &Path, pid: u32) -> Result<()> {
    // SAFETY: the call takes no pointer.
    let descriptor = unsafe { libc::syscall(libc::SYS_pidfd_open, pid, 0) };
    ensure!(descriptor >= 0, "pidfd_open: {}", io::Error::last_os_error());
    // SAFETY: the descriptor is new, and has no other owner.
    let process = unsafe { OwnedFd::from_raw_fd(descriptor as i32) };
    let maps = fs::read_to_string(format!("/proc/{pid}/maps"))?;
    for line in maps.lines().filter(|line| line.contains(&*directory.to_string_lossy())) {
        let mut bounds = line.split(['-', ' ']).map(|bound| usize::from_str_radix(bound, 16));
        let (Some(Ok(start)), Some(Ok(end))) = (bounds.next(), bounds.next()) else { continue };
        let range = libc::iovec { iov_base: start as *mut _, iov_len: end - start };
        // SAFETY: the range is in the other process, and paging out changes no data.
        unsafe {
            libc::syscall(libc::SYS_process_madvise, process.as_raw_fd(), &range, 1, libc::MADV_PAGEOUT, 0)
        };
    }
    Ok(())
}
