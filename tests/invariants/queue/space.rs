//! A queue frees its space, keeps its size, and ends jobs however full it is.

use std::io;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use stonelog::disk::sim::{Loss, SimDisk};
use stonelog::disk::{Background, Disk};
use stonelog::internals::OutsideJobs;
use stonelog::internals::SimInternals;
use stonelog::internals::wrap;
use stonelog::{Error, PushOptions, Queue, QueueOptions, WhenFull};
use testkit::common::{after, files, killed, path, stores};
use testkit::dice::Dice;
use testkit::{DIRECTORY, search, size};

use super::copies::WAYS;
use super::{DAY, MIB, content, disk, drain, failed_ids, open, options, small, take};
use crate::size_limit::Measured;

/// Pushes batches of jobs, with ids from 0, until the queue refuses one. Returns their number and the error.
fn fill(queue: &Queue, length: usize) -> (u64, Error) {
    let batch = (4000 / (length as u64 + 50)).max(1);
    let mut pushed = 0;
    loop {
        match queue.push_batch((pushed..pushed + batch).map(|id| content(id, length))) {
            Ok(ids) => pushed = ids.end,
            Err(error) => return (pushed, error),
        }
    }
}

/// A queue without a size, and the queue of 1 MiB. Each is full, and has this many jobs.
fn full_queues(length: usize, max_attempts: u32) -> [(SimDisk, Queue, u64); 2] {
    [false, true].map(|has_size| {
        let disk = disk(1);
        let options = if has_size { small(&disk, WhenFull::Refuse) } else { options(&disk) };
        let queue = options.max_attempts(max_attempts).open(DIRECTORY).unwrap();
        // The disk fills later, so the segments have their usual size.
        disk.set_capacity((!has_size).then_some(size(4, 12) * MIB));
        let (jobs, error) = fill(&queue, length);
        assert!(
            if has_size { matches!(error, Error::QueueFull { .. }) } else { error.is_no_space() },
            "{error}"
        );
        (disk, queue, jobs)
    })
}

#[test]
fn finished_jobs_free_their_space_beside_a_stuck_one() {
    let disk = disk(1);
    let queue = options(&disk).max_attempts(1).open(DIRECTORY).unwrap();
    queue.push_batch([content(0, 9), content(1, 9)]).unwrap();
    let _stuck = take(&queue);
    drop(take(&queue));
    for _ in 0..400 {
        queue.push([7; 50_000]).unwrap();
        take(&queue).ack().unwrap();
        assert!(disk.used_bytes() < 8 * MIB, "{}", disk.used_bytes());
    }
    assert_eq!(failed_ids(&open(&after(&disk, Loss::LoseAll))), [1]);
}

#[test]
fn a_power_cut_during_a_move_loses_no_job() {
    let disk = disk(1);
    let open = |disk: &SimDisk| small(disk, WhenFull::Refuse).max_attempts(1).open(DIRECTORY).unwrap();
    let queue = open(&disk);
    queue.push(content(0, 100)).unwrap();
    drop(take(&queue));
    for _ in 0..40 {
        queue.push([7; 9000]).unwrap();
        disk.record_moments(true);
        take(&queue).ack().unwrap();
        for moment in disk.take_moments() {
            let cut = after(&moment.disk, Loss::LoseAll);
            let mut listed = OutsideJobs::new(Arc::new(cut.fork()), DIRECTORY.as_ref(), None);
            assert_eq!(listed.next().map(|job| job.unwrap().id), Some(0), "the list omits the moved job");
            assert_eq!(failed_ids(&open(&cut)).first(), Some(&0));
        }
        disk.record_moments(false);
    }
    assert!(!files(&disk).contains_key("0000000000000001.store"));
}

#[test]
fn jobs_fill_the_documented_part_of_the_size() {
    for (max_bytes, length, percent) in [(MIB, 1000, 45), (MIB, 20_000, 35), (64 * MIB, 10_000, 80)] {
        let measured = Measured::on(disk(1), Background::Inline);
        let options = options(&measured.disk).disk(Arc::new(measured.clone()));
        let queue = options.max_bytes(max_bytes, WhenFull::Refuse).open(DIRECTORY).unwrap();
        let bytes = fill(&queue, length).0 * length as u64;
        assert!(bytes >= max_bytes * percent / 100, "{bytes} of {max_bytes} bytes, in jobs of {length}");
        assert!(measured.peak_bytes() <= max_bytes, "{}", measured.peak_bytes());
    }
}

