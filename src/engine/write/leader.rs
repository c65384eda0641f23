//! The guard of a thread that commits or writes records.
//!
//! Invariant: after a panic, the log is poisoned before another thread can take `sync_stage`.

use crate::engine::write::Writer;
use crate::support::sync::{MutexGuard, lock};

/// A guard that a thread holds while it commits or writes records. On a panic, the guard poisons
/// the log before it releases `sync_stage`. Otherwise, the next commit could acknowledge the
/// records without a sync.
pub(super) struct Leader<'a> {
    writer: &'a Writer,
    /// The `sync_stage` lock. It is `None` if the thread writes without syncing.
    sync: Option<MutexGuard<'a, ()>>,
    /// Becomes `true` when the commit or write ends, with or without an error. If `drop` sees
    /// `false`, a panic interrupted the operation. Do not use `thread::panicking()` instead. It is
    /// also `true` when a destructor commits successfully during an unrelated panic.
    done: bool,
    /// Whether the commit only makes up for a missing mark. See the module `flush`.
    pub(super) is_make_up: bool,
}

impl<'a> Leader<'a> {
    pub(super) fn new(writer: &'a Writer, sync: Option<MutexGuard<'a, ()>>) -> Leader<'a> {
        Leader { writer, sync, done: false, is_make_up: false }
    }

    pub(super) fn done(mut self) {
        self.done = true;
    }
}

impl Drop for Leader<'_> {
    fn drop(&mut self) {
        if self.done {
            return;
        }
        let mut wakes = self.writer.shared.wakes();
        {
            let error = self.writer.shared.panicked();
            let mut stage = lock(&self.writer.write_stage);
            self.writer.poison(&mut stage, error, &mut wakes);
        }
        self.sync = None;
        // Wake a waiting thread, if any, to lead the next commit.
        self.writer.hand_over();
    }
}
