//! A cache of the durable named values, and a queue of pending changes.
//!
//! `Log::meta` reads durable values from memory. Invariants: a value can be read only after it is
//! durable. The log writes changes in order, one batch at a time. If a batch fails, all queued
//! changes fail too, because they may depend on that batch.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::change::Change;
use crate::engine::commit_delay::Arrivals;
use crate::engine::group::Group;
use crate::error::{Error, Result};
use crate::manifest::consumers::consumers;
use crate::manifest::edit::{MAX_META_BYTES, check_meta_size};
use crate::manifest::{ConsumerInfo, Edit};
use crate::mutant::{self, Mutant};
use crate::sync::{Mutex, MutexGuard, PoisonError};

type Bytes = Arc<[u8]>;

/// Maps each changed key to its new value. `None` removes a value.
type Changed = BTreeMap<String, Option<Bytes>>;

/// The named values of a log. See the module's documentation.
pub(crate) struct Values {
    durable: Mutex<BTreeMap<String, Bytes>>,
    queue: Mutex<Queue>,
    /// A thread holds this lock while it writes named values. A thread must take this lock before
    /// it locks the manifest.
    pub(crate) stage: Mutex<()>,
    /// The threads that wait until values are durable.
    pub(crate) arrivals: Arrivals,
}

#[derive(Default)]
struct Queue {
    waiting: Changed,
    /// Tells the callers whether the changes in `waiting` were written successfully.
    group: Arc<Group>,
    /// Whether a call of `sync` waits for `group`.
    has_sync: bool,
    writing: Option<(Changed, Arc<Group>)>,
    /// The error that caused the log to discard the batch in `writing`.
    discarded: Option<Error>,
    /// Whether the queue contains a lazy change. "Lazy" means that the caller does not wait for the
    /// write.
    lazy: bool,
    /// The error that caused the log to discard lazy changes. The next `sync` returns this error.
    lost: Option<Error>,
    /// The total size of all names and values. This size already reflects the queued changes.
    total: usize,
}

/// The changes that one thread writes together.
pub(crate) struct Batch {
    pub(crate) edits: Vec<Edit>,
    /// Whether all earlier records must become durable first. This is true if the batch has edits,
    /// or if a call of `sync` waits for the batch.
    pub(crate) needs_sync: bool,
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    // These locks never become poisoned, because the code that holds them does not panic.
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

fn bytes_of(key: &str, value: Option<&Bytes>) -> usize {
    value.map_or(0, |value| key.len() + value.len())
}

impl Values {
    pub(crate) fn new(durable: &BTreeMap<String, Vec<u8>>) -> Values {
        let durable = shared(durable);
        let total = total(&durable);
        Values {
            durable: Mutex::new(durable),
            queue: Mutex::new(Queue { total, ..Queue::default() }),
            stage: Mutex::default(),
            arrivals: Arrivals::default(),
        }
    }

    /// Returns the durable value of `key`.
    pub(crate) fn get(&self, key: &str) -> Option<Vec<u8>> {
        if mutant::on(Mutant::ValueShownEarly) {
            return lock(&self.queue).latest(&lock(&self.durable), key).map(|value| value.to_vec());
        }
        let value = lock(&self.durable).get(key).cloned();
        value.map(|value| value.to_vec())
    }

    /// Returns the names that begin with `prefix`. The names are sorted.
    pub(crate) fn keys(&self, prefix: &str) -> Vec<String> {
        let durable = lock(&self.durable);
        let from = durable.range::<str, _>((std::ops::Bound::Included(prefix), std::ops::Bound::Unbounded));
        from.map(|(key, _)| key).take_while(|key| key.starts_with(prefix)).cloned().collect()
    }

    /// The consumers, sorted by name.
    pub(crate) fn consumers(&self) -> Vec<ConsumerInfo> {
        consumers(self.keys("").into_iter(), |key| self.get(key))
    }

    /// Replaces all values with the values that another process has saved.
    pub(crate) fn replace(&self, values: &BTreeMap<String, Vec<u8>>) {
        *lock(&self.durable) = shared(values);
    }