#[test]
fn a_full_queue_and_a_full_disk_take_acknowledgements() {
    for length in [0, 100, 30_000] {
        // A simulated disk that is full is slow for tens of thousands of jobs.
        let is_quick = |(_, _, jobs): &(SimDisk, Queue, u64)| *jobs < size(20_000, u64::MAX);
        for (disk, queue, jobs) in full_queues(length, 5).into_iter().filter(is_quick) {
            disk.set_capacity(Some(disk.used_bytes().max(MIB)));
            assert!(drain(&queue).into_iter().eq(0..jobs));
            queue.push(content(jobs, length)).unwrap();
        }
    }
}

#[test]
fn a_job_can_be_tried_for_ever_in_front_of_a_full_backlog() {
    for (disk, queue, jobs) in full_queues(500, u32::MAX) {
        let tries = disk.used_bytes() / size(300, 10);
        for attempt in 1..tries {
            let job = take(&queue);
            assert_eq!((job.id(), u64::from(job.attempts())), (0, attempt));
        }
        assert!(drain(&queue).into_iter().eq(0..jobs));
    }
}

#[test]
fn all_jobs_of_a_full_queue_can_fail_and_be_retried() {
    let [_, (disk, queue, jobs)] = full_queues(0, 3);
    while queue.take(Duration::ZERO).unwrap().is_some() {}
    // So many jobs fit into no checkpoint.
    let queue = small(&killed(&disk), WhenFull::Refuse).max_attempts(3).open(DIRECTORY).unwrap();
    assert!(failed_ids(&queue).into_iter().eq(0..jobs));
    assert_eq!(queue.retry_failed(0..jobs).unwrap(), jobs);
    assert!(drain(&queue).into_iter().eq(0..jobs));
}

#[test]
fn the_count_of_dropped_jobs_survives_each_crash() {
    let disk = disk(1);
    let dropping = |disk: &SimDisk| small(disk, WhenFull::DropOldest).open(DIRECTORY).unwrap();
    let queue = dropping(&disk);
    queue.push(content(0, 5000)).unwrap();
    let _running = take(&queue);
    for id in 1..160 {
        disk.record_moments(id >= 140);
        queue.push(content(id, 5000)).unwrap();
        for moment in disk.take_moments() {
            let queue = dropping(&after(&moment.disk, Loss::LoseAll));
            let stats = queue.stats().unwrap();
            let pushed = stats.waiting + stats.dropped;
            assert!((id..=id + 1).contains(&pushed) && stats.dropped > 0, "{stats:?} at job {id}");
            assert!(drain(&queue).into_iter().eq([0].into_iter().chain(stats.dropped + 1..pushed)));
        }
    }
}

#[test]
fn the_counts_outlive_the_segments_of_their_records() {
    let disk = disk(1);
    let dropping = |disk: &SimDisk| small(disk, WhenFull::DropOldest).open(DIRECTORY).unwrap();
    let queue = dropping(&disk);
    (0..40).for_each(|id| assert!(queue.push(content(id, 20_000)).is_ok()));
    drain(&queue);
    let counts = queue.stats().unwrap();
    assert!(counts.dropped > 0);
    for _ in 0..30 {
        queue.push([7; 20_000]).unwrap();
        take(&queue).ack().unwrap();
        assert_eq!(dropping(&killed(&disk)).stats().unwrap(), counts);
    }
}

#[test]
fn a_full_disk_drops_no_job() {
    let disk = disk(1);
    disk.set_capacity(Some(6 * MIB));
    let queue = options(&disk).max_bytes(64 * MIB, WhenFull::DropOldest).open(DIRECTORY).unwrap();
    let (jobs, error) = fill(&queue, 10_000);
    assert!(error.is_no_space(), "{error}");
    assert_eq!(queue.stats().unwrap().waiting, jobs);
}

