//! Tests G10 on real filesystems. The disk gets full while a process uses the log. Some tests kill
//! this process.
//!
//! If there is no space for a record, the append returns `NoSpace`, and the offset stays free for
//! the next record. Accepted records survive a kill.
//!
//! Usually, the log can be opened on the full disk. Opening can fail only if truncations or changes
//! of named values have used up the reserved space. Such a log can be opened when there is space
//! again. A full disk never poisons the log.
//!
//! The tests use a small tmpfs, a small ext4, and the directory in the environment variable
//! STONELOG_SMALL_DISK. The filesystems tmpfs and ext4 need space for different things. These two
//! filesystems also differ in how soon the space of a deleted file is free again.

use std::path::{Path, PathBuf};

use stonelog::{Durability, Error, Log};

use super::check::{Openings, go_on, open_and_check};
use super::child::{self, Lives, Work};
use super::machine::{place, run_in};
use super::model::Model;
use super::parent::Running;
use super::record::Name;
use super::rounds::{seed, tell};
use super::said::Said;
use super::scratch::Scratch;
use super::small_disk::{Filler, os_disk_names_a_full_disk};
use testkit::dice::Dice;
use testkit::mounted::Filesystem;

const ROUNDS: u32 = 8;
const REPLAY: &str = "full";
const HINT: &str = "STONELOG_SMALL_DISK=DIR, on a filesystem of 2 to 64 MiB, will do as well";
/// The maximum size of the disk in STONELOG_SMALL_DISK. A larger disk may contain other data, so
/// the test does not fill such a disk.
const MOST_SMALL_DISK: u64 = 64 << 20;

#[test]
fn a_full_tmpfs() {
    run_in(Filesystem::Tmpfs, 2, "full_disk::inside", HINT);
}

#[test]
fn a_full_ext4() {
    if testkit::skips_slow_test() {
        return;
    }
    run_in(Filesystem::Ext4, 16, "full_disk::inside", HINT);
}

#[test]
#[ignore = "needs a directory on a small filesystem in STONELOG_SMALL_DISK"]
fn a_full_disk_provided_by_the_user() {
    let small = PathBuf::from(std::env::var_os("STONELOG_SMALL_DISK").expect("set STONELOG_SMALL_DISK"));
    let size = fs2::total_space(&small).unwrap();
    assert!(size <= MOST_SMALL_DISK, "STONELOG_SMALL_DISK has {size} bytes: too large to be filled");
    all(&small, None, "STONELOG_SMALL_DISK");
}

#[test]
#[ignore = "runs in the mount namespace that the others make; does nothing by itself"]
fn inside() {
    if let Some(place) = place() {
        all(&place.directory, Some(place.keep), &place.kind);
    }
}

fn all(place: &Path, keep: Option<PathBuf>, kind: &str) {
    let seed = seed();
    os_disk_names_a_full_disk(place);
    for (free, durability) in
        [(300, Durability::Always), (500, Durability::Manual), (900, Durability::Always)]
    {
        let scratch = Scratch::on(place, keep.clone(), seed, REPLAY);
        one_process(&scratch, place, free << 10, durability);
    }
    killed_while_full(place, keep, seed, kind);
}

/// Appends until the disk is full. Adds every accepted record to the model.
fn fill(model: &mut Model, log: &Log, thread: u32) {
    for number in 0.. {
        let offsets = log.offsets();
        match model.append(log, Name::alone(0, thread, number)) {
            Ok(appended) => appended.unwrap(),
            Err(Error::NoSpace { .. }) => {
                assert_eq!(log.offsets(), offsets, "a refused append got an offset");
                return;
            }
            Err(error) => panic!("a full disk must say so, but: {error}"),
        }
    }
}

/// Uses a log on a full disk, without a child process. Appends, truncates, changes named values,
/// and then frees space.
fn one_process(scratch: &Scratch, place: &Path, free: u64, durability: Durability) {
    let filler = Filler::leaving(place, free);
    let open = || stonelog::Options::new().segment_bytes(16 << 10).durability(durability).open(scratch.log());
    let log = open().unwrap_or_else(|error| panic!("{free} bytes free: {error}"));
    let mut model = Model::default();
    fill(&mut model, &log, 0);
    filler.take_all();
    assert!(model.end > 0, "{free} bytes free, and no record was taken");
    log.sync().unwrap_or_else(|error| panic!("what was accepted cannot be synced: {error}"));
    model.check(&log).unwrap();

    // Close the log and open it again on the full disk.
    log.close().unwrap_or_else(|error| panic!("closing on the full disk: {error}"));
    // A closed handle can still read, so it keeps its files open. A deleted file still occupies
    // disk space while it is open. So drop the closed handle.
    drop(log);
    let log = open().unwrap_or_else(|error| panic!("opening on the full disk: {error}"));
    model.check(&log).unwrap();
    match log.put_meta("position", b"1") {
        Ok(()) => assert_eq!(log.meta("position").unwrap().as_deref(), Some(&b"1"[..])),
        Err(error) => assert!(error.is_no_space(), "metadata on the full disk: {error}"),
    }

    // Truncating the log works on the full disk, and frees space.
    let front = model.end - model.end / 4;
    log.truncate_front(front).unwrap_or_else(|error| panic!("truncating the front, full: {error}"));
    model.hear(&Said::Front { offset: front, step: super::said::Step::Tried }).unwrap();
    model.hear(&Said::Front { offset: front, step: super::said::Step::Done }).unwrap();
    let before = model.end;
    fill(&mut model, &log, 1);
    assert!(model.end > before, "space was freed, and nothing was accepted");
    filler.take_all();
    log.sync().unwrap();
    let cut = front + (model.end - front) / 2;
    log.truncate_back(cut).unwrap_or_else(|error| panic!("truncating the back, full: {error}"));
    model.hear(&Said::Back { end: cut, step: super::said::Step::Done }).unwrap();
    model.check(&log).unwrap();

    // When there is space again, appends succeed without reopening the log.
    filler.give_back();
    for number in 0..50 {
        model
            .append(&log, Name::alone(0, 2, number))
            .unwrap_or_else(|e| panic!("space is back: {e}"))
            .unwrap();
    }
    log.sync().unwrap();
    log.put_meta("position", b"2").unwrap();
    model.check(&log).unwrap();
    drop(log);
    model.check(&open().unwrap()).unwrap();
}

