//! Lists jobs, and changes them by their ids.
//!
//! Invariant: a list owns the job that it has lent last, until its next call.

use std::ffi::{CString, c_char, c_int, c_void};

use stonelog::{JobInfo, JobState};

use crate::call::{call, free};
use crate::failure::{Error, Failure, Result};
use crate::numbers::{JOBS_ALL, JOBS_FAILED};
use crate::pointers::{Out, array, lend, required};
use crate::queue::Queue;
use crate::wording::text_for_c;

pub struct List {
    jobs: Box<dyn Iterator<Item = stonelog::Result<JobInfo>> + Send>,
    data: Vec<u8>,
    reason: CString,
}

fn state_of(which: c_int) -> Result<Option<JobState>> {
    match which {
        JOBS_ALL => Ok(None),
        JOBS_FAILED => Ok(Some(JobState::Failed)),
        _ => Err(Failure::invalid(format!("the argument `which` is {which}. Pass a STONELOG_JOBS_ name"))),
    }
}

/// # Safety
/// `ids` is null, or has `count` elements.
unsafe fn change(
    queue: Option<&Queue>,
    ids: *const u64,
    count: usize,
    changed: Out<u64>,
    apply: fn(&stonelog::Queue, Vec<u64>) -> stonelog::Result<u64>,
) -> Result<()> {
    // SAFETY: the caller ensures it.
    let ids = unsafe { array(ids, count, "ids") }?.to_vec();
    changed.set(apply(&required(queue, "queue")?.inner, ids)?);
    Ok(())
}

#[unsafe(no_mangle)]
extern "C" fn stonelog_list_open(
    queue: Option<&Queue>,
    which: c_int,
    list: Out<Box<List>>,
    error: Out<Box<Error>>,
) -> c_int {
    call(error, || {
        list.create("list", || {
            let jobs = Box::new(required(queue, "queue")?.inner.jobs(state_of(which)?));
            Ok(List { jobs, data: Vec::new(), reason: CString::default() })
        })
    })
}

#[unsafe(no_mangle)]
extern "C" fn stonelog_list_next(
    list: Option<&mut List>,
    id: Out<u64>,
    attempts: Out<u32>,
    data: Out<*const c_void>,
    length: Out<usize>,
    reason: Out<*const c_char>,
    error: Out<Box<Error>>,
) -> c_int {
    call(error, || {
        let list = required(list, "list")?;
        let job = list.jobs.next().ok_or(Failure::NothingThere)??;
        list.data = job.bytes;
        list.reason = text_for_c(&job.reason.unwrap_or_default());
        id.set(job.id);
        attempts.set(job.attempts);
        lend(&list.data, &data, &length);
        reason.set(list.reason.as_ptr());
        Ok(())
    })
}

#[unsafe(no_mangle)]
extern "C" fn stonelog_list_free(list: Option<Box<List>>) {
    free(list);
}

#[unsafe(no_mangle)]
unsafe extern "C" fn stonelog_queue_retry_failed(
    queue: Option<&Queue>,
    ids: *const u64,
    count: usize,
    changed: Out<u64>,
    error: Out<Box<Error>>,
) -> c_int {
    // SAFETY: the caller passes `count` ids.
    call(error, || unsafe { change(queue, ids, count, changed, stonelog::Queue::retry_failed) })
}

#[unsafe(no_mangle)]
unsafe extern "C" fn stonelog_queue_discard_failed(
    queue: Option<&Queue>,
    ids: *const u64,
    count: usize,
    changed: Out<u64>,
    error: Out<Box<Error>>,
) -> c_int {
    // SAFETY: the caller passes `count` ids.
    call(error, || unsafe { change(queue, ids, count, changed, stonelog::Queue::discard_failed) })
}

#[unsafe(no_mangle)]
unsafe extern "C" fn stonelog_queue_cancel(
    queue: Option<&Queue>,
    ids: *const u64,
    count: usize,
    changed: Out<u64>,
    error: Out<Box<Error>>,
) -> c_int {
    // SAFETY: the caller passes `count` ids.
    call(error, || unsafe { change(queue, ids, count, changed, stonelog::Queue::cancel) })
}
