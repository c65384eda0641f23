//! Streams, and their iterators. `stonelog/_streams.py` is the other half.
//!
//! Invariant: an iterator keeps its last page until Python asks for the one after it. So an exception from a
//! signal handler, or a cancellation, loses no item.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};

use pyo3::IntoPyObjectExt;
use pyo3::prelude::*;
use pyo3::pybacked::{PyBackedBytes, PyBackedStr};
use pyo3::sync::PyOnceLock;
use pyo3::types::{PyBytes, PyList, PyTuple};
use stonelog::{Event, EventFollower, Events, Expected, Position, StreamNames};

use crate::errors::Failure;
use crate::log::Settings;
use crate::pending::Pending;
use crate::sleeping::sleep_on;
use crate::slot::Slot;
use crate::units::{self, Offsets, Seconds, duration};
use crate::waiting::{on_own_thread, waiting};

const IN_USE: &str = "another thread or task is reading from this iterator. Give each its own";

/// An expected version of `None` means any.
type Part = (PyBackedStr, Option<u64>, Vec<PyBackedBytes>);

fn arguments((stream, expected, events): &Part) -> (&str, Expected, &[PyBackedBytes]) {
    (stream, expected.map_or(Expected::Any, Expected::Version), events)
}

#[pyclass(frozen, module = "stonelog._native")]
pub struct Streams {
    streams: Arc<Slot<stonelog::Streams>>,
}

#[pymethods]
impl Streams {
    #[new]
    fn new(py: Python<'_>, directory: PathBuf, settings: Settings) -> PyResult<Streams> {
        let options = settings.options().lock_timeout(duration(settings.lock_timeout));
        let streams = on_own_thread(py, move || options.open_streams(directory))?;
        Ok(Streams { streams: Slot::inheritable(streams, "the streams are closed. Open them again") })
    }

    fn close(&self, py: Python<'_>) -> PyResult<()> {
        let Some(streams) = self.streams.take_if_any() else { return Ok(()) };
        waiting(py, move || streams.close())
    }

    fn append(&self, py: Python<'_>, parts: Vec<Part>) -> PyResult<Offsets> {
        let streams = self.streams.get()?;
        waiting(py, move || streams.append_all(parts.iter().map(arguments))).map(units::offsets)
    }

    fn start_append(&self, parts: Vec<Part>) -> PyResult<Pending> {
        let streams = self.streams.get()?;
        Ok(Pending::new(async move {
            let parts = Vec::from_iter(parts.iter().map(arguments));
            streams.append_all_async(parts).await.map(units::offsets)
        }))
    }

    fn version(&self, py: Python<'_>, stream: PyBackedStr) -> PyResult<u64> {
        let streams = self.streams.get()?;
        waiting(py, move || streams.version(&stream))
    }

    fn start_version(&self, stream: PyBackedStr) -> PyResult<Pending> {
        let streams = self.streams.get()?;
        Ok(Pending::new(async move { streams.version_async(&stream).await }))
    }

    /// Without a stream, `range` has offsets.
    fn read(&self, stream: Option<&str>, range: Offsets, is_backwards: bool) -> PyResult<Pages> {
        let streams = self.streams.get()?;
        let range = range.0..range.1;
        let events = match stream {
            Some(stream) => streams.read(stream, range),
            None => streams.read_all(range),
        };
        Ok(Pages::of(if is_backwards { Source::Backwards(events) } else { Source::Forwards(events) }))
    }

    fn names(&self, prefix: &str) -> PyResult<Pages> {
        Ok(Pages::of(Source::Names(self.streams.get()?.names(prefix))))
    }

    fn position(&self, offset: u64) -> PyResult<String> {
        Ok(self.streams.get()?.follow(offset).position().to_string())
    }

    /// Each item of its pages comes with the position after it.
    fn resume(&self, position: &str, timeout: Seconds) -> PyResult<Pages> {
        let position: Position =
            position.parse().map_err(|error| Failure::Library(stonelog::Error::from(error)))?;
        Ok(Pages::of(Source::Follower(self.streams.get()?.resume(position), duration(timeout))))
    }
}

enum Source {
    Forwards(Events),
    Backwards(Events),
    Names(StreamNames),
    Follower(EventFollower, Duration),
}

/// An error becomes an exception that Python raises when it gets there.
enum Item {
    Event(stonelog::Result<Event>),
    Name(stonelog::Result<String>),
    Followed(stonelog::Result<Event>, Position),
}

/// It becomes a list, and a flag that says whether more can follow.
#[derive(Clone, Default)]
struct Page {
    items: Arc<[Item]>,
    has_more: bool,
}

