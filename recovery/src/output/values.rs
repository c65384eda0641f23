//! Formats numbers, times and bytes as text.
//!
//! Bytes from a log can contain terminal control codes. Always escape them before printing.

use std::borrow::Cow;
use std::fmt::Write as _;
use std::ops::Range;
use std::path::{MAIN_SEPARATOR, MAIN_SEPARATOR_STR, Path};
use std::time::Duration;

use jiff::Timestamp;
use jiff::tz::Offset;
use serde::Serialize;
use stonelog::internals::names;
pub(crate) use stonelog::internals::{count, records, uuid};

/// `text` with a capital first letter.
pub(crate) fn capital(text: &str) -> String {
    let mut letters = text.chars();
    letters
        .next()
        .map(|first| first.to_uppercase().collect::<String>() + letters.as_str())
        .unwrap_or_default()
}

/// Returns the text "all records below offset `end` are durable, because `proof`". If `proof`
/// already contains the words "all records below offset `end`", returns only `proof`.
pub(crate) fn durable(end: u64, proof: &str) -> String {
    let records = format!("all records below offset {end}");
    if proof.contains(&records) {
        proof.to_string()
    } else {
        format!("{records} are durable, because {proof}")
    }
}

/// Formats a size, for example "512 B" or "1.5 MiB". It rounds down, as the manual shows, whereas
/// `bytesize` and `indicatif` round to the nearest.
pub(crate) fn bytes(number: u64) -> String {
    const UNITS: [&str; 6] = ["KiB", "MiB", "GiB", "TiB", "PiB", "EiB"];
    if number < 1024 {
        return format!("{number} B");
    }
    let mut tenths = u128::from(number) * 10 / 1024;
    let mut units = UNITS.iter();
    let mut unit = units.next();
    while tenths >= 10_240
        && let Some(next) = units.next()
    {
        tenths /= 1024;
        unit = Some(next);
    }
    format!("{}.{} {}", tenths / 10, tenths % 10, unit.unwrap_or(&"B"))
}

/// Formats a time as RFC 3339 in UTC. `millis` is the number of milliseconds since the Unix epoch.
pub(crate) fn time(millis: u64) -> String {
    // A damaged file can have any time, and jiff ends with the year 9999. The calendar repeats itself.
    const FOUR_CENTURIES: u64 = 146_097 * 86_400_000;
    let time =
        Offset::UTC.to_datetime(Timestamp::UNIX_EPOCH + Duration::from_millis(millis % FOUR_CENTURIES));
    let year = u64::from(time.year().unsigned_abs()) + millis / FOUR_CENTURIES * 400;
    format!("{year}-{}", time.strftime("%m-%dT%H:%M:%S%.3fZ"))
}

/// Escapes the control characters in `text`.
pub(crate) fn visible(text: &str) -> Cow<'_, str> {
    if !text.chars().any(names::is_hidden) {
        return Cow::Borrowed(text);
    }
    let escape = |character: char| match names::is_hidden(character) {
        true => character.escape_default().to_string(),
        false => character.to_string(),
    };
    Cow::Owned(text.chars().map(escape).collect())
}

/// Escapes the control characters above U+001F, because serde does not escape them. The result is
/// still valid JSON, because these characters occur only inside strings.
pub(super) fn json(text: &str) -> Cow<'_, str> {
    let is_hidden = |character: char| character >= ' ' && names::is_hidden(character);
    if !text.chars().any(is_hidden) {
        return Cow::Borrowed(text);
    }
    let escape = |character: char| match is_hidden(character) {
        true => format!("\\u{:04x}", u32::from(character)),
        false => character.to_string(),
    };
    Cow::Owned(text.chars().map(escape).collect())
}

/// Whether the character can move the cursor, end the line, or reorder the text after it.
fn harms_terminal(character: char) -> bool {
    // Many scripts need these to join letters, or to part words.
    let is_spelling = matches!(character, '\u{200b}'..='\u{200d}');
    let is_arabic_letter_mark = character == '\u{61c}';
    names::is_hidden(character) && !is_spelling || is_arabic_letter_mark
}

