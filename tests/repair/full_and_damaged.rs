//! A holding consumer has filled the disk, and then a file is damaged. The program must still start.
//!
//! Invariants: the log has each record that it has on a disk with room, and reports the same losses.
//! That also holds after more crashes. The program can then commit, free space and append.

use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use stonelog::disk::sim::{Loss, SimDisk};
use stonelog::internals::LogInternals;
use stonelog::{AutoRepair, DamagePolicy, Durability, Error, Log, Options, Queue, QueueOptions};
use testkit::common::{DIRECTORY, after, files, killed, options, path, stores, take_apart};
use testkit::cuts::kills;
use testkit::dice::Dice;
use testkit::search;

const BLOCK: u64 = 4096;
const CAPACITY: u64 = 160 * BLOCK;
const CONSUMER: &str = "uplink";

fn record(offset: u64) -> Vec<u8> {
    let mut bytes = format!("<{offset}>").repeat(100 + (offset % 7 * 60) as usize).into_bytes();
    // Zeros at the end of a record must not pass for reserved space.
    bytes.resize(bytes.len() + (offset % 3 * 2500) as usize, 0);
    bytes
}

#[derive(Debug, Clone, Copy)]
struct Program {
    segment_bytes: u64,
    durability: Durability,
    policy: DamagePolicy,
}

impl Program {
    fn options(self, disk: &SimDisk) -> Options {
        let options = options(disk).segment_bytes(self.segment_bytes).durability(self.durability);
        options.on_damage(self.policy).auto_repair(AutoRepair::AcceptLoss)
    }

    #[track_caller]
    fn open(self, disk: &SimDisk, story: &str) -> Log {
        let sizes = || files(disk).into_iter().map(|(name, bytes)| (name, bytes.len())).collect::<Vec<_>>();
        self.options(disk).open(DIRECTORY).unwrap_or_else(|error| panic!("{story}: {error}: {:?}", sizes()))
    }
}

/// Appends until the disk is full, or the process dies. Returns the end of the durable records.
fn fill(disk: &SimDisk, log: &Log, mut next: u64) -> u64 {
    loop {
        let appended = log.append_at(next, (next..next + 3).map(record));
        next += 3;
        match appended.and_then(|_| if next % 15 < 3 { log.sync() } else { Ok(()) }) {
            Ok(()) => {}
            Err(error) if error.is_no_space() || disk.has_crashed() => return log.offsets().end,
            Err(error) => panic!("{error}"),
        }
    }
}

fn hold(log: &Log) {
    log.consumer(CONSUMER).unwrap().hold(true).unwrap();
}

/// Another program takes whatever is left.
fn leave_no_space(disk: &SimDisk) {
    disk.set_capacity(Some(disk.used_bytes()));
}

/// The stores that have records, each with the position after its last byte.
fn used_stores(disk: &SimDisk) -> Vec<(String, u64)> {
    let used = |name: String| {
        let end = disk.read_file(path(&name))?.iter().rposition(|byte| *byte != 0)? as u64;
        (end > 1024).then(|| (path(&name), end + 1))
    };
    stores(disk).into_iter().filter_map(used).collect()
}

/// Damages the first record of `store`, and leaves an intact copy of it for the repair to find.
fn damage_beside_a_copy(disk: &SimDisk, store: &str) {
    let bytes = disk.read_file(store).unwrap();
    disk.set_capacity(None);
    disk.write_file(format!("{store}.part"), &bytes[1024..bytes.len().min(2 * BLOCK as usize)]).unwrap();
    disk.flip_bit(store, 1100, 2).unwrap();
}

/// Damages one file, and says how.
fn damage(disk: &SimDisk, dice: &mut Dice) -> String {
    let mut used = used_stores(disk);
    let manifest = (path("MANIFEST"), 700);
    let (file, end) = match dice.roll(8) {
        0 | 1 => manifest,
        2 => stores(disk).pop().map_or(manifest, |newest| (path(&newest), 512)),
        _ if used.is_empty() => manifest,
        3 | 4 => used.swap_remove(dice.roll(used.len() as u64) as usize),
        _ => used.pop().unwrap(),
    };
    let position = [0, end - 1, dice.roll(end), dice.roll(end)][dice.roll(4) as usize];
    let length = disk.read_file(&file).unwrap().len() as u64;
    if position >= length {
        // A crash has interrupted the creation of the newest store.
        disk.remove_file(&file).unwrap();
        return format!("{file} removed, with {length} bytes");
    }
    let block = position / BLOCK * BLOCK..(position / BLOCK * BLOCK + BLOCK).min(length);
    let (how, done) = match dice.roll(7) {
        0 => ("removed", disk.remove_file(&file)),
        1 => ("flipped", disk.flip_bit(&file, position, 2)),
        // A sector fails as a whole, also where the file does not reach its end yet.
        2 => ("unreadable", disk.set_unreadable(&file, block.start..block.end.next_multiple_of(512))),
        3 => ("cut", disk.truncate(&file, position)),
        _ => ("zeroed", disk.zero(&file, block)),
    };
    done.unwrap();
    format!("{file} {how} at {position} of {end}")
}

