//! The simulated disk, as another process sees it. The other process keeps running even if the
//! writer crashes.
//!
//! A simulated crash makes all open files of the disk invalid. But only the writer has crashed, and
//! the other process still needs its files. So this module reopens the files by name.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};

use stonelog::disk::sim::SimDisk;
use stonelog::disk::{Background, Disk, DiskFile, Map, OpenMode};
use stonelog::internals::wrap;

#[derive(Debug, Clone)]
pub struct Neighbour(pub SimDisk);

#[derive(Debug)]
struct File {
    disk: SimDisk,
    path: PathBuf,
    file: Mutex<Arc<dyn DiskFile>>,
}

impl File {
    fn read<T>(&self, call: impl Fn(&dyn DiskFile) -> io::Result<T>) -> io::Result<T> {
        let mut file = self.file.lock().unwrap();
        call(file.as_ref()).or_else(|_| {
            *file = self.disk.open(&self.path, OpenMode::Read)?;
            call(file.as_ref())
        })
    }
}

fn read_only<T>() -> io::Result<T> {
    Err(io::Error::other("a reader beside the writer writes nothing"))
}

impl wrap::DiskHooks for Neighbour {
    fn inner(&self) -> &dyn Disk {
        &self.0
    }

    fn around<T>(&self, call: wrap::Call, run: impl Fn() -> io::Result<T>) -> io::Result<T> {
        if call == wrap::Call::Read { run() } else { read_only() }
    }

    fn wrap_file(&self, file: Arc<dyn DiskFile>, path: &Path) -> Arc<dyn DiskFile> {
        Arc::new(File { disk: self.0.clone(), path: path.to_path_buf(), file: Mutex::new(file) })
    }

    fn process_id(&self) -> u32 {
        self.0.process_id() + 1
    }

    fn background(&self) -> Background {
        Background::Inline
    }
}

impl DiskFile for File {
    fn length(&self) -> io::Result<u64> {
        self.read(|file| file.length())
    }

    fn read_at(&self, buffer: &mut [u8], position: u64) -> io::Result<usize> {
        // `self.read` may call the closure twice. The calls never overlap, so they can share the
        // buffer.
        let buffer = std::cell::RefCell::new(buffer);
        self.read(|file| file.read_at(&mut buffer.borrow_mut(), position))
    }

    fn write_at(&self, _: &[u8], _: u64) -> io::Result<usize> {
        read_only()
    }

    fn sync(&self) -> io::Result<()> {
        read_only()
    }

    fn set_length(&self, _: u64) -> io::Result<()> {
        read_only()
    }

    fn reserve(&self, _: u64) -> io::Result<()> {
        read_only()
    }

    fn map(&self, _: u64) -> io::Result<Option<Map>> {
        Ok(None)
    }
}
