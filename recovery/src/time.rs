//! Parses times on the command line, such as `2026-01-31T12:00:00Z`, `2026-01-31`, or `2h ago`.
//!
//! Invariant: a time without a time zone is in UTC. All output uses UTC too.

#![expect(clippy::disallowed_types, reason = "only parses times. `Disk::now_nanos` reads the clock")]

use std::time::Duration;
use std::time::SystemTime;

use jiff::{Span, Timestamp};
use stonelog::disk::{Disk, OsDisk};
use stonelog_arguments::time::{parse_at, zone_remark};

use crate::output::Output;

/// A time from the command line.
#[derive(Debug, Clone)]
pub(crate) struct Moment {
    pub(crate) time: SystemTime,
    remark: Option<String>,
}

impl Moment {
    /// Returns the time of `option`. Remarks on a time that the operator may have meant as local.
    pub(crate) fn take(&self, option: &str, output: &mut Output) -> SystemTime {
        if let Some(remark) = &self.remark {
            output.remark(&format!("{option} {remark}"));
        }
        self.time
    }
}

pub(crate) fn now() -> SystemTime {
    SystemTime::UNIX_EPOCH + Duration::from_nanos(OsDisk.now_nanos())
}

/// Formats a time as RFC 3339 in UTC, to the nanosecond.
pub(crate) fn exact(time: SystemTime) -> Option<String> {
    Timestamp::try_from(time).ok().map(|time| format!("{time:.9}"))
}

/// Parses a time for clap.
pub(crate) fn parse(text: &str) -> Result<Moment, String> {
    let now = Timestamp::UNIX_EPOCH + Duration::from_nanos(OsDisk.now_nanos());
    let time = SystemTime::try_from(parse_at(now, text)?).map_err(|error| error.to_string())?;
    Ok(Moment { time, remark: zone_remark(now, text) })
}

/// Parses an age for clap, such as `30d`, `12h` or `forever`.
pub(crate) fn parse_age(text: &str) -> Result<Duration, String> {
    if text.trim() == "forever" {
        return Ok(Duration::MAX);
    }
    text.trim()
        .parse::<Span>()
        .map_err(|_| "not an age. Examples: 12h, 30d, '3 months', forever".to_string())?;
    let now = Timestamp::UNIX_EPOCH + Duration::from_nanos(OsDisk.now_nanos());
    Ok(now.duration_since(parse_at(now, text)?).unsigned_abs())
}

/// Parses a length of time for clap. A day has 24 hours.
pub(crate) fn parse_duration(text: &str) -> Result<Duration, &'static str> {
    let days = jiff::SpanRelativeTo::days_are_24_hours();
    let time =
        text.parse::<jiff::Span>().and_then(|span| span.to_duration(days)).and_then(Duration::try_from);
    time.map_err(|_| "give a time in weeks or a smaller unit, such as 90s, 2h or 7d")
}
