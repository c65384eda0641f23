//! Reads the formats that `dump` writes: lines, JSON, and records with a length in front.
//!
//! Invariant: the input is hostile. Memory is bounded by the largest record that a log accepts, and
//! every error names the line or the record.

use std::io::{self, BufRead, BufReader, Read};
use std::ops::Range;

use serde::Deserialize;
use stonelog::MAX_STREAM_NAME_BYTES;
use stonelog::internals::StoredEvent;

use super::compressed::Compression;
use super::json::{BAD_HEX, Split};
use super::record::{self, MOST_RECORD_BYTES};
use super::time_field::TimeField;
use crate::output::SCHEMA_VERSION;
use crate::saved_text::SavedText;

#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub(super) enum Format {
    /// Each line is a record, byte for byte. An empty line is an empty record.
    Lines,
    /// The objects of `dump --format json`. Keeps offsets, times, batches and binary records.
    Json,
    /// The length of the record (4 bytes, little-endian), then its bytes.
    Raw,
}

/// One item of the input.
pub(super) enum Item {
    Record {
        offset: Option<u64>,
        nanos: Option<u64>,
        ends_batch: bool,
        bytes: Vec<u8>,
    },
    /// Records that `dump` could not read.
    Unreadable(Range<u64>),
}

/// The items of an input.
pub(super) struct Items<'a> {
    format: Format,
    input: Box<dyn BufRead + 'a>,
    compression: Option<Compression>,
    time_field: Option<TimeField>,
    /// The number of lines, or of raw records, that have been read to their end.
    done: u64,
    /// The number of the line or raw record at which the last item began.
    begun: u64,
}

impl<'a> Items<'a> {
    pub(super) fn new(
        input: impl BufRead + 'a,
        format: Format,
        time_field: Option<&str>,
    ) -> io::Result<Items<'a>> {
        let (compression, input) = Compression::peek(input)?;
        let input: Box<dyn BufRead> = if format == Format::Json || time_field.is_some() {
            Box::new(BufReader::new(SavedText::new(input)))
        } else {
            Box::new(input)
        };
        Ok(Items {
            format,
            input,
            compression,
            time_field: time_field.map(TimeField::new),
            done: 0,
            begun: 1,
        })
    }

    /// The number of the line or raw record at which the last item began.
    pub(super) fn number(&self) -> u64 {
        self.begun
    }

    pub(super) fn remark_on_times(&self) -> Option<String> {
        self.time_field.as_ref()?.remark.clone()
    }

    /// Where the last item or error is, such as "line 7".
    pub(super) fn place(&self) -> String {
        format!("{} {}", if self.format == Format::Raw { "record" } else { "line" }, self.begun)
    }

    /// Returns the next item, or `None` at the end of the input.
    pub(super) fn next(&mut self) -> io::Result<Option<Item>> {
        match self.compression {
            None => self.read(),
            // The length of a raw record can look like a signature.
            Some(compression) if self.format == Format::Raw => self.read().map_err(|error| {
                io::Error::other(format!("{error}. It seems that {}", compression.advice()))
            }),
            Some(compression) => Err(io::Error::other(compression.advice())),
        }
    }

    fn read(&mut self) -> io::Result<Option<Item>> {
        loop {
            self.begun = self.done + 1;
            if self.format == Format::Json {
                self.skip_space()?;
            }
            if self.input.fill_buf()?.is_empty() {
                return Ok(None);
            }
            let mut bytes = match self.format {
                Format::Json => return self.object()?.item().map(Some).map_err(io::Error::other),
                Format::Lines => self.line()?,
                Format::Raw => self.raw()?,
            };
            self.done += 1;
            let nanos = match &mut self.time_field {
                None => None,
                Some(_) if bytes.trim_ascii().is_empty() => continue,
                Some(field) => {
                    while bytes.pop_if(|byte| *byte == b'\r').is_some() {}
                    Some(field.nanos_in(&bytes, self.begun).map_err(io::Error::other)?)
                }
            };
            return Ok(Some(Item::Record { offset: None, nanos, ends_batch: true, bytes }));
        }
    }

    fn line(&mut self) -> io::Result<Vec<u8>> {
        let mut bytes = Vec::new();
        let is_end = |byte| (byte == b'\n') | (byte == b'\r');
        // The last line may lack its end, so the end of the input counts as one.
        if record::read_until(&mut self.input, is_end, |part| record::append(&mut bytes, part))?
            != Some(b'\r')
        {
            return Ok(bytes);
        }
        record::append(&mut bytes, b"\r")?;
        let is_other = |byte| byte != b'\r';
        match record::read_until(&mut self.input, is_other, |part| record::append(&mut bytes, part))? {
            Some(b'\n') => Ok(bytes),
            _ if matches!(bytes[..], [0xff, 0xfe, ..] | [0xfe, 0xff, ..]) => Err(io::Error::other(UTF_16)),
            _ => Err(io::Error::other(LONE_RETURN)),
        }
    }

    fn raw(&mut self) -> io::Result<Vec<u8>> {
        let mut bytes = Vec::new();
        self.input.by_ref().take(4).read_to_end(&mut bytes)?;
        let length = <[u8; 4]>::try_from(std::mem::take(&mut bytes))
            .map(|length| u64::from(u32::from_le_bytes(length)))
            .map_err(|_| io::Error::other("the input ends inside the record's length"))?;
        if length > MOST_RECORD_BYTES as u64 {
            return Err(io::Error::other(format!(
                "its length is {length}, but a record has at most {MOST_RECORD_BYTES} bytes. For text, use \
                 --format lines"
            )));
        }
        let mut input = self.input.by_ref().take(length);
        record::read_until(&mut input, |_| false, |part| record::append(&mut bytes, part))?;
        let got = bytes.len();
        if (got as u64) < length {
            return Err(io::Error::other(format!("the input ends after {got} of its {length} bytes")));
        }
        Ok(bytes)
    }

    fn skip_space(&mut self) -> io::Result<()> {
        while let Some(byte) = self.input.fill_buf()?.first().copied().filter(u8::is_ascii_whitespace) {
            self.input.consume(1);
            self.done += u64::from(byte == b'\n');
            self.begun = self.done + 1;
        }
        Ok(())
    }

    /// Reads one object. It can span lines, as `jq` prints it by default.
    fn object(&mut self) -> io::Result<Object> {
        match self.input.fill_buf()?.first() {
            Some(b'{') => {}
            Some(b'[') => return Err(io::Error::other("this is a JSON array. Split it with jq -c '.[]'")),
            _ => return Err(io::Error::other(format!("this is not a JSON object. {OWN_LINES}"))),
        }
        let Split { rest, content } = Split::read(&mut self.input)?;
        self.done += rest.iter().filter(|byte| **byte == b'\n').count() as u64;
        let object: Object = serde_json::from_slice(&rest).map_err(|error| {
            // The parser counts lines from the start of the object.
            let at = format!(" at line {} column {}", error.line(), error.column());
            let why = error.to_string().replace(&at, "");
            let why: String = why.chars().take(200).collect();
            io::Error::other(if error.is_data() { format!("{why}. {OWN_LINES}") } else { why })
        })?;
        Ok(Object { content, ..object })
    }
}

