//! A bit flips in the record of a job, which only a call that reads the job can notice.

use stonelog::PushOptions;
use stonelog::disk::sim::SimDisk;
use testkit::common::{self, killed, path};
use testkit::dice::Dice;
use testkit::search;

use super::{Ids, Model, World, back_up, drained, open, repair, report};
use crate::queue::{DAY, content, disk, drain, pass, take};

/// Flips a bit in the newest record that has the bytes of this job.
fn damage_job(disk: &SimDisk, id: u64) {
    let start = format!("<{id}><{id}>");
    let place_in = |name: &String| {
        let bytes = disk.read_file(path(name)).unwrap();
        Some((path(name), bytes.windows(start.len()).rposition(|it| it == start.as_bytes())?))
    };
    let (file, position) = common::stores(disk).iter().rev().find_map(place_in).unwrap();
    disk.flip_bit(file, position as u64, 0).unwrap();
}

#[test]
fn a_repair_brings_back_each_job_whose_damage_a_running_queue_has_found() {
    let mut found = 0;
    search::seeds(0..12, |seed| {
        let mut dice = Dice::new(seed);
        let has_keys = dice.roll(2) == 0;
        let mut world = World { dice, disk: disk(seed), model: Model::default(), has_keys, next_id: 0 };
        let queue = open(&world.disk);
        (0..30 + world.dice.roll(150)).for_each(|_| world.call(&queue));
        world.push(&queue);
        queue.close().unwrap();
        back_up(&world.disk);
        let ids = Vec::from_iter(world.model.jobs.keys().copied());
        let damaged = Ids::from_iter((0..3).map(|_| ids[world.dice.roll(ids.len() as u64) as usize]));
        damaged.iter().for_each(|id| damage_job(&world.disk, *id));

        // A push with its key, or a cancellation, would end a damaged job.
        world.has_keys = false;
        for _ in 0..1 + world.dice.roll(3) {
            let queue = open(&world.disk);
            pass(&world.disk, 12 * DAY);
            for _ in 0..world.dice.roll(100) {
                if world.dice.roll(3) == 0 { world.push(&queue) } else { world.work(&queue) }
            }
            found += queue.stats().unwrap().lost;
            world.stop(queue);
        }
        repair(&world.disk, true);
        let (jobs, stats) = drained(&world.disk);
        assert_eq!(jobs, Ids::from_iter(world.model.jobs.keys().copied()), "damaged: {damaged:?}");
        assert_eq!([stats.lost, stats.uncounted_losses], [0, 0]);
    });
    assert!(found > 10 || !search::has_fixed_seeds(), "the queue has found only {found} damaged jobs");
}

/// A closed queue with ten jobs, and its backup. One of the jobs has a flipped bit.
fn ten_jobs(push: &PushOptions, damaged_id: u64) -> SimDisk {
    let disk = disk(1);
    let queue = open(&disk);
    (0..10).for_each(|id| assert!(queue.push_with(content(id, 100), push).unwrap().is_new));
    queue.close().unwrap();
    back_up(&disk);
    damage_job(&disk, damaged_id);
    disk
}

#[track_caller]
fn assert_repair_gives(disk: &SimDisk, ids: impl IntoIterator<Item = u64>, lost: u64) {
    let disk = killed(disk);
    repair(&disk, true);
    let (found, stats) = drained(&disk);
    assert_eq!((found, stats.lost, stats.uncounted_losses), (Ids::from_iter(ids), lost, 0));
}

#[test]
fn a_take_that_finds_a_damaged_job_does_not_end_it() {
    for (priority, id) in [(0, 3), (0, 0), (0, 9), (1, 3)] {
        let disk = ten_jobs(&PushOptions::new().priority(priority), id);
        let queue = open(&disk);
        assert_eq!(drain(&queue), Vec::from_iter((0..10).filter(|other| *other != id)));
        assert_eq!(queue.stats().unwrap().lost, 1);
        assert_repair_gives(&disk, [id], 0);
        queue.close().unwrap();
        assert_repair_gives(&disk, [id], 0);
    }
}

#[test]
fn damage_that_a_running_queue_has_counted_stays_counted_after_a_kill() {
    for priority in [0, 1] {
        let disk = disk(1);
        let queue = open(&disk);
        let identity = queue.identity().unwrap();
        queue
            .push_batch_with((0..10).map(|id| content(id, 100)), &PushOptions::new().priority(priority))
            .unwrap();
        back_up(&disk);
        [3, 4].into_iter().for_each(|id| damage_job(&disk, id));
        assert_eq!(drain(&queue).len(), 8);
        let restarted = open(&killed(&disk));
        let stats = restarted.stats().unwrap();
        assert_eq!((stats.lost, stats.uncounted_losses, restarted.identity().unwrap()), (2, 0, identity));
        assert_repair_gives(&disk, [3, 4], 0);
    }
}

#[test]
fn a_move_that_finds_a_damaged_job_does_not_end_it() {
    // The plain jobs wait behind more urgent ones.
    for resting in [PushOptions::new().delay(DAY), PushOptions::new()] {
        let disk = ten_jobs(&resting, 3);
        let queue = open(&disk);
        let has_found_it = (10..100).any(|id| {
            queue.push_with(content(id, 4000), &PushOptions::new().priority(1)).unwrap();
            take(&queue).ack().unwrap();
            queue.stats().unwrap().lost == 1
        });
        assert!(has_found_it);
        assert_repair_gives(&disk, 0..10, 0);
    }
}

#[test]
fn a_repair_brings_back_no_damaged_job_that_was_cancelled_or_acknowledged() {
    let disk = ten_jobs(&PushOptions::new(), 3);
    damage_job(&disk, 4);
    let queue = open(&disk);
    assert_eq!(queue.cancel([3]).unwrap(), 0);
    let running = take(&queue);
    damage_job(&disk, 0);
    assert_eq!(queue.jobs(None).count(), 7);
    running.ack().unwrap();
    assert_eq!(queue.stats().unwrap().lost, 2);
    assert_repair_gives(&disk, [1, 2, 4, 5, 6, 7, 8, 9], 1);
}

#[test]
fn a_damaged_oldest_job_does_not_hide_how_long_the_others_have_waited() {
    for priority in [0, 1] {
        let disk = ten_jobs(&PushOptions::new().priority(priority), 0);
        pass(&disk, DAY);
        let report = report(&disk);
        assert!(report.missing.is_some_and(|missing| missing.await_repair() && missing.jobs == 1));
        for stats in [report.stats, open(&disk).stats().unwrap()] {
            assert_eq!((stats.oldest, stats.oldest_due, stats.waiting), (Some(DAY), Some(DAY), 9));
        }
    }
}