/// What a program learns about its records.
#[derive(Debug, Default, PartialEq)]
struct Seen {
    intact: BTreeSet<u64>,
    reported: BTreeSet<u64>,
    behind_bad_sectors: BTreeSet<u64>,
}

fn read(log: &Log, offsets: Range<u64>, story: &str) -> Seen {
    let report = log.repaired().unwrap().unwrap_or_default();
    let mut seen = Seen::default();
    for offset in offsets {
        let is_reported = report.lost.iter().any(|lost| lost.contains(&offset))
            || report.uncertain_from.is_some_and(|from| from <= offset);
        match log.read(offset) {
            Ok(bytes) => {
                assert!(*bytes == *record(offset), "{story}: record {offset}");
                seen.intact.insert(offset);
            }
            Err(Error::Lost { .. }) if !is_reported => panic!("{story}: record {offset} is lost in silence"),
            Err(Error::OutOfRange { .. }) if !is_reported => {}
            Err(error) => {
                seen.reported.insert(offset);
                seen.behind_bad_sectors
                    .extend(error.to_string().contains("cannot read here").then_some(offset));
            }
        }
    }
    seen
}

/// What the program sees if the disk has room.
fn with_room(program: Program, disk: &SimDisk, offsets: Range<u64>, story: &str) -> Seen {
    let disk = disk.fork();
    disk.set_capacity(None);
    read(&program.open(&disk, story), offsets, story)
}

fn judge(seen: &Seen, expected: &Seen, story: &str) {
    // A write does not heal a bad sector of the simulated disk, so only a copy would make these readable.
    let is_missing = |offset: &&u64| !seen.behind_bad_sectors.contains(offset);
    let missing: Vec<_> = expected.intact.difference(&seen.intact).filter(is_missing).collect();
    assert!(missing.is_empty(), "{story}: the full disk has cost the records {missing:?}");
    let is_silent = |offset: &&u64| !seen.intact.contains(offset);
    let silent: Vec<_> = expected.reported.difference(&seen.reported).filter(is_silent).collect();
    assert!(silent.is_empty(), "{story}: nothing reports the loss of {silent:?}");
}

/// A crash while a cut store grows in place hides where it was cut. So the record that the cut has hit can
/// stay damaged, as the section "Repairs" of GUARANTEES.md says. Reading it must report that.
fn excuse_cut_record(expected: &mut Seen, after_crash: &Seen) {
    let damaged: Vec<u64> = expected.intact.intersection(&after_crash.reported).copied().collect();
    if let [offset] = damaged[..] {
        expected.intact.remove(&offset);
        expected.reported.insert(offset);
    }
}

/// Commits the consumer, frees the space, and appends. Returns the next offset.
fn go_on(log: &Log, story: &str) -> u64 {
    let (consumer, end) = (log.consumer(CONSUMER).unwrap(), log.offsets().end);
    let steps = || {
        log.acknowledge_repair()?;
        consumer.commit(consumer.position()?, log.position(end))?;
        log.truncate_front(end)?;
        log.append(record(end))
    };
    assert_eq!(steps().unwrap_or_else(|error| panic!("{story}: {error}")), end);
    end + 1
}

/// Crashes the opening at its `step`th change. Returns `None` if it has fewer.
fn crash_opening(program: Program, disk: &SimDisk, step: u64) -> Option<SimDisk> {
    let disk = disk.fork();
    disk.crash_at_mutation(step);
    let opened = program.options(&disk).open(DIRECTORY);
    let crashed = disk.has_crashed().then(|| disk.fork());
    drop(opened);
    crashed
}

fn end_of_run(disk: &SimDisk, kind: u64, seed: u64) -> SimDisk {
    match kind {
        0 => after(disk, Loss::LoseAll),
        1 => after(disk, Loss::Seeded(seed)),
        _ => killed(disk),
    }
}