#[derive(Debug, Default)]
struct Tally {
    rounds: u32,
    refused: usize,
    opened_full: u32,
    /// The number of records that were copied when the log was opened on a full disk.
    copied_full: u64,
    /// The smallest free space when the log was opened on a full disk.
    least_free: Option<u64>,
    opened_later: u32,
    acknowledged: usize,
}

/// A child fills the disk, and the test kills the child. The log must open on the full disk. The
/// log must also open when there is space again.
fn killed_while_full(place: &Path, keep: Option<PathBuf>, seed: u64, kind: &str) {
    let mut dice = Dice::new(seed);
    let (mut tally, mut openings) = (Tally::default(), Openings::default());
    for round in 0..ROUNDS {
        let scratch = Scratch::on(place, keep.clone(), seed, REPLAY);
        let mut model = Model::default();
        tally.rounds += 1;
        // Fill the disk twice, to also test a log that has run out of space before.
        let mut lives = Lives::default();
        for _ in 0..2 {
            let work = if dice.one_in(2) { Work::Fill } else { Work::FillWithChanges };
            let failed = |what: String| -> ! { panic!("round {round}, {work:?}: {what}") };
            let filler = Filler::leaving(place, (200 + dice.roll(600)) << 10);
            kill_when_full(&scratch, &mut model, lives.take(), work, &mut dice, &mut tally)
                .unwrap_or_else(|what| failed(what));
            if dice.one_in(2) {
                filler.take_all();
            }
            let free = fs2::available_space(place).unwrap();
            tally.least_free = Some(tally.least_free.map_or(free, |least| least.min(free)));
            // Copy the files to another filesystem now, because this disk has no space for the
            // copy.
            if keep.is_some() {
                scratch.copy_evidence();
            }
            let may_refuse = work == Work::FillWithChanges;
            match child::options(&mut Dice::new(seed)).open(scratch.log()) {
                Ok(log) => {
                    model.check(&log).unwrap_or_else(|what| failed(what));
                    tally.opened_full += 1;
                    tally.copied_full += log.recovery().copied.end - log.recovery().copied.start;
                }
                Err(Error::NoSpace { .. }) if may_refuse => tally.opened_later += 1,
                Err(error) => failed(format!("opening on the full disk: {error}")),
            }
            filler.give_back();
            let log = open_and_check(&mut model, &scratch, &mut dice, &mut openings)
                .unwrap_or_else(|what| failed(format!("with space again: {what}")));
            go_on(&mut model, log, lives.take(), &mut dice).unwrap_or_else(|what| failed(what));
        }
        tally.acknowledged += model.acknowledged;
    }
    tell(&format!("full disk, {kind}: seed {seed}: {tally:?} {openings:?}"));
    assert!(tally.acknowledged > 0 && tally.refused > 0 && tally.opened_full > 0, "it tested nothing");
}

/// Starts a child that appends until the disk is full. Kills the child a little later.
fn kill_when_full(
    scratch: &Scratch,
    model: &mut Model,
    life: u32,
    work: Work,
    dice: &mut Dice,
    tally: &mut Tally,
) -> Result<(), String> {
    let mut running = Running::start(child::command(&scratch.log(), life, dice.seed(), work));
    let mut after = dice.roll(300);
    let mut full = false;
    loop {
        let Some((_, said)) = running.next()? else { return Err("the child ended by itself".to_string()) };
        model.hear(&said)?;
        full |= matches!(said, Said::NoSpace { .. });
        // If a child cannot open the log on the full disk, its main thread sends `NoSpace` and
        // waits.
        let waits = matches!(said, Said::NoSpace { thread: child::MAIN });
        if waits || (full && after == 0) {
            break;
        }
        after -= u64::from(full);
    }
    running.kill()?;
    tally.refused += 1;
    while let Some((_, said)) = running.next()? {
        model.hear(&said)?;
        tally.refused += usize::from(matches!(said, Said::NoSpace { .. }));
    }
    Ok(())
}