#[test]
fn a_size_below_the_jobs_is_refused_until_they_fit() {
    let disk = disk(1);
    let queue = open(&disk);
    queue.push_batch((0..300).map(|id| content(id, 10_000))).unwrap();
    let crashed = killed(&disk);
    drop(queue);
    for disk in [crashed, disk] {
        let refused = small(&disk, WhenFull::DropOldest).open(DIRECTORY).unwrap_err();
        assert!(matches!(refused, Error::InvalidOption { option: "max_bytes", .. }), "{refused}");
        assert!(refused.to_string().contains("already stores"), "{refused}");

        let queue = open(&disk);
        (0..290).for_each(|_| take(&queue).ack().unwrap());
        drop(queue);
        let queue = small(&disk, WhenFull::Refuse).open(DIRECTORY).unwrap();
        assert!(disk.used_bytes() <= MIB, "{}", disk.used_bytes());
        assert!(drain(&queue).into_iter().eq(290..300));
    }
}

/// Follows the advice of the refusal. Returns the queue, and how many jobs have given way.
fn shrink(options: &QueueOptions) -> (Queue, u64) {
    let mut cancelled = 0;
    loop {
        match options.clone().max_bytes(MIB, WhenFull::DropOldest).open(DIRECTORY) {
            Ok(queue) => return (queue, cancelled),
            Err(error) => assert!(error.to_string().contains("open it without max_bytes, cancel"), "{error}"),
        }
        let queue = options.clone().open(DIRECTORY).unwrap();
        let stats = queue.stats().unwrap();
        let tenth = (stats.waiting + stats.failed) as usize / 10 + 1;
        let count = queue.cancel(queue.jobs(None).take(tenth).map(|job| job.unwrap().id)).unwrap();
        assert!(count > 0, "an empty queue must fit");
        cancelled += count;
    }
}

#[test]
fn the_advice_for_a_smaller_size_works_without_a_person() {
    for (earlier, length, is_shared) in [(3, 300, false), (3, 3000, true), (size(8, 64), 400_000, false)] {
        for is_disk_full in [false, true] {
            println!("{earlier} MiB, jobs of {length}, full disk: {is_disk_full}");
            let disk = disk(1);
            let queue = options(&disk).max_bytes(earlier * MIB, WhenFull::Refuse).open(DIRECTORY).unwrap();
            queue.push("it fails").unwrap();
            take(&queue).set_aside("why").unwrap();
            queue.push_with("it is delayed", &PushOptions::new().delay(DAY)).unwrap();
            let batch = 1 + 30_000 / length as u64;
            let mut end = 2;
            while let Ok(ids) = queue.push_batch((end..end + batch).map(|id| content(id, length))) {
                end = ids.end;
            }
            let disk = killed(&disk);
            options(&disk)
                .max_bytes(earlier * MIB, WhenFull::Refuse)
                .shared(is_shared)
                .open(DIRECTORY)
                .unwrap();
            disk.set_capacity(is_disk_full.then(|| disk.used_bytes()));

            let (queue, cancelled) = shrink(&options(&disk).shared(is_shared));
            assert!(disk.used_bytes() <= MIB, "{}", disk.used_bytes());
            let kept_bytes = (end - cancelled) * length as u64;
            assert!(kept_bytes > MIB / 3 || length as u64 > MIB / 16, "only {kept_bytes} bytes are left");
            assert!(drain(&queue).into_iter().eq(cancelled..end));
            queue.push("the queue goes on").unwrap();
        }
    }
}

#[test]
fn a_default_queue_fits_itself_to_a_small_disk() {
    for (capacity, length, percent) in [(MIB, 100, 25), (2 * MIB, 100, 40), (5 * MIB, 1000, 70)] {
        let disk = disk(1);
        disk.set_capacity(Some(capacity));
        let queue = open(&disk);
        let (jobs, error) = fill(&queue, length);
        assert!(error.is_no_space(), "{error}");
        assert!(jobs * length as u64 >= capacity * percent / 100, "{jobs} jobs on {capacity} bytes");
        let disk = after(&disk, Loss::Seeded(capacity));
        assert!(drain(&open(&disk)).into_iter().eq(0..jobs));
        let later_jobs = fill(&open(&disk), length).0 - jobs;
        assert!(later_jobs > jobs / 10 * 9, "{later_jobs} jobs after {jobs}");
    }
}