const LONE_RETURN: &str = "a carriage return has no line feed after it. If it ends a line, convert the file with \
                           tr '\\r' '\\n'. If it is part of a record, use --format json";
const UTF_16: &str = "the text is UTF-16. Save the file as UTF-8";
const OWN_LINES: &str =
    "--format json reads the output of dump. To store each line as it is, use --format lines";

/// A `record` or a `trouble` of docs/schema/dump.json.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Object {
    v: Option<u32>,
    offset: Option<u64>,
    time: Option<String>,
    ends_batch: Option<bool>,
    stream: Option<String>,
    version: Option<u64>,
    event_time: Option<String>,
    append_id: Option<String>,
    length: Option<u64>,
    text: Option<String>,
    hex: Option<String>,
    end: Option<u64>,
    state: Option<String>,
    #[serde(rename = "what")]
    _what: Option<String>,
    #[serde(rename = "file")]
    _file: Option<String>,
    /// The bytes of `text` or `hex`, if they were [split](Split) off.
    #[serde(skip)]
    content: Option<Vec<u8>>,
}

impl Object {
    fn item(self) -> Result<Item, String> {
        if let Some(version) = self.v.filter(|version| *version != SCHEMA_VERSION) {
            return Err(format!("`v` is {version}, but this log-repair reads only version {SCHEMA_VERSION}"));
        }
        let bytes = match (self.text, self.hex, self.state.as_deref(), self.offset.zip(self.end)) {
            (Some(text), None, None, None) => self.content.unwrap_or(text.into_bytes()),
            (None, Some(hex), None, None) => self.content.or_else(|| hex::decode(hex).ok()).ok_or(BAD_HEX)?,
            (None, None, Some("damaged" | "lost"), Some((start, end))) if start < end => {
                return Ok(Item::Unreadable(start..end));
            }
            _ => return Err(format!("a record needs either `text` or `hex`. {OWN_LINES}")),
        };
        // A shell that converts the encoding changes the text, but not this number.
        if let Some(length) = self.length.filter(|length| *length != bytes.len() as u64) {
            return Err(format!(
                "`length` is {length}, but the record has {} bytes. If you changed the record, remove `length`",
                bytes.len()
            ));
        }
        let nanos = self.time.map(|time| nanos_of("time", &time)).transpose()?;
        let bytes = match (&self.stream, self.version, &self.event_time, &self.append_id) {
            (None, None, None, None) => bytes,
            (Some(stream), Some(version), Some(time), Some(id)) => {
                record_of_event(stream, version, time, id, &bytes)?
            }
            _ => return Err("an event needs `stream`, `version`, `event_time` and `append_id`".to_string()),
        };
        let ends_batch = self.ends_batch.unwrap_or(true);
        Ok(Item::Record { offset: self.offset, nanos, ends_batch, bytes })
    }
}

fn nanos_of(field: &str, time: &str) -> Result<u64, String> {
    let nanos = time.parse::<jiff::Timestamp>().ok().map(|time| time.as_nanosecond());
    let nanos = nanos.and_then(|nanos| u64::try_from(nanos).ok());
    nanos.ok_or_else(|| {
        format!("`{field}` must look like 2026-01-31T12:00:00Z, and lie between 1970 and 2553")
    })
}

fn record_of_event(stream: &str, version: u64, time: &str, id: &str, data: &[u8]) -> Result<Vec<u8>, String> {
    let append_id = u64::from_str_radix(id, 16).map_err(|_| "`append_id` must have up to 16 hex digits")?;
    let event = StoredEvent { append_id, nanos: nanos_of("event_time", time)?, version, stream, data };
    event.encode().ok_or_else(|| {
        format!("`stream` must have from 1 to {MAX_STREAM_NAME_BYTES} bytes, and `version` must lie from 1 to 2^62")
    })
}
