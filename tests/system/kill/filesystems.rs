//! Runs a log that writes through on real filesystems: which path it takes, kills, power cuts, and a
//! full disk. A SIGBUS would end the inner test, and so fail the outer one.

use std::fs::File;
use std::path::{Path, PathBuf};
use std::process::Command;

use stonelog::{Durability, Error, Log, Options, ReadMode};

use super::machine::{Place, place, run_in};
use super::power::Switch;
use super::rounds::{seed, tell};
use super::scratch::Scratch;
use super::small_disk::Filler;
use super::write_through::{Work, Writer, check_and_clear, kill_writers};
use testkit::dice::Dice;
use testkit::mounted::{Filesystem, below_overlay, image, succeeds};

const REPLAY: &str = "filesystems";

fn run_on(filesystem: Filesystem) {
    if filesystem != Filesystem::Tmpfs && testkit::skips_slow_test() {
        return;
    }
    run_in(filesystem, 320, "filesystems::inside", "run as root, with loop devices and its mkfs");
}

#[test]
fn tmpfs() {
    run_on(Filesystem::Tmpfs);
}

#[test]
fn ext4() {
    run_on(Filesystem::Ext4);
}

#[test]
fn ext3() {
    run_on(Filesystem::Ext3);
}

#[test]
fn xfs() {
    run_on(Filesystem::Xfs);
}

#[test]
fn xfs_without_reflinks() {
    run_on(Filesystem::XfsWithoutReflinks);
}

#[test]
fn btrfs() {
    run_on(Filesystem::Btrfs);
}

#[test]
fn overlayfs() {
    run_on(Filesystem::Overlay);
}

#[test]
#[ignore = "runs in the mount namespace that the others make; does nothing by itself"]
fn inside() {
    let Some(place) = place() else { return };
    let seed = seed();
    let mut dice = Dice::new(seed);
    let rounds = testkit::size(3, 50);
    let scratch = || Scratch::on(&place.directory, Some(place.keep.clone()), seed, REPLAY);
    let copies = copies(&scratch().log());
    assert_eq!(copies, ["Tmpfs", "Ext4", "XfsWithoutReflinks"].contains(&&*place.kind));
    let kills = kill_writers(&scratch(), rounds, &mut dice);
    let cuts = if place.kind == "Tmpfs" {
        "no power cuts".into()
    } else {
        cut_power(&place, &scratch(), rounds, &mut dice)
    };
    let refusal = fill(&place, &scratch());
    fill_with_holes(&place, &scratch());
    let path = if copies { "copies" } else { "writes" };
    tell(&format!("{}, seed {seed}: {path}; {kills}; {cuts}; when full: {refusal}", place.kind));
}

fn open(directory: &Path) -> Log {
    let options = Options::new().durability(Durability::Manual).write_through(true);
    options.read_mode(ReadMode::Mapped).open(directory).unwrap()
}

fn record(offset: u64) -> [u8; 1000] {
    [offset as u8 | 1; 1000]
}

fn append(log: &Log, count: u64) {
    (0..count).for_each(|_| _ = log.append(record(log.offsets().end)).unwrap());
}

/// Asks the kernel whether most appends make no system call.
fn copies(directory: &Path) -> bool {
    let writes = || -> u64 {
        let counts = std::fs::read_to_string("/proc/thread-self/io").unwrap();
        counts.lines().find_map(|line| line.strip_prefix("syscw: ")).unwrap().parse().unwrap()
    };
    let log = open(directory);
    let before = writes();
    append(&log, 4000);
    let made = writes() - before;
    assert!(!(2000..4000).contains(&made), "{made} writes");
    made < 2000
}

/// Runs `stopped` when the filesystem writes no more, and then mounts what had reached its device.
fn with_power_cut(place: &Place, stopped: impl FnOnce()) {
    let below = below_overlay(&place.keep);
    let is_overlay = place.kind == "Overlay";
    let kept = place.keep.join("kept.image");
    let can_stop = Switch::ready(if is_overlay { &below } else { &place.directory }).unwrap().stop(2).is_ok();
    if !can_stop {
        // ext3 and older btrfs cannot. Their writers must have stopped.
        succeeds(Command::new("cp").arg("--sparse=always").arg(image(&place.keep)).arg(&kept)).unwrap();
    }
    stopped();
    succeeds(Command::new("umount").arg(&place.directory).args(is_overlay.then_some(&below))).unwrap();
    if !can_stop {
        std::fs::rename(kept, image(&place.keep)).unwrap();
    }
    succeeds(Command::new("sh").args(["-ec", &place.mount])).unwrap();
}

