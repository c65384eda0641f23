//! A record as one line of text or of JSON, for `produce` and `consume`. All is pure.
//!
//! Invariant: [`from_json`] gives back each byte of the record that [`to_json`] got.

use base64::Engine;
use base64::engine::general_purpose::STANDARD as BASE64;
use serde::Deserialize;
use serde_json::json;
use stonelog_cluster::kafka::OwnedRecord;

use super::output::is_command;

/// The fields `topic`, `partition` and `offset` tell where a record was.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Line {
    #[serde(rename = "topic")]
    _topic: Option<String>,
    partition: Option<i32>,
    #[serde(rename = "offset")]
    _offset: Option<i64>,
    timestamp: Option<i64>,
    #[serde(default)]
    encoding: Encoding,
    key: Option<String>,
    /// It must be there, because a null deletes a key.
    #[serde(deserialize_with = "Option::deserialize")]
    value: Option<String>,
    #[serde(default)]
    headers: Vec<(String, Option<String>)>,
}

/// It applies to the key, the value and the headers of one record.
#[derive(Clone, Copy, Default, Deserialize, serde::Serialize)]
#[serde(rename_all = "lowercase")]
enum Encoding {
    #[default]
    Text,
    Base64,
}

impl Encoding {
    fn of(record: &OwnedRecord) -> Encoding {
        let headers = record.headers.iter().flat_map(|(name, value)| [Some(name), value.as_ref()]);
        let mut parts = [record.key.as_ref(), record.value.as_ref()].into_iter().chain(headers).flatten();
        if parts.all(|part| std::str::from_utf8(part).is_ok()) { Encoding::Text } else { Encoding::Base64 }
    }

    fn encode(self, bytes: &[u8]) -> String {
        match self {
            Encoding::Text => String::from_utf8_lossy(bytes).into_owned(),
            Encoding::Base64 => BASE64.encode(bytes),
        }
    }

    fn decode(self, text: String) -> Result<Vec<u8>, String> {
        match self {
            Encoding::Text => Ok(text.into_bytes()),
            Encoding::Base64 => BASE64.decode(text).map_err(|error| format!("this is not Base64: {error}")),
        }
    }
}

pub fn to_json(topic: &str, partition: i32, offset: i64, record: &OwnedRecord) -> String {
    let encoding = Encoding::of(record);
    let encode = |part: &Option<Vec<u8>>| part.as_deref().map(|bytes| encoding.encode(bytes));
    let headers = record.headers.iter().map(|(name, value)| (encoding.encode(name), encode(value)));
    let line = json!({
        "topic": topic,
        "partition": partition,
        "offset": offset,
        "timestamp": record.timestamp,
        "encoding": encoding,
        "key": encode(&record.key),
        "value": encode(&record.value),
        "headers": Vec::from_iter(headers),
    });
    // JSON allows some characters that a terminal would obey.
    let mut text = String::new();
    for letter in line.to_string().chars() {
        if is_command(letter) {
            text += &format!("\\u{:04x}", u32::from(letter));
        } else {
            text.push(letter);
        }
    }
    text
}

/// Also returns the partition that the line names.
pub fn from_json(line: &[u8]) -> Result<(OwnedRecord, Option<i32>), String> {
    let line: Line = serde_json::from_slice(line).map_err(|error| {
        let why = error.to_string().replace(" line 1 ", " ");
        format!("{why}. A record looks like {{\"key\": \"a\", \"value\": \"b\"}}, alone on its line")
    })?;
    let encoding = line.encoding;
    let decode = |part: Option<String>| part.map(|text| encoding.decode(text)).transpose();
    let header = |(name, value)| Ok((encoding.decode(name)?, decode(value)?));
    let record = OwnedRecord {
        timestamp: line.timestamp,
        key: decode(line.key)?,
        value: decode(line.value)?,
        headers: line.headers.into_iter().map(header).collect::<Result<_, String>>()?,
    };
    Ok((record, line.partition))
}

/// With a `separator`, the key is what comes before its first place in the line.
pub fn from_text(line: &[u8], separator: Option<&str>) -> Result<OwnedRecord, String> {
    let Some(separator) = separator else {
        return Ok(OwnedRecord { value: Some(line.to_vec()), ..OwnedRecord::default() });
    };
    let place = memchr::memmem::find(line, separator.as_bytes());
    let (key, rest) = line.split_at(place.ok_or_else(|| lacks(line, separator))?);
    let value = rest.strip_prefix(separator.as_bytes()).unwrap_or(rest);
    Ok(OwnedRecord { key: Some(key.to_vec()), value: Some(value.to_vec()), ..OwnedRecord::default() })
}

fn lacks(line: &[u8], separator: &str) -> String {
    let advice = if separator.contains('\\') {
        r". --key-separator takes no escapes. In bash or zsh, type a tab as $'\t'"
    } else if line.contains(&b'\t') {
        r", but has a tab. In bash or zsh, type a tab as $'\t'"
    } else {
        ""
    };
    format!("it lacks the separator {separator:?}{advice}")
}

/// What `produce` would read differently from the record's `line` of text.
pub fn lost_in_text(record: &OwnedRecord, line: &[u8], separator: Option<&str>) -> Option<&'static str> {
    if record.value.is_none() {
        return Some("a null value");
    }
    if line.contains(&b'\n') || line.ends_with(b"\r") {
        return Some("a line break");
    }
    let key_length = memchr::memmem::find(line, separator?.as_bytes());
    match &record.key {
        None => Some("a null key"),
        Some(key) => (key_length != Some(key.len())).then_some("the separator in its key"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn json_keeps_each_byte_and_shows_no_control_character() {
        let text = "Müller\n\u{1b}\u{9b}\u{202e}".as_bytes();
        for part in [None, Some(Vec::new()), Some(text.to_vec()), Some(vec![0xff, 0])] {
            let headers = vec![(text.to_vec(), part.clone())];
            let record = OwnedRecord { timestamp: Some(7), key: Some(text.to_vec()), value: part, headers };
            let line = to_json("t", 0, 5, &record);
            assert!(!line.contains(is_command), "{line:?}");
            assert_eq!(from_json(line.as_bytes()), Ok((record, Some(0))));
        }
    }

    #[test]
    fn other_json_is_refused_and_never_becomes_a_null() {
        for line in [r#"{"key": "a"}"#, r#"{"value": "a", "price": 3}"#, r#"{"value": {"a": 1}}"#, "paid 42"]
        {
            assert!(from_json(line.as_bytes()).is_err(), "{line}");
        }
    }
}
