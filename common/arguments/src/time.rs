//! Parses times, such as `2026-01-31T12:00:00Z`, `2026-01-31`, or `2h ago`.
//!
//! Invariant: a time without a time zone is in UTC.

use jiff::civil::DateTime;
use jiff::tz::TimeZone;
use jiff::{SignedDuration, Span, Timestamp};

/// A remark if the operator may have meant `text` as local time. It follows the name of the option.
pub fn zone_remark(now: Timestamp, text: &str) -> Option<String> {
    let time = zoneless(now, TimeZone::UTC, text.trim()).and(parse_at(now, text).ok())?;
    let local = TimeZone::system().to_offset(time).seconds();
    let (sign, minutes) = (if local < 0 { '-' } else { '+' }, local.abs() / 60);
    let zone = format!("{sign}{:02}{:02}", minutes / 60, minutes % 60);
    (local != 0)
        .then(|| format!("has no time zone, so it means {time} (UTC). For local time, end it with ' {zone}'"))
}

/// The time that `text` means at the time `now`.
pub fn parse_at(now: Timestamp, text: &str) -> Result<Timestamp, String> {
    let text = text.trim();
    if text == "now" {
        return Ok(now);
    }
    if let Ok(time) = text.parse::<Timestamp>() {
        return Ok(time);
    }
    let (date, zone) = text
        .rsplit_once(' ')
        .and_then(|(date, end)| Some((date, zone(end)?)))
        .unwrap_or((text, TimeZone::UTC));
    if let Some(time) = zoneless(now, zone.clone(), date.trim_end()) {
        return zone.to_timestamp(time).map_err(|error| error.to_string());
    }
    if let Some(time) = since_1970(text) {
        return Ok(time);
    }
    // "2h" means the same as "2h ago".
    let span = text.parse::<Span>().map_err(|_| {
        "not a time. Examples: 2026-01-31T12:00:00Z, '2026-01-31 12:00 +0100', yesterday, '2h ago', 1769860800".to_string()
    })?;
    let past =
        now.to_zoned_datetime(TimeZone::UTC).checked_sub(span.abs()).map_err(|error| error.to_string())?;
    Ok(past.timestamp())
}

/// Parses a date, or a date and a time, that names no zone. `today` is the day in `zone`.
fn zoneless(now: Timestamp, zone: TimeZone, text: &str) -> Option<DateTime> {
    let today = zone.to_datetime(now).date();
    match text {
        "today" => Some(today.into()),
        "yesterday" => today.yesterday().ok().map(DateTime::from),
        // The parser of `DateTime` would ignore these zones.
        _ if text.contains('[') || text.parse::<Timestamp>().is_ok() => None,
        _ => text.parse().ok(),
    }
}

/// Parses `UTC`, `+0100` or `-05:00`.
fn zone(text: &str) -> Option<TimeZone> {
    if text.eq_ignore_ascii_case("UTC") {
        return Some(TimeZone::UTC);
    }
    let midnight: Timestamp =
        format!("1970-01-01T00:00{text}").parse().ok().filter(|_| text.starts_with(['+', '-']))?;
    let seconds = i32::try_from(-midnight.as_second()).ok()?;
    jiff::tz::Offset::from_seconds(seconds).ok().map(TimeZone::fixed)
}

/// Parses seconds or milliseconds since 1970. The number of digits tells them apart, for all times
/// from 1973 to 2286. A number of another length is more likely a mistake.
fn since_1970(text: &str) -> Option<Timestamp> {
    let whole = text.split('.').next().filter(|whole| whole.bytes().all(|byte| byte.is_ascii_digit()))?;
    let unit = match whole.len() {
        9 | 10 => "s",
        12 | 13 => "ms",
        _ if text == "0" => "s",
        _ => return None,
    };
    Timestamp::UNIX_EPOCH.checked_add(format!("{text}{unit}").parse::<SignedDuration>().ok()?).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn common_time_formats_are_parsed() {
        let now: Timestamp = "2026-03-31T12:00:00Z".parse().unwrap();
        for (text, expected) in [
            ("now", "2026-03-31T12:00:00Z"),
            ("2026-01-31T12:00:00Z", "2026-01-31T12:00:00Z"),
            ("2026-01-31T12:00:00.25+02:00", "2026-01-31T10:00:00.25Z"),
            ("2026-01-31 12:00", "2026-01-31T12:00:00Z"),
            ("2026-01-31T12:00:01", "2026-01-31T12:00:01Z"),
            ("2026-01-31", "2026-01-31T00:00:00Z"),
            ("20260131", "2026-01-31T00:00:00Z"),
            ("2026-01-31 12:00 UTC", "2026-01-31T12:00:00Z"),
            ("2026-01-31 UTC", "2026-01-31T00:00:00Z"),
            ("2026-01-31 12:00:00 +0100", "2026-01-31T11:00:00Z"),
            ("2026-01-31T12:00 -05:30", "2026-01-31T17:30:00Z"),
            ("today", "2026-03-31T00:00:00Z"),
            ("yesterday", "2026-03-30T00:00:00Z"),
            ("today +1300", "2026-03-31T11:00:00Z"),
            ("0", "1970-01-01T00:00:00Z"),
            ("1769860800", "2026-01-31T12:00:00Z"),
            ("1769860800.5", "2026-01-31T12:00:00.5Z"),
            ("1769860800250", "2026-01-31T12:00:00.25Z"),
            ("2h ago", "2026-03-31T10:00:00Z"),
            ("2h", "2026-03-31T10:00:00Z"),
            ("90 minutes ago", "2026-03-31T10:30:00Z"),
            ("1 day 2 hours ago", "2026-03-30T10:00:00Z"),
            ("3 days ago", "2026-03-28T12:00:00Z"),
            ("1 month ago", "2026-02-28T12:00:00Z"),
        ] {
            assert_eq!(parse_at(now, text).unwrap(), expected.parse().unwrap(), "{text}");
        }
        for text in [
            "",
            "12",
            "17698608002",
            "2026-01-31 12:00 CET",
            "2026-01-31T12:00+02:00 UTC",
            "2026-01-31T12:00[Europe/Paris]",
            "2026-13-01",
            "20000 years ago",
        ] {
            assert!(parse_at(now, text).is_err(), "{text}");
        }
    }
}
