//! Followers: readers that wait for the next durable record.
//!
//! Invariants: a follower returns only durable records, in order. Whenever it skips a record, it
//! returns an error with the offset and the reason. A follower can wait without blocking a thread.

use std::future::poll_fn;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use futures_core::Stream;

use crate::disk::Background;
use crate::engine::{Place, Waiter};
use crate::error::{Error, Result};
use crate::log::prefetch::Fetcher;
use crate::log::reader::Reader;
use crate::log::record::Record;
use crate::position::Position;
use crate::support::mutant::{self, Mutant};
use crate::support::sync::deadline::Deadline;
use crate::support::sync::thread;

/// A follower of another process checks for truncations before it returns a record, unless its last
/// check is younger than this. A check takes a few microseconds. A truncation takes much longer.
const CHECK_EVERY: Duration = Duration::from_micros(50);
/// The pause after a failed check.
const CHECK_AGAIN: Duration = Duration::from_millis(100);

/// A follower that is behind never waits. So a task yields after this many records, or as many pages.
const WORK_IN_A_TURN: usize = 256;
const PAGE_BYTES: usize = 4096;

/// What one call of a follower returns: a record, or a batch.
trait Unit: Sized {
    /// Reads the next one, if it lies below `end`.
    fn read(reader: &mut Reader, end: u64) -> Result<Option<Self>>;

    /// Its share of [`WORK_IN_A_TURN`].
    fn work(&self) -> usize;
}

impl Unit for Record {
    fn read(reader: &mut Reader, end: u64) -> Result<Option<Record>> {
        reader.next_record(end)
    }

    fn work(&self) -> usize {
        1 + self.len() / PAGE_BYTES
    }
}

impl Unit for Vec<Record> {
    fn read(reader: &mut Reader, end: u64) -> Result<Option<Vec<Record>>> {
        reader.next_batch_below(end)
    }

    fn work(&self) -> usize {
        self.iter().map(Record::work).sum()
    }
}

/// Reads the records of a log in order. At the end of the log, the follower waits for new records.
/// See [`Log::follow`](crate::Log::follow).
///
/// A follower returns only durable records. You can use it as a `Stream`, with `.await`, or with
/// blocking calls. With the async API, one thread can serve thousands of waiting followers. A
/// follower that is behind yields regularly, so that other tasks and timeouts run.
///
/// ```
/// # fn main() -> stonelog::Result<()> {
/// # let directory = tempfile::tempdir().unwrap();
/// use std::time::Duration;
/// use stonelog::Log;
///
/// let log = Log::open(directory.path())?;
/// let mut follower = log.follow(0);
/// let writer = log.clone();
/// let thread = std::thread::spawn(move || writer.append("hello"));
/// let record = follower.wait(Duration::from_secs(60))?.expect("a minute is enough");
/// assert_eq!(&*record, b"hello");
/// # thread.join().unwrap()?;
/// # log.close()
/// # }
/// ```
#[derive(Debug)]
#[must_use = "a follower reads nothing until it is asked for records"]
pub struct Follower {
    reader: Reader,
    /// The follower's key in the list of waiting followers.
    place: Option<Place>,
    /// Whether the follower has checked its start offset.
    begun: bool,
    /// When the next check for truncations by another process is due.
    next_check: Option<Deadline>,
    /// Prefetches records, so that async tasks do not block on disk reads.
    fetch: Fetcher,
    /// Whether the stream has ended. A permanent error ends the stream, because every later call
    /// would return the same error.
    ended: bool,
    /// What the task has read since it last yielded. See [`WORK_IN_A_TURN`].
    work: usize,
}

impl Reader {
    /// Turns this reader into a follower. The follower begins at the reader's position. At the end
    /// of the log, the follower waits for new records.
    pub fn follow(self) -> Follower {
        self.core().iter().for_each(|core| core.shared.metrics.follower_began());
        Follower {
            reader: self,
            place: None,
            begun: false,
            next_check: None,
            fetch: Fetcher::default(),
            ended: false,
            work: 0,
        }
    }
}

impl Follower {
    /// The offset of the next record.
    pub fn offset(&self) -> u64 {
        self.reader.offset()
    }

    /// The current position. To resume reading later, pass the position to
    /// [`Log::resume`](crate::Log::resume).
    pub fn position(&self) -> Position {
        self.reader.position()
    }

    /// Returns the next record, if it is already durable. This call does not wait for new records.
    ///
    /// # Errors
    /// After [`Error::Damaged`] or [`Error::Lost`], the next call skips the damaged or lost record.
    /// [`Error::Truncated`] and [`Error::OutOfRange`] mean that the next record was removed. After
    /// either error, start a new follower. [`Error::Closed`] and [`Error::Poisoned`] mean that
    /// there will be no more records. After [`Error::Replaced`], open the log again.
    pub fn try_next(&mut self) -> Result<Option<Record>> {
        self.try_read()
    }

    /// Like [`Follower::try_next`], for a whole batch.
    ///
    /// # Errors
    /// See [`Reader::next_batch`] and [`Follower::try_next`].
    pub fn try_next_batch(&mut self) -> Result<Option<Vec<Record>>> {
        self.try_read()
    }

    fn try_read<T: Unit>(&mut self) -> Result<Option<T>> {
        match self.step()? {
            Some(next) => Ok(Some(next)),
            None => {
                self.reader.core()?.reads.refresh_following()?;
                self.step()
            }
        }
    }

    fn step<T: Unit>(&mut self) -> Result<Option<T>> {
        if !self.begun {
            self.begin()?;
        }
        if self.reader.core()?.reads.is_live() {
            self.check_for_truncation()?;
        }
        let end = self.reader.core()?.shared.durable_end();
        T::read(&mut self.reader, end)
    }

