//! Small programs, each with one crash bug, and each with a twin that lacks it. The benchmark `crash_tests`
//! runs them too.
//!
//! Several kinds are from "All File Systems Are Not Created Equal" (Pillai and others, OSDI 2014), whose
//! tool is ALICE. Invariant: the twins differ only where they ask for their `Version`, and share their check.

pub mod faults;
pub mod files;
pub mod logs;
pub mod model;

use std::error::Error;
use std::io::{self, Read, Write};
use std::path::Path;

use stonelog::disk::sim::{CrashFailure, CrashReport, CrashTest};
use stonelog::disk::{Disk, File, OpenMode};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Version {
    Buggy,
    Correct,
}

pub type Outcome = Result<CrashReport, CrashFailure>;
pub type Sample = fn(&CrashTest, Version) -> Outcome;
pub type Checked = Result<(), Box<dyn Error>>;

/// Calls a macro with each program, and with a text that the explanation of its bug must contain.
macro_rules! each_sample {
    ($macro:ident) => {
        $macro! {
            files::rename_without_file_sync "state: a write within bytes 0..",
            files::rename_without_directory_sync "state: the rename from state.new",
            files::new_file_without_directory_sync "orders: its creation",
            files::overwrite_in_place "set_length state, 0 bytes",
            files::append_without_checksum "orders: sectors of a write",
            files::repeated_fsync "even if a later sync succeeds",
            files::short_write_ignored "wrote only",
            files::append_after_a_torn_record "The disk was full",
            files::pointer_before_its_data "data: a write within bytes 0..",
            files::removal_before_the_new_name "merged: its creation",
            files::sync_before_flush "orders: a write within bytes 0..",
            files::restart_rewrites_in_place "stopped the first restart",
            files::restart_trusts_the_cache "A kill stopped the program",
            faults::file_ends_inside_a_header "It wrote only 1 of its bytes",
            faults::file_ends_inside_a_checksum "of its bytes, and the next write got the error",
            faults::append_error_ignored "is lost",
            faults::rename_error_ignored "rename state.new to state (failed",
            faults::removal_error_ignored "remove session (failed)",
            faults::read_error_taken_for_the_end "A call of the restart met an I/O error: read orders",
            faults::open_error_taken_for_a_missing_file "A call of the restart met an I/O error: open state",
            faults::compaction_on_a_full_disk "stopped the first restart",
            faults::length_not_repeated_after_a_failed_sync "even if a later sync succeeds",
            model::found_file_is_not_synced "The restart passed, and the program resumed",
            model::resumed_after_a_torn_record "stopped the resumed program",
            model::garbage_in_the_tail "nobody ordered",
            model::overwrite_across_two_sectors "A power cut",
            model::only_both_ends_are_checked "sectors of a write",
            model::directory_renamed_too_early "its creation",
            model::directory_removed_without_sync "its removal",
            model::restart_loops_over_zeros "seems to loop for ever",
            logs::promise_before_sync "order 0 is lost",
            logs::two_logs_out_of_step "a shipment has no order",
            logs::consumer_commits_too_early "an order is never billed",
            logs::truncation_before_its_snapshot "has no snapshot",
            logs::replay_applied_twice "stopped the first restart",
            logs::ack_before_the_next_job "is in neither queue",
            logs::journal_ticket_ignored "is lost",
        }
    };
}
pub(crate) use each_sample;

pub fn root() -> &'static Path {
    Path::new("/")
}

/// The bytes of a file, or `None` if it does not exist.
pub fn read(disk: &dyn Disk, name: &str) -> io::Result<Option<Vec<u8>>> {
    let mut file = match File::open(disk, name, OpenMode::Read) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        opened => opened?,
    };
    let mut bytes = Vec::new();
    file.read_to_end(&mut bytes)?;
    Ok(Some(bytes))
}

/// Creates a file with a durable name.
pub fn create(disk: &dyn Disk, name: &str) -> io::Result<File> {
    let file = File::create(disk, name)?;
    disk.sync_dir(root())?;
    Ok(file)
}

/// Replaces a file as one should.
pub fn replace(disk: &dyn Disk, name: &str, bytes: &[u8]) -> io::Result<()> {
    let new = format!("{name}.new");
    let mut file = File::create(disk, &new)?;
    file.write_all(bytes)?;
    file.sync()?;
    disk.rename(new.as_ref(), name.as_ref())?;
    disk.sync_dir(root())
}

/// A line that shows whether it is whole.
pub fn line(number: u64) -> Vec<u8> {
    format!("[{number:08}]\n").into_bytes()
}

/// The numbers of the whole lines at the start of `bytes`.
pub fn numbers(bytes: &[u8]) -> Vec<u64> {
    let number =
        |line: &[u8]| str::from_utf8(line).ok()?.strip_prefix('[')?.strip_suffix("]\n")?.parse().ok();
    bytes.chunks(line(0).len()).map_while(number).collect()
}

/// The number in a file that has one line, or 0 if the file does not exist.
pub fn read_number(disk: &dyn Disk, name: &str) -> Result<u64, Box<dyn Error>> {
    let Some(bytes) = read(disk, name)? else { return Ok(0) };
    Ok(*numbers(&bytes).first().ok_or_else(|| format!("{name} is damaged"))?)
}
