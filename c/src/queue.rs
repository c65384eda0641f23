//! Opens a queue, pushes, and counts. `job` has the calls of a worker.
//!
//! Invariant: the handle has no lock, because a forked child goes on using a shared queue.

use std::ffi::{c_char, c_int, c_void};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use stonelog::QueueStats;

use crate::call::{call, free};
use crate::failure::Error;
use crate::numbers::*;
use crate::options::Options;
use crate::pointers::{Out, Text, batch, bytes, check_count, required};
use crate::{process, settings};

pub struct Queue {
    pub inner: stonelog::Queue,
    pub id: QueueId,
}

/// Tells the handles of a process apart. An address would not, because a job can outlive its handle.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct QueueId(usize);

impl QueueId {
    fn next() -> QueueId {
        static NEXT: AtomicUsize = AtomicUsize::new(0);
        QueueId(NEXT.fetch_add(1, Ordering::Relaxed))
    }
}

fn stat(stats: &QueueStats, index: usize) -> Option<i64> {
    let millis = |time: Duration| time.as_millis().try_into().unwrap_or(u64::MAX);
    let value = match index {
        STAT_WAITING => stats.waiting,
        STAT_DELAYED => stats.delayed,
        STAT_RUNNING => stats.running,
        STAT_FAILED => stats.failed,
        STAT_DROPPED => stats.dropped,
        STAT_LOST => stats.lost,
        STAT_UNCOUNTED_LOSSES => stats.uncounted_losses,
        STAT_OLDEST_MS => millis(stats.oldest?),
        STAT_OLDEST_DUE_MS => millis(stats.oldest_due?),
        STAT_TAKING_PROCESSES => stats.taking_processes?,
        _ => return None,
    };
    Some(value.try_into().unwrap_or(i64::MAX))
}

#[unsafe(no_mangle)]
extern "C" fn stonelog_queue_open(
    directory: Text,
    options: Option<&Options>,
    queue: Out<Box<Queue>>,
    error: Out<Box<Error>>,
) -> c_int {
    call(error, || {
        queue.create("queue", || {
            let directory = directory.directory()?;
            let options = Options::read(options, "a queue", settings::of_queue)?;
            process::prepare_to_open();
            Ok(Queue { inner: options.open(directory)?, id: QueueId::next() })
        })
    })
}

#[unsafe(no_mangle)]
extern "C" fn stonelog_queue_stop(queue: Option<&Queue>, error: Out<Box<Error>>) -> c_int {
    call(error, || required(queue, "queue").map(|queue| queue.inner.stop()))
}

#[unsafe(no_mangle)]
extern "C" fn stonelog_queue_sync(queue: Option<&Queue>, error: Out<Box<Error>>) -> c_int {
    call(error, || Ok(required(queue, "queue")?.inner.sync()?))
}

#[unsafe(no_mangle)]
unsafe extern "C" fn stonelog_queue_identity(
    queue: Option<&Queue>,
    identity: Out<c_char>,
    error: Out<Box<Error>>,
) -> c_int {
    call(error, || {
        let text = required(queue, "queue")?.inner.identity()?;
        assert!(text.len() < IDENTITY_SIZE, "an identity is longer than the header says");
        for (index, byte) in text.bytes().chain([0]).enumerate() {
            // SAFETY: the header demands room for `IDENTITY_SIZE`.
            unsafe { identity.set_element(index, c_char::from_ne_bytes([byte])) };
        }
        Ok(())
    })
}

#[unsafe(no_mangle)]
extern "C" fn stonelog_queue_close(queue: Option<&Queue>, error: Out<Box<Error>>) -> c_int {
    call(error, || Ok(required(queue, "queue")?.inner.close()?))
}

#[unsafe(no_mangle)]
extern "C" fn stonelog_queue_free(queue: Option<Box<Queue>>) {
    free(queue);
}

#[unsafe(no_mangle)]
unsafe extern "C" fn stonelog_queue_push(
    queue: Option<&Queue>,
    data: *const c_void,
    length: usize,
    options: Option<&Options>,
    id: Out<u64>,
    is_new: Out<bool>,
    error: Out<Box<Error>>,
) -> c_int {
    call(error, || {
        // SAFETY: the caller passes `length` bytes.
        let job = unsafe { bytes(data, length) }?;
        let options = Options::read(options, "a push", settings::of_push)?;
        let pushed = required(queue, "queue")?.inner.push_with(job, &options)?;
        id.set(pushed.id);
        is_new.set(pushed.is_new);
        Ok(())
    })
}

#[unsafe(no_mangle)]
unsafe extern "C" fn stonelog_queue_push_batch(
    queue: Option<&Queue>,
    data: *const *const c_void,
    lengths: *const usize,
    count: usize,
    options: Option<&Options>,
    first_id: Out<u64>,
    error: Out<Box<Error>>,
) -> c_int {
    call(error, || {
        // SAFETY: the caller passes `count` jobs.
        let jobs = unsafe { batch(data, lengths, count) }?;
        let options = Options::read(options, "a push", settings::of_push)?;
        first_id.set(required(queue, "queue")?.inner.push_batch_with(jobs, &options)?.start);
        Ok(())
    })
}

#[unsafe(no_mangle)]
unsafe extern "C" fn stonelog_queue_stats(
    queue: Option<&Queue>,
    stats: Out<i64>,
    count: usize,
    error: Out<Box<Error>>,
) -> c_int {
    call(error, || {
        check_count::<i64>(count, "stats")?;
        let known = required(queue, "queue")?.inner.stats()?;
        for index in 0..count {
            // SAFETY: the caller's array has `count` elements.
            unsafe { stats.set_element(index, stat(&known, index).unwrap_or(-1)) };
        }
        Ok(())
    })
}