#[test]
fn a_queue_keeps_its_reserve_when_others_fill_the_disk() {
    let disk = disk(1);
    let reserve = || disk.read_file("/log/MANIFEST.next").unwrap().len();
    open(&disk).push("job").unwrap();
    let before = reserve();
    disk.set_capacity(Some(disk.used_bytes()));
    for _ in 0..3 {
        open(&disk).close().unwrap();
        assert!(reserve() > before / 4 * 3, "{} of {before}", reserve());
    }
}

/// A 32nd of the disk is then just below the size of the segments.
#[test]
fn a_full_queue_drains_on_a_disk_that_is_a_little_smaller() {
    let open = |disk: &SimDisk| options(disk).max_attempts(u32::MAX).open(DIRECTORY).unwrap();
    for earlier_attempts in [0, 400, 800, 1200] {
        let disk = disk(1);
        disk.set_capacity(Some(2 * MIB));
        let queue = open(&disk);
        let (jobs, _) = fill(&queue, 3000);
        (0..earlier_attempts).for_each(|_| drop(take(&queue)));
        drop(queue);
        disk.set_capacity(Some(2 * MIB - 4096));
        let queue = open(&disk);
        (0..4000).for_each(|_| drop(take(&queue)));
        assert!(drain(&queue).into_iter().eq(0..jobs), "after {earlier_attempts} attempts");
    }
}

#[test]
fn each_copy_from_a_small_disk_keeps_the_small_segments() {
    let disk = disk(1);
    disk.set_capacity(Some(2 * MIB));
    let (jobs, _) = fill(&open(&disk), 500);
    for way in WAYS {
        let copy = way.copy(&disk);
        let largest = stores(&copy).iter().map(|name| copy.read_file(path(name)).unwrap().len()).max();
        assert!(largest <= Some(72 << 10), "{way:?}: {largest:?}");
        copy.set_capacity(Some(2 * MIB));
        assert!(drain(&open(&copy)).into_iter().eq(0..jobs), "{way:?}");
    }
}

#[test]
fn segments_grow_again_when_a_small_disk_gets_room() {
    let disk = disk(1);
    disk.set_capacity(Some(2 * MIB));
    let queue = open(&disk);
    disk.set_capacity(None);
    (0..1000).for_each(|_| assert!(queue.push([7; 30_000]).is_ok()));
    assert!(stores(&disk).len() < 300, "{}", stores(&disk).len());
}

#[test]
fn torn_writes_do_not_fill_the_size() {
    let mut disk = disk(1);
    let mut has_quarantined = false;
    for round in 0..size(60, 600) {
        let queue = small(&disk, WhenFull::Refuse).open(DIRECTORY).unwrap();
        let quarantine = files(&disk).into_iter().filter(|(name, _)| name.starts_with("quarantine/"));
        let bytes: usize = quarantine.map(|(_, bytes)| bytes.len()).sum();
        assert!(bytes as u64 <= MIB / 32 && disk.used_bytes() <= MIB, "{bytes} bytes in round {round}");
        has_quarantined |= bytes > 0;
        while let Some(job) = queue.take(Duration::ZERO).unwrap() {
            job.ack().unwrap();
        }
        disk.record_moments(true);
        queue.push([7; 9000]).unwrap();
        let torn: Vec<_> = disk.take_moments().into_iter().filter(|moment| moment.mid_write).collect();
        disk = killed(&torn[round % torn.len()].disk);
    }
    assert!(has_quarantined);
}

/// The size counts files by their names, so a deleted file that stays open would take space beyond it.
#[test]
fn a_recovery_keeps_no_deleted_file_open() {
    let disk = disk(1);
    let queue = small(&disk, WhenFull::Refuse).open(DIRECTORY).unwrap();
    queue.push(content(0, 20_000)).unwrap();
    let disk = after(&disk, Loss::LoseAll);
    let before = disk.file_names(DIRECTORY);
    let _queue = small(&disk, WhenFull::Refuse).open(DIRECTORY).unwrap();
    let remaining = disk.file_names(DIRECTORY);
    assert!(before.iter().any(|name| name.ends_with(".store") && !remaining.contains(name)), "{before:?}");
    // A copy of the disk has no open files.
    assert_eq!(disk.used_bytes(), disk.fork().used_bytes());
}

