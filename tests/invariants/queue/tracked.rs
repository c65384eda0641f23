//! Many tracked jobs in a small queue, whose checkpoints have parts and whose moves go in steps.
//!
//! Whatever happens to the files, each job keeps its state, its due time, its priority and its key.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use stonelog::disk::sim::{Loss, Operation, SimDisk};
use stonelog::internals::SimInternals;
use stonelog::{JobInfo, JobState, Queue, WhenFull};
use testkit::common::{self, after, killed, path, stores, take_apart};
use testkit::dice::Dice;
use testkit::{DIRECTORY, search, size};

use super::copies::WAYS;
use super::model::{Given, key_of, list_and_check_keys};
use super::workers::traced;
use super::{DAY, MIB, content, disk, keyed, options, pass, push_key, small, take};

/// The kinds of records, as FORMAT has them.
const COPIES: [u8; 2] = [2, 11];
const PART: u8 = 12;
const JOBS: u64 = 300;

type Jobs = BTreeMap<u64, JobInfo>;

fn open(disk: &SimDisk) -> Queue {
    small(disk, WhenFull::Refuse).open(DIRECTORY).unwrap()
}

fn pass_through(queue: &Queue, length: usize) {
    let id = queue.push(vec![7; length]).unwrap();
    assert_eq!(queue.cancel([id]).unwrap(), 1);
}

/// Makes a small queue delete all segments that it has now.
pub fn move_all(disk: &SimDisk, queue: &Queue) {
    let old = stores(disk);
    for _ in 0..1000 {
        if disk.file_names(DIRECTORY).iter().all(|name| !old.contains(name)) {
            return;
        }
        pass_through(queue, 9000);
    }
    panic!("some of {old:?} stay");
}

fn given(id: u64) -> Given {
    let delay_millis = [0, 1, 90, 3650][(id % 4) as usize] * DAY.as_millis() as u64;
    Given { delay_millis, priority: (id % 3) as i8 - 1, key: (id % 5 < 3).then_some(id) }
}

fn lived_in(disk: &SimDisk) -> Queue {
    let queue = open(disk);
    for id in 0..JOBS {
        queue.push_with(content(id, 40), &given(id).options()).unwrap();
    }
    queue
}

/// The jobs of [`lived_in`] that are left. It needs no sync.
fn residents(queue: &Queue) -> Jobs {
    queue.jobs(None).map(Result::unwrap).map(|job| (job.id, job)).filter(|(id, _)| *id < JOBS).collect()
}

fn kinds_from(disk: &SimDisk, next_offset: &mut u64) -> Vec<u8> {
    let log = common::options(disk).open_read_only(DIRECTORY).unwrap();
    let first = std::mem::replace(next_offset, log.offsets().end).max(log.offsets().start);
    log.records(first..).map(|record| record.unwrap()[2]).collect()
}

#[test]
fn priorities_and_keys_survive_moves_and_each_copy() {
    let disk = disk(1);
    let queue = lived_in(&disk);
    // Of three jobs with one key, the first has lost it, the second has failed, and the third has it.
    let options = keyed("thrice").priority(9);
    for _ in 0..2 {
        queue.push_with("", &options).unwrap();
        take(&queue).set_aside("wrong").unwrap();
    }
    queue.push_with("", &options).unwrap();
    queue.retry_failed([JOBS]).unwrap();
    let jobs = list_and_check_keys(&queue);
    for (id, job) in jobs.range(..JOBS) {
        assert_eq!((job.priority, &job.key), (given(*id).priority, &given(*id).key.map(key_of)));
    }
    for _ in 0..2 {
        move_all(&disk, &queue);
        assert_eq!(list_and_check_keys(&queue), jobs);
    }
    let crashed = killed(&disk);
    queue.close().unwrap();
    for way in WAYS {
        for source in [&disk, &crashed] {
            println!("{way:?}");
            let queue = open(&way.copy(source));
            assert_eq!(list_and_check_keys(&queue), jobs);
            super::model::empty(&queue, 5);
        }
    }
}

/// One durable call. Some change a job that the checkpoint or the move has passed, or has not reached yet.
fn any_call(queue: &Queue, dice: &mut Dice, is_in_steps: bool) {
    let id = dice.roll(JOBS);
    match dice.roll(if is_in_steps { 5 } else { 1 }) {
        // A larger job would pay for all parts at once.
        0 => pass_through(queue, 180),
        1 => _ = queue.cancel([id]).unwrap(),
        2 => _ = queue.run_now([id]).unwrap(),
        3 => _ = queue.retry_failed(super::failed_ids(queue).pop()).unwrap(),
        _ => {
            let borrowed = queue.borrow_batch(1, 1, Duration::ZERO).unwrap();
            borrowed.into_iter().for_each(|job| job.set_aside("").unwrap());
        }
    }
}

