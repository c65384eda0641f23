//! Closes files that are not in use, and opens them again when they are needed.
//!
//! The operating system limits the number of open files per process, often to 1,024. A log can have
//! thousands of files. [`Closing`] wraps a disk, and tracks the disk's open files in a [`Pool`]. If
//! too many files are open, the pool closes the files that were not used recently.
//!
//! Invariants: a file with unsynced changes stays open. The reason is that a sync on a reopened
//! file can miss earlier write errors. A file also stays open between `hold` and `release`. When
//! the pool reopens a file, it checks that the path still refers to the same file.

use std::collections::VecDeque;
use std::io;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, RwLock, TryLockError, Weak};

use super::{Disk, DiskFile, FileIdentity, LockAttempt, Map, OpenMode, WritableMap, is_out_of_handles, wrap};

/// Limits the number of open files. Several disks can share one pool.
#[derive(Debug)]
pub struct Pool {
    limit: AtomicUsize,
    /// The open files. A newly opened file goes to the back of the queue. If a file cannot be
    /// closed yet, it also moves to the back. The queue may refer to files that were already
    /// dropped.
    open: Mutex<VecDeque<Weak<ClosingFile>>>,
    /// How many more files may be opened before the next attempt to close some.
    slack: AtomicUsize,
}

impl Pool {
    /// A pool that keeps at most `limit` files open, if possible.
    pub fn new(limit: usize) -> Arc<Pool> {
        Arc::new(Pool { limit: AtomicUsize::new(limit), open: Mutex::default(), slack: AtomicUsize::new(0) })
    }

    /// Changes the limit. The new limit applies when the next file is opened.
    pub fn set_limit(&self, limit: usize) {
        self.limit.store(limit, Ordering::Relaxed);
        self.slack.store(0, Ordering::Relaxed);
    }

    /// Adds a newly opened file. If too many files are open now, closes other files.
    fn add(&self, file: Weak<ClosingFile>) {
        self.open().push_back(file);
        let take_one = |slack: usize| slack.checked_sub(1);
        if self.slack.try_update(Ordering::Relaxed, Ordering::Relaxed, take_one).is_ok() {
            return;
        }
        let limit = self.limit.load(Ordering::Relaxed);
        self.close_down_to(limit);
        // The files above the limit are busy, as those of a journal's logs are for seconds. An attempt
        // looks at all of them, so it must not come with each new file.
        let excess = self.open().len().saturating_sub(limit);
        self.slack.store(excess / 16, Ordering::Relaxed);
    }

    /// Runs `operation`. If no file handle is free, closes some files and tries again.
    pub(super) fn with_room<T>(&self, operation: impl Fn() -> io::Result<T>) -> io::Result<T> {
        match operation() {
            Err(error) if is_out_of_handles(&error) && self.close_down_to(0) => operation(),
            outcome => outcome,
        }
    }

    /// Closes files until the number of open files is at most `limit`. Returns whether it closed
    /// any file. A recently used file gets a second chance: it moves to the back of the queue.
    fn close_down_to(&self, limit: usize) -> bool {
        let mut closed = Vec::new();
        let mut looked_at = Vec::new();
        let mut open = self.open();
        for _ in 0..open.len() * 2 {
            if open.len() <= limit {
                break;
            }
            let Some(entry) = open.pop_front() else { break };
            let Some(file) = entry.upgrade() else { continue };
            match file.close_if_idle() {
                Some(handle) => closed.push(handle),
                None => open.push_back(entry),
            }
            looked_at.push(file);
        }
        drop(open);
        // Dropping `closed` closes the files. Closing a deleted file can be slow, because the
        // filesystem must free its space. So this function releases the pool's lock first.
        !closed.is_empty()
    }

    fn open(&self) -> MutexGuard<'_, VecDeque<Weak<ClosingFile>>> {
        self.open.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// A disk that closes its files while they are not in use. See the module's documentation.
#[derive(Debug)]
pub struct Closing {
    disk: Arc<dyn Disk>,
    pool: Arc<Pool>,
    /// Whether files that are open for writing stay out of the pool.
    keeps_writable: bool,
}

impl Closing {
    /// Wraps `disk`. If [`identity`](DiskFile::identity) returns `None` for a file, the pool never
    /// closes that file.
    pub fn new(disk: Arc<dyn Disk>, pool: Arc<Pool>) -> Closing {
        Closing { disk, pool, keeps_writable: false }
    }

