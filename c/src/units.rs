//! Converts times between C and Rust. All functions are pure.
//!
//! Invariant: a negative time is refused. It is usually a deadline that has passed, and must not mean for ever.
#![expect(clippy::disallowed_types, reason = "it only passes on stored times, and reads no clock")]

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use crate::numbers::FOREVER;

pub fn duration(millis: i64) -> Option<Duration> {
    match millis {
        FOREVER => Some(Duration::MAX),
        _ => millis.try_into().ok().map(Duration::from_millis),
    }
}

pub fn unix_millis(time: SystemTime) -> Option<i64> {
    time.duration_since(UNIX_EPOCH).ok()?.as_millis().try_into().ok()
}
