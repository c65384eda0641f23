//! What the search tries, and what its budget does.

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::io::{ErrorKind, Write};
use std::time::Duration;

use stonelog::Durability;
use stonelog::disk::sim::{Capabilities, CrashTest, Fault, FaultError, Loss, Operation, Promises, SimDisk};
use stonelog::disk::{Disk, File};
use stonelog::internals::SimInternals;
use stonelog::internals::fingerprint;
use testkit::dice::Dice;
use testkit::search;

use super::failures::replay_text;
use super::samples::logs::{drain, queue};
use super::samples::{Checked, Version, create, files, line, numbers, read, replace};

fn append_lines(count: u64, disk: &SimDisk, promises: &Promises<u64>) -> Checked {
    let mut file = create(disk, "orders")?;
    for number in 0..count {
        file.write_all(&line(number))?;
        file.sync()?;
        promises.push(number);
    }
    Ok(())
}

#[test]
fn a_crash_comes_before_inside_and_after_each_step_and_between_promises() {
    let found = RefCell::new(BTreeSet::new());
    let report = CrashTest::new().faults(false).power_cuts(false).run(
        |disk, promises| {
            File::create(disk, "file")?.write_all(&[1; 5000])?;
            promises.push('x');
            promises.push('y');
            Ok(())
        },
        |disk, promised| {
            let text = read(disk, "file")?.map_or("-".to_string(), |bytes| bytes.len().to_string());
            assert!(
                found.borrow_mut().insert(format!("{text} {}", String::from_iter(promised))),
                "ran twice"
            );
            Ok(())
        },
    );
    assert_eq!(Vec::from_iter(found.take()), ["- ", "0 ", "4096 ", "5000 ", "5000 x", "5000 xy"]);
    assert!(report.is_complete);
    assert_eq!(report.to_string(), "6 states passed: 6 crash points, 0 faults, 0 crashed restarts.");
}

#[test]
fn a_promise_makes_a_new_state() {
    let outcome = CrashTest::new().try_run(
        |disk, promises| {
            let outcome = replace(disk, "state", &line(1));
            promises.push(outcome.is_ok());
            Ok(())
        },
        |disk, promised| {
            let has_happened = read(disk, "state")?.is_some();
            if has_happened && promised == [false] { Err("it failed, and happened".into()) } else { Ok(()) }
        },
    );
    let failure = outcome.expect_err("the states count as equal").to_string();
    assert!(failure.contains("failed: sync_dir /"), "{failure}");
}

#[test]
fn a_long_program_crashes_at_each_point_if_the_budget_allows() {
    let found = RefCell::new(BTreeSet::new());
    let report = CrashTest::new().faults(false).power_cuts(false).run(
        |disk, promises| append_lines(300, disk, promises),
        |disk, promised| {
            found
                .borrow_mut()
                .insert((numbers(&read(disk, "orders")?.unwrap_or_default()).len(), promised.len()));
            Ok(())
        },
    );
    assert!(report.is_complete, "{report}");
    assert!((0..300).all(|count| found.borrow().contains(&(count + 1, count))));
    assert!(report.to_string().contains(" 1203 crash points"), "{report}");
}

#[test]
fn each_of_many_unsynced_changes_is_lost_alone() {
    let missing = RefCell::new(BTreeSet::new());
    let report = CrashTest::new().faults(false).max_runs(6000).run(
        |disk, promises| {
            let mut file = create(disk, "sectors")?;
            (0..20).try_for_each(|_| file.write_all(&[1; 512]))?;
            promises.push(());
            Ok(())
        },
        |disk, promised| {
            let bytes = read(disk, "sectors")?.unwrap_or_default();
            let lost: Vec<usize> = (0..20).filter(|sector| bytes.get(sector * 512) != Some(&1)).collect();
            if let ([()], [only]) = (promised, &lost[..]) {
                missing.borrow_mut().insert(*only);
            }
            Ok(())
        },
    );
    assert!(report.is_complete, "{report}");
    assert!(missing.take().into_iter().eq(0..20));
}

