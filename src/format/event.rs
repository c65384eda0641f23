//! The record of an event, and the named value that marks a log of streams. All functions are pure.
//!
//! Invariant: a record says everything about its event, so an index is never needed to understand it.

use std::collections::BTreeMap;

use super::fields::{Decoder, Encoder};

const MAGIC: [u8; 4] = [0xF5, b'S', b'T', 1];
/// The most bytes in the name of a stream.
pub const MAX_STREAM_NAME_BYTES: usize = 255;
/// The bytes of a header beside the name.
pub(crate) const FIXED_BYTES: usize = 29;
/// No log has that many records, so adding to a version cannot overflow.
const HIGHEST_VERSION: u64 = 1 << 62;

/// A MANIFEST has version 6 if this named value is [`MARK`].
pub(crate) const MARK_KEY: &str = "streams/format";
pub(crate) const MARK: [u8; 8] = *b"STONESTR";

/// Whether these named values are those of a log of streams.
pub fn has_streams(values: &BTreeMap<String, Vec<u8>>) -> bool {
    values.get(MARK_KEY).is_some_and(|value| *value == MARK)
}

/// Marks a copy or a repair of such a log.
pub(crate) fn mark_streams(values: &mut BTreeMap<String, Vec<u8>>) {
    values.insert(MARK_KEY.to_string(), MARK.to_vec());
}

/// An event as its record has it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct StoredEvent<'a> {
    /// The random number that all events of one append share.
    pub append_id: u64,
    /// When the append was accepted, in nanoseconds since the Unix epoch.
    pub nanos: u64,
    /// The first event of a stream has version 1.
    pub version: u64,
    /// The name of the stream.
    pub stream: &'a str,
    /// The program's bytes.
    pub data: &'a [u8],
}

impl<'a> StoredEvent<'a> {
    /// Returns `None` if the record is not an event.
    pub fn decode(record: &'a [u8]) -> Option<StoredEvent<'a>> {
        let mut fields = Decoder(record.strip_prefix(&MAGIC)?);
        let append_id = fields.u64()?;
        let nanos = fields.u64()?;
        let version = fields.u64().filter(|version| (1..=HIGHEST_VERSION).contains(version))?;
        let stream = std::str::from_utf8(fields.short_bytes()?).ok().filter(|name| !name.is_empty())?;
        Some(StoredEvent { append_id, nanos, version, stream, data: fields.0 })
    }

    /// Returns the record, or `None` if the version or the name is not valid.
    pub fn encode(&self) -> Option<Vec<u8>> {
        let mut out = Encoder::default();
        (self.stream.len() <= MAX_STREAM_NAME_BYTES).then(|| self.encode_into(&mut out))?;
        StoredEvent::decode(&out.0).is_some().then_some(out.0)
    }

    pub(crate) fn encode_into(&self, out: &mut Encoder) {
        out.raw(&MAGIC).u64(self.append_id).u64(self.nanos).u64(self.version);
        out.short_bytes(self.stream.as_bytes()).raw(self.data);
    }

    pub(crate) fn record_bytes(&self) -> usize {
        FIXED_BYTES + self.stream.len() + self.data.len()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_bytes_are_those_of_the_format() {
        let event = StoredEvent { append_id: 1, nanos: 2, version: 3, stream: "é", data: b"paid" };
        let mut out = Encoder::default();
        event.encode_into(&mut out);
        let expected = "f553540101000000000000000200000000000000030000000000000002c3a970616964";
        assert_eq!(hex::encode(&out.0), expected);
        assert_eq!(out.0.len(), event.record_bytes());
        assert_eq!(StoredEvent::decode(&out.0), Some(event));
        assert!((0..FIXED_BYTES + 2).all(|length| StoredEvent::decode(&out.0[..length]).is_none()));
    }
}
