//! Tests appends that are written through, while other threads append, submit, sync or truncate.

use stonelog::disk::Background;
use stonelog::disk::sim::SimDisk;
use stonelog::internals::LogInternals;
use stonelog::{Log, ReadMode};

use crate::cases::tried;
use crate::scheduler::held;
use crate::stage::{DIRECTORY, acknowledged, at_once, disk, end, manual, open, options};
use crate::threads;

/// Checks that a kill at this moment would keep the record, and so all records before it.
#[track_caller]
fn survives_a_kill(disk: &SimDisk, offset: u64, bytes: &[u8]) {
    held(|| {
        let killed = disk.fork();
        killed.set_background(Background::Inline);
        killed.process_crash();
        let log = options(killed).open(DIRECTORY).unwrap_or_else(|error| panic!("does not open: {error}"));
        assert_eq!(log.read(offset).ok().as_deref(), Some(bytes), "a kill takes record {offset}");
    });
}

fn appends_beside(other: fn(&Log, &SimDisk)) {
    for mode in [ReadMode::Buffered, ReadMode::Mapped] {
        tried(move || {
            let disk = disk();
            let log = open(manual(disk.clone()).write_through(true).read_mode(mode), 2);
            held(|| log.append("unsynced").unwrap());
            let first = (log.clone(), disk.clone());
            let second = (log.clone(), disk);
            at_once(threads![
                move || survives_a_kill(&first.1, first.0.append("first").unwrap(), b"first"),
                move || other(&second.0, &second.1)
            ]);
            end(log);
        });
    }
}

#[test]
fn two_appends_survive_a_kill() {
    appends_beside(|log, disk| survives_a_kill(disk, log.append("second").unwrap(), b"second"));
}

#[test]
fn a_flush_covers_a_submit() {
    appends_beside(|log, disk| {
        let ticket = log.submit("submitted").wait().unwrap();
        log.flush().unwrap();
        survives_a_kill(disk, ticket.offsets().start, b"submitted");
    });
}

#[test]
fn a_sync_covers_only_what_was_written_before_it() {
    appends_beside(|log, disk| {
        log.sync().unwrap();
        acknowledged(log, disk, 2, b"unsynced");
        if held(|| log.durable_end()) == 4 {
            acknowledged(log, disk, 3, b"first");
        }
    });
}

#[test]
fn an_append_survives_a_kill_during_a_seal() {
    appends_beside(|log, _| log.seal().unwrap());
}
