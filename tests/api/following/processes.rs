//! A follower in this process reads a log that another process writes. The other process starts new
//! segments and truncates the log. Then the test kills the other process.
//!
//! These tests fail if:
//!
//! - a follower stops when the writer crashes;
//! - a follower skips a record or a truncation without an error.

use std::collections::BTreeMap;
use std::io::{BufRead, BufReader};
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use stonelog::{Error, Follower, Log, Options};

use testkit::dice::Dice;

const DIRECTORY: &str = "STONELOG_FOLLOWED";
const LIFE: &str = "STONELOG_FOLLOWED_LIFE";
const LIVES: u64 = 12;
/// A time limit that is long enough for slow machines.
const LONG: Duration = Duration::from_secs(60);

/// The writer runs in a new process of this test binary. After each change of the log, the writer
/// prints the offset after the last durable record.
#[test]
#[ignore = "started by the other tests"]
fn child() {
    let Some(directory) = std::env::var_os(DIRECTORY) else { return };
    let life: u64 = std::env::var(LIFE).unwrap().parse().unwrap();
    let log = Options::new().segment_bytes(4096).open(directory).unwrap();
    let mut dice = Dice::new(life);
    for number in 0..i32::MAX {
        let offsets = log.offsets();
        match dice.roll(40) {
            0 => log.truncate_front(offsets.end.saturating_sub(60).max(offsets.start)).unwrap(),
            1 => log.truncate_back(offsets.end.saturating_sub(dice.roll(8)).max(offsets.start)).unwrap(),
            2 => log.put_meta("number", format!("{number}")).unwrap(),
            _ => {
                let padding = ".".repeat(usize::try_from(dice.roll(200)).unwrap());
                log.append(format!("life {life} record {number} {padding}")).unwrap();
            }
        }
        println!("\ndurable {}", log.durable_end());
    }
}

fn start(directory: &Path, life: u64) -> Child {
    let mut command = Command::new(std::env::current_exe().unwrap());
    command.args(["following::processes::child", "--exact", "--ignored", "--nocapture", "--test-threads=1"]);
    command.env(DIRECTORY, directory).env(LIFE, life.to_string());
    command.stdin(Stdio::null()).stdout(Stdio::piped()).spawn().unwrap()
}

/// The records that a follower returned, and the truncations that it reported.
struct Seen {
    records: BTreeMap<u64, Vec<u8>>,
    follower: Follower,
    told: usize,
}

impl Seen {
    /// Asks the follower for the next record. The follower returns the record, or reports that the
    /// record was removed. Returns `false` if there is nothing new.
    fn step(&mut self, beside: &Log, timeout: Duration) -> bool {
        let next = self.follower.offset();
        match self.follower.wait(timeout) {
            Ok(None) => return false,
            Ok(Some(record)) => {
                assert_eq!(record.offset(), next, "a record was skipped");
                let before = self.records.insert(next, record.to_vec());
                assert!(before.is_none(), "the record {next} came twice, without a truncation");
            }
            Err(Error::Truncated { offset, end }) => {
                assert!(offset == next && end <= next);
                self.records.split_off(&end);
                self.told += 1;
                self.follower = beside.follow(end);
            }
            Err(Error::OutOfRange { offset, offsets, .. }) => {
                assert!(offset == next && next < offsets.start, "{next} {offsets:?}");
                self.told += 1;
                self.follower = beside.follow(offsets.start);
            }
            Err(error) => panic!("{error}"),
        }
        true
    }
}

#[test]
fn a_follower_outlives_the_writer() {
    let directory = tempfile::tempdir().unwrap();
    Log::open(directory.path()).unwrap().close().unwrap();
    let beside = Log::open_read_only(directory.path()).unwrap();
    let mut seen = Seen { records: BTreeMap::new(), follower: beside.follow(0), told: 0 };
    let mut dice = Dice::new(7);
    for life in 0..LIVES {
        let mut writer = start(directory.path(), life);
        let mut said = BufReader::new(writer.stdout.take().unwrap()).lines();
        // The follower does not read after every change. So the follower sometimes finds several
        // changes at once.
        for _ in 0..50 + dice.roll(300) {
            let line = said.next().expect("the writer ended by itself").unwrap();
            if line.starts_with("durable") && dice.roll(3) == 0 {
                seen.step(&beside, Duration::from_millis(dice.roll(3)));
            }
        }
        writer.kill().unwrap();
        writer.wait().unwrap();
    }

    // The test killed the last writer before all of its records were durable. Opening the log makes
    // these records durable. Then the follower must return these records.
    let log = Log::open(directory.path()).unwrap();
    log.append("the last").unwrap();
    let end = log.offsets().end;
    while seen.follower.offset() < end || !seen.records.contains_key(&(end - 1)) {
        assert!(seen.step(&beside, LONG), "the follower is stuck at {}, of {end}", seen.follower.offset());
    }
    assert!(seen.told > 0, "no truncation was met");
    let there: BTreeMap<u64, Vec<u8>> = log
        .records(..)
        .map(|record| record.map(|record| (record.offset(), record.to_vec())).unwrap())
        .collect();
    let first = log.offsets().start;
    assert_eq!(seen.records.split_off(&first), there, "the follower saw other records than there are");
}