/// Returns the number of promises in each state, in the order of the search.
fn sample(test: &CrashTest, max_runs: u64) -> Vec<usize> {
    let runs = Cell::new(0);
    let counts = RefCell::new(Vec::new());
    let report = test.clone().max_runs(max_runs).run(
        |disk, promises| {
            runs.set(runs.get() + 1);
            append_lines(500, disk, promises)
        },
        |disk, promised| {
            runs.set(runs.get() + 1);
            counts.borrow_mut().push(promised.len());
            Ok(replace(disk, "restarted", b"yes")?)
        },
    );
    assert!((max_runs / 2..=max_runs + 1).contains(&runs.get()), "{} runs", runs.get());
    let text = report.to_string();
    assert!(!report.is_complete && text.contains("The budget ended the search"), "{text}");
    assert!(text.matches(" of ").count() == 4 && !text.contains(" 0 of "), "{text}");
    counts.take()
}

#[test]
fn a_budget_samples_the_whole_program_and_each_kind_of_crash_by_its_seed() {
    let counts = sample(&CrashTest::new(), 1000);
    let tenths: BTreeSet<usize> = counts.iter().map(|count| count / 50).collect();
    assert!((0..10).all(|tenth| tenths.contains(&tenth)), "{tenths:?}");
    assert_eq!(sample(&CrashTest::new(), 1000), counts);
    assert_ne!(sample(&CrashTest::new().seed(1), 1000), counts);
}

#[test]
fn each_fault_is_tried_although_the_program_goes_on_after_it() {
    let report = CrashTest::new().max_runs(3000).run::<()>(
        |disk, _| {
            let mut file = create(disk, "orders")?;
            for number in 0..100 {
                drop(file.write_all(&line(number)).and_then(|()| file.sync()));
            }
            Ok(())
        },
        |disk, _| Ok(read(disk, "orders").map(drop)?),
    );
    assert!(!report.is_complete && report.to_string().contains(", 506 faults"), "{report}");
}

#[test]
fn only_faults_show_a_repeated_fsync() {
    files::repeated_fsync(&CrashTest::new().faults(false), Version::Buggy).unwrap();
}

#[test]
fn a_panic_after_a_fault_is_a_crash() {
    let errors = RefCell::new(BTreeSet::new());
    CrashTest::new().max_runs(1000).run::<()>(
        |disk, _| {
            let outcome = replace(disk, "state", &line(1));
            errors.borrow_mut().extend(outcome.as_ref().err().map(std::io::Error::kind));
            outcome.unwrap();
            Ok(())
        },
        |disk, _| {
            replace(disk, "restarted", b"yes").unwrap();
            Ok(())
        },
    );
    assert_eq!(errors.take(), BTreeSet::from([ErrorKind::StorageFull, ErrorKind::Other]));
}

#[test]
fn a_program_that_waits_for_space_ends() {
    let most_waits = Cell::new(0);
    CrashTest::new().run::<()>(
        |disk, _| {
            let mut file = File::create(disk, "file")?;
            let waits = (0..).take_while(|_| file.write_all(b"x").is_err()).count();
            most_waits.set(most_waits.get().max(waits));
            Ok(())
        },
        |disk, _| Ok(read(disk, "file").map(drop)?),
    );
    assert_eq!(most_waits.get(), 100);
    CrashTest::new().run::<()>(
        |disk, _| {
            drop(File::create(disk, "file"));
            let looks = (0..1000).take_while(|_| disk.free_space("/".as_ref()).unwrap() == Some(0)).count();
            most_waits.set(most_waits.get().max(looks));
            Ok(())
        },
        |disk, _| Ok(read(disk, "file").map(drop)?),
    );
    assert_eq!(most_waits.get(), 100);
}

#[test]
fn write_through_survives_kills_but_no_power_cut() {
    let outcome = |test: CrashTest| {
        test.faults(false).try_run(
            |disk, promises| {
                let log =
                    disk.options().durability(Durability::Manual).write_through(true).open("/events")?;
                (0..3).try_for_each(|_| log.append("event").map(|offset| promises.push(offset)))?;
                Ok(())
            },
            |disk, promised| {
                assert!(disk.options().open("/events")?.offsets().end >= promised.len() as u64);
                Ok(())
            },
        )
    };
    assert!(outcome(CrashTest::new().power_cuts(false)).unwrap().is_complete);
    assert!(outcome(CrashTest::new()).unwrap_err().to_string().contains("A power cut"));
}

