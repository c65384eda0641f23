//! What the search tries, and what its budget does.

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::io::{ErrorKind, Write};
use std::time::Duration;

use stonelog::Durability;
use stonelog::disk::sim::{Capabilities, CrashTest, Loss, Promises, SimDisk};
use stonelog::disk::{Disk, File};
use stonelog::internals::fingerprint;
use testkit::size;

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
            File::create(disk, "file")?.write_all(b"ab")?;
            promises.push('x');
            promises.push('y');
            Ok(())
        },
        |disk, promised| {
            let text = read(disk, "file")?.map_or("-".to_string(), |bytes| String::from_utf8(bytes).unwrap());
            assert!(
                found.borrow_mut().insert(format!("{text} {}", String::from_iter(promised))),
                "ran twice"
            );
            Ok(())
        },
    );
    assert_eq!(Vec::from_iter(found.take()), [" ", "- ", "a ", "ab ", "ab x", "ab xy"]);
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
    let report = CrashTest::new().faults(false).max_runs(1 << 20).run(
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
    assert!(text.matches(" of ").count() == 3 && !text.contains(" 0 of "), "{text}");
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
    let report = CrashTest::new().max_runs(2000).run::<()>(
        |disk, _| {
            let mut file = create(disk, "orders")?;
            for number in 0..100 {
                drop(file.write_all(&line(number)).and_then(|()| file.sync()));
            }
            Ok(())
        },
        |disk, _| Ok(read(disk, "orders").map(drop)?),
    );
    assert!(!report.is_complete && report.to_string().contains(", 105 faults"), "{report}");
}

#[test]
fn only_faults_show_a_repeated_fsync() {
    files::repeated_fsync(&CrashTest::new().faults(false), Version::Buggy).unwrap();
}

#[test]
fn a_panic_after_a_fault_is_a_crash_and_the_restart_meets_no_fault() {
    let errors = RefCell::new(BTreeSet::new());
    CrashTest::new().run::<()>(
        |disk, _| {
            let outcome = replace(disk, "state", &line(1));
            errors.borrow_mut().extend(outcome.as_ref().err().map(std::io::Error::kind));
            outcome.unwrap();
            Ok(())
        },
        |disk, _| Ok(replace(disk, "large", &[1; 10_000])?),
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

#[test]
fn a_queue_hands_out_each_promised_job_that_was_not_acknowledged() {
    #[derive(Debug, PartialEq)]
    enum Note {
        Pushed(u64),
        Acknowledging(u64),
        Acknowledged(u64),
    }
    CrashTest::new().max_runs(size(2000, 100_000)).run(
        |disk, promises| {
            let queue = queue(disk, "/jobs")?;
            for number in 0..40 {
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
        },
        |disk, promised| {
            let _recovered = queue(disk, "/jobs")?;
            let jobs = numbers(&drain(&queue(&disk.fork(), "/jobs")?)?.concat());
            for note in promised {
                match *note {
                    Note::Pushed(job) => {
                        assert!(jobs.contains(&job) || promised.contains(&Note::Acknowledging(job)))
                    }
                    Note::Acknowledged(job) => assert!(!jobs.contains(&job)),
                    Note::Acknowledging(_) => {}
                }
            }
            Ok(())
        },
    );
}

#[test]
fn a_failed_sync_makes_another_state_although_nothing_is_pending() {
    let [synced, failed] = [false, true].map(|fails| {
        let disk = SimDisk::new(1);
        let mut file = create(&disk, "file").unwrap();
        file.write_all(b"paid").unwrap();
        if fails {
            disk.inject(stonelog::disk::sim::Fault::sync_error(1));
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

#[test]
#[allow(deprecated, reason = "the old names keep working")]
fn the_old_names_of_losses_do_what_they_did() {
    for (loss, left) in [(Loss::Nothing, 0), (Loss::LoseAll, 0), (Loss::Everything, 4), (Loss::KeepAll, 4)] {
        let disk = SimDisk::new(1);
        create(&disk, "file").unwrap().write_all(b"paid").unwrap();
        disk.power_loss(loss);
        assert_eq!(disk.read_file("file").unwrap().len(), left, "{loss:?}");
    }
}
