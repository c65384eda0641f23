//! A device has `max_age`, and a clock that is often too early, or jumps. The model knows the true time.
//!
//! Invariants: no record is deleted before its true age has reached the limit. Each record is deleted
//! once the log has seen a steady clock for that long.

use std::collections::BTreeMap;
use std::time::Duration;

use stonelog::disk::sim::{Loss, SimDisk};
use stonelog::internals::SimInternals;
use stonelog::{Log, Retention};
use testkit::common::{DIRECTORY, after, append, check, killed, options};
use testkit::dice::Dice;
use testkit::search;

const HOUR: u64 = 3_600_000;
const DAY: u64 = 24 * HOUR;
const WEEK: u64 = 7 * DAY;
const TODAY: u64 = 57 * 365 * DAY;
const YEAR: u64 = 365 * DAY;
const IN_1970: u64 = 1000;
const FAR_AHEAD: u64 = TODAY + 3650 * DAY;

fn a_week() -> Retention {
    Retention::new().max_age(Duration::from_millis(WEEK))
}

#[derive(Debug, Clone, Copy)]
enum End {
    Close,
    Kill,
    PowerCut,
}

const ENDS: [End; 3] = [End::Close, End::Kill, End::PowerCut];

struct Device {
    disk: SimDisk,
    log: Log,
    retention: Retention,
    clock: u64,
}

impl Device {
    fn new(retention: Retention, clock: u64) -> Device {
        let disk = SimDisk::new(1);
        disk.set_tick_millis(0);
        Device::start(disk, retention, clock)
    }

    fn start(disk: SimDisk, retention: Retention, clock: u64) -> Device {
        disk.set_now_millis(clock);
        let log = options(&disk).retention(retention).open(DIRECTORY).unwrap();
        Device { disk, log, retention, clock }
    }

    fn restart(self, end: End, clock: u64) -> Device {
        let disk = match end {
            End::Close => self.log.close().map(|()| self.disk.fork()).unwrap(),
            End::Kill => killed(&self.disk),
            End::PowerCut => after(&self.disk, Loss::LoseAll),
        };
        Device::start(disk, self.retention, clock)
    }

    fn set_clock(&mut self, clock: u64) {
        self.clock = clock;
        self.disk.set_now_millis(clock);
    }

    /// Sets the clock, but no time passes.
    fn jump_to(&mut self, clock: u64) {
        self.clock = clock;
        self.disk.jump_to_millis(clock);
    }

    /// Returns the first offset after a retention at this time.
    fn front_at(&mut self, clock: u64) -> u64 {
        self.set_clock(clock);
        self.log.retain().unwrap();
        self.log.offsets().start
    }
}

#[test]
fn the_records_of_a_start_in_1970_stay_for_their_week() {
    let restarts = || ENDS.map(Some).into_iter().chain([None]);
    let pairs = restarts().flat_map(|before| restarts().map(move |later| (before, later)));
    for (old, (before, later)) in pairs.flat_map(|pair| [(0, pair), (5, pair)]) {
        let device = Device::new(a_week(), TODAY - 8 * DAY);
        append(&device.log, old);
        let mut device = device.restart(End::Close, IN_1970);
        append(&device.log, 100);
        if let Some(end) = before {
            device = device.restart(end, TODAY);
        }
        assert_eq!(device.front_at(TODAY), old, "{before:?}");
        if let Some(end) = later {
            device = device.restart(end, IN_1970);
        }
        assert_eq!(device.front_at(TODAY + WEEK), old, "{before:?} {later:?}");
        check(&device.log, old..old + 100);
        assert_eq!(device.front_at(TODAY + WEEK + 1), old + 100, "{before:?} {later:?}");
        device.log.retain().unwrap();
        device.log.sync().unwrap();
        assert_eq!(device.log.meta_keys("").unwrap(), [""; 0]);
    }
}

