//! A loss stays visible until it is dismissed, and a backup brings back the jobs of a freed segment, once.

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;

use stonelog::disk::sim::{Loss, SimDisk};
use stonelog::internals::{
    BackupsInternals, OpenLosses, Recovering, SimInternals, dismiss_losses, queue_report,
};
use stonelog::{Backups, PushOptions, Queue, RestorePoint, WhenFull};
use testkit::common::{self, after, killed, path};
use testkit::dice::Dice;
use testkit::{DIRECTORY, search};

use super::{DAY, content, disk, drain, keyed, open_accepting_loss, pass, small, take, with_priority};

fn open(disk: &SimDisk) -> Queue {
    small(disk, WhenFull::Refuse).open(DIRECTORY).unwrap()
}

fn backups(disk: &SimDisk) -> Backups {
    Backups::new("/backups").options(common::options(disk))
}

fn back_up(disk: &SimDisk) {
    backups(disk).save(&common::options(disk).open_read_only(DIRECTORY).unwrap()).unwrap();
}

fn losses(disk: &SimDisk) -> OpenLosses {
    queue_report(Arc::new(disk.clone()), Path::new(DIRECTORY)).unwrap().unwrap().losses
}

fn damage_job(disk: &SimDisk, id: u64) {
    let start = format!("<{id}><{id}>");
    for name in common::stores(disk) {
        let bytes = disk.read_file(path(&name)).unwrap();
        if let Some(position) = bytes.windows(start.len()).position(|it| it == start.as_bytes()) {
            disk.flip_bit(path(&name), position as u64, 0).unwrap();
        }
    }
}

/// Runs more urgent jobs than the queue has room for, so that it frees all its segments.
fn work_off_much(queue: &Queue) {
    for _ in 0..60 {
        let id = queue.push_with([0; 30_000], &with_priority(9)).unwrap().id;
        let job = take(queue);
        assert_eq!(job.id(), id);
        job.ack().unwrap();
    }
}

fn search_backups(disk: &SimDisk) -> Recovering {
    let losses = losses(disk);
    let mut recovering = Recovering::new(&losses);
    let note = &mut |record: &[u8]| recovering.note(record);
    backups(disk).read_records(Path::new(DIRECTORY), &losses.freed_offsets, note).unwrap();
    recovering
}

fn recover(disk: &SimDisk, queue: &Queue) -> u64 {
    search_backups(disk).push_into(queue).unwrap()
}

/// A closed queue with the jobs 0 to 9, and its backup. Then the `damaged` jobs each get a flipped bit.
fn ten_jobs(push: fn(u64) -> PushOptions, damaged: &[u64]) -> SimDisk {
    let disk = disk(1);
    let queue = open(&disk);
    (0..10).for_each(|id| assert!(queue.push_with(content(id, 100), &push(id)).unwrap().is_new));
    queue.close().unwrap();
    back_up(&disk);
    damaged.iter().for_each(|id| damage_job(&disk, *id));
    disk
}

fn plain(_: u64) -> PushOptions {
    PushOptions::new()
}

#[test]
fn a_backup_brings_back_the_job_of_a_freed_segment_once() {
    let disk = ten_jobs(plain, &[3]);
    let queue = open(&disk);
    assert_eq!(drain(&queue).len(), 9);
    work_off_much(&queue);
    // The job is now only in the history of the backups.
    back_up(&disk);
    assert_eq!(losses(&disk).jobs, 1);

    let mut second_operator = search_backups(&disk);
    assert_eq!(recover(&disk, &queue), 1);
    assert_eq!((losses(&disk), queue.stats().unwrap().lost), (OpenLosses::default(), 0));
    assert_eq!(drain(&queue), [3]);
    assert_eq!(second_operator.push_into(&queue).unwrap(), 0);

    // The stored value still names the job, and only its record shows that it has come back.
    let restarted = killed(&disk);
    assert_eq!(recover(&restarted, &open(&restarted)), 0);
    common::open(&disk.fork()).meta("queue/losses").unwrap().expect("nothing has replaced the value");
}

#[test]
fn a_recovered_job_keeps_its_delay_its_priority_and_a_free_key() {
    let disk = ten_jobs(|id| keyed(id.to_string()).priority(2).delay(DAY), &[3, 4]);
    let queue = open(&disk);
    work_off_much(&queue);
    let holder = queue.push_with("has the key now", &keyed("4").delay(9 * DAY)).unwrap().id;
    assert_eq!(recover(&disk, &queue), 2);
    let queue = open(&killed(&disk));
    let [third, fourth, intact] = [3, 4, 5].map(|id| queue.job(id).unwrap().unwrap());
    assert_eq!((third.priority, third.due_at, third.key), (2, intact.due_at, Some(b"3".to_vec())));
    assert_eq!((fourth.key, queue.push_with("", &keyed("4")).unwrap().id), (None, holder));
}

#[test]
fn no_backup_brings_back_a_job_that_was_acknowledged_cancelled_cleared_or_dismissed() {
    let disk = ten_jobs(plain, &[3, 4]);
    let queue = open(&disk);
    let running = take(&queue);
    damage_job(&disk, 0);
    work_off_much(&queue);
    assert_eq!(losses(&disk).freed_ids.count(), 3);
    running.ack().unwrap();
    queue.cancel([3]).unwrap();
    let [cleared, dismissed] = [killed(&disk), killed(&disk)];
    assert_eq!(recover(&disk, &queue), 1);
    assert_eq!(drain(&queue), [1, 2, 4, 5, 6, 7, 8, 9]);

    open(&cleared).clear().unwrap();
    dismiss_losses(&open(&dismissed)).unwrap();
    for disk in [cleared, dismissed] {
        assert_eq!(recover(&disk, &open(&disk)), 0);
    }
}

