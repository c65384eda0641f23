//! Ranges of records, followers and consumers.
//!
//! Invariant: Python gets a copy of each record, so it can use that after the log has closed.

use std::convert::Infallible;
use std::iter::Peekable;
use std::pin::pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use pyo3::prelude::*;
use pyo3::types::PyBytes;
use stonelog::{Position, Record};

use crate::calls::{Deadline, SLICE, blocking, in_slices};
use crate::errors::Failure;
use crate::greenlets;
use crate::pending::Pending;
use crate::sleeping::sleep_until;
use crate::slot::Slot;
use crate::units::{Seconds, duration};

/// Releasing the GIL costs more than reading a record. So a range is read in batches of up to this size.
const BATCH_RECORDS: usize = 512;
const BATCH_BYTES: usize = 256 << 10;

/// A record that becomes `bytes`.
pub struct Bytes(pub Record);

impl<'py> IntoPyObject<'py> for Bytes {
    type Target = PyBytes;
    type Output = Bound<'py, PyBytes>;
    type Error = Infallible;

    fn into_pyobject(self, py: Python<'py>) -> Result<Self::Output, Infallible> {
        Ok(PyBytes::new(py, &self.0))
    }
}

fn with_offset(record: Record) -> (u64, Bytes) {
    (record.offset(), Bytes(record))
}

struct Source {
    records: Peekable<Box<dyn Iterator<Item = stonelog::Result<Record>> + Send>>,
    /// The size of the next batch. It grows from 1, because a program may want only the first record.
    wanted: usize,
}

#[pyclass(frozen, module = "stonelog._native")]
pub struct Records {
    source: Arc<Slot<Source>>,
}

impl Records {
    pub fn new(records: stonelog::Records, reverse: bool) -> Records {
        let source: Box<dyn Iterator<Item = _> + Send> =
            if reverse { Box::new(records.rev()) } else { Box::new(records) };
        let when_lent = "another thread is reading these records. Give each thread its own iterator";
        Records { source: Slot::new(Source { records: source.peekable(), wanted: 1 }, when_lent) }
    }
}

/// An error comes alone, after the records before it.
fn read_batch(source: &mut Source) -> stonelog::Result<Vec<(u64, Bytes)>> {
    let Some(first) = source.records.next().transpose()? else { return Ok(Vec::new()) };
    let mut bytes = first.len();
    let mut batch = vec![with_offset(first)];
    while batch.len() < source.wanted && bytes < BATCH_BYTES {
        let Some(Ok(record)) = source.records.next_if(Result::is_ok) else { break };
        bytes += record.len();
        batch.push(with_offset(record));
    }
    source.wanted = BATCH_RECORDS.min(source.wanted * 4);
    Ok(batch)
}

#[pymethods]
impl Records {
    /// The batch is empty at the end.
    fn next_batch(&self, py: Python<'_>) -> PyResult<Vec<(u64, Bytes)>> {
        // Python's own loops, such as `list`, do not look for Ctrl-C.
        py.check_signals()?;
        let mut source = self.source.lend()?;
        blocking(py, || read_batch(source.value()))
    }
}

#[pyclass(frozen, module = "stonelog._native")]
pub struct Follower {
    follower: Arc<Slot<stonelog::Follower>>,
}

impl Follower {
    pub fn new(follower: stonelog::Follower) -> Follower {
        let when_lent = "another thread or task is waiting with this follower. Give each its own follower";
        Follower { follower: Slot::new(follower, when_lent) }
    }
}

fn wait_for(follower: &mut stonelog::Follower, slice: Duration) -> stonelog::Result<Option<Record>> {
    // Only `try_next` looks for the records of another process at once.
    if slice.is_zero() { follower.try_next() } else { follower.wait(slice) }
}

async fn next_record(follower: &mut stonelog::Follower) -> stonelog::Result<(u64, Bytes)> {
    match follower.next().await {
        Some(record) => record.map(with_offset),
        // The stream has ended. This gives the reason.
        None => follower.try_next()?.map(with_offset).ok_or(stonelog::Error::Closed),
    }
}

#[pymethods]
impl Follower {
    fn position(&self) -> PyResult<String> {
        Ok(self.follower.lend()?.value().position().to_string())
    }

    fn wait(&self, py: Python<'_>, timeout: Seconds) -> PyResult<Option<(u64, Bytes)>> {
        let mut follower = self.follower.lend()?;
        let follower = follower.value();
        let deadline = Deadline::after(duration(timeout));
        let slice = if greenlets::can_switch(py)? { Duration::ZERO } else { SLICE };
        let mut record = blocking(py, || wait_for(follower, deadline.left().min(slice)))?;
        if record.is_none() && !deadline.has_passed() {
            record = sleep_until(py, deadline, async { follower.next().await.transpose() })?.flatten();
            if record.is_none() {
                // This looks once more after the deadline. If the stream has ended, it gives the reason.
                record = in_slices(py, deadline, |slice| wait_for(follower, slice))?;
            }
        }
        Ok(record.map(with_offset))
    }

    /// Like `start_wait` and one poll, which spares a task that is behind all the work of waiting.
    fn next_in_memory(&self, py: Python<'_>) -> PyResult<Option<(u64, Bytes)>> {
        let mut follower = self.follower.lend()?;
        blocking(py, || {
            match pin!(next_record(follower.value())).poll(&mut Context::from_waker(Waker::noop())) {
                Poll::Ready(record) => record.map(Some),
                Poll::Pending => Ok(None),
            }
        })
    }

    fn start_wait(&self) -> PyResult<Pending> {
        let mut follower = self.follower.lend()?;
        Ok(Pending::new(async move { next_record(follower.value()).await }))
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
