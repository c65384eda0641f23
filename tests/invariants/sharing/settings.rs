//! The stored settings survive damage while a client lives, and an opening can bring back each default.

use std::time::Duration;

use stonelog::disk::Disk;
use stonelog::internals::QueueInternals;
use stonelog::{AutoRepair, Error, Queue, QueueOptions, WhenFull};
use testkit::{DIRECTORY, common};

use super::machine::Machine;
use crate::queue::{MIB, take};

const SECTOR: usize = 512;

/// A process with any other option does not replace a damaged MANIFEST.
fn repairing() -> QueueOptions {
    QueueOptions::new().auto_repair(AutoRepair::AcceptLoss)
}

fn sized(mebibytes: u64) -> QueueOptions {
    repairing().max_bytes(mebibytes * MIB, WhenFull::Refuse)
}

fn three(options: QueueOptions) -> (Machine, [Queue; 3]) {
    let machine = Machine::new(1);
    let queues = [options, repairing(), repairing()].map(|options| machine.try_open(options).unwrap());
    (machine, queues)
}

fn change(machine: &Machine, options: QueueOptions) {
    machine.try_open(options).unwrap().close().unwrap();
    machine.pass(1);
}

/// A job can have a 16th of the size. Returns `None` for a queue without a small size.
fn mebibytes_of(queue: &Queue) -> Option<u64> {
    match queue.push(vec![0; 300_000]) {
        Err(Error::TooLarge { limit, .. }) => Some(16 * limit / MIB),
        pushed => pushed.map(|_| None).unwrap(),
    }
}

fn attempts_of(queue: &Queue) -> u32 {
    queue.clear().unwrap();
    queue.push("fails").unwrap();
    while let Some(job) = queue.take(Duration::ZERO).unwrap() {
        job.retry_after(Duration::ZERO).unwrap();
    }
    queue.failed().next().unwrap().unwrap().attempts
}

fn manifest() -> String {
    format!("{DIRECTORY}/MANIFEST")
}

/// Zeroes one of the sectors that have data. Returns `false` if there are not so many.
fn zero_sector(machine: &Machine, nth: usize) -> bool {
    let disk = machine.state().disk.clone();
    let bytes = disk.read_file(manifest()).unwrap();
    let mut used =
        bytes.chunks(SECTOR).enumerate().filter(|(_, sector)| sector.iter().any(|byte| *byte != 0));
    let Some((number, sector)) = used.nth(nth) else { return false };
    let start = (number * SECTOR) as u64;
    disk.zero(manifest(), start..start + sector.len() as u64).unwrap();
    true
}

fn kill_owner_and_lose_settings(machine: &Machine) {
    let owner = machine.state().owner.unwrap();
    machine.kill(owner);
    while zero_sector(machine, 0) {}
}

#[test]
fn no_zeroed_sector_costs_the_last_change() {
    for changes in [0, 1, 2, 5, 9] {
        for sector in 0.. {
            let (machine, [_owner, client, _other]) = three(sized(1).max_attempts(2));
            client.push("job").unwrap();
            (1..=changes).for_each(|nth| change(&machine, QueueOptions::new().max_attempts(2 + nth)));
            machine.kill(0);
            if !zero_sector(&machine, sector) {
                assert!(sector > 0);
                break;
            }
            take(&client).ack().unwrap();
            let found = (mebibytes_of(&client), attempts_of(&client));
            assert_eq!(found, (Some(1), 2 + changes), "sector {sector}");
        }
    }
}

#[test]
fn a_late_client_restores_what_no_opening_has_given_since() {
    let (machine, [_owner, client, _other]) = three(sized(2).max_attempts(2));
    client.push("job").unwrap();
    machine.kill(2);
    machine.freeze(1, 5000);
    kill_owner_and_lose_settings(&machine);
    let newcomer = machine.try_open(repairing()).unwrap();
    change(&machine, QueueOptions::new().max_attempts(3));
    machine.pass(6000);
    assert_eq!((mebibytes_of(&newcomer), attempts_of(&newcomer)), (Some(2), 3));

    client.close().unwrap();
    newcomer.close().unwrap();
    assert_eq!(mebibytes_of(&machine.open()), Some(2));
}

