//! rocksdb 0.25.0 (16 August 2026) with RocksDB 11.8.1: a log-structured merge tree with a
//! write-ahead log.
//!
//! A write with `sync` returns when the write-ahead log is synced, and concurrent writes share a
//! sync. Without `sync`, it returns when the kernel has the record. With `disable_wal`, records stay
//! in memory until `flush`. `DeleteRange` and `DeleteFilesInRange` remove old records. Compression
//! is off.

use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering};

use anyhow::{Context, Result};
use rocksdb::{DB, DBCompressionType, IteratorMode, Options, WriteBatch, WriteOptions};

use crate::level::{Level, Offer};
use crate::subject::{Kind, Subject};

pub struct RocksDb;

impl Kind for RocksDb {
    fn name(&self) -> &'static str {
        "rocksdb"
    }

    fn offers(&self) -> &'static [Offer] {
        &[
            (Level::PowerCut, "WriteOptions::sync"),
            (Level::Kill, "the defaults"),
            (Level::CleanEnd, "disable_wal"),
        ]
    }

    fn verifies_reads(&self) -> bool {
        true
    }

    fn open(&self, directory: &Path, level: Level) -> Result<Box<dyn Subject>> {
        let mut options = Options::default();
        options.create_if_missing(true);
        options.set_compression_type(DBCompressionType::None);
        let mut write_options = WriteOptions::default();
        write_options.set_sync(level == Level::PowerCut);
        write_options.disable_wal(level == Level::CleanEnd);
        let database = DB::open(&options, directory)?;
        let last = database.iterator(IteratorMode::End).next().transpose()?;
        let next = match last {
            Some((key, _)) => u64::from_be_bytes(key.as_ref().try_into()?) + 1,
            None => 0,
        };
        Ok(Box::new(Open {
            database,
            level,
            write_options,
            first: AtomicU64::new(0),
            next: AtomicU64::new(next),
        }))
    }
}

struct Open {
    database: DB,
    level: Level,
    write_options: WriteOptions,
    /// All records below this number are deleted. A scan starts at this number, so that it does not
    /// have to skip deleted records.
    first: AtomicU64,
    next: AtomicU64,
}

impl Subject for Open {
    fn append(&self, payload: &[u8]) -> Result<()> {
        let number = self.next.fetch_add(1, Ordering::Relaxed);
        Ok(self.database.put_opt(number.to_be_bytes(), payload, &self.write_options)?)
    }

    fn append_batch(&self, payloads: &[&[u8]]) -> Result<()> {
        let first = self.next.fetch_add(payloads.len() as u64, Ordering::Relaxed);
        let mut batch = WriteBatch::default();
        for (number, payload) in (first..).zip(payloads) {
            batch.put(number.to_be_bytes(), payload);
        }
        Ok(self.database.write_opt(batch, &self.write_options)?)
    }

    fn sync(&self) -> Result<()> {
        match self.level {
            Level::PowerCut | Level::Kill => Ok(self.database.flush_wal(true)?),
            Level::CleanEnd => Ok(self.database.flush()?),
        }
    }

    fn scan(&self, visit: &mut dyn FnMut(&[u8])) -> Result<u64> {
        let mut records = self.database.raw_iterator();
        records.seek(self.first.load(Ordering::Relaxed).to_be_bytes());
        let mut count = 0;
        while let Some(payload) = records.value() {
            visit(payload);
            count += 1;
            records.next();
        }
        records.status()?;
        Ok(count)
    }

    fn read(&self, number: u64, visit: &mut dyn FnMut(&[u8])) -> Result<()> {
        visit(&self.database.get_pinned(number.to_be_bytes())?.context("no such record")?);
        Ok(())
    }

    fn truncate_front(&self, number: u64) -> Result<()> {
        let (from, to) = (0_u64.to_be_bytes(), number.to_be_bytes());
        let mut batch = WriteBatch::default();
        batch.delete_range(from, to);
        self.database.write_opt(batch, &self.write_options)?;
        self.database.delete_file_in_range(from, to)?;
        self.first.fetch_max(number, Ordering::Relaxed);
        Ok(())
    }

    fn close(self: Box<Self>) -> Result<()> {
        self.sync()
    }
}
