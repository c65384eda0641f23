//! The calls of a worker: it takes jobs, and ends them.
//!
//! Invariant: a misuse costs no attempt. So outputs are checked before a take, and all jobs of a batch before
//! the first one ends.

use std::borrow::Cow;
use std::collections::BTreeSet;
use std::ffi::{CStr, c_int, c_void};

use crate::call::{call, free, timeout};
use crate::failure::{Error, Failure, Result};
use crate::pointers::{Out, Text, array, check_count, lend, required};
use crate::queue::{Queue, QueueId};

pub struct Job {
    /// `None` when the job has ended.
    running: Option<stonelog::Job>,
    queue: QueueId,
    id: u64,
    attempts: u32,
    /// A copy, so that C can still read it after the end.
    data: Vec<u8>,
}

impl Job {
    fn new(job: stonelog::Job, queue: QueueId) -> Job {
        Job { queue, id: job.id(), attempts: job.attempts(), data: job.to_vec(), running: Some(job) }
    }

    fn misuse(&self, what: &str) -> Failure {
        Failure::misuse(&format!("job {} {what}", self.id))
    }

    fn running(&self) -> Result<&stonelog::Job> {
        self.running.as_ref().ok_or_else(|| self.misuse("has already ended"))
    }

    fn end(&mut self) -> Result<stonelog::Job> {
        self.running.take().ok_or_else(|| self.misuse("has already ended"))
    }
}

fn no_job(queue: &Queue) -> Failure {
    if queue.inner.is_stopped() { Failure::Stopped } else { Failure::NothingThere }
}

fn reason_of(text: &Text) -> Cow<'_, str> {
    text.get().map(CStr::to_string_lossy).unwrap_or_default()
}

/// # Safety
/// `jobs` is null, or has room for `max_jobs`.
unsafe fn fill_batch(
    queue: Option<&Queue>,
    max_jobs: usize,
    jobs: Out<Box<Job>>,
    count: Out<usize>,
    take: impl FnOnce(&stonelog::Queue) -> Result<Vec<stonelog::Job>>,
) -> Result<()> {
    let queue = required(queue, "queue")?;
    jobs.require("jobs")?;
    count.require("count")?;
    check_count::<Box<Job>>(max_jobs, "jobs")?;
    let taken = take(&queue.inner)?;
    if taken.is_empty() {
        return Err(no_job(queue));
    }
    assert!(taken.len() <= max_jobs, "a take has given more jobs than it was asked for");
    count.set(taken.len());
    for (index, job) in taken.into_iter().enumerate() {
        // SAFETY: the index is below `max_jobs`.
        unsafe { jobs.set_element(index, Box::new(Job::new(job, queue.id))) };
    }
    Ok(())
}

/// # Safety
/// Each pointer is null, or a job that no other thread uses.
unsafe fn end_all(queue: &Queue, jobs: &[*mut Job]) -> Result<Vec<stonelog::Job>> {
    let mut seen = BTreeSet::new();
    for pointer in jobs {
        // SAFETY: the caller ensures it.
        let job = required(unsafe { pointer.as_ref() }, "jobs[i]")?;
        job.running()?;
        if job.queue != queue.id {
            return Err(job.misuse("was taken from another queue handle"));
        }
        if !seen.insert(pointer) {
            return Err(job.misuse("is in the batch twice"));
        }
    }
    // SAFETY: no pointer is null, and no other reference to these jobs exists.
    jobs.iter().map(|job| unsafe { &mut **job }.end()).collect()
}

#[unsafe(no_mangle)]
extern "C" fn stonelog_queue_take(
    queue: Option<&Queue>,
    timeout_ms: i64,
    job: Out<Box<Job>>,
    error: Out<Box<Error>>,
) -> c_int {
    call(error, || {
        job.create("job", || {
            let queue = required(queue, "queue")?;
            let taken = queue.inner.take(timeout(timeout_ms)?)?.ok_or_else(|| no_job(queue))?;
            Ok(Job::new(taken, queue.id))
        })
    })
}

