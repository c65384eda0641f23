//! Two logs share a journal. Their commits, its rounds and its checkpoints run in every order.

use stonelog::disk::sim::{Fault, SimDisk};
use stonelog::internals::JournalInternals;
use stonelog::{Journal, Log};

use crate::cases::tried;
use crate::scheduler::held;
use crate::stage::{acknowledged, at_once, disk, end, open, options, settle, survives};
use crate::threads;

/// The first log is the one that `stage` checks. Both have shared a commit.
fn members(disk: &SimDisk) -> (Journal, Log, Log) {
    held(|| {
        let journal = options(disk.clone()).open_journal("/journal").unwrap();
        journal.share_always();
        let options = options(disk.clone()).journal(&journal);
        let other = options.clone().open("/other").unwrap();
        let log = open(options, 1);
        for _ in 0..2 {
            other.append("other").unwrap();
            settle();
            log.append("own").unwrap();
            settle();
        }
        assert!(disk.read_file("/log/JOURNAL").is_some() && disk.read_file("/other/JOURNAL").is_some());
        (journal, log, other)
    })
}

fn submit(log: &Log, bytes: &[u8]) -> stonelog::Result<u64> {
    Ok(shuttle::future::block_on(log.submit(bytes).wait()?)?.start)
}

fn end_all(journal: Journal, log: Log, other: Log) {
    end(log);
    end(other);
    held(|| drop(journal));
}

#[test]
fn a_round_and_a_waiting_thread_commit_the_same_log() {
    tried(|| {
        let disk = disk();
        let (journal, log, other) = members(&disk);
        let append = |how: fn(&Log) -> u64, bytes: &'static [u8]| {
            let log = log.clone();
            let disk = disk.clone();
            move || acknowledged(&log, &disk, how(&log), bytes)
        };
        let neighbour = other.clone();
        at_once(threads![
            append(|log| submit(log, b"task").unwrap(), b"task"),
            append(|log| log.append(b"thread").unwrap(), b"thread"),
            move || assert!(submit(&neighbour, b"other").is_ok()),
        ]);
        end_all(journal, log, other);
    });
}

/// Closing the journal is a checkpoint. With `has_fault`, it or the commit meets a failed sync.
fn commit_beside_a_checkpoint(has_fault: bool) {
    let disk = disk();
    let (journal, log, other) = members(&disk);
    if has_fault {
        // The first two syncs of a checkpoint seal the journal's segment.
        disk.inject(Fault::sync_error(3));
    }
    let closing = journal.clone();
    let appending = log.clone();
    let seen = disk.clone();
    at_once(threads![move || assert!(closing.close().is_ok() || has_fault), move || {
        match appending.append(b"beside") {
            Ok(offset) => survives(&seen, offset, b"beside"),
            Err(error) => assert!(has_fault, "{error}"),
        }
    }]);
    survives(&disk, 2, b"own");
    held(|| disk.clear_faults());
    end_all(journal, log, other);
}

#[test]
fn a_checkpoint_keeps_a_commit_that_runs_beside_it() {
    tried(|| commit_beside_a_checkpoint(false));
}

#[test]
fn a_checkpoint_hides_no_failed_sync_from_a_commit() {
    tried(|| commit_beside_a_checkpoint(true));
}
