//! The calls of a client, and the owner's answers. All functions are pure.
//!
//! Invariant: a call keeps its form in all later releases. A new one gets a new first byte.

use std::ops::Range;
use std::path::Path;

use crate::error::{Error, Oversized, Result};
use crate::format::event::{FIXED_BYTES, MAX_STREAM_NAME_BYTES};
use crate::format::fields::{Decoder, Encoder};
use crate::format::frame::frame_bytes;
use crate::options::MAX_BATCH_BYTES;
use crate::position::Position;
use crate::sharing::errors;

/// The most events or names in one answer.
pub(super) const LARGEST_PAGE: u32 = 4096;
const KINDS: u8 = 6;

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Request<'a> {
    /// Answered with a position at the start of the log.
    Open,
    Append(Append<'a>),
    Version(&'a str),
    Names {
        prefix: &'a str,
        start: &'a str,
    },
    /// Without a stream, the window has offsets.
    Read {
        stream: Option<&'a str>,
        window: Window,
    },
    Follow {
        from: Position,
        most: u32,
    },
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Append<'a> {
    pub(super) id: u64,
    pub(super) parts: Vec<Part<'a>>,
}

/// The events of one stream in an append.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Part<'a> {
    pub(super) stream: &'a str,
    pub(super) expected: Option<u64>,
    pub(super) events: Vec<&'a [u8]>,
}

/// Asks for the events at one end of a range.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Window {
    pub(super) range: Range<u64>,
    pub(super) is_backwards: bool,
    pub(super) most: u32,
}

/// An event whose place is known if its append is stored.
pub(super) struct Witness<'a> {
    pub(super) stream: &'a str,
    pub(super) version: u64,
    /// The number of events before it in the append.
    pub(super) place: u64,
}

pub(super) fn check_prefix(prefix: &str) -> Result<()> {
    if prefix.len() <= MAX_STREAM_NAME_BYTES {
        return Ok(());
    }
    let limit = MAX_STREAM_NAME_BYTES as u64;
    Err(Error::TooLarge { what: Oversized::StreamName, bytes: prefix.len() as u64, limit })
}

pub(super) fn check_name(stream: &str) -> Result<()> {
    if stream.is_empty() {
        return Err(Error::InvalidOption { option: "stream", why: "its name is empty".to_string() });
    }
    check_prefix(stream)
}

impl<'a> Append<'a> {
    pub(super) fn events(&self) -> u64 {
        self.parts.iter().map(|part| part.events.len() as u64).sum()
    }

    /// Without a witness, nobody can find out whether the append is stored.
    pub(super) fn witness(&self) -> Option<Witness<'a>> {
        let mut place = 0;
        for part in &self.parts {
            if let Some(expected) = part.expected.filter(|_| !part.events.is_empty()) {
                return Some(Witness { stream: part.stream, version: expected.saturating_add(1), place });
            }
            place += part.events.len() as u64;
        }
        None
    }

    /// Checks the limits. Returns a size that is enough for its call, and for its records.
    pub(super) fn check(&self, max_event_bytes: u32) -> Result<usize> {
        let mut bytes = 0;
        for part in &self.parts {
            check_name(part.stream)?;
            let longest = part.events.iter().map(|event| event.len() as u64).max().unwrap_or(0);
            if longest > max_event_bytes.into() {
                let limit = max_event_bytes.into();
                return Err(Error::TooLarge { what: Oversized::Event, bytes: longest, limit });
            }
            let stored = |length: usize| {
                frame_bytes((FIXED_BYTES + part.stream.len() + length).try_into().unwrap_or(u32::MAX))
            };
            // A mere condition counts as one empty event.
            bytes += part.events.iter().map(|event| stored(event.len())).sum::<u64>().max(stored(0));
        }
        let too_large = Error::TooLarge { what: Oversized::Append, bytes, limit: MAX_BATCH_BYTES };
        usize::try_from(bytes).ok().filter(|_| bytes <= MAX_BATCH_BYTES).ok_or(too_large)
    }
}

impl<'a> Request<'a> {
    /// Whether the call is of a later release.
    pub(super) fn is_unknown(body: &[u8]) -> bool {
        body.first().is_some_and(|kind| *kind >= KINDS)
    }

