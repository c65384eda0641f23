//! What stdout is connected to, and how much of the output has arrived there.
//!
//! Invariant: a successful write proves little. A pipe discards its bytes when its reader closes it,
//! and a file loses them in a power cut.

use std::io;

#[cfg(target_os = "linux")]
use rustix::{event, fs};

#[derive(Debug, Clone, Copy)]
pub(crate) enum Destination {
    #[cfg(target_os = "linux")]
    Pipe,
    #[cfg(target_os = "linux")]
    File,
    /// A terminal, a socket or a device, for which a write is all that can be known.
    Other,
}

/// The output that has been written, but has not arrived.
#[derive(Debug, Default)]
pub(crate) struct Backlog {
    pub(crate) bytes: u64,
    /// Whether the reader has gone, so that these bytes will never arrive.
    pub(crate) is_abandoned: bool,
}

impl Destination {
    pub(super) fn of_stdout() -> Destination {
        #[cfg(target_os = "linux")]
        match fs::fstat(io::stdout()).map(|stat| fs::FileType::from_raw_mode(stat.st_mode)) {
            Ok(fs::FileType::Fifo) => return Destination::Pipe,
            Ok(fs::FileType::RegularFile) => return Destination::File,
            _ => {}
        }
        Destination::Other
    }

    /// Whether stdout is known to be a regular file.
    pub(crate) fn is_file(self) -> bool {
        match self {
            #[cfg(target_os = "linux")]
            Destination::File => true,
            #[cfg(target_os = "linux")]
            Destination::Pipe => false,
            Destination::Other => false,
        }
    }

    /// Syncs a file, and measures what is left in a pipe.
    pub(crate) fn deliver(self) -> io::Result<Backlog> {
        match self {
            #[cfg(target_os = "linux")]
            Destination::Pipe => {
                // In the other order, a reader could read everything and close between the two calls.
                let is_abandoned = has_no_reader()?;
                let bytes = rustix::io::ioctl_fionread(io::stdout())?;
                Ok(Backlog { bytes, is_abandoned })
            }
            #[cfg(target_os = "linux")]
            Destination::File => {
                fs::fdatasync(io::stdout())?;
                Ok(Backlog::default())
            }
            Destination::Other => Ok(Backlog::default()),
        }
    }
}

#[cfg(target_os = "linux")]
fn has_no_reader() -> io::Result<bool> {
    let stdout = io::stdout();
    let mut pipe = [event::PollFd::new(&stdout, event::PollFlags::empty())];
    rustix::io::retry_on_intr(|| event::poll(&mut pipe, Some(&event::Timespec::default())))?;
    Ok(pipe[0].revents().contains(event::PollFlags::ERR))
}
