//! A failure explains itself, and can be replayed and saved. No test passes in vain.

use std::cell::Cell;
use std::io::{ErrorKind, Write};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;

use proptest::prelude::*;
use proptest::test_runner::{Config, TestError, TestRunner};
use stonelog::disk::sim::{CrashTest, Promises, SimDisk};
use stonelog::disk::{Disk, File};
use stonelog::internals::SimInternals;
use stonelog::{Appender, Durability, Log, QueueOptions};

use super::samples::{Checked, Version, create, files, logs, read, root};

pub fn replay_text(failure: &str) -> &str {
    failure.split_once(".replay(\"").unwrap().1.split_once('"').unwrap().0
}

fn append_one(disk: &SimDisk, promises: &Promises<u64>) -> Checked {
    promises.push(disk.options().open("/orders")?.append("paid")?);
    Ok(())
}

fn reopen(disk: &SimDisk, _: &[u64]) -> Checked {
    Ok(disk.options().open("/orders")?.close()?)
}

#[test]
fn a_failure_shows_only_the_change_that_matters() {
    let failure = CrashTest::new().try_run(
        |disk, promises| {
            disk.create_dir("shop".as_ref())?;
            let mut files = Vec::new();
            for name in ["shop/a", "shop/b", "shop/c"] {
                files.push(File::create(disk, name)?);
            }
            disk.sync_dir("shop".as_ref())?;
            disk.sync_dir(root())?;
            files.iter_mut().try_for_each(|file| file.write_all(b"paid"))?;
            promises.push("b is paid");
            Ok(())
        },
        |disk, promised| match read(disk, "shop/b")? {
            bytes if promised.is_empty() || bytes.as_deref() == Some(b"paid") => Ok(()),
            _ => Err("b is not paid".into()),
        },
    );
    let expected = "\
The restart failed: b is not paid

A power cut stopped the program at its end.
     4  create shop/c
     5  sync_dir shop
     6  sync_dir /
     7  write shop/a, bytes 0..4
     8  write shop/b, bytes 0..4
     9  write shop/c, bytes 0..4
These unsynced changes were lost:
    shop/b: a write within bytes 0..4
It had promised:
    \"b is paid\"

To run only this state, add `.replay(\"13:drop:1\")`.
To get its files, call `try_run`, and `save(DIRECTORY)` on the error.";
    assert_eq!(failure.unwrap_err().to_string(), expected);
}

#[test]
fn run_panics_with_the_message_and_the_line_of_the_assertion() {
    let test = CrashTest::new();
    let line = line!() + 3;
    let restart = |disk: &SimDisk, promised: &[u64]| {
        reopen(disk, promised)?;
        assert!(promised.is_empty(), "one too many");
        Ok(())
    };
    let payload = catch_unwind(AssertUnwindSafe(|| test.run(append_one, restart))).unwrap_err();
    let text = payload.downcast_ref::<String>().unwrap();
    assert!(text.starts_with(&format!("The restart failed: one too many\nat {}:{line}:", file!())), "{text}");
}

#[test]
fn a_long_story_and_odd_names_stay_short_and_printable() {
    let failure = CrashTest::new().faults(false).try_run(
        |disk, promises| {
            for number in 0..12 {
                let mut file = create(disk, &format!("\u{1b}[2J\n{number}{}", "x".repeat(200)))?;
                (0..6).try_for_each(|_| file.write_all(&[1; 512]))?;
                promises.push("y".repeat(200));
            }
            Ok(())
        },
        |disk, promised| {
            let is_empty = disk.list(root())?.iter().all(|file| file.length == 0);
            if is_empty && promised.len() == 12 { Err("all is gone".into()) } else { Ok(()) }
        },
    );
    let text = failure.unwrap_err().to_string();
    assert!(text.contains("4 more files") && text.contains("its 12 promises"), "{text}");
    assert!(text.lines().count() < 60 && text.lines().all(|line| line.len() <= 100), "{text}");
    assert!(!text.contains('\u{1b}'));
}

#[test]
fn a_replay_runs_one_state() {
    let failure = files::rename_without_file_sync(&CrashTest::new(), Version::Buggy).unwrap_err();
    let restarts = Cell::new(0);
    let report =
        CrashTest::new().replay(replay_text(&failure.to_string())).run(append_one, |disk, promised| {
            restarts.set(restarts.get() + 1);
            reopen(disk, promised)
        });
    assert_eq!((restarts.get(), report.states, report.is_complete), (1, 1, false));
    assert!(report.to_string().contains("Remove `replay`"));
}

#[test]
fn a_replay_of_no_state_fails() {
    for (text, why) in [
        ("kill", "names no state"),
        ("9999:kill", "never reaches"),
        ("9999:kill 0:kill", "never reaches"),
        ("0:kill 9999:kill", "never reaches"),
        ("failed-sync:9999 0:kill", "never reaches"),
        ("full:1:18446744073709551615 9999:kill", "never reaches"),
    ] {
        let failure = CrashTest::new().replay(text).try_run(append_one, reopen).unwrap_err();
        assert!(failure.to_string().contains(why), "{text}: {failure}");
    }
}

