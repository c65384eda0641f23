//! The log uses the [`Disk`] trait to access files, the clock, the process id, and random numbers.
//!
//! The same log code runs on the real disk and on the simulated disk. The simulated disk can fail
//! at any call. Invariant: only `disk/os/` uses `std::fs`.

pub(crate) mod block_cache;
mod file;
mod fork;
pub(crate) mod handles;
pub(crate) mod host;
mod map;
pub(crate) mod map_limit;
mod os;
pub(crate) mod quota;
mod raw;
pub(crate) mod refusal;
#[cfg(feature = "sim")]
pub mod sim;
pub(crate) mod wrap;
mod writable_map;

use std::fmt;
use std::io;
use std::ops::Range;
use std::path::{Component, Path, PathBuf};
use std::sync::Arc;

pub use file::File;
pub(crate) use fork::Origin;
pub use map::Map;
pub(crate) use map::MapSlice;
pub use os::OsDisk;
#[cfg(unix)]
pub(crate) use os::{inodes::lacks_inodes, ownership::OtherOwner};
pub(crate) use raw::without_signals;
pub(crate) use refusal::{is_busy, is_out_of_handles, is_passing, is_refusal};
#[cfg(feature = "sim")]
pub use sim::SimDisk;
pub(crate) use writable_map::WritableMap;

use crate::support::mutant::{self, Mutant};

/// The size of a sector in bytes. A device writes each sector atomically.
pub const SECTOR_BYTES: u64 = 512;

/// The length of a lock file while its holder deletes records on a full disk. A process id is shorter, and the
/// next holder's id ends this state.
pub(crate) const MARKED_LOCK_BYTES: u64 = 11;

/// How a file is opened.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum OpenMode {
    /// An existing file, for reading only.
    Read,
    /// An existing file, for reading and writing.
    ReadWrite,
    /// A new file, for reading and writing. Fails with `AlreadyExists` if the name is taken.
    CreateNew,
}

/// One entry of a directory.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DirectoryEntry {
    /// The name without its directory. Invalid UTF-8 is replaced.
    pub name: String,
    /// Whether the entry is a directory.
    pub is_directory: bool,
    /// The length in bytes (0 for a directory).
    pub length: u64,
}

/// An open log directory. See [`Disk::enter`].
#[derive(Debug, Clone)]
pub struct Entered {
    /// The disk that gives access to the files in the directory.
    pub disk: Arc<dyn Disk>,
    /// The path of the directory. Use this path in calls to `disk`, and in messages.
    pub directory: PathBuf,
}

/// Identifies a directory. See [`Disk::identity`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Identity {
    /// The device that contains the directory.
    pub device: u64,
    /// The directory's inode number. After the directory is deleted, another directory can get the
    /// same number.
    pub number: u64,
    /// When the directory was created, in nanoseconds since the Unix epoch.
    pub created: u128,
}

/// Which threads do background work.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Background {
    /// Stonelog's own threads.
    Threads,
    /// The program's own threads do the background work when they call the log. [`Disk::random`]
    /// decides when the work runs, so the same seed always produces the same simulation.
    Inline,
}

/// The result of an attempt to take a lock.
#[derive(Debug)]
pub enum LockAttempt {
    /// The lock is held until the guard is dropped.
    Acquired(Box<dyn DiskLock>),
    /// Another process (or another handle of this process) holds the lock.
    Held {
        /// The lock holder's process id, if the lock file contains one.
        pid: Option<u32>,
    },
}

impl LockAttempt {
    /// Completes a call of [`Disk::lock_deferring_id`] at once, as [`Disk::lock`] must.
    fn with_process_id(self) -> LockAttempt {
        if let LockAttempt::Acquired(lock) = &self {
            lock.write_deferred_id();
        }
        self
    }
}

/// An advisory lock. It is released when this value is dropped, or when the process exits.
pub trait DiskLock: Send + Sync + fmt::Debug {
    /// Writes this process's id into the locked file, if that file is still empty. The id is only for
    /// messages, so errors are ignored. Any release may change this method.
    #[doc(hidden)]
    fn write_deferred_id(&self) {}
}