    /// Learns of the truncations of another process. The files of removed records stay readable, so
    /// a follower that is behind would otherwise return these records.
    fn check_for_truncation(&mut self) -> Result<()> {
        let core = self.reader.core()?;
        let is_due = core.shared.background == Background::Inline
            || self.next_check.is_none_or(|check| check.left().is_zero());
        if is_due && self.offset() < core.shared.durable_end() {
            // After an error, return the known records. The follower reports the error at their
            // end.
            let pause = core.reads.refresh_if_truncated().map_or(CHECK_AGAIN, |()| CHECK_EVERY);
            self.next_check = Some(Deadline::after(pause));
        }
        Ok(())
    }

    /// Rejects a start offset beyond the end of the log, for example a stale offset after a
    /// truncation. Suppose the log ends at 5 and the follower starts at 8. Without this check, the
    /// follower would silently skip the new records 5 to 7.
    fn begin(&mut self) -> Result<()> {
        let (core, offset) = (self.reader.core()?, self.offset());
        if offset > core.shared.offsets().end {
            let knows_more = core.reads.is_live() && !self.reader.is_behind_a_truncation();
            core.reads.refresh()?;
            let offsets = core.shared.offsets();
            if offset > offsets.end {
                return Err(Error::out_of_range(offset, offsets));
            }
            // The caller knew more than this log did. So an earlier truncation does not affect it.
            if knows_more {
                self.reader = self.reader.again();
            }
        }
        self.begun = true;
        Ok(())
    }

    /// Waits for the next record. Returns `None` if there is no new record within `timeout`.
    ///
    /// # Errors
    /// See [`Follower::try_next`].
    pub fn wait(&mut self, timeout: Duration) -> Result<Option<Record>> {
        self.wait_for(timeout)
    }

    /// Like [`Follower::wait`], for a whole batch.
    ///
    /// # Errors
    /// See [`Follower::try_next_batch`].
    pub fn wait_batch(&mut self, timeout: Duration) -> Result<Option<Vec<Record>>> {
        self.wait_for(timeout)
    }

    fn wait_for<T: Unit>(&mut self, timeout: Duration) -> Result<Option<T>> {
        let deadline = Deadline::after(timeout);
        loop {
            if let Poll::Ready(next) = self.poll(|| Waiter::Thread(thread::current())) {
                return next.map(Some);
            }
            let left = deadline.left();
            if left.is_zero() {
                return Ok(None);
            }
            thread::park_timeout(left);
        }
    }

    /// Waits for the next record. Returns `None` if the log is closed, or if a previous call
    /// returned a permanent error. Dropping the future does not lose a record.
    pub async fn next(&mut self) -> Option<Result<Record>> {
        poll_fn(|context| self.poll_stream(context)).await
    }

    /// Like [`Follower::next`], for a whole batch. Dropping the future loses no record, and leaves the
    /// position between two batches. For the errors, see [`Reader::next_batch`].
    pub async fn next_batch(&mut self) -> Option<Result<Vec<Record>>> {
        poll_fn(|context| self.poll_stream(context)).await
    }

    fn poll_stream<T: Unit>(&mut self, context: &mut Context<'_>) -> Poll<Option<Result<T>>> {
        if self.ended {
            return Poll::Ready(None);
        }
        if self.work >= WORK_IN_A_TURN {
            self.work = 0;
            context.waker().wake_by_ref();
            return Poll::Pending;
        }
        if self.fetch.poll(&self.reader, context).is_pending() {
            return Poll::Pending;
        }
        let before = self.offset();
        let Poll::Ready(next) = self.poll(|| Waiter::Task(context.waker().clone())) else {
            self.work = 0;
            return Poll::Pending;
        };
        self.work += next.as_ref().map_or(1, T::work);
        // The stream continues after a bad record, which `poll` has skipped, and after a busy file.
        // Any other error ends it.
        self.ended = next.as_ref().is_err_and(|error| !error.is_busy_file()) && self.offset() == before;
        match next {
            Err(Error::Closed) => Poll::Ready(None),
            next => Poll::Ready(Some(next)),
        }
    }

    /// Returns the next record. If no record is ready, adds `waiter` to the list of waiting
    /// followers.
    fn poll<T: Unit>(&mut self, waiter: impl FnOnce() -> Waiter) -> Poll<Result<T>> {
        if let Some(next) = self.step().transpose() {
            return Poll::Ready(next);
        }
        let core = match self.reader.core() {
            Ok(core) => core.clone(),
            Err(error) => return Poll::Ready(Err(error)),
        };
        self.place = Some(core.shared.followers.wait(self.offset(), self.place.take(), waiter()));
        let watched = core.reads.watch();
        // Before looking for a record, check whether the log is closed. In the opposite order, the
        // follower could miss a record that became durable just before the log closed.
        let over = watched.and_then(|()| core.check_over());
        let missed = if mutant::on(Mutant::FollowerLooksOnce) { Ok(None) } else { self.step() };
        match missed.transpose().or(over.err().map(Err)) {
            Some(next) => {
                self.leave();
                Poll::Ready(next)
            }
            None => Poll::Pending,
        }
    }

    fn leave(&mut self) {
        // In a forked child, do nothing, because the list of waiting followers belongs to the
        // parent process.
        if let (Some(place), Ok(core)) = (self.place.take(), self.reader.core()) {
            core.shared.followers.leave(place);
        }
    }
}

impl Drop for Follower {
    fn drop(&mut self) {
        self.leave();
        self.reader.core().iter().for_each(|core| core.shared.metrics.follower_ended());
    }
}

impl Stream for Follower {
    type Item = Result<Record>;

    fn poll_next(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Result<Record>>> {
        self.get_mut().poll_stream(context)
    }
}