#[test]
fn records_from_1970_stay_although_no_value_names_them() {
    let mut device = Device::new(Retention::new(), IN_1970);
    append(&device.log, 50);
    device.set_clock(TODAY);
    append(&device.log, 1);
    device.retention = a_week();
    let mut device = device.restart(End::Kill, TODAY);
    assert_eq!([TODAY, TODAY + WEEK, TODAY + WEEK + 1].map(|time| device.front_at(time)), [0, 0, 51]);
}

#[test]
fn a_clock_that_falls_back_in_a_running_log_is_remembered() {
    let mut device = Device::new(a_week(), TODAY - 8 * DAY);
    append(&device.log, 5);
    device.set_clock(IN_1970);
    append(&device.log, 12);
    assert_eq!(device.restart(End::PowerCut, TODAY).front_at(TODAY), 5);
}

#[test]
fn a_hold_on_early_records_lasts_for_its_age() {
    let mut device =
        Device::new(Retention::new().max_records(1).max_held_age(Duration::from_millis(WEEK)), IN_1970);
    device.log.consumer("uplink").unwrap().hold(true).unwrap();
    append(&device.log, 20);
    assert_eq!([TODAY, TODAY + WEEK, TODAY + WEEK + 1].map(|time| device.front_at(time)), [0, 0, 19]);
}

#[test]
fn records_expire_under_a_clock_that_stays_in_1970() {
    for old in [0, 5] {
        let device = Device::new(a_week(), TODAY);
        append(&device.log, old);
        let mut device = device.restart(End::Close, IN_1970);
        for day in 0..20u64 {
            assert_eq!(device.front_at(IN_1970 + day * DAY).saturating_sub(old), day.saturating_sub(7));
            append(&device.log, 1);
            device = device.restart(End::Close, IN_1970 + day * DAY);
        }
    }
}

#[test]
fn early_records_expire_after_a_clock_that_was_set_far_ahead() {
    let mut device = Device::new(a_week(), IN_1970);
    append(&device.log, 20);
    let times = [FAR_AHEAD, TODAY, TODAY + WEEK, TODAY + WEEK + 1];
    assert_eq!(times.map(|time| device.front_at(time)), [0, 0, 0, 20]);
}

/// Five records that are three days old when the clock jumps ahead by a year.
fn after_a_jump() -> Device {
    let mut device = Device::new(a_week(), TODAY - 3 * DAY);
    append(&device.log, 5);
    device.set_clock(TODAY);
    device.jump_to(TODAY + YEAR);
    device
}

#[test]
fn records_keep_their_real_age_when_the_clock_jumps_ahead() {
    let looks: [fn(&Log); 3] = [
        |log| _ = log.retain().unwrap(),
        |log| append(log, 1),
        |log| log.submit(testkit::common::content(5)).wait().and_then(|_| log.sync()).unwrap(),
    ];
    let restarts = ENDS.map(Some).into_iter().chain([None]);
    let cases = restarts.flat_map(|end| looks.map(|look| (look, end)));
    for (look, end) in cases.chain([((|_| ()) as fn(&Log), Some(End::Close))]) {
        let mut device = after_a_jump();
        look(&device.log);
        if let Some(end) = end {
            device = device.restart(end, TODAY + YEAR);
        }
        let last = device.log.offsets().end;
        check(&device.log, 0..last);
        let fronts = [4 * DAY, 4 * DAY + 1, WEEK, WEEK + 1].map(|time| device.front_at(TODAY + YEAR + time));
        assert_eq!(fronts, [0, 5, 5, last], "{end:?}");
        device.log.retain().unwrap();
        device.log.sync().unwrap();
        assert_eq!(device.log.meta_keys("").unwrap(), [""; 0]);
    }
}

#[test]
fn a_suspend_and_a_small_jump_count_as_time() {
    let mut device = Device::new(a_week(), TODAY);
    append(&device.log, 5);
    device.jump_to(TODAY + WEEK / 10 - 1);
    assert_eq!([TODAY + WEEK, TODAY + WEEK + 1].map(|time| device.front_at(time)), [0, 5]);
}

