//! wal 0.1.4 (3 December 2025), the write-ahead log of Qdrant.
//!
//! An append copies its record and a checksum into a memory map of the open segment. Only
//! `flush_open_segment` syncs, and a thread syncs each full segment. Segments have 64 MiB instead of
//! 32, so that a burst of appends causes no sync. Only opening verifies the checksums.
//!
//! Appends need `&mut`, so a lock protects the log. The library has no batches.

use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};

use anyhow::{Context, Result, anyhow};
use wal::{Wal, WalOptions};

use crate::level::{Level, Offer};
use crate::subject::{Kind, Subject};

pub struct QdrantWal;

impl Kind for QdrantWal {
    fn name(&self) -> &'static str {
        "qdrant-wal"
    }

    fn offers(&self) -> &'static [Offer] {
        &[(Level::PowerCut, "append and flush_open_segment"), (Level::Kill, "append")]
    }

    fn verifies_reads(&self) -> bool {
        false
    }

    fn open(&self, directory: &Path, level: Level) -> Result<Box<dyn Subject>> {
        std::fs::create_dir_all(directory)?;
        let options = WalOptions { segment_capacity: 64 << 20, ..WalOptions::default() };
        let log = Wal::with_options(directory, &options)?;
        let first = AtomicU64::new(log.first_index());
        Ok(Box::new(Open { log: Mutex::new(log), sync_each: level == Level::PowerCut, first }))
    }
}

struct Open {
    log: Mutex<Wal>,
    sync_each: bool,
    /// The library deletes only whole segments, so it can still have records below this number.
    first: AtomicU64,
}

impl Open {
    fn lock(&self) -> MutexGuard<'_, Wal> {
        self.log.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Subject for Open {
    fn append(&self, payload: &[u8]) -> Result<()> {
        self.append_batch(&[payload])
    }

    fn append_batch(&self, payloads: &[&[u8]]) -> Result<()> {
        let mut log = self.lock();
        for payload in payloads {
            log.append(payload)?;
        }
        if self.sync_each {
            log.flush_open_segment()?;
        }
        Ok(())
    }

    fn sync(&self) -> Result<()> {
        // Appends go on while this waits without the lock.
        let flush = self.lock().flush_open_segment_async();
        Ok(flush.join().map_err(|_| anyhow!("the flush has panicked"))??)
    }

    fn scan(&self, visit: &mut dyn FnMut(&[u8])) -> Result<u64> {
        let log = self.lock();
        let mut count = 0;
        for entry in (self.first.load(Ordering::Relaxed)..).map_while(|number| log.entry(number)) {
            visit(&entry);
            count += 1;
        }
        Ok(count)
    }

    fn read(&self, number: u64, visit: &mut dyn FnMut(&[u8])) -> Result<()> {
        let entry = self.lock().entry(number).context("no such record")?;
        visit(&entry);
        Ok(())
    }

    fn truncate_front(&self, number: u64) -> Result<()> {
        self.lock().prefix_truncate(number)?;
        self.first.fetch_max(number, Ordering::Relaxed);
        Ok(())
    }

    fn close(self: Box<Self>) -> Result<()> {
        self.sync()
    }
}
