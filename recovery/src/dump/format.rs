//! The formats in which `dump` prints a record.
//!
//! Invariant: `lines` and `raw` have only bytes. The others also show where a batch ends, and an event's stream.

use std::io::{self, Write};
use std::time::{Duration, SystemTime};

use serde::Serialize;
use stonelog::internals::StoredEvent;

use crate::output::{self, Hex, Output, SCHEMA_VERSION, STRONG};
use crate::time;

#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub(super) enum Format {
    /// The offset, a tab, and the record as text. Special characters are escaped. If the next record
    /// belongs to the same batch, a last column says so. An event has its stream and its
    /// version after the offset.
    Text,
    /// Each record unchanged on one line, for `jq` and `grep`. A terminal gets control bytes escaped.
    Lines,
    /// A title line, then the record in the format of `hexdump -C`.
    Hex,
    /// One JSON object on each line.
    Json,
    /// The length of the record (4 bytes, little-endian), then its bytes. An event keeps its header.
    Raw,
}

/// A record to print.
pub(super) struct Shown<'a> {
    pub(super) offset: u64,
    pub(super) bytes: &'a [u8],
    pub(super) time: Option<SystemTime>,
    pub(super) ends_batch: bool,
    /// What the record says, if the log has streams.
    pub(super) event: Option<StoredEvent<'a>>,
}

impl Shown<'_> {
    /// The bytes that the program has appended.
    pub(super) fn data(&self) -> &[u8] {
        self.event.map_or(self.bytes, |event| event.data)
    }

    pub(super) fn print(&self, format: Format, output: &mut Output) -> io::Result<()> {
        let Shown { offset, ends_batch, event, .. } = *self;
        let bytes = if format == Format::Raw { self.bytes } else { self.data() };
        match format {
            Format::Lines if output.is_terminal() => output.line(output::for_terminal(bytes)),
            Format::Lines => {
                output.raw().write_all(bytes)?;
                output.raw().write_all(b"\n")
            }
            Format::Raw => {
                let length =
                    u32::try_from(bytes.len()).map_err(|_| io::Error::from(io::ErrorKind::InvalidData))?;
                output.raw().write_all(&length.to_le_bytes())?;
                output.raw().write_all(bytes)
            }
            Format::Hex => {
                let length = output::count(bytes.len() as u64, "byte");
                let batch = if ends_batch { "" } else { " (batch continues)" };
                let place = event.map_or_else(String::new, |event| {
                    format!(
                        ", stream {}, version {}",
                        output::escaped(event.stream.as_bytes()),
                        event.version
                    )
                });
                output.styled_line(STRONG, format_args!("# record {offset}{place}, {length}{batch}"))?;
                output::write_hexdump(output.raw(), bytes)
            }
            Format::Json => output.json_line(&self.json()),
            Format::Text => {
                write!(output.raw(), "{offset}\t")?;
                if let Some(event) = event {
                    output::write_escaped(output.raw(), event.stream.as_bytes())?;
                    write!(output.raw(), "\t{}\t", event.version)?;
                }
                output::write_escaped(output.raw(), bytes)?;
                // A column of its own, so that scripts still find the offset and the record in the first two.
                let end = if ends_batch { "\n" } else { "\t(batch continues)\n" };
                output.raw().write_all(end.as_bytes())
            }
        }
    }

    fn json(&self) -> JsonRecord<'_> {
        let text = std::str::from_utf8(self.data()).ok();
        JsonRecord {
            v: SCHEMA_VERSION,
            offset: self.offset,
            time: self.time.and_then(time::exact),
            ends_batch: self.ends_batch,
            event: self.event.map(JsonEvent::of),
            length: self.data().len(),
            text,
            hex: text.is_none().then_some(Hex(self.data())),
        }
    }
}

#[derive(Serialize)]
struct JsonRecord<'a> {
    v: u32,
    offset: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    time: Option<String>,
    ends_batch: bool,
    #[serde(flatten)]
    event: Option<JsonEvent<'a>>,
    length: usize,
    #[serde(skip_serializing_if = "Option::is_none")]
    text: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    hex: Option<Hex<'a>>,
}

#[derive(Serialize)]
struct JsonEvent<'a> {
    stream: &'a str,
    version: u64,
    event_time: Option<String>,
    /// As text, because many readers of JSON would round the number.
    append_id: String,
}

impl<'a> JsonEvent<'a> {
    fn of(event: StoredEvent<'a>) -> JsonEvent<'a> {
        JsonEvent {
            stream: event.stream,
            version: event.version,
            event_time: time::exact(SystemTime::UNIX_EPOCH + Duration::from_nanos(event.nanos)),
            append_id: format!("{:016x}", event.append_id),
        }
    }
}