#[test]
fn records_expire_after_a_jump_that_was_taken_back() {
    for (is_open, stay) in [(true, 4 * DAY), (false, WEEK)] {
        let mut device = after_a_jump();
        device.log.retain().unwrap();
        if is_open {
            device.jump_to(TODAY);
        } else {
            device = device.restart(End::Close, TODAY);
        }
        assert_eq!([0, stay, stay + 1].map(|time| device.front_at(TODAY + time)), [0, 0, 5]);
    }
}

#[test]
fn setting_a_clock_that_started_too_early_is_no_jump() {
    for wrong in [IN_1970, TODAY - 10 * YEAR] {
        let device = Device::new(a_week(), TODAY - 8 * DAY);
        append(&device.log, 5);
        let mut device = device.restart(End::Close, wrong);
        append(&device.log, 3);
        device.jump_to(TODAY);
        assert_eq!([0, WEEK, WEEK + 1].map(|time| device.front_at(TODAY + time)), [5, 5, 8]);
    }
}

#[test]
fn a_jump_survives_a_backup_and_a_repair() {
    let device = after_a_jump();
    device.log.retain().unwrap();
    let backups = stonelog::Backups::new("/backups").options(options(&device.disk));
    backups.save(&device.log).unwrap();
    backups.restore("/restored", stonelog::RestorePoint::newest()).unwrap();
    device.log.close().unwrap();
    let store = testkit::common::stores(&device.disk).remove(0);
    device.disk.copy_file(testkit::common::path(&store), testkit::common::path("renamed")).unwrap();
    device.disk.remove_file(testkit::common::path(&store)).unwrap();
    for directory in ["/restored", DIRECTORY] {
        let options = options(&device.disk).retention(a_week()).auto_repair(stonelog::AutoRepair::Lossless);
        let log = options.open(directory).unwrap();
        assert_eq!(log.repaired().unwrap().is_some(), directory == DIRECTORY);
        check(&log, 0..5);
    }
}

/// The true time, and when each record was written.
struct Truth {
    now: u64,
    written: BTreeMap<u64, u64>,
}

impl Truth {
    fn append(&mut self, log: &Log, count: u64) {
        let start = log.offsets().end;
        append(log, count);
        self.written.extend((start..start + count).map(|offset| (offset, self.now)));
    }

    fn judge(&mut self, log: &Log, story: &[String]) {
        let kept = self.written.split_off(&log.offsets().start);
        for (offset, written) in std::mem::replace(&mut self.written, kept) {
            let hours = (self.now - written) / HOUR;
            assert!(self.now - written > WEEK, "record {offset} is deleted after {hours} hours: {story:#?}");
        }
    }
}

/// The clock with which the device starts. A wrong one is one of those that the log can recognise.
fn clock_at_start(dice: &mut Dice, truth: &Truth) -> u64 {
    if dice.roll(3) == 0 { truth.now } else { IN_1970 + dice.roll(HOUR) }
}

fn take_step(mut device: Device, truth: &mut Truth, dice: &mut Dice, story: &mut Vec<String>) -> Device {
    let span = [HOUR, DAY, 3 * DAY, 8 * DAY][dice.roll(4) as usize];
    let step = match dice.roll(10) {
        0..=2 => {
            truth.append(&device.log, 1 + dice.roll(12));
            "append".to_string()
        }
        3 => {
            truth.now += span;
            device.set_clock(device.clock + span);
            "wait".to_string()
        }
        4 => {
            device.set_clock(truth.now);
            "set the clock".to_string()
        }
        5 | 6 => format!("retain {:?}", device.log.retain().unwrap()),
        7 => {
            let offsets = device.log.offsets();
            let end = offsets.end.saturating_sub(dice.roll(15)).max(offsets.start);
            device.log.truncate_back(end).unwrap();
            truth.written.split_off(&end);
            "truncate".to_string()
        }
        _ => {
            let end = ENDS[dice.roll(3) as usize];
            truth.now += span;
            device = device.restart(end, clock_at_start(dice, truth));
            format!("{end:?}")
        }
    };
    let (now, clock) = ((truth.now - TODAY) / HOUR, device.clock / HOUR);
    story.push(format!("{step}: hour {now}, clock {clock}, records {:?}", device.log.offsets()));
    device
}

