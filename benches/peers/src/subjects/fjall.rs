//! fjall 3.1.13, a log-structured merge tree with a journal.
//!
//! The documentation recommends big-endian keys. After a write, `Database::persist` with `SyncData`
//! calls `fdatasync`. Threads do not share a sync, because `persist` holds a lock during the sync.
//! By default, each write goes to the kernel. With `manual_journal_persist`, it stays in a buffer.
//! The database has that option for batches, and the keyspace for single writes. The journal is not
//! compressed, because the records are random.

use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering};

use anyhow::{Context, Result};
use fjall::{CompressionType, Database, Keyspace, KeyspaceCreateOptions, PersistMode};

use crate::level::{Level, Offer};
use crate::subject::{Kind, Subject};

pub struct Fjall;

/// The number of deletions in one batch.
const REMOVALS_PER_BATCH: u64 = 10_000;

impl Kind for Fjall {
    fn name(&self) -> &'static str {
        "fjall"
    }

    fn offers(&self) -> &'static [Offer] {
        &[
            (Level::PowerCut, "PersistMode::SyncData"),
            (Level::Kill, "the defaults"),
            (Level::CleanEnd, "manual_journal_persist"),
        ]
    }

    fn verifies_reads(&self) -> bool {
        true
    }

    fn open(&self, directory: &Path, level: Level) -> Result<Box<dyn Subject>> {
        let is_manual = level != Level::Kill;
        let builder = Database::builder(directory).journal_compression(CompressionType::None);
        let database = builder.manual_journal_persist(is_manual).open()?;
        let log = database
            .keyspace("log", || KeyspaceCreateOptions::default().manual_journal_persist(is_manual))?;
        let first = log.first_key_value().map(|record| number_of(&record.key()?)).transpose()?;
        let last = log.last_key_value().map(|record| number_of(&record.key()?)).transpose()?;
        Ok(Box::new(Open {
            database,
            log,
            sync_each: level == Level::PowerCut,
            first: AtomicU64::new(first.unwrap_or(0)),
            next: AtomicU64::new(last.map_or(0, |last| last + 1)),
        }))
    }
}

fn number_of(key: &[u8]) -> Result<u64> {
    Ok(u64::from_be_bytes(key.try_into()?))
}

struct Open {
    database: Database,
    log: Keyspace,
    sync_each: bool,
    first: AtomicU64,
    next: AtomicU64,
}

impl Subject for Open {
    fn append(&self, payload: &[u8]) -> Result<()> {
        let number = self.next.fetch_add(1, Ordering::Relaxed);
        self.log.insert(number.to_be_bytes(), payload)?;
        if self.sync_each {
            self.database.persist(PersistMode::SyncData)?;
        }
        Ok(())
    }

    fn append_batch(&self, payloads: &[&[u8]]) -> Result<()> {
        let first = self.next.fetch_add(payloads.len() as u64, Ordering::Relaxed);
        let mut batch = self.database.batch();
        if self.sync_each {
            batch = batch.durability(Some(PersistMode::SyncData));
        }
        for (number, payload) in (first..).zip(payloads) {
            batch.insert(&self.log, number.to_be_bytes(), *payload);
        }
        Ok(batch.commit()?)
    }

    fn sync(&self) -> Result<()> {
        Ok(self.database.persist(PersistMode::SyncData)?)
    }

    fn scan(&self, visit: &mut dyn FnMut(&[u8])) -> Result<u64> {
        let mut count = 0;
        for record in self.log.range(self.first.load(Ordering::Relaxed).to_be_bytes()..) {
            visit(&record.value()?);
            count += 1;
        }
        Ok(count)
    }

    fn read(&self, number: u64, visit: &mut dyn FnMut(&[u8])) -> Result<()> {
        visit(&self.log.get(number.to_be_bytes())?.context("no such record")?);
        Ok(())
    }

    fn truncate_front(&self, number: u64) -> Result<()> {
        // fjall cannot delete a range, so delete each record.
        let mut first = self.first.load(Ordering::Relaxed);
        while first < number {
            let end = number.min(first + REMOVALS_PER_BATCH);
            let mut batch = self.database.batch();
            (first..end).for_each(|number| batch.remove(&self.log, number.to_be_bytes()));
            batch.commit()?;
            first = end;
            self.first.store(first, Ordering::Relaxed);
        }
        if self.sync_each {
            self.sync()?;
        }
        Ok(())
    }

    fn close(self: Box<Self>) -> Result<()> {
        // Dropping the database also persists the journal, but does not report errors.
        Ok(self.database.persist(PersistMode::SyncAll)?)
    }
}
