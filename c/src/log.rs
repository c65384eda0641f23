//! The calls of a log.
//!
//! Invariant: freeing the handle closes the log, although its readers and consumers have clones of it.

use std::ffi::{c_char, c_int, c_void};

use stonelog::Record;

use crate::call::{call, free};
use crate::failure::{Error, Failure, Result};
use crate::options::Options;
use crate::pointers::{Out, Text, batch, bytes, lend, required};
use crate::recovery::Report;
use crate::settings::LogSettings;
use crate::{process, settings};

pub struct Log {
    pub inner: stonelog::Log,
    pub is_read_only: bool,
    /// A report that cannot be read must not keep the log from opening.
    report: stonelog::Result<Report>,
}

impl Log {
    fn report(&self) -> Result<&Report> {
        self.report.as_ref().map_err(|error| error.clone().into())
    }
}

impl Drop for Log {
    fn drop(&mut self) {
        match self.inner.close() {
            Ok(()) | Err(stonelog::Error::Forked { .. }) => {}
            Err(error) => tracing::warn!(%error, "the log was freed, but could not be closed cleanly"),
        }
    }
}

/// Fails in a forked child, and only there. It does no I/O.
pub fn check_process(log: &stonelog::Log) -> Result<()> {
    Ok(log.meta("").map(drop)?)
}

#[unsafe(no_mangle)]
extern "C" fn stonelog_log_open(
    directory: Text,
    options: Option<&Options>,
    log: Out<Box<Log>>,
    error: Out<Box<Error>>,
) -> c_int {
    call(error, || {
        log.create("log", || {
            let directory = directory.directory()?;
            let LogSettings { options, is_read_only } = Options::read(options, "a log", settings::of_log)?;
            process::prepare_to_open();
            let inner =
                if is_read_only { options.open_read_only(directory) } else { options.open(directory) }?;
            let report = inner.repaired().map(|repaired| Report::new(inner.recovery(), repaired));
            Ok(Log { inner, is_read_only, report })
        })
    })
}

#[unsafe(no_mangle)]
extern "C" fn stonelog_log_close(log: Option<&Log>, error: Out<Box<Error>>) -> c_int {
    call(error, || Ok(required(log, "log")?.inner.close()?))
}

#[unsafe(no_mangle)]
extern "C" fn stonelog_log_free(log: Option<Box<Log>>) {
    free(log);
}

#[unsafe(no_mangle)]
unsafe extern "C" fn stonelog_log_append(
    log: Option<&Log>,
    data: *const c_void,
    length: usize,
    offset: Out<u64>,
    error: Out<Box<Error>>,
) -> c_int {
    call(error, || {
        // SAFETY: the caller passes `length` bytes.
        let record = unsafe { bytes(data, length) }?;
        offset.set(required(log, "log")?.inner.append(record)?);
        Ok(())
    })
}

#[unsafe(no_mangle)]
unsafe extern "C" fn stonelog_log_append_batch(
    log: Option<&Log>,
    data: *const *const c_void,
    lengths: *const usize,
    count: usize,
    first_offset: Out<u64>,
    error: Out<Box<Error>>,
) -> c_int {
    call(error, || {
        // SAFETY: the caller passes `count` records.
        let records = unsafe { batch(data, lengths, count) }?;
        first_offset.set(required(log, "log")?.inner.append_batch(records)?.start);
        Ok(())
    })
}

#[unsafe(no_mangle)]
extern "C" fn stonelog_log_flush(log: Option<&Log>, error: Out<Box<Error>>) -> c_int {
    call(error, || Ok(required(log, "log")?.inner.flush()?))
}

#[unsafe(no_mangle)]
extern "C" fn stonelog_log_sync(log: Option<&Log>, error: Out<Box<Error>>) -> c_int {
    call(error, || Ok(required(log, "log")?.inner.sync()?))
}

#[unsafe(no_mangle)]
extern "C" fn stonelog_log_offsets(
    log: Option<&Log>,
    first: Out<u64>,
    durable_end: Out<u64>,
    end: Out<u64>,
    error: Out<Box<Error>>,
) -> c_int {
    call(error, || {
        let log = &required(log, "log")?.inner;
        check_process(log)?;
        let offsets = log.offsets();
        first.set(offsets.start);
        // Another thread may have changed the log in between.
        durable_end.set(log.durable_end().min(offsets.end).max(offsets.start));
        end.set(offsets.end);
        Ok(())
    })
}

#[unsafe(no_mangle)]
extern "C" fn stonelog_log_refresh(log: Option<&Log>, error: Out<Box<Error>>) -> c_int {
    call(error, || Ok(required(log, "log")?.inner.refresh()?))
}

#[unsafe(no_mangle)]
extern "C" fn stonelog_log_truncate_front(log: Option<&Log>, first: u64, error: Out<Box<Error>>) -> c_int {
    call(error, || Ok(required(log, "log")?.inner.truncate_front(first)?))
}

#[unsafe(no_mangle)]
extern "C" fn stonelog_log_truncate_back(log: Option<&Log>, end: u64, error: Out<Box<Error>>) -> c_int {
    call(error, || Ok(required(log, "log")?.inner.truncate_back(end)?))
}

#[unsafe(no_mangle)]
extern "C" fn stonelog_log_retain(log: Option<&Log>, error: Out<Box<Error>>) -> c_int {
    call(error, || Ok(required(log, "log")?.inner.retain().map(drop)?))
}

#[unsafe(no_mangle)]
extern "C" fn stonelog_log_recovery(
    log: Option<&Log>,
    flags: Out<u32>,
    text: Out<*const c_char>,
    error: Out<Box<Error>>,
) -> c_int {
    call(error, || {
        let report = required(log, "log")?.report()?;
        flags.set(report.flags);
        text.set(report.text.as_ptr());
        Ok(())
    })
}

#[unsafe(no_mangle)]
extern "C" fn stonelog_log_lost_range(
    log: Option<&Log>,
    index: usize,
    first: Out<u64>,
    end: Out<u64>,
    error: Out<Box<Error>>,
) -> c_int {
    call(error, || {
        let lost = required(log, "log")?.report()?.lost.get(index).ok_or(Failure::NothingThere)?;
        first.set(lost.start);
        end.set(lost.end);
        Ok(())
    })
}

#[unsafe(no_mangle)]
extern "C" fn stonelog_log_acknowledge_repair(log: Option<&Log>, error: Out<Box<Error>>) -> c_int {
    call(error, || Ok(required(log, "log")?.inner.acknowledge_repair()?))
}

#[unsafe(no_mangle)]
extern "C" fn stonelog_log_read(
    log: Option<&Log>,
    offset: u64,
    record: Out<Box<Record>>,
    data: Out<*const c_void>,
    length: Out<usize>,
    error: Out<Box<Error>>,
) -> c_int {
    call(error, || {
        record.require("record")?;
        let read = Box::new(required(log, "log")?.inner.read(offset)?);
        lend(&read, &data, &length);
        record.set(read);
        Ok(())
    })
}

#[unsafe(no_mangle)]
extern "C" fn stonelog_record_free(record: Option<Box<Record>>) {
    free(record);
}
