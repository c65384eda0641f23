//! Damage costs only the damaged jobs, and the queue says so.

use std::collections::BTreeSet;
use std::time::Duration;

use stonelog::disk::sim::{Fault, FaultError, Operation, SimDisk};
use stonelog::{AutoRepair, Backups, Error, Queue, QueueStats, RestorePoint, WhenFull};
use testkit::common::{self, killed, path, stores, take_apart};
use testkit::dice::Dice;
use testkit::{DIRECTORY, search};

use super::{content, disk, drain, failed_ids, open_accepting_loss, small, take};

const JOBS: u64 = 90;

fn open(disk: &SimDisk) -> Queue {
    open_accepting_loss(small(disk, WhenFull::Refuse).max_attempts(2))
}

/// A queue with jobs in each stage, and with moved ones. Returns it with the ids of its jobs.
fn lived_in(disk: &SimDisk) -> (Queue, BTreeSet<u64>) {
    let queue = open(disk);
    let mut jobs = BTreeSet::new();
    for id in 0..JOBS {
        jobs.insert(queue.push(content(id, 4000)).unwrap());
        if id < 3 {
            (0..2).for_each(|_| drop(take(&queue)));
        } else if id < 65 || id % 2 == 0 {
            let job = take(&queue);
            jobs.remove(&job.id());
            job.ack().unwrap();
        }
    }
    (queue, jobs)
}

/// Finishes all jobs. Returns their ids, and the counts, which must survive a kill.
fn finish(disk: &SimDisk) -> (BTreeSet<u64>, QueueStats) {
    let queue = open(disk);
    let mut ids = BTreeSet::from_iter(drain(&queue));
    ids.extend(failed_ids(&queue));
    queue.discard_failed(failed_ids(&queue)).unwrap();
    let id = queue.push("the queue goes on").unwrap();
    assert!(ids.last().is_none_or(|last| id > *last));
    take(&queue).ack().unwrap();
    let stats = queue.stats().unwrap();
    assert_eq!(open(&killed(disk)).stats().unwrap(), stats);
    (ids, stats)
}

/// The kind of a record and the first id in it, as FORMAT has them.
fn kind_and_id(record: &[u8]) -> (u8, u64) {
    (record[2], u64::from_le_bytes(record[8..16].try_into().unwrap()))
}

#[test]
fn the_jobs_of_a_store_that_is_cut_short_after_a_kill_count_as_lost() {
    let disk = disk(1);
    let queue = open(&disk);
    (0..100).for_each(|id| _ = queue.push(content(id, 40)).unwrap());
    let disk = killed(&disk);
    disk.truncate(path(&take_apart(&disk).stores[0].name), 2000).unwrap();
    let (ids, stats) = finish(&disk);
    assert!(ids.len() < 20, "{ids:?}");
    assert!(stats.lost == 100 - ids.len() as u64 || stats.uncounted_losses > 0, "{stats:?}");
}

#[test]
fn a_damaged_record_costs_at_most_its_own_job() {
    let disk = disk(1);
    let (queue, jobs) = lived_in(&disk);
    let crashed = killed(&disk);
    queue.close().unwrap();
    for intact in [crashed, disk] {
        let log = common::options(&intact).open_read_only(DIRECTORY).unwrap();
        let mut kinds = BTreeSet::new();
        for store in take_apart(&intact).stores {
            for frame in store.frames.iter().filter(|frame| frame.offset.is_some()) {
                let (kind, id) = kind_and_id(&log.read(frame.offset.unwrap()).unwrap());
                kinds.insert(kind);
                let disk = intact.fork();
                disk.flip_bit(path(&store.name), frame.position + 20, 3).unwrap();
                let (found, stats) = finish(&disk);

                let missing: Vec<u64> = jobs.difference(&found).copied().collect();
                let returned: Vec<u64> = found.difference(&jobs).copied().collect();
                let told =
                    format!("kind {kind}, id {id}: {missing:?} missing, {returned:?} returned, {stats:?}");
                assert!(missing.is_empty() || kind <= 2 && missing == [id], "{told}");
                assert!(returned.is_empty() || kind == 4 && returned == [id], "{told}");
                let is_counted = stats.lost == missing.len() as u64;
                // If the end of a deleted job is damaged, nothing shows that it was finished.
                assert!(is_counted || stats.uncounted_losses == 1 || kind == 4 && stats.lost == 1, "{told}");
            }
        }
        assert_eq!(kinds, BTreeSet::from([1, 2, 3, 4, 5, 12]));
    }
}