/// Process 1 is frozen while the size goes from 1 to 2 MiB. Process 2 knows of that, and process 3 serves.
fn with_outdated_client() -> (Machine, [Queue; 4]) {
    let (machine, [first, outdated, informed]) = three(sized(1));
    first.push("job").unwrap();
    machine.freeze(1, u64::MAX);
    machine.freeze(2, 1000);
    machine.kill(0);
    let owner = machine.try_open(sized(2)).unwrap();
    machine.pass(2000);
    (machine, [first, outdated, informed, owner])
}

#[test]
fn the_newest_settings_win_whoever_takes_over() {
    for [successor, late] in [[1, 2], [2, 1]] {
        let (machine, queues) = with_outdated_client();
        kill_owner_and_lose_settings(&machine);
        machine.freeze(successor, 0);
        machine.freeze(late, 1000);
        machine.pass(2000);
        assert_eq!(machine.state().owner, Some(successor));
        assert_eq!(mebibytes_of(&queues[1]), Some(2));
    }
}

#[test]
fn an_outdated_client_changes_no_intact_settings() {
    let (machine, queues) = with_outdated_client();
    machine.kill(2);
    machine.kill(3);
    machine.freeze(1, 0);
    assert_eq!(mebibytes_of(&queues[1]), Some(2));
}

#[test]
fn an_opening_brings_back_the_default_attempts_and_a_takeover_does_not() {
    let (machine, [_owner, client, _other]) = three(sized(1).max_attempts(2));
    let resetting = machine.try_open(QueueOptions::new().max_attempts(9).default_max_attempts()).unwrap();
    assert_eq!((mebibytes_of(&client), attempts_of(&client)), (Some(1), 5));

    change(&machine, QueueOptions::new().default_max_attempts().max_attempts(3));
    (0..3).for_each(|process| machine.kill(process));
    assert_eq!(attempts_of(&resetting), 3);
    resetting.close().unwrap();

    // With a backoff, the default is a day of attempts.
    let hours = Duration::from_secs(4 * 3600);
    let alone = machine.try_open(QueueOptions::new().default_max_attempts().backoff(hours, hours)).unwrap();
    assert_eq!(attempts_of(&alone), 9);
}

#[test]
fn a_checkpoint_brings_back_all_settings_if_no_process_knows_them() {
    let hour = Duration::from_secs(3600);
    let options = sized(2).max_attempts(7).backoff(hour, 720 * hour).time_limit(hour).max_tracked_jobs(500);
    let machine = Machine::new(1);
    let queue = machine.try_open(options).unwrap();
    queue.push("job").unwrap();
    let settings = queue.settings().unwrap();
    kill_owner_and_lose_settings(&machine);
    assert!(matches!(machine.try_open(QueueOptions::new()), Err(Error::Damaged(_))));
    let repaired = machine.try_open(repairing()).unwrap();
    assert_eq!(repaired.settings().unwrap(), settings);
}

#[test]
fn a_takeover_that_lacks_a_store_waits_for_it() {
    for is_active in [false, true] {
        let (machine, [_owner, client, _other]) = super::stories::three(sized(1));
        (0..100).for_each(|id| assert_eq!(client.push([0; 500]).unwrap(), id));
        machine.kill(0);
        let disk = machine.state().disk.clone();
        let mut stores = common::take_apart(&disk).stores;
        stores.retain(|store| !store.frames.is_empty());
        let store = common::path(&if is_active { stores.last() } else { stores.first() }.unwrap().name);
        disk.rename(store.as_ref(), "/elsewhere".as_ref()).unwrap();
        let refused = client.stats().unwrap_err().to_string();
        assert!(refused.contains("put it back"), "{refused}");
        disk.rename("/elsewhere".as_ref(), store.as_ref()).unwrap();
        machine.pass(2000);
        (0..100).for_each(|_| take(&client).ack().unwrap());
        let stats = client.stats().unwrap();
        assert_eq!([stats.lost, stats.uncounted_losses], [0, 0]);
    }
}