/// Provides files, a clock, the process id, and random numbers.
///
/// All methods return plain [`io::Error`]s. The caller adds context to the error: the file name,
/// and advice for the user. Any method may return `ErrorKind::Interrupted`. In that case, the
/// caller retries.
///
/// `ErrorKind::ResourceBusy` means that another program has the file, and that the call changed
/// nothing. The log never takes that for damage.
pub trait Disk: Send + Sync + fmt::Debug {
    /// Opens an existing log directory. Returns a new `Disk`, which can access only this directory.
    ///
    /// The new disk resolves paths relative to the directory's handle. So the log still finds its
    /// files after the directory is renamed, or after a `chdir`.
    ///
    /// Inside the directory, the new disk opens only regular files, and never follows symbolic
    /// links. The new disk rejects paths outside of the directory.
    ///
    /// The default implementation returns `None`. The log then keeps using the original disk and
    /// path.
    fn enter(&self, directory: &Path) -> io::Result<Option<Entered>> {
        let _ = directory;
        Ok(None)
    }

    /// Returns a view of this disk. Files created through the view get `mode` as their permissions.
    /// The mode of new directories is derived from `mode`. Returns `None` if this disk does not
    /// support file modes.
    fn with_file_mode(&self, mode: u32) -> Option<Arc<dyn Disk>> {
        let _ = mode;
        None
    }

    /// Returns a view of this disk. Files created through the view get the same owner and mode as
    /// the file at `path`. A mode set with `with_file_mode` takes priority. Returns `None` if this
    /// disk does not support file owners.
    fn like(&self, path: &Path) -> io::Result<Option<Arc<dyn Disk>>> {
        let _ = path;
        Ok(None)
    }

    /// Creates one directory. Fails with `AlreadyExists` if the name is taken, and with `NotFound`
    /// if the parent is missing. To make the new directory durable, sync its parent.
    fn create_dir(&self, path: &Path) -> io::Result<()>;

    /// Lists the names in a directory, sorted by name.
    fn list(&self, path: &Path) -> io::Result<Vec<DirectoryEntry>>;

    /// Makes the names in a directory durable.
    fn sync_dir(&self, path: &Path) -> io::Result<()>;

    /// Checks whether the completed syncs really made their data durable.
    ///
    /// On ext4, if one sync fails, a concurrent sync can lose data but report success (see
    /// docs/library/GUARANTEES.md, A1). To detect this case, [`sync_file`] and [`sync_dir`] call this
    /// method after every sync. If this method returns an error, the sync counts as failed. A disk
    /// that does not support the check returns `Ok`.
    ///
    /// A disk that wraps another disk must pass this call on.
    fn confirm_sync(&self) -> io::Result<()> {
        Ok(())
    }

    /// Renames a file. If `to` already exists, it is replaced.
    fn rename(&self, from: &Path, to: &Path) -> io::Result<()>;

    /// Creates a hard link. `from` is the existing file, and `to` is the name of the new link. The
    /// name `to` must not exist yet. `from` may be in another directory of the same filesystem.
    ///
    /// Returns `Unsupported` if the disk does not support hard links. In that case, the caller
    /// copies the file instead.
    fn link(&self, from: &Path, to: &Path) -> io::Result<()> {
        let _ = (from, to);
        Err(io::ErrorKind::Unsupported.into())
    }

    /// Unlinks `path`. The file is deleted when no hard link to it remains.
    fn remove(&self, path: &Path) -> io::Result<()>;

    /// Deletes an empty directory. Returns `Unsupported` if the disk cannot delete directories.
    fn remove_dir(&self, path: &Path) -> io::Result<()> {
        let _ = path;
        Err(io::ErrorKind::Unsupported.into())
    }

    /// Whether a file or directory of this name exists.
    fn exists(&self, path: &Path) -> io::Result<bool>;

    /// Returns the identity of a directory. A new directory at the same path has a different
    /// identity. The log uses identities to avoid unnecessary directory syncs. Returns `None` if
    /// the disk cannot identify directories.
    fn identity(&self, directory: &Path) -> io::Result<Option<Identity>> {
        let _ = directory;
        Ok(None)
    }

    /// Whether the path that was passed to [`enter`](Self::enter) now names another directory.
    /// Returns `false` if the path names nothing, or if the disk cannot tell.
    fn is_replaced(&self) -> bool {
        false
    }

    /// Whether somebody has deleted or replaced the log that was passed to [`enter`](Self::enter). Symbolic links
    /// count as they were at the first call. Returns `None` if the disk can never tell. Any release may change
    /// this method.
    #[doc(hidden)]
    fn log_fate(&self) -> Option<host::Fate> {
        None
    }

    /// Closes the deleted files that were opened for reading through this disk, to free their
    /// space. Later reads from these files fail with `NotFound`. A disk may do nothing.
    fn close_deleted(&self) {}

    /// The number of bytes that this process can still write to the filesystem of `directory`.
    /// Returns `None` if the disk does not know the free space.
    fn free_space(&self, directory: &Path) -> io::Result<Option<u64>> {
        let _ = directory;
        Ok(None)
    }

