//! Read-only file access: `ReadOnlyDisk` for commands, and `StoreSource` for the scanner.
//!
//! [`ReadOnlyDisk`] forwards each read to the operating system, but refuses to create, write,
//! rename, remove, lock or map a file. So a read-only command cannot change a log, even if the
//! library has a bug.
//!
//! Suppose that the tool runs as root. The log's owner could then use a symlink to trick the tool
//! into reading a secret file. To prevent this attack, `ReadOnlyDisk` keeps the log's directory
//! open, and never follows symlinks inside it.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};

use stonelog::disk::{self, DirectoryEntry, Disk, DiskFile, Entered, Map, OpenMode};
use stonelog::internals::recovery::{StoreFindings, through_journal};
use stonelog::internals::scan::Source;
use stonelog::internals::wrap;
use stonelog::internals::{is_busy, manifest, names, store, uuid_of_stores};

use crate::system;

/// A callback that receives the size of each read, in bytes.
pub(crate) type OnRead = Arc<dyn Fn(u64) + Send + Sync>;

/// The operating system's disk, for reading only.
#[derive(Clone)]
pub(crate) struct ReadOnlyDisk {
    /// The disk for all paths outside the log's directory.
    outside: Arc<dyn Disk>,
    /// The path from the command line.
    named: PathBuf,
    /// A handle to the log directory. `None` if `named` could not be opened as a directory.
    log: Option<Arc<Entered>>,
    bytes_read: Arc<AtomicU64>,
    on_read: Option<OnRead>,
    /// The error for the first file of the log that another program did not share.
    busy: Arc<OnceLock<stonelog::Error>>,
}

impl Default for ReadOnlyDisk {
    fn default() -> ReadOnlyDisk {
        let (named, log, bytes_read, on_read, busy) = Default::default();
        ReadOnlyDisk { outside: system::disk(), named, log, bytes_read, on_read, busy }
    }
}

impl ReadOnlyDisk {
    /// A disk for the log in `directory`. It also shows the records that only a shared journal has.
    pub(crate) fn of(directory: &Path) -> ReadOnlyDisk {
        ReadOnlyDisk::default().for_log(directory)
    }

    /// Returns a disk for the log in `directory`, which shares this disk's counters.
    fn for_log(&self, directory: &Path) -> ReadOnlyDisk {
        // Ignore an error here, because the next access to the directory will report the same
        // error.
        let log = disk::retry_interrupted(|| self.outside.enter(directory)).ok().flatten();
        // A journal that cannot be read stays in the log's MANIFEST, where each command reports it.
        let log = log.map(|log| Arc::new(through_journal(self.outside.as_ref(), &log).unwrap_or(log)));
        ReadOnlyDisk { named: directory.to_path_buf(), log, ..self.clone() }
    }

    /// Like [`ReadOnlyDisk::of`], but the disk calls `on_read` for each read.
    pub(crate) fn with_progress(directory: &Path, on_read: OnRead) -> ReadOnlyDisk {
        ReadOnlyDisk { on_read: Some(on_read), ..ReadOnlyDisk::of(directory) }
    }

    /// Bytes read so far.
    pub(crate) fn bytes_read(&self) -> u64 {
        self.bytes_read.load(Ordering::Relaxed)
    }

    /// Fails if another program has kept a file of the log from being opened. A command that goes on
    /// after unreadable files must call this before it reports any.
    pub(crate) fn refuse_busy(&self) -> stonelog::Result<()> {
        self.busy.get().cloned().map_or(Ok(()), Err)
    }

    fn note_if_busy(&self, path: &Path, error: &io::Error) {
        let name = path.file_name().and_then(|name| name.to_str()).unwrap_or_default();
        let id = names::id_of_store(name).or(names::id_of_index(name)).or(names::id_of_snapshot(name));
        if is_busy(error) && (id.is_some() || name == manifest::FILE_NAME) {
            let source = io::Error::new(io::ErrorKind::ResourceBusy, error.to_string());
            self.busy.get_or_init(|| stonelog::internals::read_error(path, source));
        }
    }

