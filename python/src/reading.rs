//! Ranges of records, followers and consumers.
//!
//! Invariant: the library alone decides what a whole batch is. Nothing here groups records.

use std::iter::Peekable;
use std::pin::pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use pyo3::prelude::*;
use pyo3::types::PyList;
use stonelog::Position;

use crate::calls::{Deadline, SLICE, blocking, in_slices};
use crate::errors::Failure;
use crate::greenlets;
use crate::pending::Pending;
use crate::records::{Item, list_of};
use crate::sleeping::sleep_until;
use crate::slot::Slot;
use crate::units::{Seconds, duration};

/// Releasing the GIL costs more than reading a record. So a range is read in chunks of about this size.
const CHUNK_RECORDS: usize = 512;
const CHUNK_BYTES: usize = 256 << 10;

const LENT: &str = "another thread is reading these records. Give each thread its own iterator";

/// The rest of a range.
struct Chunks {
    items: Peekable<Box<dyn Iterator<Item = stonelog::Result<Item>> + Send>>,
    /// The records of the next chunk. It grows from 1, because a program may want only the first record.
    wanted: usize,
}

impl Chunks {
    fn new<T: 'static>(
        source: impl Iterator<Item = stonelog::Result<T>> + Send + 'static,
        item: fn(T) -> Item,
    ) -> Chunks {
        let items: Box<dyn Iterator<Item = _> + Send> = Box::new(source.map(move |next| next.map(item)));
        Chunks { items: items.peekable(), wanted: 1 }
    }

    /// The chunk is empty at the end. An error comes alone, after the items before it.
    fn read(&mut self) -> stonelog::Result<Vec<Item>> {
        let mut chunk = Vec::new();
        let mut records = 0;
        let mut bytes = 0;
        while records < self.wanted && bytes < CHUNK_BYTES {
            let Some(item) = self.items.next_if(|item| item.is_ok() || chunk.is_empty()) else { break };
            let item = item?;
            records += item.records().len();
            bytes += item.records().iter().map(|record| record.len()).sum::<usize>();
            chunk.push(item);
        }
        self.wanted = CHUNK_RECORDS.min(self.wanted * 4);
        Ok(chunk)
    }

    fn next<'py>(&mut self, py: Python<'py>) -> PyResult<Bound<'py, PyList>> {
        // Python's own loops, such as `list`, do not look for Ctrl-C.
        py.check_signals()?;
        list_of(py, blocking(py, || self.read())?)
    }
}

/// A range, of which a program reads either the records or the batches.
struct Range {
    /// A forward range, until its first read decides between the two.
    unread: Option<stonelog::Records>,
    records: Option<Chunks>,
}

#[pyclass(frozen, module = "stonelog._native")]
pub struct Records {
    range: Arc<Slot<Range>>,
}

impl Records {
    pub fn new(records: stonelog::Records, reverse: bool) -> Records {
        let range = if reverse {
            Range { unread: None, records: Some(Chunks::new(records.rev(), Item::Record)) }
        } else {
            Range { unread: Some(records), records: None }
        };
        Records { range: Slot::new(range, LENT) }
    }
}

#[pymethods]
impl Records {
    fn next_chunk<'py>(&self, py: Python<'py>) -> PyResult<Bound<'py, PyList>> {
        let mut range = self.range.lend()?;
        let range = range.value();
        if let Some(unread) = range.unread.take() {
            range.records = Some(Chunks::new(unread, Item::Record));
        }
        let why = "these records are being read as batches. Call log.records again";
        range.records.as_mut().ok_or(Failure::Unusable(why))?.next(py)
    }

    fn batches(&self) -> PyResult<Batches> {
        let why = "only a forward range that nobody has read yet can give batches. Call \
                   log.records(start).batches()";
        let unread = self.range.change(|range| range.unread.take())?.ok_or(Failure::Unusable(why))?;
        Ok(Batches { chunks: Slot::new(Chunks::new(unread.batches(), Item::Batch), LENT) })
    }
}

#[pyclass(frozen, module = "stonelog._native")]
pub struct Batches {
    chunks: Arc<Slot<Chunks>>,
}

#[pymethods]
impl Batches {
    fn next_chunk<'py>(&self, py: Python<'py>) -> PyResult<Bound<'py, PyList>> {
        self.chunks.lend()?.value().next(py)
    }
}

/// How far a follower reads in one call.
#[derive(Clone, Copy)]
enum Step {
    Record,
    Batch,
}

impl Step {
    fn wait(self, follower: &mut stonelog::Follower, slice: Duration) -> stonelog::Result<Option<Item>> {
        // Only the calls without a timeout look for the records of another process at once.
        Ok(match self {
            Step::Record if slice.is_zero() => follower.try_next()?.map(Item::Record),
            Step::Record => follower.wait(slice)?.map(Item::Record),
            Step::Batch if slice.is_zero() => follower.try_next_batch()?.map(Item::Batch),
            Step::Batch => follower.wait_batch(slice)?.map(Item::Batch),
        })
    }