#[test]
fn the_saved_state_is_the_one_that_failed() {
    let failure = logs::two_logs_out_of_step(&CrashTest::new(), Version::Buggy).unwrap_err();
    let home = tempfile::tempdir().unwrap();
    let saved = home.path().join("saved");
    failure.save(&saved).unwrap();
    assert_eq!(Log::open(saved.join("orders")).unwrap().offsets(), 0..0);
    assert_eq!(Log::open(saved.join("shipments")).unwrap().offsets(), 0..1);

    Log::open(saved.join("orders")).unwrap().append("mine").unwrap();
    assert_eq!(failure.save(&saved).unwrap_err().kind(), ErrorKind::AlreadyExists);
    assert_eq!(Log::open(saved.join("orders")).unwrap().offsets(), 0..1);
}

#[test]
fn a_saved_log_finds_its_journal() {
    let failure = logs::journal_ticket_ignored(&CrashTest::new(), Version::Buggy).unwrap_err();
    let home = tempfile::tempdir().unwrap();
    failure.save(home.path().join("saved")).unwrap();
    assert_eq!(&*Log::open(home.path().join("saved/0")).unwrap().read(0).unwrap(), b"paid");
}

#[test]
fn a_test_that_proves_nothing_fails() {
    let home = tempfile::tempdir().unwrap();
    let real = || Ok(Log::open(home.path())?.close()?);
    let test = CrashTest::new();
    for (outcome, why) in [
        (test.try_run(|_, _| real(), reopen), "The program has not changed the simulated disk"),
        (test.try_run(append_one, |_, _| Ok(())), "The restart has never looked at the simulated disk"),
        (test.clone().max_runs(1).try_run(append_one, reopen), "checks no state"),
        (test.try_run(|_, _| Err("no config".into()), reopen), "without any crash or fault: no config"),
        (test.try_run(|_, _| panic!("no config"), reopen), "without any crash or fault: no config"),
    ] {
        let failure = outcome.unwrap_err();
        assert!(failure.to_string().contains(why), "{failure}");
        assert!(failure.save(home.path().join("saved")).is_err());
        assert!(!home.path().join("saved").exists());
    }
}

#[test]
fn sharing_is_refused() {
    let queue = |disk: &SimDisk| QueueOptions::new().disk(Arc::new(disk.clone())).shared(true).open("/jobs");
    let appender = |disk: &SimDisk| -> stonelog::Result<Appender> { disk.options().open_appender("/audit") };
    for outcome in [
        CrashTest::new().try_run(|disk, _| Ok(queue(disk)?.close()?), reopen),
        CrashTest::new().try_run(|disk, _| Ok(appender(disk)?.close()?), reopen),
    ] {
        let failure = outcome.unwrap_err().to_string();
        assert!(failure.contains("cannot run a shared queue or an Appender"), "{failure}");
    }
}

#[test]
fn proptest_shrinks_a_failure_to_the_record_that_is_not_synced() {
    let program = |lengths: &[usize], disk: &SimDisk, promises: &Promises<u64>| -> Checked {
        let log = disk.options().durability(Durability::Manual).open("/orders")?;
        for length in lengths {
            let offset = log.append(vec![1; *length])?;
            if *length < 70 {
                log.sync()?;
            }
            promises.push(offset);
        }
        Ok(())
    };
    let config = Config { failure_persistence: None, ..testkit::property::config(32, None) };
    let outcome = TestRunner::new(config).run(&prop::collection::vec(0..100_usize, 1..8), |lengths| {
        CrashTest::new().max_runs(400).run(
            |disk, promises| program(&lengths, disk, promises),
            |disk, promised| {
                assert!(disk.options().open("/orders")?.offsets().end >= promised.len() as u64);
                Ok(())
            },
        );
        Ok(())
    });
    let Err(TestError::Fail(reason, lengths)) = outcome else { panic!("{outcome:?}") };
    assert_eq!(lengths, [70]);
    assert!(reason.message().contains(".replay("), "{reason}");
}

/// Version 0.1.8 has computed these digests. Its kill could stop a write at any byte.
#[test]
fn a_stored_replay_names_the_same_state_as_in_its_release() {
    for (text, digest) in [
        ("3:kill", 12390932072896278133),
        ("6:kill 2:tear:0", 14935086676689197413),
        ("8:tear:0", 1190977942481256036),
        ("10:seeded:7", 8481531831436791873),
        ("full:3:1 1:seeded:7", 66670003037513468),
    ] {
        let found = Cell::new(0);
        CrashTest::new().seed(12).replay(text).run(
            |disk, promises| {
                let mut file = create(disk, "a")?;
                file.write_all(&[1; 9000])?;
                file.sync()?;
                promises.push(());
                file.write_all(&[2; 5000])?;
                file.write_all(&[3; 700])?;
                Ok(disk.rename("a".as_ref(), "b".as_ref())?)
            },
            |disk, _| {
                found.set(disk.digest());
                Ok(File::create(disk, "r")?.write_all(&[4; 2000])?)
            },
        );
        assert_eq!(found.get(), digest, "{text}");
    }
}

#[test]
fn a_torn_truncation_is_found_and_explained() {
    let failure = CrashTest::new().faults(false).try_run(
        |disk, promises| {
            let mut file = File::create(disk, "/state")?;
            file.write_all(b"new, and more")?;
            file.sync()?;
            disk.sync_dir("/".as_ref())?;
            promises.push(());
            Ok(file.set_length(3)?)
        },
        |disk, promised| {
            let state = disk.read_file("/state").unwrap_or_default();
            assert!(promised.is_empty() || state == b"new" || state == b"new, and more");
            Ok(())
        },
    );
    let text = failure.unwrap_err().to_string();
    assert!(text.contains("from 13 to 3, which has left zeros after the new length"), "{text}");
}
