//! Tests G8 for a follower in another process. The follower must see each record as soon as the
//! record is durable. The writer starts new segments, truncates the log, crashes, and opens the log
//! again. The follower must continue after each of these changes.
//!
//! These tests fail if:
//!
//! - a follower never continues in the next segment;
//! - a follower skips records without an error;
//! - a follower returns a record before its fsync;
//! - a follower returns a record that a truncation replaced.

use std::sync::Arc;
use std::time::Duration;

use stonelog::disk::sim::SimDisk;
use stonelog::internals::LogInternals;
use stonelog::{Durability, Error, Follower, Log, Options, ReadMode};

use testkit::common::{DIRECTORY, options};
use testkit::dice::Dice;
use testkit::neighbour::Neighbour;
use testkit::search;

/// A writer, its durable records, and a follower. The follower uses a read-only log that is never
/// reopened.
struct Pair {
    disk: SimDisk,
    durability: Durability,
    log: Log,
    beside: Log,
    follower: Follower,
    /// All records since offset 0, including the records that a truncation has removed at the
    /// front.
    records: Vec<Vec<u8>>,
    made: u64,
    /// All steps so far. This list helps to find the cause of a failure.
    done: Vec<u64>,
    /// How many truncations the follower has reported, at the front and at the back. The test
    /// checks that there were enough truncations of each kind.
    told: [u32; 2],
}

fn open(disk: &SimDisk, durability: Durability) -> Log {
    options(disk).durability(durability).open(DIRECTORY).unwrap()
}

impl Pair {
    fn new(seed: u64, durability: Durability) -> Pair {
        let disk = SimDisk::new(seed);
        let log = open(&disk, durability);
        let beside = Options::new().disk(Arc::new(Neighbour(disk.clone()))).read_mode(ReadMode::Buffered);
        let beside = beside.open_read_only(DIRECTORY).unwrap();
        let follower = beside.follow(0);
        let records = Vec::new();
        Pair { disk, durability, log, beside, follower, records, made: 0, done: Vec::new(), told: [0; 2] }
    }

    fn record(&mut self, length: u64) -> Vec<u8> {
        self.made += 1;
        let mut bytes = format!("<{}>", self.made).into_bytes();
        bytes.resize(bytes.len() + length as usize, b'.');
        bytes
    }

    /// Runs one operation on the log.
    fn step(&mut self, dice: &mut Dice) {
        let what = dice.roll(16);
        self.done.push(what);
        match what {
            0..=6 => {
                let record = self.record(dice.roll(300));
                self.log.append(&record).unwrap();
                self.records.push(record);
            }
            7 | 8 => {
                let batch: Vec<Vec<u8>> = (0..dice.roll(6)).map(|_| self.record(dice.roll(900))).collect();
                self.log.append_batch(&batch).unwrap();
                self.records.extend(batch);
            }
            9 | 10 => self.log.sync().unwrap(),
            11 => self.log.put_meta("key", [1]).unwrap(),
            12 => {
                let offsets = self.log.offsets();
                self.log.truncate_front(offsets.start + dice.roll(1 + offsets.end - offsets.start)).unwrap();
            }
            13 => {
                let offsets = self.log.offsets();
                let end = offsets.end - dice.roll(1 + (offsets.end - offsets.start).min(9));
                self.log.truncate_back(end).unwrap();
                self.records.truncate(end as usize);
            }
            14 => {
                self.log.close().unwrap();
                self.log = open(&self.disk, self.durability);
            }
            _ => {
                self.disk.process_crash();
                self.log = open(&self.disk, self.durability);
                self.records.truncate(self.log.offsets().end as usize);
            }
        }
    }