    /// Queues a change. Fails if the current values differ from `change.expected`. The callback
    /// `open` checks whether the log accepts changes. Wait on the returned `Group` to learn whether
    /// the change became durable.
    pub(crate) fn push(&self, change: &Change, open: impl FnOnce() -> Result<()>) -> Result<Arc<Group>> {
        for (key, value) in &change.values {
            check_meta_size(key, value.as_deref())?;
        }
        let mut queue = lock(&self.queue);
        open()?;
        let durable = lock(&self.durable);
        for (key, expected) in &change.expected {
            if queue.latest(&durable, key).map(|value| &**value) != expected.as_deref() {
                return Err(Error::UnexpectedValue { key: key.clone() });
            }
        }
        let mut changed = Changed::new();
        for (key, value) in &change.values {
            changed.insert(key.clone(), value.as_deref().map(Bytes::from));
        }
        let total = changed.iter().fold(queue.total, |total, (key, value)| {
            total + bytes_of(key, value.as_ref()) - bytes_of(key, queue.latest(&durable, key))
        });
        if total > MAX_META_BYTES && total > queue.total {
            let (bytes, limit) = (total as u64, MAX_META_BYTES as u64);
            return Err(Error::TooLarge { what: "metadata", bytes, limit });
        }
        queue.total = total;
        queue.waiting.extend(changed);
        queue.lazy |= change.lazy;
        Ok(queue.group.clone())
    }

    /// Makes the next batch sync all records, and returns the `Group` of that batch. Returns `None`
    /// if all changes are durable. In that case, the caller must sync the records. Returns an error
    /// once after the log has discarded a lazy change.
    pub(crate) fn request_sync(&self) -> Result<Option<Arc<Group>>> {
        let mut queue = lock(&self.queue);
        queue.lost.take().map_or(Ok(()), Err)?;
        if queue.waiting.is_empty() && queue.writing.is_none() {
            return Ok(None);
        }
        queue.has_sync = true;
        Ok(Some(queue.group.clone()))
    }

    /// Returns an error if the log discarded the current batch after [`Values::take`].
    pub(crate) fn check_batch(&self) -> Result<()> {
        lock(&self.queue).discarded.clone().map_or(Ok(()), Err)
    }

    /// Returns the `Group` that will report the result of the queued changes.
    pub(crate) fn group(&self) -> Arc<Group> {
        lock(&self.queue).group.clone()
    }

    /// Removes the changes from the queue, and returns them as edits. The caller must hold the lock
    /// `stage`, write the edits, and pass the result to [`Values::finish`].
    pub(crate) fn take(&self) -> Batch {
        let mut queue = lock(&self.queue);
        let (changed, group) = (std::mem::take(&mut queue.waiting), std::mem::take(&mut queue.group));
        let edit = |(key, value): (&String, &Option<Bytes>)| Edit::Meta {
            key: key.clone(),
            value: value.as_ref().map(|value| value.to_vec()),
        };
        let edits = changed.iter().map(edit).collect();
        let needs_sync = std::mem::take(&mut queue.has_sync) || !changed.is_empty();
        queue.writing = Some((changed, group));
        queue.discarded = None;
        Batch { edits, needs_sync }
    }

    /// Makes the changes visible if the write succeeded. Otherwise, discards them. Returns the
    /// waiting groups, which the caller must notify.
    pub(crate) fn finish(&self, outcome: &Result<()>) -> Vec<Arc<Group>> {
        let mut queue = lock(&self.queue);
        if let Err(error) = outcome {
            return queue.give_up(&lock(&self.durable), error);
        }
        let Some((changed, group)) = queue.writing.take() else { return Vec::new() };
        queue.lazy &= !queue.waiting.is_empty();
        let mut durable = lock(&self.durable);
        for (key, value) in changed {
            match value {
                Some(value) => drop(durable.insert(key, value)),
                None => drop(durable.remove(&key)),
            }
        }
        vec![group]
    }

    /// Discards all queued changes. Returns the waiting groups, which the caller must notify.
    pub(crate) fn give_up(&self, error: &Error) -> Vec<Arc<Group>> {
        lock(&self.queue).give_up(&lock(&self.durable), error)
    }
}

impl Queue {
    /// Returns the value that `key` will have after all queued changes.
    fn latest<'a>(&'a self, durable: &'a BTreeMap<String, Bytes>, key: &str) -> Option<&'a Bytes> {
        let writing = self.writing.as_ref().and_then(|(changed, _)| changed.get(key));
        match self.waiting.get(key).or(writing) {
            Some(value) => value.as_ref(),
            None => durable.get(key),
        }
    }

    fn give_up(&mut self, durable: &BTreeMap<String, Bytes>, error: &Error) -> Vec<Arc<Group>> {
        if std::mem::take(&mut self.lazy) {
            self.lost = Some(error.clone());
        }
        self.discarded = Some(error.clone());
        self.waiting.clear();
        self.total = total(durable);
        let writing = self.writing.take().map(|(_, group)| group);
        writing.into_iter().chain([std::mem::take(&mut self.group)]).collect()
    }
}

fn shared(values: &BTreeMap<String, Vec<u8>>) -> BTreeMap<String, Bytes> {
    values.iter().map(|(key, value)| (key.clone(), Bytes::from(value.as_slice()))).collect()
}

fn total(values: &BTreeMap<String, Bytes>) -> usize {
    values.iter().map(|(key, value)| bytes_of(key, Some(value))).sum()
}
