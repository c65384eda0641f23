//! The numbers of `stonelog.h`, without their prefix. The header explains them.
//!
//! Invariant: a released number never changes. `tests/test_interface.py` checks both files.

use std::ffi::c_int;

pub const OK: c_int = 0;
pub const NONE: c_int = 1;
pub const STOPPED: c_int = 2;

pub const ERR_OTHER: c_int = -1;
pub const ERR_INTERNAL: c_int = -2;
pub const ERR_MISUSE: c_int = -3;
pub const ERR_INVALID: c_int = -4;
pub const ERR_IO: c_int = -5;
pub const ERR_NO_SPACE: c_int = -6;
pub const ERR_NOT_FOUND: c_int = -7;
pub const ERR_LOCKED: c_int = -8;
pub const ERR_BUSY: c_int = -9;
pub const ERR_CLOSED: c_int = -10;
pub const ERR_POISONED: c_int = -11;
pub const ERR_FORKED: c_int = -12;
pub const ERR_READ_ONLY: c_int = -13;
pub const ERR_TOO_LARGE: c_int = -14;
pub const ERR_NEWER_FORMAT: c_int = -15;
pub const ERR_DAMAGED: c_int = -16;
pub const ERR_UNFINISHED: c_int = -17;
pub const ERR_LOST: c_int = -18;
pub const ERR_REMOVED: c_int = -19;
pub const ERR_BEYOND_END: c_int = -20;
pub const ERR_TRUNCATED: c_int = -21;
pub const ERR_REPLACED: c_int = -22;
pub const ERR_POSITION_MISMATCH: c_int = -23;
pub const ERR_STALE_COMMIT: c_int = -24;
pub const ERR_HELD_BACK: c_int = -25;
pub const ERR_NOT_A_QUEUE: c_int = -26;
pub const ERR_QUEUE_FULL: c_int = -27;
pub const ERR_JOB_EXPIRED: c_int = -28;
pub const ERR_UNANSWERED: c_int = -29;
pub const ERR_INCOMPLETE_BATCH: c_int = -30;

pub const LEVEL_ERROR: c_int = 3;
pub const LEVEL_WARNING: c_int = 4;

pub const FOREVER: i64 = i64::MAX;
pub const UNLIMITED: i64 = i64::MAX;

pub const OPT_CREATE_IF_MISSING: c_int = 1;
pub const OPT_LOCK_TIMEOUT_MS: c_int = 2;
pub const OPT_FILE_MODE: c_int = 3;
pub const OPT_READ_ONLY: c_int = 100;
pub const OPT_DURABILITY: c_int = 101;
pub const OPT_SYNC_INTERVAL_MS: c_int = 102;
pub const OPT_AUTO_REPAIR: c_int = 103;
pub const OPT_SEGMENT_BYTES: c_int = 104;
pub const OPT_MAX_RECORD_BYTES: c_int = 105;
pub const OPT_SAVE_SPACE: c_int = 106;
pub const OPT_BUFFERED_READS: c_int = 107;
pub const OPT_RETAIN_BYTES: c_int = 108;
pub const OPT_RETAIN_MS: c_int = 109;
pub const OPT_RETAIN_RECORDS: c_int = 110;
pub const OPT_RETAIN_HELD_BYTES: c_int = 111;
pub const OPT_RETAIN_HELD_MS: c_int = 112;
pub const OPT_WRITE_THROUGH: c_int = 113;

pub const DURABILITY_ALWAYS: i64 = 10;
pub const DURABILITY_INTERVAL: i64 = 11;
pub const DURABILITY_MANUAL: i64 = 12;

pub const REPAIR_NEVER: i64 = 20;
pub const REPAIR_LOSSLESS: i64 = 21;
pub const REPAIR_ACCEPT_LOSS: i64 = 22;

pub const OPT_SHARED: c_int = 200;
pub const OPT_MAX_BYTES: c_int = 201;
pub const OPT_WHEN_FULL: c_int = 202;
pub const OPT_FULL_TIMEOUT_MS: c_int = 203;
pub const OPT_MAX_ATTEMPTS: c_int = 204;
pub const OPT_TIME_LIMIT_MS: c_int = 205;
pub const OPT_MAX_TRACKED_JOBS: c_int = 206;
pub const OPT_BACKOFF_FIRST_MS: c_int = 207;
pub const OPT_BACKOFF_LONGEST_MS: c_int = 208;

pub const FULL_WAIT: i64 = 30;
pub const FULL_REFUSE: i64 = 31;
pub const FULL_DROP_OLDEST: i64 = 32;

pub const OPT_DELAY_MS: c_int = 300;
pub const OPT_PRIORITY: c_int = 301;
pub const OPT_KEY: c_int = 302;

pub const RECOVERY_CREATED: u32 = 1;
pub const RECOVERY_NOT_CLOSED: u32 = 2;
pub const RECOVERY_CUT: u32 = 4;
pub const RECOVERY_REPAIRED: u32 = 8;
pub const RECOVERY_LOST_RECORDS: u32 = 16;
pub const RECOVERY_UNCERTAIN_END: u32 = 32;
pub const RECOVERY_LOST_CONSUMERS: u32 = 64;

pub const STAT_WAITING: usize = 0;
pub const STAT_DELAYED: usize = 1;
pub const STAT_RUNNING: usize = 2;
pub const STAT_FAILED: usize = 3;
pub const STAT_DROPPED: usize = 4;
pub const STAT_LOST: usize = 5;
pub const STAT_UNCOUNTED_LOSSES: usize = 6;
pub const STAT_OLDEST_MS: usize = 7;
pub const STAT_OLDEST_DUE_MS: usize = 8;
pub const STAT_TAKING_PROCESSES: usize = 9;

pub const IDENTITY_SIZE: usize = 33;

pub const JOBS_ALL: c_int = 40;
pub const JOBS_FAILED: c_int = 41;
