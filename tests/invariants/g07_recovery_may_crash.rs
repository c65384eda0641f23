//! Promise G7: a recovery may crash at any moment, any number of times. These crashes do not change
//! which records and named values the next successful recovery finds.
//!
//! These tests fail if:
//!
//! - the recovery removes files before the new MANIFEST is durable;
//! - the recovery removes a copy that is the only proof of some records;
//! - the log uses a segment id twice.

use stonelog::disk::sim::{Loss, SimDisk};

use testkit::common::{DIRECTORY, after, append, append_batch, check, killed, manual, open, options};
use testkit::losses;
use testkit::search;

/// Returns logs that have crashed. Some logs have several unsealed segments or a torn end. In other
/// logs, the recovery must copy records.
fn crashed(seed: u64) -> Vec<(SimDisk, u64)> {
    let mut worlds = Vec::new();
    let disk = SimDisk::new(seed);
    let log = manual(&disk).open(DIRECTORY).unwrap();
    append(&log, 20 + seed % 16);
    log.put_meta("vote", b"me").unwrap();
    log.sync().unwrap();
    let durable = log.durable_end();
    append(&log, 18);
    append_batch(&log, 4).unwrap();
    disk.crash_at_mutation(3 + seed % 4);
    let _ = log.sync();
    worlds.push((after(&disk, Loss::KeepAll), durable));
    worlds.push((after(&disk, Loss::Seeded(seed)), durable));
    worlds.push((killed(&disk), durable));
    worlds
}

/// Crashes the recovery at every step, with every kind of loss. Then crashes the next recovery too.
/// All durable records must survive. The log must contain only records that the test appended.
#[test]
fn records_survive_two_nested_recovery_crashes_at_every_step() {
    if testkit::skips_slow_test() {
        return;
    }
    let mut recoveries = 0;
    search::seeds(0..4, |seed| recoveries += crash_recoveries(seed));
    if search::has_fixed_seeds() {
        assert!(recoveries > 300, "{recoveries}");
    }
}

/// Returns how many recoveries have crashed.
fn crash_recoveries(seed: u64) -> u32 {
    let mut recoveries = 0u32;
    for (world, durable) in crashed(seed) {
        let undisturbed = open(&world.fork());
        let most = undisturbed.offsets().end;
        for step in 1.. {
            let disk = world.fork();
            disk.crash_at_mutation(step);
            let opened = options(&disk).open(DIRECTORY);
            if !disk.has_crashed() {
                break;
            }
            drop(opened);
            recoveries += 1;
            let mut kept = losses(disk.pending(), 2);
            kept.truncate(search::depth(seed, 3, 14));
            for loss in kept {
                let once = after(&disk, loss);
                finish(&once, durable, most, &format!("step {step}, {loss:?}"));
                let second = 1 + (step * 5 + recoveries as u64) % 11;
                let disk = once.fork();
                disk.crash_at_mutation(second);
                drop(options(&disk).open(DIRECTORY));
                if disk.has_crashed() {
                    recoveries += 1;
                    for again in [Loss::LoseAll, Loss::KeepAll, Loss::Seeded(second)] {
                        finish(
                            &after(&disk, again),
                            durable,
                            most,
                            &format!("step {step}, {loss:?}, then {second}, {again:?}"),
                        );
                    }
                    finish(
                        &killed(&disk),
                        durable,
                        most,
                        &format!("step {step}, {loss:?}, then {second}, killed"),
                    );
                }
            }
        }
    }
    recoveries
}

fn finish(disk: &SimDisk, durable: u64, most: u64, what: &str) {
    let disk = disk.fork();
    let log = options(&disk).open(DIRECTORY).unwrap_or_else(|error| panic!("{what}: {error}"));
    let end = log.offsets().end;
    assert!(end >= durable && end <= most, "{what}: {end}, durable {durable}, most {most}");
    check(&log, 0..end);
    assert_eq!(log.meta("vote").unwrap().as_deref(), Some(&b"me"[..]), "{what}");
    // If a record can be read after a recovery, this record must survive a power cut.
    let dark = open(&after(&disk, Loss::LoseAll));
    check(&dark, 0..end);
}

/// If a log is opened several times without appends, only the generation of the MANIFEST changes.
#[test]
fn opening_settles() {
    for (world, _) in (0..4).flat_map(crashed) {
        let mut disk = world;
        let end = open(&disk).offsets().end;
        for round in 0..12 {
            disk = after(&disk, [Loss::LoseAll, Loss::KeepAll, Loss::Seeded(round)][(round % 3) as usize]);
            let log = open(&disk);
            check(&log, 0..end);
            assert!(log.segments().len() <= 6, "segments pile up: {:?}", log.segments());
        }
        assert!(disk.file_names(DIRECTORY).len() < 20, "files pile up: {:?}", disk.file_names(DIRECTORY));
    }
}
