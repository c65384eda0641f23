//! One end of a connection, with its buffers. The owner's own client has one in memory.
//!
//! Invariant: the input grows only with bytes that have arrived, whatever a frame's length says.

use std::io::{self, ErrorKind, Read};
use std::ops::Deref;
use std::sync::Arc;

use super::chunks::{Chunks, LARGE_BYTES, SharedFrame};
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

/// A frame that has arrived. It derefs to the bytes after its length.
pub(super) enum Received {
    Copied(Vec<u8>),
    Large(SharedFrame),
}

impl Deref for Received {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        match self {
            Received::Copied(bytes) => bytes,
            Received::Large(frame) => frame.get(size_of::<u32>()..).unwrap_or_default(),
        }
    }
}

pub(super) struct Connection {
    socket: Arc<dyn Socket>,
    /// `None` for a socket of the host.
    pipe: Option<Arc<Pipe>>,
    /// It is kept, because clearing a new one would cost more than a small read.
    buffer: Vec<u8>,
    input: Vec<u8>,
    parsed: usize,
    output: Chunks,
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
            output: Chunks::default(),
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
            self.output.push_copy(frame);
        }
    }

    /// Like [`Connection::queue`], but does not copy a large frame.
    pub(super) fn queue_shared(&mut self, frame: &SharedFrame) {
        self.queued += frame.len() as u64;
        if self.can_write {
            self.output.push_frame(frame);
        }
    }

    pub(super) fn flush(&mut self) {
        while !self.output.is_empty() {
            if let Some(pipe) = &self.pipe
                && let Some(frame) = self.output.pop_frame()
            {
                lock(&pipe.outgoing).push_frame(&frame);
                self.written += frame.len() as u64;
                continue;
            }
            match retry_interrupted(|| self.socket.write(self.output.first())) {
                Ok(count @ 1..) => {
                    self.output.remove(count);
                    self.written += count as u64;
                }
                Err(error) if error.kind() == ErrorKind::WouldBlock => return,
                // Only a read ends the connection, because the last answers may still be on their way.
                _ => {
                    self.can_write = false;
                    self.output = Chunks::default();
                }
            }
        }
        self.output.shrink();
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

    /// Returns the next whole frame.
    pub(super) fn next_frame(&mut self, most_bytes: usize) -> Result<Option<Received>, Garbage> {
        if let Some(pipe) = self.pipe.as_ref().filter(|_| self.unparsed().is_empty()) {
            return Ok(lock(&pipe.incoming).pop_frame().map(Received::Large));
        }
        if Decoder(self.unparsed()).u32().is_some_and(|length| length as usize > most_bytes) {
            return Err(Garbage);
        }
        let Some(frame) = Decoder(self.unparsed()).bytes() else { return Ok(None) };
        let end = self.parsed + size_of::<u32>() + frame.len();
        if frame.len() >= LARGE_BYTES && self.parsed == 0 {
            let rest = self.input.split_off(end);
            let mut frame = std::mem::replace(&mut self.input, rest);
            frame.shrink_to_fit();
            return Ok(Some(Received::Large(Arc::new(frame))));
        }
        let frame = frame.to_vec();
        self.parsed = end;
        if self.parsed == self.input.len() {
            self.parsed = 0;
            self.input.clear();
            self.input.shrink_to(LARGE_BYTES);
        }
        Ok(Some(Received::Copied(frame)))
    }
}

#[derive(Debug, Default)]
struct Pipe {
    incoming: Arc<Mutex<Chunks>>,
    outgoing: Arc<Mutex<Chunks>>,
}

impl Socket for Pipe {
    fn read(&self, buffer: &mut [u8]) -> io::Result<usize> {
        let mut incoming = lock(&self.incoming);
        let is_open = Arc::strong_count(&self.incoming) > 1;
        // A large frame stays for `next_frame`.
        if incoming.first_copies().is_empty() && (is_open || !incoming.is_empty()) {
            incoming.shrink();
            return Err(ErrorKind::WouldBlock.into());
        }
        let count = incoming.first_copies().read(buffer)?;
        incoming.remove(count);
        Ok(count)
    }

    fn write(&self, bytes: &[u8]) -> io::Result<usize> {
        lock(&self.outgoing).push_copy(bytes);
        Ok(bytes.len())
    }
}
