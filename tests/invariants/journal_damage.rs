//! A power cut, and then damage to each file and block of a shared journal.
//!
//! The rule: whatever happens between the damage and the repair, the repair gives back the same records,
//! and no log that lacks a record looks whole.

use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use stonelog::disk::Disk;
use stonelog::disk::sim::{Loss, SimDisk};
use stonelog::internals::JournalInternals;
use stonelog::internals::LogInternals;
use stonelog::internals::SimInternals;
use stonelog::internals::wrap;
use stonelog::{AutoRepair, Backups, DamagePolicy, Error, Log, Options};
use testkit::common::{after, options};
use testkit::{JOURNAL, misleading, search, size};

const BLOCK: u64 = 4096;

/// Without threads, random numbers decide when a timer of the journal fires. This disk chooses them.
#[derive(Debug)]
struct Timers {
    disk: SimDisk,
    remainder: AtomicU64,
}

const NO_BACKGROUND_WORK: u64 = 1;
const NO_TIMER: u64 = 2;
const SUMMARY_TIMER: u64 = 8;

impl wrap::DiskHooks for Timers {
    fn inner(&self) -> &dyn Disk {
        &self.disk
    }

    fn random(&self) -> u64 {
        self.disk.random() / 48 * 24 + self.remainder.load(Ordering::Relaxed)
    }
}

/// Logs that take turns. The first one is idle after its first few records.
#[derive(Clone, Copy)]
struct Load {
    logs: usize,
    rounds: u64,
    record_bytes: usize,
    segment_bytes: u64,
}

const SMALL: Load = Load { logs: 4, rounds: 16, record_bytes: 700, segment_bytes: 32 << 10 };
/// It leaves 10 MB in a journal with the default size.
const LARGE: Load = Load { logs: 4, rounds: 185, record_bytes: 19_000, segment_bytes: 64 << 20 };

/// A log, and an offset in it.
type Records = BTreeSet<(usize, u64)>;

/// What is left after all logs were repaired.
#[derive(Debug, Default, PartialEq)]
struct Outcome {
    lost: Records,
    damaged_logs: BTreeSet<usize>,
    logs_without_end: BTreeSet<usize>,
}

fn directory(log: usize) -> String {
    format!("/logs/{log}")
}

impl Load {
    fn options(&self, disk: &SimDisk) -> Options {
        options(disk).segment_bytes(self.segment_bytes).save_space(true)
    }

    fn end_of(&self, log: usize) -> u64 {
        if log == 0 { 5 } else { self.rounds }
    }

    fn record(&self, log: usize, offset: u64) -> Vec<u8> {
        let mut record = format!("<{log}:{offset}>").into_bytes();
        record.resize(self.record_bytes, b'.');
        record
    }

    /// The power is cut at once, or after a pause in the writes.
    fn until_power_cut(&self, has_pause: bool, loss: Loss) -> SimDisk {
        let disk = SimDisk::new(1);
        let timers = Arc::new(Timers { disk: disk.clone(), remainder: NO_TIMER.into() });
        let options = self.options(&disk).disk(timers.clone());
        let options = options.clone().journal(&options.open_journal(JOURNAL).unwrap());
        let logs: Vec<Log> =
            (0..self.logs).map(|log| options.clone().open(directory(log)).unwrap()).collect();
        for offset in 0..self.rounds {
            for log in (0..self.logs).filter(|log| offset < self.end_of(*log)) {
                logs[log].append(self.record(log, offset)).unwrap();
            }
        }
        if has_pause {
            timers.remainder.store(SUMMARY_TIMER, Ordering::Relaxed);
            logs[0].sync().unwrap();
        }
        after(&disk, loss)
    }

