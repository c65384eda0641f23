//! Tests of the backup commands that run against directories and object storage alike.

use std::fs;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use serde_json::Value;
use stonelog::Log;

use crate::support::{Bench, Ran, payload, ran, run};

/// A process that is killed when this value is dropped.
struct Running(Child);

impl Drop for Running {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

fn wait_until(mut is_done: impl FnMut() -> bool) {
    let pause = || std::thread::sleep(Duration::from_millis(50));
    assert!((0..2400).any(|_| is_done() || (pause(), false).1), "waited for two minutes");
}

#[track_caller]
fn exits(code: i32, ran: Ran) -> Ran {
    assert_eq!(ran.code, code, "{ran:?}");
    ran
}

fn copy(from: &Path, to: &Path) {
    fs::create_dir_all(to).unwrap();
    for path in fs::read_dir(from).unwrap().map(|entry| entry.unwrap().path()) {
        let into = to.join(path.file_name().unwrap());
        if path.is_dir() { copy(&path, &into) } else { _ = fs::copy(&path, &into).unwrap() }
    }
}

fn records(directory: &Path) -> Vec<Vec<u8>> {
    Log::open_read_only(directory).unwrap().records(..).map(|record| record.unwrap().to_vec()).collect()
}

/// `place` gives the backups in a copy of the golden directory.
pub fn released_backups_still_work(place: impl Fn(&Path) -> String) {
    let home = tempfile::tempdir().unwrap();
    copy(&Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/golden/backups-1"), home.path());
    let (place, directory) = (place(home.path()), home.path().join("log"));
    let (log, original) = (directory.to_str().unwrap(), records(&directory));
    let restored = |name: &str, options: &[&str]| {
        let to = home.path().join(name);
        exits(0, run(&[&["restore", &place, to.to_str().unwrap()], options].concat()));
        records(&to)
    };
    assert_eq!((restored("whole", &[]), original.len()), (original.clone(), 72));
    assert_eq!(restored("part", &["--offset", "31"]), original[..31]);
    exits(0, run(&["verify", &place]));

    let stores = if place.contains("://") {
        "objects/stores/0000000000000001-fc8-5d4a24f3"
    } else {
        "directory/0000000000000001.store"
    };
    crate::support::flip(&home.path().join(stores), 1500);
    exits(1, run(&["verify", &place, "--heal-from", log]));

    let writer = Log::open(&directory).unwrap();
    writer.append(b"new").unwrap();
    exits(0, run(&["backup", log, &place]));
    writer.truncate_back(5).unwrap();
    exits(0, run(&["backup", log, &place]));
    assert_eq!(restored("later", &["--offset", "73"]), [&original[..], &[b"new".to_vec()]].concat());
    assert_eq!(restored("oldest", &["--backup", "1"])[..40], original[..40]);
    exits(0, run(&["verify", &place]));
}

/// Uses every command on the new backups at `place`.
pub fn life_of_a_backup(place: &str, run: &dyn Fn(&[&str]) -> Ran) {
    let (bench, home) = (Bench::closed(100), tempfile::tempdir().unwrap());
    let (directory, old) = (bench.directory.to_str().unwrap(), home.path().join("old"));
    copy(&bench.directory, &old);
    let log = bench.open();
    // The last record needs an upload in several parts.
    for (end, record) in [(200, payload(200)), (300, vec![7; 11 << 20])] {
        (log.offsets().end..end).for_each(|offset| _ = log.append(payload(offset)).unwrap());
        log.append(record).unwrap();
        let billing = log.consumer("billing").unwrap();
        billing.commit(billing.position().unwrap(), log.position(end - 10)).unwrap();
        exits(0, run(&["backup", directory, place]));
    }
    drop(log);
    let all = records(&bench.directory);
    let earlier = home.path().join("earlier");
    let said = exits(0, run(&["restore", place, earlier.to_str().unwrap(), "--offset", "250"])).stdout;
    assert!(said.contains("from backup 1") && said.contains("\"billing\" continues at offset 190"), "{said}");
    assert_eq!(records(&earlier), all[..250]);

    fs::remove_file(bench.path("MANIFEST")).unwrap();
    fs::remove_file(&bench.stores()[1]).unwrap();
    let said = exits(1, run(&["repair", directory, "--search", place, "--apply"])).stdout;
    assert!(said.contains("\"billing\" continues at offset 290"), "{said}");
    exits(0, bench.check());
    assert!(records(&bench.directory) == all);

    let old = old.to_str().unwrap();
    assert!(exits(8, run(&["backup", old, place])).stderr.contains("older copy"));
    exits(0, run(&["backup", old, place, "--force"]));
    if !place.contains("://") {
        exits(0, run(&["check", place, "--search", old]));
    }
    let numbers = || {
        let told: Value = serde_json::from_str(&exits(0, run(&["history", place, "--json"])).stdout).unwrap();
        told["backups"]
            .as_array()
            .unwrap()
            .iter()
            .map(|it| it["number"].as_u64().unwrap())
            .collect::<Vec<_>>()
    };
    exits(0, run(&["prune", place, "--older-than", "0s"]));
    exits(8, run(&["prune", place, "--backup", "3", "--apply"]));
    assert_eq!(numbers(), [1, 2, 3]);
    exits(0, run(&["prune", place, "--older-than", "0s", "--apply"]));
    assert_eq!(numbers(), [2, 3], "the forced run has pinned backup 2");
    exits(0, run(&["verify", place]));
    let pinned = home.path().join("pinned");
    exits(0, run(&["restore", place, pinned.to_str().unwrap(), "--backup", "2"]));
    assert!(records(&pinned) == all);
    assert!(exits(0, run(&["prune", place, "--backup", "2", "--apply"])).stdout.contains("freed 11.0 MiB"));
    exits(0, run(&["verify", place]));
}

/// Kills the shipping process several times while a writer works. Returns the end of the log.
pub fn ship_with_kills(place: &str, command: &dyn Fn(&[&str]) -> Command) -> u64 {
    let bench = Bench::closed(10);
    let directory = bench.directory.to_str().unwrap();
    let ship =
        || Running(command(&["backup", directory, place, "--follow"]).stdout(Stdio::null()).spawn().unwrap());
    let shipped_end = || {
        let told: Value = serde_json::from_str(&ran(command(&["history", place, "--json"])).stdout).ok()?;
        told["backups"].as_array()?.last()?["offsets"]["end"].as_u64()
    };
    let mut end = 10;
    let mut append = |count: u64| {
        let log = bench.open();
        (end..end + count).for_each(|offset| _ = log.append(payload(offset)).unwrap());
        end += count;
        end
    };
    for count in [5, 40, 100, 20] {
        let _shipping = ship();
        append(count);
    }
    let shipping = ship();
    for count in [30, 1, 60] {
        let end = append(count);
        wait_until(|| shipped_end() == Some(end));
    }
    drop(shipping);
    exits(0, ran(command(&["verify", place])));
    let home = tempfile::tempdir().unwrap();
    exits(0, ran(command(&["restore", place, home.path().to_str().unwrap()])));
    assert_eq!(records(home.path()), (0..end).map(payload).collect::<Vec<_>>());
    end
}
