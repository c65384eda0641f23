//! The lists of jobs, and the `JobInfo` objects in them.
//!
//! Invariant: a batch has only jobs that the library had already read with its first one. So batches make a
//! list no older, and an error comes alone.

use std::future::poll_fn;
use std::pin::Pin;
use std::sync::Arc;
use std::time::SystemTime;

use futures_core::Stream;
use pyo3::intern;
use pyo3::prelude::*;
use pyo3::sync::PyOnceLock;
use pyo3::types::{PyDict, PyList};
use stonelog::{Error, JobInfo, JobState};

use crate::errors::Failure;
use crate::pending::Pending;
use crate::slot::Slot;
use crate::units::micros;
use crate::waiting::waiting;

/// With more new objects at once, Python's garbage collector would run for each batch.
const BATCH_JOBS: usize = 250;

const STATES: [(&str, JobState); 4] = [
    ("waiting", JobState::Waiting),
    ("delayed", JobState::Delayed),
    ("running", JobState::Running),
    ("failed", JobState::Failed),
];

pub fn state_named(name: &str) -> Result<JobState, Failure> {
    let state = STATES.iter().find(|(known, _)| *known == name).map(|(_, state)| *state);
    let why = format!(r#"it is {name:?}. Pass "waiting", "delayed", "running" or "failed""#);
    state.ok_or(Error::InvalidOption { option: "state", why }.into())
}

fn name_of(state: JobState) -> &'static str {
    STATES.iter().find(|(_, known)| *known == state).map_or("unknown", |(name, _)| name)
}

/// Makes `JobInfo` objects. Their `__init__` would take ten times as long as reading a job.
struct Maker<'py> {
    class: Bound<'py, PyAny>,
    new: Bound<'py, PyAny>,
    /// That of `object`, because the class is frozen.
    set_attribute: Bound<'py, PyAny>,
    /// Those of `last`. Neighbours have most of them in common.
    fields: Bound<'py, PyDict>,
    last: Option<JobInfo>,
}

impl<'py> Maker<'py> {
    fn new(py: Python<'py>) -> PyResult<Maker<'py>> {
        static CLASS: PyOnceLock<Py<PyAny>> = PyOnceLock::new();
        let class = CLASS.import(py, "stonelog._jobs", "JobInfo")?.clone();
        let object = py.get_type::<PyAny>();
        let new = object.getattr(intern!(py, "__new__"))?;
        let set_attribute = object.getattr(intern!(py, "__setattr__"))?;
        // The copies of an instance's dictionary share their keys.
        let fields = new.call1((&class,))?.getattr(intern!(py, "__dict__"))?.cast_into()?;
        Ok(Maker { class, new, set_attribute, fields, last: None })
    }

    fn make(&mut self, job: JobInfo) -> PyResult<Bound<'py, PyAny>> {
        self.update_fields(&job)?;
        self.last = Some(job);
        let info = self.new.call1((&self.class,))?;
        self.set_attribute.call1((&info, intern!(info.py(), "__dict__"), self.fields.copy()?))?;
        Ok(info)
    }

    fn update_fields(&self, job: &JobInfo) -> PyResult<()> {
        static TIME_OF: PyOnceLock<Py<PyAny>> = PyOnceLock::new();
        let py = self.fields.py();
        let time_of = TIME_OF.import(py, "stonelog._arguments", "time_of")?;
        let time = |time: SystemTime| time_of.call1((micros(time),));
        macro_rules! update {
            ($field:ident, $name:literal, $value:expr) => {
                if self.last.as_ref().is_none_or(|last| last.$field != job.$field) {
                    self.fields.set_item(intern!(py, $name), $value)?;
                }
            };
        }
        update!(id, "id", job.id);
        update!(state, "state", name_of(job.state));
        update!(attempts, "attempts", job.attempts);
        update!(bytes, "data", &job.bytes);
        update!(pushed_at, "pushed_at", time(job.pushed_at)?);
        update!(due_at, "due_at", job.due_at.map(time).transpose()?);
        update!(failed_at, "failed_at", job.failed_at.map(time).transpose()?);
        update!(reason, "reason", &job.reason);
        update!(priority, "priority", job.priority);
        update!(key, "key", &job.key);
        update!(process_id, "process_id", job.process_id);
        update!(taken_at, "taken_at", job.taken_at.map(time).transpose()?);
        Ok(())
    }
}