    /// Repairs all logs. Fails if a record is wrong, or is gone without a report.
    fn repair(&self, disk: &SimDisk, what: &str) -> Outcome {
        let mut outcome = Outcome::default();
        for number in 0..self.logs {
            let reading = self.options(disk).open_read_only(directory(number));
            let log = self.options(disk).auto_repair(AutoRepair::AcceptLoss).open(directory(number));
            let log = log.unwrap_or_else(|error| panic!("{what}: {error}"));
            let report = log.repaired().unwrap();
            assert_eq!(reading.is_err(), report.is_some(), "{what}: a reader of {number} disagrees");
            for offset in 0..self.end_of(number) {
                match log.read(offset) {
                    Ok(record) => assert!(*record == self.record(number, offset), "{what}"),
                    Err(Error::Lost { .. }) => drop(outcome.lost.insert((number, offset))),
                    Err(error) => panic!("{what}: log {number} has lost {offset} in silence: {error}"),
                }
            }
            if report.is_some() {
                outcome.damaged_logs.insert(number);
            }
            if log.append("the program goes on").unwrap() != self.end_of(number) {
                outcome.logs_without_end.insert(number);
            }
        }
        outcome
    }

    /// What a program does, without a repair.
    fn start(&self, disk: &SimDisk, policy: Option<DamagePolicy>, is_killed: bool) -> SimDisk {
        let disk = disk.fork();
        let journal = self.options(&disk).open_journal(JOURNAL).unwrap();
        let open = |log| self.options(&disk).journal(&journal).on_damage(policy?).open(directory(log)).ok();
        let logs: Vec<_> = (0..self.logs).map(open).collect();
        if !is_killed {
            drop(logs);
            journal.close().unwrap();
        }
        after(&disk, Loss::LoseAll)
    }

    fn repair_in_each_order(&self, disk: &SimDisk, what: &str) -> Outcome {
        let at_once = self.repair(&disk.fork(), what);
        let killed = self.start(disk, None, true);
        let stopped = self.start(disk, None, false);
        let orders = [
            ("a kill and a start", self.start(&killed, Some(DamagePolicy::Refuse), false)),
            ("a stop and a start", self.start(&stopped, Some(DamagePolicy::Serve), true)),
            ("a kill", killed),
            ("a stop", stopped),
        ];
        for (order, disk) in orders {
            let what = format!("{what}, then {order}");
            assert_eq!(self.repair(&disk, &what), at_once, "{what}");
        }
        at_once
    }

    /// The records whose frame in the file may touch `block`.
    fn records_at(&self, disk: &SimDisk, path: &str, block: &Range<u64>) -> Records {
        // The headers of two frames and of a write. The first write to a store also has its base sector.
        const BEFORE: usize = 80 + 512;
        const AFTER: usize = 32;
        let file = disk.read_file(path).unwrap();
        let start = (block.start as usize).saturating_sub(self.record_bytes + AFTER);
        let near = String::from_utf8_lossy(&file[start..file.len().min(block.end as usize + BEFORE)]);
        let all = (0..self.logs).flat_map(|log| (0..self.rounds).map(move |offset| (log, offset)));
        all.filter(|(log, offset)| near.contains(&format!("<{log}:{offset}>"))).collect()
    }

    /// Checks that the damage to `block` has cost only the records in it.
    fn check_block(&self, disk: &SimDisk, path: &str, block: Range<u64>, is_unreadable: bool) -> Outcome {
        let what = format!("bytes {block:?} of {path}, unreadable: {is_unreadable}");
        let damaged = disk.fork();
        if is_unreadable {
            damaged.set_unreadable(path, block.clone()).unwrap();
        } else {
            damaged.zero(path, block.clone()).unwrap();
        }
        let outcome = self.repair_in_each_order(&damaged, &what);
        assert!(outcome.lost.is_subset(&self.records_at(disk, path, &block)), "{what}: {outcome:?}");
        outcome
    }
}

impl Outcome {
    #[track_caller]
    fn check_is_exact(&self, what: &str) {
        let hit: BTreeSet<usize> = self.lost.iter().map(|(log, _)| *log).collect();
        assert!(self.damaged_logs == hit && self.logs_without_end.is_empty(), "{what}: {self:?}");
    }
}

fn files(disk: &SimDisk) -> Vec<String> {
    let names = disk.file_names(JOURNAL).into_iter().filter(|name| name != "LOCK");
    names.map(|name| format!("{JOURNAL}/{name}")).collect()
}