#[test]
fn a_script_without_options_leaves_a_full_queue_usable() {
    for (max_bytes, length) in [(MIB, 0), (MIB, 65_536), (4 * MIB, 1000), (8 * MIB, 10_000)] {
        let disk = disk(1);
        let program = || options(&disk).max_bytes(max_bytes, WhenFull::Refuse).open(DIRECTORY).unwrap();
        let (jobs, _) = fill(&program(), length);
        open(&disk).close().unwrap();
        let queue = program();
        assert!(disk.used_bytes() <= max_bytes, "{}", disk.used_bytes());
        assert!(drain(&queue).into_iter().eq(0..jobs));
    }
}

#[test]
fn the_reasons_of_a_script_without_options_do_not_lock_the_program_out() {
    let disk = disk(1);
    let open_small = || small(&disk, WhenFull::Refuse).open(DIRECTORY).unwrap();
    let (jobs, _) = fill(&open_small(), 1000);
    let script = super::open(&disk);
    (0..jobs).for_each(|_| take(&script).set_aside("x".repeat(1000)).unwrap());
    script.close().unwrap();

    let reasons: Vec<_> = open_small().failed().map(|job| job.unwrap().reason).collect();
    assert_eq!(reasons.len() as u64, jobs);
    assert!(reasons.iter().flatten().count() >= 30, "a 32nd of the size is for reasons");
}

#[test]
fn retries_drop_no_job_that_fits() {
    let queue = small(&disk(1), WhenFull::DropOldest).max_attempts(u32::MAX).open(DIRECTORY).unwrap();
    (0..1200).for_each(|id| assert_eq!(queue.push(content(id, 200)).unwrap(), id));
    for id in 1200..size(1300, 1800) {
        drop(Vec::from_iter((0..100).map(|_| take(&queue))));
        queue.push(content(id, 200)).unwrap();
    }
    assert_eq!(queue.stats().unwrap().dropped, 0);
}

#[test]
fn held_jobs_do_not_make_a_push_drop_more() {
    let disk = disk(1);
    let (jobs, _) = fill(&small(&disk, WhenFull::Refuse).open(DIRECTORY).unwrap(), 150);
    let queue = small(&disk, WhenFull::DropOldest).open(DIRECTORY).unwrap();
    let _held = Vec::from_iter((0..200).map(|_| take(&queue)));
    let dropped = || queue.stats().unwrap().dropped;
    while dropped() < jobs / 2 {
        let before = dropped();
        queue.push([7; 1000]).unwrap();
        let count = dropped() - before;
        assert!(count * 200 <= MIB / 24, "{count} of {jobs} jobs");
    }
}

/// The large jobs have paid for the ends of the tiny ones, so dropping one frees little.
#[test]
fn tiny_jobs_do_not_make_a_push_drop_more() {
    const LARGE_JOBS: u64 = 150;
    for batch in [1, 5, 40] {
        let queue = small(&disk(1), WhenFull::DropOldest).open(DIRECTORY).unwrap();
        (0..LARGE_JOBS).for_each(|id| assert_eq!(queue.push(content(id, 3000)).unwrap(), id));
        let dropped = || queue.stats().unwrap().dropped.min(LARGE_JOBS);
        while dropped() < LARGE_JOBS {
            let before = dropped();
            queue.push_batch(vec![[]; batch]).unwrap();
            let count = dropped() - before;
            assert!(count * 3000 <= MIB / 16 + 6 * 120 * batch as u64, "{count} jobs for {batch}");
        }
        let waiting = queue.stats().unwrap().waiting;
        let taken = std::iter::from_fn(|| queue.take(Duration::ZERO).unwrap());
        assert_eq!(taken.map(|job| job.ack().unwrap()).count() as u64, waiting);
    }
}

/// Like a stuck queue of an older release: no reserve, no free space, and useless records behind the jobs.
#[test]
fn a_stuck_queue_drains_with_the_space_that_its_error_names() {
    for (length, count) in [(11, size(20_000, 100_000)), (300_000, 10)] {
        let disk = disk(1);
        let queue = options(&disk).max_attempts(u32::MAX).open(DIRECTORY).unwrap();
        for ids in Vec::from_iter(0..count).chunks(1 + 10_000 / length) {
            queue.push_batch(ids.iter().map(|id| content(*id, length))).unwrap();
        }
        (0..100).for_each(|_| drop(take(&queue)));
        queue.close().unwrap();
        let disk = killed(&disk);
        disk.truncate("/log/MANIFEST.next", 70_000).unwrap();
        let capacity = disk.used_bytes();
        disk.set_capacity(Some(capacity));

        let queue = options(&disk).max_attempts(u32::MAX).open(DIRECTORY).unwrap();
        let error = (0..10_000).find_map(|_| queue.take(Duration::ZERO).err()).unwrap();
        assert!(!error.to_string().contains("truncate_front"), "{error}");
        let Error::NoSpace { needed, .. } = error else { panic!("{error}") };
        assert!(needed < 5 * MIB / 2, "{error}");
        assert!(queue.push("refused").unwrap_err().is_no_space());
        disk.set_capacity(Some(capacity + needed));
        assert!(drain(&queue).into_iter().eq(0..count));
    }
}

