//! Reads standard input ahead, while the lines before are on their way.
//!
//! Invariant: a part has all whole lines that have arrived. So a slow writer's line is sent at once.

use std::io::{ErrorKind, Read};

use tokio::sync::mpsc;

use super::outbox::RECORD_BYTES;

const CHUNK_BYTES: usize = 64 << 10;
const PART_BYTES: usize = 8 << 20;
/// Each line takes memory, however short it is.
const PART_LINES: usize = 50_000;
/// JSON can spell a byte with six.
const LINE_BYTES: usize = 6 * RECORD_BYTES;

pub struct Input {
    chunks: mpsc::Receiver<std::io::Result<Vec<u8>>>,
    /// The start of a line whose end has not arrived.
    rest: Vec<u8>,
}

impl Input {
    pub fn start() -> Result<Input, String> {
        let (sender, chunks) = mpsc::channel(PART_BYTES / CHUNK_BYTES);
        let read = move || {
            let mut buffer = vec![0; CHUNK_BYTES];
            loop {
                let chunk = match std::io::stdin().read(&mut buffer) {
                    Ok(0) => return,
                    Err(error) if error.kind() == ErrorKind::Interrupted => continue,
                    read => read.map(|count| buffer.get(..count).unwrap_or_default().to_vec()),
                };
                if sender.blocking_send(chunk).is_err() {
                    return;
                }
            }
        };
        // After an error, the runtime would wait for a blocking task of its own, and so for more input.
        std::thread::Builder::new().spawn(read).map_err(|error| format!("cannot start a thread: {error}"))?;
        Ok(Input { chunks, rest: Vec::new() })
    }

    /// Waits for one line, and adds those that have arrived with it. The part is empty at the end of the input.
    pub async fn next_part(&mut self) -> Result<Vec<u8>, String> {
        let mut part = std::mem::take(&mut self.rest);
        let mut lines = 0;
        while lines == 0 || !self.chunks.is_empty() && part.len() < PART_BYTES && lines < PART_LINES {
            if part.len() > LINE_BYTES {
                return Err(format!("a record can have at most {RECORD_BYTES} bytes"));
            }
            let Some(chunk) = self.chunks.recv().await else { return Ok(part) };
            let chunk = chunk.map_err(|error| format!("cannot read standard input: {error}"))?;
            lines += memchr::memchr_iter(b'\n', &chunk).count();
            part.extend_from_slice(&chunk);
        }
        self.rest = part.split_off(memchr::memrchr(b'\n', &part).map_or(0, |last| last + 1));
        Ok(part)
    }
}

/// The lines of a part, without their ends.
pub fn lines_of(mut part: &[u8]) -> impl Iterator<Item = &[u8]> {
    std::iter::from_fn(move || {
        let length = memchr::memchr(b'\n', part).map_or(part.len(), |end| end + 1);
        let line = part.split_off(..length).filter(|line| !line.is_empty())?;
        Some(line.strip_suffix(b"\r\n").or_else(|| line.strip_suffix(b"\n")).unwrap_or(line))
    })
}

/// A sign that the input is not split or encoded as its author thinks. Its bytes are stored anyway.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Oddity {
    ZeroByte,
    CarriageReturn,
    ByteOrderMark,
}

impl Oddity {
    pub fn of(line: &[u8]) -> Option<Oddity> {
        match memchr::memchr2(0, b'\r', line) {
            Some(_) if line.contains(&0) => Some(Oddity::ZeroByte),
            Some(_) => Some(Oddity::CarriageReturn),
            None => line.starts_with("\u{feff}".as_bytes()).then_some(Oddity::ByteOrderMark),
        }
    }

    pub fn words(self) -> &'static str {
        match self {
            Oddity::ZeroByte => {
                "has a zero byte, so the input may be UTF-16, or binary. Each LF byte ends a record. Save text as \
                 UTF-8, and use --json-input for binary records"
            }
            Oddity::CarriageReturn => {
                "has a lone carriage return (CR), which does not end a record. If it should, pass the input \
                 through `tr '\\r' '\\n'`"
            }
            Oddity::ByteOrderMark => {
                "begins with a byte order mark, which counts as its text. If you have joined files, send each alone"
            }
        }
    }
}

pub fn without_byte_order_mark(line: &[u8]) -> Result<&[u8], String> {
    if line.starts_with(&[0xff, 0xfe]) || line.starts_with(&[0xfe, 0xff]) {
        return Err("the input is UTF-16. Save it as UTF-8".to_string());
    }
    Ok(line.strip_prefix("\u{feff}".as_bytes()).unwrap_or(line))
}
