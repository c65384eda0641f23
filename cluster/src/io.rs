//! Runs blocking disk operations from async code.
//!
//! With a real disk, the operations run through tokio's `spawn_blocking`. With a simulated disk,
//! they run in the current task, because threads would make the simulation nondeterministic.

use std::io;

use stonelog::disk::{Background, Disk};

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
            let micros = crate::runtime::random() % crate::runtime::sync_micros();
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
            Io::Threads => tokio::task::spawn_blocking(work).await.map_err(io::Error::other)?,
        }
    }
}

/// Creates an `InvalidData` error for damaged or unrecognized bytes.
pub(crate) fn damaged(why: impl Into<Box<dyn std::error::Error + Send + Sync>>) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, why)
}