#[test]
fn a_backup_of_another_history_gives_no_job() {
    let disk = disk(1);
    open(&disk).close().unwrap();
    back_up(&disk);
    backups(&disk).restore("/restored", RestorePoint::newest()).unwrap();
    open(&disk).push_batch((0..10).map(|_| "another job with the same id")).unwrap();
    back_up(&disk);

    let restored = super::copies::moved(&disk, "/restored", &[""]);
    open(&restored).push_batch((0..10).map(|id| content(id, 100))).unwrap();
    damage_job(&restored, 3);
    work_off_much(&open(&restored));
    let wanted = losses(&restored).freed_offsets;
    assert!(!wanted.is_empty());
    disk.write_file("/restored/MANIFEST", restored.read_file(path("MANIFEST")).unwrap()).unwrap();
    let mut records = 0;
    let mut count = |directory: &str| {
        backups(&disk).read_records(Path::new(directory), &wanted, &mut |_| records += 1).unwrap();
        std::mem::take(&mut records)
    };
    assert_eq!([count("/restored"), count(DIRECTORY)], [0, 1]);
}

/// The power fails at each step of `work`. Returns what that leaves.
fn power_cuts(disk: &SimDisk, work: impl FnOnce()) -> Vec<SimDisk> {
    disk.record_moments(true);
    work();
    let moments = disk.take_moments().into_iter();
    moments.flat_map(|moment| [killed(&moment.disk), after(&moment.disk, Loss::LoseAll)]).collect()
}

#[test]
fn each_freed_job_runs_exactly_once_whenever_a_recovery_crashes() {
    search::seeds(0..4, |seed| {
        let mut dice = Dice::new(seed);
        let damaged = BTreeSet::from_iter((0..3).map(|_| dice.roll(10)));
        let pushes: [fn(u64) -> PushOptions; 2] = [plain, |id| keyed(id.to_string()).delay(DAY)];
        let disk = ten_jobs(pushes[(seed % 2) as usize], &Vec::from_iter(damaged.iter().copied()));
        let queue = small(&disk, WhenFull::Refuse).open(DIRECTORY).unwrap();
        work_off_much(&queue);
        for crashed in power_cuts(&disk, || assert_eq!(recover(&disk, &queue), damaged.len() as u64)) {
            let queue = open(&crashed);
            pass(&crashed, 2 * DAY);
            let mut ids = drain(&queue);
            recover(&crashed, &queue);
            ids.extend(drain(&queue));
            ids.sort_unstable();
            assert_eq!(ids, Vec::from_iter(0..10));
            assert_eq!((losses(&crashed), queue.stats().unwrap().lost), (OpenLosses::default(), 0));
        }
    });
}

#[test]
fn no_crash_while_a_segment_is_freed_loses_the_way_to_its_job() {
    let disk = ten_jobs(plain, &[3]);
    let queue = open(&disk);
    drain(&queue);
    let mut crashes = Vec::new();
    while losses(&disk).is_empty() {
        crashes = power_cuts(&disk, || {
            queue.push([0; 30_000]).unwrap();
            take(&queue).ack().unwrap();
        });
    }
    for crashed in crashes {
        let queue = open(&crashed);
        queue.take(std::time::Duration::ZERO).unwrap().into_iter().for_each(|job| job.ack().unwrap());
        if losses(&crashed).is_empty() {
            work_off_much(&queue);
        }
        assert_eq!((recover(&crashed, &queue), drain(&queue)), (1, vec![3]));
    }
}

#[test]
fn a_dismissal_survives_a_power_cut_and_a_restore_and_covers_no_later_loss() {
    let disk = ten_jobs(|_| PushOptions::new().delay(DAY), &[3]);
    let queue = open(&disk);
    work_off_much(&queue);
    assert_eq!(losses(&disk).jobs, 1);
    dismiss_losses(&queue).unwrap();
    back_up(&disk);
    backups(&disk).restore("/restored", RestorePoint::newest()).unwrap();
    let restored = super::copies::moved(&disk, "/restored", &[""]);
    for disk in [after(&disk, Loss::LoseAll), restored] {
        assert!(losses(&disk).is_empty());
        damage_job(&disk, 5);
        work_off_much(&open(&disk));
        assert_eq!((losses(&disk).jobs, open(&disk).stats().unwrap().lost), (1, 2));
    }
}

/// Each loss takes all checkpoints along, so the counts begin again below the dismissed ones.
#[test]
fn a_dismissal_does_not_cover_the_next_loss_of_all_stores() {
    let mut disk = disk(1);
    let options = |disk: &SimDisk| small(disk, WhenFull::Refuse);
    for _ in 0..3 {
        let queue = open_accepting_loss(options(&disk));
        queue.push_batch([""; 100]).unwrap();
        disk = killed(&disk);
        common::stores(&disk).iter().for_each(|name| disk.remove_file(path(name)).unwrap());
        open_accepting_loss(options(&disk)).close().unwrap();
        assert!(!losses(&disk).is_empty());
        dismiss_losses(&open(&disk)).unwrap();
        open(&disk).close().unwrap();
        assert!(losses(&disk).is_empty());
    }
}