fn live(seed: u64, mut dice: Dice) {
    let program = Program {
        segment_bytes: [32 << 10, 128 << 10, 1 << 20][dice.roll(3) as usize],
        durability: [Durability::Always, Durability::Manual][dice.roll(2) as usize],
        policy: if dice.roll(4) == 0 { DamagePolicy::Serve } else { DamagePolicy::Refuse },
    };
    let mut story = format!("seed {seed}, {program:?}");
    let mut disk = SimDisk::new(seed);
    let (mut log, mut next) = (program.open(&disk, &story), 0);
    for _ in 0..3 {
        disk.set_capacity(Some(CAPACITY));
        hold(&log);
        let end = dice.roll(5);
        if end == 3 {
            disk.crash_at_mutation(30 + dice.roll(60));
        }
        let durable = log.offsets().start..fill(&disk, &log, next);
        if end == 4 {
            log.close().unwrap();
        }
        // A power cut can take back a reservation. The log must then get that space again.
        let used = disk.used_bytes();
        let present = stores(&disk);
        disk = end_of_run(&disk, end, seed);
        let mut free = used.saturating_sub(disk.used_bytes());
        let used_after_crash = disk.used_bytes();
        let mut returned = stores(&disk);
        returned.retain(|store| !present.contains(store));
        let how = damage(&disk, &mut dice);
        // The same power cut can bring back a deleted store, which then has the space of that reservation.
        if returned.iter().any(|store| how.starts_with(&path(store))) {
            free += used_after_crash - disk.used_bytes();
        }
        story += &format!("; end {end}, {how}");
        disk.set_capacity(Some(disk.used_bytes() + free));
        let mut expected = with_room(program, &disk, durable.clone(), &story);
        for _ in 0..dice.roll(3) {
            let (step, kind) = (1 + dice.roll(120), dice.roll(4));
            if let Some(crashed) = crash_opening(program, &disk, step) {
                story += &format!(", crash {kind} at {step}");
                disk = end_of_run(&crashed, kind, step);
                if how.contains(" cut at ") {
                    excuse_cut_record(&mut expected, &with_room(program, &disk, durable.clone(), &story));
                }
            }
        }
        log = program.open(&disk, &story);
        judge(&read(&log, durable.clone(), &story), &expected, &story);
        let newest = durable.end.saturating_sub(20).max(durable.start)..durable.end + 20;
        let later = with_room(program, &after(&disk, Loss::LoseAll), newest.clone(), &story);
        assert!(read(&log, newest, &story).intact.is_subset(&later.intact), "{story}: after a power cut");
        let (consumer, end) = (log.consumer(CONSUMER).unwrap(), log.offsets().end);
        let committed = consumer.commit(consumer.position().unwrap(), log.position(end));
        committed.and_then(|()| log.truncate_front(end)).unwrap_or_else(|error| panic!("{story}: {error}"));
        // The other program returns only the space of a file that the damage has taken.
        disk.set_capacity(Some(CAPACITY.max(disk.used_bytes())));
        next = go_on(&log, &story);
    }
}

#[test]
fn a_full_and_damaged_log_starts_and_goes_on() {
    search::seeds(0..30, |seed| live(seed, Dice::new(seed)));
}

#[test]
fn a_full_log_starts_although_its_reserve_is_in_the_wrong_files() {
    // The MANIFEST loses the edit that lists the spare store.
    live(177_617_610_757_221, Dice::new(177_617_610_757_221));
    // A power cut takes back the reservation for the next MANIFEST.
    live(227_446_599_718_705, Dice::new(227_446_599_718_705));
    // It also brings back a deleted store, which the damage then removes.
    live(151_334_438_579_723, Dice::new(151_334_438_579_723));
    // The damage removes the spare store instead, so the repair needs the space of the deleted one.
    live(76_106_745_871_936, Dice::new(76_106_745_871_936));
}

/// Only the file WATERMARK has the first offset of the store with the bad sector.
#[test]
fn a_power_cut_after_the_damage_is_listed_leaves_each_store_its_offset() {
    live(110_898_278_237_277, Dice::new(110_898_278_237_277));
}

/// The first repair doubts the log's end, and lists one record there as damaged before it crashes.
#[test]
fn the_doubt_about_the_end_survives_a_crash_during_the_repair() {
    live(204_382_982_654_215, Dice::new(204_382_982_654_215));
}

/// In this life, a log without MANIFEST has a store with a gap, which is also cut in the zeros of a record.
#[test]
fn a_record_returns_to_the_end_of_a_store_without_a_copy_of_that_store() {
    live(211_575_817_628_992, Dice::new(211_575_817_628_992));
}