/// As under a quota, it does not say how little space it has.
#[derive(Debug)]
struct Unmeasured(SimDisk);

impl wrap::DiskHooks for Unmeasured {
    fn inner(&self) -> &dyn Disk {
        &self.0
    }

    fn free_space(&self, _directory: &Path) -> io::Result<Option<u64>> {
        Ok(None)
    }
}

#[test]
fn a_script_without_options_can_work_on_a_small_full_disk() {
    let disk = disk(1);
    disk.set_capacity(Some(MIB));
    let (jobs, _) = fill(&small(&disk, WhenFull::Refuse).open(DIRECTORY).unwrap(), 500);
    let queue = options(&disk)
        .disk(Arc::new(Unmeasured(disk.clone())))
        .max_attempts(u32::MAX)
        .open(DIRECTORY)
        .unwrap();
    (0..10_000).for_each(|_| drop(take(&queue)));
    assert!(drain(&queue).into_iter().eq(0..jobs));
}

#[test]
fn each_copy_of_a_full_queue_drains() {
    let open = |disk: &SimDisk| small(disk, WhenFull::Refuse).max_attempts(u32::MAX).open(DIRECTORY).unwrap();
    let disk = disk(1);
    let (jobs, _) = fill(&open(&disk), 500);
    for way in WAYS {
        let copy = way.copy(&disk);
        copy.set_capacity(Some(MIB));
        let queue = open(&copy);
        (0..4000).for_each(|_| drop(take(&queue)));
        assert!(drain(&queue).into_iter().eq(0..jobs), "{way:?}");
    }
}

#[test]
fn a_refused_push_does_not_move_the_same_jobs_again() {
    let disk = disk(1);
    let queue = options(&disk).max_bytes(8 * MIB, WhenFull::Refuse).max_attempts(1).open(DIRECTORY).unwrap();
    fill(&queue, 200_000);
    while queue.take(Duration::ZERO).unwrap().is_some() {}
    let refuse = || assert!(queue.push(vec![7; 500_000]).is_err());
    refuse();
    let before = disk.mutations();
    (0..20).for_each(|_| refuse());
    assert!(disk.mutations() - before < 20, "{}", disk.mutations() - before);
}

#[test]
fn power_cuts_in_a_row_during_one_pass_leave_a_way_out() {
    search::seeds(0..3, |seed| {
        let open = |disk: &SimDisk| small(disk, WhenFull::Refuse).max_attempts(u32::MAX).open(DIRECTORY);
        let mut disk = disk(seed);
        let queue = open(&disk).unwrap();
        let (jobs, _) = fill(&queue, [500, 12_000, 65_536][(seed % 3) as usize]);
        // Go up to the call that moves the first job.
        let first_store = stores(&disk).remove(1);
        let mut before = killed(&disk);
        while disk.file_names(DIRECTORY).contains(&first_store) {
            before = killed(&disk);
            (0..10).for_each(|_| drop(take(&queue)));
        }
        disk = before;
        let mut dice = Dice::new(seed);
        for _ in 0..20 {
            disk.crash_mid_write(true);
            disk.crash_at_mutation(20 + dice.roll(200));
            // A crashed disk fails its reads too, so the queue can run out of jobs before a write fails.
            let outcome = open(&disk).and_then(|queue| {
                while queue.take(Duration::ZERO)?.is_some() {}
                Ok(())
            });
            assert!(disk.has_crashed(), "{outcome:?}");
            disk = after(&disk, Loss::Seeded(dice.roll(1000)));
        }
        assert!(drain(&open(&disk).unwrap()).into_iter().eq(0..jobs), "seed {seed}");
    });
}