    /// The number of bytes that all files on the filesystem of `directory` take, if the disk knows it.
    /// This is for `stonelogd`, and any release may change it.
    #[doc(hidden)]
    fn used_space(&self, directory: &Path) -> io::Result<Option<u64>> {
        let _ = directory;
        Ok(None)
    }

    /// The one path of an existing file or directory, whichever path leads to it. Any release may change this
    /// method.
    #[doc(hidden)]
    fn canonical_path(&self, path: &Path) -> io::Result<PathBuf> {
        Ok(path.components().filter(|part| *part != Component::CurDir).collect())
    }

    /// Opens or creates a file.
    fn open(&self, path: &Path, mode: OpenMode) -> io::Result<Arc<dyn DiskFile>>;

    /// Tries to lock the file `path` exclusively, without waiting. Creates the file if necessary,
    /// and writes this process's id into it.
    fn lock(&self, path: &Path) -> io::Result<LockAttempt>;

    /// Like [`lock`](Self::lock), but a new or empty file stays empty until
    /// [`DiskLock::write_deferred_id`] is called. Any release may change this method.
    #[doc(hidden)]
    fn lock_deferring_id(&self, path: &Path) -> io::Result<LockAttempt> {
        self.lock(path)
    }

    /// The time in milliseconds since the Unix epoch.
    fn now_millis(&self) -> u64;

    /// The time in nanoseconds since the Unix epoch. The log uses this clock for record timestamps.
    /// The clock may jump backwards.
    fn now_nanos(&self) -> u64 {
        self.now_millis().saturating_mul(1_000_000)
    }

    /// The milliseconds of a clock that nobody can set, since any moment. It goes on while the machine
    /// is suspended, like Linux's `CLOCK_BOOTTIME`. The log compares it with [`now_nanos`](Self::now_nanos)
    /// to tell a jump of that clock from time that passes. With the default, all advances count as time.
    fn boot_millis(&self) -> u64 {
        self.now_millis()
    }

    /// The milliseconds of a clock that never jumps, since any moment. Any release may change this method.
    #[doc(hidden)]
    fn steady_millis(&self) -> u64 {
        self.now_millis()
    }

    /// What processes need to share the log in `directory`. With `None`, only one can have it. Any release may
    /// change this method.
    #[doc(hidden)]
    fn sharing_host(&self, directory: &Path) -> io::Result<Option<Arc<dyn host::Host>>> {
        let _ = directory;
        Ok(None)
    }

    /// A random number, for uuids and for the timing of simulated background work.
    fn random(&self) -> u64;

    /// This process's id.
    fn process_id(&self) -> u32;

    /// Which threads do background work.
    fn background(&self) -> Background;
}

/// An open file on a [`Disk`]. Every read and write takes an explicit position, so several threads
/// can use the file at the same time.
pub trait DiskFile: Send + Sync + fmt::Debug {
    /// The length in bytes.
    fn length(&self) -> io::Result<u64>;

    /// Reads up to `buffer.len()` bytes at `position`. Returns 0 at the end of the file.
    fn read_at(&self, buffer: &mut [u8], position: u64) -> io::Result<usize>;

    /// Like [`read_at`](Self::read_at), but may bypass the page cache. Use it for bytes that you
    /// will not read again, such as the zeros in preallocated space.
    fn read_past_cache_at(&self, buffer: &mut [u8], position: u64) -> io::Result<usize> {
        self.read_at(buffer, position)
    }

    /// Skips the hole at `position`, like `SEEK_DATA`, and returns the position after the hole. All
    /// skipped bytes are zeros. Returns the file's length if no data follows. Skipping is optional:
    /// an implementation may always return `position`.
    fn next_data(&self, position: u64) -> io::Result<u64> {
        Ok(position)
    }

    /// Writes up to `bytes.len()` bytes at `position`. The file grows if necessary.
    fn write_at(&self, bytes: &[u8], position: u64) -> io::Result<usize>;

    /// Like [`write_at`](Self::write_at), but for bytes that do not need to survive a crash. The
    /// file can be closed before these bytes are synced.
    fn write_hint_at(&self, bytes: &[u8], position: u64) -> io::Result<usize> {
        self.write_at(bytes, position)
    }

    /// Makes the file's bytes and length durable. To make its name durable, sync the directory.
    fn sync(&self) -> io::Result<()>;

    /// Shortens the file to `length`, or extends the file with zeros. Does not reserve space.
    fn set_length(&self, length: u64) -> io::Result<()>;