/// Neither a resumed repair nor the log that opens after it may rely on a rename that is not durable.
#[test]
fn the_report_of_a_repair_survives_two_kills_and_a_power_cut() {
    let program =
        Program { segment_bytes: 1 << 20, durability: Durability::Always, policy: DamagePolicy::Refuse };
    let disk = SimDisk::new(1);
    let log = program.open(&disk, "new");
    (0..9).for_each(|offset| _ = log.append(record(offset)).unwrap());
    let disk = killed(&disk);
    disk.zero(used_stores(&disk).remove(0).0, BLOCK..2 * BLOCK).unwrap();
    let expected = with_room(program, &disk, 0..9, "without a crash");
    assert!(!expected.reported.is_empty());

    let has_file = |disk: &SimDisk, name: &str| disk.read_file(path(name)).is_some();
    let kills = |disk: &SimDisk| -> Vec<SimDisk> {
        (1..).map_while(|step| crash_opening(program, disk, step)).map(|crashed| killed(&crashed)).collect()
    };
    let begun = kills(&disk).into_iter().find(|disk| has_file(disk, "repair/1/journal")).unwrap();
    for (step, disk) in kills(&begun).into_iter().enumerate() {
        let story = format!("second kill at step {step}");
        let at_once = with_room(program, &after(&disk, Loss::LoseAll), 0..9, &story);
        assert_eq!(at_once, expected, "{story}");
        let _running = program.open(&disk, &story);
        let cut = after(&disk, Loss::LoseAll);
        assert!(has_file(&cut, "repair/1/undo"), "{story}: the power cut has taken back the repair's end");
        assert_eq!(with_room(program, &cut, 0..9, &story), expected, "{story}");
    }
}

/// In this life, the third repair finds a truncated store among the files of the first one.
#[test]
fn a_repair_without_room_does_without_the_files_of_earlier_ones() {
    live(108, Dice::pinned(108));
}

/// In this life, a kill hits the last step of a repair, and a power cut follows the next opening.
#[test]
fn old_files_go_only_after_the_end_of_their_repair_is_durable() {
    live(66, Dice::pinned(66));
}

#[test]
fn a_repair_on_a_full_disk_survives_a_crash_at_any_step() {
    let program =
        Program { segment_bytes: 1 << 20, durability: Durability::Manual, policy: DamagePolicy::Refuse };
    let disk = SimDisk::new(1);
    disk.set_capacity(Some(100 * BLOCK));
    let log = program.open(&disk, "new");
    let offsets = 0..fill(&disk, &log, 0);
    let disk = killed(&disk);
    // This block has the head of the store, so the usual repair needs a copy of the whole store.
    disk.zero(used_stores(&disk).pop().unwrap().0, 0..BLOCK).unwrap();
    leave_no_space(&disk);
    let expected = with_room(program, &disk, offsets.clone(), "with room");
    assert!(expected.intact.len() > 20 && !expected.reported.is_empty(), "{expected:?}");
    search::seeds([0], |seed| {
        let mut crashes = 0;
        for step in search::sample(seed, 2, 1..) {
            let Some(crashed) = crash_opening(program, &disk, step) else { break };
            let kind = (seed / 2 + step / 2) % 3;
            let story = format!("crash {kind} at {step}");
            let log = program.open(&end_of_run(&crashed, kind, seed + step), &story);
            assert_eq!(read(&log, offsets.clone(), &story), expected, "{story}");
            go_on(&log, &story);
            crashes += 1;
        }
        assert!(crashes > 20, "{crashes}");
    });
}

/// The power cut takes the proof of the last records. So only the damaged head shows that their gap is no tear.
#[test]
fn a_crash_during_a_correction_in_place_hides_no_later_gap() {
    let program =
        Program { segment_bytes: 1 << 20, durability: Durability::Manual, policy: DamagePolicy::Refuse };
    let disk = SimDisk::new(1);
    let log = program.open(&disk, "new");
    (0..60).for_each(|offset| _ = log.append(record(offset)).unwrap());
    log.sync().unwrap();
    let disk = after(&disk, Loss::LoseAll);
    let store = take_apart(&disk).stores.remove(0);
    disk.zero(path(&store.name), 0..512).unwrap();
    disk.flip_bit(path(&store.name), store.frames[57].position + 20, 1).unwrap();
    leave_no_space(&disk);
    let expected = with_room(program, &disk, 0..60, "with room");
    assert_eq!((expected.intact.len(), &expected.reported), (57, &BTreeSet::from([57, 58, 59])));

    for (step, crashed) in (1..).map_while(|step| Some((step, crash_opening(program, &disk, step)?))) {
        let story = format!("kill at {step}");
        judge(&read(&program.open(&killed(&crashed), &story), 0..60, &story), &expected, &story);
    }
}

