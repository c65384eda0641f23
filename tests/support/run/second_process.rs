//! A second process, which has the log open read-only during a whole run, and follows it.
//!
//! It reads a copy of the disk, which is renewed after each operation. Invariant: so it uses up no
//! fault and no space of the writer, and a run has the same crash points with and without it.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};

use stonelog::disk::sim::SimDisk;
use stonelog::disk::{DirectoryEntry, Disk, DiskFile, Map, OpenMode};
use stonelog::internals::wrap;
use stonelog::{Error, Follower, Log, Options};

use crate::DIRECTORY;
use crate::model::Model;

pub(super) struct SecondProcess {
    disk: LatestCopy,
    log: Log,
    follower: Follower,
}

impl SecondProcess {
    pub(super) fn start(disk: &SimDisk) -> Result<SecondProcess, String> {
        let disk = LatestCopy { first: copy_of(disk), latest: Arc::new(Mutex::new(copy_of(disk))) };
        let opened = Options::new().disk(Arc::new(disk.clone())).open_read_only(DIRECTORY);
        let log = opened.map_err(|error| format!("opening failed: {error}"))?;
        Ok(SecondProcess { follower: log.follow(log.offsets().start), disk, log })
    }

    /// The process must see the writer's front, and only records that are durable and right.
    pub(super) fn check(&mut self, disk: &SimDisk, model: &Model, durable_end: u64) -> Result<(), String> {
        *self.disk.latest.lock().unwrap() = copy_of(disk);
        self.log.refresh().map_err(|error| format!("a refresh failed: {error}"))?;
        let offsets = self.log.offsets();
        if offsets.start != model.front || offsets.end > durable_end {
            return Err(format!("G8: it sees {offsets:?} of {:?}", model.front..durable_end));
        }
        loop {
            let next = self.follower.offset();
            match self.follower.try_next() {
                Ok(Some(record)) if record.offset() == next && Some(&*record) == model.record(next) => {}
                Ok(None) if next == offsets.end => return Ok(()),
                Err(Error::Truncated { end, .. }) if end <= next => self.follower = self.log.follow(end),
                Err(Error::OutOfRange { .. }) if next < offsets.start => {
                    self.follower = self.log.follow(offsets.start);
                }
                other => return Err(format!("G8: a follower at {next} of {offsets:?} was given {other:?}")),
            }
        }
    }
}

fn copy_of(disk: &SimDisk) -> SimDisk {
    let copy = disk.fork();
    copy.clear_faults();
    copy
}

#[derive(Debug, Clone)]
struct LatestCopy {
    /// Answers the calls that use no file.
    first: SimDisk,
    latest: Arc<Mutex<SimDisk>>,
}

impl LatestCopy {
    fn latest(&self) -> SimDisk {
        self.latest.lock().unwrap().clone()
    }
}

impl wrap::DiskHooks for LatestCopy {
    fn inner(&self) -> &dyn Disk {
        &self.first
    }

    fn around<T>(&self, call: wrap::Call, _: impl Fn() -> io::Result<T>) -> io::Result<T> {
        panic!("a read-only log has made a call of the kind {call:?}")
    }

    fn open(&self, path: &Path, mode: OpenMode) -> io::Result<Arc<dyn DiskFile>> {
        assert_eq!(mode, OpenMode::Read);
        let file = Mutex::new(Disk::open(&self.latest(), path, mode)?);
        Ok(Arc::new(OpenFile { disk: self.clone(), path: path.to_path_buf(), file }))
    }

    fn list(&self, path: &Path) -> io::Result<Vec<DirectoryEntry>> {
        Disk::list(&self.latest(), path)
    }

    fn exists(&self, path: &Path) -> io::Result<bool> {
        Disk::exists(&self.latest(), path)
    }
}

#[derive(Debug)]
struct OpenFile {
    disk: LatestCopy,
    path: PathBuf,
    file: Mutex<Arc<dyn DiskFile>>,
}

impl OpenFile {
    /// A deleted file stays readable, as on Unix.
    fn latest(&self) -> Arc<dyn DiskFile> {
        let mut file = self.file.lock().unwrap();
        if let Ok(newer) = Disk::open(&self.disk.latest(), &self.path, OpenMode::Read) {
            *file = newer;
        }
        file.clone()
    }
}

impl DiskFile for OpenFile {
    fn length(&self) -> io::Result<u64> {
        self.latest().length()
    }

    fn read_at(&self, buffer: &mut [u8], position: u64) -> io::Result<usize> {
        self.latest().read_at(buffer, position)
    }

    fn write_at(&self, bytes: &[u8], position: u64) -> io::Result<usize> {
        panic!("a read-only log writes {} bytes at {position}", bytes.len())
    }

    fn sync(&self) -> io::Result<()> {
        panic!("a read-only log syncs")
    }

    fn set_length(&self, length: u64) -> io::Result<()> {
        panic!("a read-only log sets a length of {length}")
    }

    fn reserve(&self, length: u64) -> io::Result<()> {
        panic!("a read-only log reserves {length} bytes")
    }

    fn map(&self, _: u64) -> io::Result<Option<Map>> {
        Ok(None)
    }
}
