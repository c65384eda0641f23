//! Puts the library's messages into the terms of C, and has a text for each result. All functions are pure.
//!
//! Invariant: a message names only what the header has. A name changes only as a whole word, so paths stay.

use std::ffi::{CStr, CString, c_char, c_int};

use crate::numbers::*;

/// The advice of the library, and what a user of C can type instead. They apply in this order.
const PHRASES: [(&str, &str); 14] = [
    ("call Log::open or Queue::open", "open it for writing, with STONELOG_OPT_CREATE_IF_MISSING"),
    ("which Log::readable_from gives", "which a reader does by itself"),
    ("all use the queue's option shared, or a log's Appender", "all use a queue with STONELOG_OPT_SHARED"),
    ("drop this handle", "free this handle"),
    ("Durability::Always", "STONELOG_DURABILITY_ALWAYS"),
    ("AutoRepair::AcceptLoss", "STONELOG_REPAIR_ACCEPT_LOSS"),
    (" Options::", " "),
    (" Log::", " stonelog_log_"),
    ("option max_jobs: it is", "the argument `max_jobs` is"),
    ("option max_bytes: it is 0, so the batch", "the argument `max_bytes` is 0, so the batch"),
    ("option ids:", "the argument `ids` is wrong:"),
    ("option retention: max_held_bytes and max_held_age", "STONELOG_OPT_RETAIN_HELD_BYTES and _HELD_MS"),
    ("set max_bytes, max_age or max_records", "set STONELOG_OPT_RETAIN_BYTES, _RETAIN_MS or _RETAIN_RECORDS"),
    ("all extend", "all stonelog_job_extend"),
];

/// These are usual words too, so they change only after "option".
const PLAIN_OPTIONS: [(&str, &str); 5] = [
    ("shared", "STONELOG_OPT_SHARED"),
    ("key", "STONELOG_OPT_KEY"),
    ("delay", "STONELOG_OPT_DELAY_MS"),
    ("durability", "STONELOG_OPT_DURABILITY"),
    ("backoff", "STONELOG_OPT_BACKOFF_FIRST_MS and _LONGEST_MS"),
];

const NAMES: [(&str, &str); 13] = [
    ("lock_timeout", "STONELOG_OPT_LOCK_TIMEOUT_MS"),
    ("open_read_only", "STONELOG_OPT_READ_ONLY"),
    ("max_record_bytes", "STONELOG_OPT_MAX_RECORD_BYTES"),
    ("segment_bytes", "STONELOG_OPT_SEGMENT_BYTES"),
    ("write_through", "STONELOG_OPT_WRITE_THROUGH"),
    ("max_bytes", "STONELOG_OPT_MAX_BYTES"),
    ("max_attempts", "STONELOG_OPT_MAX_ATTEMPTS"),
    ("max_tracked_jobs", "STONELOG_OPT_MAX_TRACKED_JOBS"),
    ("time_limit", "STONELOG_OPT_TIME_LIMIT_MS"),
    ("truncate_front", "stonelog_log_truncate_front"),
    ("truncate_back", "stonelog_log_truncate_back"),
    ("retry_failed", "stonelog_queue_retry_failed"),
    ("discard_failed", "stonelog_queue_discard_failed"),
];

/// Any text, with its NULs made visible.
pub fn text_for_c(text: &str) -> CString {
    CString::new(text.replace('\0', "\\0")).unwrap_or_default()
}

pub fn message_for_c(message: &str) -> CString {
    let message = PHRASES.iter().fold(message.to_string(), |message, (rust, c)| message.replace(rust, c));
    let mut reworded = String::new();
    for piece in message.split_inclusive(' ') {
        let (word, punctuation) = piece.split_at(piece.trim_end_matches([' ', '.', ',', ':']).len());
        let plain: &[_] = if reworded.ends_with("option ") { &PLAIN_OPTIONS } else { &[] };
        let name = NAMES.iter().chain(plain).find(|(rust, _)| *rust == word);
        reworded.push_str(name.map_or(word, |(_, c)| c));
        reworded.push_str(punctuation);
    }
    text_for_c(&reworded)
}

fn text_of(result: c_int) -> &'static CStr {
    match result {
        OK => c"success",
        NONE => c"there is no record, job or range",
        STOPPED => c"the queue is stopped",
        ERR_OTHER => c"an error without a code of its own",
        ERR_INTERNAL => c"Stonelog has a bug",
        ERR_MISUSE => c"the call breaks a rule of stonelog.h",
        ERR_INVALID => c"an option or an argument has a bad value",
        ERR_IO => c"a call to the system has failed",
        ERR_NO_SPACE => c"the disk is full",
        ERR_NOT_FOUND => c"the directory has no log or queue",
        ERR_LOCKED => c"another writer has the log or queue open",
        ERR_BUSY => c"another process kept changing the files",
        ERR_CLOSED => c"the log or queue is closed",
        ERR_POISONED => c"an earlier write or sync has failed",
        ERR_FORKED => c"the handle belongs to the parent process",
        ERR_READ_ONLY => c"the log accepts no changes",
        ERR_TOO_LARGE => c"the record, job, batch or name is too large",
        ERR_NEWER_FORMAT => c"a later release has written the files",
        ERR_DAMAGED => c"the files are damaged",
        ERR_UNFINISHED => c"a repair or a backup is unfinished",
        ERR_LOST => c"a repair has given up the record",
        ERR_REMOVED => c"the offset is before the first record",
        ERR_BEYOND_END => c"the offset is beyond the readable records",
        ERR_TRUNCATED => c"records that were already read have been removed",
        ERR_REPLACED => c"the path now names another log",
        ERR_POSITION_MISMATCH => c"the position is from another history of the log",
        ERR_STALE_COMMIT => c"another handle has committed for this consumer",
        ERR_HELD_BACK => c"a consumer still needs the records",
        ERR_NOT_A_QUEUE => c"the directory has a plain log",
        ERR_QUEUE_FULL => c"the queue is full",
        ERR_JOB_EXPIRED => c"the job has exceeded its time limit",
        ERR_UNANSWERED => c"the process that serves the queue has not answered",
        ERR_INCOMPLETE_BATCH => c"the records do not certainly form a whole batch",
        _ => c"an unknown result",
    }
}

#[unsafe(no_mangle)]
extern "C" fn stonelog_strerror(result: c_int) -> *const c_char {
    text_of(result).as_ptr()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_change_but_paths_and_usual_words_do_not() {
        for (rust, c) in [
            (
                "option max_bytes: raise max_bytes.",
                "option STONELOG_OPT_MAX_BYTES: raise STONELOG_OPT_MAX_BYTES.",
            ),
            ("option key: a key in /max_bytes", "option STONELOG_OPT_KEY: a key in /max_bytes"),
            ("raise Options::segment_bytes", "raise STONELOG_OPT_SEGMENT_BYTES"),
            ("Call extend, or a\0", "Call stonelog_job_extend, or a\\0"),
        ] {
            assert_eq!(message_for_c(rust).to_str(), Ok(c));
        }
    }
}