/// The repair restores such a record from its checksum, so the store has to grow again.
#[test]
fn a_store_that_is_cut_in_the_zeros_of_a_record_does_not_stop_the_start() {
    for (segment_bytes, is_closed) in [(32 << 10, false), (1 << 20, false), (1 << 20, true)] {
        let program = Program { segment_bytes, durability: Durability::Always, policy: DamagePolicy::Refuse };
        let full = SimDisk::new(1);
        full.set_capacity(Some(80 * BLOCK));
        let log = program.open(&full, "new");
        let offsets = 0..fill(&full, &log, 0);
        if is_closed {
            log.close().unwrap();
        }
        let store = take_apart(&full).stores.remove(0);
        // These records end with 5000 zeros.
        for frame in store.frames.iter().filter(|frame| matches!(frame.offset, Some(2 | 5 | 8))) {
            let story = format!("{program:?}, closed: {is_closed}, cut in record {:?}", frame.offset);
            let disk = killed(&full);
            disk.truncate(path(&store.name), frame.end - 4500).unwrap();
            leave_no_space(&disk);
            let expected = with_room(program, &disk, offsets.clone(), &story);
            judge(&read(&program.open(&disk, &story), offsets.clone(), &story), &expected, &story);
        }
    }
}

#[test]
fn a_correction_in_place_survives_a_power_cut() {
    let program =
        Program { segment_bytes: 1 << 20, durability: Durability::Always, policy: DamagePolicy::Refuse };
    let disk = SimDisk::new(1);
    disk.set_capacity(Some(CAPACITY));
    let log = program.open(&disk, "new");
    let end = fill(&disk, &log, 0);
    let disk = killed(&disk);
    damage_beside_a_copy(&disk, &used_stores(&disk)[0].0);
    leave_no_space(&disk);
    let repaired = program.open(&disk, "damaged");
    assert!(repaired.repaired().unwrap().unwrap().is_lossless());
    let store = &used_stores(&disk)[0].0;
    let cut = after(&disk, Loss::LoseAll);
    assert!(cut.read_file(store) == disk.read_file(store), "the power cut has changed the store");
    let log = options(&cut).open(DIRECTORY).unwrap();
    assert_eq!(read(&log, 0..end, "corrected").intact.len() as u64, end);
}

/// Makes a closed log without any reserve. A block of its store is damaged, but its records have
/// landed in a store that the log had dropped, and whose deletion was undone. Returns the log's offsets, and the path of the dropped store.
fn misplace_block_in_dropped_store(program: Program, disk: &SimDisk) -> (Range<u64>, String) {
    let log = program.open(disk, "new");
    log.append_batch((0..6).map(record)).unwrap();
    log.seal().unwrap();
    log.append_batch((6..12).map(record)).unwrap();
    let dropped = used_stores(disk).remove(0).0;
    let mut dropped_bytes = disk.read_file(&dropped).unwrap();
    log.truncate_front(6).unwrap();
    log.close().unwrap();

    let kept = used_stores(disk).remove(0).0;
    let mut kept_bytes = disk.read_file(&kept).unwrap();
    let block = BLOCK as usize..2 * BLOCK as usize;
    dropped_bytes.truncate(1024);
    dropped_bytes.extend(&kept_bytes[1024..]);
    kept_bytes[block].fill(0xee);
    // Opening a closed log reads no records, but it notices a store that is too short.
    kept_bytes.pop();
    disk.write_file(&dropped, &dropped_bytes).unwrap();
    disk.write_file(&kept, &kept_bytes).unwrap();
    for (name, _) in files(disk) {
        if name.ends_with(".index") || name == "MANIFEST.next" {
            disk.remove_file(path(&name)).unwrap();
        }
    }
    leave_no_space(disk);
    (6..12, dropped)
}

/// The repair needs the space of the dropped store, which has the only other copy of the restored records.
#[test]
fn a_correction_in_place_is_durable_before_its_source_is_deleted() {
    let program =
        Program { segment_bytes: 1 << 20, durability: Durability::Always, policy: DamagePolicy::Refuse };
    let disk = SimDisk::new(1);
    let (offsets, dropped) = misplace_block_in_dropped_store(program, &disk);
    let mut without_source = 0;
    for (step, crashed) in (1..).map_while(|step| crash_opening(program, &disk, step)).enumerate() {
        let story = format!("power cut at step {step}");
        let cut = after(&crashed, Loss::LoseAll);
        without_source += usize::from(cut.read_file(&dropped).is_none());
        let seen = with_room(program, &cut, offsets.clone(), &story);
        assert_eq!(seen.intact, offsets.clone().collect(), "{story}");
    }
    assert!(without_source > 0, "the repair has not deleted the dropped store");
}

const MANUAL: Program =
    Program { segment_bytes: 1 << 20, durability: Durability::Manual, policy: DamagePolicy::Refuse };

