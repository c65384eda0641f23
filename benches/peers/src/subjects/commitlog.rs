//! commitlog 0.2.0 (6 November 2021), a log of segments with memory-mapped indexes.
//!
//! The documentation recommends `append_msg` for one message, and `append` with a `MessageBuf` for
//! several messages. It recommends `flush` to sync, and `read` with an offset and a number of
//! bytes. The settings are the defaults, except `message_max_bytes`, which must be large enough for
//! a batch.
//!
//! Appends need `&mut`, so a lock protects the log. The library cannot delete old records.
//!
//! According to the source code, `flush` syncs the index, but not the records. For the records, it
//! calls only `File::flush`, which does nothing. So the library never syncs records, and
//! the adapter's `sync` syncs its files.

use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{PoisonError, RwLock};

use anyhow::{Context, Result};
use commitlog::message::{MessageBuf, MessageSet};
use commitlog::{CommitLog, LogOptions, ReadError, ReadLimit};

use crate::level::{Level, Offer};
use crate::subject::{Kind, Subject};

pub struct Commitlog;

/// The number of bytes before the payload of each message.
const HEADER_BYTES: usize = commitlog::message::HEADER_SIZE;

/// The maximum size of a buffer. It equals the default size of a segment.
const BUFFER_BYTES_MAX: usize = 1_000_000_000;

/// The number of bytes that a scan reads at once. More would not fit the processor's cache.
const SCAN_BYTES: usize = 128 << 10;

impl Kind for Commitlog {
    fn name(&self) -> &'static str {
        "commitlog"
    }

    fn offers(&self) -> &'static [Offer] {
        &[(Level::Kill, "append_msg")]
    }

    fn verifies_reads(&self) -> bool {
        true
    }

    fn open(&self, directory: &Path, _level: Level) -> Result<Box<dyn Subject>> {
        let mut options = LogOptions::new(directory);
        options.message_max_bytes(BUFFER_BYTES_MAX);
        let log = CommitLog::new(options)?;
        Ok(Box::new(Open {
            log: RwLock::new(log),
            directory: directory.to_owned(),
            message_bytes: AtomicUsize::new(HEADER_BYTES),
        }))
    }
}

struct Open {
    log: RwLock<CommitLog>,
    directory: PathBuf,
    /// The size of the largest message so far.
    message_bytes: AtomicUsize,
}

impl Open {
    fn saw_payload(&self, payload: usize) {
        let message = HEADER_BYTES + payload;
        if message > self.message_bytes.load(Ordering::Relaxed) {
            self.message_bytes.fetch_max(message, Ordering::Relaxed);
        }
    }
}

/// Reads messages, beginning with the message at `offset`. If the first message is longer than the
/// limit, doubles the limit and tries again.
fn read_growing(log: &CommitLog, offset: u64, mut limit: usize) -> Result<MessageBuf> {
    loop {
        match log.read(offset, ReadLimit::max_bytes(limit)) {
            Err(ReadError::Io(error)) if error.kind() == std::io::ErrorKind::InvalidInput => {
                limit = limit.checked_mul(2).context("a message larger than any limit")?;
            }
            result => return Ok(result?),
        }
    }
}

impl Subject for Open {
    fn append(&self, payload: &[u8]) -> Result<()> {
        self.saw_payload(payload.len());
        let mut log = self.log.write().unwrap_or_else(PoisonError::into_inner);
        log.append_msg(payload)?;
        Ok(())
    }

    fn append_batch(&self, payloads: &[&[u8]]) -> Result<()> {
        let mut messages = MessageBuf::default();
        for payload in payloads {
            self.saw_payload(payload.len());
            messages.push(payload).map_err(|error| anyhow::anyhow!("{error:?}"))?;
        }
        let mut log = self.log.write().unwrap_or_else(PoisonError::into_inner);
        log.append(&mut messages)?;
        Ok(())
    }

    fn sync(&self) -> Result<()> {
        super::sync_files(&self.directory)
    }

    fn scan(&self, visit: &mut dyn FnMut(&[u8])) -> Result<u64> {
        let log = self.log.read().unwrap_or_else(PoisonError::into_inner);
        let mut next = 0;
        loop {
            let messages = read_growing(&log, next, SCAN_BYTES)?;
            if messages.is_empty() {
                return Ok(next);
            }
            messages.iter().for_each(|message| visit(message.payload()));
            next += messages.len() as u64;
        }
    }

    fn read(&self, number: u64, visit: &mut dyn FnMut(&[u8])) -> Result<()> {
        let log = self.log.read().unwrap_or_else(PoisonError::into_inner);
        let messages = read_growing(&log, number, self.message_bytes.load(Ordering::Relaxed))?;
        let message = messages.iter().next().context("no such record")?;
        visit(message.payload());
        self.saw_payload(message.payload().len());
        Ok(())
    }

    fn close(self: Box<Self>) -> Result<()> {
        let mut log = self.log.into_inner().unwrap_or_else(PoisonError::into_inner);
        Ok(log.flush()?)
    }
}