#[test]
fn records_stay_for_their_age_and_then_expire() {
    search::seeds((0..150).chain([890_844_578_914]), |seed| {
        let (mut dice, mut story) = (Dice::new(seed), vec![format!("seed {seed}")]);
        let mut truth = Truth { now: TODAY, written: BTreeMap::new() };
        let was_far_ahead = seed % 4 == 0;
        let first = if was_far_ahead { FAR_AHEAD } else { clock_at_start(&mut dice, &truth) };
        let mut device = Device::new(a_week(), first);
        if was_far_ahead {
            truth.append(&device.log, 1);
            device.set_clock(truth.now);
        }
        for _ in 0..search::depth(seed, 30, 150) {
            device = take_step(device, &mut truth, &mut dice, &mut story);
            truth.judge(&device.log, &story);
        }
        device.front_at(truth.now);
        truth.judge(&device.log, &story);
        let end = device.log.offsets().end;
        assert_eq!(device.front_at(truth.now + WEEK + 1), end, "records never expire: {story:#?}");
    });
}

/// The clock is never behind the true time, and jumps only while the log is open. `may_fall` allows
/// corrections.
fn jump_or_step(mut device: Device, truth: &mut Truth, dice: &mut Dice, may_fall: bool) -> Device {
    let span = [HOUR, DAY, 3 * DAY, 8 * DAY][dice.roll(4) as usize];
    match dice.roll(10) {
        0..=2 => truth.append(&device.log, 1 + dice.roll(12)),
        3 | 4 => {
            truth.now += span;
            device.set_clock(device.clock + span);
        }
        5 | 6 => {
            let ahead = device.clock + [DAY, 9 * DAY, YEAR][dice.roll(3) as usize];
            device.jump_to(if may_fall && dice.roll(2) == 0 { truth.now } else { ahead });
            // A crash can lose only a jump that the log has not seen.
            if may_fall || dice.roll(2) == 0 {
                device.log.retain().unwrap();
            } else {
                truth.append(&device.log, 1);
            }
        }
        7 => {
            let offsets = device.log.offsets();
            let end = offsets.end.saturating_sub(dice.roll(15)).max(offsets.start);
            device.log.truncate_back(end).unwrap();
            truth.written.split_off(&end);
        }
        _ => {
            truth.now += span;
            let clock = device.clock + span;
            device = device.restart(ENDS[dice.roll(3) as usize], clock);
        }
    }
    device
}

#[test]
fn records_stay_for_their_age_however_the_clock_jumps() {
    search::seeds((0..150).chain([927_338_522_960, 620_255_279_520]), |seed| {
        let (mut dice, mut story) = (Dice::new(seed), vec![format!("seed {seed}")]);
        let mut truth = Truth { now: TODAY, written: BTreeMap::new() };
        let (mut device, may_fall) = (Device::new(a_week(), TODAY), seed % 2 == 0);
        for _ in 0..search::depth(seed, 40, 150) {
            device = jump_or_step(device, &mut truth, &mut dice, may_fall);
            let (now, ahead) = ((truth.now - TODAY) / HOUR, (device.clock - truth.now) / HOUR);
            story.push(format!("hour {now}, {ahead} hours ahead, records {:?}", device.log.offsets()));
            truth.judge(&device.log, &story);
        }
        device.front_at(device.clock);
        truth.judge(&device.log, &story);
        let oldest = truth.written.values().next().map_or(0, |written| truth.now - written);
        assert!(may_fall || oldest <= WEEK, "a record stays beyond its age: {story:#?}");
        let end = device.log.offsets().end;
        // After a correction, records with timestamps in the future can stay two weeks longer.
        for _ in 0..if may_fall { 2 } else { 0 } {
            device.front_at(device.clock + WEEK + 1);
        }
        assert_eq!(device.front_at(device.clock + WEEK + 1), end, "records never expire: {story:#?}");
    });
}