/// Repairs the log on a full disk. Checks that the repair frees `file`, wholly or in part, and that this is
/// durable before any other file is created.
#[track_caller]
fn check_freeing(disk: &SimDisk, file: &str) {
    let disk = after(disk, Loss::KeepAll);
    leave_no_space(&disk);
    let length = |disk: &SimDisk| disk.read_file(file).map_or(0, |bytes| bytes.len());
    let before = length(&disk);
    let states = kills(&disk, || drop(MANUAL.open(&disk, "full")));
    let freed = states.iter().position(|state| length(state) < before).expect("the file is not freed");
    let names = files(&states[freed]);
    let has_new_file = |state: &&SimDisk| files(state).keys().any(|name| !names.contains_key(name));
    let reused = states[freed..].iter().find(has_new_file).expect("the repair creates no file");
    assert!(length(&after(reused, Loss::LoseAll)) < before, "a power cut takes back the space of {file}");
}

#[test]
fn a_store_that_a_repair_frees_for_itself_stays_deleted() {
    let disk = SimDisk::new(1);
    let (_, dropped) = misplace_block_in_dropped_store(MANUAL, &disk);
    check_freeing(&disk, &dropped);
}

#[test]
fn a_reserve_that_a_repair_frees_for_itself_stays_free() {
    let disk = SimDisk::new(1);
    let log = MANUAL.open(&disk, "new");
    log.append_batch((0..6).map(record)).and_then(|_| log.close()).unwrap();
    disk.zero(used_stores(&disk).remove(0).0, 0..512).unwrap();
    check_freeing(&disk, &path("MANIFEST.next"));
}

#[test]
fn zeros_that_a_repair_frees_for_itself_stay_free() {
    let disk = SimDisk::new(1);
    let log = MANUAL.open(&disk, "new");
    log.append_batch((0..6).map(record)).and_then(|_| log.sync()).unwrap();
    let disk = after(&disk, Loss::KeepAll);
    let store = used_stores(&disk).remove(0).0;
    disk.zero(path("MANIFEST"), 0..512).unwrap();
    disk.remove_file(path("MANIFEST.next")).unwrap();
    check_freeing(&disk, &store);
}

/// The MANIFEST still lists the spare store, so the next MANIFEST can take only the space of its zeros.
#[test]
fn a_spare_store_that_a_recovery_cuts_for_its_manifest_stays_short() {
    let program = Program { segment_bytes: 32 << 10, ..MANUAL };
    let disk = SimDisk::new(1);
    let log = program.open(&disk, "new");
    (0..20).for_each(|offset| log.append(record(offset)).map(drop).and_then(|()| log.sync()).unwrap());
    let disk = after(&disk, Loss::KeepAll);
    let spare = path(&stores(&disk).pop().unwrap());
    disk.remove_file(path("MANIFEST.next")).unwrap();
    leave_no_space(&disk);
    let length = |disk: &SimDisk, file: &str| disk.read_file(file).map_or(0, |bytes| bytes.len());
    let before = length(&disk, &spare);
    let states = kills(&disk, || drop(program.open(&disk, "full")));
    let reused = states.iter().find(|state| length(state, &path("MANIFEST.next")) > 0).unwrap();
    assert!((1..before).contains(&length(reused, &spare)), "the spare store is not cut");
    assert_eq!(length(&after(reused, Loss::LoseAll), &spare), length(reused, &spare));
}

/// The killed repair leaves a log that looks intact, although its correction is only in the page cache.
#[test]
fn a_correction_in_place_survives_a_kill_before_its_sync_and_a_later_power_cut() {
    live(205_546_347_719_054, Dice::new(205_546_347_719_054));
}

/// The MANIFEST is still missing after the kill, so a second repair follows, which sees intact stores.
#[test]
fn a_second_repair_syncs_the_corrections_of_one_that_was_killed() {
    let program =
        Program { segment_bytes: 32 << 10, durability: Durability::Always, policy: DamagePolicy::Refuse };
    let disk = SimDisk::new(1);
    disk.set_capacity(Some(80 * BLOCK));
    let log = program.open(&disk, "new");
    let end = fill(&disk, &log, 0);
    let disk = killed(&disk);
    used_stores(&disk).iter().for_each(|(store, _)| damage_beside_a_copy(&disk, store));
    disk.remove_file(path("MANIFEST")).unwrap();
    leave_no_space(&disk);
    let mut unsynced = 0;
    for (step, crashed) in (1..).map_while(|step| crash_opening(program, &disk, step)).enumerate() {
        let story = format!("kill at step {step}");
        let disk = killed(&crashed);
        let cut = after(&disk, Loss::LoseAll);
        let differs = |(store, _): &(String, u64)| cut.read_file(store) != disk.read_file(store);
        if !used_stores(&disk).iter().any(differs) {
            continue;
        }
        unsynced += 1;
        let _running = program.open(&disk, &story);
        let later = with_room(program, &after(&disk, Loss::LoseAll), 0..end, &story);
        assert_eq!(later.intact.len() as u64, end, "{story}");
    }
    assert!(unsynced >= 2, "only {unsynced} kills have hit a correction before its sync");
}