    /// Calls `read` with the disk that handles `path`. Paths inside the log's directory go through
    /// the open handle `self.log`. All other paths go through `self.outside`.
    fn at<T>(&self, path: &Path, read: impl Fn(&dyn Disk, &Path) -> io::Result<T>) -> io::Result<T> {
        match (&self.log, path.strip_prefix(&self.named)) {
            // The path to a shared journal can lead out of the directory again.
            (Some(log), Ok(below)) if !below.starts_with("..") => {
                read(log.disk.as_ref(), &log.directory.join(below))
            }
            _ => read(self.outside.as_ref(), path),
        }
    }
}

impl std::fmt::Debug for ReadOnlyDisk {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("ReadOnlyDisk").field("bytes_read", &self.bytes_read()).finish_non_exhaustive()
    }
}

fn refused<T>() -> io::Result<T> {
    Err(io::Error::new(io::ErrorKind::PermissionDenied, "this log-repair command is read-only"))
}

impl wrap::DiskHooks for ReadOnlyDisk {
    fn inner(&self) -> &dyn Disk {
        self.outside.as_ref()
    }

    fn around<T>(&self, call: wrap::Call, run: impl Fn() -> io::Result<T>) -> io::Result<T> {
        if call == wrap::Call::Read { run() } else { refused() }
    }

    fn enter(&self, directory: &Path) -> io::Result<Option<Entered>> {
        Ok(Some(Entered { disk: Arc::new(self.for_log(directory)), directory: directory.to_path_buf() }))
    }

    fn list(&self, path: &Path) -> io::Result<Vec<DirectoryEntry>> {
        self.at(path, |disk, path| disk.list(path))
    }

    fn exists(&self, path: &Path) -> io::Result<bool> {
        self.at(path, |disk, path| disk.exists(path))
    }

    fn is_replaced(&self) -> bool {
        self.log.as_ref().is_some_and(|log| log.disk.is_replaced())
    }

    fn close_deleted(&self) {
        self.log.iter().for_each(|log| log.disk.close_deleted());
    }

    fn open(&self, path: &Path, mode: OpenMode) -> io::Result<Arc<dyn DiskFile>> {
        if mode != OpenMode::Read {
            return refused();
        }
        let file = self.at(path, |disk, path| disk.open(path, OpenMode::Read));
        let file = file.inspect_err(|error| self.note_if_busy(path, error))?;
        Ok(Arc::new(ReadOnlyFile {
            file,
            bytes_read: self.bytes_read.clone(),
            on_read: self.on_read.clone(),
        }))
    }
}

struct ReadOnlyFile {
    file: Arc<dyn DiskFile>,
    bytes_read: Arc<AtomicU64>,
    on_read: Option<OnRead>,
}

impl std::fmt::Debug for ReadOnlyFile {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("ReadOnlyFile").field("file", &self.file).finish_non_exhaustive()
    }
}

impl wrap::FileHooks for ReadOnlyFile {
    fn inner(&self) -> &dyn DiskFile {
        &*self.file
    }

    fn around<T>(&self, call: wrap::Call, run: impl FnOnce() -> io::Result<T>) -> io::Result<T> {
        if call == wrap::Call::Read { run() } else { refused() }
    }

    fn read_at(&self, buffer: &mut [u8], position: u64) -> io::Result<usize> {
        let count = self.file.read_at(buffer, position)?;
        self.bytes_read.fetch_add(count as u64, Ordering::Relaxed);
        if let Some(on_read) = &self.on_read {
            on_read(count as u64);
        }
        Ok(count)
    }

    /// Never maps the file, because an I/O error in a memory map kills the process. Callers fall
    /// back to `read_at`, which returns I/O errors normally.
    fn map(&self, _length: u64) -> io::Result<Option<Map>> {
        Ok(None)
    }
}

/// Wraps an open store, so that the scanner can read it.
pub(crate) struct StoreSource {
    file: Arc<dyn DiskFile>,
    length: u64,
    stopped: AtomicBool,
}