    pub(super) fn encode(&self, capacity: usize) -> Vec<u8> {
        /// For the fixed fields, and the head of the frame.
        const ROOM: usize = 128;
        let mut out = Encoder(Vec::with_capacity(capacity + ROOM));
        match self {
            Request::Open => out.u8(0),
            Request::Append(append) => out.u8(1).u64(append.id).list(&append.parts, |out, part| {
                out.text(part.stream)
                    .optional(part.expected)
                    .list(&part.events, |out, event| out.bytes(event))
            }),
            Request::Version(stream) => out.u8(2).text(stream),
            Request::Names { prefix, start } => out.u8(3).text(prefix).text(start),
            Request::Read { stream, window: Window { range, is_backwards, most } } => {
                out.u8(4).text(stream.unwrap_or("")).range(range).flag(*is_backwards).u32(*most)
            }
            Request::Follow { from, most } => out.u8(5).raw(&from.to_bytes()).u32(*most),
        };
        out.0
    }

    pub(super) fn decode(body: &'a [u8]) -> Option<Request<'a>> {
        let it = &mut Decoder(body);
        let page = |it: &mut Decoder<'_>| it.u32().map(|most| most.clamp(1, LARGEST_PAGE));
        let part = |it: &mut Decoder<'a>| {
            Some(Part { stream: it.text()?, expected: it.optional()?, events: it.list(Decoder::bytes)? })
        };
        let request = match it.u8()? {
            0 => Request::Open,
            1 => Request::Append(Append { id: it.u64()?, parts: it.list(part)? }),
            2 => Request::Version(it.text()?),
            3 => Request::Names { prefix: it.text()?, start: it.text()? },
            4 => Request::Read {
                stream: Some(it.text()?).filter(|stream| !stream.is_empty()),
                window: Window { range: it.range()?, is_backwards: it.flag()?, most: page(it)? },
            },
            5 => Request::Follow { from: Position::from_bytes(&it.array::<32>()?).ok()?, most: page(it)? },
            _ => return None,
        };
        it.0.is_empty().then_some(request)
    }
}

/// A record in a [`Page`].
pub(super) struct Item<'a> {
    pub(super) offset: u64,
    pub(super) ends_batch: bool,
    pub(super) record: &'a [u8],
}

/// The answer to a read: events and errors in the order of the window, and the range that is left.
pub(super) struct Page<T> {
    pub(super) items: Vec<Result<T>>,
    pub(super) rest: Range<u64>,
    /// The log's current epoch.
    pub(super) epoch: u64,
}

/// Builds a [`Page`].
pub(super) struct PageWriter {
    out: Encoder,
    most_bytes: usize,
}

impl PageWriter {
    /// A page takes no more time from the appends than it must.
    pub(super) fn new(most: u32) -> PageWriter {
        PageWriter { out: Encoder(Vec::with_capacity(4096)), most_bytes: (most as usize * 4096).min(1 << 20) }
    }

    pub(super) fn is_full(&self) -> bool {
        self.out.0.len() >= self.most_bytes
    }

    pub(super) fn add(&mut self, item: &Item<'_>) {
        self.out.u8(1).u64(item.offset).flag(item.ends_batch).bytes(item.record);
    }

    pub(super) fn add_error(&mut self, error: &Error) {
        self.out.u8(2).bytes(&errors::encode(error));
    }

    pub(super) fn finish(mut self, rest: &Range<u64>, epoch: u64) -> Vec<u8> {
        self.out.u8(0).range(rest).u64(epoch).finish()
    }
}

impl<T> Page<T> {
    pub(super) fn decode(
        body: &[u8],
        directory: &Path,
        convert: fn(Item<'_>) -> Option<T>,
    ) -> Option<Page<T>> {
        let it = &mut Decoder(body);
        let mut items = Vec::new();
        loop {
            items.push(match it.u8()? {
                0 => return Some(Page { items, rest: it.range()?, epoch: it.u64()? }),
                1 => Ok(convert(Item { offset: it.u64()?, ends_batch: it.flag()?, record: it.bytes()? })?),
                2 => Err(errors::decode(it.bytes()?, directory)),
                _ => return None,
            });
        }
    }
}
