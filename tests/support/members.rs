//! Several logs that share a journal on a simulated disk, and what each of them has acknowledged.

use std::path::Path;

use stonelog::disk::sim::{Loss, SimDisk};
use stonelog::internals::manifest::{self, Reading};
use stonelog::{Journal, Log, Options};

use crate::JOURNAL;
use crate::common::{after, check_records, content, options};

pub const LOGS: [&str; 3] = ["/logs/a", "/logs/b", "/logs/c"];

/// For each log, the offset after its last acknowledged record.
pub type Ends = [u64; 3];

pub struct Members {
    pub journal: Journal,
    pub logs: Vec<Log>,
    pub acknowledged: Ends,
}

impl Members {
    pub fn open(disk: &SimDisk) -> Members {
        Members::open_with(options(disk))
    }

    pub fn open_with(options: Options) -> Members {
        let journal = options.clone().open_journal(JOURNAL).unwrap();
        let logs = LOGS.map(|log| options.clone().journal(&journal).open(log).unwrap());
        let acknowledged = logs.each_ref().map(|log| log.offsets().end);
        Members { journal, logs: logs.into(), acknowledged }
    }

    /// Appends the next record to one log.
    pub fn append(&mut self, log: usize) -> stonelog::Result<()> {
        let offset = self.logs[log].append(content(self.logs[log].offsets().end))?;
        self.acknowledged[log] = offset + 1;
        Ok(())
    }

    /// Appends `count` records to each log, in turns.
    pub fn take_turns(&mut self, count: usize) {
        for turn in 0..count * LOGS.len() {
            self.append(turn % LOGS.len()).unwrap();
        }
    }
}

/// Whether the MANIFEST in `directory` names a journal.
pub fn is_linked(disk: &SimDisk, directory: &str) -> bool {
    let reading = manifest::read(disk, Path::new(directory)).unwrap();
    matches!(reading, Reading::Whole { state, .. } if state.journal.is_some())
}

/// Checks that `log` has its acknowledged records, and at most one more.
#[track_caller]
pub fn check_has(log: &Log, acknowledged: u64) {
    let end = log.offsets().end;
    assert!(
        end == acknowledged || end == acknowledged + 1,
        "G1: {acknowledged} were acknowledged, {end} are there"
    );
    check_records(log, 0..end);
}

/// Opens each log without the option, and checks it.
#[track_caller]
pub fn check_all(disk: &SimDisk, acknowledged: Ends) {
    for (directory, end) in LOGS.into_iter().zip(acknowledged) {
        check_has(&options(disk).open(directory).unwrap_or_else(|error| panic!("G5: {error}")), end);
    }
}

/// The size of the journal's files.
pub fn journal_bytes(disk: &SimDisk) -> usize {
    let stores = disk.file_names(JOURNAL).into_iter().filter(|name| name.ends_with(".store"));
    stores.map(|name| disk.read_file(format!("{JOURNAL}/{name}")).unwrap().len()).sum()
}

/// A disk after a power cut, on which only the journal has the last records of each log. Also returns the
/// number of records in each log.
pub fn after_power_cut() -> (SimDisk, u64) {
    const RECORDS: usize = 11;
    let has_last_record = |disk: &SimDisk, log: &str| {
        let last = content(RECORDS as u64 - 1);
        let mut files =
            disk.file_names(log).into_iter().filter_map(|name| disk.read_file(format!("{log}/{name}")));
        files.any(|file| file.windows(last.len()).any(|bytes| bytes == last))
    };
    // The seed decides when the journal syncs the stores.
    let attempt = |seed| {
        let disk = SimDisk::new(seed);
        let mut members = Members::open(&disk);
        members.take_turns(RECORDS);
        let disk = after(&disk, Loss::LoseAll);
        LOGS.iter().all(|log| !has_last_record(&disk, log)).then_some(disk)
    };
    ((0..100).find_map(attempt).expect("no commit is shared"), RECORDS as u64)
}
