//! The commands know the snapshots of a program's state.

use std::fs;
use std::path::{Path, PathBuf};

use stonelog::{Error, Options};
use testkit::common::{append, load, save};

use crate::support::{Bench, codes, finding, flip, run};

/// A closed log of 60 records, with snapshots at 20 and 40.
fn saved(truncates: bool) -> Bench {
    let bench = Bench::empty();
    let log = bench.open();
    append(&log, 60);
    save(&log, 20, truncates).unwrap();
    save(&log, 40, false).unwrap();
    log.close().unwrap();
    bench
}

fn file_of(bench: &Bench, offset: u64) -> PathBuf {
    let stat: serde_json::Value = serde_json::from_str(&bench.run("stat", &["--json"]).stdout).unwrap();
    let snapshot = stat["snapshots"].as_array().unwrap().iter().find(|it| it["offset"] == offset).unwrap();
    bench.path(snapshot["file"].as_str().unwrap())
}

type Loaded = stonelog::Result<(Option<u64>, std::ops::Range<u64>)>;

fn loaded(directory: &Path) -> Loaded {
    load(&Options::new().open_read_only(directory).unwrap())
}

fn salvaged(bench: &Bench) -> (String, Loaded) {
    let new = bench.directory.with_file_name("salvaged");
    (bench.run("salvage", &["--out", new.to_str().unwrap()]).stdout, loaded(&new))
}

fn repaired(bench: &Bench) -> (String, Loaded) {
    let plan = bench.run("plan", &[]).stdout;
    let ran = bench.run("repair", &["--apply"]);
    assert_eq!(ran.code, 1, "{ran:?}");
    (plan, loaded(&bench.directory))
}

#[test]
fn check_and_stat_show_snapshots_and_their_damage() {
    let bench = saved(true);
    let stat = bench.run("stat", &[]).stdout;
    assert!(stat.contains("at offset 40, 340 B") && !stat.contains("snapshots/list"), "{stat}");
    assert_eq!((bench.check_json().0, codes(&bench.check_json().1)), (0, vec![]));

    let (older, newer) = (file_of(&bench, 20), file_of(&bench, 40));
    flip(&newer, 600);
    let (code, check) = bench.check_json();
    assert_eq!(code, 0);
    assert!(newer.ends_with(finding(&check, "W-SNAPSHOT")["file"].as_str().unwrap()));
    fs::remove_file(older).unwrap();
    let (code, check) = bench.check_json();
    assert_eq!((code, codes(&check)), (4, vec!["E-SNAPSHOT".to_string(); 2]));
    for verb in ["plan", "repair"] {
        let ran = bench.run(verb, &[]);
        assert!(ran.code == 4 && ran.stderr.contains("no repair can rebuild it"), "{ran:?}");
    }
}

#[test]
fn check_plan_and_stat_show_a_snapshot_that_is_cut_off() {
    let bench = saved(false);
    let change = |change: &dyn Fn(&stonelog::Log)| {
        let log = bench.open();
        change(&log);
        log.close().unwrap();
        let stat: serde_json::Value = serde_json::from_str(&bench.run("stat", &["--json"]).stdout).unwrap();
        let of = |it: &serde_json::Value| (it["cut_off"] == true, it["held_records"].as_u64().unwrap());
        (bench.check().code, Vec::from_iter(stat["snapshots"].as_array().unwrap().iter().map(of)))
    };
    assert_eq!(change(&|log| log.truncate_front(40).unwrap()), (0, vec![(true, 0), (false, 20)]));
    assert_eq!(change(&|log| log.truncate_front(41).unwrap()), (4, vec![(true, 0), (true, 0)]));
    assert!(matches!(loaded(&bench.directory), Err(Error::NoSnapshot { .. })));
    assert_eq!(codes(&bench.check_json().1), ["E-SNAPSHOT-CUT"]);
    for (verb, more) in [("plan", &[][..]), ("repair", &["--apply"])] {
        let ran = bench.run(verb, more);
        assert!(ran.code == 4 && ran.stderr.contains("40..41"), "{ran:?}");
    }
    assert_eq!(change(&|log| save(log, 60, false).unwrap()), (0, vec![(false, 0)]));
}

