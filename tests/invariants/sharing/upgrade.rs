//! The format rises before the first record that needs it, and never beside a client of an older release.
//!
//! `python/tests/test_mixed_releases.py` shows the same with that release's own processes.

use stonelog::disk::sim::{Loss, SimDisk};
use stonelog::internals::SimInternals;
use stonelog::{Queue, QueueOptions, WhenFull};
use testkit::common::{self, after, killed};

use super::machine::{Machine, begin};
use super::stories::three;
use super::versions::Client;
use crate::queue::{DAY, MIB, keyed, manifest_version, with_priority};

const WELCOME: u8 = 4;
const REFUSAL: u8 = 5;

type Raise = fn(&Machine, &Queue) -> stonelog::Result<()>;

const RAISES: [Raise; 4] = [
    |_, queue| queue.push_batch_with(["job"], &with_priority(-1)).map(drop),
    |_, queue| queue.push_with("job", &keyed("report")).map(drop),
    |_, queue| queue.push_delayed("job", 31 * DAY).map(drop),
    |machine, _| machine.try_open(QueueOptions::new().max_tracked_jobs(200_000)).map(drop),
];

fn greet_as_old(machine: &Machine, expected: u8) -> Client<'_> {
    let client = Client::connect(machine);
    assert_eq!(client.greet(1, "a queue", &[0; 5])[0][0], expected);
    client
}

fn has_only_old_records(disk: &SimDisk) -> bool {
    common::open(&killed(disk)).records(..).all(|record| record.unwrap()[2] <= 9)
}

#[test]
fn the_format_stays_while_an_old_client_lives() {
    for raise in RAISES {
        let (machine, [_owner, client, _other]) = three(QueueOptions::new());
        let old = greet_as_old(&machine, WELCOME);
        assert!(raise(&machine, &client).unwrap_err().to_string().contains("Upgrade"));
        assert_eq!(client.push_delayed("job", 30 * DAY).unwrap(), 0);
        let disk = machine.state().disk.clone();
        assert!(manifest_version(&disk) == 4 && has_only_old_records(&disk));

        drop(old);
        machine.pass(1);
        disk.record_moments(true);
        raise(&machine, &client).unwrap();
        for moment in disk.take_moments() {
            assert!(
                manifest_version(&after(&moment.disk, Loss::LoseAll)) == 5
                    || has_only_old_records(&moment.disk)
            );
        }
        assert_eq!(manifest_version(&after(&disk, Loss::LoseAll)), 5);
    }
}

#[test]
fn no_old_client_joins_while_the_first_urgent_push_waits_for_room() {
    let options = QueueOptions::new().max_bytes(MIB, WhenFull::Wait(std::time::Duration::ZERO));
    let (machine, [owner, client, _other]) = three(options);
    while owner.push([7; 20_000]).is_ok() {}
    let urgent = with_priority(1);
    let pushing = begin(client.push_with_async([7; 20_000], &urgent));
    machine.pass(1000);
    greet_as_old(&machine, REFUSAL);
    owner.clear().unwrap();
    machine.finish(pushing).unwrap();
}

#[test]
fn an_old_client_is_refused_after_the_raise() {
    for raise in RAISES {
        let (machine, [_owner, client, _other]) = three(QueueOptions::new());
        raise(&machine, &client).unwrap();
        greet_as_old(&machine, REFUSAL);
        machine.kill(0);
        client.clear().unwrap();
        greet_as_old(&machine, REFUSAL);
    }
}