    /// Reads all available records. Compares these records with the durable records of the writer.
    fn follow(&mut self) {
        let durable = self.log.durable_end();
        loop {
            let next = self.follower.offset();
            match self.follower.wait(Duration::ZERO) {
                Ok(Some(record)) => {
                    assert_eq!(record.offset(), next, "a record was skipped");
                    assert!(next < durable, "{next} is not durable: {durable}");
                    assert_eq!(*record, self.records[next as usize], "another record at {next}");
                }
                Ok(None) => break,
                Err(Error::Truncated { offset, end }) => {
                    assert!(offset == next && end <= next, "{offset} {end} {next}");
                    self.told[0] += 1;
                    self.follower = self.beside.follow(end.max(self.log.offsets().start));
                }
                Err(Error::OutOfRange { offset, offsets, .. }) => {
                    assert!(offset == next && next < offsets.start, "{next} {offsets:?}");
                    assert_eq!(offsets.start, self.log.offsets().start);
                    self.told[1] += 1;
                    self.follower = self.beside.follow(offsets.start);
                }
                Err(error) => panic!("{error}"),
            }
        }
        assert_eq!(self.follower.offset(), durable, "the follower misses the end: {:?}", self.done);
        assert_eq!(self.beside.offsets(), self.log.offsets().start..durable);
    }
}

#[test]
fn each_durable_record_is_seen_at_once() {
    let mut told = [0; 2];
    search::seeds(0..60, |seed| {
        let durability = [Durability::Always, Durability::Manual][(seed % 2) as usize];
        let (mut pair, mut dice) = (Pair::new(seed, durability), Dice::new(seed));
        // Some followers read only after several steps. Such a follower finds several changes at
        // once.
        let every = 1 + seed % 9;
        for number in 0..search::depth(seed, 150, 1000) {
            pair.step(&mut dice);
            if number % every == 0 {
                pair.follow();
            }
        }
        pair.follow();
        told = [told[0] + pair.told[0], told[1] + pair.told[1]];
    });
    if search::has_fixed_seeds() {
        assert!(told.iter().all(|told| *told > 20), "{told:?}");
    }
}

/// The log writes large records to the file before the fsync. No follower may return these records
/// before the fsync.
#[test]
fn followers_do_not_see_written_records_before_the_fsync() {
    let disk = SimDisk::new(9);
    let log = options(&disk).segment_bytes(16 << 20).durability(Durability::Manual).open(DIRECTORY).unwrap();
    let beside = Options::new().disk(Arc::new(Neighbour(disk.clone()))).open_read_only(DIRECTORY).unwrap();
    for _ in 0..30 {
        log.append(vec![7; 100 << 10]).unwrap();
    }
    assert!(log.stats().written_bytes > 1 << 20, "nothing was written yet");
    let mut follower = beside.follow(0);
    assert!(follower.wait(Duration::ZERO).unwrap().is_none());
    assert!(log.durable_end() < 30);
    log.sync().unwrap();
    for offset in 0..30 {
        assert_eq!(follower.wait(Duration::ZERO).unwrap().unwrap().offset(), offset);
    }
}

#[test]
fn a_new_segment_does_not_prove_the_one_before() {
    let disk = SimDisk::new(9);
    let log = options(&disk).segment_bytes(1 << 20).durability(Durability::Manual).open(DIRECTORY).unwrap();
    let beside = Options::new().disk(Arc::new(Neighbour(disk.clone()))).open_read_only(DIRECTORY).unwrap();
    for _ in 0..15 {
        log.append(vec![7; 100 << 10]).unwrap();
    }
    assert!(log.segments().len() == 2 && log.stats().written_bytes > 1 << 20, "{:?}", log.segments());
    beside.refresh().unwrap();
    assert_eq!((beside.offsets(), log.durable_end()), (0..0, 0));
    log.sync().unwrap();
    beside.refresh().unwrap();
    assert_eq!(beside.offsets(), 0..15);
}

/// After a seal, the MANIFEST gives the base of the next segment. A truncation changes that base.
#[test]
fn a_truncation_moves_an_empty_segment_that_the_follower_knows() {
    let pair = Pair::new(1, Durability::Always);
    pair.log.append_batch(["one", "two"]).unwrap();
    pair.log.seal().unwrap();
    pair.beside.refresh().unwrap();
    pair.log.truncate_back(1).unwrap();
    pair.log.append("three").unwrap();
    pair.beside.refresh().unwrap();
    assert_eq!(pair.beside.offsets(), 0..2);
    assert_eq!(&*pair.beside.read(1).unwrap(), b"three");
}
