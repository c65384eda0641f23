//! The formats in which `dump` prints a record.
//!
//! Invariant: `lines` and `raw` have only the record's bytes. The others also show where a batch ends.

use std::io::{self, Write};
use std::time::SystemTime;

use serde::Serialize;

use crate::output::{self, Hex, Output, SCHEMA_VERSION, STRONG};
use crate::time;

#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub(super) enum Format {
    /// The offset, a tab, and the record as text. Special characters are escaped. If the next record
    /// belongs to the same batch, a third column says so.
    Text,
    /// Each record unchanged on one line, for `jq` and `grep`. A terminal gets control bytes escaped.
    Lines,
    /// A title line, then the record in the format of `hexdump -C`.
    Hex,
    /// One JSON object on each line.
    Json,
    /// The length of the record (4 bytes, little-endian), then its bytes.
    Raw,
}

/// A record to print.
pub(super) struct Shown<'a> {
    pub(super) offset: u64,
    pub(super) bytes: &'a [u8],
    pub(super) time: Option<SystemTime>,
    pub(super) ends_batch: bool,
}

impl Shown<'_> {
    pub(super) fn print(&self, format: Format, output: &mut Output) -> io::Result<()> {
        let Shown { offset, bytes, ends_batch, .. } = *self;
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
                output.styled_line(STRONG, format_args!("# record {offset}, {length}{batch}"))?;
                output::write_hexdump(output.raw(), bytes)
            }
            Format::Json => output.json_line(&self.json()),
            Format::Text => {
                write!(output.raw(), "{offset}\t")?;
                output::write_escaped(output.raw(), bytes)?;
                // A column of its own, so that scripts still find the offset and the record in the first two.
                let end = if ends_batch { "\n" } else { "\t(batch continues)\n" };
                output.raw().write_all(end.as_bytes())
            }
        }
    }

    fn json(&self) -> JsonRecord<'_> {
        let text = std::str::from_utf8(self.bytes).ok();
        JsonRecord {
            v: SCHEMA_VERSION,
            offset: self.offset,
            time: self.time.and_then(time::exact),
            ends_batch: self.ends_batch,
            length: self.bytes.len(),
            text,
            hex: text.is_none().then_some(Hex(self.bytes)),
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
    length: usize,
    #[serde(skip_serializing_if = "Option::is_none")]
    text: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    hex: Option<Hex<'a>>,
}
