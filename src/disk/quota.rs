//! A disk on which one log's directory has a size limit. To the log, it looks like a small disk.
//!
//! Invariant: a file is charged before it grows, and its space is given back only after it has shrunk. So
//! no error in a plan can make the directory exceed the limit. `repair/` is not counted.

use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use super::wrap::{DiskHooks, FileHooks};
use super::{Disk, DiskFile, Entered, LockAttempt, OpenMode, retry_interrupted};
use crate::support::mutant::{self, Mutant};
use crate::support::sort;

/// Filesystems give out space in blocks of this size.
pub(crate) const BLOCK_BYTES: u64 = 4096;

/// The space that the files of a directory take, and its limit.
#[derive(Debug)]
pub(crate) struct Quota {
    /// A `std` lock, which is never held during a call to the disk.
    account: Mutex<Account>,
}

/// A path in its normal form. Each write looks one up, and bytes compare much faster than paths.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
struct Name(Arc<OsStr>);

impl Name {
    fn of(path: &Path) -> Name {
        Name(path.components().collect::<PathBuf>().into_os_string().into())
    }

    fn file_name(&self) -> Option<&str> {
        Path::new(&self.0).file_name()?.to_str()
    }
}

#[derive(Debug, Default)]
struct Account {
    files: BTreeMap<Name, u64>,
    used: u64,
    limit: u64,
    refusals: u64,
    /// See [`Quota::earlier_reserve`].
    earlier_reserve: u64,
}

impl Account {
    fn set(&mut self, name: &Name, length: u64) {
        self.forget(name);
        let bytes = in_blocks(length);
        self.files.insert(name.clone(), bytes);
        self.used = self.used.saturating_add(bytes);
    }

    fn forget(&mut self, name: &Name) -> u64 {
        let bytes = self.files.remove(name).unwrap_or(0);
        self.used = self.used.saturating_sub(bytes);
        bytes
    }
}

pub(crate) fn in_blocks(length: u64) -> u64 {
    length.div_ceil(BLOCK_BYTES).saturating_mul(BLOCK_BYTES)
}

/// The part of `limit` that files may take. The filesystem needs the rest for directories and extents.
pub(crate) fn for_files(limit: u64) -> u64 {
    limit.saturating_sub(3 * BLOCK_BYTES + limit / 1024)
}

impl Quota {
    pub(crate) fn new(limit: u64) -> Arc<Quota> {
        let account = Account { limit: for_files(limit), ..Account::default() };
        Arc::new(Quota { account: Mutex::new(account) })
    }

    /// Returns `disk` with this quota. The quota covers the directory that the log locks.
    pub(crate) fn on(self: &Arc<Quota>, disk: Arc<dyn Disk>) -> Arc<dyn Disk> {
        Arc::new(LimitedDisk { disk, quota: self.clone() })
    }

    fn account(&self) -> MutexGuard<'_, Account> {
        self.account.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn set_limit(&self, limit: u64) {
        self.account().limit = for_files(limit);
    }

    pub(crate) fn used_bytes(&self) -> u64 {
        self.account().used
    }

    pub(crate) fn free_bytes(&self) -> u64 {
        let account = self.account();
        account.limit.saturating_sub(account.used)
    }

    /// By how much the files exceed the limit. Another program, or other options, have written them.
    pub(crate) fn excess_bytes(&self) -> u64 {
        let account = self.account();
        account.used.saturating_sub(account.limit)
    }

    /// The space of each file in whose name `id_of` finds an id.
    pub(crate) fn files(&self, id_of: fn(&str) -> Option<u64>) -> BTreeMap<u64, u64> {
        let account = self.account();
        let with_id = |(name, bytes): (&Name, &u64)| Some((id_of(name.file_name()?)?, *bytes));
        sort::into_map(account.files.iter().filter_map(with_id))
    }

    /// How often a file was not allowed to grow. It tells a reached limit from a full disk.
    pub(crate) fn refusals(&self) -> u64 {
        self.account().refusals
    }

    /// The length of `MANIFEST.next`, before the opening of the log has replaced that file.
    pub(crate) fn earlier_reserve(&self) -> u64 {
        self.account().earlier_reserve
    }

    /// Counts the files that exist. If they exceed the limit, it rises until `set_limit`, so that the log
    /// can still replace its MANIFEST.
    fn measure(&self, disk: &dyn Disk, directory: &Path) -> io::Result<()> {
        let mut files = Vec::new();
        for entry in retry_interrupted(|| disk.list(directory))? {
            let path = directory.join(&entry.name);
            if entry.name == "LOCK" {
                // The process id may be written later, and does not pass through this disk.
                files.push((path, entry.length.max(1)));
            } else if !entry.is_directory {
                files.push((path, entry.length));
            } else if entry.name == "quarantine" {
                let inside = retry_interrupted(|| disk.list(&path))?;
                files.extend(inside.iter().map(|file| (path.join(&file.name), file.length)));
            }
        }
        let mut account = self.account();
        for (path, length) in files {
            account.set(&Name::of(&path), length);
            if path.ends_with("MANIFEST.next") {
                account.earlier_reserve = length;
            }
        }
        account.limit = account.limit.max(account.used);
        Ok(())
    }

    /// Charges a file that is about to reach `length`. Returns whether that is more than it had.
    fn charge(&self, name: &Name, length: u64) -> io::Result<bool> {
        let mut account = self.account();
        // A file without an entry has been removed from the directory.
        let Some(&charged) = account.files.get(name) else { return Ok(false) };
        let growth = in_blocks(length).saturating_sub(charged);
        if growth == 0 {
            return Ok(false);
        }
        let exceeds = account.used.saturating_add(growth) > account.limit;
        if exceeds && !mutant::on(Mutant::QueueSizeExceeded) {
            account.refusals += 1;
            return Err(io::ErrorKind::StorageFull.into());
        }
        account.set(name, length);
        Ok(true)
    }