#[test]
fn a_log_that_stays_full_starts_after_each_new_damage() {
    let program =
        Program { segment_bytes: 32 << 10, durability: Durability::Always, policy: DamagePolicy::Refuse };
    let mut disk = SimDisk::new(1);
    disk.set_capacity(Some(CAPACITY));
    let mut log = program.open(&disk, "new");
    let end = fill(&disk, &log, 0);
    leave_no_space(&disk);
    for round in 0..12 {
        disk = killed(&disk);
        disk.zero(path("MANIFEST"), 0..BLOCK).unwrap();
        log = program.open(&disk, &format!("round {round}"));
        assert_eq!(read(&log, 0..end, "full").intact.len() as u64, end);
        // The program takes all space that it can get.
        fill(&disk, &log, log.offsets().end);
    }
    go_on(&log, "at last");
}

/// Opens a log on a full disk, so that it gets a small MANIFEST and a small reserve.
fn open_without_space(program: Program) -> (SimDisk, Log) {
    let disk = SimDisk::new(1);
    disk.set_capacity(Some(CAPACITY));
    let log = program.open(&disk, "new");
    fill(&disk, &log, 0);
    log.close().unwrap();
    disk.truncate(path("MANIFEST.next"), 2 * BLOCK).unwrap();
    leave_no_space(&disk);
    let log = program.open(&disk, "full");
    assert_eq!(disk.read_file(path("MANIFEST")).unwrap().len() as u64, BLOCK);
    (disk, log)
}

#[test]
fn a_log_that_has_once_opened_without_space_reserves_enough_for_a_repair_again() {
    let program =
        Program { segment_bytes: 1 << 20, durability: Durability::Always, policy: DamagePolicy::Refuse };
    let (disk, log) = open_without_space(program);
    disk.set_capacity(Some(CAPACITY));
    let next = go_on(&log, "full");
    let end = fill(&disk, &log, next);

    let disk = killed(&disk);
    disk.remove_file(path(&stores(&disk).pop().unwrap())).unwrap();
    leave_no_space(&disk);
    let expected = with_room(program, &disk, next..end, "with room");
    judge(&read(&program.open(&disk, "damaged"), next..end, "damaged"), &expected, "damaged");
}

#[test]
fn new_records_leave_room_for_a_repair_although_only_a_little_space_has_become_free() {
    let program =
        Program { segment_bytes: 1 << 20, durability: Durability::Always, policy: DamagePolicy::Refuse };
    for freed_blocks in [24, 32, 48, 63] {
        let story = format!("{freed_blocks} blocks have become free");
        let (disk, log) = open_without_space(program);
        disk.set_capacity(Some(disk.used_bytes() + freed_blocks * BLOCK));
        let next = log.offsets().end;
        fill(&disk, &log, next);
        let reserve = disk.read_file(path("MANIFEST.next")).unwrap().len();
        assert!(reserve >= 32 << 10, "{story}: the reserve has {reserve} bytes");
    }
    // Here the second repair found a reserve of two blocks.
    live(33_300_119_768_180, Dice::new(33_300_119_768_180));
}

/// The reserve must not keep the space that an empty log needs for its next segments.
#[test]
fn an_empty_log_with_a_small_reserve_appends_as_soon_as_its_segments_fit() {
    let program =
        Program { segment_bytes: 1 << 20, durability: Durability::Always, policy: DamagePolicy::Refuse };
    let (full, log) = open_without_space(program);
    let end = log.offsets().end;
    log.truncate_front(end).and_then(|()| log.close()).unwrap();
    program.open(&full, "drained").close().unwrap();
    full.truncate(path("MANIFEST.next"), 2 * BLOCK).unwrap();
    // The log needs two segments of 16 blocks.
    for free_blocks in 32..48 {
        let disk = full.fork();
        leave_no_space(&disk);
        let log = program.open(&disk, "empty");
        disk.set_capacity(Some(disk.used_bytes() + free_blocks * BLOCK));
        log.append(record(end)).unwrap_or_else(|error| panic!("{free_blocks} free blocks: {error}"));
    }
}

#[test]
fn the_files_of_a_repair_make_way_if_they_fill_the_disk() {
    let program =
        Program { segment_bytes: 1 << 20, durability: Durability::Always, policy: DamagePolicy::Refuse };
    let disk = SimDisk::new(1);
    disk.set_capacity(Some(CAPACITY));
    let log = program.open(&disk, "new");
    fill(&disk, &log, 0);
    let disk = killed(&disk);
    // No file says which records these were, so the repair moves them all aside.
    used_stores(&disk).iter().for_each(|(store, _)| disk.zero(store, 0..BLOCK).unwrap());
    disk.remove_file(path("MANIFEST")).unwrap();
    let log = program.open(&disk, "damaged");
    assert!(log.repaired().unwrap().unwrap().uncertain_from.is_some());
    let next = go_on(&log, "damaged");
    assert!(fill(&disk, &log, next) > next + 40);
}