fn cut_power(place: &Place, scratch: &Scratch, rounds: u32, dice: &mut Dice) -> String {
    File::open(&place.directory).unwrap().sync_all().unwrap();
    let mut losses = 0;
    for round in 0..rounds {
        let mut writer = Writer::start(&scratch.log(), Work::UntilKilled, dice);
        writer.let_work(dice);
        if round % 3 == 2 {
            // A kill, a restart, and then a power cut: what the restart has shown must stay.
            writer.kill();
            let restarted = open(&scratch.log());
            let shown = restarted.offsets().end;
            assert!(shown >= writer.ends.appended);
            with_power_cut(place, || drop(restarted));
            check_and_clear(&scratch.log(), shown);
            continue;
        }
        if round % 3 == 1 || place.kind == "Btrfs" {
            writer.kill();
        }
        // What it reports later, it could not have reported after a real power cut.
        let ends = writer.ends;
        with_power_cut(place, || drop(writer));
        losses += u32::from(open(&scratch.log()).offsets().end < ends.appended);
        check_and_clear(&scratch.log(), ends.durable);
    }
    format!("{rounds} power cuts, {losses} took unsynced records")
}

/// Takes all free space, until the result is dropped.
fn take_space(scratch: &Scratch) -> (Filler, tempfile::NamedTempFile) {
    let bulk = tempfile::NamedTempFile::new_in(scratch.path()).unwrap();
    let most = fs2::available_space(scratch.path()).unwrap().saturating_sub(8 << 20);
    // If this fails, the filler has more to write.
    let _ = fs2::FileExt::allocate(bulk.as_file(), most);
    let filler = Filler::leaving(scratch.path(), 0);
    filler.take_all();
    (filler, bulk)
}

fn first_store(scratch: &Scratch) -> PathBuf {
    scratch.log().join("0000000000000001.store")
}

/// Appends until that fails. Then frees the space, and checks the log.
fn append_until_refused(scratch: &Scratch, log: Log) -> Error {
    let space = take_space(scratch);
    let mut end = log.offsets().end;
    let refusal = loop {
        match log.append(record(end)).and_then(|_| if end.is_multiple_of(200) { log.sync() } else { Ok(()) })
        {
            Ok(()) => end += 1,
            Err(error) => break error,
        }
    };
    drop(space);
    let promised = if refusal.is_no_space() { end } else { log.durable_end() };
    drop(log);
    let log = open(&scratch.log());
    assert!(log.offsets().end >= promised, "{:?} of {promised}, after: {refusal}", log.offsets());
    assert!(log.records(..).map(Result::unwrap).all(|found| *found == record(found.offset())));
    append(&log, 1);
    refusal
}

fn fill(place: &Place, scratch: &Scratch) -> &'static str {
    let log = open(&scratch.log());
    append(&log, 1100);
    log.sync().unwrap();
    // Where a copy shares the blocks, the next write to one needs space.
    succeeds(Command::new("cp").arg("--reflink=auto").arg(first_store(scratch)).arg(scratch.path())).unwrap();
    match append_until_refused(scratch, log) {
        Error::NoSpace { .. } => "NoSpace",
        Error::Poisoned { .. } | Error::Io { .. } if ["Xfs", "Btrfs"].contains(&&*place.kind) => "Poisoned",
        other => panic!("{other}"),
    }
}

/// A tool that copies a log can turn its reserved space into a hole.
fn fill_with_holes(place: &Place, scratch: &Scratch) {
    append(&open(&scratch.log()), 1);
    File::options().write(true).open(first_store(scratch)).unwrap().set_len(8 << 20).unwrap();
    let log = open(&scratch.log());
    // The batch is too large for a copy. It makes the log reserve room for a recovery.
    log.append_batch((1..1000).map(record)).unwrap();
    log.sync().unwrap();
    let refusal = append_until_refused(scratch, log);
    assert!(refusal.to_string().to_lowercase().contains("no space left"), "{}: {refusal}", place.kind);
}
