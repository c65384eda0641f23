//! Tests G5 and G9 on a faulty device. The device reports success for every write and every sync.
//! But the device loses one write, or writes the bytes to a wrong place. Such a device breaks
//! assumption A1 (synced data survives a crash), so some promises do not hold. The following
//! promises still hold:
//!
//! - **Never wrong data.** A read returns an error, or a record that was submitted at this offset.
//! - **A lost record is reported, if a later record was acknowledged.** The watermark of the later
//!   record proves that the lost record was durable. So either the log does not open, or reading
//!   the lost record returns `Error::Damaged`.
//! - **No earlier record is lost.** Only the last operation can be missing.
//!
//! If no frame follows the last acknowledged group, this group can be lost. If nothing depends on
//! the last edit of the manifest, this edit can be lost. Then the log forgets a truncation or a
//! named value. If a write goes to a wrong position, the write can also damage the records that
//! were written just before. docs/library/GUARANTEES.md lists these limits.

use std::collections::{BTreeMap, BTreeSet};

use stonelog::disk::sim::{Capabilities, Fault, Loss, Operation, SimDisk};
use stonelog::internals::SimInternals;
use stonelog::internals::names;
use stonelog::{DamagePolicy, Error, Log};

use testkit::common::{DIRECTORY, after, damage, options};
use testkit::op::Dice;
use testkit::search;

/// What the device does with the faulty write.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Lie {
    Lost,
    Misdirected,
}

impl Lie {
    fn about(self, nth: u64) -> Fault {
        match self {
            Lie::Lost => Fault::LostWrite { nth },
            Lie::Misdirected => Fault::MisdirectedWrite { nth },
        }
    }
}

/// Creates a device with sectors of `sector` bytes. With 8-byte sectors, two frames never share a
/// sector. So writing the next frame cannot restore the bytes of a lost write by accident.
fn device(seed: u64, sector: u64) -> SimDisk {
    let mut device = Capabilities::default();
    device.sector_bytes = sector;
    let disk = SimDisk::with_capabilities(seed, device);
    disk.record_trace(true);
    disk
}

fn writes(disk: &SimDisk) -> u64 {
    disk.trace().iter().filter(|entry| entry.operation == Operation::Write).count() as u64
}

/// What happened in a run. The test compares all later reads with this history.
#[derive(Debug, Default)]
struct History {
    /// All records that were ever submitted, by offset.
    submitted: BTreeMap<u64, BTreeSet<Vec<u8>>>,
    values: BTreeSet<Vec<u8>>,
    counter: u64,
    /// The end of the log before the operation with the faulty write. `confirmed` says whether
    /// later records were acknowledged.
    end_before: u64,
    confirmed: bool,
    end: u64,
}

impl History {
    fn content(&mut self, offset: u64, length: u64) -> Vec<u8> {
        self.counter += 1;
        let mut bytes = format!("<{} at {offset}>", self.counter).into_bytes();
        while (bytes.len() as u64) < length {
            bytes.push((bytes.len() as u64 * 131 + self.counter * 7 + 1) as u8 | 1);
        }
        self.submitted.entry(offset).or_default().insert(bytes.clone());
        bytes
    }

    /// Runs random operations. The device loses or misdirects the n-th write, where n is `lied`.
    /// The run ends without closing the log, as in a crash.
    fn run(seed: u64, disk: &SimDisk, lied: u64) -> History {
        let mut history = History::default();
        let mut dice = Dice::new(seed);
        let mut log = options(disk).open(DIRECTORY).unwrap();
        for _ in 0..22 {
            let told = writes(disk) >= lied;
            let offsets = log.offsets();
            if !told {
                history.end_before = offsets.end;
            }
            let length = [0, 30, 200, 700, 1300][dice.roll(5) as usize];
            match dice.roll(12) {
                0 | 1 => {
                    let batch: Vec<_> = (offsets.end..offsets.end + 3)
                        .map(|offset| history.content(offset, length))
                        .collect();
                    log.append_batch(batch).unwrap();
                    history.confirmed |= told;
                }
                2 => log.truncate_front(offsets.start + dice.roll(offsets.end - offsets.start + 1)).unwrap(),
                3 => {
                    log.truncate_back(offsets.end - dice.roll((offsets.end - offsets.start).min(4) + 1))
                        .unwrap();
                    if !told {
                        history.end_before = log.offsets().end;
                    }
                }
                4 => {
                    let value = history.counter.to_string().into_bytes();
                    history.values.insert(value.clone());
                    log.put_meta("key", value).unwrap();
                }
                5 => {
                    log.close().unwrap();
                    log = options(disk).open(DIRECTORY).unwrap();
                }
                _ => {
                    let content = history.content(offsets.end, length);
                    log.append(content).unwrap();
                    history.confirmed |= told;
                }
            }
        }
        history.end = log.offsets().end;
        std::mem::forget(log);
        history
    }

    fn check(&self, log: &Log, what: &str) {
        for offset in log.offsets() {
            match log.read(offset) {
                Ok(record) => {
                    let submitted = self.submitted.get(&offset);
                    assert!(
                        submitted.is_some_and(|all| all.contains(&*record)),
                        "{what}: wrong data at {offset}"
                    );
                }
                Err(Error::Damaged(damage)) => {
                    assert_eq!(damage.offsets, Some(offset..offset + 1), "{what}");
                }
                Err(error) => panic!("{what}: reading {offset}: {error}"),
            }
        }
        for record in log.records(..) {
            match record {
                Ok(record) => assert!(self.submitted[&record.offset()].contains(&*record), "{what}"),
                Err(Error::Damaged(_)) => {}
                Err(error) => panic!("{what}: listing: {error}"),
            }
        }
        if let Some(value) = log.meta("key").unwrap() {
            assert!(self.values.contains(&value), "{what}: a value that nobody put");
        }
    }
}