fn used_bytes(disk: &SimDisk, path: &str) -> u64 {
    disk.read_file(path).unwrap().iter().rposition(|byte| *byte != 0).map_or(0, |last| last as u64 + 1)
}

fn used_stores(disk: &SimDisk) -> Vec<String> {
    files(disk).into_iter().filter(|path| path.ends_with(".store") && used_bytes(disk, path) > 1024).collect()
}

fn blocks(disk: &SimDisk, path: &str) -> impl Iterator<Item = Range<u64>> + use<> {
    let length = disk.read_file(path).unwrap().len() as u64;
    (0..used_bytes(disk, path)).step_by(BLOCK as usize).map(move |start| start..length.min(start + BLOCK))
}

#[test]
fn a_bad_block_stops_only_the_logs_that_lose_a_record() {
    if testkit::skips_slow_test() {
        return;
    }
    let mut lost = 0;
    search::seeds(0..2, |seed| {
        let loss = seed.checked_sub(1).map_or(Loss::LoseAll, Loss::Seeded);
        let disk = SMALL.until_power_cut(true, loss);
        for path in files(&disk) {
            for block in blocks(&disk, &path) {
                let outcome = SMALL.check_block(&disk, &path, block.clone(), false);
                outcome.check_is_exact(&format!("{block:?} of {path}"));
                lost += outcome.lost.len();
            }
        }
    });
    if search::has_fixed_seeds() {
        assert!(lost > 40, "{lost}");
    }
}

#[test]
fn a_bad_block_costs_only_its_records_while_the_logs_are_busy() {
    let disk = SMALL.until_power_cut(false, Loss::LoseAll);
    let stores = used_stores(&disk);
    for path in &stores {
        for block in blocks(&disk, path) {
            let outcome = SMALL.check_block(&disk, path, block.clone(), true);
            if *path == stores[0] && block.end <= 3 * BLOCK {
                outcome.check_is_exact(&format!("{block:?} of {path}"));
            }
            // Without a journal too, zeros over the last commits look like a power cut before them.
            if Some(path) != stores.last() || block.end + 1024 < used_bytes(&disk, path) {
                SMALL.check_block(&disk, path, block, false);
            }
        }
    }
}

#[test]
fn a_bad_block_among_the_parts_of_unopened_logs_costs_only_its_records() {
    let disk = SMALL.start(&SMALL.until_power_cut(false, Loss::LoseAll), None, false);
    let path = format!("{JOURNAL}/PARTS");
    // The power cut has brought back the stores that the checkpoint had deleted. The next start deletes them.
    assert_eq!(SMALL.check_block(&disk, &path, 0..BLOCK, false), Outcome::default());
    let disk = SMALL.start(&disk, None, false);
    assert!(!SMALL.check_block(&disk, &path, 0..BLOCK, false).lost.is_empty());
    for block in blocks(&disk, &path).skip(size(9, 0)) {
        SMALL.check_block(&disk, &path, block.clone(), false).check_is_exact(&format!("{block:?}"));
    }
    disk.remove_file(&path).unwrap();
    assert_eq!(SMALL.repair_in_each_order(&disk, "no PARTS").damaged_logs.len(), SMALL.logs);
}

#[test]
fn a_bad_block_in_a_prepared_store_costs_nothing() {
    let disk = SMALL.until_power_cut(false, Loss::LoseAll);
    let mut spares = files(&disk);
    spares.retain(|path| path.ends_with(".store") && used_bytes(&disk, path) < 512);
    assert!(!spares.is_empty());
    for (path, is_unreadable) in spares.iter().flat_map(|path| [(path, false), (path, true)]) {
        assert_eq!(SMALL.check_block(&disk, path, 0..BLOCK, is_unreadable), Outcome::default(), "{path}");
    }
}

