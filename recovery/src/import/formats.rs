//! Reads the formats that `dump` writes: lines, JSON, and records with a length in front.
//!
//! Invariant: the input is hostile. Memory is bounded by the largest record that a log accepts, and
//! every error names the line or the record.

use std::io::{self, BufRead, BufReader, Read};
use std::ops::Range;

use serde::Deserialize;

use super::json::{BAD_HEX, Split};
use super::record::{self, MOST_RECORD_BYTES};
use crate::output::SCHEMA_VERSION;
use crate::saved_text::SavedText;

#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub(super) enum Format {
    /// Each line is a record, byte for byte. An empty line is an empty record.
    Lines,
    /// The objects of `dump --format json`. Keeps offsets, times and binary records.
    Json,
    /// The length of the record (4 bytes, little-endian), then its bytes.
    Raw,
}

/// One item of the input.
pub(super) enum Item {
    Record {
        offset: Option<u64>,
        nanos: Option<u64>,
        bytes: Vec<u8>,
    },
    /// Records that `dump` could not read.
    Unreadable(Range<u64>),
}

/// The items of an input.
pub(super) struct Items<'a> {
    format: Format,
    input: Box<dyn BufRead + 'a>,
    /// The number of lines, or of raw records, that have been read to their end.
    done: u64,
    /// The number of the line or raw record at which the last item began.
    begun: u64,
}

impl<'a> Items<'a> {
    pub(super) fn new(input: Box<dyn BufRead + 'a>, format: Format) -> Items<'a> {
        let input =
            if format == Format::Json { Box::new(BufReader::new(SavedText::new(input))) } else { input };
        Items { format, input, done: 0, begun: 1 }
    }

    /// Where the last item or error is, such as "line 7".
    pub(super) fn place(&self) -> String {
        format!("{} {}", if self.format == Format::Raw { "record" } else { "line" }, self.begun)
    }

    /// Returns the next item, or `None` at the end of the input.
    pub(super) fn next(&mut self) -> io::Result<Option<Item>> {
        self.begun = self.done + 1;
        if self.format == Format::Json {
            self.skip_space()?;
        }
        if self.input.fill_buf()?.is_empty() {
            return Ok(None);
        }
        let bytes = match self.format {
            Format::Json => return self.object()?.item().map(Some).map_err(io::Error::other),
            Format::Lines => self.line()?,
            Format::Raw => self.raw()?,
        };
        self.done += 1;
        Ok(Some(Item::Record { offset: None, nanos: None, bytes }))
    }

    fn line(&mut self) -> io::Result<Vec<u8>> {
        let mut bytes = Vec::new();
        // The last line may lack its end, so the end of the input counts as one.
        record::read_until(&mut self.input, |byte| byte == b'\n', |part| record::append(&mut bytes, part))?;
        Ok(bytes)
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

const OWN_LINES: &str =
    "--format json reads the output of dump. To store each line as it is, use --format lines";

/// A `record` or a `trouble` of docs/schema/dump.json.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Object {
    v: Option<u32>,
    offset: Option<u64>,
    time: Option<String>,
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
        let nanos = self.time.map(|time| {
            let nanos = time.parse::<jiff::Timestamp>().ok().map(|time| time.as_nanosecond());
            let nanos = nanos.and_then(|nanos| u64::try_from(nanos).ok());
            nanos.ok_or("`time` must look like 2026-01-31T12:00:00Z, and lie between 1970 and 2553")
        });
        Ok(Item::Record { offset: self.offset, nanos: nanos.transpose()?, bytes })
    }
}
