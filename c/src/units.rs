//! Converts times and texts between C and Rust. All functions are pure.
//!
//! Invariant: a negative time is refused. It is usually a deadline that has passed, and must not mean for ever.

use std::ffi::CString;
use std::time::Duration;

use crate::numbers::FOREVER;

/// The advice of the library, and what a user of C can type instead. They apply in this order.
const TERMS: [(&str, &str); 10] = [
    ("call Log::open or Queue::open", "open it for writing, with STONELOG_OPT_CREATE_IF_MISSING"),
    ("which Log::readable_from gives", "which a reader does by itself"),
    ("use open_read_only", "use STONELOG_OPT_READ_ONLY"),
    ("wait with lock_timeout", "wait with STONELOG_OPT_LOCK_TIMEOUT_MS"),
    ("all use the queue's option shared, or a log's Appender", "all use a queue with STONELOG_OPT_SHARED"),
    ("drop this handle", "free this handle"),
    ("Durability::Always", "STONELOG_DURABILITY_ALWAYS"),
    ("Options::max_record_bytes", "STONELOG_OPT_MAX_RECORD_BYTES"),
    ("Options::segment_bytes", "STONELOG_OPT_SEGMENT_BYTES"),
    (" Log::", " stonelog_log_"),
];

pub fn duration(millis: i64) -> Option<Duration> {
    match millis {
        FOREVER => Some(Duration::MAX),
        _ => millis.try_into().ok().map(Duration::from_millis),
    }
}

pub fn message_for_c(message: &str) -> CString {
    let without_nul = message.replace('\0', "\\0");
    let reworded = TERMS.iter().fold(without_nul, |message, (rust, c)| message.replace(rust, c));
    CString::new(reworded).unwrap_or_default()
}
