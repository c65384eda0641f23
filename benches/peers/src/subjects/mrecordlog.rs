//! mrecordlog 0.4.0 (3 July 2023), the record log of Quickwit. Later versions are not on crates.io.
//!
//! The log contains queues. This adapter uses one queue, and the functions `append_record`,
//! `append_records`, `range`, and `truncate`. `SyncPolicy` is `OnAppend` or `OnDelay`. All records
//! stay in memory, so reads do not use the disk.
//!
//! According to the source code, a "sync" only writes the in-memory buffer to the file, without an
//! fsync. So the adapter's `sync` also syncs the files. All functions are async. So a runtime with
//! one thread runs them, and a lock protects the runtime.

use std::path::{Path, PathBuf};
use std::sync::{Mutex, PoisonError, RwLock};
use std::time::Duration;

use anyhow::{Context, Result, anyhow};
use mrecordlog::error::MissingQueue;
use mrecordlog::{MultiRecordLog, SyncPolicy};
use tokio::runtime::{Builder, Runtime};

use crate::level::{Level, Offer};
use crate::subject::{Kind, Subject};

pub struct Mrecordlog;

const QUEUE: &str = "log";

/// How long `OnDelay` keeps records in memory. Quickwit uses the same time.
const DELAY: Duration = Duration::from_secs(5);

impl Kind for Mrecordlog {
    fn name(&self) -> &'static str {
        "mrecordlog"
    }

    fn offers(&self) -> &'static [Offer] {
        &[(Level::Kill, "SyncPolicy::OnAppend"), (Level::CleanEnd, "SyncPolicy::OnDelay")]
    }

    fn verifies_reads(&self) -> bool {
        false
    }

    fn open(&self, directory: &Path, level: Level) -> Result<Box<dyn Subject>> {
        let policy = match level {
            Level::PowerCut | Level::Kill => SyncPolicy::OnAppend,
            Level::CleanEnd => SyncPolicy::OnDelay(DELAY),
        };
        std::fs::create_dir_all(directory)?;
        let runtime = Builder::new_current_thread().build()?;
        let log = runtime.block_on(async {
            let mut log = MultiRecordLog::open_with_prefs(directory, policy).await?;
            if !log.queue_exists(QUEUE) {
                log.create_queue(QUEUE).await?;
            }
            anyhow::Ok(log)
        })?;
        Ok(Box::new(Open {
            runtime: Mutex::new(runtime),
            log: RwLock::new(log),
            directory: directory.to_owned(),
        }))
    }
}

struct Open {
    /// Only writers lock the runtime. They lock it before they lock the log.
    runtime: Mutex<Runtime>,
    log: RwLock<MultiRecordLog>,
    directory: PathBuf,
}

impl Open {
    /// Runs one of the log's async functions.
    fn write<T>(&self, call: impl AsyncFnOnce(&mut MultiRecordLog) -> Result<T>) -> Result<T> {
        let runtime = self.runtime.lock().unwrap_or_else(PoisonError::into_inner);
        let mut log = self.log.write().unwrap_or_else(PoisonError::into_inner);
        runtime.block_on(call(&mut log))
    }
}

/// Converts the error, because its type does not implement `Error`.
fn no_queue(_: MissingQueue) -> anyhow::Error {
    anyhow!("no queue")
}

impl Subject for Open {
    fn append(&self, payload: &[u8]) -> Result<()> {
        self.write(async |log| {
            log.append_record(QUEUE, None, payload).await?;
            Ok(())
        })
    }

    fn append_batch(&self, payloads: &[&[u8]]) -> Result<()> {
        self.write(async |log| {
            log.append_records(QUEUE, None, payloads.iter().copied()).await?;
            Ok(())
        })
    }

    fn sync(&self) -> Result<()> {
        self.write(async |log| Ok(log.sync().await?))?;
        super::sync_files(&self.directory)
    }

    fn scan(&self, visit: &mut dyn FnMut(&[u8])) -> Result<u64> {
        let log = self.log.read().unwrap_or_else(PoisonError::into_inner);
        let mut count = 0;
        for (_, payload) in log.range(QUEUE, ..).map_err(no_queue)? {
            visit(&payload);
            count += 1;
        }
        Ok(count)
    }

    fn read(&self, number: u64, visit: &mut dyn FnMut(&[u8])) -> Result<()> {
        let log = self.log.read().unwrap_or_else(PoisonError::into_inner);
        let (_, payload) =
            log.range(QUEUE, number..=number).map_err(no_queue)?.next().context("no such record")?;
        visit(&payload);
        Ok(())
    }

    fn truncate_front(&self, number: u64) -> Result<()> {
        let Some(last_given_up) = number.checked_sub(1) else { return Ok(()) };
        self.write(async |log| {
            log.truncate(QUEUE, last_given_up).await?;
            Ok(())
        })
    }

    fn close(self: Box<Self>) -> Result<()> {
        // Write the buffer first, because dropping the log would lose it.
        self.sync()
    }
}
