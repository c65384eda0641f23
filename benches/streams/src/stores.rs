//! The two stores, behind the calls that the benchmark makes.
//!
//! Invariant: in both, an append is synced when it returns, and fails if its version is taken.

use std::ops::Range;
use std::path::Path;
use std::sync::Mutex;
use std::time::Duration;

use anyhow::Result;
use rusqlite::{Connection, TransactionBehavior};
use stonelog::Streams;

pub const NAMES: [&str; 2] = ["stonelog", "sqlite"];
const DATA: [u8; 128] = [b'e'; 128];

/// A stream's name, and the version that it must have.
pub type Expectation = (String, u64);

pub trait Store: Sync {
    /// Appends one event for each item, atomically.
    fn append(&self, events: &[Expectation]) -> Result<()>;

    /// Returns a copy of each event.
    fn read(&self, stream: &str, versions: Range<u64>) -> Result<Vec<Vec<u8>>>;
}

pub fn open(name: &str, directory: &Path) -> Result<Box<dyn Store>> {
    let place = directory.join(name);
    Ok(if name == "sqlite" {
        Box::new(Mutex::new(connect(&place)?))
    } else {
        Box::new(Streams::open(place)?)
    })
}

impl Store for Streams {
    fn append(&self, events: &[Expectation]) -> Result<()> {
        self.append_all(events.iter().map(|(stream, version)| (stream, *version, [&DATA])))?;
        Ok(())
    }

    fn read(&self, stream: &str, versions: Range<u64>) -> Result<Vec<Vec<u8>>> {
        Streams::read(self, stream, versions).map(|event| Ok(event?.to_vec())).collect()
    }
}

pub fn connect(place: &Path) -> Result<Connection> {
    std::fs::create_dir_all(place)?;
    let connection = Connection::open(place.join("events.db"))?;
    connection.busy_timeout(Duration::from_secs(60))?;
    connection.execute_batch(
        "PRAGMA journal_mode = WAL;
         PRAGMA synchronous = FULL;
         CREATE TABLE IF NOT EXISTS events (
             id INTEGER PRIMARY KEY, stream TEXT, version INTEGER, data BLOB, UNIQUE (stream, version));",
    )?;
    Ok(connection)
}

/// Threads share one connection, because with several they would sleep between their tries.
impl Store for Mutex<Connection> {
    fn append(&self, events: &[Expectation]) -> Result<()> {
        let mut connection = self.lock().unwrap();
        let transaction = connection.transaction_with_behavior(TransactionBehavior::Immediate)?;
        let mut insert = transaction.prepare_cached("INSERT INTO events VALUES (NULL, ?, ?, ?)")?;
        for (stream, version) in events {
            insert.execute((stream, version + 1, &DATA))?;
        }
        drop(insert);
        Ok(transaction.commit()?)
    }

    fn read(&self, stream: &str, versions: Range<u64>) -> Result<Vec<Vec<u8>>> {
        let connection = self.lock().unwrap();
        let query =
            "SELECT data FROM events WHERE stream = ? AND version >= ? AND version < ? ORDER BY version";
        let mut select = connection.prepare_cached(query)?;
        let rows = select.query_map((stream, versions.start, versions.end), |row| row.get(0))?;
        Ok(rows.collect::<rusqlite::Result<_>>()?)
    }
}
