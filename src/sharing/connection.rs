//! One end of a connection, with its buffers. The owner's own client has one in memory.
//!
//! Invariant: the input grows only with bytes that have arrived, whatever a frame's length says.

use std::collections::VecDeque;
use std::io::{self, ErrorKind, Read};
use std::sync::Arc;

use super::service::Garbage;
use crate::disk::host::{Interest, Socket};
use crate::disk::retry_interrupted;
use crate::format::fields::Decoder;
use crate::support::sync::{Mutex, lock};

/// A connection reads more at once when it has filled its buffer.
const FIRST_READ_BYTES: usize = 1 << 10;
const READ_BYTES: usize = 16 << 10;
/// Then the other connections get their turn.
const READS_AT_ONCE: usize = 64;
/// An empty buffer keeps at most this much memory.
const KEPT_BYTES: usize = 256 << 10;

pub(super) struct Connection {
    socket: Arc<dyn Socket>,
    /// `None` for a socket of the host.
    pipe: Option<Arc<Pipe>>,
    /// It is kept, because clearing a new one would cost more than a small read.
    buffer: Vec<u8>,
    input: Vec<u8>,
    parsed: usize,
    output: VecDeque<u8>,
    /// How many bytes were ever queued, and how many of those the socket has taken.
    pub(super) queued: u64,
    pub(super) written: u64,
    can_write: bool,
    /// The other end has closed it. Frames can still be in the input.
    pub(super) has_ended: bool,
}

impl Connection {
    pub(super) fn new(socket: Arc<dyn Socket>) -> Connection {
        Connection {
            socket,
            pipe: None,
            buffer: vec![0; FIRST_READ_BYTES],
            input: Vec::new(),
            parsed: 0,
            output: VecDeque::new(),
            queued: 0,
            written: 0,
            can_write: true,
            has_ended: false,
        }
    }

    pub(super) fn pair() -> [Connection; 2] {
        let one = Pipe::default();
        let other = Pipe { incoming: one.outgoing.clone(), outgoing: one.incoming.clone() };
        [one, other]
            .map(Arc::new)
            .map(|pipe| Connection { pipe: Some(pipe.clone()), ..Connection::new(pipe) })
    }

    pub(super) fn is_in_memory(&self) -> bool {
        self.pipe.is_some()
    }

    pub(super) fn socket(&self) -> &Arc<dyn Socket> {
        &self.socket
    }

    pub(super) fn interest(&self, reads: bool) -> Option<Interest> {
        let writes = !self.output.is_empty();
        (!self.is_in_memory()).then(|| Interest { socket: self.socket.clone(), reads, writes })
    }

    /// Whether it has input of which no wait would tell.
    pub(super) fn has_input(&self) -> bool {
        let has_frame = Decoder(self.unparsed()).bytes().is_some();
        has_frame || self.pipe.as_ref().is_some_and(|pipe| !lock(&pipe.incoming).is_empty())
    }

    pub(super) fn unwritten_bytes(&self) -> usize {
        self.output.len()
    }

    pub(super) fn queue(&mut self, frame: &[u8]) {
        self.queued += frame.len() as u64;
        if self.can_write {
            self.output.extend(frame);
        }
    }

    pub(super) fn flush(&mut self) {
        while !self.output.is_empty() {
            match retry_interrupted(|| self.socket.write(self.output.as_slices().0)) {
                Ok(count @ 1..) => {
                    self.output.drain(..count);
                    self.written += count as u64;
                }
                Err(error) if error.kind() == ErrorKind::WouldBlock => return,
                // Only a read ends the connection, because the last answers may still be on their way.
                _ => {
                    self.can_write = false;
                    self.output.clear();
                }
            }
        }
        self.output.shrink_to(KEPT_BYTES);
    }

    pub(super) fn receive(&mut self) {
        self.input.drain(..self.parsed);
        self.parsed = 0;
        for _ in 0..READS_AT_ONCE {
            let count = match retry_interrupted(|| self.socket.read(&mut self.buffer)) {
                Err(error) if error.kind() == ErrorKind::WouldBlock => return,
                read => read.unwrap_or(0),
            };
            self.input.extend_from_slice(self.buffer.get(..count).unwrap_or_default());
            self.has_ended = count == 0;
            if count < self.buffer.len() {
                return;
            }
            self.buffer.resize(READ_BYTES, 0);
        }
    }

    fn unparsed(&self) -> &[u8] {
        self.input.get(self.parsed..).unwrap_or_default()
    }

    /// Returns the next whole frame, without its length.
    pub(super) fn next_frame(&mut self, most_bytes: usize) -> Result<Option<Vec<u8>>, Garbage> {
        if Decoder(self.unparsed()).u32().is_some_and(|length| length as usize > most_bytes) {
            return Err(Garbage);
        }
        let Some(frame) = Decoder(self.unparsed()).bytes().map(<[u8]>::to_vec) else { return Ok(None) };
        self.parsed += size_of::<u32>() + frame.len();
        if self.parsed == self.input.len() {
            self.parsed = 0;
            self.input.clear();
            self.input.shrink_to(KEPT_BYTES);
        }
        Ok(Some(frame))
    }
}

#[derive(Debug, Default)]
struct Pipe {
    incoming: Arc<Mutex<VecDeque<u8>>>,
    outgoing: Arc<Mutex<VecDeque<u8>>>,
}

impl Socket for Pipe {
    fn read(&self, buffer: &mut [u8]) -> io::Result<usize> {
        let mut incoming = lock(&self.incoming);
        let is_open = Arc::strong_count(&self.incoming) > 1;
        if incoming.is_empty() && is_open {
            incoming.shrink_to(KEPT_BYTES);
            return Err(ErrorKind::WouldBlock.into());
        }
        incoming.read(buffer)
    }

    fn write(&self, bytes: &[u8]) -> io::Result<usize> {
        lock(&self.outgoing).extend(bytes);
        Ok(bytes.len())
    }
}
