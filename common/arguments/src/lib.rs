//! The arguments that `log-repair` and `stonelogd` must read alike. This crate promises no API.

#[cfg(feature = "storage")]
pub mod storage;
pub mod time;