/// Opens a copy of the queue. Returns that copy if the opening was refused.
fn refuse_or_lose_nothing(disk: &SimDisk, repair: AutoRepair) -> Option<SimDisk> {
    let disk = disk.fork();
    match small(&disk, WhenFull::Refuse).max_attempts(2).auto_repair(repair).open(DIRECTORY) {
        Err(Error::Damaged(_)) => return Some(disk),
        opened => opened.unwrap().close().unwrap(),
    }
    let log = common::serve(&disk).unwrap();
    let is_given_up = |offset: &u64| matches!(log.read(*offset), Err(Error::Lost { .. }));
    assert_eq!(log.offsets().find(is_given_up), None, "{repair:?} has given up a record");
    None
}

#[test]
fn no_job_vanishes_in_silence() {
    let damage = random_damage();
    search::seeds(0..200, |seed| damage(seed, Dice::new(seed)));
}

/// The damage ends right before the last checkpoint, and in the block of the next records.
#[test]
fn no_job_vanishes_beside_the_last_checkpoint() {
    let damage = random_damage();
    for seed in [374, 3474] {
        damage(seed, Dice::pinned(seed));
    }
}

/// The disk cannot read a sector in the page of a checkpoint, or of other intact records.
#[test]
fn each_opening_finds_the_same_jobs_beside_a_bad_sector() {
    let damage = random_damage();
    for seed in [21_248_128_172_505, 88_418_389_244_769] {
        damage(seed, Dice::new(seed));
    }
}

/// Returns a function that damages one file in a copy of a queue, and judges the result.
fn random_damage() -> impl Fn(u64, Dice) {
    let intact = disk(1);
    let (queue, jobs) = lived_in(&intact);
    let identity = queue.identity().unwrap();
    let crashed = killed(&intact);
    queue.close().unwrap();
    move |seed, mut dice| {
        let disk = [&intact, &crashed][(seed % 2) as usize].fork();
        let names: Vec<String> = stores(&disk).into_iter().chain(["MANIFEST".to_string()]).collect();
        let file = path(&names[dice.roll(names.len() as u64) as usize]);
        let length = disk.read_file(&file).unwrap().len() as u64;
        let start = dice.roll(length);
        let range = start..length.min(start + 1 + dice.roll(6000));
        match dice.roll(4) {
            0 => disk.remove_file(&file),
            1 => disk.set_unreadable(&file, range),
            2 => disk.zero(&file, range),
            _ => disk.truncate(&file, start),
        }
        .unwrap();
        println!("seed {seed}: {file}");
        let probe = open(&disk.fork());
        let is_old_id = probe.push("a new job").unwrap() < JOBS;
        assert!(!is_old_id || probe.identity().unwrap() != identity, "a receiver would skip the new job");
        let after_refusal =
            refuse_or_lose_nothing(&disk, [AutoRepair::Never, AutoRepair::Lossless][(seed / 2 % 2) as usize]);
        let (found, stats) = finish(&disk);
        assert!(after_refusal.is_none_or(|disk| finish(&disk).0 == found), "a refusal has changed the jobs");
        let missing = jobs.difference(&found).count() as u64;
        assert!(stats.lost >= missing || stats.uncounted_losses > 0, "{missing} missing: {stats:?}");
        assert!(missing <= 8, "{missing} jobs are more than one store has");
        assert!(missing == 0 || !file.ends_with("MANIFEST"));
    }
}

#[test]
fn an_unreadable_end_after_a_kill_is_counted() {
    let disk = disk(1);
    let queue = open(&disk);
    (0..3).for_each(|id| assert_eq!(queue.push(content(id, 4000)).unwrap(), id));
    let disk = killed(&disk);
    let store = take_apart(&disk).stores.remove(0);
    let mark = store.frames.last().unwrap().position;
    disk.set_unreadable(path(&store.name), mark - 1..mark + 1).unwrap();
    let serving = common::serve(&disk.fork()).unwrap();
    assert!(matches!(serving.append("with the offset of job 2"), Err(Error::ReadOnly { .. })));
    let (found, stats) = finish(&disk);
    assert_eq!((Vec::from_iter(found), stats.uncounted_losses), (vec![0, 1], 1));
}

