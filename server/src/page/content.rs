//! Turns a record into JSON, whole or cut to a limit. All is pure.
//!
//! Invariant: text is passed on exactly as it is stored, also if it is JSON. So no number loses a digit.

use std::ops::Range;

use base64::Engine;
use base64::engine::general_purpose::STANDARD as BASE64;
use serde::de::IgnoredAny;
use serde_json::{Value, json};
use stonelog_cluster::Record;
use stonelog_cluster::kafka::Fate;

const VALUE_BYTES: usize = 16 << 10;
/// The limit for a key, and for all binary data.
const KEY_BYTES: usize = 1 << 10;
const HEADER_BYTES: usize = 256;
const HEADERS: usize = 32;
/// What an excerpt shows on each side of a match.
const CONTEXT_BYTES: usize = 40;

fn start(bytes: &[u8], most: usize) -> &[u8] {
    bytes.get(..most).unwrap_or(bytes)
}

/// The start of `bytes`, if that is text. The cut may split the last character.
fn text(bytes: &[u8], most: usize) -> Option<&str> {
    let text = match std::str::from_utf8(start(bytes, most)) {
        Err(error) if error.error_len().is_none() && bytes.len() > most => {
            std::str::from_utf8(start(bytes, error.valid_up_to())).ok()?
        }
        text => text.ok()?,
    };
    // Small numbers are valid UTF-8 too. But a text can have a few control characters, such as those of colours.
    let controls = text.chars().filter(|it| it.is_control() && !"\t\n\r\x1b".contains(*it)).count();
    (controls * 4 < text.chars().count().max(1)).then_some(text)
}

/// Null, or the whole size and the start as `text` or as `hex`.
fn field(bytes: Option<&[u8]>, most: usize) -> Value {
    let Some(bytes) = bytes else { return Value::Null };
    if let Some(text) = text(bytes, most) {
        return json!({ "bytes": bytes.len(), "shown": text.len(), "text": text });
    }
    let shown = start(bytes, most.min(KEY_BYTES));
    json!({ "bytes": bytes.len(), "shown": shown.len(), "hex": hex::encode(shown) })
}

/// Whether all of it is one object or array. Its start cannot tell, because a line of a log may begin with `[`.
pub fn is_json(bytes: &[u8]) -> bool {
    matches!(bytes.trim_ascii_start().first(), Some(b'{' | b'['))
        && serde_json::from_slice::<IgnoredAny>(bytes).is_ok()
}

/// The bytes before a match, the match, and those after it, as `text` or as `hex`. The `part` names the field.
pub fn excerpt(part: &str, bytes: &[u8], found: Range<usize>) -> Value {
    let end = found.end.min(found.start + KEY_BYTES);
    let (first, last) = (found.start.saturating_sub(CONTEXT_BYTES), bytes.len().min(end + CONTEXT_BYTES));
    let (form, edges, pieces) = if let Some(text) = text(bytes, bytes.len()) {
        let [first, start] = [first, found.start].map(|at| text.floor_char_boundary(at));
        let [end, last] = [end, last].map(|at| text.ceil_char_boundary(at));
        let pieces = [first..start, start..end, end..last].map(|piece| text.get(piece).map(String::from));
        ("text", first..last, pieces)
    } else {
        let pieces = [first..found.start, found.start..end, end..last];
        ("hex", first..last, pieces.map(|piece| bytes.get(piece).map(hex::encode)))
    };
    json!({
        "part": part,
        "at": found.start,
        form: pieces,
        "hasEarlier": edges.start > 0,
        "hasLater": edges.end < bytes.len(),
    })
}

pub fn size(record: &Record) -> usize {
    let headers = record.headers().map(|(name, value)| name.len() + value.map_or(0, <[u8]>::len));
    record.bytes.len() + record.key().map_or(0, <[u8]>::len) + headers.sum::<usize>()
}

/// All of the record, with its bytes in Base64.
pub fn whole(record: &Record) -> Value {
    let encoded = |bytes: Option<&[u8]>| bytes.map(|bytes| BASE64.encode(bytes));
    json!({
        "offset": record.offset.to_string(),
        "timestamp": record.timestamp().map(|millis| millis.to_string()),
        "encoding": "base64",
        "key": encoded(record.key()),
        "value": encoded(record.value()),
        "headers": Vec::from_iter(record.headers().map(|(name, value)| [Some(name), value].map(encoded))),
    })
}

pub fn of(record: &Record, fate: Fate) -> Value {
    let header = |(name, value)| json!([field(Some(name), HEADER_BYTES), field(value, HEADER_BYTES)]);
    json!({
        "offset": record.offset.to_string(),
        "time": record.timestamp().map(|millis| millis.to_string()),
        "key": field(record.key(), KEY_BYTES),
        "value": field(record.value(), VALUE_BYTES),
        "isJson": record.value().is_some_and(is_json),
        "headers": Value::from_iter(record.headers().take(HEADERS).map(header)),
        "transaction": fate.word(),
        "moreHeaders": record.headers().skip(HEADERS).count(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cut_keeps_text_as_text_and_all_else_is_hex() {
        assert_eq!(field(Some("aé".as_bytes()), 2), json!({ "bytes": 3, "shown": 1, "text": "a" }));
        assert_eq!(field(Some(b"a\xc3"), 2), json!({ "bytes": 2, "shown": 2, "hex": "61c3" }));
        assert_eq!(field(Some(b"\0\0\0\x07"), 3), json!({ "bytes": 4, "shown": 3, "hex": "000000" }));
        assert_eq!(field(Some(b"\x1b[1mA\x07"), 9)["text"], "\x1b[1mA\x07");
        assert_eq!(field(Some(b""), 2), json!({ "bytes": 0, "shown": 0, "text": "" }));
        assert_eq!(field(None, 2), Value::Null);
    }

    #[test]
    fn an_excerpt_splits_no_letter() {
        let euros = "€".repeat(30);
        let shown = excerpt("value", euros.as_bytes(), 46..47);
        assert_eq!(shown["text"], json!(["€".repeat(13), "€", "€".repeat(13)]));
        assert_eq!([&shown["hasEarlier"], &shown["hasLater"]], [true, true]);
        assert_eq!(excerpt("key", b"\0\xff\x01", 1..2)["hex"], json!(["00", "ff", "01"]));
    }
}