/// Log 1, which shares each commit.
fn sole_member() -> (SimDisk, Arc<Timers>, Log) {
    let disk = SimDisk::new(1);
    let timers = Arc::new(Timers { disk: disk.clone(), remainder: NO_TIMER.into() });
    let options = SMALL.options(&disk).disk(timers.clone());
    let journal = options.clone().open_journal(JOURNAL).unwrap();
    journal.share_always();
    let log = options.journal(&journal).open(directory(1)).unwrap();
    (disk, timers, log)
}

/// Its few records fit into the first block, so it then looks like a prepared store.
#[test]
fn a_bad_block_never_hides_that_a_store_was_just_begun() {
    let (disk, timers, log) = sole_member();
    let append = || log.append(SMALL.record(1, log.offsets().end)).unwrap();
    while append() < 25 {}
    timers.remainder.store(NO_BACKGROUND_WORK, Ordering::Relaxed);
    while used_stores(&disk).len() < 2 {
        append();
    }

    let crashed = after(&disk, Loss::LoseAll);
    let newest = used_stores(&crashed).pop().unwrap();
    assert!(used_bytes(&crashed, &newest) < BLOCK);
    crashed.zero(newest, 0..BLOCK).unwrap();
    let opened = SMALL.options(&crashed).open(directory(1));
    assert!(matches!(opened, Err(Error::Damaged(_))), "{opened:?}");
}

#[test]
fn a_lost_store_costs_no_record_that_the_journal_has() {
    let mut saved = 0;
    for (rounds, loss) in [(16, Loss::LoseAll), (16, Loss::KeepAll), (50, Loss::LoseAll)] {
        let load = Load { logs: 3, rounds, ..SMALL };
        let disk = load.until_power_cut(false, loss);
        let records_in = |path: &String| load.records_at(&disk, path, &(0..used_bytes(&disk, path)));
        let in_journal: Records = used_stores(&disk).iter().flat_map(records_in).collect();
        for name in disk.file_names(directory(1)).into_iter().filter(|name| name.ends_with(".store")) {
            let path = format!("{}/{name}", directory(1));
            let what = format!("{rounds} rounds, without {path}");
            let damaged = disk.fork();
            damaged.remove_file(&path).unwrap();
            let refused = load.options(&damaged).open(directory(1)).unwrap_err().to_string();
            assert!(refused.contains(&name) && !refused.contains("journal"), "{what}: {refused}");

            let outcome = load.repair(&damaged.fork(), &what);
            assert_eq!(outcome.lost, &records_in(&path) - &in_journal, "{what}");
            saved += (&records_in(&path) & &in_journal).len();
            // The journal owes a sealed store nothing, so opening the log ends the chance to use it.
            if disk.read_file(path.replace(".store", ".index")).is_none() {
                assert_eq!(load.repair_in_each_order(&damaged, &what), outcome, "{what}");
                assert!(outcome.logs_without_end.contains(&1), "{what}: it can have had larger commits");
            }

            // The rest is in the store, which a search finds under any name.
            damaged.write_file(format!("{}/found", directory(1)), disk.read_file(&path).unwrap()).unwrap();
            assert_eq!(load.repair(&damaged, &what).lost, Records::new(), "{what}");
        }
    }
    assert!(saved > 20, "{saved}");
}

#[test]
fn a_flipped_bit_costs_only_its_record() {
    // The summary after the pause proves the last commit, which would otherwise look torn.
    let disk = SMALL.until_power_cut(true, Loss::LoseAll);
    search::seeds([0], |seed| flip_bits(&disk, seed));
}

fn flip_bits(disk: &SimDisk, seed: u64) {
    for path in files(disk) {
        let used = used_bytes(disk, &path);
        let in_heads = [20, 530, 1028, used.saturating_sub(40)];
        let positions = search::sample(search::mix(seed), 4999, 0..used).chain(in_heads);
        for position in positions.filter(|position| *position < used) {
            let damaged = disk.fork();
            damaged.flip_bit(&path, position, ((position + seed) % 8) as u8).unwrap();
            let what = format!("a bit at {position} of {path}");
            let outcome = SMALL.repair_in_each_order(&damaged, &what);
            let hit = SMALL.records_at(disk, &path, &(position..position + 1));
            assert!(outcome.lost.len() <= 1 && outcome.lost.is_subset(&hit), "{what}: {outcome:?}");
            outcome.check_is_exact(&what);
        }
    }
}

