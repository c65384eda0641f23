//! Promise G1: acknowledged records survive any crash, with all their bytes.
//!
//! These tests fail if:
//!
//! - the log acknowledges a record before the fsync;
//! - the log never syncs the name of a new store;
//! - the durable end includes records in a store that was not synced;
//! - a new segment, a truncation or a named value causes the loss of earlier records.

use stonelog::Durability;
use stonelog::disk::sim::{Capabilities, Loss, SimDisk, UnwrittenBytes};
use stonelog::internals::SimInternals;

use testkit::common::{
    DIRECTORY, SEGMENT, after, append_batch, check_records, content, manual, open, options, poll_to_end,
};
use testkit::losses;
use testkit::model::Model;
use testkit::op::Dice;
use testkit::run::{Setup, Writes, observe};
use testkit::search;
use testkit::world::{Crash, Fate, World, recover_and_check};

/// The log can acknowledge records in several ways. The power fails right after each
/// acknowledgement.
#[test]
fn the_power_fails_after_each_acknowledgement() {
    search::seeds(0..6, |seed| {
        let disk = SimDisk::new(seed);
        let log = open(&disk);
        for number in 0..45u64 {
            let next = log.offsets().end;
            match number % 4 {
                0 | 1 => assert_eq!(log.append(content(next)).unwrap(), next),
                2 => assert_eq!(append_batch(&log, 3).unwrap(), next..next + 3),
                _ => assert_eq!(log.submit(content(next)).wait().unwrap().wait().unwrap(), next..next + 1),
            }
            for loss in losses(disk.pending(), 2) {
                let log = open(&after(&disk, loss));
                assert!(log.offsets().end >= log.durable_end());
                let end = next + if number % 4 == 2 { 3 } else { 1 };
                assert!(log.offsets() == (0..end), "{seed}, {number}, {loss:?}: {:?}", log.offsets());
                check_records(&log, 0..end);
            }
        }
    });
}

/// When `sync` returns or a ticket is ready, all earlier records in all segments are durable.
/// This is also true with `Durability::Manual`.
#[test]
fn tickets_and_sync_make_all_earlier_records_durable() {
    search::seeds(0..12, |seed| {
        let disk = SimDisk::new(seed);
        let log = manual(&disk).open(DIRECTORY).unwrap();
        let mut acknowledged = 0;
        for round in 0..6 {
            for _ in 0..17 {
                log.append(content(log.offsets().end)).unwrap();
            }
            match round % 3 {
                0 => log.sync().unwrap(),
                1 => drop(log.submit(content(log.offsets().end)).wait().unwrap().wait().unwrap()),
                _ => drop(poll_to_end(log.submit(content(log.offsets().end)).wait().unwrap()).0.unwrap()),
            }
            acknowledged = acknowledged.max(log.offsets().end);
            assert_eq!(log.durable_end(), acknowledged);
            for _ in 0..3 {
                log.append(content(log.offsets().end)).unwrap();
            }
            for loss in [Loss::LoseAll, Loss::KeepAll, Loss::Seeded(seed), Loss::Seeded(round)] {
                let log = open(&after(&disk, loss));
                assert!(log.offsets().end >= acknowledged, "{loss:?}: {:?} of {acknowledged}", log.offsets());
                check_records(&log, log.offsets());
            }
        }
    });
}

/// If a named value survives a crash, all earlier records survive too.
#[test]
fn a_durable_value_implies_that_earlier_records_are_durable() {
    let disk = SimDisk::new(9);
    let log = manual(&disk).open(DIRECTORY).unwrap();
    for number in 1..20u8 {
        log.append(content(log.offsets().end)).unwrap();
        disk.record_moments(true);
        log.put_meta("records", [number]).unwrap();
        for moment in disk.take_moments() {
            for loss in [Loss::LoseAll, Loss::KeepAll] {
                let found = open(&after(&moment.disk, loss));
                let records = found.meta("records").unwrap().map_or(0, |value| value[0]);
                assert!(u64::from(records) <= found.offsets().end, "{records} of {:?}", found.offsets());
            }
        }
    }
}