#[test]
fn each_run_starts_on_a_copy_of_the_given_disk() {
    let mut capabilities = Capabilities::default();
    capabilities.file_sync_persists_entry = true;
    let start = SimDisk::with_capabilities(1, capabilities);
    let log = start.options().open("/old").unwrap();
    log.append("before the test").unwrap();
    let test = CrashTest::new().max_runs(1000).disk(&start);
    files::new_file_without_directory_sync(&test, Version::Buggy).unwrap();
    test.run(
        |disk, promises| {
            promises.push(disk.options().open("/old")?.append("new")?);
            Ok(())
        },
        |disk, promised| {
            assert_eq!(&*disk.options().open("/old")?.read(0)?, b"before the test");
            assert!(promised.iter().all(|offset| *offset == 1));
            Ok(())
        },
    );
    assert_eq!(log.append("after the test").unwrap(), 1);
}

#[test]
fn a_program_that_changes_from_run_to_run_is_reported() {
    let lines = Cell::new(3);
    let report = CrashTest::new().run(
        |disk, promises| append_lines(lines.replace(1), disk, promises),
        |disk, _| Ok(replace(disk, "restarted", b"yes")?),
    );
    assert!(!report.is_complete && report.to_string().contains("from run to run"), "{report}");
}

/// The order of threads changes the number of points too.
#[test]
fn the_count_of_crash_points_holds_if_later_runs_are_longer() {
    let lines = Cell::new(40);
    let report = CrashTest::new().faults(false).power_cuts(false).max_runs(1000).run(
        |disk, promises| append_lines(lines.replace(50), disk, promises),
        |disk, _| Ok(read(disk, "orders").map(drop)?),
    );
    let text = report.to_string();
    let (tried, found) = text.split_once(": ").unwrap().1.split_once(" of ").unwrap();
    assert!(found.starts_with("203 crash points") && tried.parse::<u64>().unwrap() < 203, "{text}");
    assert!(text.contains("from run to run"), "{text}");
}

#[test]
fn a_complete_search_spends_its_budget_on_further_cuts_and_says_so() {
    let search = |max_runs| {
        let lengths = RefCell::new(BTreeSet::new());
        let report = CrashTest::new().max_runs(max_runs).run::<()>(
            |disk, _| Ok(create(disk, "record")?.write_all(&[1; 200])?),
            |disk, _| {
                lengths.borrow_mut().insert(read(disk, "record")?.unwrap_or_default().len());
                Ok(())
            },
        );
        assert!(report.is_complete && report.to_string().contains("further seeds: cuts inside"), "{report}");
        lengths.take()
    };
    let few = search(500);
    assert!(few.len() < 200 && few.is_superset(&BTreeSet::from([1, 2, 3, 198, 199])), "{few:?}");
    // It ends although the budget does not.
    assert!(search(u64::MAX).into_iter().eq(0..=200));
}

#[test]
fn a_resumed_program_follows_a_restart_and_adds_to_the_promises() {
    let lists = RefCell::new(BTreeSet::new());
    let report = CrashTest::new().resume(true).faults(false).power_cuts(false).run(
        |disk, promises| {
            let life = if disk.exists("restarted".as_ref())? { 'b' } else { 'a' };
            File::create(disk, "file")?;
            promises.push(life);
            promises.push(life);
            Ok(())
        },
        |disk, promised| {
            lists.borrow_mut().insert(String::from_iter(promised));
            Ok(File::create(disk, "restarted").map(drop)?)
        },
    );
    assert_eq!(Vec::from_iter(lists.take()), ["", "a", "aa", "aab", "aabb", "ab", "abb", "b", "bb"]);
    assert!(report.is_complete && report.to_string().contains("4 resumed programs"), "{report}");
}

#[test]
fn a_program_that_cannot_resume_fails_and_so_does_its_replay() {
    let outcome = |test: CrashTest| {
        let failure = test.try_run::<()>(
            |disk, _| Ok(disk.create_dir("data".as_ref())?),
            |disk, _| Ok(disk.exists("data".as_ref()).map(drop)?),
        );
        failure.unwrap_err().to_string()
    };
    let failure = outcome(CrashTest::new().resume(true));
    assert!(failure.starts_with("The resumed program failed: entity already exists"), "{failure}");
    assert_eq!(outcome(CrashTest::new().replay(replay_text(&failure))), failure);
}