    /// Like [`Closing::new`], but closes only files that are open for reading.
    #[cfg(windows)]
    pub(super) fn for_reading(disk: Arc<dyn Disk>, pool: Arc<Pool>) -> Closing {
        Closing { disk, pool, keeps_writable: true }
    }
}

impl wrap::DiskHooks for Closing {
    fn inner(&self) -> &dyn Disk {
        &*self.disk
    }

    fn around<T>(&self, _: wrap::Call, run: impl Fn() -> io::Result<T>) -> io::Result<T> {
        self.pool.with_room(run)
    }

    fn like(&self, path: &Path) -> io::Result<Option<Arc<dyn Disk>>> {
        let like = self.pool.with_room(|| self.disk.like(path))?;
        let closing = |disk| Closing { disk, pool: self.pool.clone(), keeps_writable: self.keeps_writable };
        Ok(like.map(|disk| Arc::new(closing(disk)) as Arc<dyn Disk>))
    }

    fn lock_deferring_id(&self, path: &Path) -> io::Result<LockAttempt> {
        self.pool.with_room(|| self.disk.lock_deferring_id(path))
    }

    fn close_deleted(&self) {
        let open: Vec<Weak<ClosingFile>> = self.pool.open().iter().cloned().collect();
        let is_mine = |file: &Arc<ClosingFile>| Arc::ptr_eq(&file.disk, &self.disk);
        for file in open.iter().filter_map(Weak::upgrade).filter(is_mine) {
            if file.close_if_deleted() {
                self.pool.open().retain(|other| !other.ptr_eq(&file.itself));
            }
        }
    }

    fn open(&self, path: &Path, mode: OpenMode) -> io::Result<Arc<dyn DiskFile>> {
        let handle = self.pool.with_room(|| self.disk.open(path, mode))?;
        if self.keeps_writable && mode != OpenMode::Read {
            return Ok(handle);
        }
        let Some(identity) = handle.identity()? else { return Ok(handle) };
        let file = Arc::new_cyclic(|itself| ClosingFile {
            itself: itself.clone(),
            disk: self.disk.clone(),
            pool: self.pool.clone(),
            path: Mutex::new(path.to_path_buf()),
            mode: if mode == OpenMode::Read { OpenMode::Read } else { OpenMode::ReadWrite },
            identity,
            handle: RwLock::new(Some(handle)),
            used: AtomicBool::new(true),
            holds: AtomicU32::new(0),
            changes: AtomicU64::new(0),
            synced: AtomicU64::new(0),
        });
        self.pool.add(Arc::downgrade(&file));
        Ok(file)
    }
}

/// A file that may be closed while it is not in use.
#[derive(Debug)]
struct ClosingFile {
    itself: Weak<ClosingFile>,
    disk: Arc<dyn Disk>,
    pool: Arc<Pool>,
    path: Mutex<PathBuf>,
    /// The mode for reopening the file.
    mode: OpenMode,
    identity: FileIdentity,
    /// Each file operation takes the read lock. Closing the file takes the write lock. So a file is
    /// never closed during an operation.
    handle: RwLock<Option<Arc<dyn DiskFile>>>,
    used: AtomicBool,
    holds: AtomicU32,
    /// `changes` counts the changes to the file. `synced` counts the changes that are already
    /// synced.
    changes: AtomicU64,
    synced: AtomicU64,
}

impl ClosingFile {
    /// Runs `operation` on the file. If necessary, opens the file first.
    fn with<T>(&self, operation: impl FnOnce(&dyn DiskFile) -> io::Result<T>) -> io::Result<T> {
        if !self.used.load(Ordering::Relaxed) {
            self.used.store(true, Ordering::Relaxed);
        }
        if let Some(handle) = &*self.handle.read().unwrap_or_else(PoisonError::into_inner) {
            return operation(handle.as_ref());
        }
        // Increment `holds`, so that no other thread closes the file during the operation.
        self.holds.fetch_add(1, Ordering::AcqRel);
        let outcome = self.open_again().and_then(|()| {
            match &*self.handle.read().unwrap_or_else(PoisonError::into_inner) {
                Some(handle) => operation(handle.as_ref()),
                None => Err(io::Error::other("a held file was closed")),
            }
        });
        self.release();
        outcome
    }

    fn open_again(&self) -> io::Result<()> {
        {
            let mut handle = self.handle.write().unwrap_or_else(PoisonError::into_inner);
            if handle.is_some() {
                return Ok(());
            }
            *handle = Some(self.reopen()?);
        }
        self.pool.add(self.itself.clone());
        Ok(())
    }