/// A call that has written a part of a checkpoint, or has moved jobs.
struct Step {
    moments: Vec<SimDisk>,
    end: SimDisk,
    before: Jobs,
    later: Jobs,
}

/// Runs until several calls in a row have written parts, and several have moved jobs.
fn for_each_step(seed: u64, mut judge: impl FnMut(Step)) {
    let mut dice = Dice::new(seed);
    let disk = disk(seed);
    let queue = lived_in(&disk);
    let first_store = stores(&disk).remove(0);
    let mut next_offset = 0;
    kinds_from(&disk, &mut next_offset);
    let mut is_in_steps = false;
    let mut with_parts = 0;
    let mut with_copies = 0;
    let mut before = residents(&queue);
    for _ in 0..5000 {
        let names = disk.file_names(DIRECTORY);
        if with_parts >= 4 && with_copies >= 4 && !is_in_steps && !names.contains(&first_store) {
            return;
        }
        disk.record_moments(true);
        any_call(&queue, &mut dice, is_in_steps);
        let moments = disk.take_moments().into_iter().map(|moment| moment.disk).collect();
        disk.record_moments(false);
        let kinds = kinds_from(&disk, &mut next_offset);
        let has_part = kinds.contains(&PART);
        let has_copy = kinds.iter().any(|kind| COPIES.contains(kind));
        with_parts += u32::from(has_part && is_in_steps);
        with_copies += u32::from(has_copy && is_in_steps);
        let may_have_changed = is_in_steps;
        is_in_steps = has_part || has_copy || is_in_steps && kinds.is_empty();
        let has_deleted = names.iter().any(|name| !disk.file_names(DIRECTORY).contains(name));
        if may_have_changed || is_in_steps || has_deleted {
            judge(Step { moments, end: disk.fork(), before, later: residents(&queue) });
            before = residents(&queue);
        }
    }
    assert!(!disk.file_names(DIRECTORY).contains(&first_store), "the jobs of the first segment never move");
    assert!(
        !search::has_fixed_seeds(),
        "only {with_parts} calls have gone on with a checkpoint, and {with_copies} with a move"
    );
}

#[test]
fn a_crash_within_a_checkpoint_or_a_move_changes_no_job() {
    search::seeds(0..1, |seed| {
        let mut dice = Dice::new(!seed);
        for_each_step(seed, |step| {
            let during = search::sample(seed, 5, &step.moments).map(|disk| (disk, &step.before));
            for (disk, before) in during.chain([(&step.end, &step.later)]) {
                for crashed in
                    [killed(disk), after(disk, Loss::LoseAll), after(disk, Loss::Seeded(dice.roll(1000)))]
                {
                    let queue = open(&crashed);
                    let found = residents(&queue);
                    for id in 0..JOBS {
                        let allowed = [before.get(&id), step.later.get(&id)];
                        assert!(
                            allowed.contains(&found.get(&id)),
                            "{:?} is none of {allowed:?}",
                            found.get(&id)
                        );
                    }
                    // The rest of the interrupted work must not confuse the next checkpoint or move.
                    if dice.roll(20) == 0 {
                        move_all(&crashed, &queue);
                        assert_eq!(residents(&open(&killed(&crashed))), found);
                    }
                    list_and_check_keys(&queue);
                    let stats = queue.stats().unwrap();
                    assert_eq!([stats.lost, stats.uncounted_losses], [0, 0]);
                }
            }
        });
    });
}

/// Damages the record at `position`. Only the job that it is about may be lost, come back, or change.
fn check_damage(intact: &SimDisk, file: &str, position: u64, record: &[u8], jobs: &Jobs) {
    let disk = intact.fork();
    disk.flip_bit(path(file), position + 20, 3).unwrap();
    let kind = record[2];
    let own_id = (![5, PART].contains(&kind)).then(|| u64::from_le_bytes(record[8..16].try_into().unwrap()));
    println!("kind {kind}, job {own_id:?}, in {file} at {position}");
    let queue = open(&disk);
    let found = list_and_check_keys(&queue);
    for id in (0..JOBS).filter(|id| Some(*id) != own_id) {
        assert_eq!(found.get(&id), jobs.get(&id));
    }
    let Some(own) = own_id.and_then(|id| jobs.get(&id)) else { return };
    if let Some(job) = found.get(&own.id) {
        let is_early = own.state == JobState::Delayed && job.due_at != own.due_at;
        return assert!(
            job.priority == own.priority && job.key == own.key && !is_early,
            "{job:?} was {own:?}"
        );
    }
    assert!(own.key.iter().all(|key| push_key(&queue, key).1), "a lost job keeps its key");
    pass(&disk, 3650 * DAY);
    super::drain(&queue);
    let stats = queue.stats().unwrap();
    assert!(stats.lost == 1 || stats.uncounted_losses == 1, "{own:?} has vanished: {stats:?}");
}

