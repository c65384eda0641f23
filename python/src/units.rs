//! The plain values in which Python passes times and ranges. All is pure.

use std::ops::Range;
use std::time::{Duration, SystemTime};

/// Python has checked that it is not negative. Infinity means no limit.
pub type Seconds = f64;
/// Since the Unix epoch.
pub type Micros = u64;
pub type Offsets = (u64, u64);

pub fn duration(seconds: Seconds) -> Duration {
    Duration::try_from_secs_f64(seconds).unwrap_or(Duration::MAX)
}

pub fn seconds(time: Duration) -> Seconds {
    if time == Duration::MAX { Seconds::INFINITY } else { time.as_secs_f64() }
}

pub fn time(micros: Micros) -> SystemTime {
    SystemTime::UNIX_EPOCH + Duration::from_micros(micros)
}

pub fn micros(time: SystemTime) -> Micros {
    let since = time.duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
    since.as_micros().try_into().unwrap_or(u64::MAX)
}

pub fn offsets(range: Range<u64>) -> Offsets {
    (range.start, range.end)
}
