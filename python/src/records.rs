//! Turns records and batches into Python's objects. `stonelog/_records.py` has their class.
//!
//! Invariants: Python gets a copy of each record, so it can use that after the log has closed. Making a
//! record runs no Python code, so no signal handler can raise an exception that loses it.

use std::convert::Infallible;

use pyo3::intern;
use pyo3::prelude::*;
use pyo3::sync::PyOnceLock;
use pyo3::types::{PyBytes, PyDict, PyList};
use stonelog::Record;

use crate::units::{Micros, micros};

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

/// What one step of a loop gives.
pub enum Item {
    /// It becomes a `stonelog.Record`.
    Record(Record),
    /// It becomes a list of them.
    Batch(Vec<Record>),
}

impl Item {
    pub fn records(&self) -> &[Record] {
        match self {
            Item::Record(record) => std::slice::from_ref(record),
            Item::Batch(records) => records,
        }
    }
}

impl<'py> IntoPyObject<'py> for Item {
    type Target = PyAny;
    type Output = Bound<'py, PyAny>;
    type Error = PyErr;

    fn into_pyobject(self, py: Python<'py>) -> PyResult<Self::Output> {
        Maker::new(py)?.item(self)
    }
}

pub fn list_of(py: Python<'_>, items: Vec<Item>) -> PyResult<Bound<'_, PyList>> {
    Maker::new(py)?.list(items)
}

/// The class `stonelog.Record`.
struct Class {
    new: Py<PyAny>,
    /// Replaces the `__dict__` of a record. The class itself refuses each assignment.
    set_attributes: Py<PyAny>,
}

impl Class {
    fn get(py: Python<'_>) -> PyResult<&'static Class> {
        static CLASS: PyOnceLock<Class> = PyOnceLock::new();
        CLASS.get_or_try_init(py, || {
            let new = py.import("stonelog._records")?.getattr("Record")?;
            let set_attributes = new.getattr("__dict__")?.get_item("__dict__")?.getattr("__set__")?;
            Ok(Class { new: new.unbind(), set_attributes: set_attributes.unbind() })
        })
    }
}

/// The `__dict__` of records with one time.
struct Attributes<'py> {
    time: Option<Micros>,
    dictionary: Bound<'py, PyDict>,
}

/// Makes consecutive records. Many have the same attributes, and so share one `__dict__` and one `datetime`.
struct Maker<'py> {
    py: Python<'py>,
    class: &'static Class,
    inside_batch: Option<Attributes<'py>>,
    at_end_of_batch: Option<Attributes<'py>>,
}

impl<'py> Maker<'py> {
    fn new(py: Python<'py>) -> PyResult<Maker<'py>> {
        Ok(Maker { py, class: Class::get(py)?, inside_batch: None, at_end_of_batch: None })
    }

    fn item(&mut self, item: Item) -> PyResult<Bound<'py, PyAny>> {
        match item {
            Item::Record(record) => self.record(record),
            Item::Batch(records) => {
                Ok(self.list(records.into_iter().map(Item::Record).collect())?.into_any())
            }
        }
    }

    fn list(&mut self, items: Vec<Item>) -> PyResult<Bound<'py, PyList>> {
        let list = PyList::empty(self.py);
        for item in items {
            list.append(self.item(item)?)?;
        }
        Ok(list)
    }

    fn record(&mut self, record: Record) -> PyResult<Bound<'py, PyAny>> {
        let attributes = self.attributes_of(&record)?;
        let pair = (record.offset(), Bytes(record));
        let made = self.class.new.bind(self.py).call1((pair,))?;
        self.class.set_attributes.bind(self.py).call1((&made, attributes))?;
        Ok(made)
    }

    fn attributes_of(&mut self, record: &Record) -> PyResult<Bound<'py, PyDict>> {
        let time = record.time().map(micros);
        let latest = if record.ends_batch() { &mut self.at_end_of_batch } else { &mut self.inside_batch };
        if let Some(latest) = latest.as_ref().filter(|latest| latest.time == time) {
            return Ok(latest.dictionary.clone());
        }
        let dictionary = PyDict::new(self.py);
        dictionary.set_item(intern!(self.py, "ends_batch"), record.ends_batch())?;
        dictionary.set_item(intern!(self.py, "_micros"), time)?;
        *latest = Some(Attributes { time, dictionary: dictionary.clone() });
        Ok(dictionary)
    }
}