/// The device loses or misdirects one write. The test tries this with every write of a run. Reads
/// must still return only submitted records.
#[test]
fn a_lost_or_misdirected_write_gives_no_wrong_data_or_hidden_proven_loss() {
    let (mut refused, mut opened, mut shortened) = (0, 0, 0);
    // With the last two seeds, the lost write belongs to a record that is truncated later. With the very
    // last, it also ends its segment.
    search::seeds([0, 1, 82_193_156_003_420, 253_769_039_169_502], |seed| {
        let sector = if seed % 2 == 0 { 8 } else { 512 };
        let honest = device(seed, sector);
        History::run(seed, &honest, u64::MAX);
        for nth in 1..=writes(&honest) {
            for lie in [Lie::Lost, Lie::Misdirected] {
                let disk = device(seed, sector);
                disk.inject(lie.about(nth));
                let history = History::run(seed, &disk, nth);
                for loss in [Loss::LoseAll, Loss::KeepAll, Loss::Seeded(nth)] {
                    let what = format!("seed {seed}, sectors of {sector}, write {nth} {lie:?}, {loss:?}");
                    let world = after(&disk, loss);
                    match options(&world.fork()).open(DIRECTORY) {
                        Ok(log) => {
                            opened += 1;
                            history.check(&log, &what);
                            let end = log.offsets().end;
                            if end < history.end {
                                shortened += 1;
                                assert!(!history.confirmed, "{what}: {end} of {} in silence", history.end);
                                assert!(
                                    lie == Lie::Misdirected || end >= history.end_before,
                                    "{what}: {end} is below {}",
                                    history.end_before
                                );
                            }
                        }
                        Err(Error::Damaged(_)) => refused += 1,
                        Err(error) => panic!("{what}: {error}"),
                    }
                    for log in [
                        options(&world.fork()).on_damage(DamagePolicy::Serve).open(DIRECTORY),
                        options(&world).open_read_only(DIRECTORY),
                    ] {
                        match log {
                            Ok(log) => history.check(&log, &what),
                            Err(Error::Damaged(_)) => {}
                            Err(error) => panic!("{what}: {error}"),
                        }
                    }
                }
            }
        }
    });
    println!("{opened} opened, {shortened} of these shorter, {refused} refused");
    if search::has_fixed_seeds() {
        assert!(opened > 80 && refused > 40, "{opened} opened, {refused} refused: the lies do not bite");
    }
}

/// The device loses the write of one record. The test repeats this for each record. If a later
/// record was acknowledged, the log must report the loss. The report can come when the log is
/// opened, or when the lost record is read. If the last record is lost, all earlier records must
/// still exist.
#[test]
fn a_lost_record_is_reported_if_a_later_one_proves_it_was_durable() {
    const RECORDS: u64 = 24;
    let content = |offset: u64| vec![offset as u8 + 1; 300];
    let record_writes = {
        let disk = device(1, 8);
        let log = options(&disk).open(DIRECTORY).unwrap();
        let mut nth = Vec::new();
        for offset in 0..RECORDS {
            let before = writes(&disk) as usize;
            log.append(content(offset)).unwrap();
            let trace = disk.trace();
            let of_record = trace.iter().filter(|e| e.operation == Operation::Write).enumerate().skip(before);
            // The log writes the base sector of a segment together with its first frames.
            let frames = of_record.filter(|(_, entry)| {
                let name = entry.path.rsplit('/').next().unwrap();
                names::id_of_store(name).is_some() && entry.position > 0 && entry.length >= 316
            });
            nth.push(frames.map(|(index, _)| index as u64 + 1).next().unwrap());
        }
        nth
    };
    let mut by_reading = 0;
    for (lost, nth) in (0..).zip(record_writes) {
        for closed in [false, true] {
            let disk = device(1, 8);
            disk.inject(Fault::LostWrite { nth });
            let log = options(&disk).open(DIRECTORY).unwrap();
            for offset in 0..RECORDS {
                log.append(content(offset)).unwrap();
            }
            if closed {
                log.close().unwrap();
            }
            let world = after(&disk, Loss::LoseAll);
            std::mem::forget(log);
            let log = match options(&world).open(DIRECTORY) {
                Ok(log) => log,
                Err(Error::Damaged(damage)) => {
                    assert!(!closed && lost + 1 < RECORDS, "{lost}: {damage}");
                    assert_eq!(damage.offsets.clone().map(|offsets| offsets.start), Some(lost), "{damage}");
                    assert!(damage.proof.is_some(), "{damage}");
                    continue;
                }
                Err(error) => panic!("{lost}: {error}"),
            };
            if !closed && lost + 1 == RECORDS {
                assert_eq!(log.offsets(), 0..lost, "nothing attests the last one");
                continue;
            }
            by_reading += 1;
            assert_eq!(log.offsets(), 0..RECORDS);
            for offset in 0..RECORDS {
                if offset == lost {
                    assert_eq!(damage(log.read(offset)).offsets, Some(lost..lost + 1));
                } else {
                    assert_eq!(&*log.read(offset).unwrap(), content(offset));
                }
            }
        }
    }
    assert!(by_reading > RECORDS, "{by_reading}: no segment was sealed");
}