impl Source {
    fn next(&mut self) -> Option<Item> {
        match self {
            Source::Forwards(events) => events.next().map(Item::Event),
            Source::Backwards(events) => events.next_back().map(Item::Event),
            Source::Names(names) => names.next().map(Item::Name),
            Source::Follower(follower, timeout) => {
                Some(Item::Followed(follower.wait(*timeout).transpose()?, follower.position()))
            }
        }
    }

    async fn next_async(&mut self) -> Option<Item> {
        match self {
            Source::Forwards(events) => events.next_async().await.map(Item::Event),
            Source::Backwards(events) => events.next_back_async().await.map(Item::Event),
            Source::Names(names) => names.next_async().await.map(Item::Name),
            Source::Follower(follower, timeout) => match follower.wait_async(*timeout).await.transpose()? {
                Err(stonelog::Error::Closed) => None,
                event => Some(Item::Followed(event, follower.position())),
            },
        }
    }

    /// Adds the items that have come with `first`.
    fn page(&mut self, first: Option<Item>) -> Page {
        let (fetched, remaining) = match self {
            Source::Forwards(events) | Source::Backwards(events) => events.size_hint(),
            Source::Names(names) => names.size_hint(),
            Source::Follower(follower, _) => (follower.fetched(), None),
        };
        let others = (0..fetched).filter_map(|_| self.next());
        Page { items: first.into_iter().chain(others).collect(), has_more: remaining.is_none() }
    }
}

struct Paging {
    source: Source,
    last: Page,
    /// The first page has the number 1.
    last_number: u64,
}

impl Paging {
    fn page(&mut self, number: u64) -> Page {
        if number > self.last_number {
            let first = self.source.next();
            self.turn(first);
        }
        self.last.clone()
    }

    async fn page_async(&mut self, number: u64) -> Page {
        if number > self.last_number {
            let first = self.source.next_async().await;
            self.turn(first);
        }
        self.last.clone()
    }

    fn turn(&mut self, first: Option<Item>) {
        self.last = self.source.page(first);
        self.last_number += 1;
    }
}

#[pyclass(frozen, module = "stonelog._native")]
pub struct Pages {
    paging: Arc<Slot<Paging>>,
}

impl Pages {
    fn of(source: Source) -> Pages {
        Pages { paging: Slot::new(Paging { source, last: Page::default(), last_number: 0 }, IN_USE) }
    }
}

#[pymethods]
impl Pages {
    fn page(&self, py: Python<'_>, number: u64) -> PyResult<Page> {
        let mut paging = self.paging.lend()?;
        // A follower can wait for long, so Ctrl-C must reach it.
        if matches!(paging.value().source, Source::Follower(..)) {
            return sleep_on(py, async move { Ok(paging.value().page_async(number).await) });
        }
        waiting(py, move || Ok(paging.value().page(number)))
    }

    fn start_page(&self, number: u64) -> PyResult<Pending> {
        let mut paging = self.paging.lend()?;
        Ok(Pending::new(async move { Ok(paging.value().page_async(number).await) }))
    }
}

impl<'py> IntoPyObject<'py> for Page {
    type Target = PyTuple;
    type Output = Bound<'py, PyTuple>;
    type Error = PyErr;

    fn into_pyobject(self, py: Python<'py>) -> PyResult<Self::Output> {
        let exception = |error: &stonelog::Error| {
            Failure::Library(error.clone()).into_exception(py).into_bound_py_any(py)
        };
        let event =
            |read: &stonelog::Result<Event>| read.as_ref().map_or_else(exception, |it| make_event(py, it));
        let list = PyList::empty(py);
        for item in &*self.items {
            list.append(match item {
                Item::Event(read) => event(read)?,
                Item::Name(name) => {
                    name.as_ref().map_or_else(exception, |name| name.into_bound_py_any(py))?
                }
                Item::Followed(read, position) => {
                    (event(read)?, position.to_string()).into_bound_py_any(py)?
                }
            })?;
        }
        (list, self.has_more).into_pyobject(py)
    }
}

/// It passes by the constructor of `stonelog.Event`, which is Python code.
fn make_event<'py>(py: Python<'py>, event: &Event) -> PyResult<Bound<'py, PyAny>> {
    static CLASS: PyOnceLock<Py<PyAny>> = PyOnceLock::new();
    static NEW: PyOnceLock<Py<PyAny>> = PyOnceLock::new();
    let class = CLASS.import(py, "stonelog._streams", "Event")?;
    let new = NEW.get_or_try_init(py, || py.get_type::<PyTuple>().getattr("__new__").map(Bound::unbind))?;
    let nanos = event.time().duration_since(UNIX_EPOCH).unwrap_or_default().as_nanos();
    let nanos = u64::try_from(nanos).unwrap_or(u64::MAX);
    let fields =
        (event.stream(), event.version(), event.offset(), PyBytes::new(py, event), event.ends_batch(), nanos);
    new.bind(py).call1((class, fields))
}
