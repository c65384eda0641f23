//! A disk that records each change of a writer, so that `replay` can repeat them one at a time.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};

use stonelog::disk::sim::SimDisk;
use stonelog::disk::{Disk, DiskFile, LockAttempt, OpenMode};
use stonelog::internals::store::FIRST_FRAME;
use stonelog::internals::wrap;
use testkit::dice::Dice;

/// The number of the step that has opened a file.
pub type Handle = usize;

/// The writer can pause before each step.
pub struct Step {
    pub path: PathBuf,
    pub action: Action,
}

pub enum Action {
    CreateDir,
    RemoveDir,
    Open(OpenMode),
    Rename(PathBuf),
    Link(PathBuf),
    Remove,
    Lock,
    /// With `is_half`, the next step has the rest of the same write.
    Write {
        file: Handle,
        position: u64,
        bytes: Vec<u8>,
        is_half: bool,
    },
    SetLength(Handle, u64),
    Reserve(Handle, u64),
    Sync(Handle),
    /// The process ends, and so gives up its locks.
    Exit,
}

/// What all processes of one writer share.
pub struct Recording {
    pub disk: SimDisk,
    pub steps: Mutex<Vec<Step>>,
    dice: Mutex<Dice>,
    /// How often in ten times the background work stays undone.
    laziness: u64,
    /// Whether the writer stands for one that copies into a map, which need not run forwards.
    copies: bool,
}

impl Recording {
    pub fn new(seed: u64, copies: bool) -> Arc<Recording> {
        let mut dice = Dice::new(seed);
        let laziness = [0, 7, 9][dice.roll(3) as usize];
        let disk = SimDisk::new(seed);
        Arc::new(Recording { disk, steps: Mutex::default(), dice: Mutex::new(dice), laziness, copies })
    }

    pub fn count(&self) -> usize {
        self.steps.lock().unwrap().len()
    }

    fn push(&self, path: &Path, action: Action) -> usize {
        self.steps.lock().unwrap().push(Step { path: path.into(), action });
        self.count() - 1
    }

    fn roll(&self, sides: u64) -> u64 {
        self.dice.lock().unwrap().roll(sides)
    }

    /// A reader can see a part of a write, so some writes become two steps.
    fn push_write(&self, path: &Path, file: Handle, position: u64, bytes: &[u8]) {
        let is_split = !bytes.is_empty() && self.roll(3) == 0;
        let middle = if is_split { self.roll(bytes.len() as u64) } else { 0 };
        let (first, second) = bytes.split_at(middle as usize);
        let mut pieces = [(position, first), (position + middle, second)];
        let is_frame = position >= FIRST_FRAME && path.extension().is_some_and(|it| it == "store");
        if self.copies && is_frame && self.roll(2) == 0 {
            pieces.reverse();
        }
        let mut is_half = middle > 0;
        for (position, bytes) in pieces.into_iter().filter(|(_, bytes)| !bytes.is_empty()) {
            self.push(path, Action::Write { file, position, bytes: bytes.to_vec(), is_half });
            is_half = false;
        }
    }
}

/// The disk of one process.
#[derive(Clone)]
pub struct Process {
    recording: Arc<Recording>,
    has_ended: Arc<AtomicBool>,
}

impl std::fmt::Debug for Process {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.recording.disk.fmt(f)
    }
}

impl Process {
    pub fn start(recording: &Arc<Recording>) -> Process {
        Process { recording: recording.clone(), has_ended: Arc::default() }
    }

    /// Makes all later calls fail.
    pub fn end(&self) {
        self.has_ended.store(true, Ordering::Relaxed);
        self.recording.push(Path::new("/"), Action::Exit);
    }

    fn unless_ended<T>(&self, run: impl FnOnce() -> io::Result<T>) -> io::Result<T> {
        if self.has_ended.load(Ordering::Relaxed) {
            return Err(io::Error::other("the process has ended"));
        }
        run()
    }

    fn record<T>(&self, path: &Path, action: Action, run: impl FnOnce() -> io::Result<T>) -> io::Result<T> {
        let value = self.unless_ended(run)?;
        self.recording.push(path, action);
        Ok(value)
    }
}

impl wrap::DiskHooks for Process {
    fn inner(&self) -> &dyn Disk {
        &self.recording.disk
    }

    fn open(&self, path: &Path, mode: OpenMode) -> io::Result<Arc<dyn DiskFile>> {
        let file = self.unless_ended(|| self.inner().open(path, mode))?;
        if mode == OpenMode::Read {
            return Ok(file);
        }
        let handle = self.recording.push(path, Action::Open(mode));
        Ok(Arc::new(File { process: self.clone(), path: path.into(), file, handle }))
    }

    fn create_dir(&self, path: &Path) -> io::Result<()> {
        self.record(path, Action::CreateDir, || self.inner().create_dir(path))
    }

    fn remove_dir(&self, path: &Path) -> io::Result<()> {
        self.record(path, Action::RemoveDir, || self.inner().remove_dir(path))
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.record(from, Action::Rename(to.into()), || self.inner().rename(from, to))
    }

    fn link(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.record(from, Action::Link(to.into()), || self.inner().link(from, to))
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        self.record(path, Action::Remove, || self.inner().remove(path))
    }

    fn lock(&self, path: &Path) -> io::Result<LockAttempt> {
        self.record(path, Action::Lock, || self.inner().lock(path))
    }

    /// An odd number puts the background work off.
    fn random(&self) -> u64 {
        self.inner().random() | u64::from(self.recording.roll(10) < self.recording.laziness)
    }
}

#[derive(Debug)]
struct File {
    process: Process,
    path: PathBuf,
    file: Arc<dyn DiskFile>,
    handle: Handle,
}

impl wrap::FileHooks for File {
    fn inner(&self) -> &dyn DiskFile {
        self.file.as_ref()
    }

    fn write_at(&self, bytes: &[u8], position: u64) -> io::Result<usize> {
        let count = self.process.unless_ended(|| self.file.write_at(bytes, position))?;
        self.process.recording.push_write(&self.path, self.handle, position, &bytes[..count]);
        Ok(count)
    }

    fn set_length(&self, length: u64) -> io::Result<()> {
        self.process
            .record(&self.path, Action::SetLength(self.handle, length), || self.file.set_length(length))
    }

    fn reserve(&self, length: u64) -> io::Result<()> {
        self.process.record(&self.path, Action::Reserve(self.handle, length), || self.file.reserve(length))
    }

    fn sync(&self) -> io::Result<()> {
        self.process.record(&self.path, Action::Sync(self.handle), || self.file.sync())
    }
}
