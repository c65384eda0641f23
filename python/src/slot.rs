//! Holds a value of the library inside a Python object.
//!
//! Invariants: a forked child never locks, uses or drops the value, because a thread of the parent may have
//! been changing it. Dropping the value can close a log, so that happens without the GIL.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use pyo3::prelude::*;
use stonelog::internals::host::Origin;

use crate::calls::blocking;
use crate::errors::Failure;

pub struct Slot<T: Send> {
    /// `None` after the value was taken, and while it is lent.
    value: Mutex<Option<T>>,
    /// `None` if the value itself takes care of a fork. The lock is free then, because it needs the GIL.
    process: Option<Origin>,
    /// What a call is told if there is no value.
    when_empty: &'static str,
}

impl<T: Send> Slot<T> {
    pub fn new(value: T, when_empty: &'static str) -> Arc<Slot<T>> {
        Arc::new(Slot { value: Mutex::new(Some(value)), process: Some(Origin::here()), when_empty })
    }

    /// Such a slot is never lent.
    pub fn inheritable(value: T, when_empty: &'static str) -> Arc<Slot<T>> {
        Arc::new(Slot { value: Mutex::new(Some(value)), process: None, when_empty })
    }

    fn is_of_parent(&self) -> bool {
        self.process.is_some_and(|process| !process.is_here())
    }

    fn lock(&self) -> Result<MutexGuard<'_, Option<T>>, Failure> {
        if self.is_of_parent() {
            return Err(Failure::Forked);
        }
        Ok(self.value.lock().unwrap_or_else(PoisonError::into_inner))
    }

    pub fn get(&self) -> Result<T, Failure>
    where
        T: Clone,
    {
        self.lock()?.clone().ok_or(Failure::Closed(self.when_empty))
    }

    /// `change` must neither wait nor run Python code.
    pub fn change<R>(&self, change: impl FnOnce(&mut T) -> R) -> Result<R, Failure> {
        self.lock()?.as_mut().map(change).ok_or(Failure::Unusable(self.when_empty))
    }

    pub fn take(&self) -> Result<T, Failure> {
        self.lock()?.take().ok_or(Failure::Unusable(self.when_empty))
    }

    /// Returns `None` instead of an error. So a forked child can leave a `with` block.
    pub fn take_if_any(&self) -> Option<T> {
        self.take().ok()
    }

    /// Drops the value now, if there is one.
    pub fn empty(&self, py: Python<'_>) -> PyResult<()> {
        let Some(value) = self.take_if_any() else { return Ok(()) };
        blocking(py, || {
            drop(value);
            Ok::<(), Failure>(())
        })
    }

    /// Until the loan is dropped, other calls fail instead of waiting.
    pub fn lend(self: &Arc<Self>) -> Result<Loan<T>, Failure> {
        Ok(Loan { value: Some(self.take()?), slot: self.clone() })
    }

    /// Runs `work` with a clone of the value, and drops that without the GIL.
    pub fn call<R: Send>(
        &self,
        py: Python<'_>,
        work: impl FnOnce(&T) -> stonelog::Result<R> + Send,
    ) -> PyResult<R>
    where
        T: Clone,
    {
        let value = self.get()?;
        blocking(py, move || work(&value))
    }
}

impl<T: Send> Drop for Slot<T> {
    fn drop(&mut self) {
        let value = self.value.get_mut().unwrap_or_else(PoisonError::into_inner).take();
        if self.is_of_parent() {
            return std::mem::forget(value);
        }
        if value.is_some() {
            Python::try_attach(|py| py.detach(|| drop(value)));
        }
    }
}

/// Gives the value back when it is dropped.
pub struct Loan<T: Send> {
    value: Option<T>,
    slot: Arc<Slot<T>>,
}

impl<T: Send> Loan<T> {
    pub fn value(&mut self) -> &mut T {
        self.value.as_mut().expect("only `drop` takes the value")
    }
}

impl<T: Send> Drop for Loan<T> {
    fn drop(&mut self) {
        match self.slot.lock() {
            Ok(mut place) => *place = self.value.take(),
            Err(_) => std::mem::forget(self.value.take()),
        }
    }
}
