//! Tests `backup` and `restore` with real files. In some tests, a program writes to the log during
//! the backup.
#![allow(
    missing_docs,
    unreachable_pub,
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::panic,
    clippy::indexing_slicing,
    clippy::disallowed_methods,
    clippy::disallowed_types,
    reason = "tests work on real files, behind the library's back"
)]

use std::fs;
use std::path::Path;

use crate::support::{Bench, Picture, Ran, backups, command, payload, picture, run};
use stonelog::Log;

/// Checks that the log in `directory` has no damage, and that it contains exactly the records
/// before offset `end`.
fn holds(directory: &Path, end: u64) {
    let path = directory.to_str().unwrap();
    let check = run(&["check", path]);
    assert!(check.code == 0 && check.stdout.starts_with("No damage"), "{check:?}");
    let log = Log::open_read_only(directory).unwrap();
    assert_eq!(log.offsets(), 0..end);
    for record in log.records(..) {
        let record = record.unwrap();
        assert_eq!(*record, payload(record.offset()));
    }
}

fn ok(ran: &Ran) {
    assert_eq!((ran.code, ran.stderr.as_str()), (0, ""), "{ran:?}");
}

#[test]
fn a_log_is_restored_from_its_backup() {
    let bench = Bench::killed(300);
    let home = tempfile::tempdir().unwrap();
    let place = |name: &str| home.path().join(name);
    let [backup, restored, older] = ["backup", "restored", "older"].map(place);
    let [to, new, old] = [&backup, &restored, &older].map(|path| path.to_str().unwrap());
    ok(&bench.run("backup", &[to]));
    holds(&backup, 300);

    let log = bench.open();
    (300..350).for_each(|offset| assert_eq!(log.append(payload(offset)).unwrap(), offset));
    log.close().unwrap();
    let again = bench.run("backup", &[to]);
    ok(&again);
    assert!(again.stdout.replace('\n', " ").contains("350 records, offsets 0..350"), "{again:?}");
    assert!(again.stdout.contains("kept"), "{again:?}");
    holds(&backup, 350);

    ok(&run(&["restore", to, new]));
    holds(&restored, 350);
    ok(&run(&["restore", to, old, "--offset", "123"]));
    holds(&older, 123);
    let log = crate::support::options().open(&older).unwrap();
    assert_eq!(log.append(payload(123)).unwrap(), 123);
    log.close().unwrap();
    holds(&backup, 350);

    let refused = run(&["restore", to, old]);
    assert!(refused.code == 8 && refused.stderr.contains("Choose a new directory"), "{refused:?}");
    let refused = run(&["restore", to, home.path().join("far").to_str().unwrap(), "--offset", "351"]);
    assert!(refused.code == 8 && refused.stderr.contains("351"), "{refused:?}");
    assert_eq!(run(&["backup", "/nonexistent-stonelog", to]).code, 8);
}

#[test]
fn backup_works_during_concurrent_appends() {
    // Without a limit, a slow backup lets the log grow, which makes the next backup slower still.
    const MOST_APPENDS: u64 = 2000;
    let bench = Bench::closed(100);
    let home = tempfile::tempdir().unwrap();
    let log = bench.open();
    for round in 0..6 {
        let backup = home.path().join(format!("backup{}", round % 2));
        let acknowledged = log.durable_end();
        std::thread::scope(|scope| {
            let command = scope.spawn(|| ok(&bench.run("backup", &[backup.to_str().unwrap()])));
            let offsets = acknowledged..acknowledged + MOST_APPENDS;
            for offset in offsets.take_while(|_| !command.is_finished()) {
                assert_eq!(log.append(payload(offset)).unwrap(), offset);
            }
        });
        let end = Log::open_read_only(&backup).unwrap().offsets().end;
        assert!(end >= acknowledged);
        holds(&backup, end);
    }
}