#[test]
fn a_log_keeps_the_promises_of_both_runs() {
    search::seeds([0], |seed| {
        let mut dice = Dice::new(seed);
        let lengths: Vec<usize> = (0..=dice.roll(4)).map(|_| dice.roll(3000) as usize).collect();
        let open = |disk: &SimDisk| disk.options().segment_bytes(4 << 10).open("/orders");
        let record = |offset: u64, length| [line(offset), vec![7; length]].concat();
        CrashTest::new().seed(seed).resume(true).max_runs(search::depth(seed, 2000, 20_000)).run(
            |disk, promises| {
                let log = open(disk)?;
                for length in &lengths {
                    promises.push((log.append(record(log.offsets().end, *length))?, *length));
                }
                Ok(log.close()?)
            },
            |disk, promised| {
                let log = open(disk)?;
                for (offset, length) in promised {
                    assert!(*log.read(*offset)? == record(*offset, *length), "record {offset} differs");
                }
                Ok(())
            },
        );
    });
}

#[derive(Debug, PartialEq)]
enum Note {
    Pushed(u64),
    Acknowledging(u64),
    Acknowledged(u64),
}

fn push_and_take(count: u64, disk: &SimDisk, promises: &Promises<Note>) -> Checked {
    let queue = queue(disk, "/jobs")?;
    // A resumed program must push other jobs.
    let first = u64::from(disk.process_id()) * 1000;
    for number in first..first + count {
        queue.push(line(number))?;
        promises.push(Note::Pushed(number));
        if number % 2 == 1 {
            let job = queue.take(Duration::ZERO)?.ok_or("no job")?;
            let taken = numbers(&job)[0];
            promises.push(Note::Acknowledging(taken));
            job.ack()?;
            promises.push(Note::Acknowledged(taken));
        }
    }
    Ok(queue.close()?)
}

fn has_the_open_jobs(disk: &SimDisk, promised: &[Note]) -> Checked {
    let _recovered = queue(disk, "/jobs")?;
    let jobs = numbers(&drain(&queue(&disk.fork(), "/jobs")?)?.concat());
    for note in promised {
        match *note {
            Note::Pushed(job) => assert!(jobs.contains(&job) || promised.contains(&Note::Acknowledging(job))),
            Note::Acknowledged(job) => assert!(!jobs.contains(&job)),
            Note::Acknowledging(_) => {}
        }
    }
    Ok(())
}

#[test]
fn a_queue_hands_out_each_promised_job_that_was_not_acknowledged() {
    search::seeds([0], |seed| {
        let count = 2 + Dice::new(seed).roll(40);
        let test = CrashTest::new().seed(seed).resume(true).max_runs(search::depth(seed, 2000, 10_000));
        test.run(|disk, promises| push_and_take(count, disk, promises), has_the_open_jobs);
    });
}

/// Recovery opens the newest store twice. It once took the store for empty if only the second time failed.
#[test]
fn no_failed_read_makes_a_log_drop_a_record() {
    let start = SimDisk::new(1);
    let log = start.options().open("/orders").unwrap();
    log.append("paid").unwrap();
    for operation in [Operation::Open, Operation::Length, Operation::Read] {
        for nth in 1..=12 {
            let disk = start.fork();
            disk.process_crash();
            disk.inject(Fault::Error { operation, nth, error: FaultError::Io });
            drop(disk.options().open("/orders"));
            disk.clear_faults();
            assert_eq!(disk.options().open("/orders").unwrap().offsets(), 0..1, "{operation} {nth}");
        }
    }
}

#[test]
fn a_failed_sync_makes_another_state_although_nothing_is_pending() {
    let [synced, failed] = [false, true].map(|fails| {
        let disk = SimDisk::new(1);
        let mut file = create(&disk, "file").unwrap();
        file.write_all(b"paid").unwrap();
        if fails {
            disk.inject(Fault::sync_error(1));
        }
        assert_eq!(file.sync().is_err(), fails);
        disk
    });
    assert_eq!((synced.digest(), synced.pending()), (failed.digest(), failed.pending()));
    assert_ne!(fingerprint(&synced), fingerprint(&failed));
    let before = fingerprint(&synced);
    synced.power_loss(Loss::LoseAll);
    assert_eq!(fingerprint(&synced), before);
}
