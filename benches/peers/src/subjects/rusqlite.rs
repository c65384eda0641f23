//! rusqlite 0.43.0 with SQLite 3.54.1. The log is a table whose key is the record number.
//!
//! The database uses WAL mode, which is the fastest mode for most programs. With `synchronous =
//! FULL` each commit syncs. With `OFF`, commits do not sync, and a power cut may damage the
//! database. `OFF` is the fastest mode for unsynced appends. A checkpoint with `FULL` makes
//! everything durable.
//!
//! Each append is one transaction. SQLite allows only one writer at a time. So all writers share
//! one connection, which has a lock. Readers take connections from a pool, and use memory maps.
//! Like a `Log`, the process keeps its lock.

use std::ops::Deref;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, PoisonError};

use anyhow::{Context, Result};
use rusqlite::{Connection, OpenFlags, OptionalExtension, TransactionBehavior};

use crate::level::{Level, Offer};
use crate::subject::{Kind, Subject};

pub struct Rusqlite {
    /// A commit writes whole pages. SQLite's default is 4,096.
    pub page_bytes: u32,
}

const INSERT: &str = "insert into log (number, payload) values (?1, ?2)";

impl Kind for Rusqlite {
    fn name(&self) -> &'static str {
        "rusqlite"
    }

    fn offers(&self) -> &'static [Offer] {
        &[(Level::PowerCut, "WAL, synchronous = FULL"), (Level::Kill, "WAL, synchronous = OFF")]
    }

    fn verifies_reads(&self) -> bool {
        false
    }

    fn open(&self, directory: &Path, level: Level) -> Result<Box<dyn Subject>> {
        std::fs::create_dir_all(directory)?;
        let path = directory.join("log.sqlite");
        let connection = connect(&path)?;
        connection.pragma_update(None, "page_size", self.page_bytes)?;
        connection.pragma_update(None, "journal_mode", "wal")?;
        let synchronous = match level {
            Level::PowerCut => "full",
            Level::Kill | Level::CleanEnd => "off",
        };
        connection.pragma_update(None, "synchronous", synchronous)?;
        connection.execute(
            "create table if not exists log (number integer primary key, payload blob not null)",
            (),
        )?;
        let last: Option<u64> = connection.query_row("select max(number) from log", (), |row| row.get(0))?;
        let writer = Writer { connection, next: last.map_or(0, |last| last + 1) };
        Ok(Box::new(Open { path, synchronous, writer: Mutex::new(writer), idle_readers: Mutex::default() }))
    }
}

/// With this VFS, a transaction makes no system call for its locks. `locking_mode = exclusive` does
/// the same, but would also shut out this process's readers.
fn connect(path: &Path) -> Result<Connection> {
    Ok(Connection::open_with_flags_and_vfs(path, OpenFlags::default(), "unix-excl")?)
}

struct Writer {
    connection: Connection,
    next: u64,
}

struct Open {
    path: PathBuf,
    synchronous: &'static str,
    writer: Mutex<Writer>,
    idle_readers: Mutex<Vec<Connection>>,
}

/// A connection for reading. When it is dropped, it returns to the pool.
struct Reader<'a> {
    pool: &'a Mutex<Vec<Connection>>,
    connection: Option<Connection>,
}

impl Deref for Reader<'_> {
    type Target = Connection;

    fn deref(&self) -> &Connection {
        self.connection.as_ref().expect("there until dropped")
    }
}

impl Drop for Reader<'_> {
    fn drop(&mut self) {
        let mut pool = self.pool.lock().unwrap_or_else(PoisonError::into_inner);
        pool.extend(self.connection.take());
    }
}

impl Open {
    fn reader(&self) -> Result<Reader<'_>> {
        let idle = self.idle_readers.lock().unwrap_or_else(PoisonError::into_inner).pop();
        let connection = match idle {
            Some(connection) => connection,
            None => {
                let connection = connect(&self.path)?;
                connection.pragma_update(None, "mmap_size", 1 << 30)?;
                connection
            }
        };
        Ok(Reader { pool: &self.idle_readers, connection: Some(connection) })
    }
}

impl Subject for Open {
    fn append(&self, payload: &[u8]) -> Result<()> {
        let mut writer = self.writer.lock().unwrap_or_else(PoisonError::into_inner);
        writer.connection.prepare_cached(INSERT)?.execute((writer.next, payload))?;
        writer.next += 1;
        Ok(())
    }

    fn append_batch(&self, payloads: &[&[u8]]) -> Result<()> {
        let mut writer = self.writer.lock().unwrap_or_else(PoisonError::into_inner);
        let Writer { connection, next } = &mut *writer;
        let transaction = connection.transaction_with_behavior(TransactionBehavior::Immediate)?;
        {
            let mut insert = transaction.prepare_cached(INSERT)?;
            for (number, payload) in (*next..).zip(payloads) {
                insert.execute((number, payload))?;
            }
        }
        transaction.commit()?;
        *next += payloads.len() as u64;
        Ok(())
    }

    fn sync(&self) -> Result<()> {
        let connection = &self.writer.lock().unwrap_or_else(PoisonError::into_inner).connection;
        connection.pragma_update(None, "synchronous", "full")?;
        // A checkpoint without new pages does not sync, so write something first.
        connection.pragma_update(None, "user_version", 1)?;
        connection.query_row("pragma wal_checkpoint(full)", (), |_| Ok(()))?;
        connection.pragma_update(None, "synchronous", self.synchronous)?;
        Ok(())
    }

    fn scan(&self, visit: &mut dyn FnMut(&[u8])) -> Result<u64> {
        let reader = self.reader()?;
        let mut select = reader.prepare_cached("select payload from log order by number")?;
        let mut rows = select.query(())?;
        let mut count = 0;
        while let Some(row) = rows.next()? {
            visit(row.get_ref(0)?.as_blob()?);
            count += 1;
        }
        Ok(count)
    }

    fn read(&self, number: u64, visit: &mut dyn FnMut(&[u8])) -> Result<()> {
        let reader = self.reader()?;
        let mut select = reader.prepare_cached("select payload from log where number = ?1")?;
        select
            .query_row((number,), |row| {
                visit(row.get_ref(0)?.as_blob()?);
                Ok(())
            })
            .optional()?
            .context("no such record")
    }

    fn truncate_front(&self, number: u64) -> Result<()> {
        let writer = self.writer.lock().unwrap_or_else(PoisonError::into_inner);
        writer.connection.execute("delete from log where number < ?1", (number,))?;
        Ok(())
    }

    fn close(self: Box<Self>) -> Result<()> {
        self.sync()?;
        // When the last connection closes, SQLite merges the write-ahead log into the database.
        // Close the writer's connection last, because only this connection reports errors.
        drop(self.idle_readers);
        let writer = self.writer.into_inner().unwrap_or_else(PoisonError::into_inner);
        writer.connection.close().map_err(|(_, error)| error.into())
    }
}