/// When `put_meta` returns, the named value is durable.
#[test]
fn metadata_is_durable_on_return() {
    let disk = SimDisk::new(8);
    let log = open(&disk);
    for number in 0..30u8 {
        log.put_meta(if number % 2 == 0 { "vote" } else { "position" }, [number; 40]).unwrap();
        log.append(content(log.offsets().end)).unwrap();
        let dark = open(&after(&disk, Loss::LoseAll));
        let key = if number % 2 == 0 { "vote" } else { "position" };
        assert_eq!(dark.meta(key).unwrap(), Some(vec![number; 40]));
    }
    log.remove_meta("vote").unwrap();
    assert_eq!(open(&after(&disk, Loss::LoseAll)).meta("vote").unwrap(), None);
    assert_eq!(log.meta("vote").unwrap(), None);
}

/// All kinds of simulated devices.
fn devices() -> Vec<Capabilities> {
    let mut devices = Vec::new();
    for sector in [1, 512, 4096] {
        for bits in 0..4 {
            for unwritten in [UnwrittenBytes::Never, UnwrittenBytes::Zeros, UnwrittenBytes::Stale] {
                let mut device = Capabilities::default();
                device.sector_bytes = sector;
                device.directory_operations_in_order = bits & 1 != 0;
                device.file_sync_persists_entry = bits & 2 != 0;
                device.unwritten_bytes = unwritten;
                devices.push(device);
            }
        }
    }
    devices
}

/// Promise G1 holds on all kinds of devices. The devices have sectors of different sizes. If a file
/// became longer before a power cut, some devices show old bytes in the new part of the file.
#[test]
fn on_other_devices() {
    if testkit::skips_slow_test() {
        return;
    }
    for (seed, device) in devices().into_iter().enumerate() {
        let disk = SimDisk::with_capabilities(seed as u64, device);
        let log = open(&disk);
        for end in 1..50 {
            log.append(content(end - 1)).unwrap();
            for loss in [Loss::LoseAll, Loss::KeepAll, Loss::Seeded(end), Loss::Seeded(end + 1000)] {
                let log = options(&after(&disk, loss)).open(DIRECTORY).unwrap();
                check_records(&log, 0..end);
            }
        }
    }
}

/// Runs random operations on each kind of device. The log deletes segments and replaces manifests.
/// After a crash, bytes of the deleted files can appear in other files. The log crashes at many
/// moments, and its recoveries crash too.
#[test]
fn random_operations_on_other_devices() {
    let devices = Vec::from_iter(devices().into_iter().filter(|device| device.sector_bytes > 1));
    search::seeds(0..devices.len() as u64, |seed| {
        let capabilities = devices[(seed % devices.len() as u64) as usize];
        let durability = if seed % 3 == 0 { Durability::Manual } else { Durability::Always };
        let setup = Setup {
            seed,
            durability,
            writes: Writes::Buffered,
            segment_bytes: SEGMENT,
            capabilities,
            has_journal: false,
        };
        let ops = Dice::new(seed).ops(search::depth(seed, 16, 64));
        let mut moments = Vec::new();
        observe(&setup, &setup.disk(), &ops, &mut Model::default(), 0, &mut |model, new| {
            moments.extend(new.into_iter().map(|moment| (moment, model.clone())));
            Ok(())
        })
        .unwrap();
        let stride = moments.len() / 14 + 1;
        for (moment, model) in search::sample(seed, stride, &moments) {
            let pending = moment.disk.pending();
            let seeds = [moment.mutation, moment.mutation ^ 0x5555].map(Loss::Seeded);
            let one = losses(pending, 0).into_iter().skip(2 + (moment.mutation as usize * 7) % (pending + 1));
            for loss in [Loss::LoseAll].into_iter().chain(seeds).chain(one.step_by(pending + 1)) {
                let mut world = World { setup, ops: ops.clone(), crashes: Vec::new() };
                world.crashes.push(Crash::at(moment, Fate::Power(loss)));
                let disk = world.crashes[0].strike(moment);
                let again = recover_and_check(&setup, &disk.fork(), model, None, true)
                    .unwrap_or_else(|why| panic!("{why}\n  replay: {}", world.command()));
                let Some(second) = again.moments.get(1 + moment.mutation as usize % 11) else { continue };
                let crash = Crash::at(second, Fate::Power(seeds[0]));
                world.crashes.push(crash);
                recover_and_check(&setup, &crash.strike(second), model, Some(&again.found), false)
                    .unwrap_or_else(|why| panic!("{why}\n  replay: {}", world.command()));
            }
        }
    });
}
