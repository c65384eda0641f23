//! The threads that all logs of a process share, and the tasks that one log runs on them.
//!
//! Invariant: this folder does not know what a task does. So every component can ask for a task, even one
//! that belongs to a higher component.

pub(super) mod busy_threads;
pub(super) mod threads;

use std::sync::Arc;

use crate::support::sync::OnceLock;

use busy_threads::Users;
use threads::Task;

/// The background tasks of a log. The module `core::background` describes each task.
#[derive(Default)]
pub(crate) struct Tasks {
    /// Commits records, unless a caller's thread runs the commit.
    pub(crate) commit: Arc<Task>,
    /// Asks for a commit together with the other logs of a shared journal.
    pub(crate) commit_together: Option<Box<dyn Fn() + Send + Sync>>,
    /// Writes named values, unless a caller's thread writes them.
    pub(crate) values: Arc<Task>,
    /// Seals segments, prepares new ones, and removes files.
    pub(crate) keep: Arc<Task>,
    /// Applies `max_age`, when its timer fires.
    pub(crate) expire: Arc<Task>,
    /// Writes encoded records, without a sync.
    pub(crate) write: Arc<Task>,
    /// Runs the queued calls, unless a waiting caller runs them.
    pub(crate) turns: Arc<Task>,
    /// The threads that currently run these tasks.
    pub(crate) users: Arc<Users>,
    /// Runs blocking jobs for async callers. Created lazily.
    pub(crate) jobs: OnceLock<Arc<Task>>,
}

impl Tasks {
    /// Runs `job` on a background thread, which counts as a user of the log until it has dropped `job`.
    pub(crate) fn run_as_user(&self, job: impl FnOnce() + Send + 'static) {
        let users = self.users.clone();
        self.keep.run_beside(move || {
            let _using = users.enter();
            job();
        });
    }
}