#[unsafe(no_mangle)]
unsafe extern "C" fn stonelog_queue_take_batch(
    queue: Option<&Queue>,
    max_jobs: usize,
    max_bytes: usize,
    timeout_ms: i64,
    jobs: Out<Box<Job>>,
    count: Out<usize>,
    error: Out<Box<Error>>,
) -> c_int {
    let take = |queue: &stonelog::Queue| Ok(queue.take_batch(max_jobs, max_bytes, timeout(timeout_ms)?)?);
    // SAFETY: the header demands room for `max_jobs`.
    call(error, || unsafe { fill_batch(queue, max_jobs, jobs, count, take) })
}

#[unsafe(no_mangle)]
unsafe extern "C" fn stonelog_queue_borrow_batch(
    queue: Option<&Queue>,
    max_jobs: usize,
    max_bytes: usize,
    timeout_ms: i64,
    jobs: Out<Box<Job>>,
    count: Out<usize>,
    error: Out<Box<Error>>,
) -> c_int {
    let borrow =
        |queue: &stonelog::Queue| Ok(queue.borrow_batch(max_jobs, max_bytes, timeout(timeout_ms)?)?);
    // SAFETY: the header demands room for `max_jobs`.
    call(error, || unsafe { fill_batch(queue, max_jobs, jobs, count, borrow) })
}

#[unsafe(no_mangle)]
unsafe extern "C" fn stonelog_queue_ack_batch(
    queue: Option<&Queue>,
    jobs: *const *mut Job,
    count: usize,
    error: Out<Box<Error>>,
) -> c_int {
    call(error, || {
        let queue = required(queue, "queue")?;
        // SAFETY: the caller passes `count` jobs, which only this thread uses.
        let ended = unsafe { end_all(queue, array(jobs, count, "jobs")?) }?;
        Ok(queue.inner.ack_batch(ended)?)
    })
}

#[unsafe(no_mangle)]
extern "C" fn stonelog_job_get(
    job: Option<&Job>,
    id: Out<u64>,
    attempts: Out<u32>,
    data: Out<*const c_void>,
    length: Out<usize>,
    error: Out<Box<Error>>,
) -> c_int {
    call(error, || {
        let job = required(job, "job")?;
        id.set(job.id);
        attempts.set(job.attempts);
        lend(&job.data, &data, &length);
        Ok(())
    })
}

#[unsafe(no_mangle)]
extern "C" fn stonelog_job_ack(job: Option<&mut Job>, error: Out<Box<Error>>) -> c_int {
    call(error, || Ok(required(job, "job")?.end()?.ack()?))
}

#[unsafe(no_mangle)]
extern "C" fn stonelog_job_ack_and_take(
    job: Option<&mut Job>,
    next: Out<Box<Job>>,
    error: Out<Box<Error>>,
) -> c_int {
    call(error, || {
        next.create("next", || {
            let job = required(job, "job")?;
            let taken = job.end()?.ack_and_take()?.ok_or(Failure::NothingThere)?;
            Ok(Job::new(taken, job.queue))
        })
    })
}

#[unsafe(no_mangle)]
extern "C" fn stonelog_job_fail(job: Option<&mut Job>, reason: Text, error: Out<Box<Error>>) -> c_int {
    call(error, || Ok(required(job, "job")?.end()?.fail(reason_of(&reason))?))
}

#[unsafe(no_mangle)]
extern "C" fn stonelog_job_set_aside(job: Option<&mut Job>, reason: Text, error: Out<Box<Error>>) -> c_int {
    call(error, || Ok(required(job, "job")?.end()?.set_aside(reason_of(&reason))?))
}

#[unsafe(no_mangle)]
extern "C" fn stonelog_job_extend(job: Option<&mut Job>, error: Out<Box<Error>>) -> c_int {
    call(error, || Ok(required(job, "job")?.running()?.extend()?))
}

#[unsafe(no_mangle)]
extern "C" fn stonelog_job_free(job: Option<Box<Job>>) {
    free(job);
}
