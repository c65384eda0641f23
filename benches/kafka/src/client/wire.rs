//! A connection, and the types of Kafka's protocol. Only versions without tagged fields are used.

use std::io::{IoSlice, Read, Write};
use std::net::TcpStream;
use std::ops::Range;
use std::time::Duration;

use anyhow::{Context, Result, ensure};

const READ_AHEAD: usize = 16 << 10;

/// The key and the version of a request.
pub type Api = (i16, i16);

/// An error code in an answer.
#[derive(Debug)]
pub struct Refusal {
    request: &'static str,
    code: i16,
}

impl std::fmt::Display for Refusal {
    fn fmt(&self, f: &mut std::fmt::Formatter) -> std::fmt::Result {
        write!(f, "{} got Kafka's error {}", self.request, self.code)
    }
}

impl std::error::Error for Refusal {}

/// Whether a client would look for the leader and try again.
pub fn is_retriable(error: &anyhow::Error) -> bool {
    // No leader, not the leader, a timeout, and too few replicas before or after the append.
    error.downcast_ref().is_some_and(|refusal: &Refusal| [5, 6, 7, 19, 20].contains(&refusal.code))
}

#[derive(Default)]
pub struct Writer(pub Vec<u8>);

macro_rules! integers {
    ($($name:ident)*) => {
        impl Writer {$(
            pub fn $name(&mut self, value: $name) -> &mut Writer {
                self.0.extend_from_slice(&value.to_be_bytes());
                self
            }
        )*}
        impl Reader<'_> {$(
            pub fn $name(&mut self) -> Result<$name> {
                Ok($name::from_be_bytes(self.take(size_of::<$name>())?.try_into()?))
            }
        )*}
    };
}
integers!(i8 i16 i32 i64);

impl Writer {
    /// Begins a request. `Connection::send` fills in its length.
    pub fn request((key, version): Api) -> Writer {
        let mut writer = Writer::default();
        writer.i32(0).i16(key).i16(version).i32(0).string("bench");
        writer
    }

    pub fn count(&mut self, count: usize) -> &mut Writer {
        self.i32(count as i32)
    }

    pub fn string(&mut self, text: &str) -> &mut Writer {
        self.i16(text.len() as i16).0.extend_from_slice(text.as_bytes());
        self
    }

    pub fn nullable(&mut self, text: Option<&str>) -> &mut Writer {
        match text {
            Some(text) => self.string(text),
            None => self.i16(-1),
        }
    }

    pub fn varint(&mut self, value: i64) -> &mut Writer {
        let mut rest = ((value << 1) ^ (value >> 63)) as u64;
        while rest >= 0x80 {
            self.0.push(rest as u8 | 0x80);
            rest >>= 7;
        }
        self.0.push(rest as u8);
        self
    }
}

pub struct Reader<'a>(pub &'a [u8]);

impl<'a> Reader<'a> {
    pub fn take(&mut self, length: usize) -> Result<&'a [u8]> {
        self.0.split_off(..length).context("the answer ends too early")
    }

    /// The length of an array or of bytes. Null counts as empty.
    pub fn count(&mut self) -> Result<usize> {
        Ok(self.i32()?.max(0) as usize)
    }

    pub fn string(&mut self) -> Result<&'a str> {
        let length = self.i16()?.max(0) as usize;
        Ok(str::from_utf8(self.take(length)?)?)
    }

    /// Skips an array whose elements have `width` bytes. Returns their number.
    pub fn skip_array(&mut self, width: usize) -> Result<usize> {
        let count = self.count()?;
        self.take(count * width)?;
        Ok(count)
    }

    pub fn varint(&mut self) -> Result<i64> {
        let mut value = 0_u64;
        for shift in (0..64).step_by(7) {
            let byte = self.i8()? as u8;
            value |= u64::from(byte & 0x7f) << shift;
            if byte < 0x80 {
                break;
            }
        }
        Ok((value >> 1) as i64 ^ -((value & 1) as i64))
    }

    /// Reads an error code, and fails unless it is 0.
    pub fn success(&mut self, request: &'static str) -> Result<()> {
        let code = self.i16()?;
        ensure!(code == 0, Refusal { request, code });
        Ok(())
    }
}

pub struct Connection {
    socket: TcpStream,
    buffer: Vec<u8>,
    /// The part of the buffer that has been read, but not taken.
    unread: Range<usize>,
}

impl Connection {
    pub fn open(address: &str) -> Result<Connection> {
        let socket = TcpStream::connect(address).with_context(|| format!("connecting to {address}"))?;
        socket.set_nodelay(true)?;
        socket.set_read_timeout(Some(Duration::from_secs(200)))?;
        socket.set_write_timeout(Some(Duration::from_secs(60)))?;
        Ok(Connection { socket, buffer: Vec::new(), unread: 0..0 })
    }

    /// A second handle, so that one thread can send while another one receives.
    pub fn share(&self) -> Result<Connection> {
        Ok(Connection { socket: self.socket.try_clone()?, buffer: Vec::new(), unread: 0..0 })
    }

    /// Sends a request. Each insert is a position in it, and bytes that go there without a copy.
    pub fn send(&mut self, mut request: Writer, inserts: &[(usize, &[u8])]) -> Result<()> {
        let length = request.0.len() - 4 + inserts.iter().map(|(_, bytes)| bytes.len()).sum::<usize>();
        request.0[..4].copy_from_slice(&(length as i32).to_be_bytes());
        let (mut slices, mut done) = (Vec::new(), 0);
        for &(position, bytes) in inserts {
            slices.extend([IoSlice::new(&request.0[done..position]), IoSlice::new(bytes)]);
            done = position;
        }
        slices.push(IoSlice::new(&request.0[done..]));
        let mut rest = &mut slices[..];
        while !rest.is_empty() {
            let written = self.socket.write_vectored(rest).context("sending a request")?;
            IoSlice::advance_slices(&mut rest, written);
        }
        Ok(())
    }

    /// The next bytes from the server. Taking a large answer in parts keeps the buffer in the caches.
    pub fn take(&mut self, length: usize) -> Result<Reader<'_>> {
        if self.unread.len() < length {
            self.buffer.copy_within(self.unread.clone(), 0);
            self.unread = 0..self.unread.len();
            let room = length + READ_AHEAD;
            self.buffer.resize(self.buffer.len().max(room), 0);
            while self.unread.end < length {
                let read = self
                    .socket
                    .read(&mut self.buffer[self.unread.end..room])
                    .context("waiting for an answer")?;
                ensure!(read > 0, "the server has closed the connection");
                self.unread.end += read;
            }
        }
        self.unread.start += length;
        Ok(Reader(&self.buffer[self.unread.start - length..self.unread.start]))
    }

    /// Takes the header of the next answer, and returns the length of the rest.
    pub fn begin_answer(&mut self) -> Result<usize> {
        Ok(self.take(8)?.count()?.saturating_sub(4))
    }

    pub fn receive(&mut self) -> Result<Reader<'_>> {
        let length = self.begin_answer()?;
        self.take(length)
    }

    pub fn ask(&mut self, request: Writer) -> Result<Reader<'_>> {
        self.send(request, &[])?;
        self.receive()
    }
}
