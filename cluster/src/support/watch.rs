//! Tokio's watch channel, made repeatable. Only builds with the simulation have this module.
//!
//! Tokio wakes its receivers in a random order, so two runs with the same seed could differ.
//! Invariant: outside a simulation, each call only passes on to tokio's channel.
#![allow(missing_docs, reason = "these are the calls of tokio's channel")]

use std::sync::Arc;

use openraft::async_runtime::watch::RecvError;
use tokio::sync::Notify;
use tokio::sync::watch::{self, Ref};

use crate::support::seed::is_simulated;

#[derive(Debug, Default)]
pub struct Sender<T> {
    inner: watch::Sender<T>,
    /// Wakes the receivers in the order in which they began to wait.
    changes: Arc<Notify>,
}

#[derive(Debug)]
pub struct Receiver<T> {
    inner: watch::Receiver<T>,
    changes: Arc<Notify>,
}

pub fn channel<T>(value: T) -> (Sender<T>, Receiver<T>) {
    let sender = Sender::new(value);
    let receiver = sender.subscribe();
    (sender, receiver)
}

impl<T> Sender<T> {
    pub fn new(value: T) -> Sender<T> {
        Sender { inner: watch::Sender::new(value), changes: Arc::default() }
    }

    pub fn borrow(&self) -> Ref<'_, T> {
        self.inner.borrow()
    }

    pub fn subscribe(&self) -> Receiver<T> {
        Receiver { inner: self.inner.subscribe(), changes: self.changes.clone() }
    }

    pub fn send_modify(&self, modify: impl FnOnce(&mut T)) {
        self.send_if_modified(|value| {
            modify(value);
            true
        });
    }

    pub fn send_replace(&self, mut value: T) -> T {
        self.send_modify(|current| std::mem::swap(current, &mut value));
        value
    }

    pub fn send_if_modified(&self, modify: impl FnOnce(&mut T) -> bool) -> bool {
        if !is_simulated() {
            return self.inner.send_if_modified(modify);
        }
        let is_modified = self.inner.send_if_modified(modify);
        if is_modified {
            self.changes.notify_waiters();
        }
        is_modified
    }
}

impl<T> Clone for Sender<T> {
    fn clone(&self) -> Sender<T> {
        Sender { inner: self.inner.clone(), changes: self.changes.clone() }
    }
}

impl<T> Drop for Sender<T> {
    fn drop(&mut self) {
        self.changes.notify_waiters();
    }
}

impl<T> Receiver<T> {
    pub fn borrow(&self) -> Ref<'_, T> {
        self.inner.borrow()
    }

    pub async fn changed(&mut self) -> Result<(), RecvError> {
        if !is_simulated() {
            return self.inner.changed().await.map_err(|_| RecvError(()));
        }
        // A simulation has one thread, so nothing can change between the look and the wait.
        while self.inner.has_changed().is_ok_and(|has_changed| !has_changed) {
            self.changes.notified().await;
        }
        if self.inner.borrow_and_update().has_changed() { Ok(()) } else { Err(RecvError(())) }
    }

    pub async fn wait_for(&mut self, mut wanted: impl FnMut(&T) -> bool) -> Result<Ref<'_, T>, RecvError> {
        if !is_simulated() {
            return self.inner.wait_for(wanted).await.map_err(|_| RecvError(()));
        }
        while !wanted(&self.inner.borrow_and_update()) {
            self.changed().await?;
        }
        Ok(self.borrow())
    }
}

impl<T> Clone for Receiver<T> {
    fn clone(&self) -> Receiver<T> {
        Receiver { inner: self.inner.clone(), changes: self.changes.clone() }
    }
}