    fn reopen(&self) -> io::Result<Arc<dyn DiskFile>> {
        let path = self.path.lock().unwrap_or_else(PoisonError::into_inner);
        let opened = self.pool.with_room(|| super::retry_interrupted(|| self.disk.open(&path, self.mode)))?;
        if opened.identity()? == Some(self.identity) {
            Ok(opened)
        } else {
            // The original file was deleted or renamed, and another file has its name now. Do not
            // use the new file.
            Err(io::Error::new(io::ErrorKind::NotFound, "the file was replaced by another file"))
        }
    }

    /// Like [`with`](Self::with), but for a change that needs a sync. A failed change needs a sync
    /// too, because it may be partly applied.
    fn change<T>(&self, operation: impl FnOnce(&dyn DiskFile) -> io::Result<T>) -> io::Result<T> {
        self.with(|file| {
            let outcome = operation(file);
            // Count the change only after it is complete. Otherwise, a concurrent sync could mark
            // an unfinished change as synced.
            self.changes.fetch_add(1, Ordering::Release);
            outcome
        })
    }

    /// Closes a deleted file, unless it is held or writable. Returns whether it did.
    fn close_if_deleted(&self) -> bool {
        let Ok(mut handle) = self.handle.try_write() else { return false };
        let is_free = self.mode == OpenMode::Read && self.holds.load(Ordering::Acquire) == 0;
        handle.take_if(|handle| is_free && handle.is_deleted().unwrap_or(false)).is_some()
    }

    /// Closes the file if it is idle. An idle file is fully synced, has no `hold`, and was not used
    /// since the previous `close_if_idle`.
    fn close_if_idle(&self) -> Option<Arc<dyn DiskFile>> {
        if self.used.swap(false, Ordering::Relaxed) {
            return None;
        }
        let mut handle = match self.handle.try_write() {
            Ok(handle) => handle,
            Err(TryLockError::Poisoned(poisoned)) => poisoned.into_inner(),
            Err(TryLockError::WouldBlock) => return None,
        };
        let changed = self.changes.load(Ordering::Acquire) != self.synced.load(Ordering::Acquire);
        if changed || self.holds.load(Ordering::Acquire) > 0 { None } else { handle.take() }
    }
}

impl DiskFile for ClosingFile {
    fn length(&self) -> io::Result<u64> {
        self.with(|file| file.length())
    }

    fn read_at(&self, buffer: &mut [u8], position: u64) -> io::Result<usize> {
        self.with(|file| file.read_at(buffer, position))
    }

    fn read_past_cache_at(&self, buffer: &mut [u8], position: u64) -> io::Result<usize> {
        self.with(|file| file.read_past_cache_at(buffer, position))
    }

    fn next_data(&self, position: u64) -> io::Result<u64> {
        self.with(|file| file.next_data(position))
    }

    fn write_at(&self, bytes: &[u8], position: u64) -> io::Result<usize> {
        self.change(|file| file.write_at(bytes, position))
    }

    fn write_hint_at(&self, bytes: &[u8], position: u64) -> io::Result<usize> {
        self.with(|file| file.write_hint_at(bytes, position))
    }

    fn sync(&self) -> io::Result<()> {
        self.with(|file| {
            let changes = self.changes.load(Ordering::Acquire);
            match file.sync() {
                Ok(()) => {
                    self.synced.fetch_max(changes, Ordering::AcqRel);
                    Ok(())
                }
                Err(error) => {
                    // Increment `changes`, so that the file counts as unsynced and stays open. If
                    // the file were reopened, the next sync could wrongly report success.
                    self.changes.fetch_add(1, Ordering::Release);
                    Err(error)
                }
            }
        })
    }

    fn set_length(&self, length: u64) -> io::Result<()> {
        self.change(|file| file.set_length(length))
    }

    /// Reserving space needs no sync. `reserve` may fill the space with zeros, but these zeros do
    /// not need to be durable.
    fn reserve(&self, length: u64) -> io::Result<()> {
        self.with(|file| file.reserve(length))
    }

    fn map(&self, length: u64) -> io::Result<Option<Map>> {
        self.with(|file| file.map(length))
    }

    fn map_for_writing(&self, positions: Range<u64>) -> io::Result<Option<WritableMap>> {
        self.with(|file| file.map_for_writing(positions))
    }

    fn is_deleted(&self) -> io::Result<bool> {
        self.with(|file| file.is_deleted())
    }

    fn identity(&self) -> io::Result<Option<FileIdentity>> {
        Ok(Some(self.identity))
    }

    fn is_linked(&self) -> io::Result<bool> {
        self.with(|file| file.is_linked())
    }

    fn renamed(&self, path: &Path) {
        *self.path.lock().unwrap_or_else(PoisonError::into_inner) = path.to_path_buf();
    }

