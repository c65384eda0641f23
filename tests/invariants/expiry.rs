//! A log applies `max_age` by itself, although nobody calls `retain`.
//!
//! Invariants: no record goes before its age. It is unreadable a period later, and no file has its bytes
//! after three periods. A simulated disk has no threads, so its timers fire in the next call.

use std::time::Duration;

use stonelog::disk::Disk;
use stonelog::disk::sim::{Loss, SimDisk};
use stonelog::internals::{JournalInternals, SimInternals};
use stonelog::{AutoRepair, Backups, Durability, Log, Options, RestorePoint, Retention};
use testkit::common::{DIRECTORY, after, append, killed, path, save, stores, take_apart};
use testkit::dice::Dice;
use testkit::{JOURNAL, search};

const AGE: u64 = 100_000;
const PERIOD: u64 = AGE / 10;
const SECRET: &str = "a secret";

fn stopped_disk(seed: u64) -> SimDisk {
    let disk = SimDisk::new(seed);
    disk.set_tick_millis(0);
    disk
}

fn aging(disk: &SimDisk) -> Options {
    disk.options().retention(Retention::new().max_age(Duration::from_millis(AGE)))
}

/// Lets time pass in steps, with a call that gives the timer its turn, but syncs nothing.
fn wait(disk: &SimDisk, log: &Log, millis: u64) {
    for _ in 0..millis / 1000 {
        disk.set_now_millis(disk.now_millis() + 1000);
        log.flush().unwrap();
    }
}

/// The files at any depth below `directory` that contain `text`.
fn files_with(disk: &SimDisk, directory: &str, text: &str) -> Vec<String> {
    let below = |name: String| {
        let path = format!("{directory}/{name}");
        let Some(bytes) = disk.read_file(&path) else { return files_with(disk, &path, text) };
        let unused = bytes.rchunks(4096).take_while(|page| **page == [0; 4096]).count() * 4096;
        let has_text = bytes[..bytes.len() - unused].windows(text.len()).any(|part| part == text.as_bytes());
        Vec::from_iter(has_text.then_some(path))
    };
    disk.file_names(directory).into_iter().flat_map(below).collect()
}

#[test]
fn a_record_expires_in_an_idle_log_again_and_again() {
    for durability in [Durability::Always, Durability::Manual] {
        let disk = stopped_disk(1);
        let log = aging(&disk).durability(durability).open(DIRECTORY).unwrap();
        for offset in 0..3 {
            log.append(SECRET).unwrap();
            wait(&disk, &log, AGE);
            assert_eq!(&*log.read(offset).unwrap(), SECRET.as_bytes());
            wait(&disk, &log, 2 * PERIOD);
            assert_eq!(log.offsets(), offset + 1..offset + 1);
            assert_eq!(files_with(&disk, DIRECTORY, SECRET), [""; 0]);
        }
    }
}

#[test]
fn the_timer_rests_in_a_log_without_records_or_without_the_limit() {
    let reads_the_clock = |disk: &SimDisk, log: &Log| {
        wait(disk, log, 2 * AGE);
        disk.set_tick_millis(1);
        let start = disk.now_millis() + AGE;
        disk.set_now_millis(start);
        log.flush().unwrap();
        disk.now_millis() > start + 1
    };
    for (retention, is_held, expected) in [
        (Retention::new().max_records(9), false, false),
        (Retention::new().max_age(Duration::from_millis(AGE)), false, false),
        (Retention::new().max_age(Duration::from_millis(AGE)), true, true),
    ] {
        let disk = stopped_disk(1);
        let log = disk.options().retention(retention).open(DIRECTORY).unwrap();
        log.consumer("slow").unwrap().hold(is_held).unwrap();
        log.append(SECRET).unwrap();
        assert_eq!(reads_the_clock(&disk, &log), expected, "{retention:?}");
    }
}

#[test]
fn the_timer_fires_at_most_once_in_a_period() {
    for (age, period) in [(AGE, PERIOD), (10, 1000)] {
        let disk = stopped_disk(1);
        let retention = Retention::new().max_age(Duration::from_millis(age));
        let log = disk.options().retention(retention).open(DIRECTORY).unwrap();
        let mut fronts = Vec::new();
        for _ in 0..20 * 10 {
            disk.set_now_millis(disk.now_millis() + period / 10);
            log.append("a record").unwrap();
            fronts.push(log.offsets().start);
        }
        fronts.dedup();
        assert!((5..=21).contains(&fronts.len()), "{fronts:?}");
    }
}

#[test]
fn an_opening_deletes_what_has_expired_and_no_later_backup_has_it() {
    let disk = stopped_disk(1);
    for text in [SECRET, "young"] {
        let log = aging(&disk).open(DIRECTORY).unwrap();
        log.append(text).unwrap();
        log.close().unwrap();
        disk.set_now_millis(disk.now_millis() + AGE / 2 + 1);
    }
    let log = aging(&disk).open(DIRECTORY).unwrap();
    assert_eq!(log.offsets(), 1..2);
    let backups = Backups::new("/backups").options(disk.options());
    backups.save(&log).unwrap();
    backups.restore("/restored", RestorePoint::newest()).unwrap();
    assert_eq!(files_with(&disk, "", SECRET), [""; 0]);
    assert_eq!(files_with(&disk, "/restored", "young").len(), 1);
}

