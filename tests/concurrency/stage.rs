//! `cases` and `worlds` share this module. The module provides a log whose background threads run
//! under shuttle. The module can check that a record would survive a power cut. The module also
//! provides a disk on which an fsync can panic.
//!
//! While a test opens, closes or checks a log, no other thread runs. So the search tries different
//! schedules only for the operations between these steps.

use std::io;
use std::panic::panic_any;
use std::path::Path;
use std::sync::{Arc, Mutex};

use stonelog::disk::sim::{Loss, SimDisk};
use stonelog::disk::{Background, Disk, DiskFile};
use stonelog::internals::wrap;
use stonelog::{Durability, Log, Options, ReadMode};

use crate::scheduler::{ON_PURPOSE, held};

pub const DIRECTORY: &str = "/log";

/// Creates a simulated disk. Logs on this disk use background threads.
pub fn disk() -> SimDisk {
    SimDisk::new(1).with_background(Background::Threads)
}

pub fn options(disk: impl Disk + 'static) -> Options {
    Options::new().disk(Arc::new(disk)).segment_bytes(4096).read_mode(ReadMode::Buffered)
}

pub fn manual(disk: impl Disk + 'static) -> Options {
    options(disk).durability(Durability::Manual)
}

/// Opens a log and appends `count` records. Then waits until all threads of the log are idle.
pub fn open(options: Options, count: u64) -> Log {
    held(|| {
        let log = options.open(DIRECTORY).unwrap();
        for offset in 0..count {
            assert_eq!(log.append(record(offset)).unwrap(), offset);
        }
        log.sync().unwrap();
        settle();
        log
    })
}

/// Lets all other threads run until they have to wait.
pub fn settle() {
    held(|| {
        for _ in 0..6 {
            shuttle::thread::yield_now();
        }
    });
}

/// Returns the bytes of the record at `offset`.
pub fn record(offset: u64) -> Vec<u8> {
    format!("record {offset}").into_bytes()
}

/// Drops this handle of the log. Dropping the last handle closes the log.
pub fn end(log: Log) {
    held(|| drop(log));
}

/// Copies the disk, and simulates a power cut on the copy. `loss` says which unsynced data is lost.
/// Then opens the copied log. The original log continues.
pub fn found<T>(disk: &SimDisk, loss: Loss, look: impl FnOnce(&Log) -> T) -> T {
    held(|| {
        let world = disk.fork();
        world.crash_at_mutation(0);
        world.clear_faults();
        world.set_background(Background::Inline);
        world.power_loss(loss);
        let log = options(world).open(DIRECTORY).unwrap_or_else(|error| panic!("does not open: {error}"));
        look(&log)
    })
}

/// Checks a record that the log has just acknowledged. The record must be before the durable end.
/// The record must be readable, and it must survive a power cut.
#[track_caller]
pub fn acknowledged(log: &Log, disk: &SimDisk, offset: u64, bytes: &[u8]) {
    let durable = held(|| log.durable_end());
    assert!(offset < durable, "record {offset} was acknowledged, and the durable end is {durable}");
    held(|| assert_eq!(&*log.read(offset).unwrap(), bytes, "G8: record {offset} was acknowledged"));
    survives(disk, offset, bytes);
}

/// Checks that a record would survive a power cut that loses all unsynced data.
#[track_caller]
pub fn survives(disk: &SimDisk, offset: u64, bytes: &[u8]) {
    found(disk, Loss::LoseAll, |log| match log.read(offset) {
        Ok(read) => assert_eq!(&*read, bytes, "G1: record {offset} was acknowledged"),
        Err(error) => panic!("G1: record {offset} was acknowledged, and a power cut takes it: {error}"),
    });
}

/// Runs all closures at the same time, each of them in its own thread. Waits until all threads have
/// ended.
pub fn at_once(threads: Vec<Box<dyn FnOnce() + Send>>) {
    let threads: Vec<_> = threads.into_iter().map(shuttle::thread::spawn).collect();
    for thread in threads {
        thread.join().unwrap();
    }
}

/// Makes the argument of `at_once`, as in `at_once(threads![move || ..., move || ...])`.
#[macro_export]
macro_rules! threads {
    ($($thread:expr),* $(,)?) => { vec![$(Box::new($thread) as Box<dyn FnOnce() + Send>),*] };
}

/// A disk on which an fsync can panic. The fsync panics if the name of the file contains a certain
/// text.
#[derive(Debug, Clone)]
pub struct Panicking {
    pub inner: SimDisk,
    struck: Arc<Mutex<Option<&'static str>>>,
}

impl Panicking {
    pub fn new(inner: SimDisk) -> Panicking {
        Panicking { inner, struck: Arc::default() }
    }

    pub fn strike(&self, name: Option<&'static str>) {
        *self.struck.lock().unwrap() = name;
    }
}

#[derive(Debug)]
struct PanickingFile {
    inner: Arc<dyn DiskFile>,
    path: String,
    disk: Panicking,
}

impl wrap::DiskHooks for Panicking {
    fn inner(&self) -> &dyn Disk {
        &self.inner
    }

    fn wrap_file(&self, inner: Arc<dyn DiskFile>, path: &Path) -> Arc<dyn DiskFile> {
        Arc::new(PanickingFile { inner, path: path.display().to_string(), disk: self.clone() })
    }
}

impl wrap::FileHooks for PanickingFile {
    fn inner(&self) -> &dyn DiskFile {
        &*self.inner
    }

    fn sync(&self) -> io::Result<()> {
        let struck = *self.disk.struck.lock().unwrap();
        if struck.is_some_and(|name| self.path.contains(name)) {
            panic_any(ON_PURPOSE);
        }
        self.inner.sync()
    }
}
