//! A cache of the durable named values, and a queue of pending changes.
//!
//! `Log::meta` reads durable values from memory. Invariants: a value can be read only after it is
//! durable. The log writes changes in order, one batch at a time. If a batch fails, all queued
//! changes fail too, because they may depend on that batch. Once a batch may reach the disk, only
//! its writer decides whether it becomes visible.

mod unheard;

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::change::Change;
use crate::engine::wait::group::Group;
use crate::error::{Error, Oversized, Result};
use crate::manifest::consumers::{PREFIXES, consumers};
use crate::manifest::edit::{MAX_META_BYTES, MAX_META_KEY_BYTES, check_meta_size};
use crate::manifest::{ConsumerInfo, Edit};
use crate::support::mutant::{self, Mutant};
use crate::support::sort;
use crate::support::sync::{Mutex, lock};

use unheard::Unheard;

type Bytes = Arc<[u8]>;

/// Maps each changed key to its new value. `None` removes a value.
type Changed = BTreeMap<String, Option<Bytes>>;

/// The named values of a log. See the module's documentation.
pub(crate) struct Values {
    durable: Mutex<BTreeMap<String, Bytes>>,
    queue: Mutex<Queue>,
    unheard: Unheard,
}

#[derive(Default)]
struct Queue {
    waiting: Pending,
    /// Whether a call of `sync` waits for the group of `waiting`.
    has_sync: bool,
    writing: Option<Pending>,
    /// The error that caused the log to discard the batch in `writing`.
    discarded: Option<Error>,
    /// The total size of all names and values. This size already reflects the queued changes.
    total: usize,
}

/// Changes that succeed or fail together.
#[derive(Default)]
struct Pending {
    changed: Changed,
    /// Tells the callers whether the changes were written successfully.
    group: Arc<Group>,
    /// Whether one of the changes is lazy. Its caller does not wait for the write.
    lazy: bool,
    /// The changes may depend on the records below this offset, which may not be durable yet.
    after: u64,
}

/// The changes that one thread writes together.
pub(crate) struct Batch {
    pub(crate) edits: Vec<Edit>,
    /// Whether all earlier records must become durable first. This is true if the batch has edits,
    /// or if a call of `sync` waits for the batch.
    pub(crate) needs_sync: bool,
}

fn bytes_of(key: &str, value: Option<&Bytes>) -> usize {
    value.map_or(0, |value| key.len() + value.len())
}

/// Returns an error if a key or a value of `change` is too large.
pub(crate) fn check_sizes(change: &Change) -> Result<()> {
    change.values.iter().try_for_each(|(key, value)| check_meta_size(key, value.as_deref()))
}

impl Values {
    pub(super) fn new(durable: &BTreeMap<String, Vec<u8>>) -> Values {
        let durable = shared(durable);
        let total = total(&durable);
        Values {
            durable: Mutex::new(durable),
            queue: Mutex::new(Queue { total, ..Queue::default() }),
            unheard: Unheard::default(),
        }
    }

    /// Returns the durable value of `key`.
    pub(crate) fn get(&self, key: &str) -> Option<Vec<u8>> {
        if mutant::on(Mutant::ValueShownEarly) {
            return self.latest(key);
        }
        let value = lock(&self.durable).get(key).cloned();
        value.map(|value| value.to_vec())
    }

    /// Returns the value that `key` will have after all queued changes.
    pub(crate) fn latest(&self, key: &str) -> Option<Vec<u8>> {
        lock(&self.queue).latest(&lock(&self.durable), key).map(|value| value.to_vec())
    }

    /// Returns the names that begin with `prefix`. The names are sorted.
    pub(crate) fn keys(&self, prefix: &str) -> Vec<String> {
        let durable = lock(&self.durable);
        let from = durable.range::<str, _>((std::ops::Bound::Included(prefix), std::ops::Bound::Unbounded));
        from.map(|(key, _)| key).take_while(|key| key.starts_with(prefix)).cloned().collect()
    }