    /// Preallocates the first `length` bytes of the file, so that writing to them cannot run out of
    /// space. If the file is shorter than `length`, extends it with zeros. Fails with `StorageFull`
    /// on a full disk.
    fn reserve(&self, length: u64) -> io::Result<()>;

    /// Maps the first `length` bytes of the file for reading. The file may be shorter than
    /// `length`. The map is readable only below the position that `Map::published` returns. Returns
    /// `None` if this disk does not support maps.
    fn map(&self, length: u64) -> io::Result<Option<Map>>;

    /// Maps `positions` for writing. They may reach beyond the file. Returns `None` unless a copy into
    /// any byte of the file needs no free space. The caller must [`hold`](Self::hold) the file from a copy
    /// until its sync. A wrapper gives no map, because it would not see the copies. Any release may change
    /// this method.
    #[doc(hidden)]
    fn map_for_writing(&self, positions: Range<u64>) -> io::Result<Option<WritableMap>> {
        let _ = positions;
        Ok(None)
    }

    /// Whether somebody deleted the file. The bytes of a deleted file are lost when the last
    /// process closes it. If a disk cannot detect deleted files, it returns `false`.
    fn is_deleted(&self) -> io::Result<bool> {
        Ok(false)
    }

    /// Returns the identity of the file. The log needs the identity to reopen the file safely. If
    /// the result is `None`, the log keeps the file open.
    fn identity(&self) -> io::Result<Option<FileIdentity>> {
        Ok(None)
    }

    /// Whether the file has several hard links. If a disk cannot tell, it returns `false`.
    fn is_linked(&self) -> io::Result<bool> {
        Ok(false)
    }

    /// Tells the disk that the file was renamed to `path`. The disk needs the new path to reopen
    /// the file.
    fn renamed(&self, path: &Path) {
        let _ = path;
    }

    /// Keeps the file open until [`release`](Self::release). If the file is currently closed,
    /// reopens it. Returns an error if reopening fails. Each successful `hold` needs one `release`.
    fn hold(&self) -> io::Result<()> {
        Ok(())
    }

    /// Undoes one call of [`hold`](Self::hold).
    fn release(&self) {}
}

/// Identifies a file, even after it was renamed. See [`DiskFile::identity`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct FileIdentity {
    /// The device or filesystem.
    pub device: u64,
    /// The file's inode number.
    pub inode: u64,
}

/// Keeps a file open until the `Hold` is dropped. See [`DiskFile::hold`].
#[derive(Debug)]
pub(crate) struct Hold(Arc<dyn DiskFile>);

impl Hold {
    /// Holds `file` open. Reopens it if necessary.
    pub(crate) fn on(file: &Arc<dyn DiskFile>) -> io::Result<Hold> {
        retry_interrupted(|| file.hold())?;
        Ok(Hold(file.clone()))
    }
}

impl Drop for Hold {
    fn drop(&mut self) {
        self.0.release();
    }
}

/// Reads exactly `buffer.len()` bytes at `position`. Repeats interrupted and short reads.
///
/// # Errors
/// Returns `UnexpectedEof` if the file ends too early. Also returns the disk's errors.
pub fn read_exact_at(file: &dyn DiskFile, buffer: &mut [u8], position: u64) -> io::Result<()> {
    let wanted = buffer.len();
    let got = read_up_to(file, buffer, position)?;
    if got == wanted { Ok(()) } else { Err(io::ErrorKind::UnexpectedEof.into()) }
}

/// Like [`read_exact_at`], but reads with [`DiskFile::read_past_cache_at`].
///
/// # Errors
/// See [`read_exact_at`].
pub(crate) fn read_exact_past_cache_at(
    file: &dyn DiskFile,
    buffer: &mut [u8],
    position: u64,
) -> io::Result<()> {
    match retry_interrupted(|| file.read_past_cache_at(buffer, position))? {
        count if count == buffer.len() => Ok(()),
        _ => read_exact_at(file, buffer, position),
    }
}

/// Reads up to `buffer.len()` bytes at `position`. Returns how many bytes were read. The result is
/// less than `buffer.len()` only at the end of the file.
///
/// # Errors
/// Retries after `EINTR`, and returns all other disk errors.
pub fn read_up_to(file: &dyn DiskFile, buffer: &mut [u8], position: u64) -> io::Result<usize> {
    let mut done = 0;
    while let Some(rest) = buffer.get_mut(done..).filter(|rest| !rest.is_empty()) {
        match file.read_at(rest, position.saturating_add(done as u64)) {
            Ok(0) => break,
            Ok(count) => done += count.min(rest.len()),
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(error) => return Err(error),
        }
    }
    Ok(done)
}