#[test]
fn check_and_plan_agree_on_the_lost_snapshot_of_a_killed_log() {
    let disk = stonelog::disk::sim::SimDisk::new(1);
    let log = testkit::common::open(&disk);
    (0..60).for_each(|offset| _ = log.append(crate::support::payload(offset)).unwrap());
    save(&log, 20, true).unwrap();
    let bench = Bench::empty();
    fs::create_dir(&bench.directory).unwrap();
    for (name, bytes) in testkit::common::files(&disk) {
        fs::write(bench.path(&name), bytes).unwrap();
    }
    fs::remove_file(file_of(&bench, 20)).unwrap();
    assert_eq!(bench.check().code, 4);
    for (verb, more) in [("plan", &[][..]), ("repair", &[]), ("repair", &["--apply"])] {
        let ran = bench.run(verb, more);
        assert!(ran.code == 4 && ran.stderr.contains("no repair can rebuild it"), "{ran:?}");
    }

    // Other damage is still repaired, but its plan mentions the snapshot.
    bench.damage_record(30);
    let ran = bench.run("repair", &["--apply", "--accept-loss", "30..31"]);
    let words = ran.stdout.split_whitespace().collect::<Vec<_>>().join(" ");
    assert!(
        ran.code == 4 && words.contains("no repair can rebuild it") && words.contains("Repaired"),
        "{ran:?}"
    );
}

#[test]
fn repair_and_salvage_keep_snapshots_without_a_manifest() {
    let bench = saved(true);
    fs::remove_file(bench.path("MANIFEST")).unwrap();
    assert_eq!(salvaged(&bench).1.unwrap(), (Some(40), 40..60));
    assert_eq!(repaired(&bench).1.unwrap(), (Some(40), 40..60));
    assert_eq!(bench.check().code, 0);
}

#[test]
fn a_withdrawn_snapshot_does_not_come_back() {
    let bench = saved(false);
    let log = bench.open();
    log.truncate_back(30).unwrap();
    append(&log, 12);
    log.close().unwrap();
    fs::remove_file(bench.path("MANIFEST")).unwrap();
    assert_eq!(salvaged(&bench).1.unwrap(), (Some(20), 20..42));
    let (plan, loaded) = repaired(&bench);
    assert_eq!(loaded.unwrap(), (Some(20), 20..42));
    let plan = plan.split_whitespace().collect::<Vec<_>>().join(" ");
    assert!(plan.contains("the snapshot at offset 40 is not used"), "{plan}");
}

#[test]
fn a_snapshot_of_the_whole_log_survives_the_loss_of_the_manifest() {
    let bench = Bench::empty();
    let log = bench.open();
    append(&log, 60);
    save(&log, 60, true).unwrap();
    log.close().unwrap();
    fs::remove_file(bench.path("MANIFEST")).unwrap();
    assert_eq!(bench.run("repair", &["--apply", "--accept-loss", "0..52"]).code, 1);
    assert_eq!(loaded(&bench.directory).unwrap(), (Some(60), 60..60));
}

#[test]
fn salvage_copies_only_intact_snapshots() {
    let bench = saved(true);
    assert_eq!(salvaged(&bench).1.unwrap(), (Some(40), 40..60));
    for (damaged, expected) in [(&[40][..], Some(20)), (&[20, 40], None)] {
        let bench = saved(true);
        damaged.iter().for_each(|offset| flip(&file_of(&bench, *offset), 600));
        let (report, loaded) = salvaged(&bench);
        assert!(report.contains("the snapshot at offset 40 has a checksum mismatch"), "{report}");
        match expected {
            Some(offset) => assert_eq!(loaded.unwrap(), (expected, offset..60)),
            None => assert!(matches!(loaded, Err(Error::NoSnapshot { .. })), "{loaded:?}"),
        }
    }
}

#[test]
fn a_restore_to_an_earlier_offset_takes_an_earlier_snapshot() {
    let bench = saved(false);
    let [backup, restored] = ["backup", "restored"].map(|name| bench.directory.with_file_name(name));
    let [to, new] = [&backup, &restored].map(|path| path.to_str().unwrap());
    assert_eq!(bench.run("backup", &[to]).code, 0);
    assert_eq!(run(&["restore", to, new, "--offset", "30"]).code, 0);
    assert_eq!(loaded(&restored).unwrap(), (Some(20), 20..30));
    assert_eq!([to, new].map(|directory| run(&["check", directory]).code), [0, 0]);
}
