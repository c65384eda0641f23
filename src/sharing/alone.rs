//! The [`Host`] of a disk without sockets, as on Windows. Its one client serves itself.
//!
//! Invariant: each client wins its own election, so the log's lock keeps out the second.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Condvar, Mutex, PoisonError};
use std::time::Duration;

use crate::disk::Disk;
use crate::disk::host::{Census, Host, Interest, Socket};

#[derive(Debug)]
pub(super) struct Alone {
    disk: Arc<dyn Disk>,
    directory: PathBuf,
    has_rung: Mutex<bool>,
    bell: Condvar,
}

impl Alone {
    pub(super) fn new(disk: Arc<dyn Disk>, directory: &Path) -> Alone {
        // The opening reports an error of this call.
        let entered = crate::disk::enter(&disk, directory);
        let directory = entered.map_or_else(|_| directory.to_path_buf(), |entered| entered.directory);
        Alone { disk, directory, has_rung: Mutex::new(false), bell: Condvar::new() }
    }
}

#[derive(Debug)]
struct Unreachable;

impl Socket for Unreachable {}

impl Host for Alone {
    fn disk(&self) -> Arc<dyn Disk> {
        self.disk.clone()
    }

    fn directory(&self) -> &Path {
        &self.directory
    }

    fn enrol(&self, _client: u32) -> io::Result<bool> {
        Ok(false)
    }

    fn withdraw(&self) {}

    fn census(&self) -> io::Result<Census> {
        Ok(Census::default())
    }

    fn elect(&self) -> io::Result<Option<Arc<dyn Socket>>> {
        Ok(Some(Arc::new(Unreachable)))
    }

    fn connect(&self) -> io::Result<Option<Arc<dyn Socket>>> {
        Ok(None)
    }

    fn owner_process(&self) -> Option<u32> {
        None
    }

    fn wait(&self, interests: &[Interest], timeout: Duration) -> Vec<bool> {
        let has_rung = self.has_rung.lock().unwrap_or_else(PoisonError::into_inner);
        let woken = self.bell.wait_timeout_while(has_rung, timeout, |has_rung| !*has_rung);
        let (mut has_rung, _) = woken.unwrap_or_else(PoisonError::into_inner);
        *has_rung = false;
        vec![false; interests.len()]
    }

    fn ring(&self) {
        *self.has_rung.lock().unwrap_or_else(PoisonError::into_inner) = true;
        self.bell.notify_one();
    }
}
