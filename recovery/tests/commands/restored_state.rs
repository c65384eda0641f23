//! What the backup commands say about the program's state: snapshots, gaps, consumers and holds.

use std::io::Write;
#[cfg(unix)]
use std::path::Path;

use serde_json::{Value, json};
use stonelog::Log;

use crate::support::{Bench, flip, payload, run, says};

fn grow(log: &Log, end: u64) {
    for offset in log.offsets().end..end {
        log.append(payload(offset)).unwrap();
    }
}

fn snapshot(log: &Log, offset: u64) -> stonelog::SnapshotWriter {
    let mut snapshot = log.save_snapshot(offset).unwrap();
    write!(snapshot, "the state at {offset}").unwrap();
    snapshot
}

/// The path of a new directory beside the log.
fn beside(bench: &Bench, name: &str) -> String {
    bench.directory.with_file_name(name).display().to_string()
}

#[test]
fn a_point_without_the_programs_state_is_refused() {
    let bench = Bench::closed(10);
    let (log, backup, new) = (bench.open(), beside(&bench, "backup"), beside(&bench, "new"));
    says(&bench.run("backup", &[&backup]), 0, "0..10");
    grow(&log, 30);
    snapshot(&log, 25).commit().unwrap();
    log.truncate_front(20).unwrap();
    says(&bench.run("backup", &[&backup]), 0, "add --hold");
    says(&run(&["history", &backup]), 0, "20..30 batch boundaries from 25 to 30");
    let told: Value = serde_json::from_str(&run(&["history", &backup, "--json"]).stdout).unwrap();
    assert_eq!(told["backups"][1]["restorable"], json!([{"first": 25, "last": 30}]));
    says(&run(&["restore", &backup, &new, "--offset", "31"]), 8, "log-repair history");
    for offset in ["15", "22"] {
        let ran = run(&["restore", &backup, &new, "--offset", offset]);
        says(&ran, 8, "--backup 1 --offset 10, and --backup 2 --offset 25");
        assert!(!std::path::Path::new(&new).exists());
    }
    says(&run(&["restore", &backup, &new, "--offset", "22", "--records-only"]), 0, "has no snapshot");
    assert_eq!(Log::open_read_only(&new).unwrap().offsets(), 20..22);
    let later = beside(&bench, "later");
    says(&run(&["restore", &backup, &later, "--time", "2200-01-01T00:00:00Z"]), 0, "are not restored");
}

#[test]
fn a_backup_of_a_damaged_snapshot_neither_verifies_nor_restores_cleanly() {
    let bench = Bench::closed(30);
    let backup = beside(&bench, "backup");
    snapshot(&bench.open(), 20).commit_and_truncate().unwrap();
    let files = std::fs::read_dir(&bench.directory).unwrap().map(|entry| entry.unwrap().path());
    files.filter(|it| it.extension().is_some_and(|it| it == "snapshot")).for_each(|it| flip(&it, 515));
    says(&bench.run("backup", &[&backup]), 4, "It lacks this snapshot");
    says(&run(&["verify", &backup]), 4, "backup 1 begins at offset 20, and has no snapshot");
    says(&run(&["history", &backup]), 0, "none: no snapshot");
    says(&run(&["restore", &backup, &beside(&bench, "new")]), 4, "cannot load its state");
    assert_eq!(Log::open_read_only(beside(&bench, "new")).unwrap().offsets(), 20..30);
}

#[test]
fn restore_prints_what_resume_does() {
    let bench = Bench::closed(100);
    let (log, backup, new) = (bench.open(), beside(&bench, "backup"), beside(&bench, "new"));
    for (name, offset) in [("ahead", 80), ("behind", 5), ("cut", 100), ("inside", 30)] {
        log.consumer(name).unwrap().commit(None, log.position(offset)).unwrap();
        if name == "cut" {
            log.truncate_back(40).unwrap();
            grow(&log, 100);
            let ahead = log.consumer("ahead").unwrap();
            ahead.commit(ahead.position().unwrap(), log.position(80)).unwrap();
        }
    }
    log.outside_consumer("shell").unwrap().commit(None, log.position(70)).unwrap();
    log.truncate_front(10).unwrap();
    says(&bench.run("backup", &[&backup]), 0, "10..100");
    let ran = run(&["restore", &backup, &new, "--offset", "50", "--json"]);
    says(&ran, 0, "newer than the restored point");
    let (told, restored) = (serde_json::from_str::<Value>(&ran.stdout).unwrap(), Log::open(&new).unwrap());
    let mut outcomes = Vec::new();
    for (told, consumer) in told["consumers"].as_array().unwrap().iter().zip(restored.consumers().unwrap()) {
        let outcome = match restored.resume(consumer.position.unwrap()) {
            Ok(reader) => reader.offset().to_string(),
            Err(error) => format!("{error:?}").split(' ').next().unwrap().to_string(),
        };
        assert_eq!(told["resume_error"].as_str().map_or(told["offset"].to_string(), str::to_string), outcome);
        outcomes.push(outcome);
    }
    assert_eq!(outcomes, ["50", "OutOfRange", "PositionMismatch", "30", "50"]);
    // The backup directory is itself a log, with the same consumers.
    assert_eq!(Log::open_read_only(&backup).unwrap().consumers().unwrap(), log.consumers().unwrap());
}

