//! Kills a real process with `kill -9` in every phase of its work. Some tests also fill the disk,
//! or simulate a power cut.
//!
//! The parent process starts this test binary again, as a child process. The child works on a log.
//! Before each call on the log, the child announces the call through a pipe. The child also reports
//! each acknowledgement through the pipe. The messages in the pipe survive the kill.
//!
//! After the kill, the parent opens the log and checks these promises:
//!
//! - G1: every acknowledged record is at its offset, unless a later truncation removed it;
//! - G2: there are no gaps, each thread's records are in order, and each record was submitted;
//! - G3: for each batch, either all records exist or no records exist;
//! - G4: no acknowledged truncation was undone, and nothing else was truncated;
//! - G7: once the log has returned a record after a kill, it returns this record after every later
//!   kill;
//! - G10: the log reports a full disk, and continues when there is space;
//! - acknowledged named values exist.
//!
//! There are three kinds of failure:
//!
//! - [`rounds`]: the process gets SIGKILL. The page cache survives, so these tests do not notice a
//!   missing sync.
//! - [`full_disk`]: the process gets SIGKILL on a filesystem without free space.
//! - [`power`]: the filesystem stops and loses unsynced data, as in a power cut. [`journal`] does that
//!   to many logs that share their syncs.
//!
//! [`write_through`] has its own child, whose appends must survive a kill without a sync. `filesystems`
//! gives it all three kinds of failure, on each filesystem.
//!
//! These tests do not cover torn or reordered sectors. The tests in `tests/invariants/worlds` cover such
//! sectors with a simulated disk. The tests in [`full_disk`] and [`power`] need a mount namespace.
//! If the machine does not allow mounts, these tests are skipped with a message.
//!
//! `.ci/search 10 kills` runs more rounds. The `#[ignore]` tests in [`rounds`] run for ten minutes on
//! each filesystem. `STONELOG_SEED` repeats the random choices of a run, but not its timing.
//!
//! `STONELOG_SMALL_DISK` can contain the path of a small filesystem. The tests fill this
//! filesystem. If a test fails, its files are kept.

mod check;
mod child;
#[cfg(target_os = "linux")]
mod filesystems;
mod full_disk;
mod holder;
mod journal;
mod machine;
mod model;
mod parent;
mod phase;
mod power;
mod record;
mod rounds;
mod said;
mod scratch;
mod small_disk;
mod write_through;

#[test]
#[ignore = "the child process of the other tests; does nothing by itself"]
fn child() {
    child::main();
}
