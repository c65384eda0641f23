//! heed 0.23.1 with LMDB's master branch: a memory-mapped copy-on-write B-tree.
//!
//! The documentation recommends `PutFlags::APPEND` if the keys are in order. By default, a commit
//! syncs. With `NO_SYNC`, only `force_sync` syncs. Each call is one transaction.
//!
//! `WRITE_MAP` makes small unsynced transactions several times faster, and large transactions
//! slower. With `WRITE_MAP`, a wrong pointer in the program can overwrite the database. So the
//! result table has one row with `WRITE_MAP` and one row without it. The map has 16 GiB.

use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering};

use anyhow::{Context, Result};
use heed::byteorder::BigEndian;
use heed::types::{Bytes, U64};
use heed::{CommitOrAbort, Database, Env, EnvFlags, EnvOpenOptions, PutFlags};

use crate::level::{Level, Offer};
use crate::subject::{Kind, Subject};

pub struct Heed {
    pub write_map: bool,
}

type Log = Database<'static, U64<BigEndian>, Bytes>;

const MAP_BYTES: usize = 16 << 30;

impl Kind for Heed {
    fn name(&self) -> &'static str {
        if self.write_map { "heed+write-map" } else { "heed" }
    }

    fn offers(&self) -> &'static [Offer] {
        &[(Level::PowerCut, "the defaults"), (Level::Kill, "NO_SYNC")]
    }

    fn verifies_reads(&self) -> bool {
        false
    }

    fn open(&self, directory: &Path, level: Level) -> Result<Box<dyn Subject>> {
        std::fs::create_dir_all(directory)?;
        let mut options = EnvOpenOptions::new();
        options.map_size(MAP_BYTES);
        if level == Level::Kill {
            // SAFETY: with NO_SYNC, a power cut can damage the database. This level accepts that
            // risk.
            unsafe { options.flags(EnvFlags::NO_SYNC) };
        }
        if self.write_map {
            // SAFETY: no other code in this process writes to memory that it does not own.
            unsafe { options.flags(EnvFlags::WRITE_MAP) };
        }
        // SAFETY: only this process uses the directory, and nothing else writes to the mapped file.
        let environment = unsafe { options.open(directory)? };
        let transaction = environment.write_txn()?;
        let log: Log = environment
            .create_databases_and_commit(transaction, |opener, transaction| {
                opener.create_database(transaction, None).map(CommitOrAbort::<_, ()>::Commit)
            })?
            .unwrap_commit();
        let transaction = environment.read_txn()?;
        let last = log.last(&transaction)?.map(|(number, _)| number);
        drop(transaction);
        Ok(Box::new(Open { environment, log, next: AtomicU64::new(last.map_or(0, |last| last + 1)) }))
    }
}

struct Open {
    environment: Env,
    log: Log,
    /// The number of the next record. Used only during a write transaction, and there is only one
    /// write transaction at a time.
    next: AtomicU64,
}

impl Open {
    fn write<'a>(&self, payloads: impl Iterator<Item = &'a [u8]>) -> Result<()> {
        let mut transaction = self.environment.write_txn()?;
        let before = self.next.load(Ordering::Relaxed);
        let mut number = before;
        for payload in payloads {
            self.log.put_with_flags(&mut transaction, PutFlags::APPEND, &number, payload)?;
            number += 1;
        }
        // Store the next number before the commit, because the next writer starts right after the
        // commit. If the commit fails, the numbers of its records stay unused.
        self.next.store(number, Ordering::Relaxed);
        Ok(transaction.commit()?)
    }
}

impl Subject for Open {
    fn append(&self, payload: &[u8]) -> Result<()> {
        self.write(std::iter::once(payload))
    }

    fn append_batch(&self, payloads: &[&[u8]]) -> Result<()> {
        self.write(payloads.iter().copied())
    }

    fn sync(&self) -> Result<()> {
        Ok(self.environment.force_sync()?)
    }

    fn scan(&self, visit: &mut dyn FnMut(&[u8])) -> Result<u64> {
        let transaction = self.environment.read_txn()?;
        let mut count = 0;
        for record in self.log.iter(&transaction)?.move_between_keys() {
            visit(record?.1);
            count += 1;
        }
        Ok(count)
    }

    fn read(&self, number: u64, visit: &mut dyn FnMut(&[u8])) -> Result<()> {
        let transaction = self.environment.read_txn()?;
        visit(self.log.get(&transaction, &number)?.context("no such record")?);
        Ok(())
    }

    fn truncate_front(&self, number: u64) -> Result<()> {
        let mut transaction = self.environment.write_txn()?;
        self.log.delete_range(&mut transaction, &(..number))?;
        Ok(transaction.commit()?)
    }

    fn close(self: Box<Self>) -> Result<()> {
        let Open { environment, .. } = *self;
        environment.force_sync()?;
        environment.prepare_for_closing().wait();
        Ok(())
    }
}