#[cfg(unix)]
#[test]
fn shipping_holds_records_and_sends_the_last_ones_after_a_signal() {
    use std::io::{BufRead, BufReader};
    use std::process::Stdio;

    use crate::support::command;

    let bench = Bench::closed(10);
    let (log, backup) = (bench.open(), beside(&bench, "backup"));
    let directory = bench.directory.to_str().unwrap();
    let mut shipping = command(&["backup", directory, &backup, "--follow", "--json", "--hold", "1MiB"]);
    let mut shipping = shipping.stdout(Stdio::piped()).spawn().unwrap();
    let mut rounds = BufReader::new(shipping.stdout.take().unwrap()).lines();
    rounds.next().unwrap().unwrap();
    grow(&log, 60);
    snapshot(&log, 60).commit_and_truncate().unwrap();
    let id = shipping.id().to_string();
    assert!(std::process::Command::new("kill").args(["-TERM", &id]).status().unwrap().success());
    assert_eq!(shipping.wait().unwrap().code(), Some(32));
    says(&run(&["restore", &backup, &beside(&bench, "new"), "--offset", "59"]), 0, "offsets 0..59");

    let hold = log.consumers().unwrap().remove(0);
    assert_eq!(hold.position.unwrap().offset(), 60);
    says(&bench.run("forget", &[&hold.name]), 0, "Removed");
    assert_eq!(log.consumers().unwrap(), []);
}

#[test]
fn a_queue_is_restored_with_all_its_reminders_or_refused() {
    use std::time::Duration;

    use stonelog::{PushOptions, QueueOptions, WhenFull};

    let bench = Bench::closed(0);
    let [source, unheld, held, new] = ["queue", "unheld", "held", "new"].map(|name| beside(&bench, name));
    let open = |path: &str| QueueOptions::new().max_bytes(1 << 20, WhenFull::Refuse).open(path).unwrap();
    let queue = open(&source);
    queue.push_batch_with(["remind"; 100], &PushOptions::new().delay(Duration::from_secs(86_400))).unwrap();
    let work = || {
        for _ in 0..12 {
            queue.push([7; 16_000]).unwrap();
            queue.take(Duration::ZERO).unwrap().unwrap().ack().unwrap();
        }
    };
    work();
    says(&run(&["backup", &source, &unheld]), 0, "number 1");
    work();
    says(&run(&["backup", &source, &unheld]), 0, "add --hold");
    let offsets = Log::open_read_only(&unheld).unwrap().offsets();
    let (early, end) = ((offsets.start + 1).to_string(), offsets.end);
    says(&run(&["restore", &unheld, &new, "--offset", &early]), 8, &format!("--backup 2 --offset {end}"));
    says(&run(&["history", &unheld]), 0, &format!("{offsets:?} {end}"));
    says(&run(&["restore", &unheld, &new, "--offset", &early, "--records-only"]), 0, "queue lacks all jobs");

    says(&run(&["backup", &source, &held, "--hold", "1MiB"]), 0, "number 1");
    work();
    says(&run(&["backup", &source, &held, "--hold", "1MiB"]), 0, "number 2");
    let between = beside(&bench, "between");
    let restore = |offset: u64| run(&["restore", &held, &between, "--offset", &offset.to_string()]);
    let mut attempts = (end + 1..end + 10).rev().map(restore);
    let between_batches = attempts.find(|ran| !ran.stderr.contains("is inside the batch"));
    says(&between_batches.unwrap(), 0, "from backup 1");
    let restored = open(&between);
    restored.run_now(0..100).unwrap();
    let jobs = restored.take_batch(200, usize::MAX, Duration::ZERO).unwrap();
    assert_eq!(jobs.iter().filter(|job| job[..] == *b"remind").count(), 100);
}

#[test]
#[cfg(unix)]
fn a_backup_directory_has_one_hold_under_any_path() {
    let home = tempfile::tempdir().unwrap();
    let log = Log::open(home.path().join("log")).unwrap();
    grow(&log, 5);
    // Release 0.1.9 has named its hold after the path as it was typed.
    log.outside_consumer(&format!("backup-{:08x}", crc32fast::hash(b"backup"))).unwrap().hold(true).unwrap();
    std::os::unix::fs::symlink("backup", home.path().join("link")).unwrap();
    let back_up = |place: &Path, to: &str| {
        let log = home.path().join("log").display().to_string();
        let mut backup = crate::support::command(&["backup", &log, to, "--hold", "1MiB"]);
        let output = backup.current_dir(place).output().unwrap();
        assert!(output.status.success(), "{to}: {output:?}");
    };
    let absolute = home.path().join("backup").display().to_string();
    for to in ["backup", "./backup", "backup/", "log/../backup", "link", &absolute] {
        grow(&log, log.offsets().end + 1);
        back_up(home.path(), to);
        let holds = log.consumers().unwrap();
        let positions = Vec::from_iter(holds.iter().map(|hold| hold.position.map(|it| it.offset())));
        assert_eq!(positions, [Some(log.offsets().end)], "{to}");
    }

    let elsewhere = tempfile::tempdir().unwrap();
    back_up(elsewhere.path(), "backup");
    assert_eq!(log.consumers().unwrap().len(), 2, "the same relative path names another directory");
}
