//! Tests Stonelog in ordinary programs. Such programs change their directory, fork, or run out of
//! file handles. Such programs also use filesystems that lack a feature. Each module tests one
//! situation.
//!
//! Some tests affect the whole process. So each of these tests runs in its own process (`alone`).
//! Other tests need a certain filesystem, and create it ([`filesystem`]). If the machine does not
//! allow this, the test reports that it was skipped.

#![allow(clippy::redundant_closure, reason = "the type of its closure tells which test calls")]

mod busy;
mod dropped;
mod expiry;
mod failed_index;
mod failing_device;
mod false_sync;
mod file_handles;
mod filesystem;
mod forked;
mod full_and_damaged;
mod full_disk;
mod hung_disk;
mod idle_reader;
mod killed_often;
mod locked;
mod many_logs;
mod maps;
mod moved_directory;
#[cfg(unix)]
mod moved_journal;
mod no_fallocate;
mod no_log_yet;
mod permissions;
mod prepared_directory;
mod queue;
mod queue_warnings;
mod reading;
mod removed_directory;
mod shared_queue;
mod small_disks;
mod ten_minutes;
mod unsynced_directories;
mod warnings;
