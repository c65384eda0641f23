//! Every reader takes the logs and backups of every release as healthy, and gives their content.

use std::fs;
use std::io::{Write, read_to_string};
use std::ops::Range;
use std::path::Path;
use std::process::Command;
use std::time::{SystemTime, UNIX_EPOCH};

use stonelog::{Backups, Error, Log, Options, RestorePoint};

use crate::data::{RELEASES, record, since, unpack};

/// The first release that has the log, its name, and its offsets.
const LOGS: [(&str, &str, Range<u64>); 15] = [
    ("16b4fb43", "closed", 0..120),
    ("16b4fb43", "full", 0..96),
    ("16b4fb43", "empty", 0..0),
    ("16b4fb43", "late", 1000..1020),
    ("16b4fb43", "truncated", 30..120),
    ("16b4fb43", "reset", 1000..1020),
    ("16b4fb43", "killed", 0..120),
    ("16b4fb43", "killed-full", 0..96),
    ("16b4fb43", "killed-empty", 0..0),
    ("16b4fb43", "killed-truncated", 30..100),
    ("16b4fb43", "recovered", 0..120),
    ("16b4fb43", "repaired", 0..120),
    ("16b4fb43", "salvaged", 0..120),
    ("fb34738d", "consumed", 30..120),
    ("fb34738d", "restored", 30..130),
];

/// Runs `log-repair` in `home`, expects the exit code, and returns the standard output.
#[track_caller]
fn run(home: &Path, line: &str, code: i32) -> String {
    let mut command = Command::new(env!("CARGO_BIN_EXE_log-repair"));
    let output = command.args(line.split(' ')).current_dir(home).output().unwrap();
    let [text, errors] = [output.stdout, output.stderr].map(|bytes| String::from_utf8(bytes).unwrap());
    assert_eq!(output.status.code(), Some(code), "{line}\n{text}{errors}");
    text
}

fn open(directory: &Path) -> Log {
    Options::new().segment_bytes(4096).open(directory).unwrap()
}

/// What a log must contain.
#[derive(Clone)]
struct Content {
    offsets: Range<u64>,
    lost: Option<u64>,
}

impl Content {
    fn whole(offsets: Range<u64>) -> Content {
        Content { offsets, lost: None }
    }

    #[track_caller]
    fn is_in(&self, log: &Log) {
        assert_eq!(log.offsets(), self.offsets);
        for offset in self.offsets.clone() {
            match log.read(offset) {
                Err(Error::Lost { .. }) if self.lost == Some(offset) => {}
                read => assert_eq!(&*read.unwrap(), record(offset).as_bytes()),
            }
        }
        assert_eq!(log.meta("owner").unwrap().unwrap(), b"anna");
        assert_eq!(log.scrub().map(Result::unwrap).collect::<Vec<_>>(), []);
    }

    #[track_caller]
    fn is_at(&self, directory: &Path) {
        self.is_in(&Log::open_read_only(directory).unwrap());
    }

    /// Checks, salvages, backs up and restores the log `name`.
    fn is_healthy(&self, home: &Path, name: &str) {
        let (copies, log) = (tempfile::tempdir_in(home).unwrap(), format!("../{name}"));
        let home = copies.path();
        self.is_at(&home.join(&log));
        let check = run(home, &format!("check {log} --json"), 0);
        // A killed program had no time to delete the stores that it had dropped.
        let check = if name.starts_with("killed") { check.replace("W-UNNAMED", "") } else { check };
        assert!(!check.contains("\"E-") && !check.contains("\"W-"), "{check}");
        run(home, &format!("salvage {log} --out salvaged"), 0);
        self.is_at(&home.join("salvaged"));
        let backups = Backups::new(home.join("backups"));
        backups.save(&Log::open_read_only(home.join(&log)).unwrap()).unwrap();
        assert_eq!(backups.verify(None).unwrap().damage, []);
        backups.restore(home.join("restored"), RestorePoint::newest()).unwrap();
        self.is_at(&home.join("restored"));
    }

    fn is_dumped(&self, home: &Path, name: &str) {
        run(home, &format!("plan {name}"), 0);
        let kept = self.offsets.clone().filter(|offset| self.lost != Some(*offset));
        let lines: String = kept.map(|offset| record(offset) + "\n").collect();
        assert_eq!(run(home, &format!("dump {name} --format lines --since 2020-01-01"), 0), lines);
    }