#[test]
fn damage_within_a_checkpoint_or_a_move_costs_at_most_one_job() {
    let mut kinds = BTreeSet::new();
    search::seeds(0..1, |seed| {
        let mut dice = Dice::new(!seed);
        for_each_step(seed, |step| {
            let intact = killed(&step.end);
            let log = common::options(&intact).open_read_only(DIRECTORY).unwrap();
            for store in take_apart(&intact).stores {
                for frame in &store.frames {
                    let Some(record) = frame.offset.and_then(|offset| log.read(offset).ok()) else {
                        continue;
                    };
                    let cases = if [5, PART].contains(&record[2]) { 4 } else { 150 };
                    if dice.roll(cases) == 0 {
                        kinds.insert(record[2]);
                        check_damage(&intact, &store.name, frame.position, &record, &step.later);
                    }
                }
            }
        });
    });
    if search::has_fixed_seeds() {
        assert!(kinds.contains(&PART) && kinds.contains(&COPIES[1]), "{kinds:?}");
    }
}

#[test]
fn a_damaged_job_does_not_swallow_a_push_with_its_key() {
    let disk = disk(1);
    let queue = open(&disk);
    queue.push_with("the report", &keyed("nightly").delay(90 * DAY)).unwrap();
    queue.close().unwrap();
    let file = path(&stores(&disk)[0]);
    let position = disk.read_file(&file).unwrap().windows(10).position(|it| it == b"the report").unwrap();
    disk.flip_bit(&file, position as u64, 0).unwrap();
    let queue = open(&disk);
    assert_eq!(push_key(&queue, "nightly"), (1, true));
    assert_eq!(queue.stats().unwrap().lost, 1);
}

#[test]
fn reminders_cost_bounded_space_and_writes_and_no_long_call() {
    const LENGTH: u64 = 10_000;
    let disk = disk(1);
    let queue = options(&disk).open(DIRECTORY).unwrap();
    let reminders = size(30_000, 90_000);
    for _ in 0..reminders / 1000 {
        queue.push_batch_with([[7; 50]; 1000], &super::with_priority(0).delay(90 * DAY)).unwrap();
    }
    let live_bytes = reminders * 120;
    let first_store = stores(&disk).remove(0);
    let rounds = 8 * live_bytes / LENGTH;
    let mut written = 0;
    for _ in 0..rounds {
        let bytes: u64 =
            traced(&disk, Operation::Write, || pass_through(&queue, LENGTH as usize)).iter().sum();
        assert!(bytes < 2 * MIB, "two calls have written {bytes} bytes");
        assert!(disk.used_bytes() < 5 * live_bytes + 8 * MIB, "{}", disk.used_bytes());
        written += bytes;
    }
    assert!(!disk.file_names(DIRECTORY).contains(&first_store));
    assert!(written < 6 * rounds * LENGTH, "{written} bytes for {} of jobs", rounds * LENGTH);
    assert_eq!(super::open(&killed(&disk)).stats().unwrap().delayed, reminders);
}

/// Each record has a valid checksum, but some have other bytes, or another place.
#[test]
fn forged_labels_and_parts_cause_no_panic_and_no_endless_loop() {
    let source = disk(1);
    let queue = open(&source);
    for id in 0..12 {
        queue.push_with(content(id, 5), &given(id).options()).unwrap();
    }
    queue.push_batch(["", ""]).unwrap();
    take(&queue).set_aside("wrong").unwrap();
    queue.close().unwrap();
    let intact: Vec<Vec<u8>> = common::open(&source).records(..).map(|it| it.unwrap().to_vec()).collect();
    let mut opened = 0;
    search::seeds(0..200, |seed| {
        let mut dice = Dice::new(seed);
        let mut any = |count: usize| dice.roll(count as u64) as usize;
        let mut records = intact.clone();
        for among in [2, 2, records.len()] {
            let record = &mut records[intact.len() - 1 - any(among)];
            let place = any(record.len());
            record[place] = [0, 1, 2, 0x40, 0xFF][any(5)];
        }
        records.push(records[any(intact.len())].clone());
        let disk = disk(seed);
        common::open(&disk).append_batch(records).unwrap();
        let Ok(queue) = small(&disk, WhenFull::Refuse).open(DIRECTORY) else { return };
        opened += 1;
        let outcomes = [
            queue.push_with("", &keyed(key_of(1))).err(),
            queue.run_now(0..12).err(),
            queue.retry_failed(0..12).err(),
            queue.take_batch(20, 1000, Duration::ZERO).and_then(|jobs| queue.ack_batch(jobs)).err(),
            queue.clear().err(),
            queue.close().err(),
        ];
        assert!(
            !outcomes.iter().any(|it| matches!(it, Some(stonelog::Error::Internal { .. }))),
            "{outcomes:?}"
        );
    });
    if search::has_fixed_seeds() {
        assert!(opened > 20, "{opened}");
    }
}
