//! Reads the journal of a server as `docs/FORMAT.md` describes it. The server may be running.

use std::collections::BTreeMap;
use std::path::Path;

use stonelog::{Options, ReadMode};

use crate::server::until;

const JOIN: u8 = 2;
const WRITE: u8 = 3;

/// The bytes of one commit.
pub struct Write {
    pub log: String,
    pub store: u64,
    pub position: usize,
    pub bytes: Vec<u8>,
}

fn number(record: &[u8], position: usize) -> u64 {
    u64::from_le_bytes(*record[position..].first_chunk().unwrap())
}

fn records(data: &Path) -> Vec<(u64, Vec<u8>)> {
    if !data.join("journal").exists() {
        return Vec::new();
    }
    until("no checkpoint disturbs the reading", || {
        let journal =
            Options::new().read_mode(ReadMode::Buffered).open_read_only(data.join("journal")).ok()?;
        journal.records(..).map(|record| record.ok().map(|it| (it.offset(), it.to_vec()))).collect()
    })
}

/// The writes that no checkpoint has covered, oldest first.
pub fn unsynced(data: &Path) -> Vec<Write> {
    let records = records(data);
    let mut members = BTreeMap::new();
    for (_, join) in records.iter().filter(|(_, record)| record[0] == JOIN) {
        let path = str::from_utf8(&join[50..][..number(join, 42) as usize]).unwrap();
        members.insert(number(join, 18), (number(join, 1), path.trim_start_matches("../logs/")));
    }
    let decode = |(offset, write): &(u64, Vec<u8>)| {
        let (_, log) = members.get(&number(write, 9)).filter(|(since, _)| since <= offset)?;
        let (store, position) = (number(write, 17), number(write, 25) as usize);
        Some(Write { log: log.to_string(), store, position, bytes: write[33..].to_vec() })
    };
    records.iter().filter(|(_, record)| record[0] == WRITE).filter_map(decode).collect()
}

/// Whether a summary says where each log ended after the last write.
pub fn is_summed_up(data: &Path) -> bool {
    let records = records(data);
    let Some((last_write, _)) = records.iter().rfind(|(_, record)| record[0] == WRITE) else { return true };
    let covers_it = |join: &[u8]| {
        let progress = &join[50 + number(join, 42) as usize + 4 + 8..];
        progress.first().is_some_and(|tag| *tag > 0) && number(progress, 1) > *last_write
    };
    records.last().is_some_and(|(_, record)| record[0] == JOIN && covers_it(record))
}
