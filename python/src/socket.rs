//! Two connected sockets, by which any thread wakes one that sleeps in a system call.
//!
//! Invariant: a ring never waits, and is never lost.

use std::io::{self, Read, Write};
use std::os::unix::net::UnixStream;
use std::time::Duration;

use crate::calls::SLICE;

/// With a timeout, a signal ends a read even if its handler asks for restarts.
const LONGEST_SLEEP: Duration = Duration::from_secs(20 * 24 * 3600);

/// Both ends live equally long, so a write never raises SIGPIPE.
pub struct Pair {
    pub reader: UnixStream,
    writer: UnixStream,
}

impl Pair {
    pub fn new() -> io::Result<Pair> {
        let (reader, writer) = UnixStream::pair()?;
        writer.set_nonblocking(true)?;
        Ok(Pair { reader, writer })
    }

    pub fn sleep(&self, time: Duration) {
        if self.reader.set_read_timeout(Some(time.min(LONGEST_SLEEP))).is_err() {
            return std::thread::sleep(time.min(SLICE));
        }
        // An error is a signal or the timeout, and the caller looks for both.
        let _ = (&self.reader).read(&mut [0; 64]);
    }

    pub fn ring(&self) {
        // If the socket is full, the reader wakes anyway.
        let _ = (&self.writer).write(&[0]);
    }
}