    /// Opens the log for writing, and appends enough to begin new segments.
    fn grow(&mut self, directory: &Path) {
        let log = open(directory);
        self.is_in(&log);
        assert!(log.recovery().damaged.is_empty() && log.recovery().quarantined.is_empty());
        for first in (self.offsets.end..).step_by(20).take(4) {
            self.offsets.end = log.append_at(first, (first..first + 20).map(record)).unwrap().end;
        }
        self.is_in(&log);
        log.close().unwrap();
    }
}

/// The kinds of storage for backups: directories, and then object storage if the tool has it.
const KINDS: usize = if cfg!(feature = "object-store") { 2 } else { 1 };

fn url(path: &Path) -> String {
    format!("file:///{}", path.to_str().unwrap().replace('\\', "/").trim_start_matches('/'))
}

#[test]
fn every_log_is_healthy_also_after_new_records() {
    if testkit::skips_slow_test() {
        return;
    }
    for release in RELEASES {
        let home = unpack(release, "logs");
        for (_, name, offsets) in LOGS.into_iter().filter(|log| since(log.0).contains(&release)) {
            eprintln!("{release}: {name}");
            let lost = ["repaired", "salvaged"].contains(&name).then_some(50);
            let mut content = Content { offsets: offsets.clone(), lost };
            // This store has no room for the mark that proves its last batch, so only a writer shows it.
            if (release, name) == ("16b4fb43", "killed-full") {
                run(home.path(), "check killed-full", 0);
            } else {
                content.is_dumped(home.path(), name);
                content.is_healthy(home.path(), name);
            }
            content.grow(&home.path().join(name));
            content.is_healthy(home.path(), name);
        }
    }
}

#[test]
fn the_tool_shows_every_log_and_backs_it_up_to_both_kinds_of_storage() {
    for release in RELEASES {
        let home = unpack(release, "logs");
        let home = home.path();
        run(home, "stat killed", 0);
        run(home, "map killed", 0);
        fs::create_dir(home.join("objects")).unwrap();
        let places = [("directory".to_string(), "one"), (url(&home.join("objects")), "two")];
        for (place, restored) in places.into_iter().take(KINDS) {
            run(home, &format!("backup closed {place}"), 0);
            run(home, &format!("verify {place}"), 0);
            run(home, &format!("restore {place} {restored}"), 0);
            Content::whole(0..120).is_at(&home.join(restored));
        }
    }
}

#[test]
fn every_log_can_be_truncated_searched_by_time_and_given_a_snapshot() {
    for release in RELEASES {
        let home = unpack(release, "logs");
        let log = open(&home.path().join("closed"));
        let before = log.position(60);
        assert_eq!(log.offset_at(UNIX_EPOCH).unwrap(), 0, "{release}");
        Backups::new(home.path().join("backup")).save(&log).unwrap();
        log.truncate_back(70).unwrap();
        log.truncate_front(10).unwrap();
        log.append_at(70, (70..75).map(record)).unwrap();
        let mut snapshot = log.save_snapshot(60).unwrap();
        write!(snapshot, "state").unwrap();
        snapshot.commit().unwrap();
        assert_eq!(log.resume(before).unwrap().offset(), 60);
        assert!(log.written_at(70).unwrap().is_some_and(|time| time <= SystemTime::now()));
        Backups::new(home.path().join("backup")).save(&log).unwrap();
        log.close().unwrap();
        Content::whole(10..75).is_healthy(home.path(), "closed");
        Content::whole(10..75).is_healthy(home.path(), "backup");
    }
}

#[test]
fn the_stores_alone_give_the_offsets_of_their_records() {
    for release in RELEASES {
        let home = unpack(release, "logs");
        let home = home.path();
        // Each release has written these records in batches of three.
        let mark =
            |offset: u64| if (offset - 1000) % 3 == 2 || offset == 1019 { "" } else { "\t(batch continues)" };
        let line = |offset| format!("{offset}\t{}{}\n", record(offset), mark(offset));
        let lines: String = (1000..1020).map(line).collect();
        assert!(run(home, "explain late 1:512", 0).contains("is intact"), "{release}");
        let store = fs::read(home.join("late/0000000000000001.store")).unwrap();
        fs::write(home.join("image"), [&[7; 4096], &store[..]].concat()).unwrap();
        run(home, "salvage image --carve --out carved", 4);
        fs::remove_file(home.join("late/MANIFEST")).unwrap();
        run(home, "repair late --apply", 1);
        for log in ["carved", "late"] {
            assert_eq!(run(home, &format!("dump {log}"), 0), lines, "{release}: {log}");
        }
    }
}

