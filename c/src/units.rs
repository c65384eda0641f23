//! Converts times between C and Rust. All functions are pure.
//!
//! Invariant: a negative time is refused. It is usually a deadline that has passed, and must not mean for ever.

use std::time::Duration;

use crate::numbers::FOREVER;

pub fn duration(millis: i64) -> Option<Duration> {
    match millis {
        FOREVER => Some(Duration::MAX),
        _ => millis.try_into().ok().map(Duration::from_millis),
    }
}