/// The checksum of the torn commit points at one bit. Flipping that bit would give a wrong record.
#[test]
fn a_torn_write_that_looks_like_a_flipped_bit_is_a_torn_write() {
    let disk = SimDisk::new(1);
    let large = |disk: &SimDisk| options(disk).segment_bytes(1 << 20);
    let without_summary =
        large(&disk).disk(Arc::new(Timers { disk: disk.clone(), remainder: NO_TIMER.into() }));
    let journal = without_summary.clone().open_journal(JOURNAL).unwrap();
    journal.share_always();
    let log = without_summary.journal(&journal).open(directory(0)).unwrap();
    log.append("first").unwrap();
    log.append(misleading::record()).unwrap();
    let torn = after(&disk, Loss::LoseAll);
    assert_eq!(large(&torn.fork()).open(directory(0)).unwrap().offsets(), 0..2);

    misleading::zero_sector(&torn, JOURNAL);
    assert_eq!(large(&torn.fork()).open(directory(0)).unwrap().offsets(), 0..1);
    let journal = large(&torn).open_journal(JOURNAL).unwrap();
    assert_eq!(large(&torn).journal(&journal).open(directory(0)).unwrap().offsets(), 0..1);
}

#[test]
fn no_order_of_steps_hides_that_files_are_missing() {
    let disk = SMALL.until_power_cut(false, Loss::LoseAll);
    let mut paths = files(&disk);
    paths.retain(|path| path.ends_with(".store") || path.ends_with("MANIFEST"));
    // Each bit of a seed stands for one file.
    let one_or_two_files = (1..1u64 << paths.len()).filter(|choice| choice.count_ones() <= 2);
    search::seeds(one_or_two_files, |choice| {
        let gone: Vec<_> = (0..paths.len()).filter(|at| choice >> at & 1 == 1).map(|at| &paths[at]).collect();
        let damaged = disk.fork();
        gone.iter().for_each(|path| damaged.remove_file(path).unwrap());
        let outcome = SMALL.repair_in_each_order(&damaged, &format!("without {gone:?}"));
        let hit = gone.iter().flat_map(|path| SMALL.records_at(&disk, path, &(0..used_bytes(&disk, path))));
        assert_eq!(outcome.lost, hit.collect(), "without {gone:?}");
    });
}

fn without_manifest_and_newest_store(disk: &SimDisk) -> SimDisk {
    let damaged = disk.fork();
    damaged.remove_file(used_stores(disk).last().unwrap()).unwrap();
    damaged.remove_file(format!("{JOURNAL}/MANIFEST")).unwrap();
    damaged
}

#[test]
fn a_crash_while_the_journal_repairs_itself_changes_no_outcome() {
    if testkit::skips_slow_test() {
        return;
    }
    search::seeds([0], crash_the_journals_repair);
}

fn crash_the_journals_repair(seed: u64) {
    let disk = SMALL.until_power_cut(true, Loss::LoseAll);
    let zeroed = disk.fork();
    zeroed.zero(used_stores(&disk).last().unwrap(), BLOCK..2 * BLOCK).unwrap();
    for damaged in [without_manifest_and_newest_store(&disk), zeroed] {
        let at_once = SMALL.repair(&damaged.fork(), "at once");
        assert!(!at_once.lost.is_empty());
        damaged.record_moments(true);
        SMALL.options(&damaged).open_journal(JOURNAL).unwrap().close().unwrap();
        for moment in search::sample(seed, 3, damaged.take_moments()) {
            let crashed = after(&moment.disk, Loss::Seeded(seed + moment.mutation));
            let what = format!("a crash at step {}", moment.mutation);
            assert_eq!(SMALL.repair(&SMALL.start(&crashed, None, false), &what), at_once, "{what}");
            assert_eq!(SMALL.repair(&crashed, &what), at_once, "{what}");
        }
    }
}