#[test]
fn an_unfinished_backup_says_what_to_do() {
    let bench = Bench::closed(300);
    let home = tempfile::tempdir().unwrap();
    let backup = home.path().join("backup");
    let to = backup.to_str().unwrap();
    ok(&bench.run("backup", &[to]));
    // Change the files so that they look like an interrupted backup.
    fs::remove_file(backup.join("MANIFEST")).unwrap();
    fs::write(backup.join("BACKUP.unfinished"), "").unwrap();
    for verb in ["check", "stat", "plan", "backup"] {
        let ran = run(&[&[verb, to][..], if verb == "backup" { &["/tmp/nowhere"] } else { &[] }].concat());
        assert!(ran.code == 4 && ran.stderr.contains("make the backup again"), "{verb}: {ran:?}");
    }
    assert!(Log::open(&backup).is_err());
    ok(&bench.run("backup", &[to]));
    holds(&backup, 300);
}

#[test]
fn a_restore_with_wrong_arguments_changes_nothing() {
    let bench = Bench::closed(72);
    let home = tempfile::tempdir().unwrap();
    let [monday, tuesday, nothing] = ["mon", "tue", "nothing"].map(|name| home.path().join(name));
    let [mon, tue, nothing] = [&monday, &tuesday, &nothing].map(|path| path.to_str().unwrap());
    let log = bench.directory.to_str().unwrap();
    [mon, tue].iter().for_each(|to| ok(&bench.run("backup", &[to])));
    let before = (crate::support::picture(home.path()), crate::support::picture(&bench.directory));
    for (from, to) in [(mon, mon), (mon, tue), (log, mon), (mon, log), (nothing, mon), (mon, "s3://bucket/a")]
    {
        let ran = run(&["restore", from, to, "--offset", "10"]);
        assert!(ran.code == 8 && ran.stderr.contains("cannot restore"), "{ran:?}");
    }
    assert_eq!((crate::support::picture(home.path()), crate::support::picture(&bench.directory)), before);
}

#[test]
fn a_damaged_newest_backup_is_not_replaced_by_an_older_one() {
    let bench = Bench::closed(10);
    let [backup, restored] = ["backup", "restored"].map(|name| bench.directory.with_file_name(name));
    let [to, new] = [&backup, &restored].map(|path| path.to_str().unwrap());
    ok(&bench.run("backup", &[to]));
    bench.open().append(payload(10)).unwrap();
    ok(&bench.run("backup", &[to]));
    fs::write(backup.join("history/0000000000000002"), "noise").unwrap();
    fs::remove_file(backup.join("MANIFEST")).unwrap();

    let refused = run(&["restore", to, new]);
    assert!(refused.code == 4 && refused.stderr.contains("offsets 0..10"), "{refused:?}");
    assert!(!restored.exists());
    ok(&run(&["restore", to, new, "--backup", "1"]));
    holds(&restored, 10);
}

#[test]
fn the_next_run_heals_a_flipped_bit_and_says_so() {
    let bench = Bench::closed(300);
    let [backup, restored] = ["backup", "restored"].map(|name| bench.directory.with_file_name(name));
    let [to, new] = [&backup, &restored].map(|path| path.to_str().unwrap());
    ok(&bench.run("backup", &[to]));
    crate::support::flip(&backup.join(bench.stores()[0].file_name().unwrap()), 1500);
    let again = bench.run("backup", &[to]);
    assert!(again.code == 0 && again.stderr.contains("healed"), "{again:?}");
    holds(&backup, 300);
    ok(&run(&["restore", to, new]));
    holds(&restored, 300);
}

#[test]
fn keep_decides_when_a_replaced_backup_expires() {
    for (keep, first_restore_code) in [("30d", 0), ("0s", 8)] {
        let bench = Bench::closed(10);
        let [backup, restored] = ["backup", "restored"].map(|name| bench.directory.with_file_name(name));
        let [to, new] = [&backup, &restored].map(|path| path.to_str().unwrap());
        let log = bench.open();
        for offset in 10..13 {
            log.append(payload(offset)).unwrap();
            ok(&bench.run("backup", &[to, "--keep", keep]));
        }
        let ran = run(&["restore", to, new, "--backup", "1"]);
        assert_eq!(ran.code, first_restore_code, "{keep}: {ran:?}");
    }
}

