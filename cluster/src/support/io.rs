//! Runs blocking disk operations from async code.
//!
//! With a real disk, the operations run through tokio's `spawn_blocking`. With a simulated disk,
//! they run in the current task, because threads would make the simulation nondeterministic.

use std::any::Any;
use std::io;
use std::path::Path;

use stonelog::disk::{Background, Disk};
pub(crate) use stonelog::internals::names::shell;

/// Decides where blocking disk operations run.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Io {
    Threads,
    Inline,
}

impl Io {
    pub(crate) fn of(disk: &dyn Disk) -> Io {
        match disk.background() {
            Background::Threads => Io::Threads,
            Background::Inline => Io::Inline,
        }
    }

    /// Sleeps to simulate the duration of a sync. A crash during the sleep loses the unsynced data.
    /// On a real disk, this function returns immediately.
    pub(crate) async fn latency(self) {
        if let Io::Inline = self {
            let micros = crate::support::runtime::random() % crate::support::runtime::sync_micros();
            tokio::time::sleep(std::time::Duration::from_micros(micros)).await;
        }
    }

    /// Runs `work`, and waits for its result without blocking the runtime.
    pub(crate) async fn run<T, W>(self, work: W) -> io::Result<T>
    where
        T: Send + 'static,
        W: FnOnce() -> io::Result<T> + Send + 'static,
    {
        match self {
            Io::Inline => work(),
            Io::Threads => {
                let result = on_thread(Box::new(|| Box::new(work()))).await.map_err(io::Error::other)?;
                *result.downcast().map_err(|_| io::Error::other("a disk operation returned another type"))?
            }
        }
    }
}

type AnyResult = Box<dyn Any + Send>;

/// This is not generic, because tokio's code for a task is compiled again for each type of work.
fn on_thread(work: Box<dyn FnOnce() -> AnyResult + Send>) -> tokio::task::JoinHandle<AnyResult> {
    tokio::task::spawn_blocking(work)
}

/// Creates an `InvalidData` error for damaged or unrecognized bytes.
pub(crate) fn damaged(why: impl Into<Box<dyn std::error::Error + Send + Sync>>) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, why)
}

/// Whether a file's bytes have changed, are missing, or cannot be read. Intact bytes that this
/// version cannot decode are not damage: healing must never replace them.
pub(crate) fn is_damage(error: &io::Error) -> bool {
    use stonelog::Error::{Damaged, Io, Lost};
    match error.get_ref() {
        Some(inner) if inner.is::<Broken>() => true,
        inner => match inner.and_then(|inner| inner.downcast_ref()) {
            Some(Io { failure: stonelog::IoFailure::Read, source, .. }) => !is_refusal(source),
            error => matches!(error, Some(Damaged(_) | Lost { .. })),
        },
    }
}

/// Whether the OS lacked file handles, memory, permissions, or its connection to the filesystem, or
/// another program had the file. That says nothing about the file.
pub(crate) fn is_refusal(error: &io::Error) -> bool {
    use io::ErrorKind::{
        NotConnected, OutOfMemory, PermissionDenied, StaleNetworkFileHandle, TimedOut, WouldBlock,
    };
    const ENFILE: i32 = 23;
    const EMFILE: i32 = 24;
    matches!(
        error.kind(),
        OutOfMemory | PermissionDenied | WouldBlock | TimedOut | NotConnected | StaleNetworkFileHandle
    ) || (cfg!(unix) && matches!(error.raw_os_error(), Some(ENFILE | EMFILE)))
        || stonelog::internals::is_busy(error)
}

/// The system names no file in its error. Other errors stay as they are, because callers read their codes.
pub(crate) fn with_path_if_denied(path: &Path) -> impl Fn(io::Error) -> io::Error {
    move |error| match error.kind() {
        io::ErrorKind::PermissionDenied => {
            io::Error::new(error.kind(), format!("{}: {error}. Check its owner", path.display()))
        }
        _ => error,
    }
}

#[derive(Debug, thiserror::Error)]
#[error("{0}")]
struct Broken(String);

/// Creates an error for which [`is_damage`] holds.
pub(crate) fn damage(why: String) -> io::Error {
    damaged(Broken(why))
}

/// The commands of both tools for this data directory. `flags` begins with a space.
pub(crate) fn commands(verb: &str, directory: &Path, flags: &str) -> String {
    let directory = shell(directory);
    format!("`stonelogd {verb} --data {directory}{flags}` or `stonelog-cluster {verb} {directory}{flags}`")
}

#[cfg(all(test, unix))]
mod tests {
    use super::*;

    #[test]
    fn a_refused_read_is_no_damage() {
        let failed_read = |code| {
            let source = io::Error::from_raw_os_error(code);
            io::Error::other(stonelog::internals::read_error("log".as_ref(), source))
        };
        // EIO, ENOMEM, EACCES, ENFILE and EMFILE.
        assert_eq!(
            [5, 12, 13, 23, 24].map(|code| is_damage(&failed_read(code))),
            [true, false, false, false, false]
        );
    }
}
