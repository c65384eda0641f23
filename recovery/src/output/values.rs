//! Formats numbers, times and bytes as text.
//!
//! Bytes from a log can contain terminal control codes. Always escape them before printing.

use std::borrow::Cow;
use std::ops::Range;
use std::path::{MAIN_SEPARATOR, MAIN_SEPARATOR_STR, Path};
use std::time::Duration;

use jiff::Timestamp;
use jiff::tz::Offset;
use serde::Serialize;
use stonelog::internals::names;
pub(crate) use stonelog::internals::{count, records, uuid};

use super::escaped;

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

/// Escapes each name in `path`. The separators stay as they are, though Windows uses a backslash.
pub(crate) fn escaped_path(path: &Path) -> String {
    let bytes = path.as_os_str().as_encoded_bytes();
    let names = bytes.split(|byte| char::from(*byte) == MAIN_SEPARATOR);
    names.map(escaped).collect::<Vec<_>>().join(MAIN_SEPARATOR_STR)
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
    fn a_path_keeps_its_separators() {
        let path = Path::new("copy").join("new\nline");
        let expected = if cfg!(windows) { r"copy\new\nline" } else { r"copy/new\nline" };
        assert_eq!(escaped_path(&path), expected);
    }
}