    /// Returns `None` if the stream has ended.
    async fn next_in_stream(self, follower: &mut stonelog::Follower) -> stonelog::Result<Option<Item>> {
        Ok(match self {
            Step::Record => follower.next().await.transpose()?.map(Item::Record),
            Step::Batch => follower.next_batch().await.transpose()?.map(Item::Batch),
        })
    }

    async fn next(self, follower: &mut stonelog::Follower) -> stonelog::Result<Item> {
        match self.next_in_stream(follower).await? {
            Some(item) => Ok(item),
            // This gives the reason for the end.
            None => self.wait(follower, Duration::ZERO)?.ok_or(stonelog::Error::Closed),
        }
    }
}

#[pyclass(frozen, module = "stonelog._native")]
pub struct Follower {
    follower: Arc<Slot<stonelog::Follower>>,
    step: Step,
}

impl Follower {
    pub fn new(follower: stonelog::Follower) -> Follower {
        let when_lent = "another thread or task is waiting with this follower. Give each its own follower";
        Follower { follower: Slot::new(follower, when_lent), step: Step::Record }
    }
}

#[pymethods]
impl Follower {
    /// Both have one position.
    fn batches(&self) -> Follower {
        Follower { follower: self.follower.clone(), step: Step::Batch }
    }

    fn position(&self) -> PyResult<String> {
        Ok(self.follower.lend()?.value().position().to_string())
    }

    fn wait(&self, py: Python<'_>, timeout: Seconds) -> PyResult<Option<Item>> {
        let mut follower = self.follower.lend()?;
        let follower = follower.value();
        let deadline = Deadline::after(duration(timeout));
        let slice = if greenlets::can_switch(py)? { Duration::ZERO } else { SLICE };
        let mut item = blocking(py, || self.step.wait(follower, deadline.left().min(slice)))?;
        if item.is_none() && !deadline.has_passed() {
            item = sleep_until(py, deadline, self.step.next_in_stream(follower))?.flatten();
            if item.is_none() {
                // This looks once more after the deadline. If the stream has ended, it gives the reason.
                item = in_slices(py, deadline, |slice| self.step.wait(follower, slice))?;
            }
        }
        Ok(item)
    }

    /// Like `start_wait` and one poll, which spares a task that is behind all the work of waiting.
    fn next_in_memory(&self, py: Python<'_>) -> PyResult<Option<Item>> {
        let mut follower = self.follower.lend()?;
        blocking(py, || {
            match pin!(self.step.next(follower.value())).poll(&mut Context::from_waker(Waker::noop())) {
                Poll::Ready(item) => item.map(Some),
                Poll::Pending => Ok(None),
            }
        })
    }

    fn start_wait(&self) -> PyResult<Pending> {
        let mut follower = self.follower.lend()?;
        let step = self.step;
        Ok(Pending::new(async move { step.next(follower.value()).await }))
    }
}

#[pyclass(frozen, module = "stonelog._native")]
pub struct Consumer {
    consumer: Arc<Slot<stonelog::Consumer>>,
}

impl Consumer {
    pub fn new(consumer: stonelog::Consumer) -> Consumer {
        Consumer { consumer: Slot::new(consumer, "this consumer is closed") }
    }
}

fn parse_move(from: Option<&str>, to: &str) -> Result<(Option<Position>, Position), Failure> {
    let parse = |text: &str| text.parse::<Position>().map_err(stonelog::Error::from);
    Ok((from.map(parse).transpose()?, parse(to)?))
}

#[pymethods]
impl Consumer {
    fn position(&self, py: Python<'_>) -> PyResult<Option<String>> {
        let position = self.consumer.call(py, stonelog::Consumer::position)?;
        Ok(position.map(|position| position.to_string()))
    }

    fn lag(&self, py: Python<'_>) -> PyResult<u64> {
        self.consumer.call(py, stonelog::Consumer::lag)
    }

    fn hold(&self, py: Python<'_>, holds: bool) -> PyResult<()> {
        self.consumer.call(py, |consumer| consumer.hold(holds))
    }

    fn commit(&self, py: Python<'_>, old: Option<&str>, new: &str) -> PyResult<()> {
        let (from, to) = parse_move(old, new)?;
        self.consumer.call(py, |consumer| consumer.commit(from, to))
    }

    fn start_commit(&self, py: Python<'_>, old: Option<&str>, new: &str) -> PyResult<Pending> {
        let (from, to) = parse_move(old, new)?;
        self.consumer.call(py, |consumer| consumer.start_commit(from, to)).map(Pending::new)
    }

    fn remove(&self, py: Python<'_>) -> PyResult<()> {
        self.consumer.call(py, |consumer| consumer.clone().remove())
    }
}
