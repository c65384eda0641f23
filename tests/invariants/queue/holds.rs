//! The hold of a backup keeps a queue's finished records, until it needs their space.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use stonelog::disk::sim::SimDisk;
use stonelog::{Backup, Backups, Log, Queue, QueueOptions, WhenFull};
use testkit::DIRECTORY;
use testkit::alone::alone;
use testkit::common::options;
use tracing::span::{Attributes, Id, Record};
use tracing::{Event, Level, Metadata, Subscriber};

use super::processes::Processes;
use super::restores::{REMINDERS, drain_reminders, push_reminders, work};
use super::{HOUR, MIB, disk, pass};
use crate::size_limit::Measured;

static WARNINGS: AtomicUsize = AtomicUsize::new(0);

/// From now on, counts how often a queue of this process warns about a hold.
pub fn count_warnings() -> impl Fn() -> usize {
    tracing::subscriber::set_global_default(Counting).unwrap();
    || WARNINGS.load(Ordering::Relaxed)
}

struct Counting;

impl Subscriber for Counting {
    fn enabled(&self, metadata: &Metadata<'_>) -> bool {
        *metadata.level() == Level::WARN && metadata.fields().field("hold").is_some()
    }
    fn new_span(&self, _: &Attributes<'_>) -> Id {
        Id::from_u64(1)
    }
    fn record(&self, _: &Id, _: &Record<'_>) {}
    fn record_follows_from(&self, _: &Id, _: &Id) {}
    fn event(&self, _: &Event<'_>) {
        WARNINGS.fetch_add(1, Ordering::Relaxed);
    }
    fn enter(&self, _: &Id) {}
    fn exit(&self, _: &Id) {}
}

/// Its segments have 128 KiB.
fn sized() -> QueueOptions {
    QueueOptions::new().max_bytes(4 * MIB, WhenFull::Refuse)
}

fn with_reminders(measured: &Measured, options: QueueOptions) -> Queue {
    let queue = options.disk(std::sync::Arc::new(measured.clone())).open(DIRECTORY).unwrap();
    push_reminders(&queue);
    queue
}

fn measured() -> Measured {
    Measured::on(disk(1), stonelog::disk::Background::Inline)
}

fn log(disk: &SimDisk) -> Log {
    options(disk).open_read_only(DIRECTORY).unwrap()
}

fn log_bytes(disk: &SimDisk) -> u64 {
    log(disk).segments().iter().map(|segment| segment.length).sum()
}

/// Backups on a disk of their own.
fn backups(hold: u64) -> Backups {
    Backups::new("/backups").options(options(&disk(2))).hold(hold)
}

fn save(backups: &Backups, disk: &SimDisk) -> Backup {
    backups.save(&log(disk)).unwrap()
}

#[test]
fn a_hold_causes_no_more_moves() {
    let records = |hold: Option<u64>| {
        let measured = measured();
        let (queue, backups) = (with_reminders(&measured, sized()), hold.map(backups));
        for _ in 0..4 {
            backups.iter().for_each(|backups| assert_eq!(save(backups, &measured.disk).missed, 0..0));
            work(&queue, 1024);
        }
        assert_eq!(drain_reminders(&queue), REMINDERS);
        log(&measured.disk).offsets().end
    };
    let (held, unheld) = (records(Some(2 * MIB)), records(None));
    assert!(held <= unheld, "{held} records with a hold, and {unheld} without");
}

#[test]
fn the_hold_of_a_dead_backup_ends_at_its_size_with_one_warning() {
    alone(|_| {
        let (warnings, measured) = (count_warnings(), measured());
        let (queue, disk) = (with_reminders(&measured, sized()), &measured.disk);
        let end = save(&backups(MIB), disk).offsets.end;
        work(&queue, 768);
        assert!(log(disk).offsets().start <= end && warnings() == 0);
        for _ in 0..24 {
            work(&queue, 128);
            pass(disk, HOUR);
            assert!(log_bytes(disk) <= MIB + MIB / 4);
        }
        assert!(log_bytes(disk) < MIB / 2, "a hold that lacks records still takes space");
        assert_eq!((warnings(), drain_reminders(&queue)), (1, REMINDERS));
    });
}

#[test]
fn a_hold_yields_to_the_size_and_to_a_full_disk_and_then_holds_again() {
    alone(|_| {
        let warnings = count_warnings();
        let cases =
            [(WhenFull::Refuse, None), (WhenFull::DropOldest, None), (WhenFull::Refuse, Some(2 * MIB))];
        for (earlier, (when_full, capacity)) in cases.into_iter().enumerate() {
            let (measured, backups) = (measured(), backups(1024 * MIB));
            let (queue, disk) =
                (with_reminders(&measured, sized().max_bytes(4 * MIB, when_full)), &measured.disk);
            save(&backups, disk);
            disk.set_capacity(capacity);
            work(&queue, 5 * 1024);
            assert!(!save(&backups, disk).missed.is_empty());
            work(&queue, 768);
            assert_eq!(save(&backups, disk).missed, 0..0);
            assert!(measured.peak_bytes() <= 4 * MIB);
            assert_eq!((warnings(), drain_reminders(&queue)), (earlier + 1, REMINDERS));
        }
    });
}

#[test]
fn a_held_queue_drains_on_a_full_disk() {
    let measured = measured();
    let (queue, disk) = (with_reminders(&measured, sized().max_attempts(u32::MAX)), &measured.disk);
    let end = save(&backups(1024 * MIB), disk).offsets.end;
    work(&queue, 1024);
    queue.run_now(0..REMINDERS).unwrap();
    disk.set_capacity(Some(disk.used_bytes()));
    // These attempts take more than the reserve, and no push makes room.
    for _ in 0..30 {
        drop(queue.take_batch(REMINDERS as usize, usize::MAX, Duration::ZERO).unwrap());
    }
    assert_eq!(drain_reminders(&queue), REMINDERS);
    assert!(log(disk).offsets().start > end);
}

#[test]
fn a_hold_outlasts_a_restart_and_an_idle_queue_frees_what_was_saved() {
    for mut processes in Processes::of_each_kind() {
        let disk_of = |processes: &Processes| match processes {
            Processes::One(disk) => disk.clone(),
            Processes::Several(machine) => machine.state().disk.clone(),
        };
        let (mut process, backups) = (processes.start(&sized()), backups(2 * MIB));
        push_reminders(&process.queue);
        save(&backups, &disk_of(&processes));
        work(&process.queue, 768);
        processes.restart(&mut process, &sized());
        work(&process.queue, 768);
        assert_eq!(save(&backups, &disk_of(&processes)).missed, 0..0);
        for _ in 0..50 {
            processes.pass(Duration::from_secs(1));
            assert!(process.queue.take(Duration::ZERO).unwrap().is_none());
        }
        assert!(log_bytes(&disk_of(&processes)) < MIB / 2);
        assert_eq!(drain_reminders(&process.queue), REMINDERS);
    }
}

#[test]
fn a_hold_does_not_keep_a_queue_from_a_smaller_size() {
    let measured = measured();
    let (queue, disk) = (with_reminders(&measured, sized()), &measured.disk);
    save(&backups(1024 * MIB), disk);
    work(&queue, 2048);
    drop(queue);
    let queue = super::small(disk, WhenFull::Refuse).open(DIRECTORY).unwrap();
    assert!(disk.used_bytes() <= MIB);
    assert_eq!(drain_reminders(&queue), REMINDERS);
}

#[test]
fn a_hold_protects_the_records_after_a_backup_while_that_is_copied() {
    let measured = measured();
    let (queue, disk) = (with_reminders(&measured, sized()), &measured.disk);
    let backups = backups(MIB);
    save(&backups, disk);
    work(&queue, 2048);
    let (worker, is_first) = (queue.clone(), std::sync::Once::new());
    save(&backups.clone().on_progress(move |_, _| is_first.call_once(|| work(&worker, 512))), disk);
    assert_eq!(save(&backups, disk).missed, 0..0);
}