#[test]
fn a_job_that_is_damaged_after_the_last_checkpoint_is_counted() {
    let disk = disk(1);
    let queue = open(&disk);
    (0..4).for_each(|id| assert_eq!(queue.push(content(id, 100)).unwrap(), id));
    let disk = killed(&disk);
    let store = take_apart(&disk).stores.remove(0);
    // The opening has written a listing and its checkpoint, so this is the second job.
    disk.flip_bit(path(&store.name), store.frames[3].position + 70, 0).unwrap();
    let (found, stats) = finish(&disk);
    assert_eq!(Vec::from_iter(found), [0, 2, 3]);
    assert_eq!([stats.lost, stats.uncounted_losses], [1, 0]);
}

#[test]
fn a_read_that_fails_for_a_while_costs_no_job() {
    let disk = disk(1);
    let queue = open(&disk);
    queue.push_batch((0..2).map(|id| content(id, 100))).unwrap();
    let fail = |reads: u64, error: FaultError| {
        (1..=reads).for_each(|nth| disk.inject(Fault::Error { operation: Operation::Read, nth, error }));
    };
    fail(2, FaultError::Io);
    assert_eq!(take(&queue).id(), 0);
    fail(100, FaultError::OutOfMemory);
    assert!(queue.take(Duration::ZERO).is_err());
    disk.clear_faults();
    assert_eq!(drain(&queue), [0, 1]);
}

#[test]
fn a_restored_queue_has_the_jobs_of_its_time() {
    let disk = disk(1);
    let (queue, jobs) = lived_in(&disk);
    let backups = Backups::new("/backups").options(common::options(&disk));
    let log = || common::options(&disk).open_read_only(DIRECTORY).unwrap();
    let end = log().offsets().end;
    backups.save(&log()).unwrap();
    drain(&queue);
    queue.push(content(JOBS, 100)).unwrap();
    backups.save(&log()).unwrap();

    let later = BTreeSet::from([0, 1, 2, JOBS]);
    for (place, point, jobs) in
        [("/a", RestorePoint::newest().offset(end), jobs), ("/b", RestorePoint::newest(), later)]
    {
        backups.restore(place, point).unwrap();
        let restored = small(&disk, WhenFull::Refuse).open(place).unwrap();
        let found = drain(&restored).into_iter().chain(failed_ids(&restored));
        assert_eq!(BTreeSet::from_iter(found), jobs);
        assert_eq!(restored.stats().unwrap().lost, 0);
    }
}

/// Each record has a valid checksum, but any content.
#[test]
fn forged_records_cause_no_panic_and_no_endless_loop() {
    const WORDS: [u64; 9] = [0, 1, 2, 3, 7, 30, 1 << 61, 1 << 62, u64::MAX];
    search::seeds(0..300, |seed| {
        let mut dice = Dice::new(seed);
        let mut header = |kind: u64| {
            let mut bytes = vec![0xF5, b'Q', kind as u8, dice.roll(2) as u8, dice.roll(4) as u8, 0, 0, 0];
            let first = dice.roll(7) as usize;
            for place in
                [first, first + 1 + dice.roll(if kind == 5 { 2 } else { 1 }) as usize, dice.roll(9) as usize]
            {
                bytes.extend(WORDS[place].to_le_bytes());
            }
            bytes
        };
        let disk = disk(seed);
        let log = common::open(&disk);
        for number in 0..12 {
            let mut record = header(1 + (seed / (number + 1) + number * number) % 5);
            if record[2] == 5 {
                let items = if record[3] == 1 { &[6, 7, 3, 7][..] } else { &[6] };
                record.extend(items.iter().flat_map(|kind| header(*kind)));
            }
            log.append(record).unwrap();
        }
        drop(log);
        let queue = open(&disk);
        while let Some(job) = queue.take(Duration::ZERO).unwrap() {
            job.ack().unwrap();
        }
        assert_eq!(queue.stats().unwrap().waiting, 0, "seed {seed}");
    });
}
