//! A disk that can hang. While the disk hangs, every call waits.

use std::cell::Cell;
use std::io;
use std::path::Path;
use std::sync::{Arc, Condvar, Mutex};

use stonelog::disk::sim::SimDisk;
use stonelog::disk::{Background, Disk, DiskFile};
use stonelog::internals::wrap;

thread_local! {
    /// How many files and directories this thread has synced.
    pub static SYNCS: Cell<usize> = const { Cell::new(0) };
}

#[derive(Debug, Clone)]
pub struct Frozen {
    pub inner: SimDisk,
    ice: Arc<Ice>,
}

#[derive(Debug, Default)]
struct Ice {
    state: Mutex<State>,
    changed: Condvar,
}

#[derive(Debug, Default)]
struct State {
    frozen: bool,
    /// The number of calls that wait.
    waiting: usize,
}

impl Ice {
    fn pass(&self) {
        let mut state = self.state.lock().unwrap();
        if !state.frozen {
            return;
        }
        state.waiting += 1;
        self.changed.notify_all();
        let mut state = self.changed.wait_while(state, |state| state.frozen).unwrap();
        state.waiting -= 1;
    }
}

impl Frozen {
    pub fn new() -> Frozen {
        Frozen { inner: SimDisk::new(1).with_background(Background::Threads), ice: Arc::default() }
    }

    pub fn freeze(&self) {
        self.ice.state.lock().unwrap().frozen = true;
    }

    pub fn thaw(&self) {
        self.ice.state.lock().unwrap().frozen = false;
        self.ice.changed.notify_all();
    }

    /// Waits until a call hangs.
    pub fn wait_for_a_call(&self) {
        let state = self.ice.state.lock().unwrap();
        drop(self.ice.changed.wait_while(state, |state| state.waiting == 0).unwrap());
    }
}

impl wrap::DiskHooks for Frozen {
    fn inner(&self) -> &dyn Disk {
        &self.inner
    }

    fn around<T>(&self, call: wrap::Call, run: impl Fn() -> io::Result<T>) -> io::Result<T> {
        self.ice.pass();
        SYNCS.set(SYNCS.get() + usize::from(call == wrap::Call::Sync));
        run()
    }

    fn wrap_file(&self, inner: Arc<dyn DiskFile>, _: &Path) -> Arc<dyn DiskFile> {
        Arc::new(FrozenFile { inner, ice: self.ice.clone() })
    }
}

#[derive(Debug)]
struct FrozenFile {
    inner: Arc<dyn DiskFile>,
    ice: Arc<Ice>,
}

impl wrap::FileHooks for FrozenFile {
    fn inner(&self) -> &dyn DiskFile {
        &*self.inner
    }

    fn around<T>(&self, call: wrap::Call, run: impl FnOnce() -> io::Result<T>) -> io::Result<T> {
        self.ice.pass();
        SYNCS.set(SYNCS.get() + usize::from(call == wrap::Call::Sync));
        run()
    }
}
