//! What ends the forwarder: a signal, or the loss of its queue's directory.
//!
//! Invariant: the process may end at any moment, because it only borrows jobs.

use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use stonelog::disk::{DiskFile, OpenMode};
use stonelog::internals::names;
use tokio::time::{Instant, sleep, sleep_until};

use crate::commands::kafka::cluster::PATIENCE;
use crate::commands::kafka::output::note;
use crate::commands::serve::stop_signal;
use crate::support::system::{disk, spawn, watch};

/// `timeout` sends its signal twice, to the process and to its group. That counts as one.
const SAME_SIGNAL: Duration = Duration::from_millis(100);
const DIRECTORY_CHECK: Duration = Duration::from_secs(1);

/// Has the time of the first request to stop.
#[derive(Clone)]
pub struct Stop(watch::Sender<Option<Instant>>);

impl Stop {
    pub fn new() -> Stop {
        Stop(watch::Sender::new(None))
    }

    pub fn on_signal() -> io::Result<Stop> {
        let first = stop_signal()?;
        let stop = Stop::new();
        spawn(stop.clone().follow_signals(first));
        Ok(stop)
    }

    async fn follow_signals(self, first: impl Future<Output = ()>) -> io::Result<()> {
        first.await;
        self.request();
        sleep(SAME_SIGNAL).await;
        let second = stop_signal()?;
        let seconds = PATIENCE.as_secs();
        note(&format!(
            "stopping. It tries for {seconds} s to finish the batch. A second signal ends it at once"
        ));
        second.await;
        note("ended by a second signal. The batch stays in the queue, and may arrive twice");
        // Closing the queue could wait for a frozen process.
        std::process::exit(1)
    }

    pub fn request(&self) {
        self.0.send_modify(|time| *time = time.or(Some(Instant::now())));
    }

    pub fn is_requested(&self) -> bool {
        self.0.borrow().is_some()
    }

    pub async fn requested(&self) -> Instant {
        let mut receiver = self.0.subscribe();
        let time = receiver.wait_for(Option::is_some).await.ok().and_then(|time| *time);
        time.unwrap_or_else(Instant::now)
    }

    /// Cancels `work` this long after the request to stop.
    pub async fn limit<T>(self, grace: Duration, work: impl Future<Output = T>) -> Option<T> {
        tokio::select! {
            biased;
            () = async { sleep_until(self.requested().await + grace).await } => None,
            done = work => Some(done),
        }
    }
}

/// An open queue keeps using its files, wherever they go. Its lock file tells whether the path still leads there.
pub struct QueuePath {
    lock_path: PathBuf,
    /// While it is open, no other file gets its identity.
    lock: Arc<dyn DiskFile>,
}

impl QueuePath {
    pub fn new(directory: &Path) -> io::Result<QueuePath> {
        let lock_path = directory.join(names::LOCK);
        let lock = disk().open(&lock_path, OpenMode::Read)?;
        lock.hold()?;
        Ok(QueuePath { lock_path, lock })
    }

    pub fn is_lost(&self) -> bool {
        let found = disk().open(&self.lock_path, OpenMode::Read);
        let differs = found.and_then(|found| Ok(found.identity()? != self.lock.identity()?));
        // Other errors, such as a lack of descriptors, say nothing about the path.
        differs.unwrap_or_else(|error| matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory))
    }

    pub async fn lost(&self) {
        while !self.is_lost() {
            sleep(DIRECTORY_CHECK).await;
        }
    }
}