/// Writes all bytes at `position`. Repeats interrupted and short writes.
///
/// # Errors
/// Returns `WriteZero` if the disk accepts no more bytes. Also returns the disk's errors. After an
/// error, some of the bytes may have been written.
pub fn write_all_at(file: &dyn DiskFile, bytes: &[u8], position: u64) -> io::Result<()> {
    let mut done = 0;
    while let Some(rest) = bytes.get(done..).filter(|rest| !rest.is_empty()) {
        match file.write_at(rest, position.saturating_add(done as u64)) {
            Ok(0) => return Err(io::ErrorKind::WriteZero.into()),
            Ok(count) => done += count.min(rest.len()),
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(error) => return Err(error),
        }
    }
    Ok(())
}

/// Opens a log directory. If `Disk::enter` returns `None`, the result contains the original `disk`.
///
/// # Errors
/// Retries after `EINTR`, and returns all other disk errors.
pub fn enter(disk: &Arc<dyn Disk>, directory: &Path) -> io::Result<Entered> {
    let entered = retry_interrupted(|| disk.enter(directory))?;
    Ok(entered.unwrap_or_else(|| Entered { disk: disk.clone(), directory: directory.to_path_buf() }))
}

/// Syncs a file, and checks whether the sync really wrote the data. After a failed sync, the file's
/// content on the disk is unknown. Never retry a failed sync: the retry may report success without
/// writing anything.
///
/// # Errors
/// Retries after `EINTR`, and returns all other disk errors.
#[track_caller]
pub fn sync_file(disk: &dyn Disk, file: &dyn DiskFile) -> io::Result<()> {
    if mutant::skips_sync() {
        return Ok(());
    }
    retry_interrupted(|| file.sync())?;
    confirm(disk)
}

/// Returns an error if somebody deleted or replaced the open file. Without this check, the log
/// could write records to a deleted file and acknowledge them. The records would be lost when the
/// process ends.
///
/// # Errors
/// `NotFound`.
pub(crate) fn check_named(disk: &dyn Disk, file: &dyn DiskFile, path: &Path) -> io::Result<()> {
    if !file.is_deleted().unwrap_or(false) {
        return Ok(());
    }
    // `is_deleted` can be wrong, because some FUSE filesystems do not know a file's link count. To
    // be sure, open `path` and check whether it is still the same file.
    let named = retry_interrupted(|| disk.open(path, OpenMode::Read)).and_then(|named| named.identity());
    if named.is_ok_and(|named| file.identity().is_ok_and(|identity| identity == named)) {
        return Ok(());
    }
    Err(io::Error::new(io::ErrorKind::NotFound, "the file was deleted while the log was open"))
}

/// Syncs a directory, and checks whether the sync really wrote the directory's entries. See
/// [`sync_file`].
///
/// A move between two directories is durable once its target is synced, because a rename is atomic.
/// The log syncs the source too, as a precaution: a filesystem without a journal writes the two
/// directories separately, and could keep both names.
///
/// # Errors
/// Retries after `EINTR`, and returns all other disk errors.
#[track_caller]
pub fn sync_dir(disk: &dyn Disk, path: &Path) -> io::Result<()> {
    if mutant::skips_sync() {
        return Ok(());
    }
    retry_interrupted(|| disk.sync_dir(path))?;
    confirm(disk)
}

fn confirm(disk: &dyn Disk) -> io::Result<()> {
    if mutant::on(Mutant::SyncUnconfirmed) { Ok(()) } else { retry_interrupted(|| disk.confirm_sync()) }
}

/// Returns the uuid for a new log.
pub(crate) fn random_uuid(disk: &dyn Disk) -> [u8; 16] {
    let low = u128::from(disk.random());
    let high = u128::from(disk.random());
    (high << 64 | low).to_le_bytes()
}

/// Deletes a file if it exists.
///
/// # Errors
/// Returns the disk's errors, but ignores `NotFound`.
pub(crate) fn remove_if_present(disk: &dyn Disk, path: &Path) -> io::Result<()> {
    match retry_interrupted(|| disk.remove(path)) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        _ => Ok(()),
    }
}

/// Retries `operation` after each `EINTR`. Retrying is safe even for a sync, because an
/// interruption loses no data.
///
/// # Errors
/// All errors of `operation`, except `EINTR`.
pub fn retry_interrupted<T>(mut operation: impl FnMut() -> io::Result<T>) -> io::Result<T> {
    loop {
        match operation() {
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            outcome => return outcome,
        }
    }
}
