//! A simulated disk whose calls a test can hold, count or leave out.

use std::io;
use std::path::Path;
use std::sync::{Arc, Condvar, Mutex, MutexGuard};
use std::thread::{self, ThreadId};
use std::time::Duration;

use stonelog::Options;
use stonelog::disk::sim::SimDisk;
use stonelog::disk::{Disk, DiskFile};
use stonelog::internals::wrap::{Call, DiskHooks, FileHooks};

#[derive(Debug, Default)]
pub struct Controls {
    /// Calls of this kind wait.
    pub held: Option<Call>,
    pub waiting: usize,
    pub syncs: usize,
    pub reads: usize,
    /// The syncs of each file whose name contains this do nothing.
    pub unsynced: Option<&'static str>,
    /// The threads that have written or synced.
    pub writers: Vec<ThreadId>,
}

#[derive(Debug, Clone)]
pub struct Controlled {
    disk: SimDisk,
    controls: Arc<(Mutex<Controls>, Condvar)>,
}

impl Controlled {
    pub fn new(disk: &SimDisk) -> Controlled {
        Controlled { disk: disk.clone(), controls: Arc::default() }
    }

    pub fn options(&self) -> Options {
        Options::new().disk(Arc::new(self.clone()))
    }

    pub fn controls(&self) -> MutexGuard<'_, Controls> {
        self.controls.0.lock().unwrap()
    }

    /// Holds the calls of one kind until the result is dropped, also by a failed test.
    pub fn hold(&self, call: Call) -> Hold {
        self.controls().held = Some(call);
        Hold(self.clone())
    }

    pub fn await_held_call(&self) {
        drop(self.wait_while(self.controls(), |controls| controls.waiting == 0));
    }

    fn wait_while<'a>(
        &self,
        controls: MutexGuard<'a, Controls>,
        condition: impl FnMut(&mut Controls) -> bool,
    ) -> MutexGuard<'a, Controls> {
        let waited =
            self.controls.1.wait_timeout_while(controls, Duration::from_secs(60), condition).unwrap();
        assert!(!waited.1.timed_out(), "the test blocks on a held call, or that call never came");
        waited.0
    }

    fn pass(&self, call: Call) {
        let mut controls = self.controls();
        controls.syncs += usize::from(call == Call::Sync);
        controls.reads += usize::from(call == Call::Read);
        if call != Call::Read {
            controls.writers.push(thread::current().id());
        }
        if controls.held == Some(call) {
            controls.waiting += 1;
            self.controls.1.notify_all();
            self.wait_while(controls, |controls| controls.held == Some(call)).waiting -= 1;
        }
    }
}

pub struct Hold(Controlled);

impl Drop for Hold {
    fn drop(&mut self) {
        self.0.controls().held = None;
        self.0.controls.1.notify_all();
    }
}

impl DiskHooks for Controlled {
    fn inner(&self) -> &dyn Disk {
        &self.disk
    }

    fn around<T>(&self, call: Call, run: impl Fn() -> io::Result<T>) -> io::Result<T> {
        self.pass(call);
        run()
    }

    fn wrap_file(&self, file: Arc<dyn DiskFile>, path: &Path) -> Arc<dyn DiskFile> {
        Arc::new(File { file, name: path.display().to_string(), disk: self.clone() })
    }
}

#[derive(Debug)]
struct File {
    file: Arc<dyn DiskFile>,
    name: String,
    disk: Controlled,
}

impl FileHooks for File {
    fn inner(&self) -> &dyn DiskFile {
        &*self.file
    }

    fn around<T>(&self, call: Call, run: impl FnOnce() -> io::Result<T>) -> io::Result<T> {
        self.disk.pass(call);
        run()
    }

    fn sync(&self) -> io::Result<()> {
        self.disk.pass(Call::Sync);
        let is_left_out = self.disk.controls().unsynced.is_some_and(|part| self.name.contains(part));
        if is_left_out { Ok(()) } else { self.file.sync() }
    }
}
