//! Tests of the replicated log, from its storage to whole clusters.
#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::panic,
    clippy::indexing_slicing,
    clippy::cast_possible_truncation,
    clippy::disallowed_methods,
    reason = "tests fail by panic, and work on real files"
)]

mod backups;
mod cluster;
mod large;
mod mending;
mod nodes;
mod planning;
mod repairs;
mod simulation;
mod storage;

/// Chooses the size of a long search. `STONELOG_FULL=1` selects the full size.
fn sized<T>(usual: T, full: T) -> T {
    if std::env::var_os("STONELOG_FULL").is_some_and(|value| value == "1") { full } else { usual }
}
