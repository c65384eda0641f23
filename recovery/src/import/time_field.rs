//! `import --time-field`: takes each record's time from a field of its JSON.
//!
//! Invariants: a time never depends on when the import runs, and no time lies before that of an earlier line.

use std::fmt;

use jiff::Timestamp;
use jiff::fmt::rfc2822;
use serde::de::{Deserializer, IgnoredAny, MapAccess, Visitor};
use serde_json::Value;
use stonelog_arguments::time::{parse_at, zone_remark};

use crate::output;

/// A message shows this many characters of a value.
const MOST_SHOWN: usize = 60;
/// A number of nanoseconds has this many digits from 2001 to 2286.
const NANOS_DIGITS: usize = 19;

/// The field that has the times.
pub(super) struct TimeField {
    name: String,
    /// The time and the number of the previous line.
    previous: Option<(Timestamp, u64)>,
    /// Set if the first time names no zone, and the operator's is not UTC.
    pub(super) remark: Option<String>,
}

impl TimeField {
    pub(super) fn new(name: &str) -> TimeField {
        TimeField { name: name.to_string(), previous: None, remark: None }
    }

    /// Returns the time in `json`, in nanoseconds since 1970. `line` is the number of its line.
    pub(super) fn nanos_in(&mut self, json: &[u8], line: u64) -> Result<u64, String> {
        let name = &self.name;
        let text = match find(json, name)? {
            Some(Value::String(text)) => text,
            Some(Value::Number(number)) if number.is_f64() => number.as_f64().unwrap_or_default().to_string(),
            Some(other) => other.to_string(),
            None => return Err(format!("the object has no field {name:?}. Add it, or choose another field")),
        };
        let shown = || text.chars().take(MOST_SHOWN).collect::<String>();
        let time = parse(text.trim()).ok_or_else(|| {
            format!(
                "the field {name:?} is {:?}, which is not a known form of a time. Examples: \
                 2026-01-31T12:00:00Z, '2026-01-31 12:00:00 +0100', 1769860800",
                shown()
            )
        })?;
        let nanos = u64::try_from(time.as_nanosecond())
            .map_err(|_| format!("the time {time} does not lie between 1970 and 2553. Correct it"))?;
        match self.previous.replace((time, line)) {
            Some((previous, previous_line)) if time < previous => {
                return Err(format!(
                    "its time, {time}, lies before that of line {previous_line}, {previous}. Times in a log \
                     never decrease, so sort the lines by time"
                ));
            }
            Some(_) => {}
            None => self.remark = zoneless_remark(name, &text),
        }
        Ok(nanos)
    }
}

fn zoneless_remark(name: &str, text: &str) -> Option<String> {
    let remark = zone_remark(Timestamp::UNIX_EPOCH, &text.replace('/', "-"))?;
    Some(format!("the field \"{}\" {remark}", output::visible(name)))
}

fn parse(text: &str) -> Option<Timestamp> {
    let has_year = text.as_bytes().first_chunk::<4>().is_some_and(|year| year.iter().all(u8::is_ascii_digit));
    let date = || match text.as_bytes().get(4) {
        Some(b'-' | b'/') if has_year => with_year_first(text),
        _ => None,
    };
    text.parse()
        .ok()
        .or_else(|| since_1970(text))
        .or_else(date)
        .or_else(|| rfc2822::DateTimeParser::new().parse_timestamp(text).ok())
        // The access logs of web servers.
        .or_else(|| Timestamp::strptime("%d/%b/%Y:%H:%M:%S %z", text).ok())
}

/// Parses what the command line accepts too. A text that begins with a year is never a relative time.
fn with_year_first(text: &str) -> Option<Timestamp> {
    let text = text.replacen('/', "-", 2);
    let text = match text.rsplit_once(' ') {
        // Go prints the zone's name after its offset.
        Some((rest, name)) if name.bytes().all(|it| it.is_ascii_uppercase()) && has_offset(rest) => rest,
        Some((rest, "GMT" | "Z")) => &format!("{rest} UTC"),
        _ => &text,
    };
    parse_at(Timestamp::UNIX_EPOCH, text).ok()
}

fn has_offset(text: &str) -> bool {
    text.rsplit_once(' ').is_some_and(|(_, last)| last.starts_with(['+', '-']))
}

/// Parses seconds, milliseconds, microseconds or nanoseconds. The number of digits tells them apart.
/// Other lengths are more likely something else, such as 202601311200 or the ticks of .NET.
fn since_1970(text: &str) -> Option<Timestamp> {
    let (whole, fraction) = text.split_once('.').unwrap_or((text, ""));
    let digits = match whole.len() {
        9 => NANOS_DIGITS - 1,
        10 | 13 | 16 | 19 => NANOS_DIGITS,
        _ => return None,
    };
    let padded = format!("{whole}{fraction:0<9}");
    let nanos = padded.get(..digits).filter(|_| padded.bytes().all(|byte| byte.is_ascii_digit()))?;
    Timestamp::from_nanosecond(nanos.parse().ok()?).ok()
}

/// Returns the field `name` of an object.
fn find(json: &[u8], name: &str) -> Result<Option<Value>, String> {
    let mut parser = serde_json::Deserializer::from_slice(json);
    let found = parser.deserialize_map(Field(name)).and_then(|found| parser.end().map(|()| found));
    found.map_err(|error| {
        let advice = "--time-field needs one JSON object on each line";
        match json.trim_ascii_start().first() {
            Some(b'{') => {
                format!(
                    "the JSON is invalid or unfinished at column {}. {advice}, as jq -c prints it",
                    error.column()
                )
            }
            Some(b'[') => format!("this is a JSON array. {advice}, as jq -c '.[]' prints it"),
            _ => format!("this is not a JSON object. {advice}"),
        }
    })
}

/// Keeps one field of an object, so that the others need no memory. A dot can be part of a key, or lead
/// into a nested object.
struct Field<'a>(&'a str);

impl<'de> Visitor<'de> for Field<'_> {
    type Value = Option<Value>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut object: A) -> Result<Option<Value>, A::Error> {
        let mut found = None;
        while let Some(key) = object.next_key::<String>()? {
            let rest = self.0.strip_prefix(&key);
            if rest == Some("") {
                found = Some(object.next_value()?);
            } else if let Some(path) = rest.and_then(|rest| rest.strip_prefix('.')) {
                let outer: Value = object.next_value()?;
                found = found.or(path.split('.').try_fold(&outer, |value, key| value.get(key)).cloned());
            } else {
                object.next_value::<IgnoredAny>()?;
            }
        }
        Ok(found)
    }
}
