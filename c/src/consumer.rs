//! A consumer together with its reader, so that C handles only offsets.
//!
//! Invariant: a commit names the history in which the records were read. With the log's current one, it would
//! cover new records that reuse their offsets after a truncation.

use std::ffi::{c_int, c_void};
use std::sync::{Mutex, MutexGuard, PoisonError};

use stonelog::Position;

use crate::call::{call, free, timeout};
use crate::failure::{Error, Failure, Result};
use crate::lending::{BatchOutputs, RecordOutputs};
use crate::log::{Log, check_process};
use crate::pointers::{Out, Text, required};
use crate::reader::{Reader, with_offset};

pub struct Consumer {
    inner: stonelog::Consumer,
    /// `None` before the first wait. So a consumer whose position no longer fits can be opened, and can seek.
    reader: Mutex<Option<Reader>>,
    /// The reader's position. A commit needs it while another thread waits with the reader.
    reading_at: Mutex<Position>,
    committed: Mutex<Option<Position>>,
    log: stonelog::Log,
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// A forked child must not touch the locks.
fn usable(consumer: Option<&Consumer>) -> Result<&Consumer> {
    let consumer = required(consumer, "consumer")?;
    check_process(&consumer.log)?;
    Ok(consumer)
}

impl Consumer {
    fn open(handle: &Log, name: &str) -> Result<Consumer> {
        let log = handle.inner.clone();
        let inner = if handle.is_read_only { log.outside_consumer(name) } else { log.consumer(name) }?;
        let committed = inner.position()?;
        let start = committed.unwrap_or_else(|| log.position(log.offsets().start));
        Ok(Consumer {
            inner,
            reader: None.into(),
            reading_at: start.into(),
            committed: committed.into(),
            log,
        })
    }

    fn read(&self, read: impl FnOnce(&mut Reader) -> Result<()>) -> Result<()> {
        let mut reader = lock(&self.reader);
        let reader = match &mut *reader {
            Some(reader) => reader,
            none => none.insert(Reader::resume(&self.log, *lock(&self.reading_at))?),
        };
        let outcome = read(reader);
        *lock(&self.reading_at) = reader.position();
        outcome
    }

    fn seek(&self, offset: u64) -> Result<()> {
        // A read-only log may not know the current history yet.
        self.log.refresh()?;
        let mut reader = lock(&self.reader);
        *reader = None;
        *lock(&self.reading_at) = self.log.position(offset);
        Ok(())
    }

    fn commit(&self, end: u64) -> Result<()> {
        let reading_at = *lock(&self.reading_at);
        if end > reading_at.offset() {
            return Err(Failure::invalid(format!(
                "consumer {:?} cannot commit up to offset {end}, because it has read only up to {}. To skip \
                 records, call stonelog_consumer_seek first",
                self.inner.name(),
                reading_at.offset()
            )));
        }
        let position = with_offset(reading_at, end)?;
        let mut committed = lock(&self.committed);
        self.inner.commit(*committed, position)?;
        *committed = Some(position);
        Ok(())
    }

    fn remove(&self) -> Result<()> {
        let mut committed = lock(&self.committed);
        self.inner.clone().remove()?;
        *committed = None;
        Ok(())
    }
}

impl Drop for Consumer {
    fn drop(&mut self) {
        // A thread of the parent may have been changing the reader during the fork.
        if check_process(&self.log).is_err() {
            std::mem::forget(std::mem::take(&mut self.reader));
        }
    }
}

#[unsafe(no_mangle)]
extern "C" fn stonelog_consumer_open(
    log: Option<&Log>,
    name: Text,
    consumer: Out<Box<Consumer>>,
    error: Out<Box<Error>>,
) -> c_int {
    call(error, || {
        let name = required(name.get(), "name")?;
        let not_text =
            |_| Failure::invalid(format!("the consumer's name {name:?} is not UTF-8. Choose another"));
        let name = name.to_str().map_err(not_text)?;
        consumer.create("consumer", || Consumer::open(required(log, "log")?, name))
    })
}

#[unsafe(no_mangle)]
extern "C" fn stonelog_consumer_wait(
    consumer: Option<&Consumer>,
    timeout_ms: i64,
    offset: Out<u64>,
    data: Out<*const c_void>,
    length: Out<usize>,
    error: Out<Box<Error>>,
) -> c_int {
    call(error, || {
        let consumer = usable(consumer)?;
        let timeout = timeout(timeout_ms)?;
        consumer.read(|reader| reader.wait(timeout, RecordOutputs { offset, data, length }))
    })
}

#[unsafe(no_mangle)]
extern "C" fn stonelog_consumer_wait_batch(
    consumer: Option<&Consumer>,
    timeout_ms: i64,
    first_offset: Out<u64>,
    data: Out<*const *const c_void>,
    lengths: Out<*const usize>,
    count: Out<usize>,
    error: Out<Box<Error>>,
) -> c_int {
    let outputs = BatchOutputs { first_offset, data, lengths, count };
    call(error, || {
        let consumer = usable(consumer)?;
        let timeout = timeout(timeout_ms)?;
        consumer.read(|reader| reader.wait_batch(timeout, outputs))
    })
}

#[unsafe(no_mangle)]
extern "C" fn stonelog_consumer_last_record(
    consumer: Option<&Consumer>,
    ends_batch: Out<bool>,
    time_ms: Out<i64>,
    error: Out<Box<Error>>,
) -> c_int {
    call(error, || {
        let reader = lock(&usable(consumer)?.reader);
        reader.as_ref().ok_or(Failure::NothingThere)?.last_record(ends_batch, time_ms)
    })
}

#[unsafe(no_mangle)]
extern "C" fn stonelog_consumer_seek(
    consumer: Option<&Consumer>,
    offset: u64,
    error: Out<Box<Error>>,
) -> c_int {
    call(error, || usable(consumer)?.seek(offset))
}

#[unsafe(no_mangle)]
extern "C" fn stonelog_consumer_commit(
    consumer: Option<&Consumer>,
    end: u64,
    error: Out<Box<Error>>,
) -> c_int {
    call(error, || usable(consumer)?.commit(end))
}

#[unsafe(no_mangle)]
extern "C" fn stonelog_consumer_position(
    consumer: Option<&Consumer>,
    committed: Out<u64>,
    lag: Out<u64>,
    error: Out<Box<Error>>,
) -> c_int {
    call(error, || {
        let consumer = usable(consumer)?;
        consumer.log.refresh()?;
        let position = consumer.inner.position()?;
        lag.set(consumer.inner.lag()?);
        committed.set(position.map_or_else(|| consumer.log.offsets().start, |position| position.offset()));
        Ok(())
    })
}

#[unsafe(no_mangle)]
extern "C" fn stonelog_consumer_hold(
    consumer: Option<&Consumer>,
    holds: bool,
    error: Out<Box<Error>>,
) -> c_int {
    call(error, || Ok(usable(consumer)?.inner.hold(holds)?))
}

#[unsafe(no_mangle)]
extern "C" fn stonelog_consumer_remove(consumer: Option<&Consumer>, error: Out<Box<Error>>) -> c_int {
    call(error, || usable(consumer)?.remove())
}

#[unsafe(no_mangle)]
extern "C" fn stonelog_consumer_free(consumer: Option<Box<Consumer>>) {
    free(consumer);
}
