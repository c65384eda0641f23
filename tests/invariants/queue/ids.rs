//! A queue with an interval reserves its ids, so that no crash gives one to a second job.

use stonelog::disk::sim::{Fault, FaultError, Loss, Operation, SimDisk};
use stonelog::{Durability, Queue};
use testkit::DIRECTORY;
use testkit::common::{self, after, killed, path, take_apart};

use super::{HOUR, content, disk, drain, next_id, open, open_accepting_loss, options, take};

fn with_interval(disk: &SimDisk) -> Queue {
    options(disk).durability(Durability::Interval(HOUR)).open(DIRECTORY).unwrap()
}

fn has_reservation(disk: &SimDisk) -> bool {
    common::open(&killed(disk)).meta("queue/reserved-ids").unwrap().is_some()
}

#[test]
fn a_job_that_a_worker_has_seen_keeps_its_id_for_ever() {
    for fails_sync in [false, true] {
        let disk = disk(1);
        let queue = with_interval(&disk);
        let identity = queue.identity().unwrap();
        queue.push_batch(["job"; 8]).unwrap();
        (0..7).for_each(|_| take(&queue).ack().unwrap());
        let seen = take(&queue);
        if fails_sync {
            disk.inject(Fault::Error { operation: Operation::Sync, nth: 1, error: FaultError::Io });
            queue.close().unwrap_err();
        }
        // The next opening skips the ids whatever its own durability, and however it ends.
        let cut = after(&disk, Loss::LoseAll);
        drop(open(&cut));
        for disk in [after(&disk, Loss::LoseAll), killed(&cut)] {
            let queue = open(&disk);
            assert!(queue.push("new").unwrap() > seen.id());
            assert_eq!(queue.identity().unwrap(), identity);
            let stats = open(&killed(&disk)).stats().unwrap();
            assert_eq!([stats.waiting, stats.lost, stats.uncounted_losses], [1, 0, 0]);
        }
    }
}

#[test]
fn each_block_covers_a_whole_batch() {
    let disk = disk(1);
    let queue = with_interval(&disk);
    for jobs in [60_000, 10_000, 150_000] {
        let ids = queue.push_batch(vec![""; jobs]).unwrap();
        assert!(next_id(&open(&after(&disk, Loss::LoseAll))) >= ids.end);
    }
}

#[test]
fn ids_stay_dense_after_a_close_and_without_an_interval() {
    let disk = disk(1);
    let queue = with_interval(&disk);
    queue.push("job").unwrap();
    assert!(has_reservation(&disk));
    queue.close().unwrap();
    let queue = open(&disk);
    assert_eq!(queue.push("job").unwrap(), 1);
    assert!(!has_reservation(&disk));
    assert_eq!(open(&killed(&disk)).push("job").unwrap(), 2);
}

#[test]
fn skipped_ids_never_count_as_lost_even_if_their_checkpoint_is_damaged() {
    let first = disk(1);
    let crashed = with_interval(&first);
    crashed.push(content(0, 9)).unwrap();
    let second = killed(&first);
    let queue = open(&second);
    let ids = queue.push_batch((0..2).map(|more| content(next_id(&queue) + more, 9))).unwrap();
    let intact = killed(&second);
    let log = common::options(&intact).open_read_only(DIRECTORY).unwrap();
    let stores = take_apart(&intact).stores;
    let frames = stores.iter().flat_map(|store| store.frames.iter().map(|frame| (&store.name, frame)));
    let mut checkpoints =
        frames.filter(|(_, frame)| frame.offset.is_some_and(|at| log.read(at).unwrap()[2] == 5));
    let (name, last) = checkpoints.next_back().unwrap();
    let disk = intact.fork();
    disk.flip_bit(path(name), last.position + 20, 3).unwrap();
    let queue = open(&disk);
    assert_eq!(drain(&queue), [0, ids.start, ids.start + 1]);
    assert!(queue.stats().unwrap().lost <= 1, "{:?}", queue.stats());
}

#[test]
fn a_repair_keeps_the_ids_of_an_identity_unique() {
    let disk = disk(1);
    let queue = with_interval(&disk);
    let identity = queue.identity().unwrap();
    queue.push_batch(["durable"; 3]).unwrap();
    queue.sync().unwrap();
    let seen = queue.push_batch(["taken back"; 50]).unwrap();
    for name in [common::stores(&disk)[0].as_str(), "MANIFEST"] {
        let disk = after(&disk, Loss::LoseAll);
        disk.remove_file(path(name)).unwrap();
        let queue = open_accepting_loss(options(&disk));
        assert!(next_id(&queue) >= seen.end || queue.identity().unwrap() != identity, "without {name}");
    }
}