#[test]
fn expired_bytes_leave_a_shared_journal() {
    let disk = stopped_disk(1);
    let journal = disk.options().open_journal(JOURNAL).unwrap();
    journal.share_always();
    let log = aging(&disk).journal(&journal).open(DIRECTORY).unwrap();
    while files_with(&disk, JOURNAL, SECRET).is_empty() {
        log.append(SECRET).unwrap();
    }
    wait(&disk, &log, AGE + 3 * PERIOD);
    assert_eq!(files_with(&disk, "", SECRET), [""; 0]);
}

/// A killed log whose next opening moves a store with the secret to `quarantine/`.
fn torn() -> SimDisk {
    let disk = stopped_disk(1);
    let log = aging(&disk).durability(Durability::Manual).open(DIRECTORY).unwrap();
    log.append_batch([SECRET, "torn"]).unwrap();
    log.flush().unwrap();
    let disk = killed(&disk);
    let store = take_apart(&disk).stores.remove(0);
    disk.zero(path(&store.name), store.frames[1].position..store.end_of_frames()).unwrap();
    disk
}

/// A closed log whose next opening replaces a store with the secret.
fn headless() -> SimDisk {
    let disk = stopped_disk(1);
    let log = aging(&disk).open(DIRECTORY).unwrap();
    log.append(SECRET).unwrap();
    log.close().unwrap();
    disk.zero(path(&stores(&disk)[0]), 0..512).unwrap();
    disk
}

#[test]
fn the_files_of_recoveries_and_automatic_repairs_expire_too() {
    for (damaged, folder) in [(torn(), "quarantine"), (headless(), "repair")] {
        for restarts in [false, true] {
            let disk = damaged.fork();
            let open = || aging(&disk).auto_repair(AutoRepair::Lossless).open(DIRECTORY).unwrap();
            let mut log = open();
            for _ in 0..2 {
                wait(&disk, &log, AGE / 2);
                if restarts {
                    log.close().unwrap();
                    log = open();
                }
            }
            disk.jump_to_millis(disk.now_millis() + 1000 * AGE);
            log.retain().unwrap();
            assert_eq!(files_with(&disk, &path(folder), SECRET).len(), 1, "{folder}");
            wait(&disk, &log, 2 * PERIOD);
            assert_eq!(files_with(&disk, DIRECTORY, SECRET), [""; 0]);
            assert_eq!(log.repaired().unwrap().is_some(), folder == "repair", "the report stays");
        }
    }
}

#[test]
fn records_expire_by_themselves_on_a_full_disk() {
    let disk = stopped_disk(1);
    disk.set_capacity(Some(100 * 4096));
    let log = aging(&disk).open(DIRECTORY).unwrap();
    while log.append(SECRET.repeat(60)).is_ok() {}
    assert!(log.offsets().end > 10);
    wait(&disk, &log, AGE + PERIOD);
    assert_eq!(files_with(&disk, DIRECTORY, SECRET), [""; 0]);
    log.append("more").unwrap();
}

#[test]
fn a_snapshot_holds_its_records_against_the_timer() {
    let disk = stopped_disk(1);
    let log = aging(&disk).open(DIRECTORY).unwrap();
    append(&log, 5);
    save(&log, 2, false).unwrap();
    wait(&disk, &log, 2 * AGE);
    assert_eq!(log.offsets(), 2..5);
    save(&log, 5, false).unwrap();
    wait(&disk, &log, PERIOD);
    assert_eq!((log.offsets(), log.segments().len()), (5..5, 0));
}

/// Each record has its own text, and the time at which it was written.
struct Written {
    offset: u64,
    text: String,
    millis: u64,
}

fn judge(disk: &SimDisk, log: &Log, written: &mut Vec<Written>) {
    let now = disk.now_millis();
    written.retain(|Written { offset, text, millis }| {
        let (age, is_readable) = (now - millis, log.offsets().contains(offset));
        assert!(is_readable || age > AGE, "{text} is deleted after {age} ms");
        assert!(!is_readable || age <= AGE + PERIOD, "{text} is readable after {age} ms");
        let is_due = age > AGE + 3 * PERIOD;
        assert!(!is_due || files_with(disk, DIRECTORY, text).is_empty(), "{text} is stored after {age} ms");
        !is_due
    });
}

#[test]
fn records_and_their_bytes_go_in_time() {
    search::seeds(0..20, |seed| {
        let (mut disk, mut dice) = (stopped_disk(seed), Dice::new(seed));
        let mut log = aging(&disk).open(DIRECTORY).unwrap();
        let mut written: Vec<Written> = Vec::new();
        for step in 0..search::depth(seed, 120, 400) {
            match dice.roll(16) {
                0..=6 => {
                    let text = format!("<record {step}>");
                    written.push(Written {
                        offset: log.append(&text).unwrap(),
                        text,
                        millis: disk.now_millis(),
                    });
                }
                7..=12 => wait(&disk, &log, 1000 * (1 + dice.roll(12))),
                13 => {
                    let end = log.offsets().end.saturating_sub(1).max(log.offsets().start);
                    log.truncate_back(end).unwrap();
                    written.retain(|record| record.offset < end);
                }
                kind => {
                    if kind == 14 {
                        log.close().unwrap();
                    }
                    disk = after(&disk, Loss::LoseAll);
                    log = aging(&disk).open(DIRECTORY).unwrap();
                }
            }
            judge(&disk, &log, &mut written);
        }
    });
}