    fn hold(&self) -> io::Result<()> {
        // Increase `holds` before the file is opened, so that no other thread closes the file.
        self.holds.fetch_add(1, Ordering::AcqRel);
        self.with(|_| Ok(())).inspect_err(|_| self.release())
    }

    fn release(&self) {
        self.holds.fetch_sub(1, Ordering::AcqRel);
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "tests: they fail by panic")]
mod tests {
    use super::*;
    use crate::disk::{Hold, OsDisk, write_all_at};

    /// A test directory, and a disk that closes every idle file. To find out whether a file is
    /// closed, a test renames the file and tries to use it. An open file still works. A closed file
    /// returns an error, because the disk tries to reopen the old name.
    struct Place {
        directory: tempfile::TempDir,
        disk: Closing,
    }

    impl Place {
        fn new() -> Place {
            let directory = tempfile::tempdir().unwrap();
            Place { directory, disk: Closing::new(Arc::new(OsDisk), Pool::new(0)) }
        }

        fn path(&self, name: &str) -> PathBuf {
            self.directory.path().join(name)
        }

        fn create(&self, name: &str) -> Arc<dyn DiskFile> {
            self.disk.open(&self.path(name), OpenMode::CreateNew).unwrap()
        }

        /// Whether the file `name` is closed.
        fn is_closed(&self, name: &str, file: &Arc<dyn DiskFile>) -> bool {
            self.disk.pool.close_down_to(0);
            OsDisk.rename(&self.path(name), &self.path("aside")).unwrap();
            let closed = file.length().is_err();
            OsDisk.rename(&self.path("aside"), &self.path(name)).unwrap();
            closed
        }
    }

    #[test]
    fn an_idle_file_closes_and_opens_again() {
        let place = Place::new();
        let file = place.create("file");
        write_all_at(file.as_ref(), b"bytes", 0).unwrap();
        assert!(!place.is_closed("file", &file), "not synced");
        file.sync().unwrap();
        assert!(place.is_closed("file", &file));
        let mut bytes = [0; 5];
        assert_eq!(file.read_at(&mut bytes, 0).unwrap(), 5);
        assert_eq!(&bytes, b"bytes");

        file.write_hint_at(b"hint", 8).unwrap();
        assert!(place.is_closed("file", &file), "a hint needs no sync");
        let hold = Hold::on(&file).unwrap();
        assert!(!place.is_closed("file", &file), "held");
        drop(hold);
        assert!(place.is_closed("file", &file));
        file.set_length(3).unwrap();
        assert!(!place.is_closed("file", &file), "the new length is not synced");
    }

    #[test]
    fn a_renamed_file_is_reopened_and_a_replaced_file_is_detected() {
        let place = Place::new();
        let file = place.create("old");
        place.disk.rename(&place.path("old"), &place.path("new")).unwrap();
        file.renamed(&place.path("new"));
        place.disk.pool.close_down_to(0);
        assert_eq!(file.length().unwrap(), 0);

        place.disk.pool.close_down_to(0);
        OsDisk.rename(&place.path("new"), &place.path("aside")).unwrap();
        drop(place.create("new"));
        assert_eq!(file.length().unwrap_err().kind(), io::ErrorKind::NotFound);
    }

    #[test]
    fn above_the_limit_the_least_recently_used_file_closes() {
        let place = Place::new();
        let pool = Pool::new(2);
        let disk = Closing::new(Arc::new(OsDisk), pool.clone());
        let open = |name: &str| disk.open(&place.path(name), OpenMode::CreateNew).unwrap();
        let files = ["a", "b", "c", "d", "e"].map(open);
        assert_eq!(pool.open().len(), 2);
        for file in &files {
            assert_eq!(file.length().unwrap(), 0);
            assert_eq!(pool.open().len(), 2);
        }
    }

    #[test]
    fn many_unsynced_files_leave_few_idle_ones_open_and_close_after_their_sync() {
        let place = Place::new();
        let open_files = || place.disk.pool.open().len();
        let mut unsynced = Vec::new();
        for number in 0..64 {
            let file = place.create(&format!("unsynced {number}"));
            write_all_at(file.as_ref(), b"bytes", 0).unwrap();
            unsynced.push(file);
        }
        let mut idle = Vec::new();
        let mut counts = Vec::new();
        for number in 0..10 {
            idle.push(place.create(&format!("idle {number}")));
            counts.push(open_files());
        }
        assert_eq!(counts.iter().max(), Some(&68));

        unsynced.iter().for_each(|file| file.sync().unwrap());
        idle.extend((10..15).map(|number| place.create(&format!("idle {number}"))));
        assert_eq!(open_files(), 0);
    }
}