    /// The consumers, sorted by name.
    pub(crate) fn consumers(&self) -> Vec<ConsumerInfo> {
        consumers(PREFIXES.iter().flat_map(|prefix| self.keys(prefix)), |key| self.get(key))
    }

    /// The consumers after all queued changes. The caller must hold the lock `values_stage`.
    pub(super) fn latest_consumers(&self) -> Vec<ConsumerInfo> {
        let queued: Vec<String> = lock(&self.queue).waiting.changed.keys().cloned().collect();
        let keys = PREFIXES.iter().flat_map(|prefix| self.keys(prefix)).chain(queued);
        consumers(keys, |key| self.latest(key))
    }

    /// Replaces all values with the values that another process has saved.
    pub(super) fn replace(&self, values: &BTreeMap<String, Vec<u8>>) {
        *lock(&self.durable) = shared(values);
    }

    /// Queues a change. Fails if the current values differ from `change.expected`. The callback
    /// `open` checks whether the log accepts changes, and returns the log's next offset. Wait on
    /// the returned `Group` to learn whether the change became durable.
    pub(super) fn push(&self, change: &Change, open: impl FnOnce() -> Result<u64>) -> Result<Arc<Group>> {
        check_sizes(change)?;
        let mut queue = lock(&self.queue);
        let next_offset = open()?;
        let durable = lock(&self.durable);
        for (key, expected) in &change.expected {
            if queue.latest(&durable, key).map(|value| &**value) != expected.as_deref() {
                // No stored key is longer than the limit, but an expected key can have any length.
                return Err(Error::UnexpectedValue { key: key.chars().take(MAX_META_KEY_BYTES).collect() });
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
            return Err(Error::TooLarge { what: Oversized::AllValues, bytes, limit });
        }
        queue.total = total;
        let waiting = &mut queue.waiting;
        waiting.lazy |= change.lazy && !changed.is_empty();
        waiting.changed.extend(changed);
        waiting.after = waiting.after.max(next_offset);
        Ok(waiting.group.clone())
    }

    /// Makes the next batch sync all records, and returns the `Group` of that batch. Returns `None`
    /// if all changes are durable. In that case, the caller must sync the records.
    pub(super) fn request_sync(&self) -> Option<Arc<Group>> {
        let mut queue = lock(&self.queue);
        if queue.waiting.changed.is_empty() && queue.writing.is_none() {
            return None;
        }
        queue.has_sync = true;
        queue.waiting.after = u64::MAX;
        Some(queue.waiting.group.clone())
    }

    /// Returns the `Group` of the last change that is not durable yet.
    pub(super) fn last_group(&self) -> Option<Arc<Group>> {
        let queue = lock(&self.queue);
        // Behind a running batch, wait for the next one. Only its waiters are woken to lead.
        let is_busy = !queue.waiting.changed.is_empty() || queue.writing.is_some();
        is_busy.then(|| queue.waiting.group.clone())
    }

    /// Returns an error if the log discarded the current batch after [`Values::take`]. Call it when
    /// the earlier records are durable. From then on, a rollback leaves the batch alone.
    pub(super) fn check_batch(&self) -> Result<()> {
        let mut queue = lock(&self.queue);
        queue.writing.iter_mut().for_each(|writing| writing.after = 0);
        queue.discarded.clone().map_or(Ok(()), Err)
    }

    /// Returns the `Group` that will report the result of the queued changes.
    pub(super) fn group(&self) -> Arc<Group> {
        lock(&self.queue).waiting.group.clone()
    }

    /// Removes the changes from the queue, and returns them as edits. The caller must hold the lock
    /// `values_stage`, write the edits, and pass the result to [`Values::finish`].
    pub(super) fn take(&self) -> Batch {
        let mut queue = lock(&self.queue);
        let mut taken = std::mem::take(&mut queue.waiting);
        let edit = |(key, value): (&String, &Option<Bytes>)| Edit::Meta {
            key: key.clone(),
            value: value.as_ref().map(|value| value.to_vec()),
        };
        let edits = taken.changed.iter().map(edit).collect();
        let needs_sync = std::mem::take(&mut queue.has_sync) || !taken.changed.is_empty();
        if !needs_sync {
            taken.after = 0;
        }
        queue.writing = Some(taken);
        queue.discarded = None;
        Batch { edits, needs_sync }
    }

    /// Makes the changes visible if the write succeeded. Otherwise, discards them. Returns the
    /// waiting groups, which the caller must notify.
    pub(super) fn finish(&self, outcome: &Result<()>) -> Vec<Arc<Group>> {
        let mut queue = lock(&self.queue);
        if let Err(error) = outcome {
            return self.discard(&mut queue, true, error);
        }
        let Some(Pending { changed, group, .. }) = queue.writing.take() else { return Vec::new() };
        let mut durable = lock(&self.durable);
        for (key, value) in changed {
            match value {
                Some(value) => drop(durable.insert(key, value)),
                None => drop(durable.remove(&key)),
            }
        }
        vec![group]
    }

    /// Discards the changes that came after a record which a rollback has removed. `end` is the
    /// log's new end. Returns the waiting groups, which the caller must notify.
    pub(super) fn roll_back(&self, end: u64, error: &Error) -> Vec<Arc<Group>> {
        let mut queue = lock(&self.queue);
        let writing_too = queue.writing.as_ref().is_some_and(|writing| writing.after > end);
        if writing_too || queue.waiting.after > end {
            return self.discard(&mut queue, writing_too, error);
        }
        Vec::new()
    }

    /// Discards the queued changes of a poisoned log. Returns all waiting groups, which the caller
    /// must notify. A running batch may still reach the disk, and then becomes visible.
    pub(super) fn give_up(&self, error: &Error) -> Vec<Arc<Group>> {
        let mut queue = lock(&self.queue);
        let mut groups = self.discard(&mut queue, false, error);
        groups.extend(queue.writing.as_ref().map(|writing| writing.group.clone()));
        groups
    }

    /// Remembers that `group` fails, until one of its tickets reports the error.
    pub(super) fn watch_failure(&self, group: &Arc<Group>, error: &Error) {
        self.unheard.watch(group, error);
    }

    /// Returns a disk error that no caller has received, and forgets all such errors.
    pub(super) fn take_unheard(&self) -> Result<()> {
        self.unheard.take()
    }

    fn discard(&self, queue: &mut Queue, writing_too: bool, error: &Error) -> Vec<Arc<Group>> {
        let writing = queue.writing.take_if(|_| writing_too);
        if writing.is_some() {
            queue.discarded = Some(error.clone());
        }
        let discarded: Vec<Pending> =
            writing.into_iter().chain([std::mem::take(&mut queue.waiting)]).collect();
        let durable = lock(&self.durable);
        let kept = queue.writing.iter().flat_map(|writing| &writing.changed);
        queue.total = kept.fold(total(&durable), |total, (key, value)| {
            total + bytes_of(key, value.as_ref()) - bytes_of(key, durable.get(key))
        });
        for pending in discarded.iter().filter(|pending| !pending.changed.is_empty()) {
            if pending.lazy { self.unheard.lose(error) } else { self.unheard.watch(&pending.group, error) }
        }
        discarded.into_iter().map(|pending| pending.group).collect()
    }
}

impl Queue {
    /// Returns the value that `key` will have after all queued changes.
    fn latest<'a>(&'a self, durable: &'a BTreeMap<String, Bytes>, key: &str) -> Option<&'a Bytes> {
        let writing = self.writing.as_ref().and_then(|writing| writing.changed.get(key));
        match self.waiting.changed.get(key).or(writing) {
            Some(value) => value.as_ref(),
            None => durable.get(key),
        }
    }
}

fn shared(values: &BTreeMap<String, Vec<u8>>) -> BTreeMap<String, Bytes> {
    sort::into_map(values.iter().map(|(key, value)| (key.clone(), Bytes::from(value.as_slice()))))
}

fn total(values: &BTreeMap<String, Bytes>) -> usize {
    values.iter().map(|(key, value)| bytes_of(key, Some(value))).sum()
}
