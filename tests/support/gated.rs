//! A simulated disk that can pause an fsync. During the pause, a test can check what other threads
//! do.

#![allow(dead_code, reason = "each test needs only a part of this module")]

use std::io;
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{Receiver, Sender, channel};
use std::sync::{Arc, Mutex};

use stonelog::disk::sim::SimDisk;
use stonelog::disk::{Background, Disk, DiskFile, write_all_at};
use stonelog::internals::wrap;
use stonelog::{Durability, Log, Options};

/// Pauses the next fsync of this file, either before or after the data is synced. One channel
/// reports that the fsync is paused. Another channel lets the fsync continue.
#[derive(Debug)]
struct Gate {
    file: &'static str,
    done_first: bool,
    entered: Sender<()>,
    go_on: Receiver<()>,
}

/// Two channels. The first channel reports that a call has begun. The second channel lets the call
/// continue.
type Ends = (Sender<()>, Receiver<()>);

/// A simulated disk that can pause fsyncs and large writes. The disk can also make these calls
/// panic.
#[derive(Debug, Clone)]
pub struct Gated {
    pub inner: SimDisk,
    gates: Arc<Mutex<Vec<Gate>>>,
    writes_panic: Arc<AtomicBool>,
    failing_write: Arc<Mutex<Option<&'static str>>>,
    large_write: Arc<Mutex<Option<Ends>>>,
    reservation: Arc<Mutex<Option<(&'static str, Ends)>>>,
}

impl Gated {
    /// Opens a log in `/log` on a new `Gated` disk.
    pub fn open(background: Background, durability: Durability) -> (Gated, Log) {
        let disk = Gated {
            inner: SimDisk::new(1).with_background(background),
            gates: Arc::default(),
            writes_panic: Arc::default(),
            failing_write: Arc::default(),
            large_write: Arc::default(),
            reservation: Arc::default(),
        };
        let options = Options::new().durability(durability).disk(Arc::new(disk.clone()));
        (disk, options.open("/log").unwrap())
    }

    /// Sets whether all later writes panic.
    pub fn panic_at_writes(&self, panic: bool) {
        self.writes_panic.store(panic, Ordering::Relaxed);
    }

    /// Makes the next write to a file fail, if the file's name begins with `file`.
    pub fn fail_next_write(&self, file: &'static str) {
        *self.failing_write.lock().unwrap() = Some(file);
    }

    /// Pauses the next write of 1 MiB or more, until the test sends a message. If the test drops
    /// the sender without a message, the write panics.
    pub fn hold_large_write(&self) -> (Receiver<()>, Sender<()>) {
        let ((entered, has_entered), (release, go_on)) = (channel(), channel());
        *self.large_write.lock().unwrap() = Some((entered, go_on));
        (has_entered, release)
    }

    /// Pauses the next space reservation until the test sends a message. Only files with the name
    /// prefix `file` are affected. The reservation works as on a filesystem without fallocate.
    /// During the pause, the file is already longer, but the zeros are not written yet.
    pub fn hold_reservation(&self, file: &'static str) -> (Receiver<()>, Sender<()>) {
        let ((entered, has_entered), (release, go_on)) = (channel(), channel());
        *self.reservation.lock().unwrap() = Some((file, (entered, go_on)));
        (has_entered, release)
    }

    /// Pauses the next fsync of a file whose name begins with `file`, until the test sends a
    /// message. During the pause, the data is not synced yet. If the test drops the sender without
    /// a message, the fsync panics.
    pub fn hold(&self, file: &'static str) -> (Receiver<()>, Sender<()>) {
        self.gate(file, false)
    }

    /// Like [`Gated::hold`], but the pause begins after the data is synced. During the pause, the
    /// caller does not have the result of the fsync yet.
    pub fn hold_done(&self, file: &'static str) -> (Receiver<()>, Sender<()>) {
        self.gate(file, true)
    }

    fn gate(&self, file: &'static str, done_first: bool) -> (Receiver<()>, Sender<()>) {
        let ((entered, has_entered), (release, go_on)) = (channel(), channel());
        self.gates.lock().unwrap().push(Gate { file, done_first, entered, go_on });
        (has_entered, release)
    }
}

impl wrap::DiskHooks for Gated {
    fn inner(&self) -> &dyn Disk {
        &self.inner
    }

    fn wrap_file(&self, inner: Arc<dyn DiskFile>, path: &Path) -> Arc<dyn DiskFile> {
        let name = path.file_name().unwrap().to_string_lossy().into_owned();
        Arc::new(GatedFile { name, inner, disk: self.clone() })
    }
}

#[derive(Debug)]
struct GatedFile {
    name: String,
    inner: Arc<dyn DiskFile>,
    disk: Gated,
}

impl wrap::FileHooks for GatedFile {
    fn inner(&self) -> &dyn DiskFile {
        &*self.inner
    }

    fn write_at(&self, bytes: &[u8], position: u64) -> io::Result<usize> {
        assert!(!self.disk.writes_panic.load(Ordering::Relaxed), "a disk that panics, as the test wants it");
        if self.disk.failing_write.lock().unwrap().take_if(|file| self.name.starts_with(*file)).is_some() {
            return Err(io::Error::other("a write that fails, as the test wants it"));
        }
        let held = if bytes.len() >= 1 << 20 { self.disk.large_write.lock().unwrap().take() } else { None };
        if let Some((entered, go_on)) = held {
            let _ = entered.send(());
            if go_on.recv().is_err() {
                std::panic::resume_unwind(Box::new("a disk that panics, as the test wants it"));
            }
        }
        self.inner.write_at(bytes, position)
    }

    fn reserve(&self, length: u64) -> io::Result<()> {
        let held = self.disk.reservation.lock().unwrap().take_if(|(file, _)| self.name.starts_with(*file));
        let Some((_, (entered, go_on))) = held else { return self.inner.reserve(length) };
        let old = self.inner.length()?;
        self.inner.set_length(length.max(old))?;
        let _ = entered.send(());
        let _ = go_on.recv();
        let zeros = vec![0; usize::try_from(length.saturating_sub(old)).unwrap()];
        write_all_at(self.inner.as_ref(), &zeros, old)
    }

    fn sync(&self) -> io::Result<()> {
        let mut gates = self.disk.gates.lock().unwrap();
        let mine = gates.iter().position(|gate| self.name.starts_with(gate.file));
        let gate = mine.map(|index| gates.remove(index));
        drop(gates);
        let Some(gate) = gate else { return self.inner.sync() };
        let done = gate.done_first.then(|| self.inner.sync());
        let _ = gate.entered.send(());
        gate.go_on.recv().expect("a disk that panics, as the test wants it");
        done.unwrap_or_else(|| self.inner.sync())
    }
}