/// A job that becomes a `JobInfo`.
pub struct Info(pub JobInfo);

impl<'py> IntoPyObject<'py> for Info {
    type Target = PyAny;
    type Output = Bound<'py, PyAny>;
    type Error = PyErr;

    fn into_pyobject(self, py: Python<'py>) -> PyResult<Self::Output> {
        Maker::new(py)?.make(self.0)
    }
}

/// Jobs that become a list of those.
struct Infos(Vec<JobInfo>);

impl<'py> IntoPyObject<'py> for Infos {
    type Target = PyList;
    type Output = Bound<'py, PyList>;
    type Error = PyErr;

    fn into_pyobject(self, py: Python<'py>) -> PyResult<Self::Output> {
        let mut maker = Maker::new(py)?;
        let infos: PyResult<Vec<_>> = self.0.into_iter().map(|job| maker.make(job)).collect();
        PyList::new(py, infos?)
    }
}

const IS_IN_USE: &str = "another thread is reading these jobs";
type Items = Box<dyn Iterator<Item = stonelog::Result<JobInfo>> + Send>;
type AsyncItems = Pin<Box<dyn Stream<Item = stonelog::Result<JobInfo>> + Send>>;

/// Python uses only one of its two forms.
#[pyclass(frozen, module = "stonelog._native")]
pub struct Listing {
    iterator: Arc<Slot<Items>>,
    stream: Arc<Slot<AsyncItems>>,
}

impl Listing {
    pub fn of(queue: &stonelog::Queue, state: Option<JobState>) -> Listing {
        Listing {
            iterator: Slot::new(Box::new(queue.jobs(state)), IS_IN_USE),
            stream: Slot::new(Box::pin(queue.jobs_async(state)), IS_IN_USE),
        }
    }

    pub fn of_failed(queue: &stonelog::Queue) -> Listing {
        let iterator: Items = Box::new(queue.failed());
        Listing { iterator: Slot::new(iterator, IS_IN_USE), ..Listing::of(queue, Some(JobState::Failed)) }
    }
}

fn read_batch(jobs: &mut Items) -> stonelog::Result<Infos> {
    let mut batch = Vec::with_capacity(jobs.size_hint().0.min(BATCH_JOBS));
    while let Some(job) = jobs.next() {
        batch.push(job?);
        if batch.len() == BATCH_JOBS || jobs.size_hint().0 == 0 {
            break;
        }
    }
    Ok(Infos(batch))
}

/// Each batch costs a task much more than a thread, so this takes the whole page.
async fn read_page(jobs: &mut AsyncItems) -> stonelog::Result<Infos> {
    let mut page = Vec::new();
    while let Some(job) = poll_fn(|context| jobs.as_mut().poll_next(context)).await {
        page.push(job?);
        if jobs.size_hint().0 == 0 {
            break;
        }
    }
    Ok(Infos(page))
}

#[pymethods]
impl Listing {
    /// The batch is empty at the end.
    fn next_batch(&self, py: Python<'_>) -> PyResult<Infos> {
        // Python's own loops, such as `list`, do not look for Ctrl-C.
        py.check_signals()?;
        let mut jobs = self.iterator.lend()?;
        waiting(py, move || read_batch(jobs.value()))
    }

    fn start_next_batch(&self) -> PyResult<Pending> {
        let mut jobs = self.stream.lend()?;
        Ok(Pending::new(async move { read_page(jobs.value()).await }))
    }
}