#[test]
#[cfg(unix)]
fn only_link_shares_files_with_the_log() {
    use std::os::unix::fs::MetadataExt;

    let bench = Bench::closed(300);
    for (name, options, links) in [("copied", &[][..], 1), ("linked", &["--link"], 2)] {
        let backup = bench.directory.with_file_name(name);
        ok(&bench.run("backup", &[&[backup.to_str().unwrap()], options].concat()));
        assert_eq!(fs::metadata(&bench.stores()[0]).unwrap().nlink(), links, "{name}");
        holds(&backup, 300);
    }
}

#[test]
fn unclear_requests_and_missing_backups_are_refused() {
    let home = tempfile::tempdir().unwrap();
    for (line, code) in [
        ("prune backup", 16),
        ("restore backup new --time now --offset 3", 16),
        ("backup log backup --hold much", 16),
        ("verify backup", 8),
    ] {
        let output = command(&Vec::from_iter(line.split(' '))).current_dir(&home).output().unwrap();
        assert_eq!(output.status.code(), Some(code), "{line}: {output:?}");
    }
}

/// The README promises them to whoever installs the tool without naming features.
#[test]
fn the_clouds_are_default_features() {
    let manifest = include_str!("../../Cargo.toml");
    let default = manifest.lines().find(|line| line.starts_with("default = ")).unwrap();
    assert!(["\"s3\"", "\"gcs\"", "\"azure\""].iter().all(|cloud| default.contains(cloud)), "{default}");
}

#[test]
fn backups_of_the_released_format_still_work() {
    backups::released_backups_still_work(|home| home.join("directory").display().to_string());
}

#[test]
fn the_history_is_listed_verified_restored_and_pruned() {
    let home = tempfile::tempdir().unwrap();
    backups::life_of_a_backup(home.path().join("backup").to_str().unwrap(), &run);
}

#[test]
fn shipping_survives_kills() {
    let home = tempfile::tempdir().unwrap();
    let backup = home.path().join("backup");
    let end = backups::ship_with_kills(backup.to_str().unwrap(), &command);
    // The last kill can come between the catalog and the MANIFEST. The directory then opens as the
    // backup before, which lacks at most the last 60 records.
    let shown = Log::open_read_only(&backup).unwrap().offsets().end;
    assert!((end - 60..=end).contains(&shown), "{shown} of {end}");
    holds(&backup, shown);
}

/// The log prepares segments in the background. A picture that overlaps with that work can have a MANIFEST
/// that lists a store which the picture lacks. No plan can tell where such a log has ended.
fn picture_of_one_moment(directory: &Path) -> Picture {
    let mut earlier = picture(directory);
    loop {
        let later = picture(directory);
        if later == earlier {
            return later;
        }
        earlier = later;
    }
}

/// Each file of the copy comes from another moment of the writer's work.
#[test]
fn check_passes_after_the_repair_of_a_file_by_file_copy() {
    let bench = Bench::closed(1);
    let log = bench.open();
    let mut moments = Vec::new();
    for offset in 1..400 {
        log.append(payload(offset)).unwrap();
        if offset % 25 == 0 {
            moments.push(picture_of_one_moment(&bench.directory));
        }
    }
    let last = moments.last().unwrap();
    let mut repaired = 0;
    for (early, _) in last.iter().filter(|(path, _)| path.extension().is_some_and(|it| it == "store")) {
        let copy = Bench::empty();
        fs::create_dir_all(&copy.directory).unwrap();
        for (path, newest) in last {
            // One store is copied as early as possible, when it has few records or none.
            let first = moments.iter().find_map(|moment| {
                moment.get(path).filter(|it| it.0.as_ref().is_some_and(|it| it.starts_with(b"STONE")))
            });
            if let Some(bytes) = &first.filter(|_| path == early).unwrap_or(newest).0 {
                fs::write(copy.directory.join(path.file_name().unwrap()), bytes).unwrap();
            }
        }
        let plan = copy.directory.with_file_name("plan.json");
        fs::write(&plan, copy.run("plan", &["--json"]).stdout).unwrap();
        let ran = copy.run("repair", &["--apply", "--accept-loss-from", plan.to_str().unwrap()]);
        assert!(ran.code <= 1, "{ran:?}");
        repaired += ran.code;
        let check = copy.check();
        assert!(check.code == 0 && check.stdout.contains(" 0 errors"), "{early:?}: {check:?}");
    }
    assert!(repaired > 1, "{repaired}");
}