#[test]
fn a_search_finds_a_lost_store_and_an_old_repair_can_be_undone() {
    for release in RELEASES {
        let home = unpack(release, "logs");
        let home = home.path();
        fs::rename(home.join("closed/0000000000000002.store"), home.join("found")).unwrap();
        run(home, "repair closed --apply --search found", 1);
        Content::whole(0..120).is_at(&home.join("closed"));
        run(home, "undo repaired --apply", 1);
        assert!(run(home, "check repaired", 4).contains("E-FRAME-CRC"), "{release}");
    }
}

/// A reopened log describes its active store like a copy that a recovery made.
#[test]
fn a_salvage_never_takes_truncated_records_for_damaged_ones() {
    for release in RELEASES {
        let home = unpack(release, "logs");
        let (home, log) = (home.path(), open(&home.path().join("truncated")));
        let active = log.segments().into_iter().find(|segment| !segment.sealed).unwrap();
        log.close().unwrap();
        let path = home.join(format!("truncated/{:016x}.store", active.id));
        let mut bytes = fs::read(&path).unwrap();
        let at = bytes.windows(10).position(|window| window == b"record 105").unwrap();
        bytes[at..at + 10].fill(b'?');
        fs::write(path, bytes).unwrap();
        run(home, "salvage truncated --out new", 4);
        Content { offsets: 30..120, lost: Some(105) }.is_at(&home.join("new"));
    }
}

#[test]
fn consumers_and_snapshots_keep_their_places() {
    for release in since("fb34738d") {
        for name in ["consumed", "restored"] {
            let home = unpack(release, "logs");
            let log = open(&home.path().join(name));
            let position = log.consumer("billing").unwrap().position().unwrap().unwrap();
            assert_eq!(log.resume(position).unwrap().offset(), 100, "{release}");
            assert!(matches!(log.truncate_front(101), Err(Error::HeldBack { position: 100, .. })));
            if since("f9fe43e2").contains(release) {
                let snapshot = log.load_snapshot().unwrap().0.unwrap();
                assert_eq!((snapshot.offset(), &*read_to_string(snapshot).unwrap()), (110, "state 110"));
                let audit = log.outside_consumer("audit").unwrap().position().unwrap();
                assert!(name == "restored" || audit.unwrap().offset() == 70);
            }
        }
    }
}

#[test]
fn a_repair_takes_damaged_snapshots_from_every_backup() {
    for release in since("f9fe43e2") {
        let backups = unpack(release, "backups");
        let directory = backups.path().join("directory").to_str().unwrap().to_string();
        for place in [directory, url(&backups.path().join("objects"))].into_iter().take(KINDS) {
            let home = unpack(release, "logs");
            let (home, log) = (home.path(), home.path().join("consumed"));
            let files = fs::read_dir(&log).unwrap().map(|entry| entry.unwrap().path());
            for path in files.filter(|path| path.extension().is_some_and(|it| it == "snapshot")) {
                fs::write(path, "damaged").unwrap();
            }
            run(home, "repair consumed --apply", 4);
            let plan = run(home, &format!("plan consumed --search {place}"), 4);
            assert!(plan.contains("the snapshot at offset 110 can be restored from"), "{plan}");
            let done = run(home, &format!("repair consumed --search {place} --apply --json"), 1);
            assert_eq!(done.matches("\"replace-snapshot\"").count(), 2, "{done}");
            Content::whole(30..120).is_healthy(home, "consumed");
            assert_eq!(read_to_string(open(&log).load_snapshot().unwrap().0.unwrap()).unwrap(), "state 110");
        }
    }
}

#[test]
fn every_backup_can_be_verified_restored_and_continued() {
    if testkit::skips_slow_test() {
        return;
    }
    for release in since("fb34738d") {
        for kind in ["directory", "objects"].into_iter().take(KINDS) {
            eprintln!("{release}: {kind}");
            let (home, backups) = (unpack(release, "logs"), unpack(release, "backups"));
            let (home, path) = (home.path(), backups.path().join(kind));
            let place = if kind == "objects" { url(&path) } else { path.to_str().unwrap().to_string() };
            let restores = |point: &str, offsets| {
                let to = tempfile::tempdir().unwrap();
                run(to.path(), &format!("verify {place}"), 0);
                run(to.path(), &format!("restore {place} log{point}"), 0);
                Content::whole(offsets).is_healthy(to.path(), "log");
            };
            restores("", 30..120);
            // At first, a directory had only the newest backup.
            if kind == "objects" || *release != "fb34738d" {
                restores(" --backup 1", 0..60);
            }
            Content::whole(30..120).grow(&home.join("consumed"));
            run(home, &format!("backup consumed {place} --keep 36500d"), 0);
            restores("", 30..200);
            run(home, &format!("prune {place} --backup 1 --apply"), 0);
            restores("", 30..200);
        }
    }
}
