//! Owns the background tasks of a node, and its blocking work on files.
//!
//! Invariant: after [`Tasks::finish`], none of them touches the data directory.

use std::sync::{Arc, Mutex};

use futures_util::future::BoxFuture;
use tokio::task::JoinSet;

use crate::support::io::Io;
use crate::support::lock;

#[derive(Debug)]
pub(crate) struct Tasks {
    io: Io,
    tasks: Mutex<JoinSet<()>>,
    /// Work on a log's files holds this lock for reading. Such work outlives an aborted task.
    files: Arc<tokio::sync::RwLock<()>>,
}

impl Tasks {
    pub(crate) fn new(io: Io) -> Arc<Tasks> {
        Arc::new(Tasks { io, tasks: Mutex::default(), files: Arc::default() })
    }

    pub(crate) fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        let mut tasks = lock(&self.tasks);
        while tasks.try_join_next().is_some() {}
        crate::support::runtime::spawn_in(&mut tasks, Box::pin(task) as BoxFuture<()>);
    }

    /// Runs blocking work that opens, changes or closes a log's files. A shutdown waits for it.
    pub(crate) async fn on_files<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> std::io::Result<T> + Send + 'static,
    ) -> std::io::Result<T> {
        let busy = self.files.clone().read_owned().await;
        // If nobody takes the result, its files are closed before `busy` is dropped.
        let done = self.io.run(move || Ok((work()?, busy)));
        Ok(done.await?.0)
    }

    pub(crate) async fn finish(&self) {
        let mut tasks = std::mem::take(&mut *lock(&self.tasks));
        tasks.shutdown().await;
        drop(self.files.write().await);
    }

    pub(crate) fn abort(&self) {
        lock(&self.tasks).abort_all();
    }
}