impl StoreSource {
    /// Opens the store of segment `id`.
    pub(crate) fn open(disk: &dyn Disk, directory: &Path, id: u64) -> io::Result<StoreSource> {
        StoreSource::open_file(disk, &directory.join(names::store(id)))
    }

    /// Opens the store at `path`.
    pub(crate) fn open_file(disk: &dyn Disk, path: &Path) -> io::Result<StoreSource> {
        let file = disk::retry_interrupted(|| disk.open(path, OpenMode::Read))?;
        let length = disk::retry_interrupted(|| file.length())?;
        Ok(StoreSource { file, length, stopped: AtomicBool::new(false) })
    }

    /// Stops a running scan by making all later reads fail.
    pub(crate) fn stop(&self) {
        self.stopped.store(true, Ordering::Relaxed);
    }

    /// The raw bytes of the head and base sectors. If the file is shorter than two sectors, returns
    /// the whole file.
    pub(crate) fn sectors(&self) -> io::Result<Vec<u8>> {
        let mut bytes = vec![0; usize::try_from(store::FIRST_FRAME).unwrap_or(1024)];
        let got = disk::read_up_to(self.file.as_ref(), &mut bytes, 0)?;
        bytes.truncate(got);
        Ok(bytes)
    }

    /// Reads the first two sectors of the store. Checks whether they belong to segment `id` of the
    /// log `uuid`.
    pub(crate) fn findings(&self, uuid: &[u8; 16], id: u64) -> StoreFindings {
        match self.sectors() {
            Ok(sectors) => StoreFindings::of_sectors(self.length, &sectors, uuid, id),
            Err(error) => StoreFindings::Unreadable { why: error.to_string() },
        }
    }
}

/// Finds the uuid of a log that has no usable MANIFEST. `ids` lists the log's stores.
pub(crate) fn uuid_in(disk: &dyn Disk, directory: &Path, ids: impl Iterator<Item = u64>) -> Option<[u8; 16]> {
    let head = |id| store::Head::parse(&StoreSource::open(disk, directory, id).ok()?.sectors().ok()?);
    uuid_of_stores(ids.filter_map(|id| Some((id, head(id)?))))
}

impl Source for StoreSource {
    fn length(&self) -> u64 {
        self.length
    }

    fn next_data(&self, position: u64) -> u64 {
        self.file.next_data(position).unwrap_or(position)
    }

    fn read(&self, position: u64, buffer: &mut [u8]) -> io::Result<()> {
        if self.stopped.load(Ordering::Relaxed) {
            return Err(io::ErrorKind::BrokenPipe.into());
        }
        let count = disk::read_up_to(self.file.as_ref(), buffer, position)?;
        if position.saturating_add(buffer.len() as u64) > self.length {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        // A writer may have cut off reserved space since the store was measured.
        buffer.get_mut(count..).unwrap_or_default().fill(0);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_read_only_disk_refuses_every_change() {
        let disk = ReadOnlyDisk::default();
        let nowhere = Path::new("/nonexistent-stonelog/file");
        let refusals = [
            disk.create_dir(nowhere),
            disk.sync_dir(nowhere),
            disk.rename(nowhere, nowhere),
            disk.remove(nowhere),
            disk.lock(nowhere).map(drop),
            disk.open(nowhere, OpenMode::ReadWrite).map(drop),
            disk.open(nowhere, OpenMode::CreateNew).map(drop),
        ];
        for refusal in refusals {
            assert_eq!(refusal.unwrap_err().kind(), io::ErrorKind::PermissionDenied);
        }
        let manifest = Path::new(env!("CARGO_MANIFEST_DIR")).join("Cargo.toml");
        let file = disk.open(&manifest, OpenMode::Read).unwrap();
        for refusal in [file.write_at(b"x", 0).map(drop), file.sync(), file.set_length(0), file.reserve(1)] {
            assert_eq!(refusal.unwrap_err().kind(), io::ErrorKind::PermissionDenied);
        }
        let mut bytes = [0; 9];
        disk::read_exact_at(file.as_ref(), &mut bytes, 0).unwrap();
        assert_eq!(&bytes, b"[package]");
        assert_eq!(disk.bytes_read(), 9);
    }
}