#[test]
fn a_bad_sector_in_the_zeros_of_a_record_does_not_stop_the_start() {
    let disk = SimDisk::new(1);
    let program =
        Program { segment_bytes: 1 << 20, durability: Durability::Always, policy: DamagePolicy::Refuse };
    let log = program.open(&disk, "new");
    log.append([0; 20_000]).and_then(|_| log.append("next")).unwrap();
    let disk = killed(&disk);
    disk.set_unreadable(used_stores(&disk).remove(0).0, BLOCK..2 * BLOCK).unwrap();
    let log = program.open(&disk, "damaged");
    assert_eq!((log.read(0).unwrap().len(), &*log.read(1).unwrap()), (20_000, &b"next"[..]));
}

#[test]
fn a_log_that_cannot_open_gives_advice_that_needs_no_open_log() {
    let disk = SimDisk::new(1);
    let log = options(&disk).open(DIRECTORY).unwrap();
    log.append("one").and_then(|_| log.close()).unwrap();
    disk.remove_file(path("MANIFEST.next")).unwrap();
    for is_damaged in [false, true] {
        let disk = disk.fork();
        if is_damaged {
            disk.remove_file(path("MANIFEST")).unwrap();
        }
        leave_no_space(&disk);
        let open = || options(&disk).auto_repair(AutoRepair::AcceptLoss).open(DIRECTORY);
        let error = open().unwrap_err();
        assert!(error.is_no_space() && !error.to_string().contains("truncate_front"), "{error}");
        disk.set_capacity(None);
        assert_eq!(&*open().unwrap().read(0).unwrap(), b"one");
    }
}

fn open_queue(disk: &SimDisk) -> stonelog::Result<Queue> {
    QueueOptions::new().disk(Arc::new(disk.clone())).auto_repair(AutoRepair::AcceptLoss).open(DIRECTORY)
}

fn drain(disk: &SimDisk) -> stonelog::Result<BTreeSet<Vec<u8>>> {
    let (queue, mut jobs) = (open_queue(disk)?, BTreeSet::new());
    while let Some(job) = queue.take(Duration::ZERO)? {
        jobs.insert(job.to_vec());
        job.ack()?;
    }
    Ok(jobs)
}

#[test]
fn a_full_and_damaged_queue_drains() {
    let full = SimDisk::new(1);
    full.set_capacity(Some(2 << 20));
    let queue = open_queue(&full).unwrap();
    let refusal = (0..).find_map(|id| queue.push_batch((id * 4..id * 4 + 4).map(record)).err()).unwrap();
    assert!(refusal.is_no_space(), "{refusal}");
    search::seeds(0..8, |seed| {
        let disk = killed(&full);
        let story = format!("seed {seed}, {}", damage(&disk, &mut Dice::new(seed)));
        let roomy = disk.fork();
        roomy.set_capacity(None);
        leave_no_space(&disk);
        let jobs = drain(&disk).unwrap_or_else(|error| panic!("{story}: {error}"));
        assert!(jobs == drain(&roomy).unwrap(), "{story}: the full disk has cost jobs");
        disk.set_capacity(Some(2 << 20));
        let pushed = open_queue(&disk).and_then(|queue| queue.push("the queue goes on"));
        pushed.unwrap_or_else(|error| panic!("{story}: {error}"));
    });
}

/// The queue's reserve has no room for a copy of each damaged store.
#[test]
fn a_full_queue_delivers_the_jobs_that_a_repair_finds_in_other_files() {
    let full = SimDisk::new(1);
    full.set_capacity(Some(2 << 20));
    let queue = open_queue(&full).unwrap();
    let jobs = (0..).map(|id| format!("{id:>1000}").into_bytes());
    let pushed: BTreeSet<_> = jobs.take_while(|job| queue.push(job).is_ok()).collect();
    let disk = killed(&full);
    for (store, _) in used_stores(&disk).into_iter().take(8) {
        damage_beside_a_copy(&disk, &store);
        disk.flip_bit(&store, 4000, 2).unwrap();
    }
    // A queue repairs itself only if it cannot open.
    disk.zero(path("MANIFEST"), 0..512).unwrap();
    leave_no_space(&disk);
    assert_eq!(pushed.difference(&drain(&disk).unwrap()).count(), 0, "jobs are lost");
}