    fn correct(&self, name: &Name, length: u64) {
        let mut account = self.account();
        if account.files.contains_key(name) {
            account.set(name, length);
        }
    }
}

#[derive(Debug)]
struct LimitedDisk {
    disk: Arc<dyn Disk>,
    quota: Arc<Quota>,
}

impl DiskHooks for LimitedDisk {
    fn inner(&self) -> &dyn Disk {
        self.disk.as_ref()
    }

    fn enter(&self, directory: &Path) -> io::Result<Option<Entered>> {
        let entered = self.disk.enter(directory)?;
        Ok(entered.map(|entered| Entered { disk: self.quota.on(entered.disk), ..entered }))
    }

    fn with_file_mode(&self, mode: u32) -> Option<Arc<dyn Disk>> {
        Some(self.quota.on(self.disk.with_file_mode(mode)?))
    }

    fn like(&self, path: &Path) -> io::Result<Option<Arc<dyn Disk>>> {
        Ok(self.disk.like(path)?.map(|disk| self.quota.on(disk)))
    }

    fn lock(&self, path: &Path) -> io::Result<LockAttempt> {
        DiskHooks::lock_deferring_id(self, path).map(LockAttempt::with_process_id)
    }

    fn lock_deferring_id(&self, path: &Path) -> io::Result<LockAttempt> {
        let attempt = self.disk.lock_deferring_id(path)?;
        // From now on, only this process changes the files.
        if let (LockAttempt::Acquired(_), Some(directory)) = (&attempt, path.parent()) {
            self.quota.measure(self.disk.as_ref(), directory)?;
        }
        Ok(attempt)
    }

    fn open(&self, path: &Path, mode: OpenMode) -> io::Result<Arc<dyn DiskFile>> {
        let file = self.disk.open(path, mode)?;
        match mode {
            OpenMode::Read => return Ok(file),
            OpenMode::CreateNew => self.quota.account().set(&Name::of(path), 0),
            OpenMode::ReadWrite => {}
        }
        Ok(Arc::new(LimitedFile { file, name: Mutex::new(Name::of(path)), quota: self.quota.clone() }))
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.disk.rename(from, to)?;
        let mut account = self.quota.account();
        let bytes = account.forget(&Name::of(from));
        account.set(&Name::of(to), bytes);
        Ok(())
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        self.disk.remove(path)?;
        self.quota.account().forget(&Name::of(path));
        Ok(())
    }
}

#[derive(Debug)]
struct LimitedFile {
    file: Arc<dyn DiskFile>,
    name: Mutex<Name>,
    quota: Arc<Quota>,
}

impl LimitedFile {
    fn name(&self) -> Name {
        self.name.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Runs `call`, which makes the file at least `length` bytes long.
    fn growing<T>(&self, length: u64, call: impl FnOnce() -> io::Result<T>) -> io::Result<T> {
        let name = self.name();
        let is_charged = self.quota.charge(&name, length)?;
        let outcome = call();
        // A failed call may have done a part of its work. If the length is unknown, the charge stays.
        if is_charged
            && outcome.is_err()
            && let Ok(reached) = self.file.length()
        {
            self.quota.correct(&name, reached);
        }
        outcome
    }
}

impl FileHooks for LimitedFile {
    fn inner(&self) -> &dyn DiskFile {
        self.file.as_ref()
    }

    fn write_at(&self, bytes: &[u8], position: u64) -> io::Result<usize> {
        self.growing(position.saturating_add(bytes.len() as u64), || self.file.write_at(bytes, position))
    }

    fn write_hint_at(&self, bytes: &[u8], position: u64) -> io::Result<usize> {
        self.growing(position.saturating_add(bytes.len() as u64), || self.file.write_hint_at(bytes, position))
    }

    fn read_past_cache_at(&self, buffer: &mut [u8], position: u64) -> io::Result<usize> {
        self.file.read_past_cache_at(buffer, position)
    }

    fn reserve(&self, length: u64) -> io::Result<()> {
        self.growing(length, || self.file.reserve(length))
    }

    fn set_length(&self, length: u64) -> io::Result<()> {
        self.growing(length, || self.file.set_length(length))?;
        self.quota.correct(&self.name(), length);
        Ok(())
    }

    fn renamed(&self, path: &Path) {
        *self.name.lock().unwrap_or_else(PoisonError::into_inner) = Name::of(path);
        self.file.renamed(path);
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "tests: they fail by panic")]
mod tests {
    use super::*;
    use crate::disk::OsDisk;

    #[test]
    fn a_lock_is_charged_before_it_gets_its_process_id() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("LOCK");
        let quota = Quota::new(1 << 20);
        let attempt = quota.on(Arc::new(OsDisk)).lock_deferring_id(&path).unwrap();
        let content = || {
            let mut bytes = [0; 16];
            let file = OsDisk.open(&path, OpenMode::Read).unwrap();
            let length = file.read_at(&mut bytes, 0).unwrap();
            String::from_utf8_lossy(&bytes).get(..length).unwrap().to_owned()
        };
        assert_eq!(content(), "");
        assert_eq!(quota.used_bytes(), BLOCK_BYTES);
        let _held = attempt.with_process_id();
        assert_eq!(content(), format!("{}\n", OsDisk.process_id()));
    }
}