/// Converts bytes to one line of text. Escapes invalid UTF-8, and what can harm a terminal.
pub(crate) fn escaped(bytes: &[u8]) -> String {
    let mut text = String::with_capacity(bytes.len());
    for chunk in bytes.utf8_chunks() {
        for character in chunk.valid().chars() {
            // Escape backslashes, so that literal data never looks like an escape sequence.
            if character == '\\' || harms_terminal(character) {
                text.extend(character.escape_debug())
            } else {
                text.push(character)
            }
        }
        for byte in chunk.invalid() {
            let _ = write!(text, "\\x{byte:02x}");
        }
    }
    text
}

/// Escapes each name in `path`. The separators stay as they are, though Windows uses a backslash.
pub(crate) fn escaped_path(path: &Path) -> String {
    let bytes = path.as_os_str().as_encoded_bytes();
    let names = bytes.split(|byte| char::from(*byte) == MAIN_SEPARATOR);
    names.map(escaped).collect::<Vec<_>>().join(MAIN_SEPARATOR_STR)
}

/// Returns plain text as it is, and escapes anything that could disturb a terminal.
pub(crate) fn for_terminal(bytes: &[u8]) -> Cow<'_, str> {
    match std::str::from_utf8(bytes) {
        Ok(text) if !text.chars().any(|it| it != '\t' && harms_terminal(it)) => Cow::Borrowed(text),
        _ => Cow::Owned(escaped(bytes)),
    }
}

/// Formats bytes in the same way as `hexdump -C`.
pub(crate) fn hexdump(bytes: &[u8]) -> Vec<String> {
    let lines = bytes.chunks(16).enumerate().map(|(number, row)| {
        let mut line = format!("{:08x} ", number * 16);
        for index in 0..16 {
            if index % 8 == 0 {
                line.push(' ');
            }
            let _ = match row.get(index) {
                Some(byte) => write!(line, "{byte:02x} "),
                None => write!(line, "   "),
            };
        }
        let shown =
            |byte: &u8| if byte.is_ascii_graphic() || *byte == b' ' { char::from(*byte) } else { '.' };
        line.push_str(" |");
        line.extend(row.iter().map(shown));
        line.push('|');
        line
    });
    lines.chain([format!("{:08x}", bytes.len())]).collect()
}

/// A range in JSON.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
pub(crate) struct Span {
    pub(crate) start: u64,
    pub(crate) end: u64,
}

impl From<&Range<u64>> for Span {
    fn from(range: &Range<u64>) -> Span {
        Span { start: range.start, end: range.end }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn timestamps_are_formatted_as_calendar_dates() {
        assert_eq!(time(0), "1970-01-01T00:00:00.000Z");
        assert_eq!(time(951_782_400_000), "2000-02-29T00:00:00.000Z");
        assert_eq!(time(1_709_251_199_999), "2024-02-29T23:59:59.999Z");
        assert_eq!(time(4_107_542_400_000), "2100-03-01T00:00:00.000Z");
        assert_eq!(time(1_735_689_599_000), "2024-12-31T23:59:59.000Z");
        // A damaged file can contain any timestamp, so even `u64::MAX` must work.
        assert!(time(u64::MAX).starts_with("584556019-"));
    }

    #[test]
    fn sizes_are_short() {
        assert_eq!(bytes(1023), "1023 B");
        assert_eq!(bytes(1024), "1.0 KiB");
        assert_eq!(bytes(1_572_864), "1.5 MiB");
        assert_eq!(bytes(u64::MAX), "15.9 EiB");
    }

    #[test]
    fn nothing_reaches_a_terminal_unescaped() {
        assert_eq!(escaped("grün \"5\" \\\n\u{1b}[2J".as_bytes()), "grün \"5\" \\\\\\n\\u{1b}[2J");
        assert_eq!(escaped(b"ab\xffc\x80"), "ab\\xffc\\x80");
    }

    #[test]
    fn a_path_keeps_its_separators() {
        let path = Path::new("copy").join("new\nline");
        let expected = if cfg!(windows) { r"copy\new\nline" } else { r"copy/new\nline" };
        assert_eq!(escaped_path(&path), expected);
    }

    #[test]
    fn hexdump_uses_the_canonical_format() {
        let lines = hexdump(b"0123456789abcdef\x00!");
        assert_eq!(
            lines,
            [
                "00000000  30 31 32 33 34 35 36 37  38 39 61 62 63 64 65 66  |0123456789abcdef|",
                "00000010  00 21                                             |.!|",
                "00000012",
            ]
        );
    }
}
