//! The log beside a program that shares its files with nobody, with the real calls of Windows.

use std::fs::{self, File};
use std::os::windows::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use stonelog::{Backups, DamagePolicy, Options};
use testkit::common::{SEGMENT, append, check, content};
use testkit::sharing::is_busy;

const SHARE_NOTHING: u32 = 0;
const SHARE_READ_AND_WRITE: u32 = 3;

fn options() -> Options {
    Options::new().segment_bytes(SEGMENT).on_damage(DamagePolicy::Serve)
}

fn hold(path: &Path, share_mode: u32) -> File {
    File::options().read(true).share_mode(share_mode).open(path).unwrap()
}

fn files(directory: &Path) -> Vec<PathBuf> {
    let mut paths: Vec<PathBuf> =
        fs::read_dir(directory).unwrap().map(|entry| entry.unwrap().path()).collect();
    paths.sort();
    paths
}

fn stores(directory: &Path) -> Vec<PathBuf> {
    files(directory).into_iter().filter(|path| path.extension().is_some_and(|it| it == "store")).collect()
}

fn closed_log() -> tempfile::TempDir {
    let place = tempfile::tempdir().unwrap();
    let log = options().open(place.path()).unwrap();
    append(&log, 100);
    log.close().unwrap();
    place
}

#[test]
fn no_held_file_is_taken_for_damage() {
    let place = closed_log();
    let mut errors = 0;
    for file in files(place.path()) {
        for open in [Options::open, Options::open_read_only] {
            let held = hold(&file, SHARE_NOTHING);
            let read = open(options(), place.path()).and_then(|log| {
                assert_eq!((log.offsets(), &log.recovery().damaged), (0..100, &vec![]));
                log.records(..).try_for_each(|record| record.map(drop))
            });
            if let Err(error) = read {
                assert!(is_busy(&error), "{}: {error}", file.display());
                errors += 1;
            }
            drop(held);
            check(&options().open(place.path()).unwrap(), 0..100);
        }
    }
    assert!(errors > 8, "{errors}");
}

#[test]
fn a_follower_skips_no_record_of_a_held_store() {
    let place = closed_log();
    let log = options().open_read_only(place.path()).unwrap();
    let mut held = Some(hold(&stores(place.path())[1], SHARE_NOTHING));
    let mut follower = log.follow(0);
    for offset in 0..100 {
        let record = follower.try_next().unwrap_or_else(|error| {
            assert!(is_busy(&error) && held.take().is_some(), "{error}");
            follower.try_next().unwrap()
        });
        assert_eq!(*record.unwrap(), content(offset));
    }
    assert!(held.is_none());
}

#[test]
fn a_held_manifest_fails_one_call_and_poisons_nothing() {
    let place = closed_log();
    let log = options().open(place.path()).unwrap();
    let held = hold(&place.path().join("MANIFEST"), SHARE_READ_AND_WRITE);
    let error = (0..100).find_map(|round| log.put_meta("key", [round; 4000]).err()).unwrap();
    assert!(is_busy(&error), "{error}");
    drop(held);
    log.put_meta("key", [200; 4000]).unwrap();
    append(&log, 100);
    log.close().unwrap();
    let log = options().open(place.path()).unwrap();
    check(&log, 0..200);
    assert_eq!(log.meta("key").unwrap().unwrap(), [200; 4000]);
}

#[test]
fn opening_can_wait_for_a_held_file() {
    let place = closed_log();
    let held = hold(&place.path().join("MANIFEST"), SHARE_NOTHING);
    std::thread::spawn(move || {
        std::thread::sleep(Duration::from_secs(2));
        drop(held);
    });
    check(&options().lock_timeout(Duration::MAX).open(place.path()).unwrap(), 0..100);
}

#[test]
fn a_backup_without_links_replaces_the_links() {
    let (place, backup) = (closed_log(), tempfile::tempdir().unwrap());
    let log = options().open(place.path()).unwrap();
    let is_linked = || {
        let (original, copy) = (&stores(place.path())[0], &stores(backup.path())[0]);
        let time = fs::metadata(original).unwrap().modified().unwrap() - Duration::from_secs(3600);
        File::options().write(true).open(original).unwrap().set_modified(time).unwrap();
        fs::metadata(copy).unwrap().modified().unwrap() == time
    };
    Backups::new(backup.path()).hard_links(true).save(&log).unwrap();
    assert!(is_linked());
    Backups::new(backup.path()).save(&log).unwrap();
    assert!(!is_linked());
}

/// `.ci/deep` also runs this test where Windows cannot rename over an open file.
#[test]
fn a_lone_writer_replaces_its_manifest() {
    let place = closed_log();
    for round in 1..=3 {
        let log = options().open(place.path()).unwrap();
        for value in 0..40 {
            log.put_meta("key", [value; 4000]).unwrap();
        }
        append(&log, 100);
        log.truncate_front(round * 100).unwrap();
        check(&log, round * 100..round * 100 + 100);
        log.close().unwrap();
    }
}