#[test]
fn no_backup_of_a_log_that_lacks_records_succeeds() {
    let disk = SMALL.until_power_cut(true, Loss::LoseAll);
    let zeroed = disk.fork();
    zeroed.zero(&used_stores(&disk)[0], 3 * BLOCK..4 * BLOCK).unwrap();
    for damaged in [without_manifest_and_newest_store(&disk), zeroed] {
        let log =
            SMALL.options(&damaged).on_damage(DamagePolicy::Serve).open_read_only(directory(1)).unwrap();
        let saved = Backups::new("/backup").save(&log);
        assert!(matches!(saved, Err(Error::Damaged(_))), "{saved:?}");
    }
}

/// The first store has lost its end with the journal, and the second one its base sector.
#[test]
fn a_log_without_its_journal_gives_no_record_a_wrong_offset() {
    let (disk, timers, log) = sole_member();
    let append = || log.append(SMALL.record(1, log.offsets().end)).unwrap();
    while append() < 5 {}
    timers.remainder.store(NO_BACKGROUND_WORK, Ordering::Relaxed);
    log.limit_segments(0);
    append();

    let second = format!("{}/{:016x}.store", directory(1), log.segments()[1].id);
    let crashed = after(&disk, Loss::LoseAll);
    crashed.write_file(&second, disk.read_file(&second).unwrap()).unwrap();
    crashed.zero(&second, 512..1024).unwrap();
    files(&crashed).iter().for_each(|path| crashed.remove_file(path).unwrap());
    let repaired = SMALL.options(&crashed).auto_repair(AutoRepair::AcceptLoss).open(directory(1)).unwrap();
    assert!(repaired.read(0).is_ok() && repaired.read(5).is_err());
    for offset in 0..7 {
        assert!(!repaired.read(offset).is_ok_and(|record| *record != SMALL.record(1, offset)), "{offset}");
    }
}

#[test]
fn a_large_journal_keeps_its_records_and_its_doubts() {
    let disk = LARGE.until_power_cut(false, Loss::LoseAll);
    let stores = used_stores(&disk);
    assert!(stores.iter().map(|path| used_bytes(&disk, path)).sum::<u64>() > 10_000_000);

    let short = LARGE.start(&without_manifest_and_newest_store(&disk), None, false);
    assert_eq!(LARGE.repair(&short, "no end").logs_without_end.len(), LARGE.logs);

    let hit = LARGE.records_at(&disk, &stores[0], &(0..BLOCK));
    disk.zero(&stores[0], 0..BLOCK).unwrap();
    let outcome = LARGE.repair(&LARGE.start(&disk, Some(DamagePolicy::Refuse), false), "no Joins");
    assert_eq!(outcome.lost, hit);
    outcome.check_is_exact("no Joins");
}

/// The logs have only one Join each, because no summary has followed yet.
#[test]
fn a_part_without_a_join_stays_whatever_its_size() {
    let load = Load { rounds: 5, record_bytes: 650, segment_bytes: 8192, ..SMALL };
    let disk = load.until_power_cut(false, Loss::LoseAll);
    let outcome = load.check_block(&disk, &used_stores(&disk)[0], 1024..1536, false);
    assert!(!outcome.logs_without_end.is_empty());
}

#[test]
fn a_journal_that_is_deleted_under_its_logs_costs_nothing_once_it_has_noticed() {
    let disk = SimDisk::new(1);
    let mut members = testkit::members::Members::open(&disk);
    members.take_turns(11);
    disk.file_names(JOURNAL).iter().for_each(|name| disk.remove_file(format!("{JOURNAL}/{name}")).unwrap());
    let mut checked_turns = 0;
    for turn in 0..60 {
        // The first log stays idle.
        members.append(1 + turn % 2).unwrap();
        let has_noticed = disk.read_file(format!("{JOURNAL}/MANIFEST")).is_some();
        if has_noticed {
            testkit::members::check_all(&after(&disk, Loss::LoseAll), members.acknowledged);
            checked_turns += 1;
        }
    }
    assert!(checked_turns > 20, "{checked_turns}");
}
